//! Stripes that other cores encode while the snapshot's thread encodes its own and writes. They take them
//! from the other end.
//!
//! Values that are written in parts stay with the snapshot's thread: nothing may come between their parts.

use crate::data::breaks::Breaks;
use keyspace::{Handed, StripeMask};
use node::Node;
use os::memory::{Apart, allocate_apart};
use os::sync::{Condvar, Mutex, MutexGuard};
use os::thread::{Builder, available_parallelism, scope};
use os::time::{Duration, Instant};
use std::collections::VecDeque;
use std::ops::Range;
use std::sync::PoisonError;

/// Threads beside the snapshot's own, at most: it has to write what they encode.
const HANDS_MAX: usize = 3;
/// Batches that may wait, of one step each.
const WAITING_MAX: usize = 64;
/// The same in bytes: a step with long strings makes far more than it was asked for.
const WAITING_BYTES_MAX: usize = 2 << 20;
/// How long the snapshot's thread waits for a batch before it looks around.
const GLANCE: Duration = Duration::from_millis(5);

/// What one step has handed out.
pub struct Batch {
    /// Where.
    pub stripe: usize,
    /// How many keys this stripe has handed out so far.
    pub keys: u64,
    /// What.
    pub out: Vec<Handed>,
}

impl Batch {
    fn bytes(&self) -> usize {
        let bytes = |handed: &Handed| match handed {
            Handed::Records { draft, .. } => draft.bytes.capacity(),
            _ => 0,
        };
        self.out.iter().map(bytes).sum()
    }
}

struct State {
    /// Stripes that nobody has begun.
    stripes: Range<usize>,
    waiting: VecDeque<Batch>,
    /// Who may still add something.
    at_work: usize,
    /// Nobody wants more.
    ended: bool,
}

impl State {
    fn waiting_bytes(&self) -> usize {
        self.waiting.iter().map(Batch::bytes).sum()
    }
}

/// Those who help.
pub struct Pool<'a> {
    node: &'a Node,
    step_bytes: usize,
    state: Mutex<State>,
    /// Something waits, or nothing more comes.
    news: Condvar,
    /// Less waits than may.
    space: Condvar,
}

/// How many threads may help a snapshot with one kind of work.
pub fn spare_cores() -> usize {
    (available_parallelism().map_or(1, usize::from) - 1).min(HANDS_MAX)
}

/// Runs `write` with so many hands; they are gone when this returns.
pub fn beside<R>(
    node: &Node,
    hands: usize,
    step_bytes: usize,
    write: impl FnOnce(&Pool<'_>) -> R,
) -> R {
    let stripes = 0..node.keyspace.stripes();
    let state = State { stripes, waiting: VecDeque::new(), at_work: 0, ended: false };
    let (news, space) = (Condvar::new(), Condvar::new());
    let pool = Pool { node, step_bytes, state: Mutex::new(state), news, space };
    if hands == 0 {
        return write(&pool);
    }
    scope(|scope| {
        let pool = &pool;
        let _end = End(pool);
        for _ in 0..hands {
            pool.lock().at_work += 1;
            let hand = Builder::new().name("snapshot".into());
            if hand.spawn_scoped(scope, || pool.help()).is_err() {
                pool.lock().at_work -= 1;
            }
        }
        write(pool)
    })
}

/// Sends the hands home, however `write` ends.
struct End<'a>(&'a Pool<'a>);

impl Drop for End<'_> {
    fn drop(&mut self) {
        self.0.lock().ended = true;
        self.0.space.notify_all();
    }
}

impl Pool<'_> {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The next stripe for the snapshot's thread.
    pub fn next_stripe(&self) -> Option<usize> {
        self.lock().stripes.next()
    }

    /// What is there already.
    pub fn take(&self) -> Option<Batch> {
        let mut state = self.lock();
        let batch = state.waiting.pop_front()?;
        self.node.storage.persistence.note_pass_queued(state.waiting_bytes() as u64);
        drop(state);
        self.space.notify_one();
        Some(batch)
    }

    /// Waits a moment for more. False once nothing more comes.
    pub fn wait(&self) -> bool {
        let empty = |state: &mut State| state.waiting.is_empty() && state.at_work > 0;
        let state = self.news.wait_timeout_while(self.lock(), GLANCE, empty);
        let (state, _) = state.unwrap_or_else(PoisonError::into_inner);
        !state.waiting.is_empty() || state.at_work > 0
    }

    /// Encodes stripes until none are left.
    fn help(&self) {
        allocate_apart(Apart::Pass);
        let mut breaks = Breaks::on_spare_cores();
        loop {
            let Some(stripe) = self.lock().stripes.next_back() else { break };
            let (mut more, mut keys) = (true, 0);
            while more {
                breaks.take(self.node);
                let mut out = Vec::new();
                let mut held = self.node.keyspace.hold(StripeMask::of(stripe));
                let since = Instant::now();
                more = held.stripe(stripe).pass_ahead(self.step_bytes, &mut out, &mut keys);
                super::note_lock(self.node, since);
                held.hand_on();
                if !self.pass_on(Batch { stripe, keys, out }) {
                    break;
                }
            }
        }
        self.lock().at_work -= 1;
        self.news.notify_one();
    }

    /// Gives it to the snapshot's thread; waits while too much waits there. False if nobody wants it.
    fn pass_on(&self, batch: Batch) -> bool {
        let full = |state: &mut State| {
            let bytes = state.waiting_bytes();
            (state.waiting.len() >= WAITING_MAX || bytes >= WAITING_BYTES_MAX) && !state.ended
        };
        let state = self.space.wait_while(self.lock(), full);
        let mut state = state.unwrap_or_else(PoisonError::into_inner);
        if state.ended {
            state.stripes = 0..0;
            return false;
        }
        state.waiting.push_back(batch);
        self.node.storage.persistence.note_pass_queued(state.waiting_bytes() as u64);
        drop(state);
        self.news.notify_one();
        true
    }
}
