//! Sends a large value in pieces to a key of its own, checks it, and renames it in one step.
//!
//! The staged key has a name that no other run uses, so whatever removes it on the way leaves it too short. Its TTL cleans up
//! after a killed restore.

use anyhow::{Result, bail, ensure};
use persistence::aof::draft_commands;
use resp::{Decoded, Decoder, encode_command};
use stdx::Draft;
use structures::{Entry, Stream, UNKNOWN_READ, ValueRef};
use topology::items;

use super::digest;
use super::pipeline::{Lane, Refused, check};
use super::plan::{payload, show_key};
use super::record::{Name, Recorder, chunk};
use super::state::{Item, is_alive};
use super::target::plain_bytes;
use crate::dataset::STREAM_LIMITS;
use crate::report::say;
use crate::time;

const LARGE_BYTES: usize = 1 << 20;
pub const PIECE_BYTES: usize = 192 << 10;
/// Renewed with each piece.
const TTL_MS: &[u8] = b"600000";
/// The target's clock may be this far ahead.
const SKEW_MS: i64 = 60_000;

/// About the bytes that a value takes in commands.
pub fn plain_size(entry: &Entry) -> usize {
    if let ValueRef::List(list) = entry.value() { plain_bytes(list) } else { entry.mem_usage() }
}

pub fn is_large(entry: &Entry) -> bool {
    match entry.value() {
        ValueRef::Str(string) => string.len() > 8 * LARGE_BYTES,
        // Its size is limited, and only a whole text could be checked.
        ValueRef::Json(_) => false,
        // Counting is quicker than measuring, and no element takes less than 16 bytes.
        ValueRef::Zset(zset) if zset.len() > LARGE_BYTES / 16 => true,
        _ => plain_size(entry) > LARGE_BYTES,
    }
}

/// Returns whether the key was written, rather than found to exist. `None` if the target refuses a step, as it does for a user
/// without the rights, in a slot that is moving, or without the memory for both the old value and the new. With a `record`,
/// the key enters that in the transaction in which it appears.
pub fn send(
    lane: &mut Lane,
    item: &Item<'_>,
    staged: &[u8],
    replaces: bool,
    record: Option<(&mut Recorder, &Name)>,
) -> Result<Option<bool>> {
    let attempt = || {
        lane.call(&[b"UNLINK", staged])?;
        let mut pieces = Pieces { lane, staged, bytes: Vec::new(), count: 0 };
        pieces.fill(item.entry.value())?;
        publish(lane, item, staged, replaces, record)
    };
    match attempt() {
        Err(error) if error.is::<Refused>() => {
            lane.try_call(&[b"UNLINK", staged])?;
            say!("Warning: {} is sent in one piece: {error:#}", show_key(&item.key));
            Ok(None)
        }
        result => result.map(Some),
    }
}

fn publish(
    lane: &mut Lane,
    item: &Item<'_>,
    staged: &[u8],
    replaces: bool,
    record: Option<(&mut Recorder, &Name)>,
) -> Result<bool> {
    let (entry, soon) = (item.entry, time::now() + SKEW_MS);
    let (command, most) = match entry.value() {
        ValueRef::Str(string) => ("STRLEN", string.len()),
        ValueRef::List(list) => ("LLEN", list.len()),
        ValueRef::Set(set) => ("SCARD", set.len()),
        ValueRef::Hash(hash) => ("HLEN", hash.len()),
        ValueRef::Zset(zset) => ("ZCARD", zset.len()),
        ValueRef::Stream(stream) => ("XLEN", stream.len() as usize),
        ValueRef::Bloom(filter) => ("BF.CARD", filter.items() as usize),
        ValueRef::Json(_) => bail!("a JSON document is sent whole"),
    };
    let least = if let ValueRef::Hash(hash) = entry.value() { hash.len_at(soon) } else { most };
    let found = lane.call(&[command.as_bytes(), staged])?.as_i64().unwrap_or(0) as usize;
    if !(least..=most).contains(&found) {
        lane.call(&[b"UNLINK", staged])?;
        bail!(
            "{} has arrived with a length of {found} instead of {most}, so it was evicted or deleted meanwhile",
            show_key(&item.key)
        );
    }
    let expire_at = entry.stamp().map(|at| at.to_string());
    let expiry: &[&[u8]] = match &expire_at {
        Some(at) => &[b"PEXPIREAT", staged, at.as_bytes()],
        None => &[b"PERSIST", staged],
    };
    let rename: &[u8] = if replaces { b"RENAME" } else { b"RENAMENX" };
    let mut commands = Vec::new();
    for words in [expiry, &[rename, staged, &item.key], &[b"UNLINK", staged]] {
        encode_command(&mut commands, words);
    }
    if let Some((recorder, name)) = &record {
        recorder.watch(lane, name)?;
        lane.call(&[b"WATCH", &item.key])?;
        if lane.call(&[b"EXISTS", &item.key])?.as_i64() != Some(0) {
            return give_up(lane, staged);
        }
        let whole = chunk(&[digest::of_key(item.id(), entry)]);
        encode_command(&mut commands, &[&b"SADD"[..], &name.1, &whole]);
    }
    let reply = lane.transact(&commands, 3 + usize::from(record.is_some()))?;
    let [_, renamed, _, recorded @ ..] = items(&reply) else { return give_up(lane, staged) };
    if let Some(((recorder, name), reply)) = record.zip(recorded.first()) {
        recorder.count(name, reply);
    }
    if renamed.is_error("ERR no such key") && (least == 0 || !is_alive(entry, soon)) {
        if replaces {
            lane.call(&[b"UNLINK", &item.key])?;
        }
        return Ok(true);
    }
    Ok(check(renamed.clone())?.as_i64() != Some(0))
}

/// The key has appeared on the target.
fn give_up(lane: &mut Lane, staged: &[u8]) -> Result<bool> {
    lane.call(&[b"UNWATCH"])?;
    lane.call(&[b"UNLINK", staged]).map(|_| false)
}

/// A stream's consumer groups without its entries. No command could rebuild their times, or what is pending but deleted.
pub fn groups_of(stream: &Stream) -> Stream {
    let mut empty = Stream::new();
    for (name, group) in stream.groups() {
        let mut group = group.clone();
        group.entries_read = UNKNOWN_READ;
        empty.add_group(name, group);
    }
    empty
}

struct Pieces<'a> {
    lane: &'a mut Lane,
    staged: &'a [u8],
    /// Commands that wait, and their number.
    bytes: Vec<u8>,
    count: usize,
}

impl Pieces<'_> {
    fn fill(&mut self, value: ValueRef<'_>) -> Result<()> {
        let staged = self.staged;
        if let ValueRef::Str(string) = value {
            for start in (0..string.len()).step_by(PIECE_BYTES) {
                let mut piece = Vec::new();
                string.read_range(start, string.len().min(start + PIECE_BYTES), &mut piece);
                self.add(&[b"APPEND", staged, &piece])?;
            }
            return self.flush();
        }
        if let ValueRef::Stream(stream) = value {
            self.add(&[
                b"RESTORE",
                staged,
                TTL_MS,
                &payload(ValueRef::Stream(&groups_of(stream))),
            ])?;
        }
        let (mut draft, mut sent) = (Draft::from(Vec::new()), Ok(()));
        let mut relieve = |draft: &mut Draft| {
            sent = self.add_encoded(&std::mem::take(&mut draft.bytes));
            if sent.is_ok() { Ok(()) } else { Err(std::io::ErrorKind::Other.into()) }
        };
        // Its only errors are those of `relieve`.
        _ = draft_commands(&mut draft, &mut relieve, staged, value, None)
            .and_then(|()| relieve(&mut draft));
        sent.and_then(|()| self.flush())
    }

    /// Takes the commands of an AOF rewrite, except for what [`groups_of`] has provided.
    fn add_encoded(&mut self, mut commands: &[u8]) -> Result<()> {
        let mut decoder = Decoder::new();
        while let Decoded::Request { consumed } = decoder.decode(commands, &STREAM_LIMITS)? {
            let mut words: Vec<&[u8]> = decoder.args(&commands[..consumed]).iter().collect();
            commands = &commands[consumed..];
            match words[..] {
                [b"XGROUP", b"CREATE", ..] => words[1] = b"SETID",
                [b"XGROUP" | b"XCLAIM" | b"XNACK", ..] => continue,
                _ => {}
            }
            self.add(&words)?;
        }
        ensure!(commands.is_empty(), "a command is incomplete");
        Ok(())
    }

    fn add(&mut self, words: &[&[u8]]) -> Result<()> {
        encode_command(&mut self.bytes, words);
        self.count += 1;
        if self.bytes.len() >= PIECE_BYTES { self.flush() } else { Ok(()) }
    }

    fn flush(&mut self) -> Result<()> {
        encode_command(&mut self.bytes, &[b"PEXPIRE", self.staged, TTL_MS]);
        self.lane.call_all(&self.bytes, std::mem::take(&mut self.count) + 1)?;
        self.lane.pace(self.bytes.len())?;
        self.bytes.clear();
        Ok(())
    }
}
