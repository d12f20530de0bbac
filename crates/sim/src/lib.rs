//! The deterministic simulator: real data nodes, sentinels, cluster nodes and routers on simulated hosts.
//!
//! A [`World`] runs the `server` and `router` libraries over `os::sim`. One seed decides every delay and fault, so a
//! run replays exactly with the same build. A scenario reads like this:
//!
//! ```text
//! let mut world = group::Options::default().start();
//! world.add_clients(2, Route::Sentinels, &["key"]);
//! world.run_ms(4000);
//! world.kill(0);
//! world.expect(1000, "a new master", |w| w.is_master(1) || w.is_master(2));
//! world.start(0);
//! world.expect(5000, "agreement", group::agrees);
//! assert!(world.audit().lost.is_empty());
//! ```
//!
//! | module | holds |
//! |---|---|
//! | [`World`] | processes, faults, inspection, the log |
//! | `check` | safety rules that every run is held to |
//! | [`client`], [`history`] | clients, what they saw, and the audit of it |
//! | [`loss`] | the writes that asynchronous replication may lose |
//! | [`chaos`] | random faults |
//! | [`group`], [`cluster`], [`storage`] | set-ups, each with its scenarios and random runs |
//! | [`sync`] | groups and clusters under `replication-mode sync`, held to linearizability |
//! | [`replay`] | the same behind a router, held to exactly-once replay |
//! | [`settings`] | changes of users and settings, and the check that a revoked login never returns |
//! | [`machines`] | groups of `redoubt node`, from their founding on |
//! | [`shards`] | the same with `--shards`: resizing, spares and zones |
//! | `archive` | their backup, with a faulty store and a checker |
//! | `lasting` | a fault of one machine that never heals, for both of those |
//! | [`pauses`] | how long their clients wait when a machine fails |
//! | [`traffic`] | bus traffic of clusters too large for whole nodes |

mod archive;
pub mod chaos;
mod check;
pub mod client;
pub mod cluster;
pub mod group;
pub mod history;
mod lasting;
pub mod machines;
mod operator;
pub mod pauses;
pub mod replay;
mod report;
pub mod settings;
pub mod shards;
pub mod storage;
pub mod sync;
pub mod traffic;
mod world;

pub use check::loss;
pub use os::sim::{HostId, Options as Hardware};
pub use report::{Report, median};
pub use world::{Line, NODE_PORT, Program, ROUTER_PORT, Refusal, SENTINEL_PORT, World};

#[cfg(test)]
mod progress;
#[cfg(test)]
mod tests;
