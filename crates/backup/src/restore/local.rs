//! A server's own files as the source of a restore: an RDB, or an AOF in one file or several. They are only read.

use std::ffi::OsStr;
use std::fs::File;
use std::io::{BufReader, Read, Seek};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail, ensure};
use persistence::aof::{AofEvent, AofReader, Manifest, link, padding, unsynced};
use persistence::rdb::begins_rdb;
use replication::Mark;

use super::Moment;
use super::state::{Rebuilt, origin};
use crate::archive::{Flush, Record};
use crate::dataset::{Build, Dataset};
use crate::follow::stream::{Splitter, Unit};
use crate::report::say;
use crate::time::{self, show};

/// The files to load, in order.
pub struct Files(Vec<PathBuf>);

fn with_extension(directory: &Path, extension: &str) -> Vec<PathBuf> {
    let paths = std::fs::read_dir(directory).into_iter().flatten().flatten().map(|it| it.path());
    paths.filter(|path| path.extension() == Some(extension.as_ref())).collect()
}

impl Files {
    /// `None` if the path is an archive, or holds no such files.
    pub fn find(path: &Path) -> Result<Option<Files>> {
        if path.is_dir() && !path.join("index").exists() {
            let mut found = with_extension(path, "manifest");
            found.retain(|it| !it.file_name().unwrap_or_default().as_bytes().starts_with(b"temp-"));
            if found.is_empty() {
                found = [
                    with_extension(&path.join("appendonlydir"), "manifest"),
                    with_extension(path, "rdb"),
                    with_extension(path, "aof"),
                ]
                .concat();
            }
            ensure!(
                found.len() < 2,
                "{} has no single manifest or RDB; name one of {found:?}",
                path.display()
            );
            return found.first().map_or(Ok(None), |path| Files::find(path));
        }
        if path.extension() != Some("manifest".as_ref()) {
            return Ok(path.is_file().then(|| Files(vec![path.into()])));
        }
        let read = || anyhow::Ok(Manifest::parse(&std::fs::read(path)?)?);
        let manifest = read().with_context(|| format!("cannot read {}", path.display()))?;
        let part = |name: &[u8]| path.with_file_name(OsStr::from_bytes(name));
        link::check(&manifest, |it| File::open(part(&it.name)), 0).map_err(anyhow::Error::msg)?;
        Ok(Some(Files(manifest.files().map(|it| part(&it.name)).collect())))
    }

    /// `db` is the only database that is wanted.
    pub fn rebuild(&self, moment: Moment, db: Option<usize>, build: Build) -> Result<Rebuilt> {
        let mut flush = None;
        if let Moment::BeforeFlush(number) = moment {
            let all = self.replay(None, None, build)?.flushes;
            let mut wanted = all.iter().rev().filter(|it| number.is_some() || it.concerns(db));
            let found = wanted.nth(number.map_or(0, |number| number - 1));
            flush = Some(*found.with_context(|| {
                format!(
                    "the files have no such flush among their {} FLUSHALL or FLUSHDB",
                    all.len()
                )
            })?);
        }
        let until = moment.time();
        let replay = self.replay(until, flush.map(|it| it.offset), build)?;
        if let Some(until) = until {
            let first = replay.first_time.filter(|_| !replay.has_undated_writes);
            let first = first
                .context("--until needs an AOF that was written with aof-timestamp-enabled")?;
            let start = replay.dataset.extras.saved_at.unwrap_or(first);
            ensure!(
                start <= until,
                "{} is before the start of the files, {}",
                show(until),
                show(start)
            );
        }
        let end = flush
            .map_or("the end of the files".into(), |it| format!("just before the {}", it.name()));
        say!("Point:   {}", until.map_or(end, show));
        // An AOF that has grown is still the same source, if it begins with an RDB.
        let start =
            replay.dataset.extras.saved_at.zip(self.0.first().and_then(|it| it.metadata().ok()));
        let start = start.map_or((0, replay.writes), |(time, file)| (time, file.len()));
        let end = (until.unwrap_or(0), flush.map_or(0, |it| it.offset));
        let origin = origin(format_args!("files {} {} {} {}", start.0, start.1, end.0, end.1));
        let (shards, holders) = (vec![replay.dataset], vec![(0, vec![0])]);
        Ok(Rebuilt {
            time: None,
            is_cluster: None,
            rotations: Vec::new(),
            origin,
            is_live: false,
            is_own_past: false,
            // An AOF with timestamps serves to undo deletions, as a group's own archive does.
            leaves_traces: flush.is_some() || replay.first_time.is_none(),
            undoes_last_flush: false,
            shards,
            holders,
            flushed_db: flush.and_then(|it| it.db),
        })
    }

    fn replay(&self, until: Option<i64>, before: Option<u64>, build: Build) -> Result<Replay> {
        let mut replay = Replay {
            dataset: Dataset::new(build),
            until,
            before,
            writes: 0,
            db: 0,
            flushes: Vec::new(),
            first_time: None,
            has_undated_writes: false,
            is_done: false,
        };
        for (at, path) in self.0.iter().enumerate() {
            if !replay.is_done {
                replay
                    .read(path, at + 1 == self.0.len())
                    .with_context(|| format!("cannot read {}", path.display()))?;
            }
        }
        Ok(replay)
    }
}

struct Replay {
    dataset: Dataset,
    /// It ends at the first later timestamp,
    until: Option<i64>,
    /// or before the write with this number.
    before: Option<u64>,
    writes: u64,
    db: u32,
    /// With the numbers of their writes for offsets.
    flushes: Vec<Flush>,
    first_time: Option<i64>,
    /// Writes precede the first timestamp, and that is after `until`.
    has_undated_writes: bool,
    is_done: bool,
}

/// The time in an annotation: a timestamp, or the time mark of a group that has a backup.
pub fn time_of(line: &[u8]) -> Option<i64> {
    let line = line.trim_ascii_end();
    match line.strip_prefix(b"#+ping ").and_then(Mark::parse) {
        Some(Mark::Time(time)) => Some(time.0),
        _ => stdx::parse_i64(line.strip_prefix(b"#TS:")?)?.checked_mul(1000),
    }
}

impl Replay {
    fn read(&mut self, path: &Path, is_last: bool) -> Result<()> {
        let mut file = File::open(path)?;
        if begins_rdb(&mut file)? {
            file.rewind()?;
            let rdb = self.dataset.load(BufReader::new(file))?;
            if path.extension() == Some("rdb".as_ref()) {
                return Ok(());
            }
            let (offset, (file, ahead)) = (rdb.offset(), rdb.into_parts());
            return self.commands(AofReader::behind(file, ahead, offset), is_last);
        }
        ensure!(path.extension() != Some("rdb".as_ref()), "it is no RDB");
        // Preallocated space and the zeros of a power failure are no commands.
        let end = padding::data_len(&mut file)?.min(unsynced::written_len(&mut file)?);
        file.rewind()?;
        self.commands(AofReader::new(file.take(end)), is_last)
    }

    fn commands(&mut self, mut reader: AofReader<impl Read>, is_last: bool) -> Result<()> {
        let (mut splitter, now) = (Splitter::default(), time::now());
        self.db = 0;
        while !self.is_done {
            match reader.next_event() {
                Ok(AofEvent::Command(_)) => {
                    let mut applied = Ok(());
                    splitter.feed(reader.item(), |unit| applied = self.apply(unit, now))?;
                    applied.with_context(|| {
                        format!("the write before offset {} cannot be replayed", reader.offset())
                    })?;
                }
                Ok(AofEvent::Annotation(line)) => {
                    let Some(time) = time_of(line) else { continue };
                    self.is_done = self.until.is_some_and(|until| time > until);
                    self.has_undated_writes =
                        self.is_done && self.first_time.is_none() && self.writes > 0;
                    self.first_time.get_or_insert(time);
                }
                Ok(AofEvent::Eof) if !splitter.is_in_transaction() => return Ok(()),
                Err(error) if !error.is_truncated() => {
                    bail!(
                        "it is neither an RDB nor an intact AOF: {error}. `redoubt check-aof --fix` truncates a copy at the damage"
                    )
                }
                Ok(AofEvent::Eof) | Err(_) => {
                    ensure!(is_last, "it is truncated, and is not the last file");
                    say!("Warning: the AOF ends with an incomplete write, which is left out.");
                    return Ok(());
                }
            }
        }
        Ok(reader.check_batch()?)
    }

    fn apply(&mut self, unit: &Unit, time: i64) -> Result<()> {
        let db = Some(self.db);
        self.db = unit.selects.unwrap_or(self.db);
        self.writes += u64::from(unit.has_write);
        self.is_done = self.before == Some(self.writes);
        if self.is_done || !unit.has_write {
            return Ok(());
        }
        let offset = self.writes;
        self.flushes.extend(unit.flush(time, offset, db));
        self.dataset.apply(&Record { time, offset, db, commands: &unit.commands })
    }
}
