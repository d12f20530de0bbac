//! Discovers the members and polls each on its own thread, so that a hung one delays no other.
//!
//! Polling stops when no browser has asked for a while, and resumes with the next request.

use std::collections::BTreeMap;
use std::sync::{Arc, Condvar, Mutex, PoisonError, Weak};
use std::time::{Duration, Instant};

use group::verdict::Status;
use topology::{Failure, Kind, Link, Options, Resolve, Trust};

use super::report::{Report, overhear_sentinel};
use super::{Process, Target, lock, unix_ms};

pub const TIMEOUT: Duration = Duration::from_secs(3);
pub const MEMBERS_MAX: usize = 256;
const INTERVAL_MS: i64 = 1000;
pub const IDLE_AFTER: Duration = Duration::from_secs(30);
const FORGET_AFTER: Duration = Duration::from_secs(60);
/// A connection outlives a change of password, so the console logs in again this often.
const RELOGIN_AFTER: Duration = Duration::from_secs(10);

#[derive(Clone)]
pub struct Member {
    /// Its kind is unknown for a seed that has not answered. Its trust is the highest that anybody has given it.
    pub who: topology::Member,
    /// The last report. It is kept while the member is unreachable, and dropped when it refuses the login.
    pub report: Arc<Report>,
    pub failure: Option<Failure>,
    pub needs_login: bool,
    pub process: Option<Process>,
    /// The name of the machine of `redoubt node` that it is part of.
    pub machine: Option<String>,
    listed_at: Instant,
    poller: Poller,
}

#[derive(Clone, Copy, PartialEq)]
enum Poller {
    Stopped,
    Starting,
    Running,
}

impl Member {
    pub fn is_up(&self) -> bool {
        self.failure.is_none() && self.has_answered()
    }

    pub fn has_answered(&self) -> bool {
        self.report.time != 0
    }

    /// Whether it has missed a poll that has not timed out yet, as a frozen process does. Its report is then outdated.
    pub fn is_late(&self, now: i64) -> bool {
        self.is_up() && now - self.report.time > 2 * INTERVAL_MS
    }

    /// The verdict that it publishes, if it is part of a machine.
    pub fn verdict(&self) -> Option<Status> {
        Status::from_fields(&self.report.info.0.0)
    }
}

/// What every page calls the member at this address. A machine's data node and sentinel have the machine's name.
pub fn name_of(members: &Members, address: &str) -> String {
    let member = members.get(address);
    let process = member.and_then(|it| it.process.as_ref()).map(|it| it.name.as_str());
    process.or(member.and_then(|it| it.machine.as_deref())).unwrap_or(address).into()
}

/// By address.
pub type Members = BTreeMap<String, Member>;

struct State {
    members: Members,
    seeds: Vec<topology::Address>,
    asked_at: Instant,
    overheard_at: Option<Instant>,
    /// Some members come from an overheard hello.
    has_hearsay: bool,
}

pub struct Watch {
    pub target: Arc<Target>,
    pub options: Options,
    /// It serves no browser, so it keeps its connections and skips what is not recorded.
    is_recorder: bool,
    state: Mutex<State>,
    polled: Condvar,
}

impl Watch {
    pub fn new(target: Arc<Target>, options: Options) -> Arc<Watch> {
        Watch::start(target, options, false)
    }

    pub fn for_recorder(target: Arc<Target>, options: Options) -> Arc<Watch> {
        Watch::start(target, options, true)
    }

    fn start(target: Arc<Target>, options: Options, is_recorder: bool) -> Arc<Watch> {
        let state = State {
            members: Members::new(),
            seeds: target.seeds.iter().flat_map(topology::Address::expand).collect(),
            asked_at: Instant::now(),
            overheard_at: None,
            has_hearsay: false,
        };
        let options =
            Options { is_strict: true, tls: target.tls.clone(), timeout: TIMEOUT, ..options };
        options.ask_seeds_for_own_logins(&state.seeds);
        Arc::new(Watch {
            target,
            options,
            is_recorder,
            state: Mutex::new(state),
            polled: Condvar::new(),
        })
    }

    /// Takes over the addresses that another watch has found, since the seeds may be down by now.
    pub fn learn_from(self: &Arc<Self>, other: &Watch) {
        let known: Vec<_> = {
            let state = lock(&other.state);
            let all = state.members.values().map(|member| member.who.clone());
            all.filter(|who| who.trust > Trust::Hearsay || !state.has_hearsay).collect()
        };
        let mut state = lock(&self.state);
        known.into_iter().for_each(|who| self.list(&mut state, who));
    }

    pub fn is_anonymous(&self) -> bool {
        self.options.login.is_none() && self.options.sentinel_login.is_none()
    }

    /// The latest reports. This does not keep the polling going.
    pub fn latest(&self) -> Members {
        lock(&self.state).members.clone()
    }

    /// The latest reports. Waits for members that are being polled for the first time.
    pub fn members(self: &Arc<Self>) -> Members {
        let processes = self.target.control.as_ref().map(|control| control.processes());
        let seeds = self.seeds();
        let mut state = lock(&self.state);
        state.asked_at = Instant::now();
        let stopped = state.members.values().filter(|member| member.poller == Poller::Stopped);
        let stopped: Vec<_> = stopped.map(|member| member.who.clone()).collect();
        for who in stopped.into_iter().chain(seeds.into_iter().map(topology::Member::seed)) {
            self.list(&mut state, who);
        }
        for process in processes.into_iter().flatten() {
            let Ok(address) = process.address.parse() else { continue };
            let kind = Some(if process.is_sentinel { Kind::Sentinel } else { Kind::Node });
            self.list(&mut state, topology::Member { address, kind, trust: Trust::Full });
            if let Some(member) = state.members.get_mut(&process.address.replace(['[', ']'], "")) {
                member.process = Some(process);
            }
        }
        let is_starting = |state: &mut State| {
            state.members.values().any(|member| member.poller == Poller::Starting)
        };
        let waited = self.polled.wait_timeout_while(state, 2 * TIMEOUT, is_starting);
        waited.unwrap_or_else(PoisonError::into_inner).0.members.clone()
    }

    /// Every address of the seeds. They are looked up again only while no member answers, so a slow DNS does not delay the page.
    fn seeds(&self) -> Vec<topology::Address> {
        let has_answer = lock(&self.state).members.values().any(Member::is_up);
        if !has_answer {
            let seeds = self.target.seeds.iter().flat_map(topology::Address::expand).collect();
            lock(&self.state).seeds = seeds;
        }
        lock(&self.state).seeds.clone()
    }

    /// Connects to a listed member.
    pub fn connect(&self, address: &str) -> Result<Link, Failure> {
        let who = lock(&self.state).members.get(address).map(|member| member.who.clone());
        let who = who.ok_or(Failure::other("it is no longer a member"))?;
        let mut link = Link::open(&who, &self.options)?;
        // Unlike CLIENT SETNAME, this needs no permission.
        link.client.call(&["HELLO", "2", "SETNAME", topology::CONSOLE_CLIENT])?;
        Ok(link)
    }

    /// Notes that a member belongs to the group, and has it polled.
    fn list(self: &Arc<Self>, state: &mut State, who: topology::Member) {
        let address = &who.address.to_string();
        let is_full = state.members.len() >= MEMBERS_MAX && !state.members.contains_key(address);
        let is_left_out = self.target.distant.is_left_out(&who.address);
        if is_full || is_left_out || address.parse::<topology::Address>().is_err() {
            return;
        }
        let member = state.members.entry(address.into()).or_insert_with(|| Member {
            who: who.clone(),
            report: Arc::default(),
            failure: None,
            needs_login: false,
            process: None,
            machine: None,
            listed_at: Instant::now(),
            poller: Poller::Stopped,
        });
        member.who.kind = member.who.kind.or(who.kind);
        member.who.trust = member.who.trust.max(who.trust);
        member.listed_at = Instant::now();
        if member.poller == Poller::Stopped {
            let (watch, address) = (Arc::downgrade(self), address.to_owned());
            match spawn(move || poll_until_idle(&watch, &address)) {
                Ok(()) => member.poller = Poller::Starting,
                Err(error) => member.failure = Some(error.into()),
            }
        }
    }

    /// The member, unless its poller should stop.
    fn due(&self, address: &str) -> Option<Member> {
        let mut state = lock(&self.state);
        let is_idle = state.asked_at.elapsed() > IDLE_AFTER;
        // If its whole kind is gone, its address is the way back.
        let kind = state.members.get(address)?.who.kind;
        let has_peer = state
            .members
            .iter()
            .any(|(other, member)| other != address && member.who.kind == kind && member.is_up());
        let member = state.members.get_mut(address)?;
        let is_gone = !is_idle && has_peer && member.listed_at.elapsed() > FORGET_AFTER;
        if is_gone || self.target.distant.is_left_out(&member.who.address) {
            state.members.remove(address);
        } else if is_idle {
            member.poller = Poller::Stopped;
        } else {
            return Some(member.clone());
        }
        None
    }

    /// Polls once, and returns the connection if it is still usable.
    fn poll(self: &Arc<Self>, address: &str, last: &Member, link: Option<Link>) -> Option<Link> {
        let collect =
            |mut link| Ok((Report::collect(&mut link, &last.report, !self.is_recorder)?, link));
        // A role change closes the connections of a healthy node, so a quick failure is tried again.
        let started = Instant::now();
        let result =
            link.map(collect).filter(|result| result.is_ok() || started.elapsed() > TIMEOUT / 2);
        let result = result.unwrap_or_else(|| self.connect(address).and_then(collect));
        let mut state = lock(&self.state);
        self.polled.notify_all();
        let member = state.members.get_mut(address)?;
        member.poller = Poller::Running;
        member.failure = result.as_ref().err().cloned();
        if let Some(Failure::Denied(_) | Failure::Untrusted | Failure::Unproven) = member.failure {
            member.report = Arc::default();
            member.needs_login = true;
        }
        let (report, link) = result.ok()?;
        let neighbors = report.neighbors(member.who.trust);
        let may_have_sentinels =
            report.cluster.is_empty() && report.info.int("pubsub_channels") > Some(0);
        member.who.kind = Some(link.kind);
        member.needs_login = link.needs_login;
        member.report = Arc::new(report);
        let machines = member.verdict().map(|it| it.addresses).unwrap_or_default();
        neighbors.into_iter().for_each(|who| self.list(&mut state, who));
        for (address, member) in state.members.iter_mut().filter(|it| it.1.machine.is_none()) {
            member.machine = machines.iter().find(|it| it.has(address)).map(|it| it.name.clone());
        }
        if may_have_sentinels && self.is_anonymous() {
            self.find_sentinel(&mut state, address);
        }
        Some(link)
    }

    fn find_sentinel(self: &Arc<Self>, state: &mut State, node: &str) {
        let has_one = state.members.values().any(|member| member.who.kind == Some(Kind::Sentinel));
        if has_one || state.overheard_at.is_some_and(|at| at.elapsed() < RELOGIN_AFTER) {
            return;
        }
        state.overheard_at = Some(Instant::now());
        let (watch, node) = (Arc::clone(self), node.to_owned());
        // A later poll tries again.
        let _ = spawn(move || {
            let link = watch.connect(&node).ok();
            if let Some(address) = link.and_then(overhear_sentinel) {
                let mut state = lock(&watch.state);
                state.has_hearsay = true;
                let (kind, trust) = (Some(Kind::Sentinel), Trust::Hearsay);
                watch.list(&mut state, topology::Member { address, kind, trust });
            }
        });
    }
}

pub fn spawn(work: impl FnOnce() + Send + 'static) -> std::io::Result<()> {
    std::thread::Builder::new().name("console-poll".into()).spawn(work).map(drop)
}

fn poll_until_idle(watch: &Weak<Watch>, address: &str) {
    let (mut link, mut logged_in_at) = (None, Instant::now());
    while let Some(watch) = watch.upgrade()
        && let Some(member) = watch.due(address)
    {
        let is_login_due = logged_in_at.elapsed() >= RELOGIN_AFTER;
        if is_login_due {
            link.take_if(|_| !watch.is_recorder);
            logged_in_at = Instant::now();
        }
        // The recorder never stops, so it must not repeat a refused login every second.
        let is_refused = matches!(member.failure, Some(Failure::Denied(_)));
        if !watch.is_recorder || !is_refused || is_login_due || member.poller == Poller::Starting {
            link = watch.poll(address, &member, link);
        }
        drop(watch);
        // All members are polled at the same instant, so that their offsets can be compared.
        std::thread::sleep(Duration::from_millis((INTERVAL_MS - unix_ms() % INTERVAL_MS) as u64));
    }
}
