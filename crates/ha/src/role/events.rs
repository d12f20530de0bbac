//! Turns what the node observes into inputs of the role machine.

use super::Cause;
use crate::{Change, Ha};
use replication::ReplId;
use resp::Args;
use role::{Boot, Endpoint, Hold, Input, RoleMachine, TimeoutFacts};
use std::sync::atomic::Ordering::AcqRel;
use stdx::{MonoMs, UnixMs};

/// How often threads record that they run.
const AWAKE_PERIOD_MS: u64 = 100;

impl Ha<'_> {
    /// Takes the first role, and returns the master to follow. Call it before loading: sentinels take
    /// `role:master` from a loading node for the promotion that they asked for.
    pub fn start_role(&self, boot: Boot) -> Option<Endpoint> {
        self.role_input(Input::Start(boot));
        let master = self.role.ask(|role| role.master().cloned());
        self.set_replicaof(master.clone());
        master
    }

    /// The cluster has made this node a master. All stripe locks are held.
    pub fn become_master(&self) {
        let result = self.change_role(Input::Elected, Cause::new("cluster", None));
        debug_assert!(result.is_ok(), "{result:?}");
    }

    /// Runs the role's timers, without locks. Returns when to call it again.
    pub fn role_timeout(&self, now: MonoMs) -> Option<MonoMs> {
        self.drive_failover(now);
        let due = self.role.ask(RoleMachine::poll_timeout)?;
        if now < due {
            return Some(due);
        }
        let facts = || {
            let master_answered = self.repl.link.lock().was_answered();
            let newer =
                self.role.ask(RoleMachine::newer_replica).filter(|id| self.plane.is_connected(*id));
            TimeoutFacts { master_answered, newer_replica_connected: newer.is_some() }
        };
        let mut keys: Option<Box<dyn crate::AllStripes>> = None;
        loop {
            let (facts, has_keys, mut lacks_keys) = (facts(), keys.is_some(), false);
            self.step_role(Cause::new("the configuration", keys.as_deref_mut()), |role, now| {
                lacks_keys = !has_keys && role.timeout_changes_role(now, facts);
                if !lacks_keys {
                    role.handle_timeout(now, facts);
                }
            });
            if !lacks_keys {
                return self.role.ask(RoleMachine::poll_timeout);
            }
            keys = Some(self.plane.lock_all());
        }
    }

    /// Every thread calls this before it takes new work, so only a process that stalled as a whole
    /// (`docker pause`, a suspend) finds a gap. Writes that waited in its sockets are then held. No
    /// stripe lock is needed, because the other threads pass here first too.
    #[inline]
    pub fn note_awake(&self, now: MonoMs) {
        let before = self.role.awake_at();
        let gap = now.since(before);
        if gap >= AWAKE_PERIOD_MS {
            if before != MonoMs(0) {
                self.note_gap(now, gap);
            }
            if gap > RoleMachine::STALL_MS && before != MonoMs(0) {
                self.plane.note(Change::Stalled(now));
                self.role_input(Input::Stalled(gap));
            }
            self.role.awake_at.fetch_max(now.0, AcqRel);
        }
    }

    /// `REPLCONF empty-master offset`: the history reaches `offset` elsewhere.
    pub fn reported_empty(&self, offset: u64, by_replica: bool) {
        if self.log.offset() < offset {
            let continues_history = self.log.ids().replid2 != ReplId::NONE;
            self.role_input(Input::ReportedEmpty { by_replica, continues_history });
        }
    }

    /// `REPLCONF holds-data replid offset`: whether this node has all of a replica's writes.
    pub fn has_data_of(&self, client: u64, address: &str, replid: &[u8], offset: u64) -> bool {
        let has_them = self.log.ids().include(self.log.offset(), replid, offset);
        if !has_them {
            self.role_input(Input::NewerReplica { client, address: address.to_string() });
        }
        has_them
    }

    /// See [`ReplicaLink::keep_data`](replication::ReplicaLink::keep_data). A cache would rather serve than wait for a decision.
    pub fn keep_data(&self) {
        if !self.plane.config().is_cache() {
            self.repl.link.lock().keep_data();
        }
    }

    /// `REPLCONF ahead`: another node says that it has better data than this master. An error refuses the claim.
    pub fn take_claim(&self, claim: role::Claim, has_written: bool) -> Result<(), &'static str> {
        let (ids, replid) = (self.log.ids(), claim.replid.as_bytes());
        let facts = role::ClaimFacts {
            is_included: ids.include(self.log.offset(), replid, claim.offset),
            start_offset: ids.fork().map(|(_, offset)| offset),
            started_in_history: ids.replid2.matches(replid),
            has_written,
        };
        self.change_role(Input::Claimed { claim, facts }, Cause::new("", None)).map(drop)
    }

    /// Asks the role machine whether a PSYNC may go ahead.
    pub fn admit_sync(
        &self,
        psync: &Args<'_>,
        has_keys: impl FnOnce() -> bool,
    ) -> Result<(), &'static str> {
        self.check_sync_source()?;

        let would_lose_data = self.lacks_data_of(psync) && has_keys();
        let input = Input::SyncRequested { is_blank: psync.is(1, "?"), would_lose_data };
        self.change_role(input, Cause::new("", None)).map(drop)
    }

    /// Whether an unconfirmed master holds this command; `None` if the rule of any pause applies.
    #[cold]
    pub fn holds_unconfirmed(
        &self,
        now: UnixMs,
        client: u64,
        command: &str,
        args: &Args<'_>,
        has_keys: impl FnOnce() -> bool,
    ) -> Option<bool> {
        let (pause, newer_replica) = self.role.ask(|role| (role.pause(), role.newer_replica()));
        if pause != Some(Hold::Unconfirmed)
            || self.in_sync().is_on()
            || self.pauses.in_force(now, true)
        {
            return None;
        }
        match command {
            // A replica that keeps its data must attach, or the sentinels would not find it.
            "psync" if newer_replica != Some(client) => {
                (self.lacks_data_of(args) && has_keys()).then_some(true)
            }
            _ => None,
        }
    }

    fn lacks_data_of(&self, psync: &Args<'_>) -> bool {
        psync.get(2).and_then(stdx::parse_u64).is_some_and(|next| {
            !self.log.ids().include(self.log.offset(), psync.at(1), next.saturating_sub(1))
        })
    }
}
