//! A resize from two shards to one and back, beside MIGRATE of half the keys between two groups of each peer.

use anyhow::{Result, ensure};

use super::list::Template;
use super::shapes::Side;
use super::{Run, in_turn};
use crate::bench::load::Caller;
use crate::bench::peers::AOF;
use crate::bench::sync_mode::start_replicated;
use crate::machines::Machines;
use crate::paths;
use crate::server::{Program, Server};

/// The number of keys at size 1, and the line that makes each.
const DATA: [(u64, &str); 2] =
    [(20_000, "SET key<n> <v500>"), (200, "HSET key<n> *1000 field<i> <v>")];
/// The keys that one MIGRATE names.
const BATCH: usize = 100;

pub fn run(run: &mut Run<'_>, programs: &[Program]) -> Result<()> {
    for (count, line) in DATA {
        let name = format!("resize: {line}");
        if !run.wants(&name) {
            continue;
        }
        for size in [1, 10] {
            let count = count * size;
            let fill = |port| {
                let requests = Template::parse(line, size)?.make(count);
                let errors = Caller::connect(port)?.exchange(&requests, count as usize)?;
                ensure!(errors == 0, "an error reply to {line}");
                anyhow::Ok(())
            };
            let directives = [&AOF[..], &[("spread", "0")]].concat();
            let ours = Machines::with_shards(&paths::redoubt_binary(), &directives, Some(2))?;
            ours.settle()?;
            fill(ours.servers[0].port)?;
            let mut peers = Vec::new();
            for peer in &programs[1..] {
                let groups = [start_replicated(peer, &AOF)?, start_replicated(peer, &AOF)?];
                let servers = Vec::from_iter(groups.into_iter().flatten());
                fill(servers[0].port)?;
                peers.push(Side { port: servers[0].port, servers, lagging_replicas: 2 });
            }
            run.measure(&name, size, "", |round| {
                let mut costs = vec![None; programs.len()];
                for at in in_turn(round, costs.len()) {
                    let cost = match at.checked_sub(1) {
                        None => resize(&ours)?,
                        Some(at) => migrate(&peers[at], count / 2)?,
                    };
                    costs[at] = Some(cost / count as f64);
                }
                Ok(costs)
            })?;
        }
    }
    Ok(())
}

fn resize(machines: &Machines) -> Result<f64> {
    let mut total = 0.0;
    for shards in [1, 2] {
        machines.settle()?;
        total += super::shapes::cost(&machines.servers, || {
            machines.operate(&format!("shards {shards} --yes"))
        })?;
    }
    Ok(total)
}

/// Moves so many keys to the second group, and back.
fn migrate(side: &Side, count: u64) -> Result<f64> {
    let keys = Vec::from_iter((0..count).map(|at| format!("key{at}")));
    let wait = |master: &Server| super::applications::settle(master.port, side.lagging_replicas);
    let (first, second) = (&side.servers[0], &side.servers[3]);
    side.cost(|| {
        for (from, to) in [(first, second), (second, first)] {
            let (mut client, port) = (from.client()?, to.port.to_string());
            for batch in keys.chunks(BATCH) {
                let start = ["MIGRATE", "127.0.0.1", &port, "", "0", "60000", "KEYS"];
                let names = batch.iter().map(String::as_str);
                client.expect_ok(&Vec::from_iter(start.into_iter().chain(names)))?;
            }
            [from, to].into_iter().try_for_each(wait)?;
        }
        Ok(())
    })
}
