//! `redoubt backup copy`: a restore from a running server, during which both sides are compared with what was read.

use anyhow::{Context, Result, anyhow, bail, ensure};
use queues::Role;
use stdx::counted;
use topology::{Info, text};

use super::compare::Keys;
use super::live::{Changes, Live};
use super::naming::Companion;
use super::pipeline::Pipeline;
use super::plan::{Entries, Plan, Stage, Step};
use super::reader::Clock;
use super::state::{Filter, State};
use super::users::{self, ReadSettings, Users};
use super::write::Outcome;
use super::{Mode, Moment, Restore, Source, persist, progress, walk};
use crate::servers::Servers;

pub struct Copy {
    pub source: Servers,
    pub target: Servers,
    pub filter: Filter,
    pub mode: Mode,
    /// Given if the users and settings come along.
    pub read_settings: Option<ReadSettings>,
    pub skips_unsupported: bool,
    pub adds_deleted: bool,
    pub checks_memory: bool,
    pub pins_database_0: bool,
    pub is_confirmed: bool,
}

impl Copy {
    pub fn run(mut self) -> Result<()> {
        self.check_ends()?;
        let clock = persist(&mut self.target, "target", Clock::of)?;
        let mut live = Live::open(self.source, clock, self.skips_unsupported)?;
        if let Some(read) = self.read_settings {
            let settings = users::of_server(
                &mut live.servers,
                &mut self.target,
                read,
                self.mode == Mode::Replace,
            );
            live.settings = settings.context("nothing was written")?;
        }
        let restore = Restore {
            source: Source::Server(Box::new(live)),
            moment: Moment::Newest,
            filter: self.filter,
            mode: self.mode,
            settings: self.read_settings.map(|_| Users::OfTheMoment),
            drops_module_data: false,
            adds_deleted: self.adds_deleted,
            checks_memory: self.checks_memory,
            pins_database_0: self.pins_database_0,
            is_confirmed: self.is_confirmed,
            skipped: None,
        };
        restore.into_servers(self.target)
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

/// The comparisons of a copy. They are made before the jobs are written, because workers then change the target at once.
pub struct Check<'a> {
    live: &'a mut Live,
    changes: Option<Changes>,
    /// Keys that were written and are gone, and under `--replace` those that the source lacks.
    missing: Keys,
    extra: Keys,
    evicted: Option<u64>,
}

impl<'a> Check<'a> {
    pub fn new(live: &'a mut Live) -> Check<'a> {
        Check {
            live,
            changes: None,
            missing: Keys::default(),
            extra: Keys::default(),
            evicted: None,
        }
    }

    /// Runs after [`Stage::Values`]. Returns whether the target has all data that a job may need.
    pub fn values(
        &mut self,
        pipeline: &mut Pipeline,
        state: &State,
        plan: &Plan<'_>,
    ) -> Result<bool> {
        self.evicted = evicted(pipeline)?;
        (self.missing, self.extra) = self.look(pipeline, state, plan, Stage::Values)?;
        if self.changes.is_none() {
            // As text, so that it does not pass for a failover of the target.
            self.changes = Some(self.live.changes(state).map_err(|error| anyhow!("{error:#}"))?);
        }
        Ok(self.missing.count == 0 && !self.changes.iter().any(|it| it.has_newer_values))
    }

    /// Runs after the last stage, and looks again unless the target has evicted nothing meanwhile.
    pub fn jobs(&mut self, pipeline: &mut Pipeline, state: &State, plan: &Plan<'_>) -> Result<()> {
        if evicted(pipeline)? != self.evicted {
            (self.missing, self.extra) = self.look(pipeline, state, plan, Stage::Schedules)?;
        }
        Ok(())
    }

    /// Finds the missing keys up to a stage, and the extra ones.
    fn look(
        &self,
        pipeline: &mut Pipeline,
        state: &State,
        plan: &Plan<'_>,
        last: Stage,
    ) -> Result<(Keys, Keys)> {
        let (mut missing, mut extra) = (Keys::default(), Keys::default());
        let mut found = Entries::default();
        let progress = progress("Comparing the target: {human_pos} keys");
        walk::target(pipeline, state, &mut |_, db, keys| {
            progress.inc(keys.len() as u64);
            for key in keys {
                match state.get(db, key) {
                    Some(entry) => _ = found.insert(entry),
                    None if plan.replaces() && Companion::parse(key).is_none() => {
                        extra.add(state.target.is_cluster, db, key, "is not on the source");
                    }
                    None => {}
                }
            }
            Ok(())
        })?;
        let horizon = self.live.clocks().horizon();
        for item in state.items().filter(|it| !found.has(it.entry) && plan.is_new(it)) {
            let Step { item, role, stage, .. } = Step::new(state, item);
            // Even idle workers delete such keys.
            let is_used = role.is_shared() || matches!(role, Role::Transient | Role::Counter);
            if stage <= last && !is_used && !horizon.may_be_gone(item.entry) {
                missing.add_item(&item, "is missing");
            }
        }
        Ok((missing, extra))
    }

    /// Fails unless the copy is complete.
    pub fn verdict(&self, plan: &Plan<'_>, outcome: &Outcome, has_jobs: bool) -> Result<()> {
        let (outdated, unequal) = remedies(plan.terms.mode);
        let held = if has_jobs {
            ""
        } else {
            " The queues were not copied, because jobs might lack their data."
        };
        if let Some(Changes { keys, .. }) = self.changes.as_ref().filter(|it| it.keys.count > 0) {
            let count = counted(keys.count, "key has", "keys have");
            bail!(
                "{count} changed on the source during the copy, so the target is outdated.{held} {outdated}\n{keys}"
            );
        }
        let differ = |keys: &Keys| counted(keys.count, "key differs", "keys differ");
        for keys in [&self.missing, &self.extra] {
            ensure!(
                keys.count == 0,
                "{} on the target.{held} {OTHER_WRITER}\n{keys}",
                differ(keys)
            );
        }
        let mut keys = plan.differing.clone();
        outcome.appeared.iter().for_each(|(place, key)| keys.push(*place, key, "has appeared"));
        ensure!(keys.count == 0, "{} on the target. {unequal}\n{keys}", differ(&keys));
        Ok(())
    }
}

/// `None` if a master does not tell.
fn evicted(pipeline: &mut Pipeline) -> Result<Option<u64>> {
    let counts = pipeline.lanes.iter_mut().map(|lane| {
        Ok(Info::parse(&text(&lane.try_call(&[b"INFO", b"stats"])?)).number::<u64>("evicted_keys"))
    });
    counts.sum()
}

const OTHER_WRITER: &str = "Another client may write there, or the target may evict keys.";

/// What to do if the source has changed, and if the target differs. With `--merge` the target is in use, and `--replace` would
/// delete its new data.
fn remedies(mode: Mode) -> (&'static str, &'static str) {
    const AGAIN: &str = "Stop all writers, and run the copy again with --replace.";
    match mode {
        Mode::Add | Mode::Skip => (AGAIN, "--replace makes the target equal to the source."),
        Mode::Replace => (AGAIN, OTHER_WRITER),
        Mode::Merge(_) => (
            "Stop all writers, and run the same command again. It adds only what it has not copied yet.",
            "A merge overwrites nothing, so the source's values stay behind. Everything else is copied.",
        ),
    }
}
