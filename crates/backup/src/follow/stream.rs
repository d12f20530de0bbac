//! Cuts a replication stream into units, after each of which a replica could stop: a command, or a whole transaction.

use anyhow::{Result, ensure};
use commands::numbered::{FLUSH_MARK, flushed_by_prefix};
use keyspace::Database;
use replication::Mark;
use resp::{Args, Decoded, Decoder};

use crate::archive::{Flush, Routed};
use crate::dataset::{STREAM_LIMITS, can_replay};
use crate::settings;

/// Commands that change no data. Whatever else the servers carry in them, such as sessions, stays out of the archive,
/// except for the group's settings.
const NO_WRITES: [&str; 5] = ["ping", "replconf", "publish", "spublish", "script"];
const BUFFER_KEPT: usize = 1 << 20;

#[derive(Debug, Default, PartialEq, Eq)]
pub struct Unit {
    /// Its length in the stream.
    pub bytes: u64,
    /// Its writes in RESP, with the SELECTs between them.
    pub commands: Vec<u8>,
    pub has_write: bool,
    /// Newlines stand for something that a restarted server's AOF lacks.
    pub has_filler: bool,
    /// The database that it leaves selected, if it selects one.
    pub selects: Option<u32>,
    pub mark: Option<Mark>,
    /// It has a FLUSHALL (true) or a FLUSHDB (false).
    pub flushes_all: Option<bool>,
    /// For each of its FLUSHDB, the database that it had selected by then.
    pub flushed: Vec<Option<u32>>,
    /// The router's database whose flush it marks.
    pub routed: Option<Database>,
    /// The name of a command that no restore could replay.
    pub unsupported: Option<String>,
}

#[derive(Default)]
pub struct Splitter {
    decoder: Decoder,
    buffer: Vec<u8>,
    unit: Unit,
    in_transaction: bool,
}

impl Unit {
    /// Its flush, if it has one. It begins in `db`.
    pub fn flush(&self, time: i64, offset: u64, db: Option<u32>) -> Option<Flush> {
        let (is_all, real) = (self.flushes_all?, self.flushed_db(db));
        let (db, routed) = match self.routed.filter(|_| !is_all) {
            Some(Database::Pinned(number)) => (Some(number.into()), Some(Routed::Whole)),
            spread => (real, spread.map(|_| Routed::Spread)),
        };
        Some(Flush { time, offset, is_all, db, routed })
    }

    /// The only real database that it flushes, if that is known.
    fn flushed_db(&self, db: Option<u32>) -> Option<u32> {
        let first = self.flushed.first()?.or(db);
        first.filter(|_| {
            self.flushes_all == Some(false) && self.flushed.iter().all(|it| it.or(db) == first)
        })
    }

    fn add(&mut self, args: &Args<'_>, bytes: &[u8]) -> Result<()> {
        if let Some(words) = settings::to_record(args) {
            resp::encode_command(&mut self.commands, &words);
            self.has_write = true;
            return Ok(());
        }
        if NO_WRITES.iter().any(|name| args.is(0, name)) {
            self.mark = args.get(1).filter(|_| args.is(0, "ping")).and_then(Mark::parse);
            return Ok(());
        }
        self.commands.extend_from_slice(bytes);
        if args.is(0, "select") {
            self.selects = args.get(1).and_then(stdx::parse_u64).and_then(|db| db.try_into().ok());
            ensure!(self.selects.is_some(), "the master selects an invalid database");
            return Ok(());
        }
        self.has_write = true;
        let marked = args
            .get(1)
            .filter(|_| args.is(0, "unlink"))
            .map(Database::split)
            .filter(|it| it.1 == FLUSH_MARK);
        self.routed = self.routed.or(marked.map(|it| it.0));
        // A flush by prefix follows its mark, unless it only empties the copies of a migration.
        let flushes_db = args.is(0, "flushdb") && flushed_by_prefix(args).is_none();
        if args.is(0, "flushall") || flushes_db || marked.is_some() {
            self.flushed.push(self.selects);
            self.flushes_all = self.flushes_all.max(Some(args.is(0, "flushall")));
        } else if !can_replay(args) {
            self.unsupported =
                Some(args.at(0)[..args.at(0).len().min(64)].escape_ascii().to_string());
        }
        Ok(())
    }
}

impl Splitter {
    pub fn is_in_transaction(&self) -> bool {
        self.in_transaction
    }

    /// Takes the next bytes, and passes on each unit that they complete.
    pub fn feed(&mut self, bytes: &[u8], mut take: impl FnMut(&Unit)) -> Result<()> {
        self.buffer.extend_from_slice(bytes);
        let mut start = 0;
        loop {
            let rest = &self.buffer[start..];
            let (consumed, is_command) = match self.decoder.decode(rest, &STREAM_LIMITS)? {
                Decoded::Incomplete => break,
                // As on a replica, newlines count with the next command.
                Decoded::Nothing { consumed } => (consumed, false),
                Decoded::Request { consumed } => (consumed, true),
            };
            start += consumed;
            self.unit.bytes += consumed as u64;
            if !is_command {
                self.unit.has_filler = true;
                continue;
            }
            ensure!(rest[0] == b'*', "the master's stream is out of step");
            let args = self.decoder.args(&rest[..consumed]);
            if args.is(0, "multi") || args.is(0, "exec") {
                self.in_transaction = args.is(0, "multi");
            } else {
                self.unit.add(&args, &rest[..consumed])?;
            }
            if !self.in_transaction {
                take(&self.unit);
                let mut commands = std::mem::take(&mut self.unit.commands);
                commands.clear();
                commands.shrink_to(BUFFER_KEPT);
                self.unit = Unit { commands, ..Unit::default() };
            }
        }
        self.buffer.drain(..start);
        if self.buffer.is_empty() {
            self.buffer.shrink_to(BUFFER_KEPT);
        }
        Ok(())
    }
}
