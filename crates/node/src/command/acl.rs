//! ACL: users, their rules, and what was denied.

use crate::access::denied_text;
use crate::command::group_settings;
use crate::exec::registry::registry;
use crate::{After, Node, NodeCtx, NodeFn, lock};
use acl::{CATEGORIES, Selector, category_name, merge_selectors};
use commands::{Command, CommandError, CommandSpec, Flags, Group};
use resp::{Args, Reply};

type Result = std::result::Result<After, CommandError>;

/// The commands of this group.
pub const TABLE: &[&Command<NodeFn>] = &[&ACL];

const PLAIN: Flags =
    Flags::NOSCRIPT.union(Flags::LOADING).union(Flags::STALE).union(Flags::SENTINEL);
const ADMIN: Flags = PLAIN.union(Flags::ADMIN);

/// Rights do not change in the midst of a transaction or script.
const CHANGES: Flags = ADMIN.union(Flags::ALL_STRIPES);

const fn spec(name: &'static str, arity: i32, flags: Flags) -> CommandSpec {
    CommandSpec::new(name, arity, Group::Server).flags(flags).since("6.0.0")
}

/// ACL subcommand
pub const ACL: Command<NodeFn> = Command::container(
    spec("acl", -2, Flags::SENTINEL).doc("Varies by subcommand.", "Manages users and permissions."),
    |_, _| Err(CommandError::arity("acl")),
    &[
        &CAT, &DELUSER, &DRYRUN, &GENPASS, &GETUSER, &HELP, &LIST, &LOAD, &LOG, &SAVE, &SETUSER,
        &USERS, &WHOAMI,
    ],
);

const WHOAMI: Command<NodeFn> = Command::new(
    spec("acl|whoami", 2, PLAIN).doc("O(1)", "Reports which user the connection belongs to."),
    |cx, _| {
        cx.reply.bulk(cx.session.user.name());
        Ok(After::Done)
    },
);

// ---- users -------------------------------------------------------------------------------------

const SETUSER: Command<NodeFn> = Command::new(
    spec("acl|setuser", -3, CHANGES)
        .tips(super::TO_ALL_NODES)
        .doc("O(n) for n rules", "Creates or changes a user."),
    setuser,
);

/// Source: redis 7.0 `acl.c:aclCommand` (SETUSER).
fn setuser(cx: &mut NodeCtx<'_, '_>, args: &Args<'_>) -> Result {
    let name = args.at(2);
    if acl::has_spaces(name) {
        return Err(CommandError::new("ERR Usernames can't contain spaces or null characters"));
    }
    cx.node.access.check_user_change(name)?;
    let words = args.tail(3);
    let rules = merge_selectors(words.iter()).map_err(|at| {
        CommandError::quoting(&[
            b"ERR Unmatched parenthesis in acl selector starting at '",
            words.at(at),
            b"'.",
        ])
    })?;
    let edit = |node: &Node| {
        node.access.edited_user(name, &rules).map_err(|(rule, error)| {
            CommandError::quoting(&[
                b"ERR Error in ACL SETUSER modifier '",
                &rule,
                b"': ",
                error.text().as_bytes(),
            ])
        })
    };
    if cx.node.access.group_settings.is_on() {
        return group_settings::change_users(cx, args, edit);
    }
    // CONFIG SET of `requirepass` edits a user too.
    let _one_at_a_time = lock(&cx.node.base.config_lock);
    cx.node.access.put_users([(name.to_vec(), edit(cx.node)?)].into(), |_| true, 0);
    cx.reply.ok();
    Ok(After::Done)
}

const DELUSER: Command<NodeFn> = Command::new(
    spec("acl|deluser", -3, CHANGES)
        .tips(super::TO_ALL_NODES)
        .doc("O(1) per user, amortised", "Removes users, and closes their connections."),
    |cx, args| {
        let names: Vec<&[u8]> = args.iter().skip(2).collect();
        if names.contains(&b"default".as_slice()) {
            return Err(CommandError::new("ERR The 'default' user cannot be removed"));
        }
        names.iter().try_for_each(|name| cx.node.access.check_user_change(name))?;
        if cx.node.access.group_settings.is_on() {
            return group_settings::delete_users(cx, args);
        }
        let (deleted, ends_own) = cx.node.access.delete_users(&names, cx.session.id());
        cx.reply.count(deleted);
        Ok(if ends_own { After::Close } else { After::Done })
    },
);

const GETUSER: Command<NodeFn> = Command::new(
    spec("acl|getuser", 3, ADMIN)
        .doc("O(n) for n rules of the user", "Reports the rules of a user."),
    getuser,
);

/// Source: redis 7.0 `acl.c:aclCommand` (GETUSER).
fn getuser(cx: &mut NodeCtx<'_, '_>, args: &Args<'_>) -> Result {
    let Some(cell) = cx.node.access.find(args.at(2)) else {
        cx.reply.null();
        return Ok(After::Done);
    };
    let user = cell.rules();
    let reply = &mut *cx.reply;
    reply.map(3 + rights_len(user.root()));
    reply.text("flags");
    let flags = user.flags();
    reply.set(flags.len());
    flags.iter().for_each(|flag| reply.text(flag));
    reply.text("passwords");
    reply.array(user.passwords().len());
    user.passwords().iter().for_each(|hash| reply.text(hash));
    rights(reply, user.root());
    reply.text("selectors");
    reply.array(user.selectors().len());
    for selector in user.selectors() {
        reply.map(rights_len(selector));
        rights(reply, selector);
    }
    Ok(After::Done)
}

fn rights_len(selector: &Selector) -> usize {
    3 + usize::from(selector.show_databases().is_some())
}

fn rights(reply: &mut Reply, selector: &Selector) {
    reply.text("commands");
    reply.bulk(&selector.show_commands());
    reply.text("keys");
    reply.bulk(&selector.show_keys());
    reply.text("channels");
    reply.bulk(&selector.show_channels());
    if let Some(rule) = selector.show_databases() {
        reply.text("databases");
        reply.text(if rule == "resetdbs" { "" } else { &rule });
    }
}

const LIST: Command<NodeFn> = Command::new(
    spec("acl|list", 2, ADMIN)
        .doc("O(n) for n users", "Reports the rules of all users, as a file would hold them."),
    |cx, _| {
        let lines = cx.node.access.lines();
        cx.reply.array(lines.len());
        lines.iter().for_each(|line| cx.reply.bulk(line));
        Ok(After::Done)
    },
);

const USERS: Command<NodeFn> = Command::new(
    spec("acl|users", 2, ADMIN).doc("O(n) for n users", "Lists the names of all users."),
    |cx, _| {
        let users = cx.node.access.all();
        cx.reply.array(users.len());
        users.iter().for_each(|(name, _)| cx.reply.bulk(name));
        Ok(After::Done)
    },
);

// ---- rights ------------------------------------------------------------------------------------

const CAT: Command<NodeFn> = Command::new(
    spec("acl|cat", -2, PLAIN)
        .doc("O(1)", "Lists the categories of commands, or the commands of one."),
    cat,
);

fn cat(cx: &mut NodeCtx<'_, '_>, args: &Args<'_>) -> Result {
    match args.len() {
        2 => {
            cx.reply.array(CATEGORIES.len());
            CATEGORIES.iter().for_each(|(name, _)| cx.reply.text(name));
        }
        3 => {
            let category = category_name(args.at(2)).ok_or_else(|| {
                CommandError::quoting(&[b"ERR Unknown category '", args.at(2), b"'"])
            })?;
            let listed: Vec<&str> = cx
                .node
                .access
                .catalog()
                .entries()
                .iter()
                .filter(|entry| entry.categories.intersects(category))
                .map(|entry| entry.name)
                .collect();
            cx.reply.array(listed.len());
            listed.iter().for_each(|name| cx.reply.text(name));
        }
        _ => return Err(wrong_count(args)),
    }
    Ok(After::Done)
}

/// Source: redis 7.0 `networking.c:addReplySubcommandSyntaxError`.
fn wrong_count(args: &Args<'_>) -> CommandError {
    super::subcommand_error(args, "ACL")
}

const DRYRUN: Command<NodeFn> = Command::new(
    spec("acl|dryrun", -4, ADMIN)
        .since("7.0.0")
        .doc("O(1).", "Reports whether a user may run a command, without running it."),
    dryrun,
);

/// Source: redis 7.2 `acl.c:aclCommand` (DRYRUN).
fn dryrun(cx: &mut NodeCtx<'_, '_>, args: &Args<'_>) -> Result {
    let cell = cx
        .node
        .access
        .find(args.at(2))
        .ok_or_else(|| CommandError::quoting(&[b"ERR User '", args.at(2), b"' not found"]))?;
    let request = args.tail(3);
    let command = registry().find(request.at(0)).filter(|command| cx.node.has_command(command));
    let command = match (command, request.get(1)) {
        (Some(top), Some(name)) if !top.subcommands.is_empty() => registry().find_sub(top, name),
        (command, _) => command,
    };
    let command = command
        .ok_or_else(|| CommandError::quoting(&[b"ERR Command '", request.at(0), b"' not found"]))?;
    if !command.spec.arity_fits(request.len()) {
        return Err(CommandError::arity(command.spec.name));
    }
    match cx.node.access.check_user(&cell, cx.session.db, command, &request) {
        Ok(()) => cx.reply.ok(),
        Err(denied) => {
            cx.reply.bulk(&denied_text(denied, cell.name(), command, &request, true));
        }
    }
    Ok(After::Done)
}

const GENPASS: Command<NodeFn> = Command::new(
    spec("acl|genpass", -2, PLAIN).doc("O(1)", "Generates a random password."),
    genpass,
);

/// Source: redis 7.0 `acl.c:aclCommand` (GENPASS).
fn genpass(cx: &mut NodeCtx<'_, '_>, args: &Args<'_>) -> Result {
    let bits = match args.len() {
        2 => 256,
        3 => stdx::parse_i64(args.at(2)).ok_or(CommandError::NOT_INTEGER)?,
        _ => return Err(wrong_count(args)),
    };
    if !(1..=4096).contains(&bits) {
        return Err(CommandError::new(
            "ERR ACL GENPASS argument must be the number of bits for the output password, a positive number up to 4096",
        ));
    }
    let digits = (bits as usize).div_ceil(4);
    cx.reply.text(&cx.node.base.host.random_hex(digits));
    Ok(After::Done)
}

// ---- what was denied ---------------------------------------------------------------------------

const LOG: Command<NodeFn> = Command::new(
    spec("acl|log", -2, ADMIN)
        .doc("O(n) for n entries returned", "Lists or clears recent access denials."),
    log,
);

/// Entries that ACL LOG shows unless told otherwise.
const SHOWN: i64 = 10;

/// Source: redis 7.2 `acl.c:aclCommand` (LOG).
fn log(cx: &mut NodeCtx<'_, '_>, args: &Args<'_>) -> Result {
    let count = match args.len() {
        2 => SHOWN,
        3 if args.is(2, "reset") => {
            lock(&cx.node.access.log).clear();
            cx.reply.ok();
            return Ok(After::Done);
        }
        3 => stdx::parse_i64(args.at(2)).ok_or(CommandError::NOT_INTEGER)?.max(0),
        _ => return Err(wrong_count(args)),
    };
    let log = lock(&cx.node.access.log);
    let shown = log.entries().len().min(usize::try_from(count).unwrap_or(usize::MAX));
    let now = cx.worker.now.unix().0;
    let reply = &mut *cx.reply;
    reply.array(shown);
    for entry in log.entries().take(shown) {
        let incident = &entry.incident;
        reply.map(10);
        reply.text("count");
        reply.integer(i64::try_from(entry.count).unwrap_or(i64::MAX));
        reply.text("reason");
        reply.text(incident.reason.name());
        reply.text("context");
        reply.text(incident.context.name());
        reply.text("object");
        reply.bulk(&incident.object);
        reply.text("username");
        reply.bulk(&incident.username);
        reply.text("age-seconds");
        reply.double(now.saturating_sub(incident.at) as f64 / 1000.0);
        reply.text("client-info");
        reply.text(&incident.client);
        reply.text("entry-id");
        reply.integer(entry.id as i64);
        reply.text("timestamp-created");
        reply.integer(entry.created);
        reply.text("timestamp-last-updated");
        reply.integer(incident.at);
    }
    Ok(After::Done)
}

// ---- files -------------------------------------------------------------------------------------

const NO_FILE: CommandError = CommandError::new(
    "ERR This Redis instance is not configured to use an ACL file. You may want to specify users via the ACL SETUSER \
     command and then issue a CONFIG REWRITE (assuming you have a Redis configuration file set) in order to store \
     users in the Redis configuration.",
);

fn needs_file(cx: &NodeCtx<'_, '_>) -> std::result::Result<(), CommandError> {
    match cx.node.base.settings.load().config.aclfile.non_empty() {
        Some(_) => Ok(()),
        None => Err(NO_FILE),
    }
}

const LOAD: Command<NodeFn> = Command::new(
    spec("acl|load", 2, CHANGES)
        .doc("O(n) for n users", "Replaces all users with those in the ACL file."),
    |cx, args| {
        needs_file(cx)?;
        let one_at_a_time = lock(&cx.node.base.config_lock);
        let users = cx.node.access.read_acl_file().map_err(|why| {
            cx.node.base.host.log(3, &why);
            CommandError::owned(format!("ERR {why}"))
        })?;
        if cx.node.access.group_settings.is_on() {
            drop(one_at_a_time);
            return group_settings::load_users(cx, args, &users);
        }
        let ends_own = cx.node.access.put_users(users, |_| false, cx.session.id());
        cx.node.access.group_settings.drift().note_saved_users(cx.node.access.lines());
        cx.reply.ok();
        Ok(if ends_own { After::Close } else { After::Done })
    },
);

const SAVE: Command<NodeFn> = Command::new(
    spec("acl|save", 2, ADMIN)
        .tips(super::TO_ALL_NODES)
        .doc("O(n) for n users", "Writes all users into the ACL file."),
    |cx, _| {
        needs_file(cx)?;
        let _one_at_a_time = lock(&cx.node.base.config_lock);
        cx.node.access.save_acl_file().map_err(|why| {
            cx.node.base.host.log(3, &format!("Saving the ACL file failed: {why}"));
            CommandError::new(
                "ERR There was an error trying to save the ACLs. Please check the server logs for more information",
            )
        })?;
        cx.reply.ok();
        Ok(After::Done)
    },
);

const HELP: Command<NodeFn> = Command::new(
    spec("acl|help", 2, Flags::LOADING.union(Flags::STALE).union(Flags::SENTINEL))
        .doc("O(1)", "Lists the subcommands."),
    |cx, _| {
        super::help(
            cx.reply,
            "ACL",
            &[
                "CAT [<category>]",
                "    List the categories, or the commands in one of them.",
                "DELUSER <username> [<username> ...]",
                "    Remove these users and close their connections.",
                "DRYRUN <username> <command> [<arg> ...]",
                "    Show whether the user would be allowed this command. Nothing is run.",
                "GETUSER <username>",
                "    Show a user's flags, password hashes and permissions.",
                "GENPASS [<bits>]",
                "    Generate a random password of this many bits (default 256).",
                "LIST",
                "    Show each user as the line that would define it.",
                "LOAD",
                "    Replace all users by those in `aclfile`.",
                "LOG [<count> | RESET]",
                "    Show or clear recent denials.",
                "SAVE",
                "    Write all users to `aclfile`.",
                "SETUSER <username> <attribute> [<attribute> ...]",
                "    Apply rules to a user, who is added if new.",
                "USERS",
                "    List all users.",
                "WHOAMI",
                "    Show the user of this connection.",
            ],
        );
        Ok(After::Done)
    },
);
