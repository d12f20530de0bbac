//! The machine that keeps a [`Topology`] current: which names to look up, whom to ask, and whose answers count. It does no I/O.
//!
//! The driver calls [`Discovery::handle_input`] and [`Discovery::handle_timeout`], executes the outputs in order, and sleeps until
//! [`Discovery::poll_timeout`].
//!
//! Invariants:
//!
//! - A name has at most one lookup in flight, and a source at most one connection. Neither delays any other.
//! - While no source answers, nothing is forgotten: neither a member, nor an address, nor an answer.
//! - An answer counts only if it comes from a seed's current address, or from a member with the expected ID.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::{IpAddr, SocketAddr};
use stdx::{MonoMs, show_host_port};

use crate::{Address, Claim, Failure, Topology, Trust};

/// The period of timeouts, and the pause before a failed source is tried again.
const TICK_MS: u64 = 250;
/// The pause after a source that answers but cannot be used.
const UNUSABLE_MS: u64 = 5000;
const WRONG_ID: &str = "it does not have the ID of the member that was at this address";
const LOOKUP_MS: u64 = 1000;
/// How long the answer of a silent source counts. It must expire, or a group that was rebuilt with lower epochs would be ignored.
const ANSWER_MS: u64 = 30_000;
/// How long its word on the liveness of nodes counts.
const LIVENESS_MS: u64 = 3000;
/// After this long without any answer, the topology reports that it has no source.
const SILENCE_MS: u64 = 5000;
const SENTINELS_MAX: usize = 64;
const CLUSTER_SOURCES: usize = 3;
/// A cluster node is replaced as a source after this time, since it may be cut off from the majority.
const CLUSTER_TURN_MS: u64 = 5000;

/// What to follow.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Target {
    /// The group that the sentinels monitor under this name.
    Group(String),
    /// A cluster.
    Cluster,
}

/// Another member that can be asked, as a source lists it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Source {
    /// Where it listens.
    pub address: Address,
    /// Its sentinel ID or cluster node ID.
    pub id: String,
    /// The trust that a fully trusted source would pass on to it.
    pub trust: Trust,
}

/// What a source says.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Answer {
    /// Its own ID; empty if it may not be asked for that.
    pub id: String,
    /// The data nodes.
    pub claims: Vec<Claim>,
    /// The members that can be asked the same.
    pub sources: Vec<Source>,
}

/// What the driver has found out.
#[derive(Debug)]
pub enum Input {
    /// The result of [`Output::Resolve`].
    Resolved(String, Result<Vec<IpAddr>, String>),
    /// A watched source has answered. The driver asks again while [`Discovery::is_watching`] it.
    Answered(SocketAddr, Answer),
    /// The connection of an [`Output::Watch`] has ended.
    Closed(SocketAddr, Option<Failure>),
}

/// What the driver has to do.
#[derive(Debug, PartialEq)]
pub enum Output {
    /// Look up a host name.
    Resolve(String),
    /// Connect to a source and keep asking it.
    Watch(SocketAddr, Trust),
    /// Tell the user of the topology.
    Notify(Notice),
}

/// News for the user of the topology.
#[derive(Debug, PartialEq)]
pub enum Notice {
    /// The new view.
    Changed(Topology),
    /// The source with this description has a new problem.
    Failed(String, Failure),
    /// It answers again.
    Recovered(String),
}

#[derive(Default)]
struct Name {
    /// The last successful lookup, in order, so that IPv4 comes first.
    ips: Vec<IpAddr>,
    error: Option<String>,
    /// `None` while a lookup is in flight.
    due_at: Option<MonoMs>,
}

/// An address that can be asked.
struct Candidate {
    host: String,
    trust: Trust,
    /// The IDs that may answer here; `None` for any.
    ids: Option<BTreeSet<String>>,
}

/// The state of the connection to a candidate.
#[derive(Default)]
struct Contact {
    is_open: bool,
    /// The driver has to close it.
    is_dismissed: bool,
    /// When it was last opened, or when the pause after its closing began to count.
    since: Option<MonoMs>,
    failure: Option<Failure>,
    /// The ID in its last accepted answer.
    id: String,
}

struct Heard {
    source: SocketAddr,
    trust: Trust,
    at: MonoMs,
    is_recent: bool,
    answer: Answer,
}

/// See the module's documentation.
pub struct Discovery {
    target: Target,
    seeds: Vec<Address>,
    names: BTreeMap<String, Name>,
    candidates: BTreeMap<SocketAddr, Candidate>,
    contacts: BTreeMap<SocketAddr, Contact>,
    /// In the order in which they last changed, which breaks ties between equal epochs.
    heard: Vec<Heard>,
    /// The candidates and the topology must be derived again.
    is_outdated: bool,
    topology: Topology,
    tick_at: MonoMs,
    outputs: VecDeque<Output>,
}

impl Discovery {
    /// A machine whose first timeout is due.
    pub fn new(target: Target, seeds: Vec<Address>) -> Discovery {
        let (names, candidates, contacts, heard, topology, tick_at, outputs) = Default::default();
        let is_outdated = true;
        Discovery {
            target,
            seeds,
            names,
            candidates,
            contacts,
            heard,
            is_outdated,
            topology,
            tick_at,
            outputs,
        }
    }

    /// The current view.
    pub fn topology(&self) -> &Topology {
        &self.topology
    }

    /// Whether the driver should keep asking this source.
    pub fn is_watching(&self, source: SocketAddr) -> bool {
        self.contacts.get(&source).is_some_and(|contact| contact.is_open && !contact.is_dismissed)
    }

    /// The next thing to do.
    pub fn poll_output(&mut self) -> Option<Output> {
        self.outputs.pop_front()
    }

    /// When to call [`Discovery::handle_timeout`]. Only that call changes it.
    pub fn poll_timeout(&self) -> MonoMs {
        self.tick_at
    }

    /// Lets time pass.
    pub fn handle_timeout(&mut self, now: MonoMs) {
        self.tick_at = now + TICK_MS;
        self.advance(now);
    }

    /// Takes a result.
    pub fn handle_input(&mut self, now: MonoMs, input: Input) {
        match input {
            Input::Resolved(name, result) => self.resolved(now, &name, result),
            Input::Answered(source, answer) => self.answered(now, source, answer),
            Input::Closed(source, failure) => {
                if let Some(failure) = failure {
                    self.set_failure(source, Some(failure));
                }
                if let Some(contact) = self.contacts.get_mut(&source) {
                    let is_unusable = [
                        Some(Failure::Untrusted),
                        Some(Failure::Unproven),
                        Some(Failure::other(WRONG_ID)),
                    ]
                    .contains(&contact.failure);
                    let pause_ms = if is_unusable { UNUSABLE_MS } else { 0 };
                    (contact.is_open, contact.since) = (false, Some(now + pause_ms));
                }
            }
        }
        self.advance(now);
    }

    fn resolved(&mut self, now: MonoMs, host: &str, result: Result<Vec<IpAddr>, String>) {
        let Some(name) = self.names.get_mut(host) else { return };
        name.due_at = Some(now + if name.ips.is_empty() { TICK_MS } else { LOOKUP_MS });
        let error = result.as_ref().err().cloned();
        if let Ok(ips) = result {
            let ips: Vec<_> = BTreeSet::from_iter(ips).into_iter().collect();
            self.is_outdated |= std::mem::replace(&mut name.ips, ips) != name.ips;
        }
        if std::mem::replace(&mut name.error, error.clone()).is_some() != error.is_some() {
            self.is_outdated = true;
            let failed = |why: String| Notice::Failed(host.into(), Failure::other(why));
            self.outputs.extend(error.map(failed).map(Output::Notify));
        }
    }

    fn answered(&mut self, now: MonoMs, source: SocketAddr, answer: Answer) {
        let Some(candidate) = self.candidates.get(&source) else { return };
        let (trust, contact) = (candidate.trust, self.contacts.entry(source).or_default());
        if candidate.ids.as_ref().is_some_and(|ids| !ids.contains(&answer.id)) {
            contact.is_dismissed = true;
            return self.set_failure(source, Some(Failure::other(WRONG_ID)));
        }
        contact.id.clone_from(&answer.id);
        self.set_failure(source, None);
        match self.heard.iter_mut().find(|heard| heard.source == source) {
            Some(heard) if heard.answer == answer && heard.trust == trust => heard.at = now,
            _ => {
                self.heard.retain(|heard| heard.source != source);
                self.heard.push(Heard { source, trust, at: now, is_recent: true, answer });
                self.is_outdated = true;
            }
        }
    }

    fn set_failure(&mut self, source: SocketAddr, failure: Option<Failure>) {
        let (Some(contact), Some(Candidate { host, .. })) =
            (self.contacts.get_mut(&source), self.candidates.get(&source))
        else {
            return;
        };
        let is_news = std::mem::replace(&mut contact.failure, failure.clone()) != failure;
        let ips = self.names.get(host).map_or(&[][..], |name| &name.ips);
        // Many servers listen on only one family of a name such as `localhost`.
        if is_news && ips.first().is_none_or(|first| first.is_ipv4() == source.is_ipv4()) {
            let mut who = show_host_port(host, source.port());
            if !ips.is_empty() {
                who += &format!(" ({})", source.ip());
            }
            self.outputs.push_back(Output::Notify(match failure {
                Some(failure) => Notice::Failed(who, failure),
                None => Notice::Recovered(who),
            }));
        }
    }

    fn advance(&mut self, now: MonoMs) {
        let silent_ms = self.heard.iter().map(|heard| now.since(heard.at)).min();
        let has_recent = silent_ms.is_some_and(|ms| ms < LIVENESS_MS);
        if has_recent {
            let count = self.heard.len();
            self.heard.retain(|heard| now.since(heard.at) < ANSWER_MS);
            self.is_outdated |= self.heard.len() < count || !self.topology.has_source;
            for heard in &mut self.heard {
                let is_recent = now.since(heard.at) < LIVENESS_MS;
                self.is_outdated |= std::mem::replace(&mut heard.is_recent, is_recent) != is_recent;
            }
        }
        let has_source = silent_ms.is_some_and(|ms| ms < SILENCE_MS);
        if std::mem::take(&mut self.is_outdated) || has_source != self.topology.has_source {
            self.list_names(now);
            self.list_candidates();
            self.merge(now, has_source);
        }
        for (host, name) in &mut self.names {
            if name.due_at.take_if(|due_at| *due_at <= now).is_some() {
                self.outputs.push_back(Output::Resolve(host.clone()));
            }
        }
        self.choose_sources(now);
    }

    /// Replicas are looked up too, because DNS may fail together with the master.
    fn list_names(&mut self, now: MonoMs) {
        let answers = self.heard.iter().map(|heard| &heard.answer);
        let nodes = answers.clone().flat_map(|answer| &answer.claims).map(|claim| &claim.address);
        let sources = answers.flat_map(|answer| &answer.sources).map(|source| &source.address);
        let all = self.seeds.iter().chain(nodes).chain(sources);
        let hosts: BTreeSet<_> =
            all.filter(|at| at.literal().is_none()).map(|at| &at.host).collect();
        // The old master is missing from a sentinel's answer for a moment, so a failing name is never dropped.
        self.names.retain(|host, name| {
            hosts.contains(host)
                || name.due_at.is_none()
                || (name.error.is_some() && !name.ips.is_empty())
        });
        for host in hosts {
            self.names.entry(host.clone()).or_insert(Name { due_at: Some(now), ..Name::default() });
        }
    }

    fn addrs(&self, address: &Address) -> impl Iterator<Item = SocketAddr> {
        let (ips, port) = (self.names.get(&address.host).map(|name| &name.ips), address.port);
        let named = ips.into_iter().flatten().map(move |ip| SocketAddr::new(*ip, port));
        address.literal().into_iter().chain(named)
    }

    fn list_candidates(&mut self) {
        let mut all = BTreeMap::new();
        for seed in &self.seeds {
            // An address that DNS no longer confirms may have been reused.
            let is_stale = self.names.get(&seed.host).is_some_and(|name| name.error.is_some());
            for addr in self.addrs(seed) {
                let last = self.contacts.get(&addr).filter(|last| is_stale && !last.id.is_empty());
                let ids = last.map(|last| [last.id.clone()].into());
                all.insert(addr, Candidate { host: seed.host.clone(), trust: Trust::Full, ids });
            }
        }
        for heard in &self.heard {
            for Source { address, id, trust } in &heard.answer.sources {
                let Some(addr) = self.addrs(address).next() else { continue };
                let (host, ids) = (address.host.clone(), Some(BTreeSet::new()));
                let candidate =
                    all.entry(addr).or_insert(Candidate { host, trust: Trust::Hearsay, ids });
                candidate.trust = candidate.trust.max(heard.trust.min(*trust));
                if let Some(ids) = candidate.ids.as_mut().filter(|_| !id.is_empty()) {
                    ids.insert(id.clone());
                }
            }
        }
        // A member that answers stays a source when the others that listed it are gone.
        for heard in
            self.heard.iter().filter(|heard| heard.is_recent && !heard.answer.id.is_empty())
        {
            if let Some(old) = self.candidates.remove(&heard.source).filter(|old| old.ids.is_some())
            {
                all.entry(heard.source).or_insert(old);
            }
        }
        self.contacts.retain(|addr, contact| contact.is_open || all.contains_key(addr));
        self.candidates = all;
    }

    fn merge(&mut self, now: MonoMs, has_source: bool) {
        let claims = self.heard.iter().flat_map(|heard| {
            let resolved = |claim: &Claim| self.addrs(&claim.address).next();
            heard.answer.claims.iter().map(move |claim| (claim, resolved(claim), heard.is_recent))
        });
        let mut merged = self.topology.merge(now, claims.collect());
        merged.has_source = has_source;
        if merged != self.topology {
            self.topology = merged.clone();
            self.outputs.push_back(Output::Notify(Notice::Changed(merged)));
        }
    }

    /// Watches every sentinel, or the cluster nodes that have not been asked for the longest time.
    fn choose_sources(&mut self, now: MonoMs) {
        let is_cluster = self.target == Target::Cluster;
        let limit = if is_cluster { CLUSTER_SOURCES } else { SENTINELS_MAX };
        let mut open = 0;
        for (addr, contact) in self.contacts.iter_mut().filter(|(_, contact)| contact.is_open) {
            let is_over = contact.since.is_some_and(|since| now.since(since) >= CLUSTER_TURN_MS);
            contact.is_dismissed |=
                !self.candidates.contains_key(addr) || (is_over && self.candidates.len() > limit);
            open += 1;
        }
        if open >= limit {
            return;
        }
        let mut idle: Vec<_> = (self.candidates.iter())
            .filter_map(|(&addr, candidate)| match self.contacts.get(&addr) {
                Some(contact) if contact.is_open => None,
                contact => Some((contact.and_then(|contact| contact.since), addr, candidate.trust)),
            })
            .filter(|(since, ..)| since.is_none_or(|since| now.since(since) >= TICK_MS))
            .collect();
        idle.sort();
        for (_, addr, trust) in idle.into_iter().take(limit - open) {
            let contact = self.contacts.entry(addr).or_default();
            (contact.is_open, contact.is_dismissed, contact.since) = (true, false, Some(now));
            self.outputs.push_back(Output::Watch(addr, trust));
        }
    }
}
