//! Keeps the router below the limit at which it would be killed: its cgroup's, or that of its address space.
//!
//! The limit on all buffers follows the memory that is available at the moment, so a router with enough memory is
//! bound by its options alone.

/// The memory is measured whenever the buffers have grown by this much.
const STEP_BYTES: usize = 1 << 20;
/// What stays free for connections and for the growth between two measurements.
const RESERVE_BYTES: usize = 8 << 20;

/// Memory that an event loop, and each of its trunks, may use to keep more data on its way.
pub fn spare_bytes(options: &crate::options::Options) -> usize {
    runtime::channel::Pool::size_for(
        options.max_total_bytes.min(options.max_reply_bytes.saturating_mul(8)) as u64,
    )
}

#[derive(Default)]
pub struct MemoryGuard {
    /// The least that was buffered since the last measurement.
    low: usize,
}

impl MemoryGuard {
    /// The limit for all buffers if memory is short: what they held before their latest growth. `buffered` counts the
    /// bytes of all clients, and `unparsed` gives the largest request or reply that is still arriving.
    pub fn limit(&mut self, buffered: usize, unparsed: impl FnOnce() -> usize) -> Option<usize> {
        self.low = self.low.min(buffered);
        if buffered < self.low + STEP_BYTES {
            return None;
        }
        let before = std::mem::replace(&mut self.low, buffered);
        let free = os::memory::available()?;
        // Up to two more copies are made of a request or reply, and a growing buffer doubles.
        let needed = (RESERVE_BYTES + 3 * unparsed()) as u64;
        if free >= needed {
            return None;
        }
        os::memory::purge();
        (os::memory::available()? < needed).then_some(before)
    }
}
