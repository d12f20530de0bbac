//! Translates between the names that a client of the router uses in a pinned database and the names that a cluster stores.
//!
//! The router does this for its clients' commands, and a node for the commands of their scripts.

use crate::{Begin, CommandError, CommandSpec, Ctx, Effect, Find, Flags, Group, KeyFlags, keys_of};
use keyspace::Database;
use resp::{Args, OwnedArgs};
use smallvec::SmallVec;

/// Whether a command is about the whole selected database. A node confines these to a pinned one.
pub fn is_about_database(spec: &CommandSpec) -> bool {
    matches!(spec.name, "keys" | "scan" | "dbsize" | "randomkey" | "flushdb")
}

/// The low bits of a cursor of a SCAN by slots. They tell it from the cursors that the router makes for other servers.
const BY_SLOTS: u64 = (1 << 10) - 1;

/// The cursor for a position in a SCAN by slots.
pub fn wrap_cursor(position: u64) -> u64 {
    if position == 0 { 0 } else { position << BY_SLOTS.count_ones() | BY_SLOTS }
}

/// The reverse. `None` for a cursor of another kind.
pub fn unwrap_cursor(cursor: u64) -> Option<u64> {
    (cursor == 0 || cursor & BY_SLOTS == BY_SLOTS).then_some(cursor >> BY_SLOTS.count_ones())
}

/// The place of a *sweep*, by which a router runs KEYS, DBSIZE and FLUSHDB over the spread database slot by slot. Keys of an
/// open slot move only from the source to the target, so a sweep that lists them in this order misses none.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Sweep {
    /// The slot.
    pub slot: u16,
    /// The slot was open, and the source has listed its part.
    pub is_at_target: bool,
    /// The node's own place within the slot.
    pub place: u64,
}

impl Sweep {
    /// Precedes the cursor in a request.
    pub const MARK: &str = "@@";
    const SLOT_BITS: u32 = keyspace::SLOTS.ilog2();

    /// Unpacks a cursor.
    pub fn of(cursor: u64) -> Sweep {
        let (slot, rest) = ((cursor % (1 << Self::SLOT_BITS)) as u16, cursor >> Self::SLOT_BITS);
        Sweep { slot, is_at_target: rest & 1 == 1, place: rest >> 1 }
    }

    /// The reverse.
    pub fn cursor(self) -> u64 {
        (self.place << 1 | u64::from(self.is_at_target)) << Self::SLOT_BITS | u64::from(self.slot)
    }
}

/// The arguments that are key names or patterns of them, in order.
pub fn name_positions(spec: &CommandSpec, args: &Args<'_>) -> SmallVec<[usize; 8]> {
    let mut positions: SmallVec<[usize; 8]> = match keys_of(spec, args) {
        Some(keys) => keys.iter().map(|&(at, _)| at).collect(),
        // The command will fail, but may look at a key of fixed position first.
        None => {
            let keys = spec.keys.iter().filter(|key| !key.flags.contains(KeyFlags::NOT_KEY));
            keys.filter_map(|key| match (key.begin, key.find) {
                (Begin::Index(at), Find::Range { last: 0, .. }) => Some(at),
                _ => None,
            })
            .collect()
        }
    };
    match spec.name {
        "keys" => positions.push(1),
        "scan" => {
            positions.extend((3..args.len()).step_by(2).filter(|at| args.is(at - 1, "match")))
        }
        "sort" | "sort_ro" => {
            let mut at = 2;
            while at + 1 < args.len() {
                let has_pattern = args.is(at, "by") || args.is(at, "get");
                if has_pattern && !matches!(args.at(at + 1), b"#" | [b'#', 0, ..]) {
                    positions.push(at + 1);
                }
                at += 1 + usize::from(has_pattern || args.is(at, "store"));
            }
        }
        _ => {}
    }
    positions.sort_unstable();
    positions.dedup();
    positions
}

/// Whether a pattern of KEYS or SCAN was written for the stored names of pinned databases.
pub fn spells_prefix(pattern: &[u8]) -> bool {
    pattern.windows(9).any(|it| it == b"{redoubt-")
}

/// Whether a stored name belongs to the spread database or to one of these pinned ones.
pub fn is_shown(name: &[u8], pinned: &[u16]) -> bool {
    match Database::split(name).0 {
        Database::Spread => true,
        Database::Pinned(number) => pinned.contains(&number),
    }
}

/// The numbers of the databases whose keys a command in a node's database 0 names, or else 0. `None` if a pattern may reach any.
pub fn databases_named(spec: &CommandSpec, args: &Args<'_>) -> Option<SmallVec<[u16; 2]>> {
    let mut numbers = SmallVec::new();
    for name in name_positions(spec, args).into_iter().filter_map(|at| args.get(at)) {
        match Database::split(name).0 {
            Database::Spread if is_about_database(spec) && spells_prefix(name) => return None,
            database if numbers.last() == Some(&database.number()) => {}
            database => numbers.push(database.number()),
        }
    }
    numbers.extend(numbers.is_empty().then_some(0));
    Some(numbers)
}

/// A cluster node logs the removal of this key, which does not exist, before the effects of a FLUSHDB of one of the router's databases. Any replica accepts that.
pub const FLUSH_MARK: &[u8] = b"\xffredoubt-flushdb";

/// The command that stands for the FLUSHDB of a pinned database in a shard's log. No client may send it.
pub fn prefix_flush(number: u16) -> OwnedArgs {
    OwnedArgs::from_parts(&[b"FLUSHDB", &b"PREFIX"[..], &Database::Pinned(number).stored(b"")])
}

/// The reverse, for the arguments of a FLUSHDB.
pub fn flushed_by_prefix(args: &Args<'_>) -> Option<u16> {
    match Database::split(args.get(2).filter(|_| args.len() == 3 && args.is(1, "prefix"))?) {
        (Database::Pinned(number), b"") => Some(number),
        _ => None,
    }
}

/// Empties a pinned database, and logs no key's name.
pub fn flush_pinned(ctx: &mut Ctx<'_, '_>, number: u16) -> Effect {
    ctx.keys.flush_pinned(number);
    ctx.reply.ok();
    Effect::Replace(vec![prefix_flush(number)])
}

/// Refuses the arguments of a client's FLUSHDB or FLUSHALL unless they are valid.
pub fn check_flush(args: &Args<'_>) -> Result<(), CommandError> {
    let is_valid = args.len() <= 1 + usize::from(args.is(1, "sync") || args.is(1, "async"));
    if is_valid { Ok(()) } else { Err(CommandError::SYNTAX) }
}

/// What a router sends to every master before it empties a spread database. It gets a syntax error if the user may run FLUSHDB.
pub const FLUSH_PROBE: [&str; 3] = ["FLUSHDB", "permission", "check"];

fn rename(spec: &CommandSpec, args: &Args<'_>, new: impl Fn(&[u8]) -> Vec<u8>) -> OwnedArgs {
    let mut positions = name_positions(spec, args).into_iter().peekable();
    let mut renamed = OwnedArgs::default();
    for (at, word) in args.iter().enumerate() {
        match positions.next_if_eq(&at) {
            Some(_) => renamed.push(&new(word)),
            None => renamed.push(word),
        }
    }
    renamed
}

/// A command with stored names in place of the plain ones.
pub fn to_stored(database: Database, spec: &CommandSpec, args: &Args<'_>) -> OwnedArgs {
    rename(spec, args, |name| database.stored(name))
}

/// The reverse. `None` if it names a key of another database.
pub fn to_plain(database: Database, spec: &CommandSpec, args: &Args<'_>) -> Option<OwnedArgs> {
    let is_own = |&at: &usize| args.get(at).is_none_or(|name| database.visible(name).is_some());
    (name_positions(spec, args).iter().all(is_own))
        .then(|| rename(spec, args, |name| Database::split(name).1.to_vec()))
}

/// Where a reply names keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeyNames {
    /// Only in the text of an error.
    None,
    /// In the first element.
    First,
    /// In each string that lies no deeper than in an element's elements, as in XREAD and SCAN.
    Shallow,
    /// In any string.
    Anywhere,
}

impl KeyNames {
    /// Of this command's reply.
    pub fn of(spec: &CommandSpec) -> KeyNames {
        match spec.name {
            "blpop" | "brpop" | "bzpopmin" | "bzpopmax" => KeyNames::First,
            "lmpop" | "blmpop" | "zmpop" | "bzmpop" => KeyNames::First,
            "keys" | "scan" | "randomkey" => KeyNames::Shallow,
            _ if spec.group == Group::Stream && spec.flags.contains(Flags::BLOCKING) => {
                KeyNames::Shallow
            }
            _ => KeyNames::None,
        }
    }

    /// Appends a whole, well-formed reply with plain names in place of the stored ones.
    pub fn strip(self, database: Database, mut reply: &[u8], out: &mut Vec<u8>) {
        let prefix = database.stored(b"");
        if reply.first() == Some(&b'-')
            && let Some(at) = (0..reply.len()).find(|&at| reply[at..].starts_with(&prefix))
        {
            return out.extend([&reply[..at], &reply[at + prefix.len()..]].concat());
        }
        // The values that each open aggregate still lacks.
        let (mut open, mut index) = (SmallVec::<[u64; 8]>::new(), 0);
        while self != KeyNames::None
            && let Some(end) = reply.iter().position(|&byte| byte == b'\n')
        {
            let count = reply.get(1..end.saturating_sub(1)).and_then(stdx::parse_u64);
            let (payload, children) = match (reply[0], count) {
                (b'$' | b'=' | b'!', Some(len)) => (len.saturating_add(2), 0),
                (b'*' | b'~' | b'>', Some(len)) => (0, len),
                (b'%', Some(pairs)) => (0, pairs.saturating_mul(2)),
                _ => (0, 0),
            };
            let len = (payload as usize).saturating_add(end + 1);
            let Some(token) = reply.split_off(..len) else { break };
            let is_name = match self {
                KeyNames::First => index == 1,
                KeyNames::Shallow => open.len() <= 2,
                _ => true,
            };
            let text = token.get(end + 1..len.saturating_sub(2));
            match text.filter(|_| is_name && token[0] == b'$').and_then(|it| database.visible(it)) {
                Some(name) => resp::push_bulk(out, name),
                None => out.extend_from_slice(token),
            }
            index += 1;
            if let Some(left) = open.last_mut() {
                *left -= 1;
            }
            open.push(children);
            while open.last() == Some(&0) {
                open.pop();
            }
        }
        out.extend_from_slice(reply);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ONE: Database = Database::Pinned(1);

    #[test]
    fn keys_and_patterns_are_renamed_and_nothing_else() {
        for line in [
            "MSET @a b @c d",
            "XREAD COUNT 1 STREAMS @a @b 0 0",
            "ZUNIONSTORE @a 2 @b @c WEIGHTS 1 2",
            "ZUNIONSTORE @a x b",
            "SORT @get BY @by GET # GET @w*->f LIMIT 0 1 STORE @get ALPHA",
            "KEYS @*",
            "SCAN 0 TYPE match MATCH @a*",
            "DBSIZE",
        ] {
            let words = |text: String| OwnedArgs::from_parts(&text.split(' ').collect::<Vec<_>>());
            let (plain, stored) =
                (words(line.replace('@', "")), words(line.replace('@', "{redoubt-db1}")));
            let (plain, stored) = (plain.as_args(), stored.as_args());
            let spec = &crate::all().find(|it| plain.is(0, it.spec.name)).unwrap().spec;
            assert!(to_stored(ONE, spec, &plain).as_args().iter().eq(stored.iter()), "{line}");
            assert!(
                to_plain(ONE, spec, &stored).unwrap().as_args().iter().eq(plain.iter()),
                "{line}"
            );
            assert_eq!(to_plain(Database::Pinned(2), spec, &stored).is_some(), line == "DBSIZE");
        }
    }

    #[test]
    fn a_value_that_looks_like_a_stored_name_is_left_alone() {
        let (name, value) = ("$14\r\n{redoubt-db1}k\r\n", "$14\r\n{redoubt-db1}v\r\n");
        for (names, shape) in [
            (KeyNames::None, "V"),
            (KeyNames::First, "*2\r\nKV"),
            (KeyNames::First, "*-1\r\n"),
            (KeyNames::Shallow, "K"),
            (KeyNames::Shallow, "*2\r\n*2\r\nK*1\r\n*2\r\nV*1\r\nV*2\r\nK*0\r\n"),
            (KeyNames::Shallow, "%2\r\nK*1\r\n*2\r\nV_\r\nK*0\r\n"),
            (KeyNames::Anywhere, "*2\r\n$-1\r\n*1\r\n*1\r\nK"),
        ] {
            let (shape, mut out) = (shape.replace('V', value), Vec::new());
            names.strip(ONE, shape.replace('K', name).as_bytes(), &mut out);
            assert_eq!(String::from_utf8(out).unwrap(), shape.replace('K', "$1\r\nk\r\n"));
        }
    }
}
