//! `cargo xtask bench`: figures beside redis-server's, from the same run on the same machine.
//!
//! Servers under comparison run interleaved, round by round, so that a noisy minute hits all of them. Each figure that the
//! project has promised stands beside its bound. Results go to `target/bench`.

mod aof;
mod backup;
mod big_values;
mod cache_and_queue;
mod cluster;
mod durability;
mod durable;
mod failover;
mod growth;
mod load;
mod memory;
mod mixes;
mod pages;
mod pauses;
mod peers;
mod probe;
mod replay;
mod report;
mod results;
mod router;
mod scrape;
mod shapes;
mod stalls;
mod subscribers;
mod sync;
mod sync_mode;
mod tasks;
mod throughput;
pub mod training;
mod types;
mod width;

pub use sync_mode::{TIMEOUT, retry};

use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context as _, Result, bail};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use crate::server::Program;
use crate::{e2e, paths, recipe};

/// What the command line says.
#[derive(clap::Args)]
pub struct Options {
    /// Some of peers, width, throughput, types, memory, cache-and-queue, growth, stalls, sync, sync-mode, durable, router, replay, subscribers, pauses, scrape, durability, big-values, shapes, aof, backup, failover, cluster, tasks; all of them when left out.
    names: Vec<String>,
    /// Rounds (peers, throughput) or runs (failover).
    #[arg(long)]
    rounds: Option<usize>,
    /// The server under test; the default is the release build of redoubt, or $REDOUBT_BIN. `redis-server` proves the tool.
    #[arg(long)]
    program: Option<String>,
    /// Measures the image's profile-guided binary, against its targets. It is built first, unless $REDOUBT_BIN names it.
    #[arg(long, conflicts_with = "program")]
    pgo: bool,
    /// Small sizes, for a quick look.
    #[arg(long)]
    quick: bool,
    /// MiB of data (durability; 2048 when left out).
    #[arg(long)]
    size: Option<u64>,
    /// Clients that each ask 2000 times a second (durability).
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u8).range(1..))]
    clients: u8,
    /// An error when a bound is missed.
    #[arg(long)]
    strict: bool,
    /// Measures nothing, and rewrites the manual's charts and tables from the results that earlier runs saved in DIR.
    #[arg(long, value_name = "DIR", exclusive = true)]
    redraw: Option<PathBuf>,
    #[command(flatten)]
    peers: peers::Options,
}

/// What a measurement is given.
struct Setting {
    redis: Program,
    ours: Program,
    /// True when the product is measured (not redis-server in its place).
    product: bool,
    rounds: Option<usize>,
    quick: bool,
    size: Option<u64>,
    clients: usize,
    peers: peers::Options,
    pgo: bool,
    /// `None` for a run that is unfit for the manual.
    store: Option<results::Store>,
}

type Measurement = fn(&Setting) -> Result<report::Report>;

/// All measurements.
const ALL: &[(&str, Measurement)] = &[
    ("peers", peers::run),
    ("width", width::run),
    ("throughput", throughput::run),
    ("types", types::run),
    ("memory", memory::run),
    ("cache-and-queue", cache_and_queue::run),
    ("growth", growth::run),
    ("stalls", stalls::run),
    ("sync", sync::run),
    ("sync-mode", sync_mode::run),
    ("durable", durable::run),
    ("router", router::run),
    ("replay", replay::run),
    ("subscribers", subscribers::run),
    ("pauses", pauses::run),
    ("scrape", scrape::run),
    ("durability", durability::run),
    ("big-values", big_values::run),
    ("shapes", shapes::run),
    ("aof", aof::run),
    ("backup", backup::run),
    ("failover", failover::run),
    ("cluster", cluster::run),
    ("tasks", tasks::run),
];

/// Installs Python packages into images, so it needs the network of the machine.
const NEEDS_NETWORK: &str = "tasks";

/// Set for a run that has a network of its own.
const OWN_NETWORK: &str = "REDOUBT_BENCH_OWN_NETWORK";

/// Runs the measurements.
pub fn run(options: &Options) -> Result<()> {
    if let Some(directory) = &options.redraw {
        return pages::redraw(directory);
    }
    if let Some(unknown) =
        options.names.iter().find(|name| ALL.iter().all(|(known, _)| known != name))
    {
        bail!("there is no measurement {unknown:?}");
    }
    let is_wanted =
        |name: &str| options.names.is_empty() || options.names.iter().any(|one| one == name);
    e2e::install_tools()?;
    if options.pgo && paths::given_binary().is_none() {
        paths::set_redoubt_binary(recipe::build(&recipe::Options {
            is_static: true,
            ..Default::default()
        })?);
    }
    if options.program.is_none() {
        e2e::build_product()?;
    }
    if ["peers", "width", "cache-and-queue", "sync-mode", "durable"].into_iter().any(is_wanted) {
        // While the network is still reachable.
        crate::newer::install()?;
    }
    if is_wanted("peers") {
        e2e::node_packages("js")?;
        e2e::python_environment()?;
    }
    if is_wanted("router") {
        router::install()?;
    }
    if is_wanted("pauses") {
        pauses::install()?;
    }
    let files = getrlimit(Resource::Nofile);
    setrlimit(Resource::Nofile, Rlimit { current: files.maximum, ..files })?;
    let isolated = std::env::var_os(OWN_NETWORK).is_some();
    let isolates = !isolated && rustix::process::geteuid().is_root();
    if isolates && options.names != [NEEDS_NETWORK] {
        run_in_own_network()?;
        if !is_wanted(NEEDS_NETWORK) {
            return Ok(());
        }
    }
    let ours = match &options.program {
        Some(line) => Program::parse(line)?,
        None => Program::redoubt()?,
    };
    let is_for_manual =
        options.program.is_none() && !options.quick && options.peers.peer == peers::PEERS;
    let setting = Setting {
        store: is_for_manual
            .then(|| results::Store::of(&paths::redoubt_binary(), options.pgo))
            .transpose()?,
        redis: Program::redis()?,
        ours,
        product: options.program.is_none(),
        rounds: options.rounds,
        quick: options.quick,
        size: options.size,
        clients: options.clients.into(),
        pgo: options.pgo,
        peers: options.peers.clone(),
    };
    let chosen: Vec<_> = ALL
        .iter()
        .filter(|(name, _)| is_wanted(name))
        .filter(|(name, _)| if *name == NEEDS_NETWORK { !isolated } else { !isolates })
        .collect();
    // These do not time the filling of large data sets.
    if !setting.quick
        && !chosen.iter().all(|(name, _)| {
            matches!(
                *name,
                "peers"
                    | "width"
                    | "types"
                    | "sync-mode"
                    | "durable"
                    | "router"
                    | "replay"
                    | "subscribers"
                    | "pauses"
            )
        })
    {
        touch_memory()?;
    }
    measure_all(&setting, &chosen, options.strict)
}

fn measure_all(setting: &Setting, chosen: &[&(&str, Measurement)], strict: bool) -> Result<()> {
    let (mut met, mut missed) = (0, 0);
    for (name, measure) in chosen {
        println!("bench: {name}");
        let stolen = probe::Stolen::so_far()?;
        let mut report = measure(setting)?;
        // `peers` has saved each of its parts.
        if let Some(store) = setting.store.as_ref().filter(|_| *name != "peers") {
            store.save(name, report.section())?;
        }
        let what = "time that the machine's host took, in the whole run";
        report.add(report::Row::new(what, "%", None, stolen.percent_since()?));
        report.write()?;
        met += report.verdict().0;
        missed += report.verdict().1;
    }
    println!("bounds: {met} met, {missed} missed");
    if let Some(store) = &setting.store {
        println!("To update the manual: cargo xtask bench --redraw {}", store.directory.display());
    }
    if strict && missed > 0 {
        bail!("{missed} bounds missed");
    }
    Ok(())
}

/// Writes to most of the free memory once. The first use of a page takes a virtual machine up to five times as long as later
/// ones, and whichever server comes first would have to pay for that.
fn touch_memory() -> Result<()> {
    const PAGE: usize = 4096;
    let info = std::fs::read_to_string("/proc/meminfo").context("/proc/meminfo")?;
    let available =
        info.lines().find_map(|line| line.strip_prefix("MemAvailable:")?.split_whitespace().next());
    let available: usize = available.context("no MemAvailable in /proc/meminfo")?.parse()?;
    // A container may have less than the machine.
    let limit = std::fs::read_to_string("/sys/fs/cgroup/memory.max").unwrap_or_default();
    let kib = limit.trim().parse().map_or(available, |bytes: usize| available.min(bytes / 1024));
    println!("bench: touching {} MiB, which may take a minute", kib / 1024 * 9 / 10);
    let mut memory = vec![0u8; kib * 1024 / 10 * 9];
    memory.iter_mut().step_by(PAGE).for_each(|byte| *byte = 1);
    std::hint::black_box(&memory);
    Ok(())
}

/// Runs this program again in a network namespace of its own. The packet filter that Docker, say, has left in that of the
/// machine costs a fifth of the CPU of a request, for any server.
fn run_in_own_network() -> Result<()> {
    let program = std::env::current_exe().context("where this program is")?;
    let status = Command::new("unshare")
        .args(["--net", "sh", "-c", "ip link set lo up && exec \"$0\" \"$@\""])
        .arg(program)
        .args(std::env::args_os().skip(1))
        .env(OWN_NETWORK, "yes")
        .env("REDOUBT_BIN", paths::redoubt_binary())
        .status()
        .context("unshare --net")?;
    if !status.success() {
        bail!("the measurement ended with {status}");
    }
    Ok(())
}
