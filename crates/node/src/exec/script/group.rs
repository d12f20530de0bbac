//! In sync mode the script cache belongs to the group: a master logs its changes, and gives a new replica a copy.
//!
//! Invariant: a router gets no reply that shows a script before the members have that script. A script that replicas may lack is
//! marked so, and logged at its next use. The cache's lock covers a change and its record, so their orders agree.

use super::cache::{Cache, Origin};
use super::run::cache_bytes_max;
use super::{Script, Scripts};
use crate::{Node, NodeCtx, lock};
use keyspace::StripeMask;
use replay::ScriptChange;
use std::sync::Arc;
use std::sync::atomic::Ordering::{AcqRel, Acquire, Release};
use stdx::MonoMs;

impl Scripts {
    /// Whether a logged SCRIPT FLUSH has emptied this cache. A router then must not bring back what the cache lacks.
    pub(crate) fn was_flushed_in_group(&self) -> bool {
        lock(&self.cache).was_flushed_in_group
    }

    /// When this node last flushed the cache, or learned of a flush.
    pub(crate) fn flushed_at(&self) -> Option<MonoMs> {
        lock(&self.cache).flushed_at
    }

    /// Replicas may lack any script, so each is logged again at its next use.
    pub(crate) fn mark_unlogged(&self) {
        lock(&self.cache).all().for_each(|script| script.is_logged.store(false, Release));
    }

    /// Applies a master's record.
    fn apply(&self, cache: &mut Cache, record: &[u8], bytes_max: u64, now: MonoMs) {
        for change in ScriptChange::decode(record) {
            let (source, origin) = match change {
                ScriptChange::Load(source) => (source, Origin::Load),
                ScriptChange::Eval(source) => (source, Origin::Eval),
                ScriptChange::Flush => {
                    cache.clear(true, now);
                    self.epoch.fetch_add(1, AcqRel);
                    continue;
                }
            };
            let sha = scripting::sha1_hex(source);
            let known = cache.get(&sha).inspect(|script| script.note_use());
            if let Some(script) = known.or_else(|| Script::new(source, sha).ok()) {
                cache.add(&script, origin, bytes_max);
            }
        }
    }
}

impl Node {
    /// Whether the cache's changes can be logged now. A stripe is held.
    fn logs_scripts(&self) -> bool {
        self.expires_while_paused() && self.log.wants_stream() && self.ha.in_sync().is_serving()
    }

    /// The record that gives a replica the cache, if it needs one.
    pub fn copy_of_scripts(&self) -> Option<Vec<u8>> {
        self.ha.in_sync().is_on().then(|| lock(&self.scripts.cache).copy()).flatten()
    }

    /// Applies a record from the master's stream or snapshot.
    pub fn apply_scripts(&self, record: &[u8]) {
        let (scripts, now) = (&self.scripts, self.base.now().mono());
        scripts.apply(&mut lock(&scripts.cache), record, cache_bytes_max(self), now);
    }

    /// Takes the scripts of a shard whose slots are coming here. A shard without slots also takes its SCRIPT FLUSH, which clients
    /// have sent only to the others. No stripe may be held.
    pub fn adopt_scripts(&self, copy: &[u8]) {
        let _held = self.keyspace.hold(StripeMask::of(0));
        let (scripts, is_new) = (&self.scripts, !self.slots.cluster.has_slots());
        let mut cache = lock(&scripts.cache);
        let is_news = |change: &ScriptChange<'_>| match change {
            ScriptChange::Flush => is_new,
            ScriptChange::Load(source) | ScriptChange::Eval(source) => {
                is_new || cache.get(&scripting::sha1_hex(source)).is_none()
            }
        };
        let changes = Vec::from_iter(ScriptChange::decode(copy).filter(is_news));
        if !changes.is_empty() {
            let record = ScriptChange::encode(changes);
            scripts.apply(&mut cache, &record, cache_bytes_max(self), self.base.now().mono());
            if self.logs_scripts() {
                self.routed.replay.log_scripts(self, &record);
            }
        }
    }

    /// A restarted replica has continued from the backlog. All stripes are held.
    pub(crate) fn send_scripts(&self) {
        if self.expires_while_paused()
            && self.log.wants_stream()
            && let Some(record) = self.copy_of_scripts()
        {
            self.routed.replay.log_scripts(self, &record);
        } else {
            self.scripts.mark_unlogged();
        }
    }
}

/// Call it before a cached script runs, and after SCRIPT LOAD.
#[inline]
pub(super) fn share(cx: &mut NodeCtx<'_, '_>, script: &Arc<Script>) {
    let node = cx.node;
    if !node.ha.in_sync().is_on() || script.is_logged.load(Acquire) || !node.logs_scripts() {
        return;
    }
    let cache = lock(&node.scripts.cache);
    if let Some(cached) = cache.get(&script.sha) {
        node.routed.replay.log_scripts(node, &ScriptChange::encode([cached.as_change()]));
        cached.is_logged.store(true, Release);
        drop(cache);
        await_members(cx);
    }
}

/// SCRIPT FLUSH
pub(crate) fn flush(cx: &mut NodeCtx<'_, '_>) {
    let (node, is_logged) = (cx.node, cx.node.logs_scripts());
    let mut cache = lock(&node.scripts.cache);
    cache.clear(is_logged, cx.worker.now.mono());
    node.scripts.epoch.fetch_add(1, AcqRel);
    if is_logged {
        node.routed.replay.log_scripts(node, &ScriptChange::encode([ScriptChange::Flush]));
        drop(cache);
        await_members(cx);
    }
}

fn await_members(cx: &mut NodeCtx<'_, '_>) {
    // A direct client may load scripts on a master that cannot commit.
    if cx.node.ha.sync_allows_reads() {
        cx.worker.needs.copies = cx.worker.needs.copies.max(cx.node.ha.in_sync().for_push());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ScriptChange::{Eval, Flush, Load};

    fn copy_after(changes: &[ScriptChange<'_>]) -> Vec<u8> {
        let scripts = Scripts::default();
        let record = ScriptChange::encode(changes.iter().copied());
        scripts.apply(&mut lock(&scripts.cache), &record, u64::MAX, MonoMs(0));
        lock(&scripts.cache).copy().unwrap_or_default()
    }

    #[test]
    fn a_copy_keeps_the_flush_and_how_each_script_came() {
        assert!(copy_after(&[]).is_empty());
        let copy = copy_after(&[Load(b"a"), Flush, Eval(b"b"), Eval(b"c"), Load(b"c"), Eval(b"c")]);
        assert_eq!(Vec::from_iter(ScriptChange::decode(&copy)), [Flush, Eval(b"b"), Load(b"c")]);
    }

    #[test]
    fn a_copy_is_bounded_and_prefers_loaded_scripts() {
        let [loaded, evaluated] = [b'a', b'b'].map(|byte| vec![byte; 5 << 20]);
        let copy = copy_after(&[Load(&loaded), Eval(b"c"), Eval(&evaluated)]);
        assert!(ScriptChange::decode(&copy).eq([Eval(b"c"), Load(&loaded)]));
    }
}
