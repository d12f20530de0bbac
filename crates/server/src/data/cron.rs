//! Jobs that run from time to time: expiry, growing tables, rates, save points; and the thread that
//! frees big values.

use super::breaks::Breaks;
use super::host::Tools;
use super::memory::MemoryCron;
use super::snapshot::Job;
use crate::io::worker::Shared;
use crate::log::WARNING;
use keyspace::{DbStripe, StripeMask};
use node::{Node, ReadNotes, Schedule};
use os::memory;
use os::mpsc::{Receiver, RecvTimeoutError};
use os::time::{Duration, Instant};
use std::sync::Arc;
use structures::Entry;

/// Values and tables to be freed.
pub type Trash = (Vec<Entry>, Vec<DbStripe>);

/// After so long without work the thread that frees gives unused memory back to the system.
const DECAY_PERIOD: Duration = Duration::from_millis(500);

/// Frees what it is given, until the process ends.
pub fn free(node: &Node, queue: &Receiver<Trash>) {
    loop {
        let (entries, tables) = match queue.recv_timeout(DECAY_PERIOD) {
            Ok(trash) => trash,
            Err(RecvTimeoutError::Disconnected) => return,
            Err(RecvTimeoutError::Timeout) => {
                if node.base.settings().config.jemalloc_bg_thread {
                    memory::decay();
                }
                continue;
            }
        };
        let count =
            entries.len() as i64 + tables.iter().map(|table| table.len() as i64).sum::<i64>();
        drop(entries);
        free_tables(tables);
        node.base.stats.count_freed(count);
    }
}

/// Bytes of tables from which on their memory goes back to the system at once.
const PURGE_BYTES: u64 = 16 << 20;

/// Frees emptied databases. The allocator would keep their memory for seconds, in pieces too large for it to use for the next
/// keys. Source: redis 7.0 `db.c:flushAllDataAndResetRDB`.
pub fn free_tables(tables: Vec<DbStripe>) {
    if tables.is_empty() {
        return;
    }
    let before = memory::allocated();
    drop(tables);
    if before.saturating_sub(memory::allocated()) >= PURGE_BYTES {
        memory::purge();
    }
}

/// One round of the cron.
const ROUND: Duration = Duration::from_millis(25);

/// After this many rounds without a change, only every fourth round runs.
const QUIET_AFTER: u64 = 80;
/// Less growth or shrinkage of the memory in use is no change.
const CHANGE_BYTES: u64 = 1 << 20;

/// Runs until the instance ends.
pub fn run(shared: &Arc<Shared>, tools: &Tools) {
    let node = &*shared.node;
    let (mut round, mut schedule) = (0u64, Schedule::default());
    let (mut rated_as_replica, mut was_replica) = (None, false);
    let (mut memory_cron, mut read_notes) = (MemoryCron::new(node), ReadNotes::default());
    rehash(node, 0);
    let (mut active_in, mut seen, mut has_ttls) = (0, ((0, 0), 0), true);
    loop {
        let rounds = if round > active_in + QUIET_AFTER { 4 - round % 4 } else { 1 };
        os::thread::sleep(ROUND * rounds as u32);
        if shared.instance.has_ended() {
            return;
        }
        round += rounds;
        // Loading and eviction show only in the memory in use.
        let (state, allocated) =
            ((node.base.dirty(), node.base.settings_version()), memory::allocated());
        if state != seen.0 || allocated.abs_diff(seen.1) >= CHANGE_BYTES {
            (seen, active_in) = ((state, allocated), round);
        }
        let is_active = round <= active_in + QUIET_AFTER;
        node.note_awake(node.base.now());
        if node.base.is_cron_paused() {
            continue;
        }
        let mut breaks = Breaks::new();
        if (is_active || has_ttls)
            && node.expire_due(ROUND.as_micros() as u64, &mut || breaks.take(node))
        {
            active_in = round;
        }
        let has_new_role = std::mem::replace(&mut was_replica, node.ha.is_replica()) != was_replica;
        // This locks every stripe, and a read-only replica has such TTLs only from before it became one.
        let is_due = round.is_multiple_of(40) || !node.base.settings().config.replica_read_only;
        if has_new_role || (was_replica && is_due) {
            node.expire_own_times();
        }
        if schedule.flush_save_is_due(&node.storage) {
            tools.snapshot(Job::Emptied);
        }
        tools.aof.watch(node);
        node.messages.tracking.check_tracking();
        node.clients.finish_cleanup();
        if memory_cron.run(node, ROUND, is_active || round.is_multiple_of(40)) {
            active_in = round;
        }
        if round.is_multiple_of(40) && !tools.set_aside.listed().is_empty() {
            tools.set_aside.refresh();
        }
        if round.is_multiple_of(20) {
            read_notes.send(node);
            node.storage.backup_status();
        }
        if round.is_multiple_of(4) {
            node.sample_rates();
            node.clients.limit_pushes();
            node.base.check_hot_keys();
            node.clients.tend_type_gate();
            node.search_queues();
            if is_active || round.is_multiple_of(40) || node.keyspace.taken().next().is_some() {
                rehash(node, round as usize / 4);
                has_ttls = node.had_ttls();
            }
            rate(node, tools, &mut rated_as_replica);
        }
        if round.is_multiple_of(8) {
            if schedule.bgsave_is_due(&node.storage) {
                tools.start_bgsave();
            }
            if schedule.rewrite_is_due(&node.storage) {
                tools.start_rewrite();
            }
            node.log.trim();
            tools.role_file().refresh(node);
            tools.system.note_peak();
        }
    }
}

/// The kernel's score of this process follows its role.
fn rate(node: &Node, tools: &Tools, rated_as_replica: &mut Option<bool>) {
    let is_replica = node.ha.is_replica();
    if rated_as_replica.replace(is_replica) == Some(is_replica) {
        return;
    }
    if let Err(error) = tools.oom_score.follow(&node.base.settings().config, is_replica) {
        let why = os::sys::reason(&error);
        crate::log::write(WARNING, &format!("Unable to write oom_score_adj: {why}"));
    }
}

/// Begins with another stripe each time: the indexes of all of them become stale together.
/// It waits for each stripe, which is how `Keyspace::is_stalled` notices one that no client asks for.
fn rehash(node: &Node, round: usize) {
    let (begun, stripes) = (Instant::now(), node.keyspace.stripes());
    let (now, mut rng) = (node.base.now(), stdx::Prng::new(round as u64));
    let in_turn = (0..stripes).map(|offset| (round + offset) % stripes);
    for stripe in in_turn.take_while(|_| begun.elapsed() < ROUND) {
        let mut held = node.keyspace.hold(StripeMask::of(stripe));
        held.stripe(stripe).rehash_step(32);
        node.record_stripe(stripe, held.stripe(stripe), now, &mut rng);
    }
}
