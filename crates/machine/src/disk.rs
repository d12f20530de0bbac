//! Tests the disk with small writes, and checks that the machine's files are still there. An idle machine writes nothing else, and
//! would find a fault only when it has to vote or restart.

use crate::{file, lock};
use group::wire::{Id, Vitals};
use os::time::{Duration, Instant};
use runtime::{Handle, Instance};
use server::data::set_aside::{SetAside, size_of};
use server::data::{Server, Storage};
use std::collections::BTreeSet;
use std::io::{self, Write};
use std::sync::{Arc, Mutex};

/// It is empty between two tests, so that each has to allocate.
const NAME: &str = "redoubt-probe";
/// Enough for a vote and a sync record.
const BYTES: usize = 8 << 10;
const PERIOD: Duration = Duration::from_secs(1);
/// A test that takes this long has failed. A busy disk needs a second or two.
const HUNG: Duration = Duration::from_secs(5);

#[derive(Default)]
struct Results {
    running_since: Option<Instant>,
    error: Option<String>,
    storage: Storage,
    is_in_memory: bool,
    /// A state file that is lost, and why it cannot be written.
    lost: Option<String>,
    /// The directory's lock, if the first one was deleted.
    claim: Option<os::fs::File>,
    /// A thread is restoring files.
    is_restoring: bool,
    /// The other machines whose disks have failed: now, and when the last finished test began.
    failing: BTreeSet<Id>,
    tested_after: BTreeSet<Id>,
    thread: Option<os::thread::Thread>,
}

/// The results. Reading them never waits for the disk.
#[derive(Clone, Default)]
pub struct DiskProbe(Arc<Mutex<Results>>);

impl DiskProbe {
    /// Tests the instance's directory until the instance ends.
    pub fn start(&self, data: Handle<Server>) -> Result<(), String> {
        let probe = self.clone();
        runtime::spawn("disk", move || {
            let mut syncs = true;
            lock(&probe.0).is_in_memory = os::sys::is_in_memory(&os::folder());
            lock(&probe.0).thread = Some(os::thread::current());
            while !runtime::has_ended() {
                lock(&probe.0).running_since = Some(Instant::now());
                let failing = lock(&probe.0).failing.clone();
                syncs |= !failing.is_empty();
                let lost = probe.restore_state_files().err();
                let error = write(syncs).err().map(|error| os::sys::reason(&error));
                let mut storage = data.instance().within(|| data.role().tend_storage());
                storage.set_aside_bytes += size_of(file::EARLIER_DIR.as_ref());
                // An fsync would delay those of the AOF, and keep an idle disk busy.
                syncs = error.is_some();
                let mut results = lock(&probe.0);
                (results.running_since, results.error, results.storage, results.lost) =
                    (None, error, storage, lost);
                results.tested_after = failing;
                drop(results);
                os::thread::park_timeout(PERIOD);
            }
        })
    }

    /// Takes the other machines whose disks have failed. A new one causes a test at once, because the disk may be shared.
    pub fn note_failing(&self, failing: BTreeSet<Id>) {
        let mut results = lock(&self.0);
        let is_news = !failing.is_subset(&results.failing);
        results.tested_after.retain(|id| failing.contains(id));
        results.failing = failing;
        results.thread.iter().filter(|_| is_news).for_each(os::thread::Thread::unpark);
    }

    /// Writes the state files again that are gone or replaced, unless the disk hangs.
    pub fn restore_state_files(&self) -> Result<(), String> {
        while std::mem::replace(&mut lock(&self.0).is_restoring, true) {
            if self.hangs() {
                return Ok(());
            }
            os::thread::sleep(Duration::from_millis(1));
        }
        let result = self.restore();
        lock(&self.0).is_restoring = false;
        result
    }

    fn restore(&self) -> Result<(), String> {
        let Some(copies) = Instance::current().copies().filter(|_| !self.hangs()) else {
            return Ok(());
        };
        if let Some(claim) = file::renew_claim(&os::folder())? {
            lock(&self.0).claim = Some(claim);
        }
        copies.restore(&|path| SetAside::open("").keep_found(&[path.into()]))
    }

    pub fn hangs(&self) -> bool {
        lock(&self.0).running_since.is_some_and(|since| since.elapsed() >= HUNG)
    }

    pub fn error(&self) -> Option<String> {
        if self.hangs() { Some("it does not answer".into()) } else { lock(&self.0).error.clone() }
    }

    /// Adds the results to what the data node reports.
    pub fn describe(&self, vitals: &mut Vitals) {
        vitals.disk_error = self.error().or(vitals.disk_error.take());
        let Results { storage, lost, tested_after, is_in_memory, .. } = &*lock(&self.0);
        vitals.is_in_memory = *is_in_memory;
        vitals.disk_tested_after.clone_from(tested_after);
        (vitals.disk_free, vitals.set_aside_bytes) = (storage.free_bytes, storage.set_aside_bytes);
        vitals.foreign_file = storage.foreign_rdb.as_ref().map(|path| path.display().to_string());
        let rdb = storage.lacks_rdb.then(|| "the RDB was deleted or replaced".into());
        vitals.unsaved = vitals.unsaved.take().or(rdb).or(lost.clone());
    }
}

/// A write past the page cache reaches the disk without an fsync. Where there is no such write, a full or frozen disk still shows.
fn write(syncs: bool) -> io::Result<()> {
    let path = os::folder().join(NAME);
    let mut file =
        os::fs::File::options().write(true).create(true).truncate(true).mode(0o600).open(&path)?;
    // A compressing file system stores zeros in no space.
    let space = [b'.'; 2 * BYTES];
    let start = space.as_ptr().addr().wrapping_neg() % BYTES;
    let bytes = &space[start..start + BYTES];
    let direct = os::sys::open_direct(&path).and_then(|mut direct| direct.write_all(bytes));
    let written = direct.or_else(|error| match error.kind() {
        io::ErrorKind::InvalidInput | io::ErrorKind::Unsupported => file.write_all(bytes),
        _ => Err(error),
    });
    written.and_then(|()| if syncs { file.sync_data() } else { Ok(()) }).and(file.set_len(0))
}
