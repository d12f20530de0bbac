//! What every other part uses: the host, the settings, statistics and the workers' mailboxes.

pub(crate) mod host;
pub(crate) mod hot_keys;
pub(crate) mod mailbox;
pub(crate) mod settings;
pub(crate) mod slowlog;
pub(crate) mod stats;
