//! The group record of synchronous replication, and the protocol that changes it.
