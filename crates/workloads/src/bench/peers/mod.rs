//! Redoubt beside Redis 8.8 and Valkey 9.1, all with default settings apart from save points.

mod applications;
mod costs;
mod node;
mod scenarios;
mod shards;
mod table;
mod work;

use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};

use self::applications::Shape;
pub use self::node::{AOF, machine_alone, requests};
pub use self::scenarios::Certificate;
pub use self::table::{CPU, RATIOS, TIME};
use self::table::{Series, Table};
use super::Setting;
use super::report::Report;
use crate::newer;
use crate::server::{Program, Server};

/// The peers that the manual compares with.
pub const PEERS: [&str; 2] = ["redis-8.8", "valkey-9.1"];

/// The command line's options for this measurement.
#[derive(Clone, clap::Args)]
#[group(id = "peers")]
pub struct Options {
    /// Only these parts of `peers`, such as pipeline-16,cache,node, or of `width`: server,machine,group,shard,workers,tls,tools,resize.
    #[arg(long, value_delimiter = ',')]
    only: Vec<String>,
    /// Only the loads of `width` whose family or line contains one of these texts.
    #[arg(long, value_delimiter = ',')]
    pub(super) loads: Vec<String>,
    /// What `peers` and `width` compare with: a name or a command line, such as "old/redoubt server".
    #[arg(long, default_values = PEERS)]
    pub(super) peer: Vec<String>,
}

impl Options {
    /// Tells which of these parts the user has chosen.
    pub(super) fn choose(
        &self,
        parts: impl Iterator<Item = &'static str>,
    ) -> Result<impl Fn(&str) -> bool> {
        let names = Vec::from_iter(parts);
        for part in &self.only {
            ensure!(
                names.contains(&part.as_str()),
                "there is no part {part:?}; choose from {names:?}"
            );
        }
        Ok(|name: &str| self.only.is_empty() || self.only.iter().any(|only| only == name))
    }

    /// Ours, and then the peers.
    pub(super) fn programs(&self, ours: &Program) -> Result<Vec<Program>> {
        std::iter::once(Ok(ours.clone()))
            .chain(self.peer.iter().map(|it| Program::named(it)))
            .collect()
    }
}

type Part = fn(&Bench, &mut Table) -> Result<()>;

/// Each with its name and its heading in the manual.
const PARTS: &[(&str, &str, Part)] = &[
    ("pipeline-16", "Commands, pipeline 16", |bench, table| commands(bench, table, 16)),
    ("pipeline-1", "Commands without pipelining", |bench, table| commands(bench, table, 1)),
    ("replicas", "Asynchronous replicas", scenarios::replicas),
    ("tls", "TLS", scenarios::tls),
    ("cache", "A cache with eviction", scenarios::cache),
    ("applications", "Applications on one server", |bench, table| {
        applications::run(bench, table, Shape::Alone)
    }),
    ("sync", "Applications in sync mode", |bench, table| {
        applications::run(bench, table, Shape::Sync)
    }),
    ("node", "Port 6379 of `redoubt node`", node::run),
    ("node-work", "Work per write", work::run),
    ("node-idle", "An idle group", node::idle),
    ("node-alone", "A group of one machine", node::alone),
    ("node-wide", "Many workers", node::wide),
    ("node-far", "Distant machines", node::far),
    ("shards", "Shards", shards::run),
    ("connections", "New connections", scenarios::connections),
    ("idle", "An idle server", scenarios::idle),
    ("collections", "Memory of collections", scenarios::collections),
    ("keys", "Millions of keys", scenarios::many_keys),
];

/// In these lines `#` stands for a random number and `$` for a 64-byte value.
const SET: &str = "SET key:# $";
const GET: &str = "GET key:#";
const KEYS: u64 = 100_000;
/// Requests in one turn without pipelining.
const UNPIPELINED: u64 = 20_000;

/// Each with its requests per turn at pipeline 16. The collections are single hot keys, as in
/// redis-benchmark's own tests, and a command reads what the ones before it wrote.
const COMMANDS: &[(&str, u64)] = &[
    (SET, 250_000),
    (GET, 250_000),
    ("INCR counter:#", 250_000),
    ("LPUSH list $", 250_000),
    ("LRANGE list 0 99", 25_000),
    ("LPOP list", 250_000),
    ("SADD set member:#", 250_000),
    ("HSET hash field:# $", 250_000),
    ("ZADD zset # member:#", 150_000),
    ("ZRANGEBYSCORE zset # +inf LIMIT 0 10", 100_000),
    (
        "MSET key:# $ key:# $ key:# $ key:# $ key:# $ key:# $ key:# $ key:# $ key:# $ key:# $",
        60_000,
    ),
    ("XADD stream * field $", 200_000),
    ("EVAL return(redis.call('GET',KEYS[1])) 1 key:#", 120_000),
    ("PUBLISH channel $", 250_000),
];

struct Bench {
    /// Redoubt first.
    programs: Vec<Program>,
    /// False if another program stands in for Redoubt.
    is_product: bool,
    redis_benchmark: PathBuf,

    rounds: usize,
    /// Divides all sizes.
    scale: u64,
}

/// One run of redis-benchmark.
#[derive(Clone, Copy)]
struct Turn<'a> {
    line: &'a str,
    pipeline: u64,
    requests: u64,
    keys: u64,
    flags: &'a [&'a str],
}

impl<'a> Turn<'a> {
    fn new(line: &'a str, pipeline: u64) -> Turn<'a> {
        let listed = COMMANDS.iter().find(|(known, _)| *known == line && pipeline > 1);
        let requests = listed.map_or(UNPIPELINED, |(_, requests)| *requests);
        Turn { line, pipeline, requests, keys: KEYS, flags: &[] }
    }

    fn name(&self) -> &str {
        self.line.split(' ').next().unwrap_or_default()
    }
}

/// The measurement.
pub fn run(setting: &Setting) -> Result<Report> {
    let options = &setting.peers;
    let is_chosen = options.choose(PARTS.iter().map(|(name, ..)| *name))?;
    let programs = options.programs(&setting.ours)?;
    let bench = Bench {
        redis_benchmark: newer::install()?.join("redis-8.8/bin/redis-benchmark"),
        rounds: setting.rounds.unwrap_or(if setting.quick { 1 } else { 5 }).max(1),
        scale: if setting.quick { 10 } else { 1 },
        is_product: setting.product,

        programs,
    };
    let names = bench.programs.iter().map(|program| program.name.clone()).collect();
    let mut table = Table::new(names, bench.rounds, setting.pgo);
    for (name, heading, part) in
        PARTS.iter().filter(|(name, ..)| bench.is_product || !name.starts_with("node"))
    {
        if is_chosen(name) {
            part(&bench, &mut table).context(*name)?;
            let section = table.end_section(heading);
            if let Some(store) = setting.store.as_ref().filter(|_| !section.figures.is_empty()) {
                store.save(&format!("peers-{name}"), section)?;
            }
        }
    }
    Ok(table.into_report())
}

/// The name under which each part is saved, and its heading.
pub fn headings() -> impl Iterator<Item = (String, &'static str)> {
    PARTS.iter().map(|(name, heading, _)| (format!("peers-{name}"), *heading))
}

fn commands(bench: &Bench, table: &mut Table, pipeline: u64) -> Result<()> {
    let servers = bench.start(&[])?;
    for server in &servers {
        scenarios::fill(server, KEYS, 64)?;
    }
    let mut rows = Vec::new();
    for (line, _) in COMMANDS {
        let turn = Turn::new(line, pipeline);
        rows.push((
            turn.name().to_owned(),
            bench.interleave(|at| bench.drive(&servers[at], turn))?,
        ));
    }
    table.add_commands(pipeline, &rows);
    Ok(())
}

impl Bench {
    fn start(&self, directives: &[(&str, &str)]) -> Result<Vec<Server>> {
        self.programs.iter().map(|program| Server::start(program, directives)).collect()
    }

    /// Measures each program once per round, starting with another one each time.
    fn interleave<const N: usize>(
        &self,
        mut measure: impl FnMut(usize) -> Result<[f64; N]>,
    ) -> Result<[Series; N]> {
        let count = self.programs.len();
        let mut all = std::array::from_fn(|_| Series(vec![Vec::new(); count]));
        for at in (0..self.rounds).flat_map(|round| (0..count).map(move |at| (round + at) % count))
        {
            for (series, figure) in all.iter_mut().zip(measure(at)?) {
                series.0[at].push(figure);
            }
        }
        Ok(all)
    }

    /// Returns CPU microseconds per request, the p99 in milliseconds, and thousands of requests per second.
    fn drive(&self, server: &Server, turn: Turn<'_>) -> Result<[f64; 3]> {
        let requests = turn.requests / self.scale;
        let mut command = Command::new(&self.redis_benchmark);
        for (flag, number) in [
            ("-p", server.port.into()),
            ("-c", 50),
            ("-P", turn.pipeline),
            ("-n", requests),
            ("-r", turn.keys),
        ] {
            command.arg(flag).arg(number.to_string());
        }
        let line = turn.line.replace('#', "__rand_int__").replace('$', &"v".repeat(64));
        command.arg("--csv").args(turn.flags).args(line.split(' '));
        let (cpu, output) = cpu_of(server, || Ok(command.output()?))?;
        ensure!(
            output.status.success(),
            "{}: {}",
            server.name,
            String::from_utf8_lossy(&output.stderr)
        );
        // The last line ends with: rate, mean, min, p50, p95, p99, max.
        let text = String::from_utf8_lossy(&output.stdout);
        let from_end = |at| -> Result<f64> {
            Ok(text.trim().rsplit(',').nth(at).context("no figures")?.trim_matches('"').parse()?)
        };
        Ok([cpu / requests as f64, from_end(1)?, from_end(6)? / 1e3])
    }
}

/// The server's CPU microseconds during `work`, none of whose requests may fail.
fn cpu_of<T>(server: &Server, work: impl FnOnce() -> Result<T>) -> Result<(f64, T)> {
    let before = server.run_micros()?;
    let result = work()?;
    // The kernel books a thread's time when it goes to sleep.
    std::thread::sleep(Duration::from_millis(2));
    let cpu = server.run_micros()? - before;
    let errors = server.client()?.info_field("stats", "total_error_replies")?;
    ensure!(errors == "0", "{} answered {errors} requests with an error", server.name);
    Ok((cpu, result))
}
