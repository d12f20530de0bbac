//! How long the fsyncs for which replies wait have lately taken.

/// So many seconds are remembered.
const SECONDS: usize = 20;
/// A time is frequent if so many of them had it, and rare with half as many.
const FREQUENT: usize = 4;

#[derive(Clone, Copy, Debug, Default)]
struct Second {
    number: u64,
    count: u64,
    sum_us: u64,
    longest_us: u64,
}

/// See the module's documentation.
#[derive(Debug, Default)]
pub struct FsyncHistory([Second; SECONDS]);

impl FsyncHistory {
    /// Counts an fsync that has ended at this monotonic time.
    pub fn note(&mut self, now_us: u64, took_us: u64) {
        let number = now_us / 1_000_000;
        let second = &mut self.0[number as usize % SECONDS];
        if second.number != number {
            *second = Second { number, ..Second::default() };
        }
        second.count += 1;
        second.sum_us += took_us;
        second.longest_us = second.longest_us.max(took_us);
    }

    /// The usual, the frequent and the rare time, in microseconds. `None` if there were too few writes to tell.
    pub fn times(&self, now_us: u64) -> Option<[u64; 3]> {
        let is_recent =
            |it: &&Second| it.count > 0 && it.number + SECONDS as u64 > now_us / 1_000_000;
        let sorted = |time: fn(&Second) -> u64| {
            let mut all = Vec::from_iter(self.0.iter().filter(is_recent).map(time));
            all.sort_unstable_by(|a, b| b.cmp(a));
            all
        };
        let (means, longest) = (sorted(|it| it.sum_us / it.count), sorted(|it| it.longest_us));
        let frequent = *longest.get(FREQUENT - 1)?;
        Some([means[means.len() / 2], frequent, longest[FREQUENT / 2 - 1]])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Fsyncs of 1 ms for half a minute, and one of 200 ms in each period.
    fn times(period_secs: u64, asked_secs: u64) -> Option<[u64; 3]> {
        let mut history = FsyncHistory::default();
        for step in 100..3100 {
            let took_us = if step % (100 * period_secs) == 0 { 200_000 } else { 1000 };
            history.note(step * 10_000, took_us);
        }
        history.times(asked_secs * 1_000_000).map(|all| all.map(|us| us / 1000))
    }

    #[test]
    fn stalls_count_by_how_often_they_come_and_are_forgotten() {
        assert_eq!(times(4, 30), Some([1, 200, 200]));
        assert_eq!(times(9, 30), Some([1, 1, 200]));
        assert_eq!(times(25, 30), Some([1, 1, 1]));
        assert_eq!(times(4, 48), None);
    }
}
