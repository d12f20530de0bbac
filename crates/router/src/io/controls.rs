//! What the router's owner asks of it. This is shared state: the owner sets it and wakes the first event loop, which then reads it.

use crate::lock;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use topology::Login;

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
    /// The machine has lost contact with its group. Its ports may still be open.
    pub is_cut_off: AtomicBool,
    is_isolated: AtomicBool,
    is_stopping: AtomicBool,
    login: Mutex<Option<Login>>,
}

impl Controls {
    /// Returns whether that is a change.
    pub fn set_isolated(&self, is_isolated: bool) -> bool {
        self.is_isolated.swap(is_isolated, SeqCst) != is_isolated
    }

    pub fn set_login(&self, login: Option<Login>) {
        *lock(&self.login) = login;
    }

    /// The router's own login.
    pub fn login(&self) -> Option<Login> {
        lock(&self.login).clone()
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
