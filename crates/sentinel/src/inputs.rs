//! What happens outside, taken in: connections, replies, messages, names, the disk.
//!
//! Nothing is decided here; the sweep that follows every call looks at what has changed.

use std::collections::BTreeSet;
use std::net::IpAddr;

use proof::Verdict;
use resp::Value;
use stdx::{MonoMs, Routine};

use crate::addr::Addr;
use crate::api::{CloseReason, ConnId, ConnectError, LinkPurpose, LogLevel, PersistToken};
use crate::core::Core;
use crate::hello::{HELLO_CHANNEL, Hello, REQUEST_CHANNEL};
use crate::info::Which;
use crate::link::{LinkId, Owner, Pending};
use crate::machine::{Sentinel, Touched};
use crate::model::{Live, Master, MasterId, Role};
use crate::{hello, identity, info, order, planned, reconf, refusals, vote};

/// A name that does not resolve is mentioned again after so long.
const SAY_AGAIN_MS: u64 = 60_000;

impl Sentinel {
    /// The masters that a link serves.
    fn touched_by(&self, link: LinkId) -> Touched {
        let Some(known) = self.c.links.get(&link) else { return Touched::Nothing };
        match &known.owner {
            Owner::Master(id) | Owner::Replica(id, _) => self.touch(*id),
            Owner::Peer => Touched::All,
        }
    }

    fn touch(&self, master: MasterId) -> Touched {
        Touched::These(self.c.names.get(&master).cloned().into_iter().collect())
    }

    /// The masters that the next reply on a link concerns. A peer's link serves all, and has replies for each of them.
    fn touched_by_reply(&self, id: LinkId) -> Touched {
        let link = self.c.link(id);
        match link.pending.front() {
            Some(Pending::Ask { master, .. } | Pending::Confirm { master, .. }) => {
                self.touch(*master)
            }
            Some(Pending::Hello) if link.owner == Owner::Peer => Touched::Nothing,
            _ => self.touched_by(id),
        }
    }

    pub(crate) fn connected(&mut self, conn: ConnId, local: IpAddr) -> Touched {
        let Some(&(id, purpose)) = self.c.io.conns.get(&conn) else { return Touched::Nothing };
        let link = self.c.links.get_mut(&id).expect("connections belong to links");
        if link.cmd.is_up() && purpose == LinkPurpose::Command {
            return Touched::Nothing;
        }
        link.on_connected(&mut self.c.io, purpose, conn, local);
        self.touched_by(id)
    }

    pub(crate) fn ended(
        &mut self,
        conn: ConnId,
        how: Result<CloseReason, ConnectError>,
    ) -> Touched {
        let Some((id, purpose)) = self.c.io.conns.remove(&conn) else { return Touched::Nothing };
        let now = self.c.now();
        let link = self.c.link_mut(id);
        let was_up = match purpose {
            LinkPurpose::Command => link.cmd.is_up(),
            LinkPurpose::PubSub => link.pubsub.is_up(),
        };
        match how {
            Ok(how) if was_up => link.on_closed(now, purpose, how),
            _ => link.on_connect_failed(now, purpose),
        }
        if let Err(error) = how {
            let outcome = match error {
                ConnectError::Refused => "was refused: nothing listens there",
                ConnectError::TimedOut => "timed out",
                ConnectError::Unreachable => "failed: it was reset, or the host is unreachable",
            };
            let routine =
                if error == ConnectError::Refused { Routine::AtStart } else { Routine::Never };
            refusals::log(&mut self.c, id, refusals::CONNECTION, routine, outcome);
        }
        let level = LogLevel::Debug;
        let name = if purpose == LinkPurpose::Command {
            "-cmd-link-reconnection"
        } else {
            "-pubsub-link-reconnection"
        };
        if was_up {
            self.log_link_loss(id, level, name);
        }
        self.touched_by(id)
    }

    /// Redis tells the loss of a link at debug level only.
    fn log_link_loss(&mut self, id: LinkId, level: LogLevel, name: &str) {
        let owner = self.c.link(id).owner.clone();
        let (Owner::Master(master) | Owner::Replica(master, _)) = &owner else { return };
        let Some(m) = self.masters.values().find(|m| m.id == *master) else { return };
        let which = match owner {
            Owner::Replica(_, key) => Which::Replica(key),
            _ => Which::Master,
        };
        info::node_event(&mut self.c, m, &which, level, name, " #Connection lost");
    }

    pub(crate) fn received(&mut self, conn: ConnId, bytes: &[u8]) -> Touched {
        let Some(&(id, purpose)) = self.c.io.conns.get(&conn) else { return Touched::Nothing };
        let now = self.c.now();
        let link = self.c.link_mut(id);
        let up = match purpose {
            LinkPurpose::Command => link.cmd.is_up(),
            LinkPurpose::PubSub => link.pubsub.is_up(),
        };
        if !up {
            return Touched::Nothing;
        }
        let Some(values) = self.c.link_mut(id).on_received(now, purpose, bytes) else {
            let Core { links, io, .. } = &mut self.c;
            if let Some(link) = links.get_mut(&id) {
                link.drop_broken(io, purpose);
            }
            return self.touched_by(id);
        };
        let mut touched = Touched::Nothing;
        for value in values {
            // What a reply leads to may close the link that it came on.
            if self.c.io.conns.get(&conn).is_none_or(|(link, _)| *link != id) {
                break;
            }
            touched.join(self.touched_by_reply(id));
            match purpose {
                LinkPurpose::Command => self.replied(id, &value),
                LinkPurpose::PubSub => touched.join(self.heard(id, &value)),
            }
        }
        touched
    }

    /// One reply on a command link.
    fn replied(&mut self, id: LinkId, value: &Value) {
        let Some(pending) = self.c.link_mut(id).pending.pop_front() else {
            // A reply to nothing: whoever speaks there does not speak our protocol.
            let Core { links, io, .. } = &mut self.c;
            if let Some(link) = links.get_mut(&id) {
                link.drop_broken(io, LinkPurpose::Command);
            }
            return;
        };
        refusals::note_reply(&mut self.c, id, &pending, value);
        match pending {
            Pending::Ignored | Pending::Once(_) | Pending::Hello => {}
            Pending::Proof(challenge) => {
                let verdict = challenge.check(value.line());
                if !verdict.is_proven() && !refusals::turns_away(value) {
                    let refusal = Value::Error(verdict.to_string().into());
                    refusals::note(&mut self.c, id, refusals::AUTH, &refusal);
                }
                let Core { links, io, .. } = &mut self.c;
                let link = links.get_mut(&id).expect("the reply came on it");
                let is_stranger = matches!(verdict, Verdict::Unsupported(_))
                    && !refusals::turns_away(value)
                    && self.masters.values().any(|m| m.machines.has(&link.addr));
                match is_stranger {
                    true => link.drop_stranger(io),
                    false => link.proof_answered(io, &verdict),
                }
            }
            Pending::Auth => {
                let Core { links, io, .. } = &mut self.c;
                let link = links.get_mut(&id).expect("the reply came on it");
                if link.auth_answered(io, !matches!(value, Value::Error(_))) {
                    // Everything that a connection begins with was refused.
                    link.shut_out = false;
                    link.restart(io);
                }
            }
            Pending::Transaction | Pending::Order => {
                self.with_node(id, |c, m, which| match (which.node_mut(m), pending) {
                    (Some(node), Pending::Order) => order::answered(c, node, value),
                    (Some(node), _) => order::transaction_answered(node, value),
                    (None, _) => {}
                })
            }
            Pending::Poll => {
                self.with_node(id, |c, m, which| crate::sync::answered(c, m, which, value))
            }
            Pending::Ping { sent } => self.ponged(id, sent, value),
            Pending::Info => {
                if let Value::Bulk(text) = value {
                    self.with_node(id, |c, m, which| info::refresh(c, m, which, text));
                }
            }
            Pending::PeerInfo => {
                if let Value::Bulk(text) = value {
                    self.learn_peer_views(id, &String::from_utf8_lossy(text));
                }
            }
            Pending::Role => self.with_node(id, |_, m, which| {
                if let Some(node) = which.node_mut(m) {
                    node.live =
                        Some(parse_role(value).unwrap_or(Live { role: node.role, offset: -1 }));
                }
            }),
            Pending::Failover { epoch } => self.with_node(id, |c, m, _| {
                planned::answered(c, m, epoch, value);
            }),
            Pending::Ask { master, peer, addr, vote_epoch } => self.with_master(master, |c, m| {
                vote::answered(c, m, &peer, &addr, vote_epoch, value);
            }),
            Pending::Confirm { master, peer } => self.with_master(master, |c, m| {
                reconf::answered(c, m, &peer, value);
            }),
        }
    }

    fn ponged(&mut self, id: LinkId, sent: MonoMs, value: &Value) {
        let now = self.c.now();
        let alive = matches!(value, Value::Simple(text) if text == b"PONG");
        let good = alive || value.is_error("LOADING") || value.is_error("MASTERDOWN");
        let Core { links, io, .. } = &mut self.c;
        let link = links.get_mut(&id).expect("the reply came on it");
        link.pong(now, sent, good);
        link.note_served(now, alive);
        let is_let_in = link.shut_out && !value.is_error("NOAUTH");
        link.note_shut_out(now, value.is_error("NOAUTH"));
        link.ping_awaited(io);
        if is_let_in {
            // The connection's name was refused, and a node recognises a sentinel's orders by it.
            link.restart(io);
        }
        if link.owner == Owner::Peer {
            self.c.note_contact();
            return;
        }
        let busy = value.is_error("BUSY");
        let is_function =
            matches!(value, Value::Error(text) if text.windows(8).any(|word| word == b"FUNCTION"));
        self.with_node(id, |c, m, which| {
            let Some(node) = which.node_mut(m) else { return };
            if alive {
                node.reboot_since = None;
            }
            if busy
                && node.s_down.is_some()
                && node.identity.stranger.is_none()
                && !node.script_kill_sent
            {
                let kill = [if is_function { "FUNCTION" } else { "SCRIPT" }, "KILL"];
                node.script_kill_sent = c.send(id, Pending::Once("Killing the script"), &kill);
            }
        });
    }

    /// One message on a subscription.
    fn heard(&mut self, id: LinkId, value: &Value) -> Touched {
        let Core { links, io, .. } = &mut self.c;
        if links.get_mut(&id).is_some_and(|link| link.takes_pubsub_proof(io, value)) {
            return Touched::Nothing;
        }
        // Errors after the first subscription are about the optional second one.
        let is_subscribed =
            matches!(self.c.link(id).pubsub, crate::link::Channel::Up { heard: true, .. });
        if is_subscribed {
            self.c.link_mut(id).refusals.clear("SUBSCRIBE");
        } else if value.is_error("NOPERM") || refusals::turns_away(value) {
            refusals::note(&mut self.c, id, "SUBSCRIBE", value);
        }
        let Some([kind, channel, text]) = value.as_array() else { return Touched::Nothing };
        if kind.as_bytes() != Some(b"message") {
            return Touched::Nothing;
        }
        let asked_of = channel.as_str().and_then(|c| c.strip_prefix(REQUEST_CHANNEL));
        if asked_of == Some(&self.c.myid) {
            let runid = text.as_str().unwrap_or_default();
            self.with_node(id, |c, m, which| planned::requested(c, m, which, runid));
            return Touched::Nothing;
        }
        if channel.as_str() != Some(HELLO_CHANNEL) {
            return Touched::Nothing;
        }
        if text.as_str() == Some(role::SYNC_BELL) {
            self.with_node(id, |_, m, which| {
                which.node_mut(m).into_iter().for_each(|node| node.sync.has_rung = true)
            });
            return Touched::Nothing;
        }
        let mut heard_in = None;
        self.with_node(id, |c, m, which| {
            if which.node(m).is_some_and(|node| identity::carries_hellos(c, m, node)) {
                heard_in = Some(m.id);
                if let Some(moved) = text.as_str().and_then(role::Moved::parse) {
                    identity::moved(c, m, &moved);
                }
            }
        });
        match text.as_str().and_then(Hello::parse) {
            Some(hello) => self.take_hello(&hello, heard_in),
            None => Touched::Nothing,
        }
    }

    /// A hello, by PUBLISH or from a subscription. `heard_in`: the group of the checked node that relayed it.
    pub(crate) fn take_hello(&mut self, hello: &Hello, heard_in: Option<MasterId>) -> Touched {
        let Some(m) = self.masters.get_mut(&hello.master_name) else { return Touched::Nothing };
        let via_member = heard_in == Some(m.id);
        hello::receive(&mut self.c, m, hello, via_member);
        m.deadline = self.c.now();
        Touched::These(BTreeSet::from([hello.master_name.clone()]))
    }

    fn with_master(&mut self, id: MasterId, act: impl FnOnce(&mut Core, &mut Master)) {
        if let Some(m) = self.c.names.get(&id).and_then(|name| self.masters.get_mut(name)) {
            act(&mut self.c, m);
        }
    }

    fn with_node(&mut self, link: LinkId, act: impl FnOnce(&mut Core, &mut Master, &Which)) {
        let (id, which) = match &self.c.link(link).owner {
            Owner::Master(id) => (*id, Which::Master),
            Owner::Replica(id, key) => (*id, Which::Replica(key.clone())),
            Owner::Peer => return,
        };
        self.with_master(id, |c, m| act(c, m, &which));
    }

    pub(crate) fn resolved(&mut self, host: &str, addr: Option<IpAddr>) -> Touched {
        let Some(ip) = addr else {
            self.not_resolved(host);
            return Touched::Nothing;
        };
        if self.c.unresolved.remove(host).is_some() {
            self.c.log(LogLevel::Warning, format!("The hostname '{host}' resolves to {ip} now"));
        }
        let same = |addr: &Addr| addr.is_name() && addr.host.eq_ignore_ascii_case(host);
        for m in self.masters.values_mut() {
            for node in std::iter::once(&mut m.node).chain(m.replicas.values_mut()) {
                if same(&node.addr) {
                    node.addr.ip = Some(ip);
                }
            }
            for peer in m.peers.values_mut().filter(|p| same(&p.addr)) {
                peer.addr.ip = Some(ip);
            }
            if same(&m.durable.1) {
                m.durable.1.ip = Some(ip);
            }
        }
        let Core { links, io, .. } = &mut self.c;
        for link in links.values_mut().filter(|link| same(&link.addr)) {
            link.set_ip(io, ip);
        }
        for m in self.masters.values_mut() {
            info::drop_doubles(&mut self.c, m);
        }
        Touched::All
    }

    /// A name has no address: the last good one stays. Said once, then once in a minute.
    fn not_resolved(&mut self, host: &str) {
        let now = self.c.now();
        if self.c.unresolved.get(host).is_some_and(|&said| now.since(said) < SAY_AGAIN_MS) {
            return;
        }
        let mut addrs = self.masters.values().flat_map(|m| {
            let nodes = m.nodes().map(|n| &n.addr);
            nodes.chain(m.peers.values().map(|p| &p.addr))
        });
        let last = addrs
            .find(|addr| addr.is_name() && addr.host.eq_ignore_ascii_case(host))
            .and_then(|addr| addr.ip);
        let what_now = match last {
            Some(ip) => format!("its last address {ip} stays in use"),
            None => "waiting until it resolves".to_string(),
        };
        self.c.unresolved.insert(host.to_string(), now);
        self.c.log(LogLevel::Warning, format!("Failed to resolve hostname '{host}': {what_now}"));
    }

    pub(crate) fn persisted(&mut self, token: PersistToken) -> Touched {
        for (id, config_epoch, addr) in self.c.persisted(token) {
            if let Some(m) = self.c.names.get(&id).and_then(|name| self.masters.get_mut(name))
                && m.durable != (config_epoch, addr.clone())
            {
                m.durable = (config_epoch, addr);
                // What could not be said before is said at once.
                hello::force(m);
            }
        }
        self.c.log_routine(
            LogLevel::Notice,
            Routine::Always,
            "Sentinel new configuration saved on disk",
        );
        Touched::All
    }
}

/// `[slave, host, port, state, offset]` or `[master, offset, …]`.
fn parse_role(value: &Value) -> Option<Live> {
    let parts = value.as_array()?;
    match parts.first()?.as_str()? {
        "slave" => Some(Live { role: Role::Replica, offset: parts.get(4)?.as_i64()? }),
        "master" => Some(Live { role: Role::Master, offset: parts.get(1)?.as_i64()? }),
        _ => None,
    }
}
