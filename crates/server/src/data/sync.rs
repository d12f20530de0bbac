//! The thread and the files of sync mode.

mod calls;
mod end_mark;

use crate::io::sealed;
use crate::io::votes::VotesFile;
use crate::io::worker::Shared;
use end_mark::EndMark;
pub use end_mark::note_aof_repair;
use node::{DataFile, Node, SyncDisk, SyncDriver, SyncFile, SyncStore};
use os::mpsc::{Receiver, Sender, channel};
use os::time::{Duration, Instant};
use runtime::state_file;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;

pub(super) const NAME: &str = "redoubt-sync";
/// How long a shutdown waits for the state file.
const STOP: Duration = Duration::from_secs(1);
/// How long a replica that shuts down waits for its removal from the in-sync set.
const LEAVE: Duration = Duration::from_secs(1);
/// The pause after a failed write.
const RETRY: Duration = Duration::from_millis(100);
/// How often the end of the AOF is made durable.
const MARK_PERIOD: Duration = Duration::from_secs(1);

pub(super) fn read(path: &Path) -> Result<Option<SyncFile>, String> {
    sealed::read(path, SyncFile::parse)
}

struct Files {
    state: PathBuf,
    /// Only cluster nodes vote.
    votes: Option<VotesFile>,
    end_mark: Arc<EndMark>,
}

impl Files {
    fn save(&mut self, store: SyncStore, text: &str) -> std::io::Result<()> {
        match store {
            SyncStore::State => state_file::replace_atomically(&self.state, &sealed::seal(text)),
            SyncStore::Votes => self.votes.as_mut().ok_or(ErrorKind::Unsupported)?.save(text),
        }
    }

    /// The loop of the thread that writes them.
    fn run(mut self, node: &Node, writes: &Receiver<(SyncStore, String)>) {
        while !runtime::has_ended() {
            let write = match node.ha.in_sync().awaits_fsync() {
                true => writes.recv_timeout(MARK_PERIOD).ok(),
                false => match writes.recv() {
                    Ok(write) => Some(write),
                    Err(_) => return,
                },
            };
            let Some((store, text)) = write else {
                self.end_mark.sync();
                continue;
            };
            let result = self.save(store, &text).map_err(|error| error.to_string());
            let has_failed = result.is_err();
            node.ha().sync_saved(store, result);
            if has_failed {
                os::thread::sleep(RETRY);
            }
        }
    }
}

struct Writes(Sender<(SyncStore, String)>);

impl SyncDisk for Writes {
    fn save(&mut self, store: SyncStore, text: String) {
        let _ = self.0.send((store, text));
    }
}

/// A driver that waits for the data to be loaded.
pub struct SyncThread {
    driver: SyncDriver,
    files: Files,
    wakeups: Receiver<()>,
}

impl SyncThread {
    /// Reads the files. A damaged one stops the start, because the node might otherwise serve without its group.
    pub fn open(node: &Node, suffix: &str) -> Result<SyncThread, String> {
        let state = os::folder().join(format!("{NAME}{suffix}"));
        let saved = read(&state).map_err(|why| {
            format!(
                "Cannot read {}: {why}. Delete it to rejoin the group as a new node.",
                state.display()
            )
        })?;
        let (votes, voters) =
            node.slots.cluster.is_on().then(|| VotesFile::open(suffix)).transpose()?.unzip();
        let (wake, wakeups) = channel();
        let wake = Box::new(move || _ = wake.send(()));
        let driver = SyncDriver::new(
            &node.ha(),
            saved,
            voters.unwrap_or_default(),
            super::random_seed(),
            os::sys::boot_id(),
            wake,
        );
        let end_mark =
            Arc::new(EndMark::new(state.with_file_name(format!("{}{suffix}", end_mark::NAME))));
        let mark = Arc::clone(&end_mark);
        node.ha().mark_aof_end_with(Box::new(move |owner, offset| mark.write(owner, offset)));
        Ok(SyncThread { driver, files: Files { state, votes, end_mark }, wakeups })
    }

    /// The state file's contents.
    pub fn file(&self) -> &SyncFile {
        self.driver.file()
    }

    /// Starts the threads.
    pub fn spawn(self, shared: Arc<Shared>, data: Option<DataFile>) -> Result<(), String> {
        let SyncThread { mut driver, files, wakeups } = self;
        let mark = data.as_ref().filter(|data| data.is_aof).and_then(|_| files.end_mark.read());
        driver.loaded(&shared.node.ha(), data.map(|data| DataFile { mark, ..data }));
        let ((sender, writes), node) = (channel(), Arc::clone(&shared.node));
        runtime::spawn("sync-files", move || files.run(&node, &writes))?;
        let mut disk = Writes(sender);
        runtime::spawn("sync", move || {
            while !runtime::has_ended() {
                let pause = driver.step(&shared.node.ha(), &mut disk);
                for (callee, call) in driver.take_calls(&shared.node.ha()) {
                    calls::begin(&shared, callee, call);
                }
                match pause {
                    Some(ms) => _ = wakeups.recv_timeout(Duration::from_millis(ms)),
                    None => _ = wakeups.recv(),
                }
                while wakeups.try_recv().is_ok() {}
            }
        })
    }
}

/// Waits until the master no longer waits for this replica, which is about to stop applying writes.
pub fn leave_in_sync_set(node: &Node, shutdown: u64) {
    node.ha().wake_sync();
    let begun = Instant::now();
    while node.ha().is_leaving_in_sync_set()
        && node.base.shutdown.is_wanted(shutdown)
        && begun.elapsed() < LEAVE
    {
        os::thread::sleep(Duration::from_millis(2));
    }
}

/// The data at the moment when a shutdown stopped all writes.
pub struct Stopped {
    dirty: u64,
    incarnation: u64,
    rdb: DataFile,
}

impl Stopped {
    /// `None` unless the node is in sync mode or a master that has left it, and nothing can change its data any more.
    pub fn note(node: &Node) -> Option<Stopped> {
        let is_still = !node.scripts.is_busy() && !node.storage.persistence.is_loading();
        let is_asked = node.ha.in_sync().is_on() || node.ha().has_left_sync();
        (is_asked && is_still).then(|| Stopped {
            dirty: node.base.dirty(),
            incarnation: node.ha.repl().link().incarnation(),
            rdb: DataFile {
                is_aof: false,
                history: node.log.ids().replid.to_string(),
                offset: node.log.offset(),
                ..DataFile::default()
            },
        })
    }

    /// Records where a complete file must end. The next start compares that with what it loads, so a failed save is noticed.
    pub fn record(self, node: &Node, has_aof: bool) {
        let is_written = node.storage.file_lag() == 0 && node.storage.aof.error().is_none();
        if (node.base.dirty(), node.ha.repl().link().incarnation())
            != (self.dirty, self.incarnation)
            || (has_aof && !is_written)
        {
            return;
        }
        let offset = if has_aof { node.log.offset_in_file() } else { self.rdb.offset };
        node.ha().record_stop(DataFile { is_aof: has_aof, offset, ..self.rdb });
        let begun = Instant::now();
        while !node.ha().has_recorded_stop() && begun.elapsed() < STOP {
            os::thread::sleep(Duration::from_millis(1));
        }
    }
}
