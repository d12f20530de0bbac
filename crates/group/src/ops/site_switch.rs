//! What a switchover needs beyond the usual steps, if its target is in the standby site.

use super::{Call, Step};
use crate::verdict;
use crate::view::{ReplicaSet, View};
use crate::wire::{Card, MACHINES_MIN, Machine, Request, Standby, show_site};

/// Makes the target a member. `None` once it is one.
pub(super) fn prepare(view: &View, master: &Card, to: &Machine) -> Option<Step> {
    let site = show_site(&to.site);
    if view.standbys().count() < MACHINES_MIN {
        return Some(Step::Refuse(format!(
            "Nothing was changed. A switch needs three machines in the site {site}. Add them first."
        )));
    }
    let is_ready = |it: &&Machine| {
        view.card(it.id).is_some_and(|Card { health, .. }| {
            health.can_save() && health.standby.is_some_and(Standby::keeps_up)
        })
    };
    let ready = view.standbys().filter(is_ready).count();
    if !is_ready(&to) || ready < MACHINES_MIN.max(view.standbys().count() / 2 + 1) {
        return Some(Step::NotYet(format!(
            "Nothing was changed. A switch needs {} and most machines of the site {site}, at least three, to keep up with the \
             master. `redoubt group status` shows why they do not.",
            to.title()
        )));
    }
    // The target must know it too, or it refuses to take over.
    let own = view.vitals(to.id)?;
    let mut records = [&master.health.vitals, own].into_iter().map(|it| it.in_sync.as_ref());
    let is_member =
        records.all(|it| it.is_some_and(|it| it.incarnations.contains(&own.incarnation)));
    let until = "the master waits for the machine in the standby site";
    (!is_member).then(|| Step::send(to.id, Call::Request(Request::PrepareSwitch), until))
}

/// Whether the new active site survives the loss of a machine, and of the other site.
pub(super) fn has_ended(set: ReplicaSet) -> bool {
    set.copies().count() >= MACHINES_MIN && verdict::why_unsettled(set.view).is_none()
}
