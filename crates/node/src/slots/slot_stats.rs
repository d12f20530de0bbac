//! What the commands for each slot of a cluster node cost, for CLUSTER SLOT-STATS. As in Valkey 8.0.

use cluster::Routes;
use commands::{CommandSpec, keys_of};
use keyspace::key_hash_slot;
use resp::Args;
use std::sync::OnceLock;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

const SLOTS: usize = 16384;

/// What one slot has cost.
#[derive(Debug, Default)]
pub(crate) struct SlotCost {
    /// Microseconds in which its commands ran.
    pub cpu_usec: AtomicU64,
    /// Bytes of its requests, as the protocol writes them.
    pub bytes_in: AtomicU64,
    /// Bytes of their replies.
    pub bytes_out: AtomicU64,
}

impl SlotCost {
    fn reset(&self) {
        [&self.cpu_usec, &self.bytes_in, &self.bytes_out]
            .into_iter()
            .for_each(|number| number.store(0, Relaxed));
    }
}

/// The costs of all slots; there once anything was counted.
#[derive(Debug, Default)]
pub(crate) struct SlotStats(OnceLock<Box<[SlotCost]>>);

impl SlotStats {
    /// What a slot has cost.
    pub fn of(&self, slot: u16) -> &SlotCost {
        &self.0.get_or_init(|| (0..SLOTS).map(|_| SlotCost::default()).collect())[usize::from(slot)]
    }

    /// A request has ended.
    pub fn note(&self, (slot, bytes_in): Asked, usec: u64, bytes_out: usize) {
        let cost = self.of(slot);
        cost.cpu_usec.fetch_add(usec, Relaxed);
        cost.bytes_in.fetch_add(bytes_in as u64, Relaxed);
        cost.bytes_out.fetch_add(bytes_out as u64, Relaxed);
    }

    /// CONFIG RESETSTAT
    pub fn reset(&self) {
        self.0.get().into_iter().flatten().for_each(SlotCost::reset);
    }

    /// A slot begins anew when this node loses or gets it.
    pub fn note_routes(&self, old: Option<&Routes>, new: &Routes) {
        let Some(costs) = self.0.get() else { return };
        for (slot, cost) in (0..).zip(costs) {
            if old.is_some_and(|old| old.is_mine(slot)) != new.is_mine(slot) {
                cost.reset();
            }
        }
    }
}

/// A slot, and the bytes of the request about it.
pub(crate) type Asked = (u16, usize);

pub(crate) fn slot_of(spec: &CommandSpec, args: &Args<'_>) -> Option<u16> {
    if spec.keys.is_empty() {
        return None;
    }
    let &(at, _) = keys_of(spec, args)?.first()?;
    Some(key_hash_slot(args.at(at)))
}
