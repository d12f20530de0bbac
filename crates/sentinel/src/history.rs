//! The recent failover events of each group, with the evidence behind them, for SENTINEL HISTORY and metrics.
//!
//! The history is bounded and in memory only. No decision reads it.

use std::collections::{BTreeMap, VecDeque};

use membership::Voter;
use stdx::MonoMs;

use crate::addr::Addr;
use crate::api::Now;
use crate::core::Core;
use crate::model::{Cause, Failover, Master, MasterId, Node, Plan, Role};
use crate::select;

/// Per group. A failover takes about ten.
const EVENTS_MAX: usize = 512;

pub(crate) type Fields = Vec<(&'static str, String)>;

pub(crate) struct Event {
    pub id: u64,
    pub at: Now,
    pub fields: Fields,
    /// The candidates of a selection.
    pub replicas: Vec<Fields>,
}

/// The failovers of one group since this sentinel started.
#[derive(Clone, Debug, Default)]
pub struct FailoverStats {
    /// Changes of master, whoever led them.
    pub completed: u64,
    /// Attempts of this sentinel that it gave up.
    pub aborted: u64,
    /// Completed ones whose start this sentinel saw.
    pub timed: u64,
    /// How many of those took at most each of [`FailoverStats::BOUNDS_MS`].
    pub within: [u64; 9],
    /// The sum of their durations.
    pub total_ms: u64,
    /// The duration of the last one.
    pub last_ms: u64,
}

impl FailoverStats {
    /// The bounds of the duration histogram.
    pub const BOUNDS_MS: [u64; 9] = [100, 250, 500, 1000, 2500, 5000, 10_000, 30_000, 60_000];

    fn observe(&mut self, ms: u64) {
        self.timed += 1;
        self.total_ms += ms;
        self.last_ms = ms;
        for (count, bound) in self.within.iter_mut().zip(Self::BOUNDS_MS) {
            *count += u64::from(ms <= bound);
        }
    }
}

#[derive(Default)]
pub(crate) struct GroupHistory {
    pub events: VecDeque<Event>,
    pub stats: FailoverStats,
    /// The master's last reply before it was marked down.
    last_reply: Option<MonoMs>,
    /// The epoch and time of the last vote.
    vote: Option<(u64, MonoMs)>,
}

#[derive(Default)]
pub(crate) struct History {
    pub groups: BTreeMap<MasterId, GroupHistory>,
    last_id: u64,
}

fn is_about_failover(name: &str, payload: &str, is_sync: bool) -> bool {
    match name {
        // In sync mode they only accompany `+sync-vote`: no sentinel attempts or selects anything.
        "+try-failover" | "+selected-slave" => !is_sync,
        "+sdown" | "-sdown" => payload.starts_with("master "),
        "+odown"
        | "+vote-for-leader"
        | "+elected-leader"
        | "+failover-state-send-failover"
        | "+promoted-slave"
        | "+slave-reconf-done"
        | "+failover-end-for-timeout"
        | "+switch-master"
        | "+possible-loss"
        | "+sync-blocked"
        | "+sync-vote"
        | "requested"
        | "declined" => true,
        _ => name.starts_with("-failover-abort"),
    }
}

/// Keeps an event if it concerns a failover. `m` is in the state that caused it.
pub(crate) fn record(c: &mut Core, m: &Master, name: &str, payload: &str) {
    let voter = c.voters.get(&m.name).filter(|voter| voter.is_on());
    if !is_about_failover(name, payload, voter.is_some()) {
        return;
    }
    let (at, last_reply) = (c.io.now, c.link(m.node.link).last_ok);
    let mut fields = vec![
        ("event", name.to_owned()),
        ("text", payload.to_owned()),
        ("master", address(c, &m.node.addr)),
    ];
    fields.extend(
        voter.and_then(|voter| sync_evidence(voter, name)).unwrap_or_else(|| evidence(c, m, name)),
    );
    if voter.is_some() && matches!(name, "+sync-vote" | "+promoted-slave") {
        fields.extend(crate::sync::why_handed_over(c, m).map(|cause| ("cause", cause.to_owned())));
    }
    let (vote_epoch, master_epoch) = match voter {
        Some(voter) => {
            (voter.vote().promised.epoch, voter.committed().map_or(0, |record| record.ballot.epoch))
        }
        None => (m.leader_epoch, m.config_epoch),
    };
    let candidates = m.replicas.values().filter(|_| name == "+selected-slave");
    let replicas = candidates.map(|node| candidate(c, m, node)).collect();

    c.history.last_id += 1;
    let group = c.history.groups.entry(m.id).or_default();
    if group.events.len() == EVENTS_MAX {
        group.events.pop_front();
    }
    group.events.push_back(Event { id: c.history.last_id, at, fields, replicas });
    match name {
        "+sdown" => group.last_reply = Some(last_reply),
        "+vote-for-leader" | "+sync-vote" => group.vote = Some((vote_epoch, at.mono)),
        // Under epoch 0 the sentinel only corrects its first configuration.
        "+switch-master" if m.config_epoch > 0 => {
            group.stats.completed += 1;
            let failed_at = group.last_reply.take().filter(|_| m.node.s_down.is_some());
            let voted_at =
                group.vote.take().and_then(|(epoch, at)| (epoch == master_epoch).then_some(at));
            if let Some(start) = failed_at.or(voted_at) {
                group.stats.observe(at.mono.since(start));
            }
        }
        _ => group.stats.aborted += u64::from(name.starts_with("-failover-abort")),
    }
}

fn address(c: &Core, addr: &Addr) -> String {
    format!("{}:{}", addr.announced(c.hostnames()), addr.port)
}

fn evidence(c: &Core, m: &Master, name: &str) -> Fields {
    match name {
        "+sdown" => {
            let silent_ms = c.now().since(c.link(m.node.link).last_ok);
            vec![("symptom", symptom(c, m).into()), ("silent-ms", silent_ms.to_string())]
        }
        "+elected-leader" => {
            let term = m.failover.term();
            let epoch = term.map_or(m.leader_epoch, |term| term.failover_epoch);
            let peers = m.peers.values().filter(|peer| peer.leader_epoch == epoch);
            let voters = peers.filter(|peer| peer.leader.as_ref() == Some(&c.myid));
            let voters: Vec<_> = voters.map(|peer| address(c, &peer.addr)).collect();
            let cause = match term.map(|term| term.cause) {
                Some(Cause::Planned(Plan::Shutdown)) => "shutdown",
                Some(Cause::Planned(_) | Cause::Forced) => "operator",
                _ => "down",
            };
            vec![
                ("epoch", epoch.to_string()),
                ("cause", cause.into()),
                ("voters", voters.join(" ")),
                ("votes-needed", m.votes_needed().to_string()),
            ]
        }
        "+promoted-slave" => {
            let is_handover = matches!(m.failover, Failover::HandOver { .. });
            vec![("method", if is_handover { "handover" } else { "promotion" }.into())]
        }
        "+switch-master" => vec![("epoch", m.config_epoch.to_string())],
        _ => Vec::new(),
    }
}

/// Sentinels count configuration epochs separately in sync mode, so the record's epoch identifies a failover.
fn sync_evidence(voter: &Voter, name: &str) -> Option<Fields> {
    let record = voter.committed()?;
    let epoch = |epoch: u64| ("epoch", epoch.to_string());
    Some(match name {
        "+sync-vote" => {
            let members: Vec<_> =
                record.members.iter().map(|member| member.name.as_str()).collect();
            vec![epoch(voter.vote().promised.epoch), ("members", members.join(" "))]
        }
        "+possible-loss" => vec![epoch(record.loss_epoch)],
        "+promoted-slave" | "+switch-master" => {
            vec![epoch(record.ballot.epoch), ("method", "sync".into())]
        }
        _ => return None,
    })
}

fn symptom(c: &Core, m: &Master) -> &'static str {
    let (node, link) = (&m.node, c.link(m.node.link));
    if node.identity.stranger.is_some() {
        "stranger"
    } else if node.poor_since.is_some() {
        "lost-data"
    } else if link.proof.is_some() && !link.cmd.is_up() {
        "crash"
    } else if node.role == Role::Replica || node.replaced_since.is_some() {
        "not-master"
    } else if link.erring.is_some() || node.reboot_since.is_some() {
        "errors"
    } else {
        "silence"
    }
}

fn candidate(c: &Core, m: &Master, node: &Node) -> Fields {
    let too_early = || select::early_for(c, m).and_then(|_| select::why_not_early(c, m, node));
    let offset = select::offset_of(node).saturating_add(node.facts.waiting_bytes);
    let mut fields = vec![
        ("address", address(c, &node.addr)),
        ("priority", node.priority.to_string()),
        ("offset", offset.to_string()),
        ("unfit", select::why_unfit(c, m, node).or_else(too_early).unwrap_or("").into()),
    ];
    // Offsets of different replication histories cannot be compared.
    let master = &m.node.facts;
    let reported =
        master.master_offset.filter(|_| master.histories.first() == node.facts.histories.first());
    fields.extend(reported.map(|end| ("behind", end.saturating_sub(offset).max(0).to_string())));
    fields
}
