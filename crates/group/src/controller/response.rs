//! What a machine does about the verdict: it shows it, steps back in elections, gives up the master's role, keeps the log for an
//! absent machine, and sends its clients away.

use super::action::{Action, ClusterAction, Level, Publication, SentinelAction};
use super::isolation::Isolation;
use super::readings::Readings;
use crate::verdict::{has_slow_disk, is_impaired};
use crate::view::{ReplicaSet, View};
use crate::wire::{Card, Health, Id};
use stdx::MonoMs;

/// By then the other machines have tested their disks too, even those that do not say so. If they share the full one, no successor could be elected.
const HAND_OVER_MS: u64 = 2000;

const RETRY_MS: u64 = 10_000;

/// What it has done so far.
pub struct Response {
    isolation: Isolation,
    hands_over_at: Option<MonoMs>,
    has_tried: bool,
    has_extended_backlog: bool,
}

impl Response {
    /// Takes `isolation-timeout`.
    pub fn new(isolation_secs: Option<u64>) -> Response {
        Response {
            isolation: Isolation::new(isolation_secs),
            hands_over_at: None,
            has_tried: false,
            has_extended_backlog: false,
        }
    }

    /// Adds what is due.
    pub fn step(
        &mut self,
        local: &Readings,
        view: &View,
        published: &Publication,
        out: &mut Vec<Action>,
    ) {
        let (now, me, status) = (local.now, &published.card.me, &published.status);
        if !(local.has_data_node && local.has_sentinel) {
            return;
        }
        out.extend([Action::SetImpaired(is_impaired(view, me)), Action::Show(status.to_fields())]);
        out.push(Action::SetSlowDisk(has_slow_disk(view, me)));
        // The bus itself replaces a master whose disk has failed, and sentinels one whose data port is closed.
        let (is_wanted, action) = match view.layout() {
            None => (should_hand_over(view, me.id), Action::Sentinel(SentinelAction::HandOver)),
            Some(_) if should_relieve(view.set(me.shard()), me.id) => {
                (true, Action::Cluster(ClusterAction::Relieve))
            }
            Some(_) => (
                should_take_over(view.set(me.shard()), me.id),
                Action::Cluster(ClusterAction::TakeOver),
            ),
        };
        self.hands_over_at = self
            .hands_over_at
            .or(Some(now + HAND_OVER_MS))
            .filter(|_| is_wanted && !local.is_stopping);
        self.has_tried &= self.hands_over_at.is_some();
        let is_early =
            !self.has_tried && view.layout().is_none() && have_others_tested(view, me.id);
        if self.hands_over_at.is_some_and(|at| now >= at || is_early) {
            out.push(action);
        }
        if local.has_router {
            self.keep_log(view.set(me.shard()), me.id, out);
            let change = self.isolation.step(now, published.is_isolated);
            out.extend(change.map(|line| Action::Log(Level::Warning, line)));
            out.push(Action::SetCutOff(published.is_isolated));
            out.push(Action::SetIsolated(self.isolation.is_closed()));
        }
    }

    /// A change of master has begun.
    pub fn note_handover(&mut self, now: MonoMs) {
        (self.hands_over_at, self.has_tried) = (Some(now + RETRY_MS), true);
    }

    /// Every machine of the set extends its backlog, because any may be master when the absent one returns.
    fn keep_log(&mut self, set: ReplicaSet, me: Id, out: &mut Vec<Action>) {
        let is_away = |id| {
            set.view.card(id).is_none_or(|card| !card.health.is_copy())
                || set.view.vitals(id).is_some_and(|it| it.is_stopping)
        };
        let is_wanted = !set.is_spares() && set.machines().any(|it| it.id != me && is_away(it.id));
        if std::mem::replace(&mut self.has_extended_backlog, is_wanted) != is_wanted {
            let line = match is_wanted {
                true => "This machine extends its backlog while another is away",
                false => "This machine releases its extended backlog",
            };
            out.extend([
                Action::ExtendBacklog(is_wanted),
                Action::Log(Level::Verbose, line.into()),
            ]);
        }
    }
}

/// Whether a shard is blocked because no replica reaches its master, and `me` is the first member that the others do reach.
fn should_take_over(set: ReplicaSet, me: Id) -> bool {
    let Some(master) = set.master().filter(|_| set.is_blocked()) else { return false };
    let cut_off = set.view.cut_off_from(&master.me, master.me.data_port);
    let replicas = || set.cards().filter(|it| it.me.id != master.me.id);
    let mut candidates =
        replicas().filter(|it| it.health.is_member && !is_impaired(set.view, &it.me));
    replicas().all(|it| cut_off.iter().any(|cut| cut.id == it.me.id))
        && candidates.next().is_some_and(|it| it.me.id == me)
}

/// Whether the shard's master has a slow disk, and `me` is the first copy that would do better.
fn should_relieve(set: ReplicaSet, me: Id) -> bool {
    let mut candidates = set.copies().filter(|it| !is_impaired(set.view, &it.me));
    set.serving().is_some_and(|master| has_slow_disk(set.view, &master.me))
        && candidates.next().is_some_and(|it| it.me.id == me)
}

/// Whether `me` is a master whose disk has failed or is slow, and the others can elect a better one without its vote.
fn should_hand_over(view: &View, me: Id) -> bool {
    let others = || view.cards().filter(|it| it.me.id != me);
    let voters = || others().filter(|it| it.health.is_seated && it.health.can_save());
    let leads = |it: &Health| it.is_master && it.is_sync && it.is_member;
    let has_bad_disk = |it: &Card| !it.health.can_save() || has_slow_disk(view, &it.me);
    view.card(me).is_some_and(|card| leads(&card.health) && has_bad_disk(card))
        && view.is_majority(voters().count())
        && voters().all(|it| !it.health.is_master)
        && voters().any(|it| it.health.is_copy() && !is_impaired(view, &it.me))
}

/// Whether every other machine that answers has tested its disk since it heard that the disk of `me` has failed.
fn have_others_tested(view: &View, me: Id) -> bool {
    let has_tested = |id| view.vitals(id).is_some_and(|it| it.disk_tested_after.contains(&me));
    view.cards().all(|it| it.me.id == me || has_tested(it.me.id))
}

#[cfg(test)]
mod tests {
    use crate::view::example::Group;

    #[test]
    fn a_master_hands_over_only_if_the_others_can_elect() {
        let mut group = Group::plain(3);
        for (id, expected) in [(0, true), (1, false)] {
            group.vitals(id).disk_error = Some("full".into());
            assert_eq!(super::should_hand_over(&group.view(), 0), expected);
        }
    }
}
