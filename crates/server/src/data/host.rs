//! What a data node asks of its server: files, snapshots, other servers, shutdown.

use super::Supervisor;
use super::aof::{self, AofControl, AofTask};
use super::cache::ReadOnce;
use super::config_file::ConfigFile;
use super::cron::Trash;
use super::load::{self, Expired, LoadHow, LoadReport};
use super::oom::OomScore;
use super::role_file::RoleFile;
use super::set_aside::SetAside;
use super::snapshot::digest::Digests;
use super::snapshot::{Aborted, Job};
use crate::io::migrate::MigrateClients;
use crate::io::worker::Shared;
use crate::log::WARNING;
use crate::system::System;
use config::{Config, LogLevel, Text};
use keyspace::DbStripe;
use node::{
    AofState, Bgsave, Broken, ControlHost, DebugHost, Delivery, Export, Host, Message, Parcel,
    PeerHost, ReplicationHost, ShutdownHow, StateHost, StorageHost, Worker,
};
use os::fs::File;
use os::mio::Waker;
use os::mpsc::{RecvTimeoutError, Sender, channel};
use os::sys;
use os::time::Duration;
use replication::{ConnId, JobId, RdbFilter, Transport};
use runtime::state_file;
use std::cell::Cell;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use structures::Entry;

/// While so many values wait for the `free` thread, who has more frees them itself: many threads can make garbage faster than one
/// frees it.
const FREE_WAITING_MAX: i64 = 16;
/// It does so only up to this [`keyspace::effort_to_free`] of all its values together, which may take a millisecond or two.
const FREE_HERE_MAX: usize = 2048;

const RELOAD_FAILED: &str = "ERR Error trying to load the RDB dump, check server logs.";

/// What the node's host and the jobs share.
pub struct Tools {
    pub(crate) file: ConfigFile,
    snapshots: Mutex<Sender<Job>>,
    trash: Mutex<Sender<Trash>>,
    link_waker: Arc<Waker>,
    pub(super) system: Arc<System>,
    /// Weak, because the node owns its host: a simulation has to free both.
    shared: OnceLock<std::sync::Weak<Shared>>,
    /// Snapshots that nobody wants any more.
    pub aborted: Aborted,
    /// The temporary file of the last full sync; it may still be there.
    pub(super) received: Mutex<Option<PathBuf>>,
    /// Ways to the thread of the append-only file.
    pub aof: AofControl,
    /// Who is ended first when memory runs out.
    pub oom_score: OomScore,
    role_file: OnceLock<RoleFile>,
    /// The file of `group-settings`.
    pub(super) settings_file: OnceLock<PathBuf>,
    pub(super) set_aside: SetAside,
    pub(super) rdb: super::rdb_file::RdbFile,
    /// Another server had the AOF of this directory at the start.
    pub(super) shares_dir: AtomicBool,
    pub(super) digests: Digests,
    /// Present under `redoubt node`.
    pub(super) supervisor: Option<Supervisor>,
}

impl Tools {
    /// Tools that are not attached yet.
    pub fn new(
        file: ConfigFile,
        snapshots: Sender<Job>,
        trash: Sender<Trash>,
        link_waker: Arc<Waker>,
        system: Arc<System>,
        set_aside: SetAside,
        supervisor: Option<Supervisor>,
    ) -> Tools {
        Tools {
            file,
            snapshots: Mutex::new(snapshots),
            trash: Mutex::new(trash),
            link_waker,
            system,
            shared: OnceLock::new(),
            aborted: Aborted::default(),
            received: Mutex::new(None),
            aof: AofControl::default(),
            oom_score: OomScore::default(),
            role_file: OnceLock::new(),
            settings_file: OnceLock::new(),
            set_aside,
            rdb: Default::default(),
            shares_dir: AtomicBool::new(false),
            digests: Digests::default(),
            supervisor,
        }
    }

    /// The workers exist.
    pub fn attach(&self, shared: &Arc<Shared>) {
        let _ = self.shared.set(Arc::downgrade(shared));
        self.system.note_startup_memory();
    }

    pub(super) fn shared(&self) -> Arc<Shared> {
        self.shared
            .get()
            .and_then(std::sync::Weak::upgrade)
            .expect("attached before the first request")
    }

    /// Reads the role file and gives the node its first role. Returns the master that it follows.
    pub(super) fn start_role(&self, config: &Config) -> Option<config::HostPort> {
        let (file, boot) = RoleFile::open(config, &self.file);
        let _ = self.role_file.set(file);
        let master = self.shared().node.ha().start_role(boot)?;
        Some(config::HostPort { host: master.host, port: master.port })
    }

    pub(super) fn role_file(&self) -> &RoleFile {
        self.role_file.get().expect("opened before the first request")
    }

    /// Gives the snapshot thread a job.
    pub fn snapshot(&self, job: Job) {
        // The thread lives as long as the process.
        let _ = self.snapshots.lock().unwrap_or_else(PoisonError::into_inner).send(job);
    }

    /// Saves while the calling worker waits. That gives up where the save waits for the worker in turn: to hear SCRIPT KILL, or
    /// to send an earlier snapshot to its reader.
    pub(super) fn save_and_wait(&self) -> Result<(), String> {
        let node = &self.shared().node;
        let (answer, done) = channel();
        let reader_waits = node.storage.persistence.reader_waits();
        self.snapshot(Job::Wait(answer));
        while !node.scripts.is_busy() {
            match done.recv_timeout(Duration::from_millis(100)) {
                Err(RecvTimeoutError::Timeout) => {}
                saved => return saved.unwrap_or_else(|_| Err(NO_SNAPSHOTS.into())),
            }
            if node.storage.persistence.reader_waits() != reader_waits {
                return Err(SAVING.into());
            }
        }
        Err(node.scripts.busy_error().text().into())
    }

    /// For the end of the process: gives up all snapshots, so that no slow replica holds it up, and saves the data
    /// set if `save` says so. `None` if that takes longer than `limit`. Nothing is done for a shutdown that was aborted: it would
    /// give up the save of the next one.
    pub(super) fn last_save(
        &self,
        shutdown: u64,
        save: bool,
        limit: Option<Duration>,
    ) -> Option<Result<(), String>> {
        let (answer, done) = channel();
        {
            let shared = self.shared();
            let Some(_no_abort) = shared.node.base.shutdown.unless_aborted(shutdown) else {
                return Some(Ok(()));
            };
            let snapshots = self.snapshots.lock().unwrap_or_else(PoisonError::into_inner);
            self.shared().node.storage.persistence.cancel_snapshots(true);
            let _ = snapshots.send(Job::Last(save, answer));
        }
        let gone = || Some(Err(NO_SNAPSHOTS.into()));
        match limit {
            None => done.recv().ok().or_else(gone),
            Some(limit) => match done.recv_timeout(limit) {
                Ok(saved) => Some(saved),
                Err(RecvTimeoutError::Timeout) => None,
                Err(RecvTimeoutError::Disconnected) => gone(),
            },
        }
    }

    /// Begins a background save, also for who has scheduled one. False if one runs.
    pub fn start_bgsave(&self) -> bool {
        let node = &self.shared().node;
        if !node.storage.persistence.begin_bgsave(node.base.now().unix()) {
            return false;
        }
        self.snapshot(Job::Background);
        true
    }
}

const NO_SNAPSHOTS: &str = "the snapshot thread has exited";
const SAVING: &str = "ERR Background save already in progress";

/// The data node's host.
pub struct ProcessHost(pub Arc<Tools>);

impl ControlHost for ProcessHost {
    fn shutdown(&self, how: ShutdownHow) {
        super::shutdown::begin(&self.0, how);
    }

    fn config_changed(&self, old: &Config, new: &Config, name: &str) -> Result<(), String> {
        let shared = self.0.shared();
        if ["proc-title-template", "port", "bind", "tls-port"].contains(&name) {
            super::title::show(new, false, self.0.file.path.as_deref());
        }
        match name {
            "oom-score-adj" | "oom-score-adj-values" => {
                self.0.oom_score.follow(new, shared.node.ha.is_replica()).map_err(|error| {
                    format!("Failed to set current oom_score_adj: {}", sys::reason(&error))
                })?;
            }
            "loglevel" => crate::log::set_level(level_number(new.loglevel)),
            "dir" => {
                // As with chdir, it must be a directory that this user may enter.
                let dir = new.dir.as_path();
                os::fs::metadata(dir.join(".")).map_err(|error| sys::reason(&error))?;
                shared.instance.set_dir(dir.into());
            }
            "maxclients" => {
                let wanted = u64::from(new.maxclients) + super::SPARE_FILES;
                if sys::raise_open_files(wanted) < wanted {
                    return Err(format!(
                        "The operating system is not able to handle the specified number of clients, try with {}",
                        sys::raise_open_files(0).saturating_sub(super::SPARE_FILES)
                    ));
                }
            }
            "appendonly" if new.appendonly != old.appendonly => {
                self.0.set_appendonly(new.appendonly)?
            }
            _ => shared.reconfigure(old, new, name)?,
        }
        Ok(())
    }
}

impl StorageHost for ProcessHost {
    fn save(&self) -> Result<(), String> {
        // Why a file could not be written is for the log alone, as in Redis.
        self.0.save_and_wait().map_err(|why| if why == SAVING { why } else { "ERR".into() })
    }

    fn save_without_keys(&self) {
        super::snapshot::save_without_keys(&self.0.shared().node, &self.0);
    }

    fn bgsave(&self, schedule: bool) -> Result<Bgsave, String> {
        let node = &self.0.shared().node;
        if node.storage.persistence.is_saving() {
            return Err(SAVING.into());
        }
        if self.0.aof.has_wanted_rewrite(node) {
            if !schedule {
                return Err("ERR Another child process is active (AOF?): can't BGSAVE right now. Use BGSAVE SCHEDULE in order to schedule a BGSAVE whenever possible.".into());
            }
            node.storage.persistence.schedule_bgsave();
            return Ok(Bgsave::Scheduled);
        }
        if self.0.start_bgsave() { Ok(Bgsave::Started) } else { Err(SAVING.into()) }
    }

    fn bgrewriteaof(&self, in_exec: bool) -> Result<&'static str, String> {
        self.0.bgrewriteaof(in_exec)
    }

    fn begin_digest(&self, round: u64) {
        self.0.digests.follow(&self.0.shared().node, round, |job| self.0.snapshot(job));
    }

    fn wake_file(&self) {
        self.0.aof.wake();
    }

    fn write_file(&self) {
        self.0.aof.write_for_replies(&self.0.shared().node);
    }

    fn free(&self, mut entries: Vec<Entry>, tables: Vec<DbStripe>) {
        let node = &self.0.shared().node;
        if node.base.stats.pending_frees() >= FREE_WAITING_MAX
            && entries.iter().map(keyspace::effort_to_free).sum::<usize>() <= FREE_HERE_MAX
        {
            entries.clear();
        }
        if entries.is_empty() && tables.is_empty() {
            return;
        }
        let count =
            entries.len() as i64 + tables.iter().map(|table| table.len() as i64).sum::<i64>();
        node.base.stats.count_queued_frees(count);
        // The thread lives as long as the process; without it the values are freed here.
        let _ = self.0.trash.lock().unwrap_or_else(PoisonError::into_inner).send((entries, tables));
    }
}

impl StateHost for ProcessHost {
    fn read_config_file(&self) -> Result<Vec<u8>, String> {
        let path = self.0.file.path.as_ref().ok_or(config::NO_CONFIG_FILE)?;
        match os::fs::read(path) {
            Ok(bytes) => Ok(bytes),
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(Vec::new()),
            Err(error) => Err(format!("ERR Rewriting config file: {error}")),
        }
    }

    fn write_config_file(&self, text: &[u8]) -> Result<(), String> {
        let path = self.0.file.path.as_ref().ok_or(config::NO_CONFIG_FILE)?;
        let config = &self.0.shared().node.base.settings().config;
        let has_password = |line: &str| line.starts_with("user ") && line.contains(" #");
        let secret = !config.requirepass.as_bytes().is_empty()
            || !config.masterauth.as_bytes().is_empty()
            || String::from_utf8_lossy(text).lines().any(has_password);
        let text = self.0.file.fit_to_keep(&self.read_config_file()?, text)?;
        state_file::replace(path, &text, secret).map_err(|error| error.to_string())
    }

    fn absolute(&self, dir: &Text) -> Result<Text, String> {
        let path = os::fs::canonicalize(dir.as_path()).map_err(|error| sys::reason(&error))?;
        Ok(Text::from(path.into_os_string().into_encoded_bytes()))
    }

    fn role_changed(&self, is_replica: bool) {
        crate::log::set_role(if is_replica { b'S' } else { b'M' });
        self.0.aof.task(AofTask::Tell);
    }

    fn save_role(&self) {
        self.0.role_file().save(&self.0.shared().node);
    }

    fn save_group_settings(&self, text: &[u8]) -> Result<(), String> {
        let path = self.0.settings_file.get().expect("opened before the first request");
        state_file::replace_secret_atomically(path, text).map_err(|error| sys::reason(&error))
    }
}

impl PeerHost for ProcessHost {
    fn send_keys(&self, parcel: Parcel, worker: usize, ticket: u64) {
        let shared = &self.0.shared();
        let node = Arc::clone(&shared.node);
        let back = move |delivery| {
            node.base.tell_worker(worker, Message::KeysSent { ticket, delivery });
        };
        MigrateClients::send(shared, parcel, Box::new(back));
    }

    fn send_keys_and_wait(&self, parcel: Parcel) -> Delivery {
        let (answer, answered) = channel();
        // Nobody else holds the other end.
        let back = move |delivery| drop(answer.send(delivery));
        MigrateClients::send(&self.0.shared(), parcel, Box::new(back));
        answered.recv().unwrap_or(Delivery { answers: Vec::new(), broken: Some(Broken::Read) })
    }

    fn export_slots(&self, export: Arc<Export>) {
        self.0.shared().node.storage.persistence.begin_transfer();
        self.0.snapshot(Job::Slots(export));
    }

    fn announce_address(&self) {
        super::moved::announce(self.0.shared());
    }

    fn forward_change(&self, change: node::group_settings::Forward) {
        super::group_settings::forward(&self.0.shared(), change);
    }
}

impl DebugHost for ProcessHost {
    fn reload(&self, save: bool, flush: bool) -> Result<(), String> {
        let node = &self.0.shared().node;
        // Not the name that CONFIG SET gives while it saves.
        let path = node.base.settings().config.dbfilename.as_path().to_owned();
        if save {
            self.save()?;
        }
        let _apart =
            node.storage.persistence.reload_lock().write().unwrap_or_else(PoisonError::into_inner);
        node.storage.begin_loading();
        // The old data go when the file has told what it is: what is no RDB costs nothing.
        let begun = Cell::new(false);
        let begin = |_: &LoadReport| {
            begun.set(true);
            if flush {
                load::flush_all(node);
            }
        };
        let how = LoadHow {
            expired: Expired::on_reload(node),
            replace: !flush,
            done_before: 0,
            header: Some(&begin),
            beside: None,
        };
        let result = File::open(&path)
            .map_err(|error| error.to_string())
            .and_then(|file| load::load(node, ReadOnce::buffered(file), how));
        if let Err(why) = &result {
            crate::log::write(WARNING, &format!("DEBUG RELOAD: {why}"));
            if begun.get() {
                // As at a start. Source: redis 7.0 `rdb.c:rdbReportError`.
                crate::log::write(WARNING, "Terminating server after rdb file reading failure.");
                runtime::end_and_park(1);
            }
        }
        node.storage.persistence.end_loading();
        result.map(drop).map_err(|_| RELOAD_FAILED.into())
    }

    fn load_aof(&self) -> Result<(), String> {
        let node = &self.0.shared().node;
        if node.storage.aof.state() == AofState::On {
            self.0.aof.sync_and_wait().map_err(|why| format!("ERR {why}"))?;
        }
        let _apart =
            node.storage.persistence.reload_lock().write().unwrap_or_else(PoisonError::into_inner);
        node.storage.begin_loading();
        load::flush_all(node);
        // The counters of the link's worker are borrowed; it has nothing to do while this runs.
        let mut worker = Worker::new(node, node.base.workers(), node.base.host.mono_us());
        worker.now = node.base.now();
        let files = aof::Files::new(&node.base.settings().config);
        let result = files
            .read_manifest()
            .and_then(|manifest| aof::load::load(node, &mut worker, &files, &manifest));
        if let Err(why) = result {
            // A node that has half of its data must not go on.
            crate::log::write(WARNING, &why);
            runtime::end_and_park(1);
        }
        node.storage.mark_clean();
        node.storage.persistence.end_loading();
        crate::log::write(WARNING, "Append Only File loaded by DEBUG LOADAOF");
        Ok(())
    }

    fn sleep_all(&self, usec: u64) {
        let until = self.0.system.now().mono_us + usec;
        self.0.shared().sleep_until_us.store(until, Ordering::Release);
        os::thread::sleep(os::time::Duration::from_micros(usec));
    }

    fn set_active_workers(&self, workers: usize) {
        self.0.shared().handover.set_active(workers);
    }

    fn crash(&self, how: &str) {
        crate::log::write(WARNING, &format!("DEBUG {how}: exiting on request"));
        match how {
            "segfault" => sys::segfault(),
            "panic" => {
                panic!("DEBUG PANIC called at Unix time {}", self.0.system.now().unix().secs())
            }
            "assert" => assert!(how.is_empty(), "DEBUG ASSERT called"),
            "restart" | "crash-and-recover" => runtime::end_and_park(0),
            _ => os::process::abort(),
        }
    }
}

/// The number of a log level.
pub fn level_number(level: LogLevel) -> u8 {
    match level {
        LogLevel::Debug => 0,
        LogLevel::Verbose => 1,
        LogLevel::Notice => 2,
        LogLevel::Warning => 3,
        LogLevel::Nothing => 4,
    }
}

/// What replication asks of the process.
pub struct ReplicationDriver(pub Arc<Tools>);

impl ReplicationHost for ReplicationDriver {
    fn start_snapshot(
        &self,
        job: JobId,
        transport: Transport,
        filter: RdbFilter,
        conns: Vec<ConnId>,
    ) {
        self.0.shared().node.storage.persistence.begin_transfer();
        self.0.snapshot(Job::Replicas { job, transport, filter, conns });
    }

    fn abort_snapshot(&self, job: JobId) {
        self.0.aborted.add(job);
        self.0.shared().queues.drop_job(job);
    }

    fn timers_changed(&self) {
        // Fails only if the counter is full: then the driver is being woken already.
        let _ = self.0.link_waker.wake();
    }
}
