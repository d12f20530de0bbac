//! CLUSTER's subcommands that show something.

use crate::{After, NodeCtx};
use cluster::{Asker, Endpoint, NodeId, Shard, ShardNode, SlotsNode};
use commands::CommandError;
use keyspace::key_hash_slot;
use resp::{Args, Reply};
use std::sync::atomic::Ordering::Relaxed;

type Result = std::result::Result<After, CommandError>;

pub(super) const SLOTS: i64 = 16384;

/// Whether the client uses TLS, and its view of the nodes.
fn asker(cx: &NodeCtx<'_, '_>) -> (bool, Option<String>) {
    let info = &cx.session.info;
    (cx.node.clients.uses_tls(info), cx.node.access.view_of(info))
}

/// CLUSTER INFO
pub fn info(cx: &mut NodeCtx<'_, '_>, _: &Args<'_>) -> Result {
    let exceeded = cx.node.slots.cluster.links_exceeded.load(Relaxed);
    let text = cx.node.slots.call_cluster(|machine, _| machine.info(exceeded)).to_string();
    cx.reply.verbatim("txt", text.as_bytes());
    Ok(After::Done)
}

/// CLUSTER NODES
pub fn nodes(cx: &mut NodeCtx<'_, '_>, _: &Args<'_>) -> Result {
    let (tls, view) = asker(cx);
    let asker = Asker { tls, view: view.as_deref() };
    let text = cx.node.slots.call_cluster(|machine, _| machine.nodes_text(asker));
    cx.reply.verbatim("txt", text.as_bytes());
    Ok(After::Done)
}

/// CLUSTER MYID
pub fn myid(cx: &mut NodeCtx<'_, '_>, _: &Args<'_>) -> Result {
    let id = cx.node.slots.call_cluster(|machine, _| machine.myid());
    cx.reply.text(id.as_str());
    Ok(After::Done)
}

/// CLUSTER MYSHARDID
pub fn myshardid(cx: &mut NodeCtx<'_, '_>, _: &Args<'_>) -> Result {
    let id = cx.node.slots.call_cluster(|machine, _| machine.my_shard());
    cx.reply.text(id.as_str());
    Ok(After::Done)
}

/// CLUSTER KEYSLOT key
pub fn keyslot(cx: &mut NodeCtx<'_, '_>, args: &Args<'_>) -> Result {
    cx.reply.integer(i64::from(key_hash_slot(args.at(2))));
    Ok(After::Done)
}

/// CLUSTER COUNTKEYSINSLOT slot
pub fn countkeysinslot(cx: &mut NodeCtx<'_, '_>, args: &Args<'_>) -> Result {
    let slot = stdx::parse_i64(args.at(2)).ok_or(CommandError::NOT_INTEGER)?;
    if !(0..SLOTS).contains(&slot) {
        return Err(CommandError::new("ERR Invalid slot"));
    }
    let count = cx.keys.slot_len(slot as u16);
    cx.reply.count(count);
    Ok(After::Done)
}

/// CLUSTER GETKEYSINSLOT slot count
pub fn getkeysinslot(cx: &mut NodeCtx<'_, '_>, args: &Args<'_>) -> Result {
    let slot = stdx::parse_i64(args.at(2)).ok_or(CommandError::NOT_INTEGER)?;
    let most = stdx::parse_i64(args.at(3)).ok_or(CommandError::NOT_INTEGER)?;
    if !(0..SLOTS).contains(&slot) || most < 0 {
        return Err(CommandError::new("ERR Invalid slot or number of keys"));
    }
    let (slot, most) = (slot as u16, usize::try_from(most).unwrap_or(usize::MAX));
    let command = cx.node.find_command(args);
    let shown = command
        .and_then(|it| crate::exec::databases::permitted_pinned(cx.node, cx.session, it, args));
    let mut names = cx.keys.slot_keys(slot, if shown.is_some() { usize::MAX } else { most });
    names.retain(|name| shown.as_ref().is_none_or(|it| commands::numbered::is_shown(name, it)));
    names.truncate(most);
    cx.reply.array(names.len());
    names.iter().for_each(|key| cx.reply.bulk(key));
    Ok(After::Done)
}

/// A name as the machine knows it; what is none gets the error of an unknown one.
pub(super) fn node_id(text: &[u8]) -> std::result::Result<NodeId, CommandError> {
    NodeId::parse(text).ok_or_else(|| CommandError::quoting(&[b"ERR Unknown node ", text]))
}

/// CLUSTER REPLICAS node
pub fn replicas(cx: &mut NodeCtx<'_, '_>, args: &Args<'_>) -> Result {
    let id = node_id(args.at(2))?;
    let (tls, view) = asker(cx);
    let asker = Asker { tls, view: view.as_deref() };
    let lines = cx.node.slots.call_cluster(|machine, _| machine.replicas_lines(&id, asker));
    let lines = lines.map_err(CommandError::owned)?;
    cx.reply.array(lines.len());
    lines.iter().for_each(|line| cx.reply.text(line));
    Ok(After::Done)
}

/// CLUSTER COUNT-FAILURE-REPORTS node
pub fn count_failure_reports(cx: &mut NodeCtx<'_, '_>, args: &Args<'_>) -> Result {
    let id = node_id(args.at(2))?;
    let count = cx.node.slots.call_cluster(|machine, _| machine.count_failure_reports(&id));
    cx.reply.count(count.map_err(CommandError::owned)?);
    Ok(After::Done)
}

fn host(reply: &mut Reply, endpoint: &Endpoint) {
    match &endpoint.host {
        Some(host) => reply.text(host),
        None => reply.null(),
    }
}

fn slots_node(reply: &mut Reply, node: &SlotsNode) {
    reply.array(4);
    host(reply, &node.endpoint);
    reply.integer(i64::from(node.endpoint.port));
    reply.text(node.id.as_str());
    reply.map(node.meta.len());
    for (name, value) in &node.meta {
        reply.text(name);
        reply.text(value);
    }
}

/// CLUSTER SLOTS
pub fn slots(cx: &mut NodeCtx<'_, '_>, _: &Args<'_>) -> Result {
    let (tls, view) = asker(cx);
    let asker = Asker { tls, view: view.as_deref() };
    let kind = crate::slots::cluster::endpoint_type(&cx.worker.settings.config);
    let view = cx.node.slots.call_cluster(|machine, _| machine.slots_view(kind, asker));
    cx.reply.array(view.len());
    for ((from, to), nodes) in &view {
        cx.reply.array(2 + nodes.len());
        cx.reply.integer(i64::from(*from));
        cx.reply.integer(i64::from(*to));
        nodes.iter().for_each(|node| slots_node(cx.reply, node));
    }
    Ok(After::Done)
}

fn shard_node(reply: &mut Reply, node: &ShardNode) {
    let optional = [node.port != 0, node.tls_port != 0, !node.hostname.is_empty()];
    reply.map(6 + optional.iter().filter(|there| **there).count());
    reply.text("id");
    reply.text(node.id.as_str());
    for (name, port) in [("port", node.port), ("tls-port", node.tls_port)] {
        if port != 0 {
            reply.text(name);
            reply.integer(i64::from(port));
        }
    }
    reply.text("ip");
    reply.text(&node.ip);
    reply.text("endpoint");
    match &node.endpoint {
        Some(endpoint) => reply.text(endpoint),
        None => reply.null(),
    }
    if !node.hostname.is_empty() {
        reply.text("hostname");
        reply.text(&node.hostname);
    }
    reply.text("role");
    reply.text(node.role);
    reply.text("replication-offset");
    reply.integer(node.replication_offset as i64);
    reply.text("health");
    reply.text(node.health);
}

fn shard(reply: &mut Reply, shard: &Shard) {
    reply.map(2);
    reply.text("slots");
    reply.array(shard.slots.len() * 2);
    for (from, to) in &shard.slots {
        reply.integer(i64::from(*from));
        reply.integer(i64::from(*to));
    }
    reply.text("nodes");
    reply.array(shard.nodes.len());
    shard.nodes.iter().for_each(|node| shard_node(reply, node));
}

/// CLUSTER SHARDS
pub fn shards(cx: &mut NodeCtx<'_, '_>, _: &Args<'_>) -> Result {
    let kind = crate::slots::cluster::endpoint_type(&cx.worker.settings.config);
    let (tls, view) = asker(cx);
    let asker = Asker { tls, view: view.as_deref() };
    let facts = cx.node.slots.cluster_facts();
    let shards = cx.node.slots.call_cluster(|machine, _| {
        machine.set_facts(facts);
        machine.shards_view(kind, asker)
    });
    cx.reply.array(shards.len());
    shards.iter().for_each(|one| shard(cx.reply, one));
    Ok(After::Done)
}

/// CLUSTER LINKS
pub fn links(cx: &mut NodeCtx<'_, '_>, _: &Args<'_>) -> Result {
    let links = cx.node.slots.call_cluster(|machine, _| machine.links_view());
    let waiting = crate::lock(&cx.node.slots.cluster.waiting).clone();
    cx.reply.array(links.len());
    for link in &links {
        let bytes = waiting.get(&link.conn).map_or(0, |bytes| *bytes as i64);
        cx.reply.map(6);
        cx.reply.text("direction");
        cx.reply.text(if link.outgoing { "to" } else { "from" });
        cx.reply.text("node");
        cx.reply.text(link.node.as_str());
        cx.reply.text("create-time");
        cx.reply.integer(link.create_time);
        cx.reply.text("events");
        cx.reply.text(if bytes > 0 { "rw" } else { "r" });
        cx.reply.text("send-buffer-allocated");
        cx.reply.integer(bytes);
        cx.reply.text("send-buffer-used");
        cx.reply.integer(bytes);
    }
    Ok(After::Done)
}

/// CLUSTER HELP
pub fn help(cx: &mut NodeCtx<'_, '_>, _: &Args<'_>) -> Result {
    super::super::help(
        cx.reply,
        "CLUSTER",
        &[
            "ADDSLOTS <slot> [<slot> ...]",
            "    Assign slots to this node.",
            "ADDSLOTSRANGE <start slot> <end slot> [<start slot> <end slot> ...]",
            "    Assign slot ranges to this node.",
            "BUMPEPOCH",
            "    Raise the configuration epoch.",
            "COUNT-FAILURE-REPORTS <node-id>",
            "    Show how many nodes report <node-id> as failing.",
            "COUNTKEYSINSLOT <slot>",
            "    Show how many keys <slot> has here.",
            "DELSLOTS <slot> [<slot> ...]",
            "    Unassign slots.",
            "DELSLOTSRANGE <start slot> <end slot> [<start slot> <end slot> ...]",
            "    Unassign slot ranges.",
            "FAILOVER [FORCE|TAKEOVER|ACCEPT-LOSS]",
            "    Make this replica take its master's place.",
            "FORGET <node-id>",
            "    Forget a node.",
            "GETKEYSINSLOT <slot> <count>",
            "    List keys that <slot> has here.",
            "FLUSHSLOT <slot> [ASYNC|SYNC]",
            "    Delete the keys of a slot.",
            "FLUSHSLOTS",
            "    Unassign all slots of this node.",
            "INFO",
            "    Show the state of the cluster.",
            "KEYSLOT <key>",
            "    Show the slot of <key>.",
            "MEET <ip> <port> [<bus-port>]",
            "    Introduce this node to another.",
            "MIGRATION (IMPORT <start slot> <end slot> [<start slot> <end slot> ...]|",
            "    STATUS [ID <id>|ALL]|CANCEL (ID <id>|ALL))",
            "    Start, inspect or cancel an atomic slot import.",
            "MYID",
            "    Show the id of this node.",
            "MYSHARDID",
            "    Show the id of this node's shard.",
            "NODES",
            "    List the nodes as this one sees them. A line is:",
            "    <id> <ip:port> <flags> <master> <pings> <pongs> <epoch> <link> <slot> ...",
            "REPLICATE <node-id>",
            "    Make this node a replica of <node-id>.",
            "RESET [HARD|SOFT]",
            "    Make this node forget its cluster (default: soft).",
            "SET-CONFIG-EPOCH <epoch>",
            "    Set the configuration epoch of a new node.",
            "SETSLOT <slot> (IMPORTING <node-id>|MIGRATING <node-id>|STABLE|NODE <node-id>)",
            "    Set a slot's owner or migration state.",
            "SLOT-STATS (SLOTSRANGE <start slot> <end slot>|ORDERBY <metric> [LIMIT <count>] [ASC|DESC])",
            "    Show key counts and load per slot. A metric is key-count, cpu-usec,",
            "    network-bytes-in or network-bytes-out.",
            "REPLICAS <node-id>",
            "    List the replicas of <node-id>.",
            "SAVECONFIG",
            "    Write the state of the cluster to disk.",
            "SLOTS",
            "    Show which nodes have which ranges of slots:",
            "    start, end, master and replicas, each with endpoint, port and id.",
            "SHARDS",
            "    Show which nodes have which ranges of slots, shard by shard.",
            "LINKS",
            "    List the links to and from other nodes.",
        ],
    );
    Ok(After::Done)
}
