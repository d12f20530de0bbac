//! One group: real proposers and votes around an abstract log.
//!
//! There are no timers, so any node may try anything at any time. A master acknowledges as early as the
//! rules allow. A read that waits for a round trip is a write here. Requests can arrive late or lose their
//! answers, and a node can learn of any commit at any later time.

use super::{Rule, WAIVED};
use crate::{Id, Journal, Member, Proposer, Record, Request, Seat, Vote};
use stateright::{Model, Property};
use std::collections::BTreeMap;
use std::sync::Arc;

/// How often each kind of step may still happen.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Budget {
    pub writes: u8,
    pub campaigns: u8,
    pub removals: u8,
    pub additions: u8,
    pub restarts: u8,
    /// Restarts without the state file, as a new node under the same name. The group is a cache then.
    pub wipes: u8,
    pub full_syncs: u8,
    /// Requests that reach one voter only. The others reach any two voters of a list.
    pub strays: u8,
    pub amnesias: u8,
    pub reseatings: u8,
    pub seals: u8,
    /// Lease periods. Leases are modelled only if there is one at the start.
    pub periods: u8,
    pub releases: u8,
    /// Proposals to switch the record off.
    pub leaves: u8,
    /// Operators' orders to accept a loss, with other voters.
    pub takeovers: u8,
}

/// Node 0 starts as master, with the voters 0 to 2.
#[derive(Clone, Copy, Debug)]
pub struct Group {
    pub nodes: usize,
    /// This many of the nodes start as members.
    pub members: usize,
    /// The voter lists that a seal or a master may move to.
    pub lists: &'static [[usize; 3]],
    pub budget: Budget,
    pub waived: Option<Rule>,
}

/// What a master forgets with its tenure.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct Lead {
    acks: BTreeMap<Id, usize>,
    /// A replica, and the offset that it must reach.
    joining: Option<(Member, usize)>,
    /// The end of the log when this lease period began.
    lease_offset: Option<usize>,
    has_lease: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Node {
    proposer: Proposer,
    disk: Option<Arc<Journal>>,
    log: Vec<u8>,
    lead: Lead,
    /// It may have granted a lease in this period.
    has_granted: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct State {
    nodes: Vec<Arc<Node>>,
    votes: Vec<Arc<Vote>>,
    /// Every proposal in order, with a bit for each voter ID that has stored it. A commit sets all bits.
    records: Vec<(Arc<Record>, u64)>,
    /// The longest log that clients have been told of since the last announced loss.
    acknowledged: Vec<u8>,
    loss: Loss,
    violation: Option<&'static str>,
    left: Budget,
}

/// The first number is the node that acts, unless it has another name.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    Write(usize),
    /// Replicates from the second node and acknowledges.
    Follow(usize, usize),
    /// Discards its data for a full sync.
    Discard(usize),
    Campaign(usize),
    /// Exchanges messages with two voters, or with one.
    Ask(usize, [usize; 2]),
    Stray {
        record: usize,
        voter: usize,
    },
    /// Hears that this record is committed.
    Learn(usize, usize),
    /// Keeps the members whose nodes have these bits.
    Claim(usize, u8),
    Salvage(usize, usize),
    Remove(usize, usize),
    Await(usize, usize),
    Add(usize),
    Reseat(usize, [usize; 3]),
    FinishReseating(usize),
    Seal(usize, [usize; 3]),
    HearSeal(usize, usize),
    Restart {
        node: usize,
        is_complete: bool,
    },
    Wipe(usize),
    Forget {
        voter: usize,
    },
    LeasePeriod,
    Release(usize),
    /// Takes the second node's call.
    HearRelease(usize, usize),
    /// Switches the record off without the voters.
    SwitchOff(usize),
    /// Proposes that to the voters.
    Leave(usize),
    AcceptLoss(usize, [usize; 3]),
}

/// A node's next incarnation and a voter's next ID are this much higher.
const ID_STEP: Id = 10;
const COMMITTED: u64 = u64::MAX;

impl Budget {
    pub fn after(mut self, step: Step) -> Option<Budget> {
        let count = match step {
            Step::Write(_) => &mut self.writes,
            Step::Discard(_) => &mut self.full_syncs,
            Step::Campaign(_) => &mut self.campaigns,
            Step::Ask(_, [a, b]) if a == b => &mut self.strays,
            Step::Stray { .. } => &mut self.strays,
            Step::Remove(..) => &mut self.removals,
            Step::Await(..) => &mut self.additions,
            Step::Reseat(..) => &mut self.reseatings,
            Step::Seal(..) => &mut self.seals,
            Step::Restart { .. } => &mut self.restarts,
            Step::Wipe(_) => &mut self.wipes,
            Step::Forget { .. } => &mut self.amnesias,
            Step::LeasePeriod => &mut self.periods,
            Step::Release(_) => &mut self.releases,
            Step::Leave(_) => &mut self.leaves,
            Step::AcceptLoss(..) => &mut self.takeovers,
            _ => return Some(self),
        };
        *count = count.checked_sub(1)?;
        Some(self)
    }
}

/// Identifies an announced loss by its generation and epoch. Each generation counts epochs by itself.
type Loss = (u64, u64);
const NO_LOSS: Loss = (0, 0);

fn loss_of(record: &Record) -> Loss {
    if record.loss_epoch == 0 { NO_LOSS } else { (record.ballot.generation, record.loss_epoch) }
}

impl Node {
    fn serves(&self) -> bool {
        self.is_async_master()
            || (self.proposer.tenure().is_some() && (!self.has_granted || waived!(WaitOutLease)))
    }

    /// It was the master when the record was switched off, and has run since. What follows its end is an asynchronous failover.
    /// A node that claims a record which is off only settles that record.
    fn is_async_master(&self) -> bool {
        let record = self.proposer.committed().filter(|it| !it.is_on && it.version > 0);
        record.and_then(Record::master).is_some_and(|master| self.proposer.holds(master))
    }

    fn loss(&self) -> Loss {
        self.proposer.committed().map_or(NO_LOSS, loss_of)
    }

    fn acked(&self, member: &Member) -> usize {
        self.lead.acks.get(&member.incarnation).copied().unwrap_or(0)
    }

    fn commit_offset(&self) -> usize {
        let is_leaving = self.proposer.journal().proposed.iter().any(|record| !record.is_on);
        if self.is_async_master() || (is_leaving && waived!(AwaitWhileLeaving)) {
            return self.log.len();
        }
        let joining = self.lead.joining.iter().filter(|_| !waived!(AwaitJoining));
        let awaited = self.proposer.awaited().chain(joining.map(|(member, _)| member));
        awaited.map(|member| self.acked(member)).fold(self.log.len(), usize::min)
    }

    fn restart(&mut self, is_complete: bool) {
        let name = self.proposer.me().name.clone();
        let stands_in = is_complete || waived!(CompleteFile);
        // A data file knows nothing of a release.
        let own = self.proposer.me().incarnation;
        let in_file = self.proposer.covers().filter(|id| *id != own).chain([own]);
        self.proposer = Proposer::new(
            Journal::clone(self.disk.as_ref().expect("kept while restarts are left")),
            own + ID_STEP,
            in_file.filter(|_| stands_in).collect(),
        );
        self.proposer.rename(&name);
        self.log.retain(|_| is_complete);
        self.has_granted = !waived!(WaitAfterRestart);
    }
}

impl State {
    fn node(&mut self, node: usize) -> &mut Node {
        Arc::make_mut(&mut self.nodes[node])
    }

    fn proposer(&mut self, node: usize) -> &mut Proposer {
        &mut self.node(node).proposer
    }

    fn seats(&self, list: [usize; 3]) -> Vec<Seat> {
        list.map(|voter| Seat { name: String::new(), id: self.votes[voter].id }).into()
    }

    /// The last committed record and the proposals after it.
    fn current(&self) -> &[(Arc<Record>, u64)] {
        &self.records[self.records.iter().rposition(|entry| entry.1 == COMMITTED).unwrap_or(0)..]
    }

    fn holder(&self, member: &Member) -> Option<&Node> {
        Some(&*self.nodes[(member.node % ID_STEP) as usize])
            .filter(|node| node.proposer.holds(member))
    }

    fn deliver(&mut self, request: &Request, voter: usize) {
        let vote = Arc::make_mut(&mut self.votes[voter]);
        vote.handle(request);
        for (record, stored) in &mut self.records {
            if vote.accepted.as_ref() == Some(record) {
                *stored |= 1 << vote.id;
                if record.is_quorum(|id| *stored >> id & 1 == 1) {
                    *stored = COMMITTED;
                }
            }
        }
    }

    fn follow(&mut self, old: &State, replica: usize, master: usize) -> Option<()> {
        let (node, source) = (self.node(replica), &old.nodes[master]);
        node.proposer.learn(source.proposer.committed()?);
        if node.proposer.tenure().is_some() {
            node.proposer.resign();
        }
        node.has_granted |= node.log != source.log;
        node.log.clone_from(&source.log);
        let incarnation = node.proposer.me().incarnation;
        if !source.log.is_empty() {
            self.node(master).lead.acks.insert(incarnation, source.log.len());
        }
        Some(())
    }

    fn salvage(&mut self, old: &State, node: usize, best: usize) -> Option<()> {
        let is_lost = |member: &Member| old.holder(member).is_none();
        self.proposer(node).salvage(old.nodes[best].proposer.me(), true, is_lost).then_some(())?;
        let can_win = old.nodes[node].proposer.attempt() > Some(old.current()[0].0.ballot);
        if can_win && !old.current().iter().any(|entry| entry.0.members.iter().all(is_lost)) {
            self.violation = Some("a loss is announced although a member has its data");
        }
        Some(())
    }

    fn amend(&mut self, node: usize, change: impl FnOnce(&mut Record)) -> Option<()> {
        self.proposer(node).amend(change).then_some(())
    }

    /// `None` if the step is refused.
    fn apply(&mut self, old: &State, step: Step) -> Option<()> {
        match step {
            Step::Write(node) => self.node(node).log.push(old.left.writes),
            Step::Follow(replica, master) => self.follow(old, replica, master)?,
            Step::Discard(node) => {
                let Node { proposer, log, .. } = self.node(node);
                let step = if waived!(Reincarnate) { 0 } else { ID_STEP };
                proposer.reincarnate(proposer.me().incarnation + step);
                log.clear();
            }
            Step::Campaign(node) => self.proposer(node).campaign(),
            Step::Ask(node, voters) => {
                let request = old.nodes[node].proposer.request()?;
                for voter in voters {
                    self.deliver(&request, voter);
                    Arc::make_mut(&mut self.nodes[node]).proposer.handle_vote(&self.votes[voter]);
                }
            }
            Step::Stray { record, voter } => {
                self.deliver(&Request::Accept(Record::clone(&old.records[record].0).into()), voter);
            }
            Step::Learn(node, record) => self.proposer(node).learn(&old.records[record].0),
            Step::Claim(node, keep) => {
                self.proposer(node)
                    .claim(|member| keep >> (member.node % ID_STEP) & 1 == 1)
                    .then_some(())?;
            }
            Step::Salvage(node, best) => self.salvage(old, node, best)?,
            Step::Remove(node, other) => {
                self.amend(node, |record| {
                    record.members.retain(|it| it.node % ID_STEP != other as Id)
                })?;
            }
            Step::Await(node, other) => {
                let member = old.nodes[other].proposer.me().clone();
                self.node(node).lead.joining = Some((member, old.nodes[node].log.len()));
            }
            Step::Add(node) => {
                let (member, offset) = self.node(node).lead.joining.take()?;
                (old.nodes[node].acked(&member) >= offset || waived!(CatchUp)).then_some(())?;
                self.amend(node, |record| {
                    record.members.retain(|earlier| earlier.node != member.node);
                    record.members.push(member);
                })?;
            }
            Step::Reseat(node, list) if waived!(JointVoters) => {
                self.amend(node, |record| record.voters = old.seats(list))?;
            }
            Step::Reseat(node, list) => self.amend(node, |it| it.next_voters = old.seats(list))?,
            Step::FinishReseating(node) => self.amend(node, |_| {})?,
            Step::Seal(node, list) => self.proposer(node).seal(old.seats(list)),
            Step::HearSeal(node, other) => {
                self.proposer(node).handle_seal(old.nodes[other].proposer.journal());
            }
            Step::Restart { node, is_complete } => self.node(node).restart(is_complete),
            Step::Wipe(node) => {
                let node = self.node(node);
                let journal =
                    Journal { node: node.proposer.me().node + ID_STEP, ..Journal::default() };
                node.disk = Some(Arc::new(journal));
                node.proposer.reincarnate(node.proposer.me().incarnation);
                node.restart(false);
            }
            Step::Forget { voter } => {
                let id = old.votes[voter].id + if waived!(NewVoterId) { 0 } else { ID_STEP };
                self.votes[voter] = Arc::new(Vote { id, ..Vote::default() });
            }
            Step::Release(node) => {
                let proposer = self.proposer(node);
                proposer.release().then_some(())?;
            }
            Step::HearRelease(node, other) => {
                let other = &old.nodes[other].proposer;
                self.proposer(node).handle_release(other.floor(), &other.journal().given_up);
            }
            Step::SwitchOff(node) => {
                self.proposer(node).switch_off().then_some(())?;
                let record = self.proposer(node).committed()?.clone();
                let at = self.records.partition_point(|it| it.0.stamp() < record.stamp());
                self.records.insert(at, (Arc::new(record), COMMITTED));
            }
            Step::Leave(node) => self.amend(node, |record| record.is_on = false)?,
            Step::AcceptLoss(node, list) => {
                let contents = Record { voters: old.seats(list), ..Record::default() };
                self.proposer(node).found(0, true, contents);
            }
            Step::LeasePeriod => {
                for node in self.nodes.iter_mut().map(Arc::make_mut) {
                    (node.has_granted, node.lead.has_lease, node.lead.lease_offset) =
                        (false, false, None);
                }
            }
        }
        (self.nodes != old.nodes || self.votes != old.votes).then_some(())
    }

    /// What a changed node does at once: it saves, sends its proposal and answers clients.
    fn react(&mut self, at: usize, has_leases: bool) {
        let node = Arc::make_mut(&mut self.nodes[at]);
        let journal = node.proposer.journal();
        let mut must_save = node.disk.as_ref().is_some_and(|disk| {
            disk.seal != journal.seal
                || (disk.given_up != journal.given_up && !waived!(DurableRelease))
        });
        for record in &journal.proposed {
            if let Err(at) = self.records.binary_search_by_key(&record.stamp(), |it| it.0.stamp()) {
                self.records.insert(at, (Arc::new(record.clone()), 0));
                must_save = true;
            }
        }
        if self.left.restarts == 0 {
            node.disk = None;
        } else if must_save && !waived!(DurableJournal) {
            node.disk = Some(Arc::new(journal.clone()));
        }
        node.has_granted &= has_leases;
        if !node.serves() {
            node.lead = Lead::default();
            return;
        }
        let offset = node.commit_offset();
        if has_leases {
            node.lead.has_lease |= offset > *node.lead.lease_offset.get_or_insert(node.log.len())
                || (waived!(FreshLease) && node.proposer.awaited().next().is_none());
        }
        if node.log[..offset].starts_with(&self.acknowledged) && node.loss() == self.loss {
            self.acknowledged = node.log[..offset].to_vec();
        } else if !self.acknowledged.starts_with(&node.log[..offset]) && node.loss() >= self.loss {
            self.violation = Some("two masters have acknowledged different logs");
        }
    }

    fn judge(&self) -> Option<&'static str> {
        let lacks = |node: &Node| !node.log.starts_with(&self.acknowledged);
        let counts = |record: &Record| record.is_on && loss_of(record) == self.loss;
        let mut records = self.current().iter().filter(|it| counts(&it.0));
        if records.any(|it| it.0.members.iter().filter_map(|it| self.holder(it)).any(lacks)) {
            return Some("a member lacks an acknowledged write");
        }
        let last = &self.current()[0].0;
        if loss_of(last) < self.loss {
            return Some("a record from before a loss outranks the one that has announced it");
        }
        let is_outranked = |node: &Node| node.proposer.floor() < last.ballot;
        if last.is_on && self.nodes.iter().any(|node| node.is_async_master() && is_outranked(node))
        {
            return Some("a record outranks the master that has switched off");
        }
        let may_read = |node: &Node| node.lead.has_lease && node.loss() == self.loss;
        self.nodes.iter().any(|node| may_read(node) && lacks(node)).then_some("a stale read")
    }
}

impl Group {
    fn election_steps(&self, state: &State, at: usize, steps: &mut Vec<Step>) {
        let proposer = &state.nodes[at].proposer;
        let journal = proposer.journal();
        // The agent does not outbid itself.
        if proposer.attempt().or(proposer.tenure()) != Some(proposer.highest()) {
            steps.push(Step::Campaign(at));
        }
        steps.extend(self.lists.iter().map(|list| Step::Seal(at, *list)));
        let lists_it = |record: &Record| record.members.iter().any(|it| proposer.holds(it));
        let record = match proposer.request() {
            Some(Request::Accept(_)) => journal.proposed.last(),
            Some(Request::Promise(_)) if !proposer.read().is_some_and(lists_it) => {
                proposer.newest()
            }
            _ => None,
        };
        for list in record.iter().flat_map(|record| [&record.voters, &record.next_voters]) {
            let voters = || list.iter().map(|seat| (seat.id % ID_STEP) as usize);
            for a in voters() {
                steps.extend(voters().filter(|b| a <= *b).map(|b| Step::Ask(at, [a, b])));
            }
        }
        if proposer.read().is_some() {
            let subsets = (0..1 << self.nodes).filter(|keep| keep >> at & 1 == 1);
            steps.extend(subsets.map(|keep| Step::Claim(at, keep)));
            steps.extend((0..self.nodes).map(|best| Step::Salvage(at, best)));
        }
        for (index, (record, stored)) in state.records.iter().enumerate() {
            if *stored == COMMITTED
                && Some(record.stamp()) > proposer.committed().map(Record::stamp)
            {
                steps.push(Step::Learn(at, index));
            }
        }
        if journal.seal > proposer.floor() {
            let others = (0..self.nodes).filter(|other| *other != at);
            steps.extend(others.map(|other| Step::HearSeal(other, at)));
        }
    }

    fn master_steps(&self, state: &State, at: usize, steps: &mut Vec<Step>) {
        let master = &state.nodes[at];
        let Some(record) = master.proposer.committed().filter(|_| master.serves()) else { return };
        steps.push(Step::Write(at));
        if !record.is_on {
            return;
        }
        steps.push(Step::Leave(at));
        steps.extend(master.lead.joining.as_ref().map(|_| Step::Add(at)));
        if record.next_voters.is_empty() {
            steps.extend(self.lists.iter().map(|list| Step::Reseat(at, *list)));
        } else {
            steps.push(Step::FinishReseating(at));
        }
        for (other, node) in state.nodes.iter().enumerate().filter(|(other, _)| *other != at) {
            steps.push(Step::Remove(at, other));
            if !record.members.contains(node.proposer.me()) {
                steps.push(Step::Await(at, other));
            }
            if record.ballot >= node.proposer.floor() || waived!(Floor) {
                steps.push(Step::Discard(other));
                steps.extend(master.log.starts_with(&node.log).then_some(Step::Follow(other, at)));
            }
        }
    }
}

impl Model for Group {
    type State = State;
    type Action = Step;

    fn init_states(&self) -> Vec<State> {
        WAIVED.set(self.waived);
        let voters = self.lists.iter().flatten().fold(2, |last, voter| last.max(*voter as Id));
        let mut state = State {
            nodes: Vec::new(),
            votes: (0..=voters).map(|id| Arc::new(Vote { id, ..Vote::default() })).collect(),
            records: Vec::new(),
            acknowledged: Vec::new(),
            loss: NO_LOSS,
            violation: None,
            left: self.budget,
        };
        let start = |node| Proposer::new(Journal { node, ..Journal::default() }, node, Vec::new());
        let mut proposers: Vec<Proposer> = (0..self.nodes as Id).map(start).collect();
        proposers.iter_mut().for_each(|it| it.rename(&it.me().node.to_string()));
        let members = proposers[..self.members].iter().map(|it| it.me().clone()).collect();
        let master = &mut proposers[0];
        master.found(1, false, Record { voters: state.seats([0, 1, 2]), ..Record::default() });
        master.learn(&master.newest().unwrap().clone());
        master.amend(|record| (record.members, record.is_cache) = (members, self.budget.wipes > 0));
        let record = master.newest().unwrap().clone();
        state.records.push((Arc::new(record.clone()), COMMITTED));
        (0..3).for_each(|voter| state.deliver(&Request::Accept(record.clone().into()), voter));
        for (at, mut proposer) in proposers.into_iter().enumerate() {
            proposer.learn(&record);
            let (disk, lead) = (Some(Arc::new(proposer.journal().clone())), Lead::default());
            state.nodes.push(Arc::new(Node {
                proposer,
                disk,
                log: Vec::new(),
                lead,
                has_granted: false,
            }));
            state.react(at, self.budget.periods > 0);
        }
        vec![state]
    }

    fn actions(&self, state: &State, steps: &mut Vec<Step>) {
        WAIVED.set(self.waived);
        for node in 0..self.nodes {
            self.election_steps(state, node, steps);
            self.master_steps(state, node, steps);
            steps.extend([true, false].map(|is_complete| Step::Restart { node, is_complete }));
            steps.push(Step::Wipe(node));
            // A node with a tenure refuses the order.
            let lists = self.lists.iter().filter(|_| !state.nodes[node].serves());
            steps.extend(lists.map(|list| Step::AcceptLoss(node, *list)));
            if self.budget.releases > 0 {
                steps.extend([Step::Release(node), Step::SwitchOff(node)]);
                let others = (0..self.nodes).filter(|other| *other != node);
                steps.extend(others.map(|other| Step::HearRelease(node, other)));
            }
        }
        for (record, entry) in state.records.iter().enumerate() {
            let voters = entry.0.seats().map(|seat| (seat.id % ID_STEP) as usize);
            steps.extend(voters.map(|voter| Step::Stray { record, voter }));
        }
        // Voter 1 is interchangeable with one of these.
        steps.extend([Step::Forget { voter: 0 }, Step::Forget { voter: 2 }, Step::LeasePeriod]);
        steps.retain(|step| state.left.after(*step).is_some());
    }

    fn next_state(&self, old: &State, step: Step) -> Option<State> {
        WAIVED.set(self.waived);
        let mut state = State { left: old.left.after(step)?, ..old.clone() };
        state.apply(old, step)?;
        let loss = loss_of(&state.current()[0].0);
        if loss > state.loss {
            (state.loss, state.acknowledged) = (loss, Vec::new());
        }
        for at in 0..self.nodes {
            if !Arc::ptr_eq(&state.nodes[at], &old.nodes[at])
                || matches!(step, Step::Restart { .. } | Step::Wipe(_))
            {
                state.react(at, self.budget.periods > 0);
            }
        }
        state.violation = state.violation.or_else(|| state.judge());
        Some(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always("safe", |_, state: &State| state.violation.is_none()),
            Property::sometimes("a successor serves acknowledged data", |_, state: &State| {
                state.nodes[1..].iter().any(|node| node.serves() && node.commit_offset() > 0)
            }),
            Property::sometimes(
                "a member may claim although it has seen its uncommitted removal",
                |group: &Group, state: &State| {
                    let passes_over = |node: &Arc<Node>| {
                        node.proposer.read().is_some_and(|it| Some(it) != node.proposer.newest())
                    };
                    group.budget.removals == 0
                        || group.budget.strays == 0
                        || group.members < 2
                        || state.nodes.iter().any(passes_over)
                },
            ),
            Property::sometimes(
                "a master serves asynchronously",
                |group: &Group, state: &State| {
                    group.budget.releases + group.budget.leaves == 0
                        || state
                            .nodes
                            .iter()
                            .any(|node| node.is_async_master() && !node.log.is_empty())
                },
            ),
            Property::sometimes(
                "two sites serve after a takeover",
                |group: &Group, state: &State| {
                    let serving =
                        state.nodes.iter().filter(|it| it.serves() && it.commit_offset() > 0);
                    group.budget.takeovers == 0 || (state.loss > NO_LOSS && serving.count() > 1)
                },
            ),
            Property::sometimes(
                "a cache serves again without files",
                |group: &Group, state: &State| {
                    let is_new = |node: &Arc<Node>| node.proposer.me().node >= ID_STEP;
                    usize::from(group.budget.wipes) < group.nodes
                        || (state.nodes.iter().all(is_new)
                            && state.nodes.iter().any(|node| node.serves()))
                },
            ),
        ]
    }
}
