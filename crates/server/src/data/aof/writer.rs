//! The thread of the append-only file: it syncs, writes what no worker has written ([`super::appender`]),
//! and replaces the file's parts after a rewrite.
//!
//! A rewrite goes through it in two places. Where the pass begins, the log says 'cut': what was
//! recorded before belongs to the present incremental file, the rest to a new one, which joins the
//! manifest at once. Replies wait meanwhile, so both were made just before. When the base file is whole,
//! it replaces everything before that cut.

mod guard;
mod listing;

use super::appender::{Appender, may_not_sync};
use super::files::file_name;
use super::inventory::Inventory;
use super::part::Part;
use super::{AofControl, AofTask, Files, NewBase};
use crate::data::host::Tools;
use crate::data::{delete, random_seed};
use crate::log::{NOTICE, WARNING};
use config::AppendFsync;
use node::{AofState, Node};
use os::fs::File;
use os::sys;
use os::time::{Duration, Instant};
use persistence::aof::link::Chain;
use persistence::aof::{FileInfo, Link, Manifest};
use std::ops::{Deref, DerefMut};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard};
use stdx::Routine;

/// How long it sleeps with nothing to do, at most: workers write without waking it, and what they
/// have written has to be synced.
const IDLE: Duration = Duration::from_secs(1);
/// After a write without a sync others may collect more, so that a busy replica does not pay a
/// write for every few commands.
const COLLECT: Duration = Duration::from_millis(1);
/// The same on a replica in sync mode, whose AOF counts as complete only under `always` or after a shutdown.
const COLLECT_AS_MEMBER: Duration = Duration::from_millis(25);
/// Batches of this size gain nothing from that, and would take memory.
const LARGE_BATCH_BYTES: u64 = 256 << 10;
/// Time between two tries after an error.
const RETRY: Duration = Duration::from_secs(1);
/// Time between two syncs under `everysec`.
const SYNC_PERIOD: Duration = Duration::from_secs(1);

/// Bytes at the end of the file that stay in the page cache after a sync, at most: the next write goes on in them.
const CACHED_MAX: u64 = 2 << 20;

/// The thread's state.
pub struct Writer {
    node: Arc<Node>,
    tools: Arc<Tools>,
    appender: Arc<Mutex<Appender>>,
    files: Files,
    manifest: Manifest,
    last_sync: Instant,
    inventory: Inventory,
    checked_at: Instant,
    /// What the next cut needs.
    ahead: Option<NextPart>,
    /// A whole base that waits for the steps before its cut.
    new_base: Option<NewBase>,
    /// The last cut came to nothing: its rewrite fails.
    cut_failed: Option<String>,
    /// The ID of the latest rewrite's cut; see [`Link`].
    cut: u64,
    listing: listing::Listing,
}

/// A new incremental file, and a manifest with it that is on disk and not in force yet.
struct NextPart {
    part: Part,
    /// Open by now: at the cut there may be no descriptor left.
    folder: File,
    /// The manifest that it was made for.
    before: Manifest,
    after: Manifest,
}

/// The writer lock, held by this thread. Workers that wanted it meanwhile, or whose replies may leave by what it has
/// written, are told when it is let go.
struct InHand<'a> {
    appender: Option<MutexGuard<'a, Appender>>,
    node: &'a Node,
    /// How far replies could leave when it was taken.
    open_to: u64,
}

impl Deref for InHand<'_> {
    type Target = Appender;
    fn deref(&self) -> &Appender {
        self.appender.as_ref().expect("let go in `drop` only")
    }
}

impl DerefMut for InHand<'_> {
    fn deref_mut(&mut self) -> &mut Appender {
        self.appender.as_mut().expect("let go in `drop` only")
    }
}

impl Drop for InHand<'_> {
    fn drop(&mut self) {
        self.appender = None;
        note_busy(self.node, true);
        // Under `always` most replies wait for a sync: nobody is woken for nothing.
        if self.node.storage.aof.is_written_by_workers()
            || self.node.ha.commit().committed() != self.open_to
        {
            self.node.base.wake_gated_workers();
        }
    }
}

/// Whether the thread may hang on the disk from now on. Writes and the fsync of `everysec` are watched by themselves.
fn note_busy(node: &Node, is_busy: bool) {
    node.storage.aof.set_thread_busy_since(if is_busy { node.ha.role().awake_at().0 } else { 0 });
}

impl Writer {
    /// The thread's state, with the manifest in force.
    pub fn new(node: Arc<Node>, tools: Arc<Tools>, files: Files, manifest: Manifest) -> Writer {
        let appender = Arc::new(Mutex::new(Appender::new(Arc::clone(&node))));
        tools.aof.set_appender(&appender);
        Writer {
            node,
            tools,
            appender,
            files,
            manifest,
            last_sync: Instant::now(),
            inventory: Inventory::default(),
            checked_at: Instant::now(),
            ahead: None,
            new_base: None,
            cut_failed: None,
            cut: 0,
            listing: Default::default(),
        }
    }

    fn appender(&self) -> InHand<'_> {
        note_busy(&self.node, false);
        let appender = Some(AofControl::appender(&self.appender));
        InHand { appender, node: &self.node, open_to: self.node.ha.commit().committed() }
    }

    /// Goes on with the last incremental file, or begins one. Before anything else runs. `loaded` is `None` if the data did not
    /// come from the AOF, which then gets a new base.
    pub fn open_at_start(&mut self, loaded: Option<Chain>) -> Result<(), String> {
        let (before, is_new) = (self.manifest.clone(), loaded.is_none());
        self.open_parts(loaded).inspect_err(|_| {
            if is_new && self.files.read_manifest().as_ref() == Ok(&before) {
                self.appender().drop_part();
                let new = self.manifest.files().filter(|it| before.files().all(|old| old != *it));
                let paths = new.map(|info| self.files.part(&info.name));
                paths.chain([self.files.temp_base()]).for_each(|it| _ = delete::remove(&it));
                self.manifest = before;
            }
            note_busy(&self.node, false);
        })
    }

    fn open_parts(&mut self, loaded: Option<Chain>) -> Result<(), String> {
        self.files.make_dir()?;
        let fail = |what: &str, error: &std::io::Error| {
            format!("Can't {what} the append-only file: {}", sys::reason(error))
        };
        let link = loaded.as_ref().map_or(Some(Link::at(random_seed())), |chain| chain.last);
        self.cut = link.map_or(0, |link| link.cut);
        if loaded.is_none() {
            let rdb = self.node.base.settings().config.aof_use_rdb_preamble;
            let base = self.manifest.replace_base(&self.files.filename, rdb, 0);
            let name = String::from_utf8_lossy(&base.name).into_owned();
            crate::log::routine(
                NOTICE,
                Routine::AtStart,
                &format!("Creating AOF base file {name} on server start"),
            );
            crate::data::snapshot::write_base(
                &self.node,
                &self.files.temp_base(),
                rdb,
                self.cut,
                &|| false,
                &mut || None,
            )
            .and_then(|()| os::fs::rename(self.files.temp_base(), self.files.part(&base.name)))
            .map_err(|error| fail("create the base of", &error))?;
        }
        match self.manifest.incrs.last() {
            Some(last) => {
                let path = self.files.part(&last.name);
                let part = Part::open(&path, false).map_err(|error| fail("open", &error))?;
                // A process that was killed may have named it a moment before.
                self.files.sync_dir().map_err(|error| fail("sync the directory of", &error))?;
                self.appender().set_part(Some(part.linked(link)));
            }
            None => {
                let info = self.manifest.next_incr(&self.files.filename);
                let name = String::from_utf8_lossy(&info.name).into_owned();
                crate::log::routine(
                    NOTICE,
                    Routine::AtStart,
                    &format!("Creating AOF incr file {name} on server start"),
                );
                let path = self.files.part(&info.name);
                let part = Part::open(&path, true).map_err(|error| fail("create", &error))?;
                self.appender().set_part(Some(part.linked(link)));
                self.manifest.push_incr(info);
                self.files
                    .write_manifest(&self.manifest)
                    .map_err(|error| fail("write the manifest of", &error))?;
            }
        }
        self.collect_garbage();
        let holds = crate::data::cache::stream_of(&self.node);
        if let Some(base) = self.manifest.base.as_ref().filter(|_| holds.is_private()) {
            // An older release may have let others read it.
            let _ = os::fs::set_permissions(
                self.files.part(&base.name),
                PermissionsExt::from_mode(holds.mode()),
            );
        }
        let size = self.files.size(&self.manifest)?;
        // Not all parts: a server that is restarted before they have doubled would never rewrite them.
        // Source: redis 7.0 `aof.c:loadAppendOnlyFiles`.
        let base = Manifest { base: self.manifest.base.clone(), ..Manifest::default() };
        self.node.storage.aof.set_sizes(size, self.files.size(&base)?);
        self.node.log.open_file();
        self.node.set_aof_state(AofState::On);
        self.node.storage.set_file_gate();
        // The new replication ID precedes every write, so that the next start sees where it began.
        self.appender().take();
        self.node
            .storage
            .aof
            .schedule_rewrite(loaded.is_some_and(|chain| chain.replaced.is_some()));
        note_busy(&self.node, false);
        Ok(())
    }

    /// Runs until the process ends.
    pub fn run(mut self) {
        let _ = self.tools.aof.thread.set(os::thread::current());
        // It runs for some microseconds and sleeps in syncs. Shorter than the workers' slices, so that none of them takes its
        // core when it has opened the gate, before the next sync has begun.
        sys::ask_for_slices_of(100);
        let instance = runtime::Instance::current();
        self.take_inventory();
        while !instance.has_ended() {
            note_busy(&self.node, true);
            self.check_files_if_due();
            for task in self.tools.aof.take_tasks() {
                self.act(task);
            }
            let began = Instant::now();
            let served = self.node.storage.aof.group().begin();
            let is_large = self.node.storage.file_lag() >= LARGE_BATCH_BYTES;
            let wrote = self.turn();
            self.finish_rewrite();
            let (idle, unsynced) = {
                let appender = self.appender();
                (appender.is_idle(), appender.to_sync().is_some())
            };
            if !idle {
                self.sleep(RETRY, false);
            } else if !wrote {
                let until_sync = SYNC_PERIOD.saturating_sub(self.last_sync.elapsed());
                let wait = if unsynced { until_sync } else { IDLE };
                self.sleep(wait.max(COLLECT), true);
            } else if self.policy() != AppendFsync::Always
                && self.node.ha.is_replica()
                && self.node.ha.in_sync().is_on()
                && !is_large
            {
                // A promotion or shutdown ends the sleep with a task. WAITAOF waits for the next fsync, which stays on time.
                let until_sync = SYNC_PERIOD.checked_sub(self.last_sync.elapsed());
                self.sleep(until_sync.unwrap_or(IDLE).min(COLLECT_AS_MEMBER), false);
            } else if self.policy() != AppendFsync::Always {
                note_busy(&self.node, false);
                os::thread::sleep(COLLECT);
            } else if let Some(us) =
                self.node.storage.aof.group().end(served, began.elapsed().as_micros() as u64)
            {
                let paused = Instant::now();
                if !self.node.storage.aof.group().has_slow_disk() {
                    self.appender().use_pause();
                }
                self.sleep(Duration::from_micros(us).saturating_sub(paused.elapsed()), false);
            }
        }
    }

    /// Sleeps until a task comes, with `for_bytes` also until the log has something that no worker
    /// writes.
    fn sleep(&self, time: Duration, for_bytes: bool) {
        note_busy(&self.node, false);
        self.node.storage.aof.set_parked(for_bytes);
        // What workers are about to write is no reason to stay awake.
        let for_bytes = for_bytes && !self.node.storage.aof.is_written_by_workers();
        let busy = self.tools.aof.has_tasks() || (for_bytes && self.node.storage.file_lag() > 0);
        if !busy {
            os::thread::park_timeout(time);
        }
        self.node.storage.aof.set_parked(false);
    }

    fn policy(&self) -> AppendFsync {
        self.node.base.settings().config.appendfsync
    }

    fn act(&mut self, task: AofTask) {
        match task {
            AofTask::Start(answer) => {
                let _ = answer.send(self.claim_files());
            }
            AofTask::Stop(done) => {
                self.stop();
                let _ = done.send(());
            }
            AofTask::ListNext(digest, done) => {
                self.list_next(digest);
                let _ = done.send(());
            }
            AofTask::ListNamed(digest, done) => {
                self.list_named(digest);
                let _ = done.send(());
            }
            AofTask::Tell => self.appender().tell_history(),
            AofTask::Check(done) => {
                let _ = self.check_files();
                let _ = done.send(());
            }
            AofTask::MoveTo(dir, answer) => {
                let _ = answer.send(self.move_to(&dir).map_err(|error| sys::reason(&error)));
            }
            AofTask::Prepare(answer) => {
                self.ahead = None;
                if let Err(error) = self.check_files() {
                    return drop(answer.send(Err(sys::reason(&error))));
                }
                if self.node.storage.aof.state() == AofState::On && !self.reuses_part() {
                    self.turn();
                    // What fails here is tried again at the cut, and reported there.
                    let synced = self.sync();
                    self.ahead = synced.and_then(|()| self.next_part()).ok();
                }
                if !self.reuses_part() {
                    self.cut = random_seed();
                }
                let _ = answer.send(Ok(self.cut));
            }
            AofTask::Rewritten { result: Ok(base), .. } => self.new_base = Some(base),
            AofTask::Rewritten { generation, .. } if !self.tools.aof.is_current(generation) => {
                self.rewrite_ended(None);
            }
            AofTask::Rewritten { result: Err(why), .. } => self.rewrite_failed(&why),
            AofTask::Sync(answer) => {
                self.drain();
                let idle = self.appender().is_idle();
                let synced = if idle { self.sync() } else { Ok(()) };
                self.appender().close_off();
                let doubtful = self.appender().is_doubtful();
                let result = match (synced, self.node.storage.aof.error()) {
                    (Err(error), _) => Err(sys::reason(&error)),
                    (Ok(()), _) if doubtful => {
                        Err("an fsync failed, and no rewrite has replaced the AOF since".into())
                    }
                    (Ok(()), Some(why)) if !idle => Err(why),
                    _ => Ok(()),
                };
                // Nobody listens any more if the process is on its way out.
                let _ = answer.send(result);
            }
        }
    }

    /// Writes all that the log has, unless the disk fails. A turn that repeats a failed batch takes nothing new.
    fn drain(&mut self) {
        if !self.appender().is_idle() {
            self.turn();
        }
        self.appender().tell_history();
        self.turn();
    }

    /// Does what is to be done with what the log has, and syncs if it is time. True if something was
    /// written.
    fn turn(&mut self) -> bool {
        let mut wrote = self.write_to_cut();
        while self.appender().is_at_cut() {
            if let Err(error) = self.switch() {
                self.appender().note_error("syncing", &error);
                return wrote;
            }
            wrote = true;
            self.appender().write();
        }
        if !self.appender().is_idle() {
            return wrote;
        }
        if self.policy() != AppendFsync::No
            && self.last_sync.elapsed() >= SYNC_PERIOD
            && !may_not_sync(&self.node)
            && self.sync().is_ok()
        {
            self.appender().clear_error();
        }
        wrote
    }

    /// Writes what the log has, as far as the next cut. True if something was written.
    fn write_to_cut(&self) -> bool {
        let mut appender = self.appender();
        // Nobody moves it meanwhile.
        self.node.storage.align_file_gate();
        appender.take();
        appender.write()
    }

    /// Follows each fsync that a rewrite needs for a manifest or the directory. Under `always` only this thread writes, and a
    /// reply must not wait for several of those in a row.
    fn serve_writers(&self) {
        if self.policy() == AppendFsync::Always && self.node.storage.aof.state() == AofState::On {
            self.write_to_cut();
        }
    }

    /// Syncs what was written; workers go on writing meanwhile. A failure leaves it in doubt, and writes are refused.
    fn sync(&mut self) -> std::io::Result<()> {
        let Some((file, upto)) = self.appender().to_sync() else { return Ok(()) };
        self.last_sync = Instant::now();
        let len = file.metadata().map_or(0, |metadata| metadata.len());
        // Under `no` a long fsync is normal.
        note_busy(&self.node, self.policy() == AppendFsync::Always);
        self.tools.aof.begin_sync();
        let result = self.node.storage.aof.while_syncing(|| file.sync_data());
        self.tools.aof.end_sync(&self.node);
        result.inspect_err(|error| {
            let mut appender = self.appender();
            appender.doubt();
            appender.note_error("syncing", error);
        })?;
        self.appender().note_synced(upto);
        // Nobody reads it. Its pages serve the next writes, and a container's memory does not fill up with them.
        sys::uncache(&file, len - len % CACHED_MAX);
        Ok(())
    }

    // ---- rewriting and switching ---------------------------------------------------------

    /// Whether the rewrite needs no new incremental file, because that of the last attempt is still blank.
    fn reuses_part(&self) -> bool {
        let appender = self.appender();
        appender.has_part_to_spare() && appender.begins_at(self.cut)
    }

    /// A new incremental file: here a rewrite's pass began.
    fn switch(&mut self) -> std::io::Result<()> {
        self.sync()?;
        self.cut_failed = None;
        let state = self.node.storage.aof.state();
        let waits = state == AofState::WaitRewrite;
        let goes_on = match state {
            AofState::On => self.reuses_part(),
            // It has ended since the cut, whose rewrite is called off: it gets what came until then.
            AofState::Off | AofState::WaitRewrite => self.appender().is_at_cut_of_whole_file(),
        };
        if goes_on {
            self.appender().cut_done();
            return Ok(());
        }
        let mut folder = None;
        let made = match state {
            AofState::On => self.begin_next_part().map(|next| {
                folder = Some(next.folder);
                Some(next.part)
            }),
            AofState::WaitRewrite => Part::open(&self.files.temp(".incr"), true).map(Some),
            // The cut may be that of a file that had no base yet: what follows it does not follow the parts in force.
            AofState::Off => Ok(None),
        };
        let part = match made {
            Ok(part) => Some(part),
            Err(error) => {
                let why = sys::reason(&error);
                let text = format!("Can't open a new append-only file for the rewrite: {why}");
                crate::log::write(WARNING, &text);
                self.cut_failed = Some(why);
                // Without a file there is nothing to go on with: the retry cuts again.
                waits.then_some(None)
            }
        };
        let mut appender = self.appender();
        appender.cut_done();
        if let Some(part) = part {
            let link = if waits { Link::at(self.cut) } else { appender.next_link(self.cut) };
            appender.set_part(part.map(|part| part.linked(Some(link))));
        }
        drop(appender);
        // The new manifest is on disk before its part is synced for the first time.
        let result = folder.map_or(Ok(()), |folder| folder.sync_dir());
        if result.is_err() {
            self.appender().doubt();
        }
        result
    }

    fn next_part(&self) -> std::io::Result<NextPart> {
        let before = self.manifest.clone();
        let info: FileInfo = before.next_incr(&self.files.filename);
        let text = String::from_utf8_lossy(&info.name);
        crate::log::routine(
            NOTICE,
            Routine::AtStart,
            &format!("Creating AOF incr file {text} on background rewrite"),
        );
        let path = self.vacate(&info.name)?;
        let folder = self.files.open_dir()?;
        let part = Part::open(&path, true)?;
        let mut after = before.clone();
        after.push_incr(info);
        let laid = self.files.lay_manifest(&after).inspect(|()| self.serve_writers());
        if let Err(error) = laid.and_then(|()| folder.sync_dir()) {
            let _ = os::fs::remove_file(&path);
            return Err(error);
        }
        self.serve_writers();
        Ok(NextPart { part, folder, before, after })
    }

    /// The next incremental file joins the manifest.
    fn begin_next_part(&mut self) -> std::io::Result<NextPart> {
        let next = match self.ahead.take() {
            Some(next) if next.before == self.manifest => next,
            _ => self.next_part()?,
        };
        self.files.adopt_manifest()?;
        self.manifest = next.after.clone();
        Ok(next)
    }

    /// A whole base takes the place of everything before its cut.
    fn finish_rewrite(&mut self) {
        if self.new_base.is_none() || !self.appender().is_idle() {
            return;
        }
        // After an error the steps that were left came first, and the cut of this base may still be in
        // the log: without it the base would stand beside what it holds already.
        self.turn();
        if !self.appender().is_idle() {
            return;
        }
        let Some(base) = self.new_base.take() else { return };
        if !self.tools.aof.is_current(base.generation) {
            let _ = delete::remove(&base.temp);
            return self.rewrite_ended(None);
        }
        if let Some(why) = self.cut_failed.take() {
            let _ = delete::remove(&base.temp);
            return self.rewrite_failed(&why);
        }
        match self.replace(&base) {
            Ok(()) => {
                self.appender().trim();
                let size = self.files.size(&self.manifest).unwrap_or(0);
                self.node.storage.aof.set_sizes(size, size);
                crate::log::routine(
                    NOTICE,
                    Routine::AtStart,
                    "Background AOF rewrite finished successfully",
                );
                self.appender().rewritten();
                self.rewrite_ended(Some(true));
                self.node.storage.set_file_gate();
                self.node.open_gate();
                self.take_inventory();
            }
            Err(error) => {
                let _ = delete::remove(&base.temp);
                match self.tools.aof.is_current(base.generation) {
                    true => self.rewrite_failed(&sys::reason(&error)),
                    false => self.rewrite_ended(None),
                }
            }
        }
    }

    fn replace(&mut self, base: &NewBase) -> std::io::Result<()> {
        crate::log::routine(
            NOTICE,
            Routine::AtStart,
            "Background AOF rewrite terminated with success",
        );
        self.sync()?;
        self.check_files()?;
        let state = self.node.storage.aof.state();
        if !self.tools.aof.is_current(base.generation) {
            return Err(std::io::Error::other("it was canceled"));
        }
        if state != AofState::Off && !self.appender().begins_at(self.cut) {
            return Err(std::io::Error::other("no incremental file begins where the base ends"));
        }
        let mut manifest = self.manifest.clone();
        if state == AofState::WaitRewrite {
            manifest.push_incr(manifest.next_incr(&self.files.filename));
        }
        let keep = usize::from(state != AofState::Off);
        let info = manifest.replace_base(&self.files.filename, base.rdb, keep);
        let named = self.vacate(&info.name).and_then(|path| rename(&base.temp, &path, "base"));
        let base_name = named.is_ok().then_some(&info);
        // A crash must not leave the first incremental file without its base: no start could load that.
        let name_incr = |()| match manifest.incrs.last().filter(|_| state == AofState::WaitRewrite)
        {
            Some(incr) => self.files.sync_dir().and_then(|()| {
                rename(&self.files.temp(".incr"), &self.vacate(&incr.name)?, "incr")
            }),
            None => Ok(()),
        };
        if let Err(error) =
            named.and_then(name_incr).and_then(|()| self.files.put_manifest(&manifest))
        {
            // No manifest lists them, and the disk may be full.
            let incr_name = manifest.incrs.last().filter(|_| state == AofState::WaitRewrite);
            for info in base_name.into_iter().chain(incr_name) {
                let _ = delete::remove(&self.files.part(&info.name));
            }
            return Err(error);
        }
        // Whatever fails now: the next rewrite must not take the names that are in force.
        (self.manifest, self.inventory) = (manifest, Inventory::default());
        self.serve_writers();
        self.files.sync_dir()?;
        self.serve_writers();
        if state == AofState::WaitRewrite {
            self.turn_on(base.generation);
        }
        self.collect_garbage();
        self.serve_writers();
        Ok(())
    }

    /// The file holds everything from here on: replies wait for it, and what was answered before that is written, and on
    /// disk under `always`, before anybody is told that the rewrite is over.
    fn turn_on(&mut self, generation: u64) {
        {
            let _appender = self.appender();
            self.tools.aof.turn_on(&self.node, generation);
            self.node.storage.align_file_gate();
        }
        self.turn();
        // What fails is told by the next turns, and leaves the file in doubt.
        let _ = self.sync();
        self.node.base.resume_held();
    }

    /// What stays is tried again after the next rewrite.
    fn collect_garbage(&mut self) {
        if self.node.base.settings().config.aof_disable_auto_gc {
            return;
        }
        // DEBUG LOADAOF may be reading them. It is not waited for: it may wait for somebody who waits for this thread.
        let Ok(_no_reload) = self.node.storage.persistence.reload_lock().try_read() else { return };
        if let Err(error) = self.files.remove_history(&mut self.manifest) {
            crate::log::write(WARNING, &format!("Removing old append-only files: {error}"));
        }
    }

    fn rewrite_failed(&mut self, why: &str) {
        crate::log::write(WARNING, &format!("Background AOF rewrite terminated with error: {why}"));
        let holds_writes = self.policy() == AppendFsync::Always
            && self.node.storage.aof.state() == AofState::WaitRewrite;
        if holds_writes || self.tools.aof.is_lost(&self.node) {
            // No further write is acknowledged while the disk has none of the data.
            let mut appender = self.appender();
            appender.doubt();
            appender.note_error("writing", &std::io::Error::other(format!("it has no AOF: {why}")));
        }
        self.rewrite_ended(Some(false));
    }

    fn rewrite_ended(&mut self, succeeded: Option<bool>) {
        let aof = &self.node.storage.aof;
        aof.end_rewrite(self.node.base.now().unix(), succeeded);
        // Its file stays: by now another part may have the name, and whoever takes the name clears it.
        self.ahead = None;
        if self.appender().is_doubtful() {
            aof.schedule_rewrite(true);
        }
    }

    /// `appendonly no`: what was recorded is written, then nothing more.
    fn stop(&mut self) {
        self.drain();
        if let Err(error) = self.sync() {
            crate::log::write(
                WARNING,
                &format!("Fail to fsync the AOF file: {}", sys::reason(&error)),
            );
        }
        self.appender().put_away();
        let _ = delete::remove(&self.files.temp(".incr"));
        self.node.storage.align_file_gate();
    }
}

fn rename(from: &Path, to: &Path, what: &str) -> std::io::Result<()> {
    os::fs::rename(from, to)?;
    crate::log::routine(
        NOTICE,
        Routine::AtStart,
        &format!(
            "Successfully renamed the temporary AOF {what} file {} into {}",
            file_name(from),
            file_name(to)
        ),
    );
    Ok(())
}
