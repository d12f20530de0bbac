//! What durability costs: waits and memory while data goes to disk or to a replica, and how fast it goes and comes back.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use stdx::Prng;

use super::Setting;
use super::probe::{Latencies, Probe, Sleeper, Stolen};
use super::report::{Bound, Report, Row};
use crate::server::{Program, Server};
use crate::wire::{Client, encode};

const VALUE_BYTES: u64 = 1024;
/// Longest time that anything here may take.
pub const PATIENCE: Duration = Duration::from_secs(600);

/// What runs while each client asks 2000 times a second.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Event {
    /// Nothing: what the machine itself adds.
    Idle,
    /// BGSAVE.
    Save,
    /// BGREWRITEAOF.
    Rewrite,
    /// A fresh replica joins.
    Sync,
}

const EVENTS: &[(Event, &str)] = &[
    (Event::Idle, "idle"),
    (Event::Save, "BGSAVE"),
    (Event::Rewrite, "AOF rewrite"),
    (Event::Sync, "full sync"),
];

/// What came of one event.
pub struct Seen {
    /// The client's waits.
    pub latencies: Latencies,
    /// The longest time for which the machine has kept a thread waiting that has nothing to do with the server.
    pub pause_ms: f64,
    stolen_percent: f64,
    /// How long it took.
    pub seconds: f64,
    /// The most memory beyond that before it.
    pub memory_percent: f64,
}

/// One server's figures.
struct Figures {
    events: Vec<Seen>,
    /// The longest time for which a step of a snapshot has held a lock, microseconds; Redis has none.
    lock_us: Option<f64>,
    load_seconds: f64,
}

/// The measurement.
pub fn run(setting: &Setting) -> Result<Report> {
    let mib = setting.size.unwrap_or(if setting.quick { 64 } else { 2048 });
    let (keys, clients) = (mib * 1024 * 1024 / VALUE_BYTES, setting.clients);
    let mut report = Report::new(
        "durability",
        format!(
            "{keys} keys of 1 KiB; {clients} × 2000 requests a second, half of them writes, each request timed from when it was \
             due. Memory is the resident set and what a saving child copies."
        ),
    );
    let mut redis = measure(&setting.redis, keys, clients)?;
    let mut ours = measure(&setting.ours, keys, clients)?;
    for (at, (event, name)) in EVENTS.iter().enumerate() {
        add_event(&mut report, *event, name, &mut redis.events[at], &mut ours.events[at]);
    }
    let rate = |seconds: f64| mib as f64 / seconds;
    for (at, (event, name)) in EVENTS.iter().enumerate() {
        let (redis, ours) = (&redis.events[at], &ours.events[at]);
        let what = format!("{name}: rate");
        let row = Row::new(what, "MiB/s", Some(rate(redis.seconds)), rate(ours.seconds));
        match event {
            Event::Idle => {}
            Event::Sync => report.add(row.ratio(Bound::AtLeast(1.5))),
            Event::Save | Event::Rewrite => report.add(row),
        }
    }
    let loaded = |seconds: f64| keys as f64 / seconds / 1e3;
    report.add(
        Row::new(
            "start with the RDB: rate",
            "thousand keys/s",
            Some(loaded(redis.load_seconds)),
            loaded(ours.load_seconds),
        )
        .ratio(Bound::AtLeast(2.0)),
    );
    if let Some(us) = ours.lock_us {
        let row = Row::new("snapshots: longest time under a lock", "ms", None, us / 1e3);
        report.add(row.within(Bound::AtMost(5.0)));
    }
    let mut redis = rewrite_under_always(&setting.redis, mib / 2)?;
    let mut ours = rewrite_under_always(&setting.ours, mib / 2)?;
    let name = format!("`always`, rewrite of {} MiB of noise, 200 SETs a second", mib / 2);
    for (share, label) in [(0.99, "p99"), (1.0, "longest wait")] {
        let (theirs, our) = (redis.quantile(share), ours.quantile(share));
        report.add(Row::new(format!("{name}: {label}"), "ms", Some(theirs), our));
    }
    Ok(report)
}

/// The values of [`measure`] compress to little, so its disk has little to do. Here a writer's syncs meet those of a big base
/// file, and the deletion of an old part of the same size.
fn rewrite_under_always(program: &Program, mib: u64) -> Result<Latencies> {
    let directives =
        [("appendonly", "yes"), ("appendfsync", "always"), ("auto-aof-rewrite-percentage", "0")];
    let server = Server::start(program, &directives)?;
    println!("  {}: rewrite under always", server.name);
    let mut client = Client::connect(server.port, PATIENCE)?;
    let mut rng = Prng::new(1);
    let noise: String = (0..1 << 20).map(|_| char::from(rng.below(128) as u8)).collect();
    for key in 0..mib {
        client.expect_ok(&["SET", &key.to_string(), &noise])?;
    }
    let set = |out: &mut Vec<u8>| encode(&["SET", "k", "v"], out);
    let probe = Probe::start(server.port, 1, 200.0, |_| set)?;
    client.expect_ok(&["BGREWRITEAOF"])?;
    while client.info_field("persistence", "aof_rewrite_in_progress")? != "0" {
        std::thread::sleep(Duration::from_millis(100));
    }
    // The old part goes in the background.
    std::thread::sleep(Duration::from_secs(3));
    probe.stop()
}

fn add_event(report: &mut Report, event: Event, name: &str, redis: &mut Seen, ours: &mut Seen) {
    add_latencies(report, event, name, redis, ours);
    let (theirs, our) = (redis.memory_percent, ours.memory_percent);
    let row = Row::new(format!("{name}: extra memory"), "%", Some(theirs), our);
    report.add(if event == Event::Idle { row } else { row.within(Bound::AtMost(10.0)) });
}

/// Rows of the client's waits.
pub fn add_latencies(
    report: &mut Report,
    event: Event,
    name: &str,
    redis: &mut Seen,
    ours: &mut Seen,
) {
    for (share, label) in [(0.5, "p50"), (0.99, "p99"), (0.999, "p99.9"), (1.0, "longest wait")] {
        let (theirs, our) = (redis.latencies.quantile(share), ours.latencies.quantile(share));
        let mut row = Row::new(format!("{name}: {label}"), "ms", Some(theirs), our);
        if event != Event::Idle && label == "p99.9" {
            row = row.within(Bound::AtMost(5.0));
        }
        report.add(row);
    }
    let what = format!("{name}: longest pause of a thread that only sleeps");
    report.add(Row::new(what, "ms", Some(redis.pause_ms), ours.pause_ms));
    let what = format!("{name}: time that the machine's host took");
    report.add(Row::new(what, "%", Some(redis.stolen_percent), ours.stolen_percent));
}

/// The longest time for which a step of the last snapshot has held a lock, microseconds; Redis has none.
pub fn longest_lock_us(client: &mut Client) -> Option<f64> {
    client.info_field("persistence", "rdb_last_longest_lock_usec").ok()?.parse().ok()
}

fn measure(program: &Program, keys: u64, clients: usize) -> Result<Figures> {
    let directives = [
        ("enable-debug-command", "yes"),
        ("repl-diskless-sync-delay", "0"),
        ("appendonly", "yes"),
        ("auto-aof-rewrite-percentage", "0"),
    ];
    let server = Server::start(program, &directives)?;
    let mut client = Client::connect(server.port, PATIENCE)?;
    client.expect_ok(&["DEBUG", "POPULATE", &keys.to_string(), "key", "1024"])?;
    add_big_values(&mut client)?;
    let (mut events, mut lock_us) = (Vec::new(), None);
    for (event, name) in EVENTS {
        println!("  {}: {name}", server.name);
        let value = "w".repeat(VALUE_BYTES as usize);
        let request = move |rng: &mut Prng, out: &mut Vec<u8>| {
            let key = format!("key:{}", rng.below(keys));
            if rng.below(2) == 0 {
                encode(&["SET", &key, &value], out);
            } else {
                encode(&["GET", &key], out);
            }
        };
        events.push(under_probe(program, &server, &mut client, *event, clients, request)?);
        lock_us = longest_lock_us(&mut client).map(|us| us.max(lock_us.unwrap_or(0.0)));
    }
    let dir = client.expect_ok(&["CONFIG", "GET", "dir"])?;
    let dir = match &dir {
        crate::wire::Value::Array(words) => words.get(1).and_then(|word| word.bytes()),
        _ => None,
    };
    let dir = String::from_utf8_lossy(dir.context("CONFIG GET dir")?).into_owned();
    // Both read it from the page cache, where only one of them leaves it.
    std::io::copy(&mut std::fs::File::open(format!("{dir}/dump.rdb"))?, &mut std::io::sink())?;
    let begun = Instant::now();
    let reader = Server::start(program, &[("dir", &dir)])?;
    let load_seconds = begun.elapsed().as_secs_f64();
    let size = reader.client()?.expect_ok(&["DBSIZE"])?;
    let keys = keys + BIG_VALUES.len() as u64;
    if size != crate::wire::Value::Int(keys as i64) {
        bail!("{} has loaded {size:?} of {keys} keys", reader.name);
    }
    Ok(Figures { events, lock_us, load_seconds })
}

/// One big value of each type, as scripts that make them: a snapshot must not hold anybody up for them.
const BIG_VALUES: &[&str] = &[
    "for i=1,200000 do redis.call('RPUSH','big:list','element:'..i) end",
    "for i=1,200000 do redis.call('SADD','big:set','element:'..i) end",
    "for i=1,200000 do redis.call('HSET','big:hash','field:'..i,i) end",
    "for i=1,200000 do redis.call('ZADD','big:zset',i,'element:'..i) end",
    "for i=1,200000 do redis.call('XADD','big:stream',i..'-1','field','value:'..i) end",
];

fn add_big_values(client: &mut Client) -> Result<()> {
    for script in BIG_VALUES {
        client.expect_ok(&["EVAL", script, "0"])?;
    }
    Ok(())
}

/// Lets something happen while so many clients send what `request` appends.
pub fn under_probe(
    program: &Program,
    server: &Server,
    client: &mut Client,
    event: Event,
    clients: usize,
    request: impl Fn(&mut Prng, &mut Vec<u8>) + Clone + Send + 'static,
) -> Result<Seen> {
    let resident = server.memory("VmRSS")?;
    let probe = Probe::start(server.port, clients, 2000.0 * clients as f64, |number| {
        let (mut rng, request) = (Prng::new(number as u64 + 1), request.clone());
        move |out: &mut Vec<u8>| request(&mut rng, out)
    })?;
    let sleeper = Sleeper::start();
    let stolen = Stolen::so_far()?;
    std::thread::sleep(Duration::from_millis(500));
    let begun = Instant::now();
    let mut follower = match event {
        Event::Idle => None,
        Event::Save => client.expect_ok(&["BGSAVE"]).map(|_| None)?,
        Event::Rewrite => client.expect_ok(&["BGREWRITEAOF"]).map(|_| None)?,
        Event::Sync => {
            let master = format!("127.0.0.1 {}", server.port);
            let replica = Server::start(program, &[("replicaof", &master)])?;
            let client = replica.client()?;
            Some((replica, client))
        }
    };
    let mut peak = 0;
    loop {
        let done = match (event, &mut follower) {
            (Event::Sync, Some((_, follower))) => {
                follower.info_field("replication", "master_link_status")? == "up"
            }
            (Event::Save, _) => client.info_field("persistence", "rdb_bgsave_in_progress")? == "0",
            (Event::Rewrite, _) => {
                client.info_field("persistence", "aof_rewrite_in_progress")? == "0"
            }
            _ => begun.elapsed() > Duration::from_secs(5),
        };
        // Without a child it is part of the resident set.
        let forks = client.info_field("stats", "total_forks")? != "0";
        let copied: u64 =
            if forks { client.info_field("persistence", "current_cow_size")?.parse()? } else { 0 };
        peak = peak.max(server.memory("VmRSS")? + copied);
        if done {
            break;
        }
        if begun.elapsed() > PATIENCE {
            bail!("{} has not ended after ten minutes:\n{}", server.name, server.log_tail());
        }
        std::thread::sleep(Duration::from_millis(20));
    }
    let seconds = begun.elapsed().as_secs_f64();
    if event == Event::Rewrite {
        let status = client.info_field("persistence", "aof_last_bgrewrite_status")?;
        if status != "ok" {
            bail!("{} could not rewrite:\n{}", server.name, server.log_tail());
        }
    }
    // Too short an event has no p99.9.
    std::thread::sleep(Duration::from_millis(500));
    let memory_percent = 100.0 * peak.saturating_sub(resident) as f64 / resident as f64;
    let stolen_percent = stolen.percent_since()?;
    Ok(Seen {
        latencies: probe.stop()?,
        pause_ms: sleeper.stop()?,
        stolen_percent,
        seconds,
        memory_percent,
    })
}
