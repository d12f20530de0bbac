//! Whether a master serves, and what an operator is told if it does not.

use super::Agent;
use crate::{Id, Member, Reason, Record, Trouble, VOTERS_MIN};
use std::collections::{BTreeMap, BTreeSet};

/// How long a master waits for the voters to remove a member before it refuses commands.
const REMOVAL_MS: u64 = 1000;
/// How long replies wait for a late member, if it may have taken over.
const DISCARD_MS: u64 = 3000;
/// Most voters must be gone for this long too, so that a reconnect does not count.
const UNHEARD_MS: u64 = 1500;

/// What an appointed master can do for clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Service {
    /// Everything.
    Full,
    /// All members answer, but they are fewer than the minimum.
    ReadOnly,
    /// A member is late and cannot be removed. New commands are refused, and executed ones keep waiting for their commit.
    Stalled,
    /// The same, but most voters have not answered since. Commands wait until they do, or until this master is cut off.
    Unconfirmed,
    /// Most voters are silent too, so this master may have been replaced. Clients are disconnected, to look for the successor.
    CutOff,
    /// This group was founded in place of one that still exists.
    Displaced,
}

fn names<'a>(members: impl Iterator<Item = &'a Member>) -> String {
    members.map(|member| member.name.as_str()).collect::<Vec<_>>().join(", ")
}

impl Agent {
    /// The committed members, without those that this master finds late.
    pub fn copies(&self) -> usize {
        let members = self
            .proposer
            .committed()
            .filter(|record| record.is_on)
            .into_iter()
            .flat_map(|record| &record.members);
        members.filter(|it| !self.members.is_late(it) && !self.proposer.is_released(it)).count()
    }

    /// What this node can do for clients; `None` without a tenure.
    pub fn service(&self) -> Option<Service> {
        let record = self.proposer.tenure().and(self.proposer.committed())?;
        let is_short = self.copies() < record.minimum();
        let has_stalled = |ms| self.members.stalled.at_least(self.now, ms);
        let is_unheard = self.members.unheard.at_least(self.now, UNHEARD_MS);
        let has_answered_since = |id| {
            let is_recent = |name| self.polled_at.get(name).copied() >= self.members.stalled.0;
            self.polls.iter().any(|(name, poll)| poll.vote.id == id && is_recent(name))
        };
        Some(match is_short {
            _ if is_unheard && has_stalled(DISCARD_MS) => Service::CutOff,
            _ if self.survivor().is_some() => Service::Displaced,
            _ if has_stalled(if is_short { 0 } else { REMOVAL_MS }) => {
                if record.is_quorum(has_answered_since) {
                    Service::Stalled
                } else {
                    Service::Unconfirmed
                }
            }
            true => Service::ReadOnly,
            false => Service::Full,
        })
    }

    /// Whether this node's record is not the one that counts at its address.
    pub fn is_displaced(&self) -> bool {
        self.survivor().is_some()
            || (self.polls.is_empty() && !self.foreign.is_empty() && self.service().is_none())
    }

    /// The nodes that are loading their data, if a member is absent and may be one of them.
    pub(super) fn loading(&self, record: &Record) -> Option<String> {
        let is_sibling = |member: &&Member| self.facts.siblings.contains(&member.name);
        let is_silent = |name: &&str| self.nodes().all(|node| node.member.name != *name);
        let absent = || record.members.iter().filter(|member| self.is_absent(member));
        let polled = self.polls.values().flat_map(|poll| &poll.loading);
        let names = polled.chain(absent().filter(is_sibling).map(|member| &member.name));
        let names: BTreeSet<&str> = names.map(String::as_str).filter(is_silent).collect();
        (!names.is_empty() && absent().next().is_some()).then(|| Vec::from_iter(names).join(", "))
    }

    /// What keeps this node from serving, from being a member, or from changing the mode.
    pub fn trouble(&self) -> Option<Trouble> {
        let mut trouble = self.own_trouble()?;
        // A blocked machine refuses the commands that help a separate node, and only its verdict knows the other machines.
        if self.facts.site.is_machine && trouble.reason.has_remedy_in_verdict() {
            trouble.remedy = "`redoubt group status` shows what to do.".into();
        }
        Some(trouble)
    }

    fn own_trouble(&self) -> Option<Trouble> {
        let trouble = match self.record() {
            Some(_) if self.survivor().is_some() || self.facts.usurper.is_some() => {
                return self.why_split();
            }
            None => self.facts.wants_sync.then(|| self.why_no_record()),
            Some(record) if self.service().is_some() => self.why_master_is_blocked(record),
            Some(record) => self.why_standby().or_else(|| self.why_not_in_sync(record)),
        }?;
        Some(self.facts.disk_error.as_ref().map_or(trouble, |error| {
            Trouble::new(
                Reason::DiskError,
                &format!("The sync state file cannot be saved: {error}."),
                "Free space in `dir`, make it writable, or repair its disk.",
            )
        }))
    }

    /// Adds the last resort. `absent` names the nodes that may hold more.
    fn or_accept_loss(&self, remedy: &str, absent: &str) -> String {
        if self.is_auto() && !self.in_cluster() {
            return format!(
                "{remedy} If that is impossible, make sure that no other node has taken over. Then stop {absent} for good, and \
                 run REPLICAOF NO ONE on the node that should serve."
            );
        }
        let name = self.polls.values().next().map_or("<name>", |poll| &poll.group_name);
        let command = if self.in_cluster() {
            "CLUSTER FAILOVER"
        } else {
            &format!("SENTINEL FAILOVER {name}")
        };
        format!(
            "{remedy} If that is impossible, stop {absent} for good and run {command} ACCEPT-LOSS."
        )
    }

    fn why_no_record(&self) -> Trouble {
        let voters = self.available_seats().len();
        let kind = if self.in_cluster() { "cluster nodes" } else { "Redoubt sentinels" };
        let is_alone = self.facts.is_linked && self.polls.is_empty() && !self.in_cluster();
        match self.obstacle() {
            Some(obstacle) => obstacle,
            None if self.facts.mandate == super::Mandate::Withheld => Trouble::new(
                Reason::NoRecord,
                "The group is moving in, and has no sync record yet.",
                "`redoubt group status` shows the next step.",
            ),
            None if self.is_gathering() => Trouble::new(
                Reason::NoRecord,
                "The group has no sync record yet.",
                "Wait a moment.",
            ),
            None if is_alone => Trouble::new(
                Reason::TooFewVoters,
                "No Redoubt sentinel monitors this replica. A replica of a replica is not monitored.",
                &format!(
                    "Run at least {VOTERS_MIN} {kind}, and point this replica at their master with REPLICAOF."
                ),
            ),
            None if voters < self.first_voters() => Trouble::new(
                Reason::TooFewVoters,
                &format!("Sync mode needs {VOTERS_MIN} {kind} as voters, and has {voters}."),
                &format!(
                    "Run at least {VOTERS_MIN} {kind} with a writable `dir`, or CONFIG SET replication-mode async."
                ),
            ),
            None if self.facts.is_linked
                && !self.roster.values().any(|node| node.is_master && node.wants_sync) =>
            {
                Trouble::new(
                    Reason::MixedModes,
                    "This replica is configured for sync mode, but its master is not.",
                    "Run CONFIG SET replication-mode sync on the master, and add it to its configuration.",
                )
            }
            None => Trouble::new(
                Reason::NoRecord,
                "The group has no sync record yet.",
                "Wait a moment, and check that the master runs and that all voters know it.",
            ),
        }
    }

    /// Whether a member is needed, and neither a voter nor this node hears it.
    pub(super) fn is_gone(&self, member: &Member) -> bool {
        self.is_absent(member)
            && !self.facts.acks.contains_key(&member.incarnation)
            && !self.proposer.is_released(member)
    }

    fn why_no_quorum(&self, record: &Record) -> Trouble {
        let heard = record.voters.iter().filter(|seat| self.hears(seat.id)).count();
        let mut remedy = "Start the missing voters, or start new ones and every member.".to_owned();
        if heard == 0 && !self.in_cluster() {
            remedy += " If they run, they may not know this node's address: they hear its calls only if they accept `masterauth`.";
        }
        if let Some(poll) = self.polls.values().find(|poll| poll.cannot_save) {
            remedy = format!("Repair the disk of the voter {}. {remedy}", poll.from);
        }
        let is_gone = |member: &&Member| self.is_gone(member);
        // A seal needs the members of every record that may have been committed, whether a proposal adds or removes them.
        let records = (self.proposer.committed().into_iter())
            .chain(&self.proposer.journal().proposed)
            .chain([record]);
        let gone = records.flat_map(|record| &record.members).filter(is_gone);
        let gone: BTreeMap<Id, &Member> = gone.map(|member| (member.node, member)).collect();
        let absent = names(gone.into_values());
        // A replica with a master knows too little, and the members that are present can move the record by themselves.
        if !absent.is_empty() && !self.facts.is_linked && self.loading(record).is_none() {
            remedy = self.or_accept_loss(&remedy, &absent);
        }
        Trouble::new(
            Reason::NoVoterMajority,
            &format!(
                "The sync record cannot be changed: {heard} of {} voters answer.",
                record.voters.len()
            ),
            &remedy,
        )
    }

    fn why_master_is_blocked(&self, record: &Record) -> Option<Trouble> {
        let committed = self.proposer.committed()?;
        let (copies, minimum) = (self.copies(), committed.minimum());
        if copies < minimum {
            let mut remedy = match self.loading(committed) {
                Some(names) => format!("Wait for {names}, which is loading its data"),
                None => "Start a replica".to_owned(),
            };
            remedy += &format!(", or run CONFIG SET sync-min-copies {copies} on the master.");
            if !self.has_quorum() {
                remedy += " Most voters must run too. ";
                remedy += &self.why_no_quorum(record).remedy;
            }
            let mut detail =
                format!("Writes need {minimum} copies, and the group has {copies} in sync.");
            if let Some(refusal) = &self.facts.refusal {
                (detail, remedy) = (
                    format!("{detail} {}", refusal.detail),
                    format!("{remedy} {}", refusal.remedy),
                );
            }
            return Some(Trouble::new(Reason::TooFewCopies, &detail, &remedy));
        }
        if self.service() == Some(Service::Full)
            && (self.facts.wants_sync || self.facts.auto.is_set)
        {
            return self.facts.refusal.clone();
        }
        Some(if self.has_quorum() {
            Trouble::new(Reason::CatchingUp, "The sync record is being changed.", "Wait a moment.")
        } else {
            self.why_no_quorum(record)
        })
    }

    fn why_not_in_sync(&self, record: &Record) -> Option<Trouble> {
        let is_listed = self
            .proposer
            .committed()
            .is_some_and(|record| record.has_incarnation(self.facts.incarnation));
        let is_vacant = self.election.vacant.0.is_some();
        Some(if self.polls.is_empty() && !self.foreign.is_empty() {
            Trouble::new(
                Reason::OtherGroup,
                "This node's data belongs to another sync group than its voters' record.",
                "To discard the data and join, stop this node and delete its redoubt-sync file.",
            )
        } else if is_listed && !is_vacant && !self.facts.is_master {
            return None;
        } else if let Some(trouble) = self.why_seal_waits(record) {
            trouble
        } else if !self.has_quorum() && self.is_gathering() {
            Trouble::new(
                Reason::NotAppointed,
                "This node or its voters have just started.",
                "Wait for the voters to connect.",
            )
        } else if !self.has_quorum() {
            self.why_no_quorum(record)
        } else if is_vacant || self.facts.is_master {
            self.why_vacant(record).filter(|_| is_vacant).unwrap_or_else(|| {
                Trouble::new(
                    Reason::NotAppointed,
                    "The sync record does not name this process as master.",
                    "Wait for the failover to end.",
                )
            })
        } else if let Some((why, remedy)) = self.facts.unfit {
            Trouble::new(
                Reason::NotMember,
                &format!("This replica does not count as a copy: {why}."),
                remedy,
            )
        } else if record.excluded.contains(&self.proposer.me().node) {
            Trouble::new(
                Reason::NotMember,
                "This replica does not count as a copy: it is too far from the master for writes to wait for it.",
                "If it should count, move it closer, or set replication-mode sync on the master.",
            )
        } else if self.leader().is_some_and(|leader| leader.cannot_save) {
            Trouble::new(
                Reason::NotMember,
                "This replica cannot be added, because the master cannot save its sync state.",
                "Free space in the master's `dir`, make it writable, or repair its disk.",
            )
        } else {
            Trouble::new(
                Reason::CatchingUp,
                "This replica is not in the in-sync set yet.",
                "Wait for its sync, and check master_link_status.",
            )
        })
    }

    /// A seal that has begun needs every member's disk, whether or not the old voters return.
    fn why_seal_waits(&self, record: &Record) -> Option<Trouble> {
        let failing = names(record.members.iter().filter(|member| self.cannot_save(member)));
        (self.proposer.is_sealed() && !failing.is_empty()).then(|| {
            Trouble::new(
                Reason::MissingMember,
                &format!(
                    "The sync record is moving to new voters, and {failing} cannot save that."
                ),
                &self.or_accept_loss(
                    &format!("Repair the disk of {failing}, or free space on it."),
                    "it",
                ),
            )
        })
    }

    /// Why no election will fill the master's place.
    fn why_vacant(&self, record: &Record) -> Option<Trouble> {
        let holders =
            || self.nodes().filter(|node| record.members.iter().any(|member| node.holds(member)));
        let is_missing = |member: &&Member| self.is_absent(member) && !self.is_lost(record, member);
        let missing = names(record.members.iter().filter(is_missing));
        if !missing.is_empty() && (holders().next().is_none() || self.proposer.is_sealed()) {
            return Some(match self.loading(record) {
                Some(names) => Trouble::new(
                    Reason::Loading,
                    &format!(
                        "Acknowledged writes may exist only on {missing}, and {names} is loading its data."
                    ),
                    "Wait until it has loaded.",
                ),
                None => Trouble::new(
                    Reason::MissingMember,
                    &format!("Acknowledged writes may exist only on {missing}."),
                    &self.or_accept_loss("Start the missing members with their data.", "them"),
                ),
            });
        }
        let is_barred = match holders().next() {
            Some(_) => holders().all(|node| {
                node.tenure.is_none() && !node.may_lead && !Agent::is_candidate(record, node)
            }),
            None => self.best_remaining(record).is_none(),
        };
        is_barred.then(|| {
            let setting = if self.in_cluster() {
                "cluster-replica-no-failover no"
            } else {
                "replica-priority 100"
            };
            Trouble::new(
                Reason::NoCandidate,
                "The settings of the nodes that could take over forbid their promotion.",
                &format!("Start the master, or run CONFIG SET {setting} on a member."),
            )
        })
    }
}
