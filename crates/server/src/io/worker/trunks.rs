//! The routers' trunks that a worker reads, and the events of the channels that it serves.
//!
//! A channel is a connection like any other, on any worker. A trunk is none: it has no session, and no command can kill it.

use super::arrivals::{DESCRIPTORS, FULL};
use super::{EventLoop, NewConn, TRUNK_BASE};
use crate::io::addr;
use crate::io::conn::Conn;
use crate::io::routed::{Heartbeat, Routed, pool_bytes};
use crate::io::stream::Stream;
use node::{ClientInfo, Message, Node};
use os::mio::Token;
use os::mio::event::Event;
use resp::{Args, Reply};
use runtime::channel::handshake::{VERSION, Welcome};
use runtime::channel::{Arrival, Channel, Ready, RouterId, SCRATCH_BYTES, Selector, Trunk};
use slab::Slab;
use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::net::SocketAddr;
use std::num::NonZero;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex, PoisonError};

/// In a turn that takes longer, replies do not wait for its end, us.
const FLUSH_US: u64 = 500;
/// After this time without input a trunk frees its buffers. Without channels, it also gives way to clients at `maxclients`.
const QUIET_MS: u64 = 1000;
/// Trunks that are accepted beyond `maxclients`.
const SPARE_TRUNKS: usize = 16;

/// A trunk, and what is known of its router.
struct Inbound {
    trunk: Trunk,
    /// The connection that it began as.
    router: Arc<ClientInfo>,
    peer: SocketAddr,
    heartbeat: Heartbeat,
    /// [`Trunk::heard_at`], for other threads.
    heard_at: Arc<AtomicU64>,
    router_id: u64,
    /// It is checked for each new channel, so a change of users applies at once.
    login: (Vec<u8>, Vec<u8>),
    is_read_closed: bool,
    /// Counts it in [`AllTrunks`].
    _token: Arc<()>,
}

/// What the workers share about trunks.
#[derive(Default)]
pub(super) struct AllTrunks {
    token: Arc<()>,
    /// Those of workers that no longer serve, for the first worker.
    moved: Mutex<Vec<Inbound>>,
}

impl AllTrunks {
    fn count(&self) -> usize {
        Arc::strong_count(&self.token) - 1
    }
}

/// One worker's.
pub(super) struct Trunks {
    pub selector: Arc<Selector>,
    /// The events of the present turn.
    pub events: Vec<(usize, Ready)>,
    inbound: Slab<Inbound>,
    /// Those that may have input.
    readable: BTreeSet<usize>,
    scratch: Vec<u8>,
    flushed_at_us: u64,
    /// The version of the settings that the size of the pool in memory follows.
    pool_version: Option<u64>,
}

impl Trunks {
    pub fn new(node: &Arc<Node>, worker: usize) -> Trunks {
        let node = Arc::downgrade(node);
        let selector = Selector::new(move || {
            // The worker frees the message. Any kind wakes it.
            let _counting = os::memory::Counting::begin();
            node.upgrade().inspect(|node| node.base.tell_worker(worker, Message::OpenGate));
        });
        let (events, inbound, readable, scratch) = Default::default();
        Trunks {
            selector,
            events,
            inbound,
            readable,
            scratch,
            flushed_at_us: 0,
            pool_version: None,
        }
    }

    pub fn has_work(&self) -> bool {
        !self.readable.is_empty() || self.selector.has_events()
    }

    pub fn note(&mut self, at: usize, event: &Event) {
        let Some(inbound) = self.inbound.get_mut(at) else { return };
        inbound.is_read_closed |= event.is_read_closed() || event.is_error();
        if event.is_writable() {
            inbound.trunk.flush_later();
        }
        if event.is_readable() || inbound.is_read_closed {
            self.readable.insert(at);
        }
    }
}

/// Takes `ROUTER CHANNELS` if it is the first request on a data node's TCP connection, apart from a HELLO that has asked for a
/// proof. The connection then ends, with an error or to become a trunk.
#[inline]
pub(super) fn take_handshake(
    node: &Node,
    conn: &mut Conn,
    args: &Args<'_>,
    reply: &mut Reply,
) -> bool {
    let is_handshake = args.len() == 5
        && args.is(0, "router")
        && args.is(1, "channels")
        && conn.session.info.net_out.load(Relaxed) + reply.len() as u64 == conn.session.proof_bytes
        && conn.stream.tcp().is_some()
        && node.sentinel().is_none();
    if !is_handshake {
        return false;
    }
    let timeout_ms =
        stdx::parse_u64(args.at(3)).and_then(|ms| NonZero::new(u32::try_from(ms).ok()?));
    if !args.is(2, VERSION) || timeout_ms.is_none() {
        reply.error("ERR Unsupported version of channels, or invalid heartbeat timeout");
    } else if !args.at(4).is_empty()
        && let Err(error) = node.slots.confirm_identity(args.at(4))
    {
        reply.error_bytes(error.bytes());
    } else {
        conn.becomes_trunk = timeout_ms;
    }
    conn.closing = true;
    true
}

impl EventLoop {
    /// Takes over the socket of a connection whose session has ended.
    pub(super) fn accept_trunk(
        &mut self,
        mut stream: Stream,
        router: Arc<ClientInfo>,
        timeout_ms: u32,
    ) {
        let (node, all) = (&self.shared.node, &self.shared.handover.trunks);
        let Some(Ok(peer)) = stream.tcp().map(|tcp| tcp.peer_addr()) else { return };
        if all.count() >= self.worker.settings.config.maxclients as usize + SPARE_TRUNKS
            || (node.access.is_machine() && !DESCRIPTORS.allows_router(stream.fd()))
        {
            _ = stream.write(FULL.as_bytes());
            return node.base.stats.count_rejected();
        }
        stream.deregister(self.poll.registry());
        let shares_login = node.access.is_machine() || node.slots.cluster.is_on();
        let welcome =
            Welcome { run_id: &node.base.run_id, shares_login, pool_bytes: pool_bytes(node) };
        self.add_trunk(Inbound {
            trunk: Trunk::accept(&self.trunks.selector, self.worker.now.mono(), stream, welcome),
            router,
            peer,
            heartbeat: Heartbeat { timeout_ms: timeout_ms.into(), is_default: false },
            heard_at: Arc::default(),
            router_id: node::replay::UNNAMED,
            login: (b"default".into(), Vec::new()),
            is_read_closed: false,
            _token: Arc::clone(&all.token),
        });
    }

    fn add_trunk(&mut self, mut inbound: Inbound) {
        let token = Token(TRUNK_BASE + self.trunks.inbound.vacant_key());
        inbound.trunk.move_to(&self.trunks.selector);
        inbound.trunk.flush_later();
        if let Some(Ok(())) =
            inbound.trunk.with_stream(|it| it.register(self.poll.registry(), token))
        {
            self.trunks.readable.insert(self.trunks.inbound.insert(inbound));
        }
    }

    /// Reads each trunk once, and serves this worker's channels as their events say.
    pub(super) fn serve_channels(&mut self) {
        if !self.trunks.readable.is_empty() {
            let mut readable = std::mem::take(&mut self.trunks.readable);
            readable.retain(|at| self.read_trunk(*at));
            self.trunks.readable.extend(readable);
            // Other workers start on their channels meanwhile.
            self.trunks.selector.wake_others();
        }
        self.trunks.selector.take(&mut self.trunks.events);
        for index in 0..self.trunks.events.len() {
            let (at, ready) = self.trunks.events[index];
            if ready != Ready::Read {
                self.on_writable(at);
            }
            if ready != Ready::Write {
                self.on_readable(at);
            }
        }
    }

    /// True if it may have more.
    fn read_trunk(&mut self, at: usize) -> bool {
        let Trunks { inbound, scratch, .. } = &mut self.trunks;
        let Some(inbound) = inbound.get_mut(at) else { return false };
        if scratch.is_empty() {
            *scratch = vec![0; SCRATCH_BYTES];
        }
        let (mut arrivals, is_read_closed) = (Vec::new(), inbound.is_read_closed);
        let result = inbound.trunk.receive(self.worker.now.mono(), scratch, &mut arrivals);
        inbound.heard_at.store(inbound.trunk.heard_at().0, Relaxed);
        for arrival in arrivals {
            match arrival {
                Arrival::Channel(channel, client) => self.open_channel(at, channel, client),
                Arrival::Login(user, password) => {
                    let inbound = &mut self.trunks.inbound[at];
                    self.shared.node.access.note_router_login(&inbound.router, &user, &password);
                    inbound.login = (user, password);
                }
                Arrival::Router(RouterId { id, has_default_heartbeat }) => {
                    let inbound = &mut self.trunks.inbound[at];
                    (inbound.router_id, inbound.heartbeat.is_default) = (id, has_default_heartbeat);
                }
                Arrival::Returned => {
                    self.shared.node.routed.note_router_return(self.trunks.inbound[at].router_id)
                }
            }
        }
        result.map(|has_more| has_more || is_read_closed).unwrap_or_else(|error| {
            let Inbound { router, router_id, .. } = self.trunks.inbound.remove(at);
            self.shared.node.routed.replay.routers.hear(router_id, None);
            if error.kind() == ErrorKind::InvalidData {
                let text = format!("Closing the trunk of the router {}: {error}", router.addr);
                crate::log::write(crate::log::VERBOSE, &text);
            }
            false
        })
    }

    fn open_channel(&mut self, at: usize, channel: Channel, client: String) {
        let Inbound { ref router, peer, heartbeat, ref heard_at, router_id, ref login, .. } =
            self.trunks.inbound[at];
        let is_believed = self.shared.node.access.believes_router(router, &login.0, &login.1);
        let access = &self.shared.node.access;
        let is_of_machine = is_believed
            && self.worker.settings.config.tls_port != 0
            && access.is_machine_router(router, &login.0, &login.1);
        let heard_at = Some(Arc::clone(heard_at));
        let mut routed = Routed {
            addr: client,
            is_believed,
            is_of_machine,
            router_id,
            heartbeat,
            heard_at,
            alias: None,
        };
        if !is_believed {
            routed.alias = self.shared.handover.aliases.take(peer.ip());
            routed.addr = addr::show(routed.alias.as_ref().map_or(peer, |alias| alias.1));
        }
        let new = NewConn::routed(channel, peer, router.laddr.clone(), routed);
        self.place(self.shared.handover.place_near(self.worker.index), new);
    }

    /// Call it between requests.
    #[inline]
    pub(super) fn flush_channels_if_late(&mut self) {
        let now_us = self.worker.now.mono_us;
        if now_us >= self.turn_began_us.max(self.trunks.flushed_at_us) + FLUSH_US {
            self.trunks.flushed_at_us = now_us;
            self.trunks.selector.flush();
        }
    }

    /// Part of housekeeping.
    pub(super) fn tend_trunks(&mut self) {
        let version = self.shared.node.base.settings_version();
        if self.worker.index == 0 && self.trunks.pool_version.replace(version) != Some(version) {
            self.shared.pool.set_size(pool_bytes(&self.shared.node));
        }
        if self.trunks.inbound.is_empty() {
            return;
        }
        let (node, handover) = (&self.shared.node, &self.shared.handover);
        let is_full = node.clients.len() + handover.trunks.count()
            > self.worker.settings.config.maxclients as usize;
        self.trunks.inbound.retain(|_, Inbound { trunk, router_id, .. }| {
            node.routed.replay.routers.hear(*router_id, Some(trunk.heard_at()));
            let is_quiet = self.worker.now.mono().since(trunk.heard_at()) >= QUIET_MS;
            if is_quiet {
                trunk.trim();
            }
            !(is_quiet && is_full) || trunk.is_used()
        });
        if self.worker.index >= handover.moves.active() {
            for inbound in self.trunks.inbound.drain() {
                inbound.trunk.with_stream(|stream| stream.deregister(self.poll.registry()));
                handover.trunks.moved.lock().unwrap_or_else(PoisonError::into_inner).push(inbound);
            }
            node.base.tell_worker(0, Message::Resume);
        }
    }

    /// Call it for each [`Message::Resume`].
    pub(super) fn take_moved_trunks(&mut self) {
        if self.worker.index == 0 {
            let moved = &self.shared.handover.trunks.moved;
            let moved = std::mem::take(&mut *moved.lock().unwrap_or_else(PoisonError::into_inner));
            moved.into_iter().for_each(|inbound| self.add_trunk(inbound));
        }
    }

    /// The server has ended. A router in this process gets no event from the kernel.
    pub(super) fn close_channels(&mut self) {
        self.conns.retain(|_, conn| conn.routed.is_none());
        self.trunks.selector.flush();
    }
}
