//! Finds job queues and measures them, for the metrics, the console and `doctor`.
//!
//! A [`Detector`] is shown key names, and asks a [`Store`] about them. A data node answers from its keyspace ([`local`]), and the
//! tools answer with commands ([`remote`]), so they also work on Redis. An empty queue has no key, so most queues are found by the
//! key in which their library registers them.

mod binding;
mod detector;
pub mod local;
mod measure;
mod names;
pub mod remote;
mod role;
mod store;
#[cfg(test)]
mod tests;

pub use detector::{Detector, QUEUES_MAX, Waiter};
pub use measure::Reading;
pub use names::{
    EVENT_LIST_PATTERN, Library, Queue, REPLY_LIST_PATTERN, fuzz, is_list_of, written_by,
};
pub use role::{Role, is_displaced, role};
pub use store::{Answer, Ask, Group, Key, Kind, Store};
