//! What the data server, the sentinel and the router have in common as running programs.
//!
//! Each role starts as `start(Instance, Options) -> Handle`. The [`Instance`] has the directory, the log and the exit code that a
//! role would otherwise take from the process, so several roles can share one. Threads inherit their instance, and the functions
//! here and the relative paths of `os` refer to that of the caller. Signals and exit belong to whoever holds the [`Handle`]s.

pub mod balance;
pub mod channel;
pub mod descriptors;
mod instance;
pub mod links;
pub mod listen;
pub mod log;
pub mod process;
pub mod state_file;
pub mod stream;
pub mod tls;

pub use instance::{Handle, Instance, Role, Signal, end, end_and_park, has_ended, spawn};
