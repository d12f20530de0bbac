//! SENTINEL FAILOVER in sync mode: an order that the next poll takes to a data node.

use super::{all, committed, is_loading, is_on, leads, report_of};
use crate::api::LogLevel;
use crate::core::Core;
use crate::info::Which;
use crate::model::{Cause, Failover, Master, Plan};
use membership::{Ballot, GIVE_UP_MS, Order};
use std::cmp::Reverse;
use stdx::MonoMs;

/// How long a node gets to carry out an order.
const ORDER_MS: u64 = 3000;
const NO_MEMBER: &str =
    "NOGOODSLAVE No replica is in the in-sync set. ACCEPT-LOSS promotes the best node anyway.";

#[derive(Clone, Copy, Debug)]
pub(crate) struct Switchover {
    /// The tenure that is to end. `None` while the order waits for the record that turns sync mode on.
    from: Option<Ballot>,
    since: MonoMs,
    /// A member takes over if the master does not hand over.
    may_force: bool,
}

fn best_member(c: &Core, m: &Master) -> Option<Which> {
    let record = committed(c, m)?;
    let merit = |which: &Which| {
        let summary = &report_of(c, which.node(m)?)?.summary;
        let is_member = record.members.iter().any(|member| summary.holds(member));
        let priority = summary.priority.filter(|_| is_member && summary.tenure.is_none())?;
        Some(Reverse((summary.is_impaired, priority)))
    };
    all(m).into_iter().filter(|which| merit(which).is_some()).max_by_key(merit)
}

fn give(c: &mut Core, m: &mut Master, which: &Which, order: Order, may_force: bool) {
    crate::history::record(c, m, "requested", "");
    let from = committed(c, m).map(|record| record.ballot).unwrap_or_default();
    which.node_mut(m).into_iter().for_each(|node| node.sync.order = Some(order));
    (m.sync.switchover, m.deadline) =
        (Some(Switchover { from: Some(from), since: c.now(), may_force }), c.now());
}

/// Asks the master to hand over.
pub(crate) fn hand_over(c: &mut Core, m: &mut Master, may_force: bool) -> Result<(), &'static str> {
    let member = best_member(c, m).ok_or(NO_MEMBER)?;
    match leads(c, m, &m.node) && m.node.s_down.is_none() {
        false if may_force => give(c, m, &member, Order::TakeOver, false),
        _ => give(c, m, &Which::Master, Order::HandOver, may_force),
    }
    Ok(())
}

/// The command. An error is its reply.
pub(crate) fn failover(
    c: &mut Core,
    m: &mut Master,
    is_coordinated: bool,
    accepts_loss: bool,
) -> Result<(), &'static str> {
    if !is_on(c, m) {
        return Err("ERR ACCEPT-LOSS applies only to a group with a sync record");
    }
    if m.sync.switchover.is_some() {
        return Err("INPROG Failover already in progress");
    }
    // Under `auto` the plain command promotes an outdated replica, as in Redis, but never beside a master.
    let is_masterless =
        m.sync.leaderless_since.is_some_and(|since| c.now().since(since) >= GIVE_UP_MS);
    let has_no_choice = is_masterless && best_member(c, m).is_none() && super::auto::applies(c, m);
    if accepts_loss || (has_no_choice && !is_coordinated) {
        accept_loss(c, m)
    } else if is_entering(c, m) {
        defer(c, m, !is_coordinated);
        Ok(())
    } else {
        hand_over(c, m, !is_coordinated)
    }?;
    c.log(LogLevel::Warning, format!("Executing user requested FAILOVER of '{}'", m.name));
    Ok(())
}

/// Whether this sentinel has voted for sync mode under `auto`, and has not yet heard the result.
fn is_entering(c: &Core, m: &Master) -> bool {
    super::auto::applies(c, m) && !committed(c, m).is_some_and(|record| record.is_on)
}

fn defer(c: &Core, m: &mut Master, may_force: bool) {
    (m.sync.switchover, m.deadline) =
        (Some(Switchover { from: None, since: c.now(), may_force }), c.now());
}

/// Sync mode ends an asynchronous failover. If that was ordered, and no node has been told yet, the order stands.
pub(super) fn take_up(c: &Core, m: &mut Master) {
    let (Failover::WaitStart { term, .. } | Failover::SelectReplica { term }) = m.failover else {
        return;
    };
    match term.cause {
        Cause::Down => {}
        Cause::Forced | Cause::Planned(Plan::Anyhow) => defer(c, m, true),
        Cause::Planned(Plan::Coordinated | Plan::Shutdown) => defer(c, m, false),
    }
}

fn accept_loss(c: &mut Core, m: &mut Master) -> Result<(), &'static str> {
    if leads(c, m, &m.node) && !super::trouble(c, m).is_some_and(|it| it.may_need_loss()) {
        return Err("ERR The group has a working master. Stop it first, or leave out ACCEPT-LOSS.");
    }
    if m.nodes().any(|node| is_loading(c, node)) {
        return Err(
            "ERR A node is loading its data, and may have every write. Wait for it, or stop it first.",
        );
    }
    let merit = |which: &Which| {
        let node = which.node(m)?;
        // Unknown data at the master's address may be a restored backup.
        let is_backup = *which == Which::Master && c.link(node.link).cmd.is_up();
        let report = report_of(c, node).or(node.sync.foreign.as_ref().filter(|_| is_backup))?;
        let summary = &report.summary;
        (summary.may_lead || (*which == Which::Master && summary.is_master)).then_some((
            summary.tenure,
            summary.position.0,
            node.keys > 0 || summary.has_loaded_file,
            summary.position.1,
            committed(c, m).is_some_and(|record| record.site() == summary.member.site),
            summary.is_master,
        ))
    };
    let best = all(m).into_iter().filter(|which| merit(which).is_some()).max_by_key(merit);
    give(
        c,
        m,
        &best.ok_or("NOGOODSLAVE No Redoubt node of the group answers that may be promoted")?,
        Order::AcceptLoss,
        false,
    );
    Ok(())
}

/// Ends an order that has been carried out or has had its time.
pub(super) fn step(c: &mut Core, m: &mut Master) {
    let Some(switchover) = m.sync.switchover else { return };
    if switchover.from.is_none()
        && !is_entering(c, m)
        && hand_over(c, m, switchover.may_force).is_ok()
    {
        return;
    }
    let is_done = switchover.from.is_some() && m.sync.followed > switchover.from;
    if !is_done && !c.io.due(switchover.since, ORDER_MS) {
        return;
    }
    m.sync.switchover = None;
    m.replicas.values_mut().chain([&mut m.node]).for_each(|node| node.sync.order = None);
    match best_member(c, m).filter(|_| switchover.may_force && switchover.from.is_some()) {
        _ if is_done => {}
        Some(member) => give(c, m, &member, Order::TakeOver, false),
        None => c.master_event(LogLevel::Warning, "-failover-abort-slave-timeout", m, ""),
    }
}
