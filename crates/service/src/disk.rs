//! Tests the disk with small writes. An idle machine writes nothing else, and would find a fault only when it has to vote.

use crate::lock;
use os::time::{Duration, Instant};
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
    free_bytes: Option<u64>,
}

/// The results. Reading them never waits for the disk.
#[derive(Clone, Default)]
pub struct DiskProbe(Arc<Mutex<Results>>);

impl DiskProbe {
    /// Tests the instance's directory until the instance ends.
    pub fn start(&self) -> Result<(), String> {
        let results = Arc::clone(&self.0);
        runtime::spawn("disk", move || {
            let mut syncs = false;
            while !runtime::has_ended() {
                lock(&results).running_since = Some(Instant::now());
                let error = write(syncs).err().map(|error| os::sys::reason(&error));
                let free_bytes = os::sys::free_bytes_here().ok();
                // A full disk shows without an fsync, which is the costly part.
                syncs = !syncs || error.is_some();
                *lock(&results) = Results { running_since: None, error, free_bytes };
                os::thread::sleep(PERIOD);
            }
        })
    }

    pub fn hangs(&self) -> bool {
        lock(&self.0).running_since.is_some_and(|since| since.elapsed() >= HUNG)
    }

    pub fn error(&self) -> Option<String> {
        if self.hangs() { Some("it does not answer".into()) } else { lock(&self.0).error.clone() }
    }

    pub fn free_bytes(&self) -> Option<u64> {
        lock(&self.0).free_bytes
    }
}

fn write(syncs: bool) -> io::Result<()> {
    let path = os::folder().join(NAME);
    let mut file =
        os::fs::File::options().write(true).create(true).truncate(true).mode(0o600).open(path)?;
    // A compressing file system stores zeros in no space.
    let written = file.write_all(&[b'.'; BYTES]);
    written.and_then(|()| if syncs { file.sync_data() } else { Ok(()) }).and(file.set_len(0))
}
