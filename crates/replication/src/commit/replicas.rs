//! How far the replicas have come: the offsets that they acknowledged, and when.
//!
//! [`MasterSide`](crate::MasterSide) writes here when an ACK arrives; workers read without taking
//! its place: WAIT asks [`Watermarks::count_acked`], admission asks [`Watermarks::good_replicas`] for `min-replicas-to-write`.
//! The node's own progress is the log's end; it is not repeated here.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, MutexGuard};

use stdx::MonoMs;

use super::RoundTrips;
use super::lag::{Behind, Lag};
use crate::ConnId;

/// See [`Watermarks::unserved`].
const UNSERVED_MS: u64 = 250;
/// The longest time between two turns of a worker that is not held up.
const TURN_MS: u64 = 115;

/// One replica's progress.
#[derive(Clone, Copy, Debug)]
struct Mark {
    conn: ConnId,
    /// Applied by the replica, as its last ACK said. Before the first one it has nothing for certain, not even what is
    /// at offset 0: all that was written before there was a backlog.
    ack_offset: Option<u64>,
    /// Synced to the replica's disk (`FACK`, Redis 7.2), if it reports that.
    fsync_offset: Option<u64>,
    /// When the last sign of life came.
    ack_at: MonoMs,
    /// When its connection's worker last had a turn.
    served_at: MonoMs,
    /// Only online replicas count for WAIT and `min-replicas-to-write`.
    online: bool,
    /// Present if it takes part in sync mode: its incarnation, and how far it is behind.
    member: Option<(u64, Lag)>,
    round_trips: RoundTrips,
    is_standby: bool,
}

/// Acknowledged offsets of all attached replicas. Shared between threads.
#[derive(Debug, Default)]
pub struct Watermarks {
    marks: Mutex<Vec<Mark>>,
    in_sync: super::InSync,
}

impl Watermarks {
    /// No replicas.
    pub fn new() -> Watermarks {
        Watermarks::default()
    }

    /// The watermark of sync mode.
    #[inline]
    pub fn in_sync(&self) -> &super::InSync {
        &self.in_sync
    }

    fn lock(&self) -> MutexGuard<'_, Vec<Mark>> {
        self.marks.lock().expect("nothing panics while it holds the watermarks")
    }

    /// A replica asked for synchronization.
    pub(crate) fn attach(&self, conn: ConnId, now: MonoMs) {
        let mut marks = self.lock();
        debug_assert!(marks.iter().all(|m| m.conn != conn));
        marks.push(Mark {
            conn,
            ack_offset: None,
            fsync_offset: None,
            ack_at: now,
            served_at: now,
            online: false,
            member: None,
            round_trips: RoundTrips::default(),
            is_standby: false,
        });
    }

    /// The replica has its data and follows the stream from now on.
    pub(crate) fn online(&self, conn: ConnId, now: MonoMs) {
        self.change(conn, |mark| {
            mark.online = true;
            mark.ack_at = now;
        });
    }

    /// An ACK arrived. Offsets never go back within one connection.
    pub(crate) fn ack(&self, conn: ConnId, now: MonoMs, offset: u64, fsynced: Option<u64>) {
        self.change(conn, |mark| {
            mark.ack_offset = mark.ack_offset.max(Some(offset));
            mark.fsync_offset = mark.fsync_offset.max(fsynced);
            mark.ack_at = now;
            mark.round_trips.note_ack(now, offset);
        });
    }

    /// A probe is about to follow the offset `end`. False if no replica could answer it.
    pub(crate) fn note_probe(&self, now: MonoMs, end: u64) -> bool {
        let mut marks = self.lock();
        for mark in marks.iter_mut().filter(|mark| mark.online) {
            mark.round_trips.note_probe(now, end, mark.ack_offset.unwrap_or(0));
        }
        marks.iter().any(|mark| mark.online)
    }

    /// What the probes have shown about each incarnation, on its newest connection.
    pub fn round_trips(&self) -> BTreeMap<u64, RoundTrips> {
        self.lock().iter().filter_map(|mark| Some((mark.member?.0, mark.round_trips))).collect()
    }

    /// The part of an ACK that concerns sync mode.
    pub(crate) fn ack_as_member(&self, conn: ConnId, now: MonoMs, incarnation: u64, offset: u64) {
        self.in_sync.ack(conn, incarnation, offset);
        let (mut marks, mut fastest) = (self.lock(), offset);
        for mark in marks.iter_mut() {
            if mark.conn == conn {
                let (id, lag) = mark.member.get_or_insert_default();
                *id = incarnation;
                lag.note_ack(now, offset);
            }
            fastest = fastest.max(mark.member.map_or(0, |(_, lag)| lag.acked));
        }
        for (_, lag) in marks.iter_mut().filter_map(|mark| mark.member.as_mut()) {
            lag.note_fastest(now, fastest);
        }
    }

    /// The incarnations that are behind the fastest one. Time in which their connection's worker is held up does not count.
    pub fn behind(&self, now: MonoMs) -> BTreeMap<u64, Behind> {
        let marks = self.lock();
        let of_mark = |mark: &Mark| {
            let (id, lag) = mark.member?;
            Some((id, lag.behind(now.min(mark.served_at + TURN_MS))))
        };
        // An incarnation's newest connection replaces its earlier ones.
        let newest = BTreeMap::from_iter(marks.iter().filter_map(of_mark));
        newest.into_iter().filter_map(|(id, behind)| Some((id, behind?))).collect()
    }

    /// A sign of life without an offset (a bare newline while the replica loads).
    pub(crate) fn touch(&self, conn: ConnId, now: MonoMs) {
        self.change(conn, |mark| mark.ack_at = now);
    }

    /// The worker of this connection has sent what it could. It does so at least every 100 ms, unless it is held up.
    pub fn note_served(&self, conn: ConnId, now: MonoMs) {
        self.change(conn, |mark| {
            let due = std::mem::replace(&mut mark.served_at, now) + TURN_MS;
            mark.member.iter_mut().for_each(|(_, lag)| lag.excuse(due, now));
        });
    }

    /// Names the incarnations in the standby site that no write waits for.
    pub fn set_standbys(&self, incarnations: &BTreeSet<u64>) {
        for mark in self.lock().iter_mut() {
            mark.is_standby = mark.member.is_some_and(|(id, _)| incarnations.contains(&id));
        }
    }

    /// Whether the last [`Watermarks::set_standbys`] has named the replica on this connection.
    pub fn is_standby(&self, conn: ConnId) -> bool {
        self.lock().iter().any(|mark| mark.conn == conn && mark.is_standby)
    }

    /// The incarnations whose worker is held up, so that they get nothing and their acknowledgements are not read.
    pub fn unserved(&self, now: MonoMs) -> BTreeSet<u64> {
        let (acks, marks) = (self.in_sync.acks(), self.lock());
        let is_unserved =
            |conn| marks.iter().any(|m| m.conn == conn && now.since(m.served_at) > UNSERVED_MS);
        acks.into_iter().filter(|(conn, ..)| is_unserved(*conn)).map(|(_, id, _)| id).collect()
    }

    /// The replica is gone.
    pub(crate) fn detach(&self, conn: ConnId) {
        self.lock().retain(|m| m.conn != conn);
        self.in_sync.detach(conn);
    }

    fn change(&self, conn: ConnId, f: impl FnOnce(&mut Mark)) {
        if let Some(mark) = self.lock().iter_mut().find(|m| m.conn == conn) {
            f(mark);
        }
    }

    /// How many online replicas have acknowledged `offset`: the answer of WAIT.
    /// Source: redis 7.0 `replication.c:replicationCountAcksByOffset`.
    pub fn count_acked(&self, offset: u64) -> usize {
        self.lock().iter().filter(|m| m.online && m.ack_offset >= Some(offset)).count()
    }

    /// How many bytes up to `offset` the online replicas lack in all, without those that were silent for `silent_ms`.
    pub fn bytes_missing(&self, offset: u64, now: MonoMs, silent_ms: u64) -> u64 {
        let marks = self.lock();
        let heard = marks.iter().filter(|m| m.online && now.since(m.ack_at) < silent_ms);
        heard.map(|m| offset.saturating_sub(m.ack_offset.unwrap_or(0))).sum()
    }

    /// How many online replicas have `offset` on disk: the second answer of WAITAOF.
    pub fn count_fsynced(&self, offset: u64) -> usize {
        self.lock().iter().filter(|m| m.online && m.fsync_offset >= Some(offset)).count()
    }

    /// How many online replicas showed life within `max_lag_ms`, to the millisecond. Redis counts
    /// whole seconds and looks once a second; see [`Watermarks::good_replicas`].
    pub fn good_replicas_ms(&self, now: MonoMs, max_lag_ms: u64) -> usize {
        self.lock().iter().filter(|m| m.online && now.since(m.ack_at) <= max_lag_ms).count()
    }

    /// How many online replicas lag at most `max_lag_s` whole seconds: the measure of
    /// `min-replicas-to-write`. Source: redis 7.0 `replication.c:refreshGoodSlavesCount`.
    pub fn good_replicas(&self, now: MonoMs, max_lag_s: u64) -> usize {
        self.lock().iter().filter(|m| m.online && now.since(m.ack_at) / 1000 <= max_lag_s).count()
    }

    /// The acknowledged offset and the age of the last sign of life in ms, of one replica.
    pub fn of(&self, conn: ConnId, now: MonoMs) -> Option<(u64, u64)> {
        let marks = self.lock();
        marks
            .iter()
            .find(|m| m.conn == conn)
            .map(|m| (m.ack_offset.unwrap_or(0), now.since(m.ack_at)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn acknowledgements_of_online_replicas_count() {
        let marks = Watermarks::new();
        for (id, offset) in [(1, 100), (2, 300), (3, 200)] {
            marks.attach(ConnId(id), MonoMs(0));
            marks.ack(ConnId(id), MonoMs(0), offset, None);
        }
        assert_eq!(marks.count_acked(0), 0, "nobody is online yet");
        for id in 1..=3 {
            marks.online(ConnId(id), MonoMs(0));
        }
        assert_eq!([0, 100, 200, 300, 301].map(|at| marks.count_acked(at)), [3, 3, 2, 1, 0]);
        marks.ack(ConnId(2), MonoMs(0), 50, None);
        assert_eq!(marks.count_acked(300), 1, "an ACK never takes an offset back");
        marks.detach(ConnId(2));
        assert_eq!(marks.count_acked(200), 1);
        marks.attach(ConnId(4), MonoMs(0));
        marks.online(ConnId(4), MonoMs(0));
        assert_eq!(marks.count_acked(0), 2, "it may still be loading");
    }

    #[test]
    fn lag_counts_in_seconds_and_in_ms() {
        let marks = Watermarks::new();
        marks.attach(ConnId(1), MonoMs(0));
        marks.online(ConnId(1), MonoMs(1000));
        assert_eq!(marks.good_replicas(MonoMs(2999), 1), 1);
        assert_eq!(marks.good_replicas(MonoMs(3000), 1), 0);
        assert_eq!(marks.good_replicas_ms(MonoMs(1500), 499), 0);
        assert_eq!(marks.good_replicas_ms(MonoMs(1500), 500), 1);
        marks.touch(ConnId(1), MonoMs(5000));
        assert_eq!(marks.of(ConnId(1), MonoMs(5100)), Some((0, 100)));
    }

    #[test]
    fn a_member_whose_worker_is_held_up_is_unserved() {
        let marks = Watermarks::new();
        for id in 1..=2 {
            marks.attach(ConnId(id), MonoMs(0));
            marks.in_sync().ack(ConnId(id), 10 * id, 0);
        }
        marks.note_served(ConnId(1), MonoMs(900));
        assert_eq!(marks.unserved(MonoMs(1000)), BTreeSet::from([20]));
    }

    #[test]
    fn a_replica_falls_behind_only_while_its_connection_is_served() {
        let marks = Watermarks::new();
        for id in 1..=2 {
            marks.attach(ConnId(id), MonoMs(0));
            marks.ack_as_member(ConnId(id), MonoMs(0), 10 * id, 5);
        }
        marks.ack_as_member(ConnId(1), MonoMs(15), 10, 6);
        let excess_ms = |ms| {
            Vec::from_iter(marks.behind(MonoMs(ms)).iter().map(|(id, it)| (*id, it.excess_ms)))
        };
        assert_eq!([excess_ms(65), excess_ms(900)], [[(20, 50)], [(20, 100)]]);
        marks.note_served(ConnId(2), MonoMs(1000));
        assert_eq!(excess_ms(1060), [(20, 160)]);
        marks.ack_as_member(ConnId(2), MonoMs(1070), 20, 6);
        assert_eq!(excess_ms(1100), []);
    }

    #[test]
    fn a_replica_is_a_standby_only_while_its_incarnation_is_named() {
        let marks = Watermarks::new();
        for id in 1..=2 {
            marks.attach(ConnId(id), MonoMs(0));
            marks.ack_as_member(ConnId(id), MonoMs(0), 10 * id, 5);
        }
        let standbys = |named: &[u64]| {
            marks.set_standbys(&named.iter().copied().collect());
            [1, 2].map(|id| marks.is_standby(ConnId(id)))
        };
        assert_eq!([standbys(&[20, 30]), standbys(&[])], [[false, true], [false, false]]);
    }

    #[test]
    fn fsynced_offsets_count_only_where_reported() {
        let marks = Watermarks::new();
        for id in 1..=2 {
            marks.attach(ConnId(id), MonoMs(0));
            marks.online(ConnId(id), MonoMs(0));
        }
        marks.ack(ConnId(1), MonoMs(0), 10, Some(7));
        marks.ack(ConnId(2), MonoMs(0), 10, None);
        assert_eq!((marks.count_fsynced(7), marks.count_fsynced(8)), (1, 0));
    }
}
