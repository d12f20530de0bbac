//! How a target stores data: its names, its encodings, and the memory that a value will take there.

use anyhow::Result;
use keyspace::Database;
use persistence::dump::dump_payload;
use persistence::rdb::EncodeOptions;
use resp::Value;
use structures::{Entry, Limits, List, ListNode, ValueRef};
use topology::{Options, Record, items, spread};

use super::naming::Naming;
use super::pipeline::Pipeline;

/// So much of a list shows how well another server compresses it.
const SAMPLE_BYTES: usize = 256 << 10;

pub struct Target {
    pub naming: Naming,
    pub limits: Limits,
    is_redoubt: bool,
}

impl Target {
    pub fn ask(pipeline: &mut Pipeline, options: &Options) -> Result<Target> {
        let lane = &mut pipeline.lanes[0];
        let mut config = Record::default();
        for pattern in ["*-max-*", "list-compress-depth"] {
            config.0.extend(
                Record::from_pairs(&lane.try_call(&[b"CONFIG", b"GET", pattern.as_bytes()])?).0,
            );
        }
        let (info, mut limits) = (&lane.master.report.info, Limits::default());
        for (name, limit) in [
            ("hash-max-listpack-entries", &mut limits.hash_max_listpack_entries),
            ("hash-max-listpack-value", &mut limits.hash_max_listpack_value),
            ("set-max-intset-entries", &mut limits.set_max_intset_entries),
            ("set-max-listpack-entries", &mut limits.set_max_listpack_entries),
            ("set-max-listpack-value", &mut limits.set_max_listpack_value),
            ("zset-max-listpack-entries", &mut limits.zset_max_listpack_entries),
            ("zset-max-listpack-value", &mut limits.zset_max_listpack_value),
        ] {
            *limit = config.number(name).unwrap_or(*limit);
        }
        limits.list_max_listpack_size =
            config.number("list-max-listpack-size").unwrap_or(limits.list_max_listpack_size);
        // A user who may not ask gets the default of `redoubt node` where that is likely.
        limits.list_compress_depth =
            config.number("list-compress-depth").unwrap_or(info.has("group_settings").into());
        let (is_redoubt, is_cluster) =
            (info.has("redoubt_version"), info.get("cluster_enabled") == "1");
        let spread = spread::parse(info.get(spread::INFO_FIELD))
            .ok()
            .filter(|_| info.has(spread::INFO_FIELD));
        let can_select = is_cluster && lane.select(1).is_ok();
        let zero =
            if is_cluster && is_redoubt { layout_of_database_0(pipeline, options) } else { None };
        Ok(Target { naming: Naming { is_cluster, can_select, zero, spread }, limits, is_redoubt })
    }

    /// The memory that an entry takes there. Here, every list is compressed, and a string's pages of zeros take none.
    pub fn bytes(&self, entry: &Entry) -> usize {
        match (entry.value(), self.limits.list_compress_depth) {
            (ValueRef::List(list), 0) => entry.mem_usage().max(plain_bytes(list)),
            (ValueRef::List(list), _) if !self.is_redoubt => entry.mem_usage().max(lzf_bytes(list)),
            (ValueRef::Str(text), _) if !self.is_redoubt => entry.mem_usage().max(text.len()),
            _ => entry.mem_usage(),
        }
    }
}

/// The layout that the cluster's keys or routers have. Asking claims one, so each connection is closed at once.
fn layout_of_database_0(pipeline: &Pipeline, options: &Options) -> Option<Database> {
    let layouts = pipeline.lanes.iter().filter_map(|lane| {
        let mut client = lane.master.open(options).ok()?.client;
        client.call_ok(&topology::ROUTER_HELLO).ok()?;
        let reply = client.call_ok(&["ROUTER", "LAYOUT", "SPREAD"]).ok()?;
        let counts: Vec<i64> = items(&reply).iter().filter_map(Value::as_i64).collect();
        let [spread_keys, pinned_keys, spreading, pinning, ..] = counts[..] else { return None };
        let spread = (spread_keys > 0 || spreading > 1).then_some(Database::Spread);
        (pinned_keys > 0 || pinning > 0).then_some(Database::Pinned(0)).or(spread)
    });
    layouts.max()
}

/// The size of a list without compression.
pub fn plain_bytes(list: &List) -> usize {
    let bytes = |node| match node {
        ListNode::Plain(bytes) => bytes.len(),
        ListNode::Packed(pack) => pack.as_bytes().len(),
    };
    list.nodes().map(bytes).sum()
}

/// Redis and Valkey compress a list's nodes as they do in a payload.
fn lzf_bytes(list: &List) -> usize {
    let (mut sample, mut taken, limits) = (List::new(), 0, Limits::default());
    for element in list.iter() {
        element.elem().with(|bytes| sample.push_back(bytes, &limits));
        taken += element.elem().len() + 1;
        if taken >= SAMPLE_BYTES {
            break;
        }
    }
    let packed = dump_payload(
        ValueRef::List(&sample),
        &EncodeOptions { compress: true, ..EncodeOptions::default() },
    );
    plain_bytes(list).saturating_mul(packed.len()) / plain_bytes(&sample).max(1)
}
