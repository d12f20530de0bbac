//! The shutdown that is in progress, if there is one.

use super::lock;
use crate::base::host::ShutdownHow;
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

    /// Notes until when it waits for replicas.
    pub fn wait_until(&self, until: MonoMs) {
        if let Some(progress) = &mut lock(&self.state).present {
            progress.until = Some(until);
        }
    }

    /// Ends this one, or whichever is in progress. No other one begins while what this returns is alive.
    pub(crate) fn end(&self, number: Option<u64>) -> Option<impl Drop + use<'_>> {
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
