//! Threads, as in `std::thread`. A simulated host has one core and no scoped threads.

#[cfg(feature = "sim")]
use crate::sim::task;
use std::io;
use std::num::NonZero;
pub use std::thread::{Scope, scope};
use std::time::Duration;

/// The usual size of the main thread's stack. A deeply nested script must not depend on which thread runs it.
const STACK_BYTES: usize = 8 << 20;

handle! {
    /// A handle for waking a thread.
    #[derive(Clone)]
    Thread(std::thread::Thread, task::TaskId)
}

impl Thread {
    forward! { fn unpark(&self) -> (); }
}

/// The calling thread.
pub fn current() -> Thread {
    if_simulated!(Thread::Sim(task::current()));
    Thread::Real(std::thread::current())
}

/// Sleeps on the monotonic clock.
pub fn sleep(time: Duration) {
    if_simulated!(task::sleep(time));
    std::thread::sleep(time);
}

/// Sleeps while holding a lock that other threads block on. A simulation stops them meanwhile.
pub fn sleep_holding_lock(time: Duration) {
    if_simulated!(task::exclusively(|| task::sleep(time)));
    std::thread::sleep(time);
}

/// Runs file calls under a real lock. A simulated process runs no other thread meanwhile.
pub fn holding_lock(work: impl FnOnce()) {
    if_simulated!(task::exclusively(work));
    work();
}

/// Lets other threads run.
pub fn yield_now() {
    if_simulated!(task::sleep_between(1, 20));
    std::thread::yield_now();
}

/// Waits for [`Thread::unpark`], at most for `time`.
pub fn park_timeout(time: Duration) {
    if_simulated!(task::park_timeout(time));
    std::thread::park_timeout(time);
}

/// The number of usable cores.
pub fn available_parallelism() -> io::Result<NonZero<usize>> {
    if_simulated!(Ok(NonZero::<usize>::MIN));
    std::thread::available_parallelism()
}

/// Starts threads that are never joined explicitly.
#[derive(Debug, Default)]
pub struct Builder {
    name: String,
}

impl Builder {
    /// A builder for an unnamed thread.
    pub fn new() -> Builder {
        Builder::default()
    }

    /// Names the thread.
    pub fn name(self, name: String) -> Builder {
        Builder { name }
    }

    /// Starts a detached thread.
    pub fn spawn(self, run: impl FnOnce() + Send + 'static) -> io::Result<()> {
        self.spawn_boxed(Box::new(run))
    }

    /// Not generic, so that the standard library's large `spawn` is compiled once.
    fn spawn_boxed(self, run: Box<dyn FnOnce() + Send>) -> io::Result<()> {
        let run = in_this_context(run);
        if_simulated!({
            task::spawn(self.name, Box::new(run));
            Ok(())
        });
        std::thread::Builder::new().name(self.name).stack_size(STACK_BYTES).spawn(run).map(drop)
    }

    /// Starts a thread that ends within `scope`. The caller must be able to do without it.
    pub fn spawn_scoped<'scope>(
        self,
        scope: &'scope Scope<'scope, '_>,
        run: impl FnOnce() + Send + 'scope,
    ) -> io::Result<()> {
        if_simulated!(Err(io::ErrorKind::Unsupported.into()));
        std::thread::Builder::new()
            .name(self.name)
            .spawn_scoped(scope, in_this_context(run))
            .map(drop)
    }
}

fn in_this_context(run: impl FnOnce() + Send) -> impl FnOnce() + Send {
    let context = crate::context::current();
    move || {
        crate::context::replace(context);
        run();
    }
}
