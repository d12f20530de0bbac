//! Judges a replica against the fastest one.
//!
//! A replica has *lapsed* while it is [`LAPSE_MS`] further behind than usual. A delay that all replicas share is no lapse. Neither is
//! one that large values or the replica's own work explain; `sync-ack-timeout` still limits those.

/// Less than TCP's shortest retransmission timeout, so that a lossy link shows.
const LAPSE_MS: u64 = 150;
/// The pause between an idle master's steps, and between a busy replica's reports of its work.
const STEP_MS: u64 = 100;
/// With this many recent lapses a replica limps.
const REPEATED: u32 = 4;
/// One lapse is forgotten after writes have waited for the replica this long.
const FORGET_MS: u64 = 10_000;
/// Replicas are given a millisecond for this many bytes of the log, up to [`LOAD_MAX_MS`].
const BYTES_PER_MS: u64 = 50_000;
const LOAD_MAX_MS: u64 = 4000;

/// The time that replicas may need for the log's recent growth.
#[derive(Debug, Default)]
pub(super) struct Load {
    end: Option<u64>,
    ms: u64,
}

impl Load {
    /// Takes the end of the log at each step.
    pub fn observe(&mut self, end: u64, pause_ms: u64) -> u64 {
        let grown = end.saturating_sub(self.end.replace(end).unwrap_or(end));
        self.ms = (self.ms + grown / BYTES_PER_MS).saturating_sub(pause_ms).min(LOAD_MAX_MS);
        self.ms
    }
}

/// One replica's lapses.
#[derive(Debug, Default)]
pub(super) struct Lapses {
    /// The offset that it is late for.
    current: Option<u64>,
    /// Recent lapses that have delayed writes.
    count: u32,
    awaited_ms: u64,
    busy_ms: u64,
    /// The time since `busy_ms` grew.
    idle_ms: Option<u64>,
}

impl Lapses {
    /// `behind` is the replica's entry in [`Facts::behind`](super::Facts::behind), and `busy_ms` its
    /// [`Summary::busy_ms`](crate::Summary::busy_ms). True if it may lapse before an idle master's next step.
    pub fn observe(
        &mut self,
        step_ms: u64,
        behind: Option<(u64, u64)>,
        busy_ms: u64,
        is_awaited: bool,
    ) -> bool {
        let has_worked = std::mem::replace(&mut self.busy_ms, busy_ms) < busy_ms;
        self.idle_ms = if has_worked { Some(0) } else { self.idle_ms.map(|ms| ms + step_ms) };
        self.awaited_ms += if is_awaited { step_ms } else { 0 };
        if self.awaited_ms >= FORGET_MS {
            (self.count, self.awaited_ms) = (self.count.saturating_sub(1), 0);
        }
        self.current.take_if(|offset| behind.is_none_or(|(owed, _)| owed != *offset));
        let Some((offset, excess_ms)) = behind.filter(|_| self.current.is_none()) else {
            return false;
        };
        let ms = self.idle_ms.map_or(excess_ms, |ms| excess_ms.min(ms.saturating_sub(STEP_MS)));
        if ms >= LAPSE_MS {
            self.current = Some(offset);
            self.count = (self.count + u32::from(is_awaited)).min(REPEATED);
        }
        is_awaited && (LAPSE_MS - STEP_MS..LAPSE_MS).contains(&ms)
    }

    pub fn has_lapsed(&self) -> bool {
        self.current.is_some()
    }

    /// It has lapsed, and has done so repeatedly.
    pub fn is_repeating(&self) -> bool {
        self.has_lapsed() && self.count == REPEATED
    }

    /// It keeps up, and is far from limping.
    pub fn is_steady(&self) -> bool {
        !self.has_lapsed() && self.count <= REPEATED / 2
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The times at which a lapse begins, and whether each is a repeated one. The replica stalls at the start of each period.
    fn lapses(period_ms: u64, stall_ms: u64, busy: impl Fn(u64) -> u64) -> Vec<(u64, bool)> {
        let (mut lapses, mut found) = (Lapses::default(), Vec::new());
        for now in (0..6 * period_ms).step_by(10) {
            let behind = Some((now / period_ms, now % period_ms)).filter(|it| it.1 < stall_ms);
            let had_lapsed = lapses.has_lapsed();
            lapses.observe(10, behind, busy(now), true);
            if lapses.has_lapsed() && !had_lapsed {
                found.push((now % period_ms, lapses.is_repeating()));
            }
        }
        found
    }

    #[test]
    fn only_frequent_lapses_are_a_limp() {
        let repeats = [false, false, false, true, true, true];
        assert_eq!(lapses(1000, 200, |_| 0), repeats.map(|it| (150, it)));
        assert_eq!(lapses(12_000, 5000, |_| 0), [(150, false); 6]);
        assert_eq!(lapses(200, 140, |_| 0), []);
    }

    #[test]
    fn work_excuses_a_delay_until_its_reports_end() {
        assert_eq!(lapses(5000, 3000, |now| now / 100), []);
        assert_eq!(lapses(5000, 3000, |now| now.min(1000) / 100)[0], (1250, false));
    }

    #[test]
    fn only_a_fast_growing_log_gives_replicas_more_time() {
        let mut load = Load::default();
        let ms = [7_000_000_000, 7_004_000_000, 7_104_000_000, 7_104_000_000];
        assert_eq!(ms.map(|end| load.observe(end, 100)), [0, 0, 1900, 1800]);
    }
}
