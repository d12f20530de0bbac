//! `redoubt backup copy`: a restore from a running server, after which both sides are compared with what was read.

use std::collections::HashMap;

use anyhow::{Context, Result, bail, ensure};
use stdx::{counted, plural};
use structures::Entry;

use super::compare::Keys;
use super::live::Live;
use super::naming::Companion;
use super::pipeline::Pipeline;
use super::plan::{Plan, scan};
use super::reader::{Clock, Stored};
use super::state::{Filter, Item, State};
use super::{Mode, Moment, Restore, Source, persist, progress};
use crate::report::say;
use crate::servers::Servers;

const PAGE_KEYS: usize = 2000;

pub struct Copy {
    pub source: Servers,
    pub target: Servers,
    pub filter: Filter,
    pub mode: Mode,
    pub skips_unsupported: bool,
    pub checks_memory: bool,
    pub pins_database_0: bool,
    pub is_confirmed: bool,
}

impl Copy {
    pub fn run(mut self) -> Result<()> {
        self.check_ends()?;
        let clock = persist(&mut self.target, "target", Clock::of)?;
        let live = Live::open(self.source, clock, self.skips_unsupported)?;
        let mut restore = Restore {
            source: Source::Server(Box::new(live)),
            moment: Moment::Newest,
            filter: self.filter,
            mode: self.mode,
            with_settings: false,
            drops_module_data: false,
            checks_memory: self.checks_memory,
            pins_database_0: self.pins_database_0,
            is_confirmed: self.is_confirmed,
            skipped: None,
        };
        let (state, plan) = restore.write(&mut self.target)?;
        let Source::Server(mut live) = restore.source else { unreachable!("it was made above") };
        let unchecked = "the copy is written but not checked, and can be run again";
        let changes = live.changes(&state).context(unchecked)?;
        let (outdated, unequal) = remedies(plan.mode);
        ensure!(
            changes.count == 0,
            "{} changed on the source during the copy, so the target is outdated. {outdated}\n{changes}",
            counted(changes.count, "key has", "keys have")
        );
        let differences = persist(&mut self.target, "target", |pipeline| {
            differences(pipeline, &mut live, &state, &plan)
        });
        let keys = differences.context(unchecked)?;
        ensure!(
            keys.count == 0,
            "{} on the target. {unequal}\n{keys}",
            counted(keys.count, "key differs", "keys differ")
        );
        say!("Compared: the source has not changed, and the target has its keys.");
        if plan.mode == Mode::Skip && plan.extra > 0 {
            say!(
                "The target also has {} that the source lacks; --replace deletes them.",
                plural(plan.extra, "key")
            );
        }
        // The process ends, which frees millions of keys faster.
        std::mem::forget(state);
        Ok(())
    }

    /// Fails at once for a wrong address or login, and if a write would reach the source.
    fn check_ends(&mut self) -> Result<()> {
        let sources = self.source.owners().context("cannot reach the source")?.masters;
        let targets = self.target.owners().context("cannot reach the target")?.masters;
        let run_id = |it: &topology::Master| it.report.info.get("run_id").to_owned();
        let shared = targets.iter().find(|it| sources.iter().any(|own| run_id(own) == run_id(it)));
        match shared {
            Some(master) => bail!("{} is both the source and the target", master.address),
            None => Ok(()),
        }
    }
}

/// What to do if the source has changed, and if the target differs. With `--merge` the target is in use, and `--replace` would
/// delete its new data.
fn remedies(mode: Mode) -> (&'static str, &'static str) {
    const AGAIN: &str = "Stop all writers, and run the copy again with --replace.";
    match mode {
        Mode::Skip => (AGAIN, "--replace makes the target equal to the source."),
        Mode::Replace => (AGAIN, "Another client may write there, or the target may evict keys."),
        Mode::Merge(_) => (
            "Stop all writers, and run the same command again. It adds only the jobs that it has not copied yet.",
            "Only lists are merged, so the source's values of these keys stay behind. Everything else is copied.",
        ),
    }
}

/// With `--merge`, workers may take a list's jobs. Each Celery client also declares its routes anew.
fn must_be_equal(state: &State, plan: &Plan, item: &Item<'_>) -> bool {
    let is_route = item.key.windows(15).any(|it| it == b"_kombu.binding.");
    !matches!(plan.mode, Mode::Merge(_)) || !(is_route || plan.merges(state, item).is_some())
}

fn differences(
    pipeline: &mut Pipeline,
    live: &mut Live,
    state: &State,
    plan: &Plan,
) -> Result<Keys> {
    let (mut found, is_cluster) = (Keys::default(), state.target.is_cluster);
    let progress = progress("Comparing the target: {human_pos} keys");
    for db in state.databases() {
        let mut items = state.items_in(db).filter(|item| must_be_equal(state, plan, item));
        while let page = Vec::from_iter(items.by_ref().take(PAGE_KEYS))
            && !page.is_empty()
        {
            let expected: HashMap<&[u8], &Entry> =
                page.iter().map(|it| (&*it.key, it.entry)).collect();
            let (keys, clocks) = (Vec::from_iter(expected.keys().copied()), live.clocks());
            live.reader.fetch(pipeline, db, &keys, &mut |key, stored| {
                let remark =
                    if matches!(stored, Stored::Nothing) { "is missing" } else { "differs" };
                if !clocks.horizon().is_same(expected[key], stored) {
                    found.add(is_cluster, db, key, remark);
                }
                Ok(())
            })?;
            progress.inc(keys.len() as u64);
        }
    }
    for item in state.items().filter(|item| plan.merges(state, item).is_some()) {
        let kind = pipeline.lane_for(item.db, &item.key)?.call(&[b"TYPE", &item.key])?;
        if !matches!(kind.as_str(), Some("list" | "none")) {
            found.add(is_cluster, item.db, &item.key, "is no list");
        }
    }
    if plan.replaces() {
        scan(pipeline, state, |_, db, keys| {
            let is_extra =
                |key: &&[u8]| state.get(db, key).is_none() && Companion::parse(key).is_none();
            keys.into_iter()
                .filter(is_extra)
                .for_each(|key| found.add(is_cluster, db, key, "is not on the source"));
            Ok(())
        })?;
    }
    Ok(found)
}
