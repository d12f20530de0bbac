//! One event loop's ways to the nodes: in memory, over a trunk, or with a socket for each client.
//!
//! The first link to a node starts a trunk, and its handshake shows which way applies. Until then links wait on channels that take no
//! data. If another way applies, they fail with [`REROUTE`], and their clients connect again without their sessions noticing.
//!
//! If the group requires [`proof`]s, the handshake begins with one. A node that gives none is unreachable, so it gets no client's login.
//!
//! Silence does not tell a dead trunk from a slow node. So a silent trunk is given up only once its node has answered on another.

use super::credentials::Credentials;
use super::socket::Socket;
use super::{controls::Controls, log};
use crate::buffer::Buffer;
use crate::frame;
use crate::options::Options;
use crate::session::Context;
use os::mio::event::Event;
use os::mio::net::TcpStream;
use os::mio::{Registry, Token};
use proof::Challenge;
use runtime::channel::handshake::{VERSION, Welcome};
use runtime::channel::{Channel, RouterId, SCRATCH_BYTES, Selector, Trunk};
use slab::Slab;
use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::sync::Arc;
use stdx::MonoMs;
use topology::Login;

/// See the module's documentation.
pub const REROUTE: ErrorKind = ErrorKind::Unsupported;
/// The tokens of trunks start here.
const TOKEN_BASE: usize = usize::MAX / 2;
/// A trunk that owes an answer for this long gets no new channels. A new connection may work long before TCP retransmits.
const STALE_MS: u64 = 1500;
/// A server without channels is asked again after this time, because it may have been upgraded.
const UNSUPPORTED_MS: u64 = 10_000;
/// The same after another refusal. A socket brings that to its session.
const REFUSED_MS: u64 = 100;
/// A trunk frees its buffers after this time without input.
const QUIET_MS: u64 = 1000;
/// More than any reply to the handshake.
const REPLY_BYTES_MAX: usize = 16 << 10;

/// A way to a node that needs no trunk.
#[derive(Clone, Copy)]
enum Shortcut {
    /// A connection would come from this address.
    InMemory(SocketAddr),
    Sockets {
        until: MonoMs,
    },
}

struct Handshake {
    socket: Socket,
    /// The challenge that has not been answered yet.
    challenge: Option<Challenge>,
    request: Buffer,
    reply: Buffer,
}

struct Outbound {
    node: SocketAddr,
    /// The IDs that were expected there.
    ids: String,
    trunk: Trunk,
    handshake: Option<Handshake>,
    /// The login that the node has, if it is meant to have one.
    login: Option<Login>,
    /// The node has the router's ID, and takes its reports.
    is_introduced: bool,
    /// [`Upstream::report_return`] waits for the handshake.
    owes_report: bool,
    is_readable: bool,
    has_hung_up: bool,
    /// At the last tick, its node had answered on another trunk since this one became stale.
    is_overtaken: bool,
}

impl Outbound {
    fn is_stale(&self, now: MonoMs) -> bool {
        self.trunk.unanswered_since().is_some_and(|since| now.since(since) >= STALE_MS)
    }
}

impl Drop for Outbound {
    fn drop(&mut self) {
        // Otherwise the kernel would deliver abandoned requests when a partition heals.
        self.trunk.with_stream(|stream| stream.tcp().map(TcpStream::discard_unsent_on_close));
    }
}

pub struct Upstream {
    pub selector: Arc<Selector>,
    pub credentials: Credentials,
    options: Arc<Options>,
    controls: Arc<Controls>,
    router_id: u64,
    trunks: Slab<Outbound>,
    /// Each holds while the topology expects the same IDs at the address.
    shortcuts: BTreeMap<SocketAddr, (String, Shortcut)>,
    scratch: Vec<u8>,
    /// The live masters that have answered on no trunk since one has failed or become stale, and since when.
    pub unreachable: BTreeMap<SocketAddr, MonoMs>,
}

fn ids(cx: &Context, node: SocketAddr) -> String {
    cx.topology.ids(node).collect::<Vec<_>>().join(",")
}

fn words(login: &Login) -> (&[u8], &[u8]) {
    (login.user_name(), &login.password)
}

impl Upstream {
    pub fn new(
        selector: Arc<Selector>,
        options: Arc<Options>,
        credentials: Credentials,
        controls: Arc<Controls>,
        router_id: u64,
    ) -> Upstream {
        let (trunks, shortcuts, scratch) =
            (Slab::new(), BTreeMap::new(), vec![0; 4 * SCRATCH_BYTES]);
        Upstream {
            selector,
            credentials,
            options,
            controls,
            router_id,
            trunks,
            shortcuts,
            scratch,
            unreachable: BTreeMap::new(),
        }
    }

    /// Connects a link of the client with this address. Its events carry `token`.
    pub fn connect(
        &mut self,
        cx: &Context,
        registry: &Registry,
        node: SocketAddr,
        client: &str,
        token: Token,
    ) -> io::Result<Socket> {
        let mut channel = match (self.shortcut(cx, node), &self.options.local_node) {
            (Some(Shortcut::Sockets { until }), _) if cx.now < until => {
                return self.dial(registry, node, token);
            }
            (Some(Shortcut::InMemory(source)), Some(local)) => {
                Channel::in_memory(&self.selector, local.pool(), |end| {
                    local.accept(end, client, source, node)
                })
            }
            _ => self.trunk_to(cx, registry, node)?.trunk.open(cx.now, client),
        };
        channel.register(&self.selector, token.0);
        Ok(Socket::of_channel(channel))
    }

    fn shortcut(&self, cx: &Context, node: SocketAddr) -> Option<Shortcut> {
        if !self.options.channels || self.credentials.steering.source_at(node).is_some() {
            return Some(Shortcut::Sockets { until: MonoMs(u64::MAX) });
        }
        self.shortcuts.get(&node).filter(|known| known.0 == ids(cx, node)).map(|known| known.1)
    }

    /// How many sockets a client may need for its links. A master counts unless it is known to take channels.
    pub fn sockets_per_client(&self, cx: &Context) -> u64 {
        let is_machine = self.options.is_embedded || cx.settings.shape.has_shards();
        let has_trunk =
            |node| self.trunks.iter().any(|(_, it)| it.node == node && it.handshake.is_none());
        let needs_socket = |node| match self.shortcut(cx, node) {
            Some(shortcut) => matches!(shortcut, Shortcut::Sockets { .. }),
            None => !is_machine && !has_trunk(node),
        };
        match cx.topology.masters() {
            [] => u64::from(!(is_machine && self.options.channels)),
            masters => masters.iter().filter(|master| needs_socket(master.1)).count() as u64,
        }
    }

    /// Tells each master that this router's clients have returned. One that cannot be told waits for its time to run out.
    pub fn report_return(&mut self, cx: &Context, registry: &Registry) {
        for node in cx.topology.live_masters() {
            match (self.shortcut(cx, node), &self.options.local_node) {
                (Some(Shortcut::Sockets { until }), _) if cx.now < until => {}
                (Some(Shortcut::InMemory(_)), Some(local)) => local.note_return(),
                _ => match self.trunk_to(cx, registry, node) {
                    Ok(outbound) if outbound.is_introduced => outbound.trunk.report_return(),
                    Ok(outbound) => outbound.owes_report = true,
                    Err(_) => {}
                },
            }
        }
    }

    fn dial(&self, registry: &Registry, node: SocketAddr, token: Token) -> io::Result<Socket> {
        // Machines that share a host differ by their loopback addresses. A machine's router connects from its own, as its data node
        // and sentinel do.
        let source = match self.options.bind[..] {
            // A source in protected mode accepts only the usual one.
            _ if self.credentials.steering.source_at(node).is_some() => None,
            [ip] if self.options.is_embedded && ip.is_loopback() && node.ip().is_loopback() => {
                Some(ip)
            }
            _ => None,
        };
        let tcp = TcpStream::connect_from(node, source)?;
        tcp.set_client_options(super::socket::KEEPALIVE_SECS)?;
        self.credentials.steering.note_link(node, &tcp);
        Socket::new(super::socket::secure(tcp, self.credentials.channel_to(node)?), registry, token)
    }

    fn challenge(&self, node: SocketAddr) -> Option<Challenge> {
        let login = self.controls.login().filter(|_| self.credentials.proofs.are_required())?;
        let mut seed = [0; 32];
        os::sys::fill_random(&mut seed);
        Some(Challenge::new(login.user_name(), &login.password, node, &seed))
    }

    fn trunk_to(
        &mut self,
        cx: &Context,
        registry: &Registry,
        node: SocketAddr,
    ) -> io::Result<&mut Outbound> {
        let (now, ids) = (cx.now, ids(cx, node));
        let is_usable = |it: &Outbound| it.node == node && it.ids == ids && !it.is_stale(now);
        let at = match self.trunks.iter().find(|(_, it)| is_usable(it)) {
            Some((at, _)) => at,
            None => {
                let socket =
                    self.dial(registry, node, Token(TOKEN_BASE + self.trunks.vacant_key()));
                let socket =
                    socket.inspect_err(|_| _ = self.unreachable.entry(node).or_insert(now))?;
                let (timeout_ms, mut request) = (
                    self.options.heartbeat_timeout.unwrap_or(crate::HEARTBEAT_MS).to_string(),
                    Buffer::default(),
                );
                let channels = frame::command(["ROUTER", "CHANNELS", VERSION, &timeout_ms, &ids]);
                let challenge = self.challenge(node);
                challenge.iter().for_each(|it| request.extend(&frame::command(it.command())));
                // This has no secret, so it need not wait for the proof.
                request.extend(&channels);
                self.trunks.insert(Outbound {
                    node,
                    ids,
                    trunk: Trunk::for_router(&self.selector),
                    handshake: Some(Handshake {
                        socket,
                        challenge,
                        request,
                        reply: Buffer::default(),
                    }),
                    login: None,
                    is_introduced: false,
                    owes_report: false,
                    is_readable: false,
                    has_hung_up: false,
                    is_overtaken: false,
                })
            }
        };
        let Outbound { trunk, login, .. } = &mut self.trunks[at];
        if let Some(sent) = login
            && let Some(new) = self.controls.login().filter(|new| new != sent)
        {
            trunk.log_in(words(&new));
            *sent = new;
        }
        Ok(&mut self.trunks[at])
    }

    /// Takes an event if it is a trunk's.
    pub fn note(&mut self, event: &Event) {
        let at = event.token().0.checked_sub(TOKEN_BASE);
        let Some(outbound) = at.and_then(|at| self.trunks.get_mut(at)) else { return };
        outbound.has_hung_up |= event.is_read_closed() || event.is_error();
        outbound.is_readable |= event.is_readable() || outbound.has_hung_up;
        match &mut outbound.handshake {
            Some(handshake) => handshake.socket.note(event),
            None if event.is_writable() => outbound.trunk.flush_later(),
            None => {}
        }
    }

    /// Reads each trunk once, or to its end if that has come. True if one may have more.
    pub fn receive(&mut self, now: MonoMs, log: &mut log::Throttle) -> bool {
        let (mut trunks, mut has_more) = (std::mem::take(&mut self.trunks), false);
        trunks.retain(|_, outbound| {
            let result = self.read(now, outbound);
            has_more |= outbound.is_readable;
            match &result {
                Err(error) if error.kind() == REROUTE => {
                    _ = self.unreachable.remove(&outbound.node)
                }
                Err(_) => _ = self.unreachable.entry(outbound.node).or_insert(now),
                Ok(()) => {}
            }
            if let Err(error) = &result
                && ![REROUTE, ErrorKind::UnexpectedEof].contains(&error.kind())
            {
                log.warning(format!("Node {}: {}", outbound.node, tls::error_text(error)));
            }
            result.is_ok()
        });
        self.trunks = trunks;
        has_more
    }

    fn read(&mut self, now: MonoMs, outbound: &mut Outbound) -> io::Result<()> {
        if let Some(mut handshake) = outbound.handshake.take() {
            if !handshake.advance(&mut self.scratch)? {
                (outbound.handshake, outbound.is_readable) = (Some(handshake), false);
                return Ok(());
            }
            self.conclude(now, outbound, handshake)?;
        }
        while outbound.is_readable {
            outbound.is_readable =
                outbound.trunk.receive(now, &mut self.scratch, &mut Vec::new())?;
            match (outbound.has_hung_up, outbound.is_readable) {
                (true, false) => return Err(ErrorKind::UnexpectedEof.into()),
                (true, true) => {}
                (false, _) => break,
            }
        }
        Ok(())
    }

    fn conclude(
        &mut self,
        now: MonoMs,
        outbound: &mut Outbound,
        handshake: Handshake,
    ) -> io::Result<()> {
        let (stream, local) = (handshake.socket.into_stream(), self.options.local_node.as_ref());
        let shortcut = match (Welcome::parse(&handshake.reply), stream.tcp()) {
            (Some(welcome), Some(tcp)) if local.is_some_and(|it| it.run_id() == welcome.run_id) => {
                local.filter(|_| outbound.owes_report).inspect(|it| it.note_return());
                Shortcut::InMemory(tcp.local_addr()?)
            }
            (Some(welcome), _) => {
                let logs_in = welcome.shares_login || self.options.log_in_to_nodes;
                outbound.login = self.controls.login().filter(|_| logs_in);
                let spare_bytes = super::memory::spare_bytes(&self.options);
                outbound.trunk.agree_on_pools(welcome.pool_bytes, spare_bytes);
                let has_default_heartbeat = self.options.heartbeat_timeout.is_none();
                let id = Some(RouterId { id: self.router_id, has_default_heartbeat });
                outbound.trunk.start(now, stream, id, outbound.login.as_ref().map(words));
                outbound.is_introduced = true;
                if outbound.owes_report {
                    outbound.trunk.report_return();
                }
                return Ok(());
            }
            (None, _) => {
                let may_pass = [&b"-WRONGNODE"[..], b"-ERR max number", b"-DENIED"]
                    .iter()
                    .any(|code| handshake.reply.starts_with(code));
                Shortcut::Sockets {
                    until: now + if may_pass { REFUSED_MS } else { UNSUPPORTED_MS },
                }
            }
        };
        self.shortcuts.insert(outbound.node, (outbound.ids.clone(), shortcut));
        outbound.trunk.fail_new_channels(REROUTE);
        Err(REROUTE.into())
    }

    /// Asks quiet trunks for a sign of life, drops the dead ones, and tries a new one to each master that does not answer.
    fn check_trunks(&mut self, cx: &Context, registry: &Registry) {
        let mut heard = BTreeMap::<SocketAddr, MonoMs>::new();
        for (_, Outbound { node, trunk, .. }) in &self.trunks {
            let latest = heard.entry(*node).or_default();
            *latest = trunk.heard_at().max(*latest);
            if trunk.is_used() {
                trunk.probe(cx.now, QUIET_MS / 2);
            }
        }
        self.trunks.retain(|_, outbound| {
            let stale_at = outbound.trunk.unanswered_since().map(|since| since + STALE_MS);
            let stale_at = stale_at.filter(|time| *time <= cx.now);
            if let Some(time) = stale_at {
                self.unreachable.entry(outbound.node).or_insert(time);
            }
            // A node that was stalled answers on all its trunks before the next tick.
            let is_overtaken = stale_at.is_some_and(|time| time <= heard[&outbound.node]);
            let is_dead =
                std::mem::replace(&mut outbound.is_overtaken, is_overtaken) && is_overtaken;
            if is_dead {
                log::warning(&format!(
                    "Node {}: replacing a connection that has gone silent",
                    outbound.node
                ));
            }
            !is_dead
        });
        self.unreachable.retain(|node, since| {
            heard.get(node).is_none_or(|time| time < since)
                && cx.topology.live_masters().any(|master| master == *node)
        });
        for node in Vec::from_iter(self.unreachable.keys().copied()) {
            // After an error the next tick tries again.
            _ = self.trunk_to(cx, registry, node).map(|it| it.trunk.probe(cx.now, 0));
        }
    }

    /// Call it about once a second.
    pub fn tick(&mut self, cx: &Context, registry: &Registry) {
        self.check_trunks(cx, registry);
        self.shortcuts.retain(|node, _| cx.topology.is_master(*node));
        let mut kept = Vec::new();
        self.trunks.retain(|_, outbound| {
            let (Outbound { node, trunk, .. }, is_stale) = (&*outbound, outbound.is_stale(cx.now));
            if is_stale && outbound.handshake.is_none() {
                trunk.fail_new_channels(ErrorKind::TimedOut);
            }
            if cx.now.since(trunk.heard_at()) >= QUIET_MS {
                trunk.trim();
            }
            let is_current = !is_stale
                && cx.topology.live_masters().any(|master| master == *node)
                && outbound.ids == ids(cx, *node)
                && !kept.contains(node);
            kept.extend(is_current.then_some(*node));
            is_current || trunk.is_used()
        });
    }
}

impl Handshake {
    /// True once the reply is there.
    fn advance(&mut self, scratch: &mut [u8]) -> io::Result<bool> {
        while self.socket.is_readable {
            self.socket.read(&mut self.reply, scratch, REPLY_BYTES_MAX)?;
            if let Some(end) = self.reply.iter().position(|byte| *byte == b'\n')
                && let Some(challenge) = self.challenge.take()
            {
                let line = self.reply[..end].trim_ascii_end();
                let verdict = challenge.check(line.get(1..).unwrap_or_default());
                if !verdict.is_proven() {
                    return Err(io::Error::other(verdict.to_string()));
                }
                self.reply.consume(end + 1);
            }
            if self.reply.contains(&b'\n') || self.reply.len() > REPLY_BYTES_MAX {
                return Ok(true);
            }
        }
        // A failure has an event of its own, and a refusal may precede it.
        _ = self.socket.write(&mut self.request);
        Ok(false)
    }
}
