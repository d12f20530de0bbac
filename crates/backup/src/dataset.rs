//! One shard's data, rebuilt in memory from a snapshot and the log after it by the server's own command functions.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::io::Read;
use std::sync::LazyLock;

use anyhow::{Context, Result, anyhow, bail, ensure};
use commands::{Command, Ctx, DataFn, Env};
use indicatif::ProgressBar;
use keyspace::{DbStripe, ExpireRule, KeyOptions, Keys, Keyspace, MemoryPolicy, StripeBy};
use persistence::rdb::{DecodeOptions, Event, Loaded, RdbReader, ReadOptions};
use resp::{Args, Decoded, Decoder, Reply};
use stdx::{Prng, UnixMs, key_hash_slot, parse_u64};
use structures::hash::hash_bytes;
use structures::{Entry, Limits};

use crate::archive::{Archive, Chain, Index, Name, Record, Snapshot};
use crate::settings;

/// The stream does not say how many databases its master has.
const DATABASES: usize = 16_384;
/// A master's commands have no size limit.
pub const STREAM_LIMITS: resp::Limits = resp::Limits { bulk_max: u64::MAX, authenticated: true };

/// Function libraries by name.
pub type Libraries = BTreeMap<String, Vec<u8>>;

/// How a [`Dataset`] is built.
#[derive(Clone, Copy, Default)]
pub struct Build {
    /// The encodings. Lists are compressed whatever this says.
    pub limits: Limits,
    pub counts_pushes: bool,
    /// Only the users and settings are wanted.
    pub skips_keys: bool,
}

/// What a [`Dataset`] holds besides keys.
#[derive(Default)]
pub struct Extras {
    pub libraries: Libraries,
    /// The source has refused to show them.
    pub has_unknown_libraries: bool,
    /// The last image of the group's settings.
    pub settings: Option<Vec<u8>>,
    /// By database and hash of the key: how many more RPUSH than LPUSH the log has.
    pub pushes: HashMap<(usize, u64), i64>,
    /// See [`RdbReader::module_data`].
    pub module_data: Option<String>,
    /// When the RDB was written, rounded down to a second.
    pub saved_at: Option<i64>,
}

pub struct Dataset {
    space: Keyspace,
    pub extras: Extras,
    counts_pushes: bool,
    skips_keys: bool,
    /// The time up to which [`Dataset::replay`] has come.
    pub reached: i64,
    /// The times of the failovers whose discarded writes it has left out.
    pub cuts: BTreeSet<i64>,
    /// The snapshot's `repl-stream-db`.
    stream_db: usize,
    env: Env,
    decoder: Decoder,
    reply: Reply,
    rng: Prng,
}

fn data_command(args: &Args<'_>) -> Option<&'static Command<DataFn>> {
    static BY_NAME: LazyLock<HashMap<&[u8], &Command<DataFn>>> = LazyLock::new(|| {
        commands::all().map(|command| (command.spec.name.as_bytes(), command)).collect()
    });
    let mut buffer = [0; 32];
    let name = buffer.get_mut(..args.at(0).len())?;
    name.copy_from_slice(args.at(0));
    name.make_ascii_lowercase();
    let command = *BY_NAME.get(&*name)?;
    let sub = command.subcommands.iter().find(|sub| args.is(1, sub.spec.short_name()));
    Some(sub.copied().unwrap_or(command))
}

/// Whether [`Dataset::apply`] knows a command of the stream.
pub fn can_replay(args: &Args<'_>) -> bool {
    data_command(args).is_some()
        || ["select", "function", "trimslots", "cluster"].iter().any(|name| args.is(0, name))
}

fn database(number: Option<u64>) -> Result<usize> {
    let db = number.filter(|db| *db < DATABASES as u64);
    Ok(db.with_context(|| format!("only databases below {DATABASES} can be restored"))? as usize)
}

impl Dataset {
    pub fn new(Build { limits, counts_pushes, skips_keys }: Build) -> Dataset {
        let env = Env {
            now: UnixMs(0),
            limits: Limits { list_compress_depth: limits.list_compress_depth.max(1), ..limits },
            bulk_max: 4 << 30,
            may_block: false,
            in_script: false,
            foreign_cursor: Default::default(),
            shown_pinned: None,
            shares_idle_times: false,
            tenure: 0,
            from_master: true,
            is_import: false,
            recorded: false,
            lazy_user_del: false,
            lazy_expire: false,
            lazy_server_del: false,
            compress: false,
            hll_sparse_max: 3000,
            bloom: Default::default(),
            value_max: u64::MAX,
            reads_every_key: true,
            skips_checksums: false,
        };
        Dataset {
            space: Keyspace::new(DATABASES, 1, StripeBy::Hash),
            extras: Extras::default(),
            counts_pushes,
            skips_keys,
            reached: 0,
            cuts: BTreeSet::new(),
            stream_db: 0,
            env,
            decoder: Decoder::new(),
            reply: Reply::default(),
            rng: Prng::new(1),
        }
    }

    /// `progress` counts the bytes.
    pub fn of_snapshot(
        archive: &Archive,
        index: &Index,
        snapshot: &Snapshot,
        build: Build,
        progress: &ProgressBar,
    ) -> Result<Dataset> {
        let mut dataset = Dataset { reached: snapshot.time, ..Dataset::new(build) };
        archive
            .read_snapshot(index, snapshot.id, |rdb| {
                dataset.load(progress.wrap_read(rdb)).map(drop)
            })
            .with_context(|| format!("cannot read {}", Name::Snapshot(snapshot.id)))?;
        Ok(dataset)
    }

    /// Replays the records after its snapshot until one `is_beyond` the wanted moment.
    pub fn replay(
        &mut self,
        archive: &Archive,
        index: &Index,
        (chain, snapshot): (&Chain, &Snapshot),
        is_beyond: impl Fn(&Record<'_>) -> bool,
        progress: &ProgressBar,
    ) -> Result<()> {
        for (number, segment) in archive.segments(index, chain, snapshot.first_segment) {
            let is_complete = segment.and_then(|segment| {
                progress.inc(segment.len() as u64);
                let mut rest = &segment[..];
                while !rest.is_empty() {
                    let record = Record::take(&mut rest)?;
                    if record.offset <= snapshot.offset {
                        continue;
                    }
                    if let Some(cut) = chain.discarded_by(number, record.offset) {
                        self.cuts.extend((!is_beyond(&record)).then_some(cut.time));
                        continue;
                    }
                    if is_beyond(&record) {
                        return Ok(true);
                    }
                    self.reached = record.time - 1;
                    self.apply(&record).with_context(|| {
                        format!(
                            "the write of {} cannot be replayed",
                            crate::time::show(record.time)
                        )
                    })?;
                    self.reached = record.time.max(snapshot.time);
                }
                Ok(false)
            });
            if is_complete.with_context(|| format!("cannot read {}", chain.segment(number)))? {
                break;
            }
        }
        Ok(())
    }

    /// Returns the reader, at the end of the RDB.
    pub fn load<R: Read>(&mut self, rdb: R) -> Result<RdbReader<R>> {
        let options = ReadOptions { decode: self.decode_options(), checksum: true };
        let (mut reader, mut db) = (RdbReader::new(rdb, options), 0);
        loop {
            match reader.next_event().map_err(|error| anyhow!("{error}"))? {
                Event::Aux { name: b"repl-stream-db", value } => {
                    self.stream_db = database(parse_u64(value).or(Some(0)))?;
                }
                Event::Aux { name: b"ctime", value } => {
                    self.extras.saved_at =
                        stdx::parse_i64(value).map(|secs| secs.saturating_mul(1000))
                }
                Event::Aux { name: settings::NAME, value: [0, image @ ..] } => {
                    self.extras.settings = Some(image.into())
                }
                Event::Aux { name, value } if keyspace::LogOrigin::is_shown_by(name, value) => {
                    self.space.log_origin().set(true)
                }
                Event::SelectDb(number) => db = database(Some(number))?,
                Event::Function(source) => self.add_library(source)?,
                Event::Key(_) if self.skips_keys => {}
                Event::Key(record) => {
                    let entry = match record.value {
                        Loaded::Text(text) => Entry::new_str(record.key, text, record.expire_at),
                        Loaded::Owned(value) => Entry::new(record.key, value, record.expire_at),
                    };
                    ensure!(self.add(db, entry)?, "it has a key twice");
                }
                Event::Eof { .. } => break,
                _ => {}
            }
        }
        self.extras.module_data = reader.module_data();
        Ok(reader)
    }

    pub fn decode_options(&self) -> DecodeOptions {
        DecodeOptions { limits: self.env.limits }
    }

    /// False if it has that key already.
    pub fn add(&mut self, db: usize, entry: Entry) -> Result<bool> {
        Ok(self.space.add_loaded(database(Some(db as u64))?, entry, 0).is_ok())
    }

    /// Runs a record's commands. They succeeded on the master, so any error means that the result would be wrong.
    pub fn apply(&mut self, record: &Record<'_>) -> Result<()> {
        let mut db = record.db.map_or(Ok(self.stream_db), |db| database(Some(db.into())))?;
        self.env.now = UnixMs(record.time);
        let (mut decoder, mut rest) = (std::mem::take(&mut self.decoder), record.commands);
        while !rest.is_empty() {
            let Decoded::Request { consumed } = decoder.decode(rest, &STREAM_LIMITS)? else {
                bail!("a command is incomplete");
            };
            let args = decoder.args(&rest[..consumed]);
            if args.is(0, "select") {
                db = database(args.get(1).and_then(parse_u64))?;
            } else if !self.skips_keys || settings::from_record(&args).is_some() {
                self.run(db, &args).with_context(|| args.at(0).escape_ascii().to_string())?;
            }
            rest = &rest[consumed..];
        }
        self.decoder = decoder;
        Ok(())
    }

    /// The reply to a command.
    pub fn query(&mut self, db: u32, words: &[&str]) -> Result<resp::Value> {
        let (mut commands, mut parser) = (Vec::new(), resp::ReplyParser::new());
        resp::encode_command(&mut commands, words);
        self.apply(&Record { time: self.reached, offset: 0, db: Some(db), commands: &commands })?;
        parser.feed(self.reply.bytes());
        parser.next().ok().flatten().context("it has no reply")
    }

    fn run(&mut self, db: usize, args: &Args<'_>) -> Result<()> {
        let Some(command) = data_command(args) else { return self.run_server_command(args) };
        ensure!(command.spec.arity_fits(args.len()), "wrong number of arguments");
        if self.counts_pushes
            && let name @ ("lpush" | "rpush") = command.spec.name
        {
            *self.extras.pushes.entry((db, hash_bytes(args.at(1)))).or_default() +=
                if name == "rpush" { 1 } else { -1 };
        }
        let mut keys = keys(&self.space, db, self.env.now);
        if command.spec.name == "flushdb" && commands::numbered::flushed_by_prefix(args).is_some() {
            // Otherwise each such flush would look at every key of the shard.
            keys.index_slots();
        }
        self.reply.buffer_mut().clear();
        let mut ctx =
            Ctx { keys: &mut keys, reply: &mut self.reply, rng: &mut self.rng, env: &self.env };
        (command.run)(&mut ctx, args).map(drop).map_err(|error| anyhow!("{}", error.text()))
    }

    fn run_server_command(&mut self, args: &Args<'_>) -> Result<()> {
        let is = |name, sub| args.is(0, name) && args.is(1, sub);
        let third = args.get(2).unwrap_or_default();
        if let Some(image) = settings::from_record(args) {
            self.extras.settings = Some(image.into());
        } else if is("function", "load") {
            self.add_library(args.at(args.len() - 1))?;
        } else if is("function", "delete") {
            self.extras.libraries.remove(&*String::from_utf8_lossy(third));
        } else if is("function", "flush") {
            self.extras.libraries.clear();
        } else if is("function", "restore") {
            if args.is(3, "flush") {
                self.extras.libraries.clear();
            }
            for source in persistence::dump::function_restore_payload(third)? {
                self.add_library(&source)?;
            }
        } else if is("cluster", "flushslot") {
            let slot = parse_u64(third);
            self.remove_slots(&[slot, slot]);
        } else if is("trimslots", "ranges") {
            self.remove_slots(&args.iter().skip(3).map(parse_u64).collect::<Vec<_>>());
        } else if !is("cluster", "syncslots") {
            bail!("Redoubt does not support this command");
        }
        Ok(())
    }

    pub fn add_library(&mut self, source: &[u8]) -> Result<()> {
        let header = scripting::header::library(source);
        let (name, _) = header.map_err(|why| anyhow!("{}", why.escape_ascii()))?;
        self.extras.libraries.insert(name, source.to_vec());
        Ok(())
    }

    /// `ends` has the first and the last slot of each range.
    fn remove_slots(&mut self, ends: &[Option<u64>]) {
        let is_removed = |key: &&[u8]| {
            let slot = Some(u64::from(key_hash_slot(key)));
            ends.chunks_exact(2).any(|range| range[0] <= slot && slot <= range[1])
        };
        for db in 0..DATABASES {
            let (mut keys, mut found) = (keys(&self.space, db, self.env.now), Vec::new());
            keys.each_stripe(|stripe| {
                let names = stripe.db(db).table().iter().map(Entry::key);
                found.extend(names.filter(is_removed).map(<[u8]>::to_vec));
            });
            found.iter().for_each(|key| _ = keys.remove(key));
        }
    }

    /// The databases that have keys, and the rest.
    pub fn into_parts(self) -> (BTreeMap<usize, DbStripe>, Extras) {
        let tables = self.space.into_tables().into_iter().enumerate();
        (tables.filter(|(_, table)| !table.is_empty()).collect(), self.extras)
    }
}

/// As on a replica, nothing expires by the clock: the master has logged each removal.
fn keys(space: &Keyspace, db: usize, now: UnixMs) -> Keys<'_> {
    let (expire, policy) = (ExpireRule::Ignore, MemoryPolicy::Lru);
    Keys::new(
        space.hold(space.all()),
        db,
        KeyOptions { now, expire, notify: 0, touch: false, policy },
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn json_commands_replay_as_the_server_that_logged_them_ran_them() {
        for (version, document) in [
            ("8.8.0", r#"{"a":[],"r":{"r":{"h":1},"h":1}}"#),
            ("7.4.0", r#"{"a":[],"r":{"r":{},"h":1}}"#),
        ] {
            let rdb =
                [b"REDIS0010\xfa\x09redis-ver\x05", version.as_bytes(), b"\xff", &[0; 8]].concat();
            let mut dataset = Dataset::new(Build::default());
            dataset.load(&rdb[..]).unwrap();
            for line in [
                r#"JSON.SET d $ {"a":[1],"r":{"r":{}}}"#,
                "JSON.ARRPOP d FORMAT EXPAND $.a",
                r#"JSON.MERGE d $..r {"h":1}"#,
            ] {
                dataset.query(0, &Vec::from_iter(line.split(' '))).unwrap();
            }
            assert_eq!(dataset.query(0, &["JSON.GET", "d"]).unwrap().as_str(), Some(document));
        }
    }
}
