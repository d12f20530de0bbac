//! The cache of scripts. Those that came by EVAL are evicted by their bytes. Those of SCRIPT LOAD stay, unless
//! the cache outgrows its share of `maxmemory`. Clients answer NOSCRIPT by sending the script again.
//!
//! Eviction gives each script a second chance, which approximates LRU without a write per call.

use super::Script;
use replay::ScriptChange;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use stdx::MonoMs;

/// What EVAL's scripts may take, even without a memory limit.
const EVALUATED_BYTES_MAX: u64 = 32 << 20;
/// This many stay whatever their size, as in Redis 7.4, while the whole cache is within its share.
const EVALUATED_MIN: usize = 500;
/// Charged for the compiled form of each, which outweighs a short source.
const COMPILED_BYTES: u64 = 256;
/// The most that a new replica gets at once, which is half of a machine's default backlog.
const COPY_BYTES_MAX: u64 = 8 << 20;

/// How a script came into the cache.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Origin {
    Eval,
    Load,
}

/// Invariant: each script is in `by_sha` and in one of the queues.
#[derive(Default)]
pub(super) struct Cache {
    by_sha: BTreeMap<String, Arc<Script>>,
    /// Oldest first.
    evaluated: VecDeque<Arc<Script>>,
    loaded: VecDeque<Arc<Script>>,
    /// The [`charge_of`] all in `evaluated`.
    evaluated_bytes: u64,
    pub(super) bytes: u64,
    /// `evicted_scripts` of INFO.
    pub(super) evicted: u64,
    /// Bytes of all scripts that were ever evicted.
    pub(super) evicted_bytes: u64,
    /// The last SCRIPT FLUSH is in the group's log.
    pub(super) was_flushed_in_group: bool,
    pub(super) flushed_at: Option<MonoMs>,
}

fn bytes_of(script: &Script) -> u64 {
    script.body.len() as u64 + 144
}

fn charge_of(script: &Script) -> u64 {
    bytes_of(script) + COMPILED_BYTES
}

impl Cache {
    pub(super) fn get(&self, sha: &str) -> Option<Arc<Script>> {
        self.by_sha.get(sha).cloned()
    }

    /// In the order of eviction.
    pub(super) fn all(&self) -> impl DoubleEndedIterator<Item = &Arc<Script>> {
        self.evaluated.iter().chain(&self.loaded)
    }

    pub(super) fn len(&self) -> usize {
        self.by_sha.len()
    }

    /// Adds a script, or notes that a known one was loaded. Others are evicted to stay within `bytes_max`.
    pub(super) fn add(&mut self, script: &Arc<Script>, origin: Origin, bytes_max: u64) {
        if let Some(known) = self.by_sha.get(&script.sha) {
            if origin == Origin::Load
                && let Some(at) = self.evaluated.iter().position(|other| Arc::ptr_eq(other, known))
            {
                self.evaluated_bytes -= charge_of(script);
                known.is_loaded.store(true, Relaxed);
                known.is_logged.store(false, Relaxed);
                self.loaded.extend(self.evaluated.remove(at));
            }
            return;
        }
        if origin == Origin::Eval {
            self.evaluated_bytes += charge_of(script);
            while self.evaluated_bytes > bytes_max.min(EVALUATED_BYTES_MAX)
                && self.evaluated.len() >= EVALUATED_MIN
            {
                self.evict();
            }
        }
        while self.bytes + bytes_of(script) > bytes_max && !self.by_sha.is_empty() {
            self.evict();
        }
        script.is_evicted.store(false, Relaxed);
        script.is_loaded.store(origin == Origin::Load, Relaxed);
        script.is_logged.store(false, Relaxed);
        self.bytes += bytes_of(script);
        self.by_sha.insert(script.sha.clone(), Arc::clone(script));
        let queue = if origin == Origin::Eval { &mut self.evaluated } else { &mut self.loaded };
        queue.push_back(Arc::clone(script));
    }

    fn evict(&mut self) {
        let is_evaluated = !self.evaluated.is_empty();
        let queue = if is_evaluated { &mut self.evaluated } else { &mut self.loaded };
        for _ in 0..queue.len() {
            if !queue[0].is_used.swap(false, Relaxed) {
                break;
            }
            // Replicas do not see calls, so they evict it here.
            queue[0].is_logged.store(false, Relaxed);
            queue.rotate_left(1);
        }
        let Some(script) = queue.pop_front() else { return };
        if is_evaluated {
            self.evaluated_bytes -= charge_of(&script);
        }
        script.is_evicted.store(true, Relaxed);
        self.by_sha.remove(&script.sha);
        self.bytes -= bytes_of(&script);
        self.evicted += 1;
        self.evicted_bytes += bytes_of(&script);
    }

    pub(super) fn clear(&mut self, was_flushed_in_group: bool, now: MonoMs) {
        let (Cache { evicted, evicted_bytes, .. }, flushed_at) = (&*self, Some(now));
        *self = Cache {
            evicted: *evicted,
            evicted_bytes: *evicted_bytes,
            was_flushed_in_group,
            flushed_at,
            ..Cache::default()
        };
    }

    /// The record that rebuilds the cache, unless it would be empty. Loaded and newer scripts are preferred.
    pub(super) fn copy(&self) -> Option<Vec<u8>> {
        let (mut changes, mut left) = (Vec::new(), COPY_BYTES_MAX);
        for script in self.all().rev() {
            match left.checked_sub(bytes_of(script)) {
                Some(rest) => {
                    left = rest;
                    changes.push(script.as_change());
                }
                None => script.is_logged.store(false, Relaxed),
            }
        }
        changes.extend(self.was_flushed_in_group.then_some(ScriptChange::Flush));
        (!changes.is_empty()).then(|| ScriptChange::encode(changes.into_iter().rev()))
    }
}
