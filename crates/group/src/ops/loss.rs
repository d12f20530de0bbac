//! `redoubt group accept-loss` and `confirm-loss`

use super::takeover::Takeover;
use super::{Call, Operation, Plan, Step, failover, order_failover, spread};
use crate::verdict;
use crate::view::{Phase, ReplicaSet, View};
use crate::wire::{
    Card, Health, Holding, Id, Loss, Machine, Order, Request, Roster, ShardId, Sharding, show_site,
};
use membership::Reason;
use stdx::{MonoMs, plural};

/// A shard's node drops the order while it still believes in its master.
const RETRY_MS: u64 = 3000;
const UNTIL: &str = "a machine serves as master";

/// Each blocked replica set goes on with its best machine, and a shard without any is given up. It touches only what it has shown.
#[derive(Default)]
pub struct AcceptLoss {
    is_confirmed: bool,
    /// The sets that go on, each with its best machine.
    survivors: Vec<(Option<ShardId>, Id)>,
    /// Present if slots are given up: the machines that had them.
    lost: Option<Vec<Id>>,
    /// How to get their keys back.
    advice: Option<String>,
    ordered_at: Option<MonoMs>,
    attempt: usize,
    /// Present if the group was still moving in.
    takeover: Option<Takeover>,
    /// Present if the standby site takes over: its machine with the most data.
    standby: Option<Id>,
}

fn amount(Holding { keys, offset, .. }: Holding) -> String {
    match keys {
        Some(0) => "NO KEYS".into(),
        Some(keys) => format!("{} at offset {offset}", plural(keys, "key")),
        None => format!("an unknown number of keys at offset {offset}"),
    }
}

/// What a machine is known to hold.
pub(super) fn holding(view: &View, machine: &Machine) -> String {
    if let Some(card) = view.card(machine.id) {
        let holding = card.health.holding();
        return holding
            .map_or("is still starting".into(), |it| format!("answers, and has {}", amount(it)));
    }
    let state = if view.roster.is_replaced(machine) { "was replaced" } else { "does not answer" };
    match view.cards().filter_map(|card| card.last_held.get(&machine.id)).min() {
        Some(held) => format!("{state}, and had {}, {} s ago", amount(*held), held.age),
        None => format!("{state}, and may have all the data"),
    }
}

/// The machine of the standby site with the most data, unless one of the active site has as much.
fn best_standby<'a>(set: ReplicaSet<'a>) -> Option<&'a Card> {
    let loaded = set.view.cards().filter(|it| it.health.holding().is_some());
    let merit = |it: &&Card| {
        let Health { offset, standby, .. } = it.health;
        (offset, !set.view.is_standby(&it.me), standby.and_then(|it| it.complete_at))
    };
    loaded.max_by_key(merit).filter(|it| set.view.is_standby(&it.me))
}

fn describe_takeover(view: &View, best: &Card) -> [String; 2] {
    let (site, old) = (show_site(&best.me.site), show_site(view.active_site().unwrap_or_default()));
    let loss = match best.health.standby.and_then(|it| it.complete_at).zip(best.clock) {
        Some((at, now)) => format!(
            "It has every write that was acknowledged until {} ago (Unix time {}). Later writes will be lost.",
            verdict::show_lag(now.max(view.unix_ms).saturating_sub(at)),
            at / 1000
        ),
        None => "It has not caught up since its start or its last full sync, so ANY NUMBER of writes may be lost.".into(),
    };
    [
        format!("The standby site {site} will take over. {loss}"),
        format!(
            "If the site {old} is only cut off, it serves its own clients until the link returns, and then gives up those writes too."
        ),
    ]
}

/// A guest master does not count, because nothing tells whether it accepts writes.
fn lacks_master(set: &ReplicaSet) -> bool {
    set.has_data() && set.serving().is_none()
}

fn why_not_blocked(view: &View) -> Option<String> {
    match view.layout() {
        _ if view.sets().iter().any(lacks_master) => None,
        Some(layout) if layout.is_established && !layout.missing_slots().is_empty() => None,
        Some(_) => Some("No shard is blocked.".into()),
        None => Some(format!(
            "The group is not blocked: {} serves as master.",
            view.root_master()?.me.title()
        )),
    }
}

impl AcceptLoss {
    fn plan(&mut self, view: &View) -> Step {
        let mut lines = Vec::new();
        for set in view.sets().into_iter().filter(lacks_master) {
            let mut machines =
                Vec::from_iter(view.roster.machines.values().filter(|it| it.shard() == set.shard));
            machines.sort_by_key(|it| it.address());
            let indent = if set.shard.is_some() { "  " } else { "" };
            lines.push(format!("Blocked, {}", verdict::why_set_is_blocked(set)));
            lines.extend(
                machines.iter().map(|it| format!("{indent}{} {}.", it.title(), holding(view, it))),
            );
            if let Some(best) = best_standby(set) {
                lines.extend(describe_takeover(view, best));
                self.standby = Some(best.me.id);
                self.survivors.push((None, best.me.id));
            } else if let Some(best) =
                set.cards().max_by_key(|it| (it.health.is_member, it.health.offset))
            {
                self.survivors.push((set.shard, best.me.id));
            } else if let Some(shard) = set.shard {
                lines.push(format!(
                    "  ALL KEYS of shard {shard} will be lost, and its machines removed."
                ));
                self.lost.get_or_insert_default().extend(machines.iter().map(|it| it.id));
            }
        }
        if self.survivors.is_empty() {
            if view.sets().iter().all(|set| set.master().is_none()) {
                return Step::Refuse("Nothing was changed: no machine with data answers. Found a new group, and restore the backup.".into());
            }
            self.lost.get_or_insert_default();
        }
        if self.standby.is_none() {
            lines.push("Writes that only the absent machines have will be lost.".into());
        }
        Step::Confirm(Plan { lines, is_output: false })
    }

    /// `None` once every surviving set serves.
    fn revive(&mut self, now: MonoMs, view: &View) -> Option<Step> {
        self.survivors.retain(|(shard, _)| lacks_master(&view.set(*shard)));
        Some(match (self.survivors.first()?.0, self.ordered_at) {
            (None, None) => match self.standby {
                // Its sentinel hears it, and so picks no machine that has less than the plan says.
                Some(id) => Step::send(id, failover(view, "ACCEPT-LOSS"), UNTIL),
                None => order_failover(view, "ACCEPT-LOSS", &mut self.attempt, UNTIL),
            },
            (Some(_), at) if at.is_none_or(|at| now.since(at) >= RETRY_MS) => {
                let calls = self
                    .survivors
                    .iter()
                    .map(|it| (it.1, Call::Request(Request::Order(Order::AcceptLoss))));
                Step::Send { calls: calls.collect(), until: UNTIL.into() }
            }
            _ => Step::Wait(UNTIL.into()),
        })
    }

    /// Removes the lost machines, and gives the slots without an owner to the first shard. `None` once every slot has one.
    fn abandon(&mut self, view: &View) -> Option<Step> {
        const ADOPTED: &str = "the lost slots have a new owner";
        let (lost, layout) = self.lost.as_ref().zip(view.layout())?;
        if let Some(card) = lost.iter().find_map(|id| view.card(*id)) {
            let name = card.me.title();
            return Some(Step::Refuse(format!(
                "{name} answers again, so its shard was not given up. Run `redoubt group status`."
            )));
        }
        let missing = |_: &Card, roster: &Roster| {
            lost.iter().find(|id| !roster.removed.contains(id)).copied().map(Request::Remove)
        };
        spread(view, "the removals", missing).or_else(|| {
            let is_settled = !view.sets().iter().any(lacks_master)
                && layout.leads.values().all(|lead| !lead.is_migrating);
            let Some(first) = layout
                .shards()
                .first()
                .and_then(|shard| layout.leads.get(shard))
                .filter(|_| is_settled)
            else {
                return Some(Step::Wait(ADOPTED.into()));
            };
            let slots = Some(layout.missing_slots()).filter(|slots| !slots.is_empty())?;
            if self.advice.is_none() {
                // By the new owner's clock, so that the time precedes its first empty state in the archive.
                let now = view.card(first.master).and_then(|it| it.clock).unwrap_or(view.unix_ms);
                self.advice = Some(verdict::restore_advice(&slots, now));
                let change =
                    Sharding { abandoned: vec![(now, slots)], ..view.roster.sharding.clone()? };
                return Some(Step::send(
                    first.master,
                    Call::Request(Request::Amend(change)),
                    ADOPTED,
                ));
            }
            Some(Step::send(
                first.master,
                Call::Request(Request::Order(Order::Adopt(slots))),
                ADOPTED,
            ))
        })
    }
}

fn outcome(view: &View, advice: Option<&str>) -> String {
    match view.set(None).serving() {
        Some(master) => format!(
            "{} is the master now, and may lack acknowledged writes. {} One that returns with its data sets that aside if it \
             fits into half of its free disk space, and `redoubt group status` then names the file.",
            master.me.title(),
            match view.standbys().next() {
                Some(_) => "The other site's machines are standbys.",
                None => "Empty machines take the absent ones' places.",
            }
        ),
        None => format!(
            "Every slot has a master again, and acknowledged writes may be missing. Empty machines take the absent ones' places{}",
            advice
                .map_or(", and `redoubt backup restore` adds missing keys.".into(), |it| format!(
                    ". {it}"
                ))
        ),
    }
}

impl Operation for AcceptLoss {
    type Output = String;
    const RUNS_DURING_MOVE: bool = true;

    fn next(&mut self, now: MonoMs, view: &View) -> Step {
        if matches!(view.phase(), Phase::Following(_)) || self.takeover.is_some() {
            return self.takeover.get_or_insert_default().next(view);
        }
        if let Some(why) = why_not_blocked(view).filter(|_| self.ordered_at.is_none()) {
            return Step::Refuse(format!("{why} Nothing was changed."));
        }
        if !std::mem::replace(&mut self.is_confirmed, true) {
            return self.plan(view);
        }
        self.revive(now, view)
            .or_else(|| self.abandon(view))
            .unwrap_or_else(|| Step::Done(outcome(view, self.advice.as_deref())))
    }

    fn note_sent(&mut self, now: MonoMs) {
        self.ordered_at = Some(now);
    }

    fn give_up(&mut self, view: &View, mut why: String) -> Result<String, String> {
        if view.cards().any(|card| card.health.trouble.reason == Reason::TooFewCopies) {
            why += " The master has fewer copies than sync-min-copies. Start empty machines, or run `redoubt group set sync-min-copies 1`.";
        }
        Err(if self.ordered_at.is_none() { format!("Nothing was changed: {why}") } else { why })
    }
}

/// Ends the warning about one possible loss.
#[derive(Default)]
pub struct ConfirmLoss(Option<Loss>);

impl Operation for ConfirmLoss {
    type Output = String;

    fn next(&mut self, _: MonoMs, view: &View) -> Step {
        self.0 = self.0.or(view.unconfirmed_loss());
        let Some(loss) = self.0 else {
            return Step::Done("There is no possible loss to confirm.".into());
        };
        let missing = |_: &Card, roster: &Roster| {
            (!roster.has_confirmed(loss)).then_some(Request::ConfirmLoss(loss))
        };
        spread(view, "the confirmation", missing).unwrap_or_else(|| {
            let name = |loss: Loss| match view.roster.abandoned().any(|it| it.0 == loss) {
                true => "of a whole shard's keys".into(),
                false => format!("in epoch {}", loss[1]),
            };
            let more = view.unconfirmed_loss().map(|next| {
                format!(
                    " Another shard has one {}. Check its data, and run this again.",
                    name(next)
                )
            });
            Step::Done(format!(
                "The status no longer warns of the possible loss {}.{}",
                name(loss),
                more.unwrap_or_default()
            ))
        })
    }
}
