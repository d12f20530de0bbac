//! FAILOVER: passes the replication machines' progress to the role machine.
//!
//! [`replication::MasterSide`] sees when the target has caught up, and [`replication::ReplicaLink`]
//! asks it to take over. Each step happens under all stripe locks, so the log's end cannot move.

use super::Cause;
use crate::{Change, Ha, WriteFault};
use replication::{FailoverRequest, FailoverState, FailoverStep};
use role::{Endpoint, Input, RoleMachine};
use std::sync::atomic::Ordering::Release;
use stdx::MonoMs;

impl Ha<'_> {
    /// FAILOVER. All stripe locks are held.
    pub fn begin_failover(
        &self,
        now: MonoMs,
        mut request: FailoverRequest,
        by_sentinel: bool,
    ) -> Result<(), &'static str> {
        if self.role.ask(RoleMachine::is_switching) {
            return Err("ERR FAILOVER already in progress.");
        }
        if self.role.is_replaced() {
            return Err("ERR FAILOVER is not valid when a replica has replaced this master.");
        }
        // In sync mode the sentinels announce the new master, whoever asked for it.
        let by_sentinel = by_sentinel || self.in_sync().is_on();
        if self.in_sync().is_on() && !self.is_replica() {
            self.pick_successor(&mut request)?;
        }
        self.with_master(|master| master.failover_request(now, request))?;
        self.role_input(Input::SwitchoverBegun { by_sentinel });
        self.plane.note(Change::LogGrew);
        Ok(())
    }

    /// FAILOVER ABORT. All stripe locks are held. False if there is nothing to abort.
    pub fn abort_failover(&self, why: &str) -> bool {
        let was = self.with_master(|master| master.failover_abort(why));
        self.role_input(Input::SwitchoverAborted);
        was != FailoverState::None
    }

    pub(super) fn drive_failover(&self, now: MonoMs) {
        let has_disk_failed = self.role.ask(RoleMachine::is_switching)
            && self.plane.write_fault() == Some(WriteFault::DiskError);
        let step = || self.repl.master.lock().failover_step(now, has_disk_failed);
        if step() == FailoverStep::Wait {
            return;
        }
        let mut keys = self.plane.lock_all();
        // FAILOVER ABORT may have got the stripes first.
        match step() {
            FailoverStep::Wait => {}
            FailoverStep::TimedOut => {
                self.abort_failover("Replica never caught up before timeout");
            }
            FailoverStep::Switch { host, port, forced } => {
                self.with_master(|master| master.failover_begin(&host, port, forced));
                let input = Input::TargetReady(Endpoint { host, port });
                if self.change_role(input, Cause::new("", Some(&mut *keys))) != Ok(true) {
                    self.abort_failover("This node is no longer the master");
                }
            }
        }
    }

    /// Aborts unless the target was already asked, since it may have taken over. Called without locks.
    pub fn abandon_failover(&self, why: &str) {
        let _all = self.plane.lock_all();
        if !self.is_replica() {
            self.abort_failover(why);
        }
    }

    /// The target has refused, or cannot be reached. Called without locks.
    pub fn failover_failed(&self, why: &str) {
        let _all = self.plane.lock_all();
        self.abort_failover(why);
    }

    /// The target has taken over. Called without locks.
    pub fn failover_done(&self) {
        let _all = self.plane.lock_all();
        if self.role.is_handing_over() {
            self.repl.master.lock().failover_done();
        }
        let clients_listen = self.plane.has_notified_clients();
        self.role_input(Input::TargetAccepted {
            may_forward: self.plane.may_forward(),
            clients_listen,
        });
    }

    /// `PSYNC id offset FAILOVER`: the master asks this replica to take over. All stripe locks are held.
    /// After the promotion, `attach` makes the former master a replica.
    pub fn take_over<T>(
        &self,
        replid: &[u8],
        offset: Option<u64>,
        who: &str,
        attach: impl FnOnce() -> T,
    ) -> Result<T, &'static str> {
        self.repl.is_taking_over.store(self.is_replica(), Release);
        let result = self.promote_on_request(replid, offset, who).map(|()| attach());
        self.repl.is_taking_over.store(false, Release);
        result
    }

    fn promote_on_request(
        &self,
        replid: &[u8],
        offset: Option<u64>,
        who: &str,
    ) -> Result<(), &'static str> {
        let shown = String::from_utf8_lossy(replid).replace(|c: char| c.is_control(), "?");
        self.plane.log(3, &format!("Failover request received for replid {shown}."));
        if !self.is_replica() {
            return Err("ERR PSYNC FAILOVER can't be sent to a master.");
        }
        if !self.log.ids().replid.matches(replid) {
            return Err("ERR PSYNC FAILOVER replid must match my replid.");
        }
        if self.plane.is_shutting_down() {
            // It would be gone before the sentinels have made it record its role.
            return Err("ERR PSYNC FAILOVER can't be sent to a node that shuts down.");
        }
        self.accept_handover(offset)?;
        self.change_role(Input::TakeOver, Cause::new(who, None)).map(drop)
    }

    fn with_master<T>(&self, call: impl FnOnce(&mut replication::MasterSide) -> T) -> T {
        let mut master = self.repl.master.lock();
        let result = call(&mut master);
        self.drain_master(&mut master, None);
        result
    }
}
