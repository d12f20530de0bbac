//! What epoll is to sockets: tells an event loop which of its channels are ready.
//!
//! It also collects the system calls that the loop's own writes need, so that a turn makes one for each trunk or other loop.

use super::lock;
use super::trunk::Core;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed, Ordering::SeqCst};
use std::sync::{Arc, Mutex, Weak};

/// What has happened to a channel. Events are edge-triggered, and may outlive their channel.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ready {
    /// It has input, or the end of its input.
    Read,
    /// It takes output again.
    Write,
    /// Its peer is gone.
    Closed,
}

/// The events and pending flushes of one event loop.
pub struct Selector {
    events: Mutex<Vec<(usize, Ready)>>,
    has_events: AtomicBool,
    is_asleep: AtomicBool,
    wake: Box<dyn Fn() + Send + Sync>,
    /// Only the owning loop uses these three.
    owes: AtomicBool,
    unflushed: Mutex<Vec<Weak<Core>>>,
    unwoken: Mutex<Vec<Weak<Selector>>>,
}

impl Selector {
    /// `wake` ends the loop's wait, from any thread.
    pub fn new(wake: impl Fn() + Send + Sync + 'static) -> Arc<Selector> {
        let (events, has_events, is_asleep, owes, unflushed, unwoken) = Default::default();
        let wake = Box::new(wake);
        Arc::new(Selector { events, has_events, is_asleep, wake, owes, unflushed, unwoken })
    }

    /// The loop's wait. `wait` is told whether events are there already; if not, the next one wakes it.
    pub fn sleep<T>(&self, wait: impl FnOnce(bool) -> T) -> T {
        // Each side writes its flag and then reads the other's, so at least one of them sees the other.
        self.is_asleep.store(true, SeqCst);
        let result = wait(self.has_events());
        self.is_asleep.store(false, Relaxed);
        result
    }

    /// Whether [`Selector::take`] would find any.
    #[inline]
    pub fn has_events(&self) -> bool {
        self.has_events.load(SeqCst)
    }

    /// Replaces `events` with the new ones, each with its channel's token.
    #[inline]
    pub fn take(&self, events: &mut Vec<(usize, Ready)>) {
        events.clear();
        if self.has_events() {
            let mut own = lock(&self.events);
            self.has_events.store(false, SeqCst);
            std::mem::swap(&mut *own, events);
        }
    }

    /// Sends what the loop has written to channels, and wakes the loops that it has made events for. Call it before each sleep.
    #[inline]
    pub fn flush(&self) {
        if self.owes.load(Relaxed) {
            self.flush_owed();
        }
    }

    fn flush_owed(&self) {
        for trunk in lock(&self.unflushed).drain(..).filter_map(|it| it.upgrade()) {
            trunk.flush(self);
        }
        self.wake_others();
        self.owes.store(false, Relaxed);
    }

    /// Only wakes those loops.
    pub fn wake_others(&self) {
        for other in lock(&self.unwoken).drain(..).filter_map(|it| it.upgrade()) {
            if other.has_events() && other.is_asleep.swap(false, SeqCst) {
                (other.wake)();
            }
        }
    }

    /// Adds an event. The next flush of `caller` wakes this loop.
    pub(super) fn post(self: &Arc<Self>, event: (usize, Ready), caller: &Selector) {
        let mut events = lock(&self.events);
        if events.is_empty() {
            self.has_events.store(true, SeqCst);
        }
        if events.last() != Some(&event) {
            events.push(event);
        }
        drop(events);
        if !std::ptr::eq(&**self, caller) {
            caller.owe(&caller.unwoken, self);
        }
    }

    pub(super) fn flush_later(&self, trunk: &Arc<Core>) {
        self.owe(&self.unflushed, trunk);
    }

    fn owe<T>(&self, list: &Mutex<Vec<Weak<T>>>, item: &Arc<T>) {
        let mut list = lock(list);
        if !list.iter().rev().any(|known| known.as_ptr() == Arc::as_ptr(item)) {
            list.push(Arc::downgrade(item));
            self.owes.store(true, Relaxed);
        }
    }
}
