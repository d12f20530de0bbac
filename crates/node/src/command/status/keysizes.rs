//! `INFO keysizes`: histograms of the sizes of values, in powers of two.
//!
//! Redis updates them with every write. Here they take a walk over all keys, as KEYS does, so INFO has them only when they are named.
//! Source: the replies of redis-server 8.8.

use crate::NodeCtx;
use resp::info::Fields;
use std::collections::BTreeMap;
use structures::ValueRef;

const KINDS: [&str; 5] =
    ["strings_sizes", "lists_items", "sets_items", "zsets_items", "hashes_items"];

/// The index of its kind, and its size. The other types have no histogram.
fn measure(value: ValueRef<'_>) -> Option<(usize, usize)> {
    Some(match value {
        ValueRef::Str(text) => (0, text.len()),
        ValueRef::List(list) => (1, list.len()),
        ValueRef::Set(set) => (2, set.len()),
        ValueRef::Zset(zset) => (3, zset.len()),
        ValueRef::Hash(hash) => (4, hash.len()),
        ValueRef::Stream(_) | ValueRef::Json(_) | ValueRef::Bloom(_) => return None,
    })
}

/// The lowest size in a bucket, such as `0`, `512` or `1K`.
fn label(bucket: Option<u32>) -> String {
    let Some(power) = bucket else { return "0".into() };
    format!("{}{}", 1 << (power % 10), ["", "K", "M", "G", "T", "P", "E"][power as usize / 10])
}

/// The fields of the section.
pub(crate) fn keysizes(cx: &mut NodeCtx<'_, '_>) -> Fields {
    let (databases, is_routed) =
        (cx.node.keyspace.databases(), cx.session.info.databases.database().is_some());
    let mut histograms = BTreeMap::<(usize, usize), BTreeMap<Option<u32>, u64>>::new();
    let managed = &cx.node.slots.shard_group;
    cx.keys.each_stripe(|stripe| {
        for db in (0..databases).filter(|db| !is_routed || *db == 0 || managed.spreads(*db)) {
            for entry in stripe.db(db).table().iter() {
                let Some((kind, size)) = measure(entry.value()) else { continue };
                let db = if is_routed && db == 0 {
                    keyspace::split_numbered(entry.key()).0.into()
                } else {
                    db
                };
                *histograms
                    .entry((db, kind))
                    .or_default()
                    .entry(size.checked_ilog2())
                    .or_default() += 1;
            }
        }
    });
    let mut out = Fields::default();
    for ((db, kind), buckets) in histograms {
        let mut record = Fields::default();
        buckets.into_iter().for_each(|(bucket, count)| record.add(label(bucket), count));
        out.add(format!("db{db}_distrib_{}", KINDS[kind]), record);
    }
    out
}
