//! The role of a data node.
//!
//! ```text
//!              SwitchoverBegun                TargetReady
//!   Master  ------------------->  Draining  -------------->  HandingOver
//!    |  ^  <-------------------                                |  |  |
//!    |  |     SwitchoverAborted                                |  |  | TargetAccepted,
//!    |  +------------------------------------------------------+  |  | led by a sentinel
//!    |  |                     SwitchoverAborted                   |  v
//!    |  | ReplicaOfNoOne, Elected, TakeOver,                      | Forwarding
//!    |  | or Chosen                                TargetAccepted |  |
//!    |  |                                                         |  | clients have left
//!    |  +------- Replica  <---------------------------------------+--+
//!    +---------->
//!     ReplicaOf
//! ```
//! `Forwarding` can be promoted like `Replica`.
//!
//! | state | reports itself as | writes |
//! |---|---|---|
//! | `Master` | master | served, unless its [`Tenure`] holds or refuses them |
//! | `Draining` | master | held, so that the target can catch up |
//! | `HandingOver` | replica | held until the target answers |
//! | `Forwarding` | replica | forwarded, since clients cannot find the new master yet |
//! | `Replica` | replica | refused |
//!
//! Invariants:
//! 1. Only `Master` serves writes.
//! 2. The node changes between master and replica exactly when the machine emits
//!    [`Output::Promote`] or [`Output::Follow`].
//! 3. Every hold has a deadline, except in `Draining` and `HandingOver`, where the replication
//!    machines time the switchover, and in sync mode, where admission turns it into a refusal. A refusal
//!    may last until somebody decides.
//! 4. In a monitored, asynchronous group, a new count of promotions comes with [`Output::Persist`].
//!    After a restart, only that count tells a successor from its outdated master.

mod claims;
mod evidence;
mod group;
mod restart;
mod switchover;

use crate::tenure::{Origin, Tenure};
use crate::{
    Boot, Demotion, Endpoint, GuardMode, Hold, Input, Output, Promotion, Record, Refusal,
    TimeoutFacts, Transition, Writes,
};
use restart::Recovery;
use std::collections::VecDeque;
use stdx::MonoMs;
use switchover::Farewell;

#[derive(Clone, Debug)]
enum State {
    Master(Tenure),
    Draining {
        tenure: Tenure,
        by_sentinel: bool,
    },
    HandingOver {
        master: Endpoint,
        by_sentinel: bool,
    },
    Forwarding {
        master: Endpoint,
        farewell: Farewell,
    },
    Replica {
        master: Endpoint,
        /// After a switchover without a sentinel, commands that it held are forwarded until then.
        forwards_until: MonoMs,
    },
}

/// The role of one data node.
#[derive(Clone, Debug)]
pub struct RoleMachine {
    state: State,
    /// Its `record` and `identity` are kept current.
    boot: Boot,
    guard: GuardMode,
    /// See [`Input::Appointed`].
    appointed: Option<bool>,
    started: MonoMs,
    /// A sentinel has spoken since the start.
    sentinel_seen: bool,
    recovery: Recovery,
    ties: group::Ties,
    /// When the last stall ended.
    resumed_at: Option<MonoMs>,
    /// The deadline of CLUSTER FAILOVER's hold, which outlasts the demotion.
    cluster_pause: Option<MonoMs>,
    reached: [u64; Transition::ALL.len()],
    outputs: VecDeque<Output>,
}

impl RoleMachine {
    /// A master, until [`Input::Start`] says otherwise.
    pub fn new(now: MonoMs, guard: GuardMode) -> RoleMachine {
        RoleMachine {
            state: State::Master(Tenure::default()),
            boot: Boot::default(),
            guard,
            appointed: None,
            started: now,
            sentinel_seen: false,
            recovery: Recovery::None,
            ties: group::Ties::default(),
            resumed_at: None,
            cluster_pause: None,
            reached: [0; Transition::ALL.len()],
            outputs: VecDeque::new(),
        }
    }

    /// Applies a change of `empty-master-guard`. True if the value is new.
    pub fn set_guard(&mut self, guard: GuardMode) -> bool {
        std::mem::replace(&mut self.guard, guard) != guard
    }

    /// Takes one input. Inputs that no longer fit the state are ignored.
    ///
    /// # Errors
    /// The error reply for a request that the state does not allow.
    pub fn handle_input(&mut self, now: MonoMs, input: Input) -> Result<(), &'static str> {
        let promotions = self.boot.identity.promotions;
        let is_start = matches!(input, Input::Start(_));
        match input {
            // These are guesses about a successor, where a sync record knows.
            Input::LinkLost { .. }
            | Input::ReportedEmpty { .. }
            | Input::NewerReplica { .. }
            | Input::SyncRequested { .. }
                if self.appointed.is_some() => {}
            Input::Appointed(appointed) => {
                self.appointed = appointed;
                if let Some(tenure) = self.tenure_mut() {
                    *tenure = Tenure { origin: tenure.origin, ..Tenure::default() };
                }
            }
            Input::Start(boot) => self.start(boot),
            Input::Loaded { has_keys } => self.loaded(now, has_keys),
            Input::SentinelSeen { is_direct } => self.sentinel_seen(now, is_direct),
            Input::Rewritten(address) => self.record_role(address),
            Input::SameAsConfigured(assignment) => {
                if self.boot.record.assignment == Some(assignment) {
                    self.clear_assignment();
                }
            }
            Input::ReplicaOfNoOne => {
                self.confirm()?;
                self.become_master(Promotion::Ordered);
            }
            Input::Chosen => {
                self.confirm()?;
                self.succeed(Promotion::Ordered);
            }
            Input::Elected => self.succeed(Promotion::Ordered),
            Input::TakeOver => self.succeed(Promotion::TakeOver),
            Input::ReplicaOf(master) => {
                self.check_replicaof()?;
                self.become_replica(master, Demotion::Ordered);
            }
            Input::Stalled(ms) => self.stalled(now, ms),
            Input::Told { message, is_linked } => self.told(now, message, is_linked),
            Input::LinkLost { was_replica, is_last } => self.link_lost(now, was_replica, is_last),
            Input::Superseded { address, cluster_hold_ms } => {
                self.stopped_by_successor(now, &address, cluster_hold_ms)
            }
            Input::Synced { master, is_full } => self.synced(master, is_full),
            Input::ReportedEmpty { by_replica, continues_history } => {
                self.reported_empty(now, by_replica, continues_history);
            }
            Input::NewerReplica { client, address } => self.outdated(now, client, &address),
            Input::Claimed { claim, facts } => self.claimed(now, claim, facts)?,
            Input::ClaimAccepted => self.renew_claim(now),
            Input::SyncRequested { is_blank, would_lose_data } => {
                self.sync_requested(now, is_blank, would_lose_data)?;
            }
            Input::SwitchoverBegun { by_sentinel } => self.begin_switchover(by_sentinel),
            Input::TargetReady(target) => self.target_ready(target),
            Input::TargetAccepted { may_forward, clients_listen } => {
                self.target_accepted(now, may_forward, clients_listen);
            }
            Input::SwitchoverAborted => self.abort_switchover(),
            Input::ClusterPause(ms) => {
                self.cluster_pause = self.cluster_pause.max(Some(now + ms));
                self.count(Transition::ClusterPaused);
            }
            Input::ClusterResume => self.cluster_pause = None,
        }
        let needs_claims = self.boot.record.watched && self.appointed.is_none();
        if needs_claims && !is_start && self.boot.identity.promotions != promotions {
            self.outputs.push_back(Output::Persist);
        }
        Ok(())
    }

    /// Runs the timers. See [`RoleMachine::timeout_changes_role`] for the locks that it needs.
    pub fn handle_timeout(&mut self, now: MonoMs, facts: TimeoutFacts) {
        self.cluster_pause.take_if(|until| *until <= now);
        self.tenure_timeout(now, facts);
        self.farewell_timeout(now);
        self.ties_timeout(now);
        self.restart_timeout(now, facts);
    }

    /// When [`RoleMachine::handle_timeout`] is due. Every call that takes `&mut self` may change it.
    pub fn poll_timeout(&self) -> Option<MonoMs> {
        let of_state = match &self.state {
            State::Forwarding { farewell, .. } => Some(farewell.poll_at),
            _ => self.tenure().and_then(Tenure::deadline),
        };
        let others = [
            self.cluster_pause,
            self.recovery.deadline(),
            self.unwatched_at(),
            self.ties.deadline(),
        ];
        others.into_iter().flatten().chain(of_state).min()
    }

    /// The next thing to do.
    pub fn poll_output(&mut self) -> Option<Output> {
        self.outputs.pop_front()
    }

    /// What happens to a client's write. A refusal takes precedence over a hold.
    pub fn writes(&self) -> Writes {
        match &self.state {
            State::Master(tenure) | State::Draining { tenure, .. } => {
                let refusal = tenure.refusal(self.guard).map(Writes::Refuse);
                refusal.or(self.pause().map(Writes::Hold)).unwrap_or(Writes::Serve)
            }
            State::HandingOver { .. } => Writes::Hold(Hold::HandingOver),
            State::Forwarding { .. } => Writes::Forward,
            State::Replica { .. } => Writes::Refuse(Refusal::Replica),
        }
    }

    /// Why this node must add nothing to the log. That also stops expiry, eviction and PUBLISH.
    pub fn pause(&self) -> Option<Hold> {
        match &self.state {
            State::HandingOver { .. } | State::Forwarding { .. } => Some(Hold::HandingOver),
            State::Draining { .. } => Some(Hold::Draining),
            _ if self.cluster_pause.is_some() => Some(Hold::Draining),
            State::Master(tenure) => (tenure.is_unconfirmed() || self.appointed == Some(false))
                .then_some(Hold::Unconfirmed),
            State::Replica { .. } => None,
        }
    }

    /// The last [`Input::Appointed`].
    pub fn appointed(&self) -> Option<bool> {
        self.appointed
    }

    /// The master that this node follows.
    pub fn master(&self) -> Option<&Endpoint> {
        match &self.state {
            State::Master(_) | State::Draining { .. } => None,
            State::HandingOver { master, .. }
            | State::Forwarding { master, .. }
            | State::Replica { master, .. } => Some(master),
        }
    }

    /// How this node became master; `None` on a replica.
    pub fn origin(&self) -> Option<Origin> {
        self.tenure().map(|tenure| tenure.origin)
    }

    /// What the role file should say.
    pub fn record(&self) -> &Record {
        &self.boot.record
    }

    /// How often each transition has happened.
    pub fn transitions(&self) -> impl Iterator<Item = (Transition, u64)> + use<> {
        Transition::ALL.iter().copied().zip(self.reached)
    }

    /// Whether REPLICAOF is allowed now.
    ///
    /// # Errors
    /// The error reply, while the outcome of a switchover is open.
    pub fn check_replicaof(&self) -> Result<(), &'static str> {
        match self.state {
            State::Draining { .. } | State::HandingOver { .. } => {
                Err("ERR REPLICAOF not allowed while failing over.")
            }
            _ => Ok(()),
        }
    }

    /// Checks the invariants that a single state can show.
    ///
    /// # Errors
    /// The one that is broken.
    pub fn invariants(&self) -> Result<(), &'static str> {
        let (serves, is_master) =
            (self.writes() == Writes::Serve, matches!(self.state, State::Master(_)));
        let holds_for_ever = is_master
            && matches!(self.writes(), Writes::Hold(_))
            && self.appointed != Some(false)
            && self.poll_timeout().is_none();
        let rules = [
            (!serves || is_master, "only a master serves writes"),
            (!serves || self.pause().is_none(), "a paused role serves no write"),
            (
                !serves || self.appointed != Some(false),
                "in sync mode only an appointed master serves",
            ),
            (!holds_for_ever, "a master's hold has a deadline"),
        ];
        rules.into_iter().try_for_each(|(holds, rule)| holds.then_some(()).ok_or(rule))
    }

    /// `REPLICAOF NO ONE` ends a master's doubts. The nodes that it overrules must not outrank it after its next restart.
    fn confirm(&mut self) -> Result<(), &'static str> {
        self.check_replicaof()?;
        let overruled = self.tenure().into_iter().flat_map(|tenure| &tenure.claimants);
        self.boot.identity.promotions =
            overruled.map(|it| it.promotions).fold(self.boot.identity.promotions, u64::max);
        if self.tenure_mut().is_some_and(Tenure::confirm) {
            self.count(Transition::Confirmed);
        }
        Ok(())
    }

    /// Becomes the master of the whole group, unlike a replica that an operator detaches.
    fn succeed(&mut self, why: Promotion) {
        if self.master().is_some() && !self.boot.in_cluster {
            self.boot.identity.promotions = self.boot.identity.promotions.saturating_add(1);
        }
        self.become_master(why);
    }

    fn become_master(&mut self, why: Promotion) {
        if self.master().is_none() {
            return;
        }
        let (origin, transition) = match why {
            Promotion::Ordered => (Origin::Promoted, Transition::Promoted),
            Promotion::TakeOver => (Origin::TookOver, Transition::TookOver),
            Promotion::Reverted => (Origin::Promoted, Transition::SwitchoverReverted),
        };
        self.outputs.push_back(Output::Promote(why));
        self.cancel_switchover();
        self.state = State::Master(Tenure { origin, ..Tenure::default() });
        self.count(transition);
        self.role_changed();
    }

    fn become_replica(&mut self, master: Endpoint, why: Demotion) {
        match (why, self.master()) {
            (Demotion::Ordered, None) => self.count(Transition::Demoted),
            (Demotion::Ordered, Some(old)) if *old != master => self.count(Transition::Repointed),
            _ => {}
        }
        let is_change = self.master() != Some(&master) && why != Demotion::AtStart;
        self.outputs.push_back(Output::Follow(master.clone(), why));
        self.state = match (&self.state, why) {
            (_, Demotion::Switchover { by_sentinel }) => State::HandingOver { master, by_sentinel },
            // The sentinel sends REPLICAOF once it has announced the new master.
            (State::Forwarding { farewell, .. }, _) => {
                State::Forwarding { master, farewell: farewell.announced() }
            }
            (&State::Replica { forwards_until, .. }, _) => {
                State::Replica { master, forwards_until }
            }
            _ => State::Replica { master, forwards_until: MonoMs(0) },
        };
        if is_change {
            self.role_changed();
        }
    }

    fn tenure(&self) -> Option<&Tenure> {
        match &self.state {
            State::Master(tenure) | State::Draining { tenure, .. } => Some(tenure),
            _ => None,
        }
    }

    fn tenure_mut(&mut self) -> Option<&mut Tenure> {
        match &mut self.state {
            State::Master(tenure) | State::Draining { tenure, .. } => Some(tenure),
            _ => None,
        }
    }

    fn count(&mut self, transition: Transition) {
        self.reached[transition as usize] += 1;
    }
}
