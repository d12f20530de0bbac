//! `--router`: an application that knows nothing of failovers, behind a router on a machine of its own.
//!
//! On each shard a producer queues, logs and publishes a unique job number in one transaction, which it repeats after any error, as
//! client libraries do. A consumer pops the jobs, and a subscriber listens. Each only reconnects when its connection fails.

use std::collections::BTreeSet;
use std::io::{self, ErrorKind};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use net::Client;
use resp::Value;
use serde::Serialize;

use super::group::{Group, connection};
use super::load::TAGS;

/// No partition cuts this machine off.
pub const MACHINE: IpAddr = IpAddr::V4(Ipv4Addr::new(127, 0, 77, 200));
/// How often a client that waits for the router checks whether the round has ended.
const POLL: Duration = Duration::from_millis(100);
const LOGIN_TIMEOUT: Duration = Duration::from_secs(10);
const RETRY_PAUSE: Duration = Duration::from_millis(20);

/// What the router's clients have seen.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub struct Counts {
    /// Transactions with a successful reply.
    pub jobs: u64,
    /// Error replies and closed connections.
    pub errors: u64,
    /// Extra times that a transaction took effect, or a job was delivered.
    pub doubled: u64,
    /// Jobs that reached no consumer.
    pub lost_pops: u64,
    /// Jobs that the subscriber did not hear of.
    pub missed_messages: u64,
}

impl Counts {
    pub fn plus(self, other: Counts) -> Counts {
        Counts {
            jobs: self.jobs + other.jobs,
            errors: self.errors + other.errors,
            doubled: self.doubled + other.doubled,
            lost_pops: self.lost_pops + other.lost_pops,
            missed_messages: self.missed_messages + other.missed_messages,
        }
    }

    /// A cluster does not promise to deliver messages.
    pub fn is_clean(&self, is_cluster: bool) -> bool {
        self.errors + self.doubled + self.lost_pops == 0
            && (is_cluster || self.missed_messages == 0)
    }

    /// The counts as part of a sentence.
    pub fn summary(&self) -> String {
        let Counts { jobs, errors, doubled, lost_pops, missed_messages } = self;
        [
            (jobs, "job"),
            (errors, "client error"),
            (doubled, "doubled write"),
            (lost_pops, "lost pop"),
            (missed_messages, "missed message"),
        ]
        .map(|(count, noun)| stdx::plural(count, noun))
        .join(", ")
    }
}

/// The running clients of one round. They stop when it is dropped.
pub struct Application {
    shards: Vec<Arc<Shard>>,
    threads: Vec<JoinHandle<()>>,
}

/// One step of a client.
type Work = fn(&Shard, &mut Client) -> io::Result<()>;

/// The three clients of one shard.
struct Shard {
    router: SocketAddr,
    password: String,
    /// Two lists, and a channel with the name of the first.
    queue: String,
    log: String,
    period: Duration,
    /// The producer's next job is the last. It has the number 0, and shows that everything before it has arrived.
    is_ending: AtomicBool,
    is_stopping: AtomicBool,
    seen: Mutex<Seen>,
}

#[derive(Default)]
struct Seen {
    is_subscribed: bool,
    errors: u64,
    /// Jobs are numbered from 1.
    acknowledged: u64,
    acknowledged_at: Option<Instant>,
    popped: Vec<u64>,
    heard: BTreeSet<u64>,
}

impl Application {
    /// Starts the clients on keys that belong to this round.
    pub fn start(group: &Group<'_>, router: SocketAddr, round: usize) -> Application {
        let count = group.options.shards();
        let shard = |tag: &&str| {
            Arc::new(Shard {
                router,
                password: group.password.clone(),
                queue: format!("drill:{{{tag}}}:{}:queue", round + 1),
                log: format!("drill:{{{tag}}}:{}:log", round + 1),
                period: Duration::from_secs(count as u64) / group.options.rate,
                is_ending: AtomicBool::new(false),
                is_stopping: AtomicBool::new(false),
                seen: Mutex::default(),
            })
        };
        let shards: Vec<Arc<Shard>> = TAGS[..count].iter().map(shard).collect();
        let mut threads = Vec::new();
        for shard in &shards {
            // A cluster keeps no messages, so its router disconnects subscribers in a failover.
            let clients: [(Work, bool); 3] = [
                (Shard::produce, false),
                (Shard::consume, false),
                (Shard::listen, group.options.cluster),
            ];
            for (work, may_fail) in clients {
                let shard = Arc::clone(shard);
                threads.push(thread::spawn(move || shard.keep_connected(work, may_fail)));
            }
        }
        Application { shards, threads }
    }

    fn require(&self, failure: &str, holds: impl Fn(&Seen) -> bool) -> io::Result<()> {
        match self.shards.iter().all(|shard| holds(&shard.seen())) {
            true => Ok(()),
            false => Err(io::Error::other(failure)),
        }
    }

    /// Fails unless every producer has had a job acknowledged since then.
    pub fn has_written_since(&self, since: Instant) -> io::Result<()> {
        self.require("the router's clients cannot write", |seen| {
            seen.acknowledged_at >= Some(since)
        })
    }

    /// Waits for the last jobs and messages, stops the clients, and counts.
    pub fn finish(mut self, group: &mut Group<'_>) -> io::Result<Counts> {
        self.shards.iter().for_each(|shard| shard.is_ending.store(true, Ordering::Relaxed));
        group.wait("emptying the queues", |_| {
            self.require("the last job has not arrived", |seen| {
                seen.popped.contains(&0) && seen.heard.contains(&0)
            })
        })?;
        self.stop();
        let mut total = Counts::default();
        for shard in &self.shards {
            let logged = group.wait("reading the log of jobs", |_| shard.read_log())?;
            total = total.plus(shard.seen().count(&logged));
        }
        Ok(total)
    }

    fn stop(&mut self) {
        self.shards.iter().for_each(|shard| shard.is_stopping.store(true, Ordering::Relaxed));
        for thread in self.threads.drain(..) {
            thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));
        }
    }
}

impl Drop for Application {
    fn drop(&mut self) {
        self.stop();
    }
}

impl Seen {
    fn count(&self, logged: &[u64]) -> Counts {
        let jobs = 1..=self.acknowledged;
        let times = |list: &[u64]| {
            let mut times = vec![0_u64; self.acknowledged as usize + 1];
            list.iter().filter(|job| jobs.contains(job)).for_each(|job| times[*job as usize] += 1);
            times.split_off(1)
        };
        let (logged, popped) = (times(logged), times(&self.popped));
        Counts {
            jobs: self.acknowledged,
            errors: self.errors,
            doubled: logged.iter().zip(&popped).map(|(a, b)| a.max(b).saturating_sub(1)).sum(),
            lost_pops: popped.iter().filter(|times| **times == 0).count() as u64,
            missed_messages: jobs.filter(|job| !self.heard.contains(job)).count() as u64,
        }
    }
}

/// The job at the end of a popped element or a message.
fn job_in(reply: &Value) -> Option<u64> {
    reply.as_array()?.last()?.as_str()?.parse().ok()
}

impl Shard {
    fn seen(&self) -> MutexGuard<'_, Seen> {
        self.seen.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn goes_on(&self) -> bool {
        !self.is_stopping.load(Ordering::Relaxed)
    }

    fn connect(&self) -> io::Result<Client> {
        connection(MACHINE, &self.password, LOGIN_TIMEOUT).log_in(&self.router.into())
    }

    /// Repeats `work` on one connection, and on a new one after each error. Errors are counted unless it `may_fail`.
    fn keep_connected(&self, work: Work, may_fail: bool) {
        while self.goes_on() {
            let outcome = self.connect().and_then(|mut link| {
                link.set_timeout(POLL);
                while self.goes_on() {
                    work(self, &mut link)?;
                }
                Ok(())
            });
            if outcome.is_err() && self.goes_on() {
                self.seen().errors += u64::from(!may_fail);
                thread::sleep(RETRY_PAUSE);
            }
        }
    }

    /// The next reply, however long it takes. An error reply fails.
    fn receive(&self, link: &mut Client) -> io::Result<Value> {
        loop {
            match link.receive() {
                Ok(Value::Error(_)) => return Err(io::Error::other("an error reply")),
                Err(error)
                    if matches!(error.kind(), ErrorKind::TimedOut | ErrorKind::WouldBlock)
                        && self.goes_on() => {}
                outcome => return outcome,
            }
        }
    }

    fn produce(&self, link: &mut Client) -> io::Result<()> {
        let began = Instant::now();
        let is_ending = self.is_ending.load(Ordering::Relaxed);
        let (is_subscribed, next) = {
            let seen = self.seen();
            (seen.is_subscribed, seen.acknowledged + 1)
        };
        if is_subscribed {
            let (job, mut request) = (if is_ending { 0 } else { next }.to_string(), Vec::new());
            let commands: [&[&str]; 5] = [
                &["MULTI"],
                &["RPUSH", &self.queue, &job],
                &["RPUSH", &self.log, &job],
                &["PUBLISH", &self.queue, &job],
                &["EXEC"],
            ];
            commands.iter().for_each(|words| resp::encode_command(&mut request, words));
            link.send_raw(&request)?;
            commands.iter().try_for_each(|_| self.receive(link).map(drop))?;
            if !is_ending {
                let mut seen = self.seen();
                (seen.acknowledged, seen.acknowledged_at) = (next, Some(Instant::now()));
            }
        }
        thread::sleep(if is_ending { POLL } else { self.period }.saturating_sub(began.elapsed()));
        Ok(())
    }

    fn consume(&self, link: &mut Client) -> io::Result<()> {
        link.send(&["BLPOP", &self.queue, "1"])?;
        let job = job_in(&self.receive(link)?);
        self.seen().popped.extend(job);
        Ok(())
    }

    fn listen(&self, link: &mut Client) -> io::Result<()> {
        link.send(&["SUBSCRIBE", &self.queue])?;
        self.receive(link)?;
        self.seen().is_subscribed = true;
        loop {
            let job = job_in(&self.receive(link)?);
            self.seen().heard.extend(job);
        }
    }

    fn read_log(&self) -> io::Result<Vec<u64>> {
        let reply = self.connect()?.call_ok(&["LRANGE", &self.log, "0", "-1"])?;
        let items = reply.as_array().unwrap_or_default().iter();
        Ok(items.filter_map(|item| item.as_str()?.parse().ok()).collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_kind_of_damage_is_counted() {
        let seen = Seen {
            acknowledged: 5,
            popped: vec![1, 2, 2, 4, 4, 4, 5, 6, 0, 0],
            heard: [1, 2, 3, 0].into(),
            ..Seen::default()
        };
        // Job 6 was never acknowledged, and 0 only marks the end.
        let counts = seen.count(&[1, 2, 2, 3, 4, 5, 5, 6, 6, 0, 0]);
        assert_eq!((counts.jobs, counts.doubled), (5, 4));
        assert_eq!((counts.lost_pops, counts.missed_messages), (1, 2));
    }
}
