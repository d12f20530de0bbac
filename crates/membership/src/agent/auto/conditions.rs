//! Whether a group is suited to sync mode, as its master sees it.
//!
//! A process that answers can break a condition and so switch the record off. A silent one cannot, or every partition would.

use crate::agent::Agent;
use crate::{Id, Poll, Reason, Record, Summary, Trouble, VOTERS_MIN};

/// The address and the boot ID of a process. Each may show that two processes fail together.
type Place<'a> = [Option<&'a str>; 2];

fn place<'a>(address: &'a str, boot_id: &'a Option<String>) -> Place<'a> {
    [address.rsplit_once(':').map(|(host, _)| host), boot_id.as_deref()]
}

fn wait(detail: &str) -> Trouble {
    Trouble::new(Reason::NoRecord, detail, "Wait a moment.")
}

impl Agent {
    /// Whether this node prepares for a record: it saves its state, reports, and acknowledges as a member would.
    pub(in crate::agent) fn may_enter(&self) -> bool {
        let has_voters = match &self.facts.wanted_voters {
            Some(_) => self.facts.auto.unsuited.is_none() && !self.facts.siblings.is_empty(),
            None => self.polls.values().filter(|poll| poll.supports_auto).count() >= VOTERS_MIN,
        };
        (self.facts.auto.is_set && has_voters) || self.is_entering() || self.has_open_entry()
    }

    /// The answering replicas whose settings allow their promotion.
    fn promotable_replicas(&self) -> impl Iterator<Item = &Summary> {
        self.roster.values().filter(|node| node.may_lead && !node.is_master && !node.is_detached)
    }

    fn is_excluded(&self, node: &Summary) -> bool {
        node.cannot_join || self.facts.auto.is_far(node.member.incarnation)
    }

    /// The next value of [`Record::excluded`]. A node stays listed until it qualifies as a member, or is gone.
    pub(in crate::agent) fn excluded_nodes(&self, record: &Record) -> Vec<Id> {
        let stays = |node: &Summary| {
            record.excluded.contains(&node.member.node)
                && !self.facts.auto.is_near(node.member.incarnation)
        };
        let nodes = self.promotable_replicas().filter(|node| self.is_excluded(node) || stays(node));
        let mut nodes = Vec::from_iter(nodes.map(|node| node.member.node));
        nodes.sort_unstable();
        nodes
    }

    /// The replicas that a first record could list.
    pub(super) fn first_members(&self) -> impl Iterator<Item = &Summary> {
        self.promotable_replicas().filter(|node| {
            let distance = self.facts.auto.distances.get(&node.member.incarnation);
            node.priority.is_some()
                && !node.member.name.is_empty()
                && distance.is_some_and(|it| it.is_near == Some(true) && it.is_prompt)
        })
    }

    /// Why this master should switch its record off.
    pub fn why_leave(&self) -> Option<Trouble> {
        let was_member =
            |node: &Summary| self.record().is_some_and(|record| record.has_node(node.member.node));
        let has_lost_last_member = self.promotable_replicas().all(|node| self.is_excluded(node))
            && self.promotable_replicas().any(was_member);
        self.why_unsuited().or_else(|| has_lost_last_member.then(|| self.why_no_member()))
    }

    /// The conditions that hold both for entering and for staying.
    fn why_unsuited(&self) -> Option<Trouble> {
        let old_voters = self.polls.values().filter(|poll| !poll.supports_auto);
        let old_voters = Vec::from_iter(old_voters.map(|poll| poll.from.as_str()));
        let refusing = self.promotable_replicas().filter(|node| !node.is_auto && !node.wants_sync);
        let polled = self.polls.values().flat_map(|poll| &poll.unsupported);
        let replica = polled.chain(refusing.map(|node| &node.member.name)).min();
        if let Some(trouble) = &self.facts.auto.unsuited {
            Some(trouble.clone())
        } else if !old_voters.is_empty() {
            Some(Trouble::new(
                if self.in_cluster() { Reason::ForeignNode } else { Reason::ForeignSentinel },
                &format!("{} cannot take part in replication-mode auto.", old_voters.join(", ")),
                "Upgrade them.",
            ))
        } else if let Some(replica) = replica {
            Some(Trouble::new(
                Reason::ForeignNode,
                &format!(
                    "The replica {replica} may be promoted, and does not run Redoubt with replication-mode auto."
                ),
                "Replace or reconfigure it, or forbid its promotion.",
            ))
        } else {
            self.why_shared_host()
        }
    }

    /// The loss of a host with a replica and half the voters would block the master, which cannot tell it from a partition.
    fn why_shared_host(&self) -> Option<Trouble> {
        fn of_node(node: &Summary) -> Place<'_> {
            place(&node.member.name, &node.boot_id)
        }
        let listed = self.record().map_or(0, |record| record.voters.len());
        let voters = listed.max(self.polls.len()).max(VOTERS_MIN);
        let is_critical = |replica: &&Summary| {
            of_node(replica).into_iter().enumerate().any(|(kind, host)| {
                let is_there = |poll: &&Poll| place(&poll.from, &poll.boot_id)[kind] == host;
                let is_elsewhere = |node| of_node(node)[kind].is_some_and(|it| Some(it) != host);
                host.is_some()
                    && 2 * self.polls.values().filter(is_there).count() >= voters
                    && self.nodes().any(is_elsewhere)
            })
        };
        let replica =
            self.promotable_replicas().find(is_critical).filter(|_| !self.in_cluster())?;
        Some(Trouble::new(
            Reason::SharedHost,
            &format!(
                "The replica {} shares a host with half of the sentinels or more, so that host's failure would stop the master.",
                replica.member.name
            ),
            "Spread the sentinels over three hosts.",
        ))
    }

    fn why_no_member(&self) -> Trouble {
        let excluded = self.promotable_replicas().find(|node| self.is_excluded(node));
        match excluded {
            Some(node) if node.cannot_join => Trouble::new(
                Reason::NoReplica,
                &format!(
                    "The replica {} cannot count as a copy: it cannot save its sync state, or may have changed its data itself.",
                    node.member.name
                ),
                "Make its `dir` writable. If it has taken writes or evicts keys, end that, and restart it without its RDB and AOF.",
            ),
            Some(node) => Trouble::new(
                Reason::DistantReplica,
                &format!(
                    "The replica {} is too far away for writes to wait for it.",
                    node.member.name
                ),
                "Add a replica within 5 ms of the master, or set replication-mode sync.",
            ),
            None => Trouble::new(
                Reason::NoReplica,
                "No replica that may be promoted has caught up, within 5 ms of the master.",
                "Start a replica, or wait for its sync.",
            ),
        }
    }

    /// Why this master, which has no record, does not switch one on.
    pub(super) fn why_not_enter(&self) -> Option<Trouble> {
        let (auto, seats) = (&self.facts.auto, self.available_seats().len());
        let too_few = |count: usize| {
            Trouble::new(
                Reason::TooFewVoters,
                &format!(
                    "Sync mode needs {VOTERS_MIN} Redoubt sentinels or cluster masters as voters, and has {count}."
                ),
                &format!("Run at least {VOTERS_MIN}, each with a writable `dir`."),
            )
        };
        if auto.replicas == 0 {
            Some(Trouble::new(
                Reason::NoReplica,
                "No replica of this master is online.",
                "Start a replica, or wait for its sync.",
            ))
        } else if !self.in_cluster() && auto.sentinels < VOTERS_MIN {
            Some(too_few(auto.sentinels))
        } else if let Some(trouble) = self.why_unsuited().or(self.facts.obstacle.clone()) {
            Some(trouble)
        } else if !self.foreign.is_empty() {
            Some(wait("The sentinels have a sync record that does not name this master."))
        } else if let Some(poll) = self.polls.values().find(|poll| poll.cannot_save) {
            Some(Trouble::new(
                Reason::DiskError,
                &format!("The voter {} cannot save its vote.", poll.from),
                "Free space in its `dir`, or make that writable.",
            ))
        } else if seats < VOTERS_MIN {
            Some(too_few(seats))
        } else if let Some(error) = &self.facts.disk_error {
            Some(Trouble::new(
                Reason::DiskError,
                &format!("The sync state file cannot be saved: {error}."),
                "Free space in `dir`, or make it writable.",
            ))
        } else if !self.in_cluster() && !self.polls.values().all(|poll| poll.is_settled) {
            Some(wait("Not every sentinel has settled on this master."))
        } else if self.first_members().next().is_none() {
            Some(self.why_no_member())
        } else {
            None
        }
    }

    /// Why this master replicates asynchronously although it is set to `auto`.
    pub fn why_asynchronous(&self) -> Option<Trouble> {
        let applies = self.facts.auto.is_set && self.facts.is_master && self.record().is_none();
        let about_to = || wait("The group is about to switch to sync mode.");
        applies.then(|| self.why_not_enter().unwrap_or_else(about_to))
    }
}
