//! EVAL and its relatives, SCRIPT.

use crate::exec::script::{EvalBy, eval};
use crate::{After, NodeCtx, NodeFn};
use commands::{Command, CommandError, CommandSpec, Flags, Group, KeyFlags, keynum};
use resp::Args;

type Result = std::result::Result<After, CommandError>;

/// The commands of this group.
pub const TABLE: &[&Command<NodeFn>] = &[&EVAL, &EVAL_RO, &EVALSHA, &EVALSHA_RO, &SCRIPT];

/// What running a script is.
pub(super) const RUNS: Flags = Flags::NOSCRIPT
    .union(Flags::STALE)
    .union(Flags::SKIP_MONITOR)
    .union(Flags::NO_MANDATORY_KEYS)
    .union(Flags::MAY_REPLICATE)
    .union(Flags::ALL_STRIPES);
/// The same, for scripts that only read.
pub(super) const RUNS_RO: Flags = Flags::READONLY
    .union(Flags::NOSCRIPT)
    .union(Flags::STALE)
    .union(Flags::SKIP_MONITOR)
    .union(Flags::NO_MANDATORY_KEYS)
    .union(Flags::ALL_STRIPES);
/// What a script does with its keys.
pub(super) const WRITES_KEYS: KeyFlags =
    KeyFlags::RW.union(KeyFlags::ACCESS).union(KeyFlags::UPDATE);
/// The same, for scripts that only read.
pub(super) const READS_KEYS: KeyFlags = KeyFlags::RO.union(KeyFlags::ACCESS);

/// EVAL script numkeys [key ...] [arg ...]
pub const EVAL: Command<NodeFn> = Command::new(
    CommandSpec::new("eval", -3, Group::Scripting)
        .flags(RUNS)
        .keys(&[keynum(2, WRITES_KEYS).notes(
            "We cannot tell how the keys will be used so we assume the worst, RW and UPDATE",
        )])
        .since("2.6.0")
        .doc("That of the script.", "Runs a Lua script."),
    |cx, args| eval(cx, args, EvalBy::Source, false),
);

/// EVAL_RO script numkeys [key ...] [arg ...]
pub const EVAL_RO: Command<NodeFn> = Command::new(
    CommandSpec::new("eval_ro", -3, Group::Scripting)
        .flags(RUNS_RO)
        .keys(&[keynum(2, READS_KEYS).notes(
            "We cannot tell how the keys will be used so we assume the worst, RO and ACCESS",
        )])
        .since("7.0.0")
        .doc("That of the script.", "Runs a Lua script that only reads."),
    |cx, args| eval(cx, args, EvalBy::Source, true),
);

/// EVALSHA sha1 numkeys [key ...] [arg ...]
pub const EVALSHA: Command<NodeFn> = Command::new(
    CommandSpec::new("evalsha", -3, Group::Scripting)
        .flags(RUNS)
        .keys(&[keynum(2, WRITES_KEYS)])
        .since("2.6.0")
        .doc("That of the script.", "Runs a cached Lua script."),
    |cx, args| eval(cx, args, EvalBy::Sha, false),
);

/// EVALSHA_RO sha1 numkeys [key ...] [arg ...]
pub const EVALSHA_RO: Command<NodeFn> = Command::new(
    CommandSpec::new("evalsha_ro", -3, Group::Scripting)
        .flags(RUNS_RO)
        .keys(&[keynum(2, READS_KEYS)])
        .since("7.0.0")
        .doc("That of the script.", "Runs a cached read-only Lua script."),
    |cx, args| eval(cx, args, EvalBy::Sha, true),
);

/// SCRIPT subcommand
pub const SCRIPT: Command<NodeFn> = Command::container(
    CommandSpec::new("script", -2, Group::Scripting)
        .without_group_category()
        .since("2.6.0")
        .doc("Varies by subcommand.", "Manages the cache of scripts."),
    |_, _| Err(CommandError::arity("script")),
    &[&DEBUG, &EXISTS, &FLUSH, &HELP, &KILL, &LOAD, &SHOW],
);

const DEBUG: Command<NodeFn> = Command::new(
    CommandSpec::new("script|debug", 3, Group::Scripting)
        .flags(Flags::NOSCRIPT)
        .since("3.2.0")
        .doc("O(1)", "Accepts only NO: there is no script debugger."),
    |cx, args| {
        if args.is(2, "no") {
            cx.reply.ok();
            return Ok(After::Done);
        }
        if args.is(2, "yes") || args.is(2, "sync") {
            return Err(CommandError::new("ERR The script debugger is not supported"));
        }
        Err(CommandError::new("ERR Use SCRIPT DEBUG YES/SYNC/NO"))
    },
);

const EXISTS: Command<NodeFn> = Command::new(
    CommandSpec::new("script|exists", -3, Group::Scripting)
        .flags(Flags::NOSCRIPT)
        .since("2.6.0")
        .doc("O(n) for n digests", "Reports which scripts the cache has.")
        .tips(&["request_policy:all_shards", "response_policy:agg_logical_and"]),
    |cx, args| {
        cx.reply.array(args.len() - 2);
        for sha in args.iter().skip(2) {
            cx.reply.integer(i64::from(cx.node.scripts.get(sha).is_some()));
        }
        Ok(After::Done)
    },
);

const FLUSH: Command<NodeFn> = Command::new(
    CommandSpec::new("script|flush", -2, Group::Scripting)
        .flags(Flags::NOSCRIPT)
        .since("2.6.0")
        .doc("O(n) for n cached scripts", "Empties the cache of scripts.")
        .tips(super::TO_ALL_NODES),
    |cx, args| {
        let fits =
            args.len() == 2 || (args.len() == 3 && (args.is(2, "async") || args.is(2, "sync")));
        if !fits {
            return Err(CommandError::new("ERR SCRIPT FLUSH only support SYNC|ASYNC option"));
        }
        crate::exec::script::flush(cx);
        cx.reply.ok();
        Ok(After::Done)
    },
);

const HELP: Command<NodeFn> = Command::new(
    CommandSpec::new("script|help", 2, Group::Scripting)
        .flags(Flags::LOADING.union(Flags::STALE))
        .since("5.0.0")
        .doc("O(1)", "Shows the subcommands."),
    |cx, _| {
        super::help(cx.reply, "SCRIPT", HELP_LINES);
        Ok(After::Done)
    },
);

const HELP_LINES: &[&str] = &[
    "DEBUG (YES|SYNC|NO)",
    "    There is no debugger: only NO is accepted.",
    "EXISTS <sha1> [<sha1> ...]",
    "    Show for each SHA1 whether EVALSHA would find its script.",
    "FLUSH [ASYNC|SYNC]",
    "    Forget all scripts.",
    "KILL",
    "    End a script that runs for too long, unless it has written.",
    "LOAD <script>",
    "    Cache a script for EVALSHA and return its SHA1.",
];

const KILL: Command<NodeFn> = Command::new(
    CommandSpec::new("script|kill", 2, Group::Scripting)
        .flags(Flags::NOSCRIPT.union(Flags::ALLOW_BUSY))
        .since("2.6.0")
        .doc("O(1)", "Kills the running script.")
        .tips(&["request_policy:all_shards", "response_policy:one_succeeded"]),
    |cx, _| {
        cx.node.scripts.kill(false)?;
        cx.reply.ok();
        Ok(After::Done)
    },
);

const LOAD: Command<NodeFn> = Command::new(
    CommandSpec::new("script|load", 3, Group::Scripting)
        .flags(Flags::NOSCRIPT.union(Flags::STALE))
        .since("2.6.0")
        .doc("O(n) for n bytes of source", "Puts a script into the cache.")
        .tips(super::TO_ALL_NODES),
    load,
);

/// SCRIPT SHOW sha1, as in Valkey 8.0
const SHOW: Command<NodeFn> = Command::new(
    CommandSpec::new("script|show", 3, Group::Scripting)
        .flags(Flags::NOSCRIPT)
        .since("8.0.0")
        .doc("O(1)", "Returns the source of a cached script, as in Valkey."),
    |cx, args| match cx.node.scripts.get(args.at(2)) {
        Some(script) => {
            cx.reply.bulk(&script.body);
            Ok(After::Done)
        }
        None => Err(CommandError::new("NOSCRIPT No matching script.")),
    },
);

fn load(cx: &mut NodeCtx<'_, '_>, args: &Args<'_>) -> Result {
    let refusal = cx.node.refusal_after_load(cx.session).filter(|_| !cx.in_exec);
    let sha = crate::exec::script::load(cx, args.at(2))?;
    refusal.map_or(Ok(()), Err)?;
    cx.reply.text(&sha);
    Ok(After::Done)
}
