//! Makes one report of HOTKEYS GET from those of the shards.

use super::admin::pairs;
use crate::frame;
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// Each report is a shard's map. `None` if one has an unexpected shape.
pub fn merge(reports: &[&[u8]]) -> Option<Vec<u8>> {
    let mut fields: Vec<(&[u8], Vec<&[u8]>)> = Vec::new();
    for (name, value) in reports.iter().flat_map(|report| pairs(report)) {
        let name = frame::string(name)?;
        match fields.iter_mut().find(|(known, _)| *known == name) {
            Some((_, values)) => values.push(value),
            None => fields.push((name, vec![value])),
        }
    }
    let counts =
        fields.extract_if(.., |(name, _)| *name == b"count").flat_map(|(_, values)| values);
    let count = counts.filter_map(frame::integer).max().map_or(usize::MAX, |count| count as usize);
    let protocol =
        if reports[0][0] == b'%' { resp::Protocol::Resp3 } else { resp::Protocol::Resp2 };
    Some(frame::reply(protocol, |reply| {
        reply.array(1);
        reply.map(fields.len());
        for (name, values) in &fields {
            reply.bulk(name);
            let numbers = values.iter().filter_map(|value| frame::integer(value));
            match *name {
                b"selected-slots" => slots(reply, values),
                b"by-cpu-time-us" | b"by-net-bytes" => keys(reply, values, count),
                b"collection-start-time-unix-ms" => reply.integer(numbers.min().unwrap_or(0)),
                b"tracking-active" | b"sample-ratio" | b"collection-duration-ms" => {
                    reply.integer(numbers.max().unwrap_or(0));
                }
                _ => reply.integer(numbers.fold(0, i64::saturating_add)),
            }
        }
    }))
}

/// Joins ranges that touch. A range of one slot has one number.
fn slots(reply: &mut resp::Reply, lists: &[&[u8]]) {
    let ends = |range| {
        let numbers = || frame::elements(range).filter_map(frame::integer);
        numbers().next().zip(numbers().last())
    };
    let mut ranges: Vec<_> =
        lists.iter().flat_map(|list| frame::elements(list)).filter_map(ends).collect();
    ranges.sort_unstable();
    ranges.dedup_by(|next, kept| {
        let touches = next.0 <= kept.1.saturating_add(1);
        if touches {
            kept.1 = kept.1.max(next.1);
        }
        touches
    });
    reply.array(ranges.len());
    for (first, last) in ranges {
        let ends = &[first, last][..if first == last { 1 } else { 2 }];
        reply.array(ends.len());
        ends.iter().for_each(|&slot| reply.integer(slot));
    }
}

/// Keys get the names that clients use. As on one server, equal names in several databases count as one key.
fn keys(reply: &mut resp::Reply, lists: &[&[u8]], count: usize) {
    let mut costs = BTreeMap::<&[u8], i64>::new();
    for (key, cost) in lists.iter().flat_map(|list| pairs(list)) {
        let name = keyspace::split_numbered(frame::string(key).unwrap_or_default()).1;
        let sum = costs.entry(name).or_default();
        *sum = sum.saturating_add(frame::integer(cost).unwrap_or(0));
    }
    let mut costs = Vec::from_iter(costs);
    costs.sort_by_key(|(_, cost)| Reverse(*cost));
    costs.truncate(count);
    reply.array(2 * costs.len());
    for (name, cost) in costs {
        reply.bulk(name);
        reply.integer(cost);
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn two_shards_report_as_one_server() {
        let report = |active, slots, start, keys| {
            format!(
                "%6 $15 tracking-active :{active} $14 selected-slots {slots} $29 collection-start-time-unix-ms :{start} \
                 $15 total-net-bytes :10 $5 count :2 $12 by-net-bytes {keys} "
            )
            .replace(' ', "\r\n")
        };
        let first = report(0, "*2 *2 :0 :9 *1 :30", 7, "*4 $1 b :5 $1 a :4");
        let second = report(1, "*1 *2 :10 :19", 6, "*4 $14 {redoubt-db1}a :3 $1 c :1");
        let merged = super::merge(&[first.as_bytes(), second.as_bytes()]).unwrap();
        assert_eq!(
            String::from_utf8(merged).unwrap().replace("\r\n", " "),
            "*1 %5 $15 tracking-active :1 $14 selected-slots *2 *2 :0 :19 *1 :30 $29 collection-start-time-unix-ms :6 \
             $15 total-net-bytes :20 $12 by-net-bytes *4 $1 a :7 $1 b :5 "
        );
    }
}
