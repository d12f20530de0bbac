//! Where a channel comes from, and the way in for the router of this process.

use super::addr;
use super::stream::Stream;
use super::worker::{NewConn, Shared};
use runtime::channel::{Channel, LocalNode, Pool};
use std::collections::BTreeSet;
use std::net::{IpAddr, SocketAddr};
use std::ops::Range;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Mutex, PoisonError};

/// Below the ports that Linux gives to outgoing connections.
const ALIAS_PORTS: Range<u16> = 1024..32768;

/// A router's heartbeat timeout.
#[derive(Clone, Copy)]
pub struct Heartbeat {
    /// What the router has asked for.
    pub timeout_ms: u64,
    /// Nobody has set it.
    pub is_default: bool,
}

impl Heartbeat {
    /// The timeout in force on this node.
    pub fn timeout_ms(self, node: &node::Node) -> u64 {
        let shorter = node.slots.shard_group.heartbeat_timeout().filter(|_| self.is_default);
        self.timeout_ms.min(shorter.unwrap_or(u64::MAX))
    }
}

/// What a connection on a channel has beyond one on a socket.
pub struct Routed {
    /// The address under which operators see it.
    pub addr: String,
    /// The router is believed about the client's address and ID.
    pub is_believed: bool,
    /// It is a machine's router.
    pub is_of_machine: bool,
    /// The ID by which the router has introduced itself.
    pub router_id: u64,
    /// How long its router may be silent before it gets no more elements.
    pub heartbeat: Heartbeat,
    /// When its trunk last had input, if it has one.
    pub heard_at: Option<Arc<AtomicU64>>,
    /// Reserves `addr`, if that is not the client's own.
    pub alias: Option<Alias>,
}

/// Addresses for the clients of routers that the node does not believe. Each has its router's IP address and a port of its own, so
/// that CLIENT KILL ADDR still names one client.
#[derive(Default)]
pub struct Aliases(Mutex<(BTreeSet<SocketAddr>, u16)>);

/// One of them, until it is dropped.
pub struct Alias(Arc<Aliases>, pub SocketAddr);

impl Aliases {
    /// Ports are taken in turn, so an address that was just shown does not name another client at once.
    pub fn take(self: &Arc<Self>, ip: IpAddr) -> Option<Alias> {
        let (taken, next) = &mut *self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let ports = (ALIAS_PORTS.start.max(*next)..ALIAS_PORTS.end).chain(ALIAS_PORTS);
        let addr = ports.map(|port| SocketAddr::new(ip, port)).find(|addr| taken.insert(*addr))?;
        *next = addr.port() + 1;
        Some(Alias(Arc::clone(self), addr))
    }
}

impl Drop for Alias {
    fn drop(&mut self) {
        self.0.0.lock().unwrap_or_else(PoisonError::into_inner).0.remove(&self.1);
    }
}

impl NewConn {
    /// A channel of the router at `peer`.
    pub fn routed(channel: Channel, peer: SocketAddr, local: String, routed: Routed) -> NewConn {
        let stream = Stream::Channel(Box::new(channel));
        NewConn { routed: Some(Box::new(routed)), ..NewConn::new(stream, Some(peer), local) }
    }
}

/// The size of the pools from which this node's channels borrow.
pub(super) fn pool_bytes(node: &node::Node) -> usize {
    Pool::size_for(node.base.settings().memory.data)
}

impl LocalNode for Shared {
    fn pool(&self) -> &Arc<Pool> {
        &self.pool
    }

    fn run_id(&self) -> &str {
        &self.node.base.run_id
    }

    fn maxclients(&self) -> u32 {
        self.node.base.settings().config.maxclients
    }

    fn router_id(&self) -> u64 {
        self.node.routed.router_id()
    }

    fn note_return(&self) {
        let _counting = os::memory::Counting::begin();
        self.node.routed.note_router_return(self.node.routed.router_id());
    }

    fn note_end(&self) {
        let _counting = os::memory::Counting::begin();
        self.node.note_router_end();
    }

    fn accept(&self, channel: Channel, client: &str, router: SocketAddr, node: SocketAddr) {
        if !self.instance.has_ended() {
            let routed = Routed {
                addr: client.into(),
                is_believed: true,
                is_of_machine: true,
                router_id: self.node.routed.router_id(),
                heartbeat: Heartbeat { timeout_ms: u64::MAX, is_default: false },
                heard_at: None,
                alias: None,
            };
            let new = NewConn::routed(channel, router, addr::show(node), routed);
            self.hand_over(self.handover.place_near(0), new);
        }
    }
}
