//! The index of slots against a naive model, and its behaviour where one slot has nearly everything.

use super::*;
use crate::{ExpireRule, KeyOptions, MemoryPolicy, SetTtl, StripeBy, StripeMask};
use std::collections::{BTreeMap, BTreeSet};
use stdx::{Prng, UnixMs};

type Model = BTreeSet<(usize, Vec<u8>)>;

fn keys(space: &Keyspace, db: usize, now: i64) -> Keys<'_> {
    let (expire, policy) = (ExpireRule::Remove, MemoryPolicy::Lru);
    let options = KeyOptions { now: UnixMs(now), expire, notify: 0, touch: true, policy };
    Keys::new(space.hold(space.all()), db, options)
}

/// The index says of every slot what the model says.
fn check(space: &Keyspace, model: &Model) {
    for db in 0..space.databases() {
        let mut by_slot: BTreeMap<u16, BTreeSet<&[u8]>> = BTreeMap::new();
        for (_, key) in model.iter().filter(|(at, _)| *at == db) {
            by_slot.entry(key_hash_slot(key)).or_default().insert(key);
        }
        let mut keys = keys(space, db, 0);
        for slot in 0..SLOTS {
            let expected = by_slot.remove(&slot).unwrap_or_default();
            assert_eq!(keys.slot_len(slot), expected.len());
            if expected.is_empty() {
                assert!(keys.slot_keys(slot, 10).is_empty());
                continue;
            }
            let all = keys.slot_keys(slot, usize::MAX);
            assert_eq!(all.len(), expected.len());
            assert_eq!(all.iter().map(|key| &**key).collect::<BTreeSet<_>>(), expected);
            let some = keys.slot_keys(slot, 3);
            assert_eq!(some.len(), expected.len().min(3));
            assert!(some.iter().all(|key| expected.contains(&**key)));
        }
    }
}

#[test]
fn slots_know_their_keys() {
    for stripes in [1, 8] {
        let space = Keyspace::new(2, stripes, StripeBy::Slot);
        let (mut model, mut prng) = (Model::new(), Prng::new(stripes as u64));
        let mut now = 0;
        for step in 0..40_000 {
            let db = prng.below(2) as usize;
            // Two slots have hundreds of keys, the others a few; the number of keys swells and shrinks.
            let n = prng.below(1_500);
            let key = match n % 4 {
                0 => format!("key:{n}"),
                tag => format!("{{{}}}:{n}", tag.min(2)),
            };
            let (key, births) = (key.into_bytes(), if step / 8_000 % 2 == 0 { 70 } else { 15 });
            let mut held = keys(&space, db, now);
            if prng.below(4_000) == 0 {
                held.flush(Some(db));
                drop(held);
                model.retain(|(at, _)| *at != db);
            } else if prng.below(4_000) == 0 {
                held.swap_dbs(0, 1);
                drop(held);
                model = model.into_iter().map(|(at, key)| (1 - at, key)).collect();
            } else if prng.below(10) == 0 {
                // It lives for one tick of the index of times, and is removed by the cycle below.
                held.set_string(&key, b"v", SetTtl::At(now + 1));
                drop(held);
                now += 128;
                let mut gone = Vec::new();
                for stripe in space.hold(space.all()).each() {
                    stripe.expire_step(now, &|_| false, usize::MAX, &mut gone);
                }
                assert_eq!(gone.len(), 1);
                model.remove(&(db, key));
            } else if prng.chance(births) {
                held.set_string(&key, b"v", SetTtl::Clear);
                drop(held);
                model.insert((db, key));
            } else {
                assert_eq!(held.remove(&key), model.remove(&(db, key)));
                drop(held);
            }
            if step % 8_000 == 7_999 {
                check(&space, &model);
            }
        }
    }
}

#[test]
fn one_slot_may_have_everything() {
    const KEYS: usize = 200_000;
    let space = Keyspace::new(1, 4, StripeBy::Slot);
    let slot = key_hash_slot(b"{t}");
    let mut notes = BTreeSet::new();
    let mut held = keys(&space, 0, 0);
    for i in 0..KEYS {
        let key = format!("{{t}}{i}").into_bytes();
        notes.insert(hash_bytes(&key) as u32);
        held.set_string(&key, b"", SetTtl::Clear);
    }
    drop(held);
    assert!(notes.len() < KEYS, "some keys share a note, or this test shows less than it should");

    let mut held = space.hold(StripeMask::of(space.stripe_of_slot(slot)));
    let data = held.stripe(space.stripe_of_slot(slot));
    let all: BTreeSet<_> = data.db(0).slot_keys(slot, usize::MAX).into_iter().collect();
    assert_eq!((all.len(), data.db(0).slot_len(slot)), (KEYS, KEYS));
    let index = data.db(0).slots.as_ref().unwrap().mem_usage();
    assert!(index < KEYS * 8 + (1 << 18), "{index} bytes");

    let (mut gone, mut steps) = (Vec::new(), 1);
    while data.remove_slot_step(0, slot, 1_000, &mut gone) {
        steps += 1;
    }
    assert_eq!((gone.len(), steps, data.db(0).len()), (KEYS, KEYS / 1_000, 0));
}

#[test]
fn without_cluster_mode_there_is_no_index() {
    let space = Keyspace::new(1, 4, StripeBy::Hash);
    let mut held = keys(&space, 0, 0);
    held.set_string(b"k", b"", SetTtl::Clear);
    assert_eq!(held.slot_len(key_hash_slot(b"k")), 0);
    assert!(held.slot_keys(key_hash_slot(b"k"), 10).is_empty());
}

#[test]
fn a_scan_sees_every_note_that_stays_while_leaves_split_and_merge() {
    for seed in 0..40 {
        let (mut rng, mut notes) = (stdx::Prng::new(seed), super::SlotNotes::default());
        let stay: Vec<u32> = (0..1 + seed * 20).map(|_| rng.below(1 << 32) as u32).collect();
        stay.iter().for_each(|note| notes.add(*note));
        let (mut others, mut seen, mut cursor) = (Vec::new(), std::collections::BTreeSet::new(), 0);
        loop {
            if rng.chance(40) {
                others.drain(..).for_each(|note| notes.remove(note));
            }
            for _ in 0..rng.below(2) * rng.below(2000) {
                others.push(rng.below(1 << 32) as u32);
                notes.add(others[others.len() - 1]);
            }
            let (leaf, next) = notes.step(cursor);
            seen.extend(leaf.iter().copied());
            cursor = next;
            if cursor == 0 {
                break;
            }
        }
        assert!(stay.iter().all(|note| seen.contains(note)), "seed {seed}");
    }
}
