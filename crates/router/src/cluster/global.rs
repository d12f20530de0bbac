//! Commands about a whole database or every node: SCAN, KEYS, DBSIZE, FLUSHDB, RANDOMKEY, script loading.

use super::database::Database;
use super::merge::{Merge, Merged};
use super::{Part, Plan, SYNTAX, Scope};
use crate::frame;
use resp::{Args, OwnedArgs};
use std::collections::BTreeSet;

/// Keys per step of the router's own scans.
const PAGE: &str = "1000";

/// One slot of each master that holds keys of the selected database.
fn shards(scope: Scope<'_>) -> Vec<u16> {
    match scope.database.slot() {
        Some(slot) => vec![slot],
        None => scope.topology.masters().iter().map(|master| master.0).collect(),
    }
}

fn to_each(scope: Scope<'_>, words: &[&[u8]]) -> Vec<Part> {
    shards(scope).into_iter().map(|slot| Part::new(Some(slot), words)).collect()
}

fn keys_in_slot(slot: u16, count: &str) -> Part {
    Part::new(Some(slot), ["CLUSTER", "GETKEYSINSLOT", &slot.to_string(), count])
}

pub fn plan(scope: Scope<'_>, name: &str, args: &Args<'_>) -> Result<Plan, String> {
    let (words, database): (Vec<_>, _) = (args.iter().collect(), scope.database);
    let everywhere = || to_each(Scope { database: Database(0), ..scope }, &words);
    let (parts, merge) = match name {
        "info" => (vec![Part::new(None, &words)], Merge::Info),
        "keys" => (to_each(scope, &[b"KEYS", &database.stored(&args[1])]), Merge::Keys),
        "scan" => {
            let cursor = stdx::parse_u64(&args[1]).ok_or("ERR invalid cursor")?;
            return Ok(Scan::plan(scope, Purpose::Client, cursor, &words[2..]));
        }
        "dbsize" => {
            // A numbered database shares its slot with keys of database 0, so only names tell them apart.
            let numbered =
                if database.0 == 0 { 1..scope.databases } else { database.0..database.0 + 1 };
            let slots: BTreeSet<_> =
                numbered.filter_map(|number| Database(number).slot()).collect();
            let mut parts = to_each(scope, &words);
            parts.extend(slots.into_iter().map(|slot| keys_in_slot(slot, "2147483647")));
            (parts, Merge::Size)
        }
        "randomkey" => {
            let mut parts = to_each(scope, &words);
            parts.extend(database.slot().map(|slot| keys_in_slot(slot, PAGE)));
            (parts, Merge::RandomKey)
        }
        "flushdb" if args.len() > 1 + usize::from(args.is(1, "sync") || args.is(1, "async")) => {
            return Err(SYNTAX.into());
        }
        // A real FLUSHDB would empty all databases. This one gets a syntax error if the user may run it.
        "flushdb" => (to_each(scope, &[b"FLUSHDB", b"permission", b"check"]), Merge::MayFlush),
        "script|exists" => (everywhere(), Merge::Min),
        "pubsub|channels" | "pubsub|shardchannels" => (everywhere(), Merge::Union),
        "pubsub|numpat" | "pubsub|numsub" | "pubsub|shardnumsub" => (everywhere(), Merge::Sum),
        _ => (everywhere(), Merge::First),
    };
    Ok(Plan { parts, merge })
}

#[derive(Clone, Copy)]
pub enum Purpose {
    Client,
    /// FLUSHDB: delete each page.
    Flush,
    /// RANDOMKEY drew only keys of other databases: find any key of this one.
    AnyKey,
}

/// One step of a scan over the shards in turn.
///
/// From the high bits down, a cursor holds the node's own cursor, a fingerprint of the masters and the shard's index. A node's cursor
/// means nothing to its successor, so a scan starts over when the fingerprint changes. SCAN may repeat keys, but not miss them.
pub struct Scan {
    purpose: Purpose,
    fingerprint: u64,
    shard: usize,
}

const FIELD_BITS: u32 = 10;
const FIELD: u64 = (1 << FIELD_BITS) - 1;

/// Never 0, so that only the end of a scan has cursor 0.
fn fingerprint(scope: Scope<'_>) -> u64 {
    let owners: Vec<_> = shards(scope).into_iter().map(|slot| scope.topology.owner(slot)).collect();
    1 + u64::from(stdx::key_hash_slot(format!("{owners:?}").as_bytes())) % FIELD
}

impl Scan {
    pub fn own(scope: Scope<'_>, purpose: Purpose, cursor: u64) -> Plan {
        Scan::plan(scope, purpose, cursor, &[b"COUNT", PAGE.as_bytes()])
    }

    fn plan(scope: Scope<'_>, purpose: Purpose, cursor: u64, options: &[&[u8]]) -> Plan {
        let (shards, fingerprint) = (shards(scope), fingerprint(scope));
        let is_valid =
            (cursor >> FIELD_BITS) & FIELD == fingerprint && cursor & FIELD < shards.len() as u64;
        let cursor = if is_valid { cursor } else { 0 };
        let (shard, node_cursor) = ((cursor & FIELD) as usize, cursor >> (2 * FIELD_BITS));
        let mut words = vec![b"SCAN".to_vec(), node_cursor.to_string().into_bytes()];
        // The last MATCH counts, so the client's own overrides this one.
        for option in [&[&b"MATCH"[..], b"*"][..]].into_iter().chain(options.chunks(2)) {
            match option {
                [name, pattern] if name.eq_ignore_ascii_case(b"match") => {
                    words.extend([name.to_vec(), scope.database.stored(pattern)]);
                }
                _ => words.extend(option.iter().map(|word| word.to_vec())),
            }
        }
        let merge = Merge::Scan(Scan { purpose, fingerprint, shard });
        Plan { parts: vec![Part::new(shards.get(shard).copied(), words)], merge }
    }

    /// `None` if the reply is not that of a SCAN.
    pub fn merge(&self, scope: Scope<'_>, reply: &[u8]) -> Option<Merged> {
        let mut elements = frame::elements(reply);
        let node_cursor = stdx::parse_u64(frame::string(elements.next()?)?)?;
        let stored = frame::elements(elements.next()?).filter_map(frame::string);
        let keys: Vec<_> = stored.filter_map(|name| scope.database.visible(name)).collect();
        let shard = self.shard + usize::from(node_cursor == 0);
        let is_done = shard == shards(scope).len() && self.fingerprint == fingerprint(scope);
        let position = node_cursor.checked_mul(1 << (2 * FIELD_BITS))?;
        let cursor =
            if is_done { 0 } else { position | self.fingerprint << FIELD_BITS | shard as u64 };
        let mut reply = resp::Reply::new(scope.protocol);
        match (self.purpose, keys.first()) {
            (Purpose::Client, _) => {
                reply.array(2);
                reply.text(&cursor.to_string());
                resp::encode_command(reply.buffer_mut(), &keys);
            }
            (purpose, None) if !is_done => {
                return Some(Merged::Continue(Scan::own(scope, purpose, cursor)));
            }
            (Purpose::AnyKey, Some(key)) => reply.bulk(key),
            (Purpose::AnyKey, None) => reply.null(),
            (Purpose::Flush, None) => reply.ok(),
            (Purpose::Flush, Some(_)) => {
                let mut unlink = OwnedArgs::from_parts(&["UNLINK"]);
                keys.iter().for_each(|key| unlink.push(&scope.database.stored(key)));
                let (parts, _) = super::split(&unlink.as_args(), 1);
                return Some(Merged::Continue(Plan { parts, merge: Merge::Flushed { cursor } }));
            }
        }
        Some(Merged::Reply(reply.into_bytes()))
    }
}
