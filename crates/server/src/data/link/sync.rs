//! The RDB of a full synchronization, on its way into the keyspace.
//!
//! `repl-diskless-load` says how. `disabled`: into a file, which is loaded when it is whole and valid.
//! `on-empty-db`: while this node has no keys, straight into the keyspace, as it comes in. `swapdb`:
//! straight into tables beside the keyspace's, which take their place when everything is there; if
//! the link breaks before that, nothing has happened. The old data are served meanwhile if they are
//! an earlier state of the master's (the replication id is the same), else clients get `-LOADING`.
//! A node without data whose disk could not store the file loads as under `on-empty-db`.
//!
//! Loading has a thread of its own; one begins when the one before it has cleared up.
//!
//! Source: redis 7.0 `replication.c:readSyncBulkPayload`, `useDisklessLoad`.

use super::pipe::{Feed, Pipe, pipe};
use super::validate::{Validation, may_have_data, set_aside, why_set_aside};
use super::{Helped, LinkDriver};
use crate::data::cache::ReadOnce;
use crate::data::delete;
use crate::data::host::Tools;
use crate::data::load::{self, LoadHow, LoadReport};
use crate::data::set_aside::Cause;
use crate::log::{NOTICE, WARNING};
use config::ReplDisklessLoad;
use keyspace::DbStripe;
use node::{AofState, Node, RestorePolicy};
use os::fs::File;
use os::mpsc::{Sender, channel};
use replication::{Guard, LinkId, ReplicaInput};
use std::io::Write;
use std::path::PathBuf;
use std::sync::atomic::Ordering;
use std::sync::{Arc, PoisonError};

/// For so long requests wait for the end of a load; then they are refused with LOADING. A redis-server loads a
/// small data set in one go, so that its clients never hear of it.
const LOAD_PATIENCE_MS: u64 = 200;

/// What was loaded.
pub struct LoadedData {
    report: LoadReport,
    /// Its tables, if they are not the keyspace's yet.
    beside: Option<Vec<DbStripe>>,
    /// It came as a file, which could not be kept.
    lacks_file: bool,
}

/// What the link asked for when all had come.
#[derive(Clone, Copy)]
pub enum Asked {
    /// Whether it has a key.
    Inspect,
    /// To make it this node's data.
    Load,
}

/// The RDB that comes in.
pub enum Incoming {
    /// Into a file.
    File { link: LinkId, file: File, path: PathBuf, validation: Validation, cause: Option<Cause> },
    /// Into memory.
    Memory { link: LinkId, feed: Option<Feed>, loaded: Option<LoadedData>, asked: Option<Asked> },
}

impl Incoming {
    fn link(&self) -> LinkId {
        match self {
            Incoming::File { link, .. } | Incoming::Memory { link, .. } => *link,
        }
    }

    /// More would not fit.
    pub fn is_full(&self) -> bool {
        match self {
            // A loader that has finished reads no more.
            Incoming::Memory { feed: Some(feed), loaded: None, .. }
            | Incoming::File { validation: Validation::Reading(feed), .. } => feed.is_full(),
            _ => false,
        }
    }
}

/// Loads run one after the other, on a thread that is there from the start: later there may be none to be had.
pub struct Loads {
    queue: Sender<Box<dyn FnOnce() + Send>>,
    /// How many have not ended.
    running: usize,
    /// The append-only file was stopped for a load.
    stopped_aof: bool,
}

impl Loads {
    /// Starts the thread.
    pub fn start() -> Result<Loads, String> {
        let (queue, loads) = channel::<Box<dyn FnOnce() + Send>>();
        runtime::spawn("sync-load", move || {
            while let Ok(load) = loads.recv() {
                load();
            }
        })?;
        Ok(Loads { queue, running: 0, stopped_aof: false })
    }
}

fn say(text: &str) {
    crate::log::write(NOTICE, &format!("MASTER <-> REPLICA sync: {text}"));
}

impl LinkDriver {
    pub(super) fn begin_rdb(
        &mut self,
        node: &Node,
        link: LinkId,
        length: Option<u64>,
        same_history: bool,
    ) {
        let kept = node.ha.repl().link().keeps_data();
        let cause = why_set_aside(node, &self.tools, same_history);
        // Diverged data is set aside only if the disk allows that, so a diskless load stays one.
        let needs_file = cause.is_some_and(|cause| !matches!(cause, Cause::Diverged(..)));
        let has_disk_failed = node.ha.repl().link().has_disk_failed();
        let beside = match node.base.settings().config.repl_diskless_load {
            // It may have to wait for long, and the node has to answer meanwhile.
            _ if kept || needs_file => None,
            ReplDisklessLoad::Swapdb if node.memory.has_memory_for_second_copy() => Some(true),
            ReplDisklessLoad::OnEmptyDb if node.keyspace.key_count() == 0 => Some(false),
            _ if has_disk_failed && !may_have_data(node) => Some(false),
            _ => None,
        };
        let to = if beside.is_some() { "to parser" } else { "to disk" };
        match length {
            Some(length) => say(&format!("receiving {length} bytes from master {to}")),
            None => say(&format!("receiving streamed RDB from master with EOF {to}")),
        }
        match beside {
            None => self.begin_file(node, link, cause),
            Some(beside) => {
                self.note_load_begins(node, length.unwrap_or(0), beside && same_history);
                if !beside {
                    if !self.give_up_own_data(node, link) {
                        return self.note_load_ended(node);
                    }
                    say("Flushing old data");
                }
                say("Loading DB in memory");
                let (feed, pipe) = pipe(Arc::clone(&self.waker));
                let tools = Arc::clone(&self.tools);
                let keep = move || cause.map_or(Ok(()), |cause| set_aside(&tools, cause));
                self.queue_load(link, move |node| match beside {
                    true => load_beside(node, pipe).and_then(|data| keep().map(|()| data)),
                    false => {
                        keep()?;
                        replace_data(node, |node| load::load(node, pipe, LoadHow::FROM_MASTER))
                    }
                });
                let feed = Some(feed);
                self.incoming = Some(Incoming::Memory { link, feed, loaded: None, asked: None });
            }
        }
    }

    fn begin_file(&mut self, node: &Node, link: LinkId, cause: Option<Cause>) {
        let path = PathBuf::from(format!(
            "temp-{}.{}.rdb",
            node.base.now().unix().secs(),
            os::process::id()
        ));
        *self.tools.received.lock().unwrap_or_else(PoisonError::into_inner) = Some(path.clone());
        match crate::data::cache::stream_of(node).create(&path) {
            Ok(file) => {
                let validation = self.begin_validation(link);
                self.incoming = Some(Incoming::File { link, file, path, validation, cause });
            }
            Err(error) => {
                crate::log::write(
                    WARNING,
                    &format!(
                        "Opening the temp file needed for MASTER <-> REPLICA synchronization: {error}"
                    ),
                );
                self.note_disk_failed(node, link);
            }
        }
    }

    pub(super) fn rdb_bytes(&mut self, node: &Node, link: LinkId, bytes: Vec<u8>) {
        match self.incoming.as_mut().filter(|incoming| incoming.link() == link) {
            Some(Incoming::Memory { feed: Some(feed), .. }) => feed.push(bytes),
            Some(Incoming::File { file, validation, .. }) => {
                if let Err(error) = file.write_all(&bytes) {
                    crate::log::write(
                        WARNING,
                        &format!(
                            "Write error or short write writing to the DB dump file needed for MASTER <-> REPLICA synchronization: {error}"
                        ),
                    );
                    self.drop_incoming(node, link);
                    self.note_disk_failed(node, link);
                } else if let Validation::Reading(feed) = validation {
                    feed.push(bytes);
                }
            }
            _ => {}
        }
    }

    fn note_disk_failed(&self, node: &Node, link: LinkId) {
        node.ha
            .repl()
            .link()
            .handle_input(self.worker.now.mono(), ReplicaInput::DiskFailed { link });
    }

    /// Nothing more comes on this link, and what came is not wanted.
    pub(super) fn drop_incoming(&mut self, node: &Node, link: LinkId) {
        match self.incoming.take_if(|incoming| incoming.link() == link) {
            Some(Incoming::File { path, file, .. }) => {
                drop(file);
                let _ = delete::remove(&path);
            }
            Some(Incoming::Memory { loaded, .. }) => {
                if let Some(tables) = loaded.and_then(|loaded| loaded.beside) {
                    discard(node, tables);
                }
                self.note_load_ended(node);
            }
            None => {}
        }
    }

    /// Looks whether what was received has a key.
    pub(super) fn inspect_rdb(&mut self, node: &Node) {
        match &mut self.incoming {
            Some(Incoming::File { path, .. }) => {
                // A file that cannot be read fails when it is loaded, and is said to then.
                let incoming_empty = load::has_no_key(path).unwrap_or(false);
                self.tell_inspected(node, incoming_empty);
            }
            _ => self.end_feed(node, Asked::Inspect),
        }
    }

    fn tell_inspected(&mut self, node: &Node, incoming_empty: bool) {
        let Some(link) = self.incoming.as_ref().map(Incoming::link) else { return };
        let own_keys = node.keyspace.key_count() as u64;
        let now = self.worker.now.mono();
        let guard = match node.ha.role().ask(|role| role.guards_data(now)) {
            Some(true) => Guard::On,
            Some(false) => Guard::Off,
            None => Guard::Unknown,
        };
        let input = ReplicaInput::Inspected { link, incoming_empty, own_keys, guard };
        node.ha.repl().link().handle_input(now, input);
    }

    /// Everything is here, and is to become this node's data.
    pub(super) fn load_rdb(&mut self, node: &Node) {
        if !self.finish_validation(node) {
            return;
        }
        match self.incoming.take() {
            Some(Incoming::File { link, file, path, .. }) => {
                let total = file.metadata().map_or(0, |meta| meta.len());
                drop(file);
                self.note_load_begins(node, total, false);
                if !self.give_up_own_data(node, link) {
                    let _ = delete::remove(&path);
                    return self.note_load_ended(node);
                }
                say("Flushing old data");
                say("Loading DB in memory");
                let tools = Arc::clone(&self.tools);
                self.queue_load(link, move |node| load_file(node, &tools, path));
                let asked = Some(Asked::Load);
                self.incoming = Some(Incoming::Memory { link, feed: None, loaded: None, asked });
            }
            incoming => {
                self.incoming = incoming;
                self.end_feed(node, Asked::Load);
            }
        }
    }

    fn end_feed(&mut self, node: &Node, what: Asked) {
        let Some(Incoming::Memory { feed, asked, .. }) = &mut self.incoming else { return };
        *asked = Some(what);
        if let Some(feed) = feed.take() {
            feed.end();
            // No file has what comes now: a save point is to see a change.
            self.worker.stats.dirty.fetch_add(1, Ordering::Relaxed);
        }
        self.go_on_with_loaded(node);
    }

    /// Does what the link asked for, once all is loaded.
    fn go_on_with_loaded(&mut self, node: &Node) {
        let Some(Incoming::Memory { link, loaded, asked, .. }) = &mut self.incoming else { return };
        let (link, Some(data), Some(what)) = (*link, &loaded, *asked) else { return };
        if let Asked::Inspect = what {
            let incoming_empty = data.report.keys + data.report.empty == 0;
            *asked = None;
            return self.tell_inspected(node, incoming_empty);
        }
        let Some(LoadedData { report, beside, .. }) = loaded.take() else { return };
        let result = match beside {
            None => Ok(()),
            Some(tables) => self.swap_data(node, link, &report, tables),
        };
        self.finish_load(node, link, result.map(|()| report));
    }

    /// The loaded tables take the place of the old ones.
    fn swap_data(
        &mut self,
        node: &Node,
        link: LinkId,
        report: &LoadReport,
        tables: Vec<DbStripe>,
    ) -> Result<(), String> {
        // No function runs under all stripes.
        let mut held = node.keyspace.hold(node.keyspace.all());
        let is_wanted = node.ha.repl().link().link() == link;
        let restored = match is_wanted {
            true => node.restore_functions(&report.functions, RestorePolicy::Flush, false).map_err(
                |why| {
                    format!(
                        "Failed creating the functions library: {}",
                        String::from_utf8_lossy(&why)
                    )
                },
            ),
            false => Err("this node has another role now".into()),
        };
        if restored.is_err() {
            drop(held);
            discard(node, tables);
            return restored;
        }
        // It cannot refuse: the link was checked under all stripes.
        self.give_up_own_data(node, link);
        say("Swapping active DB with loaded DB");
        let old = held.put_tables(tables);
        node.data_set_emptied();
        drop(held);
        node.blocking.end_all_waits();
        node.storage.free(Vec::new(), old);
        say("Discarding old DB in background");
        Ok(())
    }

    /// From here on the node's own data are no master's any more. False if they are kept: REPLICAOF has ended the link.
    fn give_up_own_data(&mut self, node: &Node, link: LinkId) -> bool {
        if !node.ha.repl().link().begin_load(self.worker.now.mono(), link) {
            return false;
        }
        node.storage.persistence.note_replaced();
        self.suspend_aof(node);
        true
    }

    /// Stops the AOF until a sync or a promotion, which rewrites it. See [`LinkDriver::begin_aof_again`].
    pub(super) fn suspend_aof(&mut self, node: &Node) {
        if node.storage.aof.state() != AofState::Off {
            self.tools.stop_aof();
            self.loads.stopped_aof = true;
        }
    }

    fn note_load_begins(&mut self, node: &Node, total: u64, serving: bool) {
        node.storage.begin_sync_load(self.worker.now, total, serving, LOAD_PATIENCE_MS);
    }

    /// Unless another one runs, or waits to be taken over.
    fn note_load_ended(&mut self, node: &Node) {
        let takes_over = matches!(self.incoming, Some(Incoming::Memory { .. }));
        if self.loads.running == 0 && !takes_over {
            node.storage.persistence.end_loading();
            node.base.tell_workers(|| node::Message::Resume);
        }
    }

    fn queue_load(
        &mut self,
        link: LinkId,
        load: impl FnOnce(&Node) -> Result<LoadedData, String> + Send + 'static,
    ) {
        self.loads.running += 1;
        self.run_on_loader(move |node| Helped::Loaded(link, load(node)));
    }

    pub(super) fn run_on_loader(&self, job: impl FnOnce(&Node) -> Helped + Send + 'static) {
        let (shared, helper, waker) =
            (Arc::clone(&self.shared), self.helper.clone(), Arc::clone(&self.waker));
        // Both threads live as long as the process.
        let _ = self.loads.queue.send(Box::new(move || {
            let _ = helper.send(job(&shared.node));
            let _ = waker.wake();
        }));
    }

    /// A load has ended, or failed.
    pub(super) fn take_loaded(
        &mut self,
        node: &Node,
        link: LinkId,
        result: Result<LoadedData, String>,
    ) {
        self.loads.running -= 1;
        if result.as_ref().is_ok_and(|data| data.lacks_file) {
            // A save point is to see a change.
            self.worker.stats.dirty.fetch_add(1, Ordering::Relaxed);
        }
        match (&mut self.incoming, result) {
            (Some(Incoming::Memory { link: at, loaded, .. }), Ok(data)) if *at == link => {
                *loaded = Some(data);
                self.go_on_with_loaded(node);
            }
            (Some(Incoming::Memory { link: at, .. }), Err(why)) if *at == link => {
                self.finish_load(node, link, Err(why));
            }
            // The link has ended meanwhile.
            (_, result) => {
                let has_data = result.as_ref().is_ok_and(|data| data.beside.is_none());
                if let Some(tables) = result.ok().and_then(|data| data.beside) {
                    discard(node, tables);
                }
                self.note_load_ended(node);
                self.begin_aof_again(node, has_data);
            }
        }
    }

    fn finish_load(&mut self, node: &Node, link: LinkId, result: Result<LoadReport, String>) {
        self.incoming = None;
        let stream_db = match result.and_then(|report| Ok((report.selected_db(node)?, report))) {
            Ok((db, report)) => {
                node.routed.replay.install(node, report.sessions.as_deref());
                node.apply_scripts(report.scripts.as_deref().unwrap_or_default());
                self.loaded_settings = report.settings;
                db
            }
            Err(reason) => {
                self.reject_rdb(node, link, &reason);
                return self.note_load_ended(node);
            }
        };
        self.selected_db = stream_db as usize;
        self.note_load_ended(node);
        self.go_on_beside(node, link);
        let input = ReplicaInput::LoadFinished { link, stream_db };
        node.ha.repl().link().handle_input(self.worker.now.mono(), input);
        self.begin_aof_again(node, true);
    }

    pub(super) fn reject_rdb(&mut self, node: &Node, link: LinkId, reason: &str) {
        let text = format!("Failed trying to load the MASTER synchronization DB: {reason}");
        crate::log::write(WARNING, &text);
        let input = ReplicaInput::RdbRejected { link, reason };
        node.ha.repl().link().handle_input(self.worker.now.mono(), input);
        self.fault_file.update(node);
    }

    /// The append-only file that was stopped for a load goes on once the node has data, or is a master. After a load that
    /// failed it is all that is left of the old data. Source: redis 7.0 `replication.c:restartAOFAfterSYNC`.
    pub(super) fn begin_aof_again(&mut self, node: &Node, has_data: bool) {
        let is_promoted =
            self.loads.stopped_aof && self.loads.running == 0 && !node.ha.is_replica();
        if self.incoming.is_some() || !(has_data || is_promoted) {
            return;
        }
        self.loads.stopped_aof = false;
        self.tools.restart_aof();
    }
}

fn discard(node: &Node, tables: Vec<DbStripe>) {
    say("Discarding temporary DB in background");
    node.storage.free(Vec::new(), tables);
}

/// Loads into tables of their own.
fn load_beside(node: &Node, pipe: Pipe) -> Result<LoadedData, String> {
    let keyspace = node.keyspace.empty_twin();
    let how = LoadHow { beside: Some(&keyspace), ..LoadHow::FROM_MASTER };
    let result =
        load::load(node, pipe, how).and_then(|report| report.selected_db(node).map(|_| report));
    let tables = keyspace.into_tables();
    match result {
        Ok(report) => Ok(LoadedData { report, beside: Some(tables), lacks_file: false }),
        Err(why) => {
            discard(node, tables);
            Err(why)
        }
    }
}

/// Empties the keyspace and loads into it.
fn replace_data(
    node: &Node,
    load: impl FnOnce(&Node) -> Result<LoadReport, String>,
) -> Result<LoadedData, String> {
    let lazily =
        node.base.settings().config.replica_lazy_flush && node.memory.has_memory_for_second_copy();
    let old = load::take_all(node);
    node.blocking.end_all_waits();
    match lazily {
        true => node.storage.free(Vec::new(), old),
        // First, so that old and new data are never in memory together. Clients are answered meanwhile.
        false => crate::data::cron::free_tables(old),
    }
    let report = load(node);
    if report.is_err() {
        load::flush_all(node);
    }
    report.map(|report| LoadedData { report, beside: None, lacks_file: false })
}

/// Replaces the data set by the file's. The file takes the place of the node's own only when it has loaded: one that
/// does not would stop the next start.
fn load_file(node: &Node, tools: &Tools, temp: PathBuf) -> Result<LoadedData, String> {
    let mut loaded = replace_data(node, |node| {
        let file = File::open(&temp).map_err(|error| error.to_string())?;
        load::load(node, ReadOnce::buffered(file), LoadHow::FROM_MASTER)
    });
    let config = node.base.shared_settings().config.clone();
    if tools.supervisor.is_some() && config.appendonly && config.save.is_empty() {
        // The new base needs the space. The machine counts as sound only once it has that.
        let _ = delete::remove(&temp);
        return loaded.map(|data| LoadedData { lacks_file: true, ..data });
    }
    let path = config.dbfilename.as_path();
    let keep = || {
        while node.storage.persistence.is_renaming() {
            os::thread::sleep(os::time::Duration::from_millis(1));
        }
        if config.rdb_del_sync_files && config.save.is_empty() && !config.appendonly {
            tools.rdb.replace(&temp, path)?;
            return delete::remove(path);
        }
        let file = File::open(&temp)?;
        file.sync_all()?;
        // What was not on disk yet when it was read.
        os::sys::uncache(&file, file.metadata()?.len());
        tools.name_rdb(&temp, || tools.rdb.replace(&temp, path))
    };
    if let Ok(data) = &mut loaded
        && let Err(error) = keep()
    {
        data.lacks_file = true;
        let text = format!(
            "The master's data is loaded, but its RDB can't be saved as {}: {error}",
            path.display()
        );
        crate::log::write(WARNING, &text);
    }
    if loaded.as_ref().is_ok_and(|data| !data.lacks_file) {
        // The file that may have had flushed keys is gone.
        let state = &node.storage.persistence;
        state.settle_flushes(state.save_start());
    }
    let _ = delete::remove(&temp);
    loaded
}
