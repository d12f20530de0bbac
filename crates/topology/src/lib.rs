//! Who is in a group or cluster, and who is master, as a client sees it.
//!
//! | Part | Holds |
//! |---|---|
//! | [`Record`], [`Info`], [`Instance`], [`ClusterNode`], [`SyncStatus`] | Typed replies |
//! | [`Options`], [`Link`], [`args`] | How to connect and log in, and the command-line options for that |
//! | [`Report`], [`survey`], [`find_masters`] | One round of questions, for tools |
//! | [`Discovery`], [`Watcher`] | The machine without I/O that keeps a [`Topology`] current, and its threads |
//!
//! Four rules hold throughout:
//!
//! 1. Arguments are seeds. Every address of a name is used, the other members are learned, and a name keeps its last addresses while
//!    DNS fails.
//! 2. An address is not an identity. Whoever connects to a learned address checks the ID that its source gave.
//! 3. The highest configuration epoch wins. That no source answers is a state of its own: see [`Health`].
//! 4. A login goes only to a member that a trusted source has named: see [`Trust`].
//!
//! Clocks, sockets and threads come from `os`, so [`Watcher`] runs in the simulator.

pub mod args;
mod cluster;
pub mod databases;
mod discovery;
mod guard;
mod link;
pub mod locate;
mod map;
mod proofs;
mod record;
mod report;
mod resolve;
pub mod sharded;
pub mod spread;
mod survey;
mod sync;
mod unsupported;
mod url;
mod watcher;

pub use cluster::{ClusterNode, SLOTS};
pub use discovery::{Answer, Discovery, Input, Notice, Output, Source, Target};
pub use guard::Guard;
pub use link::{Cause, Failure, Kind, Link, Login, Member, Options, Tls, Trust, is_denial};
pub use map::{Claim, Health, Liveness, Stage, Topology};
pub use proofs::{Exceptions, PLAIN_SENTINEL, Plain, Proofs, is_machine_port};
pub use record::{Info, Instance, Record, Replica, items, records, text};
pub use report::{Report, View};
pub use resolve::Resolve;
pub use stdx::CONSOLE_CLIENT;
pub use stdx::{Address, printable};
pub use survey::{Found, Master, ask_all, find_masters, masters_among, survey, survey_masters};
pub use sync::{Problem, SyncStatus, VoterStatus};
pub use unsupported::{Unsupported, replicates_json_alike};
pub use url::Url;
pub use watcher::{Watcher, current_master};

/// Tells a data node that the connection is a router's. Unless the word is repeated, release 0.5.0 refuses its JSON and Bloom commands.
pub const ROUTER_HELLO: [&str; 4] = ["HELLO", "2", "ROUTER", "ROUTER"];
