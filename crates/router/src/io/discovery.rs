//! Threads that ask sentinels or cluster nodes for the masters. Each has its own source, so a frozen one delays no other.

use super::credentials::Credentials;
use super::{lock, log, now};
use crate::options::Options;
use crate::topology::{Liveness, Node, Reports, Topology, parse_cluster_nodes};
use net::{Client, Stream};
use os::thread::{self, Thread};
use os::time::{Duration, Instant};
use resp::Value;
use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};

/// A sentinel may delay its answer for a second during a failover.
const TIMEOUT: Duration = Duration::from_secs(2);
const POLL: Duration = Duration::from_millis(250);
/// The pause between two questions, however often a refresh is requested.
const POLL_MIN: Duration = Duration::from_millis(10);
const CLUSTER_THREADS: usize = 3;
/// A thread moves on to another cluster node after this time, since its own may be cut off from the majority.
const CLUSTER_TURN: Duration = Duration::from_secs(5);
const REPLY_BYTES_MAX: usize = 16 << 20;
const EVENTS: [&str; 5] = ["SUBSCRIBE", "+switch-master", "+promoted-slave", "+odown", "-odown"];

type Source = (String, u16);

pub struct Discovery {
    credentials: Credentials,
    reports: Mutex<Reports>,
    /// The last error of each failing source, so that it is logged once.
    errors: Mutex<BTreeMap<Source, String>>,
    publish: Box<dyn Fn(Topology) + Send + Sync>,
    threads: Mutex<Vec<Thread>>,
}

/// The lowest address of a name, so that the choice is stable and prefers IPv4.
fn resolve(host: &str, port: u16) -> Option<SocketAddr> {
    os::net::resolve(host, port).ok()?.min()
}

impl Discovery {
    /// `publish` gets each new topology, in order.
    pub fn start(
        options: &Options,
        credentials: Credentials,
        publish: impl Fn(Topology) + Send + Sync + 'static,
    ) -> io::Result<Arc<Discovery>> {
        let (reports, errors, threads) = Default::default();
        let discovery = Arc::new(Discovery {
            credentials,
            reports,
            errors,
            publish: Box::new(publish),
            threads,
        });
        let builder = || thread::Builder::new().name("discovery".into());
        for source in options.sentinel.clone() {
            let (discovery, name) = (Arc::clone(&discovery), options.master.clone());
            builder().spawn(move || discovery.watch_sentinel(&source, &name))?;
        }
        for index in (0..CLUSTER_THREADS).filter(|_| !options.cluster.is_empty()) {
            let (discovery, seeds) = (Arc::clone(&discovery), options.cluster.clone());
            builder().spawn(move || discovery.watch_cluster(index, &seeds))?;
        }
        Ok(discovery)
    }

    /// Has the polling threads ask again now.
    pub fn refresh(&self) {
        lock(&self.threads).iter().for_each(Thread::unpark);
    }

    pub fn topology(&self) -> Topology {
        lock(&self.reports).topology().clone()
    }

    /// A connection that has not logged in, and the address that it reached.
    pub fn connect(
        &self,
        address: impl IntoIterator<Item = SocketAddr>,
    ) -> io::Result<(Client, SocketAddr)> {
        let mut stream = Stream::connect(address, TIMEOUT)?;
        let peer = stream.peer().ok_or(ErrorKind::NotConnected)?;
        if let Some(channel) = self.credentials.channel_to(peer)? {
            stream.start_tls(channel)?;
        }
        Ok((Client::new(stream, REPLY_BYTES_MAX), peer))
    }

    fn log_in(
        &self,
        address: impl IntoIterator<Item = SocketAddr>,
    ) -> io::Result<(Client, SocketAddr)> {
        let (mut client, peer) = self.connect(address)?;
        if let Some(login) = &self.credentials.login
            && client.call(login)?.is_error("WRONGPASS")
        {
            return Err(io::Error::other(
                "it rejects REDOUBT_ROUTER_USER or REDOUBT_ROUTER_PASSWORD",
            ));
        }
        Ok((client, peer))
    }

    fn report(&self, source: &Source, peer: SocketAddr, nodes: Vec<Node>) {
        if lock(&self.errors).remove(source).is_some() {
            log::notice(&format!("{} answers again", stdx::show_host_port(&source.0, source.1)));
        }
        let mut reports = lock(&self.reports);
        if reports.update(now(), &peer.to_string(), nodes) {
            (self.publish)(reports.topology().clone());
        }
    }

    fn report_error(&self, source: &Source, error: &io::Error) {
        let text = tls::error_text(error);
        if lock(&self.errors).insert(source.clone(), text.clone()).as_ref() != Some(&text) {
            let hint =
                if text.starts_with("NOAUTH") { " Set REDOUBT_ROUTER_PASSWORD." } else { "" };
            let source = stdx::show_host_port(&source.0, source.1);
            log::warning(&format!("Cannot learn the master from {source}: {text}{hint}"));
        }
        thread::sleep(POLL);
    }

    fn watch_sentinel(&self, source: &Source, name: &str) {
        while let Err(error) = self.follow_sentinel(source, name)
            && !runtime::has_ended()
        {
            self.report_error(source, &error);
        }
    }

    /// Asks after each event, and regularly in case the router's user may not subscribe.
    fn follow_sentinel(&self, source: &Source, name: &str) -> io::Result<()> {
        let (mut client, peer) = self.log_in(os::net::resolve(&source.0, source.1)?)?;
        let (mut events, _) = self.log_in([peer])?;
        events.send(&EVENTS)?;
        events.set_timeout(POLL);
        while !runtime::has_ended() {
            let master = ask_sentinel(&mut client, name)?;
            self.report(source, peer, vec![master.clone()]);
            match events.receive() {
                // The failover may be over before the next question is answered.
                Ok(event) if odown_master(&event, name) == Some(master.addr) => {
                    self.report(source, peer, vec![Node { liveness: Liveness::Down, ..master }]);
                }
                Err(error) if error.kind() != ErrorKind::TimedOut => return Err(error),
                _ => {}
            }
        }
        Ok(())
    }

    /// The threads divide the seeds and the known nodes among themselves.
    fn watch_cluster(&self, index: usize, seeds: &[Source]) {
        lock(&self.threads).push(thread::current());
        for round in (0_usize..).take_while(|_| !runtime::has_ended()) {
            let topology = self.topology();
            let known = topology.nodes().map(|node| (node.ip().to_string(), node.port()));
            let sources = seeds.iter().cloned().chain(known.filter(|node| !seeds.contains(node)));
            let sources: Vec<_> = sources.skip(index).step_by(CLUSTER_THREADS).collect();
            let Some(source) = round.checked_rem(sources.len()).map(|at| &sources[at]) else {
                thread::sleep(POLL);
                continue;
            };
            if let Err(error) = self.follow_node(source, seeds.contains(source)) {
                self.report_error(source, &error);
            }
        }
    }

    fn follow_node(&self, source: &Source, is_seed: bool) -> io::Result<()> {
        let ((mut client, peer), began) =
            (self.log_in(os::net::resolve(&source.0, source.1)?)?, Instant::now());
        while began.elapsed() < CLUSTER_TURN {
            let reply = client.call_ok(&["CLUSTER", "NODES"])?;
            let nodes =
                reply.as_str().and_then(|text| parse_cluster_nodes(text, peer.ip(), resolve));
            let nodes = nodes.ok_or_else(|| io::Error::other("its CLUSTER NODES is malformed"))?;
            if nodes.iter().all(|node| node.slots.is_empty()) {
                return Err(io::Error::other("it knows no node with slots"));
            }
            if !is_seed && !lock(&self.reports).knows_id(&nodes[0].id) {
                return Err(io::Error::other("a node of another cluster has this address now"));
            }
            self.report(source, peer, nodes);
            thread::sleep(POLL_MIN);
            thread::park_timeout(POLL);
        }
        Ok(())
    }
}

/// The address in a `+odown` event of this group.
fn odown_master(event: &Value, name: &str) -> Option<SocketAddr> {
    let [_, channel, text] = event.as_array()? else { return None };
    match (channel.as_str()?, &text.as_str()?.split(' ').collect::<Vec<_>>()[..]) {
        ("+odown", ["master", group, host, port, ..]) if *group == name => {
            resolve(host, port.parse().ok()?)
        }
        _ => None,
    }
}

fn ask_sentinel(client: &mut Client, name: &str) -> io::Result<Node> {
    // A failover's leader shows the new epoch beside the old address here, so the address comes from a second, later question.
    let state = client.call_ok(&["SENTINEL", "MASTER", name])?;
    let address = client.call_ok(&["SENTINEL", "GET-MASTER-ADDR-BY-NAME", name])?;
    let field = |name| {
        let mut pairs = state.as_array()?.chunks_exact(2);
        pairs.find(|pair| pair[0].as_str() == Some(name))?[1].as_str()
    };
    let parse = || {
        let mut address = address.as_array()?.iter().filter_map(Value::as_str);
        let (host, port) = address.next().zip(address.next())?;
        let is_same = (field("ip")?, field("port")?) == (host, port);
        let liveness = if is_same { Liveness::of(field("flags")?) } else { Liveness::Up };
        Some((host, port.parse().ok()?, field("config-epoch")?.parse().ok()?, liveness))
    };
    let (host, port, epoch, liveness) =
        parse().ok_or_else(|| io::Error::other("its reply is malformed"))?;
    let addr =
        resolve(host, port).ok_or_else(|| io::Error::other(format!("cannot resolve {host}")))?;
    Ok(Node::sole_master(addr, epoch, liveness))
}
