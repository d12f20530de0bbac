//! Whether a master serves, and what an operator is told if it does not.

use super::Agent;
use crate::{Member, Record, Trouble, VOTERS_MIN};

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
    /// Most voters are silent too, so this master may have been replaced. Waiting replies are discarded.
    CutOff,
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
        members.filter(|member| !self.members.is_late(member)).count()
    }

    /// What this node can do for clients; `None` without a tenure.
    pub fn service(&self) -> Option<Service> {
        let record = self.proposer.tenure().and(self.proposer.committed())?;
        let is_short = self.copies() < record.minimum();
        let has_stalled = |ms| self.members.stalled.at_least(self.now, ms);
        let is_unheard = self.members.unheard.at_least(self.now, UNHEARD_MS);
        Some(match is_short {
            _ if is_unheard && has_stalled(DISCARD_MS) => Service::CutOff,
            _ if has_stalled(if is_short { 0 } else { REMOVAL_MS }) => Service::Stalled,
            true => Service::ReadOnly,
            false => Service::Full,
        })
    }

    /// What keeps this node from serving, from being a member, or from changing the mode.
    pub fn trouble(&self) -> Option<Trouble> {
        let trouble = match self.record() {
            None => self.facts.wants_sync.then(|| self.why_no_record()),
            Some(record) if self.service().is_some() => self.why_master_is_blocked(record),
            Some(record) => self.why_not_in_sync(record),
        }?;
        Some(self.facts.disk_error.as_ref().map_or(trouble, |error| {
            Trouble::new(
                "disk-error",
                &format!("The sync state file cannot be saved: {error}."),
                "Make `dir` writable, or free space in it.",
            )
        }))
    }

    fn or_accept_loss(&self, remedy: &str) -> String {
        let name = self.polls.values().next().map_or("<name>", |poll| &poll.group_name);
        let command = if self.in_cluster() {
            "CLUSTER FAILOVER"
        } else {
            &format!("SENTINEL FAILOVER {name}")
        };
        format!(
            "{remedy} If that is impossible, stop the old master and run {command} ACCEPT-LOSS."
        )
    }

    fn why_no_record(&self) -> Trouble {
        let voters = self.available_seats().len();
        let kind = if self.in_cluster() { "cluster nodes" } else { "Redoubt sentinels" };
        match &self.facts.obstacle {
            Some(obstacle) => obstacle.clone(),
            None if voters < VOTERS_MIN => Trouble::new(
                "too-few-voters",
                &format!("Sync mode needs {VOTERS_MIN} {kind} as voters, and has {voters}."),
                &format!(
                    "Run at least {VOTERS_MIN} {kind} with a writable `dir`, or CONFIG SET replication-mode async."
                ),
            ),
            None if !self.facts.is_master
                && !self.roster.values().any(|node| node.is_master && node.wants_sync) =>
            {
                Trouble::new(
                    "mixed-modes",
                    "This replica is configured for sync mode, but its master is not.",
                    "Run CONFIG SET replication-mode sync on the master, and add it to its configuration.",
                )
            }
            None => Trouble::new(
                "no-record",
                "The group has no sync record yet.",
                "Wait a moment, and check that all voters know the same master.",
            ),
        }
    }

    fn why_no_commit(&self, record: &Record) -> Trouble {
        let heard = record.voters.iter().filter(|seat| self.hears(seat.id)).count();
        Trouble::new(
            "no-voter-majority",
            &format!(
                "The sync record cannot be changed: {heard} of {} voters answer.",
                record.voters.len()
            ),
            &self.or_accept_loss("Start the missing voters, or start new ones and every member."),
        )
    }

    fn why_master_is_blocked(&self, record: &Record) -> Option<Trouble> {
        let committed = self.proposer.committed()?;
        let (copies, minimum) = (self.copies(), committed.minimum());
        if copies < minimum {
            return Some(Trouble::new(
                "too-few-copies",
                &format!("Writes need {minimum} copies, and the group has {copies} in sync."),
                &format!(
                    "Start a replica, or run CONFIG SET sync-min-copies {copies} on the master."
                ),
            ));
        }
        (self.service() != Some(Service::Full) || !self.facts.wants_sync)
            .then(|| self.why_no_commit(record))
    }

    fn why_not_in_sync(&self, record: &Record) -> Option<Trouble> {
        let is_listed = self
            .proposer
            .committed()
            .is_some_and(|record| record.has_incarnation(self.facts.incarnation));
        let is_vacant = self.election.vacant.0.is_some();
        let is_absent = |member: &&Member| self.nodes().all(|node| node.member.node != member.node);
        let has_copy =
            record.members.iter().any(|member| self.nodes().any(|node| node.holds(member)));
        let absent = names(record.members.iter().filter(is_absent));
        Some(if self.polls.is_empty() && !self.foreign.is_empty() {
            Trouble::new(
                "other-group",
                "This node's data belongs to another sync group than its voters' record.",
                "To discard the data and join, stop this node and delete its redoubt-sync file.",
            )
        } else if is_listed && !is_vacant && !self.facts.is_master {
            return None;
        } else if !self.has_quorum() && self.now.since(self.started) < super::election::GATHER_MS {
            Trouble::new(
                "not-appointed",
                "This node has just started.",
                "Wait for the voters to connect.",
            )
        } else if !self.has_quorum() {
            self.why_no_commit(record)
        } else if is_vacant && !absent.is_empty() && (!has_copy || self.proposer.is_sealed()) {
            Trouble::new(
                "missing-member",
                &format!("Acknowledged writes may exist only on {absent}."),
                &self.or_accept_loss("Start the missing members with their data."),
            )
        } else if is_vacant || self.facts.is_master {
            Trouble::new(
                "not-appointed",
                "The sync record does not name this process as master.",
                "Wait for the failover to end.",
            )
        } else if let Some(why) = self.facts.unfit {
            Trouble::new(
                "not-member",
                &format!("This replica does not count as a copy: {why}."),
                "Change that if it should count.",
            )
        } else {
            Trouble::new(
                "catching-up",
                "This replica is not in the in-sync set yet.",
                "Wait for its sync, and check master_link_status.",
            )
        })
    }
}
