//! The router's process: startup, the event loop, and the threads that discover masters.
#![allow(clippy::disallowed_types, clippy::disallowed_methods)] // Sockets, files, clocks and threads live here.

mod client;
mod credentials;
mod discovery;
mod event_loop;
mod http;
mod log;
mod socket;

use crate::options::Options;
use clap::Parser;
use credentials::Credentials;
use event_loop::EventLoop;
use std::ffi::OsString;
use std::process::ExitCode;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use stdx::MonoMs;

/// Runs `redoubt router` with the arguments after the subcommand, until SIGTERM or SIGINT.
pub fn main(args: Vec<OsString>) -> ExitCode {
    match run(&Options::parse_from(args)) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("redoubt router: {error}");
            ExitCode::FAILURE
        }
    }
}

fn run(options: &Options) -> Result<(), String> {
    if options.port == 0 && options.tls_port == 0 {
        return Err("--port and --tls-port are both 0, so there is nothing to listen on".into());
    }
    let credentials = Credentials::load(options)?;
    let mut event_loop = EventLoop::new(options, credentials).map_err(|error| error.to_string())?;
    if options.http_port != 0 {
        http::start(options, Arc::clone(&event_loop.discovery), Arc::clone(&event_loop.cx.stats))?;
    }
    log::notice("Ready to accept connections");
    event_loop.run().map_err(|error| error.to_string())
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

fn now() -> MonoMs {
    MonoMs(os::sys::monotonic_us() / 1000)
}
