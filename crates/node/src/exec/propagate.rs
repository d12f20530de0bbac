//! Collects the effects of commands into a record, and appends that to the log.
//!
//! A record collects the effects of one command, or of all commands of a transaction, in the order
//! in which they happened, and is appended under the stripe locks of the change.

mod changed;

pub(crate) use changed::names_its_keys;

use crate::exec::session::Caller;
use crate::slots::ownership::Markers;
use crate::{Node, Worker};
use commands::Effect;
use keyspace::{Change, EventClass, ExpiredFields, KeyEvent, key_hash_slot};
use replication::{AppendRecord, Part, Position, Targets};
use resp::{Args, encode_command, push_array_len, push_bulk};
use smallvec::SmallVec;
use std::ops::Range;

struct RecordPart {
    db: Option<u32>,
    /// End in `bytes`.
    end: usize,
    /// Commands.
    count: u32,
    targets: Targets,
}

#[inline]
fn parts_of<'a>(parts: &[RecordPart], bytes: &'a [u8]) -> SmallVec<[Part<'a>; 2]> {
    let mut start = 0;
    let part = |&RecordPart { db, end, count, targets }: &RecordPart| Part {
        db,
        count,
        targets,
        commands: &bytes[std::mem::replace(&mut start, end)..end],
    };
    parts.iter().map(part).collect()
}

/// Effects collected for one record.
#[derive(Default)]
pub struct Record {
    bytes: Vec<u8>,
    parts: Vec<RecordPart>,
    /// Nothing but the command that runs, as it was sent: its bytes are taken when the record is appended.
    itself: Option<(usize, Targets)>,
    /// The messages in `bytes` that routers' subscribers get when they are logged.
    messages: Vec<Range<usize>>,
    /// It changes the group's users or settings.
    has_settings: bool,
    /// A router's replies that go with the effects.
    pub(crate) replies: ::replay::PendingReplies,
    /// Collected in sync mode. Keys of effects that were undone stay, which does no harm.
    pub(crate) changed: changed::ChangedKeys,
}

impl Record {
    fn push(&mut self, db: Option<u32>, targets: Targets, encode: impl FnOnce(&mut Vec<u8>)) {
        debug_assert!(self.itself.is_none(), "only a command that runs alone is its own record");
        encode(&mut self.bytes);
        let end = self.bytes.len();
        match self.parts.last_mut() {
            Some(last) if last.db == db && last.targets == targets => {
                last.end = end;
                last.count += 1;
            }
            _ => self.parts.push(RecordPart { db, end, count: 1, targets }),
        }
    }

    /// The length of the effects so far.
    #[inline]
    pub(crate) fn effect_bytes(&self) -> usize {
        self.bytes.len()
    }

    /// Whether the effects up to this length may concern a key.
    pub(crate) fn mentions(&self, key: &[u8], effect_bytes: usize) -> bool {
        effect_bytes > 0 && memchr::memmem::find(&self.bytes[..effect_bytes], key).is_some()
    }

    /// Adds a removal by the server itself.
    pub fn push_removal(&mut self, db: usize, key: &[u8], lazy: bool) {
        let name: &[u8] = if lazy { b"UNLINK" } else { b"DEL" };
        self.push(Some(db as u32), Targets::ALL, |bytes| encode_command(bytes, &[name, key]));
    }

    /// Adds a removal of fields of a hash by the server itself.
    pub fn push_fields_removal(&mut self, db: usize, key: &[u8], fields: &[Vec<u8>]) {
        self.push(Some(db as u32), Targets::ALL, |bytes| {
            push_array_len(bytes, fields.len() + 2);
            push_bulk(bytes, b"HDEL");
            push_bulk(bytes, key);
            fields.iter().for_each(|field| push_bulk(bytes, field));
        });
    }

    /// Adds a command as the client sent it.
    pub fn push_args(&mut self, db: Option<usize>, targets: Targets, args: &Args<'_>) {
        self.push(db.map(|db| db as u32), targets, |bytes| match args.encoded() {
            Some(encoded) => bytes.extend_from_slice(encoded),
            None => {
                push_array_len(bytes, args.len());
                args.iter().for_each(|arg| push_bulk(bytes, arg));
            }
        });
    }

    /// Adds a PUBLISH, which is for replicas alone.
    pub(crate) fn push_message(&mut self, args: &Args<'_>, is_numbered: bool) {
        // A PING carries the group's settings, which decide what any read may see.
        if args.is(0, "ping") {
            self.changed.add_all();
            self.has_settings = true;
        }
        let start = self.bytes.len();
        self.push_args(None, Targets::REPLICAS, args);
        if is_numbered {
            self.messages.push(start..self.bytes.len());
        }
    }

    /// Adds a message that is only for routers' subscribers.
    pub(crate) fn push_numbered(&mut self, encode: impl FnOnce(&mut Vec<u8>)) {
        let start = self.bytes.len();
        self.push(None, Targets::REPLICAS, encode);
        self.messages.push(start..self.bytes.len());
    }

    /// Forgets everything: what was collected is undone.
    pub(crate) fn clear(&mut self) {
        self.itself = None;
        self.has_settings = false;
        self.parts.clear();
        self.messages.clear();
        self.replies.clear();
        self.bytes.clear();
        if self.bytes.capacity() > 1 << 20 {
            self.bytes = Vec::new();
        }
    }

    /// Whether it changes anything that a backup restores. Functions belong to no database, but unlike messages they go to the AOF.
    #[inline]
    fn has_writes(&self) -> bool {
        self.itself.is_some()
            || self.has_settings
            || self.parts.iter().any(|part| part.db.is_some() || part.targets != Targets::REPLICAS)
    }

    /// Nothing collected.
    #[inline]
    pub fn is_empty(&self) -> bool {
        self.parts.is_empty() && self.itself.is_none()
    }

    /// What appending it will allocate, in the log and in the AOF's buffer.
    pub(crate) fn bytes_to_append(&self) -> usize {
        2 * self.bytes.len()
    }
}

impl Node {
    /// Whether this node's own effects have to be logged. Those of a writable replica go only to its AOF.
    #[inline]
    pub(crate) fn records(&self) -> bool {
        self.log.wants_records() && (!self.ha.is_replica() || self.log.wants_file())
    }

    /// The same for a caller's effects. A master's stream is logged as it has come.
    #[inline]
    pub(crate) fn records_for(&self, caller: Caller) -> bool {
        !caller.is_replay() && self.records()
    }

    /// Adds what one command did to the worker's record. `alone`: the record is appended before another command runs, by
    /// [`Node::append_record`] with these very arguments.
    #[allow(clippy::too_many_arguments)]
    pub(crate) fn collect(
        &self,
        worker: &mut Worker,
        db: usize,
        args: &Args<'_>,
        dirty: u64,
        implied: &[Change],
        effect: &Effect,
        alone: bool,
    ) {
        if alone && implied.is_empty() && matches!(effect, Effect::Verbatim) && dirty > 0 {
            worker.record.itself = Some((db, worker.targets));
            return;
        }
        let lazy = worker.settings.env.lazy_expire;
        if !implied.is_empty() && self.slots.cluster.is_on() {
            self.mark_leftovers(&mut worker.record, implied);
        }
        for change in implied {
            match change {
                Change::Expired { db, key } => worker.record.push_removal(*db, key, lazy),
                Change::ExpiredFields { db, key, fields } => {
                    worker.record.push_fields_removal(*db, key, fields);
                }
            }
        }
        match effect {
            Effect::None | Effect::Block(_) | Effect::Sort(_) => {}
            Effect::Verbatim if dirty == 0 => {}
            Effect::Verbatim => worker.record.push_args(Some(db), worker.targets, args),
            Effect::Replace(commands) => {
                for command in commands {
                    worker.record.push_args(Some(db), worker.targets, &command.as_args());
                }
            }
        }
    }

    /// Adds both markers for those of the removals whose keys are another master's. They cover the record's whole transaction.
    fn mark_leftovers(&self, record: &mut Record, removals: &[Change]) {
        let keys = removals.iter().map(|change| match change {
            Change::Expired { key, .. } | Change::ExpiredFields { key, .. } => key,
        });
        let mut slots =
            keys.filter(|key| self.slots.is_foreign(key)).map(|it| key_hash_slot(it)).peekable();
        if slots.peek().is_some() {
            let Markers { begin, end } = Markers::new(cluster::SlotSet::from_iter(slots).ranges());
            for marker in [begin, end] {
                record.push(None, Targets::REPLICAS, |bytes| bytes.extend(marker));
            }
        }
    }

    /// Puts removals by time on the log, and tells who wants to know of them. The stripes of the
    /// keys are held.
    pub(crate) fn log_expired(&self, removed: &[(usize, structures::Entry)]) {
        if removed.is_empty() {
            return;
        }
        let lazy = self.base.settings.load().env.lazy_expire;
        for (db, entry) in removed {
            self.log_removal(*db, entry.key(), lazy, EventClass::EXPIRED, "expired");
        }
        self.storage.wake_streams(usize::MAX);
    }

    /// Puts removals of fields by time on the log, and tells who wants to know of them. The stripe of
    /// the keys is held.
    pub(crate) fn log_expired_fields(&self, removed: &[ExpiredFields]) {
        if removed.is_empty() {
            return;
        }
        let notify = self.base.settings.load().notify;
        for ExpiredFields { db, key, fields, emptied } in removed {
            let event = |class, name| KeyEvent::new(class, name, *db, key);
            let mut events = vec![event(EventClass::HASH, "hexpired")];
            if notify & EventClass::SUBKEYS.0 != 0 {
                events[0].fields.clone_from(fields);
            }
            if emptied.is_some() {
                events.push(event(EventClass::GENERIC, "del"));
            }
            events.retain(|event| notify & event.class.0 != 0);
            self.append_removal(key, &events, |record| {
                record.push_fields_removal(*db, key, fields)
            });
        }
        self.storage.wake_streams(usize::MAX);
    }

    /// A key of the file that is loaded at start had expired: replicas that go on from where the
    /// file ends are told. Source: redis 7.0 `rdb.c:rdbLoadRioWithLoadingCtx`.
    pub fn log_expired_at_load(&self, db: usize, key: &[u8]) {
        if self.records() {
            let mut record = Record::default();
            record.push_removal(db, key, self.base.settings.load().env.lazy_expire);
            self.log.append(&AppendRecord::new(&[Part::new(db as u32, &record.bytes, 1)]));
        }
    }

    /// The server itself removes all keys and functions. All stripes are held.
    pub fn log_emptied(&self) {
        let mut commands = Vec::new();
        encode_command(&mut commands, &["FLUSHALL"]);
        encode_command(&mut commands, &["FUNCTION", "FLUSH"]);
        self.storage.mark_removal();
        let end = self.log.append(&AppendRecord::new(&[Part::new(0, &commands, 2)]));
        self.ha.in_sync().stamps().raise_all(end.stream_offset());
        self.storage.wake_streams(usize::MAX);
    }

    /// Puts one removal by the server itself on the log, and publishes its event. The stripe of the
    /// key is held; the caller wakes the streams afterwards.
    pub(crate) fn log_removal(
        &self,
        db: usize,
        key: &[u8],
        lazy: bool,
        class: EventClass,
        name: &'static str,
    ) {
        let is_wanted = self.base.settings.load().notify & class.0 != 0;
        let event = is_wanted.then(|| KeyEvent::new(class, name, db, key));
        self.append_removal(key, event.as_slice(), |record| record.push_removal(db, key, lazy));
    }

    /// The same for keys of a slot that is another node's. They live on there, so nobody is told.
    pub(crate) fn log_leftovers(
        &self,
        db: usize,
        slot: u16,
        gone: &[structures::Entry],
        lazy: bool,
    ) {
        self.slots.log_as_copies(slot, || {
            for entry in gone {
                self.record_removal(entry.key(), &[], |it| it.push_removal(db, entry.key(), lazy));
            }
        });
    }

    /// Logs the removal that `push` adds to a record. The key's owner also sends the invalidation and the events.
    fn append_removal(&self, key: &[u8], events: &[KeyEvent], push: impl FnOnce(&mut Record)) {
        if self.slots.is_foreign(key) {
            return self
                .slots
                .log_as_copies(key_hash_slot(key), || self.record_removal(key, &[], push));
        }
        let is_logged = !events.is_empty() && self.routed.logs_events();
        self.record_removal(key, if is_logged { events } else { &[] }, push);
        self.messages.tracking.key_went(key);
        let notify = self.base.settings.load().notify;
        self.publish_events(notify, events, is_logged, |_| false, 0, &mut Vec::new());
    }

    fn record_removal(&self, key: &[u8], events: &[KeyEvent], push: impl FnOnce(&mut Record)) {
        if self.records() {
            let mut record = Record::default();
            push(&mut record);
            self.log_events(self.base.settings.load().notify, events, |_| false, &mut record);
            self.storage.mark_removal();
            let parts = parts_of(&record.parts, &record.bytes);
            let end = match record.messages.is_empty() {
                true => self.log.append(&AppendRecord::new(&parts)),
                false => {
                    let messages = record.messages.iter().map(|place| &record.bytes[place.clone()]);
                    self.routed.replay.append(self, &parts, &mut record.replies, messages)
                }
            };
            let gate = self.ha.in_sync();
            if gate.is_on() && !gate.stamps().skips_removals() {
                gate.stamps().raise(structures::hash::hash_bytes(key), end.stream_offset());
            }
        }
    }

    /// Appends the worker's record; returns the position after it, `None` if there was nothing. `command` is what ran
    /// if that was one command alone.
    #[inline]
    pub(crate) fn append_record(
        &self,
        worker: &mut Worker,
        command: Option<&Args<'_>>,
    ) -> Option<Position> {
        let is_blank = worker.record.is_empty() && worker.record.replies.is_empty();
        (!is_blank).then(|| self.append_collected(worker, command))
    }

    fn append_collected(&self, worker: &mut Worker, command: Option<&Args<'_>>) -> Position {
        let record = &mut worker.record;
        if record.has_writes() {
            self.storage.mark_time(worker.now.unix());
        }
        let is_for_routers = !record.replies.is_empty() || !record.messages.is_empty();
        if let Some((db, targets)) = record.itself.take() {
            let args = command.expect("it runs alone, so who appends has it");
            if let Some(commands) = args.encoded().filter(|_| record.messages.is_empty()) {
                let part = Part { targets, ..Part::new(db as u32, commands, 1) };
                let position = match is_for_routers {
                    true => self.routed.replay.append(
                        self,
                        &[part],
                        &mut record.replies,
                        std::iter::empty(),
                    ),
                    false => self.append_part(worker.index, part),
                };
                record.replies.clear();
                return self.note_appended(worker, position);
            }
            record.push_args(Some(db), targets, args);
        }

        let position = match &parts_of(&record.parts, &record.bytes)[..] {
            parts if is_for_routers => {
                let messages = record.messages.iter().map(|place| &record.bytes[place.clone()]);
                self.routed.replay.append(self, parts, &mut record.replies, messages)
            }
            // Nearly always.
            [one] => self.append_part(worker.index, *one),
            more => self.log.append(&AppendRecord::new(more)),
        };
        record.clear();
        self.note_appended(worker, position)
    }

    #[inline]
    fn append_part(&self, worker: usize, part: Part<'_>) -> Position {
        match part {
            Part { db: Some(db), count: 1, targets: Targets::ALL, commands } => {
                self.log.append_command(worker, db, commands)
            }
            _ => self.log.append(&AppendRecord::new(&[part])),
        }
    }

    fn note_appended(&self, worker: &mut Worker, position: Position) -> Position {
        worker.record.changed.stamp(self.ha.in_sync().stamps(), position.stream_offset());
        worker.log_grew = true;
        worker.needs.write = worker.needs.write.max(position.file_position());
        position
    }
}
