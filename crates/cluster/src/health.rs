//! What the nodes of a shard know about each other's health, and which replica may therefore replace its master.
//!
//! - A replica probes its master and reports silence to the voters, which count their timeout from the first lost
//!   probe. Probing costs a constant per replica; probes between all masters would cost the square of their number.
//! - Before `cluster-node-timeout`, only a replica that followed its master to the end may replace it.
//! - A master that answers but cannot serve says so, and a healthy replica replaces it. It is not marked as failed,
//!   since that would take the whole cluster down when no replica can take over.

use std::collections::BTreeSet;

use stdx::MonoMs;

use crate::api::LogLevel;
use crate::beat::Tells;
use crate::bus::{Beat, Report};
use crate::flags::Flags;
use crate::machine::{CRON_MS, Cluster};
use crate::node::{Ix, Node};

/// A replica probes its master every so many rounds of the periodic work.
const PROBE_ROUNDS: u64 = 2;
/// Connections that end within this time of each other ended together.
const TOGETHER_MS: u64 = 500;

/// This node's own health.
#[derive(Debug, Default)]
pub(crate) struct Health {
    /// Why it cannot serve, and since when.
    trouble: Option<(&'static str, MonoMs)>,
    /// When it last could not.
    troubled_at: Option<MonoMs>,
    /// The report that the voters last heard.
    told: Report,
}

/// What a replica has observed of its present master.
#[derive(Debug, Default)]
pub(crate) struct MasterWatch {
    was_linked: bool,
    /// When the replication link was last up.
    linked_at: Option<MonoMs>,
    /// The voters that have lost the master too.
    witnesses: BTreeSet<Ix>,
    /// The latest time at which any peer had an answer from the master.
    seen_by_others: Option<MonoMs>,
    /// The reason last logged for not replacing it.
    declined: Option<&'static str>,
}

impl Cluster {
    /// Says why the data side cannot serve, or that it can. The driver calls it along with [`Cluster::set_facts`].
    pub fn set_trouble(&mut self, now: crate::Now, cause: Option<&'static str>) {
        let since = self.health.trouble.map_or(now.mono, |(_, since)| since);
        self.health.trouble = cause.map(|cause| (cause, since));
        self.health.troubled_at = cause.map(|_| now.mono).or(self.health.troubled_at);
    }

    /// Whether this node cannot serve, or has only just recovered. If it shares the cause with its master, as a stalled disk, the
    /// master is about to recover too.
    pub(crate) fn is_lately_troubled(&self) -> bool {
        self.health.trouble.is_some()
            || self.health.troubled_at.is_some_and(|at| self.now.mono.since(at) < TOGETHER_MS)
    }

    fn my_master(&self) -> Option<&Node> {
        self.nodes.get(&self.me().master?)
    }

    /// How long a probe may go unanswered before the voters are told.
    fn alarm_ms(&self) -> u64 {
        (self.options.node_timeout / 4 / CRON_MS).clamp(1, 10) * CRON_MS
    }

    pub(crate) fn own_report(&self) -> Report {
        let (now, master) = (self.now.mono, self.my_master());
        let timed_out = |(_, since)| now.since(since) >= self.trouble_timeout_ms();
        let linked = master.is_some() && self.facts.is_linked;
        let crashed = |master: &Node| {
            !linked
                && master.is_disconnected()
                // It may come back with writes that only its AOF has.
                && (self.sync.state.is_on || !master.report.map_or(self.facts.has_aof, |it| it.has_aof))
                && self.unfit().or(self.missing_evidence(master)).is_none()
        };
        let probe = master.and_then(|master| master.ping_sent);
        Report {
            run: self.run,
            open_slots: self.open_slots.version,
            unable: self.health.trouble.is_some_and(timed_out),
            linked,
            saw_crash: master.is_some_and(crashed),
            master_silent: probe.is_some_and(|at| now.since(at) >= self.alarm_ms()),
            you_are_copy: false,
            is_guest: self.guest_of.is_some() && self.guest_of == self.me().shard,
            has_aof: self.facts.has_aof,
        }
    }

    /// The periodic work.
    pub(crate) fn tend_health(&mut self) {
        let linked = self.facts.is_linked && self.has_copy();
        if std::mem::replace(&mut self.watch.was_linked, linked) || linked {
            self.watch.linked_at = Some(self.now.mono);
        } else if self.has_copy() && self.facts.data_age_ms < TOGETHER_MS {
            // The link came and went between two rounds.
            self.watch.linked_at =
                self.watch.linked_at.max(Some(self.now.mono - self.facts.data_age_ms));
        }
        match self.me().master {
            Some(master) if self.node(master).ping_sent.is_none() => {
                self.watch.witnesses.clear();
                if self.crons.is_multiple_of(PROBE_ROUNDS) {
                    self.send_beat_with(master, Beat::Ping, Tells::News);
                }
            }
            Some(_) => {}
            None => self.watch_probes(),
        }
        let report = Report { run: 0, open_slots: 0, ..self.own_report() };
        let before = std::mem::replace(&mut self.health.told, report);
        if let Some((cause, _)) = self.health.trouble.filter(|_| report.unable && !before.unable) {
            let line =
                format!("This node has been unable to serve for cluster-node-timeout: {cause}.");
            self.log(LogLevel::Warning, line);
        }
        if report != before {
            self.pong_to_all();
        }
    }

    /// A master that misses a replica's probes checks the voters, so that it notices its isolation when they do.
    fn watch_probes(&mut self) {
        let (now, me) = (self.now.mono, self.me);
        let limit = self.alarm_ms() + PROBE_ROUNDS * CRON_MS;
        let mut is_news = false;
        for node in
            self.nodes.values_mut().filter(|node| node.master == Some(me) && node.report.is_some())
        {
            let missed = node.data_received.is_some_and(|at| now.since(at) >= limit);
            is_news |= !std::mem::replace(&mut node.probes_missed, missed) && missed;
        }
        if is_news {
            let voters = self.nodes.iter().filter(|(_, node)| node.votes());
            let voters: Vec<Ix> = voters.map(|(ix, _)| *ix).collect();
            voters.into_iter().for_each(|ix| self.check_silence(ix));
        }
    }

    /// Pings a node. If it does not answer, its timeout counts from the probe that raised the alarm.
    fn check_silence(&mut self, ix: Ix) {
        if ix != self.me {
            self.send_beat_with(ix, Beat::Ping, Tells::News);
            let probed = self.now.mono - self.alarm_ms();
            let sent = &mut self.node_mut(ix).ping_sent;
            *sent = sent.map(|at| at.min(probed));
        }
    }

    pub(crate) fn take_report(&mut self, sender: Ix, report: Option<Report>) {
        let before = std::mem::replace(&mut self.node_mut(sender).report, report);
        let Some(report) = report else { return };
        if report.you_are_copy {
            return self.become_copy(sender);
        }
        let Some(master) = self.node(sender).master else { return };
        if master == self.me && report.open_slots != self.open_slots.version {
            self.send_open_slots(sender);
        }
        if report.master_silent
            && !before.is_some_and(|before| before.master_silent)
            && self.me().votes()
        {
            self.check_silence(master);
        }
    }

    /// A peer says whether it has lost this replica's master, and when it last had an answer.
    pub(crate) fn take_witness(&mut self, sender: Ix, has_lost: bool, answered: Option<MonoMs>) {
        self.watch.seen_by_others = self.watch.seen_by_others.max(answered);
        if has_lost && self.node(sender).votes() {
            self.watch.witnesses.insert(sender);
        } else {
            self.watch.witnesses.remove(&sender);
        }
    }

    /// Whether the master answers but has to be replaced, which takes votes that do not depend on its FAIL flag.
    pub(crate) fn master_cannot_serve(&self) -> bool {
        let unable =
            |master: &Node| !master.doubtful() && master.report.is_some_and(|report| report.unable);
        self.facts.master_is_empty || self.my_master().is_some_and(unable)
    }

    /// Whether this replica may stand for election without an operator's order. Logs each new reason why not.
    pub(crate) fn may_stand(&mut self, has_asked: bool) -> bool {
        let master =
            self.my_master().filter(|master| master.doubtful() || self.master_cannot_serve());
        let objection = master.map(|master| self.objection(master, has_asked));
        let why = objection.flatten();
        if std::mem::replace(&mut self.watch.declined, why) != why
            && let Some(why) = why
        {
            self.log(LogLevel::Warning, format!("Currently unable to failover: {why}."));
        }
        objection == Some(None)
    }

    fn objection(&self, master: &Node, has_asked: bool) -> Option<&'static str> {
        // Data of any age is more than an empty master has.
        if self.unfit().is_some() || self.facts.master_is_empty {
            return self.unfit();
        }
        if self.is_too_old(master) {
            return Some(
                "this replica's data is older than cluster-replica-validity-factor allows, or predates its restart. \
                CLUSTER FAILOVER FORCE promotes it anyway",
            );
        }
        if !master.failed() {
            return match self.master_cannot_serve() {
                true => self.is_lately_troubled().then_some("this replica cannot serve either"),
                false => {
                    Some("waiting for a majority of masters to agree that the master has failed")
                }
            };
        }
        let lost_at = master.ping_sent.map_or(master.fail_time, |at| at.min(master.fail_time));
        let is_early = self.now.mono.since(lost_at) < self.options.node_timeout;
        self.missing_evidence(master).filter(|_| is_early && !has_asked && !self.facts.is_linked)
    }

    fn unfit(&self) -> Option<&'static str> {
        if self.is_copy {
            Some("another process has this node's id")
        } else if self.me().flags.has(Flags::NOFAILOVER) {
            Some("cluster-replica-no-failover is set")
        } else if !self.has_copy() {
            Some("this replica has no complete copy of its master's data")
        } else {
            None
        }
    }

    /// Why this replica has to give its master the whole timeout to come back.
    fn missing_evidence(&self, master: &Node) -> Option<&'static str> {
        let died = master.broken.max(master.data_received).unwrap_or(self.now.mono);
        let knows_open_slots = master
            .report
            .map_or(!master.has_open_slots, |report| report.open_slots == self.open_slots.version);
        if self.watch.linked_at.is_none_or(|at| died.since(at) > TOGETHER_MS) {
            Some(
                "this replica was not following its master when it was lost, and waits for cluster-node-timeout",
            )
        } else if master.repl_offset > self.facts.repl_offset {
            Some("this replica is behind its master, and waits for cluster-node-timeout")
        } else if !knows_open_slots {
            Some(
                "this replica does not know its master's open slots, and waits for cluster-node-timeout",
            )
        } else {
            None
        }
    }

    /// Data ages only while the master may be taking writes. It takes a majority to say when that ended: this replica
    /// may have been the one that was cut off.
    fn is_too_old(&self, master: &Node) -> bool {
        let (timeout, factor) = (self.options.node_timeout, self.options.validity_factor);
        let last_seen = master.data_received.max(self.watch.seen_by_others);
        let died = last_seen.filter(|_| self.watch.witnesses.len() > self.size / 2);
        let dead_ms = died.map_or(0, |at| self.now.mono.since(at)).max(timeout);
        let period = self.options.repl_ping_period.saturating_mul(1000);
        let bound = period.saturating_add(timeout.saturating_mul(factor));
        factor != 0 && self.facts.data_age_ms.saturating_sub(dead_ms) > bound
    }
}
