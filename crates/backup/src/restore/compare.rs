//! Whether a key that a server has now is still the one that was read, apart from expiry.

use commands::checksum::{Checksum, ENCODER};
use stdx::Draft;
use structures::{Entry, Hash, ValueRef};

use super::naming::Place;
use super::plan::show_key;
use super::reader::{Clock, SLACK_MS, Stored};
use super::state::Item;

const SHOWN_MAX: usize = 10;

/// The clocks of both sides, and how exactly an expiry time is known.
#[derive(Clone, Copy)]
pub struct Clocks {
    pub source: Clock,
    pub target: Clock,
    pub slack_ms: i64,
}

impl Clocks {
    /// A restore writes expiry times as they are, so only reading them back is inexact.
    pub fn of_restore(target: Clock) -> Clocks {
        Clocks { source: target, target, slack_ms: SLACK_MS }
    }

    /// For a reply that has just arrived.
    pub fn horizon(self) -> Horizon {
        let (now, slack_ms) = (self.target.now(), self.slack_ms);
        Horizon { keys: now + slack_ms, fields: now.max(self.source.now()) + slack_ms, slack_ms }
    }
}

/// The times by which a comparison is made.
#[derive(Clone, Copy)]
pub struct Horizon {
    /// Keys with an expiry time up to this may be gone.
    pub keys: i64,
    /// The same for the fields of hashes, whose times are by the source's clock.
    pub fields: i64,
    /// Expiry times that are closer than this count as equal.
    pub slack_ms: i64,
}

impl Horizon {
    pub fn is_same(self, expected: &Entry, found: Stored) -> bool {
        match found {
            Stored::Nothing => self.may_be_gone(expected),
            Stored::Unsupported(_) => false,
            Stored::Value(value, at) => {
                self.is_equal(expected, Entry::new(expected.key(), value, at))
            }
        }
    }

    pub fn has_ttl(self, expected: &Entry, expire_at: Option<i64>) -> bool {
        match (expected.stamp(), expire_at) {
            (Some(one), Some(other)) => one.abs_diff(other) <= self.slack_ms.unsigned_abs(),
            (one, other) => one == other,
        }
    }

    /// Whatever their names are.
    pub fn is_equal(self, expected: &Entry, found: Entry) -> bool {
        self.has_ttl(expected, found.stamp())
            && match (expected.value(), found.value()) {
                (ValueRef::Str(one), ValueRef::Str(other))
                    if one.with(|one| other.with(|it| it == one)) =>
                {
                    true
                }
                (ValueRef::Hash(one), ValueRef::Hash(other)) if one.has_times() => {
                    self.lasting_fields(one) == self.lasting_fields(other)
                }
                (ValueRef::Json(one), ValueRef::Json(other)) => {
                    one.view().is_shown_as(other.view())
                }
                _ => {
                    let found = Entry::new(expected.key(), found.take_value(), expected.stamp());
                    checksum(expected) == checksum(&found)
                }
            }
    }

    pub fn may_be_gone(self, entry: &Entry) -> bool {
        entry.stamp().is_some_and(|at| at <= self.keys)
            || matches!(entry.value(), ValueRef::Hash(it) if it.has_times() && self.lasting_fields(it).is_empty())
    }

    fn lasting_fields(self, hash: &Hash) -> Vec<(Vec<u8>, Vec<u8>, Option<i64>)> {
        let (mut fields, mut lasting) = (hash.iter(), Vec::new());
        while let Some((field, value, time)) = fields.next_timed() {
            if time.is_none_or(|at| at > self.fields) {
                lasting.push((field.with(<[u8]>::to_vec), value.with(<[u8]>::to_vec), time));
            }
        }
        lasting.sort_unstable();
        lasting
    }
}

/// It depends on neither order nor encoding, and covers a stream's groups and pending entries.
fn checksum(entry: &Entry) -> u64 {
    let (mut words, mut sum) = (Draft::default(), Checksum::default());
    (ENCODER.entry)(&mut words, &mut |_| Ok(()), entry).expect("only the callback can fail");
    sum.add(0, &words.bytes);
    sum.sum()
}

/// Counts keys, and remembers the first few.
#[derive(Clone, Default)]
pub struct Keys {
    pub count: u64,
    shown: Vec<String>,
}

impl Keys {
    pub fn add(&mut self, is_cluster: bool, db: usize, stored: &[u8], remark: &str) {
        let (place, key) = Place::of(is_cluster, db, stored);
        self.push(place, key, remark);
    }

    /// Under its name on the target.
    pub fn add_item(&mut self, item: &Item<'_>, remark: &str) {
        self.push(item.place, item.name, remark);
    }

    pub fn push(&mut self, place: Place, key: &[u8], remark: &str) {
        self.count += 1;
        if self.shown.len() < SHOWN_MAX {
            self.shown.push(format!("  db {} {} {remark}", place.number(), show_key(key)));
        }
    }
}

/// One line for each.
impl std::fmt::Display for Keys {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let more = (self.count > SHOWN_MAX as u64).then(|| "  and more".to_owned());
        f.write_str(&Vec::from_iter(self.shown.iter().cloned().chain(more)).join("\n"))
    }
}

#[cfg(test)]
mod tests {
    use structures::{Limits, Value};

    use super::*;

    const HORIZON: Horizon = Horizon { keys: 5000, fields: 5000, slack_ms: 1000 };

    fn hash(fields: &[(&str, Option<i64>)]) -> Value {
        let mut hash = Hash::new();
        for (field, time) in fields {
            hash.set(field.as_bytes(), b"v", &Limits::default());
            time.iter().for_each(|_| _ = hash.set_time(field.as_bytes(), *time));
        }
        Value::Hash(hash.into())
    }

    #[test]
    fn only_expiry_and_order_may_differ() {
        let (a, b, soon, late) = (("a", None), ("b", None), ("c", Some(4000)), ("d", Some(9000)));
        for (before, after, is_same) in [
            ((&[a, b][..], None), Some((&[b, a][..], None)), true),
            ((&[a, b], None), Some((&[a], None)), false),
            ((&[a], Some(9000)), Some((&[a], Some(9900))), true),
            ((&[a], Some(9000)), Some((&[a], Some(20_000))), false),
            ((&[a], Some(9000)), Some((&[a], None)), false),
            ((&[a], Some(9000)), None, false),
            ((&[a], Some(4000)), None, true),
            ((&[a, soon, late], None), Some((&[late, a], None)), true),
            ((&[a, soon, late], None), Some((&[a], None)), false),
            ((&[soon], None), None, true),
            ((&[soon, late], None), None, false),
        ] {
            let expected = Entry::new(b"k", hash(before.0), before.1);
            let found =
                after.map_or(Stored::Nothing, |(fields, at)| Stored::Value(hash(fields), at));
            assert_eq!(HORIZON.is_same(&expected, found), is_same, "{before:?} {after:?}");
        }
    }
}
