//! FAILOVER on the master that hands over: writes are held and then forwarded, never failed.
//!
//! Without a sentinel, clients stay connected and their later writes get `-READONLY`. With one,
//! clients can find the new master only after it is announced, and many treat a lost connection as
//! an error. So the old master forwards writes until then, and closes connections between requests.

use super::{RoleMachine, State};
use crate::{Demotion, Endpoint, Output, Promotion, Transition};
use stdx::MonoMs;

/// The longest wait for the sentinel to announce the new master.
const ANNOUNCE_MS: u64 = 1000;
/// How long clients get to send one more request, after whose reply they are disconnected.
const LEAVE_MS: u64 = 300;
/// The same when some were told where to go.
const MOVE_MS: u64 = 1000;
/// Time for the workers to close the remaining connections.
const CLOSE_MS: u64 = 20;
/// How often held commands are forwarded.
const POLL_MS: u64 = 2;
/// Without a sentinel, the longest time for forwarding. A client that never pauses must learn of
/// the new role too.
const FORWARD_MS: u64 = 1000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    Unannounced,
    Leaving,
    Closing,
}

/// How far the old master has got with sending its clients away.
#[derive(Clone, Copy, Debug)]
pub(super) struct Farewell {
    phase: Phase,
    phase_ends: MonoMs,
    leave_ms: u64,
    pub poll_at: MonoMs,
}

impl Farewell {
    pub fn announced(self) -> Farewell {
        match self.phase {
            Phase::Unannounced => Farewell { phase_ends: MonoMs(0), poll_at: MonoMs(0), ..self },
            Phase::Leaving | Phase::Closing => self,
        }
    }
}

impl RoleMachine {
    /// A switchover is running, or clients have not heard of its end yet.
    pub fn is_switching(&self) -> bool {
        !matches!(self.state, State::Master(_) | State::Replica { .. })
    }

    /// A switchover without a sentinel has just ended, and the new master runs what it held.
    pub fn forwards_held(&self, now: MonoMs) -> bool {
        matches!(self.state, State::Replica { forwards_until, .. } if now < forwards_until)
    }

    pub(super) fn begin_switchover(&mut self, by_sentinel: bool) {
        let State::Master(tenure) = &mut self.state else { return };
        self.state = State::Draining { tenure: std::mem::take(tenure), by_sentinel };
        self.count(Transition::Draining);
        self.outputs.push_back(Output::NotifyBegun);
    }

    pub(super) fn target_ready(&mut self, target: Endpoint) {
        let State::Draining { by_sentinel, .. } = self.state else { return };
        self.become_replica(target, Demotion::Switchover { by_sentinel });
        self.count(Transition::HandingOver);
    }

    pub(super) fn target_accepted(&mut self, now: MonoMs, may_forward: bool, clients_listen: bool) {
        let State::HandingOver { master, by_sentinel } = self.state.clone() else { return };
        self.count(Transition::HandedOver);
        self.state = if by_sentinel {
            let farewell = Farewell {
                phase: Phase::Unannounced,
                phase_ends: now + ANNOUNCE_MS,
                leave_ms: if clients_listen { MOVE_MS } else { LEAVE_MS },
                poll_at: now,
            };
            State::Forwarding { master, farewell }
        } else {
            self.outputs.extend([Output::NotifyMoved, Output::SwitchoverEnded]);
            // A refusal by the new master would cost clients their connections.
            let forwards_until = if may_forward { now + FORWARD_MS } else { MonoMs(0) };
            State::Replica { master, forwards_until }
        };
    }

    pub(super) fn abort_switchover(&mut self) {
        match self.state {
            State::Draining { ref tenure, .. } => {
                let tenure = tenure.clone();
                self.cancel_switchover();
                self.state = State::Master(tenure);
                self.count(Transition::SwitchoverAborted);
            }
            State::HandingOver { .. } => self.become_master(Promotion::Reverted),
            _ => {}
        }
    }

    /// Ends a switchover, if there is one, because this node is about to serve again.
    pub(super) fn cancel_switchover(&mut self) {
        match self.state {
            State::Master(_) | State::Replica { .. } => return,
            State::Forwarding { farewell, .. } if farewell.phase != Phase::Unannounced => {
                self.outputs.push_back(Output::CloseClients);
            }
            _ => self.outputs.push_back(Output::NotifyAborted),
        }
        self.outputs.push_back(Output::SwitchoverEnded);
    }

    pub(super) fn farewell_timeout(&mut self, now: MonoMs) {
        let State::Forwarding { master, farewell } = &mut self.state else { return };
        farewell.poll_at = now + POLL_MS;
        match (farewell.phase, farewell.phase_ends <= now) {
            (Phase::Closing, false) => {}
            (phase, false) => {
                self.outputs.push_back(Output::ForwardHeld { leaving: phase == Phase::Leaving });
            }
            (Phase::Unannounced, true) => {
                (farewell.phase, farewell.phase_ends) = (Phase::Leaving, now + farewell.leave_ms);
                self.outputs.extend([Output::NotifyMoved, Output::DismissClients]);
            }
            (Phase::Leaving, true) => {
                (farewell.phase, farewell.phase_ends) = (Phase::Closing, now + CLOSE_MS);
                self.outputs.push_back(Output::CloseClients);
            }
            (Phase::Closing, true) => {
                self.state = State::Replica { master: master.clone(), forwards_until: MonoMs(0) };
                self.outputs.push_back(Output::SwitchoverEnded);
            }
        }
    }
}
