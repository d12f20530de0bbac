//! How many of a role's event loops serve connections. This module measures them, and `rule` decides.

mod rule;

pub use rule::{Policy, WINDOW_MS};

use os::sys;
use rule::{Balancer, Window};
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Mutex, PoisonError};

/// How often the number changes under test.
const SHUFFLE_MS: u64 = 700;
/// A thread reads its times at most this often, us.
const READ_EVERY_US: u64 = 5000;

/// What one worker says of itself: nanoseconds since its start.
#[derive(Default)]
struct Pulse {
    ran: AtomicU64,
    waited: AtomicU64,
}

/// How much of one thread's time is in its worker's [`Pulse`].
///
/// Contention for a stripe moves the loop from thread to thread many times in a window. Each of them has to add its time, or the
/// worker looks idle just when merging would help most.
#[derive(Clone, Copy, Default)]
pub struct Counted {
    at_us: u64,
    ran: u64,
    waited: u64,
}

impl Counted {
    /// Adds what the thread has used since its last call. `read` returns its totals.
    fn add_to(&mut self, pulse: &Pulse, now_us: u64, read: impl FnOnce() -> (u64, u64)) {
        if now_us < self.at_us + READ_EVERY_US {
            return;
        }
        let (ran, waited) = read();
        pulse.ran.fetch_add(ran.saturating_sub(self.ran), Ordering::Relaxed);
        pulse.waited.fetch_add(waited.saturating_sub(self.waited), Ordering::Relaxed);
        *self = Counted { at_us: now_us, ran, waited };
    }
}

#[derive(Clone, Copy, Default)]
struct Seen {
    at_us: u64,
    requests: u64,
    ran: u64,
    waited: u64,
    idle_ms: u64,
}

/// The load of all loops, and how many of them serve.
pub struct Load {
    active: AtomicUsize,
    pulses: Vec<Pulse>,
    judge: Mutex<(Balancer, Seen)>,
    /// The number keeps changing, so that the simulator and tests move connections without a heavy load.
    is_shuffled: bool,
}

impl Load {
    /// For so many loops. All serve if the kernel does not tell how busy they are.
    pub fn new(loops: usize, policy: Policy) -> Load {
        let is_test = os::process::is_simulated()
            || (cfg!(debug_assertions) && std::env::var_os("E2E_SHUFFLE_THREADS").is_some());
        let balancer =
            Balancer::new(loops, if sys::tells_time_on_cores() { policy } else { Policy::All });
        Load {
            active: AtomicUsize::new(balancer.active()),
            pulses: (0..loops).map(|_| Pulse::default()).collect(),
            judge: Mutex::new((balancer, Seen::default())),
            is_shuffled: is_test && policy == Policy::Fewest,
        }
    }

    /// From now on, as few loops serve as can do the work.
    pub fn prefer_fewest(&self) {
        if sys::tells_time_on_cores() {
            self.judge.lock().unwrap_or_else(PoisonError::into_inner).0.prefer_fewest();
        }
    }

    /// The first so many loops serve.
    #[inline]
    pub fn active(&self) -> usize {
        self.active.load(Ordering::Relaxed)
    }

    /// Adds the calling thread's time to that of its loop.
    pub fn count_thread(&self, index: usize, counted: &mut Counted, now_us: u64) {
        if self.pulses.len() > 1 {
            counted.add_to(&self.pulses[index], now_us, sys::time_on_and_off_cores);
        }
    }

    /// Ends a window that was not worth measuring.
    pub fn skip_window(&self, now_us: u64) {
        self.judge(now_us, |last| {
            (last.at_us, last.idle_ms) = (now_us, u64::MAX);
            Window::default()
        });
    }

    /// Ends a window of about [`WINDOW_MS`]. `requests` is the total so far, and `has_syncs` says that replies wait for the disk.
    pub fn end_window(&self, now_us: u64, requests: u64, has_syncs: bool) {
        let sum = |of: fn(&Pulse) -> &AtomicU64| {
            self.pulses.iter().map(|pulse| of(pulse).load(Ordering::Relaxed)).sum::<u64>()
        };
        let seen = Seen {
            at_us: now_us,
            requests,
            ran: sum(|pulse| &pulse.ran),
            waited: sum(|pulse| &pulse.waited),
            idle_ms: sys::idle_time_of_all_cores(),
        };
        self.judge(now_us, |last| seen.since(std::mem::replace(last, seen), has_syncs));
    }

    fn judge(&self, now_us: u64, measure: impl FnOnce(&mut Seen) -> Window) {
        let (balancer, last) = &mut *self.judge.lock().unwrap_or_else(PoisonError::into_inner);
        let active = match self.is_shuffled {
            true => 1 + (now_us / 1000 / SHUFFLE_MS) as usize % self.pulses.len(),
            false => balancer.step(now_us / 1000, measure(last)),
        };
        self.active.store(active, Ordering::Relaxed);
    }
}

impl Seen {
    fn since(self, last: Seen, has_syncs: bool) -> Window {
        let seconds = self.at_us.saturating_sub(last.at_us) as f64 / 1e6;
        let ran = self.ran.saturating_sub(last.ran) as f64 / 1e9;
        let waited = self.waited.saturating_sub(last.waited) as f64 / 1e9;
        // After a skipped window, the threads' times reach back to an unknown moment.
        if last.at_us == 0 || last.idle_ms == u64::MAX || seconds <= 0.0 {
            return Window::default();
        }
        Window {
            // CONFIG RESETSTAT makes one window a quiet one.
            rate: self.requests.saturating_sub(last.requests) as f64 / seconds,
            busy: ran / seconds,
            waited: if waited > 0.0 { waited / (ran + waited) } else { 0.0 },
            idle: self.idle_ms.saturating_sub(last.idle_ms) as f64 / 1e3 / seconds,
            has_syncs,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_worker_has_the_time_of_all_threads_that_had_its_loop() {
        let (pulse, mut threads) = (Pulse::default(), [Counted::default(); 3]);
        for turn in 1..=30 {
            // Each thread runs for 7 ns and waits for 2 in each of its turns.
            let own_turns = u64::div_ceil(turn, 3);
            let totals = || (7 * own_turns, 2 * own_turns);
            threads[turn as usize % 3].add_to(&pulse, turn * READ_EVERY_US, totals);
        }
        assert_eq!((pulse.ran.into_inner(), pulse.waited.into_inner()), (210, 60));
    }
}
