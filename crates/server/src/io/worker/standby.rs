//! Moves an event loop to another thread while its own is busy with a long command.
//!
//! Before work that may take long, the thread puts the loop down. Usually it picks the loop up again
//! microseconds later, without a system call. Otherwise a standby thread has taken it; the first thread
//! then posts its result and becomes a standby itself. The command keeps its thread and its locks.
//!
//! Invariant: while the loop lies in the slot, a standby thread is watching it or has been told to.

use super::EventLoop;
use super::runner::Job;
use node::Message;
use os::mio::Events;
use os::sync::{Condvar, Mutex, MutexGuard};
use os::sys;
use os::time::Duration;
use runtime::balance::Counted;
use std::sync::{Arc, PoisonError};

/// The loop is taken over after lying still for one to two of these periods.
const PERIOD: Duration = Duration::from_millis(2);

/// What the threads of one worker share.
#[derive(Default)]
pub(super) struct Standby {
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Default)]
struct State {
    slot: Option<Box<EventLoop>>,
    /// How often the loop has been put down.
    serial: u64,
    /// Its thread is about to sleep, so the loop is to be taken at once.
    is_urgent: bool,
    watch: Watch,
    /// Threads that have neither the loop nor a job.
    idle: usize,
    finished: Vec<Job>,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Watch {
    #[default]
    Off,
    Requested,
    On,
}

impl Standby {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The life of a worker thread: it serves the loop whenever it has it.
    pub(super) fn run(self: &Arc<Self>, mut first: Option<Box<EventLoop>>) {
        sys::ask_for_slices_of(sys::SERVING_SLICE_US);
        sys::ask_for_exact_timers();
        sys::large_signal_stack();
        let (mut events, mut counted) = (Events::with_capacity(1024), Counted::default());
        while !runtime::has_ended() {
            let event_loop = first.take().unwrap_or_else(|| self.wait_for_loop());
            self.serve(event_loop, &mut events, &mut counted);
        }
    }

    /// Returns when another thread has taken the loop over, or the instance has ended.
    fn serve(
        self: &Arc<Self>,
        mut event_loop: Box<EventLoop>,
        events: &mut Events,
        counted: &mut Counted,
    ) {
        let (shared, index) = (Arc::clone(&event_loop.shared), event_loop.worker.index);
        let node = &shared.node;
        crate::crash::this_is_worker(index);
        event_loop.counted = *counted;
        loop {
            while let Some(mut job) = event_loop.next_job() {
                *counted = event_loop.counted;
                let serial = self.put_down(event_loop, job.is_waiter());
                job.run(node);
                let mut state = self.lock();
                let is_ours = state.serial == serial;
                let Some(kept) = state.slot.take_if(|_| is_ours) else {
                    job.book_replies(node);
                    state.finished.push(job);
                    state.idle += 1;
                    drop(state);
                    // Any message wakes the loop.
                    node.base.tell_worker(index, Message::OpenGate);
                    return shared.handover.moves.load.count_thread(
                        index,
                        counted,
                        node.base.host.mono_us(),
                    );
                };
                state.is_urgent = false;
                drop(state);
                event_loop = kept;
                event_loop.finish_job(job, false);
                event_loop.flush_channels_if_late();
            }
            event_loop.end_turn(events);
            if event_loop.shared.instance.has_ended() {
                event_loop.shared.listening.end();
                return event_loop.close_channels();
            }
            event_loop.begin_turn(events);
            // After the turn has emptied the mailbox, so that no wakeup is lost.
            if event_loop.parking.has_jobs() {
                let finished = std::mem::take(&mut self.lock().finished);
                finished.into_iter().for_each(|job| event_loop.finish_job(job, true));
            }
            event_loop.retry_parked();
        }
    }

    fn put_down(self: &Arc<Self>, event_loop: Box<EventLoop>, is_urgent: bool) -> u64 {
        let mut state = self.lock();
        (state.slot, state.is_urgent) = (Some(event_loop), is_urgent);
        state.serial += 1;
        if state.idle == 0 {
            let this = Arc::clone(self);
            match runtime::spawn("worker", move || this.run(None)) {
                Ok(()) => state.idle += 1,
                // The job still runs, but the other connections wait for it.
                Err(why) => crate::log::write(crate::log::WARNING, &why),
            }
        }
        let (serial, is_unwatched) = (state.serial, state.watch == Watch::Off);
        if is_unwatched && !is_urgent {
            state.watch = Watch::Requested;
        }
        drop(state);
        if is_unwatched || is_urgent {
            self.changed.notify_one();
        }
        serial
    }

    fn wait_for_loop(&self) -> Box<EventLoop> {
        let mut state = self.lock();
        loop {
            let is_unneeded =
                |state: &mut State| !state.is_urgent && state.watch != Watch::Requested;
            state =
                self.changed.wait_while(state, is_unneeded).unwrap_or_else(PoisonError::into_inner);
            if state.watch == Watch::Requested {
                state.watch = Watch::On;
                let mut seen = None;
                while !state.is_urgent && seen.replace(state.serial) != Some(state.serial) {
                    let waited =
                        self.changed.wait_timeout_while(state, PERIOD, |state| !state.is_urgent);
                    state = waited.unwrap_or_else(PoisonError::into_inner).0;
                }
                state.watch = Watch::Off;
            }
            state.is_urgent = false;
            if let Some(event_loop) = state.slot.take() {
                state.idle -= 1;
                return event_loop;
            }
        }
    }
}
