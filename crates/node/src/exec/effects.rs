//! Behind a command's run, under its locks: what it has read and changed goes to the log, the gate and who listens.

use crate::base::stats::bump;
use crate::exec::registry::CommandRef;
use crate::exec::session::Caller;
use crate::messages::tracking::Own;
use crate::{Node, Worker};
use commands::{Effect, Flags, keys_of};
use keyspace::{Change, EventClass, KeyEvent, Keys, StripeMask};
use replication::Targets;
use resp::Args;

/// What a keyspace event or an invalidation counts for in [`Worker::pushed_bytes`], beside its key.
const EVENT_BYTES: usize = 64;

impl Node {
    /// After one command's run: what it changed goes where it belongs. `alone`: see [`Node::collect`].
    #[allow(clippy::too_many_arguments)]
    pub(super) fn settle(
        &self,
        worker: &mut Worker,
        mut own: Own<'_>,
        keys: &mut Keys<'_>,
        (command, args): (CommandRef, &Args<'_>),
        effect: &Effect,
        caller: Caller,
        alone: bool,
    ) {
        let dirty = keys.changes.dirty;
        if dirty == 0 && keys.changes.is_quiet() {
            let positions = || keys_of(command.spec, args).unwrap_or_default();
            keys.note_touch(|| positions().into_iter().map(|(at, _)| args.at(at)));
            return;
        }
        keys.changes.dirty = 0;
        let is_own =
            |key: &[u8]| !self.slots.is_foreign(key) && !worker.applied.copies.contains(key);
        keys.changes.events.retain(|event| is_own(&event.key));
        keys.changes.modified.retain(|key| is_own(key));
        bump(&worker.stats.dirty, dirty + keys.changes.implied.len() as u64);
        let logs_events =
            !keys.changes.events.is_empty() && !caller.is_replay() && self.routed.logs_events();
        if self.records_for(caller) {
            let alone = alone && !logs_events;
            // Keys whose time has come go everywhere, whatever a script says of its own effects.
            let effect = if worker.targets == Targets::NONE { &Effect::None } else { effect };
            self.collect(worker, keys.db, args, dirty, &keys.changes.implied, effect, alone);
            if self.ha.in_sync().is_on() {
                let changed = &mut worker.record.changed;
                if dirty > 0 || matches!(effect, Effect::Replace(_)) {
                    changed.add_command(command, args);
                }
                let removals = keys
                    .changes
                    .implied
                    .iter()
                    .filter(|_| !self.ha.in_sync().stamps().skips_removals());
                for Change::Expired { key, .. } | Change::ExpiredFields { key, .. } in removals {
                    changed.add(key);
                }
            }
        }
        if keys.changes.is_quiet() {
            return;
        }
        let mut changes = std::mem::take(&mut keys.changes);
        if !changes.events.is_empty() || changes.flushed || !changes.modified.is_empty() {
            self.before_push(worker);
            let events = changes.events.iter().map(|event| event.key.len());
            let names = events.chain(changes.modified.iter().map(|key| key.len()));
            worker.pushed_bytes += EVENT_BYTES + names.map(|len| len + EVENT_BYTES).sum::<usize>();
        }
        if !changes.events.is_empty() {
            let is_move = |event: &KeyEvent| {
                ["migrate", "restore-asking", "trimslots"].iter().any(|name| args.is(0, name))
                    && event.class != EventClass::EXPIRED
            };
            let notify = worker.settings.notify;
            if logs_events {
                self.log_events(notify, &changes.events, is_move, &mut worker.record);
            }
            self.publish_events(notify, &changes.events, logs_events, is_move, own.id, own.after);
        }
        if changes.flushed {
            if self.find_command(args).is_some_and(|command| command.spec.name == "flushall") {
                self.storage.persistence.note_flush(!worker.settings.config.save.is_empty());
            }
            if !changes.flushed_one_slot {
                self.slots.spoil_imports();
            }
            self.messages.tracking.all_keys_changed(&mut own);
        }
        if !changes.modified.is_empty() {
            let keys = std::mem::take(&mut changes.modified);
            self.messages.tracking.keys_changed(keys, &mut own, &mut worker.changed);
        }
        if !changes.ready.is_empty() {
            worker.ready.extend(changes.ready.drain(..));
        }
        if !changes.skipped.is_empty() && self.ha.in_sync().is_on() {
            worker.skipped.append(&mut changes.skipped);
        }
        if !changes.trash.is_empty() || !changes.tables.is_empty() {
            // At once: what waited for the end of a pipeline or script would count against `maxmemory`.
            self.storage.free(changes.trash, changes.tables);
        }
    }

    /// Under `appendfsync always` a reply waits for what it shows: a stripe remembers its last
    /// write, and whoever reads in it depends on that. A master in sync mode needs no such wait: it commits only what it has
    /// fsynced, and a read waits for the commit of its own keys.
    #[cold]
    pub(super) fn note_gate(
        &self,
        worker: &mut Worker,
        keys: &mut Keys<'_>,
        before: u64,
        flags: Flags,
    ) {
        let wrote = worker.needs.write > before;
        let mask = keys.held().mask();
        let mut seen = 0;
        for stripe in mask.iter() {
            let data = keys.held().stripe(stripe);
            if wrote {
                data.last_write = worker.needs.write;
            }
            seen = seen.max(data.last_write);
        }
        if mask == StripeMask::default() && flags.contains(Flags::WALKS.union(Flags::READONLY)) {
            // It has been in all of them.
            seen = self.log.file_position();
        }
        if !(worker.needs.copies.is_some() && self.ha.in_sync().awaits_fsync()) {
            worker.needs.read = worker.needs.read.max(seen);
        }
    }
}
