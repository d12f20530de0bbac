//! SUBSCRIBE and its kin, PUBLISH and SPUBLISH, PUBSUB.

use crate::access::sentinels::HELLO_CHANNEL;
use crate::exec::replay;
use crate::messages::pubsub::{Audience, Event, Topic, WORDS};
use crate::{After, Node, NodeCtx, NodeFn, ReplyMode, Session};
use commands::{Command, CommandError, CommandSpec, Flags, Group, KeyFlags, at, each};
use replication::Targets;
use resp::{Args, Reply};
use std::sync::atomic::Ordering::Relaxed;

type Result = std::result::Result<After, CommandError>;

/// The commands of this group.
pub const TABLE: &[&Command<NodeFn>] = &[
    &SUBSCRIBE,
    &UNSUBSCRIBE,
    &PSUBSCRIBE,
    &PUNSUBSCRIBE,
    &SSUBSCRIBE,
    &SUNSUBSCRIBE,
    &PUBLISH,
    &SPUBLISH,
    &PUBSUB,
];

const SUB: Flags = Flags::PUBSUB
    .union(Flags::NOSCRIPT)
    .union(Flags::LOADING)
    .union(Flags::STALE)
    .union(Flags::SENTINEL);

/// SUBSCRIBE channel [channel ...]
pub const SUBSCRIBE: Command<NodeFn> = Command::new(
    CommandSpec::new("subscribe", -2, Group::Pubsub)
        .flags(SUB)
        .since("2.0.0")
        .doc("O(n) for n channels", "Subscribes to channels."),
    |cx, args| subscribe(cx, args, Topic::Channel),
);

/// PSUBSCRIBE pattern [pattern ...]
pub const PSUBSCRIBE: Command<NodeFn> = Command::new(
    CommandSpec::new("psubscribe", -2, Group::Pubsub)
        .flags(SUB)
        .since("2.0.0")
        .doc("O(n) for n patterns", "Subscribes to the channels that match patterns."),
    |cx, args| subscribe(cx, args, Topic::Pattern),
);

/// Flags of what only a data node has.
const SHARD: Flags = Flags::PUBSUB.union(Flags::NOSCRIPT).union(Flags::LOADING).union(Flags::STALE);

/// SSUBSCRIBE shardchannel [shardchannel ...]
pub const SSUBSCRIBE: Command<NodeFn> = Command::new(
    CommandSpec::new("ssubscribe", -2, Group::Pubsub)
        .flags(SHARD)
        .keys(&[each(1, KeyFlags::NOT_KEY)])
        .since("7.0.0")
        .doc("O(n) for n shard channels", "Subscribes to shard channels."),
    |cx, args| {
        // Source: redis 7.0 `pubsub.c:ssubscribeCommand`.
        if cx.in_exec {
            return Err(CommandError::new(
                "ERR SSUBSCRIBE isn't allowed for a DENY BLOCKING client",
            ));
        }
        subscribe(cx, args, Topic::Shard)
    },
);

fn subscribe(cx: &mut NodeCtx<'_, '_>, args: &Args<'_>, topic: Topic) -> Result {
    replay::tell_position(cx.node, cx.worker, cx.session);
    for name in args.iter().skip(1) {
        if name == HELLO_CHANNEL {
            cx.session.info.sentinel.store(true, Relaxed);
        }
        if cx.session.info.router.is_subscriber()
            && topic != Topic::Shard
            && keyspace::KeyEvent::may_match(name, topic == Topic::Pattern)
        {
            cx.node.routed.replay.expect_events(&*cx.session.info);
        }
        if cx.session.add_topic(topic, name) {
            cx.node.messages.pubsub.subscribe(topic, name, &cx.session.info);
        }
        let count = count(cx.session, topic);
        confirm(cx, WORDS[topic as usize].0, Some(name), count);
    }
    cx.session.publish_state();
    Ok(After::Done)
}

/// Subscriptions as a confirmation counts them: those to shard channels apart.
fn count(session: &Session, topic: Topic) -> usize {
    match topic {
        Topic::Shard => session.shards.len(),
        Topic::Channel | Topic::Pattern => session.channels.len() + session.patterns.len(),
    }
}

/// A confirmation is a message: CLIENT REPLY does not silence it.
fn confirm(cx: &mut NodeCtx<'_, '_>, word: &str, name: Option<&[u8]>, count: usize) {
    if cx.session.reply_mode == ReplyMode::On {
        return write_confirmation(cx.reply, word, name, count);
    }
    let mut reply = Reply::new(cx.session.protocol);
    write_confirmation(&mut reply, word, name, count);
    cx.session.pushes.extend_from_slice(reply.bytes());
}

fn write_confirmation(reply: &mut Reply, word: &str, name: Option<&[u8]>, count: usize) {
    reply.push(3);
    reply.text(word);
    match name {
        Some(name) => reply.bulk(name),
        None => reply.null(),
    }
    reply.count(count);
}

/// UNSUBSCRIBE [channel [channel ...]]
pub const UNSUBSCRIBE: Command<NodeFn> = Command::new(
    CommandSpec::new("unsubscribe", -1, Group::Pubsub)
        .flags(SUB)
        .since("2.0.0")
        .doc("O(n) for n channels", "Unsubscribes from channels."),
    |cx, args| unsubscribe(cx, args, Topic::Channel),
);

/// PUNSUBSCRIBE [pattern [pattern ...]]
pub const PUNSUBSCRIBE: Command<NodeFn> = Command::new(
    CommandSpec::new("punsubscribe", -1, Group::Pubsub)
        .flags(SUB)
        .since("2.0.0")
        .doc("O(n) for n patterns", "Unsubscribes from patterns."),
    |cx, args| unsubscribe(cx, args, Topic::Pattern),
);

/// SUNSUBSCRIBE [shardchannel [shardchannel ...]]
pub const SUNSUBSCRIBE: Command<NodeFn> = Command::new(
    CommandSpec::new("sunsubscribe", -1, Group::Pubsub)
        .flags(SHARD)
        .keys(&[each(1, KeyFlags::NOT_KEY)])
        .since("7.0.0")
        .doc("O(n) for n shard channels", "Unsubscribes from shard channels."),
    |cx, args| unsubscribe(cx, args, Topic::Shard),
);

fn unsubscribe(cx: &mut NodeCtx<'_, '_>, args: &Args<'_>, topic: Topic) -> Result {
    let names: Vec<Vec<u8>> = if args.len() > 1 {
        args.iter().skip(1).map(<[u8]>::to_vec).collect()
    } else {
        cx.session.topics(topic).iter().cloned().collect()
    };
    let mut left = Vec::with_capacity(names.len());
    for name in &names {
        if cx.session.remove_topic(topic, name) {
            cx.node.messages.pubsub.unsubscribe(topic, name, cx.session.id());
        }
        left.push(count(cx.session, topic));
    }
    take_pushes(cx.node, cx.session);
    let word = WORDS[topic as usize].1;
    for (name, left) in names.iter().zip(left) {
        confirm(cx, word, Some(name), left);
    }
    if names.is_empty() {
        let count = count(cx.session, topic);
        confirm(cx, word, None, count);
    }
    cx.session.publish_state();
    Ok(After::Done)
}

/// The slot of a shard channel has left this node, and the channel's listeners with it: what this one is
/// told. Nothing if it has left the channel itself. Source: redis 7.0 `cluster.c:removeChannelsInSlot`.
pub fn leave_shard(session: &mut Session, channel: &[u8]) -> Option<Vec<u8>> {
    if !session.remove_topic(Topic::Shard, channel) {
        return None;
    }
    session.publish_state();
    let mut reply = Reply::new(session.protocol);
    write_confirmation(
        &mut reply,
        WORDS[Topic::Shard as usize].1,
        Some(channel),
        session.shards.len(),
    );
    Some(reply.into_bytes())
}

/// What was published before a subscription ended goes out before the answer that says so: a
/// client that has left subscriber mode would take it for the reply to its next command.
pub(crate) fn take_pushes(node: &Node, session: &mut Session) {
    if let Some(mailbox) = node.base.mailboxes.get(session.info.worker()) {
        let pushed = mailbox.take_pushes(session.id());
        session.pushes.extend_from_slice(&pushed);
    }
}

/// Ends all subscriptions of a connection, without replies.
pub fn unsubscribe_all(node: &Node, session: &mut Session) {
    if session.subscriptions() == 0 {
        return session.publish_state();
    }
    for topic in [Topic::Channel, Topic::Pattern, Topic::Shard] {
        for name in session.take_topics(topic) {
            node.messages.pubsub.unsubscribe(topic, &name, session.id());
        }
    }
    take_pushes(node, session);
    session.publish_state();
}

/// PUBLISH channel message
pub const PUBLISH: Command<NodeFn> = Command::new(
    CommandSpec::new("publish", 3, Group::Pubsub)
        .flags(
            Flags::PUBSUB
                .union(Flags::LOADING)
                .union(Flags::STALE)
                .union(Flags::FAST)
                .union(Flags::MAY_REPLICATE)
                .union(Flags::SENTINEL),
        )
        .since("2.0.0")
        .doc(
            "O(n+m) for n subscribers and m patterns on the server",
            "Sends a message to a channel's subscribers.",
        ),
    publish,
);

fn publish(cx: &mut NodeCtx<'_, '_>, args: &Args<'_>) -> Result {
    if cx.node.sentinel().is_some() {
        return super::sentinel::run(cx, args);
    }
    if args.at(1) == HELLO_CHANNEL {
        cx.node
            .ha()
            .role_input(role::Input::SentinelSeen { is_direct: cx.session.info.is_sentinel() });
        // A pause and the check after a stall let hellos through, but nothing may be added to the log.
        if cx.node.ha.paused(cx.worker.now.unix(), true) || cx.node.ha.in_sync().is_waking() {
            return send(cx, args, false).map(|_| After::Done);
        }
    }
    send(cx, args, false)
}

/// SPUBLISH shardchannel message
pub const SPUBLISH: Command<NodeFn> = Command::new(
    CommandSpec::new("spublish", 3, Group::Pubsub)
        .flags(
            Flags::PUBSUB
                .union(Flags::LOADING)
                .union(Flags::STALE)
                .union(Flags::FAST)
                .union(Flags::MAY_REPLICATE),
        )
        .keys(&[at(1, KeyFlags::NOT_KEY)])
        .since("7.0.0")
        .doc("O(n) for n subscribers", "Sends a message to a shard channel's subscribers."),
    |cx, args| send(cx, args, true),
);

fn send(cx: &mut NodeCtx<'_, '_>, args: &Args<'_>, shard: bool) -> Result {
    let own = cx.session.id();
    let (channel, message) = (args.at(1), args.at(2));
    let (node, caller) = (cx.node, cx.session.caller);
    if caller.is_replay() && node.slots.shard_group.is_on() {
        // This is the ring's copy. The node's own subscribers get the message from the bus.
        cx.reply.count(0);
        return Ok(After::Done);
    }
    if channel != HELLO_CHANNEL
        && let Some(redirection) = node.redirect_message(cx.worker, &cx.session.info, channel)
    {
        return Err(redirection);
    }
    // A shorter message takes about as much as each subscription has already.
    if !shard && args.encoded_len() >= 512 {
        cx.reply.quota().take_with(|| {
            args.encoded_len()
                * (node.messages.pubsub.copies(channel) + node.routed.feeds.copies(channel))
        })?;
    }
    if cx.in_exec || cx.session.routed.numbering.is_some() {
        node.before_push(cx.worker);
    }
    cx.worker.has_published = true;
    let is_logged = caller.is_replay()
        || (node.records() && !node.ha.is_replica() && cx.worker.targets != Targets::NONE);
    let audience = match is_logged && replay::is_numbered_message(node, channel) {
        true => Audience::Unnumbered,
        false => Audience::All,
    };
    let event = Event { shard, channel, message };
    let mut receivers =
        node.messages.pubsub.publish_to(audience, &event, own, &mut cx.session.after);
    let is_fed = audience == Audience::Unnumbered && node.slots.shard_group.is_on();
    if is_fed {
        receivers = node.messages.pubsub.receivers(audience, &event)
            + node.routed.feeds.receivers(Audience::All, &event);
        cx.worker.record.push_numbered(|out| {
            ::replay::Message { shard, channel, message }.encode_for_shard(out)
        });
    }
    cx.reply.count(receivers);
    if receivers > 0 {
        // Or a slow disk would let messages pile up until their listeners are dropped.
        if channel != HELLO_CHANNEL || !cx.node.ha.in_sync().is_on() {
            cx.node.wait_as_push(cx.worker);
        }
        cx.worker.pushed_bytes += args.encoded_len();
    }
    if cx.node.slots.cluster.is_on() {
        // Replicas hear of it as every other node does.
        cx.node.ha().publish_on_bus(cx.worker.gates_reads, shard, is_fed, channel, message);
        return Ok(After::Done);
    }
    Ok(After::Propagate)
}

/// PUBSUB subcommand
pub const PUBSUB: Command<NodeFn> = Command::container(
    CommandSpec::new("pubsub", -2, Group::Pubsub)
        .since("2.8.0")
        .doc("Varies by subcommand.", "Inspects channels and subscriptions."),
    |_, _| Err(CommandError::arity("pubsub")),
    &[&CHANNELS, &NUMPAT, &NUMSUB, &SHARDCHANNELS, &SHARDNUMSUB, &HELP],
);

const LOOK: Flags = Flags::PUBSUB.union(Flags::LOADING).union(Flags::STALE);

const CHANNELS: Command<NodeFn> = Command::new(
    CommandSpec::new("pubsub|channels", -2, Group::Pubsub)
        .flags(LOOK)
        .since("2.8.0")
        .doc("O(n) pattern matches for n channels", "Lists channels that have subscribers."),
    |cx, args| channels(cx, args, Topic::Channel),
);

const SHARDCHANNELS: Command<NodeFn> = Command::new(
    CommandSpec::new("pubsub|shardchannels", -2, Group::Pubsub).flags(LOOK).since("7.0.0").doc(
        "O(n) pattern matches for n shard channels",
        "Lists shard channels that have subscribers.",
    ),
    |cx, args| channels(cx, args, Topic::Shard),
);

fn channels(cx: &mut NodeCtx<'_, '_>, args: &Args<'_>, topic: Topic) -> Result {
    if args.len() > 3 {
        return Err(super::subcommand_error(args, "PUBSUB"));
    }
    let channels = cx.node.messages.pubsub.channels(topic, args.get(2));
    cx.reply.array(channels.len());
    channels.iter().for_each(|channel| cx.reply.bulk(channel));
    Ok(After::Done)
}

const NUMPAT: Command<NodeFn> = Command::new(
    CommandSpec::new("pubsub|numpat", 2, Group::Pubsub)
        .flags(LOOK)
        .since("2.8.0")
        .doc("O(1)", "Counts the patterns that have subscribers."),
    |cx, _| {
        cx.reply.count(cx.node.messages.pubsub.count(Topic::Pattern));
        Ok(After::Done)
    },
);

const NUMSUB: Command<NodeFn> = Command::new(
    CommandSpec::new("pubsub|numsub", -2, Group::Pubsub)
        .flags(LOOK)
        .since("2.8.0")
        .doc("O(n) for n channels", "Counts the subscribers of channels."),
    |cx, args| numsub(cx, args, Topic::Channel),
);

const SHARDNUMSUB: Command<NodeFn> = Command::new(
    CommandSpec::new("pubsub|shardnumsub", -2, Group::Pubsub)
        .flags(LOOK)
        .since("7.0.0")
        .doc("O(n) for n shard channels", "Counts the subscribers of shard channels."),
    |cx, args| numsub(cx, args, Topic::Shard),
);

fn numsub(cx: &mut NodeCtx<'_, '_>, args: &Args<'_>, topic: Topic) -> Result {
    // Pairs in one flat array, also in RESP3, as Redis sends them.
    cx.reply.array((args.len() - 2) * 2);
    for channel in args.iter().skip(2) {
        cx.reply.bulk(channel);
        cx.reply.count(cx.node.messages.pubsub.listeners(topic, channel));
    }
    Ok(After::Done)
}

const HELP: Command<NodeFn> = Command::new(
    CommandSpec::new("pubsub|help", 2, Group::Pubsub)
        .flags(Flags::LOADING.union(Flags::STALE))
        .since("6.2.0")
        .doc("O(1)", "Lists the subcommands."),
    |cx, _| {
        super::help(
            cx.reply,
            "PUBSUB",
            &[
                "CHANNELS [<pattern>]",
                "    List the channels that have a subscriber.",
                "NUMPAT",
                "    Count the patterns that have a subscriber.",
                "NUMSUB [<channel> ...]",
                "    Count each channel's subscribers, excluding pattern subscriptions.",
                "SHARDCHANNELS [<pattern>]",
                "    As CHANNELS, for those of SSUBSCRIBE.",
                "SHARDNUMSUB [<shardchannel> ...]",
                "    As NUMSUB, for those of SSUBSCRIBE.",
            ],
        );
        Ok(After::Done)
    },
);
