//! `redoubt group status`

use comfy_table::{CellAlignment, Table, presets};
use group::verdict::{Severity, State, show_lag};
use group::view::View;
use group::wire::{Card, Machine, show_id, show_site};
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
    let follower = if view.is_standby(machine) { "standby" } else { "replica" };
    (if health.is_master { "master" } else { follower }, why)
}

pub fn show(operator: &Operator, as_json: bool, is_strict: bool) -> ExitCode {
    let view = operator.view();
    let roster = view.roster;
    let mut machines: Vec<_> = roster.active().map(|it| (it, state(operator, &view, it))).collect();
    machines.sort_by_key(|(it, _)| {
        (view.is_standby(it), it.shard().map_or(u8::MAX, |shard| shard.number()), it.address())
    });
    let has_sites = roster.active().any(|it| !it.site.is_empty());
    let lag_ms = |it: &Machine| view.card(it.id)?.health.standby?.lag_ms;
    let is_copy = |it: &Machine, role: &str, why: &Option<String>| {
        why.is_none() && role != "spare" && !view.is_standby(it)
    };
    let shards = view.layout();
    let copies = machines.iter().filter(|(it, (role, why))| is_copy(it, role, why)).count();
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
                "sentinel_port": it.sentinel_port, "role": role, "copy": is_copy(it, role, why), "problem": why, "offset": offset(it.id),
                "site": show_site(&it.site), "lag_ms": lag_ms(it),
            })
        });
        let mut status = json!({
            "name": roster.name, "id": show_id(roster.group), "state": word, "mode": mode, "master": master,
            "copies": copies, "moving_in": roster.has_guests || roster.source().is_some(), "machines": machines.collect::<Vec<_>>(),
            "active_site": view.active_site().map(show_site), "findings": faults, "notices": notices,
        });
        shards.iter().for_each(|it| super::shards::extend_json(roster, it, &mut status));
        format!("{status:#}\n")
    } else {
        let mut table = Table::new();
        let place = ["SHARD", "ZONE"].into_iter().filter(|_| shards.is_some());
        let place = place.chain(has_sites.then_some("SITE"));
        table.load_style(presets::NOTHING);
        table.set_header(place.chain(["ADDRESS", "ID", "ROLE   ", "OFFSET", "COPY"]));
        for (it, (role, why)) in &machines {
            let copy = match (why, lag_ms(it)) {
                (Some(why), None) => format!("no: {why}"),
                (Some(why), Some(ms)) => format!("no: {why}, {} behind", show_lag(ms)),
                (None, Some(ms)) => format!("{} behind", show_lag(ms)),
                (None, None) => if is_copy(it, role, why) { "yes" } else { "-" }.into(),
            };
            let offset = offset(it.id).map(|offset| offset.to_string()).unwrap_or_default();
            let address = stdx::show_host_port(&it.host, it.port);
            let place = super::shards::place(it).into_iter().filter(|_| shards.is_some());
            let place = place.chain(has_sites.then(|| show_site(&it.site).to_owned()));
            table.add_row(place.chain([address, show_id(it.id), role.to_string(), offset, copy]));
        }
        let offset_column = table.column_count() - 2;
        for column in table.column_iter_mut() {
            column.set_padding((0, 2));
            if column.index == offset_column {
                column.set_cell_alignment(CellAlignment::Right);
            }
        }
        let (copies, count) = (plural(copies, "copy"), plural(view.size(), "machine"));
        let mut text = format!("{}: {word}, {mode} mode, {copies} on {count}", roster.name);
        if let Some(first) = view.standbys().next() {
            let (count, site) = (view.standbys().count(), show_site(&first.site));
            text += &format!(", and {count} in the standby site {site}");
        }
        text += "\n\n";
        text.extend(table.lines().map(|line| format!("{}\n", line.trim_end())));
        text.extend(shards.map(super::shards::summary));
        for (index, it) in verdict.findings.iter().enumerate() {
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
