//! Connections that go from one worker to another, when the number of those that serve changes.
//!
//! Only a connection that nothing hangs on is moved: no request half read or waiting, no reply on
//! its way, no subscription, no transaction. A message to it that comes to the worker that it has
//! left is sent on. Replies at the gate go along: under `appendfsync always` a busy writer is hardly ever without them.
//! Replicas that follow the log all go to the first worker: elsewhere each would cost two wake-ups for each batch of writes.

use super::EventLoop;
use crate::io::conn::Conn;
use node::Message;
use node::connection::State;
use runtime::balance::{Load, Policy, WINDOW_MS};

use std::sync::PoisonError;
use std::sync::atomic::{AtomicUsize, Ordering};

/// A window in which all workers together were busy for less than this is not measured.
const IDLE_US: u64 = 2000;

/// Which workers serve, and connections on their way to another.
pub(super) struct Moves {
    pub(super) load: Load,
    /// Set by hand, 0 if not.
    forced: AtomicUsize,

    queues: Vec<std::sync::Mutex<Vec<Conn>>>,
}

impl Moves {
    pub(super) fn new(workers: usize, policy: Policy) -> Moves {
        Moves {
            load: Load::new(workers, policy),
            forced: AtomicUsize::new(0),

            queues: (0..workers).map(|_| std::sync::Mutex::default()).collect(),
        }
    }

    /// Workers that serve.
    pub(super) fn active(&self) -> usize {
        match self.forced.load(Ordering::Relaxed) {
            0 => self.load.active(),
            forced => forced.min(self.queues.len()),
        }
    }

    /// Sets the number by hand; 0 ends that.
    pub(super) fn force(&self, workers: usize) {
        self.forced.store(workers, Ordering::Relaxed);
    }
}

impl EventLoop {
    /// Says how this worker does, and looks, as the first one, how all do. To be called every
    /// [`WINDOW_MS`].
    pub(super) fn balance(&mut self) {
        const _: () = assert!(WINDOW_MS == super::HOUSEKEEPING_MS);
        let moves = &self.shared.handover.moves;
        if moves.queues.len() < 2 {
            return;
        }
        let workers = self.shared.node.base.stats.workers();
        let busy_us: u64 =
            workers.iter().map(|stats| stats.cycle_usec.load(Ordering::Relaxed)).sum();
        // Reading the kernel's figures would cost more than the work itself.
        let is_idle =
            busy_us.wrapping_sub(std::mem::replace(&mut self.busy_seen_us, busy_us)) < IDLE_US;
        let (index, now_us) = (self.worker.index, self.worker.now.mono_us);
        if !is_idle {
            moves.load.count_thread(index, &mut self.counted, now_us);
        }
        if index == 0 && self.shared.node.ha.in_sync().awaits_members() {
            moves.load.prefer_fewest();
        }
        match (index, is_idle) {
            (0, true) => moves.load.skip_window(now_us),
            (0, false) => moves.load.end_window(
                now_us,
                self.shared.node.base.stats.total_commands(),
                self.worker.gates_reads,
            ),
            _ => self.move_feeds(),
        }
        self.move_conns();
    }

    fn move_feeds(&mut self) {
        let movable = |at: &usize| may_move(&self.conns[*at]) && !self.conns[*at].output.is_gated();
        Vec::from_iter(self.feeds.iter().copied().filter(movable))
            .into_iter()
            .for_each(|at| self.give_away(at, 0));
    }

    /// Gives away connections of which this worker has more than its share.
    fn move_conns(&mut self) {
        let handover = &self.shared.handover;
        let active = handover.moves.active();
        if active == self.active_seen {
            return;
        }
        let total: usize = handover.loads.iter().map(|load| load.load(Ordering::Relaxed)).sum();
        let share = if self.worker.index < active { total.div_ceil(active) } else { 0 };
        let surplus = self.conns.len().saturating_sub(share.max(self.feeds.len()));
        let movable: Vec<usize> = self
            .conns
            .iter()
            .filter(|(_, conn)| conn.feed.is_none() && may_move(conn))
            .map(|(at, _)| at)
            .collect();
        // Those that are busy now are looked at again in the next window.
        if movable.len() >= surplus {
            self.active_seen = active;
        }
        for at in movable.into_iter().take(surplus) {
            self.give_away(at, self.shared.handover.least_loaded());
        }
        self.gated.retain(|at| self.conns.contains(*at));
    }

    fn give_away(&mut self, at: usize, target: usize) {
        if target == self.worker.index {
            return;
        }
        let mut conn = self.conns.remove(at);
        conn.is_watched = false;
        conn.stream.deregister(self.poll.registry());
        self.by_client.remove(&conn.session.id());
        if self.feeds.remove(&at) {
            self.publish_streaming();
        }
        let handover = &self.shared.handover;
        handover.loads[self.worker.index].fetch_sub(1, Ordering::Relaxed);
        handover.loads[target].fetch_add(1, Ordering::Relaxed);
        let mut queue =
            handover.moves.queues[target].lock().unwrap_or_else(PoisonError::into_inner);
        // Under this lock, so that the other worker finds the connection once it has a message for it.
        conn.session.info.set_worker(target);
        queue.push(conn);
        drop(queue);
        // Any message wakes the worker, which then looks at its queue.
        self.shared.node.base.tell_worker(target, Message::Resume);
    }

    /// Takes the connections that other workers gave to this one.
    pub(super) fn take_moved(&mut self) {
        let moves = &self.shared.handover.moves;
        let moved = std::mem::take(
            &mut *moves.queues[self.worker.index].lock().unwrap_or_else(PoisonError::into_inner),
        );
        for conn in moved {
            let id = conn.session.id();
            let at = self.conns.insert(conn);
            self.by_client.insert(id, at);
            if self.conns[at].output.is_gated() {
                self.gated.push(at);
            }
            if self.conns[at].feed.is_some() {
                self.feeds.insert(at);
                self.publish_streaming();
                // Nobody was told of what the log has gained meanwhile.
                self.pump_again = true;
            }
            if self.register(at).is_err() {
                self.close(at);
            } else {
                // What came meanwhile makes no event of its own on every kind of socket.
                self.again.push(at);
            }
        }
    }

    /// Sends a message on to the worker that has its connection now.
    pub(super) fn send_on(&self, client: u64, message: Message) {
        let Some(info) = self.shared.node.clients.get(client) else { return };
        let owner = info.worker();
        if owner != self.worker.index {
            self.shared.node.base.tell_worker(owner, message);
        }
    }
}

/// True if nothing hangs on the connection but its socket, its settings, its place in the log and what it has at the gate.
fn may_move(conn: &Conn) -> bool {
    let session = &conn.session;
    let is_streaming = conn.feed.as_ref().is_some_and(|feed| feed.is_streaming());
    let plain = (is_streaming || (!session.is_replica && conn.feed.is_none()))
        && !session.is_monitor
        && !session.is_forwarded
        && !session.listens()
        && session.multi.is_none()
        && session.watch.is_none()
        && session.info.tracking.load(Ordering::Relaxed) == 0;
    let idle = !conn.closing
        && matches!(session.state(), State::Ready)
        && !conn.in_round
        && conn.output.ready().is_empty()
        && conn.stream.unsent() == 0
        // It stands on this worker's list; the next one would never put it on its own, and leave replies of scripts unsent.
        && !conn.unsent
        && conn.input.is_empty();
    plain && idle
}
