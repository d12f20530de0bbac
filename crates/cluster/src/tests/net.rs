//! Several machines on a network without delay, with a replication link that follows the network.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use stdx::{MonoMs, UnixMs};

use crate::{
    Cluster, ConnId, Decision, EndpointType, Facts, Flags, Input, Keys, NodeId, NodesConf, Now,
    Options, Output, Query,
};

pub const TIMEOUT: u64 = 5000;
const STEP_MS: u64 = 20;

#[derive(Default)]
pub struct Host {
    pub machine: Option<Cluster>,
    /// The last byte of its IP.
    pub at: u8,
    pub disk: String,
    pub log: String,
    pub facts: Facts,
    pub trouble: Option<&'static str>,
    /// Drops every packet.
    pub silent: bool,
    /// Its bus is behind a proxy that is down.
    pub refuses: bool,
    /// Overrides whether its replication link is up.
    pub linked: Option<bool>,
    pub connects: usize,
    follows: Option<IpAddr>,
}

type End = (usize, ConnId);

/// Hosts 0 to 2 are masters, and host 3 + i replicates host i.
#[derive(Default)]
pub struct Net {
    pub hosts: Vec<Host>,
    pub ms: u64,
    wires: BTreeMap<End, End>,
    serial: u64,
}

pub fn ip(at: u8) -> IpAddr {
    IpAddr::from([10, 0, 0, at])
}

pub fn name(host: usize) -> NodeId {
    let digits = format!("{:x}", host + 1);
    let text = if host < 15 { digits.repeat(40) } else { format!("{digits:0>40}") };
    NodeId::parse(text.as_bytes()).expect("40 hex digits")
}

impl Net {
    pub fn new() -> Net {
        let mut net = Net::default();
        for host in 0..6 {
            let line = |other: usize| {
                let myself = if other == host { "myself," } else { "" };
                let role = match ["0-5000", "5001-10000", "10001-16383"].get(other) {
                    Some(slots) => format!("master - 0 0 {} connected {slots}", other + 1),
                    None => format!("slave {} 0 0 0 connected", name(other - 3)),
                };
                format!("{} 10.0.0.{other}:7000@17000 {myself}{role}\n", name(other))
            };
            net.add(
                host as u8,
                (0..6).map(line).collect::<String>() + "vars currentEpoch 3 lastVoteEpoch 0\n",
            );
        }
        net.run(6000);
        net
    }

    fn now(&self) -> Now {
        Now { mono: MonoMs(1_000_000 + self.ms), unix: UnixMs(1_700_000_000_000 + self.ms as i64) }
    }

    pub fn add(&mut self, at: u8, disk: String) -> usize {
        self.hosts.push(Host { disk, ..Host::default() });
        self.start(self.hosts.len() - 1, at);
        self.hosts.len() - 1
    }

    pub fn start(&mut self, host: usize, at: u8) {
        self.serial += 1;
        let mut options = Options::new(self.serial, name(host), name(host), 7000, 17_000);
        (options.node_timeout, options.validity_factor, options.repl_ping_period) = (TIMEOUT, 1, 1);
        options.hostname = format!("host{host}");
        let conf = NodesConf::parse(self.hosts[host].disk.as_bytes()).expect("a valid file");
        self.hosts[host].machine = Some(Cluster::new(self.now(), conf.as_ref(), options));
        self.hosts[host].at = at;
    }

    pub fn kill(&mut self, host: usize) {
        self.hosts[host].machine = None;
        self.sever(host);
    }

    /// Resets all bus connections of a host.
    pub fn sever(&mut self, host: usize) {
        let cut = self.wires.iter().filter(|(near, far)| near.0 == host || far.0 == host);
        for end in cut.map(|(near, _)| *near).collect::<BTreeSet<End>>() {
            self.wires.remove(&end);
            self.input(end.0, Input::Closed { conn: end.1 });
        }
    }

    pub fn input(&mut self, host: usize, input: Input<'_>) {
        if self.hosts[host].machine.is_some() {
            self.call(host, |machine, now| machine.handle_input(now, input));
        }
    }

    pub fn call<T>(&mut self, host: usize, call: impl FnOnce(&mut Cluster, Now) -> T) -> T {
        let now = self.now();
        call(self.hosts[host].machine.as_mut().expect("it runs"), now)
    }

    pub fn machine(&self, host: usize) -> &Cluster {
        self.hosts[host].machine.as_ref().expect("it runs")
    }

    pub fn flags(&self, host: usize, of: usize) -> Flags {
        let machine = self.machine(host);
        machine.node(machine.find(&name(of)).expect("known")).flags
    }

    /// What a host answers about a key that it does not hold.
    pub fn route(&self, host: usize, slot: u16, asking: bool) -> String {
        let (routes, query) =
            (self.machine(host).routes(EndpointType::Ip), Query { asking, ..Query::default() });
        match routes.decide([slot], query, || Keys { here: 0, missing: 1 }) {
            _ if routes.is_held(slot) => "held".into(),
            Decision::Serve => "served".into(),
            Decision::Refuse(redirect) => redirect.to_string(),
        }
    }

    pub fn run(&mut self, ms: u64) {
        (0..ms / STEP_MS).for_each(|_| self.step());
    }

    /// Runs until a condition holds, which it must within `ms`.
    #[track_caller]
    pub fn within(&mut self, ms: u64, done: impl Fn(&Net) -> bool) {
        let end = self.ms + ms;
        while !done(self) {
            let logs =
                || self.hosts.iter().map(|host| host.log.as_str()).collect::<Vec<_>>().join("--\n");
            assert!(self.ms < end, "not by {end} ms:\n{}", logs());
            self.step();
        }
    }

    fn listener(&self, addr: IpAddr) -> Option<usize> {
        self.hosts.iter().position(|host| host.machine.is_some() && ip(host.at) == addr)
    }

    fn passes(&self, from: usize, to: usize) -> bool {
        !self.hosts[from].silent && !self.hosts[to].silent
    }

    fn step(&mut self) {
        self.ms += STEP_MS;
        let now = self.now();
        for at in 0..self.hosts.len() {
            let master = self.hosts[at].follows.and_then(|addr| self.listener(addr));
            let reaches = master.is_some_and(|master| self.passes(at, master));
            let Host { machine: Some(machine), facts, trouble, linked, .. } = &mut self.hosts[at]
            else {
                continue;
            };
            facts.is_linked = linked.unwrap_or(reaches);
            facts.has_data |= facts.is_linked;
            facts.data_age_ms = if facts.is_linked { 0 } else { facts.data_age_ms + STEP_MS };
            machine.set_facts(*facts);
            machine.set_trouble(now, *trouble);
            machine.handle_timeout(now);
        }
        let next =
            |(at, host): (usize, &mut Host)| Some((at, host.machine.as_mut()?.poll_output()?));
        while let Some((at, output)) = self.hosts.iter_mut().enumerate().find_map(next) {
            self.act(at, output);
        }
    }

    fn act(&mut self, at: usize, output: Output) {
        let host = &mut self.hosts[at];
        match output {
            Output::Connect { conn, addr } => self.connect((at, conn), addr.ip()),
            Output::Send { conn, bytes } => {
                if let Some(&(to, conn)) =
                    self.wires.get(&(at, conn)).filter(|far| self.passes(at, far.0))
                {
                    self.input(to, Input::Received { conn, bytes: &bytes });
                }
            }
            Output::Close { conn } => {
                if let Some(far) =
                    self.wires.remove(&(at, conn)).filter(|far| self.passes(at, far.0))
                {
                    self.wires.remove(&far);
                    self.input(far.0, Input::Closed { conn: far.1 });
                }
            }
            Output::Persist { token, text, .. } => {
                host.disk = text;
                self.input(at, Input::Persisted { token });
            }
            Output::Log { line, .. } => host.log += &format!("{} {line}\n", self.ms),
            Output::Follow { ip, order, .. } => {
                (host.follows, host.facts.followed) = (ip.parse().ok(), order)
            }
            Output::Lead => host.follows = None,
            _ => {}
        }
    }

    fn connect(&mut self, (at, conn): End, local: IpAddr) {
        self.hosts[at].connects += 1;
        match self.listener(local).filter(|to| !self.hosts[*to].refuses && !self.hosts[at].refuses)
        {
            None => self.input(at, Input::ConnectFailed { conn }),
            Some(to) if self.passes(at, to) => {
                self.serial += 1;
                let far = (to, ConnId(2 * self.serial + 1));
                self.wires.extend([((at, conn), far), (far, (at, conn))]);
                self.input(to, Input::Accepted { conn: far.1, peer: ip(self.hosts[at].at), local });
                self.input(at, Input::Connected { conn });
            }
            Some(_) => {}
        }
    }
}
