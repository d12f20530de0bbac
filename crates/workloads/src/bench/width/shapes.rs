//! The arrangements of servers that `width` measures, each beside the peers' nearest equivalent.

use std::time::Duration;

use anyhow::Result;

use crate::bench::peers::{AOF, machine_alone};
use crate::bench::sync_mode::start_replicated;
use crate::machines::Machines;
use crate::paths;
use crate::server::{Program, Server};

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Shape {
    Server,
    Machine,
    Group,
    Shard,
    /// A group with the threads of machines that have 16 cores. All of the master's workers serve.
    Workers,
}

/// The servers of one program.
pub struct Side {
    pub servers: Vec<Server>,
    /// Where the clients connect.
    pub port: u16,
    /// The replicas that may still be working when a client has its reply.
    pub lagging_replicas: usize,
}

impl Side {
    fn of(servers: Vec<Server>, entrance: usize, lagging_replicas: usize) -> Side {
        Side { port: servers[entrance].port, servers, lagging_replicas }
    }

    pub fn alone(server: Server) -> Side {
        Side::of(vec![server], 0, 0)
    }

    pub fn cost(&self, work: impl FnOnce() -> Result<()>) -> Result<f64> {
        cost(&self.servers, work)
    }
}

/// The CPU microseconds of all servers during `work`.
pub fn cost(servers: &[Server], work: impl FnOnce() -> Result<()>) -> Result<f64> {
    let total = || servers.iter().map(Server::run_micros).sum::<Result<f64>>();
    let before = total()?;
    work()?;
    // The kernel books a thread's time when it goes to sleep.
    std::thread::sleep(Duration::from_micros(300));
    Ok(total()? - before)
}

impl Shape {
    /// Redoubt's side comes first. A client of several machines connects to one that is not the master.
    pub fn start(self, programs: &[Program]) -> Result<Vec<Side>> {
        let machines = |more: &[_], shards| {
            let all =
                Machines::with_shards(&paths::redoubt_binary(), &[&AOF, more].concat(), shards)?;
            let master = all.wait_whole()?;
            if self == Shape::Workers {
                // The balancer would use one worker for these loads, and more only for a load that saturates it.
                all.data_node(master)?.expect_ok(&["DEBUG", "ACTIVE-WORKERS", "16"])?;
            }
            anyhow::Ok(Side::of(all.servers, (master + 1) % 3, 0))
        };
        let ours = match self {
            Shape::Server => Side::alone(Server::start(&programs[0], &[])?),
            Shape::Machine => Side::alone(machine_alone()?),
            Shape::Group => machines(&[], None)?,
            Shape::Shard => machines(&[], Some(1))?,
            Shape::Workers => machines(
                &[("threads", "16"), ("router-threads", "8"), ("enable-debug-command", "yes")],
                None,
            )?,
        };
        let peers = programs[1..].iter().map(|peer| match self {
            Shape::Server => Ok(Side::alone(Server::start(peer, &[])?)),
            Shape::Machine => Ok(Side::alone(Server::start(peer, &AOF)?)),
            _ => Ok(Side::of(start_replicated(peer, &AOF)?, 0, 2)),
        });
        std::iter::once(Ok(ours)).chain(peers).collect()
    }
}
