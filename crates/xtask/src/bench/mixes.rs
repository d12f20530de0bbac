//! The commands of a Celery task with a Redis broker and result backend, in redis-py's round trips.

use anyhow::{Result, ensure};

use super::{Bench, Table, cpu_of};
use crate::wire::Client;

const WORKERS: u64 = 8;
/// Fewer tasks circulate than there are workers, so some workers always block in BRPOP.
const IN_FLIGHT: u64 = 4;

pub fn run(bench: &Bench, table: &mut Table) -> Result<()> {
    let (servers, message) = (bench.start(&[])?, &"m".repeat(1000));
    for server in &servers {
        for _ in 0..IN_FLIGHT {
            server.client()?.expect_ok(&["LPUSH", "celery", message])?;
        }
    }
    let (each, mut turn) = (400 / bench.scale, 0);
    let [cpu] = bench.interleave(|at| {
        turn += 1;
        let server = &servers[at];
        let work = |worker| {
            let mut client = server.client()?;
            (0..each).try_for_each(|n| {
                task(&mut client, &format!("{turn:012}{worker:012}{n:012}"), message)
            })
        };
        let (cpu, ()) = cpu_of(server, || {
            std::thread::scope(|scope| {
                let threads: Vec<_> =
                    (0..WORKERS).map(|worker| scope.spawn(move || work(worker))).collect();
                threads.into_iter().try_for_each(|thread| thread.join().expect("no worker panics"))
            })
        })?;
        Ok([cpu / (each * WORKERS) as f64])
    })?;
    table.add("Celery queue: CPU per task, µs", &cpu);
    Ok(())
}

fn task(client: &mut Client, id: &str, message: &str) -> Result<()> {
    let meta = &format!("celery-task-meta-{id}");
    let popped = client.expect_ok(&[
        "BRPOP",
        "celery",
        "celery\x06\x163",
        "celery\x06\x166",
        "celery\x06\x169",
        "30",
    ])?;
    ensure!(!popped.is_null(), "a task was lost");
    transaction(
        client,
        &["ZADD", "unacked_index", "1700000000.5", id],
        &["HSET", "unacked", id, message],
    )?;
    transaction(client, &["ZREM", "unacked_index", id], &["HDEL", "unacked", id])?;
    client.expect_ok(&["GET", meta])?;
    transaction(
        client,
        &["SETEX", meta, "86400", &message[..200]],
        &["PUBLISH", meta, &message[..200]],
    )?;
    client.expect_ok(&["LPUSH", "celery", message]).map(drop)
}

fn transaction(client: &mut Client, first: &[&str], second: &[&str]) -> Result<()> {
    let commands = [&["MULTI"], first, second, &["EXEC"]];
    commands.iter().for_each(|command| client.push(command));
    client.flush()?;
    commands.iter().try_for_each(|_| client.read().map(drop))
}
