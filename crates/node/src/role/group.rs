//! The node's dealings with its sentinels, its master and its successor.

use crate::command::pubsub::HELLO_CHANNEL;
use crate::{ClientInfo, Node, Session};
use role::{ExpectedMaster, Input, Introduction, Message, Moved};
use std::sync::atomic::Ordering::Relaxed;

impl Node {
    /// Acts on the argument of a PING, if it is a sentinel's message. Whoever may stop this master that way
    /// could also have demoted it. Returns the reply, unless that is the echo.
    pub(crate) fn take_message(&self, session: &Session, text: &[u8]) -> Option<String> {
        let message = Message::parse(text).filter(|_| self.sentinel().is_none())?;
        let may_demote = session.info.is_sentinel() && self.may_name_servers(&session.user);
        if let (true, Message::Poll(poll)) = (may_demote, &message) {
            return self.answer_poll(session.id(), poll);
        }
        if may_demote || (message == Message::Replaced && session.user.may_change_roles()) {
            self.role_input(Input::Told { message, is_linked: self.repl.is_link_up() });
        }
        None
    }

    /// A connection has closed and is no longer in the client table.
    pub(crate) fn note_link_lost(&self, client: &ClientInfo) {
        let is_link = |client: &ClientInfo| {
            (client.replica.load(Relaxed) && !client.follower.load(Relaxed)) || client.is_sentinel()
        };
        if is_link(client) && !self.is_replica() && self.sentinel().is_none() {
            let is_last = !self.clients.all().iter().any(|other| is_link(other));
            self.role_input(Input::LinkLost { was_replica: client.replica.load(Relaxed), is_last });
        }
    }

    /// What a replica is told in its handshake.
    pub(crate) fn introduction(&self) -> Introduction {
        let (now, has_written) = (self.host.now().mono(), self.has_written());
        let ids = self.log.ids();
        let fork = u64::try_from(ids.second_repl_offset - 1)
            .ok()
            .map(|end| (ids.replid2.to_string(), end));
        let mut introduction = self.role.ask(|role| role.introduction(now, has_written, fork));
        introduction.appointment = self.sync.appointment().filter(|_| !self.is_replica());
        if self.cluster.is_on() {
            introduction.node = self.drive_cluster(|machine, _| machine.myid()).to_string();
        }
        introduction
    }

    /// Whom this replica expects on a new connection to its master. Called without locks.
    pub fn expected_master(&self) -> ExpectedMaster {
        let capa = self.replay.lacks_table().then_some(crate::replay::TABLE_CAPA);
        self.repl.link().set_extra_capa(capa);
        let now = self.host.now().mono();
        if self.cluster.is_on() {
            let may_replace = !self.settings().config.cluster_replica_no_failover
                && self.role.ask(|role| role.guards_data(now)) == Some(true);
            let master = self.drive_cluster(|machine, _| machine.master_id());
            return master.map_or(ExpectedMaster::Anyone, |id| ExpectedMaster::Node {
                id: id.to_string(),
                may_replace,
            });
        }
        self.role.ask(|role| role.expected_master(now))
    }

    /// Starts or continues to drain the master's stream. True when this replica may be promoted.
    pub fn stop_master(&self) -> bool {
        let is_done = self.repl.link().stop_master(self.host.now().mono());
        self.repl.wake_driver();
        is_done
    }

    /// `REPLCONF replaced offset`: this replica is taking over. True once it has every write. Called without
    /// locks.
    pub(crate) fn yield_to(&self, successor: &ClientInfo, offset: u64) -> bool {
        let cluster_hold_ms = self.settings.load().config.cluster_node_timeout.saturating_mul(2);
        self.role_input(Input::Superseded { address: successor.addr.to_string(), cluster_hold_ms });
        // Commands that were already running finish first. A busy script is not waited for.
        let Some(held) = self.keyspace.hold_unless(self.keyspace.all(), &|| self.scripts.is_busy())
        else {
            return false;
        };
        // In a chain the stream never ends.
        let is_drained = self.log.offset() <= offset || self.repl.is_link_up();
        if is_drained && !self.is_replica() && !self.cluster.is_on() {
            self.end_waits_for_role(&mut self.keys_of(held));
        }
        is_drained
    }

    /// `REPLCONF moved`: passes a member's new address on to the sentinels.
    pub(crate) fn relay_moved(&self, group: &[u8], moved: &Moved) -> bool {
        if self.in_sync().is_on()
            && group.starts_with(b"sync-")
            && self.sync_group_name().is_none_or(|own| own.as_bytes() == group)
        {
            // New sentinels know nothing of a node that is not attached. If this node has no record,
            // it must not found a group in place of that node's.
            self.add_caller(moved.at.to_string(), true);
            return true;
        }
        let is_member = self
            .role
            .ask(|role| role.identity().group.as_ref().is_some_and(|own| own.as_bytes() == group));
        if is_member {
            self.pubsub.publish(
                self,
                false,
                HELLO_CHANNEL,
                moved.text().as_bytes(),
                0,
                &mut Vec::new(),
            );
        }
        is_member
    }
}
