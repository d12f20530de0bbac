//! `maxmemory`: keys go when more memory is in use than is allowed.
//!
//! As Redis: a few random keys are drawn, the best of them enter a small pool that lives on, and
//! the best of the pool goes, until enough is free. Whoever is about to run a command does the work,
//! before it holds any stripe; the cron does what is left over when no command comes. Memory in use
//! is looked at every millisecond or every 64 KiB of requests, since that reads the counters of all
//! threads. The log beyond the backlog does not count, so that slow replicas feed no eviction, and neither do
//! client buffers beyond their share. What another worker allocates counts once its request has run and the reply is booked
//! to its client, so a reply that is being built evicts nothing.
//! Source: redis 7.0 `evict.c`.

use crate::{Node, Settings, Worker, lock};
use config::{Config, MaxmemoryPolicy};
use keyspace::{Candidate, EventClass, STRIPES_MAX, StripeMask};
use std::sync::atomic::Ordering::{Acquire, Relaxed, Release};
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Arc, Mutex};
use stdx::{Prng, UnixMs};

/// Candidates that the pool keeps.
const POOL: usize = 16;
/// The samples for so many evictions are drawn in one visit to a stripe, where their cache misses overlap.
const EVICTIONS_PER_DRAW: usize = 4;
/// Longest time between two looks at the memory in use while commands run, microseconds.
const LOOK_US: u64 = 1000;
/// Bytes of requests of one worker after which it looks again.
const LOOK_BYTES: u64 = 64 << 10;

/// How long a shortage at the hard limit holds writes before they are refused.
const SHORTAGE_WAIT_MS: u64 = 10_000;

/// Eviction's state.
pub struct Eviction {
    /// More is in use than allowed, and nothing could be evicted.
    over: AtomicBool,
    /// Since when more is in use than allowed, monotonic microseconds; 0 = it is not.
    exceeded_since: AtomicU64,
    /// Microseconds for which more was in use, without the present time.
    exceeded: AtomicU64,
    pool: Mutex<Pool>,
}

/// Drawn candidates, the best at the end.
struct Pool {
    best: Vec<(u64, Candidate)>,
    drawn: Vec<Candidate>,
    /// Samples of the last draw that no eviction has used yet.
    unused: usize,
    /// Evictable keys of each stripe when it was sampled last.
    keys: [u64; STRIPES_MAX],
    rng: Prng,
}

/// When a worker looks at the memory in use again.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct NextLook {
    at_us: u64,
    at_input: u64,
}

#[derive(Debug, PartialEq, Eq)]
enum Outcome {
    /// As much is free as was asked for.
    Enough,
    /// There is more to be done than may be done at once.
    Running,
    /// No key may go.
    Nothing,
}

impl Eviction {
    pub(crate) fn new(seed: u64) -> Eviction {
        Eviction {
            over: AtomicBool::new(false),
            exceeded_since: AtomicU64::new(0),
            exceeded: AtomicU64::new(0),
            pool: Mutex::new(Pool::new(seed)),
        }
    }

    /// Milliseconds for which more was in use than allowed: in all, and of the present time alone.
    pub(crate) fn exceeded_ms(&self, now_us: u64) -> (u64, u64) {
        let since = self.exceeded_since.load(Relaxed);
        let present = if since == 0 { 0 } else { now_us.saturating_sub(since) };
        ((self.exceeded.load(Relaxed) + present) / 1000, present / 1000)
    }

    /// Both begin anew.
    pub(crate) fn reset_exceeded(&self, now_us: u64) {
        self.exceeded.store(0, Relaxed);
        // Only if there is a present time.
        let _ = self
            .exceeded_since
            .fetch_update(Relaxed, Relaxed, |since| (since != 0).then_some(now_us));
    }

    fn note(&self, over: bool, now_us: u64) {
        if over {
            let _ = self.exceeded_since.compare_exchange(0, now_us.max(1), Relaxed, Relaxed);
        } else {
            let since = self.exceeded_since.swap(0, Relaxed);
            if since != 0 {
                self.exceeded.fetch_add(now_us.saturating_sub(since), Relaxed);
            }
        }
    }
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
            let fits = !self.eviction.over.load(Acquire) || self.excess(&worker.settings) == 0;
            return fits && self.memory.last_free() >= 0;
        }
        let settings = Arc::clone(&worker.settings);
        let (fits, more) = self.make_room(&settings, worker.now.unix());
        worker.next_look = match more {
            true => NextLook::default(),
            false => NextLook { at_us: now + LOOK_US, at_input: input + LOOK_BYTES },
        };
        // After eviction, which may have freed some.
        let free = self.recent_free_memory(&settings.memory);
        fits && free >= 0
    }

    /// Compares the memory in use with `maxmemory` and evicts what is too much, in bounded time.
    /// Called from time to time, without stripes, and when `maxmemory` has changed.
    pub fn check_memory(&self) {
        let settings = self.base.settings.load_full();
        let config = &settings.config;
        if settings.memory.data == 0 || (self.ha.is_replica() && config.replica_ignore_maxmemory) {
            self.eviction.over.store(false, Release);
            self.eviction.note(false, self.base.host.mono_us());
            return;
        }
        self.make_room(&settings, self.base.host.now().unix());
    }

    /// Bytes in use for a running snapshot alone.
    pub(crate) fn snapshot_memory(&self) -> u64 {
        self.keyspace.snapshot_held() + self.storage.persistence.pass_buffered()
    }

    /// Bytes that are held for replicas beyond the backlog, for the append-only file, and for a running snapshot: evicting
    /// keys would not give them back, but make them more.
    pub(crate) fn not_counted_for_evict(&self) -> u64 {
        let stats = self.log.stats();
        let beyond_backlog = stats.memory_bytes.saturating_sub(stats.size);
        beyond_backlog
            .saturating_add(self.storage.file_buffer_bytes())
            .saturating_add(self.snapshot_memory())
    }

    /// Bytes in use that count against `maxmemory`.
    pub fn counted_memory(&self) -> u64 {
        let settings = self.base.settings.load();
        // No key goes for these. They are looked at first: one may be closed in between.
        let going: u64 = self.clients_that_go().iter().map(|(_, bytes)| bytes).sum();
        let clients = || match settings.config.maxmemory_policy {
            MaxmemoryPolicy::Noeviction => 0,
            _ => self.client_memory_total().saturating_sub(settings.memory.share()),
        };
        // A large reply may be booked or freed between the readings.
        let (clients_before, not_data) = (clients(), self.not_counted_for_evict() + going);
        let used = self.base.host.settled_memory();
        used.saturating_sub(not_data + clients_before.max(clients()))
    }

    /// Bytes in use above `maxmemory`, as far as they count.
    fn excess(&self, settings: &Settings) -> u64 {
        match settings.memory.data {
            0 => 0,
            max => self.counted_memory().saturating_sub(max - self.squeeze(settings)),
        }
    }

    /// How far below `maxmemory` keys are evicted because a shortage at the hard limit lasts: half a reserve for each
    /// second. Evicting at once would free nothing, as long as other keys keep the pages resident.
    fn squeeze(&self, settings: &Settings) -> u64 {
        if settings.config.maxmemory_policy == MaxmemoryPolicy::Noeviction {
            return 0;
        }
        let seconds = self.shortage_ms() / 1000;
        seconds.saturating_mul(settings.memory.reserve() / 2).min(settings.memory.data / 2)
    }

    /// Whether a write that lacks memory should wait: the data is within `maxmemory`, so buffers or fragmentation have
    /// caused the shortage, and it is likely to end.
    pub(crate) fn expects_memory(&self) -> bool {
        self.base.settings.load().memory.data > 0
            && !self.eviction.over.load(Acquire)
            && self.shortage_ms() < SHORTAGE_WAIT_MS
    }

    /// Whether writes are refused for lack of memory.
    pub fn is_out_of_memory(&self) -> bool {
        let settings = self.base.settings.load();
        let cannot_evict = settings.config.maxmemory_policy == MaxmemoryPolicy::Noeviction
            || self.eviction.over.load(Acquire);
        self.free_memory() < 0 || (cannot_evict && self.excess(&settings) > 0)
    }

    /// (True if a command that needs memory may run; true if there is more to be evicted.)
    fn make_room(&self, settings: &Settings, now: UnixMs) -> (bool, bool) {
        let config = &settings.config;
        // No key goes for a client that is about to be evicted, even if this thread sees the new limits first.
        if (1..self.client_memory_total()).contains(&settings.client_memory_max) {
            self.evict_clients(None);
        }
        let mut excess = self.excess(settings);
        if excess > 0 && self.fit_backlog(settings) {
            excess = self.excess(settings);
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
        self.eviction.over.store(outcome == Outcome::Nothing, Release);
        self.eviction.note(outcome != Outcome::Enough, self.base.host.mono_us());
        if excess > 0 && config.latency_monitor_threshold > 0 {
            let took = self.base.host.mono_us().saturating_sub(begun);
            self.base.note_latency(config.latency_monitor_threshold, "eviction-cycle", took, now);
        }
        (outcome != Outcome::Nothing, outcome == Outcome::Running)
    }

    fn evict(&self, settings: &Settings, now: UnixMs, mut excess: u64) -> Outcome {
        let (config, mut pool) = (&settings.config, lock(&self.eviction.pool));
        let until = tenacity_us(config.maxmemory_eviction_tenacity)
            .map(|budget| self.base.host.mono_us() + budget);
        let (mut freed, mut count) = (0, 0u32);
        let outcome = loop {
            if self.must_not_evict(config, now) {
                break Outcome::Enough;
            }
            let victim = match pool.next(self, settings, now) {
                Ok(victim) => victim,
                Err(_) if count > 0 && self.excess(settings) == 0 => break Outcome::Enough,
                Err(outcome) => break outcome,
            };
            freed += self.base.timed(&["eviction-del"], || self.evict_one(&victim, now));
            count += 1;
            if freed >= excess {
                // With freeing elsewhere the allocator's word would come too early.
                if config.lazyfree_lazy_eviction {
                    break Outcome::Enough;
                }
                (excess, freed) = (self.excess(settings), 0);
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
        if self.must_not_evict(config, now) || self.is_in_transit(&victim.key) {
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

impl Pool {
    fn new(seed: u64) -> Pool {
        Pool {
            best: Vec::new(),
            drawn: Vec::new(),
            unused: 0,
            keys: [0; STRIPES_MAX],
            rng: Prng::new(seed),
        }
    }

    /// Draws a stripe by its number of keys: a hash tag, or a numbered database of the router, puts any number of them
    /// into one. Stripes that looked empty keep a chance, so that their counts are renewed.
    fn draw_stripe(&mut self, stripes: usize) -> usize {
        let keys = &self.keys[..stripes];
        let all: u64 = keys.iter().sum();
        let least = 1 + all / (8 * stripes as u64);
        let mut draw = self.rng.below(all + least * stripes as u64);
        let is_drawn =
            |count: &u64| draw.checked_sub(count + least).map(|rest| draw = rest).is_none();
        keys.iter().position(is_drawn).unwrap_or(0)
    }

    /// The next key to go, or why there is none.
    fn next(
        &mut self,
        node: &Node,
        settings: &Settings,
        now: UnixMs,
    ) -> Result<Candidate, Outcome> {
        use MaxmemoryPolicy::*;
        let (space, config, policy) = (&node.keyspace, &settings.config, settings.policy);
        let rule = settings.evictable();
        let random = matches!(config.maxmemory_policy, AllkeysRandom | VolatileRandom);
        let samples = if random { 1 } else { config.maxmemory_samples as usize };
        if !random
            && self.unused >= samples
            && let Some((_, candidate)) = self.best.pop()
        {
            self.unused -= samples;
            return Ok(candidate);
        }
        let count = if random { 1 } else { samples * EVICTIONS_PER_DRAW };
        let first = self.draw_stripe(space.stripes());
        let mut skipped = false;
        for offset in 0..space.stripes() {
            let stripe = (first + offset) % space.stripes();
            let Ok(mut held) = space.try_hold(StripeMask::of(stripe)) else {
                skipped = true;
                continue;
            };
            self.keys[stripe] =
                held.stripe(stripe).sample(rule, count, &mut self.rng, &mut self.drawn) as u64;
            drop(held);
            self.drawn.retain(|candidate| !node.is_in_transit(&candidate.key));
            if random && !self.drawn.is_empty() {
                let at = self.rng.below(self.drawn.len() as u64) as usize;
                let chosen = self.drawn.swap_remove(at);
                self.drawn.clear();
                return Ok(chosen);
            }
            self.unused = self.drawn.len().min(count).saturating_sub(samples);
            while let Some(candidate) = self.drawn.pop() {
                let score = match config.maxmemory_policy {
                    VolatileTtl => u64::MAX - candidate.stamp.unwrap_or(i64::MAX).max(0) as u64,
                    AllkeysLfu | VolatileLfu => {
                        255 - u64::from(policy.reading(candidate.access, now).min(255))
                    }
                    _ => u64::from(policy.reading(candidate.access, now)),
                };
                self.offer(score, candidate);
            }
            if let Some((_, candidate)) = self.best.pop() {
                return Ok(candidate);
            }
        }
        // A taken stripe may have candidates, so the previous verdict stands.
        Err(if skipped && !node.eviction.over.load(Acquire) {
            Outcome::Running
        } else {
            Outcome::Nothing
        })
    }

    /// Keeps a candidate if it is among the best.
    fn offer(&mut self, score: u64, candidate: Candidate) {
        if self.best.len() == POOL && score <= self.best[0].0 {
            return;
        }
        let same = |other: &Candidate| other.db == candidate.db && other.key == candidate.key;
        if self.best.iter().any(|(_, other)| same(other)) {
            return;
        }
        let at = self.best.partition_point(|(other, _)| *other < score);
        if self.best.len() < POOL {
            self.best.insert(at, (score, candidate));
        } else {
            self.best.remove(0);
            self.best.insert(at - 1, (score, candidate));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn candidate(key: &str) -> Candidate {
        Candidate { db: 0, key: key.as_bytes().into(), access: 0, stamp: None }
    }

    #[test]
    fn the_pool_keeps_the_best_and_gives_the_best_first() {
        let mut pool = Pool::new(1);
        let mut rng = Prng::new(2);
        let mut scores: Vec<u64> = (0..200).map(|_| rng.below(1000)).collect();
        for (at, &score) in scores.iter().enumerate() {
            pool.offer(score, candidate(&format!("k{at}")));
            pool.offer(score, candidate(&format!("k{at}")));
        }
        scores.sort_unstable_by(|a, b| b.cmp(a));
        let mut kept = Vec::new();
        while let Some((score, _)) = pool.best.pop() {
            kept.push(score);
        }
        assert_eq!(kept, scores[..POOL]);
    }

    #[test]
    fn tenacity_grows_from_nothing_to_no_limit() {
        assert_eq!((tenacity_us(0), tenacity_us(10), tenacity_us(100)), (Some(0), Some(500), None));
        assert!(tenacity_us(99).unwrap() > 100_000_000 / 2);
    }

    #[test]
    fn time_above_the_limit_is_counted() {
        let eviction = Eviction::new(1);
        eviction.note(true, 1_000_000);
        eviction.note(true, 2_000_000);
        assert_eq!(eviction.exceeded_ms(4_000_000), (3000, 3000));
        eviction.note(false, 5_000_000);
        assert_eq!(eviction.exceeded_ms(9_000_000), (4000, 0));
    }
}
