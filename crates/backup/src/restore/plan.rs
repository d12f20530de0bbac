//! Compares a rebuilt moment with the target, and finds the reasons to refuse before anything is written.

use std::collections::{BTreeMap, HashSet};

use anyhow::{Context, Result, bail, ensure};
use indicatif::HumanBytes;
use persistence::dump::dump_payload;
use persistence::rdb::{EncodeOptions, version_for};
use resp::Value;
use structures::Entry;
use topology::{Info, items, printable, text};

use super::pipeline::{Lane, Pipeline};
use super::state::{State, is_alive};

/// A key's share of the hash table, beyond its entry; and the same for Redis and Valkey, whose entries are larger too.
const KEY_OVERHEAD: [u64; 2] = [12, 60];

pub struct Plan {
    pub replaces: bool,
    /// Keys that expire before this are left out.
    now: i64,
    /// The addresses of the entries whose keys the target has.
    present: HashSet<usize>,
    pub missing: u64,
    pub expired: u64,
    /// Keys of the target that the moment lacks.
    pub extra: u64,
}

/// What a restore means for one master.
#[derive(Default)]
struct Load<'a> {
    /// Keys and bytes that it lacks, and that it has.
    missing: (u64, u64),
    present: (u64, u64),
    /// The smallest value of each payload version in each database.
    samples: BTreeMap<(usize, u32), &'a Entry>,
    largest: Option<&'a Entry>,
}

pub fn payload(entry: &Entry) -> Vec<u8> {
    dump_payload(entry.value(), &EncodeOptions { compress: false, ..EncodeOptions::default() })
}

pub fn show_key(key: &[u8]) -> String {
    let more = if key.len() > 100 { "..." } else { "" };
    format!("\"{}{more}\"", key[..key.len().min(100)].escape_ascii())
}

fn address(entry: &Entry) -> usize {
    std::ptr::from_ref(entry).addr()
}

/// Visits the keys of the target that the filter covers, a page at a time. A key may come twice.
pub fn scan(
    pipeline: &mut Pipeline,
    state: &State,
    mut visit: impl FnMut(&mut Pipeline, usize, Vec<&[u8]>) -> Result<()>,
) -> Result<()> {
    for at in 0..pipeline.lanes.len() {
        let keyspace = Info::parse(&text(&pipeline.lanes[at].call(&[b"INFO", b"keyspace"])?));
        let all = keyspace.0.0.keys().filter_map(|name| name.strip_prefix("db")?.parse().ok());
        for db in all.filter(|db| state.filter.db.is_none_or(|(_, into)| into == *db)) {
            let mut cursor = b"0".to_vec();
            loop {
                pipeline.lanes[at].select(db)?;
                let reply = pipeline.lanes[at].call(&[b"SCAN", &cursor, b"COUNT", b"2000"])?;
                let [next, keys] = items(&reply) else { bail!("the reply to SCAN is malformed") };
                let keys = items(keys).iter().filter_map(Value::as_bytes);
                visit(pipeline, db, keys.filter(|key| state.filter.matches(key)).collect())?;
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
    pub fn make(pipeline: &mut Pipeline, state: &State, replaces: bool) -> Result<Plan> {
        let now = crate::time::now().max(state.time);
        let mut plan =
            Plan { replaces, now, present: HashSet::new(), missing: 0, expired: 0, extra: 0 };
        scan(pipeline, state, |_, db, keys| {
            for key in keys {
                match plan.wanted(state, db, key) {
                    Some(entry) => _ = plan.present.insert(address(entry)),
                    None => plan.extra += 1,
                }
            }
            Ok(())
        })?;
        let mut loads: Vec<Load<'_>> = pipeline.lanes.iter().map(|_| Load::default()).collect();
        for db in state.databases() {
            for entry in state.entries(db) {
                if !plan.is_alive(entry) {
                    plan.expired += 1;
                    continue;
                }
                let (load, bytes) = (&mut loads[pipeline.lane_of(entry.key())?], entry.mem_usage());
                let is_present = plan.is_present(entry);
                let count = if is_present { &mut load.present } else { &mut load.missing };
                *count = (count.0 + 1, count.1 + bytes as u64);
                if replaces || !is_present {
                    let sample =
                        load.samples.entry((db, version_for(entry.value()))).or_insert(entry);
                    if bytes < sample.mem_usage() {
                        *sample = entry;
                    }
                    if load.largest.is_none_or(|largest| largest.mem_usage() < bytes) {
                        load.largest = Some(entry);
                    }
                }
            }
        }
        plan.missing = loads.iter().map(|load| load.missing.0).sum();
        for (lane, load) in pipeline.lanes.iter_mut().zip(&loads) {
            check_room(lane, load, replaces && state.filter.is_everything())?;
            check_size(lane, load)?;
            check_values(lane, load)?;
            if !state.libraries.is_empty() {
                lane.call(&[b"FUNCTION", b"LIST"])
                    .context("the archive has functions; --match '*' leaves them out")?;
            }
        }
        Ok(plan)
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
fn check_room(lane: &mut Lane, load: &Load<'_>, replaces_all: bool) -> Result<()> {
    let memory = Info::parse(&text(&lane.call(&[b"INFO", b"memory"])?));
    let bytes = |field| memory.number::<u64>(field).unwrap_or(0);
    let overhead = KEY_OVERHEAD[usize::from(!lane.master.report.info.has("redoubt_version"))];
    let size = |(keys, bytes): (u64, u64)| bytes + keys * overhead;
    let (mut needed, mut used) = (size(load.missing), bytes("used_memory"));
    used = used.saturating_sub(bytes("mem_not_counted_for_evict"));
    if replaces_all {
        needed += size(load.present);
        used = used.saturating_sub(bytes("used_memory_dataset") + load.present.0 * overhead);
    }
    let (name, limit) = match bytes("maxmemory") {
        0 => ("the machine's memory", bytes("total_system_memory")),
        limit => ("maxmemory", limit),
    };
    ensure!(
        needed == 0 || limit == 0 || used + needed <= limit,
        "{} has no room: the restore needs about {}, and {} of {name} ({}) is free",
        lane.master.address,
        HumanBytes(needed),
        HumanBytes(limit.saturating_sub(used)),
        HumanBytes(limit),
    );
    Ok(())
}

/// Has the master decode samples. Their expiry time has passed, so it stores nothing.
fn check_values(lane: &mut Lane, load: &Load<'_>) -> Result<()> {
    for (&(db, _), entry) in &load.samples {
        lane.select(db).with_context(|| {
            format!("the archive has keys in database {db}; --db and --into-db restore one database into another")
        })?;
        let reply = lane.try_call(&[b"RESTORE", entry.key(), b"1", &payload(entry), b"ABSTTL"])?;
        // A target that is over its limit may have room once `--replace` has deleted keys.
        let is_harmless =
            ["BUSYKEY", "OOM", "ASK ", "MOVED "].iter().any(|code| reply.is_error(code));
        if matches!(reply, Value::Error(_)) && !is_harmless {
            let (address, key) = (&lane.master.address, show_key(entry.key()));
            bail!(
                "{address} cannot take the {} {key}: {}",
                entry.type_name(),
                printable(&text(&reply))
            );
        }
    }
    Ok(())
}

fn check_size(lane: &mut Lane, load: &Load<'_>) -> Result<()> {
    let Some(largest) = load.largest else { return Ok(()) };
    let bytes = payload(largest).len() as i64;
    // Neither limit can be set lower.
    if bytes <= 1 << 20 {
        return Ok(());
    }
    for directive in ["proto-max-bulk-len", "client-query-buffer-limit"] {
        let reply = lane.try_call(&[b"CONFIG", b"GET", directive.as_bytes()])?;
        let limit = items(&reply).get(1).and_then(Value::as_i64).unwrap_or(512 << 20);
        let (address, key) = (&lane.master.address, show_key(largest.key()));
        ensure!(
            bytes <= limit,
            "the key {key} has {bytes} bytes; raise {directive} on {address} above that"
        );
    }
    Ok(())
}
