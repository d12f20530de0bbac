//! REPLICAOF, REPLCONF, PSYNC, SYNC, ROLE, WAIT, WAITAOF, FAILOVER.

use crate::exec::replay;
use crate::failover::data_plane::Locked;
use crate::{After, AofState, NodeCtx, NodeFn};
use commands::args::timeout_ms;
use commands::{AclCategories, Command, CommandError, CommandSpec, Flags, Group};
use ha::Cause;
use replication::commit::Policy;
use replication::{ConnId, FailoverRequest, MasterInput};
use resp::Args;
use role::{Endpoint, Input, RoleMachine};
use std::sync::atomic::Ordering;
use stdx::UnixMs;

type Result = std::result::Result<After, CommandError>;

/// The commands of this group.
pub const TABLE: &[&Command<NodeFn>] =
    &[&REPLICAOF, &SLAVEOF, &REPLCONF, &PSYNC, &SYNC, &ROLE, &WAIT, &WAITAOF, &FAILOVER];

const ADMIN: Flags = Flags::ADMIN.union(Flags::NOSCRIPT);

const FAULTED: CommandError = CommandError::new(
    "ERR This replica has stopped replicating and lacks writes; see replica_fault_reason in INFO.",
);

const NAMES_A_SERVER: CommandError = CommandError::new(
    "NOPERM On `redoubt node`, only a user who may run ACL SETUSER can name another server",
);

/// REPLICAOF host port | NO ONE
pub const REPLICAOF: Command<NodeFn> = Command::new(
    CommandSpec::new("replicaof", 3, Group::Server)
        .flags(ADMIN.union(Flags::STALE).union(Flags::NO_ASYNC_LOADING).union(Flags::ALL_STRIPES))
        .since("5.0.0")
        .doc("O(1)", "Makes this node follow a master, or become one."),
    replicaof,
);

/// SLAVEOF host port | NO ONE
pub const SLAVEOF: Command<NodeFn> = Command::new(
    CommandSpec::new("slaveof", 3, Group::Server)
        .flags(ADMIN.union(Flags::STALE).union(Flags::NO_ASYNC_LOADING).union(Flags::ALL_STRIPES))
        .doc("O(1)", "The old name of REPLICAOF.")
        .deprecated("5.0.0", "`REPLICAOF`"),
    replicaof,
);

fn replicaof(cx: &mut NodeCtx<'_, '_>, args: &Args<'_>) -> Result {
    if cx.worker.settings.config.cluster_enabled {
        return Err(CommandError::new("ERR REPLICAOF not allowed in cluster mode."));
    }
    let now = cx.worker.now.mono();
    let who =
        cx.session.info.line(now.0, if args.is(0, "slaveof") { "slaveof" } else { "replicaof" });
    cx.node.ha.role().ask(RoleMachine::check_replicaof).map_err(CommandError::new)?;
    let (id, is_sentinel) = (cx.session.id(), cx.session.info.is_sentinel());
    if args.is(1, "no") && args.is(2, "one") {
        cx.node
            .ha()
            .check_replicaof_in_sync_mode(id, is_sentinel, None)
            .map_err(CommandError::new)?;
        // A sentinel may have chosen by an INFO reply from before the fault. An operator may insist.
        if is_sentinel && cx.node.ha.repl().link().fault().is_some() {
            return Err(FAULTED);
        }
        let input = if is_sentinel { Input::Chosen } else { Input::ReplicaOfNoOne };
        cx.node.ha().change_role(input, Cause::new(&who, None)).map_err(CommandError::new)?;
        cx.reply.ok();
        return Ok(After::Done);
    }
    if cx.session.info.replica.load(Ordering::Relaxed) {
        return Err(CommandError::new("ERR Command is not valid when client is a replica."));
    }
    if !cx.node.access.may_name_servers(&cx.session.user) {
        return Err(NAMES_A_SERVER);
    }
    let port = stdx::parse_i64(args.at(2)).and_then(|port| u16::try_from(port).ok());
    let port = port.ok_or(CommandError::new("ERR Invalid master port"))?;
    let host = String::from_utf8_lossy(args.at(1)).into_owned();
    let master = Endpoint { host, port };
    cx.node
        .ha()
        .check_replicaof_in_sync_mode(id, is_sentinel, Some(&master))
        .map_err(CommandError::new)?;
    // What a transaction has written so far counts for the offset that is offered to the master.
    if let Some(position) = cx.node.append_record(cx.worker, None) {
        cx.session.last_write = position;
    }
    let input = Input::ReplicaOf(master);
    let mut stripes = Locked::new(cx.node, &mut *cx.keys);
    let cause = Cause::new(&who, Some(&mut stripes));
    match cx.node.ha().change_role(input, cause).map_err(CommandError::new)? {
        true => cx.reply.ok(),
        false => cx.reply.simple("OK Already connected to specified master"),
    }
    Ok(After::Done)
}

/// REPLCONF option value [option value ...]
pub const REPLCONF: Command<NodeFn> = Command::new(
    CommandSpec::new("replconf", -1, Group::Server)
        .flags(ADMIN.union(Flags::LOADING).union(Flags::STALE).union(Flags::ALLOW_BUSY))
        .since("3.0.0")
        .doc("O(1)", "Sets up a replication link; for internal use."),
    |cx, args| {
        let has = |option| (1..args.len()).step_by(2).any(|at| args.is(at, option));
        if ["listening-port", "calling", "moved"].into_iter().any(has)
            && !cx.node.access.may_name_servers(&cx.session.user)
        {
            // Such a replica is served, but no sentinel learns its port.
            if args.len() == 3 && args.is(1, "listening-port") {
                cx.reply.ok();
                return Ok(After::Done);
            }
            return Err(NAMES_A_SERVER);
        }
        if args.len() == 2 && args.is(1, "end") {
            return tell_end(cx);
        }
        if args.len() == 3 && args.is(1, "empty-master") {
            return told_empty(cx, args);
        }
        if args.len() == 4 && args.is(1, "holds-data") {
            return asked_for_data(cx, args);
        }
        if args.len() == 3
            && args.is(1, "replaced")
            && cx.session.info.replica.load(Ordering::Relaxed)
            && !cx.in_exec
        {
            // Like an ACK it has no reply.
            let offset = stdx::parse_u64(args.at(2));
            let is_drained =
                offset.is_some_and(|offset| cx.node.ha().yield_to(&cx.session.info.addr, offset));
            return Ok(if is_drained { After::Close } else { After::Done });
        }
        if args.len() == 3 && args.is(1, "calling") {
            cx.node.ha().take_call(args.at(2)).map_err(CommandError::owned)?;
            cx.reply.ok();
            return Ok(After::Done);
        }
        if args.len() == 6
            && args.is(1, "cluster-settings")
            && cx.node.slots.cluster.is_on()
            && cx.node.access.group_settings.is_on()
        {
            return crate::command::group_settings::shards::answer(cx, args);
        }
        if args.len() == 3
            && args.is(1, "group-settings")
            && let Some(image) = cx.node.access.group_settings.image()
        {
            return crate::command::group_settings::greet(cx, &image);
        }
        if args.len() == 9 && args.is(1, "ahead") {
            return ahead(cx, args);
        }
        if args.len() == 6 && args.is(1, "moved") {
            return moved(cx, args);
        }
        let info = std::sync::Arc::clone(&cx.session.info);
        let peer_ip = peer_ip(info.peer(), info.unix);
        let by_gateway =
            || peer_ip.parse().is_ok_and(|ip| cx.node.base.host.gateways().contains(&ip));
        let input = MasterInput::Replconf {
            conn: ConnId(info.id),
            peer_ip,
            // Asked for once in a handshake only.
            by_gateway: args.is(1, "listening-port") && by_gateway(),
            args: *args,
        };
        let after = feed(cx, input);
        cx.session.handshake.lacks_table |=
            args.is(1, "capa") && args.iter().any(|word| word == replay::TABLE_CAPA.as_bytes());
        cx.session.handshake.takes_module_types |=
            crate::clients::older_replicas::is_announced_by(args);
        cx.session.handshake.takes_prefix_flush |= args.is(1, "capa")
            && args.iter().any(|word| word == replication::PREFIX_FLUSH_CAPA.as_bytes());
        if args.is(1, "backup-follower") {
            info.follower.store(args.is(2, "1"), Ordering::Relaxed);
        }
        // The report is on the stream.
        cx.worker.log_grew |= args.is(1, "backup-point");
        let asks_who = args.is(1, "capa")
            && args.iter().any(|word| word == replication::IDENTITY_CAPA.as_bytes());
        if asks_who {
            cx.node.ha().note_caller(
                info.id,
                args.iter().any(|word| word == replication::MEMBER_CAPA.as_bytes()),
            );
        }
        let reply = cx.reply.buffer_mut();
        if asks_who && reply.ends_with(b"+OK\r\n") {
            reply.splice(
                reply.len() - 2..,
                format!(" {}\r\n", cx.node.ha().introduction(cx.node.storage.has_written()).text())
                    .into_bytes(),
            );
        }
        after
    },
);

/// `REPLCONF moved group-id node-id host port`; without a host it is the sender's address.
fn moved(cx: &mut NodeCtx<'_, '_>, args: &Args<'_>) -> Result {
    let [node, host, port] = [3, 4, 5].map(|at| String::from_utf8_lossy(args.at(at)));
    let host =
        if host.is_empty() { peer_ip(cx.session.info.peer(), cx.session.info.unix) } else { &host };
    let at = Endpoint::parse(&format!("{host}:{port}"))
        .filter(|_| role::is_id(&node))
        .ok_or(CommandError::SYNTAX)?;
    if !cx.node.ha().relay_moved(args.at(2), &role::Moved { node: node.into_owned(), at }) {
        return Err(CommandError::new("ERR This node is not in that group"));
    }
    cx.reply.ok();
    Ok(After::Done)
}

/// `REPLCONF ahead`, with the words of a [`role::Claim`].
fn ahead(cx: &mut NodeCtx<'_, '_>, args: &Args<'_>) -> Result {
    let words = Vec::from_iter(args.iter().skip(2).flat_map(str::from_utf8));
    let sender = peer_ip(cx.session.info.peer(), cx.session.info.unix);
    let claim = role::Claim::parse(&words, sender).ok_or(CommandError::SYNTAX)?;
    if !cx.node.access.may_name_servers(&cx.session.user) {
        return Err(NAMES_A_SERVER);
    }
    cx.node.ha().take_claim(claim, cx.node.storage.has_written()).map_err(CommandError::new)?;
    cx.reply.ok();
    Ok(After::Done)
}

/// `REPLCONF end` answers the replication ID and offset. The reply waits for the members, so every write that any master had
/// acknowledged before the question lies before that offset.
fn tell_end(cx: &mut NodeCtx<'_, '_>) -> Result {
    let (node, gate) = (cx.node, cx.node.ha.in_sync());
    if node.ha.is_replica() || !gate.is_on() || !node.ha.sync_allows_reads() {
        return Err(CommandError::new("ERR This node does not serve as a master in sync mode"));
    }
    gate.add_write(&mut cx.worker.needs.copies, &node.log, cx.worker.now.mono().0);
    cx.reply.array(2);
    cx.reply.text(node.log.ids().replid.as_str());
    cx.reply.integer(node.log.offset() as i64);
    Ok(After::Done)
}

/// `REPLCONF empty-master offset`, see [`ha::Ha`].
fn told_empty(cx: &mut NodeCtx<'_, '_>, args: &Args<'_>) -> Result {
    let offset = stdx::parse_u64(args.at(2)).ok_or(CommandError::NOT_INTEGER)?;
    cx.node.ha().reported_empty(offset, cx.session.is_replica);
    cx.reply.ok();
    Ok(After::Done)
}

/// `REPLCONF holds-data replid offset`, see [`ha::Ha`].
fn asked_for_data(cx: &mut NodeCtx<'_, '_>, args: &Args<'_>) -> Result {
    let offset = stdx::parse_u64(args.at(3)).ok_or(CommandError::NOT_INTEGER)?;
    if !cx.node.ha().has_data_of(cx.session.id(), &cx.session.info.addr, args.at(2), offset) {
        return Err(CommandError::new("ERR This master lacks some of these data"));
    }
    cx.reply.ok();
    Ok(After::Done)
}

/// PSYNC replicationid offset
pub const PSYNC: Command<NodeFn> = Command::new(
    CommandSpec::new("psync", -3, Group::Server)
        // The form with FAILOVER changes the role.
        .flags(
            ADMIN.union(Flags::NO_ASYNC_LOADING).union(Flags::NO_MULTI).union(Flags::ALL_STRIPES),
        )
        .since("2.8.0")
        .doc("Depends on the data set", "Starts replication, from an offset if possible."),
    sync,
);

/// SYNC
pub const SYNC: Command<NodeFn> = Command::new(
    CommandSpec::new("sync", 1, Group::Server)
        .flags(ADMIN.union(Flags::NO_ASYNC_LOADING).union(Flags::NO_MULTI))
        .doc("Depends on the data set", "Starts replication with a full sync."),
    sync,
);

fn sync(cx: &mut NodeCtx<'_, '_>, args: &Args<'_>) -> Result {
    let asks_to_take_over = args.len() > 3 && args.is(0, "psync") && args.is(3, "failover");
    if !asks_to_take_over || cx.node.ha.repl().master().is_replica(ConnId(cx.session.id())) {
        return attach(cx, args);
    }
    if cx.node.ha.repl().link().fault().is_some() {
        return Err(FAULTED);
    }
    let (node, now) = (cx.node, cx.worker.now.mono());
    let who = cx.session.info.line(now.0, "psync");
    let offset = stdx::parse_u64(args.at(2));
    node.ha().take_over(args.at(1), offset, &who, || attach(cx, args)).map_err(CommandError::new)?
}

fn attach(cx: &mut NodeCtx<'_, '_>, args: &Args<'_>) -> Result {
    cx.node.check_greeting(cx.session)?;
    let databases = cx.node.keyspace.databases();
    let has_keys =
        || cx.keys.held().each().any(|it| (0..databases).any(|db| !it.db(db).is_empty()));
    cx.node.ha().admit_sync(args, has_keys).map_err(CommandError::new)?;
    let full_sync = resp::OwnedArgs::from_parts(&["PSYNC", "?", "-1"]);
    let may_continue = cx.node.clients.admit_reader(
        &cx.session.info,
        cx.session.handshake.takes_module_types,
        args,
    )? & (cx.session.handshake.takes_prefix_flush
        || cx.node.routed.admit_to_flushes(&cx.session.info, args));
    let args = if may_continue { *args } else { full_sync.as_args() };
    let pending_output = !cx.reply.is_empty();
    let info = std::sync::Arc::clone(&cx.session.info);
    if cx.session.handshake.greeted_with.is_some() {
        cx.node
            .ha
            .repl()
            .master()
            .share_settings_with(ConnId(info.id), peer_ip(info.peer(), info.unix));
    }
    let input = MasterInput::Sync {
        conn: ConnId(info.id),
        peer_ip: peer_ip(info.peer(), info.unix),
        args,
        pending_output,
    };
    let after = feed(cx, input);
    if cx.session.handshake.lacks_table && cx.reply.bytes().starts_with(b"+CONTINUE") {
        cx.node.routed.replay.send_table(cx.node);
        cx.node.send_scripts();
    }
    after
}

fn feed(cx: &mut NodeCtx<'_, '_>, input: MasterInput<'_>) -> Result {
    // From here on the machine wants to know of this connection's end and of its newlines.
    cx.session.is_replica = true;
    let id = cx.session.id();
    let close = cx.node.ha().master_input(cx.worker.now.mono(), input, Some((id, cx.reply)));
    let attached = cx.node.ha.repl().master().is_replica(ConnId(id));
    cx.session.info.replica.store(attached, Ordering::Relaxed);
    cx.session.info.recount();
    cx.node.open_gate();
    Ok(if close { After::Close } else { After::Done })
}

/// The peer's address without its port, empty for a unix socket.
fn peer_ip(addr: &str, unix: bool) -> &str {
    if unix {
        return "";
    }
    let end = addr.rfind(':').unwrap_or(addr.len());
    addr[..end].trim_start_matches('[').trim_end_matches(']')
}

/// ROLE
pub const ROLE: Command<NodeFn> = Command::new(
    CommandSpec::new("role", 1, Group::Server)
        .flags(
            Flags::NOSCRIPT
                .union(Flags::LOADING)
                .union(Flags::STALE)
                .union(Flags::FAST)
                .union(Flags::SENTINEL),
        )
        .acl(AclCategories::ADMIN.union(AclCategories::DANGEROUS))
        .since("2.8.12")
        .doc("O(1)", "Returns this node's role and replication state."),
    |cx, args| {
        if cx.node.sentinel().is_some() {
            return super::sentinel::run(cx, args);
        }
        let view = cx.node.access.view_of(&cx.session.info);
        cx.node.ha().role_reply(cx.worker.now.mono(), view.as_deref(), cx.reply);
        Ok(After::Done)
    },
);

/// WAIT numreplicas timeout
pub const WAIT: Command<NodeFn> = Command::new(
    CommandSpec::new("wait", 3, Group::Generic)
        .flags(Flags::BLOCKING)
        .without_group_category()
        .acl(AclCategories::CONNECTION)
        .since("3.0.0")
        .doc("O(1)", "Waits until replicas have acknowledged the connection's writes.")
        .tips(&["request_policy:all_shards", "response_policy:agg_min"]),
    wait,
);

/// Source: redis 7.0 `replication.c:waitCommand`.
fn wait(cx: &mut NodeCtx<'_, '_>, args: &Args<'_>) -> Result {
    if cx.node.ha.is_replica() {
        return Err(CommandError::new(
            "ERR WAIT cannot be used with replica instances. Please also note that since Redis 4.0 if a replica is \
             configured to be writable (which is not the default) writes to replicas are just local and are not propagated.",
        ));
    }
    let wanted = stdx::parse_i64(args.at(1)).ok_or(CommandError::NOT_INTEGER)?;
    let until = timeout_ms(args.at(2), cx.worker.now.unix())?;
    wait_for(cx, Policy::wait(wanted.max(0) as usize), until)
}

/// The answer to WAITAOF that asks for a file where there is none.
pub(crate) const WAITAOF_WITHOUT_FILE: &str =
    "ERR WAITAOF cannot be used when numlocal is set but appendonly is disabled.";

/// WAITAOF numlocal numreplicas timeout
pub const WAITAOF: Command<NodeFn> = Command::new(
    CommandSpec::new("waitaof", 4, Group::Generic)
        .flags(Flags::BLOCKING)
        .without_group_category()
        .acl(AclCategories::CONNECTION)
        .since("7.2.0")
        .doc("O(1)", "Waits until the connection's writes are on disk here and on replicas.")
        .tips(&["request_policy:all_shards", "response_policy:agg_min"]),
    waitaof,
);

/// Source: redis 7.2 `replication.c:waitaofCommand`.
fn waitaof(cx: &mut NodeCtx<'_, '_>, args: &Args<'_>) -> Result {
    let local = stdx::parse_i64(args.at(1)).ok_or(CommandError::NOT_INTEGER)?;
    if !(0..=1).contains(&local) {
        return Err(CommandError::new("ERR value is out of range, value must between 0 and 1"));
    }
    let replicas = stdx::parse_i64(args.at(2))
        .and_then(|replicas| usize::try_from(replicas).ok())
        .ok_or(CommandError::new("ERR value is out of range, must be positive"))?;
    let until = timeout_ms(args.at(3), cx.worker.now.unix())?;
    if cx.node.ha.is_replica() {
        return Err(CommandError::new(
            "ERR WAITAOF cannot be used with replica instances. Please also note that writes to replicas are just \
             local and are not propagated.",
        ));
    }
    if local > 0 && cx.node.storage.aof.state() == AofState::Off {
        return Err(CommandError::new(WAITAOF_WITHOUT_FILE));
    }
    wait_for(cx, Policy::waitaof(local > 0, replicas), until)
}

/// Answers at once if it can, or makes the connection wait, for ever if no moment is given.
fn wait_for(cx: &mut NodeCtx<'_, '_>, policy: Policy, until: Option<UnixMs>) -> Result {
    let position = cx.session.last_write;
    let progress = cx.node.ha.commit().check(policy, position);
    if progress.released || cx.in_exec {
        cx.node.blocking.durability_reply(cx.reply, policy, position, progress);
        return Ok(After::Done);
    }
    let ticket = cx.node.blocking.block_on_durability(cx.worker, cx.session, policy, until);
    cx.node.ha().master_input(cx.worker.now.mono(), MasterInput::RequestAcks, None);
    cx.worker.log_grew = true;
    // No stripe is held: a change of the role may have ended all waits just before this one began.
    if let Some(blocked) = cx.node.blocking.get(ticket).filter(|_| cx.node.ha.is_replica()) {
        cx.node.blocking.end_wait(&blocked, crate::exec::block::EndWait::Role);
    }
    // An acknowledgement may have come between the look and the wait, or the file's end.
    cx.node.open_gate();
    Ok(After::Blocked)
}

/// FAILOVER [TO host port [FORCE]] [ABORT] [TIMEOUT ms]
pub const FAILOVER: Command<NodeFn> = Command::new(
    CommandSpec::new("failover", -1, Group::Server)
        .flags(ADMIN.union(Flags::STALE).union(Flags::ALL_STRIPES))
        .since("6.2.0")
        .doc("O(1)", "Switches the master role over to a replica."),
    failover,
);

/// Source: redis 7.0 `replication.c:failoverCommand`.
fn failover(cx: &mut NodeCtx<'_, '_>, args: &Args<'_>) -> Result {
    if cx.worker.settings.config.cluster_enabled {
        return Err(CommandError::new(
            "ERR FAILOVER not allowed in cluster mode. Use CLUSTER FAILOVER command instead.",
        ));
    }
    let now = cx.node.base.host.now();
    if args.len() == 2 && args.is(1, "abort") {
        if !cx.node.ha().abort_failover("Failover manually aborted") {
            return Err(CommandError::new("ERR No failover in progress."));
        }
        cx.reply.ok();
        return Ok(After::Done);
    }
    let request = failover_request(args)?;
    let led = cx.session.info.is_sentinel();
    cx.node.ha().begin_failover(now.mono(), request, led).map_err(CommandError::new)?;
    cx.worker.log_grew = true;
    cx.reply.ok();
    Ok(After::Done)
}

fn failover_request(args: &Args<'_>) -> std::result::Result<FailoverRequest, CommandError> {
    let mut request = FailoverRequest::default();
    let number = |at: usize| stdx::parse_i64(args.at(at)).ok_or(CommandError::NOT_INTEGER);
    let mut at = 1;
    while at < args.len() {
        if args.is(at, "timeout") && at + 1 < args.len() && request.timeout_ms.is_none() {
            let ms = u64::try_from(number(at + 1)?).unwrap_or(0);
            if ms == 0 {
                return Err(CommandError::new("ERR FAILOVER timeout must be greater than 0"));
            }
            request.timeout_ms = Some(ms);
            at += 2;
        } else if args.is(at, "to") && at + 2 < args.len() && request.target.is_none() {
            let host = String::from_utf8_lossy(args.at(at + 1)).into_owned();
            request.target = Some((host, number(at + 2)?));
            at += 3;
        } else if args.is(at, "force") && !request.force {
            request.force = true;
            at += 1;
        } else {
            return Err(CommandError::SYNTAX);
        }
    }
    Ok(request)
}
