//! What a restore or a copy says before it writes, and afterwards.

use std::fs::File;
use std::io::{BufWriter, Write};

use anyhow::Result;
use stdx::{counted, plural};

use super::Mode;
use super::plan::{Plan, show_key};
use super::state::State;
use super::write::Outcome;
use crate::report::say;
use crate::settings::Settings;

const SKIPPED_SHOWN: usize = 10;

fn skipped(plan: &Plan<'_>) -> u64 {
    plan.present.count() - plan.merged.count()
}

pub fn plan(plan: &Plan<'_>, state: &State, settings: Option<&Settings>) {
    say!("Add:     {} that the target lacks", plural(plan.missing, "key"));
    if plan.replaces() {
        say!("Replace: {} that it has", plural(plan.present.count(), "key"));
        let which = |verb| match state.is_live {
            true => "that the source lacks".into(),
            false => format!("that did not exist then, or {verb} expired since"),
        };
        let (one, many) = (format!("key {}", which("has")), format!("keys {}", which("have")));
        say!("Delete:  {}", counted(plan.extra, &one, &many));
    } else {
        let one = "key that it has; it keeps its present value";
        let many = "keys that it has; they keep their present values";
        say!("Skip:    {}", counted(skipped(plan), one, many));
    }
    if plan.merged.count() > 0 {
        say!("Merge:   {} that it has", plural(plan.merged.count(), "key"));
    }
    if let routed @ [_, ..] = &state.routed()[..] {
        say!(
            "Router:  clients reach the databases {routed:?} through `redoubt router` or the client port of `redoubt node`"
        );
    }
    if let Some(Settings { users, directives }) = settings {
        let (directives, count) = (plural(directives.len(), "directive"), users.len());
        say!(
            "Set:     {directives}, and {}",
            counted(count, "user with its passwords", "users with their passwords")
        );
        if count > 0 && !state.is_live {
            say!("Warning: the password that you have just used may stop working.");
        }
    }
    if plan.expired > 0 {
        say!("Omit:    {} expired since", counted(plan.expired, "key that has", "keys that have"));
    }
    if plan.deleted > 0 {
        say!("Omit:    {}", deleted(plan));
    }
    if !state.extras.libraries.is_empty() {
        say!("Load:    {}", plural(state.extras.libraries.len(), "function library"));
    }
    if !state.is_live {
        say!("The restore is not atomic, and jobs that have finished since may return.");
    }
}

fn deleted(plan: &Plan<'_>) -> String {
    format!(
        "{} that the target has had from an earlier run, and no longer has",
        plural(plan.deleted, "key")
    )
}

/// `file` gets the list of skipped keys.
pub fn writes(plan: &Plan<'_>, state: &State, outcome: &Outcome, file: Option<File>) -> Result<()> {
    let (done, written) =
        (if state.is_live { "Copied" } else { "Restored" }, plural(outcome.written, "key"));
    if plan.replaces() {
        say!("{done} {written} and deleted {}.", outcome.deleted);
        return Ok(());
    }
    say!("{done} {written}.");
    if let Mode::Merge(_) = plan.terms.mode {
        let [lists, others] = outcome.merged;
        say!(
            "Merged {lists} list elements, and {others} of other keys. Any others are still there, or came with an earlier run."
        );
    }
    if plan.terms.is_resumed {
        say!("Keys that were restored before the interruption count as skipped.");
    }
    // A copy compares those keys instead.
    if state.is_live { Ok(()) } else { list_skipped(state, plan, outcome, file) }
}

/// The last lines of a copy that has passed its comparisons.
pub fn compared(plan: &Plan<'_>) {
    match plan.deleted {
        0 => say!("Compared: the source has not changed, and the target has its keys."),
        _ => say!("Compared: the source has not changed. Left out {}.", deleted(plan)),
    }
    if plan.terms.mode == Mode::Add && plan.extra > 0 {
        say!(
            "The target also has {} that the source lacks; --replace deletes them.",
            plural(plan.extra, "key")
        );
    }
}

pub fn record() {
    say!(
        "The target's keys *:redoubt-merged:* keep another run from adding anything twice. Delete them when you need no further run."
    );
}

fn list_skipped(
    state: &State,
    plan: &Plan<'_>,
    outcome: &Outcome,
    file: Option<File>,
) -> Result<()> {
    let count = skipped(plan) + outcome.appeared.len() as u64;
    if count == 0 {
        return Ok(());
    }
    let all = || {
        let present =
            state.items().filter(|it| plan.present.has(it.entry) && !plan.merged.has(it.entry));
        let appeared = outcome.appeared.iter().map(|(place, key)| (place.number(), &key[..]));
        present.map(|it| (it.place.number(), it.name)).chain(appeared)
    };
    say!("Skipped {} that the target has:", plural(count, "key"));
    all().take(SKIPPED_SHOWN).for_each(|(db, key)| say!("  db {db} {}", show_key(key)));
    match file.map(BufWriter::new) {
        Some(mut file) => {
            all().try_for_each(|(db, key)| writeln!(file, "{db} \"{}\"", key.escape_ascii()))?;
            file.flush()?;
        }
        None if count > SKIPPED_SHOWN as u64 => say!("  and more; --skipped FILE lists them all"),
        None => {}
    }
    Ok(())
}
