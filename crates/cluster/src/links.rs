//! Connections: opening, losing and replacing them, and the handshake with new nodes.

use std::net::IpAddr;

use stdx::MonoMs;

use crate::api::{ConnId, LogLevel, Output};
use crate::bus::{Cutter, IpText, decode};
use crate::flags::Flags;
use crate::id::NodeId;
use crate::machine::{CRON_MS, Cluster, Conn};
use crate::node::{Ix, Link, Node};

/// So many attempts follow each other without back-off: crash detection depends on them.
const QUICK_ATTEMPTS: u32 = 5;
/// The longest wait between two attempts.
const BACKOFF_MS_MAX: u64 = 1000;

/// The failed attempts to reach a node since it last answered.
#[derive(Clone, Debug, Default)]
pub(crate) struct Retry {
    failures: u32,
    pub not_before: Option<MonoMs>,
    /// The causes that were logged.
    logged: Vec<String>,
    /// The last attempt followed a hint. The next does not, so that wrong hints cannot hide the known address.
    was_hint: bool,
}

impl Cluster {
    /// Opens the connections that are missing, and gives up handshakes that take too long.
    pub(crate) fn tend_links(&mut self) {
        let now = self.now.mono;
        let patience = self.options.node_timeout.max(1000);
        let mut expired = Vec::new();
        let mut lonely = Vec::new();
        for (ix, node) in &self.nodes {
            if *ix == self.me {
                continue;
            }
            if node.handshaking() && now.since(node.created) > patience {
                expired.push(*ix);
            } else if node.link.is_none() && node.retry.not_before.is_none_or(|at| now >= at) {
                lonely.push(*ix);
            }
        }
        expired.into_iter().for_each(|ix| self.remove_node(ix));
        lonely.into_iter().for_each(|ix| self.open_link(ix));
    }

    fn open_link(&mut self, ix: Ix) {
        let now = self.now.mono;
        // A node that is not found may have taken this node's former address.
        let former = self.former_address.filter(|_| self.node(ix).data_received.is_none());
        let node = self.node_mut(ix);
        if node.retry.failures % 8 == 7 && !node.handshaking() {
            node.hint = node.hint.or(former);
        }
        // Counted from here, so that a node that cannot be reached at all is found out too.
        node.ping_sent.get_or_insert(now);
        let hint = node.hint.take_if(|_| !node.retry.was_hint);
        node.retry.was_hint = hint.is_some();
        let Some(addr) = hint.or(node.bus_address()).or(node.lost_address) else { return };
        let conn = ConnId(self.next_conn);
        self.next_conn += 2;
        self.node_mut(ix).link = Some(Link { conn, since: now, up: false, addr, answered: false });
        self.conns.insert(
            conn,
            Conn {
                to: Some(ix),
                from: None,
                peer: Some(addr.ip()),
                run: None,
                is_copy: false,
                local: None,
                cutter: Cutter::default(),
                up: false,
                created_unix: self.now.unix.0,
            },
        );
        self.out.push_back(Output::Connect { conn, addr });
    }

    pub(crate) fn connected(&mut self, conn: ConnId) {
        let Some(known) = self.conns.get_mut(&conn) else {
            return;
        };
        known.up = true;
        let Some(ix) = known.to else {
            return;
        };
        let now = self.now.mono;
        let node = self.node_mut(ix);
        if let Some(link) = &mut node.link {
            link.up = true;
            link.since = now;
        }
        node.broken = None;
        let meet = node.flags.has(Flags::MEET);
        node.flags.clear(Flags::MEET);
        self.send_beat(ix, if meet { crate::bus::Beat::Meet } else { crate::bus::Beat::Ping });
    }

    pub(crate) fn accepted(&mut self, conn: ConnId, peer: IpAddr, local: IpAddr) {
        let conn_state = Conn {
            to: None,
            from: None,
            peer: Some(peer.to_canonical()),
            run: None,
            is_copy: false,
            local: Some(local.to_canonical()),
            cutter: Cutter::default(),
            up: true,
            created_unix: self.now.unix.0,
        };
        self.conns.insert(conn, conn_state);
        if self.is_copy {
            // A peer may still try this address for the original. An open connection would hide the original's crash.
            self.close_conn(conn);
        }
    }

    /// The other side has closed a connection. If it was the link to a node, a new one is tried at once: a
    /// process that lives takes it.
    pub(crate) fn closed_by_peer(&mut self, conn: ConnId) {
        let Some(&Conn { to, from, up, .. }) = self.conns.get(&conn) else { return };
        self.link_failed(conn, "the connection was closed without an answer (check tls-cluster and the certificates on both nodes)");
        self.gone(conn);
        let Some(ix) = to.or(from).filter(|ix| up && self.nodes.contains_key(ix)) else { return };
        let now = self.now.mono;
        let node = self.node_mut(ix);
        node.severed |= node.inbound.is_none() && !node.is_answering();
        // A peer that keeps accepting connections and closing them is alive.
        if to.is_some() && node.retry.failures < QUICK_ATTEMPTS {
            node.broken.get_or_insert(now);
            self.open_link(ix);
        }
        self.hold_if_cut_off();
    }

    pub(crate) fn connect_failed(&mut self, conn: ConnId, cause: &str) {
        if let Some(ix) = self.conns.get(&conn).and_then(|state| state.to) {
            self.note_refusal(ix);
        }
        self.link_failed(conn, cause);
        self.gone(conn);
    }

    /// Counts a link that ends before it was answered, and delays the next attempt. Each cause is logged when it first
    /// occurs, and then at doubling intervals.
    pub(crate) fn link_failed(&mut self, conn: ConnId, cause: &str) {
        const CAUSES_MAX: usize = 8;
        let Some(ix) = self.conns.get(&conn).and_then(|state| state.to) else { return };
        let (now, grace) = (self.now.mono, self.options.crash_grace);
        let longest = (self.options.node_timeout / 4).min(BACKOFF_MS_MAX);
        let Node { id, link, retry, broken, .. } = self.node_mut(ix);
        let Some(link) = link.filter(|link| !link.answered) else { return };
        retry.failures = retry.failures.saturating_add(1);
        let count = retry.failures;
        if count > QUICK_ATTEMPTS && broken.is_none_or(|at| now.since(at) > grace) {
            retry.not_before =
                Some(now + (CRON_MS << (count - QUICK_ATTEMPTS).min(8)).min(longest));
        }
        // A dying process may accept one last connection, which is not worth a line.
        let is_new = count > 1
            && !retry.was_hint
            && retry.logged.len() < CAUSES_MAX
            && !retry.logged.iter().any(|old| old == cause);
        if is_new {
            retry.logged.push(cause.to_owned());
        }
        if is_new || (count >= 64 && count.is_power_of_two()) {
            let line =
                format!("Cannot reach node {id} at {} (attempt {count}): {cause}", link.addr);
            self.log(LogLevel::Warning, line);
        }
    }

    /// A connection has ended outside.
    pub(crate) fn gone(&mut self, conn: ConnId) {
        let Some(state) = self.conns.remove(&conn) else {
            return;
        };
        if let Some(node) = state.to.and_then(|ix| self.nodes.get_mut(&ix)) {
            node.link = None;
        }
        if let Some(node) = state.from.and_then(|ix| self.nodes.get_mut(&ix))
            && node.inbound == Some(conn)
        {
            node.inbound = None;
        }
    }

    /// Ends a connection from this side.
    pub(crate) fn close_conn(&mut self, conn: ConnId) {
        if self.conns.contains_key(&conn) {
            self.gone(conn);
            self.out.push_back(Output::Close { conn });
        }
    }

    pub(crate) fn close_link(&mut self, ix: Ix) {
        if let Some(link) = self.nodes.get(&ix).and_then(|node| node.link) {
            self.close_conn(link.conn);
        }
    }

    /// The connection on which a known node pings; a new one replaces an old one.
    pub(crate) fn set_inbound(&mut self, conn: ConnId, ix: Ix) {
        let Some(state) = self.conns.get(&conn) else {
            return;
        };
        if state.to.is_some() || state.from == Some(ix) {
            return;
        }
        if let Some(old) = self.node(ix).inbound {
            self.close_conn(old);
        }
        let Some(state) = self.conns.get_mut(&conn) else {
            return;
        };
        let before = state.from.replace(ix);
        if let Some(node) = before.and_then(|ix| self.nodes.get_mut(&ix)) {
            node.inbound = None;
        }
        self.node_mut(ix).inbound = Some(conn);
        self.node_mut(ix).retry.not_before = None;
    }

    /// Bytes of a peer. A message that makes no sense is dropped; when the bytes are no messages,
    /// the connection is.
    pub(crate) fn bytes(&mut self, conn: ConnId, bytes: &[u8]) {
        if let Some(state) = self.conns.get_mut(&conn) {
            state.cutter.feed(bytes);
        }
        // A message may end its own connection.
        while let Some(state) = self.conns.get_mut(&conn) {
            let message = match state.cutter.cut() {
                Ok(None) => return,
                Ok(Some(bytes)) => decode(bytes),
                Err(error) => Err(error),
            };
            match message {
                Ok(message) => self.message(conn, message),
                Err(error) if error.closes() => {
                    let line = format!("Bad message received from the cluster bus: {error}");
                    self.log(LogLevel::Warning, line);
                    self.close_conn(conn);
                }
                Err(error) => {
                    let line = format!("Ignored a cluster bus message: {error}");
                    self.log(LogLevel::Debug, line);
                }
            }
        }
    }

    pub(crate) fn send_bytes(&mut self, conn: ConnId, bytes: Vec<u8>) {
        if self.conns.get(&conn).is_some_and(|state| state.up) {
            if let Some(kind) = bytes.get(13)
                && let Some(count) = self.sent.get_mut(usize::from(*kind))
            {
                *count += 1;
            }
            self.out.push_back(Output::Send { conn, bytes });
        }
    }

    /// Begins to get to know the node at this address; false when that is under way.
    pub(crate) fn start_handshake(&mut self, ip: IpAddr, port: u16, bus: u16, meet: bool) -> bool {
        let text = IpText::new(&ip.to_string());
        let known = |node: &Node| node.handshaking() && node.ip == text && node.bus_port == bus;
        if self.nodes.values().any(known) || self.nodes.len() >= crate::machine::NODES_MAX {
            return false;
        }
        let mut id = NodeId::random(&mut self.prng);
        while self.ids.contains_key(&id) {
            id = NodeId::random(&mut self.prng);
        }
        let mut flags = Flags::HANDSHAKE;
        if meet {
            flags.set(Flags::MEET);
        }
        let mut node = Node::new(id, flags, self.now.mono);
        (node.ip, node.port, node.bus_port) = (text, port, bus);
        self.add_node(node);
        true
    }
}
