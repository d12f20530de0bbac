//! Tells replicas which keys are read, so that a promoted one keeps the hot keys and does not call them idle.
//!
//! The keyspace's notes travel in the replication stream as the argument of a PING, which Redis and older versions
//! ignore. Like a Pub/Sub message it stays out of the AOF.

use crate::Node;
use config::MaxmemoryPolicy::{AllkeysLfu, AllkeysLru, VolatileLfu, VolatileLru};
use resp::Args;

const PREFIX: &[u8] = b"redoubt-reads-1 ";
/// The most bytes per period.
const BYTES_MAX: u64 = 512 << 10;
/// Without writes, notes take this many periods (a minute) to fill the backlog.
const PERIODS_PER_BACKLOG: u64 = 120;
/// The same for notes that eviction does not need: an hour. They would otherwise push out what a returning replica needs.
const IDLE_PERIODS_PER_BACKLOG: u64 = 7200;
/// They may save up this much for a burst of reads.
const SAVED_BYTES_MAX: usize = 256 << 10;

/// The master's side.
#[derive(Default)]
pub struct ReadNotes {
    /// The stream offset after the last call.
    offset: u64,
}

impl ReadNotes {
    /// Sends the notes since the last call. Call it twice a second, without stripes.
    pub fn send(&mut self, node: &Node) {
        let settings = node.base.settings.load_full();
        let policy = settings.config.maxmemory_policy;
        let guides_eviction = settings.memory.data > 0
            && matches!(policy, AllkeysLru | VolatileLru | AllkeysLfu | VolatileLfu);
        let is_wanted = (guides_eviction || node.shares_idle_times())
            && !node.ha.is_replica()
            && node.ha.repl().streaming() != 0;
        let budget = is_wanted.then(|| {
            // The faster keys are written, the sooner they are evicted, and the fresher the notes have to be.
            let log = node.log.stats();
            let by_writes = log.offset.saturating_sub(self.offset) / 10;
            match guides_eviction {
                true => by_writes.max(log.size / PERIODS_PER_BACKLOG).min(BYTES_MAX),
                false => (log.size / IDLE_PERIODS_PER_BACKLOG).clamp(256, BYTES_MAX),
            }
        });
        let saved_max = if is_wanted && !guides_eviction { SAVED_BYTES_MAX } else { 0 };
        let notes = node.keyspace.take_read_notes(budget.unwrap_or(0) as usize, saved_max);
        if is_wanted && !notes.is_empty() && !node.ha.paused(node.base.now().unix(), true) {
            let mut ping = Vec::new();
            resp::encode_command(&mut ping, &[b"PING", &[PREFIX, &notes].concat()[..]]);
            node.ha.repl().master().append_message(&ping);
            node.storage.wake_streams(usize::MAX);
        }
        self.offset = node.log.offset();
    }
}

impl Node {
    /// Whether a successor is to know when keys and stream consumers were last used.
    #[inline]
    pub(crate) fn shares_idle_times(&self) -> bool {
        self.ha.in_sync().is_on() || self.access.is_machine()
    }

    /// Applies the notes in a command of the master's stream, if it has any. No stripe may be held.
    #[inline]
    pub(crate) fn take_read_notes(&self, args: &Args<'_>) {
        if args.len() == 2
            && let Some(notes) = args.at(1).strip_prefix(PREFIX)
            && args.is(0, "ping")
        {
            self.keyspace.apply_read_notes(
                notes,
                self.base.settings.load().policy,
                self.base.now().unix(),
            );
        }
    }
}
