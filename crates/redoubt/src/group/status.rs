//! `redoubt group status`

use group::verdict::{Severity, State};
use group::view::View;
use group::wire::{Card, Code, Machine, show_id};
use serde_json::json;
use service::operator::{Operator, explain};
use std::process::ExitCode;
use topology::printable;

/// A machine's role, and what keeps it from counting.
fn state(operator: &Operator, view: &View, machine: &Machine) -> (&'static str, Option<String>) {
    let Some(Card { health, .. }) = view.card(machine.id) else {
        return ("down", Some(operator.failure(machine.id).map_or("not asked".into(), explain)));
    };
    let why = health.why_no_copy().map(printable);
    if machine.place.is_some() && machine.shard().is_none() {
        return ("spare", why);
    }
    (if health.is_master { "master" } else { "replica" }, why)
}

pub fn show(operator: &Operator, as_json: bool, is_strict: bool) -> ExitCode {
    let view = operator.view();
    let roster = view.roster;
    let mut machines: Vec<_> = roster.active().map(|it| (it, state(operator, &view, it))).collect();
    machines
        .sort_by_key(|(it, _)| (it.shard().map_or(u8::MAX, |shard| shard.number()), it.address()));
    let shards = view.layout();
    let copies =
        machines.iter().filter(|(_, (role, why))| why.is_none() && *role != "spare").count();
    let master = view.root_master().map(|card| (card.me.host.clone(), card.me.data_port));
    let master = master
        .or(view.guest_master().cloned())
        .map(|(host, port)| stdx::show_host_port(&host, port));
    let mode = if view.cards().any(|card| card.health.is_sync) && roster.source().is_none() {
        "sync"
    } else {
        "async"
    };
    let verdict = group::verdict::judge(&view);
    let word = verdict.state.as_str();
    // The table shows which machines are no copies.
    let findings =
        verdict.findings.iter().filter(|it| it.code != Code::NoCopy || it.machine.is_none()).map(
            |it| match it.severity {
                Severity::Warning if !as_json => format!("Warning: {}", it.text),
                _ => it.text.clone(),
            },
        );
    let notes: Vec<String> = findings.collect();
    let (notices, faults): (Vec<_>, Vec<_>) =
        verdict.findings.iter().partition(|it| it.severity == Severity::Note);
    let offset = |id| view.card(id).map(|card| card.health.offset);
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
            "findings": faults, "notices": notices,
        });
        shards.iter().for_each(|it| super::shards::extend_json(roster, it, &mut status));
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
            _ => format!("{} on {count} machines", stdx::counted(copies, "copy", "copies")),
        };
        let mut text = format!("{name}: {word}, {mode} mode, {size}\n\n");
        let mut places = super::shards::columns(machines.iter().map(|it| it.0));
        for [address, id, role, offset, copy] in &rows {
            text.extend(places.next().filter(|_| shards.is_some()));
            text += &format!(
                "{address:0$}  {id:16}  {role:7}  {offset:>1$}  {copy}\n",
                width(0),
                width(3)
            );
        }
        text.extend(shards.map(super::shards::summary));
        text + if notes.is_empty() { "" } else { "\n" }
            + &notes.iter().map(|note| format!("{note}\n")).collect::<String>()
    };
    let printed = crate::subcommands::print(text.as_bytes());
    let passes = if is_strict { faults.is_empty() } else { verdict.state == State::Ok };
    if passes { printed } else { ExitCode::FAILURE }
}
