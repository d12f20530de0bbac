//! One running role: its directory, its log, and its life from start to end.

use crate::log::Log;
use crate::state_file::Copies;
use crate::tls::OptionalTls;
use os::context::{self, Context};
use os::sync::{Condvar, Mutex, MutexGuard};
use os::time::Duration;
use std::any::Any;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, PoisonError};

/// The surroundings of one role. Clones refer to the same instance.
#[derive(Clone)]
pub struct Instance(Arc<Shared>);

#[derive(Default)]
struct Shared {
    log: Log,
    state: Mutex<State>,
    changed: Condvar,
    /// Mirrors `State::exit_code`, for event loops.
    has_ended: AtomicBool,
}

#[derive(Default)]
struct State {
    dir: PathBuf,
    copies: Option<Arc<Copies>>,
    optional_tls: Option<Arc<OptionalTls>>,
    is_ready: bool,
    exit_code: Option<u8>,
    on_end: Vec<Box<dyn FnOnce() + Send>>,
}

impl Shared {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn wait_until(&self, is_done: impl Fn(&State) -> bool) -> Option<u8> {
        let state = self.changed.wait_while(self.state(), |state| !is_done(state));
        state.unwrap_or_else(PoisonError::into_inner).exit_code
    }
}

impl Context for Shared {
    fn dir(&self) -> PathBuf {
        self.state().dir.clone()
    }
}

impl Instance {
    /// An instance that logs to standard output. Its relative paths begin in `dir`; an empty one is the working directory.
    pub fn new(dir: impl Into<PathBuf>) -> Instance {
        let instance = Instance(Arc::default());
        instance.set_dir(dir.into());
        instance
    }

    /// The instance of the calling thread.
    ///
    /// # Panics
    /// If the thread belongs to none.
    pub fn current() -> Instance {
        Instance::try_current().expect("the thread belongs to an instance")
    }

    /// The instance of the calling thread, if it has one.
    pub fn try_current() -> Option<Instance> {
        let context: Arc<dyn Any + Send + Sync> = context::current()?;
        context.downcast().ok().map(Instance)
    }

    /// Makes the calling thread part of this instance for good.
    pub fn enter(&self) {
        context::replace(Some(self.0.clone()));
    }

    /// Runs `work` on the calling thread as part of this instance.
    pub fn within<T>(&self, work: impl FnOnce() -> T) -> T {
        let outer = context::replace(Some(self.0.clone()));
        let result = work();
        context::replace(outer);
        result
    }

    /// Builds a role on a thread of this instance, so that it cannot change the caller's CPU affinity. A failure ends the instance.
    pub fn start<R, E>(
        self,
        build: impl FnOnce() -> Result<R, E> + Send + 'static,
    ) -> Result<Handle<R>, E>
    where
        R: Role,
        E: From<String> + Send + 'static,
    {
        let (sender, result) = os::mpsc::channel();
        self.within(|| spawn("start", move || drop(sender.send(build()))))?;
        match result.recv().unwrap_or_else(|_| Err(String::from("the start panicked").into())) {
            Ok(role) => Ok(Handle { instance: self, role: Arc::new(role) }),
            Err(error) => {
                self.end(1);
                Err(error)
            }
        }
    }

    pub(crate) fn log(&self) -> &Log {
        &self.0.log
    }

    /// Makes the instance part of a machine, which keeps copies of its state files.
    pub fn keep_copies_in(&self, copies: Arc<Copies>) {
        self.0.state().copies = Some(copies);
    }

    /// Those copies.
    pub fn copies(&self) -> Option<Arc<Copies>> {
        self.0.state().copies.clone()
    }

    /// Makes the instance part of a machine with `tls-optional`. Call it before certificates are loaded.
    pub fn set_optional_tls(&self, state: Option<Arc<OptionalTls>>) {
        self.0.state().optional_tls = state;
    }

    /// What that has set.
    pub fn optional_tls(&self) -> Option<Arc<OptionalTls>> {
        self.0.state().optional_tls.clone()
    }

    /// Changes where relative paths begin.
    pub fn set_dir(&self, dir: PathBuf) {
        self.0.state().dir = dir;
    }

    /// Reports that the role has loaded its data and serves clients.
    pub fn set_ready(&self) {
        self.0.state().is_ready = true;
        self.0.changed.notify_all();
    }

    /// Whether the role has ended. Its loops then return, which closes their sockets.
    #[inline]
    pub fn has_ended(&self) -> bool {
        self.0.has_ended.load(Relaxed)
    }

    /// Runs `action` when the role ends. It must not block.
    pub fn on_end(&self, action: impl FnOnce() + Send + 'static) {
        let mut state = self.0.state();
        if state.exit_code.is_some() {
            drop(state);
            return action();
        }
        state.on_end.push(Box::new(action));
    }

    /// Ends the role. The first exit code counts.
    pub fn end(&self, exit_code: u8) {
        let mut state = self.0.state();
        state.exit_code.get_or_insert(exit_code);
        self.0.has_ended.store(true, Relaxed);
        let actions = std::mem::take(&mut state.on_end);
        drop(state);
        actions.into_iter().for_each(|action| action());
        self.0.changed.notify_all();
    }
}

/// What the owner of a process passes on to a role.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Signal {
    /// SIGTERM: shut down in order.
    Terminate,
    /// SIGINT: shut down without waiting for other processes, which may have got it too.
    Interrupt,
    /// SIGHUP: read the certificates again.
    Reload,
    /// SIGCHLD: a child process may have exited.
    ChildExited,
}

/// A data server, sentinel or router that has started.
pub trait Role: Send + Sync + 'static {
    /// Acts on a signal, without waiting for a shutdown to finish.
    fn signal(&self, signal: Signal);
}

/// Controls a running role. Dropping it leaves the role running.
///
/// A role that has ended closes its sockets, but its memory and idle threads remain until the process exits.
pub struct Handle<R> {
    instance: Instance,
    role: Arc<R>,
}

impl<R> Clone for Handle<R> {
    fn clone(&self) -> Handle<R> {
        Handle { instance: self.instance.clone(), role: Arc::clone(&self.role) }
    }
}

impl<R: Role> Handle<R> {
    /// The role itself, which also answers HTTP probes.
    pub fn role(&self) -> &Arc<R> {
        &self.role
    }

    /// Its instance.
    pub fn instance(&self) -> &Instance {
        &self.instance
    }

    /// Passes a signal on. A role may refuse to shut down, as a data server does if it cannot save.
    pub fn signal(&self, signal: Signal) {
        if !self.instance.has_ended() {
            self.instance.within(|| self.role.signal(signal));
        }
    }

    /// Waits until the role serves clients. False if it has ended instead.
    pub fn wait_until_ready(&self) -> bool {
        self.instance.0.wait_until(|state| state.is_ready || state.exit_code.is_some()).is_none()
    }

    /// Waits until the role has ended, and returns its exit code.
    pub fn wait(&self) -> u8 {
        self.instance.0.wait_until(|state| state.exit_code.is_some()).unwrap_or(1)
    }
}

/// Starts a thread in the caller's instance.
pub fn spawn(name: &str, run: impl FnOnce() + Send + 'static) -> Result<(), String> {
    let started = os::thread::Builder::new().name(name.into()).spawn(run);
    started.map_err(|error| format!("starting the thread '{name}': {error}"))
}

/// Whether the caller's instance has ended.
pub fn has_ended() -> bool {
    Instance::try_current().is_some_and(|instance| instance.has_ended())
}

/// Ends the caller's instance.
pub fn end(exit_code: u8) {
    Instance::current().end(exit_code);
}

/// Ends the caller's instance, for a thread that must not go on or release its locks.
pub fn end_and_park(exit_code: u8) -> ! {
    end(exit_code);
    loop {
        os::thread::park_timeout(Duration::from_secs(3600));
    }
}
