//! Failover: a replica asks for votes, masters give them, and the handover that somebody orders.
//!
//! Source: redis 7.0 `cluster.c:clusterHandleSlaveFailover`, `clusterSendFailoverAuthIfNeeded`,
//! `clusterHandleManualFailover`.

use std::collections::BTreeSet;

use stdx::MonoMs;

use crate::api::{LogLevel, Output};
use crate::bus::{Body, FORCE_ACK, Header, OURS, encode};
use crate::flags::Flags;
use crate::machine::{Cluster, EPOCH_MAX};
use crate::node::{Ix, Node};
use crate::save::Promise;

/// How long a handover that somebody ordered may take.
const HANDOVER_MS: u64 = 5000;
/// The master holds writes back for twice that.
const PAUSE_MS: u64 = 2 * HANDOVER_MS;
/// Time between the elections of shards whose masters have failed together.
const STAGGER_MS: u64 = 50;
/// Who has lost its epoch to another node asks again within so long, by lot: there may be more losers.
const LOST_MS: u64 = 500;
/// Who may have lost it waits for votes at least so much longer.
const DOUBT_MS: u64 = 1000;

/// What a replica has done to replace its master.
#[derive(Debug, Default)]
pub(crate) enum Election {
    /// Nothing lately.
    #[default]
    Idle,
    /// The vote is going to be asked for at `at`; by who is known to be the best, from `earliest` on.
    Waiting { at: MonoMs, earliest: MonoMs, rank: usize },
    /// Votes were asked for in `epoch`; `at` is when the election was due. With a rival it begins anew at `again`.
    Asked { at: MonoMs, epoch: u64, voters: BTreeSet<Ix>, again: Option<MonoMs> },
    /// It did not succeed; nothing new before `until`.
    Lost { until: MonoMs },
}

/// A handover that somebody ordered.
#[derive(Debug)]
pub(crate) enum Manual {
    /// On the master: this replica takes over. It is told the offset when this pause of writes is in
    /// force.
    Giving { replica: Ix, ends: MonoMs, pause: u64, told: bool },
    /// On the replica: it asked, and waits to have applied everything up to `offset`.
    Taking { ends: MonoMs, offset: Option<u64>, ready: bool },
}

impl Cluster {
    /// When the election wants the next look, if it waits for a moment.
    pub(crate) fn election_due(&self) -> Option<MonoMs> {
        match self.election {
            Election::Waiting { at, earliest, .. } if self.me().is_replica() => {
                let next = if earliest > self.now.mono { earliest.min(at) } else { at };
                Some(next.max(self.now.mono + 1))
            }
            _ => None,
        }
    }

    fn election_ms(&self) -> u64 {
        self.options.node_timeout.saturating_mul(2).max(2000)
    }

    fn ordered(&self) -> bool {
        matches!(self.manual, Some(Manual::Taking { ready: true, .. }))
    }

    /// Whether this node may try to replace its master now.
    fn may_replace(&mut self) -> bool {
        let Some(master) = self.me().master.and_then(|master| self.nodes.get(&master)) else {
            return false;
        };
        if !self.me().is_replica()
            || master.slots == 0
            || self.sync.state.is_on
            || self.sync.state.has_open_entry
        {
            return false;
        }
        self.ordered() || self.may_stand(matches!(self.election, Election::Asked { .. }))
    }

    /// How many replicas of the same master have more data.
    fn rank(&self) -> usize {
        let Some(master) = self.me().master else {
            return 0;
        };
        let mine = self.told_offset();
        self.replicas_of(master)
            .filter(|(ix, node)| {
                *ix != self.me && node.repl_offset > mine && !node.flags.has(Flags::NOFAILOVER)
            })
            .count()
    }

    /// One look at the election, at the end of every call.
    pub(crate) fn election_step(&mut self) {
        if let Election::Asked { again: Some(again), voters, .. } = &self.election
            && self.now.mono >= *again
            && voters.len() <= self.size / 2
        {
            self.election = Election::Idle;
        }
        if !self.may_replace() {
            let (now, ms) = (self.now.mono, self.election_ms());
            match self.election {
                Election::Waiting { .. } => self.election = Election::Idle,
                // Its votes count no more, also if the master fails again.
                Election::Asked { at, .. } if now.since(at) > ms => {
                    self.election = Election::Lost { until: at + 2 * ms };
                }
                _ => {}
            }
            return;
        }
        let now = self.now.mono;
        match &mut self.election {
            Election::Idle => self.plan_election(),
            Election::Lost { until } if now >= *until => self.plan_election(),
            Election::Lost { .. } => {}
            Election::Waiting { at, earliest, rank } => {
                let (at, earliest, rank) = (*at, *earliest, *rank);
                self.wait_for_election(at, earliest, rank);
            }
            Election::Asked { at, epoch, voters, .. } => {
                let (at, epoch, votes) = (*at, *epoch, voters.len());
                if votes > self.size / 2 {
                    self.won(epoch);
                } else if now.since(at) > self.election_ms() {
                    self.log(
                        LogLevel::Warning,
                        "Currently unable to failover: Failover attempt expired.",
                    );
                    self.election = Election::Lost { until: at + 2 * self.election_ms() };
                }
            }
        }
    }

    fn plan_election(&mut self) {
        let now = self.now.mono;
        if self.ordered() {
            self.election = Election::Waiting { at: now, earliest: now, rank: 0 };
            self.ask_for_votes(now);
            return;
        }
        let rank = self.rank();
        let delay = 500 + self.prng.below(500) + rank as u64 * 1000;
        let line = format!(
            "Start of election delayed for {delay} milliseconds (rank #{rank}, offset {}).",
            self.facts.repl_offset
        );
        self.log(LogLevel::Warning, line);
        // So that the others know this node's offset, and rank themselves behind it or before.
        self.pong_to_siblings();
        self.wait_for_election(now + delay, now + self.stagger_ms(), rank);
    }

    /// Two who ask in the same moment ask for the same epoch, and at most one gets it; the other has to ask again. Who
    /// hears of its master's failure first knows of no other one, and goes at once; all others go by their masters' names.
    /// Source: valkey#1018.
    fn stagger_ms(&self) -> u64 {
        let Some(master) = self.me().master else { return 0 };
        let is_replaced = |(ix, node): &(&Ix, &Node)| {
            **ix != master
                && node.failed()
                && node.slots > 0
                && self.replicas_of(**ix).any(|(_, replica)| !replica.doubtful())
        };
        let others: Vec<_> = self.nodes.iter().filter(is_replaced).collect();
        let before = others.iter().filter(|(_, node)| node.id < self.node(master).id).count();
        if others.is_empty() { 0 } else { STAGGER_MS * (1 + before as u64) }
    }

    /// Whether every other replica of the failed master has said since then that it has less data, or as much
    /// and a higher name: then nothing is won by waiting.
    fn is_known_to_be_best(&self) -> bool {
        let Some(master) = self.me().master else { return false };
        let failed_at = self.node(master).fail_time;
        // It may be back, and others serve under it again: then nobody is told that it has failed.
        if !self.node(master).failed()
            || self.node(master).pong_received.is_some_and(|at| at > failed_at)
        {
            return false;
        }
        let (offset, id) = (self.told_offset(), self.me().id);
        self.replicas_of(master)
            .filter(|(ix, node)| {
                *ix != self.me && !node.doubtful() && !node.flags.has(Flags::NOFAILOVER)
            })
            .all(|(_, node)| {
                node.data_received.is_some_and(|at| at >= failed_at)
                    && (node.repl_offset, id) < (offset, node.id)
            })
    }

    fn wait_for_election(&mut self, at: MonoMs, earliest: MonoMs, rank: usize) {
        let (mut at, mut rank) = (at, rank);
        let new_rank = self.rank();
        if new_rank > rank && !self.ordered() {
            let added = (new_rank - rank) as u64 * 1000;
            at = at + added;
            rank = new_rank;
            let line =
                format!("Replica rank updated to #{rank}, added {added} milliseconds of delay.");
            self.log(LogLevel::Warning, line);
        }
        self.election = Election::Waiting { at, earliest, rank };
        if self.now.mono >= at || self.ordered() {
            self.ask_for_votes(at.min(self.now.mono));
        } else if self.now.mono >= earliest && self.is_known_to_be_best() {
            // Who has not heard yet that the master has failed would refuse its vote.
            if let Some(master) = self.me().master {
                self.broadcast(&Body::Fail(self.node(master).id));
            }
            self.ask_for_votes(self.now.mono);
        }
    }

    fn ask_for_votes(&mut self, at: MonoMs) {
        if self.current_epoch >= EPOCH_MAX {
            self.election = Election::Lost { until: self.now.mono + self.election_ms() };
            return;
        }
        self.current_epoch += 1;
        let epoch = self.current_epoch;
        self.log(LogLevel::Warning, format!("Starting a failover election for epoch {epoch}."));
        self.election = Election::Asked { at, epoch, voters: BTreeSet::new(), again: None };
        let bytes = self.auth_request(epoch, self.ordered() || self.master_cannot_serve());
        self.changed(true);
        for conn in self.links() {
            self.promise(Promise::Bytes { conn, bytes: bytes.clone() });
        }
    }

    /// A vote. It counts for the epoch in which it was given, and once for each voter.
    pub(crate) fn vote_received(&mut self, sender: Ix, vote_epoch: u64) {
        let counts = self.node(sender).votes();
        if let Election::Asked { epoch, voters, .. } = &mut self.election
            && vote_epoch == *epoch
            && counts
        {
            voters.insert(sender);
        }
    }

    /// Another node has asked for votes in epoch `theirs`, or `has_won` it. If that spoils this node's election, waiting for
    /// four time-outs, as Redis does, is of no use.
    pub(crate) fn note_rival(&mut self, theirs: u64, has_won: bool) {
        let Election::Asked { at, epoch, again, .. } = &mut self.election else { return };
        let now = self.now.mono;
        let wait = if has_won && theirs == *epoch {
            self.prng.below(LOST_MS)
        } else if theirs == *epoch || (has_won && theirs > *epoch) {
            // Votes may still be on their way, and redis-server gives none twice.
            if self.nodes.values().any(|node| node.votes() && node.understands & OURS == 0) {
                return;
            }
            // What has passed tells how slow the disks are.
            let least = DOUBT_MS + 4 * now.since(*at);
            least + self.prng.below(least)
        } else {
            return;
        };
        *again = Some(again.map_or(now + wait, |again| again.min(now + wait)));
    }

    fn won(&mut self, epoch: u64) {
        self.log(LogLevel::Warning, "Failover election won: I'm the new master.");
        if !matches!(self.manual, Some(Manual::Taking { offset: Some(_), .. })) {
            self.announce_possible_loss();
        }
        self.election = Election::Idle;
        if self.me().config_epoch < epoch {
            self.me_mut().config_epoch = epoch;
            let line = format!("configEpoch set to {epoch} after successful failover");
            self.log(LogLevel::Warning, line);
        }
        self.take_over();
    }

    /// This replica takes over without a record, and without its master's word that it has every write.
    pub(crate) fn announce_possible_loss(&mut self) {
        let line = "+possible-loss Replication was asynchronous, so this node may lack its former master's last writes.";
        self.log(LogLevel::Warning, line);
    }

    /// A replica asks for this node's vote.
    pub(crate) fn consider_vote(&mut self, sender: Ix, header: &Header) {
        match self.refusal(sender, header) {
            Err(why) => {
                let id = self.node(sender).id;
                self.log(LogLevel::Warning, format!("Failover auth denied to {id}: {why}"));
            }
            Ok(master) => {
                let now = self.now.mono;
                let node = self.node_mut(master);
                (node.voted, node.voted_for) = (Some(now), Some(sender));
                node.voted_at_epoch = node.config_epoch;
                let epoch = header.current_epoch;
                self.last_vote_epoch = epoch;
                self.note_vote(master, sender, header);
                let id = self.node(sender).id;
                self.log(
                    LogLevel::Warning,
                    format!("Failover auth granted to {id} for epoch {epoch}"),
                );
                self.changed(true);
                self.promise(Promise::Vote { to: sender, epoch });
            }
        }
    }

    /// A vote leaves. It is for this epoch and no other, whatever has happened since it was given.
    pub(crate) fn send_vote(&mut self, to: Ix, epoch: u64) {
        if let Some(link) = self.nodes.get(&to).and_then(|node| node.link).filter(|link| link.up) {
            let mut header = self.header();
            header.current_epoch = epoch;
            self.send_bytes(link.conn, encode(&header, &Body::AuthAck));
        }
    }

    /// The failed master in whose place the sender would come, or why it gets no vote.
    fn refusal(&self, sender: Ix, header: &Header) -> Result<Ix, String> {
        if !self.me().votes() {
            return Err("I'm not a master that serves slots".into());
        }
        let epoch = header.current_epoch;
        if epoch < self.current_epoch {
            return Err(format!("reqEpoch ({epoch}) < curEpoch({})", self.current_epoch));
        }
        if self.last_vote_epoch >= epoch {
            return Err(format!("already voted for epoch {}", self.last_vote_epoch));
        }
        let node = self.node(sender);
        let Some(master) = node.master.filter(|_| node.is_replica()) else {
            return Err("it is a master node, or I don't know its master".into());
        };
        if self.sync.state.record.as_ref().is_some_and(|it| !it.is_auto)
            && node.understands & OURS == 0
        {
            return Err("it does not support sync mode".into());
        }
        let forced = header.message_flags & FORCE_ACK != 0;
        if !forced && !self.node(master).failed() {
            return Err("its master is up".into());
        }
        let again = self.options.node_timeout.saturating_mul(2);
        let node = self.node(master);
        // One that has become master anew since then has a failure of its own, and the same replica can't win twice. Redis
        // refuses these, too.
        let same = node.config_epoch == node.voted_at_epoch && node.voted_for != Some(sender);
        if same && node.voted.is_some_and(|at| self.now.mono.since(at) < again) {
            return Err(format!(
                "can't vote about this master before {again} milliseconds have passed"
            ));
        }
        for slot in header.slots.iter() {
            let owner = self.claimant_of(slot).map(|owner| self.node(owner));
            if owner.is_some_and(|owner| owner.config_epoch > header.config_epoch) {
                return Err(format!("slot {slot} epoch > reqEpoch({})", header.config_epoch));
            }
        }
        if let Some(slot) = self.claimed_slot(sender, header) {
            return Err(format!("slot {slot} is moving to another master"));
        }
        Ok(master)
    }

    // Handovers that somebody orders.

    /// The replica to which this master hands over at the moment.
    pub(crate) fn handover_replica(&self) -> Option<Ix> {
        match self.manual {
            Some(Manual::Giving { replica, .. }) => Some(replica),
            _ => None,
        }
    }

    /// CLUSTER FAILOVER was accepted on this replica.
    pub(crate) fn start_handover(&mut self, forced: bool) {
        self.end_handover();
        self.election = Election::Idle;
        let ends = self.now.mono + HANDOVER_MS;
        self.manual = Some(Manual::Taking { ends, offset: None, ready: forced });
        if !forced && let Some(master) = self.me().master {
            self.send_to(master, &Body::MfStart);
        }
    }

    /// A replica wants to take over.
    pub(crate) fn handover_asked(&mut self, sender: Ix) {
        if !self.me().is_master() || self.node(sender).master != Some(self.me) {
            return;
        }
        self.end_handover();
        let ends = self.now.mono + HANDOVER_MS;
        self.pauses += 1;
        let pause = self.pauses;
        self.manual = Some(Manual::Giving { replica: sender, ends, pause, told: false });
        self.out.push_back(Output::PauseWrites { pause, ms: PAUSE_MS });
        let id = self.node(sender).id;
        self.log(LogLevel::Warning, format!("Manual failover requested by replica {id}."));
    }

    /// Whether this master's offset stands still for a handover.
    pub(crate) fn stands_still(&self) -> bool {
        matches!(self.manual, Some(Manual::Giving { pause, .. }) if self.facts.paused == Some(pause))
    }

    /// The master says at which offset it has stopped.
    pub(crate) fn master_paused(&mut self, sender: Ix, at: u64) {
        let mine = self.me().master == Some(sender);
        if let Some(Manual::Taking { offset: offset @ None, .. }) = &mut self.manual
            && mine
        {
            *offset = Some(at);
            let line =
                format!("Received replication offset for paused master manual failover: {at}");
            self.log(LogLevel::Warning, line);
        }
    }

    /// Goes on with a handover once everything has arrived.
    pub(crate) fn handover_step(&mut self) {
        let (mine, still) = (self.facts.repl_offset, self.stands_still());
        if let Some(Manual::Giving { replica, told: told @ false, .. }) = &mut self.manual
            && still
        {
            *told = true;
            let replica = *replica;
            self.send_beat(replica, crate::bus::Beat::Ping);
        }
        // One that awaits its full sync may have as high an offset, of other data or of none.
        let is_in_step = self.facts.is_linked && self.has_copy();
        if let Some(Manual::Taking { offset: Some(offset), ready: ready @ false, .. }) =
            &mut self.manual
            && is_in_step
            && mine >= *offset
        {
            *ready = true;
            let line = "All master replication stream processed, manual failover can start.";
            self.log(LogLevel::Warning, line);
        }
    }

    pub(crate) fn handover_timeout(&mut self) {
        let ends = match self.manual {
            Some(Manual::Giving { ends, .. } | Manual::Taking { ends, .. }) => ends,
            None => return,
        };
        if self.now.mono > ends {
            self.log(LogLevel::Warning, "Manual failover timed out.");
            // Its election must not stand in the way of the one that follows the master's end.
            self.election = Election::Idle;
            self.end_handover();
        }
    }

    pub(crate) fn end_handover(&mut self) {
        if let Some(Manual::Giving { .. }) = self.manual.take() {
            self.out.push_back(Output::ResumeWrites);
        }
    }
}
