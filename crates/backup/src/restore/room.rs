//! Checks that each master of the target can take its share: the memory, the sizes and the types.

use anyhow::{Context, Result, bail, ensure};
use indicatif::HumanBytes;
use persistence::rdb::version_for;
use resp::Value;
use structures::bloom::Bloom;
use structures::{Entry, Hash, Limits, ValueRef};
use topology::{Info, items, printable, text};

use super::pipeline::Lane;
use super::plan::{payload, show_key};
use super::staged;
use super::state::Item;

/// A key's share of the hash table, beyond its entry; and the same for Redis and Valkey, whose entries are larger too.
const KEY_OVERHEAD: [u64; 2] = [12, 60];

/// What a restore means for one master.
#[derive(Default)]
pub struct Load<'a> {
    /// Keys and bytes that it lacks, and that it has.
    pub missing: (u64, u64),
    present: (u64, u64),
    /// The smallest value of each payload version in each database.
    samples: Vec<(Kind, usize, Item<'a>)>,
    /// The longest string, and its length.
    longest: Option<(usize, &'a [u8])>,
}

/// A database, a payload version, and the name of a module's type.
type Kind = (usize, u32, Option<&'static str>);

impl<'a> Load<'a> {
    /// Counts a key that is written whole.
    pub fn add(&mut self, item: &Item<'a>, bytes: usize, is_present: bool) {
        let count = if is_present { &mut self.present } else { &mut self.missing };
        *count = (count.0 + 1, count.1 + bytes as u64);
        let value = item.entry.value();
        if let ValueRef::Str(string) = value
            && self.longest.is_none_or(|(most, _)| most < string.len())
        {
            self.longest = Some((string.len(), item.entry.key()));
        }
        let module = item.entry.is_module_type().then(|| item.entry.type_name());
        let kind = (item.db, version_for(value), module);
        match self.samples.iter_mut().rfind(|sample| sample.0 == kind) {
            Some(sample) if bytes < sample.1 => *sample = (kind, bytes, item.clone()),
            Some(_) => {}
            None => self.samples.push((kind, bytes, item.clone())),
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

/// A master that evicts would make room by deleting other keys, so it is refused too.
pub fn check_room(
    lane: &mut Lane,
    load: &Load<'_>,
    record_bytes: u64,
    room: Room,
    replaces_all: bool,
) -> Result<()> {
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
    let (mut needed, mut used) = (size(load.missing) + record_bytes, bytes("used_memory"));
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
pub fn check_values(lane: &mut Lane, load: &Load<'_>) -> Result<()> {
    load.longest.map_or(Ok(()), |(bytes, key)| check_size(lane, key, bytes))?;
    for (_, _, Item { db, key, entry, .. }) in &load.samples {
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
