//! Runs random seeds of the simulator on all cores, replays one, or prints simulated figures.
#![allow(clippy::disallowed_types, clippy::disallowed_methods)] // The runner is outside the worlds.

use clap::{Parser, ValueEnum};
use sim::group::figures::{Times, plain_failover};
use sim::{Report, World, cluster, group, median, replay, storage, sync, traffic};
use std::collections::BTreeSet;
use std::process::ExitCode;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::time::{Duration, Instant};

/// Runs real servers in a simulated world. The default set-up is a Sentinel group.
#[derive(Parser)]
struct Arguments {
    /// Run clusters.
    #[arg(long, group = "setup")]
    cluster: bool,
    /// Run slot migrations with killed nodes.
    #[arg(long, group = "setup")]
    moves: bool,
    /// Run durability and replication without sentinels.
    #[arg(long, group = "setup")]
    data: bool,
    /// Run `replication-mode sync` and check that the clients' history is linearizable.
    #[arg(long, group = "setup", value_name = "TOPOLOGY")]
    sync: Option<sync::Topology>,
    /// Run the seeds of --sync in async mode, where many must fail.
    #[arg(long = "async", requires = "sync")]
    is_async: bool,
    /// Run the seeds of --sync under `replication-mode auto`.
    #[arg(long, requires = "sync", conflicts_with = "is_async")]
    auto: bool,
    /// Run lasting faults under `async` and `auto`, and check that `auto` serves wherever `async` does.
    #[arg(long, group = "setup")]
    availability: bool,
    /// Run --sync with `group-settings yes`, and check that no revoked login returns. Most seeds of a cluster do so anyway.
    #[arg(long, requires = "sync")]
    settings: bool,
    /// Run the faults of --sync behind a router and check that every request is applied once.
    #[arg(long, group = "setup", value_name = "TOPOLOGY")]
    replay: Option<sync::Topology>,
    /// Run the seeds of --replay without this safeguard, where many must fail.
    #[arg(long, requires = "replay", value_parser = ["fence", "record", "watch-search"])]
    without: Option<String>,
    /// Run groups of `redoubt node`: founding, machine faults, and changes of users and settings.
    #[arg(long, group = "setup", group = "machines")]
    node: bool,
    /// Run groups of `redoubt node --shards`: founding, resizing, spares, and faults of machines and zones.
    #[arg(long, group = "setup", group = "machines")]
    shards: bool,
    /// Run groups of `redoubt node` with two sites: faults of the link, switches and takeovers.
    #[arg(long, group = "setup")]
    sites: bool,
    /// Run --node or --shards with a fault of one machine that never heals.
    #[arg(long, requires = "machines")]
    lasting: bool,
    /// Print all traffic of an idle cluster of whole nodes, in both replication modes.
    #[arg(long, group = "setup", value_name = "NODES", value_parser = clap::value_parser!(u8).range(6..))]
    sync_traffic: Option<u8>,
    /// Print the timings of Sentinel failovers.
    #[arg(long, group = "setup")]
    timings: bool,
    /// Print how long clients of `redoubt node` pause when a machine fails, over --seeds seeds. A text chooses the rows that contain it.
    #[arg(long, group = "setup", value_name = "TEXT", num_args = 0..=1, default_missing_value = "")]
    pauses: Option<String>,
    /// Print the bus traffic of a cluster of this size.
    #[arg(long, group = "setup", value_name = "NODES", value_parser = clap::value_parser!(u16).range(6..=16384))]
    traffic: Option<u16>,
    /// The node timeout for --traffic and --sync-traffic.
    #[arg(long, value_name = "MS", default_value_t = 15_000, value_parser = clap::value_parser!(u64).range(100..))]
    timeout: u64,
    /// The number of seeds.
    #[arg(long, default_value_t = 100)]
    seeds: u64,
    /// Start new seeds for this long instead.
    #[arg(long, conflicts_with = "seeds")]
    seconds: Option<u64>,
    /// The first seed.
    #[arg(long, default_value_t = 1)]
    first: u64,
    /// Replay this seed and print its log.
    #[arg(long)]
    seed: Option<u64>,
    /// Seeds to run at a time [default: one per core].
    #[arg(long)]
    jobs: Option<std::num::NonZero<usize>>,
}

type Run<'a> = &'a (dyn Fn(u64) -> World + Sync + std::panic::RefUnwindSafe);

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    if cfg!(panic = "abort") {
        eprintln!("The simulator unwinds killed processes. Use `cargo xtask sim`, not --release.");
        return ExitCode::from(2);
    }
    if let Some(text) = &arguments.pauses {
        let all = arguments.first..arguments.first + arguments.seeds;
        let seeds = arguments.seed.map_or(all, |seed| seed..seed + 1);
        print!("{}", sim::pauses::table(text, seeds, arguments.seed.is_some()));
        return ExitCode::SUCCESS;
    }
    let (flag, run): (&str, Run) = match arguments {
        Arguments { cluster: true, .. } => (" --cluster", &cluster::chaos::run),
        Arguments { node: true, lasting: true, .. } => {
            (" --node --lasting", &sim::machines::run_lasting)
        }
        Arguments { shards: true, lasting: true, .. } => {
            (" --shards --lasting", &sim::shards::run_lasting)
        }
        Arguments { node: true, .. } => (" --node", &sim::machines::run),
        Arguments { sites: true, .. } => (" --sites", &sim::machines::sites::run),
        Arguments { shards: true, .. } => (" --shards", &sim::shards::run),
        Arguments { moves: true, .. } => (" --moves", &cluster::moves::run),
        Arguments { data: true, .. } => (" --data", &storage::chaos::run),
        Arguments { availability: true, .. } => (" --availability", &sync::availability::run),
        Arguments { sync: Some(topology), is_async, auto, settings: shares_settings, .. } => {
            let name = topology.to_possible_value().expect("no topology is hidden");
            let (mode, flag) = match (is_async, auto) {
                (true, _) => (sync::Mode::Async, " --async"),
                (_, true) => (sync::Mode::Auto, " --auto"),
                _ => (sync::Mode::Sync, ""),
            };
            let settings = if shares_settings { " --settings" } else { "" };
            (&format!(" --sync {}{flag}{settings}", name.get_name()), &move |seed| {
                sync::run(&sync::Options {
                    mode,
                    shares_settings: shares_settings
                        || (topology == sync::Topology::Cluster && !is_async && seed % 4 != 1),
                    ..sync::Options::new(topology, seed)
                })
            })
        }
        Arguments { replay: Some(topology), ref without, .. } => {
            let name = topology.to_possible_value().expect("no topology is hidden");
            let flaw = without.as_deref().and_then(|name| name.parse().ok());
            let flag =
                without.as_ref().map(|name| format!(" --without {name}")).unwrap_or_default();
            (&format!(" --replay {}{flag}", name.get_name()), &move |seed| {
                replay::run(topology, seed, flaw)
            })
        }
        _ => ("", &group::chaos::run),
    };
    let mut is_clean = true;
    if let Some(nodes) = arguments.traffic {
        for replicas in [false, true] {
            println!(
                "{nodes} nodes, replicas {replicas}: {:?}",
                traffic::measure(nodes.into(), replicas, arguments.timeout)
            );
        }
    } else if let Some(nodes) = arguments.sync_traffic {
        for mode in [sync::Mode::Async, sync::Mode::Sync] {
            let bytes = sync::idle_traffic(nodes.into(), arguments.timeout, mode);
            println!("{mode:?}: {bytes} bytes per node and second");
        }
    } else if arguments.timings {
        print_timings(arguments.seeds);
    } else if let Some(seed) = arguments.seed {
        let mut world = run(seed);
        println!(
            "{}{}fingerprint {:016x}",
            world.log_text(),
            world.report(),
            world.sim.fingerprint()
        );
        is_clean = world.is_clean();
    } else {
        is_clean = run_seeds(&arguments, flag, run);
    }
    if is_clean { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// The report and the first violation of a seed.
fn outcome(run: Run, seed: u64) -> (Report, Option<String>) {
    let result = std::panic::catch_unwind(|| {
        let mut world = run(seed);
        (world.report(), world.violations().first().cloned())
    });
    result.unwrap_or_else(|_| (Report::default(), Some("the scenario panicked".into())))
}

fn run_seeds(arguments: &Arguments, flag: &str, run: Run) -> bool {
    let (started, next) = (Instant::now(), AtomicU64::new(0));
    let next_seed = || {
        let index = next.fetch_add(1, Relaxed);
        let goes_on = arguments
            .seconds
            .map_or(index < arguments.seeds, |seconds| started.elapsed().as_secs() < seconds);
        goes_on.then_some(arguments.first + index)
    };
    let (mut total, mut running, mut clean, mut failed) =
        (Report::default(), BTreeSet::new(), 0, 0);
    std::thread::scope(|scope| {
        let (sender, news) = channel();
        let jobs =
            arguments.jobs.or(std::thread::available_parallelism().ok()).map_or(1, usize::from);
        for sender in vec![sender; jobs] {
            scope.spawn(move || {
                while let Some(seed) = next_seed() {
                    let _ = sender.send((seed, None));
                    let _ = sender.send((seed, Some(outcome(run, seed))));
                }
            });
        }
        loop {
            match news.recv_timeout(Duration::from_secs(60)) {
                Ok((seed, None)) => drop(running.insert(seed)),
                Ok((seed, Some((report, violation)))) => {
                    running.remove(&seed);
                    total.add(report);
                    if let Some(why) = violation {
                        eprintln!(
                            "seed {seed}: {why}\n  replay: cargo xtask sim{flag} --seed {seed}"
                        );
                        failed += 1;
                    } else {
                        clean += 1;
                    }
                }
                Err(RecvTimeoutError::Timeout) => {
                    eprintln!(
                        "Still running {running:?}. If the CPU is idle, a simulated thread waits while holding a real lock."
                    );
                }
                Err(RecvTimeoutError::Disconnected) => return,
            }
        }
    });
    println!(
        "{total}{clean} seeds clean, {failed} failed, in {:.1} s",
        started.elapsed().as_secs_f64()
    );
    failed == 0
}

fn print_timings(seeds: u64) {
    for (down_after, crash_grace) in [(5000, 200), (5000, 0), (500, 0), (100, 0), (100, 200)] {
        let measure = |seed| {
            plain_failover(&group::Options { seed, down_after, crash_grace, ..Default::default() })
        };
        let times: Vec<Times> = (1..=seeds).map(measure).collect();
        let ms = |phase: fn(&Times) -> u64| {
            let longest = times.iter().map(phase).max().unwrap_or(0);
            format!(
                "{:.1} (max {:.1})",
                median(times.iter().map(phase).collect()) as f64 / 1e3,
                longest as f64 / 1e3
            )
        };
        println!(
            "kill -9, down-after {down_after}, crash-grace {crash_grace}, median ms: to +odown {}, \
             from there to +switch-master {}, to writable {}, until all know {}",
            ms(|times| times.to_odown),
            ms(|times| times.to_switch),
            ms(|times| times.to_writable),
            ms(|times| times.to_all),
        );
    }
}
