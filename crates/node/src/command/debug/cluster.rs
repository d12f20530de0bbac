//! DEBUG's ways to hurt the bus of a cluster. Source: redis 7.0 `debug.c:debugCommand`.

use crate::{After, NodeCtx};
use cluster::NodeId;
use commands::CommandError;
use resp::Args;

type Result = std::result::Result<After, CommandError>;

/// DEBUG CLUSTERLINK KILL to|from|all node
pub fn clusterlink(cx: &mut NodeCtx<'_, '_>, args: &Args<'_>) -> Result {
    if !cx.node.slots.cluster.is_on() {
        return Err(CommandError::new(
            "ERR Debug option only available for cluster mode enabled setup!",
        ));
    }
    if args.len() < 5 || !args.is(2, "kill") {
        return Err(super::super::subcommand_error(args, "DEBUG"));
    }
    let unknown = || CommandError::quoting(&[b"ERR Unknown node ", args.at(4)]);
    let id = NodeId::parse(args.at(4)).ok_or_else(unknown)?;
    let (to, from) = match args.at(3).to_ascii_lowercase().as_slice() {
        b"to" => (true, false),
        b"from" => (false, true),
        b"all" => (true, true),
        _ => (false, false),
    };
    cx.node
        .slots
        .call_cluster(|machine, now| machine.kill_links(now, &id, to, from))
        .map_err(CommandError::owned)?;
    if !to && !from {
        return Err(CommandError::quoting(&[b"ERR Unknown direction ", args.at(3)]));
    }
    cx.reply.ok();
    Ok(After::Done)
}

/// DEBUG DROP-CLUSTER-PACKET-FILTER type
pub fn drop_packets(cx: &mut NodeCtx<'_, '_>, args: &Args<'_>) -> Result {
    if !cx.node.slots.cluster.is_on() {
        return Err(CommandError::new("ERR This instance has cluster support disabled"));
    }
    let kind = stdx::parse_i64(args.at(2)).ok_or(CommandError::NOT_INTEGER)?;
    cx.node.slots.call_cluster(|machine, _| machine.drop_kind(u16::try_from(kind).ok()));
    cx.reply.ok();
    Ok(After::Done)
}
