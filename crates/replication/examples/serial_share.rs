//! Measures the parts of a replicated write that cannot run in parallel.
//!
//! `cargo run --release -p replication --example serial_share`
#![allow(clippy::disallowed_methods, clippy::disallowed_types)] // A benchmark needs clocks and threads.

use replication::{Log, ReplId};
use std::sync::atomic::{AtomicU64, Ordering::AcqRel, Ordering::Acquire};
use std::time::{Duration, Instant};
use stdx::Prng;

/// The size of a SET with a 16-byte key and a 64-byte value.
const COMMAND: [u8; 107] = [b'x'; 107];
const BATCH: u32 = 512;

fn main() {
    for workers in [2, 8, 16] {
        println!("merging the buffers of {workers} workers: {:.1} ns per write", merge(workers));
    }
    println!("moving the log's counter between cores: {:.1} ns", transfer());
}

fn median_ns(mut batches: Vec<Duration>) -> f64 {
    batches.sort();
    batches[batches.len() / 2].as_nanos() as f64 / f64::from(BATCH)
}

/// One thread plays all workers in random order, so this leaves out cache misses.
fn merge(workers: u64) -> f64 {
    let (log, mut rng) = (Log::new(ReplId::NONE, 1 << 20), Prng::new(1));
    log.create_backlog(ReplId::NONE);
    let mut cursor = log.cursor_at(0).expect("the log starts at 0");
    let batch = |_| {
        for _ in 0..BATCH {
            log.append_command(rng.below(workers) as usize, 0, &COMMAND);
        }
        let begun = Instant::now();
        while let Ok(bytes @ 1..) = log.read(&mut cursor, 1 << 20, &mut Vec::new()) {
            cursor.advance(bytes);
        }
        begun.elapsed()
    };
    median_ns((0..4000).map(batch).collect())
}

/// Two threads add to one counter in strict alternation: the worst case for reserving a log position.
fn transfer() -> f64 {
    let counter = AtomicU64::new(0);
    let play = |parity| {
        let batch = |_| {
            let begun = Instant::now();
            for _ in 0..BATCH / 2 {
                while counter.load(Acquire) % 2 != parity {
                    std::hint::spin_loop();
                }
                counter.fetch_add(1, AcqRel);
            }
            begun.elapsed()
        };
        median_ns((0..200).map(batch).collect())
    };
    std::thread::scope(|scope| {
        scope.spawn(|| play(1));
        play(0)
    })
}
