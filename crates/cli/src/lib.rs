//! The tools beside the servers: the command line client, the benchmark and `redoubt up`.
//!
//! Everything here is an ordinary client of the servers, reached over sockets and processes; the
//! rooms that make up a server are not known here, so the tools work on a real redis-server as
//! well, and are tested against one.
//!
//! [`dispatch`] finds the tool by its subcommand's name; [`SUBCOMMANDS`] lists them for a help text.

// Tools wait on sockets, files, children and clocks: that is all they do.
#![allow(clippy::disallowed_types, clippy::disallowed_methods)]

use std::ffi::OsString;
use std::process::ExitCode;

mod bench;
mod cluster;
mod console;
mod doctor;
mod drill;
mod shell;
pub mod up;

pub use bench::main as main_benchmark;
pub use doctor::diagnose;
pub use shell::main_cli;

/// Name and one line of explanation of each subcommand that [`dispatch`] knows, hidden ones left out.
pub const SUBCOMMANDS: &[(&str, &str)] = &[
    ("cli", "run commands from arguments, standard input or a prompt"),
    ("benchmark", "benchmark a server"),
    ("doctor", "diagnose a running Sentinel or replication group"),
    ("console", "serve a web console for a running group or cluster"),
    ("drill", "inject faults into a throw-away group and count the lost writes"),
    ("up", "start a master, replicas and sentinels on this machine and watch them"),
    ("status", "show the state of a running `up` as a table or JSON"),
    ("kill", "kill nodes of a running `up` (kill -9)"),
    ("pause", "suspend nodes of a running `up` (SIGSTOP)"),
    ("resume", "resume paused nodes (SIGCONT)"),
    ("start", "start nodes that were killed or have died"),
    ("down", "stop a running `up` and everything it started"),
];

/// Runs the subcommand `name` with the arguments that follow it; `None` if it is not one of ours.
pub fn dispatch(name: &str, args: Vec<OsString>) -> Option<ExitCode> {
    Some(match name {
        "cli" => main_cli(args),
        "benchmark" => main_benchmark(args),
        "doctor" => doctor::main(args),
        "console" => console::main(args),
        "drill" => drill::main(args),
        "up" => up::main(args),
        "status" => up::status(args),
        "kill" => up::kill(args),
        "pause" => up::pause(args),
        "resume" => up::resume(args),
        "start" => up::start(args),
        "down" => up::down(args),
        up::CHILD_SUBCOMMAND => up::child_main(args),
        _ => return None,
    })
}

/// The definition of a subcommand's options. `None` for those that parse the command lines of Redis's tools.
pub fn definition(name: &str) -> Option<clap::Command> {
    use clap::CommandFactory;
    Some(match name {
        "doctor" => doctor::Options::command(),
        "console" => console::Options::command(),
        "drill" => drill::options::Options::command(),
        "up" => up::options::UpOptions::command(),
        "status" => up::options::StatusOptions::command(),
        "kill" | "pause" | "resume" | "start" => up::options::NodeOptions::command(),
        "down" => up::options::DownOptions::command(),
        _ => return None,
    })
}
