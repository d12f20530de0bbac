//! Ends the waits whose time is up, and reruns blocked commands that time alone can satisfy (XREADGROUP with CLAIM).

use crate::exec::block::{EndWait, WaitFor, next_wakeup};
use crate::messages::tracking::Own;
use crate::storage::disk_errors::Writer;
use crate::{Node, Worker};
use commands::{Block, Flags};
use keyspace::{ExpireRule, KeyOptions, Keys, StripeMask};
use stdx::UnixMs;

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
            || self.blocking.migrations.any()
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

    /// Answers the connections whose time is up; call it on the worker that owns them.
    pub fn expire_waits(&self, worker: &mut Worker, now: UnixMs) {
        if self.scripts.is_busy() {
            return;
        }
        while let Some(&(until, ticket)) = worker.timeouts.first() {
            if until > now {
                break;
            }
            worker.timeouts.pop_first();
            let Some(blocked) = self.blocking.get(ticket) else { continue };
            if let WaitFor::Keys { block, mask, .. } = &blocked.what
                && block.until.is_none_or(|until| until > now)
            {
                let has_run = self.retry_blocked(worker, blocked.db, block, *mask);
                let next = if has_run { next_wakeup(block, now) } else { Some(now + 1) };
                self.blocking.note_timeout(worker, next, ticket);
            } else if !self.blocking.end_wait(&blocked, EndWait::Timeout) {
                // Somebody is just trying to serve it; if that comes to nothing, we are back.
                worker.timeouts.insert((now + 1, ticket));
            }
        }
    }
}
