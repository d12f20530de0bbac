//! `redoubt group accept-loss` and `confirm-loss`

use super::change::order_failover;
use super::view::{Group, title};
use group::wire::{Holding, Machine, Request};
use std::io::IsTerminal;

fn amount(Holding { keys, offset, .. }: Holding) -> String {
    match keys {
        Some(0) => "NO KEYS".into(),
        Some(keys) => format!("{keys} keys at offset {offset}"),
        None => format!("an unknown number of keys at offset {offset}"),
    }
}

/// What a machine is known to hold.
pub fn holding(group: &Group, machine: &Machine) -> String {
    if let Some(card) = group.card(machine.id) {
        let holding = card.health.holding();
        return holding
            .map_or("is still starting".into(), |it| format!("answers, and has {}", amount(it)));
    }
    let state = if group.roster.is_replaced(machine) { "was replaced" } else { "does not answer" };
    match group.live().filter_map(|(_, card)| card.last_held.get(&machine.id)).min() {
        Some(held) => format!("{state}, and had {}, {} s ago", amount(*held), held.age),
        None => format!("{state}, and may have all the data"),
    }
}

pub fn accept(group: &mut Group, is_confirmed: bool) -> Result<String, String> {
    if let Some((_, master)) = group.serving() {
        return Err(format!(
            "The group is not blocked: {} serves as master. Nothing was changed.",
            title(&master.me)
        ));
    }
    let mut machines: Vec<&Machine> = group.roster.machines.values().collect();
    machines.sort_by_key(|machine| machine.address());
    for machine in machines {
        eprintln!("{} {}.", title(machine), holding(group, machine));
    }
    if !is_confirmed && std::io::stdin().is_terminal() {
        eprint!(
            "Blocked, {}\nWrites that only the absent machines have will be lost. Type yes to go on: ",
            group.why_blocked()
        );
        let mut answer = String::new();
        if std::io::stdin().read_line(&mut answer).is_err() || answer.trim() != "yes" {
            return Err("Nothing was changed.".into());
        }
    }
    order_failover(group, "ACCEPT-LOSS").map_err(|why| format!("Nothing was changed: {why}"))?;
    let master =
        group.wait("a machine serves as master", |group| Some(group.serving()?.1.me.clone()))?;
    Ok(format!(
        "{} is the master now, and may lack acknowledged writes. Empty machines take the absent ones' places. One that returns \
         with its data sets that aside if it fits into half of its free disk space, and `redoubt group status` then names the file.",
        title(&master)
    ))
}

pub fn confirm(group: &mut Group) -> Result<String, String> {
    let Some(loss @ [_, epoch]) = group.view().unconfirmed_loss() else {
        return Ok("There is no possible loss to confirm.".into());
    };
    group.tell_all(&Request::ConfirmLoss(loss))?;
    group.wait("the confirmation is saved", |group| {
        let is_listed =
            group.roster.sharding.as_ref().is_none_or(|it| it.confirmed_losses.contains(&loss));
        (is_listed && group.roster.confirmed_loss >= Some(loss)).then_some(())
    })?;
    let more = match group.view().unconfirmed_loss() {
        Some([_, next]) => {
            format!(" Another shard has one in epoch {next}. Check its data, and run this again.")
        }
        None => String::new(),
    };
    Ok(format!("The status no longer warns of the possible loss in epoch {epoch}.{more}"))
}
