//! SCAN, and the router's own scans for FLUSHDB and RANDOMKEY. A scan may repeat keys, but not miss them.
//!
//! Redoubt nodes scan slot by slot, so their cursors outlast migrations and failovers. Other servers are scanned shard by shard, and
//! that starts over whenever a slot of the database gets another master.

use super::global::shards;
use super::merge::{Merge, Merged};
use super::{Part, Plan, Scope, coverage};
use crate::frame;
use commands::numbered::{unwrap_cursor, wrap_cursor};
use keyspace::Database;
use resp::OwnedArgs;

/// Keys per step of the router's own scans.
pub const PAGE: &str = "1000";

const FIELD_BITS: u32 = 10;
const FIELD: u64 = (1 << FIELD_BITS) - 1;

#[derive(Clone, Copy)]
pub enum Purpose {
    Client,
    /// FLUSHDB: delete each page.
    Flush {
        has_deleted: bool,
    },
    /// RANDOMKEY drew only keys of other databases: find any key of this one.
    AnyKey,
}

/// One step of a scan.
pub struct Scan {
    purpose: Purpose,
    /// With stored patterns.
    options: Vec<Vec<u8>>,
    /// For a scan by shards, the fingerprint of the masters and the shard's index. From the high bits down, its cursor holds the
    /// node's own cursor and these two.
    shard: Option<(u64, usize)>,
}

/// Never 0, so that only the end of a scan has cursor 0.
fn fingerprint(scope: Scope<'_>) -> u64 {
    let owners = match scope.database.slot() {
        Some(slot) => format!("{:?}", scope.topology.owner(slot)),
        None => format!("{:?}", scope.topology.runs()),
    };
    1 + u64::from(stdx::key_hash_slot(owners.as_bytes())) % FIELD
}

impl Scan {
    pub fn own(scope: Scope<'_>, purpose: Purpose, cursor: u64) -> Plan {
        Scan::plan(scope, purpose, cursor, &[b"COUNT", PAGE.as_bytes()])
    }

    pub fn plan(scope: Scope<'_>, purpose: Purpose, cursor: u64, given: &[&[u8]]) -> Plan {
        let mut options = Vec::new();
        // The last MATCH counts, so the client's own overrides this one.
        for option in [&[&b"MATCH"[..], b"*"][..]].into_iter().chain(given.chunks(2)) {
            match option {
                [name, pattern] if name.eq_ignore_ascii_case(b"match") => {
                    options.extend([name.to_vec(), scope.database.stored(pattern)]);
                }
                _ => options.extend(option.iter().map(|word| word.to_vec())),
            }
        }
        let scan = Scan { purpose, options, shard: None };
        match unwrap_cursor(cursor) {
            Some(position) => scan.by_slots(scope, position),
            None => scan.by_shards(scope, cursor),
        }
    }

    fn step(self, slot: Option<u16>, cursor: String) -> Plan {
        let words = [&b"SCAN"[..], cursor.as_bytes()].into_iter();
        let part = Part::new(slot, words.chain(self.options.iter().map(Vec::as_slice)));
        Plan {
            parts: vec![Part { needs_help: self.shard.is_none(), ..part }],
            merge: Merge::Scan(self),
        }
    }

    fn by_slots(self, scope: Scope<'_>, position: u64) -> Plan {
        if scope.database != Database::Spread {
            return self.step(scope.database.slot(), wrap_cursor(position).to_string());
        }
        let first = scope.topology.masters().first().map_or(0, |master| master.0.into());
        let position = if position == 0 { first } else { position };
        let slot = (position % u64::from(keyspace::SLOTS)) as u16;
        self.step(Some(slot), format!("@{}", wrap_cursor(position)))
    }

    fn by_shards(self, scope: Scope<'_>, cursor: u64) -> Plan {
        let (shards, fingerprint) = (shards(scope), fingerprint(scope));
        let is_valid =
            (cursor >> FIELD_BITS) & FIELD == fingerprint && cursor & FIELD < shards.len() as u64;
        let cursor = if is_valid { cursor } else { 0 };
        let (shard, node_cursor) = ((cursor & FIELD) as usize, cursor >> (2 * FIELD_BITS));
        let scan = Scan { shard: Some((fingerprint, shard)), ..self };
        coverage::of_walk(scope, scan.step(shards.get(shard).copied(), node_cursor.to_string()))
    }

    /// Whether earlier steps have removed keys.
    pub fn has_deleted(&self) -> bool {
        matches!(self.purpose, Purpose::Flush { has_deleted: true })
    }

    /// The node cannot scan by slots, so the scan starts over by shards.
    pub fn without_help(&self, scope: Scope<'_>) -> Plan {
        Scan { options: self.options.clone(), ..*self }.by_shards(scope, 0)
    }

    /// The client's cursor for a node's.
    fn cursor(&self, scope: Scope<'_>, node_cursor: u64) -> Option<u64> {
        let Some((masters, shard)) = self.shard else { return Some(node_cursor) };
        let shard = shard + usize::from(node_cursor == 0);
        let is_done = shard == shards(scope).len() && masters == fingerprint(scope);
        let position = node_cursor.checked_mul(1 << (2 * FIELD_BITS))?;
        Some(if is_done { 0 } else { position | masters << FIELD_BITS | shard as u64 })
    }

    /// `None` if the reply is not that of a SCAN.
    pub fn merge(&self, scope: Scope<'_>, reply: &[u8]) -> Option<Merged> {
        let mut elements = frame::elements(reply);
        let cursor = self.cursor(scope, stdx::parse_u64(frame::string(elements.next()?)?)?)?;
        let stored = frame::elements(elements.next()?).filter_map(frame::string);
        let keys: Vec<_> = stored.filter_map(|name| scope.database.visible(name)).collect();
        let mut reply = resp::Reply::new(scope.protocol);
        match (self.purpose, keys.first()) {
            (Purpose::Client, _) => {
                reply.array(2);
                reply.text(&cursor.to_string());
                resp::encode_command(reply.buffer_mut(), &keys);
            }
            (purpose, None) if cursor != 0 => {
                return Some(Merged::Continue(Scan::own(scope, purpose, cursor)));
            }
            (Purpose::AnyKey, Some(key)) => reply.bulk(key),
            (Purpose::AnyKey, None) => reply.null(),
            (Purpose::Flush { .. }, None) => reply.ok(),
            (Purpose::Flush { has_deleted }, Some(_)) => {
                let mut unlink = OwnedArgs::from_parts(&["UNLINK"]);
                keys.iter().for_each(|key| unlink.push(&scope.database.stored(key)));
                let (parts, _) = super::split(&unlink.as_args(), 1, 0);
                return Some(Merged::Continue(Plan {
                    parts,
                    merge: Merge::Flushed { cursor, has_deleted },
                }));
            }
        }
        Some(Merged::Reply(reply.into_bytes()))
    }
}
