//! Which slots move where.
//!
//! Spread keys hash evenly, so each shard gets the same number of slots. A whole database is one slot of any size, so those are placed
//! by their sampled bytes. Slot 0 never moves: its shard is the root.

use crate::wire::{Load, ShardId, Sharding};
use membership::Slots;
use std::cmp::Reverse;

/// The spread data of one migration. It is what a failure makes the group copy again.
const BATCH_BYTES: u64 = 256 << 20;
/// A smaller database counts as this large, so that empty ones are dealt out in turn.
const WEIGHT_MIN: u64 = 1 << 20;

/// What one shard has.
#[derive(Clone, Debug, Default)]
pub struct Share {
    /// The shard.
    pub shard: ShardId,
    /// Its slots.
    pub slots: Slots,
    /// Its master's memory, with the limit of its smallest machine.
    pub load: Load,
}

/// Slots that go from one shard to another.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Move {
    /// The source.
    pub from: ShardId,
    /// The target.
    pub to: ShardId,
    /// The slots.
    pub slots: Slots,
    /// The estimated size of their keys.
    pub bytes: u64,
    /// The part of that which the target may evict between two migrations.
    pub evictable: u64,
    /// The most bytes for one migration.
    pub batch_bytes: u64,
    /// The whole database with keys that is in them.
    pub database: Option<u16>,
}

impl Move {
    /// The slots of its first migration.
    pub fn batch(&self) -> Slots {
        let batches = self.bytes.div_ceil(self.batch_bytes).max(1);
        take_last(&mut self.slots.clone(), count(&self.slots).div_ceil(batches as usize))
    }
}

impl Share {
    /// Whether these moves make it evict keys.
    pub fn evicts_for(&self, moves: &[Move]) -> bool {
        let incoming: u64 = moves.iter().filter(|it| it.to == self.shard).map(|it| it.bytes).sum();
        incoming > 0 && self.load.limit.is_some_and(|limit| self.load.used + incoming > limit)
    }

    /// The memory that it needs for these moves, if they bring it data and that is more than it has.
    pub fn overflow(&self, moves: &[Move]) -> Option<u64> {
        let moves = || moves.iter().filter(|it| it.to == self.shard);
        // Keys cannot be evicted while they are being copied.
        let in_transit = moves().map(|it| it.evictable.min(it.batch_bytes)).max().unwrap_or(0);
        let incoming = moves().map(|it| it.bytes - it.evictable).sum::<u64>() + in_transit;
        // The sizes are estimates.
        let needed = self.load.fixed() + incoming + incoming / 10;
        (incoming > 0 && needed > self.load.limit?).then_some(needed)
    }
}

/// The number of slots.
pub fn count(slots: &Slots) -> usize {
    slots.0.iter().map(|(from, to)| usize::from(to - from) + 1).sum()
}

/// Whether a slot is among them.
pub fn contains(slots: &Slots, slot: u16) -> bool {
    slots.0.iter().any(|(from, to)| (*from..=*to).contains(&slot))
}

fn single(slot: u16) -> Slots {
    Slots(vec![(slot, slot)])
}

fn take_last(slots: &mut Slots, mut wanted: usize) -> Slots {
    let mut taken = Slots::default();
    for &(from, to) in slots.0.iter().rev() {
        let length = wanted.min(usize::from(to - from) + 1);
        taken.0.extend((length > 0).then(|| (to + 1 - length as u16, to)));
        wanted -= length;
    }
    taken.0.reverse();
    slots.remove(&taken);
    taken
}

/// The moves that leave all slots with the first shards, as many as the goal has. Whole databases with keys come last.
pub fn moves(shares: &[Share], sharding: &Sharding) -> Vec<Move> {
    let kept = sharding.goal.shards.min(shares.len());
    let mut whole = Slots::default();
    sharding.databases.whole().for_each(|(_, slot)| whole.add(&single(slot)));
    let mut moves = spread_moves(shares, kept, &whole);
    add_whole_moves(shares, kept, sharding, &mut moves);
    moves.sort_by_key(|it| it.database.is_some());
    moves
}

fn spread_moves(shares: &[Share], kept: usize, whole: &Slots) -> Vec<Move> {
    let mut owned: Vec<Slots> = shares.iter().map(|share| share.slots.clone()).collect();
    owned.iter_mut().for_each(|slots| slots.remove(whole));
    let before: Vec<usize> = owned.iter().map(count).collect();
    let total: usize = before.iter().sum();
    // The remainder stays where it is, so the order of the shards causes no move.
    let mut by_size: Vec<usize> = (0..kept).collect();
    by_size.sort_by_key(|at| Reverse(before[*at]));
    let quota = |at: usize| {
        let rank = by_size.iter().position(|it| *it == at);
        rank.map_or(0, |rank| total / kept + usize::from(rank < total % kept))
    };
    let mut moves = Vec::new();
    for (to, target) in shares.iter().enumerate() {
        let mut lacking = quota(to).saturating_sub(before[to]);
        for (from, source) in shares.iter().enumerate() {
            let amount = lacking.min(count(&owned[from]).saturating_sub(quota(from)));
            lacking -= amount;
            moves.extend(
                (amount > 0).then(|| Move {
                    from: source.shard,
                    to: target.shard,
                    slots: take_last(&mut owned[from], amount),
                    bytes: source.load.spread * amount as u64 / before[from] as u64,
                    evictable: (source.load.spread - source.load.fixed_spread()) * amount as u64
                        / before[from] as u64,
                    batch_bytes: target
                        .load
                        .limit
                        .map_or(BATCH_BYTES, |limit| (limit / 4).clamp(1, BATCH_BYTES)),
                    database: None,
                }),
            );
        }
    }
    moves
}

/// Keeps the three highest bits, so that the plan does not change with every sample.
fn weight(bytes: u64) -> u64 {
    let bytes = bytes.max(WEIGHT_MIN);
    bytes & !((1 << (bytes.ilog2() - 2)) - 1)
}

/// How much less room for whole databases each shard has than the best one. Small differences are noise.
fn handicaps(shares: &[Share]) -> Vec<u64> {
    let room = |share: &Share| Some(share.load.limit?.saturating_sub(share.load.fixed_spread()));
    let most = shares.iter().filter_map(room).max().unwrap_or(0);
    shares
        .iter()
        .map(|share| room(share).map(|own| most - own).filter(|less| *less > most / 4).unwrap_or(0))
        .collect()
}

/// Gives each database to its planned shard. Without a plan each goes, largest first,
/// to the shard that has least so far. It stays if that gains little, or would not fit.
fn add_whole_moves(shares: &[Share], kept: usize, sharding: &Sharding, moves: &mut Vec<Move>) {
    let locate = |(number, slot)| {
        let owner = shares.iter().position(|share| contains(&share.slots, slot))?;
        Some((number, slot, owner, shares[owner].load.whole.get(&number).copied().unwrap_or(0)))
    };
    let mut databases: Vec<_> = sharding.databases.whole().filter_map(locate).collect();
    databases.sort_by_key(|&(number, .., bytes)| (Reverse(weight(bytes)), number));
    let mut placed = if moves.is_empty() { handicaps(&shares[..kept]) } else { vec![0; kept] };
    for (number, slot, owner, bytes) in databases {
        let (from, database) = (shares[owner].shard, (bytes > 0).then_some(number));
        let move_to = |to: usize| Move {
            from,
            to: shares[to].shard,
            slots: single(slot),
            bytes,
            evictable: 0,
            batch_bytes: BATCH_BYTES,
            database,
        };
        let overflows = |to: usize| {
            to != owner
                && bytes > 0
                && shares[to].overflow(&[&moves[..], &[move_to(to)]].concat()).is_some()
        };
        let Some(best) = (0..kept).min_by_key(|to| (overflows(*to), placed[*to])) else { return };
        let planned =
            (0..kept).find(|to| Some(shares[*to].shard.number()) == sharding.planned_shard(number));
        let is_close = || placed[owner] <= placed[best] + weight(bytes) / 2;
        let stays = owner < kept
            && (sharding.goal.is_reached || planned.map_or_else(is_close, |to| to == owner));
        let best = planned.unwrap_or(best);
        placed[if stays { owner } else { best }] += weight(bytes);
        if stays {
            continue;
        }
        let new = move_to(best);
        match moves.iter_mut().find(|it| (it.from, it.to, it.database) == (from, new.to, database))
        {
            Some(same_way) => same_way.slots.add(&new.slots),
            None => moves.push(new),
        }
    }
}
