//! Which node is at which address. The node id is the identity; an address is only where it was last found.
//!
//! - When another node answers at a node's address, the node loses it (`noaddr`): clients are not sent there, and the
//!   node fails like any silent one.
//! - Former addresses, gossip about such a node and its host name give *hints*. A hint is dialled, and becomes the
//!   address only if the right id answers. A stranger that answers is never added to the cluster.
//! - An id stays with the process that has it for as long as that process answers. A second process with the same id
//!   runs on a copied directory: it is reported, ignored, and told to stop serving.

use std::net::{IpAddr, SocketAddr};

use stdx::MonoMs;

use crate::api::{ConnId, FollowWhy, LogLevel};
use crate::bus::{Beat, Gossip, Header, IpText, Report};
use crate::flags::Flags;
use crate::id::NodeId;
use crate::machine::Cluster;
use crate::node::Ix;
use crate::state::START_MS;

/// How long a connection attempt may take while another address waits to be tried.
const CONNECT_MS: u64 = 1000;
const COPY_ADVICE: &str =
    "One of them runs on a copied directory: stop it, and remove its nodes.conf and its data.";

/// A process that uses the id of a node to which this one still has a working link.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Contender {
    addr: SocketAddr,
    since: MonoMs,
    /// The known process has answered since, so both are alive.
    both_alive: bool,
    run: Option<u64>,
}

impl Cluster {
    /// The bus address of the sender of a message, by its own account.
    fn claimed_address(&self, conn: ConnId, header: &Header) -> Option<SocketAddr> {
        let ip = header.ip.as_str().parse().ok().or(self.conns.get(&conn)?.peer)?;
        Some(SocketAddr::new(ip, header.bus_port))
    }

    /// The known node that sent a message. None for a stranger, this node itself, a copy, or a possible copy.
    pub(crate) fn identify(
        &mut self,
        conn: ConnId,
        header: &Header,
        report: Option<Report>,
    ) -> Option<Ix> {
        let ix = self.find(&header.sender).filter(|ix| !self.node(*ix).handshaking())?;
        let addr = self.claimed_address(conn, header)?;
        let state = self.conns.get_mut(&conn)?;
        state.run = report.map(|report| report.run).or(state.run);
        let (run, to, from) = (state.run, state.to, state.from);
        if ix == self.me {
            if run.is_some_and(|run| run != self.run) {
                self.report_copy(ix, addr, run);
            }
            return None;
        }
        let node = self.node(ix);
        if run.is_some() && run == node.copy {
            self.conns.get_mut(&conn)?.is_copy = true;
            return None;
        }
        let Some(known) = node.report.filter(|_| node.is_answering() && to != Some(ix)) else {
            return Some(ix);
        };
        // A process's first message has no report, since it does not know yet who understands one.
        let same_place = from == Some(ix) || node.bus_address() == Some(addr);
        if run.map_or(same_place, |run| run == known.run) {
            return Some(ix);
        }
        match node.contender.filter(|known| (known.addr, known.run) == (addr, run)) {
            Some(Contender { both_alive: true, .. }) => self.report_copy(ix, addr, run),
            Some(_) => {}
            None => {
                let since = self.now.mono;
                self.node_mut(ix).contender =
                    Some(Contender { addr, since, both_alive: false, run });
                self.send_beat(ix, Beat::Ping);
            }
        }
        None
    }

    fn report_copy(&mut self, ix: Ix, addr: SocketAddr, run: Option<u64>) {
        let node = self.node_mut(ix);
        if run.is_some() && std::mem::replace(&mut node.copy, run) != run {
            let (id, ip, port) = (node.id, node.ip, node.bus_port);
            let line = format!(
                "Two live processes have the node id {id}, with buses at {ip:?}:{port} and {addr}. {COPY_ADVICE}"
            );
            self.log(LogLevel::Warning, line);
        }
    }

    /// Settles a contest: a known process that keeps answering stays, and a silent one has moved.
    pub(crate) fn settle_contender(&mut self, ix: Ix) {
        // A restarted master serves nothing for START_MS anyway.
        let (now, limit) = (self.now.mono, (self.options.node_timeout / 2).min(START_MS));
        let node = self.node_mut(ix);
        let Some(contender) = node.contender.filter(|contender| !contender.both_alive) else {
            return;
        };
        if !node.is_answering() || node.ping_sent.is_some_and(|at| now.since(at) > limit) {
            (node.contender, node.hint) = (None, Some(contender.addr));
            self.close_link(ix);
        } else if node.ping_sent.is_none() {
            // An answer that was already in flight proves nothing, so the node has to answer throughout.
            let both_alive = now.since(contender.since) > limit;
            node.contender = Some(Contender { both_alive, ..contender });
            self.send_beat(ix, Beat::Ping);
        }
    }

    /// Leaves the bus until a restart or a hard reset. Otherwise this stale copy would replace the original when that fails.
    pub(crate) fn become_copy(&mut self, told_by: Ix) {
        let line = format!(
            "Node {} knows another live process with this node's id, so this one stops serving. {COPY_ADVICE}",
            self.named(told_by)
        );
        self.log(LogLevel::Warning, line);
        self.is_copy = true;
        self.set_down(true);
        let conns: Vec<ConnId> = self.conns.keys().copied().collect();
        conns.into_iter().for_each(|conn| self.close_conn(conn));
    }

    /// Learns this node's IP from a connection that reached it. The old IP stays while any peer still uses it.
    pub(crate) fn learn_own_ip(&mut self, local: IpAddr, beat: Beat, from_member: bool) {
        let known: Option<IpAddr> = self.me().ip.as_str().parse().ok();
        if self.options.announce_ip.is_some() || known == Some(local) {
            return;
        }
        let in_use = || self.conns.values().any(|state| state.local == known);
        if beat == Beat::Meet || known.is_none() || (from_member && !in_use()) {
            self.me_mut().ip = IpText::new(&local.to_string());
            self.log(LogLevel::Warning, format!("IP address for this node updated to {local}"));
            self.changed(false);
        }
    }

    /// Another node has answered on the link that was opened to `ix`.
    pub(crate) fn wrong_node_answered(&mut self, ix: Ix, sender: Option<Ix>, header: &Header) {
        let Some(link) = self.node(ix).link else { return };
        if let Some(sender) = sender.filter(|sender| !self.node(*sender).is_answering()) {
            self.update_address(link.conn, sender, header);
        }
        self.link_failed(link.conn, &format!("node {} answers at that address", header.sender));
        self.close_link(ix);
        let node = self.node_mut(ix);
        if node.bus_address() == Some(link.addr) {
            node.lost_address = Some(link.addr);
            node.flags.set(Flags::NOADDR);
            node.ip = IpText::NONE;
            (node.port, node.bus_port, node.other_port) = (0, 0, 0);
            self.changed(false);
        }
    }

    /// Takes a node's address from one of its own messages.
    pub(crate) fn update_address(&mut self, conn: ConnId, sender: Ix, header: &Header) {
        if let Some(addr) = self.claimed_address(conn, header) {
            let ip = IpText::new(&addr.ip().to_string());
            self.set_address(sender, ip, (header.port, header.bus_port, header.other_port));
        }
    }

    /// `ports` are the client port, the bus port and the other client port.
    fn set_address(&mut self, ix: Ix, ip: IpText, ports: (u16, u16, u16)) {
        let node = self.node_mut(ix);
        if node.ip == ip && (node.port, node.bus_port, node.other_port) == ports {
            return;
        }
        node.ip = ip;
        (node.port, node.bus_port, node.other_port) = ports;
        node.flags.clear(Flags::NOADDR);
        (node.hint, node.lost_address, node.retry.not_before) = (None, None, None);
        let line = format!("Address updated for node {}, now {}:{}", node.id, ip.as_str(), ports.0);
        if node.link.map(|link| link.addr) != node.bus_address() {
            self.close_link(ix);
        }
        self.log(LogLevel::Warning, line);
        if self.me().master == Some(ix) {
            self.follow_master(FollowWhy::Same);
        }
        self.changed(false);
    }

    /// A peer that does not suspect a node says where it is.
    pub(crate) fn take_gossiped_address(&mut self, ix: Ix, entry: &Gossip) {
        let node = self.node(ix);
        let same = (node.ip, node.port, node.bus_port) == (entry.ip, entry.port, entry.bus_port);
        if same || entry.flags.has(Flags::NOADDR) {
            return;
        }
        let Ok(ip) = entry.ip.as_str().parse() else { return };
        if node.doubtful() && !node.flags.has(Flags::NOADDR) {
            self.set_address(ix, entry.ip, (entry.port, entry.bus_port, entry.other_port));
        } else {
            self.take_hint(ix, SocketAddr::new(ip, entry.bus_port));
        }
    }

    /// The announced host names of the nodes that do not answer. The driver looks them up about once a second, and
    /// reports each result as [`Input::Resolved`](crate::Input::Resolved).
    pub fn names_to_resolve(&self) -> Vec<(NodeId, String)> {
        let lost = self.nodes.iter().filter(|(ix, node)| {
            **ix != self.me && !node.is_answering() && !node.hostname.is_empty()
        });
        lost.map(|(_, node)| (node.id, node.hostname.clone())).collect()
    }

    pub(crate) fn resolved(&mut self, id: &NodeId, ips: &[IpAddr]) {
        let Some(ix) = self.find(id).filter(|_| !ips.is_empty()) else { return };
        let ip = ips[self.prng.below(ips.len() as u64) as usize];
        let known = self.node(ix).bus_address().or(self.node(ix).lost_address);
        let port = known.map_or(self.options.bus_port, |addr| addr.port());
        self.take_hint(ix, SocketAddr::new(ip, port));
    }

    pub(crate) fn take_hint(&mut self, ix: Ix, addr: SocketAddr) {
        let now = self.now.mono;
        let node = self.node_mut(ix);
        if !node.is_answering() && node.bus_address().or(node.lost_address) != Some(addr) {
            node.hint = Some(addr);
            // An attempt to reach a vanished host hangs, and would delay the hint.
            if node.link.is_some_and(|link| {
                !link.up && link.addr != addr && now.since(link.since) > CONNECT_MS
            }) {
                self.close_link(ix);
            }
        }
    }
}
