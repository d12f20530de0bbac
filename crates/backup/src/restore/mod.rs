//! `redoubt backup restore`: rebuild a moment, show the plan, ask, and write.
//!
//! The source is read completely, and the target is checked, before the first write.

mod archived;
mod compare;
pub(crate) mod copy;
mod digest;
mod examine;
mod file;
mod ledger;
mod live;
pub(crate) mod local;
mod merge;
mod moment;
pub(crate) mod naming;
mod overlaps;
mod pipeline;
mod plan;
mod present;
mod reader;
mod receipt;
mod record;
mod room;
mod staged;
pub(crate) mod state;
mod summary;
mod target;
mod traces;
mod users;
mod walk;
mod write;

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, anyhow, bail, ensure};
use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};
use stdx::plural;

pub use archived::Archived;
pub use merge::End;
pub use moment::Moment;
pub use state::Filter;
pub use users::{ReadSettings, Users};

use crate::dataset::Build;
use crate::report::say;
use crate::servers::Servers;
use crate::settings::Settings;
use compare::Clocks;
use copy::Check;
use naming::Naming;
use pipeline::{Interruption, Pipeline};
use plan::{OTHER_DATABASE, Plan, Terms};
use reader::Clock;
use room::Room;
use state::State;
use target::Target;
use write::{Outcome, Writer};

/// How long the target may be without a master.
const FAILOVER: Duration = Duration::from_secs(60);
/// Passes that may be interrupted after they have written something.
const RESTARTS_MAX: usize = 10;

pub enum Source {
    Archive(Box<Archived>),
    Files(local::Files),
    Server(Box<live::Live>),
}

/// What becomes of keys that the target has.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Mode {
    /// They are skipped, but a queue that lacks jobs is a reason to refuse.
    Add,
    Skip,
    Replace,
    /// They gain the elements that they lack.
    Merge(End),
}

impl Mode {
    pub fn new(replaces: bool, merge: Option<End>) -> Mode {
        if replaces { Mode::Replace } else { merge.map_or(Mode::Add, Mode::Merge) }
    }
}

pub struct Restore {
    pub source: Source,
    pub moment: Moment,
    pub filter: Filter,
    pub mode: Mode,
    /// Given if the users and directives are restored too.
    pub settings: Option<Users>,
    pub adds_deleted: bool,
    pub checks_memory: bool,
    pub drops_module_data: bool,
    pub pins_database_0: bool,
    pub is_confirmed: bool,
    /// Where to list the keys that were skipped.
    pub skipped: Option<PathBuf>,
}

/// Drawn only on a terminal.
pub fn progress(template: &str) -> ProgressBar {
    let style = ProgressStyle::with_template(template).expect("the templates are valid");
    ProgressBar::no_length().with_style(style).with_finish(ProgressFinish::AndClear)
}

fn key_progress() -> ProgressBar {
    progress("Writing {wide_bar} {human_pos}/{human_len} keys, {eta} left")
}

impl Restore {
    fn is_copy(&self) -> bool {
        matches!(self.source, Source::Server(_))
    }

    /// Without a `naming`, databases are stored as at the source.
    fn rebuild(&mut self, naming: Option<Naming>, limits: structures::Limits) -> Result<State> {
        let counts_pushes = self.mode == Mode::Merge(End::Auto);
        let build = Build { limits, counts_pushes, ..Build::default() };
        let db = self.filter.db.map(|(from, _)| from);
        let rebuilt = match &mut self.source {
            Source::Archive(source) => archived::rebuild(source, self.moment, db, build),
            Source::Files(files) => files.rebuild(self.moment, db, build),
            Source::Server(live) => live.rebuild(&self.filter, build),
        };
        let rebuilt = rebuilt.context("nothing was written")?;
        // The other databases have lost nothing, so they lack only what the application has deleted.
        let is_undo = rebuilt.undoes_last_flush && self.mode != Mode::Replace && db.is_none();
        if let Some(flushed) = rebuilt.flushed_db.filter(|_| is_undo).map(|db| db as usize) {
            say!("Select:  database {flushed}, which was flushed; --db names another");
            self.filter.db = Some((flushed, flushed));
        }
        let db = self.filter.db;
        let state = State::new(rebuilt, self.filter.clone(), naming);
        if state.items().next().is_none() && self.is_copy() {
            say!("Warning: the source has no keys in the selection.");
        } else if state.items().next().is_none() {
            let sizes: Vec<_> = state
                .sizes
                .iter()
                .map(|(place, keys)| {
                    format!("{} in database {}", plural(keys, "key"), place.number())
                })
                .collect();
            let held = if sizes.is_empty() {
                "no keys; --until or --before-flush chooses an earlier one".into()
            } else {
                sizes.join(", ")
            };
            say!("Warning: the selection is empty. At this point the source has {held}.");
        }
        if let Some(what) = &state.extras.module_data {
            ensure!(
                self.drops_module_data,
                "nothing was written: the source has {what}. --drop-module-data restores the keys alone"
            );
            say!("Warning: the source has {what}. Only the keys are restored.");
        }
        if let Some(flushed) = state.flushed_db.filter(|flushed| {
            db.is_none() && state.sizes.keys().any(|it| it.number() != *flushed as usize)
        }) {
            say!(
                "Warning: other databases are restored too; --db {flushed} restores only the flushed one."
            );
        }
        Ok(state)
    }

    /// With `real_databases`, a cluster's data becomes a file for a single server.
    pub fn into_file(mut self, path: &Path, real_databases: bool) -> Result<()> {
        let shown = path.display();
        ensure!(
            self.mode == Mode::Replace || self.is_confirmed || !path.exists(),
            "{shown} exists; --replace overwrites it"
        );
        ensure!(
            file::directory_of(path).is_dir() && !path.is_dir(),
            "cannot create the file {shown}"
        );
        let state = self.rebuild(real_databases.then(Naming::default), Default::default())?;
        let keys = file::write(&state, path, &key_progress())
            .with_context(|| format!("cannot write {shown}"))?;
        say!("Wrote {} to {shown}.", plural(keys, "key"));
        // The process ends, which frees millions of keys faster.
        std::mem::forget(state);
        Ok(())
    }

    fn settings(&self, state: &State) -> Result<Option<Settings>> {
        let Some(users) = self.settings else { return Ok(None) };
        if let Source::Server(live) = &self.source {
            return Ok(live.settings.as_ref().map(|it| it.0.clone()));
        }
        let mut settings = state.extras.settings.as_deref().map(Settings::parse).transpose()?;
        if let (Source::Archive(source), Users::Newest) = (&self.source, users)
            && !matches!(self.moment, Moment::Newest)
        {
            let newest = archived::newest_users(source, self.moment, self.filter.db.map(|it| it.0));
            let newest = newest.context("nothing was written: cannot read the newest users. --with-old-users takes those of the restored point")?;
            if let Some(users) = newest {
                settings.get_or_insert_default().users = users;
            }
        }
        if settings.is_none() {
            say!(
                "Warning: the source has no users or settings. It gets them once a group with group-settings has changed any."
            );
        }
        Ok(settings)
    }

    pub fn into_servers(mut self, mut servers: Servers) -> Result<()> {
        let skipped = self.skipped.as_ref().map(|path| {
            std::fs::File::create(path).with_context(|| format!("cannot create {}", path.display()))
        });
        let skipped = skipped.transpose()?;
        let mut target = self.ask_target(&mut servers)?;
        // It is not freed: the process ends, which frees millions of keys faster.
        let state = &*Box::leak(self.rebuild(Some(target.naming.clone()), target.limits)?.into());
        let settings = self.settings(state)?;
        let mut plan = self.plan(&mut servers, state, &mut target, settings.as_ref())?;
        summary::plan(&plan, state, settings.as_ref());
        if !self.is_confirmed {
            confirm()?;
        }
        let incomplete = match state.is_live {
            true => "the copy is incomplete, and can be run again",
            false => "the restore is incomplete, and can be run again",
        };
        let mut outcome = Outcome::default();
        let mut write = || {
            if let Some(settings) = &settings {
                persist(&mut servers, "target", |it| users::set_directives(it, settings))?;
            }
            let verdict =
                self.write_keys(&mut servers, (state, &target), &mut plan, &mut outcome)?;
            settings
                .iter()
                .try_for_each(|it| write_users(&mut servers, state, it, plan.replaces()))?;
            anyhow::Ok(verdict)
        };
        let verdict = write().context(incomplete)?;
        summary::writes(&plan, state, &outcome, skipped)?;
        let keeps_record = verdict?;
        if state.is_live {
            summary::compared(&plan);
        }
        if keeps_record {
            summary::record();
        }
        Ok(())
    }

    /// Comes first, because a wrong address or login should not cost a whole replay.
    fn ask_target(&mut self, servers: &mut Servers) -> Result<Target> {
        if let Source::Archive(source) = &mut self.source {
            source.narrow(servers, self.filter.db)?;
        }
        let layout = servers.owners().context("cannot reach the target")?;
        if let Source::Archive(source) = &mut self.source {
            source.target = Some(layout);
        }
        let options = servers.options();
        let mut target = persist(servers, "target", |pipeline| Target::ask(pipeline, &options))?;
        if self.pins_database_0 {
            ensure!(target.naming.is_cluster, "--pin-database-0 needs a cluster as the target");
            target.naming.zero = Some(keyspace::Database::Pinned(0));
        }
        Ok(target)
    }

    /// The plan assumes the limits that the `settings` will give the target.
    fn plan<'a>(
        &self,
        servers: &mut Servers,
        state: &'a State,
        target: &mut Target,
        settings: Option<&Settings>,
    ) -> Result<Plan<'a>> {
        let number = |name: &[u8]| stdx::parse_u64(settings?.directives.get(name)?);
        if let Some(depth) = number(b"list-compress-depth") {
            target.limits.list_compress_depth = depth as u32;
        }
        let room = match self.checks_memory {
            true => number(b"maxmemory").map_or(Room::Configured, Room::Restored),
            false => Room::Unchecked,
        };
        let (clocks, now) = match &self.source {
            Source::Server(live) => (live.clocks(), live.clocks().target.now()),
            _ => (
                Clocks::of_restore(persist(servers, "target", Clock::of)?),
                crate::time::now().max(state.time.unwrap_or(0)),
            ),
        };
        let (mode, adds_deleted) = (self.mode, self.adds_deleted);
        let source = match &self.source {
            Source::Server(live) => live.name,
            _ => state.origin,
        };
        let terms = Terms { source, mode, now, room, clocks, adds_deleted, is_resumed: false };
        let plan = persist(servers, "target", |pipeline| {
            let plan = Plan::make(pipeline, state, target, terms)?;
            let masters = pipeline.lanes.iter().map(|lane| lane.master.address.to_string());
            say!("Target:  {}", Vec::from_iter(masters).join(", "));
            Ok(plan)
        });
        plan.context("nothing was written")
    }

    /// The inner error says what has stayed behind although all writes have succeeded. Otherwise the result is whether the target
    /// keeps a record.
    fn write_keys<'a>(
        &mut self,
        servers: &mut Servers,
        (state, target): (&'a State, &Target),
        plan: &mut Plan<'a>,
        outcome: &mut Outcome,
    ) -> Result<Result<bool>> {
        let progress = key_progress();
        progress.set_length(
            plan.missing + if plan.replaces() { &plan.present } else { &plan.merged }.count(),
        );
        let mut check =
            if let Source::Server(live) = &mut self.source { Some(Check::new(live)) } else { None };
        let (mut restarts, mut written_before) = (0, None);
        let receipts = std::mem::take(&mut plan.receipts);
        let (recorder, has_jobs) = persist(servers, "target", |pipeline| {
            if let Some(before) = written_before.replace(outcome.written) {
                restarts += usize::from(outcome.written > before);
                ensure!(restarts <= RESTARTS_MAX, "the target has failed {RESTARTS_MAX} times");
                let terms = Terms { room: Room::Unchecked, is_resumed: true, ..plan.terms };
                *plan = Plan::make(pipeline, state, target, terms)?;
            }
            let recorder = plan.recorder.clone();
            let mut writer =
                Writer { pipeline, state, plan, recorder, outcome, progress: &progress };
            writer.values()?;
            let has_values =
                check.as_mut().map_or(Ok(true), |it| it.values(writer.pipeline, state, plan))?;
            if has_values {
                writer.jobs()?;
                check.iter_mut().try_for_each(|it| it.jobs(writer.pipeline, state, plan))?;
            }
            for lane in &mut writer.pipeline.lanes {
                receipts.iter().try_for_each(|it| it.leave(lane))?;
            }
            Ok((writer.recorder, has_values))
        })?;
        if let Some(Err(error)) = check.map(|it| it.verdict(plan, outcome, has_jobs)) {
            return Ok(Err(error));
        }
        if plan.stuck.count > 0 {
            return Ok(Err(anyhow!(
                "a stream takes entries only at its end, so these keep their own jobs only:\n{}\n{OTHER_DATABASE}",
                plan.stuck
            )));
        }
        if recorder.is_empty() {
            return Ok(Ok(false));
        }
        persist(servers, "target", |pipeline| recorder.finish(pipeline)).map(Ok)
    }
}

fn write_users(
    servers: &mut Servers,
    state: &State,
    settings: &Settings,
    replaces: bool,
) -> Result<()> {
    let options = servers.options();
    let own = options.login.clone().and_then(|login| login.user).unwrap_or("default".into());
    if settings.users.is_empty() {
        return Ok(());
    }
    persist(servers, "target", |pipeline| {
        let settings =
            overlaps::limit(settings, &state.rotations, &pipeline.lanes[0].master, &options);
        users::set_users(pipeline, &settings, own.as_bytes(), replaces)
    })
}

/// Runs a step on the masters of the source or the target, and again on their successors if a failover interrupts it.
fn persist<T>(
    servers: &mut Servers,
    side: &str,
    mut step: impl FnMut(&mut Pipeline) -> Result<T>,
) -> Result<T> {
    let mut failing_since = None;
    loop {
        let layout = servers.owners().map_err(|error| Interruption(format!("{error:#}")).into());
        let pipeline = layout.and_then(|layout| Pipeline::open(layout.masters, &servers.options()));
        let began = Instant::now();
        let error = match pipeline.and_then(|mut pipeline| step(&mut pipeline)) {
            Err(error) if error.is::<Interruption>() => error,
            done => return done,
        };
        if failing_since.is_none() || began.elapsed() > FAILOVER {
            eprintln!("Waiting for the {side}: {error:#}");
            failing_since = Some(Instant::now());
        }
        if failing_since.is_some_and(|since| since.elapsed() > FAILOVER) {
            return Err(error);
        }
        std::thread::sleep(Duration::from_millis(500));
    }
}

pub fn confirm() -> Result<()> {
    eprint!("Continue? [y/N] ");
    let mut answer = String::new();
    std::io::stdin().read_line(&mut answer)?;
    match answer.as_str() {
        answer if topology::args::is_yes(answer) => Ok(()),
        "" => bail!("nothing was written; --yes goes ahead without asking"),
        _ => bail!("nothing was written"),
    }
}
