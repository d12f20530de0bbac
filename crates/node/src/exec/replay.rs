//! Connects the crate [`::replay`] to commands, workers and connections.

pub(crate) mod counts;
pub(crate) mod feed;
mod host;
pub(crate) mod own;
pub(crate) mod quotes;
#[cfg(test)]
mod tests;
pub(crate) mod watch;

pub use ::replay::{AUX, Flaw, Place, Replay, RouterMarks, SCRIPTS_AUX, UNNAMED, fuzz};
pub(crate) use ::replay::{
    Arrivals, MULTI, Numbering, Slip, TABLE_CAPA, is_record, plain_write, wrap,
};

pub(crate) use feed::check_permission as check_subscription;
pub(crate) use watch::mark as mark_watched;

use crate::access::sentinels::HELLO_CHANNEL;
use crate::{CommandEntry, Next, Node, Session, Worker};
use ::replay::{Ending, is_refusal};
use commands::Flags;
use keyspace::Held;
use resp::{Args, Reply, ReplyMark};
use std::sync::atomic::Ordering::Relaxed;

/// A numbered write that may run. It must be passed to [`conclude`] before its stripes are released.
#[must_use]
pub(crate) struct Write {
    permit: ::replay::Permit,
    dirty: u64,
}

impl Write {
    pub fn begin(worker: &mut Worker, permit: ::replay::Permit, mark: ReplyMark) -> Write {
        worker.record.replies.set_reply_start(Some(mark));
        worker.has_published = false;
        Write { permit, dirty: worker.stats.dirty.load(Relaxed) }
    }
}

/// How a command has ended; `None` if it runs again.
pub(crate) fn ending(next: Next) -> Option<Ending> {
    match next {
        Next::Long | Next::Park(_) | Next::Hold(_) => None,
        Next::Continue => Some(Ending::Replied),
        Next::Blocked => Some(Ending::Blocked),
        _ => Some(Ending::Other),
    }
}

/// The write has run. If it has had an effect, its reply goes into the worker's record, which must be appended next.
/// `reply` is `None` if the command has not ended; an empty one was cut off.
pub(crate) fn conclude(
    node: &Node,
    worker: &mut Worker,
    numbering: Option<&mut Numbering>,
    Write { permit, dirty }: Write,
    reply: Option<&[u8]>,
) {
    // Without a log, a change that counts as no key's, such as a new function, leaves no trace.
    let has_effect = worker.has_published
        || !worker.record.is_empty()
        || worker.stats.dirty.load(Relaxed) != dirty
        || (!node.records() && reply.is_some_and(|reply| !is_refusal(reply)));
    match reply.filter(|_| has_effect) {
        Some(reply) => {
            let fits = |bytes| node.memory.has_memory_for(bytes);
            let limit = worker.settings.config.replay_max_bytes as usize;
            permit.store(numbering, reply, limit, fits, &mut worker.record.replies);
        }
        None => node.routed.replay.cancel(permit),
    }
    worker.record.replies.set_reply_start(None);
}

/// Whether a message that this node logs, or gets from its master, passes through the ring if there is one.
#[inline]
pub(crate) fn is_numbered_message(node: &Node, channel: &[u8]) -> bool {
    (node.ha.in_sync().is_on() || node.routed.replay.has_ring())
        && (!node.slots.cluster.is_on()
            || (node.routed.replay.has_ring() && node.slots.cluster.has_slots()))
        && channel != HELLO_CHANNEL
}

/// Gives a subscriber the position before a new subscription, so that a resume brings it no older message of that channel.
pub(crate) fn tell_position(node: &Node, worker: &mut Worker, session: &mut Session) {
    if !session.info.router.is_listening() {
        return;
    }
    let position = node.routed.replay.ring_position();
    // In this order, a position that is never committed never leaves.
    node.wait_as_push(worker);
    if node.ha.in_sync().is_serving() && session.info.router.is_listening() {
        crate::command::pubsub::take_pushes(node, session);
        session.pushes.extend(wrap(position, &[]));
    }
}

/// Whether running it twice may differ from running it once.
pub(crate) fn may_write(command: &CommandEntry, args: &Args<'_>) -> bool {
    let flags = command.spec.flags;
    flags.intersects(Flags::WRITE | Flags::MAY_REPLICATE)
        && !flags.contains(Flags::READONLY)
        && !(command.spec.name == "publish" && args.at(1) == HELLO_CHANNEL)
}

/// Any free stripe. Role changes and snapshots take all of them.
pub(crate) fn any_stripe(node: &Node) -> Option<Held<'_>> {
    (0..node.keyspace.stripes()).find_map(|stripe| node.keyspace.try_hold_one(stripe))
}

pub(crate) fn write_place(reply: &mut Reply, place: Place) {
    reply.array(2);
    reply.integer(place.ring as i64);
    reply.integer(place.position as i64);
}
