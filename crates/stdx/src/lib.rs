//! Small things that every room needs and that know nothing of Redis: strict number parsing and
//! formatting, a seeded generator, and the two kinds of time.
//!
//! Nothing here reads a clock or the operating system's random source; both come in from outside,
//! so that everything built on top can be replayed from a seed.

mod address;
mod draft;
mod glob;
pub mod hash;
pub mod modules;
mod num;
mod prng;
mod routine;
mod size;
mod slot;
mod spliced;
mod text;
mod time;
mod views;
mod words;

pub use address::{Address, is_host};
pub use draft::{Draft, Relieve};
pub use glob::{Glob, glob_match};
pub use num::{
    I64_MAX_LEN, format_f64, format_f64_fixed17, leading_i64, parse_f64, parse_i64, parse_u64,
    push_i64, push_u64,
};
pub use prng::Prng;
pub use routine::Routine;
pub use size::class_size;
pub use slot::{
    CONSOLE_CLIENT, NUMBERED_PREFIX, PINNED_0_PREFIX, SLOTS, STORED_NAMES_CLIENT, key_hash_slot,
    pinned_slot,
};
pub use spliced::{Pieces, Spliced, extend_after};
pub use text::{
    breaks_line, counted, human_bytes, password_hash, plural, printable, shell_word, show_spread,
    within_line,
};
pub use time::{MonoMs, UnixMs};
pub use views::{CANONICAL_VIEW, ViewAddrs, is_view_name, parse_host_port, show_host_port};

/// The error with which a node ends a blocked pop whose router is silent, or has recalled it.
pub const RECALLED: &str = "UNBLOCKED The router no longer waits. The command was not executed.";
