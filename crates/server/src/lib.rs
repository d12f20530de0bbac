//! The drivers of a data server, a sentinel and a cluster bus: event loops, threads and files.
//!
//! Decisions belong to the crates below. This crate carries them out through [`os`], so the binary
//! and the simulator run the same code.

pub mod bus;
mod crash;
pub mod data;
mod http;
pub mod io;
pub mod log;
pub mod sentinel;
