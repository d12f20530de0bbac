//! CLUSTER's subcommands that change something: their arguments, and who decides.

use super::show::node_id;
use crate::command::group_settings::shards;
use crate::{After, NodeCtx};
use cluster::{Cluster, FailoverKind, NodeId, Now, Refused, SetSlot};
use commands::CommandError;
use resp::Args;

type Result = std::result::Result<After, CommandError>;

const SLOTS: i64 = 16384;

/// Lets the machine decide; `+OK` if it does not refuse.
fn order(
    cx: &mut NodeCtx<'_, '_>,
    call: impl FnOnce(&mut Cluster, Now) -> std::result::Result<(), Refused>,
) -> Result {
    order_with(cx, |machine, now| call(machine, now).map(|()| "OK".to_string()))
}

/// The same with a reply of its own.
pub(super) fn order_with(
    cx: &mut NodeCtx<'_, '_>,
    call: impl FnOnce(&mut Cluster, Now) -> std::result::Result<String, Refused>,
) -> Result {
    let said = match cx.in_exec {
        // Nobody waits in the middle of a transaction or a script.
        true => cx.node.slots.call_cluster(call).map(Some),
        false => cx.node.order_cluster(cx.session, call),
    };
    match said.map_err(|text| CommandError::quoting(&[text.as_bytes()]))? {
        Some(text) => {
            cx.reply.simple(&text);
            Ok(After::Done)
        }
        None => Ok(After::Blocked),
    }
}

pub(super) fn slot(text: &[u8]) -> std::result::Result<u16, CommandError> {
    let slot = stdx::parse_i64(text).filter(|slot| (0..SLOTS).contains(slot));
    slot.map(|slot| slot as u16).ok_or(CommandError::new("ERR Invalid or out of range slot"))
}

fn list(args: &Args<'_>) -> std::result::Result<Vec<u16>, CommandError> {
    args.iter().skip(2).map(slot).collect()
}

fn ranges(args: &Args<'_>) -> std::result::Result<Vec<u16>, CommandError> {
    ranges_from(args, 2)
}

/// The slots of all ranges from this argument on.
pub(super) fn ranges_from(
    args: &Args<'_>,
    first: usize,
) -> std::result::Result<Vec<u16>, CommandError> {
    ranges_between(args, first, args.len())
}

/// The same of the arguments before `end`.
pub(super) fn ranges_between(
    args: &Args<'_>,
    first: usize,
    end: usize,
) -> std::result::Result<Vec<u16>, CommandError> {
    if !(end - first).is_multiple_of(2) {
        let name = format!("cluster|{}", String::from_utf8_lossy(args.at(1)).to_ascii_lowercase());
        return Err(CommandError::arity(&name));
    }
    let mut slots = Vec::new();
    for at in (first..end).step_by(2) {
        let (from, to) = (slot(args.at(at))?, slot(args.at(at + 1))?);
        if from > to {
            return Err(CommandError::owned(format!(
                "ERR start slot number {from} is greater than end slot number {to}"
            )));
        }
        slots.extend(from..=to);
        if slots.len() > 2 * usize::from(cluster::SLOTS) {
            // A short request could fill the memory.
            slots.sort_unstable();
            let twice =
                slots.windows(2).find(|pair| pair[0] == pair[1]).map_or(from, |pair| pair[0]);
            return Err(CommandError::owned(format!("ERR Slot {twice} specified multiple times")));
        }
    }
    Ok(slots)
}

/// True if this node holds no key. All stripes are held.
fn is_empty(cx: &mut NodeCtx<'_, '_>) -> bool {
    let databases = cx.node.keyspace.databases();
    let mut keys = 0;
    cx.keys.each_stripe(|data| keys += (0..databases).map(|db| data.db(db).len()).sum::<usize>());
    keys == 0
}

/// CLUSTER ADDSLOTS slot [slot ...]
pub fn addslots(cx: &mut NodeCtx<'_, '_>, args: &Args<'_>) -> Result {
    let slots = list(args)?;
    order(cx, |machine, now| machine.add_slots(now, &slots))
}

/// CLUSTER ADDSLOTSRANGE from to [from to ...]
pub fn addslotsrange(cx: &mut NodeCtx<'_, '_>, args: &Args<'_>) -> Result {
    let slots = ranges(args)?;
    order(cx, |machine, now| machine.add_slots(now, &slots))
}

/// CLUSTER DELSLOTS slot [slot ...]
pub fn delslots(cx: &mut NodeCtx<'_, '_>, args: &Args<'_>) -> Result {
    let slots = list(args)?;
    order(cx, |machine, now| machine.del_slots(now, &slots))
}

/// CLUSTER DELSLOTSRANGE from to [from to ...]
pub fn delslotsrange(cx: &mut NodeCtx<'_, '_>, args: &Args<'_>) -> Result {
    let slots = ranges(args)?;
    order(cx, |machine, now| machine.del_slots(now, &slots))
}

/// CLUSTER FLUSHSLOTS
pub fn flushslots(cx: &mut NodeCtx<'_, '_>, _: &Args<'_>) -> Result {
    let empty = is_empty(cx);
    order(cx, |machine, now| machine.flush_slots(now, empty))
}

/// CLUSTER BUMPEPOCH
pub fn bumpepoch(cx: &mut NodeCtx<'_, '_>, _: &Args<'_>) -> Result {
    order_with(cx, |machine, now| Ok(machine.bump(now)))
}

/// CLUSTER SAVECONFIG
pub fn saveconfig(cx: &mut NodeCtx<'_, '_>, _: &Args<'_>) -> Result {
    order(cx, |machine, now| {
        machine.save_config(now);
        Ok(())
    })
}

/// CLUSTER SET-CONFIG-EPOCH epoch
pub fn set_config_epoch(cx: &mut NodeCtx<'_, '_>, args: &Args<'_>) -> Result {
    let epoch = stdx::parse_i64(args.at(2)).ok_or(CommandError::NOT_INTEGER)?;
    order(cx, |machine, now| machine.set_config_epoch(now, epoch))
}

/// CLUSTER MEET ip port [bus-port]
pub fn meet(cx: &mut NodeCtx<'_, '_>, args: &Args<'_>) -> Result {
    if args.len() > 5 {
        return Err(super::super::subcommand_error(args, "CLUSTER"));
    }
    let number = |at: usize, what: &[u8]| {
        let wrong =
            || CommandError::quoting(&[b"ERR Invalid ", what, b" port specified: ", args.at(at)]);
        stdx::parse_i64(args.at(at)).ok_or_else(wrong)
    };
    let port = number(3, b"base")?;
    let bus_port = match args.len() {
        5 => number(4, b"bus")?,
        _ => port.saturating_add(i64::from(crate::BUS_OFFSET)),
    };
    let ip = String::from_utf8_lossy(args.at(2));
    order(cx, |machine, now| machine.meet(now, &ip, port, bus_port))
}

/// CLUSTER FORGET node
pub fn forget(cx: &mut NodeCtx<'_, '_>, args: &Args<'_>) -> Result {
    let id = node_id(args.at(2))?;
    order(cx, |machine, now| machine.forget(now, &id))
}

/// CLUSTER REPLICATE node
pub fn replicate(cx: &mut NodeCtx<'_, '_>, args: &Args<'_>) -> Result {
    let id = node_id(args.at(2))?;
    let empty = is_empty(cx);
    order(cx, |machine, now| machine.replicate(now, &id, empty))
}

/// CLUSTER FAILOVER [FORCE|TAKEOVER|ACCEPT-LOSS]
pub fn failover(cx: &mut NodeCtx<'_, '_>, args: &Args<'_>) -> Result {
    let kind = match args.len() {
        2 => FailoverKind::Agreed,
        3 if args.is(2, "force") => FailoverKind::Force,
        3 if args.is(2, "accept-loss")
            || (args.is(2, "takeover") && cx.node.ha().takeover_accepts_loss()) =>
        {
            cx.node.ha().accept_loss().map_err(CommandError::new)?;
            cx.reply.ok();
            return Ok(After::Done);
        }
        3 if args.is(2, "takeover") => FailoverKind::Takeover,
        3 => return Err(CommandError::SYNTAX),
        _ => return Err(super::super::subcommand_error(args, "CLUSTER")),
    };
    order(cx, |machine, now| machine.failover(now, kind))
}

/// CLUSTER RESET [HARD|SOFT]
pub fn reset(cx: &mut NodeCtx<'_, '_>, args: &Args<'_>) -> Result {
    let hard = match args.len() {
        2 => false,
        3 if args.is(2, "hard") => true,
        3 if args.is(2, "soft") => false,
        3 => return Err(CommandError::SYNTAX),
        _ => return Err(super::super::subcommand_error(args, "CLUSTER")),
    };
    let new = hard.then(|| NodeId::parse(cx.node.base.host.random_hex(40).as_bytes())).flatten();
    let empty = is_empty(cx);
    order(cx, |machine, now| machine.reset(now, new, empty))
}

/// CLUSTER SETSLOT slot IMPORTING|MIGRATING|NODE node | STABLE
pub fn setslot(cx: &mut NodeCtx<'_, '_>, args: &Args<'_>) -> Result {
    if cx.node.slots.call_cluster(|machine, _| machine.is_replica()) {
        return Err(CommandError::new("ERR Please use SETSLOT only with masters."));
    }
    let slot = slot(args.at(2))?;
    let known = |word: &str| args.is(3, word) && args.len() == 5;
    let unknown = |what: &[u8]| CommandError::quoting(&[b"ERR ", what, args.at(4)]);
    // What is no name gets the answer of a name that nobody has, after the checks before that.
    let id = args.get(4).map(|text| NodeId::parse(text).unwrap_or(nobody()));
    let to = match id {
        Some(id) if known("migrating") => SetSlot::Migrating(id),
        Some(id) if known("importing") => SetSlot::Importing(id),
        Some(id) if known("node") => SetSlot::Node(id),
        None if args.is(3, "stable") => SetSlot::Stable,
        _ => {
            return Err(CommandError::new(
                "ERR Invalid CLUSTER SETSLOT action or number of arguments. Try CLUSTER HELP",
            ));
        }
    };
    if matches!(to, SetSlot::Importing(_)) && cx.node.slots.is_being_emptied(slot) {
        return Err(CommandError::new(
            "TRYAGAIN The former keys of this slot are still being deleted",
        ));
    }
    match to {
        SetSlot::Migrating(_) => shards::check_remaining(cx.node, &[slot].into_iter().collect())?,
        SetSlot::Importing(_) => shards::check_import(cx.node)
            .map_err(|why| CommandError::owned(format!("ERR {why}")))?,
        _ => {}
    }
    if !matches!(to, SetSlot::Migrating(_)) {
        cx.node.routed.watches.keep(slot);
    }
    let keys = match to {
        SetSlot::Node(_) => cx.node.slots.keys_in_slot(cx.keys, slot),
        _ => 0,
    };
    order(cx, |machine, now| machine.set_slot(now, slot, to, keys)).map_err(|error| {
        match error.text().strip_suffix(nobody().as_str()) {
            Some("ERR Unknown node ") => unknown(b"Unknown node "),
            Some(_) => unknown(b"I don't know about node "),
            None => error,
        }
    })
}

/// A name that is never drawn.
fn nobody() -> NodeId {
    NodeId::parse(&[b'0'; 40]).expect("forty digits are a name")
}
