//! The lines that wait for the thread that writes the log, so that a stalled reader or disk stops no other thread.
//!
//! Invariants:
//!
//! 1. Lines are written in order. Beyond [`BYTES_MAX`] the oldest are dropped and counted, so the last lines of an exit or crash remain.
//! 2. A thread that logs waits at most [`PROMPT`] in each second. While the log keeps up, that is enough for a line to precede the reply
//!    to the command that caused it, and to survive SIGKILL.

use std::collections::VecDeque;
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};
use std::thread::ThreadId;
use std::time::{Duration, Instant};

const BYTES_MAX: usize = 1 << 20;
const PROMPT: Duration = Duration::from_millis(5);
const PERIOD: Duration = Duration::from_secs(1);

/// See the module's documentation. `T` says where a line goes.
pub struct Queue<T> {
    state: Mutex<State<T>>,
    has_lines: Condvar,
    has_written: Condvar,
}

struct State<T> {
    lines: VecDeque<(T, Vec<u8>)>,
    bytes: usize,
    /// The number of the last line that was added, and of the last that was written. They count from 1.
    added: u64,
    written: u64,
    dropped: u64,
    /// When the present period began, and how long threads have waited in it.
    waited: Option<(Instant, Duration)>,
    /// The value of `written` when a flush last timed out.
    stalled_at: Option<u64>,
    /// See [`Queue::reserve`].
    reserved_for: Option<ThreadId>,
}

impl<T> Queue<T> {
    pub const fn new() -> Queue<T> {
        let state = State {
            lines: VecDeque::new(),
            bytes: 0,
            added: 0,
            written: 0,
            dropped: 0,
            waited: None,
            stalled_at: None,
            reserved_for: None,
        };
        Queue { state: Mutex::new(state), has_lines: Condvar::new(), has_written: Condvar::new() }
    }

    fn lock(&self) -> MutexGuard<'_, State<T>> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// From now on, only the calling thread can add lines.
    pub fn reserve(&self) {
        self.lock().reserved_for = Some(std::thread::current().id());
    }

    pub fn add(&self, to: T, line: &[u8]) {
        let mut state = self.lock();
        if state.reserved_for.is_some_and(|id| id != std::thread::current().id()) {
            return;
        }
        while state.bytes + line.len() > BYTES_MAX
            && let Some((_, oldest)) = state.lines.pop_front()
        {
            state.bytes -= oldest.len();
            state.dropped += 1;
        }
        state.lines.push_back((to, line.to_vec()));
        state.bytes += line.len();
        state.added += 1;
        self.has_lines.notify_one();

        let now = Instant::now();
        state.waited.take_if(|(since, _)| now - *since >= PERIOD);
        let left = PROMPT.saturating_sub(state.waited.get_or_insert((now, Duration::ZERO)).1);
        if !left.is_zero() {
            let (mut state, _) = self.wait_until_written(state, left);
            state.waited.iter_mut().for_each(|(_, waited)| *waited += now.elapsed());
        }
    }

    /// Waits until all earlier lines are written. After a timeout, it does not wait again until the writer has moved.
    pub fn flush(&self, timeout: Duration) {
        let state = self.lock();
        if state.stalled_at != Some(state.written) {
            let (mut state, is_written) = self.wait_until_written(state, timeout);
            state.stalled_at = (!is_written).then_some(state.written);
        }
    }

    fn wait_until_written<'a>(
        &self,
        state: MutexGuard<'a, State<T>>,
        timeout: Duration,
    ) -> (MutexGuard<'a, State<T>>, bool) {
        let last = state.added;
        let waited = self.has_written.wait_timeout_while(state, timeout, |it| it.written < last);
        let (state, outcome) = waited.unwrap_or_else(PoisonError::into_inner);
        (state, !outcome.timed_out())
    }

    /// Waits for the next line and gives it to `write`, with the number of lines that were dropped just before it.
    pub fn write_next(&self, write: impl FnOnce(T, &[u8], u64)) {
        let state = self.has_lines.wait_while(self.lock(), |it| it.lines.is_empty());
        let mut state = state.unwrap_or_else(PoisonError::into_inner);
        let Some((to, line)) = state.lines.pop_front() else { return };
        state.bytes -= line.len();
        let number = state.added - state.lines.len() as u64;
        let dropped = number - state.written - 1;
        drop(state);
        write(to, &line, dropped);
        self.lock().written = number;
        self.has_written.notify_all();
    }

    /// How many lines have been dropped in all.
    pub fn dropped(&self) -> u64 {
        self.lock().dropped
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stalled_log_keeps_the_newest_lines_and_counts_the_others() {
        let (queue, line) = (Queue::new(), vec![b'x'; BYTES_MAX / 4]);
        (1..=10_000).for_each(|number| queue.add(number, &line));
        assert_eq!(queue.dropped(), 9996);
        let mut written = Vec::new();
        (0..4).for_each(|_| queue.write_next(|number, _, dropped| written.push((number, dropped))));
        assert_eq!(written, [(9997, 9996), (9998, 0), (9999, 0), (10_000, 0)]);
    }

    #[test]
    fn no_other_thread_writes_after_the_last_line() {
        let queue = Queue::new();
        let add_elsewhere = |number| {
            std::thread::scope(|scope| _ = scope.spawn(|| queue.add(number, b"line")));
        };
        add_elsewhere(1);
        queue.reserve();
        queue.add(2, b"last");
        add_elsewhere(3);
        assert_eq!(Vec::from_iter(queue.lock().lines.iter().map(|line| line.0)), [1, 2]);
    }

    #[test]
    fn a_flush_waits_for_a_writer_that_moves_but_not_twice_for_a_stalled_one() {
        const FOREVER: Duration = Duration::from_secs(86_400);
        let (queue, written) = (Queue::new(), Mutex::new(0));
        (0..2).for_each(|_| queue.add((), b"line"));
        queue.flush(Duration::from_millis(1));
        queue.flush(FOREVER);
        let write = || queue.write_next(|(), _, _| *written.lock().unwrap() += 1);
        write();
        std::thread::scope(|scope| {
            scope.spawn(write);
            queue.flush(FOREVER);
            assert_eq!(*written.lock().unwrap(), 2);
        });
    }
}
