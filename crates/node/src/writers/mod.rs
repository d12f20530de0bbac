//! Writes that no client has sent: the master's stream, the AOF, slot imports, eviction and expiry.

pub(crate) mod apply;
pub(crate) mod evict;
pub(crate) mod expiry;
pub(crate) mod import;
mod lost_slots;
pub(crate) mod read_notes;
