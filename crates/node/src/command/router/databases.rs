//! `ROUTER DATABASE`, `EVENTS` and `LAYOUT`, and SELECT after the first of them.

use crate::command::status::KeyspaceWalk;
use crate::exec::LOADING;
use crate::exec::session::NAME_BYTES;
use crate::messages::pubsub::Topic;
use crate::{Mode, Next, Node, Session, Worker};
use commands::CommandError;
use keyspace::{Database, StripeMask};
use resp::{Args, OwnedArgs, Reply};
use std::sync::atomic::Ordering::Relaxed;

type Result<T = Next> = std::result::Result<T, CommandError>;

/// How a router keeps database 0.
#[derive(Clone, Copy)]
pub(crate) enum Layout {
    Spread = 1,
    Pinned,
}

/// Runs a request whose first word is ROUTER. Only DATABASE may come before the login.
pub(crate) fn run(
    node: &Node,
    worker: &mut Worker,
    session: &mut Session,
    args: &Args<'_>,
    reply: &mut Reply,
) -> Result {
    match args.len() {
        _ if !node.slots.cluster.is_on()
            || (session.db != 0 && !node.slots.shard_group.is_on()) =>
        {
            return Err(CommandError::SYNTAX);
        }
        3 if args.is(1, "database") => {
            let (number, is_spread) =
                parse_database(node, args.at(2)).ok_or(CommandError::SYNTAX)?;
            if let Err(why) = node.slots.shard_group.check_layout(number, is_spread) {
                // The router would take a mere error for that of another make of server, and go on.
                reply.error(&why);
                return Ok(Next::Close);
            }
            session.info.databases.has_shards.store(node.slots.shard_group.is_on(), Relaxed);
            session.select(if is_spread { number.into() } else { 0 });
            session.info.databases.set_database(if is_spread {
                Database::Spread
            } else {
                Database::Pinned(number)
            });
        }
        4 if args.is(1, "events") => events(node, session, &args.tail(2))?,
        3 if args.is(1, "layout") => return layout(node, worker, session, args, reply),
        _ => return Err(CommandError::SYNTAX),
    }
    reply.ok();
    Ok(Next::Continue)
}

/// A database's number, and whether it is spread. Only a group with shards takes `SPREAD:n` and `WHOLE:n`.
fn parse_database(node: &Node, name: &[u8]) -> Option<(u16, bool)> {
    let name = str::from_utf8(name).ok()?;
    let (number, is_spread) = match name.split_once(':').filter(|_| node.slots.shard_group.is_on())
    {
        Some((kind @ ("SPREAD" | "WHOLE"), number)) => (number, kind == "SPREAD"),
        _ if name.eq_ignore_ascii_case("spread") => ("0", true),
        _ => (name, false),
    };
    Some((stdx::parse_u64(number.as_bytes())?.try_into().ok()?, is_spread))
}

/// SELECT only has the permission checked, since the router names the database itself. A script stays in that one.
pub(crate) fn select(selected: usize, index: i64, in_script: bool) -> Result<()> {
    if in_script && index != selected as i64 {
        return Err(CommandError::new(
            "ERR Through the router, a script on a cluster cannot select another database",
        ));
    }
    Ok(())
}

/// Checks the permission for the command that a router's command stands for.
fn permit(node: &Node, worker: &Worker, session: &Session, args: &Args<'_>) -> Result<()> {
    let command = node.find_command(args).ok_or(CommandError::SYNTAX)?;
    node.refuse_user(worker, session, command, args).map_or(Ok(()), Err)
}

/// `EVENTS (P)SUBSCRIBE|(P)UNSUBSCRIBE name` is about this node's keyspace events, under the router's numbers and plain names.
/// The connection does not become a subscriber.
fn events(node: &Node, session: &mut Session, args: &Args<'_>) -> Result<()> {
    let is_pattern = args.is(0, "psubscribe") || args.is(0, "punsubscribe");
    let topic = if is_pattern { Topic::Pattern } else { Topic::Channel };
    let (name, bytes) = (args.at(1), args.at(1).len() + NAME_BYTES);
    if args.is(0, "subscribe") || args.is(0, "psubscribe") {
        crate::exec::replay::check_subscription(node, session, args)?;
        if session.routed.events.insert((topic, name.to_vec())) {
            node.routed.events.subscribe(topic, name, &session.info);
            session.topic_bytes += bytes;
        }
    } else if !args.is(0, "unsubscribe") && !args.is(0, "punsubscribe") {
        return Err(CommandError::SYNTAX);
    } else if session.routed.events.remove(&(topic, name.to_vec())) {
        node.routed.events.unsubscribe(topic, name, session.id());
        session.topic_bytes -= bytes;
    }
    session.info.databases.set_listening(session.routed.listens());
    session.info.recount();
    session.publish_state();
    Ok(())
}

/// `LAYOUT SPREAD|PINNED` claims a layout of database 0 for as long as the connection lasts. It answers this node's spread keys, its
/// keys of the pinned database 0, and the connections of routers that spread and that pin.
fn layout(
    node: &Node,
    worker: &mut Worker,
    session: &Session,
    args: &Args<'_>,
    reply: &mut Reply,
) -> Result {
    if worker.mode == Mode::EventLoop {
        return Ok(Next::Long);
    }
    let claim = match args.is(2, "pinned") {
        true => Layout::Pinned,
        false if args.is(2, "spread") => Layout::Spread,
        false => return Err(CommandError::SYNTAX),
    };
    // What a router's own user must be able to run.
    permit(node, worker, session, &OwnedArgs::from_parts(&["cluster", "nodes"]).as_args())?;
    if node.storage.persistence.is_loading() {
        return Err(CommandError::new(LOADING));
    }
    // Before the count, so that of two routers at least one sees the other.
    session.info.databases.layout.store(claim as u8, Relaxed);
    let clients = node.clients.all();
    let count = |layout: Layout| {
        clients.iter().filter(|it| it.databases.layout.load(Relaxed) == layout as u8).count()
    };
    let mut held = node.keyspace.hold(StripeMask::default());
    let walk = KeyspaceWalk::over(node, &mut held, worker.now, &mut worker.rng);
    let keys = |database| walk.routed.get(&database).map_or(0, |sums| sums.keys as usize);
    let counts = [
        keys(Database::Spread),
        keys(Database::Pinned(0)),
        count(Layout::Spread),
        count(Layout::Pinned),
    ];
    reply.array(counts.len());
    counts.into_iter().for_each(|count| reply.count(count));
    Ok(Next::Continue)
}
