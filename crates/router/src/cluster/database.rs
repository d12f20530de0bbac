//! Numbered databases on a cluster: key `k` of database 3 is stored as `{redoubt-db3}k`.
//!
//! The prefix is the key's first hash tag, so the whole database lives in one slot. Stored data depends on this format.

use crate::frame;
use commands::{CommandSpec, Flags, Group};
use keyspace::NUMBERED_PREFIX;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Database(pub u16);

impl Database {
    /// The stored name of a key. The prefix has no glob characters, so this works for patterns too.
    pub fn stored(self, key: &[u8]) -> Vec<u8> {
        match self.0 {
            0 => key.to_vec(),
            number => [format!("{NUMBERED_PREFIX}{number}}}").as_bytes(), key].concat(),
        }
    }

    /// The slot of all its keys; `None` for database 0.
    pub fn slot(self) -> Option<u16> {
        (self.0 != 0).then(|| stdx::key_hash_slot(&self.stored(b"")))
    }

    /// The database of a stored name, and the key within it.
    pub fn split(stored: &[u8]) -> (Database, &[u8]) {
        let (number, key) = keyspace::split_numbered(stored);
        (Database(number), key)
    }

    /// The key that a stored name has here, unless it belongs to another database.
    pub fn visible(self, stored: &[u8]) -> Option<&[u8]> {
        let (database, key) = Database::split(stored);
        (database == self).then_some(key)
    }

    /// The text of a node's INFO with the `maxmemory_policy` of this database, which the node cannot know.
    pub fn with_own_policy(self, info: &[u8]) -> Vec<u8> {
        let text = String::from_utf8_lossy(info);
        let field = |name: &str| text.lines().find_map(|line| line.strip_prefix(name));
        let fields = ["maxmemory_policy:", "eviction_policy:", "eviction_databases:"].map(field);
        let [Some(shown), Some(policy), Some(listed)] = fields else { return info.to_vec() };
        let is_listed = listed.split(',').any(|number| number.parse() == Ok(self.0));
        let own = if is_listed { policy } else { "noeviction" };
        let [shown, own] = [shown, own].map(|policy| format!("maxmemory_policy:{policy}"));
        replace(info, shown.as_bytes(), own.as_bytes())
    }

    /// Appends a reply without this database's prefix in its key names.
    pub fn strip(self, names: KeyNames, reply: &[u8], out: &mut Vec<u8>) {
        if frame::is_error(reply) {
            return out.extend(replace(reply, &self.stored(b""), b""));
        }
        let header = frame::header(reply).ok().flatten().filter(|header| header.children > 0);
        match (names, header) {
            (KeyNames::Anywhere, _) => map_strings(reply, out, |text| self.visible(text)),
            (KeyNames::None, _) | (_, None) => out.extend_from_slice(reply),
            (_, Some(header)) => {
                out.extend_from_slice(&reply[..header.len]);
                for (index, element) in frame::elements(reply).enumerate() {
                    let inner = match names {
                        KeyNames::First if index == 0 => KeyNames::Anywhere,
                        KeyNames::Streams if reply[0] != b'%' => KeyNames::First,
                        KeyNames::Streams if index % 2 == 0 => KeyNames::Anywhere,
                        _ => KeyNames::None,
                    };
                    self.strip(inner, element, out);
                }
            }
        }
    }
}

/// Where a reply names keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeyNames {
    /// Only in the text of an error.
    None,
    First,
    /// As in XREAD: the keys of a map, or the first element of each pair.
    Streams,
    /// In any string, as when a script returns `KEYS[1]`.
    Anywhere,
}

impl KeyNames {
    pub fn of(spec: &CommandSpec) -> KeyNames {
        match spec.name {
            "blpop" | "brpop" | "bzpopmin" | "bzpopmax" => KeyNames::First,
            "lmpop" | "blmpop" | "zmpop" | "bzmpop" => KeyNames::First,
            _ if spec.group == Group::Stream && spec.flags.contains(Flags::BLOCKING) => {
                KeyNames::Streams
            }
            _ => KeyNames::None,
        }
    }
}

/// Appends a frame, replacing each bulk string for which `map` returns another.
pub fn map_strings(mut rest: &[u8], out: &mut Vec<u8>, map: impl Fn(&[u8]) -> Option<&[u8]>) {
    while let Ok(Some(header)) = frame::header(rest)
        && let Some(token) = rest.split_off(..header.len + header.payload)
    {
        match frame::string(token).filter(|_| token[0] == b'$').and_then(&map) {
            Some(text) => resp::push_bulk(out, text),
            None => out.extend_from_slice(token),
        }
    }
}

/// Replaces the first occurrence of `from`.
pub fn replace(text: &[u8], from: &[u8], to: &[u8]) -> Vec<u8> {
    match memchr::memmem::find(text, from) {
        Some(at) => [&text[..at], to, &text[at + from.len()..]].concat(),
        None => text.to_vec(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_names_keep_their_format_and_slot() {
        let stored = Database(12).stored(b"a{tag}");
        assert_eq!(stored, b"{redoubt-db12}a{tag}");
        assert_eq!(Some(stdx::key_hash_slot(&stored)), Database(12).slot());
        assert_eq!(Database(12).visible(&stored), Some(&b"a{tag}"[..]));
        assert_eq!([0, 1].map(|other| Database(other).visible(&stored)), [None, None]);
        for key in ["{redoubt-db0}a", "{redoubt-db01}a", "{redoubt-db1", "{redoubt-db}"] {
            assert_eq!(Database(0).visible(key.as_bytes()), Some(key.as_bytes()));
        }
    }

    #[test]
    fn a_value_that_looks_like_a_stored_name_is_left_alone() {
        let mut out = Vec::new();
        let reply = frame::command(["{redoubt-db1}list", "{redoubt-db1}value"]);
        Database(1).strip(KeyNames::First, &reply, &mut out);
        assert_eq!(out, frame::command(["list", "{redoubt-db1}value"]));
    }
}
