//! What a master proposes: which replicas join and leave the in-sync set, and changed settings.

use super::lapse::{Lapses, Load};
use super::pace::{Pace, Sample};
use super::{Agent, Service, Since};
use crate::{Id, Member, Record, Summary};
use std::collections::{BTreeMap, BTreeSet};
use stdx::MonoMs;

/// A replica that was silent waits this long before it rejoins, doubled each time up to eight times as long.
const READMIT_MS: u64 = 500;
/// The same for one that limps, from its last sign of that, up to 64 times as long.
const LIMP_READMIT_MS: u64 = 5000;
/// One limp is forgotten for each period of this length without a limp.
const LIMP_MEMORY_MS: u64 = 300_000;
/// How much longer than the first replica another may need to connect to a new master, before that counts towards a lapse.
const CONNECT_MS: u64 = 200;
/// A longer pause between two steps means that the master itself has stalled.
const STALL_MS: u64 = 300;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Joining {
    #[default]
    No,
    /// Replies wait for it from the end of this step.
    Awaited,
    /// Every reply that did not wait for it lies before this offset.
    Until(u64),
}

#[derive(Debug, Default)]
struct Replica {
    pace: Pace,
    /// See [`Sample::now`].
    clock_ms: u64,
    was_linked: bool,
    is_late: bool,
    joining: Joining,
    /// How often it was silent.
    strikes: u32,
    readmit_at: MonoMs,
    lapses: Lapses,
    /// How long it has not connected to this master, while another replica has.
    unlinked_ms: u64,
    limps: Limps,
}

#[derive(Debug, Default)]
struct Limps {
    /// How often the replica has lately begun to limp.
    count: u64,
    /// Until when it counts as limping.
    until: MonoMs,
}

impl Limps {
    fn note(&mut self, now: MonoMs) {
        if now >= self.until {
            let forgotten = now.since(self.until) / LIMP_MEMORY_MS;
            self.count = (self.count.saturating_sub(forgotten) + 1).min(7);
        }
        self.until = now + (LIMP_READMIT_MS << (self.count - 1));
    }
}

#[derive(Debug, Default)]
pub(super) struct Members {
    replicas: BTreeMap<Id, Replica>,
    load: Load,
    /// Since when an awaited member is late.
    pub stalled: Since,
    /// Since when most voters are silent.
    pub unheard: Since,
    /// Since when a voter is missing.
    pub voter_absent: Since,
    /// Since when more voters are heard than there are machines.
    pub voter_surplus: Since,
    is_busy: bool,
    /// See [`Agent::limping`].
    limping: Vec<Id>,
}

impl Members {
    pub fn is_busy(&self) -> bool {
        self.is_busy
    }

    pub fn is_late(&self, member: &Member) -> bool {
        self.replicas.get(&member.incarnation).is_some_and(|replica| replica.is_late)
    }

    fn has_lapsed(&self, member: &Member) -> bool {
        self.replicas.get(&member.incarnation).is_some_and(|replica| replica.lapses.has_lapsed())
    }

    fn is_slow(&self, member: &Member) -> bool {
        self.replicas.get(&member.incarnation).is_some_and(|replica| replica.pace.is_slow)
    }
}

impl Agent {
    /// The replicas whose acknowledgement a reply needs.
    pub fn awaited(&self) -> BTreeSet<Id> {
        let joining =
            self.members.replicas.iter().filter(|(_, replica)| replica.joining != Joining::No);
        self.proposer
            .awaited()
            .map(|member| member.incarnation)
            .chain(joining.map(|(id, _)| *id))
            .collect()
    }

    /// On a master: the nodes that [limp](super::limp) or keep [lapsing](super::lapse), which may include itself. There are none unless some replica is steady.
    pub fn limping(&self) -> &[Id] {
        &self.members.limping
    }

    /// On a master: whether this member is too far behind another replica.
    pub fn has_lapsed(&self, member: &Member) -> bool {
        self.members.has_lapsed(member)
    }

    /// Whether the group does better without this replica, if the minimum allows that.
    fn leaves_behind(&self, id: Id) -> bool {
        self.facts.drops_limping
            && id != self.facts.incarnation
            && self.members.limping.contains(&id)
    }

    fn find_limping(&mut self, record: &Record) {
        let (now, mut limping, mut has_steady_member) = (self.now, Vec::new(), false);
        for (id, replica) in &mut self.members.replicas {
            let is_standby = |node: &Summary| node.member.site != self.facts.site.name;
            if !self.facts.acks.contains_key(id) || self.roster.get(id).is_some_and(is_standby) {
                continue;
            }
            // A master that stalls cannot time its replicas.
            let lags = replica.lapses.is_repeating() && self.stalls.is_steady();
            let limps = lags || self.roster.get(id).is_some_and(|node| node.keeps_stalling);
            if limps || now < replica.limps.until {
                limping.push((*id, limps, replica));
            } else {
                has_steady_member |=
                    record.has_incarnation(*id) && !replica.is_late && replica.lapses.is_steady();
            }
        }
        self.members.limping.clear();
        if !has_steady_member {
            return;
        }
        for (id, limps, replica) in limping {
            if limps {
                replica.limps.note(now);
            }
            self.members.limping.push(id);
        }
        self.members.limping.extend(self.stalls.is_limping.then_some(self.facts.incarnation));
    }

    /// The members that this master can hand over to, best first.
    pub fn successors(&self) -> Vec<Id> {
        let is_member = |id| {
            self.proposer
                .committed()
                .into_iter()
                .chain(self.record())
                .all(|record| record.has_incarnation(id))
        };
        let members = self.roster.values().filter(|node| {
            is_member(node.member.incarnation) && !self.members.is_late(&node.member)
        });
        let rank = |Summary { member, is_impaired, priority, .. }: &Summary| {
            Some((!self.is_local(member), *is_impaired, (*priority)?, member.incarnation))
        };
        let ranked: BTreeSet<(bool, bool, u32, Id)> = members.filter_map(rank).collect();
        ranked.into_iter().map(|(.., id)| id).filter(|_| self.has_quorum()).collect()
    }

    pub(super) fn tend_members(&mut self, pause_ms: u64) {
        let committed = self.proposer.committed().filter(|_| self.proposer.tenure().is_some());
        let Some(mut next) = committed.filter(|_| self.facts.is_serving).cloned() else {
            self.members = Members::default();
            return;
        };
        self.watch_replicas(pause_ms);
        self.find_limping(&next);
        self.admit_replicas(&next);
        let is_stalled = self.proposer.awaited().any(|member| self.members.is_late(member));
        self.members.stalled.track(self.now, is_stalled);
        // A voter that cannot save elects nobody, and still tells of a successor.
        self.members.unheard.track(self.now, !self.hears_most_voters(|_| true));
        if let Some(guests) = &self.facts.moves.guests {
            next.ledger.guests.clone_from(guests);
        }
        next.had_three &= !self.facts.resets_minimum;
        next.min_copies = self.facts.min_copies;
        // The master claims slots only under a record that is on, so a migration's outcome is committed before the record goes off.
        let was_migrating = next.ledger.partners().next().is_some();
        next.ledger.advance(&self.facts.moves);
        next.is_auto = self.facts.auto.is_set || (next.is_auto && !self.facts.wants_sync);
        next.is_on = self.facts.wants_sync
            || (self.facts.auto.is_set && self.why_leave().is_none())
            || was_migrating
            || next.ledger.partners().next().is_some();
        next.excluded = if next.is_auto { self.excluded_nodes(&next) } else { Vec::new() };
        self.choose_members(&mut next);
        let own = next.members.iter().filter(|member| self.belongs_here(member, &next));
        let nodes: BTreeSet<Id> = own.map(|member| member.node).collect();
        next.had_three |=
            nodes.len() >= 3 && !is_stalled && !next.is_auto && !self.facts.resets_minimum;
        self.describe_members(&mut next);
        self.choose_voters(&mut next);
        if self.has_quorum() {
            self.proposer.amend(|record| *record = next);
        }
    }

    /// Keeps the members' names current, and whether any of them has persistence.
    pub(super) fn describe_members(&self, record: &mut Record) {
        let was_cache = std::mem::replace(&mut record.is_cache, true);
        for member in &mut record.members {
            // A member that has just been added is always in the roster.
            let node = self.nodes().find(|node| node.member.incarnation == member.incarnation);
            record.is_cache &= node.map_or(was_cache, |node| node.is_volatile);
            if let Some(node) = node.filter(|node| !node.member.name.is_empty()) {
                member.name.clone_from(&node.member.name);
            }
        }
    }

    /// Whether this master's disk keeps it from making the change that would let it serve again.
    pub(super) fn needs_successor(&self) -> bool {
        let Some(record) = self.proposer.tenure().and(self.proposer.committed()) else {
            return false;
        };
        let would_help = self.copies() >= record.minimum()
            || self.facts.acks.keys().any(|id| !record.has_incarnation(*id));
        // A migration that cannot take its next step keeps its slots from both shards.
        let has_due_step = || {
            let mut ledger = record.ledger.clone();
            ledger.advance(&self.facts.moves);
            ledger != record.ledger
        };
        let is_blocked = matches!(
            self.service(),
            Some(Service::Stalled | Service::Unconfirmed | Service::ReadOnly)
        );
        // The members stop acknowledging once they are asked, which must not withdraw the request.
        self.facts.disk_error.is_some()
            && (is_blocked || has_due_step())
            && (would_help || self.summary.needs_successor)
    }

    fn watch_replicas(&mut self, pause_ms: u64) {
        let members: BTreeSet<Id> =
            self.proposer.awaited().map(|member| member.incarnation).collect();
        let (now, facts, end) = (self.now, &self.facts, self.facts.position.1);
        let load_ms = self.members.load.observe(end, pause_ms);
        let replicas = &mut self.members.replicas;
        replicas.retain(|id, _| members.contains(id) || facts.acks.contains_key(id));
        for id in members.iter().chain(facts.acks.keys()) {
            replicas.entry(*id).or_default();
        }
        self.members.is_busy = false;
        for (id, replica) in replicas {
            let acked = facts.acks.get(id).copied();
            let step = if facts.unserved.contains(id) { 0 } else { pause_ms.min(STALL_MS) };
            replica.clock_ms += step;
            replica.pace.observe(Sample {
                now: replica.clock_ms,
                step,
                timeout: facts.ack_timeout_ms,
                end,
                acked,
                busy: self.roster.get(id).map_or(0, |node| node.busy_ms),
            });
            let is_awaited = members.contains(id) || replica.joining != Joining::No;
            let is_missed = acked.is_none() && !replica.was_linked && !facts.acks.is_empty();
            replica.unlinked_ms = if is_missed { replica.unlinked_ms + step } else { 0 };
            let behind = (facts.behind.get(id).map(|(at, ms)| (*at, ms.saturating_sub(load_ms))))
                .or(is_missed.then(|| (0, replica.unlinked_ms.saturating_sub(CONNECT_MS))));
            self.members.is_busy |=
                replica.lapses.observe(step, behind, replica.pace.busy_ms(), is_awaited);
            if replica.pace.is_silent && !replica.is_late && is_awaited {
                replica.readmit_at = now + (READMIT_MS << replica.strikes.min(3));
                replica.strikes = replica.strikes.saturating_add(1);
            }
            replica.was_linked |= acked.is_some();
            replica.is_late = replica.pace.is_silent || (replica.was_linked && acked.is_none());
        }
    }

    /// Decides which replicas are on their way into the in-sync set.
    fn admit_replicas(&mut self, record: &Record) {
        let members: BTreeSet<Id> =
            self.proposer.awaited().map(|member| member.incarnation).collect();
        let prompt = record.members.iter().filter(|member| !self.holds_up_writes(member));
        let is_short = prompt.count() < record.minimum();
        let left_behind =
            Vec::from_iter(self.limping().iter().copied().filter(|id| self.leaves_behind(*id)));
        let may_add = self.has_quorum() && self.facts.disk_error.is_none();
        for (id, replica) in &mut self.members.replicas {
            // New sentinels find the members by their names.
            let is_eligible = may_add
                && (!record.is_auto || self.facts.auto.is_near(*id))
                && self.roster.get(id).is_some_and(|node| {
                    node.priority.is_some()
                        && !node.member.name.is_empty()
                        && node.may_join_in(&self.facts.site.name)
                });
            let Pace { has_paid, keeps_up, .. } = replica.pace;
            let keeps_up = keeps_up && self.now >= replica.readmit_at && !left_behind.contains(id);
            let is_dropped = replica.lapses.has_lapsed() && self.facts.drops_limping && !is_short;
            replica.joining = match replica.joining {
                _ if members.contains(id) || replica.is_late || is_dropped || !is_eligible => {
                    Joining::No
                }
                Joining::No if keeps_up || (has_paid && is_short) => Joining::Awaited,
                Joining::Awaited => Joining::Until(self.facts.position.1),
                joining => joining,
            };
            self.members.is_busy |= replica.joining != Joining::No;
        }
    }

    /// Whether a member is known to be no guest. A replica can be in sync before the cluster bus has told that.
    fn belongs_here(&self, member: &Member, record: &Record) -> bool {
        let is_known = !self.in_cluster()
            || member.incarnation == self.facts.incarnation
            || self.facts.siblings.contains(&member.name);
        is_known && self.is_local(member) && !record.ledger.guests.contains(&member.name)
    }

    /// Whether writes should stop waiting for this member.
    fn holds_up_writes(&self, member: &Member) -> bool {
        self.members.is_late(member)
            || (self.facts.drops_limping && self.members.has_lapsed(member))
    }

    fn choose_members(&self, record: &mut Record) {
        let has_caught_up = |id: &Id, replica: &Replica| matches!(replica.joining, Joining::Until(offset) if self.facts.acks.get(id) >= Some(&offset));
        for (id, _) in
            self.members.replicas.iter().filter(|(id, replica)| has_caught_up(id, replica))
        {
            let Some(node) = self.roster.get(id) else { continue };
            let is_predecessor = |member: &Member| {
                let is_running = member.incarnation == self.facts.incarnation
                    || self.facts.acks.contains_key(&member.incarnation);
                member.node == node.member.node && !is_running
            };
            record.members.retain(|member| !is_predecessor(member));
            record.members.push(node.member.clone());
        }
        record.members.retain(|member| !self.proposer.is_released(member));
        let is_distant =
            |member: &Member| self.is_auto() && self.facts.auto.is_far(member.incarnation);
        let is_unfit = |member: &Member| {
            // When everything stops at once, each member's file is worth keeping in the record.
            !self.facts.is_leaving
                && self.roster.get(&member.incarnation).is_some_and(|node| node.priority.is_none())
        };
        let is_late = |member: &Member| self.members.is_late(member);
        let leaving = record.members.iter().filter(|it| self.is_left_in_other_site(it, record));
        let leaving = Vec::from_iter(leaving.cloned());
        // Each rule has the number of copies that must remain, beside the record's minimum.
        type Rule<'a> = (usize, &'a dyn Fn(&Member) -> bool);
        let rules: [Rule; 7] = [
            (1, &is_late),
            (1, &is_unfit),
            (1, &is_distant),
            (self.fewest_voters().min(2), &|member| leaving.contains(member) || is_late(member)),
            (1, &|member| self.members.is_slow(member) || is_late(member)),
            (2, &|member| self.holds_up_writes(member)),
            (2, &|member| self.leaves_behind(member.incarnation) || is_late(member)),
        ];
        for (copies, must_leave) in rules {
            if record.members.iter().filter(|member| !must_leave(member)).count()
                >= record.minimum().max(copies)
            {
                record.members.retain(|member| !must_leave(member));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn old_limps_are_forgotten() {
        let mut limps = Limps::default();
        let penalties = [0, 1, 1, 300, 86_400].map(|calm_secs| {
            let now = limps.until + calm_secs * 1000;
            limps.note(now);
            limps.until.since(now) / 1000
        });
        assert_eq!(penalties, [5, 10, 20, 20, 5]);
    }
}
