//! The binary: arguments, the container entry point, and the wiring of `server` and `cli`.
//!
//! Called as `redis-server`, `redis-sentinel`, `redis-cli` or `redis-benchmark` (through a link of
//! that name) it is that program; as `redoubt` it has subcommands. `redoubt container` is the entrypoint
//! of the image.
#![allow(clippy::disallowed_types, clippy::disallowed_methods)] // This is where sockets, files, clocks and threads live.

mod allocator;
mod check;
mod check_config;
mod completions;
mod container;
mod group;
mod machine_command;
mod man;
mod program;
mod secrets;
mod subcommands;

use std::process::ExitCode;

fn main() -> ExitCode {
    let code = program::main();
    runtime::log::flush();
    code
}
