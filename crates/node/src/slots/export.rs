//! The source's side of an atomic slot migration: a snapshot of the slots' keys, and then their part of the log.
//!
//! The other node takes the bytes piece by piece with ordinary requests (CLUSTER SYNCSLOTS READ), at its own
//! pace. The snapshot is made by the program around the node ([`crate::PeerHost::export_slots`]), which waits
//! while too much of it was not taken. The log is read when it is asked for: a registered cursor keeps
//! what was not.
//!
//! Rejected: a connection that belongs to the move, as a replica's does. It would need a place among
//! replicas, where it would be counted as one.

use crate::base::{Base, lock};
use crate::slots::Slots;
use cluster::{NodeId, SlotSet};
use commands::numbered::flushed_by_prefix;
use commands::{CommandSpec, keys_of};
use keyspace::{Database, key_hash_slot};
use replication::Cursor;
use resp::{Args, Decoded, Decoder, Limits};
use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex};
use stdx::MonoMs;

/// Finds the spec of a command in the log.
pub(crate) type FindSpec<'a> = &'a dyn Fn(&Args<'_>) -> Option<&'static CommandSpec>;

/// Bytes of the log that one request looks through, about: the worker's other connections wait meanwhile.
const LOOK_BYTES: usize = 64 << 10;
/// Bytes that one request gets, about.
const PIECE_BYTES: usize = 64 << 10;
/// Bytes of a snapshot that wait to be taken.
const WAITING_BYTES_MAX: usize = 4 << 20;
/// For how long the reader may say nothing: meanwhile no other snapshot can be made.
const PATIENCE_MS: u64 = 20_000;

/// The next bytes for the other node.
#[derive(Debug, PartialEq, Eq)]
pub struct Piece {
    /// The stream offset up to which it has everything now; nothing as long as these are bytes of the
    /// snapshot.
    pub offset: Option<u64>,
    /// How much of the log was not looked through yet.
    pub lag: u64,
    /// The bytes: of an RDB, or whole and broken commands.
    pub bytes: Vec<u8>,
}

#[derive(Default)]
struct State {
    snapshot: VecDeque<Vec<u8>>,
    waiting: usize,
    snapshot_ended: bool,
    log: Option<LogFilter>,
    /// Nobody wants it any more, or it cannot go on; why.
    ended: Option<String>,
    last_read: MonoMs,
}

/// One copy that is being made.
pub struct Export {
    /// The move.
    pub id: NodeId,
    /// The slots.
    pub slots: SlotSet,
    state: Mutex<State>,
}

impl Export {
    /// The place in the log from which the snapshot is gone on with; it holds all that was before.
    /// No more than `limit` bytes of the log are kept for it.
    pub fn begin(&self, cursor: Option<Cursor>, limit: u64) {
        let mut state = lock(&self.state);
        match cursor {
            Some(cursor) => {
                cursor.watch().set_limit(limit);
                state.log = Some(LogFilter::new(cursor));
            }
            None => {
                state.ended =
                    Some("the replication log no longer covers the snapshot's offset".into())
            }
        }
    }

    /// Adds bytes of the snapshot. False if nobody wants them any more.
    pub fn push(&self, bytes: Vec<u8>) -> bool {
        let mut state = lock(&self.state);
        if state.ended.is_some() {
            return false;
        }
        state.waiting += bytes.len();
        if bytes.len() <= PIECE_BYTES {
            state.snapshot.push_back(bytes);
        } else {
            state.snapshot.extend(bytes.chunks(PIECE_BYTES).map(<[u8]>::to_vec));
        }
        true
    }

    /// Whether enough of the snapshot waits.
    pub fn is_full(&self) -> bool {
        let state = lock(&self.state);
        state.waiting > WAITING_BYTES_MAX && state.ended.is_none()
    }

    /// The snapshot is whole, or failed.
    pub fn finish(&self, result: Result<(), String>) {
        let mut state = lock(&self.state);
        state.snapshot_ended = true;
        if let Err(why) = result {
            state.ended.get_or_insert(why);
        }
    }

    /// Whether somebody still wants it.
    pub fn is_wanted(&self) -> bool {
        lock(&self.state).ended.is_none()
    }

    /// Nobody wants it any more.
    fn end(&self, why: &str) {
        let mut state = lock(&self.state);
        state.ended.get_or_insert_with(|| why.to_string());
        state.snapshot.clear();
        state.log = None;
    }

    /// The next bytes.
    fn read(&self, base: &Base, find: FindSpec<'_>) -> Result<Piece, String> {
        let mut state = lock(&self.state);
        state.last_read = base.host.now().mono();
        if let Some(why) = &state.ended {
            return Err(why.clone());
        }
        if !state.snapshot_ended || !state.snapshot.is_empty() {
            let mut bytes = Vec::new();
            while bytes.len() < PIECE_BYTES
                && let Some(next) = state.snapshot.pop_front()
            {
                state.waiting -= next.len();
                if bytes.is_empty() { bytes = next } else { bytes.extend_from_slice(&next) }
            }
            // All of the log is still to come.
            return Ok(Piece { offset: None, lag: i64::MAX as u64, bytes });
        }
        let Some(log) = &mut state.log else { return Err("there is no log to read".into()) };
        let piece = log.read(base, find, &self.slots);
        if let Err(why) = &piece {
            state.ended = Some(why.clone());
        }
        piece
    }
}

/// Takes the commands about some slots out of the log.
struct LogFilter {
    cursor: Cursor,
    decoder: Decoder,
    /// Read and not looked through.
    unread: Vec<u8>,
    /// Found and not handed out.
    found: Vec<u8>,
}

impl LogFilter {
    fn new(cursor: Cursor) -> LogFilter {
        LogFilter { cursor, decoder: Decoder::new(), unread: Vec::new(), found: Vec::new() }
    }

    fn read(&mut self, base: &Base, find: FindSpec<'_>, slots: &SlotSet) -> Result<Piece, String> {
        if self.found.len() < PIECE_BYTES {
            self.look(base, find, slots)?;
        }
        let rest = self.found.split_off(self.found.len().min(PIECE_BYTES));
        let bytes = std::mem::replace(&mut self.found, rest);
        let at = self.cursor.position().ok_or(LOST)? - self.unread.len() as u64;
        // What was looked through counts when all that was found in it is on its way.
        let offset = if self.found.is_empty() { at } else { 0 };
        let lag = base.log.offset().saturating_sub(at) + self.found.len() as u64;
        Ok(Piece { offset: Some(offset), lag, bytes })
    }

    fn look(&mut self, base: &Base, find: FindSpec<'_>, slots: &SlotSet) -> Result<(), String> {
        let (mut chunks, mut taken) = (Vec::new(), 0);
        while taken < LOOK_BYTES {
            let count = base.log.read(&mut self.cursor, LOOK_BYTES, &mut chunks);
            let count = count.map_err(|_| LOST)?;
            if count == 0 {
                break;
            }
            chunks.drain(..).for_each(|chunk| self.unread.extend_from_slice(&chunk));
            self.cursor.advance(count);
            taken += count;
        }
        let limits = Limits { bulk_max: u64::MAX, authenticated: true };
        let mut start = 0;
        loop {
            let rest = &self.unread[start..];
            match self.decoder.decode(rest, &limits).map_err(|error| error.to_string())? {
                Decoded::Incomplete => break,
                Decoded::Nothing { consumed } => start += consumed,
                Decoded::Request { consumed } => {
                    let bytes = &rest[..consumed];
                    if is_about(find, slots, &self.decoder.args(bytes))? {
                        self.found.extend_from_slice(bytes);
                    }
                    start += consumed;
                }
            }
        }
        self.unread.drain(..start);
        Ok(())
    }
}

const LOST: &str = "the replication log no longer covers the requested offset";

/// Whether a command of the log is for whoever copies these slots. Transactions are taken apart: nobody
/// looks at the copy before it is whole.
fn is_about(find: FindSpec<'_>, slots: &SlotSet, args: &Args<'_>) -> Result<bool, String> {
    if args.is(0, "select") {
        return Ok(true);
    }
    let spec = find(args).ok_or("the log has an unknown command")?;
    if matches!(spec.name, "flushall" | "flushdb") {
        let slot = flushed_by_prefix(args).and_then(|number| Database::Pinned(number).slot());
        return slot.map(|slot| slots.contains(slot)).ok_or("the source was flushed".into());
    }
    if spec.group == commands::Group::Pubsub {
        return Ok(false);
    }
    let keys = keys_of(spec, args).unwrap_or_default();
    // All keys of a command lie in one slot.
    Ok(keys.first().is_some_and(|&(at, _)| slots.contains(key_hash_slot(args.at(at)))))
}

/// All copies that others make of this node's slots.
#[derive(Default)]
pub(super) struct Exports(Mutex<BTreeMap<NodeId, Arc<Export>>>);

impl Slots {
    /// Another node begins to copy these slots. The caller has the snapshot made.
    pub(crate) fn begin_export(&self, id: NodeId, slots: SlotSet) -> Arc<Export> {
        let state = State { last_read: self.base.host.now().mono(), ..State::default() };
        let export = Arc::new(Export { id, slots, state: Mutex::new(state) });
        if let Some(old) = lock(&self.exports.0).insert(id, Arc::clone(&export)) {
            old.end("the migration was restarted");
        }
        export
    }

    /// The next bytes of a copy.
    pub(crate) fn read_export(&self, id: &NodeId, find: FindSpec<'_>) -> Result<Piece, String> {
        let export = lock(&self.exports.0).get(id).cloned();
        export.ok_or_else(|| "no such slot export".to_string())?.read(&self.base, find)
    }

    /// Ends a copy; false if there is none.
    pub(crate) fn end_export(&self, id: &NodeId, why: &str) -> bool {
        let export = lock(&self.exports.0).remove(id);
        export.inspect(|export| export.end(why)).is_some()
    }

    /// Ends copies whose reader says nothing any more. To be called from time to time.
    pub fn tend_exports(&self, now: MonoMs) {
        let silent = |export: &Export| now.since(lock(&export.state).last_read) > PATIENCE_MS;
        let exports = lock(&self.exports.0);
        let gone: Vec<NodeId> =
            exports.values().filter(|export| silent(export)).map(|export| export.id).collect();
        drop(exports);
        for id in gone {
            self.end_export(&id, "the reader disconnected");
            self.moves.end(&id, self.base.host.now().unix(), Err("the target is gone"));
        }
    }
}
