//! BGSAVE is answered when its snapshot has begun: nothing that is written behind the answer is in the file, as with a fork.
//!
//! That takes microseconds, unless the snapshot's thread is still at something else or a script holds a stripe.

use crate::session::Waiting;
use crate::{Message, Node, Session, lock};
use replication::Position;
use std::sync::Mutex;
use std::sync::atomic::Ordering::Relaxed;

/// BGSAVE's answer.
pub(crate) const STARTED: &str = "Background saving started";

/// What came of asking for a background save.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Bgsave {
    /// It begins as soon as it can, and tells that by [`Node::note_save_begun`].
    Started,
    /// It follows the rewrite that runs.
    Scheduled,
}

/// A background save whose snapshot has not begun yet, if there is one: the workers of those who wait for that, and their answers.
#[derive(Debug, Default)]
pub struct DueSave(Mutex<Option<Vec<(usize, Message)>>>);

impl DueSave {
    /// There is one from now on.
    pub fn set(&self) {
        lock(&self.0).get_or_insert_default();
    }
}

impl Node {
    /// Makes a connection of this worker wait for the save that is due. False if none is.
    pub(crate) fn block_on_save(&self, worker: usize, session: &mut Session) -> bool {
        let mut due = lock(&self.persistence.due_save.0);
        let Some(answers) = due.as_mut() else { return false };
        let (client, ticket) = (session.id(), self.blocking.new_ticket());
        let (bytes, position) = (format!("+{STARTED}\r\n").into_bytes(), Position::START);
        answers
            .push((worker, Message::Unblock { client, ticket, bytes, position, refused: false }));
        session.waiting = Some(Waiting { is_for_save: true, ..Waiting::on(ticket) });
        session.info.blocked.store(true, Relaxed);
        true
    }

    /// The background save has its moment, or has failed before that.
    pub fn note_save_begun(&self) {
        let answers = lock(&self.persistence.due_save.0).take();
        for (worker, answer) in answers.into_iter().flatten() {
            if let Some(mailbox) = self.mailboxes.get(worker) {
                mailbox.send(answer);
            }
        }
    }
}
