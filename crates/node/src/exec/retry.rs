//! Reruns blocked commands that time alone can satisfy (XREADGROUP with CLAIM).

use crate::messages::tracking::Own;
use crate::storage::disk_errors::Writer;
use crate::{Node, Worker};
use commands::{Block, Flags};
use keyspace::{ExpireRule, KeyOptions, Keys, StripeMask};

impl Node {
    /// Serves the clients blocked on these keys, unless a write would be held or refused now.
    /// False if a stripe is taken.
    pub(crate) fn retry_blocked(
        &self,
        worker: &mut Worker,
        db: usize,
        block: &Block,
        mask: StripeMask,
    ) -> bool {
        let Ok(held) = self.keyspace.try_hold(mask) else { return false };
        self.note_era(worker);
        let (now, settings) = (worker.now.unix(), &worker.settings);
        let owns_slots = worker.routes.as_deref().is_none_or(|routes| {
            self.slots.cluster.is_trusted(worker.now.mono_us)
                && block.keys.iter().all(|key| routes.is_plain(stdx::key_hash_slot(key)))
        });
        if !owns_slots
            || self.ha.is_replica()
            || !self.ha.sync_allows_writes()
            || self.ha.paused(now, true)
            || self.storage.persistence.is_loading()
            || self.has_migrations()
            || self.refuse_writes(&settings.config, Writer::Command).is_some()
        {
            return true;
        }
        let (notify, policy) = (settings.notify, settings.policy);
        let options = KeyOptions { now, expire: ExpireRule::Remove, notify, touch: false, policy };
        let mut keys = Keys::knowing(held, db, options, None);
        worker.begin_turn();
        self.take_time(worker, &mut keys);
        worker.ready.extend(block.keys.iter().map(|key| (db, key.clone())));
        self.serve_and_gate(worker, &mut keys, 0, Flags::WRITE);
        drop(keys);
        self.after_unlock(worker, &mut Own { id: 0, after: &mut Vec::new() });
        true
    }
}
