//! Databases, lock stripes, expiry, WATCH, and the pass over the keyspace that snapshots use.
//!
//! The keyspace is cut into stripes; each holds its part of every database under one lock. A
//! command holds the stripes of its keys ([`Keyspace::hold`]) and works through [`Keys`], which
//! hides expired keys, gives old values to a running snapshot before they change, and keeps the
//! account of what changed ([`Changes`]) that the log, WATCH and notifications follow.
//!
//! This room does not know RESP, clients or log positions. Waiting clients are opaque tickets,
//! the bytes of a snapshot come from an encoder that the caller passes.
//!
//! Why lock stripes and not a thread per part of the keyspace: message passing costs more than it
//! gains at small core counts, and multi-key commands stay simple.

mod access;
mod changes;
mod db;
mod defrag;
mod evict;
mod fields;
mod flush_pinned;
mod keys;
mod log_origin;
mod module_types;
mod module_writes;
mod numbered;
mod own_times;
mod recency;
mod slots;
mod snapshot;
mod streams;
mod stripe;
mod undo;
mod walk;

pub use access::{MemoryPolicy, lru_clock};
pub use changes::{Change, Changes, EventClass, KeyEvent};
pub use db::{DbStripe, SetTtl};
pub use defrag::StripeDefrag;
pub use evict::{Candidate, Evictable};
pub use fields::ExpiredFields;
pub use keys::{ExpireRule, KeyOptions, Keys, WrongType, effort_to_free};
pub use log_origin::LogOrigin;
pub use module_types::TypeGate;
pub use module_writes::{KeyName, ModuleWrites};
pub use numbered::{Database, split_numbered};
pub use slots::SLOTS;
pub use snapshot::{Handed, HeldBytes, PassEncoder, PassProgress, SlotBits, TablePass, ValuePart};
pub use stdx::key_hash_slot;
pub use stripe::{
    DueKeys, Held, Keyspace, KeyspaceStats, Obstacle, Place, STRIPES_MAX, StripeBy, StripeData,
    StripeMask, WatchFlag,
};
pub use structures::ExpireIndex;
pub use structures::hash::BytesHasher;
pub use walk::WalkFilter;
