//! The node's own commands: about connections, transactions, channels and the server itself.

pub mod about;
pub mod acl;
pub mod client;
pub mod cluster;
pub mod command_cmd;
pub mod connection;
pub mod debug;
pub mod functions;
pub mod group_settings;
pub(crate) mod health;
pub mod hot_keys;
pub mod info;
pub mod latency;
pub mod memory;
pub mod migrate;
pub mod pubsub;
pub(crate) mod queue_watch;
pub mod replication;
pub(crate) mod router;
pub mod scripting;
pub mod sentinel;
pub mod server;
pub mod slowlog;
pub(crate) mod status;
pub mod transactions;
pub(crate) mod user_lines;

use crate::NodeFn;
use commands::Command;

/// Tips of a command that clients of a cluster are to send to every node.
const TO_ALL_NODES: &[&str] = &["request_policy:all_nodes", "response_policy:all_succeeded"];

/// The tables of all groups.
pub const TABLES: &[&[&Command<NodeFn>]] = &[
    connection::TABLE,
    transactions::TABLE,
    pubsub::TABLE,
    replication::TABLE,
    sentinel::TABLE,
    server::TABLE,
    info::TABLE,
    client::TABLE,
    command_cmd::TABLE,
    debug::TABLE,
    memory::TABLE,
    latency::TABLE,
    slowlog::TABLE,
    hot_keys::TABLE,
    scripting::TABLE,
    functions::TABLE,
    about::TABLE,
    acl::TABLE,
    cluster::TABLE,
    migrate::TABLE,
];

/// The newest version of Redis whose core commands all work here. Version 8.8 has added arrays.
pub const REDIS_VERSION: &str = "8.6.0";

/// The reply to `… HELP`: a head, the lines, and HELP itself. Source: redis 7.0 `addReplyHelp`.
pub(crate) fn help(reply: &mut resp::Reply, command: &str, lines: &[&str]) {
    reply.array(lines.len() + 3);
    reply.simple(&format!("{command} <subcommand> [<arg> [value] [opt] ...]. Subcommands are:"));
    lines.iter().for_each(|line| reply.simple(line));
    reply.simple("HELP");
    reply.simple("    Show this list.");
}

/// `ERR unknown subcommand or wrong number of arguments for 'x'. Try COMMAND HELP.`
pub(crate) fn subcommand_error(args: &resp::Args<'_>, command: &str) -> commands::CommandError {
    let name = args.get(1).unwrap_or_default();
    commands::CommandError::quoting(&[
        b"ERR unknown subcommand or wrong number of arguments for '",
        &name[..name.len().min(128)],
        b"'. Try ",
        command.as_bytes(),
        b" HELP.",
    ])
}

/// What INFO and the metrics remember between two requests.
pub(crate) struct Reports {
    key_counts: status::LastSums,
    queue_watch: queue_watch::QueueWatch,
    /// The reply to COMMAND, in RESP2 and RESP3.
    command_rows: [std::sync::OnceLock<Box<[u8]>>; 2],
}

impl Reports {
    pub fn new(is_cluster: bool) -> Reports {
        Reports {
            key_counts: Default::default(),
            command_rows: Default::default(),
            queue_watch: queue_watch::QueueWatch::new(is_cluster),
        }
    }
}
