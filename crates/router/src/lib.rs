//! One address that always reaches the master of a Sentinel group, or the shards of a cluster.
//!
//! Each client has a `session`, a state machine over bytes and time, with its own channel or socket to each node that it uses. So the
//! nodes check its rights, and no client waits behind another. A session asks `replay` what may be sent again, and `cluster` where a
//! command goes. Only `io` touches sockets, clocks and threads.

mod buffer;
mod cluster;
mod command;
mod frame;
mod io;
mod options;
mod replay;
mod session;
mod stats;

#[doc(hidden)]
pub mod fuzz;

pub use io::{Detour, Router, Steering, start};
pub use options::{HEARTBEAT_MS, Options};

use std::sync::{Mutex, MutexGuard, PoisonError};

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
