//! When a node tries to become master.
//!
//! Any member may win. Candidates take turns only so that they do not outbid each other, and the longest log goes first so
//! that the others can follow it without a full sync.

use super::{Agent, Since};
use crate::call::LISTEN_MS;
use crate::{Ballot, Member, Poll, Record, Request, Stamp, Summary};
use std::cmp::Reverse;
use stdx::MonoMs;

/// How long a candidate waits for the other members' offsets.
const OFFSETS_MS: u64 = 150;
/// The head start of each candidate over the next, and of an attempt in progress over a new one.
pub(super) const TURN_MS: u64 = 400;
/// How long the target of a switchover keeps trying.
const CHOSEN_MS: u64 = 3000;
/// How long the other members leave the election to that target.
const HANDOVER_MS: u64 = 2000;
/// How long an impaired member leaves it to the others.
const IMPAIRED_MS: u64 = 3000;
/// Time for every running node to turn up: replicas reconnect once a second.
pub(super) const GATHER_MS: u64 = 1500;

/// How long a node that reaches most voters waits for a reading of another clock.
const CLOCK_MS: u64 = 3000;

#[derive(Debug, Default)]
pub(super) struct Election {
    pub vacant: Since,
    pub chosen_until: Option<MonoMs>,
    /// While the master's place is vacant: a removal of this node that most voters lack, and the record to build on instead.
    pub basis: Option<(Stamp, Record)>,
    /// Since when the members, but not the voters, can be reached.
    sealable: Since,
    all_lost: Since,
    /// Since when only [`Facts::awaits_clock`](super::Facts::awaits_clock) keeps this node from an election.
    lacks_clock: Since,
    /// The last rival's ballot, and when it has had its time.
    rival: (Ballot, MonoMs),
    attempts: u32,
    /// See [`Agent::follows_running_master`].
    follows_running_master: bool,
    /// The ballot of this node's last proposal to be master, and that of the record which it has built on.
    succession: Option<(Ballot, Ballot)>,
}

impl Election {
    pub fn is_busy(&self, now: MonoMs) -> bool {
        self.vacant.0.is_some() && !self.vacant.at_least(now, TURN_MS)
    }
}

impl Agent {
    /// Makes this member campaign at once, although the group has a master.
    pub fn choose(&mut self, now: MonoMs) {
        self.election.chosen_until = Some(now + CHOSEN_MS);
    }

    /// Whether the master that this node has last replaced was still running then, as in a switchover or after a fault of its disk.
    pub fn follows_running_master(&self) -> bool {
        self.election.follows_running_master
    }

    /// Whether no earlier master can answer a read any more. The last one has stopped, and had waited for the leases before its own.
    pub fn has_predecessor_stopped(&self) -> bool {
        self.election.succession.is_some_and(|(own, theirs)| {
            self.proposer.tenure() == Some(own)
                && self.roster.values().any(|node| node.stopped == Some(theirs))
        })
    }

    /// Whether a replica should stop acknowledging, so that the old master's log stops growing during an election.
    pub fn is_fenced(&self) -> bool {
        self.election.vacant.0.is_some() && self.has_quorum() && self.is_member()
    }

    /// Whether this node holds the data of a member of the newest record.
    pub fn is_member(&self) -> bool {
        self.record()
            .is_some_and(|record| record.members.iter().any(|member| self.proposer.holds(member)))
    }

    fn find_basis(&self) -> Option<(Stamp, Record)> {
        let voters = self.polls.values().filter(|poll| !poll.cannot_save);
        let stored = Vec::from_iter(voters.map(|poll| (poll.vote.id, poll.vote.accepted.as_ref())));
        let basis = self.proposer.older_basis(&stored).filter(|_| self.lacks_master())?;
        Some((self.proposer.newest()?.stamp(), basis.clone()))
    }

    pub(super) fn tend_election(&mut self) {
        self.election.basis = self.find_basis();
        let Some(record) = self.record().cloned() else {
            self.election = Election::default();
            return self.write_first_record();
        };
        self.observe(&record);
        let is_outbid =
            Some(self.proposer.highest()) > self.proposer.attempt().or(self.proposer.tenure());
        let is_free = is_outbid && self.now >= self.election.rival.1;
        if self.proposer.tenure().is_some() && is_free && !self.is_member() {
            return self.proposer.resign();
        }
        let is_wanted = self.proposer.tenure().is_some()
            || self.election.vacant.0.is_some()
            || self.election.chosen_until.is_some();
        if !is_wanted && matches!(self.proposer.request(), Some(Request::Promise(_))) {
            return self.proposer.resign();
        }
        // The first quorum to answer may include the voter that has the removal.
        let passed_over = self.election.basis.as_ref().map(|(stamp, _)| *stamp);
        if let Some(read) =
            self.proposer.read().filter(|it| Some(it.stamp()) != passed_over).cloned()
        {
            return self.propose_master(&read);
        }
        if !self.has_turn(&record) {
            return;
        }
        let is_sealing = self.proposer.attempt().is_some() && self.proposer.request().is_none();
        if self.election.sealable.at_least(self.now, GATHER_MS)
            && (is_free || !(is_outbid || is_sealing))
        {
            self.election.sealable = Since::default();
            self.proposer.seal(self.available_seats());
        } else if (is_free || (!is_outbid && self.is_stuck()))
            && self.has_quorum()
            && !self.proposer.is_sealed()
        {
            self.election.attempts += 1;
            self.proposer.campaign();
        }
    }

    /// A seal has interrupted this master's proposal.
    fn is_stuck(&self) -> bool {
        self.proposer.attempt().is_none() && !self.proposer.journal().proposed.is_empty()
    }

    fn observe(&mut self, record: &Record) {
        let (now, leads) = (self.now, self.proposer.tenure().is_some());
        let is_vacant = !leads && self.lacks_master();
        let is_present = |member: &Member| self.nodes().any(|node| node.member.node == member.node);
        let is_sealable = (self.proposer.is_sealed() || !self.has_quorum())
            && self.available_seats().len() >= self.fewest_voters()
            && record.members.iter().all(|member| {
                self.proposer.is_released(member)
                    || (is_present(member) && !self.cannot_save(member))
            });
        let is_lost = record.members.iter().all(|member| self.is_lost(record, member));
        let lacks_clock = self.facts.awaits_clock && self.has_quorum();
        let (highest, election) = (self.proposer.highest(), &mut self.election);
        election.lacks_clock.track(now, lacks_clock);
        election.vacant.track(now, is_vacant);
        election.sealable.track(now, is_sealable);
        election.all_lost.track(now, is_lost);
        election.chosen_until.take_if(|until| leads || *until <= now);
        if highest == self.proposer.floor() {
            (election.rival, election.attempts) = ((highest, now), 0);
        } else if highest != election.rival.0 {
            let wait = TURN_MS << (election.attempts + u32::from(leads)).min(4);
            election.rival = (highest, now + wait + self.prng.below(wait));
        }
    }

    /// This node and all that a voter hears.
    pub(super) fn nodes(&self) -> impl Iterator<Item = &Summary> {
        self.roster.values().chain([&self.summary])
    }

    pub(super) fn is_absent(&self, member: &Member) -> bool {
        self.nodes().all(|node| node.member.node != member.node)
    }

    /// Whether a member's node is known to have a failing disk. A seal cannot be withdrawn, and would wait for that disk even
    /// after the voters have returned.
    pub(super) fn cannot_save(&self, member: &Member) -> bool {
        self.nodes().any(|node| node.member.node == member.node && node.cannot_save)
            || self.polls.values().any(|poll| poll.from == member.name && poll.cannot_save)
    }

    /// Whether a member's data is gone. An empty node at its address shows that only in a cache: elsewhere it may be a
    /// volume that failed to mount.
    pub(super) fn is_lost(&self, record: &Record, member: &Member) -> bool {
        let says_so = |node: &Summary| {
            node.member.node == member.node && node.lost.contains(&member.incarnation)
        };
        let replaces = |node: &Summary| node.member.name == member.name && node.is_blank();
        let is_replaced = record.is_cache && self.is_absent(member) && self.nodes().any(replaces);
        is_replaced
            || self.proposer.is_released(member)
            || (self.nodes().any(says_so) && !self.nodes().any(|node| node.holds(member)))
    }

    fn master_is_down(&self) -> bool {
        let counts = |poll: &&Poll| self.is_current(poll) && self.may_judge_master(poll);
        let down = || self.polls.values().filter(|poll| poll.master_is_down).filter(counts);
        // A member that cannot take over goes on acknowledging.
        let is_asked = self.facts.unfit.is_none()
            && self.proposer.tenure().is_none()
            && self.leader().is_some_and(|leader| leader.needs_successor);
        self.facts.master_has_failed || is_asked || down().any(|poll| down().count() >= poll.quorum)
    }

    /// Whether this node may claim the record.
    pub(super) fn is_candidate(record: &Record, node: &Summary) -> bool {
        // The master may resume, whatever its settings. A record without one names the node that is to become it.
        let may_resume = match record.master() {
            Some(master) => node.holds(master),
            None => node.may_lead || node.is_master,
        };
        node.tenure.is_none()
            && (node.priority.is_some() || may_resume)
            && record.members.iter().any(|member| node.holds(member))
    }

    /// The stamp of a node's settings, unless only this node's own is known.
    pub(super) fn settings_of(&self, node: &Summary) -> [u64; 3] {
        let is_relayed = self.roster.values().any(|other| other.settings.is_some());
        node.settings.filter(|_| is_relayed).unwrap_or_default()
    }

    /// The node to go on with once every member has lost its data. The newest settings go before the longest log, so that the
    /// loss brings no revoked login back. Only an operator moves the master to the standby site.
    pub(super) fn best_remaining(&self, record: &Record) -> Option<&Summary> {
        let was_master = |node: &Summary| {
            let master = record.master().or(record.members.first());
            node.is_master && master.is_some_and(|master| master.node == node.member.node)
        };
        let nodes = self.nodes().filter(|node| node.member.site == record.site());
        nodes.filter(|node| node.may_lead || was_master(node)).max_by_key(|node| {
            (
                self.settings_of(node),
                node.position,
                node.has_loaded_file,
                node.priority.map(Reverse),
            )
        })
    }

    fn lacks_master(&self) -> bool {
        let committed = self.proposer.committed().filter(|record| record.is_on);
        let Some(master) = committed.and_then(Record::master) else { return true };
        let has_resigned = |node: &Summary| {
            let is_it = node.member.node == master.node
                || (self.in_cluster() && node.member.name == master.name);
            is_it && node.known >= self.proposer.floor()
        };
        self.master_is_down() || (self.leader().is_none() && self.nodes().any(has_resigned))
    }

    fn has_turn(&self, record: &Record) -> bool {
        let (now, election) = (self.now, &self.election);
        if self.facts.disk_error.is_some() {
            return false;
        }
        if self.proposer.tenure().is_some() || election.chosen_until.is_some() {
            return self.is_member();
        }
        if election.lacks_clock.0.is_some() && !election.lacks_clock.at_least(now, CLOCK_MS) {
            return false;
        }
        if !self.is_member() {
            let me = self.proposer.me();
            let rank = (record.members.iter().position(|member| member.node == me.node))
                .or_else(|| record.members.iter().position(|member| member.name == me.name));
            // A member may only have moved, and then it calls.
            let is_replaced = record.members.iter().any(|member| self.is_absent(member));
            let wait = if is_replaced { LISTEN_MS } else { GATHER_MS };
            return record.may_salvage(me)
                && self.best_remaining(record).is_some()
                && rank.is_some_and(|rank| {
                    election.all_lost.at_least(now, wait + rank as u64 * TURN_MS)
                });
        }
        let is_candidate = |node: &Summary| Agent::is_candidate(record, node);
        let merit = |node: &Summary| {
            let is_running = record.has_incarnation(node.member.incarnation);
            (
                is_running,
                !node.is_impaired,
                self.settings_of(node),
                node.position.1,
                node.priority.map(Reverse),
                node.member.incarnation,
            )
        };
        let (me, rivals) =
            (self.summarize(), || self.roster.values().filter(|node| is_candidate(node)));
        let mut wait = rivals().filter(|node| merit(node) > merit(&me)).count() as u64 * TURN_MS;
        if me.is_impaired && rivals().any(|node| !node.is_impaired && merit(node) > merit(&me)) {
            wait += IMPAIRED_MS;
        }
        if rivals().any(|node| !node.sees_vacancy) {
            wait += OFFSETS_MS;
        }
        if self.roster.values().chain([&me]).any(|node| node.is_chosen || node.hands_over) {
            wait += HANDOVER_MS;
        }
        // A file may have been rolled back unnoticed, so a restarted node gives the others time to bring more.
        let is_absent =
            |member: &Member| self.is_absent(member) && !self.proposer.is_released(member);
        if !record.has_incarnation(me.member.incarnation) && record.members.iter().any(is_absent) {
            wait += self.polls.values().map(|poll| poll.down_after_ms).max().unwrap_or(0);
        }
        is_candidate(&me) && !self.facts.is_leaving && election.vacant.at_least(now, wait)
    }

    /// Whether a replica has had time to report that the master's place is vacant, and has not. Voters go on relaying its last report.
    fn has_missed_vacancy(&self, member: &Member) -> bool {
        self.election.vacant.at_least(self.now, OFFSETS_MS)
            && self
                .roster
                .get(&member.incarnation)
                .is_some_and(|it| !it.sees_vacancy && !it.is_master)
    }

    fn propose_master(&mut self, record: &Record) {
        self.election.succession = self.proposer.attempt().map(|own| (own, record.ballot));
        let is_usable = |member: &&Member| {
            let is_down =
                member.incarnation == self.proposer.floor().owner && self.master_is_down();
            let is_heard =
                |node: &Summary| node.holds(member) && !(is_down && node.tenure.is_some());
            self.proposer.holds(member)
                || self.facts.acks.contains_key(&member.incarnation)
                || self.roster.values().any(is_heard)
        };
        let mut usable: Vec<&Member> = record.members.iter().filter(is_usable).collect();
        let lost: Vec<&Member> =
            record.members.iter().filter(|member| self.is_lost(record, member)).collect();
        let best = self.best_remaining(record).cloned();
        let is_running = |master: &Member| {
            self.roster.get(&master.incarnation).is_some_and(|node| {
                usable.contains(&master) || node.cannot_save || node.needs_successor
            })
        };
        let was_running =
            self.election.chosen_until.is_some() || record.master().is_some_and(is_running);
        // Below the minimum nothing is written, so absent members stay complete and are worth keeping.
        let keeps_all = usable.len() < record.minimum();
        // Otherwise the first writes would wait for these members until `sync-ack-timeout`.
        let is_silent = |member: &&Member| self.has_missed_vacancy(member);
        if usable.iter().filter(|it| !is_silent(it)).count() >= record.minimum().max(2) {
            usable.retain(|member| !is_silent(member));
        }
        self.election.follows_running_master = was_running;
        if !self.proposer.claim(|member| keeps_all || usable.contains(&member))
            && !best.is_some_and(|best| {
                self.proposer
                    .salvage(&best.member, best.is_volatile, |member| lost.contains(&member))
            })
        {
            self.proposer.resign();
        }
    }
}
