//! `redoubt group status`

use comfy_table::{CellAlignment, Table, presets};
use group::verdict::{Severity, State};
use group::view::View;
use group::wire::{Card, Code, Machine, show_id};
use machine::operator::{Operator, explain};
use serde_json::json;
use std::process::ExitCode;
use stdx::plural;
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
            "copies": copies, "moving_in": roster.has_guests || roster.source().is_some(), "machines": machines.collect::<Vec<_>>(),
            "findings": faults, "notices": notices,
        });
        shards.iter().for_each(|it| super::shards::extend_json(roster, it, &mut status));
        format!("{status:#}\n")
    } else {
        let mut table = Table::new();
        let place = ["SHARD", "ZONE"].into_iter().filter(|_| shards.is_some());
        table.load_style(presets::NOTHING);
        table.set_header(place.chain(["ADDRESS", "ID", "ROLE   ", "OFFSET", "COPY"]));
        for (it, (role, why)) in &machines {
            let copy = match why {
                Some(why) => format!("no: {why}"),
                None => if *role == "spare" { "-" } else { "yes" }.into(),
            };
            let offset = offset(it.id).map(|offset| offset.to_string()).unwrap_or_default();
            let address = stdx::show_host_port(&it.host, it.port);
            let place = super::shards::place(it).into_iter().filter(|_| shards.is_some());
            table.add_row(place.chain([address, show_id(it.id), role.to_string(), offset, copy]));
        }
        let offset_column = table.column_count() - 2;
        for column in table.column_iter_mut() {
            column.set_padding((0, 2));
            if column.index == offset_column {
                column.set_cell_alignment(CellAlignment::Right);
            }
        }
        let (copies, count) = (plural(copies, "copy"), plural(machines.len(), "machine"));
        let mut text = format!("{}: {word}, {mode} mode, {copies} on {count}\n\n", roster.name);
        text.extend(table.lines().map(|line| format!("{}\n", line.trim_end())));
        text.extend(shards.map(super::shards::summary));
        // The table shows which machines are no copies.
        let findings =
            verdict.findings.iter().filter(|it| it.code != Code::NoCopy || it.machine.is_none());
        for (index, it) in findings.enumerate() {
            text += if index == 0 { "\n" } else { "" };
            text += if it.severity == Severity::Warning { "Warning: " } else { "" };
            text += &format!("{}\n", it.text);
        }
        text
    };
    let printed = crate::subcommands::print(text.as_bytes());
    let passes = if is_strict { faults.is_empty() } else { verdict.state == State::Ok };
    if passes { printed } else { ExitCode::FAILURE }
}
