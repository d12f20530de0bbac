//! CLUSTER SLOT-STATS, as in Valkey 8.0.

use super::show::SLOTS;
use crate::{After, NodeCtx};
use commands::CommandError;
use resp::Args;
use std::sync::atomic::Ordering::Relaxed;

type Result<T> = std::result::Result<T, CommandError>;

/// What can be told of a slot. All but the first only with `cluster-slot-stats-enabled`.
const METRICS: [&str; 4] = ["key-count", "cpu-usec", "network-bytes-in", "network-bytes-out"];

/// A slot and its metrics.
type Row = (u16, [u64; 4]);

const BAD_SLOT: CommandError = CommandError::new("ERR Invalid or out of range slot");
const BAD_LIMIT: CommandError =
    CommandError::new("ERR Limit has to lie in between 1 and 16384 (maximum number of slots).");
const TWICE: CommandError =
    CommandError::new("ERR Multiple filters of the same type are disallowed.");

/// CLUSTER SLOT-STATS SLOTSRANGE start end | ORDERBY metric [LIMIT count] [ASC|DESC]
pub fn slot_stats(cx: &mut NodeCtx<'_, '_>, args: &Args<'_>) -> Result<After> {
    let metrics = if cx.worker.settings.config.cluster_slot_stats_enabled { 4 } else { 1 };
    let rows = if args.is(2, "slotsrange") && args.len() == 5 {
        let (start, end) = (slot(args.at(3))?, slot(args.at(4))?);
        if start > end {
            let text =
                format!("ERR Start slot number {start} is greater than end slot number {end}");
            return Err(CommandError::owned(text));
        }
        rows(cx, start..=end)
    } else if args.is(2, "orderby") {
        let order = Order::read(args, metrics)?;
        let mut rows = rows(cx, 0..=SLOTS as u16 - 1);
        // Equal ones stay in the order of their slots.
        rows.sort_by(|(_, a), (_, b)| match order.ascending {
            true => a[order.metric].cmp(&b[order.metric]),
            false => b[order.metric].cmp(&a[order.metric]),
        });
        rows.truncate(order.limit);
        rows
    } else {
        return Err(crate::command::subcommand_error(args, "CLUSTER"));
    };
    cx.reply.array(rows.len());
    for (slot, numbers) in rows {
        cx.reply.array(2);
        cx.reply.integer(i64::from(slot));
        cx.reply.map(metrics);
        for (name, number) in METRICS.iter().zip(numbers).take(metrics) {
            cx.reply.text(name);
            cx.reply.integer(number as i64);
        }
    }
    Ok(After::Done)
}

fn slot(word: &[u8]) -> Result<u16> {
    let slot = stdx::parse_i64(word).filter(|slot| (0..SLOTS).contains(slot));
    Ok(slot.ok_or(BAD_SLOT)? as u16)
}

/// Those of this node's shard.
fn rows(cx: &mut NodeCtx<'_, '_>, slots: std::ops::RangeInclusive<u16>) -> Vec<Row> {
    let Some(routes) = cx.node.slots.cluster.routes() else { return Vec::new() };
    let ours = |slot: &u16| routes.place(*slot).is_some_and(|place| place.mine || place.my_master);
    slots
        .filter(ours)
        .map(|slot| {
            let cost = cx.node.slots.cluster.slot_stats.of(slot);
            let cost = [&cost.cpu_usec, &cost.bytes_in, &cost.bytes_out].map(|n| n.load(Relaxed));
            (slot, [cx.keys.slot_len(slot) as u64, cost[0], cost[1], cost[2]])
        })
        .collect()
}

/// What ORDERBY asks for.
struct Order {
    metric: usize,
    limit: usize,
    ascending: bool,
}

impl Order {
    fn read(args: &Args<'_>, metrics: usize) -> Result<Order> {
        let metric = METRICS[..metrics].iter().position(|name| args.is(3, name));
        let metric =
            metric.ok_or(CommandError::new("ERR Unrecognized sort metric for ORDERBY."))?;
        let (mut limit, mut ascending) = (None, None);
        let mut at = 4;
        while at < args.len() {
            if args.is(at, "limit") && at + 1 < args.len() {
                let count = stdx::parse_i64(args.at(at + 1)).filter(|n| (1..=SLOTS).contains(n));
                if limit.replace(count.ok_or(BAD_LIMIT)? as usize).is_some() {
                    return Err(TWICE);
                }
                at += 2;
            } else if args.is(at, "asc") || args.is(at, "desc") {
                if ascending.replace(args.is(at, "asc")).is_some() {
                    return Err(TWICE);
                }
                at += 1;
            } else {
                return Err(CommandError::SYNTAX);
            }
        }
        let (limit, ascending) = (limit.unwrap_or(SLOTS as usize), ascending.unwrap_or(false));
        Ok(Order { metric, limit, ascending })
    }
}
