//! What the router's owner asks of it. This is shared state: the owner sets it and wakes the event loop, which then reads it.

use std::sync::atomic::{AtomicBool, Ordering::SeqCst};

/// How clients are treated.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Admission {
    #[default]
    Open,
    /// The TCP ports and their clients are closed, so that those try another machine.
    Isolated,
    /// Each client is closed between two requests, and then the router ends. This state is final.
    Stopping,
}

#[derive(Default)]
pub struct Controls {
    is_isolated: AtomicBool,
    is_stopping: AtomicBool,
}

impl Controls {
    /// Returns whether that is a change.
    pub fn set_isolated(&self, is_isolated: bool) -> bool {
        self.is_isolated.swap(is_isolated, SeqCst) != is_isolated
    }

    pub fn stop(&self) {
        self.is_stopping.store(true, SeqCst);
    }

    pub fn admission(&self) -> Admission {
        match (self.is_stopping.load(SeqCst), self.is_isolated.load(SeqCst)) {
            (true, _) => Admission::Stopping,
            (false, true) => Admission::Isolated,
            (false, false) => Admission::Open,
        }
    }
}
