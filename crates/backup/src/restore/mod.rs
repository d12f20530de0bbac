//! `redoubt backup restore`: rebuild a moment, show the plan, ask, and write.
//!
//! The archive is read completely, and the target is checked, before the first write.

mod file;
mod moment;
mod pipeline;
mod plan;
pub(crate) mod state;
mod write;

use std::io::{BufWriter, Write};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};

pub use moment::Moment;
pub use state::Filter;

use crate::archive::Archive;
use crate::report::say;
use crate::servers::Servers;
use crate::time;
use pipeline::{Interruption, Pipeline};
use plan::{Plan, show_key};
use state::State;
use write::Outcome;

/// How long the target may be without a master.
const FAILOVER: Duration = Duration::from_secs(60);
/// Passes that may be interrupted after they have written something.
const RESTARTS_MAX: usize = 10;
/// A follower that works is less far behind.
const STALE_MS: i64 = 10_000;
const SKIPPED_SHOWN: usize = 10;

pub struct Restore {
    pub archive: Archive,
    pub moment: Moment,
    pub filter: Filter,
    pub replaces: bool,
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
    fn rebuild(&self) -> Result<State> {
        let index = self.moment.index(&self.archive)?;
        let (point, name) = self.moment.point(&index)?;
        say!("Point:   {name} ({} ago)", time::show_length(time::now() - point.time));
        if let (Moment::BeforeFlush(_), Some(newest)) = (self.moment, index.newest())
            && time::now() - newest > STALE_MS
        {
            say!(
                "Warning: the archive ends at {}, so it lacks any later flush.",
                time::show(newest)
            );
        }
        if !point.is_exact {
            say!(
                "Warning: this time is inexact: the follower was catching up, or slots were moving."
            );
        }
        let progress = progress("{spinner} Reading the archive: {bytes}, {bytes_per_sec}");
        State::rebuild(&self.archive, &index, &point, self.filter.clone(), &progress)
            .context("nothing was written")
    }

    pub fn into_file(self, path: &Path) -> Result<()> {
        let shown = path.display();
        ensure!(
            self.replaces || self.is_confirmed || !path.exists(),
            "{shown} exists; --replace overwrites it"
        );
        ensure!(
            file::directory_of(path).is_dir() && !path.is_dir(),
            "cannot create the file {shown}"
        );
        let state = self.rebuild()?;
        let keys = file::write(&state, path, &key_progress())
            .with_context(|| format!("cannot write {shown}"))?;
        say!("Wrote {keys} keys to {shown}.");
        // The process ends, which frees millions of keys faster.
        std::mem::forget(state);
        Ok(())
    }

    pub fn into_servers(self, mut servers: Servers) -> Result<()> {
        // A wrong address or login should not cost a whole replay.
        servers.owners().context("cannot reach the target")?;
        let skipped = self.skipped.as_ref().map(|path| {
            std::fs::File::create(path).with_context(|| format!("cannot create {}", path.display()))
        });
        let skipped = skipped.transpose()?;
        let state = self.rebuild()?;
        let plan = persist(&mut servers, |pipeline| {
            let plan = Plan::make(pipeline, &state, self.replaces)?;
            let masters: Vec<_> =
                pipeline.lanes.iter().map(|lane| lane.master.address.to_string()).collect();
            say!("Target:  {}", masters.join(", "));
            Ok(plan)
        });
        let plan = plan.context("nothing was written")?;
        describe(&plan, &state);
        if !self.is_confirmed {
            confirm()?;
        }
        let (mut outcome, progress) = (Outcome::default(), key_progress());
        progress.set_length(plan.missing + if plan.replaces { plan.present() } else { 0 });
        let mut restarts = 0;
        persist(&mut servers, |pipeline| {
            restarts += usize::from(outcome.written > 0);
            ensure!(restarts <= RESTARTS_MAX, "the target has failed {RESTARTS_MAX} times");
            write::apply(pipeline, &state, &plan, &mut outcome, &progress)
        })
        .context("the restore is incomplete, and can be run again")?;
        drop(progress);
        if plan.replaces {
            say!("Restored {} keys and deleted {}.", outcome.written, outcome.deleted);
        } else {
            say!("Restored {} keys.", outcome.written);
            if restarts > 0 {
                say!("Keys that were restored before the failover count as skipped.");
            }
            report_skipped(&state, &plan, &outcome, skipped)?;
        }
        std::mem::forget(state);
        Ok(())
    }
}

/// Runs a step on the target's masters, and again on their successors if a failover interrupts it.
fn persist<T>(
    servers: &mut Servers,
    mut step: impl FnMut(&mut Pipeline) -> Result<T>,
) -> Result<T> {
    let mut failing_since = None;
    loop {
        let layout = servers.owners().map_err(|error| Interruption(format!("{error:#}")).into());
        let pipeline = layout.and_then(|layout| Pipeline::open(layout.masters, &servers.options));
        let began = Instant::now();
        let error = match pipeline.and_then(|mut pipeline| step(&mut pipeline)) {
            Err(error) if error.is::<Interruption>() => error,
            done => return done,
        };
        if failing_since.is_none() || began.elapsed() > FAILOVER {
            eprintln!("Waiting for the target: {error:#}");
            failing_since = Some(Instant::now());
        }
        if failing_since.is_some_and(|since| since.elapsed() > FAILOVER) {
            return Err(error);
        }
        std::thread::sleep(Duration::from_millis(500));
    }
}

fn describe(plan: &Plan, state: &State) {
    say!("Add:     {} keys that the target lacks", plan.missing);
    if plan.replaces {
        say!("Replace: {} keys that it has", plan.present());
        say!("Delete:  {} keys that did not exist then, or have expired since", plan.extra);
    } else {
        say!("Skip:    {} keys that it has; they keep their present values", plan.present());
    }
    if plan.expired > 0 {
        say!("Omit:    {} keys that have expired since", plan.expired);
    }
    if !state.libraries.is_empty() {
        say!("Load:    {} function libraries", state.libraries.len());
    }
    say!("The restore is not atomic, and jobs that have finished since may return.");
}

fn confirm() -> Result<()> {
    eprint!("Continue? [y/N] ");
    let mut answer = String::new();
    std::io::stdin().read_line(&mut answer)?;
    match answer.trim().to_lowercase().as_str() {
        "y" | "yes" => Ok(()),
        _ if answer.is_empty() => bail!("nothing was written; --yes restores without asking"),
        _ => bail!("nothing was written"),
    }
}

fn report_skipped(
    state: &State,
    plan: &Plan,
    outcome: &Outcome,
    file: Option<std::fs::File>,
) -> Result<()> {
    let count = plan.present() + outcome.appeared.len() as u64;
    if count == 0 {
        return Ok(());
    }
    let all = || {
        let present = state.databases().into_iter().flat_map(|db| {
            let entries = state.entries(db).filter(|entry| plan.is_present(entry));
            entries.map(move |entry| (db, entry.key()))
        });
        present.chain(outcome.appeared.iter().map(|(db, key)| (*db, &key[..])))
    };
    say!("Skipped {count} keys that the target has:");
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
