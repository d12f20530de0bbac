//! A worker's periodic work: timeouts, limits and memory accounting.
//!
//! Connections at rest are skipped in most rounds, so that large idle pools cost little.

use super::{EventLoop, HOUSEKEEPING_MS, secure};
use crate::io::conn::Conn;
use std::sync::atomic::Ordering;

/// Time in which the most bytes that waited to be sent are remembered, ms.
const PEAK_MS: u64 = 5000;
/// How much later a round may come while nothing depends on it, ms.
const REST_MS: u64 = 900;
/// With more connections to look at, a worker is not idle.
const RESTING_CONNS_MAX: usize = 8;

fn needs_watching(conn: &Conn) -> bool {
    conn.is_waiting()
        || conn.pending_output() > 0
        || !conn.input.is_empty()
        || conn.stream.is_handshaking()
        || conn.session.reservation.is_some()
        || conn.feed.is_some()
}

impl EventLoop {
    /// When the loop has to wake up for housekeeping. An earlier turn runs it too, if it is due.
    pub(super) fn housekeeping_deadline(&self) -> u64 {
        let node = &self.shared.node;
        // A master's first worker keeps time for the balancer and for routers' sessions.
        let keeps_time = self.worker.index == 0
            && !node.ha.is_replica()
            && (self.shared.handover.moves.active() > 1 || node.routed.replay.is_in_use());
        let may_rest = !keeps_time
            && self.worker.settings.config.timeout == 0
            && self.watched.len() <= RESTING_CONNS_MAX
            && !self.watched.iter().filter_map(|at| self.conns.get(*at)).any(needs_watching);
        let round = self.next_housekeeping + if may_rest { REST_MS } else { 0 };
        node.routed.replay.routers.deadline().map_or(round, |until| until.0.min(round))
    }

    /// Has housekeeping look at a connection until it is at rest again.
    #[inline]
    pub(super) fn watch(&mut self, at: usize) {
        if self.conns.get_mut(at).is_some_and(|conn| !std::mem::replace(&mut conn.is_watched, true))
        {
            self.watched.push(at);
        }
    }

    pub(super) fn housekeeping(&mut self) {
        let now = self.worker.now;
        if self.worker.next_timeout().is_some_and(|until| until <= now.unix()) {
            self.node().expire_waits(&mut self.worker, now.unix());
        }
        self.shared.node.routed.expire_router_wait(now.mono());
        if now.mono().0 < self.next_housekeeping {
            return;
        }
        let due_at = std::mem::replace(&mut self.next_housekeeping, now.mono().0 + HOUSEKEEPING_MS);
        let settings = self.shared.node.base.shared_settings();
        let idle_ms = u64::from(settings.config.timeout) * 1000;
        let mut close = Vec::new();
        let mut resume = false;
        let forget_peaks = self.next_housekeeping / PEAK_MS != due_at / PEAK_MS;
        // Clients that give up and come again would use up `maxclients`.
        let aof = &self.shared.node.storage.aof;
        let gate_is_stuck = aof.error().is_some() || aof.hangs();
        let mut due = std::mem::take(&mut self.watched);
        if forget_peaks || idle_ms > 0 {
            due = self.conns.iter().map(|(at, _)| at).collect();
        }
        // A reused index may be listed twice.
        due.sort_unstable();
        due.dedup();
        for at in due {
            let Some(conn) = self.conns.get_mut(at) else { continue };
            conn.is_watched = needs_watching(conn);
            if conn.is_watched {
                self.watched.push(at);
            }
            let info = &conn.session.info;
            if forget_peaks {
                info.output_peak.store(0, Ordering::Relaxed);
            }
            conn.account_now(&self.shared.node);
            if info.killed.load(Ordering::Relaxed) || (conn.was_ended && gate_is_stuck) {
                close.push(at);
                continue;
            }
            if conn.over_limit(&self.shared.node, &settings.config, now.mono().0) {
                self.shared.node.clients.note_over_output_limit(&conn.session.info);
                close.push(at);
                continue;
            }
            if conn
                .session
                .reservation
                .as_ref()
                .is_some_and(|reservation| reservation.is_overdue(now.mono().0))
            {
                self.shared.node.base.stats.count_rejected();
                conn.send(super::arrivals::FULL.as_bytes());
                close.push(at);
                continue;
            }
            if conn.stream.is_handshaking() && secure::is_too_slow(conn, now.mono().0) {
                close.push(at);
                continue;
            }
            if conn.idle_ms(now.mono().0) > idle_ms && idle_ms > 0 {
                crate::log::write(crate::log::VERBOSE, "Closing idle client");
                conn.session.info.router.dismiss();
                close.push(at);
            }
            if conn.is_wait_abandoned(&self.shared.node, now.mono()) {
                self.shared.node.blocking.recall_wait(&conn.session);
            }
            resume |= conn.session.is_held();
        }
        close.into_iter().for_each(|at| self.close(at));
        if self.shared.node.memory.clients_are_too_much() {
            self.shared.node.memory.evict_clients(None);
        }
        self.balance();
        self.tend_trunks();
        self.shared.node.routed.replay.tend(&*self.shared.node, now.mono());
        self.shared.node.tend_routers(now.mono());
        self.node().resume_migrations(&mut self.worker);
        self.shared.node.scripts.forget_flushed_scripts(&mut self.worker);
        self.parking.forget_flushed_scripts(&self.shared.node);
        if resume {
            self.resume();
        }
        self.pump_all();
    }
}
