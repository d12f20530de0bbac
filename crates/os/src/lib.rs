//! The operating system as the server sees it, real or simulated.
//!
//! | module | covers |
//! |---|---|
//! | [`time`], [`sys`] | monotonic, boot and wall clocks; randomness; Linux-specific calls |
//! | [`fs`], [`privacy`] | files and directories; who may read them |
//! | [`context`] | the directory and other state that a thread passes on to new threads |
//! | [`net`] | blocking TCP and name resolution |
//! | [`mio`] | non-blocking sockets and polling |
//! | [`thread`], [`mpsc`], [`sync`] | threads, channels, condition variables |
//! | [`process`], [`signal_hook`] | process id, exit, signals |
//! | [`memory`], [`cgroup`], [`gateway`] | allocator statistics, memory limits, default routes |
//!
//! Names and behaviour are those of `std`, `mio` and `signal-hook`; only differences are documented.
//! Without the `sim` feature every call forwards to the real one. With it, calls made inside a
//! simulation go to the `sim` module instead.
//!
//! Invariant: simulated threads share one real thread. A thread must not wait in this crate while it
//! holds a `std` or `parking_lot` lock that another thread blocks on. Use [`sync::Mutex`] for such a lock.
#![allow(clippy::disallowed_types, clippy::disallowed_methods)] // This crate wraps them.

#[macro_use]
mod dispatch;

pub mod alias;
pub mod cgroup;
pub mod context;
pub mod fs;
pub mod gateway;
pub mod memory;
pub mod mio;
pub mod mpsc;
pub mod net;
pub mod privacy;
pub mod process;
pub mod signal_hook;
#[cfg(feature = "sim")]
pub mod sim;
pub mod sync;
pub mod sys;
pub mod thread;
pub mod time;

/// The directory of the caller's [`context`]. Paths built from it keep their meaning after `CONFIG SET dir`.
pub fn folder() -> std::path::PathBuf {
    let dir = context::current().map(|context| context.dir()).unwrap_or_default();
    if_simulated!(std::path::Path::new("/").join(dir));
    if dir.as_os_str().is_empty() { std::env::current_dir().unwrap_or_default() } else { dir }
}
