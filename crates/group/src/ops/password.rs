//! `redoubt group password`: [`CheckPassword`], then ACL SETUSER on the master that it names, and then [`Rotate`].

use super::{Operation, Step, spread};
use crate::verdict;
use crate::view::{Phase, View};
use crate::wire::{Card, Id, OVERLAPS_MAX, Request, Roster, Rotation};
use stdx::{MonoMs, printable};

/// Decides whether a password may change now, and gives the machine that changes users.
pub struct CheckPassword<'a> {
    /// Whose password.
    pub user: &'a str,
    /// The old one is to stay valid for a time.
    pub has_overlap: bool,
}

impl Operation for CheckPassword<'_> {
    type Output = Id;

    fn next(&mut self, _: MonoMs, view: &View) -> Step<Id> {
        if view.phase() == Phase::WithGuests {
            return Step::Refuse(
                "The group is still moving in, and its other servers would keep the old password."
                    .into(),
            );
        }
        let others =
            Vec::from_iter(view.roster.rotations.pending().filter(|it| it.user != self.user));
        if self.has_overlap && others.len() >= OVERLAPS_MAX {
            return Step::Refuse(format!(
                "The old password of '{}' has not expired yet, and a group keeps {OVERLAPS_MAX} overlaps at a time. Wait, or use \
                 --overlap 0.",
                printable(&others[0].user)
            ));
        }
        match (view.root_master(), view.sets().into_iter().find(|set| set.is_blocked())) {
            (Some(master), _) => Step::Done(master.me.id),
            (None, Some(set)) => Step::blocked(set, ""),
            (None, None) => Step::NotYet("No machine is the master.".into()),
        }
    }
}

/// Has the master remove the old passwords after the overlap, and the machines renew their secrets.
pub struct Rotate {
    rotation: Rotation,
    overlap_secs: u64,
    is_saved: bool,
}

impl Rotate {
    /// `old` and `new` are hashes.
    pub fn new(
        view: &View,
        user: &str,
        old: Vec<String>,
        new: String,
        overlap_secs: u64,
    ) -> Rotate {
        let overlap_secs = if old.is_empty() { 0 } else { overlap_secs };
        let rotation = Rotation {
            serial: view.roster.rotation.as_ref().map_or(0, |it| it.serial).saturating_add(1),
            is_done: overlap_secs == 0,
            until: view.unix_ms + overlap_secs * 1000,
            user: user.into(),
            old,
            new,
        };
        Rotate { rotation, overlap_secs, is_saved: false }
    }

    fn outcome(&self, view: &View) -> String {
        let expiry = match self.overlap_secs {
            0 => "No other is.".into(),
            secs => format!("The old one stays valid for {secs} s."),
        };
        let advice = match self.rotation.user.as_str() {
            "default" => {
                "Give it to the clients, and to REDOUBT_PASSWORD: an empty machine needs it to join."
            }
            _ => {
                "Give it to that user's clients. REDOUBT_PASSWORD changes only if that is the machines' admin-user."
            }
        };
        let mut lines = vec![format!("The new password is valid. {expiry}"), advice.into()];
        let late = verdict::old_secrets(view);
        lines.extend(late.is_empty().then(|| "Every machine has a new secret.".into()));
        lines.extend(late.into_iter().map(|it| it.text));
        lines.join("\n")
    }
}

impl Operation for Rotate {
    type Output = String;

    fn next(&mut self, _: MonoMs, view: &View) -> Step {
        let missing = |_: &Card, roster: &Roster| {
            (!roster.rotations.covers(&self.rotation))
                .then(|| Request::Rotate(self.rotation.clone()))
        };
        if let Some(step) = spread(view, "the change", missing).filter(|_| !self.is_saved) {
            return step;
        }
        self.is_saved = true;
        // A new secret needs most machines, and the disk of each one that answers.
        let can_renew = view.hears_most() && view.cards().all(|card| card.health.can_save());
        if can_renew && view.cards().any(|card| view.accepts_old_secret(&card.me)) {
            return Step::Wait("the machines have new secrets".into());
        }
        Step::Done(self.outcome(view))
    }

    fn give_up(&mut self, view: &View, why: String) -> Result<String, String> {
        let rest = if self.rotation.is_done {
            "the machines keep their secrets"
        } else {
            "the old one will not expire"
        };
        self.is_saved
            .then(|| self.outcome(view))
            .ok_or(format!("The new password is valid, but {rest}: {why} Run the command again."))
    }
}
