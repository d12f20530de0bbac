//! The subcommands that change the machines or the master. Each returns once its result holds, with a sentence about it.

use super::view::{Group, explain, parse_address, title};
use group::wire::{MACHINES_MIN, RECORD_SETTINGS, Request, machines_max};
use membership::Reason;
use std::time::{Duration, Instant};
use topology::{Failure, printable};

type Outcome = Result<String, String>;

/// How long a command that the group is not ready for is repeated.
const READY: Duration = Duration::from_secs(5);

pub fn add(group: &mut Group, text: &str) -> Outcome {
    let at = parse_address(text)?;
    let mut known =
        group.resolve(text).ok().filter(|it| group.card(it.id).is_some()).map(|it| it.id);
    if known.is_none() {
        let unreachable = |failure| {
            let why = match failure {
                Failure::Denied(_) => "it refuses the password in REDOUBT_PASSWORD".into(),
                other => explain(&other),
            };
            format!(
                "{at}: {why}. Start `redoubt node` there, with an empty directory and the group's password."
            )
        };
        let access = group.access.for_newcomer();
        let card = access.ask(&at, &Request::Status).map_err(unreachable)?;
        if card.roster.as_ref().is_some_and(|theirs| !group.roster.is_same_group(theirs)) {
            return Err(format!(
                "{at} belongs to another group. Two groups never merge: give it an empty directory."
            ));
        }
        let most = machines_max(group.roster.sharding.is_some());
        if card.roster.is_none() && group.live().count() >= most {
            return Err(format!("The group has {most} machines, which is the limit."));
        }
        for (_, member) in group.live() {
            access.ask(&at, &Request::exchange(member)).map_err(unreachable)?;
        }
        known = Some(card.me.id);
    }
    let machine = group.wait("the machine counts as a copy", |group| {
        group
            .card(known?)
            .filter(|card| card.health.is_copy() || card.health.is_spare())
            .map(|card| card.me.clone())
    })?;
    let what = if machine.place.is_some() && machine.shard().is_none() {
        "is a spare"
    } else {
        "counts as a copy"
    };
    Ok(format!(
        "{} {what}. The group has {} machines.",
        title(&machine),
        group.roster.active().count()
    ))
}

pub fn remove(group: &mut Group, text: &str) -> Outcome {
    let machine = group.resolve(text)?;
    let (id, name) = (machine.id, title(&machine));
    if group.view().set(None).lacks_majority() {
        return Err(format!("Nothing was changed. The group is blocked, {}", group.why_blocked()));
    }
    if let Some(health) = group.card(id).map(|card| card.health.clone()) {
        let count = group.roster.active().count();
        let copies =
            group.live().filter(|(_, card)| card.me.id != id && card.health.is_copy()).count();
        let has_no_vote = health.voters == 1 && !health.is_seated && copies > 0;
        if count <= MACHINES_MIN && !has_no_vote {
            return Err(format!(
                "A group needs at least three machines. Add one before you remove {name}."
            ));
        }
        if health.is_copy() && copies <= count / 2 && !has_no_vote {
            return Err(format!(
                "Without {name} too few machines would run. Start or remove those that are down first."
            ));
        }
        if health.is_master {
            switchover(group, None)?;
        }
    } else if group.serving().is_none()
        && group.live().any(|(_, card)| card.health.trouble.reason == Reason::MissingMember)
    {
        return Err(format!(
            "{name} may have writes that no other machine has. Start it, or run `redoubt group accept-loss` first."
        ));
    }
    group.tell_all(&Request::Remove(id))?;
    group.wait("every machine has saved the removal", |group| {
        let mut rosters = group.live().filter_map(|(_, card)| card.roster.as_ref()).peekable();
        (rosters.peek().is_some() && rosters.all(|roster| roster.removed.contains(&id)))
            .then_some(())
    })?;
    group.wait("the machine's vote is gone", |group| {
        // Only a serving master changes the voters, and an older one does not tell their number.
        let master = group.serving().map(|(_, card)| &card.health).filter(|it| it.is_sync);
        let voters = master.and_then(|it| it.vitals.as_ref()).map_or(0, |it| it.voters);
        (group.roster.has_guests || voters <= group.roster.active().count().max(MACHINES_MIN))
            .then_some(())
    })?;
    Ok(format!(
        "Removed {name}, and revoked its login. The group has {} machines.",
        group.roster.active().count()
    ))
}

/// Sends SENTINEL FAILOVER to one machine after another, until one accepts it.
pub fn order_failover(group: &Group, how: &str) -> Result<(), String> {
    let begun = Instant::now();
    loop {
        let mut refusal = "no machine answers".to_owned();
        for (at, _) in group.live() {
            let words = ["SENTINEL", "FAILOVER", &group.roster.name, how];
            match group.access.open(at).and_then(|mut client| Ok(client.call_ok(&words)?)) {
                Ok(_) => return Ok(()),
                Err(failure) => refusal = explain(&failure),
            }
        }
        if begun.elapsed() >= READY {
            return Err(refusal);
        }
        std::thread::sleep(Duration::from_millis(250));
    }
}

pub fn switchover(group: &mut Group, to: Option<&str>) -> Outcome {
    let old = group.serving().map(|(_, card)| card.me.id);
    if old.is_none() && group.guest_master().is_none() {
        return Err(format!(
            "A switchover needs a working master. The group is blocked, {}",
            group.why_blocked()
        ));
    }
    let wanted = to.map(|text| group.resolve(text)).transpose()?;
    match (wanted.clone(), group.serving()) {
        (Some(target), _) if Some(target.id) == old => {
            return Ok(format!("{} is the master already.", title(&target)));
        }
        (Some(target), _) if !group.card(target.id).is_some_and(|card| card.health.is_copy()) => {
            return Err(format!(
                "{} does not count as a copy, so it cannot take over.",
                title(&target)
            ));
        }
        (Some(target), Some(master)) if master.1.health.is_sync => {
            let words =
                ["FAILOVER", "TO", &target.host, &target.data_port.to_string(), "TIMEOUT", "5000"];
            group
                .open_data(master)?
                .call_ok(&words)
                .map_err(|error| printable(&error.to_string()))?;
        }
        (Some(_), _) => return Err("--to needs sync mode, and a master that is a machine.".into()),
        (None, _) => {
            order_failover(group, "COORDINATED").map_err(|why| format!("No switchover: {why}"))?
        }
    }
    let before = group.guest_master().cloned();
    let outcome = group.wait("another machine serves as master", |group| {
        let guest = group.guest_master().filter(|guest| Some(*guest) != before.as_ref());
        let master =
            group.serving().map(|(_, card)| &card.me).filter(|master| Some(master.id) != old);
        let name =
            master.map(title).or(guest.map(|(host, port)| stdx::show_host_port(host, *port)))?;
        let mut named = group.live().map(|(_, card)| &card.health.master);
        let first = named.next()?;
        (first.is_some() && named.all(|other| other == first))
            .then(|| format!("{name} is the master now."))
    })?;
    match wanted.filter(|it| group.serving().is_none_or(|(_, master)| master.me.id != it.id)) {
        Some(target) => Err(format!("{} did not take over. {outcome}", title(&target))),
        None => Ok(outcome),
    }
}

pub fn set(group: &mut Group, name: String, value: String) -> Outcome {
    let (name, value) = (name.to_ascii_lowercase(), value.to_ascii_lowercase());
    let request = Request::Set(name.clone(), value.clone());
    service::contact::parse_request(
        serde_json::to_string(&request).unwrap_or_default().as_bytes(),
    )?;
    let index = RECORD_SETTINGS.iter().position(|known| *known == name).unwrap_or(0);
    let masters = group.live().filter(|(_, card)| card.health.is_master);
    let (at, master) = masters
        .max_by_key(|(_, card)| (card.health.is_serving(), card.health.is_member))
        .ok_or_else(|| {
            format!(
                "No machine is the master. {}",
                if group.roster.has_guests { "Switch over first." } else { "" }
            )
        })?;
    let id = master.me.id;
    group.access.ask(at, &request).map_err(|failure| explain(&failure))?;
    group.wait(&format!("{name} is {value}"), |group| {
        let health = &group.card(id)?.health;
        let has_mode = |is_sync: bool| is_sync == (value == "sync");
        let is_in_force = name != "replication-mode"
            || group.live().all(|(_, card)| has_mode(card.health.is_sync));
        (*health.settings.get(index)? == value && is_in_force)
            .then(|| format!("{name} is {value}."))
    })
}
