//! Leading a failover, and taking over what another leader has done.
//!
//! The states and their legal order are drawn at [`Failover`]; only the `become_*` functions below
//! change it. Redis polls its states ten times a second; here every state is left in the call in
//! which its condition came true. Source: redis 7.0 `sentinel.c:sentinelFailoverStateMachine`,
//! `sentinelStartFailoverIfNeeded`.

use stdx::MonoMs;

use crate::addr::Addr;
use crate::api::{LogLevel, Output};
use crate::core::{Core, FAIL_AFTER_ELECTION, FAIL_AFTER_PROMOTION};
use crate::link::Pending;
use crate::model::{Cause, Failover, Master, Node, Plan, Reconf, ReplicaKey, Role, Term};
use crate::timing::{
    DESYNC_MS, EPOCH_MAX, FAST_INFO_MS, LEADER_PAUSE_MAX_MS, LIVE_ANSWER_WAIT_MS,
    LIVE_OFFSET_WAIT_MS, RANK_STEP_MS, RECONF_SETTLE_MS, SLOW_DISK_MS,
};
use crate::{order, planned, poverty, select, switch, vote};

// ----- whether to start -----

/// Starts a failover when the master is objectively down and our turn has come.
pub(crate) fn start_if_due(c: &mut Core, m: &mut Master) {
    let Some(down_since) = m.node.s_down else {
        m.declined = None;
        return;
    };
    if !m.failover.is_idle() {
        return;
    }
    if m.o_down.is_none() {
        if c.io.due(down_since, 2 * c.periods.ask) {
            decline(c, m, format!("fewer sentinels than the quorum of {} see it down", m.quorum));
        }
        return;
    }
    if let Some(error) = &c.disk.error {
        return decline(c, m, format!("this sentinel cannot save its vote: {error}"));
    }
    if let Some(until) = c.muted_until() {
        decline(c, m, "this sentinel started without state, and may have voted before".to_owned());
        return c.io.wake_at(until);
    }
    if !may_start(c, m) {
        m.start_at = None;
        return;
    }
    let now = c.now();
    let start_at = match m.start_at {
        Some(at) => at,
        None => {
            let at = now + vote::start_delay(c, m);
            m.start_at = Some(at);
            at
        }
    };
    let start_at = start_at.max(c.last_late + RANK_STEP_MS);
    if now >= start_at {
        become_wait_start(c, m, Cause::Down);
    } else {
        c.io.wake_at(start_at);
    }
}

/// Logs why there is no failover, when the reason is new.
pub(crate) fn decline(c: &mut Core, m: &mut Master, why: String) {
    if m.declined.as_ref() != Some(&why) {
        c.log(LogLevel::Warning, format!("Not failing over '{}': {why}", m.name));
        crate::history::record(c, m, "declined", &why);
        m.declined = Some(why);
    }
}

/// True if the chosen replica has restarted since it was chosen, and may have lost its data.
pub(crate) fn has_restarted(m: &Master, chosen: &ReplicaKey) -> bool {
    m.failover
        .term()
        .zip(m.replicas.get(chosen))
        .is_some_and(|(term, node)| node.run_seen_at > term.since)
}

/// Redis's rule is twice the failover time-out after the last start or vote. Earlier when the
/// leader that we voted for has gone silent, or our own election was lost, and enough sentinels
/// can be reached to make another attempt worth its epoch.
fn may_start(c: &mut Core, m: &mut Master) -> bool {
    let Some(last) = m.failover_start_time else { return true };
    let now = c.now();
    let free_at = last + m.failover_timeout.saturating_mul(2);
    if now >= free_at {
        return true;
    }
    c.io.wake_at(free_at);
    if vote::usable(c, m) >= m.votes_needed() {
        if m.following.is_some() {
            return vote::leader_silent(c, m);
        }
        if let Some(at) = m.retry_at {
            return c.io.due(at, 0);
        }
    }
    if m.failover_delay_logged != Some(last) {
        m.failover_delay_logged = Some(last);
        let in_ms = i64::try_from(free_at.since(now)).unwrap_or(i64::MAX);
        let at = ctime(c.io.now.unix.0.saturating_add(in_ms).div_euclid(1000));
        c.log(
            LogLevel::Warning,
            format!("Next failover delay: I will not start a failover before {at}"),
        );
    }
    false
}

/// True when so many of the known sentinels have told their epochs that none can have been won
/// without the vote of one of them, this sentinel left out since it has forgotten its own: what an
/// operator orders then gets an epoch above every one that was voted in.
pub(crate) fn has_heard_epochs(m: &Master) -> bool {
    let heard = m.peers.values().filter(|p| p.named.is_some()).count() as u64;
    let known = m.peers.len() as u64 + 1;
    heard > known - m.majority()
}

/// SENTINEL FAILOVER.
pub(crate) fn force(c: &mut Core, m: &mut Master, cause: Cause) {
    // Requests for votes that could not be given yet have told of epochs, too.
    c.current_epoch = c.current_epoch.max(c.epoch_heard);
    c.log(LogLevel::Warning, format!("Executing user requested FAILOVER of '{}'", m.name));
    become_wait_start(c, m, cause);
}

// ----- changing the state -----

/// Opens a new epoch and stands for election in it.
pub(crate) fn become_wait_start(c: &mut Core, m: &mut Master, cause: Cause) {
    assert!(m.failover.is_idle(), "one failover at a time");
    if c.current_epoch >= EPOCH_MAX {
        return;
    }
    let now = c.now();
    c.current_epoch += 1;
    let failover_epoch = c.current_epoch;
    c.master_epoch_event(m);
    c.master_event(LogLevel::Warning, "+try-failover", m, "");
    m.failover_start_time = Some(now + c.prng.below(DESYNC_MS));
    m.start_at = None;
    m.retry_at = None;
    m.following = None;
    m.confirmation = None;
    m.peers.values_mut().for_each(|p| p.asked_at = None);
    vote::cast(c, m, failover_epoch, &c.myid.clone());
    let token = c.persist();
    m.failover = Failover::WaitStart { term: Term { failover_epoch, cause, since: now }, token };
}

fn become_select_replica(c: &mut Core, m: &mut Master) {
    let Failover::WaitStart { term, token } = m.failover else {
        unreachable!("only a candidate is elected");
    };
    assert!(c.is_durable(token), "the epoch is on disk before anyone was asked");
    let now = c.now();
    // Nobody else leads in this epoch.
    m.promotable_since.take_if(|since| *since >= term.since);
    c.master_event(LogLevel::Warning, "+elected-leader", m, "");
    if crash_if(c, FAIL_AFTER_ELECTION) {
        return;
    }
    c.master_event(LogLevel::Warning, "+failover-state-select-slave", m, "");
    m.failover = Failover::SelectReplica { term: Term { since: now, ..term } };
    select::ask_live(c, m);
    if term.cause.is_planned() {
        planned::probe(c, m);
    }
}

pub(crate) fn become_send_replicaof_no_one(c: &mut Core, m: &mut Master, chosen: ReplicaKey) {
    let (Failover::SelectReplica { term } | Failover::HandOver { term, .. }) = m.failover else {
        unreachable!("the choice follows the election, or the master has refused");
    };
    let node = m.replicas.get(&chosen).expect("the choice is one of the replicas");
    c.replica_event(LogLevel::Warning, "+selected-slave", m, node, "");
    c.replica_event(LogLevel::Notice, "+failover-state-send-slaveof-noone", m, node, "");
    let term = Term { since: c.now(), ..term };
    m.failover = Failover::SendReplicaofNoOne { term, chosen };
}

fn become_wait_promotion(c: &mut Core, m: &mut Master) {
    let Failover::SendReplicaofNoOne { term, chosen } = m.failover.clone() else {
        unreachable!("a promotion is awaited after it was ordered");
    };
    assert!(term.failover_epoch >= vote::latest_epoch(c, m), "a later epoch ends this failover");
    let now = c.now();
    m.promotable_since.get_or_insert(now);
    let node = m.replicas.get_mut(&chosen).expect("the chosen replica stays known");
    // While waiting, its role is asked for again and again, not once a second.
    node.fast_info_until = now + m.failover_timeout;
    let node = &m.replicas[&chosen];
    c.replica_event(LogLevel::Notice, "+failover-state-wait-promotion", m, node, "");
    m.failover = Failover::WaitPromotion { term: Term { since: now, ..term }, chosen };
}

/// The chosen replica has reported that it is a master.
pub(crate) fn become_reconf_replicas(c: &mut Core, m: &mut Master) {
    let (Failover::WaitPromotion { term, chosen } | Failover::HandOver { term, chosen, .. }) =
        m.failover.clone()
    else {
        unreachable!("a promotion is seen while it is awaited");
    };
    if m.config_epoch >= term.failover_epoch {
        return become_idle_superseded(c, m);
    }
    let now = c.now();
    m.config_epoch = term.failover_epoch;
    c.persist();
    if term.cause.is_planned() {
        // It was the old master that gave it its role: what it is has to outlive a restart.
        let link = m.replicas[&chosen].link;
        c.send(link, Pending::Once("CONFIG REWRITE"), &["CONFIG", "REWRITE"]);
    }
    let node = m.replicas.get_mut(&chosen).expect("the chosen replica stays known");
    node.fast_info_until = MonoMs(0);
    let to = node.addr.clone();
    let node = &m.replicas[&chosen];
    c.replica_event(LogLevel::Warning, "+promoted-slave", m, node, "");
    if !term.cause.is_planned() {
        switch::announce_possible_loss(c, m);
    }
    if crash_if(c, FAIL_AFTER_PROMOTION) {
        return;
    }
    c.master_event(LogLevel::Warning, "+failover-state-reconf-slaves", m, "");
    switch::call_reconfig_script(c, m, "leader", &m.node.addr.clone(), &to);
    m.failover = Failover::ReconfReplicas {
        term: Term { since: now, ..term },
        promoted: chosen,
        all_told_at: None,
    };
}

fn become_update_config(c: &mut Core, m: &mut Master, in_time: bool) {
    let Failover::ReconfReplicas { term, promoted, .. } = m.failover.clone() else {
        unreachable!("the failover ends after the replicas were told");
    };
    assert_eq!(m.config_epoch, term.failover_epoch, "a newer configuration ends this failover");
    if m.o_down.take().is_some() {
        c.master_event(LogLevel::Warning, "-odown", m, "");
    }
    if !in_time {
        c.master_event(LogLevel::Warning, "+failover-end-for-timeout", m, "");
    }
    c.master_event(LogLevel::Warning, "+failover-end", m, "");
    m.failover = Failover::UpdateConfig { term, promoted };
}

/// Gives a failover up that has not promoted anybody yet.
pub(crate) fn become_idle_aborted(c: &mut Core, m: &mut Master, event: &str) {
    assert!(m.failover.promoted().is_none(), "a promotion cannot be taken back");
    assert!(!m.failover.is_idle(), "nothing to give up");
    m.failover = Failover::Idle;
    m.replicas.values_mut().for_each(|n| n.fast_info_until = MonoMs(0));
    c.master_event(LogLevel::Warning, event, m, "");
}

/// A newer configuration has come: whatever this sentinel was doing for an older one is over.
pub(crate) fn become_idle_superseded(c: &mut Core, m: &mut Master) {
    m.confirmation = None;
    m.following = None;
    if m.failover.is_idle() {
        return;
    }
    m.failover = Failover::Idle;
    m.replicas.values_mut().for_each(|n| {
        n.fast_info_until = MonoMs(0);
        n.reconf = Reconf::None;
    });
    c.master_event(LogLevel::Warning, "-failover-abort-not-elected", m, "");
}

/// Nothing is under way any more: the switch is made, or the entry was reset.
pub(crate) fn become_idle(m: &mut Master) {
    m.failover = Failover::Idle;
    m.failover_start_time = None;
    m.start_at = None;
    m.retry_at = None;
    m.elections_lost = 0;
    m.promotable_since = None;
    m.following = None;
    m.confirmation = None;
}

/// SENTINEL SIMULATE-FAILURE.
fn crash_if(c: &mut Core, flag: u8) -> bool {
    if c.simulate_failure & flag == 0 {
        return false;
    }
    c.log(LogLevel::Warning, "Sentinel CRASH because of SENTINEL simulate-failure");
    c.io.out.push_back(Output::Exit { status: 99 });
    c.dead = true;
    true
}

// ----- the steps -----

/// Takes the failover as far as it can go now. `away` is the time since the last call: a leader that
/// was stopped may have a successor.
pub(crate) fn step(c: &mut Core, m: &mut Master, away: u64) {
    // Each state is entered at most once per failover, so this ends.
    loop {
        let before = m.failover.clone();
        if may_go_on(c, m, away) {
            match &m.failover {
                Failover::Idle => {}
                Failover::WaitStart { .. } => step_wait_start(c, m),
                Failover::SelectReplica { .. } => step_select_replica(c, m),
                Failover::SendReplicaofNoOne { .. } => step_send_replicaof_no_one(c, m),
                Failover::WaitPromotion { .. } => step_wait_promotion(c, m),
                Failover::HandOver { .. } => planned::step(c, m),
                Failover::ReconfReplicas { .. } => step_reconf_replicas(c, m),
                Failover::UpdateConfig { .. } => switch::finish(c, m),
            }
        }
        if c.dead || m.failover.is_idle() || m.failover == before {
            return;
        }
    }
}

/// Before `SLAVEOF NO ONE` a higher epoch, a pause of our own, or a master that is up again ends
/// the failover.
fn may_go_on(c: &mut Core, m: &mut Master, away: u64) -> bool {
    let before_promotion = matches!(
        m.failover,
        Failover::WaitStart { .. }
            | Failover::SelectReplica { .. }
            | Failover::SendReplicaofNoOne { .. }
    );
    let Some(term) = m.failover.term() else { return false };
    let overtaken = vote::latest_epoch(c, m) > term.failover_epoch;
    let needless = term.cause == Cause::Down && m.o_down.is_none();
    let stopped = away > LEADER_PAUSE_MAX_MS && term.since < c.now();
    if before_promotion && (overtaken || needless || stopped) {
        become_idle_aborted(c, m, "-failover-abort-not-elected");
        retry_later(c, m);
        return false;
    }
    true
}

/// After an own failover that came to nothing: again soon, but not in step with others.
pub(crate) fn retry_later(c: &mut Core, m: &mut Master) {
    let delay = back_off(c, m);
    retry_after(c, m, delay);
}

fn back_off(c: &mut Core, m: &Master) -> u64 {
    200 + c.prng.below(200u64 << m.elections_lost.min(7))
}

fn retry_after(c: &mut Core, m: &mut Master, delay: u64) {
    m.elections_lost += 1;
    let at = c.now() + delay;
    m.retry_at = Some(at);
    c.io.wake_at(at);
}

fn step_wait_start(c: &mut Core, m: &mut Master) {
    let Failover::WaitStart { term, token } = m.failover else { return };
    let epoch = term.failover_epoch;
    let needed = m.votes_needed();
    let myid = c.myid.clone();
    if c.is_durable(token) {
        let votes = vote::votes_for(m, &myid, epoch);
        if term.cause == Cause::Forced || votes >= needed {
            return become_select_replica(c, m);
        }
        if let Some(winner) = vote::other_winner(c, m, epoch) {
            become_idle_aborted(c, m, "-failover-abort-not-elected");
            let since = c.now();
            m.following = Some(crate::model::Following { leader: winner, since });
            return;
        }
        // Whoever has not answered within a few round trips will not vote for us in time. Before
        // it could be asked our own disk had its turn, then comes its own.
        let rtt = m.peers.values().map(|p| c.links[&p.link].rtt).max().unwrap_or(0);
        let patience = (4 * (rtt + RANK_STEP_MS)).min(2000) + 3 * c.disk.latency.min(SLOW_DISK_MS);
        let waiting = !c.io.due(term.since, patience.max(200));
        let coming = m
            .peers
            .values()
            .filter(|p| waiting && p.leader_epoch < epoch && vote::is_usable(c, p))
            .count() as u64;
        let anyhow = term.cause == Cause::Planned(Plan::Anyhow);
        if anyhow && votes + coming < needed {
            return become_select_replica(c, m);
        }
        if votes + coming < needed && vote::usable(c, m) >= needed {
            become_idle_aborted(c, m, "-failover-abort-not-elected");
            // The votes were split, and it is known that nobody leads: the next attempt needs no
            // pause, only an order. When that fails too, chance decides.
            if m.elections_lost == 0 && vote::nobody_won(m, epoch) {
                return retry_after(c, m, 1);
            }
            return retry_later(c, m);
        }
    }
    let limit = c.periods.election_timeout.min(m.failover_timeout);
    if c.io.due(term.since, limit + 1) {
        let votes = vote::votes_for(m, &myid, epoch);
        decline(c, m, format!("this sentinel got {votes} of the {needed} votes that it needs"));
        become_idle_aborted(c, m, "-failover-abort-not-elected");
        retry_later(c, m);
    }
}

fn step_select_replica(c: &mut Core, m: &mut Master) {
    let Failover::SelectReplica { term } = m.failover else { return };
    let hands_over = term.cause.is_planned() && term.cause != Cause::Planned(Plan::Anyhow);
    let patience = if hands_over { LIVE_OFFSET_WAIT_MS } else { LIVE_ANSWER_WAIT_MS };
    if !select::all_answered(c, m) && !c.io.due(term.since, patience) {
        return;
    }
    if term.cause.is_planned() {
        return planned::select(c, m);
    }
    if select::awaits_load(c, m) && !c.io.due(term.since, m.down_after) {
        return;
    }
    // An operator knows that the master does not come back.
    let waits = select::early_for(c, m).filter(|_| term.cause == Cause::Down);
    match select::choose_among(c, m, |node| {
        waits.is_none() || select::why_not_early(c, m, node).is_none()
    }) {
        Some(key) => become_send_replicaof_no_one(c, m, key),
        None => {
            become_idle_aborted(c, m, "-failover-abort-no-good-slave");
            decline(c, m, select::explain(c, m));
            if select::is_best_left(c, m) {
                poverty::confirm(c, m);
            } else if m.node.replaced_since.is_some_and(|since| c.now().since(since) > m.down_after)
                || select::follows_empty_node(c, m)
            {
                // The node that it waits for cannot take over, and nor can any other.
                order::send(c, &mut m.node, None);
            }
            let too_soon = m.replicas.values().filter_map(|node| select::too_soon_by(c, m, node));
            let ripe_in = too_soon.chain(waits).min();
            // Another one may be back before that.
            let delay = back_off(c, m).min(ripe_in.unwrap_or(u64::MAX));
            retry_after(c, m, delay);
        }
    }
}

fn step_send_replicaof_no_one(c: &mut Core, m: &mut Master) {
    let Failover::SendReplicaofNoOne { term, chosen } = m.failover.clone() else { return };
    if gives_up_on(c, m, term, &chosen) {
        return;
    }
    let node = m.replicas.get_mut(&chosen).expect("the chosen replica stays known");
    if order::send(c, node, None) {
        become_wait_promotion(c, m);
    }
}

/// Aborts if the chosen replica is gone, or has taken too long.
fn gives_up_on(c: &mut Core, m: &mut Master, term: Term, chosen: &ReplicaKey) -> bool {
    let is_gone = m.replicas[chosen].s_down.is_some() || has_restarted(m, chosen);
    let gives_up = is_gone || c.io.due(term.since, m.failover_timeout + 1);
    if gives_up {
        become_idle_aborted(c, m, "-failover-abort-slave-timeout");
        retry_later(c, m);
    }
    gives_up
}

/// INFO ends this state (see [`become_reconf_replicas`]); here only what can go wrong.
fn step_wait_promotion(c: &mut Core, m: &mut Master) {
    let Failover::WaitPromotion { term, chosen } = m.failover.clone() else { return };
    if gives_up_on(c, m, term, &chosen) {
        return;
    }
    let leads = term.failover_epoch >= vote::latest_epoch(c, m);
    let node = m.replicas.get_mut(&chosen).expect("the chosen replica stays known");
    if node.orders.refusals > 0 && !c.link(node.link).awaits(|p| matches!(p, Pending::Order)) {
        // After a second refusal another replica is preferred.
        become_idle_aborted(c, m, "-failover-abort-refused");
        return retry_later(c, m);
    }
    // The order was lost with its connection, or was refused as a transaction.
    if leads && order::may_repeat(c, node) {
        order::send(c, node, None);
    }
    c.io.wake_at(c.now() + FAST_INFO_MS);
}

fn step_reconf_replicas(c: &mut Core, m: &mut Master) {
    let Failover::ReconfReplicas { term, promoted, all_told_at } = &m.failover else { return };
    let (term, promoted, mut all_told_at) = (*term, promoted.clone(), *all_told_at);
    let to = m.replicas[&promoted].addr.clone();
    note_reconf_progress(c, m, &promoted, &to);
    let now = c.now();
    // Nobody gets in sync with a new master that is down: the next failover must not wait for this one.
    if now.since(term.since) > m.failover_timeout || m.replicas[&promoted].s_down.is_some() {
        become_update_config(c, m, false);
        return tell_the_rest(c, m, &promoted, &to);
    }
    c.io.wake_at(term.since + m.failover_timeout + 1);
    let planned = term.cause.is_planned();
    tell_next(c, m, &promoted, &to, planned);
    let others = || m.replicas.iter().filter(|(key, n)| **key != promoted && n.s_down.is_none());
    let reachable = |n: &Node| crate::identity::is_checked(c, n);
    let all_done = others().all(|(_, n)| n.reconf == Reconf::Done);
    let all_told = others().all(|(_, n)| n.reconf != Reconf::None || !reachable(n));
    if !all_told {
        all_told_at = None;
    } else if all_told_at.is_none() {
        all_told_at = Some(now);
    }
    if let Failover::ReconfReplicas { all_told_at: kept, .. } = &mut m.failover {
        *kept = all_told_at;
    }
    // Clients of a master that has handed over wait: they are told as soon as the other sentinels
    // can know it.
    if planned {
        if all_told && m.durable.0 >= term.failover_epoch {
            become_update_config(c, m, true);
        }
        return;
    }
    if all_done || all_told_at.is_some_and(|at| c.io.due(at, RECONF_SETTLE_MS)) {
        become_update_config(c, m, true);
    }
}

/// Reads from the replicas' INFO how far they have come.
fn note_reconf_progress(c: &mut Core, m: &mut Master, promoted: &ReplicaKey, to: &Addr) {
    let keys: Vec<_> = m.replicas.keys().filter(|k| *k != promoted).cloned().collect();
    for key in keys {
        let Some(node) = m.replicas.get_mut(&key) else { continue };
        let told = matches!(node.reconf, Reconf::Sent(_));
        let follows = node.role == Role::Replica
            && node.master_host.as_deref().is_some_and(|h| to.is(h, node.master_port));
        if told && follows {
            node.reconf = Reconf::InProgress;
            c.replica_event(LogLevel::Notice, "+slave-reconf-inprog", m, &m.replicas[&key], "");
        }
        let Some(node) = m.replicas.get_mut(&key) else { continue };
        if node.reconf == Reconf::InProgress && node.master_link_up {
            node.reconf = Reconf::Done;
            c.replica_event(LogLevel::Notice, "+slave-reconf-done", m, &m.replicas[&key], "");
        }
        let Some(node) = m.replicas.get_mut(&key) else { continue };
        if let Reconf::Sent(at) = node.reconf
            && c.io.due(at, c.periods.slave_reconf_timeout + 1)
        {
            node.reconf = Reconf::Done;
            c.replica_event(
                LogLevel::Notice,
                "-slave-reconf-sent-timeout",
                m,
                &m.replicas[&key],
                "",
            );
        }
    }
}

/// Sends SLAVEOF to as many replicas as may synchronise at a time.
/// After a planned switch they all have what the new master has: then it is all of them.
fn tell_next(c: &mut Core, m: &mut Master, promoted: &ReplicaKey, to: &Addr, planned: bool) {
    let syncing = |n: &Node| matches!(n.reconf, Reconf::Sent(_) | Reconf::InProgress);
    let mut in_progress =
        m.replicas.values().filter(|n| syncing(n) && n.s_down.is_none()).count() as i64;
    let keys: Vec<_> = m.replicas.keys().filter(|k| *k != promoted).cloned().collect();
    for key in keys {
        if in_progress >= m.parallel_syncs && !planned {
            return;
        }
        let Some(node) = m.replicas.get(&key) else { continue };
        if node.reconf == Reconf::None && tell(c, m, &key, to, "+slave-reconf-sent") {
            in_progress += 1;
        }
    }
}

/// The time is over: SLAVEOF to everyone who has not had it, come what may.
fn tell_the_rest(c: &mut Core, m: &mut Master, promoted: &ReplicaKey, to: &Addr) {
    let keys: Vec<_> = m.replicas.keys().filter(|k| *k != promoted).cloned().collect();
    for key in keys {
        if m.replicas[&key].reconf == Reconf::None {
            tell(c, m, &key, to, "+slave-reconf-sent-be");
        }
    }
}

fn tell(c: &mut Core, m: &mut Master, key: &ReplicaKey, to: &Addr, event: &str) -> bool {
    let now = c.now();
    let Some(node) = m.replicas.get_mut(key) else { return false };
    if !order::send(c, node, Some(to)) {
        return false;
    }
    node.reconf = Reconf::Sent(now);
    c.replica_event(LogLevel::Notice, event, m, &m.replicas[key], "");
    true
}

/// A time in seconds in the words of C's `ctime`, in UTC.
fn ctime(secs: i64) -> String {
    let time = jiff::Timestamp::from_second(secs).unwrap_or(jiff::Timestamp::MAX);
    time.strftime("%a %b %e %H:%M:%S %Y").to_string()
}

#[cfg(test)]
mod ctime_tests {
    #[test]
    fn known_dates() {
        assert_eq!(super::ctime(0), "Thu Jan  1 00:00:00 1970");
        assert_eq!(super::ctime(951_782_400), "Tue Feb 29 00:00:00 2000");
        assert_eq!(super::ctime(1_795_372_627), "Sun Nov 22 18:37:07 2026");
    }
}
