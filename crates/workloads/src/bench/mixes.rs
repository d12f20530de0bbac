//! The commands that applications send, for any server on a port. The benchmarks measure them, and the training runs them.

use std::time::Instant;

use anyhow::{Result, ensure};
use stdx::Prng;

use super::load::Load;
use super::sync_mode::{CLIENTS, TIMEOUT};
use crate::wire::{Client, Value, encode};

/// What makes a peer wait for its two replicas.
pub const WAIT: &[&[&str]] = &[&["WAIT", "2", "0"]];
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
    celery_with(&[], WORKERS, port, tasks, turn)
}

/// The same with WAIT for two replicas after each write.
pub fn celery_with_wait(port: u16, tasks: u64, turn: u64) -> Result<f64> {
    celery_with(WAIT, WORKERS, port, tasks, turn)
}

/// The same with any commands after each write, and any number of workers.
pub fn celery_with(
    after_write: &[&[&str]],
    workers: u64,
    port: u16,
    tasks: u64,
    turn: u64,
) -> Result<f64> {
    let (mut client, message) = (Client::connect(port, TIMEOUT)?, &"m".repeat(1000));
    client.expect_ok(&["DEL", "celery"])?;
    for _ in 0..IN_FLIGHT {
        client.expect_ok(&["LPUSH", "celery", message])?;
    }
    let work = |worker: u64| {
        let mut client = Client::connect(port, TIMEOUT)?;
        let mut numbers = (worker..tasks).step_by(workers as usize);
        numbers.try_for_each(|number| {
            task(&mut client, after_write, &format!("{turn:018}{number:018}"), message)
        })
    };
    let began = Instant::now();
    std::thread::scope(|scope| {
        let threads: Vec<_> =
            (0..workers).map(|worker| scope.spawn(move || work(worker))).collect();
        threads.into_iter().try_for_each(|thread| thread.join().expect("no worker panics"))
    })?;
    Ok(began.elapsed().as_secs_f64())
}

fn task(client: &mut Client, after_write: &[&[&str]], id: &str, message: &str) -> Result<()> {
    let write = |client: &mut Client, commands: &[&[&str]]| {
        pipeline(client, &[commands, after_write].concat())
    };
    let transaction = |client: &mut Client, first: &[&str], second: &[&str]| {
        write(client, &[&["MULTI"], first, second, &["EXEC"]])
    };
    let meta = &format!("celery-task-meta-{id}");
    let popped = write(
        client,
        &[&["BRPOP", "celery", "celery\x06\x163", "celery\x06\x166", "celery\x06\x169", "30"]],
    )?;
    ensure!(!popped[0].is_null(), "a task was lost");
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
    write(client, &[&["LPUSH", "celery", message]]).map(drop)
}

fn pipeline(client: &mut Client, commands: &[&[&str]]) -> Result<Vec<Value>> {
    commands.iter().for_each(|command| client.push(command));
    client.flush()?;
    let replies: Vec<_> = commands.iter().map(|_| client.read()).collect::<Result<_>>()?;
    ensure!(!replies.iter().any(Value::is_error), "an error among {replies:?}");
    Ok(replies)
}

/// The seconds that one client takes for `count` steps.
fn repeat<T>(port: u16, count: u64, mut step: impl FnMut(&mut Client) -> Result<T>) -> Result<f64> {
    let mut client = Client::connect(port, TIMEOUT)?;
    client.expect_ok(&["INCR", "clients"])?;
    let began = Instant::now();
    (0..count).try_for_each(|_| step(&mut client).map(drop))?;
    Ok(began.elapsed().as_secs_f64())
}

/// Pipelines of 100 transactions, as a rate limiter sends them on a shared connection.
pub fn transactions(port: u16, pipelines: u64, _turn: u64) -> Result<f64> {
    transactions_with(&[], port, pipelines)
}

/// The same with more commands at the end of each pipeline.
pub fn transactions_with(after_write: &[&[&str]], port: u16, pipelines: u64) -> Result<f64> {
    let keys = Vec::from_iter((0..100).map(|number| format!("hits:{number}")));
    let words = keys.iter().flat_map(|key| {
        [vec!["MULTI"], vec!["INCR", key], vec!["EXPIRE", key, "600"], vec!["EXEC"]]
    });
    let words = Vec::from_iter(words);
    let commands =
        Vec::from_iter(words.iter().map(Vec::as_slice).chain(after_write.iter().copied()));
    repeat(port, pipelines, |client| pipeline(client, &commands))
}

/// Pages of a PHP site: each connects, logs in, and reads and writes its session.
pub fn pages(port: u16, count: u64, _turn: u64) -> Result<f64> {
    let session = "s".repeat(400);
    let commands: [&[&str]; 4] = [
        &["AUTH", "default", "any"],
        &["SELECT", "1"],
        &["GET", "session"],
        &["SETEX", "session", "1440", &session],
    ];
    repeat(port, count, |_| {
        let mut client = Client::connect(port, TIMEOUT)?;
        commands.iter().try_for_each(|command| client.expect_ok(command).map(drop))
    })
}

/// Small SETs from one client, each in a pipeline with `after_write`.
pub fn sets(after_write: &'static [&[&str]]) -> impl Fn(u16, u64, u64) -> Result<f64> {
    move |port, count, _| {
        let value = "v".repeat(64);
        let set = ["SET", "small", &value];
        let commands = [&[&set[..]], after_write].concat();
        repeat(port, count, |client| pipeline(client, &commands))
    }
}

/// Pipelines of `depth` SETs of so many bytes.
pub fn large_sets(depth: usize, bytes: usize) -> impl Fn(u16, u64, u64) -> Result<f64> {
    let value = "v".repeat(bytes);
    move |port, count, _| {
        repeat(port, count, |client| pipeline(client, &vec![&["SET", "large", &value][..]; depth]))
    }
}

/// GETs of so many bytes.
pub fn large_gets(bytes: usize) -> impl Fn(u16, u64, u64) -> Result<f64> {
    let key = format!("large:{bytes}");
    move |port, count, _| {
        Client::connect(port, TIMEOUT)?.expect_ok(&[
            "SETRANGE",
            &key,
            &(bytes - 1).to_string(),
            "v",
        ])?;
        repeat(port, count, |client| client.expect_ok(&["GET", &key]))
    }
}

/// Clients that subscribe to `channel`.
pub fn subscribers(port: u16, count: u64, channel: &str) -> Result<Vec<Client>> {
    let subscribe = |_| {
        let mut client = Client::connect(port, TIMEOUT)?;
        client.expect_ok(&["SUBSCRIBE", channel]).map(|_| client)
    };
    (0..count).map(subscribe).collect()
}

/// Messages to the channel `news`, with a pause after each.
pub fn messages(
    port: u16,
    count: u64,
    readers: &mut [Client],
    pause: std::time::Duration,
) -> Result<f64> {
    repeat(port, count, |client| {
        client.expect_ok(&["PUBLISH", "news", &"m".repeat(200)])?;
        std::thread::sleep(pause);
        readers.iter_mut().try_for_each(|reader| reader.read().map(drop))
    })
}
