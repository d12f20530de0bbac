//! TCP between hosts, as far as an application can observe it.
//!
//! Packets are routed by IP address when they arrive. A lost packet is retransmitted with exponential
//! back-off and holds up the ones after it. A host that does not know the connection, after a reboot or
//! an address change, answers with a reset. Acknowledgements are not modelled, so in a one-way partition
//! the open direction of an established connection keeps working.

use super::HostId;
use super::kernel::{Event, Kernel};
use super::poll::Watch;
use super::task::TaskId;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

/// Linux's first retransmission timeouts, for data and for the handshake.
const RETRANSMIT_US: u64 = 200_000;
const RETRANSMIT_SYN_US: u64 = 1_000_000;

/// Sockets come in pairs: the even one connects, and `id ^ 1` is the peer.
pub(super) type SocketId = usize;

pub(super) enum Packet {
    Syn,
    SynAck,
    Data(Vec<u8>),
    Fin,
    Reset,
}

pub(super) struct Socket {
    pub addr: SocketAddr,
    /// Unknown on the accepting side until the SYN arrives.
    pub host: Option<HostId>,
    pub state: SocketState,
}

#[derive(Default)]
pub(super) struct SocketState {
    pub open: bool,
    pub connected: bool,
    pub fin_sent: bool,
    /// `SO_LINGER` is zero.
    pub discards_unsent: bool,
    pub fin_received: bool,
    pub errno: Option<i32>,
    pub received: VecDeque<u8>,
    /// Bytes written here that the peer has not read.
    pub unread: usize,
    pub wants_space: bool,
    pub watch: Option<Watch>,
    pub waiters: Vec<TaskId>,
    pub blocking: bool,
    pub read_timeout: Option<Duration>,
    pub write_timeout: Option<Duration>,
    /// Packets with their earliest arrival. One [`Event::Deliver`] is queued while there are any.
    in_flight: VecDeque<(u64, Packet)>,
    backoff_us: u64,
}

pub(super) struct Listener {
    pub host: HostId,
    pub addr: SocketAddr,
    pub listening: bool,
    pub backlog: VecDeque<SocketId>,
    pub watch: Option<Watch>,
}

#[derive(Default)]
pub(super) struct Network {
    pub sockets: Vec<Socket>,
    pub listeners: Vec<Listener>,
    /// Directions that drop every packet.
    pub cuts: BTreeSet<(HostId, HostId)>,
    /// The delay of each direction that has one beyond the usual.
    pub delays_us: BTreeMap<(HostId, HostId), u64>,
    /// The payload that all of those have carried, and the number of writes.
    pub distant_traffic: (u64, u64),
    /// Directions in which new connections are refused.
    pub rejects: BTreeSet<(HostId, HostId)>,
    /// Clients, servers and server ports whose connections lose every packet.
    pub filters: BTreeSet<(HostId, HostId, u16)>,
}

impl Kernel {
    pub fn socket(&mut self, id: SocketId) -> &mut SocketState {
        &mut self.network.sockets[id].state
    }

    pub fn host_at(&self, ip: IpAddr) -> Option<HostId> {
        self.hosts.iter().position(|host| host.ip == ip)
    }

    pub fn is_local(&self, host: HostId, ip: IpAddr) -> bool {
        ip == self.hosts[host].ip || ip == IpAddr::from([127, 0, 0, 1])
    }

    pub fn passes(&self, from: HostId, to: HostId) -> bool {
        let is_up =
            |host: HostId| self.hosts[host].powered && self.hosts[host].suspended_at_us.is_none();
        is_up(from) && is_up(to) && !self.network.cuts.contains(&(from, to))
    }

    fn is_filtered(&self, id: SocketId, from: HostId, to: HostId) -> bool {
        let (client, server) = if id & 1 == 0 { (from, to) } else { (to, from) };
        self.network.filters.contains(&(client, server, self.network.sockets[id | 1].addr.port()))
    }

    /// The sending host and the host that now has the peer's address.
    pub fn route(&self, id: SocketId) -> Option<(HostId, HostId)> {
        let (socket, to) = (&self.network.sockets[id], self.network.sockets[id ^ 1].addr.ip());
        let from = socket.host.filter(|host| self.is_local(*host, socket.addr.ip()))?;
        Some((from, if to.is_loopback() { from } else { self.host_at(to)? }))
    }

    /// True if the connection is established and no packet of it awaits retransmission.
    pub fn is_flowing(&self, id: SocketId) -> bool {
        [id, id ^ 1].iter().map(|id| &self.network.sockets[*id].state).all(|state| {
            state.open && state.connected && state.errno.is_none() && state.backoff_us == 0
        })
    }

    /// Counts a write towards [`Network::distant_traffic`].
    pub fn count_distant(&mut self, id: SocketId, bytes: usize) {
        if self.route(id).is_some_and(|route| self.network.delays_us.contains_key(&route)) {
            let (total, writes) = &mut self.network.distant_traffic;
            (*total, *writes) = (*total + bytes as u64, *writes + 1);
        }
    }

    fn arrival_us(&mut self, id: SocketId) -> u64 {
        let extra = |(from, to): (HostId, HostId)| {
            let link_us = self.network.delays_us.get(&(from, to)).copied().unwrap_or(0);
            self.hosts[from].extra_delay_us + self.hosts[to].extra_delay_us + link_us
        };
        let (low, high) = self.options.delay_us;
        self.now_us + self.route(id).map_or(0, extra) + self.prng.between(low, high)
    }

    pub fn connect(&mut self, to: SocketAddr) -> SocketId {
        let id = self.network.sockets.len();
        let ip = if to.ip().is_loopback() { to.ip() } else { self.here().ip };
        let from = SocketAddr::new(ip, 32_768 + (id / 2 % 28_000) as u16);
        for (addr, host) in [(from, Some(self.host)), (to, None)] {
            self.network.sockets.push(Socket { addr, host, state: SocketState::default() });
        }
        self.socket(id).open = true;
        self.send(id, Packet::Syn);
        id
    }

    pub fn send(&mut self, id: SocketId, packet: Packet) {
        let at_us = self.arrival_us(id);
        self.socket(id).in_flight.push_back((at_us, packet));
        if self.socket(id).in_flight.len() == 1 {
            self.schedule(at_us, Event::Deliver(id));
        }
    }

    pub fn deliver(&mut self, id: SocketId) {
        let Some((at_us, packet)) = self.socket(id).in_flight.pop_front() else { return };
        let route = self
            .route(id)
            .filter(|&(from, to)| self.passes(from, to) && !self.is_filtered(id, from, to));
        if let Some((from, to)) = route {
            let is_rejected =
                matches!(packet, Packet::Syn) && self.network.rejects.contains(&(from, to));
            if !is_rejected && self.receive(id ^ 1, to, &packet) {
                self.socket(id).backoff_us = 0;
                if let Some(&(next_us, _)) = self.socket(id).in_flight.front() {
                    self.schedule(next_us, Event::Deliver(id));
                }
                return;
            }
            if self.passes(to, from) {
                // The reset must not overtake what the peer sent before it closed.
                let last_us =
                    self.socket(id ^ 1).in_flight.iter().map(|(at_us, _)| at_us + 1).max();
                let reset_us = self.arrival_us(id).max(last_us.unwrap_or(0));
                self.socket(id).in_flight = VecDeque::new();
                return self.schedule(reset_us, Event::Reset(id));
            }
        }
        let first_us = match packet {
            Packet::Syn | Packet::SynAck => RETRANSMIT_SYN_US,
            Packet::Data(_) | Packet::Fin => RETRANSMIT_US,
            Packet::Reset => return,
        };
        let backoff_us =
            (2 * self.socket(id).backoff_us).max(first_us).min(self.options.retransmit_max_us);
        self.socket(id).backoff_us = backoff_us;
        self.socket(id).in_flight.push_front((at_us, packet));
        self.schedule(self.now_us + backoff_us, Event::Deliver(id));
    }

    /// Returns false if `host` has no socket for the packet.
    fn receive(&mut self, id: SocketId, host: HostId, packet: &Packet) -> bool {
        let Socket { host: owner, state, .. } = &mut self.network.sockets[id];
        match packet {
            Packet::Syn => return self.receive_syn(id, host),
            _ if *owner != Some(host) || !state.open || state.errno.is_some() => return false,
            Packet::SynAck => state.connected = true,
            Packet::Data(bytes) => state.received.extend(bytes),
            Packet::Fin => state.fin_received = true,
            Packet::Reset => self.receive_reset(id),
        }
        self.notify(id);
        true
    }

    fn receive_syn(&mut self, id: SocketId, host: HostId) -> bool {
        let Some(listener) = self.listener_at(host, self.network.sockets[id].addr) else {
            return false;
        };
        listener.backlog.push_back(id);
        if let Some(watch) = listener.watch {
            self.post(watch, |event| event.readable = true);
        }
        let socket = &mut self.network.sockets[id];
        (socket.host, socket.state.open, socket.state.connected) = (Some(host), true, true);
        self.send(id, Packet::SynAck);
        true
    }

    pub fn listener_at(&mut self, host: HostId, addr: SocketAddr) -> Option<&mut Listener> {
        self.network.listeners.iter_mut().rev().find(|listener| {
            let is_wildcard =
                listener.addr.ip().is_unspecified() && listener.addr.port() == addr.port();
            listener.listening && listener.host == host && (is_wildcard || listener.addr == addr)
        })
    }

    pub fn receive_reset(&mut self, id: SocketId) {
        let errno = if self.socket(id).connected { libc::ECONNRESET } else { libc::ECONNREFUSED };
        self.fail(id, errno);
    }

    pub fn fail(&mut self, id: SocketId, errno: i32) {
        self.socket(id).errno.get_or_insert(errno);
        self.socket(id).in_flight = VecDeque::new();
        self.notify(id);
    }

    /// Fails this side alone, and returns the bytes that it had on their way.
    pub fn abandon(&mut self, id: SocketId) -> Vec<u8> {
        let packets = std::mem::take(&mut self.socket(id).in_flight).into_iter();
        self.fail(id, libc::ETIMEDOUT);
        let data = |(_, packet)| if let Packet::Data(bytes) = packet { bytes } else { Vec::new() };
        packets.flat_map(data).collect()
    }

    /// Reports a socket's readiness to its poller and its blocked threads.
    pub fn notify(&mut self, id: SocketId) {
        let buffer_bytes = self.options.socket_buffer_bytes;
        let state = self.socket(id);
        let error = state.errno.is_some();
        let read_closed = error || state.fin_received;
        let readable = read_closed || !state.received.is_empty();
        let writable = error || (state.connected && state.unread < buffer_bytes);
        if let Some(watch) = state.watch.filter(|_| readable || writable) {
            self.post(watch, |event| {
                (event.readable, event.writable) = (readable, writable);
                (event.read_closed, event.error) = (read_closed, error);
            });
        }
        while let Some(task) = self.socket(id).waiters.pop() {
            self.wake(task);
        }
    }

    /// As on Linux, closing with unread data resets the connection.
    pub fn close(&mut self, id: SocketId) {
        let state = self.socket(id);
        if !std::mem::take(&mut state.open) {
            return;
        }
        let (watch, has_unread) =
            (state.watch.take(), !std::mem::take(&mut state.received).is_empty());
        if !state.connected || state.errno.is_some() {
            state.in_flight = VecDeque::new();
        } else if state.discards_unsent {
            // What is on the wire still arrives; what awaits retransmission does not.
            if state.backoff_us > 0 {
                state.in_flight = VecDeque::new();
            }
            self.send(id, Packet::Reset);
        } else {
            self.send(id, if has_unread { Packet::Reset } else { Packet::Fin });
        }
        self.unpost(watch);
    }

    /// Closes the sockets of an ended process. A host without power sends nothing more.
    pub fn close_all(&mut self, host: HostId) {
        for listener in self.network.listeners.iter_mut().filter(|listener| listener.host == host) {
            listener.listening = false;
        }
        for id in 0..self.network.sockets.len() {
            if self.network.sockets[id].host == Some(host) {
                self.close(id);
                if !self.hosts[host].powered {
                    self.socket(id).in_flight = VecDeque::new();
                }
            }
        }
    }
}
