//! The thread and the files of `replication-mode sync`.

use crate::io::votes::VotesFile;
use node::{DataFile, Node, SyncDisk, SyncDriver, SyncFile};
use os::mpsc::{Receiver, channel};
use os::time::{Duration, Instant};
use runtime::state_file;
use std::io::ErrorKind;
use std::path::PathBuf;
use std::sync::Arc;

/// How long a shutdown waits for the state file.
const STOP: Duration = Duration::from_secs(1);

struct Files {
    state: PathBuf,
    /// Only cluster nodes vote.
    votes: Option<VotesFile>,
}

impl SyncDisk for Files {
    fn save_state(&mut self, text: &str) -> Result<(), String> {
        state_file::replace_atomically(&self.state, text.as_bytes())
            .map_err(|error| error.to_string())
    }

    fn save_votes(&mut self, text: &str) -> Result<(), String> {
        self.votes
            .as_mut()
            .ok_or("not a cluster node")?
            .save(text)
            .map_err(|error| error.to_string())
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
        let state = os::folder().join(format!("redoubt-sync{suffix}"));
        let saved = match state_file::read_durably(&state) {
            Ok(text) => SyncFile::parse(&text).map(Some),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            Err(error) => Err(error.to_string()),
        };
        let saved = saved.map_err(|why| {
            format!(
                "Cannot read {}: {why}. Delete it to rejoin the group as a new node.",
                state.display()
            )
        })?;
        let (votes, voters) =
            node.cluster().is_on().then(|| VotesFile::open(suffix)).transpose()?.unzip();
        let (wake, wakeups) = channel();
        let wake = Box::new(move || _ = wake.send(()));
        let driver =
            SyncDriver::new(node, saved, voters.unwrap_or_default(), super::random_seed(), wake);
        Ok(SyncThread { driver, files: Files { state, votes }, wakeups })
    }

    /// Starts the thread.
    pub fn spawn(mut self, node: Arc<Node>, data: Option<DataFile>) -> Result<(), String> {
        self.driver.loaded(&node, data);
        runtime::spawn("sync", move || {
            while !runtime::has_ended() {
                match self.driver.step(&node, &mut self.files) {
                    Some(ms) => _ = self.wakeups.recv_timeout(Duration::from_millis(ms)),
                    None => _ = self.wakeups.recv(),
                }
                while self.wakeups.try_recv().is_ok() {}
            }
        })
    }
}

/// The data at the moment when a shutdown stopped all writes.
pub struct Stopped {
    dirty: u64,
    incarnation: u64,
    rdb: DataFile,
}

impl Stopped {
    /// `None` unless the node is in sync mode, and nothing can change its data any more.
    pub fn note(node: &Node) -> Option<Stopped> {
        let is_still = !node.scripts().is_busy() && !node.persistence().is_loading();
        (node.in_sync().is_on() && is_still).then(|| Stopped {
            dirty: node.dirty(),
            incarnation: node.repl().link().incarnation(),
            rdb: DataFile {
                is_aof: false,
                history: node.log().ids().replid.to_string(),
                offset: node.log().offset(),
            },
        })
    }

    /// Records where a complete file must end. The next start compares that with what it loads, so a failed save is noticed.
    pub fn record(self, node: &Node, has_aof: bool) {
        let is_written = node.file_lag() == 0 && node.aof().error().is_none();
        if (node.dirty(), node.repl().link().incarnation()) != (self.dirty, self.incarnation)
            || (has_aof && !is_written)
        {
            return;
        }
        let offset = if has_aof { node.log().offset_in_file() } else { self.rdb.offset };
        node.record_stop(DataFile { is_aof: has_aof, offset, ..self.rdb });
        let begun = Instant::now();
        while !node.has_recorded_stop() && begun.elapsed() < STOP {
            os::thread::sleep(Duration::from_millis(1));
        }
    }
}
