//! What changes the checksum, and what must not.

use super::*;
use crate::testkit::Kit;
use keyspace::Keys;

/// The checksum of the key `k` after these commands.
fn after(lines: &[&str]) -> Checksum {
    let (mut kit, mut sum) = (Kit::default(), Checksum::default());
    for line in lines {
        assert!(!kit.line(line).reply.starts_with('-'), "{line}");
    }
    let mut keys = Keys::new(kit.space.hold(kit.space.all()), 0, kit.options);
    let mut entry = keys.take(b"k").unwrap();
    let mut put = |draft: Draft| {
        draft.bytes.chunks(5).for_each(|bytes| sum.add(0, bytes));
        Ok(())
    };
    ENCODER.drain(&mut entry, &mut put).unwrap();
    assert_eq!(sum.keys(), 1);
    sum
}

#[test]
fn each_difference_changes_it() {
    let group = ["xadd k 1-1 a b", "xgroup create k g 0"];
    let values: [&[&str]; 16] = [
        &["set k a"],
        &["set k b"],
        &["set k a px 5000"],
        &["set k a px 5001"],
        &["rpush k a b"],
        &["rpush k b a"],
        &["rpush k ab"],
        &["sadd k a b"],
        &["zadd k 1 a 2 b"],
        &["zadd k 2 a 1 b"],
        &["hset k a b"],
        &["hset k a b", "hexpire k 5 fields 1 a"],
        &group[..1],
        &group,
        &[group[0], group[1], "xreadgroup group g one streams k >"],
        &[group[0], group[1], "xreadgroup group g two streams k >"],
    ];
    let sums: std::collections::BTreeSet<u64> = values.iter().map(|it| after(it).sum()).collect();
    assert_eq!(sums.len(), values.len());
}

#[test]
fn order_and_encoding_do_not() {
    let long = "x".repeat(200);
    for (add, remove, extra) in [("sadd", "srem", ""), ("hset", "hdel", "v"), ("zadd", "zrem", "")]
    {
        let score = if add == "zadd" { "0" } else { "" };
        let (grow, shrink) =
            (format!("{add} k {score} {long} {extra}"), format!("{remove} k {long}"));
        assert_eq!(
            after(&[&format!("{add} k 1 2 3 4")]),
            after(&[&grow, &format!("{add} k 3 4 1 2"), &shrink])
        );
    }
    assert_eq!(after(&["set k 12"]), after(&["set k 1", "append k 2"]));
    assert_eq!(after(&["pfadd k a"]), after(&["pfadd k a", "pfcount k"]));
    let half = "y".repeat(400_000);
    let append = format!("append k {half}");
    assert_eq!(after(&[&format!("set k {half}{half}")]), after(&[&append, &append]));
}
