//! Machines of `redoubt node` on free ports of the loopback interface.

use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};

use crate::bench::{TIMEOUT, retry};
use crate::paths;
use crate::server::{Program, Server, free_port};
use crate::wire::Client;

/// They are killed when dropped.
pub struct Machines {
    /// Each has its client port.
    pub servers: Vec<Server>,
    program: Program,
    /// The data, Sentinel and bus port of each.
    ports: Vec<[u16; 3]>,
    shards: Option<usize>,
    directives: Vec<(&'static str, String)>,
}

impl Machines {
    /// Starts three, and does not wait.
    pub fn launch(binary: &Path, directives: &[(&'static str, &str)]) -> Result<Machines> {
        Machines::with_shards(binary, directives, None)
    }

    /// The same with three for each shard.
    pub fn with_shards(
        binary: &Path,
        directives: &[(&'static str, &str)],
        shards: Option<usize>,
    ) -> Result<Machines> {
        Machines::of_program(Program::machine(binary), directives, shards)
    }

    /// The same for any command line of `redoubt node`.
    pub fn of_program(
        program: Program,
        directives: &[(&'static str, &str)],
        shards: Option<usize>,
    ) -> Result<Machines> {
        let count = 3 * shards.unwrap_or(1);
        let ports = (0..count)
            .map(|_| Ok([free_port()?, free_port()?, free_port()?]))
            .collect::<Result<_>>()?;
        let mut all = Machines {
            servers: Vec::new(),
            program,
            ports,
            shards,
            directives: directives.iter().map(|(name, value)| (*name, value.to_string())).collect(),
        };
        (0..count).try_for_each(|at| all.start(at))?;
        Ok(all)
    }

    /// Starts one machine, with its directory if it has run before.
    pub fn start(&mut self, at: usize) -> Result<()> {
        let peers = Vec::from_iter((0..self.ports.len()).map(|at| self.address(at))).join(",");
        let [data, sentinel, bus] = self.ports[at].map(|port| port.to_string());
        let own = [("peers", &*peers), ("data-port", &data), ("sentinel-port", &sentinel)];
        let (shards, mut directives) = (self.shards.map(|it| it.to_string()), own.to_vec());
        directives.extend(self.directives.iter().map(|(name, value)| (*name, &**value)));
        directives
            .extend(shards.iter().flat_map(|count| [("shards", &**count), ("cluster-port", &bus)]));
        match self.servers.get_mut(at) {
            Some(server) => server.restart(&self.program, &directives)?,
            None => self.servers.push(Server::launch(&self.program, &directives)?),
        }
        Ok(())
    }

    /// The address under which peers and `redoubt group` know a machine.
    pub fn address(&self, at: usize) -> String {
        format!("127.0.0.1:{}", self.ports[at][1])
    }

    /// A connection to a machine's own data node.
    pub fn data_node(&self, at: usize) -> Result<Client> {
        Client::connect(self.ports[at][0], TIMEOUT)
    }

    /// The masters that have replicas.
    pub fn masters(&self) -> Vec<usize> {
        let replicas = |at| self.data_node(at)?.info_field("replication", "connected_slaves");
        (0..self.servers.len()).filter(|at| replicas(*at).is_ok_and(|it| it != "0")).collect()
    }

    /// A replica of this master.
    pub fn replica_of(&self, master: usize) -> Result<usize> {
        let port = |at| self.data_node(at)?.info_field("replication", "master_port");
        (0..self.servers.len())
            .find(|at| port(*at).is_ok_and(|it| it == self.ports[master][0].to_string()))
            .context("no replica")
    }

    /// Waits until all three are in sync, and returns the master.
    pub fn wait_whole(&self) -> Result<usize> {
        let master = retry(Duration::from_millis(100), || {
            for server in &self.servers {
                let copies = server.client()?.info_field("replication", "sync_copies")?;
                ensure!(copies == "3", "the group has {copies} copies");
            }
            let role = |at| self.data_node(at)?.info_field("replication", "role");
            (0..self.servers.len())
                .find(|at| role(*at).is_ok_and(|role| role == "master"))
                .context("no master")
        });
        master.with_context(|| self.servers[0].log_tail())
    }

    /// Waits until the group is healthy, and returns a master.
    pub fn settle(&self) -> Result<usize> {
        self.operate("status")?;
        self.wait_whole()
    }

    /// Runs `redoubt group` until the group's state lets it succeed.
    pub fn operate(&self, verb: &str) -> Result<()> {
        retry(Duration::from_millis(200), || {
            let mut command = Command::new(paths::redoubt_binary());
            command
                .arg("group")
                .args(verb.split(' '))
                .args(["--host", &self.address(0)])
                .env_remove("REDOUBT_PASSWORD");
            let output = command.output()?;
            let text = [output.stdout, output.stderr].concat();
            ensure!(output.status.success(), "group {verb}: {}", String::from_utf8_lossy(&text));
            Ok(())
        })
    }
}
