//! The tools beside those of the peers. A row counts the CPU of the tool alone, and all tools use the same server and files.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};
use nix::sys::resource::{UsageWho, getrusage};
use nix::sys::time::TimeValLike;

use super::list::Template;
use super::{Run, in_turn};
use crate::bench::load::Caller;
use crate::server::{Program, Server};
use crate::{newer, paths};

/// The keys, each line with its count.
const DATA: [(u64, &str); 6] = [
    (5, "MSET *1000x s<n>:<i> <v>"),
    (1, "SET long <v100000x>"),
    (1, "RPUSH list *5000x element<i>"),
    (1, "HSET hash *2000x field<i> <v>"),
    (1, "ZADD zset *2000x <100000>.<100> member<i>"),
    (100, "SADD set<n> *20x member<i>"),
];

/// The tool and its arguments. `<FILE` is its input, and `#` a number that grows with the size.
const JOBS: &[&str] = &[
    "cli PING",
    "cli -r # INCR counter",
    "cli <commands.txt",
    "cli --pipe <commands.resp",
    "cli -x SET long <commands.txt",
    "cli GET long",
    "cli --no-raw GET long",
    "cli LRANGE list 0 -1",
    "cli --no-raw LRANGE list 0 -1",
    "cli --csv LRANGE list 0 -1",
    "cli --json HGETALL hash",
    "cli -3 --no-raw ZRANGE zset 0 -1 WITHSCORES",
    "cli --scan",
    "cli --scan --pattern s1:* --count 1000",
    "cli --bigkeys",
    "cli --memkeys",
    "cli --rdb fetched.rdb",
    "benchmark -q -n #0 -t set,get",
    "benchmark -q -n #00 -t set,get -P 16 -r 1000",
    "benchmark -q -n # -t lrange_100",
    "benchmark -q -n # -t set,get -d 100000",
    "benchmark -q -n # -t ping_mbulk -k 0",
    "check-rdb data.rdb",
    "check-aof commands.resp",
];

pub fn run(run: &mut Run<'_>, programs: &[Program]) -> Result<()> {
    let home = newer::install()?;
    let peers = [home.join("redis-8.8/bin/redis"), home.join("valkey-9.1/bin/valkey")];
    for size in [1, 10] {
        let server = prepare(&programs[0], size)?;
        for job in JOBS {
            let name = format!("tools: {job}");
            if !run.wants(&name) {
                continue;
            }
            let line = job.replace('#', &(300 * size).to_string());
            let (tool, arguments) = line.split_once(' ').context("a job without arguments")?;
            run.measure(&name, size, "", |round| {
                let mut costs = vec![None; 1 + peers.len()];
                for at in in_turn(round, costs.len()) {
                    let command = command(at.checked_sub(1).map(|at| &peers[at]), tool);
                    costs[at] =
                        Some(cost(command, tool, arguments, &server).context(name.clone())?);
                }
                Ok(costs)
            })?;
        }
    }
    Ok(())
}

/// A server with the data, whose directory has the files.
fn prepare(program: &Program, size: u64) -> Result<Server> {
    let directives = [("dbfilename", "data.rdb"), ("repl-diskless-sync-delay", "0")];
    let server = Server::start(program, &directives)?;
    let mut caller = Caller::connect(server.port)?;
    for (count, line) in DATA.into_iter().chain([(1, "SAVE")]) {
        let errors = caller.exchange(&Template::parse(line, size)?.make(count), count as usize)?;
        ensure!(errors == 0, "an error reply to {line}");
    }
    let lines = (0..300 * size).map(|at| format!("SET line:{at} \"some text {at}\"\n"));
    std::fs::write(server.dir().join("commands.txt"), String::from_iter(lines))?;
    let requests = Template::parse("SET s0:<1000x> <v>", size)?.make(20_000 * size);
    std::fs::write(server.dir().join("commands.resp"), requests)?;
    Ok(server)
}

/// `peer` is the start of the path of a peer's tools.
fn command(peer: Option<&PathBuf>, tool: &str) -> Command {
    let Some(start) = peer else {
        let mut command = Command::new(paths::redoubt_binary());
        command.arg(tool);
        return command;
    };
    Command::new(format!("{}-{tool}", start.display()))
}

fn cost(mut command: Command, tool: &str, arguments: &str, server: &Server) -> Result<f64> {
    if !tool.starts_with("check") {
        command.args(["-p", &server.port.to_string()]);
    }
    let (arguments, input) = arguments.split_once('<').unwrap_or((arguments, "/dev/null"));
    command.args(arguments.split_whitespace()).current_dir(server.dir());
    command.stdin(File::open(server.dir().join(Path::new(input)))?).stdout(Stdio::null());
    let before = children_micros()?;
    let output = command.output()?;
    ensure!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
    Ok(children_micros()? - before)
}

/// The CPU of the child processes that have ended.
fn children_micros() -> Result<f64> {
    let usage = getrusage(UsageWho::RUSAGE_CHILDREN)?;
    Ok((usage.user_time() + usage.system_time()).num_microseconds() as f64)
}
