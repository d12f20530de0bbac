//! What one machine does. It takes time, cards and local readings, and returns actions.
//!
//! A step has three parts. The driver takes the actions of each before it reads the machine for the next:
//!
//! 1. [`Controller::update`] changes what the machine knows, and has that saved.
//! 2. [`Controller::start_roles`] starts the roles that may run.
//! 3. [`Controller::steer`] keeps those in step with the roster, judges the group, and publishes the card.
//!
//! Invariant: **it publishes no promise and no roster that is not on disk,** and starts no member's role before its roster is.

mod action;
mod clock_start;
mod clock_step;
mod isolation;
mod logging;
mod readings;
mod response;
mod steps;
#[cfg(test)]
mod tests;
mod upkeep;
mod users;

pub use action::{Action, At, ClusterAction, Command, Level, Logins, Publication, SentinelAction};
pub use clock_start::ClockStart;
pub use clock_step::{ClockChoice, ClockStep};
pub use readings::{Monitored, Options, Readings, Standing};
pub use upkeep::DOWN_AFTER_MS;

use crate::formation::{Answer, Formation, Input};
use crate::verdict::{self, State, Status};
use crate::verify::{self, Copies, Verifier};
use crate::view::Phase;
use crate::wire::{Card, Code, FILE_NAME, Health, NO_PASSWORD, Request, Roster, Saved, User};
use logging::Logging;
use response::Response;
use stdx::MonoMs;
use steps::Steps;
use upkeep::Upkeep;
use users::{Stamped, Users};

/// The pause between two steps while the machine is not a copy, and once it is.
const BUSY_MS: u64 = 50;
const IDLE_MS: u64 = 200;
/// The pause after a failed save.
const RETRY_MS: u64 = 500;
const STALE_PASSWORD: &str = "Its REDOUBT_PASSWORD is not the group's password any more. Give it the current one, which it needs to \
    rejoin after losing its directory. It reads that variable or its password file only when it starts.";
const IGNORED_PASSWORD: &str = "has a REDOUBT_PASSWORD that is not the group's password, and the old password is still valid. To change the \
    password, run `redoubt group password --dir` on a machine. Otherwise restart this machine with the group's password.";

/// See the module's documentation.
pub struct Controller {
    options: Options,
    formation: Formation,
    /// What the file says.
    durable: Saved,
    /// Why it is out of date, and when that was found.
    save_error: Option<(String, MonoMs)>,
    /// That of the last card whose contents were saved.
    version: u64,
    state: State,
    users: Users,
    verifier: Verifier,
    steps: Steps,
    upkeep: Upkeep,
    response: Response,
    logging: Logging,
}

impl Controller {
    /// `durable` is the machine's file. `users` may log in until the data node has the group's.
    pub fn new(
        now: MonoMs,
        options: Options,
        formation: Formation,
        durable: Saved,
        users: Vec<User>,
    ) -> Controller {
        Controller {
            verifier: Verifier::new(now, options.verify_interval_secs * 1000, formation.me().run),
            steps: Steps::new(options.replace_after_secs),
            upkeep: Upkeep::new(options.clone()),
            response: Response::new(options.isolation_secs),
            logging: Logging::default(),
            users: Users::new(users),
            state: State::Blocked,
            save_error: None,
            version: 0,
            options,
            formation,
            durable,
        }
    }

    /// What the machine knows of its group.
    pub fn formation(&self) -> &Formation {
        &self.formation
    }

    /// The same for a move, which acts on it only while [`Controller::is_saved`].
    pub fn formation_mut(&mut self) -> &mut Formation {
        &mut self.formation
    }

    /// Whether the file is up to date.
    pub fn is_saved(&self) -> bool {
        self.durable == *self.formation.saved()
    }

    /// The shortest and the longest pause before the next step.
    pub fn pause_ms(&self) -> (u64, u64) {
        let health = self.formation.health();
        let is_settled = health.why_no_copy().is_none() && !self.formation.is_resizing();
        // With shards, so many cards arrive that each must not cost a step.
        (
            if self.formation.me().place.is_some() { BUSY_MS } else { 0 },
            if is_settled { IDLE_MS } else { BUSY_MS },
        )
    }

    /// Whether an input may wait for the next step, unless it changes the card. In a sound group, most cards say nothing new.
    pub fn is_routine(&self, input: &Input) -> bool {
        self.state == State::Ok
            && matches!(input, Input::Answered { .. } | Input::Request(Request::Exchange(_)))
    }

    /// Takes a card, a request or other news.
    pub fn handle_input(&mut self, now: MonoMs, mut input: Input) -> Option<Action> {
        if let Input::Answered { answer: Answer::Machine(card), .. } = &mut input {
            self.users.take_from(card, self.formation.saved().roster.as_ref());
        }
        match input {
            Input::Request(Request::Set(name, value)) => self.upkeep.set(name, value),
            Input::Request(Request::Verify(ticket)) => self.verifier.request(ticket),
            Input::Request(Request::Order(order)) => {
                return Some(Action::Cluster(ClusterAction::Obey(order)));
            }
            input => self.formation.handle_input(now, input),
        }
        None
    }

    /// The data node's users have changed.
    pub fn note_users(&mut self, stamp: Vec<u64>, users: Vec<User>) {
        self.users.own = Stamped { stamp, users: users.into() };
    }

    /// The sentinel or the cluster node has accepted an action.
    pub fn note_taken(&mut self, now: MonoMs, action: Action) {
        match action {
            Action::Sentinel(SentinelAction::HandOver)
            | Action::Cluster(ClusterAction::TakeOver | ClusterAction::Relieve) => {
                self.response.note_handover(now)
            }
            Action::Cluster(ClusterAction::Take(step)) => self.steps.note_taken(now, step),
            _ => {}
        }
    }

    /// The first part of a step.
    pub fn update(
        &mut self,
        local: &Readings,
        mut health: Health,
        standing: Option<Standing>,
        new_secret: impl FnOnce() -> String,
    ) -> Vec<Action> {
        let (now, mut out) = (local.now, Vec::new());
        health.needs_no_seat = self.formation.needs_no_seat(&health);
        self.steps.describe(&mut health);
        if self.is_saved() {
            self.save_error = None;
        }
        if let Some((why, _)) = &self.save_error {
            health.vitals.disk_error.get_or_insert_with(|| why.clone());
        }
        if self.is_saved() && !local.is_stopping {
            self.formation.renew(new_secret);
        }
        if let Some((_, hash)) = self.options.password.as_ref().filter(|_| local.has_current_users)
            && (self.accepts_own_password(&self.users.own.users)
                || self.formation.has_had_password(hash))
        {
            self.formation.note_valid_password(hash);
        }
        self.formation.step(now, health);
        if let Some(standing) = standing.filter(|_| !local.is_stopping) {
            self.steps.step(now, standing, &mut self.formation, &mut out);
        }
        if local.has_data_node {
            out.extend(self.verify(local));
        }
        out.extend(self.save(local));
        out
    }

    fn verify(&mut self, local: &Readings) -> Option<Action> {
        Some(match self.verifier.step(&Copies::of(&self.formation, local.now, local.unix_ms))? {
            verify::Action::Begin(round) => Action::BeginDigest(round),
            verify::Action::Resync(round) => Action::Resync(round),
            verify::Action::Publish(result) => {
                self.formation.note_verification(&result);
                Action::Log(
                    if result.differing.is_empty() { Level::Notice } else { Level::Warning },
                    result.summary(),
                )
            }
        })
    }

    /// Whether `REDOUBT_PASSWORD` logs in.
    fn accepts_own_password(&self, users: &[User]) -> bool {
        self.options.password.as_ref().is_some_and(|(name, hash)| {
            users.iter().any(|it| it.name == *name && (it.is_open || it.hashes.contains(hash)))
        })
    }

    fn durable_roster(&self) -> Option<&Roster> {
        self.durable.roster.as_ref()
    }

    /// The save that is due, if any.
    pub fn save(&self, local: &Readings) -> Option<Action> {
        let saved = self.formation.saved();
        let is_due =
            self.save_error.as_ref().is_none_or(|(_, at)| local.now.since(*at) >= RETRY_MS);
        let clears_directory =
            self.durable_roster().is_none() && saved.roster.is_some() && saved.imported.is_none();
        (is_due && !local.disk_hangs && !self.is_saved())
            .then_some(Action::Save { clears_directory })
    }

    /// Takes the result of [`Action::Save`], before any other call.
    pub fn note_saved(&mut self, now: MonoMs, result: Result<(), String>) -> Option<Action> {
        self.save_error = result.err().map(|why| (why, now));
        let saved = Some(self.formation.saved()).filter(|_| self.save_error.is_none())?;
        let before = std::mem::replace(&mut self.durable, saved.clone()).roster;
        let line = logging::describe_change(before.as_ref(), saved.roster.as_ref()?, saved.id)?;
        Some(Action::Log(Level::Notice, line))
    }

    /// The second part of a step.
    pub fn start_roles(&self, local: &Readings) -> Vec<Action> {
        let (formation, roster) = (&self.formation, self.formation.saved().roster.as_ref());
        if let Some(why) = formation.refusal() {
            return vec![Action::Stop(why.into())];
        }
        let may_start =
            roster.is_none() || (self.durable_roster().is_some() && formation.may_serve());
        if !may_start || local.is_stopping || local.is_repairing {
            return Vec::new();
        }
        let master = || match local.lacks_master {
            // Following its own address, a node just waits.
            true => Some((self.options.local_host.clone(), formation.me().data_port)),
            false => roster.and(self.upkeep.first_guess(formation)),
        };
        let needs_data = !local.has_data_node && (roster.is_some() || local.loads_file);
        // One step after the data node, so that its first question finds the group monitored.
        let needs_router = !local.has_router
            && local.has_data_node
            && roster.is_some_and(|it| it.file_holder().is_none());
        let actions = [
            needs_data.then(|| Action::StartDataNode(master())),
            (!local.has_sentinel).then_some(Action::StartSentinel),
            needs_router.then_some(Action::StartRouter),
        ];
        actions.into_iter().flatten().collect()
    }

    /// The third part of a step.
    pub fn steer(&mut self, local: &Readings, monitored: Option<&Monitored>) -> Vec<Action> {
        let mut out = vec![Action::SetLogins(self.logins(local))];
        self.upkeep.step(local, monitored, &self.formation, &mut out);
        let publication = self.publication(local);
        let Publication { card, status, .. } = &publication;
        let mut problems = Vec::from_iter(
            self.save_error.iter().map(|(why, _)| format!("Cannot save {FILE_NAME}: {why}.")),
        );
        match self.formation.view(card, local.unix_ms) {
            Some(view) => self.response.step(local, &view, &publication, &mut out),
            None => problems.extend_from_slice(&card.problems),
        }
        let mut lines = Vec::new();
        if !local.is_stopping {
            self.logging.step(local, card, status, &problems, &mut lines);
        }
        // The log may be on a disk that hangs.
        out.push(Action::Publish(publication.into()));
        out.extend(lines);
        out
    }

    /// Who may log in on the Sentinel port now.
    pub fn logins(&mut self, local: &Readings) -> Logins {
        Logins {
            users: self.users.in_force(local.has_current_users),
            is_doubted: self.doubts_logins(local),
        }
    }

    /// See [`Card::doubts_logins`]. In the other phases, users cannot have changed.
    fn doubts_logins(&self, local: &Readings) -> bool {
        self.formation.saved().roster.as_ref().map(Phase::of) == Some(Phase::Established)
            && !self.formation.hears_most()
            && !local.has_current_users
    }

    /// What others may see now.
    pub fn publication(&mut self, local: &Readings) -> Publication {
        let Stamped { stamp, users } = self.users.own.clone();
        let mut card = Card {
            doubts_logins: self.doubts_logins(local),
            moving: local.progress.clone(),
            users_stamp: stamp,
            ..self.formation.card()
        };
        if let Some((_, hash)) = &self.options.password {
            if users.iter().any(User::is_open_default) {
                card.add_remark(Code::NoPassword, NO_PASSWORD.into());
            } else if local.has_current_users && !self.accepts_own_password(&users) {
                match self.formation.has_had_password(hash) {
                    true => card.add_remark(Code::Options, STALE_PASSWORD.into()),
                    false => card.add_remark(Code::IgnoredPassword, IGNORED_PASSWORD.into()),
                }
            }
        }
        let view = self.formation.view(&card, local.unix_ms);
        let (status, is_isolated): (Status, _) = view
            .as_ref()
            .map(|it| (verdict::judge(it), self.is_isolated(it, local)))
            .unwrap_or_default();
        card.summary = view.map(|it| verdict::summarize(&it, &status));
        let awaited =
            status.findings.iter().filter(|it| matches!(it.code, Code::Absent | Code::Blocked));
        card.problems.extend(awaited.map(|it| it.text.clone()));
        if !self.is_saved() {
            (card.roster, card.version) = (self.durable_roster().cloned(), self.version);
            (card.offer.founder, card.offer.view) = Default::default();
        }
        (self.version, self.state) = (card.version, status.state);
        let gets_password =
            self.formation.contacts().filter(|it| it.1).map(|it| it.0.clone()).collect();
        let allows_plain_logins = self.formation.allows_plain_logins();
        Publication {
            card: card.into(),
            users,
            status,
            is_isolated,
            gets_password,
            allows_plain_logins,
        }
    }

    /// A machine whose router alone cannot reach a master counts too.
    fn is_isolated(&self, view: &crate::view::View, local: &Readings) -> bool {
        // By then the other machines would have reported a master that they cannot reach either.
        let inherited_ms = view.roster.inherited.map_or(0, |it| it.down_after_ms);
        let down_after_ms =
            self.options.down_after_ms.unwrap_or(inherited_ms.max(upkeep::ASYNC_DOWN_AFTER_MS));
        let me = self.formation.me().id;
        // A dead master may never be reported down. Every machine would then close its port.
        view.is_isolated(me)
            || (local.unreachable_ms > down_after_ms && view.is_served_elsewhere(me))
    }
}
