//! What `--shards` adds to founding, joining and the roster.

use super::Formation;
use crate::view::Layout;
use crate::wire::{
    Action, COPIES, Card, Goal, Health, Id, Machine, Report, Roster, SHARDED_MACHINES_MAX,
    Sharding, Step, machines_max,
};

fn describe(sharding: Option<&Sharding>) -> String {
    sharding
        .map_or("no --shards".into(), |it| format!("--shards {} {}", it.goal.shards, it.databases))
}

impl Formation {
    pub(super) fn health_of(&self, id: Id) -> Option<&Health> {
        if id == self.me.id { Some(&self.health) } else { Some(&self.card_of(id)?.health) }
    }

    /// What a machine that answers says of its cluster node.
    pub fn report_of(&self, id: Id) -> Option<&Report> {
        self.health_of(id)?.shards.as_deref()
    }

    /// `None` unless this machine is in a group with shards.
    pub fn shard_state(&self) -> Option<Layout> {
        Layout::of(self.saved.roster.as_ref()?, |id| self.health_of(id))
    }

    /// Whether the group has not reached its number of shards.
    pub fn is_resizing(&self) -> bool {
        self.saved.roster.iter().flat_map(|it| &it.sharding).any(|it| !it.goal.is_reached)
    }

    /// Takes a step that only changes the roster. False for any other.
    pub fn take_step(&mut self, step: &Step) -> bool {
        let Some(roster) = &mut self.saved.roster else { return false };
        match (&step.action, roster.machines.get(&step.machine).cloned(), &mut roster.sharding) {
            (Action::Replace, Some(lost), _) => roster.replace(&lost),
            // It would exit before the others had heard.
            (Action::Remove, ..) if step.machine == self.me.id => return true,
            (Action::Remove, ..) => roster.remove(step.machine),
            (Action::Finish(goal), _, Some(own)) => {
                own.goal = own.goal.max(Goal { is_reached: true, ..*goal })
            }
            _ => return false,
        }
        self.version += 1;
        true
    }

    pub(super) fn amend(&mut self, change: &Sharding) {
        self.saved
            .roster
            .iter_mut()
            .flat_map(|it| &mut it.sharding)
            .for_each(|own| own.merge(change));
    }

    /// The most machines of this machine's kind of group.
    pub(super) fn machines_max(&self) -> usize {
        machines_max(self.settings.sharding.is_some())
    }

    /// Refuses to found shards on this number of machines.
    pub(super) fn check_shard_count(&self, listed: usize) -> Result<(), String> {
        let Some(count) = self.settings.sharding.as_ref().map(|it| it.goal.shards) else {
            return Ok(());
        };
        let (needed, most) = (COPIES * count, SHARDED_MACHINES_MAX);
        (needed..=most).contains(&listed).then_some(()).ok_or_else(|| format!(
            "No peer has a group to join, and a new one with --shards {count} needs {needed} to {most} machines, but there are \
             {listed}. List them all in --peers, or add --expect N if one name stands for all."
        ))
    }

    /// How another founder's options differ.
    pub(super) fn why_other_shards(&self, card: &Card) -> Option<String> {
        let (theirs, ours) = (card.offer.sharding.as_ref(), self.settings.sharding.as_ref());
        (theirs != ours).then(|| {
            format!(
                "the options disagree: it has {}, and this machine has {}",
                describe(theirs),
                describe(ours)
            )
        })
    }

    /// Whether two machines should hold the same data. In a group without shards, all do.
    pub(super) fn is_sibling(&self, machine: &Machine) -> bool {
        machine.shard() == self.me.shard()
    }

    /// Call it before `health` replaces the last one.
    pub(super) fn follow_shards(&mut self, health: &Health) {
        let Some(place) = &mut self.me.place else { return };
        let locals = self.contacts.values().filter_map(|contact| contact.local);
        let local = locals.min_by_key(|ip| (ip.is_loopback(), Some(*ip) != place.ip));
        place.ip = self.me.host.parse().ok().or(local).or(place.ip);
        let Some(new) = &health.shards else { return };
        if std::mem::replace(&mut place.shard, new.shard) != new.shard {
            self.saved.verification = None;
        }
        let is_same = |old: &Report| (&old.lead, &old.steps) == (&new.lead, &new.steps);
        let is_news = !self.health.shards.as_deref().is_some_and(is_same);
        self.version += u64::from(is_news);
    }
}

/// Refuses a group that does not fit a machine's options. The number of shards counts only at the founding.
pub fn check_group(roster: &Roster, own: Option<&Sharding>) -> Result<(), String> {
    match (&roster.sharding, own) {
        (None, None) => Ok(()),
        (Some(theirs), Some(own)) if theirs.databases == own.databases => Ok(()),
        (None, Some(_)) => Err("The group was founded without --shards, and cannot get them. Remove the option, or found a new group in \
             empty directories and restore this one's backup into it."
            .into()),
        (theirs, _) => Err(format!("The group has {}. Start this machine with the same options.", describe(theirs.as_ref()))),
    }
}
