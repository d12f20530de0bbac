//! Whether the keys of a migration fit into the target's memory.

use super::ImportApplier;
use crate::Node;
use cluster::{SLOTS, SlotSet};
use keyspace::{Database, Keys, StripeMask};
use structures::Entry;

/// Keys that are measured in each slot. The others are taken to be like them.
const SAMPLED_KEYS: u64 = 256;
/// The same for the elements of a key.
const SAMPLED_ELEMENTS: usize = 16;

/// Estimates the memory of the keys in these slots for which `counts` holds, given their database.
pub(crate) fn slot_bytes(
    keys: &mut Keys<'_>,
    slots: &SlotSet,
    counts: impl Fn(usize, &Entry) -> bool,
) -> u64 {
    let (databases, mut total) = (keys.space().databases(), 0);
    for slot in slots.iter() {
        let stripe = keys.space().stripe_of_slot(slot);
        keys.with_stripe(stripe, |data| {
            for db in 0..databases {
                let (mut seen, mut bytes) = (0, 0);
                data.db(db).walk_slot(slot, &mut |entry| {
                    if counts(db, entry) {
                        bytes += commands::mem::usage(entry, SAMPLED_ELEMENTS) as u64;
                    }
                    seen += 1;
                    seen < SAMPLED_KEYS
                });
                total += bytes * data.db(db).slot_len(slot) as u64 / seen.max(1);
            }
        });
    }
    total
}

impl ImportApplier {
    /// Refuses keys of this size unless they fit. A full cache may evict for them, except in a plain cluster with `group-settings`.
    pub fn check_memory(node: &Node, needed: u64) -> Result<(), String> {
        let settings = node.base.shared_settings();
        let mut room = u64::try_from(node.memory.free_memory()).unwrap_or(0);
        if settings.memory.data > 0 {
            room = room.min(settings.memory.data.saturating_sub(node.memory.counted_memory()));
        }

        if needed > room
            && settings.evicts()
            && (node.slots.shard_group.is_on() || !node.access.group_settings.is_on())
        {
            let rule = settings.evictable();
            let may_go = |db, entry: &Entry| {
                let db = if db == 0 { Database::split(entry.key()).0.number().into() } else { db };
                (!rule.volatile || entry.stamp().is_some()) && rule.has_database(db)
            };
            let own = (0..SLOTS).filter(|slot| !node.slots.moves.is_importing(*slot)).collect();
            let mut keys = node.base.keys_of(node.keyspace.hold(StripeMask::default()));
            // Both sizes are estimates, and a failure after the evictions would be the worst outcome.
            room = room.max((room + slot_bytes(&mut keys, &own, may_go)) / 10 * 9);
        }
        (needed <= room).then_some(()).ok_or_else(|| {
            format!("the slots need about {needed} bytes, and the target's maxmemory or memory limit leaves {room}")
        })
    }
}
