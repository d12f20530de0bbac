//! Passes clients' orders to the cluster's state machine, and changes this node's role or pauses its writes as that machine orders.

use crate::exec::connection::BlockedOn;
use crate::{Node, Session};
use cluster::{FollowWhy, Refused};
use ha::{Cause, DataPlane};
use replication::Whom;
use role::{Endpoint, Input};

impl Node {
    /// Follows the master that the cluster gives this node; `order`, `foreign` and `why` are of
    /// [`Output::Follow`].
    pub fn follow_in_cluster(
        &self,
        ip: &str,
        port: u16,
        order: u64,
        foreign: bool,
        why: FollowWhy,
    ) {
        let mut stripes = self.lock_all();
        let whom = match why {
            _ if foreign => Whom::Foreign,
            FollowWhy::Ordered => Whom::Named,
            FollowWhy::Heir => Whom::Heir,
            FollowWhy::Same => Whom::Same,
        };
        let input = Input::ReplicaOf(Endpoint { host: ip.to_owned(), port });
        self.ha()
            .change_role(input, Cause { who: "cluster", whom, stripes: Some(&mut *stripes) })
            .expect("a cluster node runs no FAILOVER");
        self.slots.cluster.note_followed(order);
    }

    /// Is a master in the cluster from now on, and serves its slots.
    pub fn lead_in_cluster(&self) {
        {
            let _held = self.keyspace.hold(self.keyspace.all());
            self.ha().become_master();
        }
        self.slots.drive_cluster(|_, _| {});
    }

    /// Holds writes back for a handover. When this returns, the log's end stands still.
    pub fn pause_for_handover(&self, pause: u64, ms: u64) {
        let _held = self.keyspace.hold(self.keyspace.all());
        self.ha().role_input(Input::ClusterPause(ms));
        self.ha.repl().master().hold_pings(true);
        self.slots.cluster.note_pause(pause);
    }

    /// The handover is over.
    pub fn resume_after_handover(&self) {
        self.slots.cluster.note_pause(0);
        self.ha.repl().master().hold_pings(false);
        self.ha().role_input(Input::ClusterResume);
    }

    /// Calls the machine for a client that orders a change. What counts only once it is on disk is
    /// confirmed then, so that the client finds what it ordered: nothing is returned, and the text of the
    /// reply comes by message.
    pub(crate) fn order_cluster(
        &self,
        session: &mut Session,
        call: impl FnOnce(&mut cluster::Cluster, cluster::Now) -> Result<String, Refused>,
    ) -> Result<Option<String>, Refused> {
        self.slots.call_cluster(|machine, now| {
            let text = call(machine, now)?;
            let Some(token) = machine.unsaved() else { return Ok(Some(text)) };
            let ticket = self.blocking.new_ticket();
            session.block(ticket, BlockedOn::StateFile);
            self.slots.cluster.hold_reply(token, &session.info, ticket, text);
            Ok(None)
        })
    }
}
