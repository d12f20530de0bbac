//! `redoubt group remove`
//!
//! No removal gives up the only copy of a write. A running master first hands over, and a running member of a shard first gives its
//! place to a spare.

use super::switchover::Switchover;
use super::{Operation, Step, spread};
use crate::verdict;
use crate::view::{Layout, Member, Phase, Presence, ReplicaSet, View};
use crate::wire::{
    COPIES, Card, MACHINES_MIN, Machine, Request, Roster, ShardId, Sharding, show_id,
};
use membership::Reason;
use stdx::{MonoMs, plural};

/// Takes a machine out of the group for good.
pub struct Remove {
    machine: Machine,
    is_own_login: bool,
    stage: Stage,
    has_sent: bool,
}

enum Stage {
    Checking,
    HandingOver(Box<Switchover>),
    /// The planner removes it once its shard can do without it.
    Leaving,
    Removing,
}

impl Remove {
    /// `is_own_login`: the tool logs in as this machine, and so is locked out by its success.
    pub fn new(machine: Machine, is_own_login: bool) -> Remove {
        Remove { machine, is_own_login, stage: Stage::Checking, has_sent: false }
    }

    fn check(&self, view: &View) -> Result<Stage, Step> {
        let Some(machine) = view.roster.machines.get(&self.machine.id) else {
            return Ok(Stage::Removing);
        };
        let (set, name) = (view.set(machine.shard()), machine.title());
        if set.lacks_majority() {
            return Err(Step::blocked(set, "Nothing was changed. "));
        }
        if set.needs_absent_machines() {
            let why = verdict::why_set_is_blocked(set);
            return Err(Step::NotYet(format!(
                "Nothing was changed. {name} may have writes that no other machine has. Blocked, {why}"
            )));
        }
        match (view.card(machine.id), view.layout().zip(set.shard)) {
            (None, _) if view.needs_vote_of(machine.id) => Err(Step::Refuse(format!(
                "Nothing was changed. Without the vote of {name}, a shard would not survive a restart. A group with shards needs \
                 three machines: start others first."
            ))),
            // Who has the last writes is known only once there is a master.
            (None, _)
                if set.is_blocked()
                    && view.phase() == Phase::Established
                    && !set.master().is_some_and(|it| it.health.is_member) =>
            {
                Err(Step::blocked(set, "Nothing was changed. "))
            }
            (None, _) => Ok(Stage::Removing),
            _ if set.is_spares() || view.is_standby(machine) => Ok(Stage::Removing),
            (Some(_), Some((layout, shard))) => {
                check_successor(layout, shard, machine).map(|()| Stage::Leaving)
            }
            (Some(card), None) => {
                check_rest(set, card)?;
                Ok(if card.health.is_master {
                    Stage::HandingOver(Box::default())
                } else {
                    Stage::Removing
                })
            }
        }
    }

    fn done(&self, view: &View) -> Step {
        let (machine, count) =
            (&self.machine, view.machines().filter(|it| it.id != self.machine.id).count());
        let name = if machine.host.is_empty() { show_id(machine.id) } else { machine.title() };
        let mut text = format!(
            "Removed {name}, and revoked its login. The group has {}.",
            plural(count, "machine")
        );
        if let standbys @ 1.. = view.standbys().filter(|it| it.id != machine.id).count() {
            text += &format!(" The standby site has {standbys} more.");
        }
        if view.cards().any(|card| card.health.is_master && card.health.min_copies > count as u64) {
            text += &format!(
                "\nWarning: writes need more copies than that. Run `redoubt group set sync-min-copies {count}`."
            );
        }
        Step::Done(text)
    }
}

/// Whether a plain group can do without a running machine. The others must be able to vote it out.
fn check_rest(set: ReplicaSet, Card { me, health, .. }: &Card) -> Result<(), Step> {
    let (count, name) = (set.view.size(), me.title());
    let others = || set.copies().filter(|card| card.me.id != me.id);
    let voting = others().filter(|card| card.health.can_save()).count();
    if health.voters == 1 && !health.is_seated && voting > 0 {
        Ok(())
    } else if count <= MACHINES_MIN {
        Err(Step::Refuse(format!(
            "A group needs at least three machines. Add one before you remove {name}."
        )))
    } else if !health.is_copy() || voting > count / 2 {
        Ok(())
    } else if others().count() > count / 2 {
        Err(Step::Refuse(format!(
            "Without {name} too few machines could vote. Repair the failing disk first, or add a machine."
        )))
    } else {
        Err(Step::NotYet(format!(
            "Without {name} too few machines would run. Start or remove those that are down first."
        )))
    }
}

fn check_successor(layout: &Layout, shard: ShardId, machine: &Machine) -> Result<(), Step> {
    let can_step_in = |it: &&Member| it.presence == Presence::Heard && layout.fits(it, shard);
    let spares = layout.staying(None).into_iter().filter(can_step_in);
    if spares.chain(layout.staying(Some(shard))).filter(|it| it.id != machine.id).count() >= COPIES
    {
        return Ok(());
    }
    Err(Step::Refuse(format!(
        "Nothing was changed. Shard {shard} needs three machines, and no spare can take the place of {}. Start another \
         machine first, or free three with `redoubt group shards`.",
        machine.title()
    )))
}

/// Whether the set is about to move a departed machine's vote. Until then it survives less than its size suggests.
fn is_moving_votes(set: ReplicaSet) -> bool {
    let counted = set.view.cards().filter(|card| !set.view.is_standby(&card.me));
    let able = counted.filter(|card| card.health.can_save()).count();
    let is_complete = able == set.view.size() && (set.shard.is_none() || able >= MACHINES_MIN);
    match set.votes() {
        Some(votes) if votes.survive(0) => votes.stale > 0 && able >= MACHINES_MIN,
        // Without a majority of the voters, that takes all machines.
        Some(_) => is_complete,
        None => {
            let is_changing = |card: &Card| {
                matches!(card.health.trouble.reason, Reason::CatchingUp | Reason::NotAppointed)
            };
            is_complete && set.is_blocked() && set.master().is_some_and(is_changing)
        }
    }
}

impl Operation for Remove {
    type Output = String;
    const RUNS_DURING_MOVE: bool = true;

    fn next(&mut self, now: MonoMs, view: &View) -> Step {
        let id = self.machine.id;
        if self.is_own_login && self.has_sent && view.cards().next().is_none() {
            return self.done(view);
        }
        self.stage = match &mut self.stage {
            Stage::Checking => match self.check(view) {
                Ok(stage) => stage,
                Err(refusal) => return refusal,
            },
            Stage::HandingOver(switchover) => match switchover.next(now, view) {
                Step::Done(_) => Stage::Removing,
                step => return step,
            },
            Stage::Leaving if view.roster.removed.contains(&id) => Stage::Removing,
            Stage::Leaving => {
                let missing = |_: &Card, roster: &Roster| {
                    let known = roster.sharding.clone().filter(|it| !it.leaving.contains(&id))?;
                    Some(Request::Amend(Sharding { leaving: [id].into(), ..known }))
                };
                return spread(view, "the request", missing)
                    .unwrap_or(Step::Wait("the machine has left".into()));
            }
            Stage::Removing => {
                let missing = |_: &Card, roster: &Roster| {
                    (!roster.removed.contains(&id)).then_some(Request::Remove(id))
                };
                return spread(view, "the removal", missing).unwrap_or_else(|| {
                    match view.sets().into_iter().any(is_moving_votes) {
                        true => Step::Wait("the machine's vote is gone".into()),
                        false => self.done(view),
                    }
                });
            }
        };
        self.next(now, view)
    }

    fn note_sent(&mut self, now: MonoMs) {
        match &mut self.stage {
            Stage::HandingOver(switchover) => switchover.note_sent(now),
            _ => self.has_sent = true,
        }
    }
}
