//! SHUTDOWN: replicas get what they lack, then the process ends; or it does not, and says why.
//!
//! The program's thread walks through it ([`crate::ControlHost::shutdown`]); here is what it
//! asks of the node, and what SHUTDOWN ABORT changes under its feet. No worker waits meanwhile: who
//! said SHUTDOWN is a blocked connection like any other.
//!
//! Source: redis 7.0 `server.c:prepareForShutdown`, `finishShutdown`, `abortShutdown`.

use crate::exec::block::{EndWait, WaitFor};
use crate::{Node, PauseFor, ShutdownHow, lock};
use replication::{Laggards, MasterInput};
use std::sync::{Mutex, MutexGuard};
use stdx::MonoMs;

#[derive(Debug)]
struct Progress {
    /// Tells one shutdown from the next.
    number: u64,
    how: ShutdownHow,
    /// Until then it waits for replicas, if it does.
    until: Option<MonoMs>,
    /// It can no longer be aborted.
    is_final: bool,
}

#[derive(Debug, Default)]
struct State {
    begun: u64,
    present: Option<Progress>,
}

/// The shutdown that is in progress, if one is.
#[derive(Debug, Default)]
pub struct Shutdown {
    state: Mutex<State>,
}

impl Shutdown {
    /// Begins one; `None` if one is in progress.
    pub fn begin(&self, how: ShutdownHow) -> Option<u64> {
        let mut state = lock(&self.state);
        if state.present.is_some() {
            return None;
        }
        state.begun += 1;
        let number = state.begun;
        state.present = Some(Progress { number, how, until: None, is_final: false });
        Some(number)
    }

    /// True while one is in progress.
    pub fn is_running(&self) -> bool {
        lock(&self.state).present.is_some()
    }

    /// Whether this one is still wanted.
    pub fn is_wanted(&self, number: u64) -> bool {
        lock(&self.state).present.as_ref().is_some_and(|p| p.number == number)
    }

    /// How it is to be done.
    pub fn how(&self) -> Option<ShutdownHow> {
        lock(&self.state).present.as_ref().map(|p| p.how)
    }

    /// Milliseconds that it still waits (`shutdown_in_milliseconds` of INFO).
    pub fn ms_left(&self, now: MonoMs) -> Option<u64> {
        let state = lock(&self.state);
        let progress = state.present.as_ref()?;
        progress.until.map(|until| until.since(now))
    }

    /// While what this returns is alive, nobody can abort. `None` if somebody has.
    pub fn unless_aborted(&self, number: u64) -> Option<impl Drop + use<'_>> {
        let state = lock(&self.state);
        let wanted = state.present.as_ref().is_some_and(|p| p.number == number);
        wanted.then_some(NoReturn { _state: state })
    }

    /// From now on nobody can abort. False if somebody has.
    pub fn forbid_abort(&self, number: u64) -> bool {
        let mut state = lock(&self.state);
        state
            .present
            .as_mut()
            .filter(|present| present.number == number)
            .map(|present| present.is_final = true)
            .is_some()
    }

    fn wait_until(&self, until: MonoMs) {
        if let Some(progress) = &mut lock(&self.state).present {
            progress.until = Some(until);
        }
    }

    /// Ends this one, or whichever is in progress. No other one begins while what this returns is alive.
    fn end(&self, number: Option<u64>) -> Option<MutexGuard<'_, State>> {
        let mut state = lock(&self.state);
        state.present.take_if(|present| {
            !present.is_final && number.is_none_or(|number| number == present.number)
        })?;
        Some(state)
    }
}

struct NoReturn<'a> {
    _state: MutexGuard<'a, State>,
}

impl Drop for NoReturn<'_> {
    fn drop(&mut self) {}
}

impl Node {
    /// Every replica has acknowledged everything.
    pub fn replicas_have_all(&self, now: MonoMs) -> bool {
        self.laggards(now).lagging == 0
    }

    /// How the replicas stand.
    pub fn laggards(&self, now: MonoMs) -> Laggards {
        self.repl().master().laggards(now)
    }

    /// Holds writes back, so that the log's end stands still. True if replicas lack some of it then and
    /// `may_wait`; only then they are asked to acknowledge it, for the question lengthens the log. Called
    /// without locks. A script that takes too long is not waited for, and may write on; nobody else does.
    pub fn hold_writes_for_shutdown(&self, number: u64, may_wait: bool) -> bool {
        let _held = self.keyspace.hold_unless(self.keyspace.all(), &|| self.scripts.is_busy());
        // An abort that came while the stripes were waited for has ended no pause.
        let Some(_no_abort) = self.shutdown.unless_aborted(number) else { return false };
        let now = self.host.now();
        let waits = may_wait && !self.replicas_have_all(now.mono());
        if waits {
            self.master_input(now.mono(), MasterInput::RequestAcks, None);
        }
        self.repl().master().hold_pings(true);
        self.ha().pause(PauseFor::Shutdown, now.unix(), i64::MAX, true);
        self.wake_streams(usize::MAX);
        waits
    }

    /// Notes until when a shutdown waits.
    pub fn shutdown_waits_until(&self, until: MonoMs) {
        self.shutdown.wait_until(until);
    }

    /// Ends a shutdown that failed: who asked for it is told, writes go on. Nothing if it was aborted: another
    /// one may have begun since.
    pub fn cancel_shutdown(&self, number: u64) {
        self.end_shutdown(Some(number));
    }

    fn end_shutdown(&self, number: Option<u64>) -> bool {
        // The pause and the waiters that end here must not be those of the next one.
        let Some(_none_begins) = self.shutdown.end(number) else { return false };
        self.repl().master().hold_pings(false);
        for blocked in self.blocking.all() {
            if matches!(blocked.what, WaitFor::Shutdown) {
                self.end_wait(&blocked, EndWait::Shutdown);
            }
        }
        self.ha().unpause(PauseFor::Shutdown);
        true
    }

    /// SHUTDOWN ABORT. False if there is nothing to abort.
    pub fn abort_shutdown(&self) -> bool {
        let aborted = self.end_shutdown(None);
        if aborted {
            self.host.log(2, "Shutdown manually aborted.");
        }
        aborted
    }
}
