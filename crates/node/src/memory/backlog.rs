//! The replication backlog uses the memory that the data leaves free, up to `repl-backlog-size`. When `maxmemory` is
//! reached it keeps only its share.

use super::Buffer;
use crate::{Node, Settings};
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

#[derive(Default)]
pub(super) struct Fitted {
    has_warned: AtomicBool,
}

impl Node {
    /// True if the backlog has become smaller.
    pub(crate) fn fit_backlog(&self, settings: &Settings) -> bool {
        let (budget, configured) = (&settings.memory, settings.config.repl_backlog_size);
        let log = self.log.stats();
        let held = log.memory_bytes.min(log.size);
        let mut size = configured.min(self.allowance(Buffer::Elastic, held));
        if budget.data > 0 {
            let others = self.counted_memory().saturating_sub(held);
            // The margin takes the writes until the next call.
            let free = (budget.data - budget.data / 32).saturating_sub(others);
            size = size.min(free.max(budget.share()));
        }
        if size != log.size {
            self.log.set_backlog_size(size);
        }
        let is_cut = size < configured && log.histlen >= size;
        if is_cut && !self.memory.backlog.has_warned.swap(true, Relaxed) {
            let line = "repl-backlog-size does not fit beside the data, so the backlog keeps less. INFO shows its size as repl_backlog_size.";
            self.host.log(3, line);
        }
        size < log.size
    }
}
