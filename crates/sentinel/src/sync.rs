//! A sentinel of a group in sync mode.
//!
//! It leads no failover. It stores the group's record, says whether the master is down, and relays what the data nodes
//! report; they elect the master among themselves. Then it tells clients and points the other nodes at the winner.

mod auto;
mod calls;
pub(crate) mod discovery;
mod orders;
pub(crate) mod sites;

use discovery::discover;
pub(crate) use orders::{failover, hand_over};

use crate::api::{ConnId, LogLevel, Output};
use crate::core::Core;
use crate::info::{Which, node_event};
use crate::link::{Channel, Pending};
use crate::model::{Master, Node, Role};
use crate::timing::EPOCH_MAX;
use crate::{Sentinel, hello, identity, order, switch};
use membership::{
    Ballot, Order, Poll, Reason, Record, Report, Stamp, Summary, Trouble, Voter, Voters,
};
use resp::Value;
use role::Message;
use stdx::MonoMs;

/// How often a node is polled when nothing changes. One that owes its report for as long counts as absent.
const POLL_MS: u64 = 1000;
/// How long the node at the master's address may be without a tenure, as it is in a switchover.
const UNAPPOINTED_MS: u64 = 1000;
/// How long the group must be blocked before that is announced, and the same while it is starting.
const BLOCKED_MS: u64 = 1000;
const STARTING_MS: u64 = 5000;

/// The exchange with one data node.
#[derive(Debug, Default)]
pub(crate) struct Contact {
    /// Its last report, if that was about this group.
    report: Option<(ConnId, Report)>,
    /// When that came.
    reported_at: MonoMs,
    /// The same, from a node of another sync group.
    foreign: Option<Report>,
    /// The last poll.
    told: Option<(ConnId, Poll, MonoMs)>,
    /// It has said that its report has changed.
    pub has_rung: bool,
    /// Its INFO has shown another role or master since its last report. The next report may bring the record that explains it.
    has_moved: bool,
    /// It has tried to replicate from a node of the group.
    has_called: bool,
    /// Another node or the record has named its address, which may have been outdated by then.
    is_hearsay: bool,
    /// It has replicated from a master without a record, so it has none either.
    is_new: bool,
    order: Option<Order>,
}

impl Contact {
    /// Its INFO shows another role or master than before.
    pub fn note_move(&mut self) {
        self.has_moved = self.report.is_some();
        self.has_rung |= self.has_moved;
    }
}

/// What has been made of a group's record.
#[derive(Debug, Default)]
pub(crate) struct Progress {
    promised: Option<Ballot>,
    committed: Option<(Stamp, u64)>,
    /// The tenure whose master clients are told.
    followed: Option<Ballot>,
    /// When the last record was heard of.
    heard_at: MonoMs,
    unappointed_since: Option<MonoMs>,
    /// The run ID of the process at the master's address, if that may be named to clients.
    confirmed: Option<String>,
    /// The run IDs of the processes that were seen with the `followed` tenure, and with the one before.
    leader_run: Option<String>,
    former_leader_run: Option<String>,
    blocked: Option<Reason>,
    blocked_since: Option<MonoMs>,
    /// The group has been seen serving.
    has_served: bool,
    /// A caller that outranks the group, and when it called.
    survivor: Option<(String, MonoMs)>,
    switchover: Option<orders::Switchover>,
    /// The record was last seen on, under `auto`.
    was_on: bool,
    /// Since when no node has been seen with the tenure.
    leaderless_since: Option<MonoMs>,
}

impl Sentinel {
    /// Takes the votes of an earlier run, before the first input.
    pub fn restore_votes(&mut self, voters: Voters) {
        self.c.voters = voters;
    }
}

/// Whether the record, and not this sentinel, decides who is master.
pub(crate) fn is_on(c: &Core, m: &Master) -> bool {
    c.voters.get(&m.name).is_some_and(Voter::is_on)
}

/// Whether the appointed master serves. This sentinel then leads nothing, and only has to notice when that ends.
pub(crate) fn is_calm(c: &Core, m: &Master) -> bool {
    is_on(c, m) && leads(c, m, &m.node) && m.node.s_down.is_none() && c.tilt.is_none()
}

fn committed<'a>(c: &'a Core, m: &Master) -> Option<&'a Record> {
    c.voters.get(&m.name)?.committed()
}

/// Why the master is giving up its place, if the nodes' last reports show that it is.
pub(crate) fn why_handed_over(c: &Core, m: &Master) -> Option<&'static str> {
    let is_chosen = |node| report_of(c, node).is_some_and(|it| it.summary.is_chosen);
    let old = m.node.sync.report.as_ref().map(|(_, report)| &report.summary);
    match old {
        Some(old) if old.is_stopping => Some("shutdown"),
        Some(old) if old.needs_successor => Some("impaired"),
        _ if !old.is_some_and(|it| it.hands_over) && !m.replicas.values().any(is_chosen) => None,
        Some(old) if old.is_impaired || old.keeps_stalling || old.cannot_save => Some("impaired"),
        _ => Some("operator"),
    }
}

/// The report of a node that is answering.
fn report_of<'a>(c: &Core, node: &'a Node) -> Option<&'a Report> {
    let link = c.link(node.link);
    let is_late = node.sync.told.as_ref().is_some_and(|(_, _, at)| c.now().since(*at) >= POLL_MS)
        && is_asked(c, node);
    node.sync
        .report
        .as_ref()
        .filter(|(conn, _)| link.cmd.conn() == Some(*conn) && !is_late)
        .map(|(_, report)| report)
}

fn is_asked(c: &Core, node: &Node) -> bool {
    c.link(node.link).awaits(|pending| matches!(pending, Pending::Poll))
}

/// Whether a node has shown on this connection that it holds the group's record.
pub(crate) fn is_of_group(c: &Core, node: &Node) -> bool {
    report_of(c, node).is_some_and(|report| report.group.is_some())
}

fn leads(c: &Core, m: &Master, node: &Node) -> bool {
    report_of(c, node)
        .zip(committed(c, m))
        .is_some_and(|(report, record)| report.summary.tenure == Some(record.ballot))
}

fn all(m: &Master) -> Vec<Which> {
    [Which::Master].into_iter().chain(m.replicas.keys().cloned().map(Which::Replica)).collect()
}

fn find(m: &Master, is_it: impl Fn(&Node) -> bool) -> Option<Which> {
    all(m).into_iter().find(|which| which.node(m).is_some_and(&is_it))
}

fn name_of(c: &Core, node: &Node) -> String {
    format!("{}:{}", node.addr.announced(c.hostnames()), node.addr.port)
}

/// Whether the node at the master's address answers, but is not the record's master.
pub(crate) fn is_unappointed(c: &mut Core, m: &Master) -> bool {
    m.sync.unappointed_since.is_some_and(|since| c.io.due(since, UNAPPOINTED_MS))
}

/// Whether clients must not be sent to the master's address: what answers there may be a replica, or lack the data.
pub(crate) fn withholds_master(c: &Core, m: &Master) -> bool {
    if committed(c, m).is_some_and(|record| record.is_on && record.is_auto) {
        auto::withholds_master(c, m)
    } else if committed(c, m).is_some_and(|record| record.is_on) {
        m.sync.confirmed.as_ref() != Some(&m.node.runid) || c.link(m.node.link).proof.is_some()
    } else {
        // A master that waits for the first record refuses commands, and tells why.
        m.node.facts.wants_sync && m.node.facts.is_sync && m.node.role == Role::Replica
    }
}

/// Whether a node is loading the files that it started with.
fn is_loading(c: &Core, node: &Node) -> bool {
    node.is_loading
        && c.link(node.link).cmd.is_up()
        && node.identity.stranger.is_none()
        && report_of(c, node).is_none()
}

/// Whether a node may hold a record that it has not shown yet.
fn is_unheard(c: &Core, node: &Node) -> bool {
    let is_other_kind =
        node.identity.stranger.is_some() || (node.info_at.is_some() && !node.facts.is_sync);
    let has_answered = report_of(c, node).is_some()
        || node.sync.foreign.is_some()
        || (is_other_kind && !node.sync.has_called && !node.is_loading);
    !has_answered && !node.sync.is_new
}

/// The reply to a poll.
pub(crate) fn answered(c: &mut Core, m: &mut Master, which: &Which, reply: &Value) {
    let has_record = committed(c, m).is_some_and(|record| record.is_on);
    let (name, has_leader) = (m.name.clone(), leads(c, m, &m.node));
    let mut report = reply.as_bytes().and_then(|text| membership::decode::<Report>(text).ok());
    report.iter_mut().for_each(|report| auto::screen(c, m, which, report));
    let Some(node) = which.node_mut(m) else { return };
    let before = node.sync.report.take().map(|(_, report)| report).unwrap_or_default();
    (node.sync.foreign, node.sync.has_moved) = (None, false);
    let Some((conn, report)) = c.link(node.link).cmd.conn().zip(report) else { return };
    let may_belong = identity::is_checked(c, node)
        || node.sync.has_called
        || (has_record && report.group.is_some());
    if !may_belong || !c.voters.handle_report(&name, &report) {
        node.sync.foreign = Some(report);
        return;
    }
    let outline = |report: &Report| {
        (
            report.group,
            report.summary.is_master,
            report.summary.tenure,
            report.is_active,
            report.replicas,
        )
    };
    if outline(&report) != outline(&before) || report.callers != before.callers {
        node.info_conn = None;
    }
    let callers = if has_leader && report.summary.tenure.is_none() {
        Vec::new()
    } else {
        report.callers.clone()
    };
    let strays = report.strays.clone();
    (node.sync.report, node.sync.reported_at) = (Some((conn, report)), c.now());
    strays.iter().for_each(|address| discover(c, m, address, false));
    callers.iter().for_each(|address| discover(c, m, address, true));
}

/// Follows the record. It runs before the master is judged.
pub(crate) fn observe(c: &mut Core, m: &mut Master) {
    announce(c, m);
    auto::observe(c, m);
    let Some(record) = committed(c, m).filter(|record| record.is_on).cloned() else {
        (m.sync.unappointed_since, m.sync.followed, m.sync.leaderless_since) = (None, None, None);
        if m.node.role == Role::Master && !m.node.facts.is_sync {
            m.sync.confirmed = Some(m.node.runid.clone());
        }
        note_new_nodes(c, m);
        return;
    };
    if !m.failover.is_idle() {
        orders::take_up(c, m);
        crate::failover::become_idle_superseded(c, m);
    }
    let leader = find(m, |node| leads(c, m, node));
    m.sync.leaderless_since =
        m.sync.leaderless_since.or(Some(c.now())).filter(|_| leader.is_none());
    if leader.is_some() {
        discovery::forget_hearsay(c, m);
    } else {
        for member in &record.members {
            if !m
                .nodes()
                .filter_map(|node| report_of(c, node))
                .any(|report| report.summary.member.node == member.node)
            {
                discover(c, m, &member.name, false);
            }
        }
    }
    // A sentinel that cannot reach the new master must still stop naming the old one.
    let is_new = m.sync.followed != Some(record.ballot);
    let named = || {
        find(m, |node| {
            report_of(c, node).is_none()
                && record.master().is_some_and(|master| master.name == name_of(c, node))
        })
    };
    match leader.or_else(|| named().filter(|_| is_new)) {
        Some(which) if is_new || which != Which::Master => follow(c, m, &which, record.ballot),
        _ => {}
    }
    if leads(c, m, &m.node) {
        (m.sync.unappointed_since, m.sync.confirmed) = (None, Some(m.node.runid.clone()));
        m.sync.leader_run.clone_from(&m.sync.confirmed);
    } else if m.sync.followed == Some(record.ballot) && has_restarted(c, m) {
        m.sync.unappointed_since = Some(MonoMs(c.now().0.saturating_sub(UNAPPOINTED_MS)));
    } else if has_had_its_say(c, &m.node) {
        m.sync.unappointed_since.get_or_insert(c.now());
    }
    // A master that is handing over stays named, because it holds its clients' commands for the successor.
    if c.link(m.node.link).proof.is_some() || is_unappointed(c, m) {
        m.sync.confirmed = None;
    }
}

/// Whether a new process is loading at the master's address. A tenure ends with its process, and this one cannot say so yet.
fn has_restarted(c: &Core, m: &Master) -> bool {
    is_loading(c, &m.node) && m.sync.leader_run.as_ref().is_some_and(|run| *run != m.node.runid)
}

/// A node with a record follows only an appointed master.
fn note_new_nodes(c: &Core, m: &mut Master) {
    if report_of(c, &m.node).is_some_and(|report| report.group.is_none()) {
        for node in m.replicas.values_mut() {
            node.sync.is_new |=
                m.node.facts.replicas.iter().any(|(host, port)| node.addr.is(host, *port));
        }
    }
}

/// Whether the node has answered all that it is going to be asked on this connection. A stalled process accepts new
/// connections too, and silence takes `down-after-milliseconds`.
fn has_had_its_say(c: &Core, node: &Node) -> bool {
    let link = c.link(node.link);
    let Channel::Up { conn, heard: true, .. } = link.cmd else { return false };
    match node.sync.told {
        Some((on, ..)) if on == conn => !is_asked(c, node),
        _ => link.pending.is_empty() && !identity::is_checked(c, node),
    }
}

fn follow(c: &mut Core, m: &mut Master, which: &Which, tenure: Ballot) {
    (m.sync.followed, m.sync.unappointed_since) = (Some(tenure), None);
    m.sync.former_leader_run = m.sync.leader_run.take();
    let Some(node) = which.node(m).filter(|node| !node.addr.same(&m.node.addr)) else { return };
    let (to, link) = (node.addr.clone(), node.link);
    // Epochs of the configuration go on, for a return to asynchronous mode.
    m.config_epoch = (m.config_epoch + 1).max(tenure.epoch).min(EPOCH_MAX);
    if m.config_epoch > c.current_epoch {
        c.adopt_epoch(m.config_epoch, m);
    }
    node_event(c, m, which, LogLevel::Warning, "+promoted-slave", "");
    c.master_event(LogLevel::Warning, "+failover-end", m, "");
    c.send(link, Pending::Once("CONFIG REWRITE"), &["CONFIG", "REWRITE"]);
    switch::switch_event(c, m, &to);
    // Scripts expect one sentinel to be the leader.
    let is_first = m.peers.iter().all(|(id, peer)| peer.s_down.is_some() || *id > c.myid);
    switch::call_reconfig_script(
        c,
        m,
        if is_first { "leader" } else { "observer" },
        &m.node.addr.clone(),
        &to,
    );
    switch::switch_to(c, m, to, None);
    m.replicas.values_mut().for_each(|node| node.told_at = None);
}

/// Publishes events for what has changed.
fn announce(c: &mut Core, m: &mut Master) {
    let Some(voter) = c.voters.get(&m.name) else { return };
    let (promised, has_record) = (voter.vote().promised, voter.committed().is_some());
    let record =
        voter.committed().map(|record| (record.stamp(), record.loss_epoch, record.members.len()));
    if m.sync.promised.replace(promised).is_some_and(|before| before != promised) && has_record {
        let is_candidate = |node: &Node| {
            report_of(c, node)
                .is_some_and(|report| report.summary.member.incarnation == promised.owner)
        };
        if let Some(which @ Which::Replica(_)) = find(m, is_candidate) {
            c.master_event(LogLevel::Warning, "+try-failover", m, "");
            node_event(
                c,
                m,
                &which,
                LogLevel::Warning,
                "+sync-vote",
                &format!(" #epoch {}", promised.epoch),
            );
            node_event(c, m, &which, LogLevel::Warning, "+selected-slave", "");
        }
    }
    if let Some((stamp, loss_epoch, copies)) = record {
        // A loss in the first record that this process sees has been announced before.
        let before =
            m.sync.committed.replace((stamp, loss_epoch)).unwrap_or((Stamp::default(), loss_epoch));
        if before.0 != stamp {
            m.sync.heard_at = c.now();
            c.master_event(
                LogLevel::Notice,
                "+sync-record",
                m,
                &format!(" #epoch {} version {} copies {copies}", stamp.0.epoch, stamp.1),
            );
        }
        if loss_epoch > before.1 {
            c.master_event(
                LogLevel::Warning,
                "+possible-loss",
                m,
                &format!(" #epoch {loss_epoch}"),
            );
        }
    }
    let trouble = trouble(c, m);
    m.sync.has_served |= trouble.is_none() && leads(c, m, &m.node);
    let trouble = trouble
        .filter(|trouble| !matches!(trouble.reason, Reason::NotAppointed | Reason::NoRecord));
    m.sync.blocked_since = m.sync.blocked_since.or(Some(c.now())).filter(|_| trouble.is_some());
    let patience = if m.sync.has_served { BLOCKED_MS } else { STARTING_MS };
    let trouble =
        trouble.filter(|_| m.sync.blocked_since.is_some_and(|since| c.io.due(since, patience)));
    let reason = trouble.as_ref().map(|trouble| trouble.reason.clone());
    if std::mem::replace(&mut m.sync.blocked, reason) != m.sync.blocked
        && let Some(Trouble { reason, detail, .. }) = trouble
    {
        c.master_event(LogLevel::Warning, "+sync-blocked", m, &format!(" #{reason}: {detail}"));
    }
}

/// Why the group does not serve, in the words of its master or else of another node.
fn trouble(c: &Core, m: &Master) -> Option<Trouble> {
    let nodes = m.nodes().take(if leads(c, m, &m.node) { 1 } else { usize::MAX });
    let mut troubles = nodes
        .filter_map(|node| report_of(c, node).or(node.sync.foreign.as_ref())?.trouble.as_ref());
    let trouble = troubles.find(|trouble| {
        !matches!(trouble.reason, Reason::CatchingUp | Reason::NotMember | Reason::Standby)
    })?;
    Some(Trouble::new(trouble.reason.clone(), &trouble.detail, &trouble.remedy))
}

/// Polls the nodes that have news, or for which there is some.
pub(crate) fn poll_due(c: &mut Core, m: &mut Master) {
    let is_asked_for = m.nodes().any(|node| node.facts.wants_sync || node.sync.has_rung);
    if !is_on(c, m) && !is_asked_for && !auto::wants_polls(c, m) {
        return;
    }
    c.voters.open(&m.name, || c.prng.next_u64());
    orders::step(c, m);
    for which in all(m) {
        let Some(poll) = which.node(m).and_then(|node| compose(c, m, node)) else { continue };
        let is_only_read = which.node(m).is_some_and(|node| sites::is_only_read(c, m, node));
        let Some(node) = which.node_mut(m) else { continue };
        let Some(conn) = c.link(node.link).cmd.conn() else { continue };
        let period = if is_only_read { sites::DISTANT_POLL_MS } else { POLL_MS };
        let is_told = node.sync.told.as_ref().is_some_and(|(on, told, at)| {
            (*on, told) == (conn, &poll) && !c.io.routine_due(*at, period)
        });
        if (node.sync.has_rung || !is_told)
            && c.send(
                node.link,
                Pending::Poll,
                &["PING", &Message::Poll(membership::encode(&poll)).text()],
            )
        {
            (node.sync.told, node.sync.has_rung, node.sync.order) =
                (Some((conn, poll, c.now())), false, None);
            c.io.wake_at(c.now() + POLL_MS);
        }
    }
}

fn compose(c: &Core, m: &Master, node: &Node) -> Option<Poll> {
    let link = c.link(node.link);
    let local = link.local_ip.filter(|_| link.cmd.is_up() && !is_asked(c, node))?;
    let is_known =
        identity::is_checked(c, node) || report_of(c, node).is_some() || node.sync.order.is_some();
    if !is_known {
        // A stranger would adopt the record. An empty poll only asks who it is.
        return node.identity.stranger.map(|_| Poll::default());
    }
    if is_bystander(c, m, node) {
        return None;
    }
    if sites::is_only_read(c, m, node) {
        return Some(Poll::default());
    }
    let others = m.nodes().filter(|other| other.link != node.link);
    let roster: Vec<Summary> =
        others.filter_map(|other| Some(report_of(c, other)?.summary.clone())).collect();
    let is_followed = m.sync.followed == committed(c, m).map(|record| record.ballot)
        || c.now().since(m.sync.heard_at) >= UNAPPOINTED_MS;
    Some(Poll {
        from: hello::own_address(c, local),
        to: name_of(c, node),
        group_name: m.name.clone(),
        is_master: node.link == m.node.link && m.failover.is_idle() && m.node.s_down.is_none(),
        master_is_down: m.node.s_down.is_some() && c.tilt.is_none() && is_followed,
        quorum: m.quorum as usize,
        down_after_ms: m.down_after,
        order: node.sync.order,
        loading: m
            .nodes()
            .filter(|node| is_loading(c, node))
            .map(|node| name_of(c, node))
            .collect(),
        unheard: (m.replicas.values())
            .filter(|node| !is_on(c, m) && is_unheard(c, node))
            .map(|node| name_of(c, node))
            .collect(),
        survivor: calls::survivor(c, m),
        peers: (m.peers.values())
            .map(|peer| format!("{}:{}", peer.addr.announced(c.hostnames()), peer.addr.port))
            .collect(),
        is_settled: node.link == m.node.link && auto::is_settled(c, m),
        unsupported: auto::unsupported(c, m),
        boot_id: c.options.boot_id.clone(),
        site: m.machines.site.clone(),
        ..c.voters.poll(&m.name, roster)?
    })
}

/// Whether a server only follows. It is not polled, so it never learns the record, and is neither waited for nor promoted.
fn is_bystander(c: &Core, m: &Master, node: &Node) -> bool {
    let is_left_out = match m.machines.needs_consent {
        true => !node.facts.wants_sync && m.machines.sentinel_beside(&node.addr).is_none(),
        false => {
            m.nodes().any(|it| it.facts.is_auto) && auto::applies(c, m) && !auto::takes_part(node)
        }
    };
    is_left_out && node.sync.report.is_none()
}

/// Points the other nodes at the appointed master. They check its tenure themselves, so no majority has to confirm this.
pub(crate) fn repoint(c: &mut Core, m: &mut Master) {
    if !leads(c, m, &m.node) || m.node.s_down.is_some() {
        return;
    }
    for which in all(m).into_iter().skip(1) {
        let Some(node) = which.node(m) else { continue };
        let Some(to) = sites::upstream_of(c, m, node).cloned() else { continue };
        let is_elected = report_of(c, node).is_some_and(|Report { summary, .. }| {
            // A node may have taken over since its report: INFO shows that, or this sentinel has stalled meanwhile.
            let is_outdated = (node.role == Role::Master && !summary.is_master)
                || node.sync.reported_at < c.last_late;
            summary.tenure.is_some() || summary.is_chosen || is_outdated
        });
        let is_ready = node.info_at.is_some()
            && !node.is_loading
            && !node.sync.has_moved
            && node.sync.foreign.is_none()
            && node.runid != m.node.runid;
        let follows = node.role == Role::Replica
            && node.master_host.as_deref().is_some_and(|host| to.is(host, node.master_port));
        // A master that has handed over waits for the order before it sends its clients away.
        // A machine that has restarted since has no such clients, and no configuration file to rewrite.
        let awaits_order = node.told_at.is_none()
            && (c.machine_fields.is_empty()
                || m.sync.former_leader_run.as_ref() == Some(&node.runid))
            && m.previous.as_ref().is_some_and(|(old, _)| old.same(&node.addr));
        let is_wrong = !follows
            || awaits_order
            || node.held_back
            || node.facts.refuses_stranger
            || node.orders.needs_plain;
        let event =
            if node.role == Role::Master { "+convert-to-slave" } else { "+slave-reconf-sent" };
        if is_wrong
            && is_ready
            && !is_elected
            && !auto::spares_detached(c, m, node)
            && order::may_repeat(c, node)
            && which.node_mut(m).is_some_and(|node| order::send(c, node, Some(&to)))
        {
            node_event(c, m, &which, LogLevel::Notice, event, "");
        }
    }
}

/// Hands changed votes to the disk.
pub(crate) fn save(c: &mut Core) {
    if let Some(text) = c.voters.take_unsaved() {
        c.io.out.push_back(Output::SaveVotes { text });
    }
}

fn is_shown(c: &Core, m: &Master) -> bool {
    is_on(c, m) || m.nodes().any(|node| node.facts.wants_sync)
}

fn is_seated(c: &Core, m: &Master) -> bool {
    is_on(c, m) && c.voters.get(&m.name).is_some_and(Voter::is_seated)
}

pub(crate) fn status(c: &Core, m: &Master) -> Option<crate::SyncStatus> {
    let record = committed(c, m).filter(|record| record.is_on);
    is_shown(c, m).then(|| crate::SyncStatus {
        is_on: is_on(c, m) || m.node.facts.is_sync,
        is_voter: is_seated(c, m),
        epoch: record.map_or(0, |record| record.ballot.epoch),
        copies: record.map_or(0, |record| record.members.len()),
        trouble: trouble(c, m).unwrap_or_default(),
    })
}

/// The fields that SENTINEL MASTER gains.
pub(crate) fn fields(c: &Core, m: &Master) -> Vec<(&'static str, String)> {
    let Some(crate::SyncStatus { is_on, is_voter, epoch, copies, trouble }) = status(c, m) else {
        return Vec::new();
    };
    let fields = [
        ("replication-mode", if is_on { "sync" } else { "async" }.to_owned()),
        ("sync-voter", u8::from(is_voter).to_string()),
        ("sync-epoch", epoch.to_string()),
        ("sync-copies", copies.to_string()),
        ("sync-reason", trouble.reason.into()),
        ("sync-detail", trouble.detail),
        ("sync-remedy", trouble.remedy),
    ];
    fields.into_iter().chain(sites::field(m)).collect()
}

/// Adds the fields of sync mode to INFO.
pub(crate) fn info(sentinel: &Sentinel, out: &mut resp::info::Fields) {
    let count = |holds: fn(&Core, &Master) -> bool| {
        sentinel.masters.values().filter(|m| holds(&sentinel.c, m)).count()
    };
    if let groups @ 1.. = count(is_shown) {
        out.add("sentinel_sync_groups", groups);
        out.add("sentinel_sync_voting", count(is_seated));
    }
}
