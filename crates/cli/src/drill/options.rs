//! The command line of `redoubt drill`.

use std::path::PathBuf;

use clap::{Parser, ValueEnum, value_parser};
use serde::Serialize;

use super::schedule::Kind;

/// Directives that would let a node escape the proxies, the temporary directory or the drill's control.
const RESERVED: &str = "port bind bind-source-addr tls-port unixsocket dir dbfilename appenddirname logfile pidfile \
    daemonize include replicaof slaveof requirepass masterauth replication-mode cluster-enabled cluster-port \
    cluster-config-file peers expect data-port sentinel-port name password password-file admin-user backup-to";

const EXAMPLES: &str = "\
Examples:
  redoubt drill                        12 faults with default settings, in about a minute
  redoubt drill --mode async --seed 1  what asynchronous replication loses
  redoubt drill --node                 three machines of `redoubt node`
  redoubt drill --cluster
  redoubt drill --router               what the faults do to clients of the router
  redoubt drill --server redis-server --sentinel redis-sentinel --seed 1";

/// Inject faults into a throw-away group and count the lost writes.
///
/// The drill starts its own servers on loopback addresses and touches no others. It kills, stalls, empties and
/// partitions them under load. Exit code: 0 if no acknowledged write was lost and no read was stale, otherwise 1, and 2
/// if the drill could not finish. With --router, 0 also means that the router's clients noticed nothing.
#[derive(Debug, Parser)]
#[command(name = "redoubt drill", bin_name = "redoubt drill", after_help = EXAMPLES)]
pub struct Options {
    /// Replication mode [default: auto; sync with --node; otherwise async with --server]
    #[arg(long)]
    mode: Option<Mode>,
    /// Drill a cluster of three shards instead of a Sentinel group
    #[arg(long, conflicts_with = "sentinel")]
    pub cluster: bool,
    /// Drill machines of `redoubt node` instead. A fault hits a machine's data node, sentinel and router together
    #[arg(long, conflicts_with_all = ["cluster", "sentinel"])]
    pub node: bool,
    /// Also run a job queue and a subscriber behind a router, and count what they notice
    #[arg(long)]
    pub router: bool,
    /// Replicas of each master [default: 2, or 1 with --cluster]
    #[arg(long, value_name = "N", value_parser = value_parser!(u8).range(1..=4))]
    replicas: Option<u8>,
    /// Number of faults
    #[arg(long, value_name = "N", default_value_t = 12, value_parser = value_parser!(u32).range(1..=10_000))]
    pub faults: u32,
    /// Inject only these kinds of fault
    #[arg(long, value_name = "KIND,...", value_delimiter = ',')]
    pub only: Vec<Kind>,
    /// Decides the order, targets and durations of the faults [default: random]
    #[arg(long, value_name = "N")]
    pub seed: Option<u64>,
    /// Most writes a second, over all clients. Each is followed by a read
    #[arg(long, value_name = "N", default_value_t = 1000, value_parser = value_parser!(u32).range(50..=100_000))]
    pub rate: u32,
    /// down-after-milliseconds, or cluster-node-timeout. A fault lasts three to five times as long
    #[arg(long, value_name = "MS", default_value_t = 1000, value_parser = |text: &str| textfile::TimeUnit::Millis.parse(text, 100..=60_000))]
    pub down_after: u64,
    /// A line for the data nodes' configuration, such as "appendfsync always"; may be repeated
    #[arg(long, value_name = "LINE", value_parser = directive)]
    pub config: Vec<String>,
    /// Run this program as the data nodes, such as redis-server or valkey-server (7.0 or newer)
    #[arg(long, value_name = "PATH")]
    pub server: Option<PathBuf>,
    /// Run this program as the sentinels [default: the data nodes' program]
    #[arg(long, value_name = "PATH")]
    pub sentinel: Option<PathBuf>,
    /// Print JSON instead of a table
    #[arg(long)]
    pub json: bool,
    /// Keep the servers' logs and files
    #[arg(long)]
    pub keep: bool,
}

/// The value of `replication-mode`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, ValueEnum)]
#[serde(rename_all = "lowercase")]
pub enum Mode {
    /// The servers' default: sync mode wherever the group is suited to it
    Auto,
    /// A write is acknowledged once every in-sync replica has it
    Sync,
    /// A write is acknowledged at once, as in Redis
    Async,
}

impl Mode {
    /// The directive's value.
    pub fn word(self) -> &'static str {
        match self {
            Mode::Auto => "auto",
            Mode::Sync => "sync",
            Mode::Async => "async",
        }
    }
}

/// What is drilled.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Shape {
    Sentinel,
    Cluster,
    Node,
}

impl Options {
    /// The shape that the flags select.
    pub fn shape(&self) -> Shape {
        match (self.cluster, self.node) {
            (true, _) => Shape::Cluster,
            (_, true) => Shape::Node,
            _ => Shape::Sentinel,
        }
    }

    /// The mode, with its default.
    pub fn mode(&self) -> Mode {
        self.mode.unwrap_or(match (self.node, &self.server) {
            (true, _) => Mode::Sync,
            (_, Some(_)) => Mode::Async,
            _ => Mode::Auto,
        })
    }

    /// Replicas per shard, with the default.
    pub fn replicas(&self) -> usize {
        self.replicas.unwrap_or(if self.cluster { 1 } else { 2 }).into()
    }

    /// The number of masters.
    pub fn shards(&self) -> usize {
        if self.cluster { 3 } else { 1 }
    }

    /// Refuses a combination that would only time out.
    pub fn check(&self) -> Result<(), String> {
        match self
            .server
            .iter()
            .chain(&self.sentinel)
            .find(|path| !super::process::is_redoubt(path))
        {
            Some(path) if self.node => Err(format!("--node needs Redoubt, not {}", path.display())),
            Some(path) if self.mode() != Mode::Async => Err(format!(
                "sync mode needs Redoubt nodes and sentinels; use --mode async with {}",
                path.display()
            )),
            _ if self.node && self.mode() == Mode::Auto => {
                Err("--node takes --mode sync or --mode async".into())
            }
            _ if self.node && self.replicas() < 2 => {
                Err("--node needs at least three machines, so --replicas takes 2 to 4".into())
            }
            _ => Ok(()),
        }
    }
}

fn directive(line: &str) -> Result<String, String> {
    let words = resp::split_args(line.as_bytes()).unwrap_or_default();
    if words.len() < 2 || line.contains(['\n', '\r']) {
        return Err("expected one line with a directive and its value".into());
    }
    let name = String::from_utf8_lossy(&words[0]).to_ascii_lowercase();
    if name.contains("announce") || RESERVED.split(' ').any(|reserved| reserved == name) {
        return Err(format!("the drill controls `{name}` itself"));
    }
    Ok(line.to_owned())
}
