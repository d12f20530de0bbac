//! Sync mode on a data node: what workers share with the thread that runs [`SyncDriver`].
//!
//! The role and the tenure are separate. A node may be a master by role after a restart or in a switchover, but it serves
//! only while the group's record appoints it.

mod auto;
mod calls;
mod driver;
mod file;
mod orders;
mod sentinels;
mod settings;
mod shard;
mod site;

pub use calls::{CallOutcome, Callee};
pub use driver::{SyncDisk, SyncDriver, SyncStore};
pub use file::{DataFile, SyncFile};
pub use site::Site;

use crate::{Ha, State, lock};
use config::{Config, ReplicationMode};
use membership::{Call, Id, Poll, Promotion, Reason, Report, Trouble};
use std::collections::{BTreeMap, VecDeque};
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, AtomicUsize};
use std::sync::{Mutex, OnceLock};
use stdx::MonoMs;

/// Messages that may wait for a driver that is held up. Senders repeat what is dropped.
const INBOX_MAX: usize = 1024;
/// See [`SyncStatus::is_returning`].
const RETURN_MS: u64 = 1500;

/// What a master does with a command that reveals data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    /// A tenure may be about to begin.
    Hold,
    /// It has the tenure and enough copies.
    Serve,
    /// It has too few copies for writes.
    ServeReads,
    /// It has no tenure, or cannot commit.
    Refuse,
    /// Another node is the master.
    Redirect,
    /// It is switching `auto` on, which takes a second at most.
    Pause,
    /// It cannot commit, and may be cut off. Routers are refused, and other clients wait until that is clear.
    Unconfirmed,
    /// It is cut off. Routers are refused, and other clients disconnected, so that they look for the successor.
    CutOff,
}

#[derive(Debug)]
enum Event {
    /// From the sentinel on this connection.
    Poll(u64, Box<Poll>),
    /// From this node of the cluster.
    Bus(String, Vec<u8>),
    /// The master has drained its gate and become this node's replica.
    HandedOver,
    AcceptLoss,
    /// An operator has taken this node out of its group.
    Leave,
    /// An operator wants this member to be the master.
    TakeOver,
    /// An operator wants this master to serve without its voters.
    SwitchOff,
    /// From another data node of the group.
    Call(Box<Call>),
    /// The process is ending, and this file has every write that it acknowledged.
    Stopping(DataFile),
    /// A write of one of the driver's files has ended.
    Saved(SyncStore, Result<(), String>),
    /// A call to this address has ended.
    Called(String, CallOutcome),
}

/// The driver's last results.
#[derive(Clone, Debug, Default)]
struct Published {
    /// `None` until the data is loaded.
    report: Option<Report>,
    trouble: Option<Trouble>,
    is_bound: bool,
    /// See [`SyncDriver::proposed_mode`].
    proposed_mode: Option<ReplicationMode>,
    is_member: bool,
    /// When this incarnation was last in the committed record.
    listed_at: Option<(Id, MonoMs)>,
    appointment: Option<role::Appointment>,
    /// The replication ID and the tenure of the master that the voters hear.
    leader: Option<(String, role::Appointment)>,
    successors: Vec<Id>,
    limping: Vec<Id>,
    follows_running_master: bool,
    copies: usize,
    has_stopped: bool,
    /// Its record is not that of the group or shard that it is meant for.
    is_outsider: bool,
    /// It is a master that would refuse writes in any mode.
    is_refusing: bool,
    /// It is a member that the master can do without.
    is_removable: bool,
    /// See [`State::is_in_touch`].
    is_in_touch: bool,
    group_name: String,
    was_master: bool,
    settled_loss: Option<file::Loss>,
    /// See [`Agent::is_auto`](membership::Agent::is_auto).
    is_auto: bool,
    is_entering: bool,
    promotion: Promotion,
    /// It is the master, and its voters can commit.
    can_amend: bool,
    is_masterless: bool,
    /// See [`Agent::why_asynchronous`](membership::Agent::why_asynchronous).
    why_asynchronous: Option<Trouble>,
}

/// The shared state. Its locks are leaves.
#[derive(Default)]
pub(crate) struct SyncSide {
    access: AtomicU8,
    inbox: Mutex<Vec<Event>>,
    published: Mutex<Published>,
    /// Replicas that began a handshake lately: when, and whether they hold a record.
    callers: Mutex<BTreeMap<String, (MonoMs, bool)>>,
    calls: Mutex<calls::Received>,
    auto: auto::Shared,
    /// `sync-min-copies` has been 1 since the driver last cleared this.
    resets_minimum: AtomicBool,
    /// See [`Ha::set_voters`].
    awaits_seat: AtomicBool,
    is_machine: AtomicBool,
    is_impaired: AtomicBool,
    has_slow_disk: AtomicBool,
    awaits_clock: AtomicBool,
    drops_limping: AtomicBool,
    voter_count: AtomicUsize,
    mandate: Mutex<membership::Mandate>,
    /// `None` unless the node is part of a machine.
    site: Mutex<Option<Site>>,
    /// The incarnation for which the AOF is called complete; 0 for none.
    aof_owner: AtomicU64,
    mark_aof_end: OnceLock<Box<dyn Fn(Id, u64) + Send + Sync>>,
    /// Messages for the cluster bus that wait at the gate.
    messages: Mutex<VecDeque<shard::GatedMessage>>,
    wake: OnceLock<Box<dyn Fn() + Send + Sync>>,
    /// The driver was woken for more than such a message.
    needs_step: AtomicBool,
    /// The first invariant that a step has broken. Release builds do not check.
    broken: OnceLock<&'static str>,
}

impl SyncSide {
    #[inline]
    fn access(&self) -> Access {
        use Access::*;
        [Hold, Serve, ServeReads, Refuse, Redirect, Pause, Unconfirmed, CutOff]
            [usize::from(self.access.load(SeqCst))]
    }

    pub(crate) fn invariants(&self) -> Result<(), &'static str> {
        self.broken.get().copied().map_or(Ok(()), Err)
    }

    pub(crate) fn wake(&self) {
        self.needs_step.store(true, SeqCst);
        self.wake_for_messages();
    }

    fn wake_for_messages(&self) {
        self.wake.get().iter().for_each(|wake| wake());
    }

    /// The driver may not see a value that is changed again at once.
    pub(crate) fn note_minimum(&self, config: &Config) {
        self.resets_minimum.fetch_or(config.sync_min_copies.0 == 1, SeqCst);
    }

    fn send(&self, event: Event) {
        let mut inbox = lock(&self.inbox);
        if inbox.len() >= INBOX_MAX {
            inbox.retain(|event| {
                !matches!(event, Event::Poll(..) | Event::Bus(..) | Event::Call(_))
            });
        }
        inbox.push(event);
        drop(inbox);
        self.wake();
    }
}

/// How a node stands in sync mode.
#[derive(Clone, Debug)]
pub struct SyncStatus {
    /// A master does not serve, or a replica does not count.
    pub is_blocked: bool,
    /// Why it is blocked or has a single copy; otherwise empty.
    pub trouble: Trouble,
    /// This process is in the in-sync set.
    pub is_member: bool,
    /// It is a replica that has just been left out for a lapse, and is about to return.
    pub is_returning: bool,
    /// The size of that set.
    pub copies: usize,
    /// This process's incarnation.
    pub incarnation: Id,
    /// See [`Agent::limping`](membership::Agent::limping).
    pub limping: Vec<Id>,
    /// The last committed record that this node knows.
    pub record: membership::Record,
}

impl State {
    /// What a master in sync mode does with a command that reveals data.
    #[inline]
    pub fn access(&self) -> Access {
        match self.sync.access() {
            Access::Serve | Access::ServeReads if self.in_sync().is_waking() => Access::Hold,
            access => access,
        }
    }

    /// Whether a write that no client has just sent may run.
    #[inline]
    pub fn sync_allows_writes(&self) -> bool {
        !self.in_sync().is_on() || self.access() == Access::Serve
    }

    /// The same for a read.
    pub fn sync_allows_reads(&self) -> bool {
        !self.in_sync().is_on() || matches!(self.access(), Access::Serve | Access::ServeReads)
    }

    /// The error for a command that sync mode refuses.
    pub fn sync_refusal(&self) -> String {
        self.refusal_with("NOREPLICAS")
    }

    /// The same for a client that is no router. Under `auto`, a master that is not appointed yet gives the error that libraries
    /// expect from a starting server, and retry.
    pub fn sync_refusal_for_client(&self, is_cluster: bool) -> String {
        let is_starting = {
            let shown = lock(&self.sync.published);
            shown.is_auto && shown.appointment.is_none()
        };
        match (is_starting, is_cluster) {
            (false, _) => self.sync_refusal(),
            (true, false) => self.refusal_with("LOADING"),
            (true, true) => self.refusal_with("CLUSTERDOWN"),
        }
    }

    fn refusal_with(&self, code: &str) -> String {
        let trouble = lock(&self.sync.published).trouble.clone().unwrap_or_default();
        format!("{code} {}: {} {}", trouble.reason, trouble.detail, trouble.remedy)
    }

    /// False for a replica that its master may have left behind: it has been removed, or would not hear of it.
    pub fn is_in_touch(&self) -> bool {
        lock(&self.sync.published).is_in_touch
    }

    /// See [`Agent::follows_running_master`](membership::Agent::follows_running_master).
    pub fn follows_running_master(&self) -> bool {
        lock(&self.sync.published).follows_running_master
    }

    /// This node's tenure, as replicas are told in their handshake.
    pub fn appointment(&self) -> Option<role::Appointment> {
        lock(&self.sync.published).appointment
    }
}

impl Ha<'_> {
    /// Something has changed that a node in sync mode must look at.
    pub fn wake_sync(&self) {
        if self.in_sync().is_on() {
            self.sync.wake();
        }
    }

    /// An impaired node becomes master only if no other member does.
    pub fn set_impaired(&self, is_impaired: bool) {
        if self.sync.is_impaired.swap(is_impaired, SeqCst) != is_impaired {
            self.wake_sync();
        }
    }

    /// A master treats a replica with a slow disk as one that limps.
    pub fn set_slow_disk(&self, is_slow: bool) {
        if self.sync.has_slow_disk.swap(is_slow, SeqCst) != is_slow {
            self.wake_sync();
        }
    }

    /// See [`membership::Facts::awaits_clock`].
    pub fn set_awaits_clock(&self, awaits: bool) {
        if self.sync.awaits_clock.swap(awaits, SeqCst) != awaits {
            self.wake_sync();
        }
    }

    /// Whether this node, as master, removes a replica that has lapsed or limps before `sync-ack-timeout`.
    pub fn set_drops_limping(&self, drops: bool) {
        self.sync.drops_limping.store(drops, SeqCst);
    }

    /// For a node that shares its machine with a voter: it does not join the in-sync set while that `awaits_seat`. `count` is the
    /// number of such machines in its site, or 0 if there may be other voters.
    pub fn set_voters(&self, awaits_seat: bool, count: usize) {
        self.sync.is_machine.store(true, SeqCst);
        let is_news = self.sync.awaits_seat.swap(awaits_seat, SeqCst) != awaits_seat;
        if self.sync.voter_count.swap(count, SeqCst) != count || is_news {
            self.wake_sync();
        }
    }

    /// See [`Mandate`](membership::Mandate).
    pub fn set_mandate(&self, mandate: membership::Mandate) {
        if std::mem::replace(&mut *lock(&self.sync.mandate), mandate) != mandate {
            self.wake_sync();
        }
    }

    /// Asks the driver to record that `file` is complete. [`Ha::has_recorded_stop`] tells when it has tried.
    pub fn record_stop(&self, file: DataFile) {
        self.sync.send(Event::Stopping(file));
    }

    /// See [`Ha::record_stop`].
    pub fn has_recorded_stop(&self) -> bool {
        lock(&self.sync.published).has_stopped
    }

    /// Answers a call of [`SyncDisk::save`].
    pub fn sync_saved(&self, store: SyncStore, result: Result<(), String>) {
        self.sync.send(Event::Saved(store, result));
    }

    /// Sets what stores an incarnation and the offset that its AOF has reached; see [`DataFile::mark`].
    pub fn mark_aof_end_with(&self, mark: Box<dyn Fn(Id, u64) + Send + Sync>) {
        let _ = self.sync.mark_aof_end.set(mark);
    }

    /// The AOF is fsynced up to a line with this offset. Call it before anybody is told.
    pub fn note_aof_end(&self, offset: u64) {
        let owner = self.sync.aof_owner.load(SeqCst);
        self.sync
            .mark_aof_end
            .get()
            .iter()
            .filter(|_| owner != 0)
            .for_each(|mark| mark(owner, offset));
    }

    /// Whether this replica's master still waits for it, and can be expected to stop once it hears of the shutdown.
    pub fn is_leaving_in_sync_set(&self) -> bool {
        self.is_replica() && self.repl.is_link_up() && lock(&self.sync.published).is_removable
    }

    /// Whether sync mode is in force. The gate is also closed while a master pauses to switch it on.
    pub(crate) fn is_sync_in_force(&self) -> bool {
        self.in_sync().is_on() && !lock(&self.sync.published).is_entering
    }

    /// Why this master is asynchronous under `auto`.
    pub(crate) fn why_asynchronous(&self) -> Option<Trouble> {
        lock(&self.sync.published).why_asynchronous.clone()
    }

    /// The mode that this node is switching to, and how it stands unless sync mode does not concern it.
    pub(crate) fn sync_status(&self, is_on: bool) -> (Option<ReplicationMode>, Option<SyncStatus>) {
        let shown = lock(&self.sync.published).clone();
        // A proposal cannot be withdrawn, so it is still pending after the setting has been changed back.
        let coming = [self.plane.config().replication_mode].into_iter().chain(shown.proposed_mode);
        let pending = (coming.filter(|next| *next != ReplicationMode::Auto))
            .find(|next| (*next == ReplicationMode::Sync) != is_on);
        let applies = is_on || pending.is_some() || shown.trouble.is_some();
        (pending, applies.then(|| self.judge_sync(shown)))
    }

    fn judge_sync(&self, shown: Published) -> SyncStatus {
        let report = shown.report.unwrap_or_default();
        let record = report.committed.filter(|record| record.is_on).unwrap_or_default();
        let is_member = record.has_incarnation(report.summary.member.incarnation);
        let is_ok = if self.is_replica() {
            shown.trouble.is_none()
        } else {
            self.sync.access() == Access::Serve && !shown.is_refusing
        };
        let is_blocked = !is_ok || !is_member;
        let starting = || {
            Trouble::new(
                Reason::CatchingUp,
                "This node is starting or taking over.",
                "Wait a moment.",
            )
        };
        let was_just_listed = |(id, at): (Id, MonoMs)| {
            id == report.summary.member.incarnation && self.now().since(at) < RETURN_MS
        };
        let is_returning = shown.listed_at.is_some_and(was_just_listed)
            && shown.trouble.as_ref().is_some_and(|it| it.reason == Reason::CatchingUp)
            && self.repl.is_link_up();
        SyncStatus {
            is_blocked,
            is_returning,
            trouble: shown.trouble.or(is_blocked.then(starting)).unwrap_or_default(),
            is_member: is_member && !shown.is_outsider,
            copies: shown.copies,
            incarnation: report.summary.member.incarnation,
            limping: shown.limping,
            record,
        }
    }
}
