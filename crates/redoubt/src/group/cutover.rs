//! `redoubt group cutover`. The machines carry it out, so it goes on if this command is interrupted.

use super::view::{Group, explain, title};
use group::verdict::progress;
use group::wire::{Card, Origin, Request, Server};
use std::io::IsTerminal;
use topology::printable;

fn has_begun(group: &Group) -> bool {
    group.roster.cutover.as_ref().is_some_and(|attempt| attempt.failure().is_none())
}

fn plan(group: &Group, source: &Server, first: &Card) -> String {
    let view = first.moving.clone().unwrap_or_default();
    let settings =
        if view.settings.is_empty() { "none".into() } else { printable(&view.settings.join(", ")) };
    let warnings: String =
        progress::warnings(&group.view()).iter().map(|text| format!("Warning: {text}\n")).collect();
    format!(
        "The cutover from {source} will:\n\
         1. Hold the requests on every machine's client port.\n\
         2. Copy the source's {} user(s), and its changed settings: {settings}.\n\
         3. Fence the source with REPLICAOF and CONFIG REWRITE, so that it refuses writes.\n\
         4. Make {} the master, in sync mode, and release the requests.\n{warnings}",
        view.users,
        title(&first.me)
    )
}

/// Waits until the machines are ready, shows the plan, and asks one of them to begin.
fn begin(group: &mut Group, source: &Server, is_confirmed: bool) -> Result<(), String> {
    let (obstacles, mut has_told) = (|group: &Group| progress::obstacles(&group.view()), false);
    let waited = group.wait("the machines are ready", |group| {
        let is_ready = obstacles(group).is_empty() || has_begun(group);
        if !is_ready && !std::mem::replace(&mut has_told, true) {
            eprintln!("Waiting. {}", obstacles(group).join("\n"));
        }
        is_ready.then_some(())
    });
    waited.map_err(|_| format!("Nothing was changed. {}", obstacles(group).join("\n")))?;
    let Some((at, first)) = group.live().next().filter(|_| !has_begun(group)) else {
        return Ok(());
    };
    eprint!("{}", plan(group, source, first));
    if !is_confirmed {
        if !std::io::stdin().is_terminal() {
            return Err("Nothing was changed. To carry out this plan, add --yes.".into());
        }
        eprint!("Type yes to go on: ");
        let mut answer = String::new();
        if std::io::stdin().read_line(&mut answer).is_err() || answer.trim() != "yes" {
            return Err("Nothing was changed.".into());
        }
    }
    let serial = |group: &Group| group.roster.cutover.as_ref().map(|attempt| attempt.serial);
    let (before, id) = (serial(group), first.me.id);
    let asked = group.access.ask(at, &Request::Cutover(server::data::random_seed()));
    let unknown =
        |why: &str| format!("The cutover may not have begun: {why}. Run this command again.");
    let run = asked.map_err(|failure| unknown(&explain(&failure)))?.me.run;
    group.wait("the cutover begins", |group| match group.card(id) {
        _ if serial(group) != before => Some(Ok(())),
        Some(card) if card.me.run == run => None,
        _ => Some(Err(unknown("its first machine has failed"))),
    })?
}

pub fn run(group: &mut Group, is_confirmed: bool) -> Result<String, String> {
    let Some(Origin::Server(source)) = group.roster.origin.clone() else {
        return Err(
            "The group was not started with --from HOST:PORT, so it needs no cutover.".into()
        );
    };
    if !has_begun(group) {
        begin(group, &source, is_confirmed)?;
    }
    group.wait("the cutover ends", |group| {
        let attempt = group.roster.cutover.as_ref()?;
        if let Some(why) = attempt.failure() {
            let why = printable(why);
            return Some(Err(format!("The cutover was aborted, and {source} stays the master. {why} You can run it again.")));
        }
        let (_, master) = group.serving().filter(|_| attempt.is_over)?;
        let fence = match attempt.is_fence_saved {
            true => format!("{source} has saved its fence."),
            false => format!("Warning: {}", progress::unsaved_fence(&source)),
        };
        Some(Ok(format!(
            "The cutover is complete: {} is the master, in sync mode. Remove --from from the machines' options.\n{fence}",
            title(&master.me)
        )))
    })?
}
