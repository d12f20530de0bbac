//! Three machines of `redoubt node` on free ports of the loopback interface.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, ensure};

use crate::bench::{TIMEOUT, retry};
use crate::server::{Program, Server, free_port};
use crate::wire::Client;

/// They are killed when dropped.
pub struct Machines {
    /// Each has its client port.
    pub servers: Vec<Server>,
    program: Program,
    /// The data port and the Sentinel port of each.
    ports: Vec<[u16; 2]>,
    directives: Vec<(&'static str, &'static str)>,
}

impl Machines {
    /// Starts them, and does not wait.
    pub fn launch(binary: &Path, directives: &[(&'static str, &'static str)]) -> Result<Machines> {
        let ports = (0..3).map(|_| Ok([free_port()?, free_port()?])).collect::<Result<_>>()?;
        let mut all = Machines {
            servers: Vec::new(),
            program: Program::machine(binary),
            ports,
            directives: directives.to_vec(),
        };
        (0..3).try_for_each(|at| all.start(at))?;
        Ok(all)
    }

    /// Starts one machine, with its directory if it has run before.
    pub fn start(&mut self, at: usize) -> Result<()> {
        let peers = [0, 1, 2].map(|at| self.address(at)).join(",");
        let [data, sentinel] = self.ports[at].map(|port| port.to_string());
        let own = [("peers", &*peers), ("data-port", &data), ("sentinel-port", &sentinel)];
        let directives = [&own[..], &self.directives].concat();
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

    /// Waits until all three are in sync, and returns the master.
    pub fn wait_whole(&self) -> Result<usize> {
        let master = retry(Duration::from_millis(100), || {
            for server in &self.servers {
                let copies = server.client()?.info_field("replication", "sync_copies")?;
                ensure!(copies == "3", "the group has {copies} copies");
            }
            let role = |at| self.data_node(at)?.info_field("replication", "role");
            (0..3).find(|at| role(*at).is_ok_and(|role| role == "master")).context("no master")
        });
        master.with_context(|| self.servers[0].log_tail())
    }
}
