//! A data node's part in its group. The timers here affect availability only: [`Proposer`] refuses what is unsafe.

mod auto;
mod election;
mod founding;
mod lapse;
mod limp;
mod members;
mod pace;
mod seats;
mod sites;
mod status;
mod waking;

pub use auto::{AutoFacts, Distance, GIVE_UP_MS, Promotion};
pub use founding::Mandate;
pub use sites::SiteFacts;
pub use status::Service;

use crate::{Ballot, Id, Moves, Order, Poll, Proposer, Record, Report, Summary, Trouble};
use election::Election;
use founding::Founding;
use members::Members;
use std::collections::{BTreeMap, BTreeSet};
use stdx::{MonoMs, Prng};

/// The state of the node, read before each step.
#[derive(Clone, Debug, Default)]
pub struct Facts {
    /// See [`Member::incarnation`](crate::Member::incarnation).
    pub incarnation: Id,
    /// The replication ID.
    pub history: String,
    /// The tenure that wrote the end of the log, and the offset.
    pub position: (Ballot, u64),
    /// The node started from an RDB or AOF.
    pub has_loaded_file: bool,
    /// A full sync is replacing the data.
    pub is_loading: bool,
    /// `replica-priority`
    pub priority: u32,
    /// Why it cannot be a member as a replica, and the remedy.
    pub unfit: Option<(&'static str, &'static str)>,
    /// Its settings allow its promotion.
    pub may_lead: bool,
    /// See [`Summary::is_impaired`].
    pub is_impaired: bool,
    /// Its disk is much slower than the other nodes'.
    pub has_slow_disk: bool,
    /// Its clock is not compared with the other nodes' yet. It puts an election off, for a limited time.
    pub awaits_clock: bool,
    /// It has neither save points nor an AOF.
    pub is_volatile: bool,
    /// Its state file does not yet tell who it is, or whether its AOF is complete.
    pub is_unsaved: bool,
    /// The voter on its machine has no seat yet.
    pub awaits_seat: bool,
    /// How many voters exist in its site, if that is known. Missing ones beyond that lose their seats at once.
    pub voter_count: Option<usize>,
    /// Whether it may write the first record.
    pub mandate: Mandate,
    /// It started in sync mode, and has not served since.
    pub needs_record: bool,
    /// It follows no master.
    pub is_master: bool,
    /// Replies wait for the last step's [`Agent::awaited`].
    pub is_serving: bool,
    /// It is handing over or shutting down, and should not campaign.
    pub is_leaving: bool,
    /// It is shutting down.
    pub is_stopping: bool,
    /// The offsets that connected replicas have acknowledged, by incarnation.
    pub acks: BTreeMap<Id, u64>,
    /// The replicas that lack an offset which another has acknowledged: that offset, and the milliseconds beyond their usual delay.
    pub behind: BTreeMap<Id, (u64, u64)>,
    /// The replicas whose connection this node is too busy to serve.
    pub unserved: BTreeSet<Id>,
    /// See [`Summary::busy_ms`].
    pub busy_ms: u64,
    /// `replication-mode sync`
    pub wants_sync: bool,
    /// `sync-min-copies`; 0 for `auto`.
    pub min_copies: u32,
    /// It has been 1 since the automatic minimum was raised, which undoes that.
    pub resets_minimum: bool,
    /// `sync-ack-timeout`
    pub ack_timeout_ms: u64,
    /// A replica that has lapsed or limps may be removed before that timeout.
    pub drops_limping: bool,
    /// Why no first record may be written.
    pub obstacle: Option<Trouble>,
    /// Why the journal cannot be saved.
    pub disk_error: Option<String>,
    /// Why this master would refuse writes in any mode.
    pub refusal: Option<Trouble>,
    /// See [`Summary::survivor`].
    pub survivor: Option<String>,
    /// Where a group has stopped for this node's call.
    pub usurper: Option<String>,
    /// In a cluster, the shard's other nodes that answer on the bus.
    pub siblings: Vec<String>,
    /// It follows a master, and the link is up.
    pub is_linked: bool,
    /// Seconds since 1970. A new generation starts here, to outrank those that nobody present remembers.
    pub unix_secs: u64,
    /// In a cluster, the nodes that should be voters. All sentinels should.
    pub wanted_voters: Option<Vec<String>>,
    /// The cluster has found the record's master failed.
    pub master_has_failed: bool,
    /// See [`Summary::settings`].
    pub settings: Option<[u64; 3]>,
    /// Slots and migrations.
    pub moves: Moves,
    /// What only `replication-mode auto` needs.
    pub auto: AutoFacts,
    /// What only a group with sites needs.
    pub site: SiteFacts,
}

/// See the module's documentation.
#[derive(Debug)]
pub struct Agent {
    proposer: Proposer,
    prng: Prng,
    now: MonoMs,
    started: MonoMs,
    facts: Facts,
    /// The last poll of each reachable voter, by name.
    polls: BTreeMap<String, Poll>,
    /// When each of those voters last polled.
    polled_at: BTreeMap<String, MonoMs>,
    /// The last poll of each reachable voter of another group.
    foreign: BTreeMap<String, Poll>,
    /// The other nodes, by incarnation.
    roster: BTreeMap<Id, Summary>,
    summary: Summary,
    election: Election,
    founding: Founding,
    members: Members,
    auto: auto::Auto,
    /// The last tenure under which this node has served.
    served: Option<Ballot>,
    /// This process's own stalls.
    stalls: limp::Stalls,
    /// See [`Agent::check_tenure`].
    waking: Option<waking::Waking>,
}

/// How long a condition has held.
#[derive(Clone, Copy, Debug, Default)]
struct Since(Option<MonoMs>);

impl Since {
    fn track(&mut self, now: MonoMs, holds: bool) {
        self.0 = self.0.or(Some(now)).filter(|_| holds);
    }

    fn at_least(self, now: MonoMs, ms: u64) -> bool {
        self.0.is_some_and(|since| now.since(since) >= ms)
    }
}

impl Agent {
    /// A node that has loaded its data.
    pub fn new(now: MonoMs, proposer: Proposer, prng: Prng) -> Agent {
        Agent {
            auto: auto::Auto::new(&proposer),
            polled_at: BTreeMap::new(),
            proposer,
            prng,
            now,
            started: now,
            facts: Facts::default(),
            polls: BTreeMap::new(),
            foreign: BTreeMap::new(),
            roster: BTreeMap::new(),
            summary: Summary::default(),
            election: Election::default(),
            founding: Founding::default(),
            members: Members::default(),
            served: None,
            stalls: limp::Stalls::default(),
            waking: None,
        }
    }

    /// The state of the protocol.
    pub fn proposer(&self) -> &Proposer {
        &self.proposer
    }

    /// The newest record that counts, unless the group is known to be asynchronous.
    pub fn record(&self) -> Option<&Record> {
        let is_on = self.proposer.committed().is_some_and(|record| record.is_on);
        let counts = |record: &&Record| is_on || (record.is_on && !self.ignores_entry(record));
        let newest = self.proposer.newest().filter(counts)?;
        let basis =
            self.election.basis.as_ref().filter(|(passed_over, _)| *passed_over == newest.stamp());
        Some(basis.map_or(newest, |(_, basis)| basis))
    }

    /// Whether this node needs a tenure to serve. A master that is switching the mode on does not, until the commit.
    pub fn is_bound(&self) -> bool {
        self.group().is_some()
            || self
                .record()
                .is_some_and(|record| record.ballot.owner != self.proposer.me().incarnation)
    }

    fn group(&self) -> Option<Id> {
        self.proposer
            .committed()
            .filter(|record| record.is_on)
            .and(self.record())
            .map(|record| record.group)
    }

    /// Whether the node takes part in the protocol.
    pub fn is_active(&self) -> bool {
        self.facts.wants_sync || self.record().is_some() || self.may_enter()
    }

    /// Takes a voter's poll, and returns its order if that is still valid.
    pub fn handle_poll(&mut self, poll: Poll) -> Option<Order> {
        let group =
            poll.committed.as_ref().filter(|record| record.is_on).map(|record| record.group);
        if self.group().zip(group).is_some_and(|(ours, its)| ours != its) || self.stays_out(&poll) {
            let order = poll.order.filter(|order| *order == Order::AcceptLoss);
            self.polls.remove(&poll.from);
            self.foreign.insert(poll.from.clone(), poll);
            return order;
        }
        self.foreign.remove(&poll.from);
        self.polled_at.insert(poll.from.clone(), self.now);
        if !self.defers_votes() {
            self.proposer.handle_vote(&poll.vote);
        }
        poll.committed.iter().for_each(|record| self.proposer.learn(record));
        let tenure = self.proposer.tenure();
        // A changed report makes the voters poll.
        self.summary.serial +=
            u64::from(self.waking.as_mut().is_some_and(|it| it.take_poll(&poll, tenure)));
        let order = poll.order.filter(|_| self.is_current(&poll));
        self.polls.insert(poll.from.clone(), poll);
        order
    }

    /// Begins to ask the voters whether this master has been replaced during a stall, or stops asking.
    pub fn check_tenure(&mut self, is_wanted: bool) {
        self.waking = is_wanted.then(waking::Waking::default);
        self.summary.serial += u64::from(is_wanted);
    }

    /// Whether most voters have answered since then that it has not.
    pub fn is_tenure_confirmed(&self) -> bool {
        let record = self.proposer.tenure().and(self.proposer.committed());
        record
            .zip(self.waking.as_ref())
            .is_some_and(|(record, waking)| record.is_quorum(|id| waking.is_confirmed_by(id)))
    }

    /// Whether a voter speaks of the master that this node knows.
    fn is_current(&self, poll: &Poll) -> bool {
        poll.committed.as_ref().map_or(Ballot::default(), |record| record.ballot)
            == self.proposer.floor()
    }

    /// Forgets the voters that cannot be reached any more.
    pub fn retain_voters(&mut self, is_reachable: impl Fn(&str) -> bool) {
        self.polls.retain(|name, _| is_reachable(name));
        self.polled_at.retain(|name, _| is_reachable(name));
        self.foreign.retain(|name, _| is_reachable(name));
    }

    /// Whether most voters of the newest record have polled, counting those for which `is_recent` holds.
    pub fn hears_most_voters(&self, is_recent: impl Fn(&str) -> bool) -> bool {
        let answers =
            |id| self.polls.values().any(|poll| poll.vote.id == id && is_recent(&poll.from));
        self.record().is_some_and(|record| record.is_quorum(answers))
    }

    /// Where the voters may be: as the record lists them, and as the reachable ones know each other.
    pub fn voter_addresses(&self) -> impl Iterator<Item = &String> {
        let listed = self.record().into_iter().flat_map(Record::seats).map(|seat| &seat.name);
        listed.chain(self.polls.values().flat_map(|poll| &poll.peers))
    }

    /// The node has become a replica.
    pub fn resign(&mut self) {
        self.proposer.resign();
        self.election.chosen_until = None;
    }

    /// Does what is due.
    pub fn step(&mut self, now: MonoMs, facts: Facts) {
        let pause = now.since(self.now);
        if self.facts.wants_sync || self.record().is_some() {
            self.stalls.note_step(pause);
        }
        // Before a new tenure can begin: the facts are about the last step's.
        self.served = self.summary.tenure.filter(|_| facts.is_serving).or(self.served);
        (self.now, self.facts) = (now, facts);
        if self.facts.incarnation != self.proposer.me().incarnation {
            self.proposer.reincarnate(self.facts.incarnation);
        }
        self.proposer.set_site(&self.facts.site.name);
        self.merge_rosters();
        self.watch_voters();
        if !self.tend_auto() {
            self.tend_election();
        }
        self.tend_members(pause);
        let summary = self.summarize();
        if summary != self.summary {
            self.summary = Summary { serial: summary.serial + 1, ..summary };
        }
    }

    /// Whether a change is under way that the next step may complete.
    pub fn is_busy(&self) -> bool {
        self.members.is_busy() || self.election.is_busy(self.now) || self.is_entering()
    }

    /// Whether every node reports to this voter. In a cluster, a former voter may still relay a process that has ended.
    fn is_informed(&self, poll: &Poll) -> bool {
        let is_in_shard =
            poll.from == poll.to || poll.roster.iter().any(|node| node.member.name == poll.from);
        let is_seated = |record: &Record| record.seats().any(|seat| seat.name == poll.from);
        !self.in_cluster() || is_in_shard || self.record().is_none_or(is_seated)
    }

    fn merge_rosters(&mut self) {
        if self.polls.values().all(|poll| poll.to != self.proposer.me().name) {
            self.polls.values().take(1).for_each(|poll| self.proposer.rename(&poll.to));
        }
        let mut newest: BTreeMap<Id, &Summary> = BTreeMap::new();
        for summary in
            self.polls.values().filter(|poll| self.is_informed(poll)).flat_map(|poll| &poll.roster)
        {
            let entry = newest.entry(summary.member.incarnation).or_insert(summary);
            *entry = std::cmp::max_by_key(*entry, summary, |summary| summary.serial);
        }
        newest.remove(&self.facts.incarnation);
        self.roster = newest.into_iter().map(|(id, summary)| (id, summary.clone())).collect();
        for journal in self.roster.values().filter_map(|summary| summary.sealed.as_ref()) {
            // A seal blocks elections until it is complete, so an outsider must not start one.
            let mut records = self.proposer.committed().into_iter().chain(self.proposer.newest());
            if records.any(|record| record.has_node(journal.node)) || self.proposer.is_sealed() {
                self.proposer.handle_seal(journal);
            } else {
                self.proposer.see_ballot(journal.seal);
            }
        }
    }

    fn summarize(&self) -> Summary {
        let (proposer, facts) = (&self.proposer, &self.facts);
        // Another node may build on any of these.
        let stored = self.polls.values().filter_map(|poll| poll.vote.accepted.as_ref());
        let records = self.record().into_iter().chain(proposer.committed()).chain(stored);
        let members = records.flat_map(|record| &record.members);
        let lost =
            members.filter(|member| member.node == proposer.me().node && !proposer.holds(member));
        let lost: BTreeSet<Id> = lost.map(|member| member.incarnation).collect();
        let may_join = !facts.is_unsaved && (!facts.awaits_seat || facts.site.is_switch_target);
        let sees_vacancy = self.election.vacant.0.is_some();
        let is_moving =
            self.leader().is_some() && !sees_vacancy && facts.position.0 == self.summary.position.0;
        Summary {
            member: proposer.me().clone(),
            serial: self.summary.serial,
            covers: proposer.covers().collect(),
            lost: lost.into_iter().filter(|_| !facts.is_loading).collect(),
            known: proposer.floor(),
            tenure: proposer.tenure(),
            is_master: facts.is_master,
            wants_sync: facts.wants_sync,
            has_loaded_file: facts.has_loaded_file,
            history: facts.history.clone(),
            position: if is_moving || self.record().is_none() {
                self.summary.position
            } else {
                facts.position
            },
            priority: Some(facts.priority)
                .filter(|_| facts.unfit.is_none() && (may_join || self.is_member())),
            // Each change of a summary makes all voters poll.
            busy_ms: if self.is_standby() { 0 } else { facts.busy_ms },
            sees_vacancy,
            is_chosen: self.election.chosen_until.is_some(),
            hands_over: proposer.floor().owner == facts.incarnation
                && proposer.tenure().is_none()
                && (facts.is_leaving || !facts.is_master),
            is_stopping: facts.is_stopping,
            stopped: self.served.filter(|_| !facts.is_serving && proposer.tenure().is_none()),
            sealed: (proposer.journal().seal > proposer.floor())
                .then(|| proposer.journal().clone()),
            may_lead: facts.may_lead,
            is_impaired: facts.is_impaired,
            keeps_stalling: self.stalls.is_limping || facts.has_slow_disk,
            is_volatile: facts.is_volatile,
            cannot_save: facts.disk_error.is_some(),
            needs_successor: self.needs_successor(),
            survivor: facts.survivor.clone(),
            settings: facts.settings,
            is_auto: facts.auto.is_set,
            cannot_join: facts.auto.cannot_join,
            is_newcomer: self.is_newcomer(),
            gives_up: self.gives_up(),
            is_detached: facts.auto.is_detached,
            boot_id: facts.auto.boot_id.clone().filter(|_| facts.auto.is_set),
            is_switch_target: facts.site.is_switch_target,
            upstream: facts.site.upstream.clone().filter(|_| {
                self.record().is_none_or(|record| record.site() != facts.site.name)
                    && self.nodes().any(|node| !self.is_local(&node.member))
            }),
        }
    }

    /// The master of the committed record, if this node or a voter hears it.
    pub fn leader(&self) -> Option<&Summary> {
        self.roster
            .values()
            .chain([&self.summary])
            .find(|summary| summary.tenure >= Some(self.proposer.floor()))
    }

    /// Whether another node is the master and is going to stay it.
    pub fn has_other_master(&self) -> bool {
        self.proposer.tenure().is_none()
            && self.leader().is_some()
            && !self.summary.is_chosen
            && !self.summary.sees_vacancy
    }

    /// What to tell the voters. Proposals and seals are left out unless `is_saved` says that the journal has them on disk.
    pub fn report(&self, is_saved: bool) -> Report {
        let sealed = self.summary.sealed.clone().filter(|_| is_saved);
        Report {
            summary: Summary { sealed, ..self.summary.clone() },
            group: self.group(),
            committed: self.proposer.committed().cloned(),
            request: self.proposer.request().filter(|_| is_saved),
            is_active: self.is_active(),
            trouble: self.trouble(),
            ..Report::default()
        }
    }
}
