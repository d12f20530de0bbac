//! Pub/Sub and client-side caching: who listens, and what is pushed to them.

pub(crate) mod pubsub;
pub(crate) mod tracking;
