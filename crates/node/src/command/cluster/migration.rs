//! CLUSTER MIGRATION (Redis 8.4) and CLUSTER MIGRATESLOTS (Valkey 9), with which people move slots in one piece, and
//! CLUSTER SYNCSLOTS, with which the target talks to the source. See `docs/internals/slot-migration.md`.

use super::change::{order_with, ranges_between, ranges_from};
use super::show::node_id;
use crate::command::group_settings::shards::check_export;
use crate::slots::move_status::OFFERED;
use crate::{After, NodeCtx, SlotMove};
use cluster::{NodeId, SlotSet};
use commands::CommandError;
use resp::{Args, Reply};

type Result = std::result::Result<After, CommandError>;

const CANCELED: &str = "canceled at the source";

fn owned(text: impl AsRef<str>) -> CommandError {
    CommandError::quoting(&[b"ERR ", text.as_ref().as_bytes()])
}

fn slots_from(args: &Args<'_>, at: usize) -> std::result::Result<SlotSet, CommandError> {
    Ok(ranges_from(args, at)?.into_iter().collect())
}

fn text_of(slots: &SlotSet) -> String {
    let ranges = slots.ranges();
    let ranges: Vec<String> = ranges.iter().map(|(from, to)| format!("{from}-{to}")).collect();
    ranges.join(" ")
}

/// CLUSTER MIGRATION IMPORT from to [from to ...] | STATUS [ID id | ALL] | CANCEL ID id | CANCEL ALL
pub fn migration(cx: &mut NodeCtx<'_, '_>, args: &Args<'_>) -> Result {
    if args.is(2, "import") {
        return import(cx, args);
    }
    let id = match args.len() {
        4 if args.is(3, "all") => None,
        5 if args.is(3, "id") => Some(node_id(args.at(4)).map_err(|_| CommandError::SYNTAX)?),
        _ => return Err(CommandError::SYNTAX),
    };
    if args.is(2, "status") {
        let moves = cx.node.slots.moves.list(id.as_ref());
        cx.reply.array(moves.len());
        moves.iter().for_each(|one| show(cx.reply, one));
    } else if args.is(2, "cancel") {
        let ended = cancel(cx, |one| id.is_none_or(|id| one.id == id));
        cx.reply.count(ended);
    } else {
        return Err(CommandError::SYNTAX);
    }
    Ok(After::Done)
}

fn cancel(cx: &NodeCtx<'_, '_>, chosen: impl Fn(&SlotMove) -> bool) -> usize {
    let ended = cx.node.slots.moves.cancel(chosen);
    for one in ended.iter().filter(|one| !one.import) {
        cx.node.slots.end_export(&one.id, CANCELED);
        cx.node.slots.call_cluster(|machine, now| machine.release_slots(now, &one.id));
        if one.state == OFFERED {
            cx.node.slots.moves.end(&one.id, cx.node.base.host.now().unix(), Err(CANCELED));
        }
    }
    ended.len()
}

/// CLUSTER MIGRATESLOTS SLOTSRANGE from to [from to ...] NODE id [SLOTSRANGE ... NODE id ...], at the source.
/// Source: valkey.io/commands/cluster-migrateslots
pub fn migrateslots(cx: &mut NodeCtx<'_, '_>, args: &Args<'_>) -> Result {
    let mut orders = Vec::new();
    let mut at = 2;
    while at < args.len() {
        let end = (at..args.len()).find(|at| args.is(*at, "node"));
        // valkey-cli 9.1 sends a zero byte after the word.
        let is_range =
            args.is(at, "slotsrange") || args.at(at).eq_ignore_ascii_case(b"slotsrange\0");
        let Some(end) = end.filter(|end| is_range && end + 1 < args.len()) else {
            return Err(CommandError::SYNTAX);
        };
        let slots = ranges_between(args, at + 1, end)?;
        orders.push((slots, node_id(args.at(end + 1))?));
        at = end + 2;
    }
    // All are moved, or none.
    let refused = |text: String| CommandError::quoting(&[text.as_bytes()]);
    let all: SlotSet = orders.iter().flat_map(|(slots, _)| slots.iter().copied()).collect();
    if orders.iter().map(|(slots, _)| slots.len()).sum::<usize>() != all.len() {
        return Err(CommandError::new("ERR Slot ranges overlap"));
    }
    for (slots, target) in &orders {
        let slots = slots.iter().copied().collect();
        cx.node
            .slots
            .call_cluster(|machine, _| machine.may_offer(&slots, target))
            .map_err(refused)?;
    }
    for (slots, target) in orders {
        let (id, slots): (_, SlotSet) = (new_id(cx)?, slots.into_iter().collect());
        let (now_unix, moves) = (cx.node.base.host.now().unix(), &cx.node.slots.moves);
        let offered = cx.node.slots.call_cluster(|machine, now| {
            let mut one =
                SlotMove::new(id, slots.clone(), (machine.myid(), target), false, now_unix);
            one.state = OFFERED;
            // Before the target answers.
            moves.add(one);
            machine.offer_slots(now, id, &slots, &target)
        });
        offered.map_err(refused)?;
    }
    cx.reply.ok();
    Ok(After::Done)
}

/// CLUSTER CANCELSLOTMIGRATIONS: those to other nodes.
pub fn cancelslotmigrations(cx: &mut NodeCtx<'_, '_>, _: &Args<'_>) -> Result {
    cancel(cx, |one| !one.import);
    cx.reply.ok();
    Ok(After::Done)
}

/// CLUSTER GETSLOTMIGRATIONS. Source: valkey.io/commands/cluster-getslotmigrations
pub fn getslotmigrations(cx: &mut NodeCtx<'_, '_>, _: &Args<'_>) -> Result {
    cx.node.slots.moves.forget_offers(cx.node.base.host.now().unix());
    let (moves, now) = (cx.node.slots.moves.list(None), cx.node.base.host.now().unix());
    cx.reply.array(moves.len());
    for one in &moves {
        let (slots, updated) = (text_of(&one.slots), one.ended.unwrap_or(now).secs());
        let state = match one.state {
            "completed" => "success",
            "canceled" => "cancelled",
            state => state,
        };
        let reply = &mut *cx.reply;
        reply.map(11);
        let mut text = |name, text| {
            reply.text(name);
            reply.text(text);
        };
        text("name", one.id.as_str());
        text("operation", if one.import { "IMPORT" } else { "EXPORT" });
        text("slot_ranges", &slots);
        text("target_node", one.target.as_str());
        text("source_node", one.source.as_str());
        for (name, number) in [
            ("create_time", one.created.secs()),
            ("last_update_time", updated),
            ("last_ack_time", updated),
        ] {
            cx.reply.text(name);
            cx.reply.integer(number);
        }
        for (name, text) in [("state", state), ("message", &one.error)] {
            cx.reply.text(name);
            cx.reply.text(text);
        }
        cx.reply.text("cow_size");
        cx.reply.integer(0);
    }
    Ok(After::Done)
}

fn import(cx: &mut NodeCtx<'_, '_>, args: &Args<'_>) -> Result {
    let slots = slots_from(args, 3)?;
    let id = new_id(cx)?;
    let (now_unix, moves) = (cx.node.base.host.now().unix(), &cx.node.slots.moves);
    let begun = cx.node.slots.call_cluster(|machine, now| {
        let source = machine.begin_import(now, id, &slots)?;
        // Before the driver hears of it.
        let target = machine.myid();
        moves.add(SlotMove::new(id, slots, (source, target), true, now_unix));
        Ok::<_, String>(())
    });
    begun.map_err(|text| CommandError::quoting(&[text.as_bytes()]))?;
    cx.reply.text(id.as_str());
    Ok(After::Done)
}

fn new_id(cx: &NodeCtx<'_, '_>) -> std::result::Result<NodeId, CommandError> {
    let id = NodeId::parse(cx.node.base.host.random_hex(40).as_bytes());
    id.ok_or(CommandError::new("ERR could not generate a random ID"))
}

fn show(reply: &mut Reply, one: &SlotMove) {
    let slots = text_of(&one.slots);
    reply.map(14);
    let texts = [
        ("id", one.id.as_str()),
        ("slots", slots.as_str()),
        ("source", one.source.as_str()),
        ("dest", one.target.as_str()),
        ("operation", if one.import { "import" } else { "migrate" }),
        ("state", one.state),
        ("last_error", &one.error),
    ];
    for (name, text) in texts {
        reply.text(name);
        reply.text(text);
    }
    let numbers = [
        ("retries", 0),
        ("create_time", one.created.0),
        ("start_time", one.created.0),
        ("end_time", one.ended.map_or(0, |at| at.0)),
        ("write_pause_ms", one.pause_ms as i64),
        ("copied_keys", one.keys as i64),
        ("copied_bytes", one.bytes as i64),
    ];
    for (name, number) in numbers {
        reply.text(name);
        reply.integer(number);
    }
}

/// CLUSTER SYNCSLOTS COPY id target from to [from to ...] | READ id | HOLD id target from to [from to ...] |
/// GIVE id | END id [FAILED] | SIZE id target from to [from to ...] | RING id | SCRIPTS id | ROUTERS id | MODE id | ASYNC id
pub fn syncslots(cx: &mut NodeCtx<'_, '_>, args: &Args<'_>) -> Result {
    if cx.in_exec {
        return Err(CommandError::new("ERR CLUSTER SYNCSLOTS is not allowed in transactions"));
    }
    let id = node_id(args.get(3).ok_or_else(|| CommandError::arity("cluster|syncslots"))?)?;
    if args.len() == 4 && args.is(2, "read") {
        let piece = cx
            .node
            .slots
            .read_export(&id, &|args| Some(cx.node.prepare_logged(0, args).command?.spec))
            .map_err(owned)?;
        cx.node.slots.moves.update(&id, |one| one.bytes += piece.bytes.len() as u64);
        cx.reply.array(3);
        cx.reply.integer(piece.offset.map_or(-1, |offset| offset as i64));
        cx.reply.integer(piece.lag as i64);
        cx.reply.bulk(&piece.bytes);
        return Ok(After::Done);
    }
    if args.len() == 4 && args.is(2, "give") {
        cx.node.slots.moves.update(&id, |one| one.state = "given");
        return order_with(cx, |machine, now| {
            machine.give_slots(now, &id).map(|config_epoch| config_epoch.to_string())
        });
    }
    if args.len() == 4 && args.is(2, "mode") {
        cx.reply.integer(cx.node.ha().has_sync_record().into());
        return Ok(After::Done);
    }
    if args.len() == 4 && args.is(2, "async") {
        cx.reply.integer(cx.node.ha().suspend_sync().into());
        return Ok(After::Done);
    }
    if args.len() == 4 && args.is(2, "ring") {
        if !cx.node.ha.in_sync().is_serving() {
            return Err(crate::exec::NOT_APPOINTED);
        }
        crate::exec::replay::write_place(cx.reply, cx.node.routed.replay.announce_place(cx.node));
        return Ok(After::Done);
    }
    if args.len() == 4 && args.is(2, "scripts") {
        cx.reply.bulk(&cx.node.copy_of_scripts().unwrap_or_default());
        return Ok(After::Done);
    }
    if args.len() == 4 && args.is(2, "routers") {
        let (node, now) = (cx.node, cx.worker.now.mono());
        node.slots.expect_routers(None);
        cx.reply.bulk(&node.routed.replay.routers.roster(node.routed.router_id(), now).encode());
        return Ok(After::Done);
    }
    let failed = args.len() == 5 && args.is(4, "failed");
    if (args.len() == 4 || failed) && args.is(2, "end") {
        return end(cx, &id, failed);
    }
    if args.len() < 7 {
        return Err(CommandError::SYNTAX);
    }
    let (target, slots) = (node_id(args.at(4))?, slots_from(args, 5)?);
    if args.is(2, "copy") {
        copy(cx, id, target, slots)
    } else if args.is(2, "size") {
        cx.reply.count(
            crate::writers::import::memory::slot_bytes(cx.keys, &slots, |_, _| true) as usize
        );
        Ok(After::Done)
    } else if args.is(2, "hold") {
        hold(cx, id, &target, &slots)
    } else {
        Err(CommandError::SYNTAX)
    }
}

fn copy(cx: &mut NodeCtx<'_, '_>, id: NodeId, target: NodeId, slots: SlotSet) -> Result {
    let here = cx
        .node
        .slots
        .cluster
        .routes()
        .is_some_and(|routes| !routes.replica && slots.iter().all(|slot| routes.is_mine(slot)));
    if !here {
        return Err(CommandError::new("ERR this node does not own these slots"));
    }
    if cx.node.slots.moves.is_cancelled(&id) {
        return Err(owned(CANCELED));
    }
    check_export(cx.node, &target, &slots)?;
    let source = cx.node.slots.call_cluster(|machine, _| machine.myid());
    let now = cx.node.base.host.now().unix();
    cx.node.slots.moves.add(SlotMove::new(id, slots.clone(), (source, target), false, now));
    cx.node.data_host().export_slots(cx.node.slots.begin_export(id, slots));
    cx.reply.ok();
    Ok(After::Done)
}

/// Answers with the place in the log behind which there is nothing about these slots.
fn hold(cx: &mut NodeCtx<'_, '_>, id: NodeId, target: &NodeId, slots: &SlotSet) -> Result {
    if !cx.node.slots.may_hand_over_slots() {
        return Err(CommandError::new("TRYAGAIN the source node does not accept writes"));
    }
    check_export(cx.node, target, slots)?;
    if cx.node.routed.watches.delay(slots, cx.worker.now.mono()) {
        return Err(CommandError::new("TRYAGAIN transactions in these slots are about to end"));
    }
    let held =
        cx.node.slots.call_cluster(|machine, now| machine.hold_slots(now, id, slots, target));
    held.map_err(|text| CommandError::quoting(&[text.as_bytes()]))?;
    cx.node.slots.moves.update(&id, |one| one.state = "handover");
    // Whoever was admitted before has had its stripes, or is judged again.
    let busy = || cx.node.scripts.is_busy();
    if cx.node.keyspace.hold_unless(cx.node.keyspace.all(), &busy).is_none() {
        cx.node.slots.call_cluster(|machine, now| machine.release_slots(now, &id));
        return Err(cx.node.scripts.busy_error());
    }
    cx.reply.integer(cx.node.log.offset() as i64);
    Ok(After::Done)
}

fn end(cx: &mut NodeCtx<'_, '_>, id: &NodeId, failed: bool) -> Result {
    let given = cx.node.ha.in_sync().is_on()
        || cx.node.slots.moves.list(Some(id)).iter().any(|one| one.state == "given");
    cx.node.slots.end_export(id, "ended by the target");
    cx.node.slots.call_cluster(|machine, now| machine.release_slots(now, id));
    let result = if given && !failed { Ok(()) } else { Err("ended by the target") };
    cx.node.slots.moves.end(id, cx.node.base.host.now().unix(), result);
    cx.reply.ok();
    Ok(After::Done)
}
