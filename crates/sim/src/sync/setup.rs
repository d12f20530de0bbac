//! The servers and clients of a seed.

use super::load::{Habit, add_client};
use super::{Switch, recovery};
use crate::chaos::pick;
use crate::client::Route;
use crate::{Hardware, Program, World, cluster, group};
use std::fmt;
use stdx::Prng;

/// Which servers run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Topology {
    /// A Sentinel group of three data nodes.
    Three,
    /// A Sentinel group of two data nodes.
    Two,
    /// Three shards with one or two replicas each.
    Cluster,
}

/// `replication-mode`
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    /// Shows that the checks find losses.
    Async,
    /// Must pass them.
    Sync,
    /// Must pass them too, unless it announces an asynchronous failover.
    Auto,
}

impl Mode {
    /// The directive's value.
    pub fn word(self) -> &'static str {
        match self {
            Mode::Async => "async",
            Mode::Sync => "sync",
            Mode::Auto => "auto",
        }
    }
}

/// Whether a node with these directives takes part in sync mode.
pub(crate) fn may_have_record(config: &str) -> bool {
    [Mode::Sync, Mode::Auto].iter().any(|mode| config.contains(&mode.to_string()))
}

impl fmt::Display for Mode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "replication-mode {}", self.word())
    }
}

/// What the data nodes save.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Persistence {
    /// Nothing.
    Off,
    /// An RDB, every few seconds and at shutdown.
    Snapshots,
    /// An AOF with `appendfsync everysec`.
    EverySecond,
    /// An AOF with `appendfsync always`.
    Always,
}

impl Persistence {
    pub(super) fn directives(self) -> &'static str {
        match self {
            Persistence::Off => "save \"\"",
            Persistence::Snapshots => "save 2 1",
            Persistence::EverySecond => "save \"\"\nappendonly yes",
            Persistence::Always => "save \"\"\nappendonly yes\nappendfsync always",
        }
    }
}

/// The settings of a run.
#[derive(Clone, Debug)]
pub struct Options {
    /// Decides everything that is not listed here.
    pub seed: u64,
    /// Which servers run.
    pub topology: Topology,
    /// How they replicate.
    pub mode: Mode,
    /// What they save.
    pub persistence: Persistence,
    /// `down-after-milliseconds` or `cluster-node-timeout`
    pub timeout_ms: u64,
    /// `sync-ack-timeout`
    pub ack_timeout_ms: u64,
    /// How the servers get into sync mode.
    pub switch: Switch,
    /// One long fault comes before the short ones.
    pub has_outage: bool,
    /// Servers restart at new addresses.
    pub changes_addresses: bool,
    /// After the faults, some servers stay down until the others have served.
    pub leaves_servers_down: bool,
    /// A last phase destroys every copy of some data.
    pub ends_in_disaster: bool,
    /// The nodes have `group-settings yes`, and users and settings change all the time.
    pub shares_settings: bool,
    /// A cluster gets a fourth shard before the faults, and loses it after them.
    pub resizes: bool,
}

impl Options {
    /// The settings of a seed, in `sync` mode.
    pub fn new(topology: Topology, seed: u64) -> Options {
        use Persistence::{Always, EverySecond, Off, Snapshots};
        let prng = &mut Prng::new(seed ^ 0x5c_0f75);
        Options {
            seed,
            topology,
            mode: Mode::Sync,
            persistence: pick(prng, &[Off, Snapshots, EverySecond, Always]),
            // The shortest is below the read lease, so that a successor has to wait for it.
            timeout_ms: pick(prng, &[120, 300, 500]),
            ack_timeout_ms: pick(prng, &[100, 300, 1000]),
            switch: match seed % 10 {
                3 => Switch::On,
                7 => Switch::OffAndOn,
                _ => Switch::Never,
            },
            has_outage: prng.chance(35),
            changes_addresses: prng.chance(30),
            leaves_servers_down: prng.chance(50),
            ends_in_disaster: seed.is_multiple_of(8),
            shares_settings: false,
            resizes: topology == Topology::Cluster && seed % 3 == 2,
        }
    }

    /// The mode in which a whole run starts.
    pub(super) fn first_mode(&self) -> Mode {
        if self.switch == Switch::On { Mode::Async } else { self.mode }
    }

    fn config(&self, prng: &mut Prng) -> String {
        let persistence = self.persistence.directives();
        let sync = format!(
            "sync-ack-timeout {}\nsync-min-copies {}",
            self.ack_timeout_ms,
            pick(prng, &["auto", "auto", "2"])
        );
        // The cron visits every database of every stripe, which would be a fifth of the run's cost.
        format!(
            "{}\n{}\n{persistence}\nthreads {}\ndatabases 1\nrepl-timeout 5\n\
             repl-ping-replica-period 1\nauto-aof-rewrite-min-size 8kb",
            self.mode,
            if self.mode == Mode::Async { "" } else { &sync },
            prng.between(1, 2),
        )
    }

    /// Starts the servers.
    pub fn start(&self) -> World {
        self.start_in(self.mode)
    }

    pub(super) fn start_in(&self, mode: Mode) -> World {
        let prng = &mut Prng::new(self.seed ^ 0x57a7_7ed0);
        // The last directive counts. The world's checks go by the first.
        let mut config =
            self.config(prng) + if mode == self.mode { "" } else { "\nreplication-mode async" };
        if self.shares_settings {
            config += &format!("\ngroup-settings yes\n{}", crate::settings::CONFIGURED_USER);
        }
        // `auto` needs a replica whose round trip is sometimes under 5 ms.
        let slowest_us = if self.mode == Mode::Auto { 3000 } else { 6000 };
        let hardware = Hardware {
            delay_us: pick(prng, &[(30, 200), (100, 2000), (500, slowest_us)]),
            retransmit_max_us: 800_000,
            ..crate::chaos::hardware(self.seed)
        };
        if self.topology == Topology::Cluster {
            let (replicas, node_timeout) = (pick(prng, &[1, 1, 1, 2]), self.timeout_ms.max(300));
            return cluster::Options {
                hardware,
                masters: 3,
                replicas,
                node_timeout,
                config,
                clients: 0,
            }
            .start();
        }
        let options = group::Options {
            seed: self.seed,
            hardware,
            nodes: if self.topology == Topology::Three { 3 } else { 2 },
            program: pick(
                prng,
                &[Program::Node, Program::NodeFromTemplate, Program::NodeInContainer],
            ),
            config,
            priorities: (0..3).map(|_| pick(prng, &[100, 100, 50])).collect(),
            sentinels: pick(prng, &[3, 3, 3, 3, 3, 3, 4, 5]),
            down_after: self.timeout_ms,
            failover_timeout: pick(prng, &[1000, 2000]),
            crash_grace: pick(prng, &[0, 50, 200]),
            // Only a name leads a server without files to a first master that has moved.
            by_name: prng.chance(40) || self.changes_addresses,
            ..group::Options::default()
        };
        let mut world = options.build();
        world.note(format!("{self:?} {options:?}"));
        world.servers().into_iter().for_each(|host| world.start(host));
        world
    }

    /// The hash tags of the load. In a cluster, every shard starts with at least one.
    pub(crate) fn tags(&self) -> Vec<String> {
        let step = if self.topology == Topology::Cluster { 8 } else { 32 };
        cluster::KEYS.iter().step_by(step).cloned().collect()
    }

    /// How clients find the master.
    pub(super) fn route(&self) -> Route {
        if self.topology == Topology::Cluster { Route::Cluster } else { Route::Sentinels }
    }

    /// A client changes its node only after a failure, so it stays with a replaced master that answers.
    pub(super) fn add_clients(&self, world: &mut World) {
        let (tags, route) = (self.tags(), self.route());
        for habit in [Habit::Writer, Habit::Writer, Habit::Reader, Habit::Consumer] {
            add_client(world, route, habit, &tags, 80);
        }
        if self.topology == Topology::Cluster {
            for tag in tags.chunks(1) {
                add_client(world, route, Habit::Writer, tag, 160);
                add_client(world, route, Habit::Reader, tag, 160);
            }
        } else {
            for node in world.nodes() {
                add_client(world, Route::Node(node), Habit::Writer, &tags, 200);
                add_client(world, Route::Node(node), Habit::Reader, &tags, 100);
            }
        }
    }
}

/// The bytes per second that a node of an idle cluster sends, on all its connections. Each master has
/// one replica.
pub fn idle_traffic(nodes: usize, node_timeout: u64, mode: Mode) -> u64 {
    let config = format!("{mode}\nsave \"\"\ndatabases 1");
    let mut world = cluster::Options {
        masters: nodes / 2,
        node_timeout,
        config,
        clients: 0,
        ..Default::default()
    }
    .start();
    let options = Options { mode, ..Options::new(Topology::Cluster, 1) };
    recovery::wait_for_start(&mut world, &options).expect("the cluster forms");
    let sent = |world: &World| -> u64 {
        world.nodes().into_iter().map(|node| world.sim.sent_bytes(node)).sum()
    };
    world.run_ms(node_timeout);
    let (before, ms) = (sent(&world), 2 * node_timeout);
    world.run_ms(ms);
    world.assert_clean();
    (sent(&world) - before) * 1000 / ms / world.nodes().len() as u64
}
