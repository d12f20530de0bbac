//! `redoubt node`: one machine of a group, with a data node, a sentinel and a router in one process.
//!
//! Sync mode decides who is master, and `group-settings` carries the users. This crate adds only what the three roles cannot know:
//! which machines form the group, where they are, and how they log in to each other. `docs/internals/node.md` has the rules.
//!
//! | Module | Job |
//! |---|---|
//! | [`options`] | Flags, variables and the file |
//! | [`roster`], [`message`], [`file`] | What machines know, tell each other and store |
//! | `formation` | Founding, joining and replacing, as a state machine without I/O |
//! | `driver`, [`contact`] | Its thread, and those that ask the other machines |
//! | [`vitals`], `disk`, [`verdict`], `response`, `logging` | Measuring health, judging it, acting on it and logging it |
//! | [`origin`], [`moving`] | `--from`, and the cutover |
//! | `isolation`, `notice`, `absence` | Sending clients away, announcing a stop, and keeping the log for a machine that is away |
//! | [`shards`] | What `--shards` adds |
//! | `repair`, [`verify`] | Starting from damaged files, and comparing the copies |
//! | `roles`, `observe`, `upkeep`, `orders`, `logins`, `http` | Starting and reading the roles, keeping them in step with the roster, and their endpoint |

mod adapter;
mod contact;
mod disk;
mod driver;
pub mod file;
#[doc(hidden)]
pub mod fuzz;
mod http;
mod logging;
mod logins;
pub mod moving;
mod notice;
mod observe;
pub mod operator;
pub mod options;
mod orders;
pub mod origin;
mod repair;
mod roles;

pub use acl::hash;
pub use driver::{Service, start};
pub use options::Options;

use std::sync::{Mutex, MutexGuard, PoisonError};

/// The exit code for input that a restart does not cure. Source: sysexits(3), `EX_CONFIG`.
pub const EXIT_BAD_INPUT: u8 = 78;

/// No holder of these locks waits in `os`.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Milliseconds since 1970.
pub fn unix_ms() -> u64 {
    let now = os::time::SystemTime::now().duration_since(os::time::UNIX_EPOCH);
    now.unwrap_or_default().as_millis() as u64
}
