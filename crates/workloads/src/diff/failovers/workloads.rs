//! Clients that keep working while the master changes.
//!
//! Timing decides what they send, so each checks a rule instead of comparing replies. They also run on Redis, which tests the rule.
//! Where a promise has a time limit, a client measures an upper bound of that time. So a busy machine can excuse a fault, but
//! cannot cause one.

use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::mpsc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use stdx::Prng;

use super::peer::{Peer, TIMEOUT, ends_with};
use super::{SILENCE, SPREAD};
use crate::wire::{Value, escape, render};

/// So long does a count wait for the routers after a change of master.
const COUNT_WAIT: Duration = Duration::from_millis(250);
/// A half-closed client's requests run unless they were held for so long.
const HALF_CLOSE_HOLD: Duration = Duration::from_secs(1);

pub type Workload = (&'static str, fn(&mut Job<'_>) -> Result<()>);

pub const ALL: [Workload; 6] = [
    ("unconfirmed subscriptions", unconfirmed),
    ("half-close", half_close),
    ("expiry", expiry),
    ("client counts of PUBLISH", |job| subscribers(job, ["PUBLISH % x", "SPUBLISH % x"])),
    ("client counts of PUBSUB", |job| {
        subscribers(job, ["PUBSUB NUMSUB %", "PUBSUB SHARDNUMSUB %"])
    }),
    ("client counts of CLIENT LIST", named_clients),
];

/// How much was checked, and how much a time limit excused.
#[derive(Default)]
pub struct Tally {
    turns: AtomicU64,
    low_counts: AtomicU64,
    dropped_pipelines: AtomicU64,
    pub conversations: AtomicU64,
}

impl fmt::Display for Tally {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Tally { turns, low_counts, dropped_pipelines, conversations } = self;
        write!(
            f,
            "{turns:?} turns of workloads; delays excused {low_counts:?} low counts, {dropped_pipelines:?} dropped pipelines \
             and {conversations:?} conversations"
        )
    }
}

pub struct Side<'a> {
    pub name: &'static str,
    pub ports: &'a [u16],
    pub has_change: bool,
    pub has_shards: bool,
    pub tally: &'a Tally,
}

/// One workload on one side.
pub struct Job<'a> {
    side: &'a Side<'a>,
    /// A name, or the prefix of names, that no other client uses.
    name: String,
    prng: Prng,
    /// The change begins when every job has dropped its sender.
    starting: Option<mpsc::Sender<()>>,
    is_over: &'a AtomicBool,
}

/// Runs the workloads before, during and after `change`, and returns their failures.
pub fn during(
    workloads: &[Workload],
    sides: &[Side<'_>],
    round: u64,
    seed: u64,
    change: impl FnOnce() -> Result<()>,
) -> Result<Vec<String>> {
    let (is_over, (starting, started)) = (&AtomicBool::new(false), mpsc::channel());
    std::thread::scope(|scope| {
        let mut threads = Vec::new();
        for (index, (topic, work)) in (0..).zip(workloads) {
            for side in sides {
                let (name, prng) = (format!("r{round}w{index}:"), Prng::new(seed ^ index));
                let mut job = Job { side, name, prng, starting: Some(starting.clone()), is_over };
                threads.push(scope.spawn(move || {
                    let error = work(&mut job).err()?;
                    Some(format!("mismatch in the workload {topic} on {}: {error:#}", side.name))
                }));
            }
        }
        drop(starting);
        _ = started.recv();
        let outcome = change();
        is_over.store(true, Relaxed);
        let failures = threads.into_iter().filter_map(|it| it.join().expect("no workload panics"));
        outcome.map(|()| failures.collect())
    })
}

impl Job<'_> {
    fn choose<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.prng.below(choices.len() as u64) as usize]
    }

    fn port(&mut self) -> u16 {
        self.choose(self.side.ports)
    }

    /// No conversation flushes these databases.
    fn database(&mut self) -> u64 {
        self.prng.between(SPREAD - 4, SPREAD)
    }

    /// The first turn ends before the change, and the last begins after it.
    fn repeat(
        &mut self,
        pause_ms: u64,
        mut turn: impl FnMut(&mut Self, u64) -> Result<()>,
    ) -> Result<()> {
        for number in 0.. {
            let is_last = self.is_over.load(Relaxed);
            turn(self, number).with_context(|| format!("turn {number}"))?;
            self.side.tally.turns.fetch_add(1, Relaxed);
            self.starting = None;
            if is_last {
                break;
            }
            std::thread::sleep(Duration::from_millis(pause_ms));
        }
        Ok(())
    }
}

/// Like Celery: many changes of subscriptions, whose confirmations stay unread while other connections work and publish.
///
/// No server orders two connections. So the subscription gets a head start, counted in round trips on enough connections to
/// involve each thread of the router. The head start is far shorter than one round trip for each change.
fn unconfirmed(job: &mut Job<'_>) -> Result<()> {
    let (port, name, database) = (job.port(), job.name.clone(), job.database());
    let mut listener = Peer::connect(port)?;
    listener.run(&format!("HELLO {}, SUBSCRIBE {name}", job.choose(&[2, 3])))?;
    let mut others = (0..12).map(|_| Peer::connect(port)).collect::<Result<Vec<_>>>()?;
    for other in &mut others {
        other.run(&format!("SELECT {database}"))?;
    }
    job.repeat(200, |job, turn| {
        let (kind, publish) = job.choose(&[("", "PUBLISH"), ("P", "PUBLISH"), ("S", "SPUBLISH")]);
        let old = format!("{kind}SUBSCRIBE {name}old, {kind}UNSUBSCRIBE {name}old, ");
        let burst = old.repeat(job.choose(&[0, 100, 100]));
        listener.send(&format!("{burst}{kind}SUBSCRIBE {name}{turn}"))?;
        for at in 0..2 * others.len() {
            others[at / 2].client.expect_ok(&["EXISTS", &name])?;
        }
        others[0].run(&format!("{publish} {name}{turn} result, PUBLISH {name} end"))?;
        listener.run("PING")?;
        listener.listen_until(|it| it.messages.iter().any(|it| ends_with(it, "end")))?;
        let results = listener.messages.drain(..).filter(|it| ends_with(it, "result")).count();
        ensure!(results == 1, "{kind}SUBSCRIBE after {} bytes got {results} results", burst.len());
        listener.send(&format!("{kind}UNSUBSCRIBE {name}{turn}"))
    })
}

/// Like `nc`: sends a pipeline, closes its sending side and reads to the end.
fn half_close(job: &mut Job<'_>) -> Result<()> {
    let (select, mut checker) = (format!("SELECT {}", job.database()), Peer::connect(job.port())?);
    let (mut answered, expected) =
        (Vec::new(), [Value::Simple("OK".into()), Value::Int(1), Value::Int(2)]);
    job.repeat(20, |job, turn| {
        let (key, began) = (format!("{}{turn}", job.name), Instant::now());
        let mut peer = Peer::connect(job.port())?;
        peer.send(&format!("{select}, INCR {key}, INCR {key}"))?;
        peer.client.half_close()?;
        let replies = std::iter::from_fn(|| peer.client.read_or_eof().transpose());
        let (replies, took) = (replies.collect::<Result<Vec<_>>>()?, began.elapsed());
        if replies == expected {
            answered.push(key);
        } else if took >= HALF_CLOSE_HOLD && expected.starts_with(&replies) {
            job.side.tally.dropped_pipelines.fetch_add(1, Relaxed);
        } else {
            bail!("disconnected after {took:.0?} with {}", render(&Value::Array(replies), 200));
        }
        Ok(())
    })?;
    let reads: String = answered.iter().map(|key| format!(", GETDEL {key}")).collect();
    for (key, value) in answered.iter().zip(&checker.run(&(select + &reads))?[1..]) {
        ensure!(ends_with(value, "2"), "{key} is {} after two INCRs", render(value, 200));
    }
    Ok(())
}

/// Keys expire all the time, and some are renewed just before. The reply to PERSIST tells which events a key must have.
fn expiry(job: &mut Job<'_>) -> Result<()> {
    let (mut listener, mut writer) = (Peer::connect(job.port())?, Peer::connect(job.port())?);
    listener.run(&format!("PSUBSCRIBE __keyspace@*__:{}*", job.name))?;
    let (mut last_events, mut renewals) = (BTreeMap::new(), VecDeque::new());
    job.repeat(20, |job, turn| {
        let database = if turn % 2 == 0 { SPREAD } else { job.database() };
        let mut line = format!("SELECT {database}");
        for index in 0..4 {
            let key = format!("{}{turn}-{index}", job.name);
            line += &format!(", SET {key} 1 PX {}", job.prng.between(20, 300));
            renewals.extend((index == 0).then(|| (database, key.clone())));
            last_events.insert((database, key), "expired");
        }
        writer.run(&line)?;
        if turn >= 3
            && let Some((database, key)) = renewals.pop_front()
            && writer.run(&format!("SELECT {database}, PERSIST {key}"))?[1] == Value::Int(1)
        {
            last_events.insert((database, key), "persist");
        }
        Ok(())
    })?;
    let waited = listener.listen_until(|it| it.messages.len() >= 3 * last_events.len());
    listener.run("PING")?;
    let mut heard = BTreeMap::<_, Vec<_>>::new();
    for message in &listener.messages {
        let Some([.., Value::Bulk(channel), Value::Bulk(event)]) = message.elements() else {
            bail!("a malformed message: {}", render(message, 200));
        };
        heard.entry(escape(channel)).or_default().push(escape(event));
    }
    let mut wrong = Vec::new();
    for ((database, key), last) in last_events {
        let events = heard.remove(&format!("__keyspace@{database}__:{key}")).unwrap_or_default();
        if events != ["set", "expire", last] {
            wrong.push(format!(
                "{key} in database {database} has {events:?}, and should end with one {last}"
            ));
        }
    }
    ensure!(wrong.is_empty(), "{} keys have wrong events: {:.600}", wrong.len(), wrong.join("; "));
    ensure!(heard.is_empty(), "events of keys that never existed: {heard:?}");
    waited
}

fn subscribers(job: &mut Job<'_>, commands: [&str; 2]) -> Result<()> {
    let (name, mut clients) = (job.name.clone(), Vec::new());
    for port in job.side.ports.repeat(3) {
        let mut peer = Peer::connect(port)?;
        peer.run(&format!("SUBSCRIBE {name}, SSUBSCRIBE {name}"))?;
        clients.push(peer);
    }
    let command = job.choose(&commands).replace('%', &name);
    check_counts(job, &command, clients.len(), |reply| {
        match reply.elements().and_then(<[_]>::last).unwrap_or(reply) {
            Value::Int(count) => usize::try_from(*count).ok(),
            _ => None,
        }
    })
}

/// Each machine has a subscribed, a blocked and an idle client.
fn named_clients(job: &mut Job<'_>) -> Result<()> {
    let (name, mut clients) = (job.name.clone(), Vec::new());
    for port in job.side.ports {
        for command in ["SUBSCRIBE %", "BLPOP % 0", "GET %"] {
            let mut peer = Peer::connect(*port)?;
            peer.run(&format!("SELECT {}, CLIENT SETNAME {name}, GET {name}", job.database()))?;
            peer.send(&command.replace('%', &name))?;
            clients.push(peer);
        }
    }
    check_counts(job, "CLIENT LIST", clients.len(), |reply| {
        Some(String::from_utf8_lossy(reply.bytes()?).matches(&format!(" name={name} ")).count())
    })
}

/// Counts clients that stay connected. A count may be low only after the master has waited in vain for a router. No count runs during
/// that wait, so two consecutive requests must span it.
fn check_counts(
    job: &mut Job<'_>,
    command: &str,
    expected: usize,
    count_of: impl Fn(&Value) -> Option<usize>,
) -> Result<()> {
    let mut peer = Peer::connect(job.port())?;
    peer.run(&format!("SELECT {}", job.database()))?;
    let (mut previous, mut longest) = (Instant::now(), Duration::ZERO);
    job.repeat(30, |job, turn| {
        let began = Instant::now();
        loop {
            let sent = Instant::now();
            let reply = peer.call(command)?;
            longest = longest.max(std::mem::replace(&mut previous, sent).elapsed());
            let count = count_of(&reply).with_context(|| render(&reply, 200))?;
            if count == expected {
                return Ok(());
            }
            // Before the first turn, a shard may have been silent while the clients subscribed.
            let may_skip_shard = job.side.has_shards && (turn == 0 || longest >= SILENCE);
            let may_be_low = may_skip_shard || (job.side.has_change && longest >= COUNT_WAIT);
            ensure!(
                count < expected && may_be_low && began.elapsed() < TIMEOUT,
                "{command} counts {count} of {expected} clients for {:.0?}, after a wait of at most {longest:.0?}",
                began.elapsed()
            );
            job.side.tally.low_counts.fetch_add(1, Relaxed);
            std::thread::sleep(Duration::from_millis(30));
        }
    })
}
