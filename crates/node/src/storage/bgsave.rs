//! Holds the reply to BGSAVE until its snapshot has begun, so that the snapshot excludes writes made after that reply.
//!
//! That takes microseconds, unless the snapshot's thread is still at something else or a script holds a stripe.

use crate::base::lock;
use crate::base::mailbox::Message;
use crate::exec::connection::BlockedOn;
use crate::{After, Node, NodeCtx};
use replication::Position;
use std::sync::Mutex;

/// What came of asking for a background save.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Bgsave {
    /// It begins as soon as it can, and tells that by [`DueSave::note_begun`].
    Started,
    /// It follows the rewrite that runs.
    Scheduled,
}

/// A background save or rewrite whose snapshot has not begun yet, if there is one: the workers of those who wait for that, and their answers.
#[derive(Debug, Default)]
pub struct DueSave(Mutex<Option<Vec<(usize, Message)>>>);

impl DueSave {
    /// There is one from now on.
    pub fn set(&self) {
        lock(&self.0).get_or_insert_default();
    }

    /// Gives `answer` when the snapshot has begun; at once if none is due.
    pub(crate) fn answer_when_begun(&self, cx: &mut NodeCtx<'_, '_>, answer: &str) -> After {
        let mut due = lock(&self.0);
        let Some(answers) = due.as_mut() else {
            cx.reply.simple(answer);
            return After::Done;
        };
        let (worker, session) = (cx.worker.index, &mut *cx.session);
        let (client, ticket) = (session.id(), cx.node.blocking.new_ticket());
        let (bytes, position) = (format!("+{answer}\r\n").into_bytes(), Position::START);
        answers
            .push((worker, Message::Unblock { client, ticket, bytes, position, refused: false }));
        session.block(ticket, BlockedOn::Snapshot);
        After::Blocked
    }

    /// The snapshot has its moment, or has failed before that.
    pub fn note_begun(&self, node: &Node) {
        let answers = lock(&self.0).take();
        for (worker, answer) in answers.into_iter().flatten() {
            node.base.tell_worker(worker, answer);
        }
    }
}
