//! `redoubt backup restore`: rebuild a moment, show the plan, ask, and write.
//!
//! The source is read completely, and the target is checked, before the first write.

mod archived;
mod compare;
pub(crate) mod copy;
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
mod staged;
pub(crate) mod state;
mod target;
mod write;

use std::io::{BufWriter, Write};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};
use stdx::{counted, plural};
use structures::ValueRef;

pub use archived::Archived;
pub use merge::End;
pub use moment::Moment;
pub use state::Filter;

use crate::dataset::Build;
use crate::report::say;
use crate::servers::Servers;
use crate::settings::Settings;
use naming::Naming;
use pipeline::{Interruption, Pipeline};
use plan::{Plan, Room, show_key};
use state::State;
use target::Target;
use write::Outcome;

/// How long the target may be without a master.
const FAILOVER: Duration = Duration::from_secs(60);
/// Passes that may be interrupted after they have written something.
const RESTARTS_MAX: usize = 10;
const SKIPPED_SHOWN: usize = 10;

pub enum Source {
    Archive(Box<Archived>),
    Files(local::Files),
    Server(Box<live::Live>),
}

/// What becomes of keys that the target has.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Mode {
    Skip,
    Replace,
    /// Lists are merged, and other keys skipped.
    Merge(End),
}

impl Mode {
    pub fn new(replaces: bool, merge: Option<End>) -> Mode {
        if replaces { Mode::Replace } else { merge.map_or(Mode::Skip, Mode::Merge) }
    }
}

pub struct Restore {
    pub source: Source,
    pub moment: Moment,
    pub filter: Filter,
    pub mode: Mode,
    pub with_settings: bool,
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
        let build = Build { limits, counts_pushes: self.mode == Mode::Merge(End::Auto) };
        let db = self.filter.db.map(|(from, _)| from);
        let rebuilt = match &mut self.source {
            Source::Archive(source) => archived::rebuild(source, self.moment, db, build),
            Source::Files(files) => files.rebuild(self.moment, db, build),
            Source::Server(live) => live.rebuild(&self.filter, build),
        };
        let rebuilt = rebuilt.context("nothing was written")?;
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
        if self.with_settings && state.extras.settings.is_none() {
            say!(
                "Warning: the source has no users or settings. It gets them once a group with group-settings has changed any."
            );
        }
        state
            .extras
            .settings
            .as_deref()
            .filter(|_| self.with_settings)
            .map(Settings::parse)
            .transpose()
    }

    pub fn into_servers(mut self, mut servers: Servers) -> Result<()> {
        self.write(&mut servers).map(std::mem::forget)
    }

    fn write(&mut self, servers: &mut Servers) -> Result<(State, Plan)> {
        if let Source::Archive(source) = &mut self.source {
            source.narrow(servers, self.filter.db)?;
        }
        // A wrong address or login should not cost a whole replay.
        let layout = servers.owners().context("cannot reach the target")?;
        if let Source::Archive(source) = &mut self.source {
            source.target = Some(layout);
        }
        let skipped = self.skipped.as_ref().map(|path| {
            std::fs::File::create(path).with_context(|| format!("cannot create {}", path.display()))
        });
        let skipped = skipped.transpose()?;
        let options = servers.options();
        let mut target = persist(servers, "target", |pipeline| Target::ask(pipeline, &options))?;
        if self.pins_database_0 {
            ensure!(target.naming.is_cluster, "--pin-database-0 needs a cluster as the target");
            target.naming.zero = Some(keyspace::Database::Pinned(0));
        }
        let state = self.rebuild(Some(target.naming.clone()), target.limits)?;
        let settings = self.settings(&state)?;
        let number = |name: &[u8]| stdx::parse_u64(settings.as_ref()?.directives.get(name)?);
        if let Some(depth) = number(b"list-compress-depth") {
            target.limits.list_compress_depth = depth as u32;
        }
        let room = if self.checks_memory {
            number(b"maxmemory").map_or(Room::Configured, Room::Restored)
        } else {
            Room::Unchecked
        };
        let plan = persist(servers, "target", |pipeline| {
            let now = match &self.source {
                Source::Server(live) => live.reader.clock.now(),
                _ => crate::time::now().max(state.time.unwrap_or(0)),
            };
            let plan = Plan::make(pipeline, &state, &target, (self.mode, now), room)?;
            let masters: Vec<_> =
                pipeline.lanes.iter().map(|lane| lane.master.address.to_string()).collect();
            say!("Target:  {}", masters.join(", "));
            Ok(plan)
        });
        let plan = plan.context("nothing was written")?;
        describe(&plan, &state, settings.as_ref(), self.is_copy());
        if !self.is_confirmed {
            confirm()?;
        }
        let (mut outcome, progress) = (Outcome::default(), key_progress());
        progress.set_length(plan.missing + if plan.replaces() { plan.present() } else { 0 });
        let merge = if self.is_copy() { ledger::merge } else { merge::merge };
        let (mut restarts, run_id) = (0, u64::from_le_bytes(crate::random_bytes()));
        let user = options.login.clone().and_then(|login| login.user).unwrap_or("default".into());
        persist(servers, "target", |pipeline| {
            restarts += usize::from(outcome.written > 0);
            ensure!(restarts <= RESTARTS_MAX, "the target has failed {RESTARTS_MAX} times");
            settings.iter().try_for_each(|it| write::directives(pipeline, it))?;
            write::apply(pipeline, &state, &plan, (run_id, merge), &mut outcome, &progress)?;
            let Some(settings) = &settings else { return Ok(()) };
            let settings =
                overlaps::limit(settings, &state.rotations, &pipeline.lanes[0].master, &options);
            write::users(pipeline, &settings, user.as_bytes(), plan.replaces())
        })
        .context(match self.is_copy() {
            true => "the copy is incomplete, and can be run again",
            false => "the restore is incomplete, and can be run again",
        })?;
        drop(progress);
        let done = if self.is_copy() { "Copied" } else { "Restored" };
        if plan.replaces() {
            say!("{done} {} and deleted {}.", plural(outcome.written, "key"), outcome.deleted);
        } else {
            say!("{done} {}.", plural(outcome.written, "key"));
            if let Mode::Merge(_) = plan.mode {
                say!(
                    "Merged {} list elements. Any others are still queued, or were merged by an earlier run.",
                    outcome.merged
                );
            }
            if restarts > 0 {
                say!("Keys that were restored before the failover count as skipped.");
            }
            // A copy compares those keys instead.
            if !self.is_copy() {
                report_skipped(&state, &plan, &outcome, skipped)?;
            }
        }
        Ok((state, plan))
    }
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

fn describe(plan: &Plan, state: &State, settings: Option<&Settings>, is_copy: bool) {
    say!("Add:     {} that the target lacks", plural(plan.missing, "key"));
    if plan.replaces() {
        say!("Replace: {} that it has", plural(plan.present(), "key"));
        let which = |verb| match is_copy {
            true => "that the source lacks".into(),
            false => format!("that did not exist then, or {verb} expired since"),
        };
        let (one, many) = (format!("key {}", which("has")), format!("keys {}", which("have")));
        say!("Delete:  {}", counted(plan.extra, &one, &many));
    } else {
        say!(
            "Skip:    {}",
            counted(
                plan.present() - plan.merged,
                "key that it has; it keeps its present value",
                "keys that it has; they keep their present values"
            )
        );
    }
    if plan.mode == Mode::Skip
        && !is_copy
        && state
            .items()
            .any(|it| matches!(it.entry.value(), ValueRef::List(_)) && plan.is_present(it.entry))
    {
        say!("Hint:    lists are among them; --merge puts their old elements back");
    }
    if plan.merged > 0 {
        say!("Merge:   {} that it has", plural(plan.merged, "list"));
    }
    if let routed @ [_, ..] = &state.routed()[..] {
        say!(
            "Router:  clients reach the databases {routed:?} through `redoubt router` or the client port of `redoubt node`"
        );
    }
    if let Some(Settings { users, directives }) = settings {
        say!(
            "Set:     {}, and {} had then",
            plural(directives.len(), "directive"),
            counted(
                users.len(),
                "user with the passwords that it",
                "users with the passwords that they"
            )
        );
        say!("Warning: the password that you have just used may stop working.");
    }
    if plan.expired > 0 {
        say!("Omit:    {} expired since", counted(plan.expired, "key that has", "keys that have"));
    }
    if !state.extras.libraries.is_empty() {
        say!("Load:    {}", plural(state.extras.libraries.len(), "function library"));
    }
    if !is_copy {
        say!("The restore is not atomic, and jobs that have finished since may return.");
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

fn report_skipped(
    state: &State,
    plan: &Plan,
    outcome: &Outcome,
    file: Option<std::fs::File>,
) -> Result<()> {
    let count = plan.present() - plan.merged + outcome.appeared.len() as u64;
    if count == 0 {
        return Ok(());
    }
    let all = || {
        let present = state
            .items()
            .filter(|item| plan.is_present(item.entry) && plan.merges(state, item).is_none());
        let appeared = outcome.appeared.iter().map(|(db, key)| (*db, key.into()));
        present.map(|item| (item.db, item.key)).chain(appeared).map(|(db, stored)| {
            let (place, key) = naming::Place::of(state.target.is_cluster, db, &stored);
            (place.number(), key.to_vec())
        })
    };
    say!("Skipped {} that the target has:", plural(count, "key"));
    all().take(SKIPPED_SHOWN).for_each(|(db, key)| say!("  db {db} {}", show_key(&key)));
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
