//! `redoubt node`: one machine of a group, with a data node, a sentinel and a router in one process.
//!
//! The crate `group` makes the decisions. This one has the options, threads, files and sockets.
//!
//! | Module | Job |
//! |---|---|
//! | [`options`], [`origin`] | Flags, variables and the file; `--from` |
//! | `machine`, `driver`, `board` | The start, the thread that runs the controller, and what other threads share with it |
//! | `adapter` | What differs with shards |
//! | `roles`, `observe`, `clocks`, `orders`, `logins` | Starting, reading and changing the roles |
//! | [`file`], `disk`, `repair` | The directory, the test of its disk, and damaged files |
//! | `contact`, `http`, `notice` | Asking the other machines; the endpoint, and the balancers that poll it |
//! | `standby` | The lag of a machine in the standby site |
//! | `reload` | New certificates |
//! | `moving` | The I/O of a move |
//! | [`operator`] | The tool's side: it runs an operation against a group |

mod adapter;
mod archive;
mod board;
mod clocks;
mod contact;
mod disk;
mod driver;
pub mod file;
#[doc(hidden)]
pub mod fuzz;
pub mod hairpin;
mod http;
mod logins;
mod machine;
mod moving;
mod notice;
mod observe;
pub mod operator;
pub mod options;
mod orders;
pub mod origin;
mod reload;
mod repair;
mod roles;
mod standby;

pub use acl::hash;
pub use machine::{Service, start};
pub use moving::files::chosen as source_file;
pub use moving::settings_to_copy;
pub use options::Options;

use std::sync::{Mutex, MutexGuard, PoisonError};

/// The exit code for input that a restart does not cure. Source: sysexits(3), `EX_CONFIG`.
pub const EXIT_BAD_INPUT: u8 = 78;

/// No holder of these locks waits in `os`.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

fn now() -> stdx::MonoMs {
    stdx::MonoMs(os::sys::monotonic_us() / 1000)
}

/// Milliseconds since 1970.
pub fn unix_ms() -> u64 {
    let now = os::time::SystemTime::now().duration_since(os::time::UNIX_EPOCH);
    now.unwrap_or_default().as_millis() as u64
}
