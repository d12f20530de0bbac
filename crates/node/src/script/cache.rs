//! The cache of scripts. It keeps 500 that came by EVAL, as Redis does since 7.4. Those of SCRIPT LOAD stay, unless
//! the cache outgrows its share of `maxmemory`. Clients answer NOSCRIPT by sending the script again.
//!
//! Eviction gives each script a second chance, which approximates LRU without a write per call.

use super::Script;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

const EVALUATED_MAX: usize = 500;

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
    pub(super) bytes: u64,
    /// `evicted_scripts` of INFO.
    pub(super) evicted: u64,
    /// Bytes of all scripts that were ever evicted.
    pub(super) evicted_bytes: u64,
}

fn bytes_of(script: &Script) -> u64 {
    script.body.len() as u64 + 144
}

impl Cache {
    pub(super) fn get(&self, sha: &str) -> Option<Arc<Script>> {
        self.by_sha.get(sha).cloned()
    }

    pub(super) fn len(&self) -> usize {
        self.by_sha.len()
    }

    /// Adds a script, or notes that a known one was loaded. Others are evicted to stay within `bytes_max`.
    pub(super) fn add(&mut self, script: &Arc<Script>, origin: Origin, bytes_max: u64) {
        if self.by_sha.contains_key(&script.sha) {
            if origin == Origin::Load
                && let Some(at) = self.evaluated.iter().position(|other| other.sha == script.sha)
            {
                self.loaded.extend(self.evaluated.remove(at));
            }
            return;
        }
        while origin == Origin::Eval && self.evaluated.len() >= EVALUATED_MAX {
            self.evict();
        }
        while self.bytes + bytes_of(script) > bytes_max && !self.by_sha.is_empty() {
            self.evict();
        }
        script.is_evicted.store(false, Relaxed);
        self.bytes += bytes_of(script);
        self.by_sha.insert(script.sha.clone(), Arc::clone(script));
        let queue = if origin == Origin::Eval { &mut self.evaluated } else { &mut self.loaded };
        queue.push_back(Arc::clone(script));
    }

    fn evict(&mut self) {
        let queue = if self.evaluated.is_empty() { &mut self.loaded } else { &mut self.evaluated };
        for _ in 0..queue.len() {
            if !queue[0].is_used.swap(false, Relaxed) {
                break;
            }
            queue.rotate_left(1);
        }
        let Some(script) = queue.pop_front() else { return };
        script.is_evicted.store(true, Relaxed);
        self.by_sha.remove(&script.sha);
        self.bytes -= bytes_of(&script);
        self.evicted += 1;
        self.evicted_bytes += bytes_of(&script);
    }

    pub(super) fn clear(&mut self) {
        *self =
            Cache { evicted: self.evicted, evicted_bytes: self.evicted_bytes, ..Cache::default() };
    }
}
