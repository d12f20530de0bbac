//! Scripts and functions: what is known of them, which of them run, and what they may do.
//!
//! A script or function starts on the stripes of the keys that it declares, so that it runs beside others
//! (`share.rs`); one that goes beyond them takes every stripe. Each worker has an interpreter of its own for
//! scripts, compiled from the shared cache when needed; functions share one, since a library may
//! keep values between calls, and run one at a time.

mod cache;
mod group;
mod host;

mod run;
mod share;
mod store;

pub(crate) use group::flush;

pub(crate) use run::{EvalBy, Evaluator, Found, Recent, declared, eval, fcall, load, mentions};
pub(crate) use share::ScriptStart;
pub use store::{Fate, Functions, RestorePolicy, Running, Script, ScriptMemory, Scripts};

use scripting::About;

/// What scripts are told of this server.
pub(crate) const ABOUT: About =
    About { version: crate::command::REDIS_VERSION, version_number: 0x0008_0600 };

/// What everybody hears while a script runs too long.
pub(crate) const BUSY_EVAL: &str =
    "BUSY Redis is busy running a script. You can only call SCRIPT KILL or SHUTDOWN NOSAVE.";
/// As [`BUSY_EVAL`], for a function.
pub(crate) const BUSY_FUNCTION: &str =
    "BUSY Redis is busy running a script. You can only call FUNCTION KILL or SHUTDOWN NOSAVE.";
