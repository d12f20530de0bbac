//! `redoubt group status`

use super::view::{Group, explain, title};
use group::verdict::{Finding, Severity, State};
use group::wire::{Code, Machine, NO_PASSWORD, show_id};
use serde_json::json;
use std::process::ExitCode;
use topology::printable;

/// A machine's role, and what keeps it from counting.
fn state(group: &Group, machine: &Machine) -> (&'static str, Option<String>) {
    let health = match group.answers.get(&machine.id) {
        Some(Ok((_, card))) => &card.health,
        Some(Err(failure)) => return ("down", Some(explain(failure))),
        None => return ("down", Some("not asked".into())),
    };
    let why = health.why_no_copy().map(printable);
    if machine.place.is_some() && machine.shard().is_none() {
        return ("spare", why);
    }
    (if health.is_master { "master" } else { "replica" }, why)
}

/// What is worth knowing beside the verdict.
fn notes(group: &Group) -> Vec<String> {
    let (roster, cards) = (&group.roster, Vec::from_iter(group.live().map(|(_, card)| card)));
    let mut notes = group::verdict::progress::notes(roster, &cards);
    for card in cards {
        notes.extend(
            card.advice.iter().map(|text| format!("{}: {}", title(&card.me), printable(text))),
        );
    }
    if let Some(rotation) = roster.rotation.as_ref().filter(|it| !it.is_done) {
        let seconds = rotation.until.saturating_sub(service::unix_ms()).div_ceil(1000);
        notes.push(format!(
            "The old password of '{}' stays valid for {seconds} s more.",
            printable(&rotation.user)
        ));
    }
    for id in roster.machines.values().filter(|it| roster.is_replaced(it)).map(|it| show_id(it.id))
    {
        notes.push(format!("Machine {id} was replaced, and may still return. `redoubt group remove {id}` revokes its login."));
    }
    notes.extend(super::password::renewal_notes(group));
    if group.live().any(|(_, card)| card.problems.iter().any(|text| text == NO_PASSWORD)) {
        notes.push(NO_PASSWORD.into());
    }
    let mut verified: Vec<_> = group
        .live()
        .filter_map(|(_, card)| Some((card.me.shard(), card.verification.as_ref()?)))
        .collect();
    verified.sort_by_key(|(_, result)| result.serial);
    for result in std::collections::BTreeMap::from_iter(verified).into_values() {
        notes.extend(
            super::verify::advice(result).map(|advice| format!("{} {advice}", result.summary())),
        );
    }
    for (_, card) in group.live().filter(|(_, card)| !card.health.set_aside.is_empty()) {
        notes.push(format!(
            "{} has set aside {}. `redoubt backup restore` reads an intact RDB or AOF. Delete what you do not need.",
            title(&card.me),
            printable(&card.health.set_aside.join(", "))
        ));
    }
    let problems =
        group.live().flat_map(|(_, card)| card.problems.iter().map(move |text| (&card.me, text)));
    let strangers = problems.filter(|(_, text)| text.contains("another group"));
    notes.extend(
        strangers.map(|(machine, text)| format!("{}: {}", title(machine), printable(text))),
    );
    notes
}

fn finding_json(it: &Finding) -> serde_json::Value {
    json!({ "level": it.severity.as_str(), "code": it.code, "machine": it.machine.map(show_id), "text": it.text })
}

pub fn show(group: &Group, as_json: bool, is_strict: bool) -> ExitCode {
    let roster = &group.roster;
    let mut machines: Vec<_> = roster.active().map(|it| (it, state(group, it))).collect();
    machines
        .sort_by_key(|(it, _)| (it.shard().map_or(u8::MAX, |shard| shard.number()), it.address()));
    let shards = group.facts().shards();
    let copies =
        machines.iter().filter(|(_, (role, why))| why.is_none() && *role != "spare").count();
    let master = group.serving().map(|(_, card)| (card.me.host.clone(), card.me.data_port));
    let master = master
        .or(group.guest_master().cloned())
        .map(|(host, port)| stdx::show_host_port(&host, port));
    let mode = if group.live().any(|(_, card)| card.health.is_sync) && roster.source().is_none() {
        "sync"
    } else {
        "async"
    };
    let verdict = group.facts().verdict();
    let word = verdict.state.as_str();
    // The table shows which machines are no copies.
    let findings =
        verdict.findings.iter().filter(|it| it.code != Code::NoCopy).map(|it| match it.severity {
            Severity::Warning if !as_json => format!("Warning: {}", it.text),
            _ => it.text.clone(),
        });
    let notes: Vec<String> = findings.chain(notes(group)).collect();
    let offset = |id| group.card(id).map(|card| card.health.offset);
    let text = if as_json {
        let machines = machines.iter().map(|(it, (role, why))| {
            json!({
                "id": show_id(it.id), "host": it.host, "port": it.port, "data_port": it.data_port,
                "sentinel_port": it.sentinel_port, "role": role, "copy": why.is_none() && *role != "spare", "problem": why, "offset": offset(it.id),
            })
        });
        let mut status = json!({
            "name": roster.name, "id": show_id(roster.group), "state": word, "mode": mode, "master": master,
            "copies": copies, "moving_in": roster.has_guests || roster.source().is_some(), "machines": machines.collect::<Vec<_>>(), "notes": notes,
            "findings": verdict.findings.iter().map(finding_json).collect::<Vec<_>>(),
        });
        shards.iter().for_each(|it| super::shards::status::extend_json(group, it, &mut status));
        format!("{status:#}\n")
    } else {
        let mut rows = vec![["ADDRESS", "ID", "ROLE", "OFFSET", "COPY"].map(String::from)];
        rows.extend(machines.iter().map(|(it, (role, why))| {
            let copy =
                why.as_ref().map_or(if *role == "spare" { "-" } else { "yes" }.into(), |why| {
                    format!("no: {why}")
                });
            let offset = offset(it.id).map(|offset| offset.to_string()).unwrap_or_default();
            [
                stdx::show_host_port(&it.host, it.port),
                show_id(it.id),
                role.to_string(),
                offset,
                copy,
            ]
        }));
        let width = |column: usize| rows.iter().map(|row| row[column].len()).max().unwrap_or(0);
        let (name, count) = (&roster.name, machines.len());
        let size = match (copies, count) {
            (1, 1) => "1 copy on 1 machine".to_owned(),
            (_, 1) => format!("{copies} copies on 1 machine"),
            // Scripts match these words, also for one copy.
            _ => format!("{copies} copies on {count} machines"),
        };
        let mut text = format!("{name}: {word}, {mode} mode, {size}\n\n");
        let mut places = super::shards::status::columns(machines.iter().map(|it| it.0));
        for [address, id, role, offset, copy] in &rows {
            text.extend(places.next().filter(|_| shards.is_some()));
            text += &format!(
                "{address:0$}  {id:16}  {role:7}  {offset:>1$}  {copy}\n",
                width(0),
                width(3)
            );
        }
        text.extend(shards.as_ref().map(super::shards::status::summary));
        text + if notes.is_empty() { "" } else { "\n" }
            + &notes.iter().map(|note| format!("{note}\n")).collect::<String>()
    };
    let printed = crate::subcommands::print(text.as_bytes());
    let passes = if is_strict { verdict.findings.is_empty() } else { verdict.state == State::Ok };
    if passes { printed } else { ExitCode::FAILURE }
}
