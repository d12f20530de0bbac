//! CLIENT: what connections are there, and what is done to one or to all of them.
//!
//! Another connection is only reached through its owner's mailbox; its owner ends it, answers it or
//! lets it go on.

mod filter;

use self::filter::Filter;
use super::connection::valid_name;
use crate::exec::block::EndWait;
use crate::exec::registry::registry;
use crate::{After, ClientInfo, NodeCtx, NodeFn, PauseFor, ReplyMode, Session, Track, lock};
use commands::args::timeout_ms;
use commands::{Command, CommandError, CommandSpec, Flags, Group};
use resp::Args;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;

type Result = std::result::Result<After, CommandError>;

/// The commands of this group.
pub const TABLE: &[&Command<NodeFn>] = &[&CLIENT];

const PLAIN: Flags =
    Flags::NOSCRIPT.union(Flags::LOADING).union(Flags::STALE).union(Flags::SENTINEL);
const ADMIN: Flags = PLAIN.union(Flags::ADMIN);
/// A sentinel has no keys, and so not what concerns them.
const NO_KEYS_THERE: Flags = Flags::NOSCRIPT.union(Flags::LOADING).union(Flags::STALE);
const MANY: &str = "O(n) for n connections";

const fn spec(name: &'static str, arity: i32, flags: Flags, since: &'static str) -> CommandSpec {
    CommandSpec::new(name, arity, Group::Connection).flags(flags).since(since)
}

/// CLIENT subcommand
pub const CLIENT: Command<NodeFn> = Command::container(
    spec("client", -2, Flags::SENTINEL, "2.4.0")
        .without_group_category()
        .doc("Varies by subcommand.", "Inspects and manages connections."),
    |_, _| Err(CommandError::arity("client")),
    &[
        &CACHING,
        &CAPA,
        &GETNAME,
        &GETREDIR,
        &HELP,
        &ID,
        &INFO,
        &KILL,
        &LIST,
        &MAINT,
        &NO_EVICT,
        &NO_TOUCH,
        &PAUSE,
        &REPLY,
        &SETINFO,
        &SETNAME,
        &TRACKING,
        &TRACKINGINFO,
        &UNBLOCK,
        &UNPAUSE,
    ],
);

const ID: Command<NodeFn> = Command::new(
    spec("client|id", 2, PLAIN, "5.0.0").doc("O(1)", "Returns this connection's ID."),
    |cx, _| {
        cx.reply.integer(cx.session.info.public_id() as i64);
        Ok(After::Done)
    },
);

// ---- names -------------------------------------------------------------------------------------

const SETNAME: Command<NodeFn> = Command::new(
    spec("client|setname", 3, PLAIN, "2.6.9")
        .tips(super::TO_ALL_NODES)
        .doc("O(1)", "Names the connection."),
    |cx, args| {
        let name = valid_name(args.at(2))?;
        lock(&cx.session.info.names).name = name;
        cx.reply.ok();
        Ok(After::Done)
    },
);

const GETNAME: Command<NodeFn> = Command::new(
    spec("client|getname", 2, PLAIN, "2.6.9").doc("O(1)", "Reports the connection's name."),
    |cx, _| {
        let names = lock(&cx.session.info.names);
        if names.name.is_empty() {
            cx.reply.null()
        } else {
            cx.reply.text(&names.name)
        }
        Ok(After::Done)
    },
);

const SETINFO: Command<NodeFn> = Command::new(
    spec("client|setinfo", 4, PLAIN, "7.2.0")
        .doc("O(1)", "Names the library that the client uses.")
        .tips(super::TO_ALL_NODES),
    setinfo,
);

/// Source: redis 7.2 `networking.c:clientSetinfoCommand`.
fn setinfo(cx: &mut NodeCtx<'_, '_>, args: &Args<'_>) -> Result {
    let option = args.at(2);
    let is_name = args.is(2, "lib-name");
    if !is_name && !args.is(2, "lib-ver") {
        return Err(CommandError::quoting(&[b"ERR Unrecognized option '", option, b"'"]));
    }
    let value = valid_name(args.at(3)).map_err(|_| {
        const REST: &[u8] = b" cannot contain spaces, newlines or special characters.";
        CommandError::quoting(&[b"ERR ", option, REST])
    })?;
    let mut names = lock(&cx.session.info.names);
    *(if is_name { &mut names.lib_name } else { &mut names.lib_ver }) = value;
    cx.reply.ok();
    Ok(After::Done)
}

const CAPA: Command<NodeFn> = Command::new(
    // Valkey's: a client names what it understands. What we do not know is ignored, as there.
    spec("client|capa", -3, PLAIN, "8.0.0").doc("O(1)", "Declares client capabilities."),
    |cx, args| {
        if (2..args.len()).any(|at| args.is(at, "redirect")) {
            cx.session.info.capa_redirect.store(true, Relaxed);
        }
        cx.reply.ok();
        Ok(After::Done)
    },
);

const MAINT: Command<NodeFn> = Command::new(
    // Redis's cloud services know it, and the clients redis-py 8, node-redis 6 and others ask for it.
    spec("client|maint_notifications", -3, PLAIN, "8.2.0")
        .doc("O(1)", "Subscribes to switchover notifications."),
    maint_notifications,
);

/// `MAINT_NOTIFICATIONS ON|OFF [moving-endpoint-type type]`
fn maint_notifications(cx: &mut NodeCtx<'_, '_>, args: &Args<'_>) -> Result {
    const TYPES: [&str; 5] =
        ["internal-ip", "internal-fqdn", "external-ip", "external-fqdn", "none"];
    let on = args.is(2, "on");
    if !on && !args.is(2, "off") {
        return Err(CommandError::SYNTAX);
    }
    let endpoint = match args.len() {
        3 => "",
        5 if args.is(3, "moving-endpoint-type") => {
            *TYPES.iter().find(|name| args.is(4, name)).ok_or(CommandError::SYNTAX)?
        }
        _ => return Err(CommandError::SYNTAX),
    };
    cx.session.info.maint.store(on, Relaxed);
    cx.session.info.maint_no_endpoint.store(endpoint == "none", Relaxed);
    cx.reply.ok();
    Ok(After::Done)
}

// ---- looking -----------------------------------------------------------------------------------

const INFO: Command<NodeFn> = Command::new(
    spec("client|info", 2, PLAIN, "6.2.0")
        .doc("O(1)", "Describes the connection.")
        .tips(&["nondeterministic_output"]),
    |cx, args| {
        let text = lines(cx, args, std::slice::from_ref(&cx.session.info));
        cx.reply.verbatim("txt", text.as_bytes());
        Ok(After::Done)
    },
);

const LIST: Command<NodeFn> = Command::new(
    spec("client|list", -2, ADMIN, "2.4.0")
        .doc(MANY, "Lists connections.")
        .tips(&["nondeterministic_output"]),
    list,
);

/// Source: redis 7.0 `networking.c:clientCommand` (LIST).
fn list(cx: &mut NodeCtx<'_, '_>, args: &Args<'_>) -> Result {
    let filter = Filter::of_list(cx.node, args)?;
    let (own, now) = (cx.session.id(), cx.worker.now.mono().0);
    let mut chosen = filter.candidates(cx.node);
    chosen.retain(|client| filter.matches(client, own, now));
    let text = lines(cx, args, &chosen);
    cx.reply.verbatim("txt", text.as_bytes());
    Ok(After::Done)
}

fn lines(cx: &NodeCtx<'_, '_>, args: &Args<'_>, clients: &[Arc<ClientInfo>]) -> String {
    let now = cx.worker.now.mono().0;
    let mut request = Vec::new();
    resp::encode_command(&mut request, &args.iter().collect::<Vec<_>>());
    let own = cx.session.id();
    let mut text = String::new();
    for client in clients {
        // Whoever was killed is gone for all others, even if its own thread has yet to close it.
        if client.id != own && client.killed.load(Relaxed) {
            continue;
        }
        let last = client.last_command.load(Relaxed) as usize;
        let command = registry().by_index.get(last).map_or("NULL", |command| command.spec.name);
        let running = if client.id == own { request.len() as u64 } else { 0 };
        text.push_str(&client.line_running(now, command, running));
        text.push('\n');
    }
    text
}

// ---- ending ------------------------------------------------------------------------------------

const KILL: Command<NodeFn> =
    Command::new(spec("client|kill", -3, ADMIN, "2.4.0").doc(MANY, "Closes connections."), kill);

fn kill(cx: &mut NodeCtx<'_, '_>, args: &Args<'_>) -> Result {
    let filter = Filter::of_kill(cx.node, args)?;
    let (own, now) = (cx.session.id(), cx.worker.now.mono().0);
    // After a switchover the node disconnects its clients itself, between their requests.
    let spares =
        cx.node.ha.role().writes() == role::Writes::Forward && cx.session.info.is_sentinel();
    let mut killed = Vec::new();
    let mut after = After::Done;
    let mut candidates = filter.candidates(cx.node);
    // Oldest first, and each once.
    candidates.sort_by_key(|client| client.id);
    candidates.dedup_by_key(|client| client.id);
    for client in candidates {
        if client.killed.load(Relaxed) || !filter.matches(&client, own, now) {
            continue;
        }
        // Behind a router, the group is one server.
        if cx.session.info.is_router.load(Relaxed) && filter.spares_member(cx.node, &client) {
            continue;
        }
        killed.push(client.public_id());
        if spares && client.id != own {
            continue;
        }
        if cx.session.info.is_sentinel() {
            // It only wants clients to look the master up again, which a router does for them.
            client.router.interrupt();
        }
        if client.id == own {
            client.killed.store(true, Relaxed);
            after = After::Close;
        } else if cx.in_exec {
            // Who comes back at once finds all that the transaction does, as in Redis.
            client.killed.store(true, Relaxed);
            cx.worker.killed.push(client);
        } else {
            cx.node.clients.kill(&client);
        }
    }
    match (args.len(), killed.len()) {
        // A router's client has a connection to each shard, and counts once.
        (_, count) if cx.session.routed.wants_marks => {
            cx.reply.array(count);
            killed.iter().for_each(|id| cx.reply.integer(*id as i64));
        }
        (3, 0) => return Err(CommandError::new("ERR No such client")),
        (3, _) => cx.reply.ok(),
        (_, count) => cx.reply.count(count),
    }
    Ok(after)
}

// ---- holding back ------------------------------------------------------------------------------

const PAUSE: Command<NodeFn> = Command::new(
    spec("client|pause", -3, ADMIN.union(Flags::ALL_STRIPES), "2.9.50")
        .doc("O(1)", "Pauses writes or all commands for a time."),
    pause,
);

/// Source: redis 7.0 `networking.c:clientCommand` (PAUSE), `pauseClients`.
fn pause(cx: &mut NodeCtx<'_, '_>, args: &Args<'_>) -> Result {
    let writes_only = match args.len() {
        3 => false,
        4 if args.is(3, "write") => true,
        4 if args.is(3, "all") => false,
        4 => return Err(CommandError::new("ERR CLIENT PAUSE mode must be WRITE or ALL")),
        _ => return Err(super::subcommand_error(args, "CLIENT")),
    };
    let now = cx.worker.now.unix();
    let until = timeout_ms(args.at(2), now)?.unwrap_or(now);
    cx.node.ha().pause(PauseFor::Client, now, until.0, writes_only);
    cx.reply.ok();
    Ok(After::Done)
}

const UNPAUSE: Command<NodeFn> = Command::new(
    spec("client|unpause", 2, ADMIN, "6.2.0")
        .doc("O(n) for n paused clients", "Ends CLIENT PAUSE."),
    |cx, _| {
        cx.node.ha().unpause(PauseFor::Client);
        cx.reply.ok();
        Ok(After::Done)
    },
);

const UNBLOCK: Command<NodeFn> = Command::new(
    spec("client|unblock", -3, ADMIN.union(Flags::ALL_STRIPES), "5.0.0")
        .doc("O(log(n)) for n connections", "Unblocks another connection."),
    unblock,
);

/// Source: redis 7.0 `networking.c:clientCommand` (UNBLOCK).
fn unblock(cx: &mut NodeCtx<'_, '_>, args: &Args<'_>) -> Result {
    let how = match args.len() {
        3 => EndWait::Timeout,
        4 if args.is(3, "timeout") => EndWait::Timeout,
        4 if args.is(3, "error") => EndWait::Error,
        4 => return Err(CommandError::new("ERR CLIENT UNBLOCK reason should be TIMEOUT or ERROR")),
        _ => return Err(super::subcommand_error(args, "CLIENT")),
    };
    let id = stdx::parse_i64(args.at(2)).ok_or(CommandError::NOT_INTEGER)?;
    let client = u64::try_from(id).ok().and_then(|id| cx.node.clients.by_public_id(id));
    let blocked = client.and_then(|client| cx.node.blocking.of_client(client.id));
    let ended = blocked
        .is_some_and(|blocked| cx.node.blocking.end_wait_holding_all(cx.keys, &blocked, how));
    cx.reply.integer(i64::from(ended));
    Ok(After::Done)
}

// ---- manners of the own connection -------------------------------------------------------------

const REPLY: Command<NodeFn> = Command::new(
    spec("client|reply", 3, PLAIN, "3.2.0")
        .doc("O(1)", "Chooses which replies the connection gets."),
    |cx, args| {
        if args.is(2, "on") {
            cx.session.reply_mode = ReplyMode::On;
            cx.reply.ok();
        } else if args.is(2, "off") {
            cx.session.reply_mode = ReplyMode::Off;
        } else if args.is(2, "skip") {
            if cx.session.reply_mode != ReplyMode::Off {
                cx.session.reply_mode = ReplyMode::SkipNext;
            }
        } else {
            return Err(CommandError::SYNTAX);
        }
        Ok(After::Done)
    },
);

const NO_EVICT: Command<NodeFn> = Command::new(
    spec("client|no-evict", 3, ADMIN, "7.0.0")
        .doc("O(1)", "Exempts the connection from client eviction."),
    |cx, args| on_off(cx, args, |client| &client.no_evict),
);

const NO_TOUCH: Command<NodeFn> = Command::new(
    spec("client|no-touch", 3, NO_KEYS_THERE, "7.2.0")
        .doc("O(1)", "Stops the connection's reads from updating LRU and LFU data."),
    |cx, args| on_off(cx, args, |client| &client.no_touch),
);

fn on_off(
    cx: &mut NodeCtx<'_, '_>,
    args: &Args<'_>,
    flag: fn(&ClientInfo) -> &AtomicBool,
) -> Result {
    let on = args.is(2, "on");
    if !on && !args.is(2, "off") {
        return Err(CommandError::SYNTAX);
    }
    flag(&cx.session.info).store(on, Relaxed);
    cx.reply.ok();
    Ok(After::Done)
}

// ---- client-side caching -----------------------------------------------------------------------

const TRACKING: Command<NodeFn> = Command::new(
    // Under all stripes, so that no write that has begun misses it.
    spec("client|tracking", -3, PLAIN.union(Flags::ALL_STRIPES), "6.0.0")
        .doc("O(1), more with prefixes", "Turns client-side caching on or off."),
    tracking,
);

/// Source: redis 7.0 `networking.c:clientCommand` (TRACKING).
fn tracking(cx: &mut NodeCtx<'_, '_>, args: &Args<'_>) -> Result {
    let (mut mode, mut redirect, mut prefixes) = (Track::empty(), 0, Vec::new());
    let mut at = 3;
    while at < args.len() {
        let value = args.get(at + 1);
        at += 1;
        match (args.at(at - 1).to_ascii_lowercase().as_slice(), value) {
            (b"redirect", Some(value)) => {
                at += 1;
                if redirect != 0 {
                    return Err(CommandError::new(
                        "ERR A client can only redirect to a single other client",
                    ));
                }
                let id = stdx::parse_i64(value).ok_or(CommandError::NOT_INTEGER)?;
                redirect = u64::try_from(id).unwrap_or_default();
                if cx.node.clients.by_public_id(redirect).is_none() {
                    return Err(CommandError::new(
                        "ERR The client ID you want redirect to does not exist",
                    ));
                }
            }
            (b"prefix", Some(value)) => {
                at += 1;
                prefixes.push(value);
            }
            (b"bcast", _) => mode |= Track::BCAST,
            (b"optin", _) => mode |= Track::OPTIN,
            (b"optout", _) => mode |= Track::OPTOUT,
            (b"noloop", _) => mode |= Track::NOLOOP,
            _ => return Err(CommandError::SYNTAX),
        }
    }
    if args.is(2, "on") {
        check_mode(cx.session, mode, &prefixes)?;
        cx.node.messages.tracking.enable(
            &cx.session.info,
            &mut cx.session.prefixes,
            mode,
            redirect,
            &prefixes,
        );
    } else if args.is(2, "off") {
        cx.session.stop_tracking(&cx.node.messages.tracking);
    } else {
        return Err(CommandError::SYNTAX);
    }
    // Prefixes count as the connection's memory.
    cx.session.publish_state();
    cx.reply.ok();
    Ok(After::Done)
}

/// Do the options go together, and with the present mode?
fn check_mode(
    session: &Session,
    mode: Track,
    prefixes: &[&[u8]],
) -> std::result::Result<(), CommandError> {
    let old = session.info.track();
    let error = if !mode.contains(Track::BCAST) && !prefixes.is_empty() {
        "ERR PREFIX option requires BCAST mode to be enabled"
    } else if old.contains(Track::ON) && (old ^ mode).contains(Track::BCAST) {
        "ERR You can't switch BCAST mode on/off before disabling tracking for this client, and then re-enabling it with a different mode."
    } else if mode.contains(Track::BCAST) && mode.intersects(Track::OPTIN | Track::OPTOUT) {
        "ERR OPTIN and OPTOUT are not compatible with BCAST"
    } else if mode.contains(Track::OPTIN | Track::OPTOUT) {
        "ERR You can't specify both OPTIN mode and OPTOUT mode"
    } else if (mode | old).contains(Track::OPTIN | Track::OPTOUT)
        && mode.intersects(Track::OPTIN | Track::OPTOUT)
    {
        "ERR You can't switch OPTIN/OPTOUT mode before disabling tracking for this client, and then re-enabling it with a different mode."
    } else {
        return check_prefixes(session, prefixes);
    };
    Err(CommandError::new(error))
}

/// No key may come under two prefixes of one connection.
/// Source: redis 7.0 `tracking.c:checkPrefixCollisionsOrReply`.
fn check_prefixes(session: &Session, prefixes: &[&[u8]]) -> std::result::Result<(), CommandError> {
    let overlap = |a: &[u8], b: &[u8]| a.starts_with(b) || b.starts_with(a);
    let refuse = |prefix: &[u8], which: &[u8], other: &[u8]| {
        const REST: &[u8] = b"'. Prefixes for a single client must not overlap.";
        CommandError::quoting(&[b"ERR Prefix '", prefix, b"' overlaps with ", which, other, REST])
    };
    for (at, prefix) in prefixes.iter().enumerate() {
        if let Some(other) = session.prefixes.iter().find(|other| overlap(other, prefix)) {
            return Err(refuse(prefix, b"an existing prefix '", other));
        }
        if let Some(other) = prefixes.iter().skip(at + 1).find(|other| overlap(other, prefix)) {
            return Err(refuse(prefix, b"another provided prefix '", other));
        }
    }
    Ok(())
}

const CACHING: Command<NodeFn> = Command::new(
    spec("client|caching", 3, PLAIN, "6.0.0")
        .doc("O(1)", "Sets whether the next command's keys are tracked."),
    caching,
);

/// Source: redis 7.0 `networking.c:clientCommand` (CACHING).
fn caching(cx: &mut NodeCtx<'_, '_>, args: &Args<'_>) -> Result {
    let mode = cx.session.info.track();
    if !mode.contains(Track::ON) {
        return Err(CommandError::new(
            "ERR CLIENT CACHING can be called only when the client is in tracking mode with OPTIN or OPTOUT mode enabled",
        ));
    }
    if args.is(2, "yes") {
        if !mode.contains(Track::OPTIN) {
            return Err(CommandError::new(
                "ERR CLIENT CACHING YES is only valid when tracking is enabled in OPTIN mode.",
            ));
        }
    } else if args.is(2, "no") {
        if !mode.contains(Track::OPTOUT) {
            return Err(CommandError::new(
                "ERR CLIENT CACHING NO is only valid when tracking is enabled in OPTOUT mode.",
            ));
        }
    } else {
        return Err(CommandError::SYNTAX);
    }
    cx.session.caching = true;
    cx.reply.ok();
    Ok(After::Done)
}

const GETREDIR: Command<NodeFn> = Command::new(
    spec("client|getredir", 2, PLAIN, "6.0.0")
        .doc("O(1)", "Reports which connection gets this one's invalidations."),
    |cx, _| {
        cx.reply.integer(redirection(cx.session));
        Ok(After::Done)
    },
);

fn redirection(session: &Session) -> i64 {
    if session.info.track().contains(Track::ON) {
        session.info.redirect.load(Relaxed) as i64
    } else {
        -1
    }
}

const TRACKINGINFO: Command<NodeFn> = Command::new(
    spec("client|trackinginfo", 2, PLAIN, "6.2.0")
        .doc("O(1)", "Describes the connection's client-side caching."),
    |cx, _| {
        let mode = cx.session.info.track();
        let caching = cx.session.caching;
        let words = [
            (!mode.contains(Track::ON), "off"),
            (mode.contains(Track::ON), "on"),
            (mode.contains(Track::BCAST), "bcast"),
            (mode.contains(Track::OPTIN), "optin"),
            (mode.contains(Track::OPTIN) && caching, "caching-yes"),
            (mode.contains(Track::OPTOUT), "optout"),
            (mode.contains(Track::OPTOUT) && caching, "caching-no"),
            (mode.contains(Track::NOLOOP), "noloop"),
            (mode.contains(Track::BROKEN), "broken_redirect"),
        ];
        cx.reply.map(3);
        cx.reply.text("flags");
        cx.reply.set(words.iter().filter(|(set, _)| *set).count());
        words.iter().filter(|(set, _)| *set).for_each(|(_, word)| cx.reply.text(word));
        cx.reply.text("redirect");
        cx.reply.integer(redirection(cx.session));
        cx.reply.text("prefixes");
        cx.reply.array(cx.session.prefixes.len());
        cx.session.prefixes.iter().for_each(|prefix| cx.reply.bulk(prefix));
        Ok(After::Done)
    },
);

const HELP: Command<NodeFn> = Command::new(
    spec("client|help", 2, Flags::LOADING.union(Flags::STALE).union(Flags::SENTINEL), "5.0.0")
        .doc("O(1)", "Lists the subcommands."),
    |cx, _| {
        super::help(cx.reply, "CLIENT", HELP_LINES);
        Ok(After::Done)
    },
);

const HELP_LINES: &[&str] = &[
    "CACHING (YES|NO)",
    "    Set whether the next command's keys are tracked, under OPTIN or OPTOUT.",
    "MAINT_NOTIFICATIONS (ON|OFF) [MOVING-ENDPOINT-TYPE <type>]",
    "    Receive switchover notifications (RESP3).",
    "CAPA <capability> [...]",
    "    Declare client capabilities; unknown capabilities are ignored.",
    "    * REDIRECT: it goes to the master when a replica answers -REDIRECT <host>:<port>.",
    "GETREDIR",
    "    Show which connection gets this one's invalidations: 0 itself, -1 without tracking.",
    "GETNAME",
    "    Show this connection's name.",
    "ID",
    "    Show this connection's ID.",
    "INFO",
    "    Show this connection's line of CLIENT LIST.",
    "KILL <ip:port>",
    "    Close the connection from this address.",
    "KILL <option> <value> [<option> <value> [...]]",
    "    Close the connections that match all of these:",
    "    * ID <client-id> [<client-id> ...]",
    "    * ADDR <ip:port>: where it comes from.",
    "    * LADDR <ip:port>: which of the server's addresses it came to.",
    "    * TYPE (NORMAL|MASTER|REPLICA|PUBSUB)",
    "    * USER <username>",
    "    * MAXAGE <seconds>: it is older than that.",
    "    * IDLE <seconds>: it has been silent for that long.",
    "    * NAME, LIB-NAME, LIB-VER, DB or IP <value>: it has this value.",
    "    * FLAGS or CAPA <letters>: it has all of these.",
    "    * SKIPME (YES|NO): skip the calling connection (default YES).",
    "    NOT- before an option negates it, except for MAXAGE, IDLE and SKIPME.",
    "LIST [<option> <value> [...]]",
    "    Show a line for each connection that matches the options of KILL.",
    "UNPAUSE",
    "    End a pause early.",
    "PAUSE <timeout> [WRITE|ALL]",
    "    Pause writes or all commands for this many milliseconds.",
    "REPLY (ON|OFF|SKIP)",
    "    Turn replies on or off, or skip the next one.",
    "SETNAME <name>",
    "    Give this connection a name, which CLIENT LIST shows.",
    "SETINFO <option> <value>",
    "    Record the client library: LIB-NAME or LIB-VER.",
    "UNBLOCK <clientid> [TIMEOUT|ERROR]",
    "    Unblock another connection with a timeout reply or an error.",
    "TRACKING (ON|OFF) [REDIRECT <id>] [BCAST] [PREFIX <prefix> [...]]",
    "         [OPTIN] [OPTOUT] [NOLOOP]",
    "    Receive invalidations for keys that were read or, with BCAST, match a prefix.",
    "TRACKINGINFO",
    "    Show how tracking is set for this connection.",
    "NO-EVICT (ON|OFF)",
    "    Exempt this connection from `maxmemory-clients`.",
    "NO-TOUCH (ON|OFF)",
    "    Stop this connection's commands from updating LRU and LFU data.",
];
