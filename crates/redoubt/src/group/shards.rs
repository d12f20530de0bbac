//! The subcommands in a group with shards. The machines do the work, so it goes on if a command is interrupted.

pub mod loss;
pub mod resize;
pub mod status;

use super::view::{Group, explain, title};
use group::planner;
use group::view::{Layout, Member, Presence};
use group::wire::{COPIES, Id, Order, Request, Roster, ShardId, Sharding};
use std::io::IsTerminal;
use std::process::ExitCode;

type Outcome = Result<String, String>;

fn state(group: &Group) -> Layout {
    group.view().layout().cloned().unwrap_or_default()
}

/// The saved rosters of the machines that answer. One with a failing disk is left out: it saves what it has heard once it can.
fn rosters(group: &Group) -> impl Iterator<Item = &Roster> {
    let cards = group.live().map(|(_, card)| card);
    cards
        .filter(|card| card.health.vitals.as_ref().is_none_or(|it| it.disk_error.is_none()))
        .filter_map(|card| card.roster.as_ref())
}

/// Returns once those have the change.
fn amend(group: &mut Group, change: &Sharding) -> Result<(), String> {
    group.wait("every machine has saved the request", |group| {
        let has_it = |known: &Sharding| {
            known.goal >= change.goal && known.leaving.is_superset(&change.leaving)
        };
        let mut known = rosters(group).filter_map(|roster| roster.sharding.as_ref()).peekable();
        let is_saved = known.peek().is_some() && known.all(has_it);
        _ = is_saved || group.tell_all(&Request::Amend(change.clone())).is_ok();
        is_saved.then_some(())
    })
}

fn order(group: &Group, id: Id, order: Order) -> Result<(), String> {
    let (at, _) =
        group.live().find(|(_, card)| card.me.id == id).ok_or("The machine does not answer.")?;
    group
        .access
        .ask(at, &Request::Order(order))
        .map(drop)
        .map_err(|failure| format!("{at}: {}", explain(&failure)))
}

fn confirm(is_confirmed: bool) -> Result<(), String> {
    if is_confirmed {
        return Ok(());
    }
    if !std::io::stdin().is_terminal() {
        return Err("Nothing was changed. To go ahead, add --yes.".into());
    }
    eprint!("Type yes to go on: ");
    let mut answer = String::new();
    let agrees = std::io::stdin().read_line(&mut answer).is_ok() && answer.trim() == "yes";
    if agrees { Ok(()) } else { Err("Nothing was changed.".into()) }
}

/// Runs a subcommand of a group without shards on each shard, even if it fails on one.
fn each<T>(
    group: &mut Group,
    run: impl Fn(&mut Group, ShardId) -> Result<T, String>,
) -> Result<Vec<T>, String> {
    let state = state(group);
    let mut shards = group.blocked_shards();
    shards.extend(state.leads.keys());
    let (mut shards, mut results) = (Vec::from_iter(shards), Vec::new());
    shards.sort_by_key(|shard| shard.number());
    for shard in shards {
        group.scope = Some(shard);
        results.push(run(group, shard).map_err(|why| format!("Shard {shard}: {why}")));
    }
    group.scope = None;
    if results.is_empty() {
        Err("The group has no shard yet.".into())
    } else {
        results.into_iter().collect()
    }
}

pub fn verify(group: &mut Group) -> Result<ExitCode, String> {
    let codes = each(group, |group, shard| {
        crate::subcommands::print(format!("Shard {shard}\n").as_bytes());
        super::verify::run(group)
    })?;
    Ok(codes.into_iter().find(|code| *code != ExitCode::SUCCESS).unwrap_or(ExitCode::SUCCESS))
}

pub fn set(group: &mut Group, name: &str, value: &str) -> Outcome {
    if name.eq_ignore_ascii_case("replication-mode") && !value.eq_ignore_ascii_case("sync") {
        return Err("Nothing was changed. A group with shards is always in sync mode.".into());
    }
    let set = |group: &mut Group, shard| {
        Ok(format!("Shard {shard}: {}", super::change::set(group, name.into(), value.into())?))
    };
    Ok(each(group, set)?.join("\n"))
}

pub fn switchover(group: &mut Group, to: Option<&str>) -> Outcome {
    let before = state(group);
    let is_master = |state: &Layout, id| state.leads.values().any(|lead| lead.master == id);
    let target = match to {
        Some(text) => group.resolve(text)?,
        None if before.shards().len() > 1 => {
            return Err(
                "Each shard has its own master. Name the next one of a shard with --to.".into()
            );
        }
        None => {
            let replica =
                before.machines.iter().find(|it| it.is_copy && !is_master(&before, it.id));
            group.roster.machines[&replica.ok_or("No replica counts as a copy.")?.id].clone()
        }
    };
    let (id, name) = (target.id, title(&target));
    let shard = before.machine(id).filter(|it| it.is_copy).and_then(|it| it.shard);
    let shard = shard.ok_or(format!("{name} does not count as a copy, so it cannot take over."))?;
    if !is_master(&before, id) {
        order(group, id, Order::Promote)?;
    }
    group.wait("the machine serves as master", |group| {
        group
            .card(id)?
            .health
            .is_serving()
            .then(|| format!("{name} is the master of shard {shard} now."))
    })
}

/// A running member leaves once a spare has its data. A spare or a silent machine is removed at once.
pub fn remove(group: &mut Group, text: &str) -> Outcome {
    let (machine, state) = (group.resolve(text)?, state(group));
    let (id, name) = (machine.id, title(&machine));
    match machine.shard() {
        Some(shard) if !state.leads.contains_key(&shard) && !state.is_accounted_for() => {
            let why = group::verdict::why_set_is_blocked(group.view().set(Some(shard)));
            return Err(format!(
                "Nothing was changed. {name} may have writes that no other machine has. Blocked, {why}"
            ));
        }
        Some(shard) if group.card(id).is_some() => {
            let can_step_in =
                |it: &&Member| it.presence == Presence::Heard && planner::fits(&state, it, shard);
            let spares = state.staying(None).into_iter().filter(can_step_in);
            if spares.chain(state.staying(Some(shard))).filter(|it| it.id != id).count() < COPIES {
                return Err(format!(
                    "Nothing was changed. Shard {shard} needs three machines, and no spare can take the place of {name}. Start another \
                     machine first, or free three with `redoubt group shards`."
                ));
            }
            amend(group, &Sharding { leaving: [id].into(), ..state.sharding })?;
        }
        _ => group.tell_all(&Request::Remove(id))?,
    }
    group.wait("the machine has left", |group| has_removed(group, id).then_some(()))?;
    Ok(format!(
        "Removed {name}, and revoked its login. The group has {} machines.",
        group.roster.active().count()
    ))
}

/// Whether every machine that can has saved a removal.
fn has_removed(group: &Group, id: Id) -> bool {
    group.roster.removed.contains(&id) && rosters(group).all(|roster| roster.removed.contains(&id))
}
