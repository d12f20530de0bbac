//! Runs the [`RoleMachine`]: feeds it, carries out its outputs and publishes its decisions.
//!
//! Commands read the decisions from atomics. Every change moves the [`Role::era`], so a command that
//! was admitted earlier and is still waiting for its stripes is judged again.

mod events;
mod group;
mod switchover;

use crate::{AllStripes, Change, ClientOrder, Ha, lock};
use config::{Config, EmptyMasterGuard, HostPort};
use replication::{CAME_BACK_EMPTY, MasterInput, ReplicaOfOutcome, Upstream, Whom};
use role::{
    Demotion, Endpoint, GuardMode, Hold, Input, Output, Promotion, Refusal, RoleMachine,
    Transition, Writes,
};
use std::sync::Mutex;
use std::sync::atomic::Ordering::{AcqRel, Acquire, Release};
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize};
use stdx::MonoMs;

/// A decision is published as its index here.
const DECISIONS: [Writes; 9] = [
    Writes::Serve,
    Writes::Hold(Hold::Unconfirmed),
    Writes::Hold(Hold::Draining),
    Writes::Hold(Hold::HandingOver),
    Writes::Refuse(Refusal::Replica),
    Writes::Refuse(Refusal::CameBackEmpty),
    Writes::Refuse(Refusal::Outdated),
    Writes::Refuse(Refusal::Replaced),
    Writes::Forward,
];

/// The role machine and its published decisions.
pub struct Role {
    /// Held from an input until its outputs are done. Taken after the stripes and before all other locks.
    turn: Mutex<()>,
    /// A leaf lock.
    machine: Mutex<RoleMachine>,
    is_replica: AtomicBool,
    is_paused: AtomicBool,
    writes: AtomicUsize,
    era: AtomicU64,
    awake_at: AtomicU64,
    is_cut_off: AtomicBool,
}

impl Role {
    pub(crate) fn new(now: MonoMs, config: &Config) -> Role {
        Role {
            turn: Mutex::new(()),
            machine: Mutex::new(RoleMachine::new(now, guard_mode(config))),
            is_replica: AtomicBool::new(false),
            is_paused: AtomicBool::new(false),
            writes: AtomicUsize::new(0),
            era: AtomicU64::new(0),
            awake_at: AtomicU64::new(0),
            is_cut_off: AtomicBool::new(false),
        }
    }

    /// Asks the machine something. `question` must take no lock.
    pub fn ask<T>(&self, question: impl FnOnce(&RoleMachine) -> T) -> T {
        question(&lock(&self.machine))
    }

    /// `None` in the middle of a change.
    pub(crate) fn invariants(&self) -> Option<Result<(), &'static str>> {
        let _turn = self.turn.try_lock().ok()?;
        let published = (self.is_replica(), self.writes(), self.is_paused());
        Some(self.ask(|role| {
            match published == (role.master().is_some(), role.writes(), role.pause().is_some()) {
                true => role.invariants(),
                false => Err("commands see the role machine's decision"),
            }
        }))
    }

    /// How often each transition has happened in this process.
    pub fn transitions(&self) -> Vec<(Transition, u64)> {
        self.ask(RoleMachine::transitions).collect()
    }

    /// This node follows a master.
    #[inline]
    pub fn is_replica(&self) -> bool {
        self.is_replica.load(Acquire)
    }

    /// What happens to a client's write.
    #[inline]
    pub fn writes(&self) -> Writes {
        DECISIONS[self.writes.load(Acquire)]
    }

    /// This node has become a replica in a switchover that is not over.
    #[inline]
    pub fn is_handing_over(&self) -> bool {
        matches!(self.writes(), Writes::Hold(Hold::HandingOver) | Writes::Forward)
    }

    /// A replica has stopped this master.
    pub fn is_replaced(&self) -> bool {
        self.writes() == Writes::Refuse(Refusal::Replaced)
    }

    /// This node is a replica, and its machine knows that it is isolated.
    pub fn is_cut_off(&self) -> bool {
        self.is_cut_off.load(Acquire)
    }

    /// Takes the machine's judgement. True if [`Role::is_cut_off`] has just begun to hold.
    pub fn set_cut_off(&self, is_isolated: bool) -> bool {
        let is_cut_off = is_isolated && self.is_replica();
        !self.is_cut_off.swap(is_cut_off, AcqRel) && is_cut_off
    }

    /// See [`RoleMachine::pause`].
    #[inline]
    pub fn is_paused(&self) -> bool {
        self.is_paused.load(Acquire)
    }

    /// Changes whenever an admitted command may no longer be admissible.
    #[inline]
    pub fn era(&self) -> u64 {
        self.era.load(Acquire)
    }

    /// True if this master has reason to believe that another node has taken its place.
    pub fn may_have_successor(&self) -> bool {
        matches!(self.writes(), Writes::Hold(Hold::Unconfirmed) | Writes::Refuse(Refusal::Replaced))
    }

    /// Makes the commands that wait for their stripes pass admission again.
    pub fn next_era(&self) {
        self.era.fetch_add(1, AcqRel);
    }

    /// When a thread of this process last ran, to within 100 ms. Cheaper than reading the clock.
    pub fn awake_at(&self) -> MonoMs {
        MonoMs(self.awake_at.load(Acquire))
    }

    /// The error for a write on a master that came back empty.
    #[inline]
    pub fn refuse_as_empty(&self, config: &Config) -> Option<String> {
        (self.writes() == Writes::Refuse(Refusal::CameBackEmpty)).then(|| {
            let by_hand = match config.cluster_enabled {
                true => "CLUSTER FAILOVER FORCE at a replica makes one",
                false => "REPLICAOF NO ONE confirms it as the master",
            };
            format!(
                "{CAME_BACK_EMPTY} while its replicas hold data. Writes are refused until a failover, or until {by_hand}."
            )
        })
    }

    /// The error for a write on a master that a replica is ahead of, or has stopped.
    #[inline]
    pub fn refuse_as_outdated(&self) -> Option<&'static str> {
        Some(match self.writes() {
            Writes::Refuse(Refusal::Outdated) => {
                "READONLY A replica holds newer data than this master. Writes are refused until a sentinel has decided \
                 who is the master, or until REPLICAOF NO ONE confirms this one."
            }
            Writes::Refuse(Refusal::Replaced) => {
                "READONLY A replica has replaced this master. Ask a sentinel for the new one."
            }
            _ => return None,
        })
    }
}

fn guard_mode(config: &Config) -> GuardMode {
    match config.empty_master_guard {
        EmptyMasterGuard::Yes => GuardMode::On,
        EmptyMasterGuard::No => GuardMode::Off,
        EmptyMasterGuard::Auto => GuardMode::Auto,
    }
}

/// The circumstances of an input that may change the role.
pub struct Cause<'a, 'k> {
    /// Who asked, for the log.
    pub who: &'a str,
    /// What kind of master is to be followed.
    pub whom: Whom,
    /// All stripes. A demotion needs them to end blocked commands.
    pub stripes: Option<&'a mut (dyn AllStripes + 'k)>,
}

impl<'a, 'k> Cause<'a, 'k> {
    /// For a master that was named.
    pub fn new(who: &'a str, stripes: Option<&'a mut (dyn AllStripes + 'k)>) -> Self {
        Cause { who, whom: Whom::Named, stripes }
    }
}

impl Ha<'_> {
    /// Feeds the role machine an input that it cannot refuse and that needs no stripes.
    pub fn role_input(&self, input: Input) {
        let result = self.change_role(input, Cause::new("", None));
        debug_assert!(result.is_ok(), "{result:?}");
    }

    /// Feeds the role machine a request. True if the node has begun to follow a master.
    pub fn change_role(&self, input: Input, cause: Cause<'_, '_>) -> Result<bool, &'static str> {
        let mut result = Ok(());
        let follows =
            self.step_role(cause, |machine, now| result = machine.handle_input(now, input));
        // A timer may have been set.
        self.repl.wake_driver();
        result.map(|()| follows)
    }

    fn step_role(
        &self,
        mut cause: Cause<'_, '_>,
        step: impl FnOnce(&mut RoleMachine, MonoMs),
    ) -> bool {
        let turn = lock(&self.role.turn);
        let now = self.now();
        step(&mut lock(&self.role.machine), now);
        let (mut follows, mut must_persist) = (false, false);
        for output in std::iter::from_fn(|| lock(&self.role.machine).poll_output()) {
            match output {
                Output::Promote(why) => self.promote(now, why, cause.who),
                Output::Follow(master, why) => follows = self.follow(now, master, why, &mut cause),
                Output::KeepData => self.keep_data(),
                Output::Persist => must_persist = true,
                Output::AnnounceAddress => {
                    self.plane.note(Change::Address);
                }
                Output::NotifyBegun => self.plane.order_clients(ClientOrder::NotifyBegun),
                Output::NotifyAborted => self.plane.order_clients(ClientOrder::NotifyAborted),
                Output::NotifyMoved => self.plane.order_clients(ClientOrder::NotifyMoved),
                Output::ForwardHeld { leaving } => {
                    self.plane.order_clients(ClientOrder::ForwardHeld { leaving })
                }
                Output::DismissClients => self.plane.order_clients(ClientOrder::Dismiss),
                Output::CloseClients => self.plane.order_clients(ClientOrder::CloseDismissed),
                Output::SwitchoverEnded => {
                    self.repl.master.lock().failover_done();
                    self.plane.order_clients(ClientOrder::CloseStranded);
                }
                Output::Notice(text) => self.plane.log(2, &text),
                Output::Warning(text) => self.plane.log(3, &text),
            }
        }
        self.publish_role();
        drop(turn);
        if must_persist {
            self.plane.note(Change::RoleRecord);
        }
        follows
    }

    pub(crate) fn role_config_changed(&self, config: &Config) {
        let is_new = lock(&self.role.machine).set_guard(guard_mode(config));
        if is_new {
            self.publish_role();
        }
    }

    fn publish_role(&self) {
        let role = &self.role;
        let was_replaced = role.is_replaced();
        let has_changed = role.ask(|machine| {
            let writes = DECISIONS.iter().position(|writes| *writes == machine.writes());
            let new = (writes.expect("every decision is listed"), machine.pause().is_some());
            new != (role.writes.swap(new.0, AcqRel), role.is_paused.swap(new.1, AcqRel))
        });
        if was_replaced != role.is_replaced() {
            // Otherwise the log would outgrow the successor's, and the next sync would be a full one.
            self.repl.master.lock().hold_pings(!was_replaced);
        }
        if has_changed {
            role.next_era();
            self.plane.order_clients(ClientOrder::Resume);
        }
    }

    fn promote(&self, now: MonoMs, why: Promotion, who: &str) {
        match why {
            Promotion::Ordered => self.repl.link.lock().replicaof_no_one(who),
            Promotion::TakeOver => self.repl.link.lock().take_over(who),
            Promotion::Reverted => self.repl.link.lock().hand_over_aborted(),
        };
        self.set_master(now, None);
        // Not left to the driver: replicas that connect from now on know the new history.
        if self.repl.link.lock().take_drop_replicas() {
            self.master_input(now, MasterInput::DropReplicas, None);
        }
        self.plane.note(Change::Promoted);
        self.wake_sync();
    }

    fn follow(
        &self,
        now: MonoMs,
        master: Endpoint,
        why: Demotion,
        cause: &mut Cause<'_, '_>,
    ) -> bool {
        let (host, port) = (master.host.as_str(), master.port);
        if !self.is_replica() {
            self.end_tenure();
        }
        match why {
            Demotion::AtStart => self.repl.link.lock().start(now, host, port),
            Demotion::Ordered => {
                let outcome =
                    self.repl.link.lock().replicaof(now, (host, port), cause.whom, cause.who);
                if outcome == ReplicaOfOutcome::AlreadyConnected {
                    return false;
                }
            }
            Demotion::Switchover { .. } => {
                let views = self.repl.master.lock().replica_views(host, port);
                self.repl.link.lock().hand_over(now, host, port, views);
                // Before the node shows as a replica, or admission would refuse the held writes.
                self.publish_role();
            }
        }
        self.set_master(now, Some(master));
        if why != Demotion::AtStart {
            self.plane.note(Change::Following);
            let stripes = cause.stripes.as_mut().expect("a demotion holds all stripes");
            match why {
                Demotion::Switchover { by_sentinel: true } => stripes.strand_blocked(),
                _ => stripes.end_waits(),
            }
        }
        true
    }

    fn set_master(&self, now: MonoMs, master: Option<Endpoint>) {
        self.role.is_replica.store(master.is_some(), Release);
        self.repl.set_upstream(now, if master.is_some() { Upstream::Down } else { Upstream::None });
        // After both: the link may be up by now, and its driver says so again in each era.
        self.role.next_era();
        self.set_replicaof(master);
    }

    /// Keeps the directive `replicaof` in step with the role, for CONFIG GET and REWRITE.
    fn set_replicaof(&self, master: Option<Endpoint>) {
        // A cluster node refuses a file that has the directive.
        if !self.plane.config().cluster_enabled {
            let master = master.map(|Endpoint { host, port }| HostPort { host, port });
            self.plane.edit_config(&mut |config| config.replicaof.clone_from(&master));
        }
    }
}
