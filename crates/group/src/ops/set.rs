//! `redoubt group set`

use super::{Call, Operation, Step, prefix};
use crate::view::{Phase, ReplicaSet, View};
use crate::wire::{Health, RECORD_SETTINGS, Request};
use stdx::MonoMs;

/// The request is repeated, because the master may have changed.
const RETRY_MS: u64 = 1000;

/// Sets one of [`RECORD_SETTINGS`] in every replica set that has a master.
pub struct Set {
    name: String,
    value: String,
    invalid: Option<String>,
    sent_at: Option<MonoMs>,
}

impl Set {
    /// `check` says whether a machine would accept a request.
    pub fn new(name: &str, value: &str, check: impl Fn(&Request) -> Result<(), String>) -> Set {
        let (name, value) = (name.to_ascii_lowercase(), value.to_ascii_lowercase());
        Set {
            invalid: check(&Request::Set(name.clone(), value.clone())).err(),
            name,
            value,
            sent_at: None,
        }
    }

    fn is_mode(&self) -> bool {
        self.name == RECORD_SETTINGS[0]
    }

    /// A value survives a restart only once the sync record has it.
    fn holds(&self, set: ReplicaSet, master: &Health) -> bool {
        let is_recorded = match self.value.parse::<u64>() {
            _ if self.is_mode() => {
                set.cards().all(|card| card.health.is_sync == (self.value == "sync"))
            }
            Ok(copies) => !master.is_sync || master.min_copies == copies,
            Err(_) => !master.is_sync || master.min_copies <= 2,
        };
        is_recorded
            && RECORD_SETTINGS
                .iter()
                .zip(&master.settings)
                .any(|(name, value)| *name == self.name && *value == self.value)
    }
}

impl Operation for Set {
    type Output = String;

    fn next(&mut self, now: MonoMs, view: &View) -> Step {
        let (sets, until) = (view.sets(), format!("{} is {}", self.name, self.value));
        if view.layout().is_some() && self.is_mode() && self.value != "sync" {
            return Step::Refuse(
                "Nothing was changed. A group with shards is always in sync mode.".into(),
            );
        }
        if view.roster.sites().len() > 1 && self.is_mode() && self.value != "sync" {
            return Step::Refuse(
                "Nothing was changed. A group with a standby site is always in sync mode.".into(),
            );
        }
        if self.is_mode() && self.value == "auto" {
            return Step::Refuse(
                "Nothing was changed. A group of machines is in sync or async mode.".into(),
            );
        }
        let Some(first) = sets.first() else {
            return Step::Refuse("The group has no shard yet.".into());
        };
        if let Some(why) = &self.invalid {
            return Step::Refuse(prefix(*first) + why);
        }
        let request = Call::Request(Request::Set(self.name.clone(), self.value.clone()));
        let lacking =
            sets.iter().filter_map(|set| set.master().filter(|it| !self.holds(*set, &it.health)));
        let calls = Vec::from_iter(lacking.map(|master| (master.me.id, request.clone())));
        if !calls.is_empty() {
            let is_due = self.sent_at.is_none_or(|at| now.since(at) >= RETRY_MS);
            return if is_due { Step::Send { calls, until } } else { Step::Wait(until) };
        }
        match sets.iter().find(|set| set.master().is_none()) {
            Some(_) if view.phase() == Phase::WithGuests => {
                Step::Refuse("No machine is the master. Switch over first.".into())
            }
            Some(set) => Step::NotYet(prefix(*set) + "No machine is the master."),
            None => Step::Done(
                Vec::from_iter(sets.iter().map(|set| format!("{}{until}.", prefix(*set))))
                    .join("\n"),
            ),
        }
    }

    fn note_sent(&mut self, now: MonoMs) {
        self.sent_at = Some(now);
    }
}
