//! Messages of peers, taken in. Source: redis 7.0 `cluster.c:clusterProcessPacket`.

use std::net::IpAddr;

use stdx::ViewAddrs;

use crate::api::{ConnId, FollowWhy, LogLevel, Output};
use crate::beat::Tells;
use crate::bus::{
    Beat, Body, EXTENSIONS, Extension, Gossip, Header, Message, MoveMessage, OPEN_SLOTS, OURS,
    PAUSED, RETURNS, Report, VIEWS, WELCOME, ZONE, zone_of,
};
use crate::flags::Flags;
use crate::id::NodeId;
use crate::links::Retry;
use crate::machine::{Cluster, EPOCH_MAX, NODES_MAX};
use crate::node::{Ix, Node};

/// How long a forgotten node stays forgotten at most, whatever a peer says, in ms.
const FORGOTTEN_MS_MAX: u64 = 3_600_000;

impl Cluster {
    pub(crate) fn message(&mut self, conn: ConnId, message: Message) {
        let Message { header, body } = message;
        if self.is_copy || self.deaf_to == Some(body.kind()) {
            return;
        }
        if let Some(count) = self.received.get_mut(usize::from(body.kind())) {
            *count += 1;
        }
        if header.current_epoch > EPOCH_MAX || header.config_epoch > EPOCH_MAX {
            let line = format!("Ignored a message of {} with an impossible epoch", header.sender);
            self.log(LogLevel::Warning, line);
            return;
        }
        let report = match &body {
            Body::Heartbeat { extensions, .. } => Report::find(extensions),
            _ => None,
        };
        let sender = self.identify(conn, &header, report);
        let is_first = sender.is_some_and(|ix| self.node(ix).understands & OURS == 0);
        if let Some(sender) = sender {
            self.take_header(sender, &header);
        }
        match body {
            Body::Heartbeat { beat, gossip, extensions } => {
                self.heartbeat(conn, sender, &header, beat, &gossip, &extensions);
            }
            Body::Fail(id) => {
                if sender.is_some()
                    && let Some(ix) = self.find(&id)
                {
                    self.told_failed(ix, &header.sender);
                }
            }
            Body::Publish { sharded, channel, message } => {
                if sender.is_some() {
                    let is_logged =
                        self.is_managed && header.message_flags & crate::bus::LOGGED != 0;
                    self.out.push_back(Output::Deliver { sharded, is_logged, channel, message });
                }
            }
            Body::AuthRequest => {
                if let Some(sender) = sender {
                    self.note_rival(header.current_epoch, false);
                    self.consider_vote(sender, &header);
                }
            }
            Body::AuthAck => {
                if let Some(sender) = sender {
                    self.vote_received(sender, header.current_epoch);
                }
            }
            Body::MfStart => {
                if let Some(sender) = sender {
                    self.handover_asked(sender);
                }
            }
            Body::Update { config_epoch, id, slots } => {
                if sender.is_some() && config_epoch <= EPOCH_MAX {
                    self.update_received(config_epoch, &id, &slots);
                }
            }
            Body::Module { module: crate::sync::MODULE, data, .. } if sender.is_some() => {
                self.out.push_back(Output::Sync { from: header.sender, bytes: data });
            }
            Body::Module { module: crate::shards::MODULE, .. } if sender.is_some() => {
                self.out.push_back(Output::SettingsNotice);
            }
            Body::Module { module, kind, data } => {
                if let Some(sender) = sender
                    && let Some(message) = MoveMessage::of(module, kind, &data)
                {
                    self.move_message(sender, &header, message);
                }
            }
        }
        // Earlier heartbeats to this node had no extensions, so it may have an old shard ID. Gossip can put off the next ping for long.
        if is_first
            && header.message_flags & OURS != 0
            && !self.is_copy
            && let Some(sender) = self.find(&header.sender)
        {
            self.send_beat_with(sender, Beat::Pong, Tells::News);
        }
    }

    /// What every message of a known node tells.
    fn take_header(&mut self, sender: Ix, header: &Header) {
        let now = self.now.mono;
        if header.current_epoch > self.current_epoch {
            self.current_epoch = header.current_epoch;
            self.changed(false);
        }
        self.note_answer(sender);
        let node = self.node_mut(sender);
        node.data_received = Some(now);
        node.repl_offset = header.offset;
        // Redis may have taken over the directory.
        node.understands &= !OURS;
        node.understands |= header.message_flags & (EXTENSIONS | OURS);
        node.has_open_slots = header.message_flags & (OURS | OPEN_SLOTS) == OURS | OPEN_SLOTS;
        if header.master.is_none() && header.config_epoch > node.config_epoch {
            node.config_epoch = header.config_epoch;
            self.note_unclaimed(sender, &header.slots);
            self.changed(false);
        }
        if header.message_flags & PAUSED != 0 {
            self.master_paused(sender, header.offset);
        }
        self.note_candidate(sender, header);
        if header.master.is_none() {
            self.note_rival(header.config_epoch, true);
        }
    }

    fn heartbeat(
        &mut self,
        conn: ConnId,
        sender: Option<Ix>,
        header: &Header,
        beat: Beat,
        gossip: &[Gossip],
        extensions: &[Extension],
    ) {
        if beat != Beat::Pong {
            self.greeted(conn, sender, header, beat);
        }
        let Some(linked) = self.conns.get(&conn).map(|state| state.to) else {
            return;
        };
        let mut sender = sender;
        if let Some(ix) = linked {
            if self.node(ix).handshaking() {
                if !self.end_handshake(conn, ix, sender, header) {
                    return;
                }
                sender = Some(ix);
                self.take_header(ix, header);
            } else if sender != Some(ix) {
                self.wrong_node_answered(ix, sender, header);
                return;
            } else if self.node(ix).link.map(|link| link.addr) != self.node(ix).bus_address() {
                // A hint was right.
                self.update_address(conn, ix, header);
            }
            if beat == Beat::Pong {
                self.answered(ix);
                if header.message_flags & (OURS | WELCOME) == OURS | WELCOME {
                    self.note_welcome(ix);
                }
            }
        }
        let Some(sender) = sender else {
            return;
        };
        if beat == Beat::Ping && linked.is_none() {
            self.set_inbound(conn, sender);
            self.update_address(conn, sender, header);
        }
        if self.is_from_before_election(sender, header) {
            return;
        }
        self.take_role(sender, header);
        self.take_slots(sender, header);
        self.settle_collision(sender, header);
        self.take_gossip(sender, gossip);
        // A copy's first ping has no report, and must not erase the original's.
        let report = Report::find(extensions);
        if report.is_some() || linked.is_some() || !self.node(sender).is_answering() {
            self.take_report(sender, report);
        }
        self.take_extensions(sender, extensions);
    }

    /// PING and MEET are answered, whoever sends them; MEET is an invitation too.
    fn greeted(&mut self, conn: ConnId, sender: Option<Ix>, header: &Header, beat: Beat) {
        let Some(state) = self.conns.get(&conn) else {
            return;
        };
        let (peer, local) = (state.peer, state.local);
        if let Some(local) = local {
            self.learn_own_ip(local, beat, sender.is_some());
        }
        if beat == Beat::Meet && self.find(&header.sender).is_none() {
            let ip = header.ip.as_str().parse().ok().or(peer);
            if let Some(ip) = ip
                && self.start_handshake(ip, header.port, header.bus_port, false)
            {
                self.changed(false);
            }
        }
        let understands = header.message_flags & (EXTENSIONS | OURS)
            | sender.map_or(0, |ix| self.node(ix).understands);
        let returns = header.message_flags & (OURS | RETURNS) == OURS | RETURNS;
        let welcome = returns && sender.is_some_and(|sender| self.let_return(sender, header));
        let (flags, tells) =
            (if welcome { WELCOME } else { 0 }, if returns { Tells::News } else { Tells::All });
        self.send_beat_on(conn, Beat::Pong, understands, flags, tells);
    }

    /// The node on a link that this one has opened says its name. False: there is no such node any
    /// more, the one of that name was known.
    fn end_handshake(&mut self, conn: ConnId, ix: Ix, sender: Option<Ix>, header: &Header) -> bool {
        if sender.is_some() || self.ids.contains_key(&header.sender) {
            if let Some(known) = sender {
                self.update_address(conn, known, header);
            }
            self.remove_node(ix);
            return false;
        }
        self.rename_node(ix, header.sender);
        let node = self.node_mut(ix);
        node.flags.clear(Flags::HANDSHAKE.with(Flags::MEET));
        // Whose replica it is, the role in the same message tells.
        node.flags.set(Flags::MASTER);
        node.understands = header.message_flags & (EXTENSIONS | OURS);
        let line = format!("Handshake with node {} completed.", header.sender);
        self.log(LogLevel::Debug, line);
        self.changed(false);
        self.introduce(ix);
        true
    }

    fn answered(&mut self, ix: Ix) {
        let now = self.now.mono;
        let node = self.node_mut(ix);
        node.pong_received = Some(now);
        node.ping_sent = None;
        (node.retry, node.hint, node.severed) = (Retry::default(), None, false);
        if let Some(link) = &mut node.link {
            link.answered = true;
        }
        if node.flags.has(Flags::PFAIL) {
            node.flags.clear(Flags::PFAIL);
            self.changed(false);
        } else if node.failed() {
            self.perhaps_not_failed(ix);
        }
    }

    /// A node's two connections keep no order among them: its heartbeat as a replica may be read behind the news that it has
    /// won. Believed, that would send its new replicas back to the master that it has replaced.
    fn is_from_before_election(&self, sender: Ix, header: &Header) -> bool {
        let node = self.node(sender);
        let replaced = header.master.and_then(|master| self.find(&master));
        node.promoted_at.is_some_and(|at| self.now.mono.since(at) < self.options.node_timeout)
            && node.slots > 0
            && header.config_epoch < node.config_epoch
            && header.current_epoch <= node.config_epoch
            && replaced.is_some_and(|replaced| self.node(replaced).slots == 0)
    }

    /// Master or replica, and whose.
    fn take_role(&mut self, sender: Ix, header: &Header) {
        let node = self.node_mut(sender);
        let (had, has) = (node.flags.has(Flags::NOFAILOVER), header.flags.has(Flags::NOFAILOVER));
        if had != has {
            node.flags.0 ^= Flags::NOFAILOVER.0;
        }
        let Some(master) = header.master else {
            if !self.node(sender).is_master() {
                self.set_node_master(sender);
            }
            return;
        };
        if self.node(sender).is_master() {
            if let Some(master) = self.find(&master) {
                self.redirect_open_slots(sender, master);
            }
            // A demotion: what it had is nobody's until the new owner tells.
            let slots = self.slots_of(sender);
            slots.iter().for_each(|slot| self.set_owner(slot, None));
            let node = self.node_mut(sender);
            node.flags.clear(Flags::MASTER.with(Flags::MIGRATE_TO));
            node.flags.set(Flags::REPLICA);
            self.changed(false);
        }
        let known = self.find(&master);
        self.node_mut(sender).strange_master = if known.is_none() { Some(master) } else { None };
        let master = known.filter(|ix| *ix != sender);
        if self.node(sender).master != master {
            self.leave_master(sender);
            if let Some(master) = master {
                self.join_master(sender, master);
            }
            self.changed(false);
        }
        self.follow_masters_master();
    }

    /// A replica whose master has become a replica itself goes to that one's master.
    pub(crate) fn follow_masters_master(&mut self) {
        let Some(master) = self.me().master.filter(|_| self.me().is_replica()) else {
            return;
        };
        let above = self.nodes.get(&master).filter(|node| node.is_replica()).and_then(|n| n.master);
        if let Some(above) = above.filter(|above| *above != self.me && *above != master)
            && self.node(above).is_master()
        {
            let line = format!(
                "I'm a sub-replica! Reconfiguring myself from {} to {}",
                self.node(master).id,
                self.node(above).id
            );
            self.log(LogLevel::Notice, line);
            self.become_replica(above, FollowWhy::Heir);
        }
    }

    fn take_gossip(&mut self, sender: Ix, gossip: &[Gossip]) {
        for entry in gossip {
            match self.find(&entry.id) {
                Some(ix) if ix == self.me => {}
                Some(ix) => self.gossip_of_known(sender, ix, entry),
                None => self.gossip_of_unknown(entry),
            }
        }
    }

    fn gossip_of_known(&mut self, sender: Ix, ix: Ix, entry: &Gossip) {
        let doubtful = entry.flags.has(Flags::FAIL.with(Flags::PFAIL));
        if self.node(sender).is_master() && sender != ix {
            if doubtful {
                self.report(ix, sender);
            } else {
                self.unreport(ix, sender);
            }
        }
        let ago = self.now.unix.0.saturating_sub(i64::from(entry.pong_received) * 1000);
        let answered =
            (entry.pong_received != 0).then(|| self.now.mono - u64::try_from(ago).unwrap_or(0));
        if self.me().master == Some(ix) {
            self.take_witness(sender, doubtful, answered);
        }
        if doubtful {
            return;
        }
        let node = self.node_mut(ix);
        // A time from the future means that the clocks differ.
        if node.ping_sent.is_none() && node.reports.is_empty() && ago >= -500 {
            node.pong_received = node.pong_received.max(answered);
        }
        self.take_gossiped_address(ix, entry);
    }

    /// A node that only others know yet. It is taken in under its name and address, not by a
    /// handshake: its address may be somebody else's by now.
    fn gossip_of_unknown(&mut self, entry: &Gossip) {
        let odd = Flags::NOADDR.with(Flags::HANDSHAKE);
        if entry.flags.has(odd)
            || self.is_managed
            || self.blacklist.contains_key(&entry.id)
            || self.nodes.len() >= NODES_MAX
            || entry.ip.as_str().parse::<IpAddr>().is_err()
        {
            return;
        }
        let role = if entry.flags.has(Flags::REPLICA) { Flags::REPLICA } else { Flags::MASTER };
        let mut node = Node::new(entry.id, role, self.now.mono);
        (node.ip, node.port, node.bus_port) = (entry.ip, entry.port, entry.bus_port);
        node.other_port = entry.other_port;
        self.add_node(node);
        self.changed(false);
    }

    fn take_extensions(&mut self, sender: Ix, extensions: &[Extension]) {
        let (mut hostname, mut nodename) = (String::new(), String::new());
        let (mut shard, mut zone, mut views) = (None, None, ViewAddrs::default());
        for extension in extensions {
            match extension {
                Extension::Hostname(name) => hostname.clone_from(name),
                Extension::Nodename(name) => nodename.clone_from(name),
                Extension::Shard(id) => shard = Some(*id),
                Extension::Forgotten(id, ttl) => self.told_to_forget(id, *ttl),
                Extension::Unknown(VIEWS, text) => {
                    let text = String::from_utf8_lossy(text);
                    views = ViewAddrs::parse(text.trim_end_matches('\0'));
                }
                Extension::Unknown(ZONE, text) => zone = Some(zone_of(text)),
                Extension::Unknown(..) => {}
            }
        }
        let Some(node) = self.nodes.get_mut(&sender) else {
            return;
        };
        // A process's first heartbeat has no extension of ours.
        if zone.is_some() && node.zone != zone {
            node.zone = zone;
            self.view_version += 1;
        }
        if node.views != views {
            node.views = views;
            self.view_version += 1;
        }
        let Some(node) = self.nodes.get_mut(&sender) else {
            return;
        };
        let before = (node.hostname.clone(), node.nodename.clone(), node.shard);
        node.hostname = hostname;
        node.nodename = nodename;
        node.shard = shard.or(node.shard);
        if before != (node.hostname.clone(), node.nodename.clone(), node.shard) {
            self.changed(false);
        }
        self.share_shard(sender);
        self.share_shard(self.me);
    }

    /// Replicas belong to the shard of their master, also where nobody says so: 7.0 does not.
    pub(crate) fn share_shard(&mut self, ix: Ix) {
        let Some(node) = self.nodes.get(&ix) else {
            return;
        };
        let of_master =
            node.master.and_then(|master| self.nodes.get(&master)).and_then(|m| m.shard);
        if let Some(shard) = of_master
            && node.shard != Some(shard)
        {
            self.node_mut(ix).shard = Some(shard);
            self.changed(false);
        }
    }

    fn told_to_forget(&mut self, id: &NodeId, ttl: u64) {
        let Some(ix) = self.find(id) else {
            return;
        };
        if ix == self.me || self.me().master == Some(ix) || ttl == 0 {
            return;
        }
        let until = self.now.mono + ttl.saturating_mul(1000).min(FORGOTTEN_MS_MAX);
        self.blacklist.insert(*id, until);
        self.remove_node(ix);
    }
}
