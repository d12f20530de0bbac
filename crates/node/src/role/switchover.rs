//! FAILOVER: passes the replication machines' progress to the role machine.
//!
//! [`replication::MasterSide`] sees when the target has caught up, and [`replication::ReplicaLink`]
//! asks it to take over. Each step happens under all stripe locks, so the log's end cannot move.

use super::Cause;
use crate::Node;
use replication::{FailoverRequest, FailoverState, FailoverStep};
use role::{Endpoint, Input, RoleMachine};
use stdx::MonoMs;

impl Node {
    /// FAILOVER. All stripe locks are held.
    pub(crate) fn begin_failover(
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
        self.wake_streams(usize::MAX);
        Ok(())
    }

    /// FAILOVER ABORT. All stripe locks are held. False if there is nothing to abort.
    pub(crate) fn abort_failover(&self, why: &str) -> bool {
        let was = self.with_master(|master| master.failover_abort(why));
        self.role_input(Input::SwitchoverAborted);
        was != FailoverState::None
    }

    pub(super) fn drive_failover(&self, now: MonoMs) {
        let step = || self.repl.master().failover_step(now);
        if step() == FailoverStep::Wait {
            return;
        }
        let mut keys = self.all_keys();
        // FAILOVER ABORT may have got the stripes first.
        match step() {
            FailoverStep::Wait => {}
            FailoverStep::TimedOut => {
                self.abort_failover("Replica never caught up before timeout");
            }
            FailoverStep::Switch { host, port, forced } => {
                self.with_master(|master| master.failover_begin(&host, port, forced));
                let input = Input::TargetReady(Endpoint { host, port });
                if self.change_role(input, Cause::new("", Some(&mut keys))) != Ok(true) {
                    self.abort_failover("This node is no longer the master");
                }
            }
        }
    }

    /// Aborts unless the target was already asked, since it may have taken over. Called without locks.
    pub fn abandon_failover(&self, why: &str) {
        let _all = self.all_keys();
        if !self.is_replica() {
            self.abort_failover(why);
        }
    }

    /// The target has refused, or cannot be reached. Called without locks.
    pub fn failover_failed(&self, why: &str) {
        let _all = self.all_keys();
        self.abort_failover(why);
    }

    /// The target has taken over. Called without locks.
    pub fn failover_done(&self) {
        let _all = self.all_keys();
        if self.role.is_handing_over() {
            self.repl.master().failover_done();
        }
        let clients_listen = self.notified_clients().next().is_some();
        self.role_input(Input::TargetAccepted {
            may_forward: self.logs_in_freely(),
            clients_listen,
        });
    }

    /// `PSYNC id offset FAILOVER`: the master asks this replica to take over. All stripe locks are held.
    pub(crate) fn take_over(
        &self,
        replid: &[u8],
        offset: Option<u64>,
        who: &str,
    ) -> Result<(), &'static str> {
        let shown = String::from_utf8_lossy(replid).replace(|c: char| c.is_control(), "?");
        self.host.log(3, &format!("Failover request received for replid {shown}."));
        if !self.is_replica() {
            return Err("ERR PSYNC FAILOVER can't be sent to a master.");
        }
        if !self.log.ids().replid.matches(replid) {
            return Err("ERR PSYNC FAILOVER replid must match my replid.");
        }
        if self.shutdown.is_running() {
            // It would be gone before the sentinels have made it record its role.
            return Err("ERR PSYNC FAILOVER can't be sent to a node that shuts down.");
        }
        self.accept_handover(offset)?;
        self.change_role(Input::TakeOver, Cause::new(who, None)).map(drop)
    }

    fn with_master<T>(&self, call: impl FnOnce(&mut replication::MasterSide) -> T) -> T {
        let mut master = self.repl.master();
        let result = call(&mut master);
        self.drain_master(&mut master, None);
        result
    }
}
