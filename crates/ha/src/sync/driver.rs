//! Runs the [`Agent`]: gathers its facts, applies its decisions to the role, the gate and the link, and saves its journal.

mod auto;
mod durable;
mod facts;
mod loss;
mod publish;
mod waking;

use super::calls::Calling;
use super::file::{Complete, DataFile, SyncFile};
use super::settings::Adopted;
use super::{Access, Event};
use crate::role::Cause;
use crate::{Change, ClientOrder, Ha, SentinelLink, lock};
use config::ReplicationMode;
use membership::{Agent, Ballot, Exchange, Id, Proposer, Record, Service, Voters};
use replication::commit::InSync;
use replication::{Binding, Candidacy};
use role::{Appointment, Input, RoleMachine};
use std::collections::BTreeMap;
use std::sync::atomic::Ordering::SeqCst;
use stdx::{MonoMs, Prng, Routine};

/// The pause between two steps, and the same while a change is under way.
const IDLE_MS: u64 = 100;
const BUSY_MS: u64 = 5;
/// The same under `auto`, while no group is in sight.
const WATCHING_MS: u64 = 1000;
/// How long a master without a tenure holds commands before it refuses them.
const HOLD_MS: u64 = 2000;
/// A replica that hears the voters again gives its link this long to recover, if the link has been silent for the second time.
const REDIAL_MS: (u64, u64) = (300, 2500);

/// The driver's files.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SyncStore {
    /// The [`SyncFile`].
    State,
    /// The file of [`Voters`].
    Votes,
}

/// Writes them, without making the driver wait.
pub trait SyncDisk {
    /// Begins to replace a file. [`Ha::sync_saved`] follows when that is durable or has failed.
    fn save(&mut self, store: SyncStore, text: String);
}

/// See the module's documentation. It has a thread of its own, and is called without locks.
pub struct SyncDriver {
    pub(super) agent: Agent,
    /// Present in a cluster.
    pub(super) exchange: Option<Exchange>,
    /// Each sentinel's connection and last poll.
    pub(super) sentinels: BTreeMap<String, (u64, MonoMs)>,
    /// The connections of sentinels that have not polled, and since when.
    pub(super) unpolled: BTreeMap<u64, MonoMs>,
    /// All sentinels' connections, and when they were listed.
    pub(super) sentinel_links: (MonoMs, Vec<SentinelLink>),
    pub(super) calling: Calling,
    pub(super) auto: auto::Auto,
    /// False for a cluster node that is not in its shard yet.
    pub(super) has_joined: bool,
    is_refusing: bool,
    pub(super) file: SyncFile,
    pub(super) adopted: Adopted,
    /// The node started in sync mode, so it does not serve without a record.
    pub(super) needs_record: bool,
    saved: Option<SyncFile>,
    /// The write in progress, and its start.
    saving: Option<(SyncFile, MonoMs)>,
    /// The last write that has ended, well or not.
    tried: Option<SyncFile>,
    pub(super) disk_error: Option<String>,
    prng: Prng,
    started: MonoMs,
    loaded_at: MonoMs,
    /// The log has said that replication is synchronous.
    is_announced: bool,
    /// The first incarnation, and the file that it loaded.
    loaded: Option<(Id, DataFile)>,
    /// An incarnation that may differ from its master.
    diverged: Option<Id>,
    /// The AOF is complete once it is fsynced up to this offset.
    completing: Option<(u64, Complete)>,
    has_stopped: bool,
    demotions: u64,
    /// The previous master gave up its lease.
    was_handed_over: bool,
    service: Option<Service>,
    holds_until: MonoMs,
    leader: Option<Ballot>,
    /// When it last lacked most voters, until its link has been checked.
    isolated_at: Option<MonoMs>,
    /// The stall that the agent is checking the tenure for.
    woke_at: Option<u64>,
    /// When the next step is due without a wake-up.
    due: Option<MonoMs>,
}

fn appointment(&Record { group, loss_epoch, .. }: &Record, ballot: Ballot) -> Appointment {
    Appointment { group, ballot: [ballot.generation, ballot.epoch, ballot.owner], loss_epoch }
}

/// It is not promoted, even if it has won: a master's first writes would follow its last save, and leave the file incomplete.
pub(super) fn is_stopping_replica(ha: &Ha<'_>) -> bool {
    ha.is_replica() && ha.plane.is_shutting_down()
}

impl SyncDriver {
    /// Puts the node in the mode of its file and configuration, before it loads data or meets anybody.
    pub fn new(
        ha: &Ha<'_>,
        saved: Option<SyncFile>,
        votes: Voters,
        seed: u64,
        boot_id: Option<String>,
        wake: Box<dyn Fn() + Send + Sync>,
    ) -> SyncDriver {
        let (now, config, mut prng) = (ha.now(), &ha.plane.config(), Prng::new(seed));
        let configured =
            (config.replication_mode == ReplicationMode::Sync, config.sync_min_copies.0);
        let mut file = saved
            .clone()
            .unwrap_or_else(|| SyncFile::new(prng.next_u64(), String::new(), configured));
        let (before, record) =
            (std::mem::replace(&mut file.configured, configured), file.journal.committed.as_ref());
        let _ = ha.sync.wake.set(wake);
        let mut driver = SyncDriver {
            agent: Agent::new(
                now,
                Proposer::new(file.journal.clone(), 0, Vec::new()),
                Prng::new(0),
            ),
            exchange: ha
                .plane
                .is_cluster()
                .then(|| Exchange::new(now, votes, Prng::new(prng.next_u64()))),
            sentinels: BTreeMap::new(),
            unpolled: BTreeMap::new(),
            sentinel_links: Default::default(),
            calling: Calling::default(),
            auto: auto::Auto::new(boot_id),
            has_joined: true,
            is_refusing: false,
            // An edited configuration counts like a CONFIG SET, but it never switches the mode off.
            adopted: Adopted {
                mode: (configured.0 && !before.0).then_some(ReplicationMode::Async),
                min_copies: record
                    .map(|record| record.min_copies)
                    .filter(|_| configured.1 != before.1),
                ..Adopted::default()
            },
            file,
            needs_record: configured.0,
            saved,
            saving: None,
            tried: None,
            disk_error: None,
            prng,
            started: now,
            loaded_at: now,
            is_announced: false,
            loaded: None,
            diverged: None,
            completing: None,
            has_stopped: false,
            demotions: 0,
            was_handed_over: false,
            service: None,
            holds_until: now,
            leader: None,
            isolated_at: None,
            woke_at: None,
            due: Some(now),
        };
        driver.apply_mode(ha);
        driver.observe_cluster(ha, now);
        driver.tell_cluster(ha);
        driver
    }

    /// The state file's contents.
    pub fn file(&self) -> &SyncFile {
        &self.file
    }

    /// The data is loaded, from this file if any. Call it before the link to the master starts.
    pub fn loaded(&mut self, ha: &Ha<'_>, data: Option<DataFile>) {
        let (now, incarnation) = (ha.now(), ha.repl.link.lock().incarnation());
        let stands_in_for =
            data.as_ref().map(|data| self.file.completed_by(data)).unwrap_or_default();
        // Otherwise a file that is written later might pass for the missing one.
        self.file.complete.take_if(|_| stands_in_for.is_empty());
        let has_stopped_cleanly = self.file.complete.as_ref().is_some_and(|it| it.is_final);
        self.auto.may_have_lost_writes = !has_stopped_cleanly
            && self.file.journal.committed.as_ref().is_some_and(|it| it.is_auto && !it.is_on);
        self.file.complete.iter_mut().for_each(|complete| complete.is_final = false);
        self.diverged = (self.file.has_diverged && data.is_some()).then_some(incarnation);
        let proposer = Proposer::new(self.file.journal.clone(), incarnation, stands_in_for);
        self.agent = Agent::new(now, proposer, Prng::new(self.prng.next_u64()));
        (self.loaded, self.holds_until) = (data.map(|data| (incarnation, data)), now + HOLD_MS);
        self.loaded_at = now;
        lock(&ha.sync.published).is_bound = self.agent.is_bound();
        lock(&ha.sync.published).is_auto = self.agent.is_auto();
        lock(&ha.sync.published).settled_loss = self.file.settled_loss;
        self.bind_link(ha, now);
    }

    /// Forgets the record and takes a new identity.
    pub(super) fn leave_group(&mut self, ha: &Ha<'_>, now: MonoMs) {
        self.file =
            SyncFile::new(self.prng.next_u64(), self.file.shard.clone(), self.file.configured);
        self.reincarnate(ha);
        self.calling = Calling::default();
        let proposer = Proposer::new(self.file.journal.clone(), 0, Vec::new());
        self.agent = Agent::new(now, proposer, Prng::new(self.prng.next_u64()));
        (self.adopted, self.needs_record) = (Adopted::default(), ha.in_sync().is_on());
    }

    /// Draws a new incarnation for the same data.
    fn reincarnate(&mut self, ha: &Ha<'_>) {
        let mut link = ha.repl.link.lock();
        let has_diverged = self.diverged == Some(link.incarnation());
        link.reincarnate();
        self.diverged = has_diverged.then(|| link.incarnation());
    }

    /// Whether this node had the tenure at the last step, and still has it.
    pub(super) fn is_serving_master(&self) -> bool {
        self.service.is_some() && self.agent.proposer().tenure().is_some()
    }

    /// Does what is due. Returns the longest pause before the next step, in milliseconds; `None` to wait for a wake-up.
    pub fn step(&mut self, ha: &Ha<'_>, disk: &mut dyn SyncDisk) -> Option<u64> {
        let now = ha.now();
        if ha.sync.needs_step.swap(false, SeqCst) || self.due.is_some_and(|due| now >= due) {
            self.due = self.run_protocol(ha, now, disk).map(|pause| now + pause);
        }
        if ha.release_messages() { Some(1) } else { self.due.map(|due| due.since(now)) }
    }

    fn run_protocol(&mut self, ha: &Ha<'_>, now: MonoMs, disk: &mut dyn SyncDisk) -> Option<u64> {
        let demotions = ha.in_sync().demotions();
        if std::mem::replace(&mut self.demotions, demotions) != demotions {
            self.was_handed_over = false;
            self.agent.resign();
        }
        self.observe_cluster(ha, now);
        self.begin_tenure_check(ha);
        self.end_detachment(ha);
        self.take_events(ha, now);
        if self.agent.proposer().tenure().is_some() && self.service.is_none() {
            // A CONFIG SET that a replica ignored must not switch the mode off now.
            self.adopted.mode = None;
        }
        self.adopt_settings(ha);
        self.tell_cluster(ha);
        let facts = self.facts(ha, now);
        let (history, wants_sync) = (facts.history.clone(), facts.wants_sync);
        let is_watching = facts.auto.is_set;
        self.agent.step(now, facts);
        self.note_proposal(wants_sync);
        if let Some(tenure) = self
            .agent
            .leader()
            .filter(|leader| leader.history == history && leader.is_master)
            .and_then(|leader| leader.tenure)
        {
            self.file.note_history(&history, tenure);
        }
        self.apply_mode(ha);
        self.tell_cluster(ha);
        let opens_in = self.apply_tenure(ha, now);
        self.end_tenure_check(ha, now);
        if cfg!(debug_assertions)
            && let Err(rule) = self.invariants(ha)
        {
            let _ = ha.sync.broken.set(rule);
        }
        self.tend_auto(ha, now);
        self.tend_completeness(ha);
        self.settle_loss(ha);
        self.bind_link(ha, now);
        self.redial_after_isolation(ha, now);
        ha.commit.replicas().set_standbys(&self.agent.standbys());

        self.file.journal.clone_from(self.agent.proposer().journal());
        self.save(now, disk);
        let is_news = self.publish(ha, now, disk);
        let is_in_use =
            self.agent.is_active() || self.exchange.as_ref().is_some_and(Exchange::is_in_use);
        let pauses = [
            (is_news, 1),
            (self.agent.is_busy(), BUSY_MS),
            (is_in_use, IDLE_MS),
            (is_watching, WATCHING_MS),
        ];
        pauses.into_iter().filter_map(|(applies, ms)| applies.then_some(ms)).chain(opens_in).min()
    }

    fn invariants(&self, ha: &Ha<'_>) -> Result<(), &'static str> {
        if ha.in_sync().is_serving() && self.agent.proposer().tenure().is_none() {
            return Err("in sync mode, serving implies a tenure");
        }
        self.agent.proposer().invariants()
    }

    fn take_events(&mut self, ha: &Ha<'_>, now: MonoMs) {
        let events = std::mem::take(&mut *lock(&ha.sync.inbox));
        for event in events {
            match event {
                Event::Poll(client, poll) => self.take_poll(ha, now, client, *poll),
                Event::Bus(from, bytes) => match membership::decode(&bytes) {
                    Ok(envelope) => self.take_envelope(ha, now, &from, envelope),
                    Err(why) => ha.plane.log(
                        1,
                        &format!("Ignoring a sync message from {from}: {}", why.escape_debug()),
                    ),
                },
                Event::HandedOver => {
                    self.was_handed_over = true;
                    self.agent.choose(now);
                }
                Event::AcceptLoss => self.agent.accept_loss(),
                Event::Saved(store, result) => self.take_saved(store, result),
                Event::Called(address, outcome) => self.take_outcome(ha, now, address, outcome),
                Event::Call(call) => self.agent.handle_call(now, &call),
                Event::Leave => {
                    self.auto.is_detached = self.agent.is_auto();
                    self.leave_group(ha, now);
                }
                Event::TakeOver => self.agent.choose(now),
                Event::SwitchOff => self.agent.force_off(),
                Event::Stopping(from) => {
                    self.has_stopped = true;
                    if ha.repl.link.lock().incarnation() == self.agent.proposer().me().incarnation {
                        self.file.complete = Some(self.complete(from));
                    }
                }
            }
        }
    }

    fn apply_mode(&mut self, ha: &Ha<'_>) {
        let (is_sync, is_entering) =
            (self.agent.is_bound() || self.needs_record, self.agent.is_entering());
        self.announce_mode(ha, is_sync);
        let is_on = is_sync || is_entering;
        if is_on == ha.in_sync().is_on() {
            return;
        }
        lock(&ha.sync.published).is_entering |= is_entering;
        // No command that was admitted in the other mode is running, and those that wait are judged again.
        let _all = ha.plane.lock_all();
        ha.sync.access.store(if is_entering { Access::Pause } else { Access::Hold } as u8, SeqCst);
        if self.agent.proposer().floor().owner != self.agent.proposer().me().incarnation {
            // A successor has switched the mode off, so what waits here is not in its log.
            ha.stop_serving(false);
        }
        ha.in_sync().set_on(is_on);
        ha.role_input(Input::Appointed(is_on.then_some(false)));
        ha.role.next_era();
        ha.plane.order_clients(ClientOrder::Resume);
        ha.plane.wake_gated_workers();
    }

    fn announce_mode(&mut self, ha: &Ha<'_>, is_sync: bool) {
        if std::mem::replace(&mut self.is_announced, is_sync) != is_sync {
            ha.plane.log_routine(
                2,
                if is_sync { Routine::AtStart } else { Routine::Never },
                if is_sync {
                    "Replication is synchronous."
                } else {
                    "Replication is asynchronous."
                },
            );
        }
    }

    /// Opens or closes the gate. Returns how soon it may open, if it is about to.
    fn apply_tenure(&mut self, ha: &Ha<'_>, now: MonoMs) -> Option<u64> {
        let (gate, service) = (ha.in_sync(), self.agent.service());
        let before = std::mem::replace(&mut self.service, service);
        if before.is_some() && service.is_none() {
            // An order to switch the mode off ends with the tenure, unless the record takes it up.
            self.adopted.mode = None;
        }
        if !gate.is_on() {
            return None;
        }
        if service.is_some() || ha.is_replica() {
            self.holds_until = now + HOLD_MS;
        }
        let opens_in =
            service.filter(|_| !gate.is_serving()).and_then(|_| self.prepare_to_serve(ha));
        let awaited = self.agent.awaited();
        if service.is_some() && gate.awaits_others_than(&awaited) {
            // Routers may have fallen silent with that member. Their pops would take the jobs that writers now go on to push.
            ha.plane.order_clients(ClientOrder::RecallSilentPops);
        }
        let is_serving =
            service.is_some() && opens_in.is_none() && gate.serve(self.demotions, awaited, &ha.log);
        let access = match service {
            None if self.agent.is_entering() => Access::Pause,
            Some(_) if !is_serving => Access::Hold,
            Some(Service::Full) => Access::Serve,
            Some(Service::ReadOnly) => Access::ServeReads,
            Some(Service::Stalled | Service::Displaced) => Access::Refuse,
            Some(Service::Unconfirmed) => Access::Unconfirmed,
            Some(Service::CutOff) => Access::CutOff,
            None if ha.is_replica() => Access::Hold,
            None if self.agent.has_other_master() && self.exchange.is_none() => Access::Redirect,
            None if now < self.holds_until => Access::Hold,
            None => Access::Refuse,
        };
        if access != ha.sync.access() {
            lock(&ha.sync.published).trouble = self.agent.trouble();
            ha.sync.access.store(access as u8, SeqCst);
            if is_serving && gate.demotions() != self.demotions {
                ha.sync.access.store(Access::Hold as u8, SeqCst);
            }
            ha.role.next_era();
            ha.plane.order_clients(ClientOrder::Resume);
        }
        if ha.role.ask(RoleMachine::appointed) != Some(is_serving) {
            ha.role_input(Input::Appointed(Some(is_serving)));
        }
        if service.is_none() && gate.is_serving() {
            let mut stripes = ha.plane.lock_all();
            ha.stop_serving(false);
            stripes.end_waits();
            ha.plane.wake_gated_workers();
        } else if service == Some(Service::CutOff) && before != service {
            gate.discard();
            ha.plane.wake_gated_workers();
            ha.plane.order_clients(ClientOrder::EndWaits);
            ha.plane.order_clients(ClientOrder::CloseDirectListeners);
        }
        ha.advance_in_sync();
        ha.plane.order_clients(ClientOrder::ReleaseWaiters);
        opens_in
    }

    /// Becomes master by role, and waits out the predecessor's lease. Returns the time that is still needed.
    fn prepare_to_serve(&self, ha: &Ha<'_>) -> Option<u64> {
        if ha.is_replica() && self.exchange.is_none() && !is_stopping_replica(ha) {
            let _all = ha.plane.lock_all();
            // A demotion since this step began has ended the tenure.
            if ha.in_sync().demotions() == self.demotions {
                let _ = ha.change_role(Input::Elected, Cause::new("the sync record", None));
            }
        }
        // A full sync may have begun just before the promotion.
        if ha.is_replica()
            || ha.repl.link.lock().incarnation() != self.agent.proposer().me().incarnation
        {
            return Some(BUSY_MS);
        }
        if self.agent.record().is_some_and(|record| record.loss_epoch == record.ballot.epoch) {
            ha.plane.note(Change::HistoryLost);
        }
        if let Some((record, ballot)) = self.agent.record().zip(self.agent.proposer().tenure()) {
            let first = Prng::new(record.group ^ ballot.generation).next_u64() >> 1;
            ha.in_sync().set_tenure(first.wrapping_add(ballot.epoch));
        }
        if !ha.log.backlog_active() {
            ha.plane.note(Change::BacklogNeeded);
        }
        let heard = ha
            .repl
            .link
            .lock()
            .last_heard()
            .filter(|_| !self.was_handed_over && !self.agent.has_predecessor_stopped())
            .unwrap_or(self.started);
        Some((heard + InSync::HANDOFF_MS).since(ha.now())).filter(|ms| *ms > 0)
    }

    /// Only for a machine, whose group keeps the log for it. Elsewhere the old link may be the only way around a full sync.
    fn redial_after_isolation(&mut self, ha: &Ha<'_>, now: MonoMs) {
        let hears_voters = self.agent.is_standby() || self.agent.hears_most_voters(|_| true);
        if !hears_voters || self.agent.leader().is_none() {
            self.isolated_at = Some(now);
        } else if self.isolated_at.take_if(|at| now.since(*at) >= REDIAL_MS.0).is_some()
            && ha.sync.is_machine.load(SeqCst)
            && !self.agent.is_member()
        {
            ha.repl.link.lock().redial(now, REDIAL_MS.1);
            ha.repl.wake_driver();
        }
    }

    fn bind_link(&mut self, ha: &Ha<'_>, now: MonoMs) {
        let binding = self.agent.record().filter(|_| self.agent.is_bound()).map(|record| Binding {
            floor: appointment(record, self.agent.proposer().floor()),
            is_fenced: self.agent.is_fenced(),
            awaits_fsync: ha.in_sync().awaits_fsync(),
        });
        let leader =
            self.agent.leader().filter(|leader| leader.is_master).and_then(|leader| leader.tenure);
        let is_new = std::mem::replace(&mut self.leader, leader) != leader && leader.is_some();
        let candidacy = (binding.is_none() && self.agent.is_auto() && self.agent.is_active())
            .then(|| Candidacy { awaits_fsync: ha.in_sync().awaits_fsync() });
        let mut link = ha.repl.link.lock();
        if is_new {
            link.hurry(now);
        }
        if self.is_serving_master() {
            link.note_appointed();
        }
        if link.bind(binding) | link.stand(candidacy) | is_new {
            ha.repl.wake_driver();
        }
    }
}
