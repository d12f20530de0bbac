//! The clients of one round: one per machine and shard, so that both sides of a partition have some.
//!
//! A write adds a unique number to the shard's set and is never repeated. A read asks for the newest number of every
//! client that was acknowledged before the read began; if a master lacks one, the read is stale. Like common client
//! libraries, a client keeps its connection until an operation fails, and then looks the master up again.
//! With `--node` it uses the client port of its own machine, and after each failure that of the next.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use net::Client;
use resp::Value;

use super::group::{Group, NAME, connection};
use super::process::Process;
use super::report::Counts;

/// A hash tag in each third of the slots.
pub const TAGS: [&str; 3] = ["b", "c", "a"];
const LOGIN_TIMEOUT: Duration = Duration::from_millis(250);
const REPLY_TIMEOUT: Duration = Duration::from_millis(500);
const RETRY_PAUSE: Duration = Duration::from_millis(20);
const VALUES_PER_LOOKUP: usize = 1000;

/// The acknowledged writes to one set.
pub struct Ledger {
    pub shard: usize,
    key: String,
    pub values: Vec<u64>,
}

impl Ledger {
    /// The values that the master has.
    pub fn surviving(&self, master: &mut Client, cluster: bool) -> io::Result<Vec<u64>> {
        let parts = self
            .values
            .chunks(VALUES_PER_LOOKUP)
            .map(|values| look_up(master, &self.key, values, cluster));
        Ok(parts.collect::<io::Result<Vec<_>>>()?.concat())
    }
}

/// Which of the values are in the set. Fails unless a master answers: a replica's reads may be stale in any mode.
fn look_up(link: &mut Client, key: &str, values: &[u64], is_routed: bool) -> io::Result<Vec<u64>> {
    let mut words = vec!["SMISMEMBER".to_owned(), key.to_owned()];
    words.extend(values.iter().map(u64::to_string));
    let reply = if is_routed {
        link.call(&words)?
    } else {
        let mut requests = Vec::new();
        resp::encode_command(&mut requests, &["ROLE"]);
        resp::encode_command(&mut requests, &words);
        resp::encode_command(&mut requests, &["ROLE"]);
        link.send_raw(&requests)?;
        let [before, reply, after] = [link.receive()?, link.receive()?, link.receive()?];
        let is_master =
            |role: Value| role.as_array().and_then(|role| role.first()?.as_str()) == Some("master");
        if !is_master(before) || !is_master(after) {
            return Err(io::Error::other("the node is not a master"));
        }
        reply
    };
    let found = reply.as_array().ok_or_else(|| io::Error::other("the read was refused"))?;
    Ok(values
        .iter()
        .zip(found)
        .filter(|(_, found)| **found == Value::Int(1))
        .map(|(value, _)| *value)
        .collect())
}

/// The running clients. They stop when it is dropped.
pub struct Load {
    pub started: Instant,
    shared: Arc<Shared>,
    threads: Vec<JoinHandle<()>>,
}

struct Shared {
    keys: Vec<String>,
    nodes: Vec<SocketAddr>,
    /// Empty in a cluster and with `--node`.
    sentinels: Vec<SocketAddr>,
    /// The client ports of `--node`.
    routers: Vec<SocketAddr>,
    password: String,
    /// Between two writes of a client.
    period: Duration,
    stopping: AtomicBool,
    history: Mutex<History>,
}

struct History {
    last_value: u64,
    counts: Counts,
    /// By shard and machine: each value with the time of its acknowledgement.
    acknowledged: Vec<Vec<Vec<(u64, Instant)>>>,
}

impl Load {
    /// Starts the clients on sets that belong to this round.
    pub fn start(group: &Group<'_>, round: usize) -> Load {
        let (shards, machines) = (group.options.shards(), group.machines.len());
        let addresses = |all: &[Process]| all.iter().map(|process| process.port.public).collect();
        let acknowledged = vec![vec![Vec::new(); machines]; shards];
        let shared = Arc::new(Shared {
            keys: TAGS[..shards]
                .iter()
                .map(|tag| format!("drill:{{{tag}}}:{}", round + 1))
                .collect(),
            nodes: addresses(&group.nodes),
            sentinels: addresses(&group.sentinels),
            routers: group
                .nodes
                .iter()
                .flat_map(|it| &it.embedded)
                .map(|it| it.router.public)
                .collect(),
            password: group.password.clone(),
            period: Duration::from_secs((shards * machines) as u64) / group.options.rate,
            stopping: AtomicBool::new(false),
            history: Mutex::new(History { last_value: 0, counts: Counts::default(), acknowledged }),
        });
        let mut threads = Vec::new();
        for shard in 0..shards {
            for (machine, &ip) in group.machines.iter().enumerate() {
                let worker = Worker { shared: Arc::clone(&shared), shard, machine, ip };
                // Clients that take turns measure shorter outages than clients in step.
                let delay = shared.period * machine as u32 / machines as u32;
                threads.push(thread::spawn(move || {
                    thread::sleep(delay);
                    worker.run();
                }));
            }
        }
        Load { started: Instant::now(), shared, threads }
    }

    /// Fails unless every client has had a write acknowledged since then.
    pub fn all_have_written_since(&self, since: Instant) -> io::Result<()> {
        let history = self.shared.history();
        match history
            .acknowledged
            .iter()
            .flatten()
            .all(|writes| writes.last().is_some_and(|(_, at)| *at >= since))
        {
            true => Ok(()),
            false => {
                let Counts { refused, unknown, .. } = history.counts;
                Err(io::Error::other(format!(
                    "a client cannot write ({refused} writes refused, {unknown} unanswered)"
                )))
            }
        }
    }

    /// Stops the clients. The outage is the longest time after `fault_began` in which some shard acknowledged no write,
    /// apart from those of the `isolated` machine.
    pub fn finish(
        mut self,
        fault_began: Instant,
        isolated: Option<usize>,
    ) -> (Counts, Duration, Vec<Ledger>) {
        self.stop();
        let history = self.shared.history();
        let (mut outage, mut ledgers) = (Duration::ZERO, Vec::new());
        for (shard, machines) in history.acknowledged.iter().enumerate() {
            let connected =
                machines.iter().enumerate().filter(|(machine, _)| Some(*machine) != isolated);
            let mut times: Vec<Instant> = connected
                .flat_map(|(_, writes)| writes)
                .map(|(_, at)| fault_began.max(*at))
                .collect();
            times.sort();
            outage = times.windows(2).map(|pair| pair[1] - pair[0]).fold(outage, Duration::max);
            let values = machines.iter().flatten().map(|(value, _)| *value).collect();
            ledgers.push(Ledger { shard, key: self.shared.keys[shard].clone(), values });
        }
        (history.counts, outage, ledgers)
    }

    fn stop(&mut self) {
        self.shared.stopping.store(true, Ordering::Relaxed);
        for thread in self.threads.drain(..) {
            thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));
        }
    }
}

impl Drop for Load {
    fn drop(&mut self) {
        self.stop();
    }
}

impl Shared {
    fn history(&self) -> MutexGuard<'_, History> {
        self.history.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// One client.
struct Worker {
    shared: Arc<Shared>,
    shard: usize,
    machine: usize,
    ip: IpAddr,
}

impl Worker {
    fn run(&self) {
        let (mut link, mut informant) = (None, self.machine);
        while !self.shared.stopping.load(Ordering::Relaxed) {
            let began = Instant::now();
            link = link.or_else(|| {
                let master = self.find_master(informant);
                informant += usize::from(master.is_none() || !self.shared.routers.is_empty());
                self.connect(master?)
            });
            link = link.and_then(|mut link| {
                self.write(&mut link).and_then(|()| self.read(&mut link)).map(|()| link)
            });
            let pause = if link.is_some() {
                self.shared.period
            } else {
                RETRY_PAUSE.max(self.shared.period)
            };
            thread::sleep(pause.saturating_sub(began.elapsed()));
        }
    }

    fn connect(&self, to: SocketAddr) -> Option<Client> {
        let mut link =
            connection(self.ip, &self.shared.password, LOGIN_TIMEOUT).log_in(&to.into()).ok()?;
        link.set_timeout(REPLY_TIMEOUT);
        Some(link)
    }

    /// Asks one sentinel or cluster node. The result is always one of the drill's own nodes.
    fn find_master(&self, informant: usize) -> Option<SocketAddr> {
        let Shared { nodes, sentinels, routers, keys, .. } = &*self.shared;
        if !routers.is_empty() {
            return Some(routers[informant % routers.len()]);
        }
        let named = if sentinels.is_empty() {
            let node = nodes[informant % nodes.len()];
            match self.connect(node)?.call(&["EXISTS", &keys[self.shard]]).ok()? {
                Value::Error(moved) => {
                    String::from_utf8_lossy(&moved).rsplit(' ').next()?.to_owned()
                }
                _ => return Some(node),
            }
        } else {
            let mut sentinel = self.connect(sentinels[informant % sentinels.len()])?;
            topology::current_master(&mut sentinel, NAME).ok()?.1.address.to_string()
        };
        named.parse().ok().filter(|address| nodes.contains(address))
    }

    fn write(&self, link: &mut Client) -> Option<()> {
        let value = {
            let mut history = self.shared.history();
            history.last_value += 1;
            history.last_value
        };
        let reply = link.call(&["SADD", &self.shared.keys[self.shard], &value.to_string()]);
        let mut history = self.shared.history();
        match reply {
            Ok(Value::Int(_)) => {
                history.counts.acknowledged += 1;
                history.acknowledged[self.shard][self.machine].push((value, Instant::now()));
                return Some(());
            }
            Ok(_) => history.counts.refused += 1,
            Err(_) => history.counts.unknown += 1,
        }
        None
    }

    fn read(&self, link: &mut Client) -> Option<()> {
        let newest: Vec<u64> = self.shared.history().acknowledged[self.shard]
            .iter()
            .filter_map(|writes| Some(writes.last()?.0))
            .collect();
        let found =
            look_up(link, &self.shared.keys[self.shard], &newest, self.shared.sentinels.is_empty())
                .ok()?;
        let counts = &mut self.shared.history().counts;
        counts.reads += 1;
        counts.stale += u64::from(found != newest);
        Some(())
    }
}
