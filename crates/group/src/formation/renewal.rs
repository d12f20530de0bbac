//! How a machine replaces its secret after a change of a password.
//!
//! ```text
//! Idle --a rotation begins or ends--> Offering --all that answer accept it--> Retiring --a pause--> Idle
//! ```
//!
//! Invariant: a machine logs in only with a secret that is on its disk, and that most machines accept. One that was away learns the
//! new hashes from the first card, in either direction: its own secret is still valid, and the others also try their former ones.

use super::Formation;
use crate::wire::{RenewalPhase, Roster};
use std::mem::{replace, take};
use stdx::password_hash;

/// How long a machine accepts its old secret beside the new one, for each machine up to itself in the roster. That lets logins in
/// flight finish, and keeps the replicas from all reconnecting at once.
const RETIRE_MS: u64 = 700;
/// The former secrets that are kept for machines that were away.
const FORMER_MAX: usize = 8;

impl Formation {
    /// Takes the next step of a renewal, if one is due. Call it only while [`Formation::saved`] is on disk.
    pub fn renew(&mut self, new_secret: impl FnOnce() -> String) {
        let Some(roster) =
            self.saved.roster.as_ref().filter(|_| self.may_serve() && self.has_asked_all())
        else {
            return;
        };
        let round = roster.renewal_round();
        let place = roster.active().filter(|it| it.id <= self.me.id).count() as u64;
        let is_accepted = self.is_entry_known();
        let renewal = &mut self.saved.renewal;
        renewal.phase = match take(&mut renewal.phase) {
            RenewalPhase::Idle if renewal.round < round => {
                RenewalPhase::Offering { round, next: new_secret() }
            }
            RenewalPhase::Offering { round, next } if is_accepted => {
                self.switched_at = self.now;
                renewal.former.insert(0, replace(&mut self.saved.secret, next));
                renewal.former.truncate(FORMER_MAX);
                RenewalPhase::Retiring { round }
            }
            RenewalPhase::Retiring { round }
                if self.now.since(self.switched_at) >= place * RETIRE_MS =>
            {
                renewal.round = round;
                RenewalPhase::Idle
            }
            unchanged => {
                renewal.phase = unchanged;
                return;
            }
        };
        self.show_secrets();
    }

    /// Puts the hashes in this machine's entry.
    pub(super) fn show_secrets(&mut self) {
        let renewal = &self.saved.renewal;
        let second = match &renewal.phase {
            RenewalPhase::Idle => None,
            RenewalPhase::Offering { next, .. } => Some(next),
            RenewalPhase::Retiring { .. } => renewal.former.first(),
        };
        self.me.login_hash = password_hash(self.saved.secret.as_bytes());
        self.me.second_hash = second.map(|secret| password_hash(secret.as_bytes()));
        self.me.renewed = renewal.round;
    }

    /// Whether most machines answer, and all of those have saved this one's entry as it is now.
    fn is_entry_known(&self) -> bool {
        let has_it = |roster: &Roster| roster.machines.get(&self.me.id) == Some(&self.me);
        let mut cards = self.machines().into_iter().filter_map(|it| self.card_of(it.id));
        self.hears_most() && cards.all(|card| card.roster.as_ref().is_some_and(has_it))
    }
}
