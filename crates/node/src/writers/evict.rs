//! Evicts keys while more memory is in use than `maxmemory` allows. [`crate::memory::eviction`] chooses them.
//!
//! A worker does that before its next command, while it holds no stripe, and the cron does the rest. A worker looks at the memory in use
//! only every millisecond or every 64 KiB of requests, because that reads the counters of all threads.

use crate::memory::eviction::Outcome;
use crate::{Node, Settings, Worker};
use config::{Config, MaxmemoryPolicy};
use keyspace::{Candidate, EventClass, StripeMask};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use stdx::UnixMs;

/// Longest time between two looks at the memory in use while commands run, microseconds.
const LOOK_US: u64 = 1000;
/// Bytes of requests of one worker after which it looks again.
const LOOK_BYTES: u64 = 64 << 10;

/// When a worker looks at the memory in use again.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct NextLook {
    at_us: u64,
    at_input: u64,
}

impl Node {
    /// Before a command, without stripes: makes room if that is due, and notes whether more memory
    /// is in use than allowed although all was evicted that may be.
    #[inline]
    pub(crate) fn look_for_room(&self, worker: &mut Worker) {
        worker.has_room = !worker.settings.memory.is_limited() || self.has_room(worker);
    }

    /// The same before a command of the master's stream, which runs whether there is room or not.
    #[inline]
    pub(crate) fn make_room_for_stream(&self, worker: &mut Worker) {
        if worker.settings.memory.data != 0 {
            self.has_room(worker);
        }
    }

    fn has_room(&self, worker: &mut Worker) -> bool {
        if self.ha.is_replica() && worker.settings.config.replica_ignore_maxmemory {
            return true;
        }
        let (now, input) =
            (worker.now.mono_us, self.base.stats.workers[worker.index].net_input.load(Relaxed));
        if now < worker.next_look.at_us && input < worker.next_look.at_input {
            // The last look may have counted what another thread held for a moment, such as the text of INFO.
            let fits = !self.memory.eviction.is_over() || self.memory.excess(&worker.settings) == 0;
            return fits && self.memory.last_free() >= 0;
        }
        let settings = Arc::clone(&worker.settings);
        let (fits, more) = self.make_room(&settings, worker.now.unix());
        worker.next_look = match more {
            true => NextLook::default(),
            false => NextLook { at_us: now + LOOK_US, at_input: input + LOOK_BYTES },
        };
        // After eviction, which may have freed some.
        let free = self.memory.recent_free_memory(&settings.memory);
        fits && free >= 0
    }

    /// Compares the memory in use with `maxmemory` and evicts what is too much, in bounded time.
    /// Called from time to time, without stripes, and when `maxmemory` has changed.
    pub fn check_memory(&self) {
        let settings = self.base.settings.load_full();
        let config = &settings.config;
        if settings.memory.data == 0 || (self.ha.is_replica() && config.replica_ignore_maxmemory) {
            self.memory.eviction.conclude(&Outcome::Enough, self.base.host.mono_us());
            return;
        }
        self.make_room(&settings, self.base.host.now().unix());
    }

    /// (True if a command that needs memory may run; true if there is more to be evicted.)
    fn make_room(&self, settings: &Settings, now: UnixMs) -> (bool, bool) {
        let config = &settings.config;
        // No key goes for a client that is about to be evicted, even if this thread sees the new limits first.
        if (1..self.memory.client_memory_total()).contains(&settings.client_memory_max) {
            self.memory.evict_clients(None);
        }
        let mut excess = self.memory.excess(settings);
        if excess > 0 && self.memory.fit_backlog(settings) {
            excess = self.memory.excess(settings);
        }
        let begun = self.base.host.mono_us();
        let outcome = if excess == 0 {
            Outcome::Enough
        } else if config.maxmemory_policy == MaxmemoryPolicy::Noeviction
            || self.storage.persistence.is_loading()
        {
            Outcome::Nothing
        } else if self.ha.paused(now, true) {
            // Nobody may change data now; what is too much goes later.
            Outcome::Enough
        } else if self.scripts.is_busy() {
            Outcome::Running
        } else {
            self.evict(settings, now, excess)
        };
        self.memory.eviction.conclude(&outcome, self.base.host.mono_us());
        if excess > 0 && config.latency_monitor_threshold > 0 {
            let took = self.base.host.mono_us().saturating_sub(begun);
            self.base.note_latency(config.latency_monitor_threshold, "eviction-cycle", took, now);
        }
        (outcome != Outcome::Nothing, outcome == Outcome::Running)
    }

    fn evict(&self, settings: &Settings, now: UnixMs, mut excess: u64) -> Outcome {
        let (config, mut pool) = (&settings.config, self.memory.eviction.pool());
        let until = tenacity_us(config.maxmemory_eviction_tenacity)
            .map(|budget| self.base.host.mono_us() + budget);
        let (mut freed, mut count) = (0, 0u32);
        let outcome = loop {
            if self.must_not_evict(config, now) {
                break Outcome::Enough;
            }
            let victim = match pool
                .next(&self.memory, settings, now, |key| self.slots.is_in_transit(key))
            {
                Ok(victim) => victim,
                Err(_) if count > 0 && self.memory.excess(settings) == 0 => break Outcome::Enough,
                Err(outcome) => break outcome,
            };
            freed += self.base.timed(&["eviction-del"], || self.evict_one(&victim, now));
            count += 1;
            if freed >= excess {
                // With freeing elsewhere the allocator's word would come too early.
                if config.lazyfree_lazy_eviction {
                    break Outcome::Enough;
                }
                (excess, freed) = (self.memory.excess(settings), 0);
                if excess == 0 {
                    break Outcome::Enough;
                }
            }
            if count % 16 == 0 && until.is_some_and(|until| self.base.host.mono_us() >= until) {
                break Outcome::Running;
            }
        };
        drop(pool);
        if count > 0 {
            self.storage.wake_streams(usize::MAX);
        }
        outcome
    }

    /// A pause, or the role of replica, may begin while keys are evicted.
    fn must_not_evict(&self, config: &Config, now: UnixMs) -> bool {
        self.ha.paused(now, true) || (self.ha.is_replica() && config.replica_ignore_maxmemory)
    }

    /// Removes one key if it is still there; returns the bytes that this frees, about.
    fn evict_one(&self, victim: &Candidate, now: UnixMs) -> u64 {
        let stripe = self.keyspace.stripe_of(&victim.key);
        let Ok(mut held) = self.keyspace.try_hold(StripeMask::of(stripe)) else { return 0 };
        // The latest ones: a database may have become protected since the key was drawn.
        let settings = self.base.settings.load();
        let config = &settings.config;
        if self.must_not_evict(config, now) || self.slots.is_in_transit(&victim.key) {
            // Since the look before; under the lock it stays so.
            return 0;
        }
        let Some((entry, freed)) =
            held.stripe(stripe).evict(victim.db, &victim.key, settings.evictable())
        else {
            return 0;
        };
        let lazy = config.lazyfree_lazy_eviction;
        self.log_removal(victim.db, &victim.key, lazy, EventClass::EVICTED, "evicted");
        drop(held);
        if lazy && freed > 4096 {
            self.storage.free(vec![entry], Vec::new());
        }
        freed as u64
    }
}

/// How long one eviction may take, microseconds; none for as long as it needs.
/// Source: redis 7.0 `evict.c:evictionTimeLimitUs`.
fn tenacity_us(tenacity: u32) -> Option<u64> {
    match tenacity {
        0..=10 => Some(50 * u64::from(tenacity)),
        11..=99 => Some((500.0 * 1.15f64.powi(tenacity as i32 - 10)) as u64),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tenacity_grows_from_nothing_to_no_limit() {
        assert_eq!((tenacity_us(0), tenacity_us(10), tenacity_us(100)), (Some(0), Some(500), None));
        assert!(tenacity_us(99).unwrap() > 100_000_000 / 2);
    }
}
