//! Simulated threads, as seen from inside: coroutines that run until they wait.

use super::Observation;
use super::kernel::{is_active, with};
use corosensei::Yielder;
use corosensei::stack::DefaultStack;
use std::any::Any;
use std::cell::Cell;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

/// The default of `std::thread`.
const STACK_BYTES: usize = 2 << 20;
/// Unix time at the start of every simulation.
const START_UNIX_US: u64 = 1_700_000_000_000_000;
/// Uptime of every host at the start.
const START_UPTIME_US: u64 = 1_000_000;

pub(super) type Coroutine = corosensei::Coroutine<(), (), ()>;

thread_local! {
    /// The yielder of the running coroutine. Valid only while `Kernel::task` is set.
    static YIELDER: Cell<*const Yielder<(), ()>> = const { Cell::new(std::ptr::null()) };
}

/// A simulated thread.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct TaskId(pub(super) usize);

impl TaskId {
    pub(crate) fn unpark(self) {
        with(|kernel| {
            kernel.tasks[self.0].unparked = true;
            kernel.wake(self);
        });
    }
}

pub(super) fn coroutine(body: Box<dyn FnOnce()>) -> Coroutine {
    let stack = DefaultStack::new(STACK_BYTES).expect("memory for a stack");
    Coroutine::with_stack(stack, move |yielder: &Yielder<(), ()>, ()| {
        YIELDER.set(yielder);
        body();
    })
}

pub fn spawn(name: String, body: Box<dyn FnOnce()>) {
    // A destructor in a killed process must not bring it back to life.
    if with(|kernel| kernel.process().is_some()) {
        with(|kernel| kernel.spawn(kernel.host, name, body));
    }
}

pub fn current() -> TaskId {
    with(|kernel| kernel.task).expect("only a simulated thread can wait")
}

/// Outside threads there is no context.
pub fn with_context<R>(f: impl FnOnce(&mut Option<Arc<dyn crate::context::Context>>) -> R) -> R {
    with(|kernel| match kernel.task {
        Some(task) => f(&mut kernel.tasks[task.0].context),
        None => f(&mut None),
    })
}

/// False outside threads and during unwinding, where every wait times out at once.
fn can_wait() -> bool {
    !std::thread::panicking() && with(|kernel| kernel.task.is_some())
}

/// Waits for a wakeup or for a deadline on the monotonic clock. It can return early.
pub(super) fn wait(deadline_us: u64) {
    if !can_wait() {
        return;
    }
    if deadline_us != u64::MAX {
        let (me, left_us) = (current(), deadline_us.saturating_sub(monotonic_us()));
        with(|kernel| {
            let left_us = kernel.here().oscillator.duration_us(left_us);
            kernel.wake_at(me, kernel.now_us.saturating_add(left_us));
        });
    }
    let yielder = YIELDER.get();
    // SAFETY: `Kernel::task` is set only while a coroutine runs. Each coroutine stores its own yielder
    // when it starts and whenever it is resumed below, and the yielder lives as long as the coroutine.
    unsafe { &*yielder }.suspend(());
    YIELDER.set(yielder);
}

/// The monotonic time after `time`; `u64::MAX` for never.
pub fn deadline(time: Option<Duration>) -> u64 {
    let us = time.and_then(|time| u64::try_from(time.as_nanos().div_ceil(1000)).ok());
    monotonic_us().saturating_add(us.unwrap_or(u64::MAX))
}

pub fn is_due(deadline_us: u64) -> bool {
    monotonic_us() >= deadline_us || !can_wait()
}

pub fn sleep(time: Duration) {
    let deadline_us = deadline(Some(time));
    while !is_due(deadline_us) {
        wait(deadline_us);
    }
}

pub fn sleep_between(low_us: u64, high_us: u64) {
    sleep(Duration::from_micros(with(|kernel| kernel.prng.between(low_us, high_us))));
}

pub fn park_timeout(time: Duration) {
    let me = current();
    let take = || with(|kernel| std::mem::take(&mut kernel.tasks[me.0].unparked));
    if !take() {
        wait(deadline(Some(time)));
        take();
    }
}

/// No other thread of the process runs until `f` returns.
pub fn exclusively(f: impl FnOnce()) {
    let set = |holder| with(|kernel| kernel.process().map(|process| process.exclusive = holder));
    let Some(me) = with(|kernel| kernel.task) else { return f() };
    set(Some(me));
    f();
    set(None);
    with(|kernel| kernel.wake_deferred(kernel.host));
}

/// Threads that wait for a channel or a condition variable.
#[derive(Debug, Default)]
pub struct WaitList(Mutex<Vec<TaskId>>);

impl WaitList {
    fn tasks(&self) -> std::sync::MutexGuard<'_, Vec<TaskId>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn wait(&self, deadline_us: u64) {
        let me = current();
        self.tasks().push(me);
        wait(deadline_us);
        self.tasks().retain(|task| *task != me);
    }

    pub fn wake_all(&self) {
        if is_active() {
            with(|kernel| self.tasks().drain(..).for_each(|task| kernel.wake(task)));
        }
    }
}

pub fn boottime_us() -> u64 {
    with(|kernel| START_UPTIME_US + kernel.local_us(kernel.host))
}

pub fn monotonic_us() -> u64 {
    with(|kernel| {
        let host = &kernel.hosts[kernel.host];
        START_UPTIME_US + host.suspended_at_us.unwrap_or(kernel.local_us(kernel.host))
            - host.suspended_us
    })
}

pub fn unix_us() -> u64 {
    with(|kernel| {
        (START_UNIX_US + kernel.local_us(kernel.host))
            .saturating_add_signed(kernel.here().wall_offset_us)
    })
}

pub fn charge_work() {
    if is_active() {
        with(|kernel| kernel.now_us += kernel.prng.between(0, kernel.options.work_us));
    }
}

pub fn fill_random(bytes: &mut [u8]) {
    with(|kernel| bytes.fill_with(|| kernel.prng.next_u64() as u8));
}

pub fn next_signal() -> i32 {
    let me = current();
    loop {
        let signal = with(|kernel| {
            let process = kernel.process()?;
            process.signal_waiter = Some(me);
            process.signals.pop_front()
        });
        match signal {
            Some(signal) => return signal,
            None => wait(u64::MAX),
        }
    }
}

pub fn exit(code: i32) -> ! {
    with(|kernel| kernel.process().map(|process| process.exit_code = Some(code)));
    wait(u64::MAX);
    unreachable!("the threads of an ended process are unwound");
}

pub fn retain(state: Arc<dyn Any + Send + Sync>) {
    with(|kernel| kernel.process().map(|process| process.retained.push(state)));
}

pub fn log(level: u8, text: &str) {
    with(|kernel| {
        if kernel.process().is_some() {
            kernel.observations.push_back(Observation::Log {
                host: kernel.host,
                level,
                text: text.into(),
            });
        }
    });
}
