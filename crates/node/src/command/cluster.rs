//! CLUSTER and its companions. A server without cluster support knows and refuses them: clients ask for
//! them all the same (`CLUSTER INFO` tells some which kind of server it is), and rules of users name them.

mod change;
mod migration;
mod show;
mod slot_stats;
mod trim;

use crate::{After, NodeCtx, NodeFn};
use commands::{AclCategories, Command, CommandError, CommandSpec, Flags, Group};
use resp::Args;
use std::sync::atomic::Ordering::Relaxed;

/// The commands of this group.
pub const TABLE: &[&Command<NodeFn>] = &[&CLUSTER, &ASKING, &READONLY, &READWRITE, &TRIMSLOTS];

const DISABLED: CommandError = CommandError::new("ERR This instance has cluster support disabled");

/// Runs it on a node of a cluster.
fn on(cx: &mut NodeCtx<'_, '_>, args: &Args<'_>, run: NodeFn) -> Result<After, CommandError> {
    if cx.node.slots.cluster.is_on() { run(cx, args) } else { Err(DISABLED) }
}

/// As [`on`] for a write, which a standalone server must also apply if it is replicated.
fn on_or_replicated(
    cx: &mut NodeCtx<'_, '_>,
    args: &Args<'_>,
    run: NodeFn,
) -> Result<After, CommandError> {
    if cx.session.caller.is_replay() { run(cx, args) } else { on(cx, args, run) }
}

/// As [`on`] for a command with which Redis and Valkey also report the progress of a slot migration to replicas. Such
/// a record changes no data: keys arrive and leave by other commands, and the bus announces the new owner.
fn on_unless_replicated(
    cx: &mut NodeCtx<'_, '_>,
    args: &Args<'_>,
    run: NodeFn,
) -> Result<After, CommandError> {
    if !cx.session.caller.is_replay() {
        return on(cx, args, run);
    }
    cx.reply.ok();
    Ok(After::Done)
}

/// CLUSTER subcommand
pub const CLUSTER: Command<NodeFn> = Command::container(
    CommandSpec::new("cluster", -2, Group::Cluster)
        .since("3.0.0")
        .doc("Varies by subcommand.", "Inspects and changes the cluster."),
    |_, _| Err(CommandError::arity("cluster")),
    &[
        &ADDSLOTS,
        &ADDSLOTSRANGE,
        &BUMPEPOCH,
        &CANCELSLOTMIGRATIONS,
        &COUNT_FAILURE_REPORTS,
        &COUNTKEYSINSLOT,
        &DELSLOTS,
        &DELSLOTSRANGE,
        &FAILOVER,
        &FLUSHSLOT,
        &FLUSHSLOTS,
        &FORGET,
        &GETKEYSINSLOT,
        &GETSLOTMIGRATIONS,
        &HELP,
        &INFO,
        &KEYSLOT,
        &LINKS,
        &MEET,
        &MIGRATESLOTS,
        &MIGRATION,
        &MYID,
        &MYSHARDID,
        &NODES,
        &REPLICAS,
        &REPLICATE,
        &RESET,
        &SAVECONFIG,
        &SET_CONFIG_EPOCH,
        &SETSLOT,
        &SHARDS,
        &SLAVES,
        &SLOT_STATS,
        &SLOTS,
        &SYNCSLOTS,
    ],
);

/// ASKING
pub const ASKING: Command<NodeFn> = Command::new(
    connection("asking", Flags::FAST, "Marks the next command as following an ASK redirection."),
    |cx, args| on(cx, args, asking),
);

const READER: Flags = Flags::FAST.union(Flags::LOADING).union(Flags::STALE);

/// READONLY
pub const READONLY: Command<NodeFn> =
    Command::new(connection("readonly", READER, "Reads from a replica."), |cx, _| {
        set_readonly(cx, true)
    });

/// READWRITE
pub const READWRITE: Command<NodeFn> =
    Command::new(connection("readwrite", READER, "Ends the effect of READONLY."), |cx, _| {
        set_readonly(cx, false)
    });

/// Without a cluster both words mean something only to clients that follow redirections (CLIENT CAPA
/// redirect, as in Valkey); others hear what Redis says.
fn set_readonly(cx: &mut NodeCtx<'_, '_>, on: bool) -> Result<After, CommandError> {
    if !cx.node.slots.cluster.is_on() && !cx.session.info.capa_redirect.load(Relaxed) {
        return Err(DISABLED);
    }
    cx.session.info.readonly.store(on, Relaxed);
    cx.reply.ok();
    Ok(After::Done)
}

const fn connection(name: &'static str, flags: Flags, summary: &'static str) -> CommandSpec {
    CommandSpec::new(name, 1, Group::Cluster)
        .flags(flags)
        .acl(AclCategories::CONNECTION)
        .since("3.0.0")
        .doc("O(1)", summary)
}

fn asking(cx: &mut NodeCtx<'_, '_>, _: &Args<'_>) -> Result<After, CommandError> {
    cx.session.asking = true;
    cx.reply.ok();
    Ok(After::Done)
}

const ASK: Flags = Flags::ADMIN.union(Flags::STALE);
const CHANGE: Flags = ASK.union(Flags::NO_ASYNC_LOADING);
/// No command is to run beside it, and it looks at the keys.
const ALONE: Flags = CHANGE.union(Flags::ALL_STRIPES);
const RESET_FLAGS: Flags = ASK.union(Flags::NOSCRIPT).union(Flags::ALL_STRIPES);
const WALK: Flags = Flags::STALE.union(Flags::WALKS);
const VARYING: &[&str] = &["nondeterministic_output"];

const fn sub(name: &'static str, arity: i32, flags: Flags, since: &'static str) -> CommandSpec {
    CommandSpec::new(name, arity, Group::Cluster).flags(flags).since(since)
}

const ADDSLOTS: Command<NodeFn> = Command::new(
    sub("cluster|addslots", -3, CHANGE, "3.0.0")
        .doc("O(n) for n slots", "Assigns hash slots to this node."),
    |cx, args| on(cx, args, change::addslots),
);

const ADDSLOTSRANGE: Command<NodeFn> = Command::new(
    sub("cluster|addslotsrange", -4, CHANGE, "7.0.0")
        .doc("O(n) for n slots in the ranges", "Assigns slot ranges to this node."),
    |cx, args| on(cx, args, change::addslotsrange),
);

const BUMPEPOCH: Command<NodeFn> = Command::new(
    sub("cluster|bumpepoch", 2, CHANGE, "3.0.0")
        .doc("O(1)", "Raises the configuration epoch.")
        .tips(VARYING),
    |cx, args| on(cx, args, change::bumpepoch),
);

const COUNT_FAILURE_REPORTS: Command<NodeFn> = Command::new(
    sub("cluster|count-failure-reports", 3, ASK, "3.0.0")
        .doc("O(n) for n failure reports", "Counts the failure reports for a node.")
        .tips(VARYING),
    |cx, args| on(cx, args, show::count_failure_reports),
);

const COUNTKEYSINSLOT: Command<NodeFn> = Command::new(
    sub("cluster|countkeysinslot", 3, WALK, "3.0.0").doc("O(1)", "Counts the keys of a hash slot."),
    |cx, args| on(cx, args, show::countkeysinslot),
);

const DELSLOTS: Command<NodeFn> = Command::new(
    sub("cluster|delslots", -3, CHANGE, "3.0.0")
        .doc("O(n) for n slots", "Unassigns hash slots of this node."),
    |cx, args| on(cx, args, change::delslots),
);

const DELSLOTSRANGE: Command<NodeFn> = Command::new(
    sub("cluster|delslotsrange", -4, CHANGE, "7.0.0")
        .doc("O(n) for n slots in the ranges", "Unassigns ranges of hash slots of this node."),
    |cx, args| on(cx, args, change::delslotsrange),
);

const FAILOVER: Command<NodeFn> = Command::new(
    sub("cluster|failover", -2, CHANGE, "3.0.0")
        .doc("O(1)", "Promotes this replica in place of its master."),
    |cx, args| on(cx, args, change::failover),
);

const DELETES_SLOTS: Flags = Flags::WRITE.union(Flags::ALL_STRIPES);

const TRIMSLOTS: Command<NodeFn> = Command::new(
    CommandSpec::new("trimslots", -5, Group::Server)
        .flags(DELETES_SLOTS)
        .acl(AclCategories::KEYSPACE.union(AclCategories::DANGEROUS))
        .since("8.4.0")
        .doc("O(n) for n deleted keys", "Deletes leftover keys of slots that other nodes serve."),
    |cx, args| on_or_replicated(cx, args, trim::trimslots),
);

const FLUSHSLOT: Command<NodeFn> = Command::new(
    sub("cluster|flushslot", -3, DELETES_SLOTS, "9.0.0")
        .flags(Flags::ADMIN.union(Flags::NO_ASYNC_LOADING))
        .acl(AclCategories::KEYSPACE)
        .doc("O(n) for n deleted keys", "Empties one hash slot in every database."),
    |cx, args| on_or_replicated(cx, args, trim::flushslot),
);

const FLUSHSLOTS: Command<NodeFn> = Command::new(
    sub("cluster|flushslots", 2, ALONE, "3.0.0")
        .doc("O(1)", "Unassigns all hash slots of this node."),
    |cx, args| on(cx, args, change::flushslots),
);

const FORGET: Command<NodeFn> = Command::new(
    sub("cluster|forget", 3, CHANGE, "3.0.0").doc("O(1)", "Forgets a cluster node."),
    |cx, args| on(cx, args, change::forget),
);

const GETKEYSINSLOT: Command<NodeFn> = Command::new(
    sub("cluster|getkeysinslot", 4, WALK, "3.0.0")
        .doc("O(n) for n keys returned", "Lists keys in a hash slot.")
        .tips(VARYING),
    |cx, args| on(cx, args, show::getkeysinslot),
);

const HELP: Command<NodeFn> = Command::new(
    sub("cluster|help", 2, Flags::STALE.union(Flags::LOADING), "5.0.0")
        .doc("O(1)", "Lists the subcommands."),
    |cx, args| on(cx, args, show::help),
);

const INFO: Command<NodeFn> = Command::new(
    sub("cluster|info", 2, Flags::STALE, "3.0.0")
        .doc("O(1)", "Reports the state of the cluster.")
        .tips(VARYING),
    |cx, args| on(cx, args, show::info),
);

const KEYSLOT: Command<NodeFn> = Command::new(
    sub("cluster|keyslot", 3, Flags::STALE, "3.0.0")
        .doc("O(n) for a key of n bytes", "Computes the hash slot of a key."),
    |cx, args| on(cx, args, show::keyslot),
);

const LINKS: Command<NodeFn> = Command::new(
    sub("cluster|links", 2, Flags::STALE, "7.0.0")
        .doc("O(n) for n nodes", "Lists the links to other nodes.")
        .tips(VARYING),
    |cx, args| on(cx, args, show::links),
);

const MEET: Command<NodeFn> = Command::new(
    sub("cluster|meet", -4, CHANGE, "3.0.0").doc("O(1)", "Introduces this node to another."),
    |cx, args| on(cx, args, change::meet),
);

const MIGRATESLOTS: Command<NodeFn> = Command::new(
    sub("cluster|migrateslots", -7, CHANGE, "9.0.0").doc(
        "O(n) for n slots in the ranges",
        "Moves slots from this node to others atomically, as in Valkey.",
    ),
    |cx, args| on(cx, args, migration::migrateslots),
);

const GETSLOTMIGRATIONS: Command<NodeFn> = Command::new(
    sub("cluster|getslotmigrations", 2, CHANGE, "9.0.0")
        .doc("O(n) for n migrations", "Reports the progress of slot migrations, as in Valkey.")
        .tips(VARYING),
    |cx, args| on(cx, args, migration::getslotmigrations),
);

const CANCELSLOTMIGRATIONS: Command<NodeFn> = Command::new(
    sub("cluster|cancelslotmigrations", 2, CHANGE, "9.0.0")
        .doc("O(n) for n migrations", "Cancels outgoing slot migrations, as in Valkey."),
    |cx, args| on(cx, args, migration::cancelslotmigrations),
);

const MIGRATION: Command<NodeFn> = Command::new(
    sub("cluster|migration", -4, CHANGE, "8.4.0")
        .doc("O(n) for n slots in the ranges", "Starts, inspects or cancels an atomic slot import.")
        .tips(VARYING),
    |cx, args| on(cx, args, migration::migration),
);

const MYID: Command<NodeFn> = Command::new(
    sub("cluster|myid", 2, Flags::STALE, "3.0.0").doc("O(1)", "Reports the id of this node."),
    |cx, args| on(cx, args, show::myid),
);

const MYSHARDID: Command<NodeFn> = Command::new(
    sub("cluster|myshardid", 2, Flags::STALE, "7.2.0")
        .doc("O(1)", "Reports the id of this node's shard.")
        .tips(VARYING),
    |cx, args| on(cx, args, show::myshardid),
);

const NODES: Command<NodeFn> = Command::new(
    sub("cluster|nodes", 2, Flags::STALE, "3.0.0")
        .doc("O(n) for n nodes", "Lists the nodes in nodes.conf format.")
        .tips(VARYING),
    |cx, args| on(cx, args, show::nodes),
);

const REPLICAS: Command<NodeFn> = Command::new(
    sub("cluster|replicas", 3, ASK, "5.0.0")
        .doc("O(1)", "Lists the replicas of a master.")
        .tips(VARYING),
    |cx, args| on(cx, args, show::replicas),
);

const REPLICATE: Command<NodeFn> = Command::new(
    sub("cluster|replicate", 3, ALONE, "3.0.0")
        .doc("O(1)", "Makes this node the replica of another."),
    |cx, args| on(cx, args, change::replicate),
);

const RESET: Command<NodeFn> = Command::new(
    sub("cluster|reset", -2, RESET_FLAGS, "3.0.0")
        .doc("O(n) for n nodes; a replica also drops its keys", "Makes a node forget its cluster."),
    |cx, args| on(cx, args, change::reset),
);

const SAVECONFIG: Command<NodeFn> = Command::new(
    sub("cluster|saveconfig", 2, CHANGE, "3.0.0")
        .doc("O(1)", "Writes the state of the cluster to disk."),
    |cx, args| on(cx, args, change::saveconfig),
);

const SET_CONFIG_EPOCH: Command<NodeFn> = Command::new(
    sub("cluster|set-config-epoch", 3, CHANGE, "3.0.0")
        .doc("O(1)", "Sets the configuration epoch of a new node."),
    |cx, args| on(cx, args, change::set_config_epoch),
);

const SETSLOT: Command<NodeFn> = Command::new(
    sub("cluster|setslot", -4, ALONE, "3.0.0")
        .doc("O(1)", "Sets a slot's owner or migration state."),
    |cx, args| on_unless_replicated(cx, args, change::setslot),
);

const SHARDS: Command<NodeFn> = Command::new(
    sub("cluster|shards", 2, Flags::STALE.union(Flags::LOADING), "7.0.0")
        .doc("O(n) for n nodes", "Reports which nodes hold which hash slots.")
        .tips(VARYING),
    |cx, args| on(cx, args, show::shards),
);

const SLAVES: Command<NodeFn> = Command::new(
    sub("cluster|slaves", 3, ASK, "3.0.0")
        .doc("O(1)", "Lists the replicas of a master.")
        .tips(VARYING)
        .deprecated("5.0.0", "`CLUSTER REPLICAS`"),
    |cx, args| on(cx, args, show::replicas),
);

const SLOT_STATS: Command<NodeFn> = Command::new(
    sub("cluster|slot-stats", -4, WALK.union(Flags::LOADING), "8.0.0")
        .doc(
            "O(n) for n slots, O(n*log(n)) with ORDERBY",
            "Reports key counts and load per slot, as in Valkey.",
        )
        .tips(&["nondeterministic_output", "request_policy:all_shards"]),
    |cx, args| on(cx, args, slot_stats::slot_stats),
);

const SLOTS: Command<NodeFn> = Command::new(
    sub("cluster|slots", 2, Flags::STALE.union(Flags::LOADING), "3.0.0")
        .doc("O(n) for n nodes", "Reports which nodes hold which hash slots.")
        .tips(VARYING)
        .deprecated("7.0.0", "`CLUSTER SHARDS`"),
    |cx, args| on(cx, args, show::slots),
);

const SYNCSLOTS: Command<NodeFn> = Command::new(
    sub("cluster|syncslots", -3, CHANGE.union(Flags::NOSCRIPT), "8.4.0")
        .doc("O(n) for n bytes copied", "Transfers slots between nodes; for internal use.")
        .tips(VARYING),
    |cx, args| on_unless_replicated(cx, args, migration::syncslots),
);

#[cfg(test)]
mod tests {
    use crate::testkit::Kit;

    #[test]
    fn they_are_known_and_refused() {
        let disabled = "-ERR This instance has cluster support disabled";
        Kit::default().check(&[
            ("cluster info", disabled),
            ("CLUSTER Slots", disabled),
            ("cluster keyslot k", disabled),
            ("asking", disabled),
            ("readonly", disabled),
            ("readwrite", disabled),
            ("readonly x", "-ERR wrong number of arguments for 'readonly' command"),
            ("cluster nosuch", "-ERR unknown subcommand 'nosuch'. Try CLUSTER HELP."),
            ("acl setuser u -cluster +cluster|info -readonly", "+OK"),
        ]);
    }
}
