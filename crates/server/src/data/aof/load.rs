//! Loading the append-only file: at start, and for DEBUG LOADAOF.
//!
//! Source: redis 7.0 `aof.c:loadAppendOnlyFiles`, `loadSingleAppendOnlyFile` (behaviour, log lines).

use super::Files;
use super::tail::{Place, Tail};
use crate::data::breaks::delay_load;
use crate::data::cache::ReadOnce;
use crate::data::load::{self, Expired, LoadHow};
use crate::log::{NOTICE, WARNING};
use node::{FileApplier, Node, Unsupported, Worker};
use os::fs::{File, OpenOptions};
use os::sys;
use os::time::Instant;
use persistence::aof::seal::Seal;
use persistence::aof::{AofError, AofEvent, AofReader, FileInfo, Manifest};
use persistence::aof::{padding, stream_end, unsynced};
use persistence::rdb::begins_rdb;
use std::cell::Cell;
use std::io::{Read, Seek};
use stdx::Routine;

/// What else looks like damage; see docs/guide/backups.md.
const NO_DAMAGE: &str = "If this is a copy of a live AOF, those bytes hold only writes made \
                         during the copy. If the file was edited on purpose, replace it with the \
                         output of `redoubt check-aof --plain`.";

/// What there was to load.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Found {
    /// No append-only file.
    Nothing,
    /// It was loaded; where it ends in its replication history, if it tells that.
    Loaded(Option<Place>),
}

/// Why a load does not go on.
enum Stop {
    /// What the last line of the log has to say.
    Refused(String),
    /// The last part was cut before commands that have run already.
    CutEarlier,
}

impl From<String> for Stop {
    fn from(why: String) -> Stop {
        Stop::Refused(why)
    }
}

/// Loads all parts into an empty node. An error is what the last line of the log has to say.
pub fn load(
    node: &Node,
    worker: &mut Worker,
    files: &Files,
    manifest: &Manifest,
) -> Result<Found, String> {
    if manifest.is_empty() {
        return Ok(Found::Nothing);
    }
    loop {
        match load_parts(node, worker, files, manifest) {
            Ok(place) => return Ok(Found::Loaded(place)),
            Err(Stop::Refused(why)) => return Err(why),
            Err(Stop::CutEarlier) => load::flush_all(node),
        }
    }
}

fn load_parts(
    node: &Node,
    worker: &mut Worker,
    files: &Files,
    manifest: &Manifest,
) -> Result<Option<Place>, Stop> {
    let total = files.size(manifest)?;
    node.storage.persistence.note_load_size(node.base.now().unix(), total);
    let begun = Instant::now();
    let last = manifest.files().last();
    let backlog = node.log.stats().size as usize;
    let (mut done, mut tail) = (0, Tail::new(backlog));
    tail.has_backup = node.log.expects_backup();
    let (has_skipped, follows_redis) = (Cell::new(false), Cell::new(false));
    for (index, info) in manifest.files().enumerate() {
        let started = Instant::now();
        let part = Part {
            node,
            files,
            info,
            is_last: last.is_some_and(|last| std::ptr::eq(last, info)),
            done,
            had_zeros: Cell::new(false),
            has_skipped: &has_skipped,
            follows_redis: &follows_redis,
        };
        let end = part.load(worker, &mut tail)?;
        let kind = if index == 0 && manifest.base.is_some() { "base" } else { "incr" };
        if end > 0 {
            crate::log::routine(
                NOTICE,
                Routine::AtStart,
                &format!(
                    "DB loaded from {kind} file {}: {:.3} seconds",
                    part.name(),
                    started.elapsed().as_secs_f64()
                ),
            );
        }
        done += end;
        node.storage.persistence.note_loaded_bytes(done);
    }
    crate::log::write(
        NOTICE,
        &format!("DB loaded from append only file: {:.3} seconds", begun.elapsed().as_secs_f64()),
    );
    node.keyspace.log_origin().set(follows_redis.get());
    // Data that lacks a write matches no replication offset.
    Ok(tail.into_place().filter(|_| !has_skipped.get()))
}

/// One part that is being loaded.
struct Part<'a> {
    node: &'a Node,
    files: &'a Files,
    info: &'a FileInfo,
    is_last: bool,
    /// Bytes of the parts before it.
    done: u64,
    /// Zeros were cut off its end.
    had_zeros: Cell<bool>,
    /// An unsupported command of any part was skipped.
    has_skipped: &'a Cell<bool>,
    /// The base says that even the commands with Redoubt's checksums may be Redis's.
    follows_redis: &'a Cell<bool>,
}

impl Part<'_> {
    fn name(&self) -> String {
        String::from_utf8_lossy(&self.info.name).into_owned()
    }

    /// Loads it; returns its length. `tail` is what the parts so far tell of the stream.
    fn load(&self, worker: &mut Worker, tail: &mut Tail) -> Result<u64, Stop> {
        let path = self.files.part(&self.info.name);
        let open = |error: std::io::Error| {
            format!(
                "Fatal error: can't open the append log file {} for reading: {}",
                self.name(),
                sys::reason(&error)
            )
        };
        let mut file = File::open(&path).map_err(open)?;
        let is_rdb = begins_rdb(&mut file).map_err(open)?;
        file.rewind().map_err(open)?;
        if !is_rdb {
            let end = self.end_of_data(&mut file).map_err(open)?;
            file.rewind().map_err(open)?;
            let file = ReadOnce::buffered(file).take(end);
            return self.commands(worker, tail, AofReader::new(file), end);
        }
        let size = file.metadata().map_err(open)?.len();
        let file = ReadOnce::buffered(file);
        crate::log::routine(NOTICE, Routine::AtStart, "Reading RDB base file on AOF loading...");
        let how = LoadHow {
            expired: Expired::Keep,
            replace: false,
            done_before: self.done,
            header: None,
            beside: None,
        };
        let (report, reader) = load::load_front(self.node, file, how).map_err(|why| {
            crate::log::write(WARNING, &format!("{}: {why}", self.name()));
            format!(
                "Error reading the RDB preamble of the AOF file {}, AOF loading aborted",
                self.name()
            )
        })?;
        self.follows_redis.set(report.follows_redis);
        let offset = reader.offset();
        let (file, ahead) = reader.into_parts();
        match &report.stream_end {
            Some(value) => tail.begin(value, &report.stream_notes),
            None => tail.clear(),
        }
        self.commands(worker, tail, AofReader::behind(file, ahead, offset), size)
    }

    /// Whether what a power failure has left at its end is cut off unasked.
    fn may_be_cut(&self) -> bool {
        self.is_last && self.node.base.settings().config.aof_load_truncated
    }

    fn cut_at(&self, len: u64) -> std::io::Result<()> {
        let part = OpenOptions::new().write(true).open(self.files.part(&self.info.name))?;
        part.set_len(len)?;
        part.sync_all()
    }

    /// Where the commands end and padding begins. Zeros at the end are cut off, and so is a last batch that the power left
    /// with holes: under `always`, which alone pads, nobody was told that it is safe.
    fn end_of_data(&self, file: &mut File) -> std::io::Result<u64> {
        let (whole, padded) = (file.metadata()?.len(), padding::data_len(file)?);
        let end = unsynced::written_len(file)?;
        if !self.may_be_cut() {
            // Taking the padding off begins with zeros for the rest of the block.
            return Ok(if !self.is_last && padded < whole { end } else { padded });
        }
        // A few `#` at the end may be of a command that Redis has not written whole, behind padding of ours.
        // And zeros before the padding may be those of a value.
        let mut has_space_at = |at| padding::stands_at(file, at, super::part::BEHIND / 2);
        let has_space = has_space_at(end)? || has_space_at(padded)?;
        let torn = if has_space { padding::torn_batch(file, end)? } else { None };
        self.had_zeros.set(end < padded);
        let text = match torn {
            Some(from) => format!(
                "the power failed while its last {} bytes were written. They were never acknowledged and are truncated",
                end - from
            ),
            None if end < padded => format!(
                "the last {} of its {whole} bytes never reached the disk, as when the power fails. They are zeros, and are truncated",
                whole - end
            ),
            None => return Ok(end),
        };
        crate::log::write(WARNING, &format!("{}: {text}", self.name()));
        let end = torn.unwrap_or(end);
        self.cut_at(end).map(|()| end)
    }

    /// True if the error comes of a hole in what was not synced, or has one before it; the part ends before that then.
    fn cut_at_hole<R: Read>(&self, reader: &AofReader<R>, error: &AofError, size: u64) -> bool {
        let cut = || -> std::io::Result<Option<u64>> {
            let mut file = File::open(self.files.part(&self.info.name))?;
            let from = unsynced::hole(&mut file, size, reader.sealed_to()..error.offset)?;
            from.map(|from| self.cut_at(from).map(|()| from)).transpose()
        };
        // If that fails, it is taken for what it seems to be.
        let Some(Ok(Some(from))) = self.may_be_cut().then(cut) else { return false };
        let text = format!(
            "Lost: {}: the last {} of its {size} bytes were not synced yet when the power failed, and have holes. Everything before is loaded again",
            self.name(),
            size - from
        );
        crate::log::write(WARNING, &text);
        true
    }

    fn commands<R: Read>(
        &self,
        worker: &mut Worker,
        tail: &mut Tail,
        mut reader: AofReader<R>,
        size: u64,
    ) -> Result<u64, Stop> {
        let node = self.node;
        let mut applier = FileApplier::new(node, worker.index);
        // Where the transaction in progress begins, and how many commands it has.
        let mut multi: Option<(u64, u64)> = None;
        let mut count = 0u64;
        // Commands that failed since the last checksum.
        let mut unverified: Vec<String> = Vec::new();
        // What a base of commands tells of the stream. It holds once the checksum has confirmed the whole base.
        let (mut base_end, mut base_notes) = (Vec::new(), Vec::new());
        loop {
            let (before, has_seals) = (reader.offset(), reader.has_seals());
            if count.is_multiple_of(1024) {
                node.storage.persistence.note_loaded_bytes(self.done + before);
                worker.now = node.base.now();
            }
            count += 1;
            tail.review_bound(|held| node.memory.backlog_extension_max(held));
            match reader.next_event() {
                Ok(AofEvent::Command(args)) => {
                    let start = multi.map_or(before, |(at, _)| at);
                    node.keyspace.log_origin().set(self.follows_redis.get() || !has_seals);
                    match self.apply(&mut applier, worker, &args, start, has_seals) {
                        Ok(failure) => unverified.extend(failure),
                        Err(why) => {
                            return Err(match reader.check_batch() {
                                Err(error) => self.damaged(&reader, &error, multi, size),
                                Ok(()) => why.into(),
                            });
                        }
                    }
                    multi = match (multi, applier.in_multi()) {
                        (_, false) => None,
                        (None, true) => Some((before, 0)),
                        (Some((at, n)), true) => Some((at, n + 1)),
                    };
                    delay_load(node, count);
                    tail.command(reader.item());
                }
                Ok(AofEvent::Annotation(line)) => {
                    base_end.extend(stream_end::parse(line).unwrap_or_default());
                    if stream_end::Note::parse(line).is_some() {
                        base_notes.extend_from_slice(line);
                    }
                    tail.line(line);
                    if let Some(seal) = Seal::parse(line) {
                        self.settle(&mut unverified, seal.length > 0)?;
                        let value = std::mem::take(&mut base_end);
                        if seal.length > 0 && !value.is_empty() {
                            tail.begin(&value, &base_notes);
                        }
                    }
                }
                Ok(AofEvent::Eof) if multi.is_none() => break,
                Ok(AofEvent::Eof) => {
                    self.settle(&mut unverified, false)?;
                    let end = reader.offset();
                    return Ok(self.cut(multi, end, end, None)?);
                }
                Err(error) if error.is_truncated() => {
                    // Zeros in a value look like any other bytes, and their checksum is gone.
                    if self.had_zeros.get() && self.cut_at_hole(&reader, &error, size) {
                        return Err(Stop::CutEarlier);
                    }
                    self.settle(&mut unverified, false)?;
                    let end = reader.offset();
                    return Ok(self.cut(multi, end, error.offset, Some(&error))?);
                }
                Err(error) if error.is_of_input() => {
                    return Err(format!("Error reading {}: {error}", self.name()).into());
                }
                Err(error) => return Err(self.damaged(&reader, &error, multi, size)),
            }
        }
        self.settle(&mut unverified, false)?;
        if reader.has_seals() && reader.unsealed() > 0 {
            crate::log::write(
                NOTICE,
                &format!(
                    "The last {} bytes of {} have no checksum: another program wrote them, or the server died while it wrote. They are well-formed.",
                    reader.unsealed(),
                    self.name()
                ),
            );
        }
        Ok(reader.offset())
    }

    /// Runs a command, or says why this server can't. `offset` is where the command, or its transaction, begins.
    /// In a part that `has_seals`, a known command's failure is returned for [`Part::settle`].
    fn apply(
        &self,
        applier: &mut FileApplier,
        worker: &mut Worker,
        args: &resp::Args<'_>,
        offset: u64,
        has_seals: bool,
    ) -> Result<Option<String>, String> {
        let databases = self.node.keyspace.databases() as u64;
        let selects = args.get(1).filter(|_| args.is(0, "select")).and_then(stdx::parse_u64);
        // Redis goes on, and writes into the database that was selected before.
        if let Some(db) = selects.filter(|db| *db >= databases) {
            return Err(format!(
                "{} writes in database {db}, but `databases` is {databases}: raise it",
                self.name()
            ));
        }
        let place =
            |why| format!("{why} reading the append only file {} at offset {offset}", self.name());
        match applier.run(self.node, worker, args) {
            Ok(()) => Ok(None),
            Err(Unsupported::Arguments(why)) if has_seals => Ok(Some(place(why))),
            Err(Unsupported::Arguments(why) | Unsupported::Command(why)) => {
                self.skip(&place(why)).map(|()| None)
            }
        }
    }

    /// Decides about the failed commands of one batch. If a checksum covers them, Redoubt wrote them: replicas of
    /// commit 2eb4707 also logged what they had failed to apply, so skipping it restores the data that they held.
    fn settle(&self, failures: &mut Vec<String>, is_sealed: bool) -> Result<(), String> {
        for why in failures.drain(..) {
            if is_sealed {
                let text = format!("{why}: skipped, as it was by the replica that wrote this file");
                crate::log::write(WARNING, &text);
                self.has_skipped.set(true);
            } else {
                self.skip(&why)?;
            }
        }
        Ok(())
    }

    /// Gives up a write that another server made, if the configuration allows that.
    fn skip(&self, why: &str) -> Result<(), String> {
        if !self.node.base.settings().config.aof_load_unsupported {
            return Err(format!(
                "{why}. Rewrite the AOF (BGREWRITEAOF) on the server that wrote it, or set `aof-load-unsupported yes` to skip such commands and lose their writes."
            ));
        }
        crate::log::write(WARNING, &format!("{why}: skipped because of aof-load-unsupported"));
        self.has_skipped.set(true);
        Ok(())
    }

    /// `multi`: the transaction in progress; `size`: bytes of the part.
    fn damaged<R: Read>(
        &self,
        reader: &AofReader<R>,
        error: &AofError,
        multi: Option<(u64, u64)>,
        size: u64,
    ) -> Stop {
        if self.cut_at_hole(reader, error, size) {
            return Stop::CutEarlier;
        }
        let sound = reader.sound_to(error).min(multi.map_or(u64::MAX, |(at, _)| at));
        let lost = size.saturating_sub(sound);
        let later = if self.is_last { "" } else { ", and the files after it" };
        crate::log::write(
            WARNING,
            &format!(
                "The append only file {} is damaged: {error}. Restore a good copy, or truncate it at the damage: that loses the last {lost} of its {size} bytes{later}. {NO_DAMAGE}",
                self.name()
            ),
        );
        Stop::Refused(format!(
            "Bad file format reading the append only file {}: make a backup of your AOF file, then use ./redis-check-aof --fix <filename.manifest>",
            self.name()
        ))
    }

    /// The part ends too early: it is cut off behind its last whole command, or refused.
    fn cut(
        &self,
        multi: Option<(u64, u64)>,
        whole: u64,
        end: u64,
        error: Option<&AofError>,
    ) -> Result<u64, String> {
        let name = self.name();
        let keep = multi.map_or(whole, |(at, _)| at);
        let end = end.max(whole);
        let what = match (multi, error) {
            (Some((_, n)), _) => format!("a transaction without its EXEC ({n} commands in it)"),
            (None, Some(error)) => format!("an incomplete command ({error})"),
            (None, None) => "nothing".into(),
        };
        let lost =
            format!("{name}: the last {} of its {end} bytes are {what}", end.saturating_sub(keep));
        if !self.is_last {
            crate::log::write(WARNING, &lost);
            return Err("Fatal error: the truncated file is not the last file".into());
        }
        if !self.node.base.settings().config.aof_load_truncated {
            crate::log::write(WARNING, &lost);
            return Err(format!(
                "Unexpected end of file reading the append only file {name}. You can: 1) Make a backup of your AOF file, then use ./redis-check-aof --fix <filename.manifest>. 2) Alternatively you can set the 'aof-load-truncated' configuration option to yes and restart the server."
            ));
        }
        crate::log::write(
            WARNING,
            &format!("!!! Warning: short read while loading the AOF file {name}!!!"),
        );
        crate::log::write(WARNING, &format!("!!! Truncating the AOF {name} at offset {keep} !!!"));
        if let Err(error) = self.cut_at(keep) {
            return Err(format!("Error truncating the AOF file {name}: {}", sys::reason(&error)));
        }
        crate::log::write(WARNING, &format!("Lost: {lost}; everything before is loaded"));
        crate::log::write(
            WARNING,
            &format!("AOF {name} loaded anyway because aof-load-truncated is enabled"),
        );
        Ok(keep)
    }
}

/// Whether the working directory has the AOF of a Redis before 7.
pub fn has_single_file(files: &Files) -> bool {
    os::fs::metadata(super::files::path_of(&files.filename)).is_ok_and(|it| it.is_file())
}

/// The manifest that has only that file.
pub fn single_file_manifest(files: &Files) -> Manifest {
    let base = Some(FileInfo { name: files.filename.clone(), seq: 1 });
    Manifest { base, base_seq: 1, ..Manifest::default() }
}

/// A single file of a Redis before 7 becomes the base of a set.
/// Source: redis 7.0 `aof.c:aofUpgradePrepare`.
pub fn upgrade(files: &Files, manifest: &mut Manifest) -> Result<(), String> {
    let old = super::files::path_of(&files.filename);
    // A file that can't be looked at must not pass for none: the server would start empty, and stay so.
    let look = |path: &std::path::Path| match os::fs::metadata(path) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(None),
        found => found
            .map(Some)
            .map_err(|error| format!("Can't access {}: {}", path.display(), sys::reason(&error))),
    };
    if !look(&old)?.is_some_and(|m| m.is_file()) {
        return Ok(());
    }
    let half_done = manifest.incrs.is_empty()
        && manifest.base.as_ref().is_some_and(|base| base.name == files.filename)
        && look(&files.part(&files.filename))?.is_none();
    if look(&files.dir)?.is_some_and(|m| m.is_dir()) && !manifest.is_empty() && !half_done {
        return Ok(());
    }
    files.make_dir()?;
    if manifest.base.is_none() {
        manifest.base = Some(FileInfo { name: files.filename.clone(), seq: 1 });
        manifest.base_seq = 1;
    }
    let fail = |error: std::io::Error| {
        format!("Error trying to upgrade the old append-only file: {}", sys::reason(&error))
    };
    // The manifest first: a crash between the two is found as 'half done'.
    files.write_manifest(manifest).map_err(fail)?;
    os::fs::rename(&old, files.part(&files.filename)).map_err(fail)?;
    files.sync_dir().map_err(fail)?;
    crate::log::write(
        NOTICE,
        &format!(
            "Successfully migrated an old-style AOF configuration ({}) into the AOF directory ({}).",
            old.display(),
            files.dir.display()
        ),
    );
    Ok(())
}
