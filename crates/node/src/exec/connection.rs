//! What a connection is doing, and the queue of its output.
//!
//! ```text
//! Ready -- Session::defer --> Held ------ Session::take_held ----------------------> Ready
//! Ready -- Session::park ---> Parked ---- Session::unpark -------------------------> Ready
//! Parked - Session::lend ---> Lent ------ the runner returns the session ----------> Ready or Blocked
//! Ready -- Session::block --> Blocked --- Node::end_waiting -----------------------> Ready
//! Held --- Session::block --> Blocked (forwarded to the new master)
//! ```
//!
//! Requests run only in `Ready`, and only while no reply is gated. In every state pushes are queued and the socket may close.

mod queue;

pub use queue::ReplyQueue;

use crate::{Blocked, CommandRef, Next, Session};
use resp::OwnedArgs;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

/// The state of a connection.
#[derive(Debug, Default)]
pub enum State {
    /// Runs the next request.
    #[default]
    Ready,
    /// The command has not run. It is retried on [`crate::Message::Resume`] and periodically.
    Held(HoldReason, OwnedArgs),
    /// The command has started; [`crate::Message::Unblock`] brings its reply.
    Blocked(Waiting),
    /// The next request is still in the input buffer, and waits for its turn.
    Parked(ParkReason),
    /// A runner has the real session; this one is a stand-in.
    Lent,
}

/// What a parked connection waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ParkReason {
    /// A lock that is taken.
    Lock(keyspace::Obstacle),
    /// A runner, because the request may take long.
    Runner,
    /// The next turn of the event loop, because it has used up its time slice.
    NextTurn,
}

/// Why a command is held.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HoldReason {
    /// A pause is in force; see [`crate::PauseFor`].
    Pause,
    /// The role machine holds writes.
    Role(role::Hold),
    /// The new master is to run it.
    Forward,
    /// It promotes this replica, which first drains its master's stream.
    Takeover,
    /// A load has just begun and may end soon.
    Loading,
    /// Under `appendfsync always`, the AOF that must hold the write has no base yet.
    AofBase,
    /// Its slot is being handed over.
    SlotMigration,
    /// MIGRATE is moving one of its keys.
    KeyMigration,
    /// The process is at its hard limit, and buffers are giving way.
    Memory,
    /// It counts clients, and a router has yet to bring its clients from the former master.
    Routers,
}

/// What a blocked connection waits for.
#[derive(Debug)]
pub enum BlockedOn {
    /// Elements of keys.
    Keys(Arc<Blocked>),
    /// WAIT or WAITAOF.
    Commit,
    /// The start of a snapshot, which is imminent.
    Snapshot,
    /// The write of a sentinel's or cluster node's state file.
    StateFile,
    /// The target of MIGRATE.
    Migration,
    /// The new master's reply to a forwarded command.
    Forward,
    /// SHUTDOWN: the client takes a disconnect for the end of the process.
    Shutdown,
}

/// The wait of a blocked connection.
#[derive(Debug)]
pub struct Waiting {
    /// Identifies its reply.
    pub ticket: u64,
    /// What it waits for.
    pub on: BlockedOn,
    /// CLIENT REPLY suppresses the reply.
    pub is_silenced: bool,
    /// The command, which is counted when the wait ends, and its run time so far in microseconds.
    pub(crate) uncounted: Option<(CommandRef, u64)>,
}

impl Session {
    /// The connection's state.
    #[inline]
    pub fn state(&self) -> &State {
        &self.state
    }

    /// What it is blocked on, if it is.
    #[inline]
    pub fn blocked_on(&self) -> Option<&BlockedOn> {
        if let State::Blocked(waiting) = &self.state { Some(&waiting.on) } else { None }
    }

    /// Whether a command is held.
    pub fn is_held(&self) -> bool {
        matches!(self.state, State::Held(..))
    }

    /// Changes the state and shows it to CLIENT LIST. Returns the previous one.
    pub(crate) fn enter(&mut self, state: State) -> State {
        self.info.set_held(matches!(state, State::Held(..)));
        self.info.blocked.store(matches!(state, State::Blocked(_)), Relaxed);
        std::mem::replace(&mut self.state, state)
    }

    /// Blocks until the reply with this ticket arrives.
    pub(crate) fn block(&mut self, ticket: u64, on: BlockedOn) {
        self.enter(State::Blocked(Waiting { ticket, on, is_silenced: false, uncounted: None }));
    }

    /// Blocks until the new master's reply to a forwarded command arrives.
    pub fn await_forwarded(&mut self, ticket: u64) {
        self.block(ticket, BlockedOn::Forward);
    }

    /// Keeps a request for which the node returned [`Next::Hold`].
    pub fn defer(&mut self, next: Next, args: OwnedArgs) {
        self.enter(match next {
            Next::Hold(reason) => State::Held(reason, args),
            _ => unreachable!("the request has run"),
        });
    }

    /// Takes the held command out, if there is one.
    pub fn take_held(&mut self) -> Option<(HoldReason, OwnedArgs)> {
        match self.is_held().then(|| self.enter(State::Ready)) {
            Some(State::Held(reason, args)) => Some((reason, args)),
            _ => None,
        }
    }

    /// Stops the connection before its next request.
    pub fn park(&mut self, reason: ParkReason) {
        self.enter(State::Parked(reason));
    }

    /// Lets a parked connection run requests again.
    pub fn unpark(&mut self) {
        debug_assert!(matches!(self.state, State::Parked(_)));
        self.enter(State::Ready);
    }

    /// Takes a parked session out for a runner. A stand-in stays until it is put back.
    pub fn lend(&mut self) -> Session {
        self.unpark();
        let Session { is_replica, held_bytes, .. } = *self;
        let stand_in = Session { state: State::Lent, is_replica, held_bytes, ..self.stand_in() };
        std::mem::replace(self, stand_in)
    }
}
