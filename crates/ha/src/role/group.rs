//! The node's dealings with its sentinels, its master and its successor.

use crate::Ha;
use role::{ExpectedMaster, Input, Introduction, Moved};

impl Ha<'_> {
    /// What a replica is told in its handshake.
    pub fn introduction(&self, has_written: bool) -> Introduction {
        let now = self.now();
        let fork = self.log.ids().fork().map(|(replid, end)| (replid.to_string(), end));
        let mut introduction = self.role.ask(|role| role.introduction(now, has_written, fork));
        introduction.appointment =
            if self.is_replica() { self.relayed_appointment() } else { self.appointment() };
        if self.plane.is_cluster() {
            introduction.node = self.drive_cluster(|machine, _| machine.myid()).to_string();
        }
        introduction
    }

    /// Whom this replica expects on a new connection to its master. Called without locks.
    pub fn expected_master(&self) -> ExpectedMaster {
        let now = self.now();
        if self.plane.is_cluster() {
            let may_replace = !self.plane.config().cluster_replica_no_failover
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
        let is_done = self.repl.link.lock().stop_master(self.now());
        self.repl.wake_driver();
        is_done
    }

    /// `REPLCONF replaced offset`: this replica is taking over. True once it has every write. Called without
    /// locks.
    pub fn yield_to(&self, successor: &str, offset: u64) -> bool {
        let cluster_hold_ms = self.plane.config().cluster_node_timeout.saturating_mul(2);
        self.role_input(Input::Superseded { address: successor.to_string(), cluster_hold_ms });
        // Commands that were already running finish first. A busy script is not waited for.
        let Some(mut stripes) = self.plane.lock_all_unless_busy() else {
            return false;
        };
        // In a chain the stream never ends.
        let is_drained = self.log.offset() <= offset || self.repl.is_link_up();
        if is_drained && !self.is_replica() && !self.plane.is_cluster() {
            stripes.end_waits();
        }
        is_drained
    }

    /// `REPLCONF moved`: passes a member's new address on to the sentinels.
    pub fn relay_moved(&self, group: &[u8], moved: &Moved) -> bool {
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
            self.plane.tell_sentinels(&moved.text());
        }
        is_member
    }
}
