//! `redoubt drill`: injects faults into a throw-away group and counts what its clients lose.
//!
//! A round is one fault from the [`schedule`]: the [`load`] starts on a healthy [`group`], the fault is injected and
//! repaired, the group recovers, and every acknowledged write is looked up. All traffic crosses the [`network`]'s
//! proxies. Only signals, configuration files and common commands are used, so the same drill runs on Redis and Valkey.

mod group;
mod health;
mod load;
mod network;
pub(crate) mod options;
mod process;
mod report;
mod router;
mod schedule;

use std::ffi::OsString;
use std::io::{self, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::{Duration, Instant, UNIX_EPOCH};

use indicatif::{ProgressBar, ProgressStyle};
use rustix::process::Signal;
use signal_hook::consts::{SIGHUP, SIGINT, SIGTERM};

use group::Group;
use load::{Ledger, Load};
use options::{Mode, Options};
use report::{Report, Round};
use router::Application;
use schedule::{Fault, Kind, Role};

/// How long the load runs before a fault and after the recovery.
const CALM: Duration = Duration::from_millis(300);

/// Runs `redoubt drill`. Must be called on the main thread, which the servers do not outlive.
pub fn main(args: Vec<OsString>) -> ExitCode {
    let options: Options = match crate::up::parse_options("redoubt drill", args) {
        Ok(options) => options,
        Err(code) => return code,
    };
    run(&options).unwrap_or_else(|error| {
        eprintln!("redoubt drill: {error}");
        ExitCode::from(2)
    })
}

fn run(options: &Options) -> io::Result<ExitCode> {
    options.check().map_err(io::Error::other)?;
    let interrupted = Arc::new(AtomicBool::new(false));
    for signal in [SIGINT, SIGTERM, SIGHUP] {
        signal_hook::flag::register(signal, Arc::clone(&interrupted))?;
    }
    let dir = tempfile::Builder::new()
        .prefix("redoubt-drill-")
        .permissions(PermissionsExt::from_mode(0o700))
        .tempdir()?;
    let seed = options
        .seed
        .unwrap_or_else(|| UNIX_EPOCH.elapsed().unwrap_or_default().subsec_micros().into());
    let mut report = Report::new(options, seed);

    let style = ProgressStyle::with_template("[{bar:24}] {pos}/{len} {elapsed} {wide_msg}")
        .map_err(io::Error::other)?;
    let bar = ProgressBar::new(options.faults.into()).with_style(style.progress_chars("#."));
    bar.enable_steady_tick(Duration::from_millis(250));
    let outcome = drill(options, dir.path(), interrupted, &bar, &mut report);
    bar.finish_and_clear();

    let has_failed =
        outcome.as_ref().is_err_and(|error| error.kind() != io::ErrorKind::Interrupted);
    if options.keep || has_failed || (options.mode() != Mode::Async && !report.is_clean()) {
        eprintln!("The servers' logs and files are in {}", dir.keep().display());
    }
    report.error = outcome.as_ref().err().map(ToString::to_string);
    if options.json {
        writeln!(io::stdout(), "{}", serde_json::to_string_pretty(&report)?)?;
    } else if !report.rounds.is_empty() {
        write!(io::stdout(), "{}", report.table())?;
    }
    outcome.map(|()| if report.is_clean() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

fn drill(
    options: &Options,
    dir: &Path,
    interrupted: Arc<AtomicBool>,
    bar: &ProgressBar,
    report: &mut Report,
) -> io::Result<()> {
    bar.set_message("starting the servers");
    let mut group = Group::start(options, dir, interrupted)?;
    report.server = group.wait("reading the version", health::version)?;
    let mut ledgers = Vec::new();
    for (number, fault) in schedule::faults(options, report.seed).enumerate() {
        bar.set_message(format!(
            "{}; {} of {} writes lost",
            fault.title(),
            report.total.lost,
            report.total.acknowledged
        ));
        let round = play(&mut group, number, &fault, &mut ledgers)?;
        if bar.is_hidden() {
            eprintln!("{}/{} {}", number + 1, options.faults, round.line());
        }
        report.add(round);
        bar.inc(1);
    }
    bar.set_message("checking all writes again");
    report.add_lost_later(count_lost(&mut group, &mut ledgers)?);
    Ok(())
}

/// One round. Its surviving writes are added to `ledgers`.
fn play(
    group: &mut Group<'_>,
    number: usize,
    fault: &Fault,
    ledgers: &mut Vec<Ledger>,
) -> io::Result<Round> {
    let load = Load::start(group, number);
    let application =
        group.router.as_ref().map(|router| Application::start(group, router.port.private, number));
    let all_have_written_since = |since| {
        load.all_have_written_since(since)?;
        application.iter().try_for_each(|application| application.has_written_since(since))
    };
    group.wait("starting the clients", |_| all_have_written_since(load.started))?;
    group.sleep(CALM)?;
    let master = group.wait("waiting for a healthy group", health::masters)?[fault.shard];
    let replicas: Vec<usize> = group.shard(fault.shard).filter(|node| *node != master).collect();
    let victim = if fault.role == Role::Master { master } else { replicas[fault.replica] };
    let node = group.nodes[victim].name.clone();

    let began = Instant::now();
    inject(group, fault, victim)?;
    let what = format!("recovering from fault {} ({}, {node})", number + 1, fault.title());
    group.wait(&what, health::masters)?;
    let recovered = Instant::now();
    group.wait(&what, |_| all_have_written_since(recovered))?;
    group.sleep(CALM)?;

    let (mut counts, outage, mut written) =
        load.finish(began, (fault.kind == Kind::Partition).then_some(victim));
    counts.router = application.map(|application| application.finish(group)).transpose()?;
    counts.lost = count_lost(group, &mut written)?;
    ledgers.extend(written);
    Ok(Round { fault: *fault, node, counts, outage_ms: outage.as_millis() as u64 })
}

/// Injects the fault, waits, and repairs it.
fn inject(group: &mut Group<'_>, fault: &Fault, victim: usize) -> io::Result<()> {
    let duration = Duration::from_millis(fault.duration_ms);
    match fault.kind {
        Kind::Kill | Kind::EmptyRestart => {
            group.nodes[victim].kill();
            if fault.kind == Kind::EmptyRestart {
                group.nodes[victim].delete_data()?;
            }
            group.sleep(duration)?;
            group.start_node(victim)
        }
        Kind::Stall => {
            group.nodes[victim].signal(Signal::STOP)?;
            group.sleep(duration)?;
            group.nodes[victim].signal(Signal::CONT)
        }
        Kind::Partition => {
            group.network.isolate(Some(group.machines[victim]));
            let slept = group.sleep(duration);
            group.network.isolate(None);
            slept
        }
    }
}

/// Counts the writes that the masters lack, and removes them from the ledgers.
fn count_lost(group: &mut Group<'_>, ledgers: &mut [Ledger]) -> io::Result<u64> {
    let mut lost = 0;
    for ledger in ledgers {
        let surviving = group.wait("looking up the writes", |group| {
            let master = health::masters(group)?[ledger.shard];
            ledger.surviving(&mut group.connect(&group.nodes[master])?, group.options.cluster)
        })?;
        lost += (ledger.values.len() - surviving.len()) as u64;
        ledger.values = surviving;
    }
    Ok(lost)
}
