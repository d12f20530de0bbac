//! Servers that do not belong to the set-up, and nodes that refuse commands or connections.

use super::{NODE_PORT, Program, World};
use crate::HostId;
use crate::client::Connection;
use os::time::Duration;
use resp::Value;

const PASSWORD: &str = "rotated";

/// Why a node turns its sentinels or peers away.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refusal {
    /// It is above `maxmemory`.
    OutOfMemory,
    /// CLIENT PAUSE holds all commands.
    Paused,
    /// CLIENT PAUSE holds writes.
    WritesPaused,
    /// It has a password that nobody knows yet.
    Password,
    /// It is at `maxclients`.
    MaxClients,
}

impl Refusal {
    /// All kinds.
    pub const ALL: [Refusal; 5] = [
        Refusal::OutOfMemory,
        Refusal::Paused,
        Refusal::WritesPaused,
        Refusal::Password,
        Refusal::MaxClients,
    ];
}

impl World {
    /// Like [`Self::add`], but checkers, random faults and lists such as [`Self::nodes`] skip the host.
    pub fn add_outsider(&mut self, program: Program, config: &str) -> HostId {
        let host = self.add(program, config);
        self.machines[host].is_outsider = true;
        self.sim.set_ip(host, [10, 2, 0, host as u8].into());
        host
    }

    /// Starts an unrelated server with a key of its own.
    pub fn add_stranger(&mut self) -> HostId {
        let host = self.add_outsider(Program::Node, "");
        self.start(host);
        self.run_until(1000, |world| world.is_master(host));
        self.must(host, &["SET", "foreign", "data"]);
        // Otherwise a client with the old address would write here for good, which no server can prevent.
        self.must(host, &["CONFIG", "SET", "min-replicas-to-write", "9"]);
        host
    }

    /// It is a violation if the stranger was reconfigured, or if its key has reached one of our nodes.
    pub fn check_stranger(&mut self, stranger: HostId) {
        for host in self.nodes().into_iter().chain([stranger]) {
            let has_key = self.command(host, &["EXISTS", "foreign"]) == Value::Int(1);
            if self.is_clean() && (has_key != (host == stranger) || !self.is_master(stranger)) {
                self.violation(format!(
                    "the stranger node{stranger} was mixed up with the group, seen at node{host}"
                ));
            }
        }
    }

    /// Starts a second server on a copy of the node's disk.
    pub fn add_copy(&mut self, node: HostId) -> HostId {
        let copy = self.add_outsider(self.machines[node].program, "");
        self.machines[copy].config = self.machines[node].config.clone();
        self.restore(copy, self.backup(node));
        self.start(copy);
        copy
    }

    /// The node refuses for `ms`, or until it restarts.
    pub fn refuse(&mut self, node: HostId, refusal: Refusal, ms: u64) {
        self.disturb(node, &format!("refuses for {ms} ms: {refusal:?}"));
        self.machines[node].refuses_until_us =
            self.machines[node].refuses_until_us.max(self.now_us() + ms * 1000);
        match refusal {
            Refusal::Paused => drop(self.send(node, &["CLIENT", "PAUSE", &ms.to_string()])),
            Refusal::WritesPaused => {
                drop(self.send(node, &["CLIENT", "PAUSE", &ms.to_string(), "WRITE"]))
            }
            Refusal::OutOfMemory => self.set_for(node, ms, "maxmemory", ["1", "0"]),
            Refusal::Password => self.set_for(node, ms, "requirepass", [PASSWORD, ""]),
            Refusal::MaxClients => {
                self.set_maxclients(node, 1);
                self.after(ms, move |world| world.set_maxclients(node, 10_000));
            }
        }
        if matches!(refusal, Refusal::Password | Refusal::MaxClients) {
            // These two affect new connections only.
            self.after(100, move |world| world.reset_between(&world.sentinels(), node));
        }
    }

    /// Not by CONFIG SET, because the operator could not connect to undo it.
    fn set_maxclients(&mut self, host: HostId, maxclients: u32) {
        self.node(host, |node| {
            node.set_config(config::Config { maxclients, ..node.base.settings().config.clone() })
        });
    }

    fn set_for(
        &mut self,
        node: HostId,
        ms: u64,
        directive: &'static str,
        [during, afterwards]: [&'static str; 2],
    ) {
        let (name, operator) = (self.sim.name(node), self.operator());
        let set = move |value| {
            let mut connection =
                Connection::open(os::net::resolve(&name, NODE_PORT).ok()?.next()?, 30_000).ok()?;
            connection.call(&["AUTH", PASSWORD]).ok()?;
            connection
                .call(&["CONFIG", "SET", directive, value])
                .ok()
                .filter(|reply| matches!(reply, Value::Simple(_)))
        };
        self.sim.spawn(operator, "refusal", move || {
            let until = os::time::Instant::now() + Duration::from_millis(ms);
            set(during);
            os::thread::sleep(until - os::time::Instant::now());
            while set(afterwards).is_none() {
                os::thread::sleep(Duration::from_millis(200));
            }
        });
    }
}

/// Removes what CONFIG REWRITE has saved of a [`Refusal`].
pub(super) fn without_refusals(config: &str) -> String {
    let is_refusal = |line: &str| {
        ["maxmemory ", "maxclients ", "requirepass ", "user default "]
            .iter()
            .any(|start| line.starts_with(start))
    };
    config.split_inclusive('\n').filter(|line| !is_refusal(line)).collect()
}
