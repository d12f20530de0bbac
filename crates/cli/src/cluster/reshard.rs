//! `reshard` and `rebalance`: slots move between masters, while the cluster serves.

mod atomic;

use super::group::{Call, Group, Stop, stop};
use super::nodes::show_slots;
use super::options::address;
use super::plan::{self, SLOTS, Transfer, Weighed};
use super::say::{self, Progress};
use super::transfer::{Existing, Interrupt, TOGETHER, move_slots};
use super::{check, program, provision};

/// Runs `reshard`.
pub fn reshard(call: &Call<'_>, group: &mut Group, words: &[Vec<u8>]) -> Result<(), Stop> {
    if !check::check(group, true, false).is_well() {
        let text = "*** Please fix your cluster problems before resharding";
        return Err(Stop::Error(text.into()));
    }
    let count = slot_count(call)?;
    let target = target(call, group)?;
    let sources = sources(call, group, target)?;
    say::plain(&format!("\nReady to move {count} slots.\n  Source nodes:\n"));
    sources.iter().for_each(|&index| show(group, index));
    say::plain("  Destination node:\n");
    show(group, target);
    let slots: Vec<_> = sources.iter().map(|&index| &group.members[index].node.slots).collect();
    let moves = plan::take_slots(&slots, count);
    for (at, &source) in sources.iter().enumerate() {
        keep_root(group, source, moves.iter().filter(|(_, from)| *from == at).count())?;
    }
    say::plain("  Resharding plan:\n");
    for &(slot, source) in &moves {
        let id = &group.members[sources[source]].node.id;
        say::plain(&format!("    Moving slot {slot} from {id}\n"));
    }
    if call.cluster.dry_run {
        say::plain("Dry run: nothing has been changed.\n");
        return Ok(());
    }
    let question = "Do you want to proceed with the proposed reshard plan (yes/no)? ";
    if !call.cluster.yes && say::ask(question).as_deref() != Some("yes") {
        return Err(Stop::Said);
    }
    let interrupt = Interrupt::watch();
    let mut progress = Progress::new("slots", moves.len());
    let mut done = 0;
    let by_source = moves.chunk_by(|a, b| a.1 == b.1);
    let parts = by_source.flat_map(|it| it.chunks(step_size(group, sources[it[0].1], target)));
    for part in Vec::from_iter(parts) {
        if interrupt.has_come() {
            drop(progress);
            let ids = |list: &[usize]| -> Vec<String> {
                list.iter().map(|&index| group.members[index].node.id.clone()).collect()
            };
            let again = format!(
                "{} cli --cluster reshard {} --cluster-from {} --cluster-to {} --cluster-slots {} \
                 --cluster-yes",
                program(),
                place(words),
                ids(&sources).join(","),
                ids(&[target]).join(","),
                moves.len() - done
            );
            return Err(interrupted((done, moves.len()), &again));
        }
        let slots: Vec<u16> = part.iter().map(|(slot, _)| *slot).collect();
        let step = (slots.as_slice(), sources[part[0].1], target);
        let keys = step_by_step(call, group, step, !progress.has_bar())?;
        done += slots.len();
        progress.add(slots.len(), keys);
    }
    Ok(())
}

/// The root of `group-settings` would refuse to give up its last slot, after all others have moved.
fn keep_root(group: &Group, source: usize, leaving: usize) -> Result<(), Stop> {
    let member = &group.members[source];
    if member.info.get("group_settings_root") == "1" && leaving >= member.node.slots.len() {
        return Err(stop(format!(
            "[ERR] {} is in the root shard, which keeps the cluster's users and cannot be drained. Nothing has been changed.",
            group.address(source)
        )));
    }
    Ok(())
}

/// The address as it was typed.
fn place(words: &[Vec<u8>]) -> String {
    address(words).map_or(String::new(), |(host, port)| format!("{host}:{port}"))
}

fn interrupted((done, all): (usize, usize), again: &str) -> Stop {
    Stop::Error(format!(
        "Interrupted: {done} of {all} slots have moved, and none is left open. To resume:\n  {again}"
    ))
}

/// How many slots move together.
fn step_size(group: &Group, from: usize, to: usize) -> usize {
    if atomic::is_possible(group, from, to) { atomic::SLOTS_PER_MIGRATION } else { TOGETHER }
}

/// Moves a few slots; where that fails, says how they can be closed.
fn step_by_step(
    call: &Call<'_>,
    group: &mut Group,
    (slots, from, to): (&[u16], usize, usize),
    shown: bool,
) -> Result<usize, Stop> {
    provision::prepare(group, from, to)?;
    if atomic::is_possible(group, from, to)
        && let Some(keys) = atomic::move_slots(group, (slots, from, to), shown)?
    {
        return Ok(keys);
    }
    let existing = if call.cluster.replace { Existing::Replace } else { Existing::Refuse };
    let move_together = |slots: &[u16]| {
        move_slots(call, group, (slots, from, to), existing, shown).inspect_err(|_| {
            eprintln!(
                "Some of these slots are still migrating: {}. Run `{} cli --cluster fix {}` to finish.",
                show_slots(slots.iter().copied()),
                program(),
                group.address(0)
            );
        })
    };
    slots.chunks(TOGETHER).map(move_together).sum()
}

fn show(group: &Group, index: usize) {
    for line in group.describe(index).lines() {
        say::plain(&format!("    {line}\n"));
    }
}

/// The end of input where an answer is needed.
fn no_answer() -> Stop {
    Stop::Error("\nNo answer: the input has ended. Nothing has been changed.".into())
}

fn slot_count(call: &Call<'_>) -> Result<usize, Stop> {
    let mut wanted = call.cluster.slots.unwrap_or(0);
    while !(1..=i64::from(SLOTS)).contains(&wanted) {
        let question = format!("How many slots do you want to move (from 1 to {SLOTS})? ");
        wanted = say::ask(&question).ok_or_else(no_answer)?.parse().unwrap_or(0);
    }
    Ok(wanted as usize)
}

/// The master with this name. Others are refused in red.
fn master(group: &Group, id: &str) -> Option<usize> {
    let found = group.by_id(id).filter(|&index| group.members[index].is_master());
    if found.is_none() {
        say::bad(&format!(
            "*** The specified node ({id}) is not known or not a master, please retry."
        ));
    }
    found
}

fn target(call: &Call<'_>, group: &Group) -> Result<usize, Stop> {
    let id = match &call.cluster.to {
        Some(id) => id.clone(),
        None => loop {
            let id = say::ask("What is the receiving node ID? ").ok_or_else(no_answer)?;
            if !id.is_empty() {
                break id;
            }
        },
    };
    master(group, &id).ok_or(Stop::Said)
}

fn sources(call: &Call<'_>, group: &Group, target: usize) -> Result<Vec<usize>, Stop> {
    let all = || group.masters().into_iter().filter(|&index| index != target).collect();
    let mut chosen = Vec::new();
    let mut choose = |index: usize| {
        if index == target {
            say::bad("*** It is not possible to use the target node as source node.");
        } else if !chosen.contains(&index) {
            chosen.push(index);
        }
    };
    if let Some(list) = &call.cluster.from {
        if list == "all" {
            return Ok(all());
        }
        for id in list.split(',') {
            choose(master(group, id).ok_or(Stop::Said)?);
        }
    } else {
        say::plain(
            "Please enter all the source node IDs.\n  Type 'all' to use all the nodes as source nodes \
             for the hash slots.\n  Type 'done' once you entered all the source nodes IDs.\n",
        );
        for number in 1.. {
            let id = say::ask(&format!("Source node #{number}: ")).ok_or_else(no_answer)?;
            match id.as_str() {
                "done" => break,
                "all" => return Ok(all()),
                id => master(group, id).into_iter().for_each(&mut choose),
            }
        }
    }
    if chosen.is_empty() {
        return Err(Stop::Error("*** No source nodes given, operation aborted.".into()));
    }
    Ok(chosen)
}

/// Runs `rebalance`.
pub fn rebalance(call: &Call<'_>, group: &mut Group, words: &[Vec<u8>]) -> Result<(), Stop> {
    let involved = weigh(call, group)?;
    if !check::check(group, false, false).is_well() {
        return Err(stop("*** Please fix your cluster problems before rebalancing"));
    }
    let weighed: Vec<Weighed> = involved.iter().map(|(_, weighed)| weighed.clone()).collect();
    let Some(transfers) = plan::rebalance(&weighed, call.cluster.threshold) else {
        say::warning(&format!(
            "*** No rebalancing needed! All nodes are within the {:.2}% threshold.",
            call.cluster.threshold
        ));
        return Ok(());
    };
    for (at, (source, _)) in involved.iter().enumerate() {
        keep_root(
            group,
            *source,
            transfers.iter().filter(|it| it.from == at).map(|it| it.slots).sum(),
        )?;
    }
    let total: f64 = weighed.iter().map(|master| master.weight).sum();
    let count = involved.len();
    say::heading(&format!(">>> Rebalancing across {count} nodes. Total weight = {total:.2}"));
    let interrupt = Interrupt::watch();
    let all: usize = transfers.iter().map(|transfer| transfer.slots).sum();
    let mut done = 0;
    for Transfer { from, to, slots } in transfers {
        let (from, to) = (involved[from].0, involved[to].0);
        let (giver, taker) = (group.address(from), group.address(to));
        say::plain(&format!("Moving {slots} slots from {giver} to {taker}\n"));
        if call.cluster.dry_run {
            continue;
        }
        if call.cluster.simulate {
            say::plain(&format!("{}\n", "#".repeat(slots)));
            continue;
        }
        let moves = plan::take_slots(&[&group.members[from].node.slots], slots);
        let mut progress = Progress::new("slots", moves.len());
        for part in moves.chunks(step_size(group, from, to)) {
            if interrupt.has_come() {
                drop(progress);
                let again = format!("{} cli --cluster rebalance {}", program(), place(words));
                return Err(interrupted(
                    (done, all),
                    &format!("{again}   # with the same options"),
                ));
            }
            let slots: Vec<u16> = part.iter().map(|(slot, _)| *slot).collect();
            let keys = step_by_step(call, group, (&slots, from, to), false)?;
            done += slots.len();
            if !progress.has_bar() {
                say::plain(&"#".repeat(slots.len()));
            }
            progress.add(slots.len(), keys);
        }
        if !progress.has_bar() {
            say::plain("\n");
        }
    }
    if call.cluster.dry_run {
        say::plain("Dry run: nothing has been changed.\n");
    }
    Ok(())
}

/// The masters that take part, with their weights.
fn weigh(call: &Call<'_>, group: &Group) -> Result<Vec<(usize, Weighed)>, Stop> {
    let masters = group.masters();
    let mut weights = vec![1.0; group.members.len()];
    for (name, weight) in &call.cluster.weights {
        let named = |index: &&usize| group.members[**index].node.id.starts_with(name.as_str());
        let Some(&index) = masters.iter().find(named) else {
            // The name of a replica is known, and has no effect, as in redis-cli.
            if group.members.iter().any(|member| member.node.id.starts_with(name.as_str())) {
                continue;
            }
            return Err(stop(format!("*** No such master node {name}")));
        };
        weights[index] = *weight;
    }
    let takes_part = |&index: &usize| {
        call.cluster.use_empty_masters || !group.members[index].node.slots.is_empty()
    };
    let weighed = |index: usize| {
        (index, Weighed { slots: group.members[index].node.slots.len(), weight: weights[index] })
    };
    Ok(masters.into_iter().filter(takes_part).map(weighed).collect())
}
