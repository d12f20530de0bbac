//! The thread that makes snapshots: for files and for replicas, one after the other.
//!
//! One pass over the keyspace writes one RDB. Its bytes go to a file beside the old one, or to the
//! queues of replicas while they are made. Writers never wait for it; what they hand over before
//! they change it is taken away after every few steps.

use super::aof::{AofControl, AofTask, Files, NewBase, tail};
use super::cache::{SyncedFile, Wanted};
use super::cores::{self, Work};

use super::host::Tools;
use crate::io::worker::Shared;
use crate::log::{NOTICE, WARNING};
use keyspace::{PassEncoder, SlotBits};
use node::{AofState, Export, Node};
use os::memory::{Apart, allocate_apart};
use os::mpsc::{Receiver, Sender};
use os::time::Instant;
use persistence::aof::stream_end::Note;
use persistence::aof::{History, Link, Seal, link, stream_end};
use persistence::rdb::{
    EncodeOptions, RdbStream, VERSION_DEFAULT, VERSION_EXTENDED_STREAMS, VERSION_FIELD_TIMES,
};
use replication::{Chunk, ConnId, HistoryMark, JobId, RdbFilter, SnapshotMark, Transport};
use sink::{Outlet, PassSink};
use std::collections::BTreeSet;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};
use stdx::Routine;
use structures::crc64::Crc64;
use walk::{abandon, walk};

mod aside;
mod compress;
pub mod digest;
mod encoder;
mod export;
mod limited;
mod pool;
mod replicas;
mod sink;
mod walk;

/// What the snapshot thread is asked to do.
pub enum Job {
    /// BGSAVE or a save point.
    Background,
    /// FLUSHALL: a file without what is gone. No save that somebody asks for is refused meanwhile.
    Emptied,
    /// A new base for the append-only file, with the rewrite's generation: it may be called off while it waits.
    Rewrite(u64),
    /// SAVE, DEBUG RELOAD: the answer is sent when it is done.
    Wait(Sender<Result<(), String>>),
    /// The process ends: what ran before it was given up, and has left no files. With true the data set
    /// is saved.
    Last(bool, Sender<Result<(), String>>),
    /// See [`super::rdb_file::RdbFile::remove_spare`].
    RemoveSpare,
    /// A digest of the data.
    Digest(digest::Order),
    /// An RDB at this path, if it fits into half of the free disk space.
    Copy(PathBuf, Sender<io::Result<()>>),
    /// Some slots, for a node that copies them.
    Slots(Arc<Export>),
    /// For replicas.
    Replicas {
        /// Its name.
        job: JobId,
        /// How it travels.
        transport: Transport,
        /// What to leave out.
        filter: RdbFilter,
        /// For whom.
        conns: Vec<ConnId>,
    },
}

/// Jobs that nobody wants any more.
#[derive(Default)]
pub struct Aborted(Mutex<BTreeSet<JobId>>);

impl Aborted {
    /// Notes one.
    pub fn add(&self, job: JobId) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).insert(job);
    }

    fn has(&self, job: JobId) -> bool {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).contains(&job)
    }
}

/// Runs jobs until the process ends.
pub fn run(shared: &Arc<Shared>, jobs: &Receiver<Job>, tools: &Tools) {
    allocate_apart(Apart::Pass);
    let aborted = &tools.aborted;
    for job in jobs {
        let work = if matches!(job, Job::Rewrite(_)) { Work::Rewrite } else { Work::Save };
        cores::keep_to(&shared.node.base.settings().config, work);
        match job {
            Job::Rewrite(generation) => rewrite(&shared.node, &tools.aof, generation),
            Job::Background => {
                background(&shared.node, tools);
            }
            Job::Emptied => save_emptied(&shared.node, tools),
            Job::Wait(answer) => save_for(&shared.node, tools, &answer),
            Job::Last(save, answer) => {
                shared.node.storage.persistence.cancel_snapshots(false);
                if save {
                    save_for(&shared.node, tools, &answer);
                } else {
                    let _ = answer.send(Ok(()));
                }
            }
            Job::RemoveSpare => tools.rdb.remove_spare(),
            Job::Digest(order) => tools.digests.compute(&shared.node, order),
            Job::Copy(path, answer) => _ = answer.send(limited::save(&shared.node, &path)),
            Job::Slots(export) => {
                export::run(&shared.node, &export);
                shared.node.storage.persistence.end_transfer();
            }
            Job::Replicas { job, transport, filter, conns } => {
                replicas::run(shared, job, transport, filter, &conns, aborted);
                shared.node.storage.persistence.end_transfer();
            }
        }
    }
}

fn save_for(node: &Node, tools: &Tools, answer: &Sender<Result<(), String>>) {
    let result = save_to_file(node, tools);
    if let Err(why) = &result {
        crate::log::write(WARNING, why);
    }
    // Nobody listens any more if the process is on its way out.
    let _ = answer.send(result);
}

/// The save that a FLUSHALL is owed, unless the command's own has done it meanwhile.
fn save_emptied(node: &Node, tools: &Tools) {
    let state = &node.storage.persistence;
    let start = state.save_start();
    if state.has_unsaved_flush()
        && let Err(why) = save_to_file(node, tools)
    {
        crate::log::write(WARNING, &why);
        // Who has turned saving off since wants no further tries.
        if node.base.settings().config.save.is_empty() && !state.snapshots_cancelled() {
            state.settle_flushes(start);
        }
    }
}

/// Replaces the RDB by one that has only the functions. That needs no pass, so any thread can do it after a FLUSHALL. The flush is
/// still owed its save, which adds the keys that were written since.
pub fn save_without_keys(node: &Node, tools: &Tools) {
    let (config, state) = (&node.base.shared_settings().config, &node.storage.persistence);
    let temp = os::folder().join(format!(
        "temp-flush-{:x}-{}.rdb",
        super::random_seed(),
        os::process::id()
    ));
    let is_replaced = watch_for_full_sync(node);
    let save = || {
        let options = EncodeOptions { version: VERSION_DEFAULT, compress: false };
        let mut stream = RdbStream::new(os::fs::File::create(&temp)?, options, config.rdbchecksum);
        write_aux(node, &mut stream, None, None)?;
        node.scripts.function_sources().iter().try_for_each(|source| stream.function(source))?;
        stream.finish()?.0.sync_all()?;
        let path = os::folder().join(config.dbfilename.as_path());
        let is_due = || state.has_unsaved_flush() && !is_replaced();
        let rename = || match is_due() {
            true => tools.rdb.replace(&temp, &path),
            false => Err(io::ErrorKind::Interrupted.into()),
        };
        match tools.name_rdb(&temp, rename) {
            Err(_) if !is_due() => os::fs::remove_file(&temp),
            result => result,
        }
    };
    if let Err(error) = save() {
        let _ = os::fs::remove_file(&temp);
        let why = os::sys::reason(&error);
        crate::log::warning(&format!("The RDB still has the keys that FLUSHALL removed: {why}"));
    }
}

fn background(node: &Node, tools: &Tools) {
    let state = &node.storage.persistence;
    let started = node.base.now();
    crate::log::write(NOTICE, "Background saving started");
    // What FLUSHALL has removed since is not to be in a file.
    let start = state.save_start();
    let is_void = || state.flushed_since(start) || state.replaced_since(start);
    let result = save_unless(node, tools, Wanted::SomeDay, &is_void, &|| {
        state.due_save().note_begun(&node.base)
    });
    // It may have failed before its cut.
    state.due_save().note_begun(&node.base);
    let secs = (node.base.now().mono_us - started.mono_us) / 1_000_000;
    let given_up = result.is_err() && (state.snapshots_cancelled() || is_void());
    match &result {
        Ok(()) => crate::log::write(NOTICE, "Background saving terminated with success"),
        Err(why) => crate::log::write(WARNING, &format!("Background saving error: {why}")),
    }
    state.end_bgsave(node.base.now().unix(), secs, (!given_up).then_some(result.is_ok()));
}

/// The file that becomes `dbfilename` when it is complete.
pub fn temp_file() -> PathBuf {
    PathBuf::from(format!("temp-{}.rdb", os::process::id()))
}

/// Writes the data set to `dbfilename` in `dir`, by way of a file beside it.
pub fn save_to_file(node: &Node, tools: &Tools) -> Result<(), String> {
    save_unless(node, tools, Wanted::Soon, &watch_for_full_sync(node), &|| {})
}

/// Tells whether the data of this moment were given up for a master's, whose file they must not replace.
pub fn watch_for_full_sync(node: &Node) -> impl Fn() -> bool {
    let start = node.storage.persistence.save_start();
    move || node.storage.persistence.replaced_since(start)
}

/// `begun` is called behind the cut.
fn save_unless(
    node: &Node,
    tools: &Tools,
    wanted: Wanted,
    is_void: &dyn Fn() -> bool,
    begun: &dyn Fn(),
) -> Result<(), String> {
    let settings = node.base.shared_settings();
    // `CONFIG SET dir` is for the next save.
    let folder = os::folder();
    let path = folder.join(settings.config.dbfilename.as_path());
    let temp = folder.join(temp_file());
    let state = &node.storage.persistence;
    let start = state.save_start();
    let result = write_file(node, &temp, wanted, is_void, begun).and_then(|dirty| {
        let rename = || match is_void() {
            true => Err(io::Error::other("the data set was replaced")),
            false => tools.rdb.replace(&temp, &path),
        };
        let renamed = tools.name_rdb(&temp, || state.while_renaming(rename));
        renamed.map(|()| dirty)
    });
    match result {
        Ok(dirty) => {
            state.note_saved(start, dirty, node.base.now().unix());
            crate::log::write(NOTICE, "DB saved on disk");
            Ok(())
        }
        Err(error) => {
            let _ = os::fs::remove_file(&temp);
            Err(format!("Error saving the data set to {}: {error}", path.display()))
        }
    }
}

/// Returns the count of changes that the file has. It is read at the cut: a script that is taken back lowers it.
fn write_file(
    node: &Node,
    path: &Path,
    wanted: Wanted,
    is_void: &dyn Fn() -> bool,
    begun: &dyn Fn(),
) -> io::Result<u64> {
    let in_steps = node.base.settings().config.rdb_save_incremental_fsync;
    let file = SyncedFile::create(node, path, in_steps, wanted)?;
    let (how, mut dirty) = (RdbOf::default(), 0);
    let mut at_cut = || {
        dirty = node.base.dirty();
        None
    };
    let file = write_rdb_from(node, file, &how, is_void, &mut at_cut, &mut |_| begun())?;
    file.finish().map(|()| dirty)
}

// ---- the append-only file --------------------------------------------------------------------

/// A new base file for the append-only file, from the moment at which the log is cut.
fn rewrite(node: &Node, control: &AofControl, generation: u64) {
    let rdb = node.base.settings().config.aof_use_rdb_preamble;
    let temp = Files::new(&node.base.settings().config).temp_base();
    let due = node.storage.persistence.due_rewrite();
    let mut cut = || {
        due.note_begun(&node.base);
        if node.storage.persistence.is_loading() {
            // A full sync calls a rewrite off only if the file was on when its load began.
            control.call_off();
            return None;
        }
        if node.storage.aof.state() == AofState::Off {
            // Nothing is recorded, and the base stands for itself.
            return None;
        }
        if !node.log.wants_file() {
            node.log.open_file();
        }
        Some(node.log.cut_file())
    };
    let prepared = control.ask(AofTask::Prepare);
    let begun = Instant::now();
    let give_up = || !control.is_current(generation);
    let result = Files::new(&node.base.settings().config)
        .make_dir()
        .and(prepared)
        .map_err(io::Error::other)
        .and_then(|id| write_base(node, &temp, rdb, id, &give_up, &mut cut));
    // It may have failed before its cut.
    due.note_begun(&node.base);
    let result = match result {
        Ok(()) => {
            crate::log::routine(
                NOTICE,
                Routine::AtStart,
                &format!(
                    "Successfully created the temporary AOF base file {} ({:.3} seconds)",
                    temp.display(),
                    begun.elapsed().as_secs_f64()
                ),
            );
            Ok(NewBase { temp, rdb, generation })
        }
        Err(error) => {
            let _ = os::fs::remove_file(&temp);
            Err(format!("writing {}: {}", temp.display(), os::sys::reason(&error)))
        }
    };
    control.task(AofTask::Rewritten { generation, result });
}

/// Called under all stripes, where a pass begins. Who cuts the log there returns the place.
type AtCut<'a> = &'a mut dyn FnMut() -> Option<SnapshotMark>;

/// Writes a base file that ends at the cut with this ID, and syncs it.
pub fn write_base(
    node: &Node,
    path: &Path,
    rdb: bool,
    cut: u64,
    give_up: &dyn Fn() -> bool,
    at_cut: AtCut<'_>,
) -> io::Result<()> {
    let in_steps = node.base.settings().config.aof_rewrite_incremental_fsync;
    let file = SyncedFile::create_base(node, path, in_steps)?;
    let file = if rdb {
        let how = RdbOf { aof_base: Some(Link::at(cut)), ..RdbOf::default() };
        write_rdb_from(node, file, &how, give_up, at_cut, &mut |_| {})?
    } else {
        write_commands(node, file, Link::at(cut), give_up, at_cut)?
    };
    file.finish()
}

/// The base without an RDB: every key as the commands that make it.
fn write_commands(
    node: &Node,
    file: SyncedFile,
    link: Link,
    give_up: &dyn Fn() -> bool,
    at_cut: AtCut<'_>,
) -> io::Result<SyncedFile> {
    let (mut mark, mut functions) = (None, Vec::new());
    begin_pass(node, None, encoder::COMMANDS, || {
        mark = at_cut().or_else(|| Some(node.log.mark_snapshot(false)));
        functions = node.scripts.function_sources();
    });
    let mut sink =
        CommandSink { output: io::BufWriter::new(file), db: None, crc: Crc64::new(), length: 0 };
    let result = (|| {
        if node.base.settings().config.aof_timestamp_enabled {
            sink.put(format!("#TS:{}\r\n", node.base.now().unix().secs()).as_bytes())?;
        }
        sink.put(link.line().as_bytes())?;
        if let Some(mark) = mark.filter(|mark| mark.has_backlog) {
            with_stream_end(node, history_at(&mark), |parts, notes| {
                stream_end::lines(parts).try_for_each(|line| sink.put(line.as_bytes()))?;
                sink.put(notes)
            })?;
        }
        for source in &functions {
            sink.put_command(&[b"FUNCTION", b"LOAD", source])?;
        }
        walk(node, &mut sink, encoder::COMMANDS, give_up)
    })();
    if result.is_err() {
        abandon(node);
    }
    result?;
    sink.seal()
}

/// `at_cut` is called under all stripes.
fn begin_pass(node: &Node, slots: Option<&SlotBits>, encoder: PassEncoder, at_cut: impl FnOnce()) {
    let _no_reload =
        node.storage.persistence.reload_lock().read().unwrap_or_else(PoisonError::into_inner);
    let since = Instant::now();
    let begun = node.keyspace.begin_pass(slots, encoder, at_cut);
    assert!(begun, "one thread makes all passes");
    note_lock(node, since);
}

/// A thread of the pass has held a stripe since then.
fn note_lock(node: &Node, since: Instant) {
    node.storage.persistence.note_pass_lock(since.elapsed().as_micros() as u64);
}

struct CommandSink {
    output: io::BufWriter<SyncedFile>,
    db: Option<u64>,
    /// Of all bytes so far, and how many they are.
    crc: Crc64,
    length: u64,
}

impl CommandSink {
    fn put(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.crc.update(bytes);
        self.length += bytes.len() as u64;
        self.output.write_all(bytes)
    }

    fn put_command(&mut self, words: &[&[u8]]) -> io::Result<()> {
        let mut command = Vec::new();
        resp::encode_command(&mut command, words);
        self.put(&command)
    }

    /// Ends the file with one checksum of all of it, as an RDB has.
    fn seal(mut self) -> io::Result<SyncedFile> {
        let mut line = Vec::new();
        Seal { length: self.length, checksum: self.crc.value() }.push_to(&mut line);
        self.output.write_all(&line)?;
        self.output.into_inner().map_err(io::IntoInnerError::into_error)
    }
}

impl PassSink for CommandSink {
    fn entries(&mut self, db: u64, bytes: &[u8]) -> io::Result<()> {
        if self.db.replace(db) != Some(db) {
            self.put_command(&[b"SELECT", db.to_string().as_bytes()])?;
        }
        self.put(bytes)
    }

    fn outlet(&mut self) -> &mut dyn Outlet {
        self.output.get_mut()
    }
}

impl Outlet for SyncedFile {}

/// What kind of RDB it is to be.
#[derive(Default)]
struct RdbOf {
    for_replicas: bool,
    /// The base of an append-only file.
    aof_base: Option<Link>,
    filter: RdbFilter,
    /// The keys of these slots alone.
    slots: Option<SlotBits>,
}

/// One pass over the keyspace, as an RDB on `output`. `started` gets the log's mark at once.
fn write_rdb<W: Outlet>(
    node: &Node,
    output: W,
    how: &RdbOf,
    give_up: &dyn Fn() -> bool,
    started: &mut dyn FnMut(SnapshotMark),
) -> io::Result<W> {
    write_rdb_from(node, output, how, give_up, &mut || None, started)
}

/// As [`write_rdb`], with something more to be done at the cut.
fn write_rdb_from<W: Outlet>(
    node: &Node,
    output: W,
    how: &RdbOf,
    give_up: &dyn Fn() -> bool,
    at_cut: AtCut<'_>,
    started: &mut dyn FnMut(SnapshotMark),
) -> io::Result<W> {
    let &RdbOf { for_replicas, filter, ref slots, .. } = how;
    let settings = node.base.shared_settings();
    let compress = settings.config.rdbcompression;
    let encoder = encoder::for_rdb(&settings.config);
    let (mut mark, mut sessions, mut scripts, mut group_settings) = (None, None, None, None);
    let mut functions = Vec::new();
    begin_pass(node, slots.as_ref(), encoder, || {
        let mut take_mark = || at_cut().or_else(|| Some(node.log.mark_snapshot(for_replicas)));
        (mark, sessions) = match for_replicas && slots.is_none() && !filter.exclude_data {
            true => {
                group_settings =
                    node.access.group_settings.for_snapshot().filter(|_| filter.with_settings);
                let marked = match filter.exclude_replies {
                    true => (take_mark(), None),
                    false => node.routed.replay.copy_at(take_mark),
                };
                scripts = node.copy_of_scripts();
                marked
            }
            false => (take_mark(), None),
        };
        if !filter.exclude_functions {
            functions = node.scripts.function_sources();
        }
    });
    let timed = node.keyspace.pass_has_timed_fields();
    if timed && filter.no_field_times && !filter.exclude_data {
        // One came since `refusal` looked.
        abandon(node);
        return Err(io::Error::other("a hash field was given a TTL"));
    }
    // The lowest version that holds the data; the records are the same in all.
    let version = if node.keyspace.pass_has_extended_streams() {
        VERSION_EXTENDED_STREAMS
    } else if timed {
        VERSION_FIELD_TIMES
    } else {
        VERSION_DEFAULT
    };
    let options = EncodeOptions { version, compress };
    let mut stream = RdbStream::new(output, options, settings.config.rdbchecksum);
    let mark = mark.expect("the mark is taken when the pass begins");
    let history = (mark.has_backlog || for_replicas).then(|| history_at(&mark));
    started(mark);
    let result = (|| {
        write_aux(node, &mut stream, history, how.aof_base)?;
        if let Some(sessions) = &sessions {
            stream.aux(node::replay::AUX, sessions)?;
        }
        if let Some(scripts) = &scripts {
            stream.aux(node::replay::SCRIPTS_AUX, scripts)?;
        }
        if let Some(image) = &group_settings {
            stream.aux(node::group_settings::AUX, image)?;
        }
        for source in &functions {
            stream.function(source)?;
        }
        if filter.exclude_data { Ok(()) } else { walk(node, &mut stream, encoder, give_up) }
    })();
    if result.is_err() || filter.exclude_data {
        // The pass has to be walked to its end in any case: marks must not stay behind.
        abandon(node);
    }
    result?;
    stream.finish().map(|(output, _)| output)
}

/// Without a backlog there is no `history` that could be gone on with.
fn write_aux<W: Write>(
    node: &Node,
    stream: &mut RdbStream<W>,
    history: Option<HistoryMark>,
    aof_base: Option<Link>,
) -> io::Result<()> {
    let now = node.base.now();
    stream.aux(b"redis-ver", keyspace::LogOrigin::OWN_VERSION)?;
    stream.aux_int(b"redis-bits", 64)?;
    stream.aux_int(b"ctime", now.unix().secs())?;
    stream.aux_int(b"used-mem", node.base.host.used_memory() as i64)?;
    if node.keyspace.log_origin().is_redis() {
        stream.aux_int(keyspace::LogOrigin::AUX, 1)?;
    }
    if let Some(link) = aof_base {
        stream.aux(link::AUX, link.line().trim_end().as_bytes())?;
    }
    match history {
        None => {}
        // A base is loaded together with what was written after it, so its offset would be too low for Redis's fields.
        Some(history) if aof_base.is_some() => {
            with_stream_end(node, history, |parts, notes| {
                stream.aux_in_parts(tail::AUX, parts)?;
                if notes.is_empty() { Ok(()) } else { stream.aux(tail::NOTES_AUX, notes) }
            })?;
        }
        Some(HistoryMark { replid, offset, stream_db }) => {
            stream.aux_int(b"repl-stream-db", stream_db.into())?;
            stream.aux(b"repl-id", replid.to_string().as_bytes())?;
            stream.aux_int(b"repl-offset", offset as i64)?;
        }
    }
    stream.aux_int(b"aof-base", i64::from(aof_base.is_some()))
}

fn history_at(mark: &SnapshotMark) -> HistoryMark {
    let stream_db = mark.stream_db.unwrap_or(0);
    HistoryMark { replid: mark.ids.replid, offset: mark.offset, stream_db }
}

/// Gives `write` what a base tells of the stream: the parts of [`tail::AUX`], and [`tail::NOTES_AUX`].
fn with_stream_end(
    node: &Node,
    HistoryMark { replid, offset, stream_db: db }: HistoryMark,
    write: impl FnOnce(&[&[u8]], &[u8]) -> io::Result<()>,
) -> io::Result<()> {
    let tail = stream_before(node, offset).unwrap_or_default();
    let bytes: u64 = tail.iter().map(|chunk| chunk.len() as u64).sum();
    let verbatim = offset - bytes >= node.log.stats().public_from;
    let head = tail::aux_head(&History { id: *replid.as_bytes(), offset, db, verbatim });
    let mut parts = vec![&head[..]];
    parts.extend(tail.iter().map(|chunk| &chunk[..]));
    write(&parts, &stream_notes(node))
}

fn stream_notes(node: &Node) -> Vec<u8> {
    let log = &node.log;
    let earlier =
        log.ancestors().into_iter().rev().map(|(id, end)| Note::Earlier(*id.as_bytes(), end));
    let archived = log.stats().archived.filter(|it| it.is_reported);
    earlier.chain(archived.map(|it| Note::Archived(it.offset))).flat_map(|it| it.line()).collect()
}

/// The most of the replication stream that a base file takes along.
const STREAM_END_MAX: u64 = 16 << 20;

/// What the backlog has before `offset`. The chunks share the log's memory: keys would be evicted to make room for a copy.
fn stream_before(node: &Node, offset: u64) -> Option<Vec<Chunk>> {
    let stats = node.log.stats();
    let wanted = stats.size.max(stats.kept_for_archive().unwrap_or(0));
    let most =
        wanted.min(STREAM_END_MAX).min(node.storage.aof.free_space().unwrap_or(u64::MAX) / 32);
    let from = offset.saturating_sub(most).max(stats.first_byte_offset.checked_sub(1)?);
    let mut cursor = node.log.cursor_at(from)?;
    let mut left = usize::try_from(offset.checked_sub(from)?).ok()?;
    let mut tail = Vec::new();
    while left > 0 {
        let bytes = node.log.read(&mut cursor, left, &mut tail).ok().filter(|n| *n > 0)?;
        cursor.advance(bytes);
        left -= bytes;
    }
    Some(tail)
}
