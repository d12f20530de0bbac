//! Deleting the keys of whole slots: TRIMSLOTS (Redis 8.4) and CLUSTER FLUSHSLOT (Valkey 9).
//!
//! Those servers replicate the commands themselves. We log one DEL per key, which every replica understands.

use super::change::{ranges_from, slot};
use crate::{After, NodeCtx};
use cluster::SlotSet;
use commands::CommandError;
use keyspace::{Change, EventClass, ExpireRule, Keys, key_hash_slot};
use resp::Args;

/// TRIMSLOTS RANGES count first last [first last …]
pub fn trimslots(cx: &mut NodeCtx<'_, '_>, args: &Args<'_>) -> Result<After, CommandError> {
    if !args.is(1, "ranges") {
        return Err(CommandError::new("ERR missing ranges argument"));
    }
    let count = stdx::parse_i64(args.at(2)).ok_or(CommandError::NOT_INTEGER)?;
    if count.checked_mul(2) != Some(args.len() as i64 - 3) {
        return Err(CommandError::new("ERR invalid number of ranges"));
    }
    let mut slots = ranges_from(args, 3)?;
    slots.sort_unstable();
    if let Some(pair) = slots.windows(2).find(|pair| pair[0] == pair[1]) {
        return Err(CommandError::owned(format!("ERR Slot {} specified multiple times", pair[0])));
    }
    // A replica may learn of the new owner later than its master did.
    if let Some(routes) = cx.node.slots.cluster.routes().filter(|_| !cx.session.caller.is_replay())
        && let Some(slot) = slots.iter().find(|&&slot| routes.is_mine(slot) || routes.moving(slot))
    {
        return Err(CommandError::owned(format!("ERR the slot {slot} is served by this node")));
    }
    delete_keys(cx, &slots)
}

/// CLUSTER FLUSHSLOT slot [ASYNC | SYNC]
pub fn flushslot(cx: &mut NodeCtx<'_, '_>, args: &Args<'_>) -> Result<After, CommandError> {
    if args.len() > 4 {
        return Err(crate::command::subcommand_error(args, "CLUSTER"));
    }
    let slot = slot(args.at(2))?;
    if args.len() == 4 && !args.is(3, "async") && !args.is(3, "sync") {
        return Err(CommandError::SYNTAX);
    }
    delete_keys(cx, &[slot])
}

/// Deletes the keys of these slots in every database. All stripes are held.
fn delete_keys(cx: &mut NodeCtx<'_, '_>, slots: &[u16]) -> Result<After, CommandError> {
    let is_ours = !cx.session.caller.is_replay();
    let routes = cx.node.slots.cluster.routes();
    let is_moving = |slot: u16| {
        cx.node.slots.moves.is_importing(slot)
            || routes.as_ref().is_some_and(|routes| routes.is_held(slot))
    };
    if let Some(slot) = slots.iter().find(|&&slot| is_ours && is_moving(slot)) {
        return Err(CommandError::owned(format!("TRYAGAIN Slot {slot} is being migrated")));
    }
    let keys = &mut *cx.keys;
    let before = (keys.db, keys.options.expire);
    keys.options.expire = ExpireRule::Ignore;
    for db in 0..keys.space().databases() {
        keys.db = db;
        for key in keys_in(keys, slots, cx.node.slots.cluster.is_on()) {
            keys.remove(&key);
            keys.signal(&key);
            keys.notify(EventClass::GENERIC, "del", &key);
            // This puts the DEL on the log and counts the change.
            keys.changes.implied.push(Change::Expired { db, key });
        }
    }
    (keys.db, keys.options.expire) = before;
    cx.reply.ok();
    Ok(After::Done)
}

/// A standalone server that follows a cluster node, or loads its AOF, has no slot index.
fn keys_in(keys: &mut Keys<'_>, slots: &[u16], has_index: bool) -> Vec<Box<[u8]>> {
    if has_index {
        return slots.iter().flat_map(|&slot| keys.slot_keys(slot, usize::MAX)).collect();
    }
    let slots: SlotSet = slots.iter().copied().collect();
    let (db, mut found) = (keys.db, Vec::new());
    keys.each_stripe(|stripe| {
        let names = stripe.db(db).table().iter().map(|entry| entry.key());
        found.extend(names.filter(|key| slots.contains(key_hash_slot(key))).map(Box::from));
    });
    found
}
