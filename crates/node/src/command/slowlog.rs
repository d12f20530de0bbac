//! SLOWLOG and COMMANDLOG: commands that took long or were large. They are noted by `exec`, after each run.

use crate::{After, LogEntry, LogKind, NodeCtx, NodeFn, lock};
use commands::{Command, CommandError, CommandSpec, Flags, Group};
use resp::Args;

type Result<T = After> = std::result::Result<T, CommandError>;

/// The commands of this group.
pub const TABLE: &[&Command<NodeFn>] = &[&SLOWLOG, &COMMANDLOG];

const ADMIN: Flags = Flags::ADMIN.union(Flags::LOADING).union(Flags::STALE);

/// SLOWLOG subcommand
pub const SLOWLOG: Command<NodeFn> = Command::container(
    CommandSpec::new("slowlog", -2, Group::Server)
        .since("2.2.12")
        .doc("Varies by subcommand.", "Inspects the slow log."),
    |_, _| Err(CommandError::arity("slowlog")),
    &[&GET, &HELP, &LEN, &RESET],
);

const GET: Command<NodeFn> = Command::new(
    CommandSpec::new("slowlog|get", -2, Group::Server)
        .flags(ADMIN)
        .since("2.2.12")
        .doc("O(n) for n entries returned", "Lists the newest slow commands.")
        .tips(&["request_policy:all_nodes", "nondeterministic_output"]),
    get,
);

/// Entries shown unless told otherwise.
const SHOWN: usize = 10;

/// Source: redis 7.0 `slowlog.c:slowlogCommand`.
fn get(cx: &mut NodeCtx<'_, '_>, args: &Args<'_>) -> Result {
    if args.len() > 3 {
        return Err(super::subcommand_error(args, "SLOWLOG"));
    }
    list(cx, args.get(2).map_or(Ok(SHOWN), count)?, LogKind::Slow)
}

fn count(arg: &[u8]) -> Result<usize> {
    let error = CommandError::new("ERR count should be greater than or equal to -1");
    let count = stdx::parse_i64(arg).filter(|&count| count >= -1).ok_or(error)?;
    Ok(usize::try_from(count).unwrap_or(usize::MAX))
}

fn kind(args: &Args<'_>, at: usize) -> Result<LogKind> {
    let error = "ERR type should be one of the following: slow, large-request, large-reply";
    let found = LogKind::ALL.into_iter().find(|(_, name)| args.is(at, name));
    Ok(found.ok_or(CommandError::new(error))?.0)
}

fn len(cx: &mut NodeCtx<'_, '_>, kind: LogKind) -> Result {
    let len = lock(&cx.node.base.command_logs[kind as usize]).entries.len();
    cx.reply.count(len);
    Ok(After::Done)
}

fn reset(cx: &mut NodeCtx<'_, '_>, kind: LogKind) -> Result {
    lock(&cx.node.base.command_logs[kind as usize]).entries.clear();
    cx.reply.ok();
    Ok(After::Done)
}

fn list(cx: &mut NodeCtx<'_, '_>, count: usize, kind: LogKind) -> Result {
    // The entries are few and short: copying them keeps the lock short.
    let entries: Vec<LogEntry> = lock(&cx.node.base.command_logs[kind as usize])
        .entries
        .iter()
        .take(count)
        .cloned()
        .collect();
    cx.reply.array(entries.len());
    for entry in &entries {
        cx.reply.array(6);
        cx.reply.integer(entry.id as i64);
        cx.reply.integer(entry.time);
        cx.reply.integer(entry.amount as i64);
        let args = entry.args.shown(cx.session.info.databases.database().is_some());
        cx.reply.array(args.len());
        args.iter().for_each(|arg| cx.reply.bulk(arg));
        cx.reply.text(&entry.addr);
        cx.reply.text(&entry.name);
    }
    Ok(After::Done)
}

const LEN: Command<NodeFn> = Command::new(
    CommandSpec::new("slowlog|len", 2, Group::Server)
        .flags(ADMIN)
        .since("2.2.12")
        .doc("O(1)", "Counts the slow commands that are kept.")
        .tips(&["request_policy:all_nodes", "response_policy:agg_sum", "nondeterministic_output"]),
    |cx, _| len(cx, LogKind::Slow),
);

const RESET: Command<NodeFn> = Command::new(
    CommandSpec::new("slowlog|reset", 2, Group::Server)
        .flags(ADMIN)
        .since("2.2.12")
        .doc("O(n) for n entries", "Empties the slow log.")
        .tips(super::TO_ALL_NODES),
    |cx, _| reset(cx, LogKind::Slow),
);

const HELP: Command<NodeFn> = Command::new(
    CommandSpec::new("slowlog|help", 2, Group::Server)
        .flags(Flags::LOADING.union(Flags::STALE))
        .since("6.2.0")
        .doc("O(1)", "Lists the subcommands."),
    |cx, _| {
        super::help(
            cx.reply,
            "SLOWLOG",
            &[
                "GET [<count>]",
                "    Show the latest slow commands (default 10; -1 = all). Each has its ID,",
                "    Unix time, microseconds, arguments, and the address and name of its client.",
                "LEN",
                "    Count the slow commands that are kept.",
                "RESET",
                "    Empty the slow log.",
            ],
        );
        Ok(After::Done)
    },
);

/// Source: the replies of valkey-server 9.1.
const COMMANDLOG: Command<NodeFn> = Command::container(
    CommandSpec::new("commandlog", -2, Group::Server).since("8.1.0").doc(
        "Varies by subcommand.",
        "Inspects the logs of slow commands, large requests and large replies.",
    ),
    |_, _| Err(CommandError::arity("commandlog")),
    &[&LOG_GET, &LOG_HELP, &LOG_LEN, &LOG_RESET],
);

const LOG_GET: Command<NodeFn> = Command::new(
    CommandSpec::new("commandlog|get", 4, Group::Server)
        .flags(ADMIN)
        .since("8.1.0")
        .doc("O(n) for n entries returned", "Lists the newest commands of a log.")
        .tips(&["request_policy:all_nodes", "nondeterministic_output"]),
    |cx, args| list(cx, count(args.at(2))?, kind(args, 3)?),
);

const LOG_LEN: Command<NodeFn> = Command::new(
    CommandSpec::new("commandlog|len", 3, Group::Server)
        .flags(ADMIN)
        .since("8.1.0")
        .doc("O(1)", "Counts the commands in a log.")
        .tips(&["request_policy:all_nodes", "response_policy:agg_sum", "nondeterministic_output"]),
    |cx, args| len(cx, kind(args, 2)?),
);

const LOG_RESET: Command<NodeFn> = Command::new(
    CommandSpec::new("commandlog|reset", 3, Group::Server)
        .flags(ADMIN)
        .since("8.1.0")
        .doc("O(n) for n entries", "Empties a log.")
        .tips(super::TO_ALL_NODES),
    |cx, args| reset(cx, kind(args, 2)?),
);

const LOG_HELP: Command<NodeFn> = Command::new(
    CommandSpec::new("commandlog|help", 2, Group::Server)
        .flags(Flags::LOADING.union(Flags::STALE))
        .since("8.1.0")
        .doc("O(1)", "Lists the subcommands."),
    |cx, _| {
        super::help(
            cx.reply,
            "COMMANDLOG",
            &[
                "GET <count> <type>",
                "    Show the latest commands (-1 = all) of the log slow, large-request or large-reply.",
                "    Each has its ID, Unix time, microseconds or bytes, arguments, and the address",
                "    and name of its client.",
                "LEN <type>",
                "    Count the commands in a log.",
                "RESET <type>",
                "    Empty a log.",
            ],
        );
        Ok(After::Done)
    },
);
