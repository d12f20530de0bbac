//! The driver of [`Discovery`]: one thread for its timeouts, one for each lookup and one for each watched source, so that a frozen
//! source or resolver delays nothing else.

mod events;

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, PoisonError};

use net::Client;
use os::sync::{Mutex, MutexGuard};
use os::thread::{self, Thread};
use os::time::{Duration, Instant};
use stdx::MonoMs;

use self::events::{Events, Heard};
use crate::report::cluster_nodes;
use crate::{
    Address, Answer, Claim, Discovery, Failure, Input, Instance, Kind, Link, Liveness, Login,
    Member, Notice, Options, Output, Record, Source, Target, Topology, Trust, items, text,
};

const POLL: Duration = Duration::from_millis(250);
/// The pause between two questions, however often a refresh is requested.
const POLL_MIN: Duration = Duration::from_millis(10);
/// How often a sentinel is asked for the replicas and the other sentinels.
const LIST_PERIOD: Duration = Duration::from_secs(1);
/// Sentinels never forget a peer. One that has sent no hello for this long may serve another group by now.
const HELLO_MS_MAX: u64 = 60_000;
/// Heartbeats that may stand in for a question. Not every change has an event.
const HEARTBEATS: usize = 3;

/// Follows a group or cluster in the background, until [`Watcher::stop`].
pub struct Watcher {
    target: Target,
    options: Options,
    /// It takes the place of the one in `options`.
    login: Mutex<Option<Login>>,
    machine: Mutex<Discovery>,
    notify: Box<dyn Fn(Notice) + Send + Sync>,
    /// The threads that poll cluster nodes.
    pollers: Mutex<BTreeMap<SocketAddr, Thread>>,
    refreshes: AtomicU64,
    is_stopped: AtomicBool,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

fn now() -> MonoMs {
    MonoMs(os::sys::monotonic_us() / 1000)
}

fn spawn(work: impl FnOnce() + Send + 'static) -> io::Result<()> {
    thread::Builder::new().name("discovery".into()).spawn(work)
}

impl Watcher {
    /// `notify` gets the notices in order. It must not call the watcher.
    pub fn start(
        target: Target,
        seeds: Vec<Address>,
        options: Options,
        notify: impl Fn(Notice) + Send + Sync + 'static,
    ) -> io::Result<Arc<Watcher>> {
        let watcher = Arc::new(Watcher {
            machine: Mutex::new(Discovery::new(target.clone(), seeds.clone())),
            target,
            login: Mutex::new(options.login.clone()),
            options,
            notify: Box::new(notify),
            pollers: Mutex::default(),
            refreshes: AtomicU64::new(0),
            is_stopped: AtomicBool::new(false),
        });
        let own = Arc::clone(&watcher);
        spawn(move || {
            own.options.ask_seeds_for_own_logins(&seeds);
            while !own.is_stopped.load(Relaxed) {
                let wake_at = own.drive(|machine| machine.handle_timeout(now())).poll_timeout();
                thread::sleep(Duration::from_millis(wake_at.since(now())));
            }
        })?;
        Ok(watcher)
    }

    /// Ends the notices at once, and each thread after its current wait.
    pub fn stop(&self) {
        self.is_stopped.store(true, Relaxed);
    }

    /// Has the cluster nodes asked again now. Sentinels announce their changes, and are asked after the current wait.
    pub fn refresh(&self) {
        self.refreshes.fetch_add(1, Relaxed);
        lock(&self.pollers).values().for_each(Thread::unpark);
    }

    /// The current view.
    pub fn topology(&self) -> Topology {
        lock(&self.machine).topology().clone()
    }

    /// Replaces the login. Connections to sentinels are opened again with it.
    pub fn set_login(&self, login: Login) {
        *lock(&self.login) = Some(login);
    }

    /// How it connects, with its first login.
    pub fn options(&self) -> &Options {
        &self.options
    }

    fn drive(self: &Arc<Self>, step: impl FnOnce(&mut Discovery)) -> MutexGuard<'_, Discovery> {
        let mut machine = lock(&self.machine);
        step(&mut machine);
        while let Some(output) = machine.poll_output().filter(|_| !self.is_stopped.load(Relaxed)) {
            let own = Arc::clone(self);
            let (spawned, failed) = match output {
                Output::Notify(notice) => {
                    (self.notify)(notice);
                    continue;
                }
                Output::Resolve(name) => {
                    let failed = Input::Resolved(name.clone(), Err("cannot start a thread".into()));
                    (spawn(move || own.resolve(name)), failed)
                }
                Output::Watch(source, trust) => {
                    let failed =
                        Input::Closed(source, Some(Failure::other("cannot start a thread")));
                    (spawn(move || own.watch(source, trust)), failed)
                }
            };
            if spawned.is_err() {
                machine.handle_input(now(), failed);
            }
        }
        machine
    }

    fn resolve(self: &Arc<Self>, name: String) {
        let ips = os::net::resolve(&name, 1).map(|addrs| addrs.map(|addr| addr.ip()).collect());
        let input = Input::Resolved(name, ips.map_err(|error| error.to_string()));
        self.drive(|machine| machine.handle_input(now(), input));
    }

    /// Returns whether to ask again.
    fn report(self: &Arc<Self>, source: SocketAddr, answer: Answer) -> bool {
        let input = Input::Answered(source, answer);
        self.drive(|machine| machine.handle_input(now(), input)).is_watching(source)
            && !self.is_stopped.load(Relaxed)
    }

    fn watch(self: &Arc<Self>, source: SocketAddr, trust: Trust) {
        let options = Options { login: lock(&self.login).clone(), ..self.options.clone() };
        let open = |kind, probe: &[&str]| {
            let member = Member { address: source.into(), kind: Some(kind), trust };
            Link::open_with(&member, &options, probe, |_| kind)
        };
        let result = match &self.target {
            Target::Group(name) => {
                let open = || open(Kind::Sentinel, &["SENTINEL", "MASTER", name]);
                open().and_then(|link| self.follow_sentinel(link, open()?.client, name, &options))
            }
            Target::Cluster => {
                lock(&self.pollers).insert(source, thread::current());
                let link = open(Kind::Node, &["CLUSTER", "NODES"]);
                let result = link.and_then(|link| self.follow_node(link));
                lock(&self.pollers).remove(&source);
                result
            }
        };
        // A source may end the connections of a login that has been replaced.
        let failure = result.err().filter(|_| *lock(&self.login) == options.login);
        self.drive(|machine| machine.handle_input(now(), Input::Closed(source, failure)));
    }

    /// Asks after each event, and regularly in case the user may not subscribe.
    fn follow_sentinel(
        self: &Arc<Self>,
        mut link: Link,
        events: Client,
        name: &str,
        opened_with: &Options,
    ) -> Result<(), Failure> {
        let mut events = Events::subscribe(events, name)?;
        let (mut previous, mut refreshes) = (Answer::default(), 0);
        let id = link.optional(&["SENTINEL", "MYID"])?.as_str().unwrap_or_default().to_owned();
        let (mut replicas, mut peers, mut listed_at) = (Vec::new(), Vec::new(), None::<Instant>);
        loop {
            let (master, claim) = current_master(&mut link.client, name)?;
            if listed_at.is_none_or(|at| at.elapsed() >= LIST_PERIOD) {
                if master.has("node-id") {
                    link.learn_about_proofs(&self.options.proofs)?;
                }
                replicas = Instance::list(&link.optional(&["SENTINEL", "REPLICAS", name])?);
                peers = Instance::list(&link.optional(&["SENTINEL", "SENTINELS", name])?);
                peers.retain(|peer| peer.number("last-hello-message") < Some(HELLO_MS_MAX));
                listed_at = Some(Instant::now());
            }
            let trust = Trust::Full.for_peer(link.needs_login, &master);
            let source = |peer: &Instance| Source {
                address: peer.address(),
                id: peer.get("runid").into(),
                trust,
            };
            let mut answer = Answer {
                id: id.clone(),
                claims: [claim].into_iter().chain(replicas.iter().map(Claim::from)).collect(),
                sources: peers.iter().map(source).collect(),
            };
            let has_changed = std::mem::replace(&mut previous, answer.clone()) != answer;
            if has_changed || answer.claims[0].liveness != Some(Liveness::Up) {
                events.stay_alert();
            }
            for _ in 0..=HEARTBEATS {
                if !self.report(link.peer, answer.clone())
                    || *lock(&self.login) != opened_with.login
                {
                    return Ok(());
                }
                match events.wait()? {
                    Heard::NoChange if refreshes == self.refreshes.load(Relaxed) => continue,
                    // The failover may be over before the next question is answered.
                    Heard::Event(channel, payload)
                        if channel == "+odown"
                            && is_about(&payload, name, &answer.claims[0].address) =>
                    {
                        answer.claims[0].liveness = Some(Liveness::Down);
                        self.report(link.peer, answer);
                    }
                    _ => {}
                }
                break;
            }
            if std::mem::replace(&mut refreshes, self.refreshes.load(Relaxed)) != refreshes {
                events.stay_alert();
            }
        }
    }

    fn follow_node(self: &Arc<Self>, mut link: Link) -> Result<(), Failure> {
        loop {
            link.learn_about_proofs(&self.options.proofs)?;
            let mut nodes = cluster_nodes(&mut link)?;
            nodes.retain(|node| node.is_member() && !node.host.is_empty());
            if nodes.iter().all(|node| node.slots.is_empty()) {
                return Err(Failure::other("it knows no node with slots"));
            }
            let mut answer = Answer::default();
            for node in nodes {
                if node.is_myself {
                    answer.id.clone_from(&node.id);
                }
                let (address, id) = (node.address(), node.id.clone());
                answer.sources.push(Source { address, id, trust: Trust::Full });
                answer.claims.push(node.into());
            }
            if !self.report(link.peer, answer) {
                return Ok(());
            }
            thread::sleep(POLL_MIN);
            thread::park_timeout(POLL);
        }
    }
}

fn is_about(payload: &str, name: &str, master: &Address) -> bool {
    payload.starts_with(&format!("master {name} {} {} ", master.host, master.port))
}

/// Asks a sentinel for its SENTINEL MASTER entry, and for the node to which it sends clients. In sync mode it
/// names none while no master is appointed; the entry's master is then a suspect. It keeps its epoch, or an outdated
/// answer would bring back a former master.
pub fn current_master(sentinel: &mut Client, name: &str) -> Result<(Instance, Claim), Failure> {
    let mut ask = |what| Failure::check(sentinel.call(&["SENTINEL", what, name])?);
    // A failover's leader shows the new epoch beside the old address here, so the address comes from a second, later question.
    let entry = Instance(Record::from_pairs(&ask("MASTER")?));
    let reply = ask("GET-MASTER-ADDR-BY-NAME")?;
    let is_unnamed = items(&reply).is_empty();
    let named = match items(&reply) {
        [] => Some(entry.address()),
        [host, port] => text(port).parse().ok().map(|port| Address::new(text(host), port)),
        _ => None,
    };
    // With two sites, a takeover begins a generation that outranks every epoch of the old one.
    let tenure = entry.get("sync-tenure").split_once('.').and_then(|(generation, epoch)| {
        generation.parse::<u64>().ok()?.checked_mul(1 << 28)?.checked_add(epoch.parse().ok()?)
    });
    let (address, config_epoch) = (named.zip(tenure.or(entry.number("config-epoch"))))
        .ok_or_else(|| Failure::other("its reply is malformed"))?;
    let mut claim = Claim::sole_master(address, config_epoch, Liveness::Up);
    if claim.address == entry.address() {
        (claim.ids, claim.liveness) = (Claim::from(&entry).ids, Some(entry.liveness()));
    }
    if is_unnamed {
        claim.liveness = Some(Liveness::Suspected);
    }
    Ok((entry, claim))
}
