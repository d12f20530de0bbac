//! The part of a session that only a router's connection uses.
//!
//! The path of a request calls it at four points: admission, the start of the run, its end, and the end of the connection.

use super::feed::Feed;
use crate::messages::pubsub::Topic;
use commands::{CommandError, Flags};
use replay::{Ending, Numbering, Permit, Replay};
use resp::{Reply, ReplyMark};
use std::collections::BTreeSet;
use stdx::MonoMs;

/// What a router has set up on one connection.
#[derive(Default)]
pub struct RoutedSession {
    /// Present while the router numbers its commands.
    pub(crate) numbering: Option<Box<Numbering>>,
    /// The subscriptions of `ROUTER EVENTS`.
    pub(crate) events: BTreeSet<(Topic, Vec<u8>)>,
    /// The subscriptions of `ROUTER FEED`.
    pub(crate) feed: Feed,
    /// Bytes of its output that wait in the router, as of the last `ROUTER UNREAD`. They count against its output limit.
    pub unread_bytes: u64,
    /// The running WATCH or CLIENT KILL came after `ROUTER MARK`.
    pub(crate) wants_marks: bool,
    /// The running command came after `ROUTER TRY`, so it must not block.
    pub(crate) is_tried: bool,
    /// It keeps its router on the roster.
    pub(crate) counts_for_router: bool,
    /// Present if `ROUTER OWN` has said that the next command is the router's. A node has accepted such a command at this time.
    pub(crate) own_command: Option<MonoMs>,
    /// The connection is or was a tunnel.
    pub(crate) is_plain: bool,
    /// The running change of functions is only checked.
    pub(crate) is_check: bool,
}

impl RoutedSession {
    /// Whether it waits for messages for the router's client.
    pub(crate) fn listens(&self) -> bool {
        !self.events.is_empty() || !self.feed.is_empty()
    }

    /// Admission: the error for a command that must not overtake a refused one.
    #[inline]
    pub(crate) fn refusal(&self, flags: Flags) -> Option<CommandError> {
        let ordered = Flags::WRITE | Flags::READONLY | Flags::MAY_REPLICATE | Flags::ADMIN;
        self.numbering
            .as_ref()?
            .refusal()
            .filter(|_| flags.intersects(ordered) || self.wants_marks)
            .map(CommandError::new)
    }

    /// The error for any of the client's commands, even an unknown one, after a tried command that would block.
    #[inline]
    pub(crate) fn refusal_of_all(&self) -> Option<&'static str> {
        self.numbering.as_ref()?.refusal_of_all().filter(|_| self.own_command.is_none())
    }

    /// Lets a numbered write run. Its stripes are held.
    #[inline]
    pub(crate) fn permit(
        &mut self,
        replay: &Replay,
        is_write: impl FnOnce() -> bool,
    ) -> Result<Option<Permit>, CommandError> {
        let numbering = self.numbering.as_mut().filter(|_| is_write());
        numbering.map(|it| replay.permit(it).map_err(CommandError::new)).transpose()
    }

    /// Counts a command that has ended with the reply after `mark`. `ending` gives `None` if the command runs again.
    #[inline]
    pub(crate) fn count(
        &mut self,
        ending: impl FnOnce() -> Option<Ending>,
        reply: &Reply,
        mark: ReplyMark,
        in_multi: bool,
    ) {
        let Some((numbering, ending)) =
            self.numbering.as_mut().and_then(|it| Some((it, ending()?)))
        else {
            return;
        };
        match reply.is_shared() {
            // It is too large to keep.
            true => numbering.count(Ending::Other, b"$", false),
            false => numbering.count(ending, reply.since(mark), in_multi),
        }
    }
}
