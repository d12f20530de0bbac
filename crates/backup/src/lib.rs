//! Continuous backup and point-in-time restore: `redoubt backup`.
//!
//! A [`Follower`] reads each master's replication stream and writes snapshots and a timestamped log to an archive. A
//! restore replays them in its own memory and writes the result into a running group as an ordinary client.
//!
//! - `store`: named objects in a directory or an S3 bucket.
//! - `archive`: what those objects hold, and which moments they can rebuild. See `docs/internals/backup-format.md`.
//! - `follow`, `restore`, `report`: the subcommands. `servers` is their view of a group or cluster.
#![allow(clippy::disallowed_types, clippy::disallowed_methods)] // This crate is a tool, with sockets, files and threads.

#[expect(missing_docs, reason = "only the hidden module `audit` shows its types")]
mod archive;
#[doc(hidden)]
pub mod audit;
mod cli;
mod dataset;
mod follow;
#[doc(hidden)]
pub mod fuzz;
mod machine;
mod report;
mod restore;
mod servers;
mod settings;
mod store;
mod time;

pub use archive::Key;
pub use cli::{MachineLogin, check_follow, command, holds_backup, main};
pub use follow::{FollowOptions, Follower, Phase, Status};
pub use restore::ReadSettings;
pub use servers::{Access, Servers};
pub use store::{Listed, Location, Store, Upload};

/// An error that trying again cannot cure.
#[derive(Debug)]
struct Refusal(String);

impl std::fmt::Display for Refusal {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for Refusal {}

fn refusal(text: impl Into<String>) -> anyhow::Error {
    Refusal(text.into()).into()
}

fn random_bytes<const N: usize>() -> [u8; N] {
    use ring::rand::SecureRandom;
    let mut bytes = [0; N];
    ring::rand::SystemRandom::new().fill(&mut bytes).expect("the system has a random source");
    bytes
}

fn random_id() -> String {
    let mut bytes = [0; 16];
    os::sys::fill_random(&mut bytes);
    format!("{:032x}", u128::from_le_bytes(bytes))
}
