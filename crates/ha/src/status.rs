//! The node's place in its group, for INFO, ROLE, probes, metrics and `redoubt node`.

use crate::{Ha, SyncStatus};
use config::ReplicationMode;
use resp::Reply;
use resp::info::Fields;
use role::Writes;
use stdx::MonoMs;

/// A snapshot, which is not atomic. Taking it waits for no stripe and no replication machine.
#[derive(Clone, Debug)]
pub struct Status {
    /// This node follows a master.
    pub is_replica: bool,
    /// Its link to that master is up and synchronized.
    pub is_linked: bool,
    /// What its role does with a client's write.
    pub writes: Writes,
    /// The replication offset.
    pub offset: u64,
    /// Sync mode is in force.
    pub is_sync: bool,
    /// The mode that it is switching to.
    pub pending_mode: Option<ReplicationMode>,
    /// It holds a sync group's record.
    pub has_record: bool,
    /// Present in sync mode, during a switch, and while something keeps the node out of that mode.
    pub sync: Option<SyncStatus>,
}

impl Status {
    /// How the node stands in sync mode, if that is in force.
    pub fn in_sync_mode(&self) -> Option<&SyncStatus> {
        self.sync.as_ref().filter(|_| self.is_sync)
    }

    /// Why sync mode keeps this node from serving, or from counting as a copy.
    pub fn sync_blocker(&self) -> Option<&str> {
        self.in_sync_mode().filter(|sync| sync.is_blocked).map(|sync| sync.trouble.reason.as_str())
    }
}

impl Ha<'_> {
    /// How this node stands now.
    pub fn status(&self) -> Status {
        let is_sync = self.is_sync_in_force();
        let (pending_mode, sync) = self.sync_status(is_sync);
        Status {
            is_replica: self.is_replica(),
            is_linked: self.repl.is_link_up(),
            writes: self.role.writes(),
            offset: self.log.offset(),
            is_sync,
            pending_mode,
            has_record: self.sync_group_name().is_some(),
            sync,
        }
    }

    /// The reply to ROLE. Other nodes' addresses are those in `view`.
    pub fn role_reply(&self, now: MonoMs, view: Option<&str>, reply: &mut Reply) {
        replication::role_reply(now, &self.repl.link.lock(), &self.repl.master.lock(), view, reply);
    }

    /// This crate's fields of INFO replication.
    pub fn info(&self, now: MonoMs, view: Option<&str>) -> Fields {
        let config = self.plane.config();
        let wanted = config.min_replicas_to_write > 0 && config.min_replicas_max_lag > 0;
        let settings = replication::InfoSettings {
            replica_priority: u64::from(config.replica_priority),
            replica_read_only: config.replica_read_only,
            replica_announced: config.replica_announced,
            came_back_empty: self.role.ask(role::RoleMachine::came_back_empty),
            nodes_ahead: self.role.ask(|role| role.claimants().map(ToString::to_string).collect()),
            min_replicas: wanted.then_some(u64::from(config.min_replicas_max_lag)),
        };
        let (link, master) = (self.repl.link.lock(), self.repl.master.lock());
        let mut out = replication::info_section(now, &settings, &self.log, &link, &master, view);
        drop((link, master));
        self.sync_info(&mut out);
        out
    }

    fn sync_info(&self, out: &mut Fields) {
        let (gate, status) = (self.in_sync(), self.status());
        let mode = if status.is_sync { ReplicationMode::Sync } else { ReplicationMode::Async };
        out.add("replication_mode", mode.as_str());
        if self.plane.config().replication_mode == ReplicationMode::Auto {
            out.add("replication_mode_setting", ReplicationMode::Auto.as_str());
        }
        if let Some(why) = self.why_asynchronous().filter(|_| !status.is_sync) {
            out.add("async_reason", why.reason.to_string());
            out.add("async_detail", why.detail);
            out.add("async_remedy", why.remedy);
        }
        if let Some(pending) = status.pending_mode {
            out.add("replication_mode_pending", pending.as_str());
        }
        let Some(SyncStatus { is_blocked, trouble, is_member, copies, record, .. }) = status.sync
        else {
            return;
        };
        let state = match copies {
            _ if is_blocked => "blocked",
            1 => "degraded",
            _ => "ok",
        };
        out.add("sync_state", state);
        out.add("sync_reason", trouble.reason.to_string());
        out.add("sync_detail", trouble.detail);
        out.add("sync_remedy", trouble.remedy);
        out.add("sync_member", u64::from(is_member));
        out.add("sync_copies", copies as u64);
        out.add("sync_min_copies", record.minimum() as u64);
        out.add("sync_voters", record.voters.len() as u64);
        if self.plane.config().cluster_enabled {
            let ids: Vec<_> =
                record.voters.iter().map(|seat| seat.name.escape_debug().to_string()).collect();
            out.add("sync_voter_ids", ids.join(","));
        } else {
            out.add("sync_generation", record.ballot.generation);
        }
        if self.has_other_site() {
            out.add("sync_sites", 2);
        }
        out.add("sync_epoch", record.ballot.epoch);
        out.add(
            "sync_commit_offset",
            if gate.is_serving() { gate.commit_offset(&self.log) } else { 0 },
        );
        out.add("sync_commits", gate.latency().0);
        out.add("sync_commit_usec", gate.latency().1);
        out.add("sync_possible_loss_epoch", record.loss_epoch);
    }
}
