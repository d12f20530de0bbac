//! Measures how long a replica is behind the fastest one.
//!
//! A replica has at most one *debt*: the first offset that another replica has acknowledged and it has not.

use stdx::MonoMs;

/// A replica's unpaid debt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Behind {
    /// The offset that it owes.
    pub offset: u64,
    /// By how much it has exceeded its usual delay.
    pub excess_ms: u64,
}

/// One replica's state.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Lag {
    pub acked: u64,
    /// Each is an offset and when the fastest replica acknowledged it: the debt, and the newest, which becomes the next debt.
    debt: Option<(u64, MonoMs)>,
    newest: (u64, MonoMs),
    /// The delays of its last two acknowledgements. The shorter one is its usual delay.
    delays: [u64; 2],
}

impl Lag {
    /// Some replica has acknowledged `fastest`.
    pub fn note_fastest(&mut self, now: MonoMs, fastest: u64) {
        if fastest > self.newest.0 {
            self.newest = (fastest, now);
        }
        if fastest > self.acked {
            self.debt.get_or_insert(self.newest);
        }
    }

    /// This replica has acknowledged `offset`.
    pub fn note_ack(&mut self, now: MonoMs, offset: u64) {
        if offset > self.acked && self.debt.is_none_or(|(owed, _)| owed <= offset) {
            let delay = self.debt.take().map_or(0, |(_, since)| now.since(since));
            self.delays = [self.delays[1], delay];
        }
        self.acked = self.acked.max(offset);
    }

    /// The master has not read its connection between these times, which therefore do not count.
    pub fn excuse(&mut self, from: MonoMs, to: MonoMs) {
        for (_, since) in self.debt.iter_mut().chain([&mut self.newest]) {
            *since = *since + to.since(from.max(*since));
        }
    }

    pub fn behind(&self, now: MonoMs) -> Option<Behind> {
        let usual = self.delays[0].min(self.delays[1]);
        self.debt.map(|(offset, since)| Behind {
            offset,
            excess_ms: now.since(since).saturating_sub(usual),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The excess just before each acknowledgement, with a write every second.
    fn excesses<const N: usize>(delays: [u64; N]) -> [u64; N] {
        let (mut lag, mut offset) = (Lag::default(), 0);
        delays.map(|delay| {
            offset += 1;
            let paid_at = MonoMs(1000 * offset + delay);
            lag.note_fastest(MonoMs(1000 * offset), offset);
            let excess_ms = lag.behind(paid_at).unwrap().excess_ms;
            lag.note_ack(paid_at, offset);
            assert_eq!(lag.behind(paid_at), None);
            excess_ms
        })
    }

    #[test]
    fn a_distance_is_learned_but_one_stall_is_not() {
        assert_eq!(excesses([200, 200, 200, 210, 500]), [200, 200, 0, 10, 300]);
        assert_eq!(excesses([0, 900, 300, 0, 300]), [0, 900, 300, 0, 300]);
    }

    #[test]
    fn the_oldest_debt_counts_until_it_is_paid_in_full() {
        let mut lag = Lag::default();
        lag.note_fastest(MonoMs(100), 10);
        lag.note_fastest(MonoMs(150), 20);
        lag.note_ack(MonoMs(160), 9);
        assert_eq!(lag.behind(MonoMs(300)), Some(Behind { offset: 10, excess_ms: 200 }));
        lag.note_ack(MonoMs(300), 10);
        lag.note_fastest(MonoMs(300), 20);
        assert_eq!(lag.behind(MonoMs(310)), Some(Behind { offset: 20, excess_ms: 160 }));
    }
}
