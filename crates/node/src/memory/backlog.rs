//! The replication backlog uses the memory that the data leaves free, up to `repl-backlog-size`. When `maxmemory` is
//! reached it keeps only its share.
//!
//! While a replica is expected back or the archive lacks part of the log, the backlog has an extension. Like the stream for a slow replica, that does not count against
//! `maxmemory`, so it never causes an eviction or an `OOM`.

use super::Buffer;
use crate::base::settings::Settings;
use crate::memory::Memory;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

/// Several servers may share a host without knowing, so free memory alone is no safe bound.
const EXTENSION_BYTES_MAX: u64 = 1 << 30;

#[derive(Default)]
pub(super) struct Fitted {
    has_warned: AtomicBool,
    is_extended: AtomicBool,
}

impl Memory {
    /// Lets the backlog grow into free memory, so that a replica that is away can return with a partial sync.
    pub fn extend_backlog(&self, is_extended: bool) {
        self.backlog.is_extended.store(is_extended, Relaxed);
        self.fit_backlog(&self.base.settings.load());
    }

    /// For a start, which holds so many bytes of the AOF's end: how many it may keep beyond `repl-backlog-size`.
    pub fn backlog_extension_max(&self, held: u64) -> u64 {
        self.free_memory();
        let size = self.base.log.stats().size;
        self.allowance(Buffer::Elastic, held).saturating_sub(size).min(EXTENSION_BYTES_MAX)
    }

    /// True if the backlog has become smaller.
    pub(crate) fn fit_backlog(&self, settings: &Settings) -> bool {
        let (budget, configured) = (&settings.memory, settings.config.repl_backlog_size);
        let log = self.base.log.stats();
        let held = log.memory_bytes.min(log.size);
        let mut size = configured.min(self.allowance(Buffer::Elastic, held));
        let awaits_replica = self.backlog.is_extended.load(Relaxed);
        let mut extension = match awaits_replica || log.archived.is_some() {
            true => self.allowance(Buffer::Elastic, log.memory_bytes).saturating_sub(size),
            false => 0,
        };
        extension = extension.min(EXTENSION_BYTES_MAX);
        if budget.data > 0 {
            let others = self.counted_memory().saturating_sub(held);
            // The margin takes the writes until the next call.
            let free = (budget.data - budget.data / 32).saturating_sub(others);
            size = size.min(free.max(budget.share()));
            extension = extension.min(free.saturating_sub(size) / 2);
        }
        if (extension, awaits_replica) != (log.extension, log.awaits_replica) {
            self.base.log.set_backlog_extension(extension, awaits_replica);
        }
        if size != log.size {
            self.base.log.set_backlog_size(size);
        }
        let is_cut = size < configured && log.histlen >= size;
        if is_cut && !self.backlog.has_warned.swap(true, Relaxed) {
            let line = "repl-backlog-size does not fit beside the data, so the backlog keeps less. INFO shows its size as repl_backlog_size.";
            self.base.host.log(3, line);
        }
        size < log.size
    }
}
