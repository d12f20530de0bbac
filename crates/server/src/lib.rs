//! The drivers of a data server, a sentinel and a cluster bus: event loops, threads and files.
//!
//! Decisions belong to the crates below. This crate carries them out through [`os`], so the binary
//! and the simulator run the same code.

pub mod bus;
pub mod clock;
pub mod crash;
pub mod data;
mod http;
pub mod io;
pub mod sentinel;
mod system;

pub use runtime::log;

/// What a data server or a sentinel starts from.
pub struct Options {
    /// The configuration. Its `dir` is that of the instance, as an absolute path.
    pub loaded: config::Loaded,
    /// Where it came from.
    pub file: data::config_file::ConfigFile,
}

impl Options {
    /// For a role of `redoubt node`. As in a container, the directory is its own, and holds what a configuration file otherwise would.
    pub fn embedded(loaded: config::Loaded) -> Options {
        let mut file = data::config_file::ConfigFile::new(None, Default::default(), true);
        file.container = Some(Default::default());
        Options { loaded, file }
    }
}

/// Why a server does not start.
#[derive(Debug)]
pub enum Refusal {
    /// A line for the log.
    Log(String),
    /// A text for standard error, about a mistake in the configuration file.
    Print(String),
}

impl From<String> for Refusal {
    fn from(why: String) -> Refusal {
        Refusal::Log(why)
    }
}

impl Refusal {
    /// Writes it to the caller's log or to standard error, and returns the exit code.
    pub fn report(self) -> u8 {
        match self {
            Refusal::Log(why) => log::warning(&why),
            Refusal::Print(text) => eprint!("{text}"),
        }
        1
    }
}

/// What a server says as it starts, if it was compiled without optimisation.
pub const SLOW_BUILD: Option<&str> = match cfg!(unoptimised) {
    true => Some(
        "This build is not optimized, and is many times slower than a release. To measure speed or to serve, use `cargo build --release` or a package.",
    ),
    false => None,
};
