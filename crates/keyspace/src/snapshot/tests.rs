//! A pass with values in parts: what it hands out is the state at its start, whatever happens.

use super::*;
use crate::{ExpireRule, KeyOptions, Keys, Keyspace, MemoryPolicy, SetTtl, StripeBy, StripeMask};
use std::collections::BTreeMap;
use std::io::Write;
use stdx::{Prng, UnixMs};
use structures::{Limits, Part, StrRef, Value, ValueRef};

/// Of each key: its head, and its elements in order of their bytes.
type Picture = BTreeMap<(usize, Vec<u8>), (String, Vec<Vec<u8>>)>;

fn head(out: &mut Vec<u8>, entry: &Entry) {
    let len = match entry.value() {
        ValueRef::Set(set) => set.len(),
        ValueRef::Hash(hash) => hash.len(),
        ValueRef::Zset(zset) => zset.len(),
        _ => 0,
    };
    let key = String::from_utf8_lossy(entry.key()).into_owned();
    let line = format!("K {key} {:?} {} {len}\n", entry.stamp(), entry.type_name());
    out.extend_from_slice(line.as_bytes());
}

fn part(out: &mut Vec<u8>, part: Part<'_>) {
    let line = match part {
        Part::Member(member) => format!("E {member:?}\n"),
        Part::Field { field, value, time } => {
            format!("E {field:?} {} {} {time:?}\n", value.len(), hash_bytes(value))
        }
        Part::Scored { member, score } => format!("E {member:?} {score}\n"),
    };
    out.extend_from_slice(line.as_bytes());
}

fn whole(out: &mut Vec<u8>, entry: &Entry) {
    head(out, entry);
    match entry.value() {
        ValueRef::Str(text) => {
            let text = text.to_vec();
            let sum = structures::hash::hash_bytes(&text);
            out.extend_from_slice(format!("E {} {sum}\n", text.len()).as_bytes());
        }
        ValueRef::List(list) => {
            for (n, element) in list.iter().enumerate() {
                out.extend_from_slice(format!("E {n} {:?}\n", element.to_vec()).as_bytes());
            }
        }
        ValueRef::Set(set) => {
            set.iter().for_each(|m| m.with(|member| part(out, Part::Member(member))));
        }
        ValueRef::Hash(hash) => {
            let mut fields = hash.iter();
            while let Some((field, value, time)) = fields.next_timed() {
                let (field, value) = (field.to_vec(), value.to_vec());
                part(out, Part::Field { field: &field, value: &value, time });
            }
        }
        ValueRef::Zset(zset) => {
            for (member, score) in zset.iter() {
                member.with(|member| part(out, Part::Scored { member, score }));
            }
        }
        ValueRef::Json(_) | ValueRef::Bloom(_) => unreachable!("these tests make none"),
        ValueRef::Stream(stream) => {
            out.extend_from_slice(format!("E {}\n", stream.len()).as_bytes());
        }
    }
}

const ENCODER: PassEncoder = PassEncoder {
    entry: |out, _, entry| {
        whole(&mut out.bytes, entry);
        Ok(())
    },
    frame: |entry| {
        let mut frame = PartsFrame::default();
        head(&mut frame.before, entry);
        frame
    },
    parts: |out, _, parts| parts(&mut |one| part(&mut out.bytes, one)),
};

/// An encoder for tests that do not care about parts: `$whole` writes an entry at one go.
macro_rules! at_one_go {
    ($whole:expr) => {
        $crate::PassEncoder {
            entry: |out, _, entry| {
                $whole(&mut out.bytes, entry);
                Ok(())
            },
            frame: |entry| {
                let mut frame = structures::PartsFrame::default();
                $whole(&mut frame.before, entry);
                frame
            },
            parts: |_, _, parts| parts(&mut |_| {}),
        }
    };
}
pub(crate) use at_one_go;

/// The database and the bytes of what a pass has handed out.
pub(crate) fn bytes_of(encoder: &PassEncoder, handed: Handed) -> (usize, Vec<u8>) {
    match handed {
        Handed::Records { db, draft, .. } => (db, draft.bytes),
        Handed::Part { db, part } => (db, encoder.complete(part).bytes),
        Handed::Value { db, mut entry, .. }
        | Handed::Copy { db, mut entry, .. }
        | Handed::Rest { db, mut entry, .. } => {
            let mut bytes = Vec::new();
            let mut put = |draft: Draft| bytes.write_all(&draft.bytes);
            encoder.drain(&mut entry, &mut put).unwrap();
            (db, bytes)
        }
        Handed::Emptied(_) => (0, Vec::new()),
    }
}

/// Puts pieces together as a sink does, and insists on their order.
#[derive(Default)]
struct Sink {
    texts: BTreeMap<usize, Vec<u8>>,
    waiting: Vec<Handed>,
    in_value: Option<usize>,
}

impl Sink {
    fn add(&mut self, out: &mut Vec<Handed>) {
        for handed in out.drain(..) {
            match handed {
                Handed::Part { db, part: ValuePart { last, .. } } => {
                    assert!(self.in_value.is_none_or(|open| open == db));
                    self.in_value = (!last).then_some(db);
                    self.write(handed);
                }
                Handed::Rest { db, .. } => {
                    assert_eq!(self.in_value.take(), Some(db));
                    self.write(handed);
                }
                whole => self.waiting.push(whole),
            }
        }
        if self.in_value.is_none() {
            std::mem::take(&mut self.waiting).into_iter().for_each(|handed| self.write(handed));
        }
    }

    fn write(&mut self, handed: Handed) {
        let (db, bytes) = bytes_of(&ENCODER, handed);
        self.texts.entry(db).or_default().extend_from_slice(&bytes);
    }

    fn picture(&self) -> Picture {
        let mut picture = Picture::new();
        for (db, text) in &self.texts {
            let mut at = None;
            for line in text.split(|&b| b == b'\n').filter(|line| !line.is_empty()) {
                if line[0] == b'K' {
                    let key = line[2..].split(|&b| b == b' ').next().unwrap().to_vec();
                    let head = String::from_utf8(line.to_vec()).unwrap();
                    let old = picture.insert((*db, key.clone()), (head, Vec::new()));
                    assert!(old.is_none(), "{} came twice", String::from_utf8_lossy(&key));
                    at = Some((*db, key));
                } else {
                    let at = at.as_ref().expect("elements follow a head");
                    picture.get_mut(at).unwrap().1.push(line.to_vec());
                }
            }
        }
        picture.values_mut().for_each(|(_, elements)| elements.sort());
        picture
    }
}

fn picture(space: &Keyspace) -> Picture {
    let (mut sink, mut held) = (Sink::default(), space.hold(space.all()));
    for stripe in held.each() {
        for (db, part) in stripe.dbs.iter().enumerate() {
            let text = sink.texts.entry(db).or_default();
            part.table.iter().for_each(|entry| whole(text, entry));
        }
    }
    sink.picture()
}

fn keys(space: &Keyspace, db: usize, now: i64) -> Keys<'_> {
    let policy = MemoryPolicy::Lru;
    let expire = ExpireRule::Remove;
    let options = KeyOptions { now: UnixMs(now), expire, notify: 0, touch: true, policy };
    Keys::new(space.hold(space.all()), db, options)
}

const DBS: usize = 3;
const KEYS: u64 = 12;

fn name(prng: &mut Prng) -> Vec<u8> {
    let number = prng.below(KEYS);
    let prefix = ["{redoubt-db1}", "{redoubt-db1}", "{redoubt-db2}", ""][number as usize % 4];
    format!("{prefix}key:{number}").into_bytes()
}

/// Up to a few hundred changes of one value; big forms are the rule.
fn change_value(keys: &mut Keys<'_>, key: &[u8], prng: &mut Prng) {
    let limits = Limits::default();
    let kind = keys.peek(key).map_or("none", Entry::type_name);
    let count = if kind == "none" { prng.below(800) } else { prng.below(20) };
    let choice = prng.below(5);
    for _ in 0..=count {
        let element = format!("e{}", prng.below(900)).into_bytes();
        let number = prng.below(500);
        match (kind, choice) {
            ("hash", _) | ("none", 0) => {
                let hash = keys.hash_or_new(key).unwrap();
                match prng.below(8) {
                    0 | 1 => drop(hash.remove(&element)),
                    2 => drop(hash.set_time(&element, Some(number as i64 + 100_000))),
                    3 if prng.chance(20) => {
                        hash.set(&element, &element.repeat(33_000), &limits);
                    }
                    _ => drop(hash.set(&element, &vec![b'v'; number as usize], &limits)),
                }
                keys.fields_changed(key);
            }
            ("set", _) | ("none", 1) => {
                let set = keys.set_or_new(key).unwrap();
                match prng.below(3) {
                    0 => drop(set.remove(&element)),
                    _ => drop(set.add(&element, &limits)),
                }
            }
            ("zset", _) | ("none", 2) => {
                let zset = keys.zset_or_new(key).unwrap();
                match prng.below(3) {
                    0 => drop(zset.remove(&element)),
                    _ => drop(zset.insert(&element, number as f64, &limits)),
                }
            }
            ("list", _) | ("none", 3) => {
                let list = keys.list_or_new(key).unwrap();
                let element = element.repeat(1 + number as usize % 20);
                match prng.below(12) {
                    0 => drop(list.pop_front()),
                    1 => list.push_front(&element, &limits),
                    2 => drop(list.remove(1, &element)),
                    3 => drop(list.insert(&element, true, b"pivoted", &limits)),
                    4 => drop(list.set(number as i64, &element, &limits)),
                    5 if prng.chance(5) => list.trim(number as usize, 2000),
                    _ => list.push_back(&element, &limits),
                }
            }
            ("string", _) | ("none", _) => {
                if keys.peek(key).is_none() {
                    let len = [100_000, 300_000, 1_100_000][number as usize % 3];
                    keys.set_string(key, &vec![b's'; len], SetTtl::Clear);
                    break;
                }
                let at = prng.below(keys.peek(key).unwrap().str_len() as u64 * 33 / 32) as usize;
                keys.write(key).unwrap().write_str_at(at, &element);
            }
            _ => unreachable!(),
        }
    }
    keys.remove_if_empty(key);
}

fn change(space: &Keyspace, prng: &mut Prng, now: i64) {
    let db = prng.below(DBS as u64) as usize;
    let (mut keys, key) = (keys(space, db, now), name(prng));
    match prng.below(60) {
        0 => drop(keys.remove(&key)),
        1 => keys.set_string(&key, b"short", SetTtl::Keep),
        2 => {
            // RENAME, and MOVE.
            if let Some(entry) = keys.take(&key) {
                keys.db = prng.below(DBS as u64) as usize;
                let to = name(prng);
                keys.remove(&to);
                keys.insert(entry.rename(&to));
            }
        }
        3 => {
            // COPY
            let copy = keys.view(&key).map(|entry| {
                let mut copy = entry.clone().rename(b"copy");
                copy.set_mark(false);
                copy
            });
            if let Some(copy) = copy {
                keys.remove(b"copy");
                keys.insert(copy);
            }
        }
        4 if prng.chance(30) => drop(keys.flush(if prng.chance(50) { Some(db) } else { None })),
        5 if prng.chance(50) => keys.swap_dbs(db, prng.below(DBS as u64) as usize),
        6 => keys.put(&key, Value::Str(vec![b'p'; 2_000_000]), SetTtl::Clear),
        7 | 8 => drop(keys.set_expire(&key, Some(now + prng.below(40) as i64))),
        9 => drop(keys.set_expire(&key, None)),
        10 => {
            drop(keys);
            let stripe = prng.below(space.stripes() as u64) as usize;
            space.hold(StripeMask::of(stripe)).stripe(stripe).expire_step(
                now,
                &|_| false,
                5,
                &mut Vec::new(),
            );
        }
        11 => {
            drop(keys);
            let stripe = space.stripe_of(&key);
            space.hold(StripeMask::of(stripe)).stripe(stripe).evict(
                db,
                &key,
                crate::Evictable { volatile: false, databases: None },
            );
        }
        12 => drop(keys.peek(&key).is_some()),
        13 => keys.set_string(&key, &vec![b'l'; prng.below(200_000) as usize], SetTtl::Keep),
        14 | 15 => keys.flush_pinned(1 + prng.below(2) as u16),
        _ => change_value(&mut keys, &key, prng),
    }
}

fn no_trace(space: &Keyspace) {
    assert_eq!(space.snapshot_held(), 0, "nothing is held any more");
    for stripe in space.hold(space.all()).each() {
        assert!(stripe.pass.is_none());
        for db in &mut stripe.dbs {
            assert!(db.pass.is_none());
            let mut cursor = 0;
            loop {
                cursor = db.table.scan_mut(cursor, &mut |entry| {
                    assert!(!entry.mark() && entry.parts_head().is_none());
                });
                if cursor == 0 {
                    break;
                }
            }
        }
    }
}

fn one_pass(space: &Keyspace, prng: &mut Prng, now: &mut i64, wanted: bool) {
    let mut expected = picture(space);
    // Now and then only half of the slots are wanted.
    let slots: Option<SlotBits> =
        prng.chance(30).then(|| Arc::new(std::array::from_fn(|_| prng.next_u64() as u8)));
    if let Some(slots) = &slots {
        expected.retain(|(_, key), _| {
            let slot = usize::from(key_hash_slot(key));
            slots[slot / 8] & (1 << (slot % 8)) != 0
        });
    }
    assert!(space.begin_pass(slots.as_ref(), ENCODER, || ()));
    let (mut sink, mut out, mut count) = (Sink::default(), Vec::new(), 0);
    // What a helper has, which comes later.
    let mut ahead = Vec::new();
    let budget = prng.between(20, 6000) as usize;
    let mut steps_left = if wanted { u64::MAX } else { prng.below(30) };
    let mut at = 0;
    loop {
        for _ in 0..prng.below(4) {
            *now += prng.below(3) as i64;
            change(space, prng, *now);
        }
        let any = prng.below(space.stripes() as u64) as usize;
        if prng.chance(20) {
            space.hold(StripeMask::of(any)).stripe(any).take_pre_images(&mut out);
        }
        if prng.chance(30) {
            space.hold(StripeMask::of(any)).stripe(any).pass_ahead(budget, &mut ahead, &mut count);
            let in_parts = |handed| matches!(handed, &Handed::Part { .. } | &Handed::Rest { .. });
            assert!(!ahead.iter().any(in_parts), "the pass alone does that");
        }
        if prng.chance(20) {
            out.append(&mut ahead);
        }
        if steps_left == 0 {
            space.hold(space.all()).each().for_each(|stripe| stripe.abandon_pass());
        }
        steps_left = steps_left.saturating_sub(1);
        let (stripe, mut held) = space.hold_for_pass(at);
        let progress = held.stripe(stripe).pass_step(budget, &mut out, &mut count);
        drop(held);
        if wanted {
            sink.add(&mut out);
        }
        if progress == PassProgress::More || stripe != at {
            continue;
        }
        at += 1;
        if at == space.stripes() {
            match space.end_pass() {
                PassProgress::More => at = 0,
                progress => break assert_eq!(progress, PassProgress::Done),
            }
        }
    }
    out.append(&mut ahead);
    if wanted {
        sink.add(&mut out);
        assert!(sink.in_value.is_none() && sink.waiting.is_empty());
        let got = sink.picture();
        for (at, value) in &expected {
            let other = got.get(at).unwrap_or_else(|| panic!("{} is missing", value.0));
            assert_eq!(other.0, value.0);
            assert!(other.1 == value.1, "{}: {} elements", value.0, other.1.len());
        }
        assert_eq!(got.len(), expected.len());
    }
    drop(out);
    no_trace(space);
}

#[test]
fn a_pass_in_parts_sees_the_state_at_its_start() {
    for seed in 0..12 {
        let mut prng = Prng::new(seed);
        let stripes = [1, 2, 8][seed as usize % 3];
        let space =
            Keyspace::new(DBS, stripes, [StripeBy::Hash, StripeBy::Slot][seed as usize % 2]);
        let mut now = 0;
        for round in 0..6 {
            (0..60).for_each(|_| change(&space, &mut prng, now));
            one_pass(&space, &mut prng, &mut now, round % 4 != 3);
        }
    }
}

/// Of keys and elements.
const ONE_BYTE_EACH: PassEncoder = PassEncoder {
    entry: |out, _, _| out.bytes.write_all(b"e"),
    frame: |_| PartsFrame::default(),
    parts: |out, _, parts| parts(&mut |_| out.bytes.push(0)),
};

/// Walks the only stripe in steps of 32,000: what each has encoded.
fn bytes_of_steps(space: &Keyspace) -> Vec<usize> {
    let (mut held, mut steps) = (space.hold(space.all()), Vec::new());
    loop {
        let mut out = Vec::new();
        let progress = held.stripe(0).pass_step(32_000, &mut out, &mut 0);
        let encoded = out.iter().map(|handed| match handed {
            Handed::Records { draft, .. } => draft.bytes.len(),
            Handed::Part { part, .. } => part.draft.bytes.len(),
            _ => 0,
        });
        steps.push(encoded.sum());
        if progress != PassProgress::More {
            return steps;
        }
    }
}

/// An encoder that makes one byte of a thousand does not make a step a thousand times as long.
#[test]
fn a_step_is_bounded_by_what_it_reads() {
    let space = Keyspace::new(1, 1, StripeBy::Hash);
    let mut k = keys(&space, 0, 0);
    for n in 0..2000 {
        let text = format!("{n:01000}");
        k.insert(Entry::new_str(format!("k{n}").as_bytes(), text.as_bytes(), None));
        k.set_or_new(b"set").unwrap().add(text.as_bytes(), &Limits::default());
    }
    drop(k);
    assert!(space.begin_pass(None, ONE_BYTE_EACH, || ()));
    let steps = bytes_of_steps(&space);
    assert!(steps.iter().all(|encoded| *encoded < 80), "{steps:?}");
    assert_eq!(steps.iter().sum::<usize>(), 4000);
}

/// A bucket may hold a dozen values of 64 KiB.
#[test]
fn a_step_copies_one_long_text_at_most() {
    let (space, text) = (Keyspace::new(1, 1, StripeBy::Hash), vec![b'v'; 50_000]);
    let mut k = keys(&space, 0, 0);
    for n in 0..100u8 {
        k.set_string(&[n], &text, SetTtl::Clear);
        k.hash_or_new(b"hash").unwrap().set(&[n], &text, &Limits::default());
    }
    drop(k);
    assert!(space.begin_pass(None, ONE_BYTE_EACH, || ()));
    let steps = bytes_of_steps(&space);
    assert_eq!((steps.iter().max(), steps.iter().sum()), (Some(&1), 200));
}

#[test]
fn no_step_copies_the_long_value_of_a_field() {
    let (space, text) = (Keyspace::new(1, 1, StripeBy::Hash), vec![b'v'; 100_000]);
    for n in 0..10u8 {
        keys(&space, 0, 0).hash_or_new(b"hash").unwrap().set(&[n], &text, &Limits::default());
    }
    assert!(space.begin_pass(None, ONE_BYTE_EACH, || ()));
    keys(&space, 0, 0).hash_or_new(b"hash").unwrap().remove(&[3]);
    let steps = bytes_of_steps(&space);
    assert!(steps.len() >= 10 && steps.iter().all(|encoded| *encoded == 0), "{steps:?}");
}

#[test]
fn a_long_string_that_goes_is_not_copied() {
    let (space, text) = (Keyspace::new(1, 1, StripeBy::Hash), vec![b'v'; 100_000]);
    for key in [b"deleted", b"changed"] {
        keys(&space, 0, 0).set_string(key, &text, SetTtl::At(5000));
    }
    let expected = picture(&space);
    assert!(space.begin_pass(None, ENCODER, || ()));
    keys(&space, 0, 0).remove(b"deleted");
    keys(&space, 0, 0).set_string(b"changed", b"new", SetTtl::Keep);
    assert_eq!(keys(&space, 0, 0).expire_time(b"changed"), Some(Some(5000)));
    let (mut out, mut sink) = (Vec::new(), Sink::default());
    while space.hold(space.all()).stripe(0).pass_step(100, &mut out, &mut 0) == PassProgress::More {
    }
    assert!(matches!(out[..], [Handed::Value { .. }, Handed::Value { .. }]));
    sink.add(&mut out);
    assert!(sink.picture() == expected && space.end_pass() == PassProgress::Done);
    no_trace(&space);
}

/// Pages of a cache, say, whose time is renewed at each hit.
#[test]
fn neither_the_pass_nor_a_new_time_copies_a_long_string() {
    let (space, text) = (Keyspace::new(1, 1, StripeBy::Hash), vec![b'v'; 500_000]);
    let address = |entry: &Entry| match entry.value() {
        ValueRef::Str(StrRef::Bytes(bytes)) => bytes.as_ptr(),
        _ => panic!("not a string in one piece"),
    };
    for key in [b"renewed", b"resting"] {
        keys(&space, 0, 0).set_string(key, &text, SetTtl::Clear);
    }
    let expected = picture(&space);
    assert!(space.begin_pass(None, ENCODER, || ()));
    keys(&space, 0, 0).set_expire(b"renewed", Some(5000));
    // A SET would make it the snapshot's alone, and no key may be evicted for that.
    assert!(space.snapshot_held() >= 500_000);
    let (mut out, mut sink) = (Vec::new(), Sink::default());
    while space.hold(space.all()).stripe(0).pass_step(100, &mut out, &mut 0) == PassProgress::More {
    }
    for handed in &out {
        let Handed::Copy { entry, .. } = handed else { panic!("it was encoded under the lock") };
        let mut keys = keys(&space, 0, 0);
        assert_eq!(address(entry), address(keys.peek(entry.key()).unwrap()));
        keys.set_string(entry.key(), &vec![b'w'; text.len()], SetTtl::Clear);
    }
    sink.add(&mut out);
    assert!(sink.picture() == expected && space.end_pass() == PassProgress::Done);
    no_trace(&space);
}

/// However big a value is, renaming it writes nothing, and the snapshot has it under its old name.
#[test]
fn a_renamed_value_is_finished_where_it_went() {
    let space = Keyspace::new(2, 8, StripeBy::Hash);
    let mut k = keys(&space, 0, 0);
    for n in 0..5000 {
        k.set_or_new(b"first").unwrap().add(format!("m{n}").as_bytes(), &Limits::default());
    }
    drop(k);
    let expected = picture(&space);
    assert!(space.begin_pass(None, ENCODER, || ()));
    let (mut sink, mut out, mut count, mut at, mut moves) = (Sink::default(), Vec::new(), 0, 0, 0);
    loop {
        // Also while it is being written.
        let (from, to) = (format!("name{moves}"), format!("name{}", moves + 1));
        let from = if moves == 0 { b"first" } else { from.as_bytes() };
        let mut k = keys(&space, moves % 2, 0);
        let entry = k.take(from).unwrap();
        moves += 1;
        k.db = moves % 2;
        k.insert(entry.rename(to.as_bytes()));
        drop(k);
        assert!(space.snapshot_held() < 1000);
        let (stripe, mut held) = space.hold_for_pass(at);
        let progress = held.stripe(stripe).pass_step(3000, &mut out, &mut count);
        drop(held);
        assert!(out.iter().all(|handed| match handed {
            Handed::Part { part, .. } => part.draft.bytes.len() < 4000,
            _ => false,
        }));
        sink.add(&mut out);
        if progress == PassProgress::Done && stripe == at {
            at += 1;
        }
        if at == space.stripes() {
            match space.end_pass() {
                PassProgress::More => at = 0,
                progress => break assert_eq!(progress, PassProgress::Done),
            }
        }
    }
    assert!(moves > 20);
    assert!(sink.picture() == expected);
    no_trace(&space);
}

#[test]
fn what_is_held_is_counted() {
    let space = Keyspace::new(1, 1, StripeBy::Hash);
    let mut k = keys(&space, 0, 0);
    for n in 0..5000 {
        k.set_or_new(b"set").unwrap().add(format!("m{n}").as_bytes(), &Limits::default());
    }
    drop(k);
    let size = space.hold(space.all()).stripe(0).dbs[0].table.iter().next().unwrap().mem_usage();
    assert!(space.begin_pass(None, ENCODER, || ()));
    let mut k = keys(&space, 0, 0);
    k.set_or_new(b"set").unwrap().remove(b"m17");
    assert!((1..500).contains(&space.snapshot_held()), "one element");
    k.remove(b"set");
    let held = space.snapshot_held() as usize;
    assert!((size / 2..size * 2).contains(&held), "the whole set");
    assert!(k.changes.trash.is_empty(), "the snapshot frees it");
    drop(k);
    let (mut out, mut count) = (Vec::new(), 0);
    let mut held = space.hold(space.all());
    while held.stripe(0).pass_step(100, &mut out, &mut count) == PassProgress::More {}
    drop(held);
    assert_eq!(space.end_pass(), PassProgress::Done);
    let mut sink = Sink::default();
    sink.add(&mut out);
    assert_eq!(sink.picture()[&(0, b"set".to_vec())].1.len(), 5000);
    no_trace(&space);
}

/// Nothing more is copied out of it from then on, however long the pass takes to come there.
#[test]
fn a_value_that_a_writer_changes_is_written_next() {
    let space = Keyspace::new(2, 1, StripeBy::Hash);
    let mut k = keys(&space, 0, 0);
    (0..5000).for_each(|n| k.set_string(format!("k{n}").as_bytes(), b"small", SetTtl::Clear));
    k.db = 1;
    for n in 0..500 {
        k.set_or_new(b"set").unwrap().add(format!("m{n}").as_bytes(), &Limits::default());
    }
    drop(k);
    assert!(space.begin_pass(None, ENCODER, || ()));
    keys(&space, 1, 0).set_or_new(b"set").unwrap().remove(b"m17");
    let (mut held, mut out, mut count) = (space.hold(space.all()), Vec::new(), 0);
    assert!(held.stripe(0).has_parts());
    while held.stripe(0).has_parts() {
        held.stripe(0).pass_step(1000, &mut out, &mut count);
    }
    drop(held);
    assert!(count < 50, "{count} keys");
    keys(&space, 1, 0).set_or_new(b"set").unwrap().remove(b"m18");
    assert_eq!(space.snapshot_held(), 0);
}

#[test]
fn flushed_tables_are_counted_until_they_are_written() {
    let space = Keyspace::new(1, 1, StripeBy::Hash);
    let mut k = keys(&space, 0, 0);
    (0..1000).for_each(|n| k.set_string(format!("k{n}").as_bytes(), &[b'v'; 1000], SetTtl::Clear));
    drop(k);
    assert!(space.begin_pass(None, ENCODER, || ()));
    keys(&space, 0, 0).flush(None);
    assert!((1_000_000..1_200_000).contains(&space.snapshot_held()), "{}", space.snapshot_held());
    let mut held = space.hold(space.all());
    while held.stripe(0).pass_step(9000, &mut Vec::new(), &mut 0) == PassProgress::More {}
    assert_eq!(space.snapshot_held(), 0);
}
