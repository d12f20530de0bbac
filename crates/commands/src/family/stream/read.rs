//! XREAD and XREADGROUP: entries behind an ID, of several streams, waited for if need be.

use super::id::strict;
use super::range::put_range;
use super::room::Room;
use super::{claim_effect, group_id_effect, put_claimed_entry, put_entry, put_id};
use crate::args::{int, timeout_ms};
use crate::family::common::*;
use crate::{
    Begin, Block, Command, CommandError, CommandResult, CommandSpec, Ctx, DataFn, Effect, Find,
    Flags, Group, KeyFlags, KeyList, KeySpec,
};
use keyspace::EventClass;
use resp::{Args, OwnedArgs, Reply};
use stdx::UnixMs;
use structures::{ConsumerNo, Pending, Stream, StreamId, UNKNOWN_READ};

const fn behind_streams(from: i32, flags: KeyFlags) -> KeySpec {
    KeySpec {
        begin: Begin::Keyword("STREAMS", from),
        find: Find::Range { last: -1, step: 1, limit: 2 },
        flags,
        notes: "",
    }
}

/// XREAD [COUNT count] [BLOCK ms] STREAMS key [key …] id [id …]
pub const XREAD: Command<DataFn> = Command::new(
    CommandSpec::new("xread", -4, Group::Stream)
        .flags(READ.union(Flags::BLOCKING).union(Flags::MOVABLE_KEYS))
        .keys(&[behind_streams(1, RO_ACCESS)])
        .find_keys(stream_keys)
        .since("5.0.0")
        .doc("O(n) for n returned entries", "Returns entries after an ID, optionally blocking."),
    |ctx, args| read(ctx, args, false),
);

/// The keys of XREAD and XREADGROUP: options are stepped over, since a group or consumer may have
/// the name `STREAMS`. Source: redis 7.0 `db.c:xreadGetKeys`.
fn stream_keys(args: &Args<'_>) -> Option<KeyList> {
    let mut at = 1;
    while at < args.len() {
        at += match args.at(at).to_ascii_lowercase().as_slice() {
            b"block" | b"count" | b"claim" => 2,
            b"group" => 3,
            b"noack" => 1,
            b"streams" => {
                let rest = args.len() - at - 1;
                let sound = rest > 0 && rest.is_multiple_of(2);
                return sound
                    .then(|| (at + 1..=at + rest / 2).map(|key| (key, RO_ACCESS)).collect());
            }
            _ => return None,
        };
    }
    None
}

/// XREADGROUP GROUP group consumer [COUNT count] [BLOCK ms] [CLAIM min-idle-ms] [NOACK]
/// STREAMS key [key …] id [id …]
pub const XREADGROUP: Command<DataFn> = Command::new(
    CommandSpec::new("xreadgroup", -7, Group::Stream)
        .flags(WRITE.union(Flags::BLOCKING).union(Flags::MOVABLE_KEYS))
        .keys(&[behind_streams(4, RO_ACCESS)])
        .find_keys(stream_keys)
        .since("5.0.0")
        .doc(
            "O(n) for n returned entries",
            "Reads entries as a member of a consumer group, optionally blocking.",
        ),
    |ctx, args| read(ctx, args, true),
);

/// How often a blocked XREADGROUP CLAIM looks for entries that have become idle.
const CLAIM_RETRY_MS: i64 = 100;

/// The argument of CLAIM.
fn min_idle(arg: &[u8], of_group: bool) -> Result<i64, CommandError> {
    Err(CommandError::new(match stdx::parse_i64(arg) {
        _ if !of_group => {
            "ERR The CLAIM option is only supported by XREADGROUP. You called XREAD instead."
        }
        None => "ERR min-idle-time is not an integer or out of range",
        Some(..0) => "ERR min-idle-time must be a positive integer",
        Some(ms) => return Ok(ms),
    }))
}

/// The arguments, read.
struct Request<'a> {
    group: Option<(&'a [u8], &'a [u8])>,
    count: usize,
    /// When waiting ends; `None`: there is no waiting; `Some(None)`: never.
    block: Option<Option<UnixMs>>,
    noack: bool,
    /// CLAIM: pending entries that were idle for so many milliseconds precede new ones.
    claim: Option<i64>,
    /// Argument index of the first key.
    keys_at: usize,
    /// Number of keys, and of IDs behind them.
    keys: usize,
}

impl<'a> Request<'a> {
    fn parse(args: &Args<'a>, now: UnixMs, of_group: bool) -> Result<Request<'a>, CommandError> {
        let mut request = Request {
            group: None,
            count: usize::MAX,
            block: None,
            noack: false,
            claim: None,
            keys_at: 0,
            keys: 0,
        };
        let mut at = 1;
        while at < args.len() {
            let more = args.len() - 1 - at;
            if args.is(at, "block") && more > 0 {
                request.block = Some(timeout_ms(args.at(at + 1), now)?);
                at += 1;
            } else if args.is(at, "count") && more > 0 {
                let count = int(args.at(at + 1))?;
                request.count = if count > 0 { count as usize } else { usize::MAX };
                at += 1;
            } else if args.is(at, "claim") && more > 0 {
                request.claim = Some(min_idle(args.at(at + 1), of_group)?);
                at += 1;
            } else if args.is(at, "streams") && more > 0 {
                if !more.is_multiple_of(2) {
                    return Err(CommandError::new(if of_group {
                        "ERR Unbalanced 'xreadgroup' list of streams: for each stream key an ID or '>' must be specified."
                    } else {
                        "ERR Unbalanced 'xread' list of streams: for each stream key an ID or '$' must be specified."
                    }));
                }
                (request.keys_at, request.keys) = (at + 1, more / 2);
                break;
            } else if args.is(at, "group") && more >= 2 {
                if !of_group {
                    return Err(CommandError::new(
                        "ERR The GROUP option is only supported by XREADGROUP. You called XREAD instead.",
                    ));
                }
                request.group = Some((args.at(at + 1), args.at(at + 2)));
                at += 2;
            } else if args.is(at, "noack") {
                if !of_group {
                    return Err(CommandError::new(
                        "ERR The NOACK option is only supported by XREADGROUP. You called XREAD instead.",
                    ));
                }
                request.noack = true;
            } else {
                return Err(CommandError::SYNTAX);
            }
            at += 1;
        }
        if request.keys == 0 {
            return Err(CommandError::SYNTAX);
        }
        if of_group && request.group.is_none() {
            return Err(CommandError::new("ERR Missing GROUP option for XREADGROUP"));
        }
        Ok(request)
    }

    fn key(&self, args: &Args<'a>, n: usize) -> &'a [u8] {
        args.at(self.keys_at + n)
    }

    fn id_at(&self, n: usize) -> usize {
        self.keys_at + self.keys + n
    }
}

/// Source: redis 7.2 `t_stream.c:xreadCommand`.
fn read(ctx: &mut Ctx<'_, '_>, args: &Args<'_>, of_group: bool) -> CommandResult {
    let request = Request::parse(args, ctx.env.now, of_group)?;
    let mut ids = Vec::with_capacity(request.keys);
    for n in 0..request.keys {
        ids.push(start_id(ctx, args, &request, n)?);
    }
    // A request can name one stream many times.
    let quota = ctx.reply.quota();
    if of_group && (quota.is_tight() || (quota.is_limited() && request.keys > 1)) {
        room_for_group(ctx, args, &request, &ids)?.secure(ctx.reply)?;
    }
    let mut effects = Vec::new();
    let mark = ctx.reply.mark();
    let mut served = 0;
    for (n, id) in ids.iter().enumerate() {
        let key = request.key(args, n);
        let done = match request.group {
            Some((group, consumer)) => {
                read_group(ctx, &request, key, group, consumer, *id, &mut effects)?
            }
            None => read_plain(ctx, &request, key, *id)?,
        };
        served += usize::from(done);
    }
    if served > 0 {
        // A map in RESP3, an array of pairs in RESP2.
        crate::protocol::either(
            ctx.reply,
            |reply| reply.array_at(mark, served),
            |reply| reply.map_at(mark, served),
        );
        return Ok(Effect::of(effects));
    }
    match request.block {
        Some(until) if ctx.env.may_block => Ok(Effect::Block(Block {
            keys: (0..request.keys).map(|n| Box::from(request.key(args, n))).collect(),
            until,
            null_array: true,
            rerun: Some(with_ids(args, &request, &ids)),
            on_removal: of_group,
            retry_ms: request.claim.map(|_| CLAIM_RETRY_MS),
            done: effects,
        })),
        _ => {
            ctx.reply.null_array();
            Ok(Effect::of(effects))
        }
    }
}

/// The command with `$` and `+` replaced by what they stand for now.
fn with_ids(args: &Args<'_>, request: &Request<'_>, ids: &[StreamId]) -> OwnedArgs {
    let mut parts: Vec<Vec<u8>> = args.iter().map(<[u8]>::to_vec).collect();
    for (n, id) in ids.iter().enumerate() {
        if matches!(&parts[request.id_at(n)][..], b"$" | b"+") {
            parts[request.id_at(n)] = id.to_vec();
        }
    }
    OwnedArgs::from_parts(&parts)
}

/// XREADGROUP's error for a key or group that is not there.
pub fn no_group_to_read(key: &[u8], group: &[u8]) -> CommandError {
    CommandError::quoting(&[
        b"NOGROUP No such key '",
        key,
        b"' or consumer group '",
        group,
        b"' in XREADGROUP with GROUP option",
    ])
}

/// The ID behind which stream `n` is read; the highest one stands for `>`.
fn start_id(
    ctx: &mut Ctx<'_, '_>,
    args: &Args<'_>,
    request: &Request<'_>,
    n: usize,
) -> Result<StreamId, CommandError> {
    let key = request.key(args, n);
    let stream = ctx.keys.stream(key)?;
    if let Some((group, _)) = request.group
        && stream.is_none_or(|stream| stream.group(group).is_none())
    {
        return Err(no_group_to_read(key, group));
    }
    match args.at(request.id_at(n)) {
        b"$" if request.group.is_some() => Err(CommandError::new(
            "ERR The $ ID is meaningless in the context of XREADGROUP: you want to read the history of \
             this consumer by specifying a proper ID, or use the > ID to get new messages. The $ ID would \
             just return an empty result set.",
        )),
        b"$" => Ok(stream.map_or(StreamId::ZERO, Stream::last_id)),
        b"+" if request.group.is_some() => Err(CommandError::new(
            "ERR The + ID is meaningless in the context of XREADGROUP: you want to read the history of \
             this consumer by specifying a proper ID, or use the > ID to get new messages. The + ID would \
             just return an empty result set.",
        )),
        // The last entry itself, or else the first one to come. Source: redis 7.4 `t_stream.c:xreadCommand`.
        b"+" => Ok(stream.map_or(StreamId::ZERO, |stream| {
            stream.last_entry_id().and_then(StreamId::prev).unwrap_or(stream.last_id())
        })),
        b">" if request.group.is_none() => Err(CommandError::new(
            "ERR The > ID can be specified only when calling XREADGROUP using the GROUP <group> <consumer> option.",
        )),
        b">" => Ok(StreamId::MAX),
        id => strict(id, 0),
    }
}

/// XREAD of one stream; false if there is nothing new.
fn read_plain(
    ctx: &mut Ctx<'_, '_>,
    request: &Request<'_>,
    key: &[u8],
    after: StreamId,
) -> Result<bool, CommandError> {
    let Ctx { keys, reply, .. } = ctx;
    let Some(stream) = keys.stream(key)? else { return Ok(false) };
    let Some(start) = after.next() else { return Ok(false) };
    if stream.last_entry_id().is_none_or(|last| last <= after) {
        return Ok(false);
    }
    put_stream_head(reply, key);
    put_range(reply, stream, start, StreamId::MAX, request.count, false);
    Ok(true)
}

fn put_stream_head(reply: &mut Reply, key: &[u8]) {
    crate::protocol::either(reply, |reply| reply.array(2), |_| ());
    reply.bulk(key);
}

/// XREADGROUP of one stream; false if there is nothing new.
fn read_group(
    ctx: &mut Ctx<'_, '_>,
    request: &Request<'_>,
    key: &[u8],
    group: &[u8],
    consumer: &[u8],
    after: StreamId,
    effects: &mut Vec<OwnedArgs>,
) -> Result<bool, CommandError> {
    let (now, Ctx { keys, reply, env, .. }) = (ctx.env.now.0, ctx);
    let Some(stream) = keys.stream_mut(key)? else { return Ok(false) };
    let Some(found) = stream.group_mut(group) else { return Ok(false) };
    let known = found.consumer_no(consumer);
    let no = match known.or_else(|| found.add_consumer(consumer, now)) {
        Some(no) => no,
        None => return Ok(false),
    };
    let (owes_sighting, effects_before) = (super::see_consumer(env, found, no), effects.len());
    let last_id = found.last_id;
    let idle = match request.claim.filter(|_| after == StreamId::MAX) {
        Some(min_idle) => idle_entries(stream, group, now - min_idle, request.count),
        None => Vec::new(),
    };
    let mut done = true;
    if after != StreamId::MAX {
        put_stream_head(reply, key);
        Delivery { reply, stream, key, name: group, consumer: no, now, effects }
            .repeat(request, after);
    } else if idle.is_empty() && stream.last_entry_id().is_none_or(|last| last <= last_id) {
        done = false;
    } else {
        put_stream_head(reply, key);
    }
    // An XCLAIM makes it, too.
    let is_claimed = done && after == StreamId::MAX && !request.noack;
    let is_sighting = owes_sighting && !is_claimed && effects.len() == effects_before;
    if known.is_none() && !is_claimed {
        effects.push(super::consumer_effect(key, group, consumer));
    } else if is_sighting {
        effects.push(super::sighting_effect(key, group, consumer));
    }
    if done && after == StreamId::MAX {
        let mark = reply.mark();
        let mut delivery = Delivery { reply, stream, key, name: group, consumer: no, now, effects };
        idle.iter().for_each(|id| delivery.claim(*id));
        let new = delivery.read_new(request, request.count - idle.len());
        reply.array_at(mark, idle.len() + new);
    }
    if known.is_none() {
        keys.notify(EventClass::STREAM, "xgroup-createconsumer", key);
        keys.dirty(1);
    }
    keys.dirty(u64::from(done || is_sighting));
    Ok(done)
}

/// Up to `count` pending entries that still exist and were delivered no later than `time`, longest idle first.
fn idle_entries(stream: &mut Stream, name: &[u8], time: i64, count: usize) -> Vec<StreamId> {
    let (Some(group), Ok(time)) = (stream.group_mut(name), u64::try_from(time)) else {
        return Vec::new();
    };
    group.index_by_idle_time();
    let first = stream.meta().first_id;
    let idle = stream.group(name).into_iter().flat_map(|group| group.delivered_by(time));
    idle.filter(|id| *id >= first && stream.get(*id).is_some()).take(count).collect()
}

/// Delivers entries of one stream to one consumer of the group `name`.
struct Delivery<'a> {
    reply: &'a mut Reply,
    stream: &'a mut Stream,
    key: &'a [u8],
    name: &'a [u8],
    consumer: ConsumerNo,
    now: i64,
    effects: &'a mut Vec<OwnedArgs>,
}

impl Delivery<'_> {
    /// Delivers a pending entry again.
    fn claim(&mut self, id: StreamId) {
        let Some(group) = self.stream.group_mut(self.name) else { return };
        let Some(&old) = group.pending(id) else { return };
        let mut new = Pending { consumer: self.consumer, delivered_at: self.now, ..old };
        new.count_delivery();
        group.set_pending(id, new);
        group.consumer_mut(self.consumer).active_time = self.now;
        self.effects.push(claim_effect(self.key, self.name, group, id, &new));
        if let Some(entry) = self.stream.get(id) {
            put_claimed_entry(
                self.reply,
                &entry,
                self.now.saturating_sub(old.delivered_at),
                old.deliveries,
            );
        }
    }

    /// Delivers up to `count` new entries, and returns their number.
    /// Source: redis 7.2 `t_stream.c:streamReplyWithRange`.
    fn read_new(self, request: &Request<'_>, count: usize) -> usize {
        let Delivery { reply, stream, key, name, consumer, now, effects } = self;
        let Some(mut last) = stream.group(name).map(|group| group.last_id) else { return 0 };
        let Some(start) = last.next() else { return 0 };
        // Each with what is needed to count it: whether counting on is possible, and a fresh count.
        let mut given = Vec::new();
        for entry in stream.range(start, StreamId::MAX, false).take(count) {
            match request.claim {
                Some(_) => put_claimed_entry(reply, &entry, 0, 0),
                None => put_entry(reply, &entry),
            }
            // Not over entries that were trimmed or deleted since the last one (redis-server 7.2.11).
            let countable = last >= stream.meta().first_id && !stream.has_tombstones_from(last);
            last = entry.id;
            given.push((entry.id, countable, stream.count_up_to(entry.id)));
        }
        let Some(group) = stream.group_mut(name) else { return given.len() };
        for (id, countable, fresh) in &given {
            group.entries_read = if group.entries_read != UNKNOWN_READ && *countable {
                group.entries_read.checked_add(1).unwrap_or(UNKNOWN_READ)
            } else {
                fresh.and_then(|count| i64::try_from(count).ok()).unwrap_or(UNKNOWN_READ)
            };
            group.last_id = *id;
            if !request.noack {
                let pending = Pending { consumer, delivered_at: now, deliveries: 1 };
                group.set_pending(*id, pending);
                group.consumer_mut(consumer).active_time = now;
                effects.push(claim_effect(key, name, group, *id, &pending));
            }
        }
        if !given.is_empty() {
            // XCLAIM does not tell how many entries were read.
            effects.push(group_id_effect(key, name, group));
        }
        given.len()
    }

    /// Delivers again what the consumer has got and not acknowledged. Entries that were deleted meanwhile come without fields.
    /// Unlike Redis 7, this logs each delivery, so that a successor has its time and count.
    /// Source: redis 7.2 `t_stream.c:streamReplyWithRangeFromConsumerPEL`.
    fn repeat(self, request: &Request<'_>, after: StreamId) {
        let Delivery { reply, stream, key, name, consumer, now, effects } = self;
        let start = after.next().unwrap_or(StreamId::MAX);
        let ids: Vec<StreamId> = stream.group(name).map_or_else(Vec::new, |group| {
            group.consumer(consumer).pending(start, StreamId::MAX).take(request.count).collect()
        });
        reply.array(ids.len());
        for id in ids {
            let Some(entry) = stream.get(id) else {
                reply.array(2);
                put_id(reply, id);
                reply.null_array();
                continue;
            };
            put_entry(reply, &entry);
            if let Some(group) = stream.group_mut(name)
                && let Some(mut pending) = group.pending(id).copied()
            {
                pending.delivered_at = now;
                pending.count_delivery();
                group.set_pending(id, pending);
                effects.push(claim_effect(key, name, group, id, &pending));
            }
        }
    }
}

/// What XREADGROUP will deliver, at most.
fn room_for_group(
    ctx: &mut Ctx<'_, '_>,
    args: &Args<'_>,
    request: &Request<'_>,
    ids: &[StreamId],
) -> Result<Room, CommandError> {
    let (mut room, (name, consumer)) = (Room::default(), request.group.unwrap_or_default());
    // A key that is named again goes on after its new entries, which are then in the consumer's history too.
    let mut delivered = std::collections::BTreeMap::new();
    for (n, after) in ids.iter().enumerate() {
        let key = request.key(args, n);
        let Some(stream) = ctx.keys.stream_mut(key)? else { continue };
        let idle = match request.claim.filter(|_| *after == StreamId::MAX) {
            Some(min_idle) => idle_entries(stream, name, ctx.env.now.0 - min_idle, request.count),
            None => Vec::new(),
        };
        let Some(group) = stream.group(name) else { continue };
        let new = || {
            group
                .last_id
                .next()
                .into_iter()
                .flat_map(|start| stream.range(start, StreamId::MAX, false))
        };
        let before: &mut usize = delivered.entry(key).or_default();
        if let Some(start) = after.next() {
            let own = group.consumer_no(consumer).map(|no| group.consumer(no));
            let history = own.into_iter().flat_map(|own| own.pending(start, StreamId::MAX));
            let entries = history.take(request.count).map(|id| stream.get(id));
            for entry in entries.chain(new().take(*before).map(Some)) {
                room.show(entry);
                room.claim([key, name, consumer]);
            }
            continue;
        }
        for id in &idle {
            room.show(stream.get(*id));
            room.claim([key, name, consumer]);
        }
        for entry in new().skip(*before).take(request.count - idle.len()) {
            *before += 1;
            room.show(Some(entry));
            if !request.noack {
                room.claim([key, name, consumer]);
            }
        }
    }
    Ok(room)
}
