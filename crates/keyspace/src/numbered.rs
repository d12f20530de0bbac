//! The router's numbered databases on a cluster: key `k` of database 3 is stored in database 0 as `{redoubt-db3}k`.
//!
//! Eviction tells them apart, so each stripe of a cluster node counts their keys.

use std::collections::BTreeMap;

/// How the stored names begin. Stored data depends on it.
pub const NUMBERED_PREFIX: &str = "{redoubt-db";

/// The numbered database of a stored name, and the key within it. Other names belong to database 0.
#[inline]
pub fn split_numbered(stored: &[u8]) -> (u16, &[u8]) {
    let numbered = || {
        let rest = stored.strip_prefix(NUMBERED_PREFIX.as_bytes())?;
        let end = rest.iter().position(|&byte| byte == b'}')?;
        let number = u16::try_from(stdx::parse_i64(&rest[..end])?).ok()?;
        (number != 0).then(|| (number, &rest[end + 1..]))
    };
    numbered().unwrap_or((0, stored))
}

/// Keys, and keys with a TTL, of each numbered database but 0.
#[derive(Default)]
pub(crate) struct NumberedCounts(BTreeMap<u16, (usize, usize)>);

impl NumberedCounts {
    #[inline]
    pub(crate) fn change(&mut self, key: &[u8], keys: isize, volatile: isize) {
        let (number @ 1.., _) = split_numbered(key) else { return };
        let counts = self.0.entry(number).or_default();
        *counts = (counts.0.wrapping_add_signed(keys), counts.1.wrapping_add_signed(volatile));
        if counts.0 == 0 {
            self.0.remove(&number);
        }
    }

    /// Each database with its number of keys, or of those with a TTL.
    pub(crate) fn each(&self, volatile: bool) -> impl Iterator<Item = (usize, usize)> {
        let count = move |&(all, with_ttl)| if volatile { with_ttl } else { all };
        self.0.iter().map(move |(&number, counts)| (number.into(), count(counts)))
    }
}
