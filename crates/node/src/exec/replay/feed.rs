//! `ROUTER FEED` and `ROUTER MISSED`, by which a router follows a shard's ring for one client.
//!
//! The client's own subscription lives on one master, which confirms and lists it, and passes on only messages that no shard has logged.
//! The router repeats it on every master as a *feed*, which carries that shard's logged messages and leaves the connection in its ordinary mode.

use crate::exec::session::NAME_BYTES;
use crate::messages::pubsub::{Topic, WORDS};
use crate::routed::feed::TOPICS;
use crate::{Node, Session, Worker};
use commands::CommandError;
use resp::{Args, Reply};
use std::collections::BTreeSet;
use stdx::MonoMs;

/// Logs nothing, because the client's own command gets the entry in ACL LOG.
pub(crate) fn check_permission(
    node: &Node,
    session: &Session,
    args: &Args<'_>,
) -> Result<(), CommandError> {
    match node.find_command(args).is_some_and(|it| node.check_session(session, it, args).is_ok()) {
        true => Ok(()),
        false => Err(CommandError::new("NOPERM No permissions to access a channel")),
    }
}

/// `MISSED ring position since until command name...` tells whether this subscription may have had a message after that position
/// and between those times. Without names, any message counts.
pub(crate) fn has_missed(
    node: &Node,
    session: &Session,
    [ring, position, since, until]: [u64; 4],
    args: &Args<'_>,
) -> Result<bool, CommandError> {
    let topic = TOPICS.into_iter().find(|it| args.is(0, WORDS[*it as usize].0));
    let topic = topic.filter(|_| node.slots.shard_group.is_on()).ok_or(CommandError::SYNTAX)?;
    let names = BTreeSet::from_iter(args.tail(1).iter());
    if !names.is_empty() {
        check_permission(node, session, args)?;
    }
    let is_wanted = |it: replay::Message<'_>| match topic {
        _ if names.is_empty() => true,
        _ if it.shard != (topic == Topic::Shard) => false,
        Topic::Pattern => names.iter().any(|name| stdx::glob_match(name, it.channel, false)),
        _ => names.contains(it.channel),
    };
    let place = replay::Place { ring, position };
    Ok(node.routed.replay.may_have_logged(place, MonoMs(since)..=MonoMs(until), is_wanted))
}

/// `FEED since command name...` applies a command of the SUBSCRIBE family, or PING. All earlier messages precede its reply.
pub(crate) fn change(
    node: &Node,
    worker: &mut Worker,
    session: &mut Session,
    since: MonoMs,
    args: &Args<'_>,
    reply: &mut Reply,
) -> Result<(), CommandError> {
    let added = TOPICS.into_iter().find(|it| args.is(0, WORDS[*it as usize].0));
    let removed = TOPICS.into_iter().find(|it| args.is(0, WORDS[*it as usize].1));
    if !node.slots.shard_group.is_on() || (added.or(removed).is_none() && !args.is(0, "ping")) {
        return Err(CommandError::SYNTAX);
    }
    if !node.ha.in_sync().is_serving() {
        return Err(crate::exec::NOT_APPOINTED);
    }
    // A denied UNSUBSCRIBE leaves the client subscribed.
    if added.or(removed).is_some() {
        check_permission(node, session, args)?;
    }
    for (topic, name) in removed.into_iter().cycle().zip(args.tail(1).iter()) {
        if session.routed.feed.0[topic as usize].remove(name).is_some() {
            node.routed.feeds.unsubscribe(topic, name, session.id());
            session.topic_bytes -= name.len() + NAME_BYTES;
        }
    }
    // Before the position, so that every later barrier is pushed.
    session.info.databases.set_listening(added.is_some() || session.routed.listens());
    session.info.recount();
    super::tell_position(node, worker, session);
    for (topic, name) in added.into_iter().cycle().zip(args.tail(1).iter()) {
        if session.routed.feed.0[topic as usize].insert(name.to_vec(), since).is_none() {
            node.routed.feeds.subscribe(topic, name, &session.info);
            session.topic_bytes += name.len() + NAME_BYTES;
        }
    }
    session.publish_state();
    reply.buffer_mut().append(&mut session.pushes);
    reply.ok();
    Ok(())
}
