//! Loads with many connections at once: the imitated applications of [`mixes`], and TLS.

use std::process::Command;
use std::time::Duration;

use anyhow::{Result, ensure};

use super::shapes::Side;
use super::{Run, in_turn};
use crate::bench::load::Kind;
use crate::bench::mixes;
use crate::bench::peers::{Certificate, requests};
use crate::bench::sync_mode::TIMEOUT;
use crate::newer;
use crate::server::{Program, Server, free_port};
use crate::wire::Client;

/// Takes the port, the count and the number of the turn.
type Load<'a> = &'a dyn Fn(u16, u64, u64) -> Result<f64>;

pub fn run(run: &mut Run<'_>, sides: &[Side]) -> Result<()> {
    let celery =
        |workers| move |port, count, turn| mixes::celery_with(&[], workers, port, count, turn);
    let rare = |port, count, _| {
        let _others = mixes::subscribers(port, 200, "quiet")?;
        mixes::messages(port, count, &mut [], Duration::from_millis(20))
    };
    let loads: [(&str, u64, Load<'_>); 9] = [
        ("SET, 50 clients", 5000, &requests(Kind::Set, 50, 1)),
        ("GET, 50 clients", 5000, &requests(Kind::Get, 50, 1)),
        ("SET, 50 clients with pipelines of 16", 40_000, &requests(Kind::Set, 50, 16)),
        ("SET, 500 clients", 10_000, &requests(Kind::Set, 500, 1)),
        ("Celery, 8 clients", 400, &celery(8)),
        ("Celery, 64 clients", 640, &celery(64)),
        ("Django's sessions", 5000, &mixes::sessions),
        ("a page on a new connection", 200, &mixes::pages),
        ("200 subscribers connect beside a rare PUBLISH", 10, &rare),
    ];
    for (name, count, load) in loads {
        let name = format!("applications: {name}");
        if run.wants(&name) {
            run.measure(&name, 1, "", |round| {
                let mut costs = vec![None; sides.len()];
                for at in in_turn(round, sides.len()) {
                    let work = || {
                        load(sides[at].port, count, round as u64)?;
                        settle(sides[at].port, sides[at].lagging_replicas)
                    };
                    costs[at] = Some(sides[at].cost(work)? / count as f64);
                }
                Ok(costs)
            })?;
        }
    }
    Ok(())
}

/// The replicas' work belongs to the turn.
pub fn settle(port: u16, replicas: usize) -> Result<()> {
    let mut client = Client::connect(port, TIMEOUT)?;
    client.expect_ok(&["INCR", "turns"])?;
    client.expect_ok(&["WAIT", &replicas.to_string(), "0"]).map(drop)
}

/// One server of each program, under redis-benchmark.
pub fn tls(run: &mut Run<'_>, programs: &[Program]) -> Result<()> {
    let (certificate, mut sides) = (Certificate::new()?, Vec::new());
    for program in programs {
        let port = free_port()?;
        let server = Server::start(program, &certificate.directives(&port.to_string()))?;
        sides.push(Side { port, ..Side::alone(server) });
    }
    let benchmark = newer::install()?.join("redis-8.8/bin/redis-benchmark");
    for (flags, count) in [
        ("-t set,get -d 64", 5000),
        ("-t set,get -d 64 -P 16", 40_000),
        ("-t set,get -d 10000", 2000),
        ("-t set,get -d 1000000 -c 4", 40),
        ("-t ping_mbulk -k 0 -c 4", 200),
    ] {
        let name = format!("TLS: redis-benchmark {flags}");
        if !run.wants(&name) {
            continue;
        }
        run.measure(&name, 1, "", |round| {
            let mut costs = vec![None; sides.len()];
            for at in in_turn(round, sides.len()) {
                let line = format!("--tls --insecure -q -p {} -n {count} {flags}", sides[at].port);
                let cost = sides[at].cost(|| {
                    let output = Command::new(&benchmark).args(line.split(' ')).output()?;
                    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
                    Ok(())
                })?;
                costs[at] = Some(cost / f64::from(count));
            }
            Ok(costs)
        })?;
    }
    Ok(())
}
