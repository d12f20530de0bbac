//! Where the databases that an application sees are stored. A group has real ones, and a cluster has the router's ranges of
//! names; see `docs/internals/databases.md`.

use std::borrow::Cow;

use keyspace::Database;
use stdx::key_hash_slot;

/// A real database, and a range of names in it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Place {
    pub db: usize,
    pub range: Database,
}

impl Place {
    pub fn real(db: usize) -> Place {
        Place { db, range: Database::Spread }
    }

    /// The place of a stored name, and the key that the application sees.
    pub fn of(is_cluster: bool, db: usize, stored: &[u8]) -> (Place, &[u8]) {
        let (range, key) = if is_cluster && db == 0 {
            Database::split(stored)
        } else {
            (Database::Spread, stored)
        };
        (Place { db, range }, key)
    }

    /// What the application gives to SELECT.
    pub fn number(self) -> usize {
        self.db + usize::from(self.range.number())
    }

    pub fn stored(self, key: &[u8]) -> Cow<'_, [u8]> {
        if self.range == Database::Spread { key.into() } else { self.range.stored(key).into() }
    }
}

/// How a target stores databases.
#[derive(Clone, Default)]
pub struct Naming {
    pub is_cluster: bool,
    /// It is a cluster with real databases, as Valkey's can be.
    pub can_select: bool,
    /// The layout of database 0, if the cluster has settled on one.
    pub zero: Option<Database>,
    /// The spread databases of `redoubt node --shards`. Its others are pinned.
    pub spread: Option<std::collections::BTreeSet<u16>>,
}

impl Naming {
    /// Where keys from `source` go to appear in database `number`.
    pub fn place(&self, source: Place, number: usize) -> Place {
        let range = match u16::try_from(number) {
            _ if !self.is_cluster => return Place::real(number),
            Ok(it) if self.spread.as_ref().is_some_and(|all| all.contains(&it)) => {
                return Place::real(number);
            }
            Ok(number) if self.spread.is_some() => Database::Pinned(number),
            Ok(0) => self.zero.unwrap_or(if source.number() == 0 {
                source.range
            } else {
                Database::Spread
            }),
            Ok(number) if !self.can_select || source.range != Database::Spread => {
                Database::Pinned(number)
            }
            _ => return Place::real(number),
        };
        Place { db: 0, range }
    }
}

/// A key that a restore keeps beside the application's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Companion {
    /// A large value that is still arriving. It begins with the name of its key, so that ACL patterns cover it.
    Staged,
    /// A part of the [record](super::record) of what has been brought.
    Merged,
}

impl Companion {
    fn word(self) -> &'static str {
        match self {
            Companion::Staged => ":redoubt-staged:",
            Companion::Merged => ":redoubt-merged:",
        }
    }

    /// Its name, which in a cluster is in the key's slot.
    pub fn name(self, key: &[u8], id: u64, is_cluster: bool) -> Vec<u8> {
        let (mut name, slot) = (
            [key, format!("{}{id:016x}00000000", self.word()).as_bytes()].concat(),
            key_hash_slot(key),
        );
        let (end, mut attempt) = (name.len() - 8, 0_u32);
        while is_cluster && key_hash_slot(&name) != slot {
            attempt += 1;
            name[end..].copy_from_slice(format!("{attempt:08x}").as_bytes());
        }
        name
    }

    /// The number that [`Companion::name`] was given.
    pub fn id(name: &[u8]) -> Option<u64> {
        let digits = name.last_chunk::<24>()?;
        u64::from_str_radix(std::str::from_utf8(&digits[..16]).ok()?, 16).ok()
    }

    /// Its kind and the application's key, if this is such a name.
    pub fn parse(name: &[u8]) -> Option<(Companion, &[u8])> {
        let start = &name[..name.len().checked_sub(24)?];
        [Companion::Staged, Companion::Merged]
            .into_iter()
            .find_map(|kind| Some((kind, start.strip_suffix(kind.word().as_bytes())?)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_companion_is_in_the_slot_of_its_key() {
        for key in ["", "jobs", "{tag}jobs", "a{}b", "a{b", "a}b"].map(str::as_bytes) {
            let name = Companion::Staged.name(key, 7, true);
            assert_eq!((key_hash_slot(&name), Companion::id(&name)), (key_hash_slot(key), Some(7)));
            assert_eq!(
                (Companion::parse(&name), Companion::parse(key)),
                (Some((Companion::Staged, key)), None)
            );
        }
    }
}
