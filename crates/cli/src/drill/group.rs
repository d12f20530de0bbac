//! The servers of a drill: their configuration, forming the group or cluster, and waiting for it.
//!
//! Machine `i` has data node `i` and sentinel `i`, as far as these exist. Node `i` belongs to shard `i % shards`.

use std::io;
use std::net::{IpAddr, TcpStream};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use net::Client;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use topology::{Link, Login, Member};

use super::health;
use super::network::{self, Endpoint, Network};
use super::options::{Mode, Options, Shape};
use super::process::Process;

/// The group's name at the sentinels.
pub const NAME: &str = "drill";
const SENTINELS: usize = 3;
const SLOTS: usize = 16_384;
const POLL: Duration = Duration::from_millis(50);
/// The timeout of the drill's own queries.
const QUERY_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a group may take to form or recover, in addition to ten times `--down-after`.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(90);

/// All servers. Dropping it kills them.
pub struct Group<'a> {
    pub options: &'a Options,
    pub network: Arc<Network>,
    pub machines: Vec<IpAddr>,
    pub sentinels: Vec<Process>,
    pub nodes: Vec<Process>,
    pub router: Option<Process>,
    /// Random, to keep other local users out.
    pub password: String,
    interrupted: Arc<AtomicBool>,
}

/// How to connect from a machine and log in.
pub fn connection(from: IpAddr, password: &str, timeout: Duration) -> topology::Options {
    let (login, source) = (Some(Login::password(password)), Some(from));
    topology::Options { login, source, timeout, ..Default::default() }
}

fn random_id() -> io::Result<String> {
    crate::up::random_id().ok_or_else(|| io::Error::other("cannot read /dev/urandom"))
}

/// Where the processes are asked for the master, separated by commas.
fn contacts(processes: &[Process]) -> String {
    processes.iter().map(|one| one.contact().public.to_string()).collect::<Vec<_>>().join(",")
}

impl<'a> Group<'a> {
    /// Starts everything in `dir` and waits until it is healthy.
    pub fn start(
        options: &'a Options,
        dir: &Path,
        interrupted: Arc<AtomicBool>,
    ) -> io::Result<Group<'a>> {
        // Connections pile up at the proxies during a partition. The usual limit suffices for short ones.
        let limit = getrlimit(Resource::Nofile);
        let _ = setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, ..limit });

        let nodes = options.shards() * (options.replicas() + 1);
        let machines: Vec<IpAddr> =
            (1..=nodes.max(SENTINELS) as u8).map(network::machine).collect();
        let processes = |word: &str, count: usize| -> io::Result<Vec<Process>> {
            (0..count)
                .map(|at| {
                    Process::new(dir, format!("{word}-{}", at + 1), machines[at], options.shape())
                })
                .collect()
        };
        let mut group = Group {
            options,
            network: Arc::default(),
            sentinels: processes(
                "sentinel",
                if options.shape() == Shape::Sentinel { SENTINELS } else { 0 },
            )?,
            nodes: processes("node", nodes)?,
            router: None,
            machines,
            password: random_id()?,
            interrupted,
        };
        for at in 0..nodes {
            let lines = if options.node { group.machine_lines() } else { group.node_lines(at) };
            group.nodes[at].configure(&group.password, &lines)?;
            group.start_node(at)?;
        }
        match options.shape() {
            Shape::Sentinel => group.start_sentinels()?,
            Shape::Cluster => group.form_cluster()?,
            Shape::Node if options.mode() == Mode::Async => group.leave_sync_mode()?,
            Shape::Node => {}
        }
        group.wait("forming the group", health::masters)?;
        if options.router {
            group.start_router(dir)?;
        }
        Ok(group)
    }

    /// The processes that have a sentinel.
    pub fn voters(&self) -> &[Process] {
        if self.options.node { &self.nodes } else { &self.sentinels }
    }

    /// A new group of machines is always in sync mode.
    fn leave_sync_mode(&mut self) -> io::Result<()> {
        let master =
            self.wait("forming the group", |group| health::master_of(group, 0, Mode::Sync))?;
        self.tell(master, "CONFIG SET replication-mode async").map(drop)
    }

    fn start_router(&mut self, dir: &Path) -> io::Result<()> {
        let sources = contacts(if self.options.cluster { &self.nodes } else { self.voters() });
        let mut router =
            Process::new(dir, "router".into(), super::router::MACHINE, Shape::Sentinel)?;
        match self.options.cluster {
            true => router.spawn_router(&["--cluster", &sources], &self.password)?,
            false => {
                router.spawn_router(&["--sentinel", &sources, "--master", NAME], &self.password)?
            }
        }
        let address = self.router.insert(router).port.private;
        self.wait("starting the router", |_| TcpStream::connect(address)).map(drop)
    }

    fn machine_lines(&self) -> String {
        let Options { down_after, config, .. } = self.options;
        let (peers, config) = (contacts(&self.nodes), config.join("\n"));
        format!("peers {peers}\nname {NAME}\ndown-after-milliseconds {down_after}\n{config}")
    }

    fn node_lines(&self, at: usize) -> String {
        let (node, first) = (&self.nodes[at], self.nodes[0].port.public);
        let (ip, port) = (node.port.public.ip(), node.port.public.port());
        let mut lines = vec![
            "appendonly yes\nsave \"\"\nrepl-diskless-sync-delay 0".into(),
            format!(
                "masterauth {}\nreplica-announce-ip {ip}\nreplica-announce-port {port}",
                self.password
            ),
        ];
        if let Some(bus) = &node.bus {
            lines.extend([
                format!("cluster-enabled yes\ncluster-node-timeout {}", self.options.down_after),
                format!("cluster-announce-ip {ip}\ncluster-announce-port {port}"),
                format!(
                    "cluster-port {}\ncluster-announce-bus-port {}",
                    bus.private.port(),
                    bus.public.port()
                ),
                // Replicas stay in their shards.
                "cluster-migration-barrier 100".into(),
            ]);
        } else if at > 0 {
            lines.push(format!("replicaof {} {}", first.ip(), first.port()));
        }
        // Other servers do not know the directive.
        if self.options.server.as_deref().is_none_or(super::process::is_redoubt) {
            lines.push(format!("replication-mode {}", self.options.mode().word()));
        }
        lines.extend_from_slice(&self.options.config);
        lines.join("\n")
    }

    /// Starts a data node, and its proxies once it listens.
    pub fn start_node(&mut self, at: usize) -> io::Result<()> {
        let role = if self.options.node { "node" } else { "server" };
        self.nodes[at].spawn(self.options.server.as_deref(), role)?;
        self.wait("starting a node", |group| {
            TcpStream::connect(group.nodes[at].contact().private)
        })?;
        self.nodes[at].open(&self.network)
    }

    fn start_sentinels(&mut self) -> io::Result<()> {
        // A Redis sentinel would find later replicas only after ten seconds.
        self.wait("starting replication", |group| health::master_of(group, 0, Mode::Async))?;
        let (master, options) = (self.nodes[0].port.public, self.options);
        for at in 0..self.sentinels.len() {
            let own = self.sentinels[at].port.public;
            let lines = [
                format!("monitor {NAME} {} {} 2", master.ip(), master.port()),
                format!("auth-pass {NAME} {}", self.password),
                format!("down-after-milliseconds {NAME} {}", options.down_after),
                format!("failover-timeout {NAME} {}", 2000 + 2 * options.down_after),
                format!("announce-ip {}", own.ip()),
                format!("announce-port {}", own.port()),
                // With an ID it does not wait, as one that lost its state would, before it votes.
                format!("myid {}", random_id()?),
            ];
            self.sentinels[at].configure(
                &self.password,
                &lines.map(|line| format!("sentinel {line}")).join("\n"),
            )?;
            self.sentinels[at]
                .spawn(options.sentinel.as_deref().or(options.server.as_deref()), "sentinel")?;
            self.wait("starting a sentinel", |group| {
                TcpStream::connect(group.sentinels[at].port.private)
            })?;
            self.sentinels[at].open(&self.network)?;
        }
        Ok(())
    }

    fn form_cluster(&mut self) -> io::Result<()> {
        let shards = self.options.shards();
        let mut ids = Vec::new();
        for at in 0..self.nodes.len() {
            ids.push(self.tell(at, "CLUSTER MYID")?);
            self.tell(at, &format!("CLUSTER SET-CONFIG-EPOCH {}", at + 1))?;
            if at < shards {
                let (first, last) = (at * SLOTS / shards, (at + 1) * SLOTS / shards - 1);
                self.tell(at, &format!("CLUSTER ADDSLOTSRANGE {first} {last}"))?;
            }
            for other in 0..at {
                let Process { port, bus: Some(bus), .. } = &self.nodes[other] else { continue };
                let meet = format!(
                    "CLUSTER MEET {} {} {}",
                    port.public.ip(),
                    port.public.port(),
                    bus.public.port()
                );
                self.tell(at, &meet)?;
            }
        }
        (shards..ids.len()).try_for_each(|at| {
            self.tell(at, &format!("CLUSTER REPLICATE {}", ids[at % shards])).map(drop)
        })
    }

    /// Repeats a command until the node accepts it.
    fn tell(&mut self, at: usize, line: &str) -> io::Result<String> {
        let words: Vec<&str> = line.split(' ').collect();
        let reply = self.wait(line, |group| group.connect(&group.nodes[at])?.call_ok(&words))?;
        Ok(reply.as_str().unwrap_or_default().to_owned())
    }

    /// The nodes of a shard.
    pub fn shard(&self, shard: usize) -> impl Iterator<Item = usize> + use<> {
        (shard..self.nodes.len()).step_by(self.options.shards())
    }

    /// A connection that bypasses the proxy.
    pub fn link(&self, process: &Process, port: &Endpoint) -> io::Result<Link> {
        let address = port.private;
        Link::open(
            &Member::seed(address.into()),
            &connection(address.ip(), &self.password, QUERY_TIMEOUT),
        )
        .map_err(|error| io::Error::other(format!("{}: {error}", process.name)))
    }

    /// The same, for single commands.
    pub fn connect(&self, process: &Process) -> io::Result<Client> {
        Ok(self.link(process, &process.port)?.client)
    }

    /// Repeats `attempt` until it succeeds. A timeout is reported with the last error.
    pub fn wait<T>(
        &mut self,
        what: &str,
        attempt: impl Fn(&Self) -> io::Result<T>,
    ) -> io::Result<T> {
        let (began, timeout) = (
            Instant::now(),
            RECOVERY_TIMEOUT + Duration::from_millis(10 * self.options.down_after),
        );
        loop {
            match attempt(self) {
                Ok(value) => return Ok(value),
                Err(error) if began.elapsed() > timeout => {
                    return Err(io::Error::other(format!(
                        "gave up after {} s of {what}: {error}",
                        timeout.as_secs()
                    )));
                }
                Err(_) => self.sleep(POLL)?,
            }
        }
    }

    /// Sleeps. Fails early on Ctrl-C, or if a server exits by itself.
    pub fn sleep(&mut self, duration: Duration) -> io::Result<()> {
        let began = Instant::now();
        while let Some(left) = duration.checked_sub(began.elapsed()) {
            if self.interrupted.load(Ordering::Relaxed) {
                return Err(io::Error::new(io::ErrorKind::Interrupted, "interrupted"));
            }
            self.nodes
                .iter_mut()
                .chain(&mut self.sentinels)
                .chain(&mut self.router)
                .try_for_each(Process::check_running)?;
            std::thread::sleep(left.min(POLL));
        }
        Ok(())
    }
}
