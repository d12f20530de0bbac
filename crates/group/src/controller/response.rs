//! What a machine does about the verdict: it shows it, steps back in elections, gives up the master's role, keeps the log for an
//! absent machine, and sends its clients away.

use super::action::{Action, ClusterAction, Command, Level, Publication, SentinelAction};
use super::isolation::Isolation;
use super::readings::Readings;
use crate::verdict::{has_slow_disk, is_impaired, successor_of_differing_master};
use crate::view::{ReplicaSet, View};
use crate::wire::{Card, Health, Id, Machine, Order, Standby};
use stdx::MonoMs;

/// By then the other machines have tested their disks too, even those that do not say so. If they share the full one, no successor could be elected.
const HAND_OVER_MS: u64 = 2000;

const RETRY_MS: u64 = 10_000;

const MASTER_DIFFERS: &str =
    "Starting a switchover, because the master's data differs from that of most copies.";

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
        let action = change_of_master(view, me).filter(|_| !local.is_stopping);
        self.hands_over_at = action.as_ref().and(self.hands_over_at.or(Some(now + HAND_OVER_MS)));
        self.has_tried &= self.hands_over_at.is_some();
        let is_early =
            !self.has_tried && view.layout().is_none() && have_others_tested(view, me.id);
        if self.hands_over_at.is_some_and(|at| now >= at || is_early) {
            if let Some(Action::Run(_) | Action::Cluster(ClusterAction::Obey(_))) = action {
                out.push(Action::Log(Level::Warning, MASTER_DIFFERS.into()));
                // The driver does not report these as taken.
                self.note_handover(now);
            }
            out.extend(action);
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
            let follows = |it: &Health| it.is_copy() || it.standby.is_some_and(Standby::keeps_up);
            set.view.card(id).is_none_or(|card| !follows(&card.health))
                || set.view.vitals(id).is_some_and(|it| it.is_stopping)
        };
        let mut machines = set.machines().chain(set.view.standbys());
        let is_wanted = !set.is_spares() && machines.any(|it| it.id != me && is_away(it.id));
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

/// How this machine should bring about a change of master, if at all.
fn change_of_master(view: &View, me: &Machine) -> Option<Action> {
    let set = view.set(me.shard());
    let sync_master = set.serving().filter(|it| it.health.is_sync);
    if let Some((master, to)) = sync_master.zip(successor_of_differing_master(set)) {
        return match view.layout() {
            None if master.me.id == me.id => {
                Some(Action::Run(Command::SwitchTo((to.host.clone(), to.data_port))))
            }
            Some(_) if to.id == me.id => Some(Action::Cluster(ClusterAction::Obey(Order::Promote))),
            _ => None,
        };
    }
    // The bus itself replaces a master whose disk has failed, and sentinels one whose data port is closed.
    match view.layout() {
        None => should_hand_over(view, me.id).then_some(Action::Sentinel(SentinelAction::HandOver)),
        Some(_) if should_relieve(set, me.id) => Some(Action::Cluster(ClusterAction::Relieve)),
        Some(_) => should_take_over(set, me.id).then_some(Action::Cluster(ClusterAction::TakeOver)),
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
        && view.is_majority(|id| voters().any(|it| it.me.id == id))
        && voters().all(|it| !it.health.is_master)
        && voters().any(|it| it.health.is_copy() && !is_impaired(view, &it.me))
}

/// Whether every other machine that answers has tested its disk since it heard that the disk of `me` has failed.
fn have_others_tested(view: &View, me: Id) -> bool {
    let has_tested = |id| view.vitals(id).is_some_and(|it| it.disk_tested_after.contains(&me));
    view.cards().all(|it| it.me.id == me || view.is_standby(&it.me) || has_tested(it.me.id))
}

#[cfg(test)]
mod tests {
    use super::{Action, ClusterAction, Command, change_of_master};
    use crate::view::example::Group;
    use crate::wire::{Order, Sample, Verification};

    fn actions(group: &mut Group, master: u64, sums: [u64; 3]) -> Vec<Option<Action>> {
        let findings = (0..).zip(sums.map(|sum| Sample::Digest { sum, keys: 1 })).collect();
        group.card(1).verification =
            Some(Verification { findings, master, ..Verification::default() });
        let view = group.view();
        view.cards().map(|card| change_of_master(&view, &card.me)).collect()
    }

    #[test]
    fn a_master_that_differs_from_a_majority_is_replaced_by_the_fittest_machine_of_that() {
        let [mut plain, mut shard] = Group::both(3);
        for group in [&mut plain, &mut shard] {
            // In the last case another master has made the comparison, so it is repeated first.
            for (master, sums) in [(0, [1, 1, 1]), (0, [1, 1, 2]), (0, [1, 2, 3]), (1, [2, 1, 1])] {
                assert_eq!(actions(group, master, sums), [None, None, None], "{sums:?}");
            }
            group.vitals(1).disk_error = Some("full".into());
        }
        let switch = Action::Run(Command::SwitchTo(("m2".into(), 6380)));
        assert_eq!(actions(&mut plain, 0, [2, 1, 1]), [Some(switch), None, None]);
        let promote = Action::Cluster(ClusterAction::Obey(Order::Promote));
        assert_eq!(actions(&mut shard, 0, [2, 1, 1]), [None, None, Some(promote)]);
    }

    #[test]
    fn a_master_hands_over_only_if_the_others_can_elect() {
        let mut group = Group::plain(3);
        for (id, expected) in [(0, true), (1, false)] {
            group.vitals(id).disk_error = Some("full".into());
            assert_eq!(super::should_hand_over(&group.view(), 0), expected);
        }
    }
}
