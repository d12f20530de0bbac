//! What the stream carries for continuous backup: the time of each write, the slots that the master gains, and the
//! follower's reports on the archive.
//!
//! All travel as the argument of a PING, which every replica accepts and ignores. The times begin with a follower's first
//! report. Replicas learn that report from the stream, so a successor goes on marking before the follower has found it.
//!
//! Invariant: while marks are on, a mark precedes the first write of each millisecond. An idle log gets none.

use std::sync::atomic::AtomicI64;
use std::sync::atomic::Ordering::{Acquire, Relaxed, Release};

use stdx::{MonoMs, UnixMs};

use super::{Inner, Log};

/// A clock that is further behind the last mark was set back. Less is the difference between two threads' readings.
const SET_BACK_MS: i64 = 1000;
const OFF: i64 = -1;

/// The gaps in an archive.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct BackupGaps {
    /// Tells the archives of one group apart.
    pub archive: u64,
    /// How many it has.
    pub count: u64,
    /// When the last one ended.
    pub last_end: UnixMs,
}

impl BackupGaps {
    /// Reads what `to_string` writes.
    pub fn parse(text: &[u8]) -> Option<BackupGaps> {
        let mut numbers = text.splitn(3, |byte| *byte == b',').map(stdx::parse_u64);
        let (archive, count) = (numbers.next()??, numbers.next()??);
        Some(BackupGaps { archive, count, last_end: UnixMs(numbers.next()??.try_into().ok()?) })
    }
}

impl std::fmt::Display for BackupGaps {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{},{},{}", self.archive, self.count, self.last_end.0.max(0))
    }
}

/// What a node knows of its continuous backup.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BackupStatus {
    /// The newest restorable point; 0 while there is none.
    pub point: UnixMs,
    /// The age of that point, if there is one.
    pub age_secs: Option<u64>,
    /// The number of gaps.
    pub gaps: u64,
    /// The time since the last gap ended, if there is one.
    pub gap_age_secs: Option<u64>,
}

/// The age of a reported time. A clock that is set back does not make it younger.
#[derive(Debug, Default)]
struct Age(Option<(UnixMs, MonoMs)>);

impl Age {
    fn secs(&mut self, time: UnixMs, (unix, mono): (UnixMs, MonoMs)) -> u64 {
        self.0.take_if(|seen| seen.0 != time);
        let unchanged_ms = mono.since(self.0.get_or_insert((time, mono)).1);
        u64::try_from(unix.0 - time.0).unwrap_or(0).max(unchanged_ms) / 1000
    }
}

/// The offset from which a machine keeps the log for the archive. The greater of two values is the better one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Archived {
    /// The last report, or the start of this node's copy of the stream if that is later. A report trails its commit, so an
    /// earlier one does not prove that the copy is of no use to the archive.
    pub offset: u64,
    /// A follower has reported the offset. Otherwise the archive may lack earlier bytes too.
    pub is_reported: bool,
}

impl Archived {
    /// A follower has said that the archive has the stream up to this offset.
    pub fn reported(offset: u64) -> Archived {
        Archived { offset, is_reported: true }
    }

    /// The node's copy of the stream begins at this offset.
    pub fn unknown_before(offset: u64) -> Archived {
        Archived { offset, is_reported: false }
    }
}

/// The reports that no write has to read.
#[derive(Debug, Default)]
pub(super) struct Reports {
    /// See [`Log::expect_backup`].
    pub is_expected: bool,
    /// The log is kept from here on.
    pub archived: Option<Archived>,
    /// That report is not in the stream, and so not in the AOF. It precedes the next write.
    is_untold: bool,
    gaps: BackupGaps,
    point_age: Age,
    gap_age: Age,
}

/// The argument of a PING in the stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mark {
    /// The writes that follow were made at this time.
    Time(UnixMs),
    /// The backup's newest restorable point; 0 while it has none.
    BackupPoint(UnixMs),
    /// The gaps in its archive.
    Gaps(BackupGaps),
    /// The archive has the stream up to this offset.
    Archived(u64),
    /// The master has taken this inclusive range of slots from another shard.
    Gained(u16, u16),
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
        if let Some(text) = word.strip_prefix(b"redoubt-gaps:") {
            return BackupGaps::parse(text).map(Mark::Gaps);
        }
        if let Some(text) = word.strip_prefix(b"redoubt-archived:") {
            return stdx::parse_u64(text).map(Mark::Archived);
        }
        if let Some(text) = word.strip_prefix(b"redoubt-gained:") {
            let slot = |text| u16::try_from(stdx::parse_u64(text)?).ok();
            let mut ends = text.splitn(2, |byte| *byte == b'-').map(slot);
            return Some(Mark::Gained(ends.next()??, ends.next()??));
        }
        match word.strip_prefix(b"redoubt-backup:")? {
            b"off" => Some(Mark::BackupOff),
            text => time(text).map(Mark::BackupPoint),
        }
    }

    /// The mark in the bytes of one command from the master.
    #[inline]
    pub fn of_command(command: &[u8]) -> Option<Mark> {
        let rest = command.strip_prefix(b"*2\r\n$4\r\nping\r\n$")?;
        Mark::parse(rest.trim_ascii_end().splitn(2, |&byte| byte == b'\n').nth(1)?)
    }

    pub(super) fn word(self) -> String {
        match self {
            Mark::Time(time) => format!("redoubt-time:{}", time.0),
            Mark::BackupPoint(time) => format!("redoubt-backup:{}", time.0),
            Mark::Gaps(gaps) => format!("redoubt-gaps:{gaps}"),
            Mark::Archived(offset) => format!("redoubt-archived:{offset}"),
            Mark::Gained(first, last) => format!("redoubt-gained:{first}-{last}"),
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
    /// False if the replicas need not hear of it.
    pub(super) fn note(&self, inner: &mut Inner, mark: Mark) -> bool {
        match mark {
            Mark::Time(_) | Mark::Gained(..) => {}
            Mark::BackupPoint(time) => self.point.store(time.0, Relaxed),
            Mark::Gaps(gaps) => {
                // A second archive must not hide the gaps of the first.
                let known = &mut inner.backup.gaps;
                let is_news = match gaps.archive == known.archive {
                    true => gaps.count.max(known.count) > 0,
                    false => gaps.last_end > known.last_end,
                };
                *known = if is_news { gaps } else { *known };
                return is_news;
            }
            Mark::Archived(offset) => inner.keep_from(Archived::reported(offset)),
            Mark::BackupOff => {
                self.point.store(if inner.backup.is_expected { 0 } else { OFF }, Relaxed);
                inner.backup.archived = None;
                inner.backup.gaps = BackupGaps::default();
            }
        }
        true
    }
}

impl Inner {
    pub(super) fn keep_from(&mut self, from: Archived) {
        let Reports { archived, is_expected, .. } = &mut self.backup;
        *archived = (*archived).max(Some(from)).filter(|_| *is_expected);
    }

    /// From where the log is kept for the archive, if all of that is here. Less would not prevent a gap.
    pub(super) fn kept_from(&self) -> Option<Archived> {
        let held = self.store.start()..=self.store.end();
        self.backup.archived.filter(|it| held.contains(&it.offset))
    }

    fn push_mark(&mut self, mark: Mark) {
        if self.feeds_stream() {
            let (word, mut bytes) = (mark.word(), Vec::with_capacity(64));
            resp::encode_command(&mut bytes, &["ping", &word]);
            self.store.push(&bytes, 0);
            self.file.note_mark(mark);
        }
    }
}

impl Log {
    /// The newest restorable point that a follower has reported, 0 for none yet. `None` without a continuous backup.
    #[inline]
    pub fn backup_point(&self) -> Option<UnixMs> {
        Some(self.marks.point.load(Relaxed)).filter(|point| *point != OFF).map(UnixMs)
    }

    /// `None` without a continuous backup. Call it every second or so, because an age also counts from its first reading.
    pub fn backup_status(&self, unix: UnixMs, mono: MonoMs) -> Option<BackupStatus> {
        let (point, mut inner) = (self.backup_point()?, self.lock_to_read());
        let Reports { gaps, point_age, gap_age, .. } = &mut inner.backup;
        let status = BackupStatus {
            point,
            age_secs: (point.0 > 0).then(|| point_age.secs(point, (unix, mono))),
            gaps: gaps.count,
            gap_age_secs: (gaps.count > 0).then(|| gap_age.secs(gaps.last_end, (unix, mono))),
        };
        super::let_go(inner);
        Some(status)
    }

    /// A backup is configured: until a follower reports, it counts as one without a restorable point. The backlog's
    /// extension then keeps what the archive lacks.
    pub fn expect_backup(&self) {
        self.change(|inner| inner.backup.is_expected = true);
        _ = self.marks.point.compare_exchange(OFF, 0, Relaxed, Relaxed);
    }

    /// Whether [`Log::expect_backup`] was called.
    pub fn expects_backup(&self) -> bool {
        self.lock().backup.is_expected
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
            if std::mem::take(&mut inner.backup.is_untold)
                && let Some(Archived { offset, is_reported: true }) = inner.backup.archived
            {
                inner.push_mark(Mark::Archived(offset));
            }
            inner.push_mark(Mark::Time(now));
            self.ends.stream.store(inner.store.end(), Release);
            self.marks.last.store(now.0, Release);
        }
        self.finish_append(inner);
    }

    /// Says that the master has taken these ranges of slots from other shards. A follower that reads the log late cannot
    /// otherwise tell that a slot has been away. These marks are always on, because a restarted master may not know of its follower.
    pub fn mark_gained(&self, ranges: &[(u16, u16)]) {
        let mut inner = self.lock();
        ranges.iter().for_each(|&(first, last)| inner.push_mark(Mark::Gained(first, last)));
        self.finish_append(inner);
    }

    /// Takes a follower's report, and puts it on the stream if `is_passed_on`.
    pub(crate) fn report_backup(&self, report: Mark, is_passed_on: bool) {
        let mut inner = self.lock();
        inner.backup.is_untold |= !is_passed_on;
        if self.marks.note(&mut inner, report) && is_passed_on {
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
    fn gained_slots_are_marked_before_any_report() {
        let (log, mark) = (log(), Mark::Gained(7, 16383));
        log.mark_gained(&[(7, 16383)]);
        assert_eq!(log.offset(), ping(mark).len() as u64);
        assert_eq!(Mark::of_command(&ping(mark)), Some(mark));
    }

    #[test]
    fn a_point_from_a_clock_that_was_ahead_ages_too() {
        let log = log();
        log.report_backup(Mark::BackupPoint(UnixMs(900_000)), false);
        let age = |(unix, mono)| log.backup_status(UnixMs(unix), MonoMs(mono))?.age_secs;
        assert_eq!([(902_000, 0), (5000, 70_000)].map(age), [Some(2), Some(70)]);
    }

    #[test]
    fn only_its_own_archive_ends_the_report_of_a_gap() {
        let log = log();
        log.follow();
        log.expect_backup();
        let counts = [(1, 2, 500), (2, 0, 0), (1, 0, 0)].map(|(archive, count, end)| {
            let gaps = BackupGaps { archive, count, last_end: UnixMs(end) };
            log.append_applied(&mut ping(Mark::Gaps(gaps)), 0, 0, &[]);
            log.backup_status(UnixMs(0), MonoMs(0)).unwrap().gaps
        });
        assert_eq!(counts, [2, 2, 0]);
    }

    #[test]
    fn the_extension_keeps_the_unarchived_log_up_to_its_bound() {
        const MIB: u64 = 1 << 20;
        let log = log();
        let write = |mib| {
            let bytes = vec![0; MIB as usize];
            let parts = [crate::Part::new(0, &bytes, 1)];
            (0..mib).for_each(|_| _ = log.append(&crate::AppendRecord::new(&parts)));
            log.trim();
            (log.stats().histlen / MIB, log.stats().unarchived().map(|bytes| bytes / MIB))
        };
        let archive = || log.report_backup(Mark::Archived(log.offset()), false);
        log.set_backlog_extension(8 * MIB, false);
        archive();
        assert_eq!(write(5), (1, None), "only a configured backup costs memory");
        log.expect_backup();
        archive();
        assert_eq!(write(5), (5, Some(5)));
        archive();
        assert_eq!([0, 8, 3].map(write), [(1, Some(0)), (8, Some(8)), (1, None)]);
    }

    #[test]
    fn a_new_replica_keeps_its_log_but_claims_nothing_while_the_last_report_precedes_its_sync() {
        const MIB: u64 = 1 << 20;
        for report in [None, Some(100)] {
            let log = log();
            log.follow();
            log.expect_backup();
            log.adopt(ReplId::generate(&mut Prng::new(2)), 5000, 0);
            log.set_backlog_extension(8 * MIB, false);
            if let Some(offset) = report {
                log.append_applied(&mut ping(Mark::Archived(offset)), 0, 0, &[]);
            }
            for _ in 0..5 {
                log.append_applied(&mut vec![b'\n'; MIB as usize], 0, 0, &[]);
            }
            log.trim();
            let stats = log.stats();
            assert_eq!((stats.first_byte_offset, stats.unarchived()), (5001, None), "{report:?}");
            log.append_applied(&mut ping(Mark::Archived(5000)), 0, 0, &[]);
            assert_eq!(log.stats().unarchived(), Some(log.offset() - 5000));
        }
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
