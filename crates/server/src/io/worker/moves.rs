//! Connections that go from one worker to another, when the number of those that serve changes.
//!
//! Only a connection that nothing hangs on is moved: no request half read or waiting, no reply on
//! its way, no subscription, no transaction. A message to it that comes to the worker that it has
//! left is sent on. Replies at the gate go along: under `appendfsync always` a busy writer is hardly ever without them.
//! So does a replica that follows the log: left behind, it would cost two wakeups of threads for each batch of writes.

use super::EventLoop;
use crate::io::balance::{Balancer, WINDOW_MS, Window};
use crate::io::conn::Conn;
use node::connection::State;
use node::{Message, Node, Worker};
use os::sys;
use std::sync::PoisonError;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

/// A window in which all workers together were busy for less than this is not measured.
const IDLE_US: u64 = 2000;
/// A thread reads its times at most this often, us.
const READ_EVERY_US: u64 = 5000;

/// What one worker says of itself: nanoseconds since its start.
#[derive(Default)]
pub(super) struct Pulse {
    ran: AtomicU64,
    waited: AtomicU64,
}

/// How much of one thread's time is in its worker's [`Pulse`].
///
/// Contention for a stripe moves the loop from thread to thread many times in a window. Each of them has to add its time, or the
/// worker looks idle just when merging would help most.
#[derive(Clone, Copy, Default)]
pub(super) struct Counted {
    at_us: u64,
    ran: u64,
    waited: u64,
}

impl Counted {
    /// Adds what the thread has used since its last call. `read` returns its totals.
    fn add_to(&mut self, pulse: &Pulse, now_us: u64, read: impl FnOnce() -> (u64, u64)) {
        if now_us < self.at_us + READ_EVERY_US {
            return;
        }
        let (ran, waited) = read();
        pulse.ran.fetch_add(ran.saturating_sub(self.ran), Ordering::Relaxed);
        pulse.waited.fetch_add(waited.saturating_sub(self.waited), Ordering::Relaxed);
        *self = Counted { at_us: now_us, ran, waited };
    }
}

/// The first worker's view of all.
pub(super) struct Watcher {
    balancer: Balancer,
    last: Seen,
}

#[derive(Clone, Copy, Default)]
struct Seen {
    at_us: u64,
    requests: u64,
    ran: u64,
    waited: u64,
    idle_ms: u64,
}

impl Watcher {
    /// For so many workers; none if there is nothing to choose.
    pub(super) fn new(workers: usize) -> Option<Box<Watcher>> {
        (workers > 1)
            .then(|| Box::new(Watcher { balancer: Balancer::new(workers), last: Seen::default() }))
    }

    /// As [`Watcher::look`] for an idle window. The next one finds no idle cores, so it starts no trial.
    fn skip(&mut self, now_us: u64) -> usize {
        (self.last.at_us, self.last.idle_ms) = (now_us, u64::MAX);
        self.balancer.step(now_us / 1000, Window::default())
    }

    /// Number of workers that are to serve from now on.
    fn look(&mut self, node: &Node, pulses: &[Pulse], worker: &Worker) -> usize {
        let now_us = worker.now.mono_us;
        let sum = |of: fn(&Pulse) -> &AtomicU64| {
            pulses.iter().map(|pulse| of(pulse).load(Ordering::Relaxed)).sum::<u64>()
        };
        let seen = Seen {
            at_us: now_us,
            requests: node.stats().total_commands(),
            ran: sum(|pulse| &pulse.ran),
            waited: sum(|pulse| &pulse.waited),
            idle_ms: sys::idle_time_of_all_cores(),
        };
        let last = std::mem::replace(&mut self.last, seen);
        let seconds = seen.at_us.saturating_sub(last.at_us) as f64 / 1e6;
        let ran = seen.ran.saturating_sub(last.ran) as f64 / 1e9;
        let waited = seen.waited.saturating_sub(last.waited) as f64 / 1e9;
        if last.at_us == 0 || seconds <= 0.0 {
            return self.balancer.step(now_us / 1000, Window::default());
        }
        let window = Window {
            // CONFIG RESETSTAT makes one window a quiet one.
            rate: seen.requests.saturating_sub(last.requests) as f64 / seconds,
            busy: ran / seconds,
            waited: if waited > 0.0 { waited / (ran + waited) } else { 0.0 },
            idle: seen.idle_ms.saturating_sub(last.idle_ms) as f64 / 1e3 / seconds,
            has_syncs: worker.gates_reads,
        };
        self.balancer.step(now_us / 1000, window)
    }
}

/// Which workers serve, and connections on their way to another.
pub(super) struct Moves {
    /// The first so many workers serve.
    active: AtomicUsize,
    /// Set by hand, 0 if not.
    forced: AtomicUsize,
    pulses: Vec<Pulse>,
    queues: Vec<std::sync::Mutex<Vec<Conn>>>,
}

impl Moves {
    pub(super) fn new(workers: usize) -> Moves {
        Moves {
            active: AtomicUsize::new(workers),
            forced: AtomicUsize::new(0),
            pulses: (0..workers).map(|_| Pulse::default()).collect(),
            queues: (0..workers).map(|_| std::sync::Mutex::default()).collect(),
        }
    }

    /// Workers that serve.
    pub(super) fn active(&self) -> usize {
        match self.forced.load(Ordering::Relaxed) {
            0 => self.active.load(Ordering::Relaxed),
            forced => forced.min(self.queues.len()),
        }
    }

    /// Adds the calling thread's time to that of its worker.
    pub(super) fn count_thread(&self, worker: usize, counted: &mut Counted, now_us: u64) {
        if self.pulses.len() > 1 {
            counted.add_to(&self.pulses[worker], now_us, sys::time_on_and_off_cores);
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
        if moves.pulses.len() < 2 {
            return;
        }
        let workers = self.shared.node.stats().workers();
        let busy_us: u64 =
            workers.iter().map(|stats| stats.cycle_usec.load(Ordering::Relaxed)).sum();
        if busy_us.wrapping_sub(std::mem::replace(&mut self.busy_seen_us, busy_us)) < IDLE_US {
            // Reading the kernel's figures would cost more than the work itself.
            if let Some(watcher) = &mut self.watcher {
                moves.active.store(watcher.skip(self.worker.now.mono_us), Ordering::Relaxed);
            }
            return self.move_conns();
        }
        moves.count_thread(self.worker.index, &mut self.counted, self.worker.now.mono_us);
        if let Some(watcher) = &mut self.watcher {
            let active = watcher.look(&self.shared.node, &moves.pulses, &self.worker);
            moves.active.store(active, Ordering::Relaxed);
        }
        self.move_conns();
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
        let surplus = self.conns.len().saturating_sub(share);
        let movable: Vec<usize> =
            self.conns.iter().filter(|(_, conn)| may_move(conn)).map(|(at, _)| at).collect();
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
        self.shared.node.tell_worker(target, Message::Resume);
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
        let Some(info) = self.shared.node.clients().get(client) else { return };
        let owner = info.worker();
        if owner != self.worker.index {
            self.shared.node.tell_worker(owner, message);
        }
    }
}

/// True if nothing hangs on the connection but its socket, its settings, its place in the log and what it has at the gate.
fn may_move(conn: &Conn) -> bool {
    let session = &conn.session;
    let is_streaming = conn.feed.as_ref().is_some_and(|feed| feed.is_streaming());
    let plain = (is_streaming || (!session.is_replica && conn.feed.is_none()))
        && !session.is_monitor
        && !session.is_carried
        && session.subscriptions() == 0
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_worker_has_the_time_of_all_threads_that_had_its_loop() {
        let (pulse, mut threads) = (Pulse::default(), [Counted::default(); 3]);
        for turn in 1..=30 {
            // Each thread runs for 7 ns and waits for 2 in each of its turns.
            let own_turns = u64::div_ceil(turn, 3);
            let totals = || (7 * own_turns, 2 * own_turns);
            threads[turn as usize % 3].add_to(&pulse, turn * READ_EVERY_US, totals);
        }
        assert_eq!((pulse.ran.into_inner(), pulse.waited.into_inner()), (210, 60));
    }
}
