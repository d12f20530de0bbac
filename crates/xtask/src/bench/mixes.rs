//! The commands that applications send, for any server on a port. The benchmarks measure them, and the training runs them.

use std::time::Instant;

use anyhow::{Result, ensure};
use stdx::Prng;

use super::load::Load;
use super::sync_mode::{CLIENTS, TIMEOUT};
use crate::wire::{Client, encode};

const WORKERS: u64 = 8;
/// Fewer tasks circulate than there are workers, so some workers always block in BRPOP.
const IN_FLIGHT: u64 = 4;
const SESSIONS: u64 = 50_000;

/// One request to a full cache, over a million keys of which low numbers are more popular: a GET, or a SET with a TTL.
pub fn cache_request(rng: &mut Prng, set_percent: u64, out: &mut Vec<u8>) {
    let bound = 1 + rng.below(1_000_000);
    let key = format!("key:{:012}", rng.below(bound));
    if rng.below(100) < set_percent {
        let seconds = (1 + rng.below(300)).to_string();
        encode(&[b"SET", key.as_bytes(), &[b'v'; 500], b"EX", seconds.as_bytes()], out);
    } else {
        encode(&["GET", &key], out);
    }
}

/// The commands of Django's session cache, unpipelined. Returns the seconds that they took.
pub fn sessions(port: u16, requests: u64, seed: u64) -> Result<f64> {
    let (mut rng, data) = (Prng::new(seed), "s".repeat(400));
    let make = &mut |out: &mut Vec<u8>| {
        let bound = 1 + rng.below(SESSIONS);
        let key = &format!(":1:django.contrib.sessions.cache{:032}", rng.below(bound));
        match rng.below(100) {
            0..70 => encode(&["GET", key], out),
            70..90 => encode(&["SET", key, &data, "PX", "1209600000"], out),
            90..94 => encode(&["EXISTS", key], out),
            94..98 => encode(&["SET", key, &data, "NX", "PX", "1209600000"], out),
            _ => encode(&["DEL", key], out),
        }
    };
    let outcome = Load { port, clients: CLIENTS, pipeline: 1, requests, make }.run()?;
    ensure!(outcome.errors == 0, "{} error replies", outcome.errors);
    Ok(outcome.seconds)
}

/// The commands of Celery tasks with a Redis broker and result backend, in redis-py's round trips. Returns the seconds that they
/// took. Each `turn` has task IDs of its own.
pub fn celery(port: u16, tasks: u64, turn: u64) -> Result<f64> {
    let (mut client, message) = (Client::connect(port, TIMEOUT)?, &"m".repeat(1000));
    client.expect_ok(&["DEL", "celery"])?;
    for _ in 0..IN_FLIGHT {
        client.expect_ok(&["LPUSH", "celery", message])?;
    }
    let work = |worker: u64| {
        let mut client = Client::connect(port, TIMEOUT)?;
        let mut numbers = (worker..tasks).step_by(WORKERS as usize);
        numbers
            .try_for_each(|number| task(&mut client, &format!("{turn:018}{number:018}"), message))
    };
    let began = Instant::now();
    std::thread::scope(|scope| {
        let threads: Vec<_> =
            (0..WORKERS).map(|worker| scope.spawn(move || work(worker))).collect();
        threads.into_iter().try_for_each(|thread| thread.join().expect("no worker panics"))
    })?;
    Ok(began.elapsed().as_secs_f64())
}

fn task(client: &mut Client, id: &str, message: &str) -> Result<()> {
    let meta = &format!("celery-task-meta-{id}");
    let popped = client.expect_ok(&[
        "BRPOP",
        "celery",
        "celery\x06\x163",
        "celery\x06\x166",
        "celery\x06\x169",
        "30",
    ])?;
    ensure!(!popped.is_null(), "a task was lost");
    transaction(
        client,
        &["ZADD", "unacked_index", "1700000000.5", id],
        &["HSET", "unacked", id, message],
    )?;
    transaction(client, &["ZREM", "unacked_index", id], &["HDEL", "unacked", id])?;
    client.expect_ok(&["GET", meta])?;
    transaction(
        client,
        &["SETEX", meta, "86400", &message[..200]],
        &["PUBLISH", meta, &message[..200]],
    )?;
    client.expect_ok(&["LPUSH", "celery", message]).map(drop)
}

fn transaction(client: &mut Client, first: &[&str], second: &[&str]) -> Result<()> {
    let commands = [&["MULTI"], first, second, &["EXEC"]];
    commands.iter().for_each(|command| client.push(command));
    client.flush()?;
    commands.iter().try_for_each(|_| client.read().map(drop))
}
