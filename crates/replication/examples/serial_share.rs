//! Measures what a write through port 6379 does under the log's lock, which no other core can use meanwhile.
//!
//! `cargo run --release -p replication --example serial_share`
#![allow(clippy::disallowed_methods, clippy::disallowed_types)] // A benchmark needs clocks and threads.

use replication::{AppendRecord, FileBatch, Log, Part, ReplId, Targets};
use std::time::Instant;

/// The size of a SET with a 16-byte key and a 64-byte value.
const COMMAND: [u8; 107] = [b'x'; 107];
/// The size of the PING that carries its reply to the replicas.
const RECORD: [u8; 44] = [b'r'; 44];
const BATCH: u32 = 512;

fn main() {
    for workers in [1, 2] {
        println!(
            "appending from {workers} of the workers at once: {:.1} ns per write",
            append(workers)
        );
    }
}

/// The median over many batches. With two workers it includes moving the lock and the log's tail between cores.
fn append(workers: u32) -> f64 {
    let log = Log::new(ReplId::NONE, 1 << 20);
    log.create_backlog(ReplId::NONE);
    log.open_file();
    let work = || {
        let record = Part { db: None, commands: &RECORD, count: 1, targets: Targets::REPLICAS };
        let (parts, mut file) = ([record, Part::new(0, &COMMAND, 1)], FileBatch::default());
        let batch = |_| {
            let begun = Instant::now();
            (0..BATCH).for_each(|_| _ = log.append(&AppendRecord::new(&parts)));
            let took = begun.elapsed();
            log.take_file(&mut file, Vec::with_capacity(256 << 10), true);
            took
        };
        let mut batches = Vec::from_iter((0..4000).map(batch));
        batches.sort();
        batches[batches.len() / 2].as_nanos() as f64 / f64::from(BATCH * workers)
    };
    std::thread::scope(|scope| {
        (1..workers).for_each(|_| _ = scope.spawn(work));
        work()
    })
}
