//! What the stream carries for continuous backup: the time of each write, and the age of the backup.
//!
//! Both travel as the argument of a PING, which every replica accepts and ignores. They begin with a follower's first
//! report. Replicas learn that report from the stream, so a successor goes on marking before the follower has found it.
//!
//! Invariant: while marks are on, a mark precedes the first write of each millisecond. An idle log gets none.

use std::sync::atomic::AtomicI64;
use std::sync::atomic::Ordering::{Acquire, Relaxed, Release};

use stdx::UnixMs;

use super::{Inner, Log};

/// A clock that is further behind the last mark was set back. Less is the difference between two threads' readings.
const SET_BACK_MS: i64 = 1000;
const OFF: i64 = -1;

/// The argument of a PING in the stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mark {
    /// The writes that follow were made at this time.
    Time(UnixMs),
    /// The backup's newest restorable point; 0 while it has none.
    BackupPoint(UnixMs),
    /// Backups have ended, and no further time marks follow.
    BackupOff,
}

impl Mark {
    /// Reads the argument of a PING.
    pub fn parse(word: &[u8]) -> Option<Mark> {
        let time = |text| stdx::parse_i64(text).filter(|ms| *ms >= 0).map(UnixMs);
        if let Some(text) = word.strip_prefix(b"redoubt-time:") {
            return time(text).map(Mark::Time);
        }
        match word.strip_prefix(b"redoubt-backup:")? {
            b"off" => Some(Mark::BackupOff),
            text => time(text).map(Mark::BackupPoint),
        }
    }

    fn word(self) -> String {
        match self {
            Mark::Time(time) => format!("redoubt-time:{}", time.0),
            Mark::BackupPoint(time) => format!("redoubt-backup:{}", time.0),
            Mark::BackupOff => "redoubt-backup:off".into(),
        }
    }
}

#[derive(Debug)]
pub(super) struct Marks {
    /// The last reported point, or [`OFF`].
    point: AtomicI64,
    /// The last time mark. Stored once it is in the log, so that no write of its millisecond overtakes it.
    last: AtomicI64,
}

impl Default for Marks {
    fn default() -> Marks {
        Marks { point: AtomicI64::new(OFF), last: AtomicI64::new(0) }
    }
}

impl Marks {
    /// Takes note of a report among the bytes of one command from the master.
    #[inline]
    pub(super) fn observe(&self, command: &[u8]) {
        if let Some(rest) = command.strip_prefix(b"*2\r\n$4\r\nping\r\n$") {
            let word = rest.trim_ascii_end().rsplit(|&byte| byte == b'\n').next();
            word.and_then(Mark::parse).into_iter().for_each(|mark| self.note(mark));
        }
    }

    pub(super) fn note(&self, mark: Mark) {
        match mark {
            Mark::Time(_) => {}
            Mark::BackupPoint(time) => self.point.store(time.0, Relaxed),
            Mark::BackupOff => self.point.store(OFF, Relaxed),
        }
    }
}

impl Inner {
    fn push_mark(&mut self, mark: Mark) {
        if self.feeds_stream() {
            let (word, mut bytes) = (mark.word(), Vec::with_capacity(64));
            resp::encode_command(&mut bytes, &["ping", &word]);
            self.store.push(&bytes, 0);
            self.file.note_bare(format!("#+ping {word}\r\n").as_bytes());
        }
    }
}

impl Log {
    /// The newest restorable point that a follower has reported, 0 for none yet. `None` without a continuous backup.
    #[inline]
    pub fn backup_point(&self) -> Option<UnixMs> {
        Some(self.marks.point.load(Relaxed)).filter(|point| *point != OFF).map(UnixMs)
    }

    /// A backup is configured: until a follower reports, it counts as one without a restorable point.
    pub fn expect_backup(&self) {
        _ = self.marks.point.compare_exchange(OFF, 0, Relaxed, Relaxed);
    }

    /// Whether a write at `now` needs [`Log::mark_time`] first.
    #[inline]
    pub fn wants_time_mark(&self, now: UnixMs) -> bool {
        self.backup_point().is_some()
            && !(0..=SET_BACK_MS).contains(&(self.marks.last.load(Acquire) - now.0))
    }

    /// Says that the next write is made at `now`.
    #[cold]
    pub fn mark_time(&self, now: UnixMs) {
        let mut inner = self.lock();
        if self.wants_time_mark(now) {
            inner.push_mark(Mark::Time(now));
            self.ends.stream.store(inner.store.end(), Release);
            self.marks.last.store(now.0, Release);
        }
        self.finish_append(inner);
    }

    /// Takes a follower's report, and puts it on the stream if `is_passed_on`.
    pub(crate) fn report_backup(&self, report: Mark, is_passed_on: bool) {
        let mut inner = self.lock();
        self.marks.note(report);
        if is_passed_on {
            inner.push_mark(report);
        }
        self.finish_append(inner);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ReplId;
    use stdx::Prng;

    fn log() -> Log {
        let mut prng = Prng::new(1);
        let log = Log::new(ReplId::generate(&mut prng), 1 << 20);
        log.create_backlog(ReplId::generate(&mut prng));
        log
    }

    fn ping(mark: Mark) -> Vec<u8> {
        let mut bytes = Vec::new();
        resp::encode_command(&mut bytes, &["ping", &mark.word()]);
        bytes
    }

    #[test]
    fn one_mark_for_each_millisecond_once_a_follower_has_reported() {
        let log = log();
        assert!(!log.wants_time_mark(UnixMs(5000)));
        log.report_backup(Mark::BackupPoint(UnixMs(0)), false);
        assert_eq!(log.offset(), 0);
        let marked = [5000, 5000, 4999, 5001, 3000, 3000].map(|now| {
            let before = log.offset();
            log.mark_time(UnixMs(now));
            log.offset() > before
        });
        assert_eq!(marked, [true, false, false, true, true, false]);
        log.report_backup(Mark::BackupOff, true);
        assert!(!log.wants_time_mark(UnixMs(9000)));
    }

    #[test]
    fn a_replica_learns_the_report_from_the_stream() {
        let log = log();
        log.follow();
        log.append_applied(&mut ping(Mark::Time(UnixMs(7))), 0, 0, &[]);
        assert_eq!(log.backup_point(), None);
        log.append_applied(&mut ping(Mark::BackupPoint(UnixMs(7))), 0, 0, &[]);
        assert_eq!(log.backup_point(), Some(UnixMs(7)));
        let offset = log.offset();
        log.mark_time(UnixMs(5000));
        assert_eq!(log.offset(), offset, "a replica adds nothing to its master's stream");
        log.append_applied(&mut ping(Mark::BackupOff), 0, 0, &[]);
        assert_eq!(log.backup_point(), None);
    }
}
