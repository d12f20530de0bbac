//! The router's databases on a cluster. They all live in the nodes' database 0.
//!
//! A *pinned* database prefixes its keys with a hash tag, so it lives in one slot: key `k` of database 3 is stored as `{redoubt-db3}k`.
//! Database 0 is either pinned too, as `{redoubt-pin0}k`, or *spread* over all slots under its plain names. Stored data depends on
//! these prefixes. Each stripe of a cluster node indexes the keys of the pinned databases; see `slots.rs`.

use stdx::{NUMBERED_PREFIX, PINNED_0_PREFIX};

/// One of the router's databases.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Database {
    /// Database 0 under its plain names.
    #[default]
    Spread,
    /// The database with this number, in one slot.
    Pinned(u16),
}

impl Database {
    /// What clients give to SELECT.
    pub fn number(self) -> u16 {
        match self {
            Database::Spread => 0,
            Database::Pinned(number) => number,
        }
    }

    /// The stored name of a key. The prefix has no glob characters, so this works for patterns too.
    pub fn stored(self, key: &[u8]) -> Vec<u8> {
        match self {
            Database::Spread => key.to_vec(),
            Database::Pinned(0) => [PINNED_0_PREFIX.as_bytes(), key].concat(),
            Database::Pinned(number) => {
                let mut name = Vec::with_capacity(NUMBERED_PREFIX.len() + 6 + key.len());
                name.extend_from_slice(NUMBERED_PREFIX.as_bytes());
                stdx::push_u64(&mut name, number.into());
                name.push(b'}');
                name.extend_from_slice(key);
                name
            }
        }
    }

    /// The slot of all its keys, if it is pinned.
    pub fn slot(self) -> Option<u16> {
        (self != Database::Spread).then(|| stdx::key_hash_slot(&self.stored(b"")))
    }

    /// The database of a stored name, and the key within it.
    #[inline]
    pub fn split(stored: &[u8]) -> (Database, &[u8]) {
        let numbered = || {
            let rest = stored.strip_prefix(NUMBERED_PREFIX.as_bytes())?;
            let end = rest.iter().position(|&byte| byte == b'}')?;
            let number = u16::try_from(stdx::parse_i64(&rest[..end])?).ok()?;
            (number != 0).then(|| (Database::Pinned(number), &rest[end + 1..]))
        };
        let zero = || Some((Database::Pinned(0), stored.strip_prefix(PINNED_0_PREFIX.as_bytes())?));
        numbered().or_else(zero).unwrap_or((Database::Spread, stored))
    }

    /// The key that a stored name has here, unless it belongs to another database.
    pub fn visible(self, stored: &[u8]) -> Option<&[u8]> {
        let (database, key) = Database::split(stored);
        (database == self).then_some(key)
    }
}

/// The number of a stored name's database, and the key within it.
#[inline]
pub fn split_numbered(stored: &[u8]) -> (u16, &[u8]) {
    let (database, key) = Database::split(stored);
    (database.number(), key)
}

#[cfg(test)]
mod tests {
    use super::Database::{self, Pinned, Spread};

    #[test]
    fn stored_names_keep_their_format_and_slot() {
        for (number, name) in [(12, "{redoubt-db12}a{tag}"), (0, "{redoubt-pin0}a{tag}")] {
            let stored = Pinned(number).stored(b"a{tag}");
            assert_eq!(stored, name.as_bytes());
            assert_eq!(Some(stdx::key_hash_slot(&stored)), Pinned(number).slot());
            assert_eq!(Database::split(&stored), (Pinned(number), &b"a{tag}"[..]));
            assert_eq!([Spread, Pinned(1)].map(|other| other.visible(&stored)), [None, None]);
        }
        for key in ["{redoubt-db0}a", "{redoubt-db01}a", "{redoubt-db1", "{redoubt-db}"] {
            assert_eq!(Spread.visible(key.as_bytes()), Some(key.as_bytes()));
        }
    }
}
