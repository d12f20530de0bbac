//! Whether both servers hold the same data.

use std::collections::BTreeSet;

use anyhow::Result;

use super::compare::{Compare, sorted};
use super::session::Session;
use super::versions::Version;
use crate::wire::{Value, render};

/// From this version on the digest of a sorted set is made of the shortest text of its scores. Ours stays that of 7.0, so
/// beside such a server sorted sets are compared by their members and scores.
const OTHER_DIGEST: Version = Version(7, 2);

impl Session {
    /// DEBUG DIGEST over everything; if it differs, the keys that do.
    pub fn compare_data(&mut self) -> Result<()> {
        if self.tainted {
            return Ok(());
        }
        let (a, b) = self.both(&["DEBUG", "DIGEST"])?;
        // A router on a cluster refuses it.
        if a == b {
            return Ok(());
        }
        let (here, sent) = (self.db.clone(), self.sent);
        for db in 0..16 {
            self.both(&["SELECT", &db.to_string()])?;
            self.db = db.to_string().into_bytes();
            let (keys_a, keys_b) = self.both(&["KEYS", "*"])?;
            self.expect(&["KEYS", "*"], Compare::Sorted, &keys_a, &keys_b);
            let keys = [sorted(&keys_a), sorted(&keys_b)].concat();
            for key in keys.iter().filter_map(Value::bytes).collect::<BTreeSet<_>>() {
                self.compare_value(key)?;
                self.check(&[b"TTL", key], Compare::Within(2))?;
            }
        }
        if !self.tainted && self.yardstick < OTHER_DIGEST && self.cluster.is_none() {
            self.expect(&["DEBUG", "DIGEST"], Compare::Exact, &a, &b);
        }
        self.both(&[&b"SELECT"[..], &here])?;
        // These are not among the commands that a run was asked for.
        (self.db, self.sent) = (here, sent);
        Ok(())
    }

    /// DEBUG DIGEST-VALUE of a key; if it differs, both values.
    pub fn compare_value(&mut self, key: &[u8]) -> Result<()> {
        let words = [&b"DEBUG"[..], b"DIGEST-VALUE", key];
        let (a, b) = self.both(&words)?;
        if a == b {
            return Ok(());
        }
        let kind = self.both(&[b"TYPE", key])?.0;
        let read: Vec<&[u8]> = match kind.bytes() {
            Some(b"string") => vec![b"GET", key],
            Some(b"list") => vec![b"LRANGE", key, b"0", b"-1"],
            Some(b"zset") => vec![b"ZRANGE", key, b"0", b"-1", b"WITHSCORES"],
            Some(b"stream") => vec![b"XRANGE", key, b"-", b"+"],
            _ => vec![b"DUMP", key],
        };
        if self.cluster.is_some() {
            let (read, compare) = match kind.bytes() {
                Some(b"hash") => (vec![&b"HGETALL"[..], key], Compare::Pairs),
                Some(b"set") => (vec![&b"SMEMBERS"[..], key], Compare::Sorted),
                _ => (read, Compare::Exact),
            };
            return self.check(&read, compare).map(drop);
        }
        if kind.bytes() == Some(b"zset") && self.yardstick >= OTHER_DIGEST {
            return self.check(&read, Compare::Exact).map(drop);
        }
        // Valkey's digest of a hash ignores which fields have a TTL.
        if kind.bytes() == Some(b"hash") && self.yardstick >= Version(9, 0) {
            return self.check(&[b"HGETALL", key], Compare::Pairs).map(drop);
        }
        let (a, b) = self.both(&read)?;
        let (kind, a, b) = (render(&kind, 100), render(&a, 4000), render(&b, 4000));
        self.complain(&words, format!("{kind}\n    a: {a}\n    b: {b}"));
        Ok(())
    }
}
