//! `redoubt node --shards`, which is compared with a group without shards.

use anyhow::Result;

use super::{Bench, Table};
use crate::bench::failover::{figures, run_script};

pub fn run(bench: &Bench, table: &mut Table) -> Result<()> {
    if !bench.is_product {
        return Ok(());
    }
    let (rounds, count) = (bench.rounds.to_string(), (60_000 / bench.scale).to_string());
    let words = [&*bench.redis_benchmark.to_string_lossy(), &rounds, &count];
    let measured = run_script("bench_shards.py", "redoubt", &words)?;
    for kind in ["whole", "spread"] {
        for command in ["GET", "SET"] {
            let what = format!("Two shards, {command} in a {kind} database: CPU, to one group's");
            table.add_target(&what, &figures(&measured, &format!("{kind} {command}")), [1.2; 2]);
        }
    }
    for (name, what, most) in [
        ("crashed shard", "longest wait when the shard's master is killed (seconds)", 0.5),
        ("other shard", "longest wait when another shard's master is killed (seconds)", 0.05),
        ("resize", "longest wait during a resize (seconds)", 0.5),
        ("evenness", "spread keys of the fullest shard, to the emptiest's", 1.1),
    ] {
        table.add_limit(&format!("Shards: {what}"), &figures(&measured, name), most);
    }
    Ok(())
}
