//! Heartbeats: whom to ping, what to tell, and the periodic work around it.

use std::collections::BTreeSet;

use crate::api::ConnId;
use crate::bus::{
    Beat, Body, CANDIDATE, EXTENSIONS, Extension, FORCE_ACK, Gossip, Header, IpText, OPEN_SLOTS,
    OURS, PAUSED, RETURNS, Report, VIEWS, ZONE, encode,
};
use crate::election::Election;
use crate::flags::Flags;
use crate::machine::Cluster;
use crate::node::{Ix, Node};
use stdx::MonoMs;

/// Every so many rounds of the periodic work a node drawn by lot is pinged.
const LOT_ROUNDS: u64 = 10;
/// How many lots are drawn; the one that was not heard of for longest is taken.
const LOTS: usize = 5;

/// What a heartbeat tells of other nodes.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Tells {
    /// Some, drawn by lot, and the suspected ones.
    All,
    /// The suspected ones: it is one of many that leave at once, each of which would tell of a tenth of the cluster.
    News,
    /// This one, and the suspected ones.
    Newcomer(Ix),
    /// Every node.
    Members,
}

/// Whether ordinary gossip may name a node. Suspected ones are added separately.
fn is_worth_telling(node: &Node) -> bool {
    !node.flags.has(Flags::HANDSHAKE.with(Flags::PFAIL))
        && (!node.flags.has(Flags::NOADDR) || node.failed())
        && (node.link.is_some() || node.slots != 0)
}

impl Cluster {
    /// The periodic work, ten times a second. Source: redis 7.0 `cluster.c:clusterCron`.
    pub(crate) fn cron(&mut self) {
        self.crons += 1;
        let now = self.now.mono;
        if self.retry_save.is_some_and(|at| now >= at) {
            self.retry_save = None;
            self.changed(true);
        }
        self.blacklist.retain(|_, until| *until > now);
        if self.is_copy {
            return;
        }
        self.tend_links();
        self.tend_health();
        if self.crons.is_multiple_of(LOT_ROUNDS) {
            self.ping_by_lot();
        }
        self.watch_nodes();
        self.handover_timeout();
        self.tend_moves();
        self.tell_of_open_slots();
        if self.me().is_replica() {
            self.follow_masters_master();
            self.consider_migration();
        }
        if self.down || self.cut_off.is_some() {
            self.judge = true;
        }
    }

    fn ping_by_lot(&mut self) {
        let mut oldest: Option<(Option<MonoMs>, Ix)> = None;
        for _ in 0..LOTS {
            let at = self.prng.below(self.lots.len() as u64) as usize;
            let ix = self.lots[at];
            let node = self.node(ix);
            let idle = node.link.is_some_and(|link| link.up) && node.ping_sent.is_none();
            if ix == self.me || node.handshaking() || !idle {
                continue;
            }
            if oldest.is_none_or(|(pong, _)| node.pong_received < pong) {
                oldest = Some((node.pong_received, ix));
            }
        }
        if let Some((_, ix)) = oldest {
            self.send_beat(ix, Beat::Ping);
        }
    }

    /// Renews links that say nothing, pings whom nobody has heard of lately, suspects the silent.
    fn watch_nodes(&mut self) {
        let now = self.now.mono;
        let timeout = self.options.node_timeout;
        let waiting_for_me = self.handover_replica();
        let skip = Flags::MYSELF.with(Flags::HANDSHAKE);
        let all: Vec<Ix> =
            self.nodes.iter().filter(|(_, n)| !n.flags.has(skip)).map(|(ix, _)| *ix).collect();
        let mut lost_voter = false;
        for ix in all {
            self.settle_contender(ix);
            if !self.node(ix).doubtful() && self.is_proven_dead(ix) {
                self.suspect(ix);
                lost_voter = true;
            }
            let node = self.node(ix);
            let heard = node.data_received.unwrap_or(node.created);
            if let (Some(link), Some(ping)) = (node.link, node.ping_sent)
                && now.since(link.since) > timeout
                && now.since(ping) > timeout / 2
                // Who is heard on a connection of its own may still be deaf on this one.
                && (now.since(heard) > timeout / 2 || now.since(ping) > timeout)
            {
                self.link_failed(link.conn, "no answer within cluster-node-timeout");
                self.close_link(ix);
            }
            let node = self.node(ix);
            let up = node.link.is_some_and(|link| link.up);
            let asked = node.ping_sent;
            let quiet = node.pong_received.is_none_or(|pong| now.since(pong) > timeout / 2);
            if up && ((asked.is_none() && quiet) || waiting_for_me == Some(ix)) {
                self.send_beat(ix, Beat::Ping);
                continue;
            }
            let Some(ping) = asked else {
                continue;
            };
            let is_silent = now.since(ping).min(now.since(heard)) > timeout;
            if (is_silent || self.is_master_silent(node)) && !node.doubtful() {
                lost_voter |= node.votes();
                self.suspect(ix);
            }
        }
        if lost_voter && self.me().votes() {
            // The other masters have seen it too, and need not wait for gossip to agree.
            self.ping_voters(&BTreeSet::new());
        }
    }

    /// The replication offset that others are told. 0 stands for a replica that has no data yet, or is just getting
    /// others: nobody sends clients there.
    pub(crate) fn told_offset(&self) -> u64 {
        let offset = self.facts.repl_offset;
        match (self.me().is_replica(), self.facts.has_data) {
            (false, _) => offset,
            (true, false) => 0,
            (true, true) => offset.max(1),
        }
    }

    /// The header of a message that leaves now.
    pub(crate) fn header(&self) -> Header {
        let face = &self.face;
        let me = self.me();
        let (config_epoch, slots, master) = match face.master {
            None => (face.config_epoch, face.slots.clone(), None),
            Some((id, epoch)) => (epoch, face.slots.clone(), Some(id)),
        };
        let mut message_flags = EXTENSIONS | OURS;
        if master.is_none() && self.stands_still() {
            message_flags |= PAUSED;
        }
        // A victory counts as open until others can see it.
        let asked = matches!(self.election, Election::Asked { .. });
        if master.is_some() && (asked || self.me().is_master()) {
            message_flags |= CANDIDATE;
        }
        if self.returns.is_some() {
            message_flags |= RETURNS;
        }
        if self.open_until.is_some() {
            message_flags |= OPEN_SLOTS;
        }
        Header {
            port: me.port,
            other_port: me.other_port,
            bus_port: me.bus_port,
            current_epoch: face.current_epoch,
            config_epoch,
            offset: self.told_offset(),
            sender: face.id.unwrap_or(me.id),
            slots,
            master,
            ip: self.options.announce_ip.map_or(IpText::NONE, |ip| IpText::new(&ip.to_string())),
            flags: face.flags,
            down: self.down,
            message_flags,
        }
    }

    /// PING, PONG or MEET over the link to a node.
    pub(crate) fn send_beat(&mut self, to: Ix, beat: Beat) {
        self.send_beat_with(to, beat, Tells::All);
    }

    pub(crate) fn send_beat_with(&mut self, to: Ix, beat: Beat, tells: Tells) {
        let Some(link) = self.node(to).link.filter(|link| link.up) else {
            return;
        };
        if beat != Beat::Pong {
            let now = self.now.mono;
            // The timeout counts from the oldest unanswered ping.
            self.node_mut(to).ping_sent.get_or_insert(now);
        }
        let understands = self.node(to).understands;
        self.send_beat_on(link.conn, beat, understands, 0, tells);
    }

    /// The same over a given connection, with further flags of the message.
    pub(crate) fn send_beat_on(
        &mut self,
        conn: ConnId,
        beat: Beat,
        understands: u8,
        flags: u8,
        tells: Tells,
    ) {
        let mut header = self.header();
        header.message_flags |= flags;
        let mut gossip = match tells {
            Tells::All => self.draw_gossip(),
            Tells::News => Vec::new(),
            Tells::Newcomer(ix) => vec![self.gossip_of(self.node(ix))],
            Tells::Members => {
                let others = self
                    .nodes
                    .iter()
                    .filter(|(ix, node)| **ix != self.me && is_worth_telling(node));
                others.map(|(_, node)| self.gossip_of(node)).collect()
            }
        };
        self.add_suspects(&mut gossip);
        let mut extensions = match understands & EXTENSIONS {
            0 => self.hostname_only(),
            _ => self.extensions(),
        };
        if understands & OURS != 0 && !self.options.views.is_empty() {
            let text = self.options.views.to_string().into_bytes();
            extensions.push(Extension::Unknown(VIEWS, text));
        }
        if understands & OURS != 0 {
            let zone = self.options.zone.bytes().take(255).collect();
            extensions.push(Extension::Unknown(ZONE, zone));
            let you_are_copy = self.conns.get(&conn).is_some_and(|state| state.is_copy);
            extensions.push(Report { you_are_copy, ..self.own_report() }.extension());
        }
        let bytes = encode(&header, &Body::Heartbeat { beat, gossip, extensions });
        self.send_bytes(conn, bytes);
    }

    /// Redis 7.0 understands host names, and nothing else, without saying so.
    fn hostname_only(&self) -> Vec<Extension> {
        let name = &self.me().hostname;
        if name.is_empty() { Vec::new() } else { vec![Extension::Hostname(name.clone())] }
    }

    fn extensions(&self) -> Vec<Extension> {
        let me = self.me();
        let mut all = self.hostname_only();
        if !me.nodename.is_empty() {
            all.push(Extension::Nodename(me.nodename.clone()));
        }
        for (id, until) in &self.blacklist {
            let ttl = until.since(self.now.mono) / 1000;
            if ttl > 0 {
                all.push(Extension::Forgotten(*id, ttl));
            }
        }
        all.extend(self.face.shard.map(Extension::Shard));
        all
    }

    /// A tenth of the nodes, at least three, drawn by lot.
    fn draw_gossip(&mut self) -> Vec<Gossip> {
        self.gossip_serial += 1;
        let serial = self.gossip_serial;
        let count = self.nodes.len();
        let wanted = (count / 10).max(3).min(count.saturating_sub(2));
        let mut gossip = Vec::with_capacity(wanted);
        for _ in 0..wanted * 3 {
            if gossip.len() >= wanted {
                break;
            }
            let at = self.prng.below(self.lots.len() as u64) as usize;
            let ix = self.lots[at];
            let me = self.me;
            let node = self.node_mut(ix);
            if ix == me || node.gossiped == serial || !is_worth_telling(node) {
                continue;
            }
            node.gossiped = serial;
            let entry = self.gossip_of(self.node(ix));
            gossip.push(entry);
        }
        gossip
    }

    fn add_suspects(&mut self, gossip: &mut Vec<Gossip>) {
        let nodes = &self.nodes;
        self.suspects.retain(|ix| nodes.get(ix).is_some_and(|node| node.flags.has(Flags::PFAIL)));
        let suspects = self.suspects.iter().map(|ix| self.node(*ix));
        gossip.extend(suspects.map(|node| self.gossip_of(node)));
    }

    fn gossip_of(&self, node: &Node) -> Gossip {
        Gossip {
            id: node.id,
            ping_sent: self.wire_secs(node.ping_sent),
            // Until the node is heard, the time is only that of this process's start.
            pong_received: self.wire_secs(node.data_received.and(node.pong_received)),
            ip: node.ip,
            port: node.port,
            bus_port: node.bus_port,
            flags: node.flags,
            other_port: node.other_port,
        }
    }

    /// A moment as milliseconds since the Unix epoch; 0 for never.
    pub(crate) fn unix_ms(&self, at: Option<MonoMs>) -> u64 {
        let Some(at) = at else {
            return 0;
        };
        let ago = i64::try_from(self.now.mono.since(at)).unwrap_or(i64::MAX);
        u64::try_from(self.now.unix.0.saturating_sub(ago)).unwrap_or(0)
    }

    fn wire_secs(&self, at: Option<MonoMs>) -> u32 {
        u32::try_from(self.unix_ms(at) / 1000).unwrap_or(u32::MAX)
    }

    /// PING to the masters with slots but these: they hear what this node suspects, or asks.
    pub(crate) fn ping_voters(&mut self, but: &BTreeSet<Ix>) {
        let voters: Vec<Ix> = self
            .nodes
            .iter()
            .filter(|(ix, node)| {
                **ix != self.me && node.votes() && !node.doubtful() && !but.contains(ix)
            })
            .map(|(ix, _)| *ix)
            .collect();
        voters.into_iter().for_each(|ix| self.send_beat_with(ix, Beat::Ping, Tells::News));
    }

    /// PONG to everybody: news that should not wait.
    pub(crate) fn pong_to_all(&mut self) {
        self.tell_all(Tells::News);
    }

    /// Tells everybody of a node that this one was made to meet, and that node of everybody. Random gossip would take
    /// a big cluster many seconds for either.
    pub(crate) fn introduce(&mut self, newcomer: Ix) {
        self.tell_all(Tells::Newcomer(newcomer));
        self.send_beat_with(newcomer, Beat::Pong, Tells::Members);
    }

    fn tell_all(&mut self, tells: Tells) {
        let skip = Flags::MYSELF.with(Flags::HANDSHAKE);
        let all: Vec<Ix> =
            self.nodes.iter().filter(|(_, n)| !n.flags.has(skip)).map(|(ix, _)| *ix).collect();
        all.into_iter().for_each(|ix| self.send_beat_with(ix, Beat::Pong, tells));
    }

    /// PONG to the replicas of this node's master.
    pub(crate) fn pong_to_siblings(&mut self) {
        let Some(master) = self.me().master else {
            return;
        };
        let siblings: Vec<Ix> =
            self.replicas_of(master).map(|(ix, _)| ix).filter(|ix| *ix != self.me).collect();
        siblings.into_iter().for_each(|ix| self.send_beat(ix, Beat::Pong));
    }

    /// A message without gossip to everybody.
    pub(crate) fn broadcast(&mut self, body: &Body) {
        let bytes = encode(&self.header(), body);
        for conn in self.links() {
            self.send_bytes(conn, bytes.clone());
        }
    }

    /// The links that stand, to all nodes that have a name.
    pub(crate) fn links(&self) -> Vec<ConnId> {
        self.nodes
            .values()
            .filter(|node| !node.handshaking())
            .filter_map(|node| node.link.filter(|link| link.up))
            .map(|link| link.conn)
            .collect()
    }

    /// A message without gossip to one node.
    pub(crate) fn send_to(&mut self, to: Ix, body: &Body) {
        if let Some(link) = self.node(to).link.filter(|link| link.up) {
            let bytes = encode(&self.header(), body);
            self.send_bytes(link.conn, bytes);
        }
    }

    /// PUBLISH goes to every node, SPUBLISH to the other nodes of this shard. See [`crate::bus::LOGGED`] for `is_logged`.
    pub fn publish(
        &mut self,
        now: crate::api::Now,
        sharded: bool,
        is_logged: bool,
        channel: &[u8],
        message: &[u8],
    ) {
        self.begin(now);
        let mut header = self.header();
        header.message_flags |= if is_logged { crate::bus::LOGGED } else { 0 };
        let bytes = encode(
            &header,
            &Body::Publish { sharded, channel: channel.to_vec(), message: message.to_vec() },
        );
        let master = self.me().master.unwrap_or(self.me);
        let shard =
            self.nodes.iter().filter(|(ix, node)| **ix == master || node.master == Some(master));
        // With `--shards`, a router publishes on the shard of its client's database.
        let is_foreign =
            self.is_managed && self.owner_of(stdx::key_hash_slot(channel)) != Some(master);
        let conns = match sharded && !is_foreign {
            true => {
                shard.filter_map(|(_, node)| Some(node.link.filter(|link| link.up)?.conn)).collect()
            }
            false => self.links(),
        };
        conns.into_iter().for_each(|conn| self.send_bytes(conn, bytes.clone()));
        self.finish();
    }

    /// The header of a request for votes, in an epoch that the face does not show yet.
    pub(crate) fn auth_request(&self, epoch: u64, forced: bool) -> Vec<u8> {
        let mut header = self.header();
        header.current_epoch = epoch;
        if forced {
            header.message_flags |= FORCE_ACK;
        }
        encode(&header, &Body::AuthRequest)
    }
}
