//! Decides how much has to be evicted, and which keys go next. `writers/evict.rs` removes them.
//!
//! As in Redis, a few random keys are drawn, the best of them enter a small lasting pool, and the best of the pool goes. The log beyond
//! the backlog does not count against `maxmemory`, so slow replicas cause no eviction. Neither do client buffers beyond their share.
//! What another worker allocates counts once its request has run, so a reply that is being built evicts nothing.
//!
//! Source: redis 7.0 `evict.c`.

use crate::base::lock;
use crate::base::settings::Settings;
use crate::memory::Memory;
use config::MaxmemoryPolicy;
use keyspace::{Candidate, STRIPES_MAX, StripeMask};
use std::sync::atomic::Ordering::{Acquire, Relaxed, Release};
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::{Mutex, MutexGuard};
use stdx::{Prng, UnixMs};

/// Candidates that the pool keeps.
const POOL: usize = 16;

/// The samples for so many evictions are drawn in one visit to a stripe, where their cache misses overlap.
const EVICTIONS_PER_DRAW: usize = 4;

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
pub(crate) struct Pool {
    best: Vec<(u64, Candidate)>,
    drawn: Vec<Candidate>,
    /// Samples of the last draw that no eviction has used yet.
    unused: usize,
    /// Evictable keys of each stripe when it was sampled last.
    keys: [u64; STRIPES_MAX],
    rng: Prng,
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Outcome {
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

    /// Whether too much was in use at the last look, and nothing could be evicted.
    #[inline]
    pub(crate) fn is_over(&self) -> bool {
        self.over.load(Acquire)
    }

    /// Records the result of a look.
    pub(crate) fn conclude(&self, outcome: &Outcome, now_us: u64) {
        self.over.store(*outcome == Outcome::Nothing, Release);
        self.note(*outcome != Outcome::Enough, now_us);
    }

    /// One thread evicts at a time.
    pub(crate) fn pool(&self) -> MutexGuard<'_, Pool> {
        lock(&self.pool)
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

impl Memory {
    /// Bytes in use for a running snapshot alone.
    pub(crate) fn snapshot_memory(&self) -> u64 {
        self.base.keyspace.snapshot_held() + self.storage.persistence.pass_buffered()
    }

    /// Bytes that are held for replicas beyond the backlog, for the append-only file, and for a running snapshot: evicting
    /// keys would not give them back, but make them more.
    pub(crate) fn not_counted_for_evict(&self) -> u64 {
        let stats = self.base.log.stats();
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
    pub(crate) fn excess(&self, settings: &Settings) -> u64 {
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
            && !self.eviction.is_over()
            && self.shortage_ms() < SHORTAGE_WAIT_MS
    }

    /// Whether writes are refused for lack of memory.
    pub fn is_out_of_memory(&self) -> bool {
        let settings = self.base.settings.load();
        let cannot_evict = settings.config.maxmemory_policy == MaxmemoryPolicy::Noeviction
            || self.eviction.is_over();
        self.free_memory() < 0 || (cannot_evict && self.excess(&settings) > 0)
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
    pub fn next(
        &mut self,
        memory: &Memory,
        settings: &Settings,
        now: UnixMs,
        must_stay: impl Fn(&[u8]) -> bool,
    ) -> Result<Candidate, Outcome> {
        use MaxmemoryPolicy::*;
        let (space, config, policy) = (&memory.base.keyspace, &settings.config, settings.policy);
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
            self.drawn.retain(|candidate| !must_stay(&candidate.key));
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
        Err(if skipped && !memory.eviction.is_over() { Outcome::Running } else { Outcome::Nothing })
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
    fn time_above_the_limit_is_counted() {
        let eviction = Eviction::new(1);
        eviction.note(true, 1_000_000);
        eviction.note(true, 2_000_000);
        assert_eq!(eviction.exceeded_ms(4_000_000), (3000, 3000));
        eviction.note(false, 5_000_000);
        assert_eq!(eviction.exceeded_ms(9_000_000), (4000, 0));
    }
}
