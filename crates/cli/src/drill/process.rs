//! One server of a drill. Signals go only to a child that has not been reaped, so never to another process.

use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::process::Child;
use std::sync::Arc;
use std::{fs, io};

use rustix::process::{Pid, Signal, kill_process};

use super::network::{Endpoint, Network};
use super::options::Shape;
use crate::up::{child_command, last_lines, own_program, spawn_machine, status_text};

/// Whether a program takes Redoubt's subcommands, judged by its name.
pub fn is_redoubt(program: &Path) -> bool {
    program.file_name().is_some_and(|name| name.to_string_lossy().starts_with("redoubt"))
}

/// The further ports of `redoubt node`.
pub struct Embedded {
    pub router: Endpoint,
    pub sentinel: Endpoint,
}

/// A data node, a sentinel, the router or a `redoubt node`. Dropping it kills the process.
pub struct Process {
    /// `node-1`, `sentinel-2`
    pub name: String,
    /// The port for clients, replicas and sentinels.
    pub port: Endpoint,
    /// The cluster bus.
    pub bus: Option<Endpoint>,
    pub embedded: Option<Embedded>,
    dir: PathBuf,
    child: Option<Child>,
}

impl Process {
    /// Creates its directory below `parent` and reserves its ports.
    pub fn new(parent: &Path, name: String, machine: IpAddr, shape: Shape) -> io::Result<Process> {
        let dir = std::path::absolute(parent.join(&name))?;
        fs::create_dir(&dir)?;
        let bus = (shape == Shape::Cluster).then(|| Endpoint::reserve(machine)).transpose()?;
        let twin = || Endpoint::reserve_twin(machine);
        let (port, embedded) = match shape {
            Shape::Node => (twin()?, Some(Embedded { router: twin()?, sentinel: twin()? })),
            _ => (Endpoint::reserve(machine)?, None),
        };
        Ok(Process { name, port, bus, embedded, dir, child: None })
    }

    /// The port that answers first after a start: the embedded sentinel's, if there is one.
    pub fn contact(&self) -> &Endpoint {
        self.embedded.as_ref().map_or(&self.port, |embedded| &embedded.sentinel)
    }

    fn endpoints(&mut self) -> impl Iterator<Item = &mut Endpoint> {
        let embedded = self.embedded.iter_mut().flat_map(|it| [&mut it.router, &mut it.sentinel]);
        self.bus.iter_mut().chain([&mut self.port]).chain(embedded)
    }

    /// Writes the configuration file: its addresses and password, then `lines`.
    pub fn configure(&self, password: &str, lines: &str) -> io::Result<()> {
        let (ip, port) = (self.port.private.ip(), self.port.private.port());
        let source = self.port.public.ip();
        let ports = match &self.embedded {
            None => format!("port {port}"),
            Some(Embedded { router, sentinel }) => format!(
                "announce {source}\nport {}\ndata-port {port}\nsentinel-port {}",
                router.private.port(),
                sentinel.private.port()
            ),
        };
        let text = format!(
            "bind {ip}\nbind-source-addr {source}\n{ports}\nrequirepass {password}\n{lines}\n"
        );
        fs::write(self.dir.join("server.conf"), text)
    }

    /// Starts `program`, or this binary, as a `server`, `sentinel` or `node`.
    pub fn spawn(&mut self, program: Option<&Path>, role: &str) -> io::Result<()> {
        let mut command = child_command(&self.dir.join("log"))?;
        let path = match program {
            // Links stay unresolved: Redis decides by its name what to be.
            Some(path) if path.components().count() > 1 => std::path::absolute(path)?,
            Some(name) => name.to_owned(),
            None => own_program(),
        };
        let conf = self.dir.join("server.conf");
        if role == "node" {
            self.child = Some(spawn_machine(command, &path, &conf)?);
            return Ok(());
        }
        command.arg(path);
        if program.is_none_or(is_redoubt) {
            command.arg(role).arg(conf);
        } else {
            command.arg(conf).args((role == "sentinel").then_some("--sentinel"));
        }
        self.child = Some(command.spawn()?);
        Ok(())
    }

    /// Starts this binary as a router with these further arguments. Clients reach it without a proxy.
    pub fn spawn_router(&mut self, arguments: &[&str], password: &str) -> io::Result<()> {
        let (ip, port) = (self.port.private.ip().to_string(), self.port.private.port().to_string());
        let mut command = child_command(&self.dir.join("log"))?;
        command.arg(own_program()).args(["router", "--bind", &ip, "--port", &port]).args(arguments);
        for (name, _) in std::env::vars_os() {
            if name.as_encoded_bytes().starts_with(b"REDOUBT_ROUTER_") {
                command.env_remove(name);
            }
        }
        self.child = Some(command.env("REDOUBT_ROUTER_PASSWORD", password).spawn()?);
        Ok(())
    }

    /// Makes it reachable.
    pub fn open(&mut self, network: &Arc<Network>) -> io::Result<()> {
        self.endpoints().try_for_each(|endpoint| endpoint.open(network))
    }

    /// Sends SIGKILL and waits for the exit.
    pub fn kill(&mut self) {
        self.endpoints().for_each(Endpoint::close);
        if let Some(mut child) = self.child.take() {
            // Both fail only if it is gone already.
            let _ = child.kill();
            let _ = child.wait();
        }
    }

    /// Sends a signal, if it runs.
    pub fn signal(&self, signal: Signal) -> io::Result<()> {
        Ok(self.child.iter().try_for_each(|child| kill_process(Pid::from_child(child), signal))?)
    }

    /// Deletes the RDB and the AOF. The configuration and the node's identity stay.
    pub fn delete_data(&self) -> io::Result<()> {
        [
            fs::remove_file(self.dir.join("dump.rdb")),
            fs::remove_dir_all(self.dir.join("appendonlydir")),
        ]
        .into_iter()
        .filter(|result| {
            !result.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::NotFound)
        })
        .collect()
    }

    /// Fails with the end of its log if it has exited by itself.
    pub fn check_running(&mut self) -> io::Result<()> {
        let Some(status) = self.child.as_mut().map(Child::try_wait).transpose()?.flatten() else {
            return Ok(());
        };
        self.child = None;
        let log = last_lines(&self.dir.join("log"));
        Err(io::Error::other(format!(
            "{} {}. The end of its log:\n{log}",
            self.name,
            status_text(status)
        )))
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.kill();
    }
}
