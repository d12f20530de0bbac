//! Compares a rebuilt moment with the target, and finds the reasons to refuse before anything is written.

use std::collections::{BTreeMap, HashSet};

use anyhow::{Context, Result, bail, ensure};
use indicatif::HumanBytes;
use persistence::dump::dump_payload;
use persistence::rdb::{EncodeOptions, version_for};
use resp::Value;
use structures::bloom::Bloom;
use structures::{Entry, Hash, Limits, List, ValueRef};
use topology::{Info, items, printable, text};

use super::naming::Companion;
use super::pipeline::{Lane, Pipeline};
use super::state::{Item, State, is_alive};
use super::target::Target;
use super::{End, Mode, staged};

/// A key's share of the hash table, beyond its entry; and the same for Redis and Valkey, whose entries are larger too.
const KEY_OVERHEAD: [u64; 2] = [12, 60];

pub struct Plan {
    pub mode: Mode,
    /// Keys that expire before this are left out.
    now: i64,
    /// The addresses of the entries whose keys the target has.
    present: HashSet<usize>,
    pub missing: u64,
    pub expired: u64,
    /// Keys of the target that the moment lacks.
    pub extra: u64,
    /// Lists that the target has, and that will be merged.
    pub merged: u64,
    /// Staged values that a killed restore has left.
    pub leftovers: Vec<(usize, Vec<u8>)>,
}

/// What a restore means for one master.
#[derive(Default)]
struct Load<'a> {
    /// Keys and bytes that it lacks, and that it has.
    missing: (u64, u64),
    present: (u64, u64),
    /// The smallest value of each payload version in each database.
    samples: BTreeMap<(usize, u32, Option<&'static str>), (usize, Item<'a>)>,
    /// The longest string, and its length.
    longest: Option<(usize, &'a [u8])>,
}

impl<'a> Load<'a> {
    fn add(&mut self, item: Item<'a>, bytes: usize) {
        if let ValueRef::Str(string) = item.entry.value()
            && self.longest.is_none_or(|(most, _)| most < string.len())
        {
            self.longest = Some((string.len(), item.entry.key()));
        }
        let module = item.entry.is_module_type().then(|| item.entry.type_name());
        let kind = (item.db, version_for(item.entry.value()), module);
        if self.samples.get(&kind).is_none_or(|(least, _)| bytes < *least) {
            self.samples.insert(kind, (bytes, item));
        }
    }
}

/// The memory that a restore may fill.
#[derive(Clone, Copy)]
pub enum Room {
    Unchecked,
    Configured,
    /// The `maxmemory` that the restore itself will set.
    Restored(u64),
}

pub fn payload(value: ValueRef<'_>) -> Vec<u8> {
    dump_payload(value, &EncodeOptions { compress: false, ..EncodeOptions::default() })
}

pub fn show_key(key: &[u8]) -> String {
    let more = if key.len() > 100 { "..." } else { "" };
    format!("\"{}{more}\"", key[..key.len().min(100)].escape_ascii())
}

pub fn address(entry: &Entry) -> usize {
    std::ptr::from_ref(entry).addr()
}

/// Visits the keys of the target that the filter covers, a page at a time. A key may come twice.
pub fn scan(
    pipeline: &mut Pipeline,
    state: &State,
    mut visit: impl FnMut(&mut Pipeline, usize, Vec<&[u8]>) -> Result<()>,
) -> Result<()> {
    let is_wanted = |db| {
        state.filter.db.is_none_or(|(_, into)| into == db || (state.target.is_cluster && db == 0))
    };
    walk(pipeline, state.target.spread.is_some(), is_wanted, |pipeline, db, mut keys| {
        keys.retain(|key| state.covers(db, key));
        visit(pipeline, db, keys)
    })
}

/// The same for all stored names in the real databases that are wanted.
pub fn walk(
    pipeline: &mut Pipeline,
    has_whole_databases: bool,
    is_wanted: impl Fn(usize) -> bool,
    mut visit: impl FnMut(&mut Pipeline, usize, Vec<&[u8]>) -> Result<()>,
) -> Result<()> {
    for at in 0..pipeline.lanes.len() {
        if has_whole_databases {
            pipeline.lanes[at].call(&topology::spread::WALK_EVERYTHING.map(str::as_bytes))?;
        }
        let keyspace = Info::parse(&text(&pipeline.lanes[at].call(&[b"INFO", b"keyspace"])?));
        let all = keyspace.0.0.keys().filter_map(|name| name.strip_prefix("db")?.parse().ok());
        for db in all.filter(|db| is_wanted(*db)) {
            let mut cursor = b"0".to_vec();
            loop {
                pipeline.lanes[at].select(db)?;
                let reply = pipeline.lanes[at].call(&[b"SCAN", &cursor, b"COUNT", b"2000"])?;
                let [next, keys] = items(&reply) else { bail!("the reply to SCAN is malformed") };
                visit(pipeline, db, items(keys).iter().filter_map(Value::as_bytes).collect())?;
                cursor = next.as_bytes().context("the reply to SCAN is malformed")?.to_vec();
                if cursor == b"0" {
                    break;
                }
            }
        }
    }
    Ok(())
}

impl Plan {
    /// Keys that expire before `now` are left out. `room` says which limit the memory is checked against.
    pub fn make(
        pipeline: &mut Pipeline,
        state: &State,
        target: &Target,
        (mode, now): (Mode, i64),
        room: Room,
    ) -> Result<Plan> {
        let mut plan = Plan {
            mode,
            now,
            present: HashSet::new(),
            missing: 0,
            expired: 0,
            extra: 0,
            merged: 0,
            leftovers: Vec::new(),
        };
        scan(pipeline, state, |_, db, keys| {
            for key in keys {
                match (plan.wanted(state, db, key), Companion::parse(key)) {
                    (Some(entry), _) => _ = plan.present.insert(address(entry)),
                    (None, Some((Companion::Staged, _))) => plan.leftovers.push((db, key.into())),
                    (None, _) => plan.extra += 1,
                }
            }
            Ok(())
        })?;
        let mut loads: Vec<Load<'_>> = pipeline.lanes.iter().map(|_| Load::default()).collect();
        for item in state.items() {
            let (entry, is_present) = (item.entry, plan.is_present(item.entry));
            if !plan.is_alive(entry) {
                plan.expired += 1;
                continue;
            }
            let (load, bytes) = (&mut loads[pipeline.lane_of(&item.key)?], target.bytes(entry));
            let count = if is_present { &mut load.present } else { &mut load.missing };
            *count = (count.0 + 1, count.1 + bytes as u64);
            if is_present && let Some((list, _)) = plan.merges(state, &item) {
                plan.merged += 1;
                let done =
                    super::merge::done(pipeline.lane_for(item.db, &item.key)?, state, &item, list)?;
                load.missing.1 += (bytes as f64 * (1.0 - done as f64 / list.len() as f64)) as u64;
            } else if plan.replaces() || !is_present {
                load.add(item, bytes);
            }
        }
        for (db, key) in &plan.leftovers {
            let bytes =
                pipeline.lane_for(*db, key)?.try_call(&[b"MEMORY", b"USAGE", key])?.as_i64();
            let missing = &mut loads[pipeline.lane_of(key)?].missing;
            missing.1 = missing.1.saturating_sub(bytes.unwrap_or(0) as u64);
        }
        plan.missing = loads.iter().map(|load| load.missing.0).sum();
        for (lane, load) in pipeline.lanes.iter_mut().zip(&loads) {
            check_room(lane, load, room, plan.replaces() && state.filter.is_everything())?;
            load.longest.map_or(Ok(()), |(bytes, key)| check_size(lane, key, bytes))?;
            check_values(lane, load)?;
            if !state.extras.libraries.is_empty() {
                lane.call(&[b"FUNCTION", b"LIST"])
                    .context("the archive has functions; --match '*' leaves them out")?;
            }
        }
        Ok(plan)
    }

    pub fn replaces(&self) -> bool {
        self.mode == Mode::Replace
    }

    /// The list and its end, if this key is to be merged. After a FLUSHDB, the queues of other databases have lost nothing.
    pub fn merges<'a>(&self, state: &State, item: &Item<'a>) -> Option<(&'a List, End)> {
        let (Mode::Merge(end), ValueRef::List(list)) = (self.mode, item.entry.value()) else {
            return None;
        };
        state.flushed_db.is_none_or(|db| db as usize == item.source.number()).then_some((list, end))
    }

    /// The entry that the target should have under this key.
    pub fn wanted<'a>(&self, state: &'a State, db: usize, key: &[u8]) -> Option<&'a Entry> {
        state.get(db, key).filter(|entry| self.is_alive(entry))
    }

    pub fn is_alive(&self, entry: &Entry) -> bool {
        is_alive(entry, self.now)
    }

    pub fn is_present(&self, entry: &Entry) -> bool {
        !self.present.is_empty() && self.present.contains(&address(entry))
    }

    pub fn present(&self) -> u64 {
        self.present.len() as u64
    }
}

/// A master that evicts would make room by deleting other keys, so it is refused too.
fn check_room(lane: &mut Lane, load: &Load<'_>, room: Room, replaces_all: bool) -> Result<()> {
    let memory = Info::parse(&text(&lane.call(&[b"INFO", b"memory"])?));
    let bytes = |field| memory.number::<u64>(field).unwrap_or(0);
    let maxmemory = match room {
        Room::Unchecked => return Ok(()),
        Room::Configured => bytes("maxmemory"),
        Room::Restored(limit) => limit,
    };
    let is_redoubt = lane.master.report.info.has("redoubt_version");
    let overhead = KEY_OVERHEAD[usize::from(!is_redoubt)];
    let size = |(keys, bytes): (u64, u64)| bytes + keys * overhead;
    let (mut needed, mut used) = (size(load.missing), bytes("used_memory"));
    used = used.saturating_sub(bytes("mem_not_counted_for_evict"));
    if is_redoubt {
        // The backlog gives way to data, down to a tenth of the limit.
        used = used.saturating_sub(bytes("mem_replication_backlog").saturating_sub(maxmemory / 10));
    }
    if replaces_all {
        needed += size(load.present);
        used = used.saturating_sub(bytes("used_memory_dataset") + load.present.0 * overhead);
    }
    let (name, limit) = match maxmemory {
        0 => ("the machine's memory", bytes("total_system_memory")),
        limit => ("maxmemory", limit),
    };
    ensure!(
        needed == 0 || limit == 0 || used + needed <= limit,
        "{} has no room: the restore needs about {}, and {} of {name} ({}) is free. That is an estimate, which --skip-memory-check overrides",
        lane.master.address,
        HumanBytes(needed),
        HumanBytes(limit.saturating_sub(used)),
        HumanBytes(limit),
    );
    Ok(())
}

/// A value's payload, or for a large one that of a small value with the same features.
fn sample(entry: &Entry) -> Vec<u8> {
    match entry.value() {
        ValueRef::Json(_) => payload(ValueRef::Json(&json::Value::from(true).into())),
        value if !staged::is_large(entry) => payload(value),
        ValueRef::Bloom(_) => {
            let small =
                Bloom::new(Default::default(), &mut |_| true).expect("the default filter is valid");
            payload(ValueRef::Bloom(&small))
        }
        ValueRef::Stream(stream) => payload(ValueRef::Stream(&staged::groups_of(stream))),
        value => {
            let mut small = Hash::new();
            small.set(b"field", b"", &Limits::default());
            if matches!(value, ValueRef::Hash(hash) if hash.has_times()) {
                small.set_time(b"field", Some(structures::FIELD_TIME_MAX));
            }
            payload(ValueRef::Hash(&small))
        }
    }
}

/// Has the master decode samples. Their expiry time has passed, so it stores nothing.
fn check_values(lane: &mut Lane, load: &Load<'_>) -> Result<()> {
    for (_, Item { db, key, entry, .. }) in load.samples.values() {
        lane.select(*db).with_context(|| {
            format!("the archive has keys in database {db}; --db and --into-db restore one database into another")
        })?;
        let reply = lane.try_call(&[b"RESTORE", key, b"1", &sample(entry), b"ABSTTL"])?;
        // A target that is over its limit may have room once `--replace` has deleted keys.
        let is_harmless =
            ["BUSYKEY", "OOM", "ASK ", "MOVED "].iter().any(|code| reply.is_error(code));
        if matches!(reply, Value::Error(_)) && !is_harmless {
            let (address, key) = (&lane.master.address, show_key(key));
            bail!(
                "{address} cannot take the {} {key}: {}",
                entry.type_name(),
                printable(&text(&reply))
            );
        }
    }
    Ok(())
}

/// Whether the master takes an argument of this size.
pub fn check_size(lane: &mut Lane, key: &[u8], bytes: usize) -> Result<()> {
    // Neither limit can be set lower.
    if bytes <= 1 << 20 {
        return Ok(());
    }
    for directive in ["proto-max-bulk-len", "client-query-buffer-limit"] {
        let reply = lane.try_call(&[b"CONFIG", b"GET", directive.as_bytes()])?;
        let limit = items(&reply).get(1).and_then(Value::as_i64).unwrap_or(512 << 20);
        let (address, key) = (&lane.master.address, show_key(key));
        ensure!(
            bytes as i64 <= limit,
            "the key {key} has {bytes} bytes; raise {directive} on {address} above that"
        );
    }
    Ok(())
}
