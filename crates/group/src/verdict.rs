//! The one account of a group's health. It has no I/O.
//!
//! Each machine computes it from the cards that it hears, for its probes, metrics and log, and shows it to `doctor` and the console
//! in SENTINEL MASTER. `redoubt group status` computes it from the cards that it fetches.
//!
//! *Ok* promises that any one machine may fail now, without loss or an operator. A failure withdraws that promise. A warning names
//! an exception that the operator has chosen, or something else that needs attention.

mod group;
mod machine;
pub mod progress;
mod shards;
#[cfg(test)]
mod tests;

use crate::wire::{Code, Health, Id, Loss, MOST_ARE_DOWN, Machine, Roster, Vitals};
use std::collections::BTreeMap;
use stdx::printable;

/// What a verdict is made from.
#[derive(Clone)]
pub struct Facts<'a> {
    /// The machines.
    pub roster: &'a Roster,
    /// What the active ones that answer say of themselves.
    pub healths: BTreeMap<Id, &'a Health>,
}

/// How the group stands.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum State {
    /// It serves, and nothing has failed.
    Ok,
    /// It serves.
    Degraded,
    /// It accepts no writes.
    #[default]
    Blocked,
}

impl State {
    /// The word that people and scripts see.
    pub fn as_str(self) -> &'static str {
        match self {
            State::Ok => "ok",
            State::Degraded => "degraded",
            State::Blocked => "blocked",
        }
    }
}

/// See the module's documentation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Severity {
    /// The group is not ok.
    Failure,
    /// It fails only `--strict`.
    Warning,
}

impl Severity {
    /// The word that people and scripts see.
    pub fn as_str(self) -> &'static str {
        if self == Severity::Failure { "failure" } else { "warning" }
    }
}

/// One thing that is wrong.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    /// How bad it is.
    pub severity: Severity,
    /// Its kind, for scripts and alerts. `docs/guide/health.md` lists them.
    pub code: Code,
    /// The machine that it is about.
    pub machine: Option<Id>,
    /// The cause and the remedy, without control characters.
    pub text: String,
}

impl Finding {
    fn failure(code: Code, text: &str) -> Finding {
        Finding { severity: Severity::Failure, code, machine: None, text: printable(text) }
    }

    fn warning(code: Code, text: &str) -> Finding {
        Finding { severity: Severity::Warning, ..Finding::failure(code, text) }
    }

    /// Makes the machine the subject of the text.
    fn about(self, machine: &Machine) -> Finding {
        Finding {
            machine: Some(machine.id),
            text: format!("{} {}", machine.title(), self.text),
            ..self
        }
    }
}

/// The default is that of a machine without a group.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Verdict {
    /// The summary.
    pub state: State,
    /// Failures first.
    pub findings: Vec<Finding>,
}

impl<'a> Facts<'a> {
    /// Judges the group.
    pub fn verdict(&self) -> Verdict {
        if let Some(state) = self.shards() {
            return shards::verdict(self, &state);
        }
        let has_master = self.serving().is_some() || self.guest_master().is_some();
        let blocked =
            || Finding::failure(Code::Blocked, &format!("Blocked, {}", self.why_blocked()));
        let mut findings = Vec::from_iter((!has_master).then(blocked));
        findings.extend(self.roster.active().flat_map(|it| machine::findings(self, it)));
        let has_failure = |all: &[Finding]| all.iter().any(|it| it.severity == Severity::Failure);
        if !has_failure(&findings) {
            findings.extend(group::single_point_of_failure(self));
        }
        findings.extend(group::warnings(self));
        findings.sort_by_key(|it| it.severity);
        let state = match has_master {
            false => State::Blocked,
            true if has_failure(&findings) => State::Degraded,
            true => State::Ok,
        };
        Verdict { state, findings }
    }

    /// Whether the machine `me`, whose facts these are, is cut off from both the master and most machines.
    pub fn is_isolated(&self, me: Id) -> bool {
        // A master's data port may answer although its card does not arrive.
        let follows = self.healths.get(&me).is_some_and(|it| it.is_linked && it.master.is_some())
            && self.healths.values().all(|it| !it.is_master);
        self.roster.is_established
            && !self.is_majority(self.healths.len())
            && self.serving().is_none()
            && !follows
    }

    /// Whether a machine should become master only if no other can.
    pub fn is_impaired(&self, id: Id) -> bool {
        self.roster
            .machines
            .get(&id)
            .is_some_and(|it| machine::is_impaired(&self.of_shard(it.shard()), it))
    }

    /// Whether `me` is a master whose disk has failed, and the others can elect a better one without its vote.
    pub fn should_hand_over(&self, me: Id) -> bool {
        let has_bad_disk = |id| self.vitals(id).is_some_and(|it| it.disk_error.is_some());
        let voters = || self.healths.iter().filter(|(id, it)| it.is_seated && !has_bad_disk(**id));
        self.healths.get(&me).is_some_and(|it| it.is_master && it.is_sync && it.is_member)
            && has_bad_disk(me)
            && self.is_majority(voters().count())
            && voters().all(|(_, it)| !it.is_master)
            && voters().any(|(id, it)| it.is_copy() && !self.is_impaired(*id))
    }

    /// The master, if it accepts writes.
    fn serving(&self) -> Option<&Health> {
        self.healths.values().copied().find(|it| it.is_serving())
    }

    /// The address of a master that is not a machine, while the group is moving in.
    pub fn guest_master(&self) -> Option<&'a (String, u16)> {
        let is_guest = self.roster.has_guests && self.healths.values().all(|it| !it.is_master);
        self.healths
            .values()
            .copied()
            .find_map(|it| it.source.as_ref().or(it.master.as_ref().filter(|_| is_guest)))
    }

    /// Whether only the absent machines, or `accept-loss`, can make the group serve again.
    pub fn lacks_majority(&self) -> bool {
        self.roster.is_established
            && self.roster.sharding.is_none()
            && !self.roster.has_guests
            && self.serving().is_none()
            && !self.is_majority(self.healths.len())
    }

    /// Why the group does not serve, in the words of the machine that knows best.
    pub fn why_blocked(&self) -> String {
        if self.lacks_majority() {
            return MOST_ARE_DOWN.into();
        }
        if let Some(source) = self.roster.source().filter(|_| !self.roster.is_established) {
            return format!(
                "the source {source} does not serve, or a cutover waits for machines. `redoubt group status` says which."
            );
        }
        let advised = self.healths.values().filter_map(|it| Some((it.is_master, it.advice()?)));
        advised.max().map_or(
            "no master is appointed. A start or a failover may be in progress.".into(),
            |it| printable(&it.1),
        )
    }

    /// The last possible loss, unless an operator has confirmed it.
    pub fn unconfirmed_loss(&self) -> Option<Loss> {
        if let Some(sharding) = &self.roster.sharding {
            return self
                .all_vitals()
                .filter_map(|it| it.loss)
                .find(|it| !sharding.confirmed_losses.contains(it));
        }
        let loss = self.all_vitals().filter_map(|it| it.loss).max();
        loss.filter(|_| loss > self.roster.confirmed_loss)
    }

    fn is_majority(&self, count: usize) -> bool {
        count > self.roster.active().count() / 2
    }

    fn vitals(&self, id: Id) -> Option<&Vitals> {
        self.healths.get(&id)?.vitals.as_ref()
    }

    fn all_vitals(&self) -> impl Iterator<Item = &Vitals> {
        self.healths.values().filter_map(|it| it.vitals.as_ref())
    }

    /// The machines that get no answer from this port.
    fn cut_off_from(&self, machine: &Machine, port: u16) -> Vec<&Machine> {
        let is_cut = |it: &Vitals| it.silent_ports.contains(&(machine.id, port));
        self.roster.active().filter(|it| self.vitals(it.id).is_some_and(is_cut)).collect()
    }
}
