//! The watermark of `replication-mode sync`: how far every member of the in-sync set has applied the log.
//!
//! Output that reveals data waits until the members have everything that was logged before it, or for a read of named
//! keys, up to their [`Stamps`]. It also needs proof that no member had been promoted when its command arrived:
//!
//! - A write needs a *round trip*: the members acknowledge a byte that was logged after that moment. If the write logged
//!   nothing, the byte is a `REPLCONF GETACK`.
//! - A read needs a round trip or a *lease*. A round trip that began at time `t` grants one until `t + LEASE_MS`, because a
//!   promoted member serves only [`InSync::HANDOFF_MS`] after the last byte from its master.

use super::Stamps;
use crate::{ConnId, Log};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Mutex, MutexGuard, PoisonError};

const LEASE_MS: u64 = 200;
/// A term that is always over.
const DISCARDED: u64 = 1;

/// What output needs of the members. The default is nothing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Copies {
    /// The output is discarded when this term ends; 0 if it does not depend on members.
    term: u64,
    /// The offset that they must reach.
    offset: u64,
    /// The last change that it reveals; `u64::MAX` for the end of the log.
    revealed: u64,
    /// [`InSync::resolve`] has yet to raise the offset to that.
    is_open: bool,
    needs_lease: bool,
}

impl Copies {
    /// Whether the output depends on the members.
    #[inline]
    pub fn is_some(self) -> bool {
        self.term != 0
    }

    /// Whether a write has asked for a round trip.
    #[inline]
    pub fn is_write(self) -> bool {
        self.offset != 0
    }

    /// The output, which is not resolved yet, reveals the change that ends at this offset.
    #[inline]
    pub fn reveal(&mut self, offset: u64) {
        self.revealed = self.revealed.max(offset);
    }

    /// Depends on both.
    #[must_use]
    #[inline]
    pub fn max(self, other: Copies) -> Copies {
        Copies {
            term: if self.is_some() && other.is_some() {
                self.term.min(other.term)
            } else {
                self.term | other.term
            },
            offset: self.offset.max(other.offset),
            revealed: self.revealed.max(other.revealed),
            is_open: self.is_open | other.is_open,
            needs_lease: self.needs_lease | other.needs_lease,
        }
    }
}

#[derive(Debug, Default)]
struct State {
    /// The incarnation and offset of each connection's last acknowledgement.
    acks: BTreeMap<ConnId, (u64, u64)>,
    /// The incarnations to wait for; `None` while this node does not serve.
    awaited: Option<BTreeSet<u64>>,
    /// The end of the log at some time, in milliseconds. Acknowledgements beyond it renew the lease.
    probe: Option<(u64, u64)>,
    demotions: u64,
}

impl State {
    /// False if a probe is under way. One that no byte follows is replaced, because its write may have blocked.
    fn begin_probe(&mut self, end: u64, now_ms: u64) -> bool {
        let is_due = self.probe.is_none_or(|(earlier, _)| earlier >= end);
        if is_due {
            self.probe = Some((end, now_ms));
        }
        is_due
    }
}

/// See the module's documentation. Lock order: before the log.
#[derive(Debug, Default)]
pub struct InSync {
    is_on: AtomicBool,
    /// This node's own fsync counts like a member's acknowledgement.
    awaits_fsync: AtomicBool,
    /// See [`InSync::is_waking`]. 0 if it is not.
    woke_at_ms: AtomicU64,
    discards: AtomicU64,
    tenure: AtomicU64,
    /// Offsets below this one are committed.
    frontier: AtomicU64,
    lease_until: AtomicU64,
    state: Mutex<State>,
    stamps: Stamps,
    /// A round trip that is being timed: its offset, and its start in microseconds.
    sample: (AtomicU64, AtomicU64),
    /// The count and sum of such times.
    latency: (AtomicU64, AtomicU64),
}

impl InSync {
    /// A lease, and a tenth more for clocks that run at different speeds.
    pub const HANDOFF_MS: u64 = LEASE_MS + LEASE_MS / 10;

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether the node is in sync mode.
    #[inline]
    pub fn is_on(&self) -> bool {
        self.is_on.load(SeqCst)
    }

    /// Switches the mode. Switching it off releases what waits.
    pub fn set_on(&self, is_on: bool) {
        self.lock().awaited = None;
        self.frontier.store(u64::MAX, SeqCst);
        self.lease_until.store(if is_on { 0 } else { u64::MAX }, SeqCst);
        self.is_on.store(is_on, SeqCst);
    }

    /// A number for the last election that this node has won, or 0. Each later one in its group has a slightly higher number.
    #[inline]
    pub fn tenure(&self) -> u64 {
        self.tenure.load(SeqCst)
    }

    /// Sets that, before the node serves.
    pub fn set_tenure(&self, number: u64) {
        self.tenure.store(number, SeqCst);
    }

    /// Whether this master has stalled, and may have been replaced. It then adds nothing to its log, so that it can follow a
    /// successor without a full sync. No safety depends on this.
    #[inline]
    pub fn is_waking(&self) -> bool {
        self.woke_at().is_some()
    }

    /// When the last of those stalls ended, in milliseconds.
    #[inline]
    pub fn woke_at(&self) -> Option<u64> {
        Some(self.woke_at_ms.load(SeqCst)).filter(|ms| *ms != 0)
    }

    /// A stall has ended now.
    pub fn begin_waking(&self, now_ms: u64) {
        self.woke_at_ms.fetch_max(now_ms, SeqCst);
    }

    /// The doubt about the stall that ended then is over.
    pub fn end_waking(&self, woke_at_ms: u64) {
        _ = self.woke_at_ms.compare_exchange(woke_at_ms, 0, SeqCst, SeqCst);
    }

    /// Whether only fsynced writes count on this node.
    pub fn awaits_fsync(&self) -> bool {
        self.awaits_fsync.load(SeqCst)
    }

    /// Sets that. Every write that was committed without an fsync lies before the log's end after this call.
    pub fn set_awaits_fsync(&self, awaits: bool, log: &Log) {
        let state = self.lock();
        self.awaits_fsync.store(awaits, SeqCst);
        if state.awaited.is_some() {
            self.frontier.fetch_min(log.offset() + 1, SeqCst);
        }
    }

    fn term(&self) -> u64 {
        DISCARDED + 1 + self.discards.load(SeqCst)
    }

    /// What a push needs.
    pub fn for_push(&self) -> Copies {
        Copies {
            term: self.term(),
            offset: 0,
            revealed: u64::MAX,
            is_open: true,
            needs_lease: false,
        }
    }

    /// What a read needs. Call it before the command runs.
    pub fn for_read(&self) -> Copies {
        Copies { needs_lease: true, ..self.for_push() }
    }

    /// What a read of named keys needs. Call it before the command runs, and [`Copies::reveal`] with their stamps afterwards.
    #[inline]
    pub fn for_key_read(&self) -> Copies {
        Copies { revealed: 0, ..self.for_read() }
    }

    /// Where each key was last changed.
    #[inline]
    pub fn stamps(&self) -> &Stamps {
        &self.stamps
    }

    /// Whether a write has to wait for other members.
    #[inline]
    pub fn awaits_members(&self) -> bool {
        self.is_on() && self.lease_until.load(SeqCst) != u64::MAX
    }

    /// Adds what a write needs. Call it before the command runs. Commands that arrived together share a round trip.
    ///
    /// That round trip also renews the lease. `now_ms` may be any time up to this call, which precedes the append.
    #[inline]
    pub fn add_write(&self, copies: &mut Copies, log: &Log, now_ms: u64) {
        if copies.offset != 0 {
            return;
        }
        *copies = copies.max(Copies { offset: log.offset() + 1, ..self.for_push() });
        if now_ms + LEASE_MS * 3 / 4 >= self.lease_until.load(SeqCst) {
            let mut state = self.lock();
            if state.awaited.is_some() {
                state.begin_probe(log.offset(), now_ms);
            }
        }
    }

    /// Fixes the offset, once the command's effects are in the log. True if the log has grown or the watermark has moved.
    pub fn resolve(&self, copies: &mut Copies, log: &Log, now_us: impl FnOnce() -> u64) -> bool {
        if !std::mem::take(&mut copies.is_open) {
            return false;
        }
        let (now_us, lease_until, end) = (now_us(), self.lease_until.load(SeqCst), log.offset());
        let (now, reads) = (now_us / 1000, std::mem::take(&mut copies.needs_lease));
        if copies.offset != 0 && self.sample.0.load(SeqCst) == 0 && lease_until != u64::MAX {
            self.sample.1.store(now_us, SeqCst);
            self.sample.0.store(end.max(copies.offset), SeqCst);
        }
        let needs_trip = copies.offset > end || (reads && now >= lease_until);
        copies.offset = copies.offset.max(std::mem::take(&mut copies.revealed)).min(end);
        if lease_until == u64::MAX {
            // No acknowledgement will come to move the watermark past bytes that need no fsync.
            return !self.releases(*copies) && self.advance(log, || now_us);
        }
        let renews = reads && now + LEASE_MS / 2 >= lease_until;
        if !needs_trip && !renews {
            return false;
        }
        let mut state = self.lock();
        if state.awaited.is_none() {
            if needs_trip && self.is_on() {
                copies.term = DISCARDED;
            }
            return false;
        }
        if !state.begin_probe(end, now) && !needs_trip {
            return false;
        }
        let asked = log.append_getack().stream_offset();
        if needs_trip {
            copies.offset = asked;
        }
        true
    }

    /// Whether resolved output may leave.
    #[inline]
    pub fn releases(&self, copies: Copies) -> bool {
        // A term ends before the watermark starts to count another log.
        copies.offset < self.frontier.load(SeqCst) && copies.term == self.term()
    }

    /// Whether the output will never leave, so that its connection must close.
    #[inline]
    pub fn discards(&self, copies: Copies) -> bool {
        copies.is_some() && copies.term != self.term()
    }

    pub(crate) fn ack(&self, conn: ConnId, incarnation: u64, offset: u64) {
        self.lock().acks.insert(conn, (incarnation, offset));
    }

    pub(crate) fn detach(&self, conn: ConnId) {
        self.lock().acks.remove(&conn);
    }

    /// The connected replicas that take part: connection, incarnation and offset, oldest connection first.
    pub fn acks(&self) -> Vec<(ConnId, u64, u64)> {
        self.lock()
            .acks
            .iter()
            .map(|(conn, (incarnation, offset))| (*conn, *incarnation, *offset))
            .collect()
    }

    /// Recomputes the watermark after an acknowledgement or an fsync. True if it has moved.
    pub fn advance(&self, log: &Log, now_us: impl FnOnce() -> u64) -> bool {
        let mut state = self.lock();
        let Some(awaited) = &state.awaited else { return false };
        let acked = |member: &u64| {
            state.acks.values().filter(|(id, _)| id == member).map(|(_, offset)| *offset).max()
        };
        let own = self.awaits_fsync().then(|| log.synced_stream_offset());
        let lowest = awaited.iter().map(acked).chain(own).min().unwrap_or(Some(u64::MAX));
        let frontier = lowest.map_or(0, |offset| offset.saturating_add(1));
        if let Some((_, began)) = state.probe.take_if(|(end, _)| lowest > Some(*end)) {
            self.lease_until.fetch_max(began + LEASE_MS, SeqCst);
        }
        if (1..frontier).contains(&self.sample.0.load(SeqCst)) {
            self.latency.0.fetch_add(1, SeqCst);
            self.latency.1.fetch_add(now_us().saturating_sub(self.sample.1.load(SeqCst)), SeqCst);
            self.sample.0.store(0, SeqCst);
        }
        self.frontier.fetch_max(frontier, SeqCst) < frontier
    }

    /// How often this node has become a replica.
    pub fn demotions(&self) -> u64 {
        self.lock().demotions
    }

    /// Serves, waiting for these incarnations. False if there has been a demotion since `demotions` was read.
    pub fn serve(&self, demotions: u64, awaited: BTreeSet<u64>, log: &Log) -> bool {
        let mut state = self.lock();
        if state.demotions != demotions {
            return false;
        }
        if state.awaited.is_none() {
            self.stamps.restart(log);
        }
        if state.awaited.as_ref().is_none_or(|old| old.is_empty() && !awaited.is_empty()) {
            state.probe = None;
            for word in [&self.frontier, &self.lease_until, &self.sample.0] {
                word.store(0, SeqCst);
            }
        }
        if awaited.is_empty() {
            self.lease_until.store(u64::MAX, SeqCst);
        }
        state.awaited = Some(awaited);
        true
    }

    /// Whether replies wait for a replica that is not one of these.
    pub fn awaits_others_than(&self, members: &BTreeSet<u64>) -> bool {
        self.lock().awaited.as_ref().is_some_and(|awaited| !awaited.is_subset(members))
    }

    /// Whether this node serves.
    pub fn is_serving(&self) -> bool {
        self.lock().awaited.is_some()
    }

    /// Whether all members have acknowledged the whole log. This node's own fsync may be missing.
    pub fn is_acknowledged(&self, log: &Log) -> bool {
        let (state, end) = (self.lock(), log.offset());
        let has_all = |member| state.acks.values().any(|(id, at)| id == member && *at >= end);
        state.awaited.iter().flatten().all(has_all)
    }

    /// Whether the whole log is committed.
    pub fn is_drained(&self, log: &Log) -> bool {
        log.offset() < self.frontier.load(SeqCst)
    }

    /// Stops serving, and discards all waiting output unless the whole log is committed. All stripes are held.
    pub fn stop(&self, log: &Log, is_demoted: bool) {
        let mut state = self.lock();
        state.demotions += u64::from(is_demoted);
        if let Some(awaited) = state.awaited.take() {
            if !self.is_drained(log) {
                self.discard();
            }
            if awaited.is_empty() {
                self.lease_until.store(0, SeqCst);
            }
            self.frontier.store(u64::MAX, SeqCst);
        }
    }

    /// Discards all waiting output.
    pub fn discard(&self) {
        self.discards.fetch_add(1, SeqCst);
    }

    /// The offset up to which the log is committed.
    pub fn commit_offset(&self, log: &Log) -> u64 {
        self.frontier.load(SeqCst).saturating_sub(1).min(log.offset())
    }

    /// How much of the log is not committed.
    #[inline]
    pub fn uncommitted_bytes(&self, log: &Log) -> u64 {
        (log.offset() + 1).saturating_sub(self.frontier.load(SeqCst))
    }

    /// How many commits were timed, and their total in microseconds.
    pub fn latency(&self) -> (u64, u64) {
        (self.latency.0.load(SeqCst), self.latency.1.load(SeqCst))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ReplId;

    /// A master that waits for the incarnations 1 and 2, which have its whole log.
    fn master() -> (InSync, Log) {
        let (gate, log) = (InSync::default(), Log::new(ReplId::NONE, 1 << 20));
        log.create_backlog(ReplId::NONE);
        gate.set_on(true);
        assert!(gate.serve(0, BTreeSet::from([1, 2]), &log));
        ack(&gate, &log, &[1, 2]);
        (gate, log)
    }

    fn ack(gate: &InSync, log: &Log, members: &[u64]) {
        members.iter().for_each(|member| gate.ack(ConnId(*member), *member, log.offset()));
        gate.advance(log, || 0);
    }

    fn write_nothing(gate: &InSync, log: &Log) -> Copies {
        let mut copies = Copies::default();
        gate.add_write(&mut copies, log, 0);
        gate.resolve(&mut copies, log, || 0);
        copies
    }

    #[test]
    fn even_a_write_without_effect_waits_for_every_member() {
        let (gate, log) = master();
        let copies = write_nothing(&gate, &log);
        ack(&gate, &log, &[1, 3]);
        assert!(!gate.releases(copies));
        ack(&gate, &log, &[2]);
        assert!(gate.releases(copies));
    }

    #[test]
    fn a_lease_runs_from_the_start_of_its_round_trip() {
        let (gate, log) = master();
        let reads_at_once = |ms: u64| {
            let mut copies = gate.for_read();
            gate.resolve(&mut copies, &log, || ms * 1000);
            let is_released = gate.releases(copies);
            ack(&gate, &log, &[1, 2]);
            is_released
        };
        assert_eq!(
            [1000, 1050, 1200, 1399, 1598].map(reads_at_once),
            [false, true, false, true, true]
        );
    }

    #[test]
    fn a_write_grants_a_lease_from_before_its_append() {
        for (members, read_ms, is_leased) in
            [(&[1, 2][..], 1199, true), (&[1, 2], 1200, false), (&[1], 1199, false)]
        {
            let ((gate, log), mut write) = (master(), Copies::default());
            gate.add_write(&mut write, &log, 1000);
            log.append_ping();
            gate.resolve(&mut write, &log, || 1_150_000);
            ack(&gate, &log, members);
            let mut read = gate.for_key_read();
            gate.resolve(&mut read, &log, || read_ms * 1000);
            assert_eq!(gate.releases(read), is_leased);
        }
    }

    #[test]
    fn a_new_tenure_commits_its_whole_log_before_any_key_is_read() {
        let (gate, log) = master();
        gate.stamps().raise(7, 1 << 40);
        gate.stop(&log, true);
        let inherited = log.append_ping().stream_offset();
        assert!(gate.serve(1, BTreeSet::from([1]), &log));
        assert_eq!([7, 8].map(|hash| gate.stamps().of(hash)), [inherited; 2]);
    }

    #[test]
    fn a_demotion_discards_uncommitted_replies_for_good() {
        let (gate, log) = master();
        let copies = write_nothing(&gate, &log);
        gate.stop(&log, true);
        assert!(!gate.serve(0, BTreeSet::new(), &log));
        assert!(gate.serve(1, BTreeSet::new(), &log));
        ack(&gate, &log, &[1, 2]);
        assert!(gate.discards(copies) && !gate.releases(copies));
    }
}
