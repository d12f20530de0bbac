//! `redoubt group accept-loss` with shards. A blocked shard goes on with its best machine, and one without any is given up.

use super::{Outcome, confirm, has_removed, order, state};
use crate::group::loss::holding;
use crate::group::view::{Group, title};
use group::wire::{Id, Order, Request};
use std::io::IsTerminal;

pub fn accept(group: &mut Group, is_confirmed: bool) -> Outcome {
    let before = state(group);
    let blocked = group.blocked_shards();
    if !before.is_established || (blocked.is_empty() && before.missing_slots().is_empty()) {
        return Err("No shard is blocked. Nothing was changed.".into());
    }
    let (mut survivors, mut lost) = (Vec::new(), Vec::new());
    for shard in blocked {
        eprintln!("Blocked, {}", group::verdict::why_set_is_blocked(group.view().set(Some(shard))));
        let machines = || group.roster.machines.values().filter(|it| it.shard() == Some(shard));
        machines()
            .for_each(|machine| eprintln!("  {} {}.", title(machine), holding(group, machine)));
        match machines()
            .filter_map(|it| group.card(it.id))
            .max_by_key(|it| (it.health.is_member, it.health.offset))
        {
            Some(best) => survivors.push(best.me.id),
            None => {
                eprintln!("  ALL KEYS of shard {shard} will be lost, and its machines removed.");
                lost.extend(machines().map(|it| it.id));
            }
        }
    }
    if survivors.is_empty() && before.leads.is_empty() {
        return Err("Nothing was changed: no machine with data answers. Found a new group, and restore the backup.".into());
    }
    eprintln!("Writes that only the absent machines have will be lost.");
    // As in a group, a script is not asked, unless it would give up a whole shard.
    let gives_up = !lost.is_empty() || survivors.is_empty();
    confirm(is_confirmed || !(gives_up || std::io::stdin().is_terminal()))?;
    for id in survivors {
        order(group, id, Order::AcceptLoss)?;
        group.wait("the shard has a master", |group| {
            group.card(id)?.health.is_serving().then_some(())
        })?;
    }
    if gives_up {
        give_up(group, &lost)?;
    }
    Ok("Every slot has a master again, and acknowledged writes may be missing. Empty machines take the absent ones' places, and \
        `redoubt backup restore` adds missing keys."
        .into())
}

/// Removes the machines, and gives the slots without an owner to the first shard.
fn give_up(group: &mut Group, machines: &[Id]) -> Result<(), String> {
    machines.iter().try_for_each(|id| group.tell_all(&Request::Remove(*id)))?;
    group.wait("the lost slots have a new owner", |group| {
        let state = state(group);
        let is_settled = machines.iter().all(|id| has_removed(group, *id))
            && group.blocked_shards().is_empty()
            && state.leads.values().all(|lead| !lead.is_migrating);
        let missing = is_settled.then(|| state.missing_slots())?;
        if missing.is_empty() {
            return Some(());
        }
        _ = order(group, state.leads.get(state.shards().first()?)?.master, Order::Adopt(missing));
        None
    })
}
