//! Stream commands: adding, trimming and reading entries, and groups of consumers.

mod add;
mod claim;
mod dedup;
mod delete;
mod group;
mod id;
mod info;
mod nack;
mod pending;
mod range;
mod read;
mod room;
mod trim;

use crate::family::common::bulk_elem;
use crate::{Command, DataFn, Env};
use resp::{OwnedArgs, Reply};
use structures::{ConsumerNo, Pending, StreamEntry, StreamGroup, StreamId};

/// The commands of this family.
pub const TABLE: &[&Command<DataFn>] = &[
    &add::XADD,
    &add::XLEN,
    &add::XDEL,
    &add::XSETID,
    &trim::XTRIM,
    &range::XRANGE,
    &range::XREVRANGE,
    &read::XREAD,
    &read::XREADGROUP,
    &group::XGROUP,
    &pending::XACK,
    &pending::XPENDING,
    &claim::XCLAIM,
    &claim::XAUTOCLAIM,
    &info::XINFO,
    &delete::XDELEX,
    &delete::XACKDEL,
    &nack::XNACK,
    &dedup::XCFGSET,
    &dedup::XIDMPRECORD,
];

/// Writes an ID as a bulk string.
fn put_id(reply: &mut Reply, id: StreamId) {
    let digits = |number: u64| u64::from(number.checked_ilog10().unwrap_or(0)) + 1;
    if reply.check().is_err() {
        return;
    }
    let out = reply.buffer_mut();
    out.push(b'$');
    stdx::push_u64(out, digits(id.ms) + 1 + digits(id.seq));
    out.extend_from_slice(b"\r\n");
    id.push_to(out);
    out.extend_from_slice(b"\r\n");
}

/// Writes an entry: its ID and its fields with values, flat in both protocols.
fn put_entry(reply: &mut Reply, entry: &StreamEntry<'_>) {
    reply.array(2);
    put_id_and_fields(reply, entry);
}

/// Writes an entry for XREADGROUP CLAIM, which adds its idle time and its earlier deliveries.
fn put_claimed_entry(reply: &mut Reply, entry: &StreamEntry<'_>, idle_ms: i64, deliveries: u64) {
    reply.array(4);
    put_id_and_fields(reply, entry);
    reply.integer(idle_ms);
    reply.integer(deliveries as i64);
}

fn put_id_and_fields(reply: &mut Reply, entry: &StreamEntry<'_>) {
    put_id(reply, entry.id);
    reply.array(entry.len() * 2);
    for (field, value) in entry.iter() {
        bulk_elem(reply, field);
        bulk_elem(reply, value);
    }
}

/// What tells a replica that a pending entry has this state now.
/// Source: redis 7.0 `t_stream.c:streamPropagateXCLAIM`.
fn claim_effect(
    key: &[u8],
    name: &[u8],
    group: &StreamGroup,
    id: StreamId,
    pending: &Pending,
) -> OwnedArgs {
    OwnedArgs::from_parts(&[
        &b"XCLAIM"[..],
        key,
        name,
        group.owner(pending),
        b"0",
        &id.to_vec(),
        b"TIME",
        pending.delivered_at.to_string().as_bytes(),
        b"RETRYCOUNT",
        (pending.deliveries as i64).to_string().as_bytes(),
        b"FORCE",
        b"JUSTID",
        b"LASTID",
        &group.last_id.to_vec(),
    ])
}

/// What tells a replica that an entry is no longer pending.
fn ack_effect(key: &[u8], group: &[u8], id: StreamId) -> OwnedArgs {
    OwnedArgs::from_parts(&[b"XACK", key, group, &id.to_vec()])
}

/// What tells a replica how far a group has read.
/// Source: redis 7.0 `t_stream.c:streamPropagateGroupID`.
fn group_id_effect(key: &[u8], name: &[u8], group: &StreamGroup) -> OwnedArgs {
    OwnedArgs::from_parts(&[
        &b"XGROUP"[..],
        b"SETID",
        key,
        name,
        &group.last_id.to_vec(),
        b"ENTRIESREAD",
        group.entries_read.to_string().as_bytes(),
    ])
}

/// What tells a replica of a new consumer, also if that gets nothing.
fn consumer_effect(key: &[u8], group: &[u8], consumer: &[u8]) -> OwnedArgs {
    OwnedArgs::from_parts(&[&b"XGROUP"[..], b"CREATECONSUMER", key, group, consumer])
}

/// Notes that a consumer has tried to get entries. True if replicas have to hear of that even if it gets none, which is once a second.
fn see_consumer(env: &Env, group: &mut StreamGroup, consumer: ConsumerNo) -> bool {
    let before = std::mem::replace(&mut group.consumer_mut(consumer).seen_time, env.now.0);
    env.shares_idle_times && before / 1000 != env.now.0 / 1000
}

/// What tells a replica of that. No entry has this ID.
fn sighting_effect(key: &[u8], group: &[u8], consumer: &[u8]) -> OwnedArgs {
    OwnedArgs::from_parts(&[b"XCLAIM", key, group, consumer, b"0", b"0-0", b"JUSTID"])
}

pub use read::no_group_to_read;

#[cfg(test)]
mod replay_tests;
#[cfg(test)]
mod tests;
