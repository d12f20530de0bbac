//! A cache and a queue within their memory: queued Celery tasks, defragmentation, and the hit rate under eviction.
//! Each figure stands beside that of the better peer with the same settings.

use base64::prelude::{BASE64_STANDARD, Engine};
use std::thread::sleep;
use std::time::Duration;

use anyhow::{Result, ensure};
use stdx::Prng;

use super::Setting;
use super::load::Load;
use super::probe::Probe;
use super::report::{Bound, Report, Row};
use crate::server::{Program, Server};
use crate::wire::encode;

/// Redoubt's figures, and for each the lowest of the peers.
fn compare<const N: usize>(
    setting: &Setting,
    measure: impl Fn(&Program) -> Result<[f64; N]>,
) -> Result<([f64; N], [f64; N])> {
    let mut best = [f64::INFINITY; N];
    for peer in &setting.peers.peer {
        let figures = measure(&Program::named(peer)?)?;
        best.iter_mut().zip(figures).for_each(|(best, figure)| *best = best.min(figure));
    }
    Ok((measure(&setting.ours)?, best))
}

/// The measurement.
pub fn run(setting: &Setting) -> Result<Report> {
    let count = if setting.quick { 50_000 } else { 1_000_000 };
    let peers = setting.peers.peer.join(" and ");
    let about = format!("{count} tasks or keys. The other server is the better of {peers}.");
    let mut report = Report::new("cache-and-queue", about);

    let (ours, peer) = compare(setting, |program| queue(program, count))?;
    let row = |what, unit, at: usize| Row::new(what, unit, Some(peer[at]), ours[at]);
    report.add(row("queued Celery task: RSS", "bytes", 0).ratio(Bound::AtMost(0.6)));
    report.add(row("queued Celery task: used_memory", "bytes", 1).ratio(Bound::AtMost(0.6)));
    report.add(row("LPUSH and RPOP of a task: CPU", "µs", 2).ratio(Bound::AtMost(1.0)));

    let wait = Duration::from_secs(if setting.quick { 5 } else { 30 });
    let (ours, peer) = compare(setting, |program| mass_deletion(program, count, wait))?;
    let row = |what, at: usize| Row::new(what, "times", Some(peer[at]), ours[at]);
    let what = "after mass deletion: RSS beyond the idle process, to used_memory";
    report.add(row(what, 0).within(Bound::AtMost(1.3)));
    report.add(row("GET while defragmenting: p99, to that before", 1).within(Bound::AtMost(2.0)));

    for policy in ["allkeys-lru", "allkeys-lfu"] {
        let ([ours], [peer]) = compare(setting, |program| misses(program, policy, count))?;
        let row = Row::new(
            format!("skewed cache, {policy}: hit rate"),
            "%",
            Some(100.0 - peer),
            100.0 - ours,
        );
        // Eviction draws at random, and a hundredth is the noise of that.
        report.add(row.ratio(Bound::AtLeast(0.99)));
    }
    Ok(report)
}

/// Sends `requests` commands, made from their numbers.
fn send(server: &Server, requests: u64, mut words: impl FnMut(u64) -> Vec<String>) -> Result<()> {
    let mut numbers = 0..;
    let make = &mut |out: &mut Vec<u8>| encode(&words(numbers.next().unwrap_or(0)), out);
    Load { port: server.port, clients: 4, pipeline: 16, requests, make }.run().map(drop)
}

/// RSS and `used_memory`.
fn memory(server: &Server) -> Result<[f64; 2]> {
    let used = server.client()?.info_field("memory", "used_memory")?.parse()?;
    Ok([server.memory("VmRSS")? as f64, used])
}

/// What Celery 5 pushes for `send_mail.delay(user, address)`, from one of four processes.
fn celery_message(rng: &mut Prng) -> String {
    let uuid = |rng: &mut Prng| [8, 4, 4, 4, 12].map(|digits| rng.hex(digits)).join("-");
    let (id, tag, user, process) = (uuid(rng), uuid(rng), rng.below(1_000_000), rng.below(4));
    let reply_to = uuid(&mut Prng::new(process));
    let body = BASE64_STANDARD.encode(
        format!(r#"[[{user}, "user{user}@example.com"], {{}}, {{"callbacks": null, "errbacks": null, "chain": null, "chord": null}}]"#).as_bytes(),
    );
    format!(
        r#"{{"body": "{body}", "content-encoding": "utf-8", "content-type": "application/json", "headers": {{"lang": "py", "task": "shop.tasks.send_mail", "id": "{id}", "shadow": null, "eta": null, "expires": null, "group": null, "group_index": null, "retries": 0, "timelimit": [null, null], "root_id": "{id}", "parent_id": null, "argsrepr": "({user}, 'user{user}@example.com')", "kwargsrepr": "{{}}", "origin": "gen1{process}@web", "ignore_result": false, "replaced_task_nesting": 0, "stamped_headers": null, "stamps": {{}}}}, "properties": {{"correlation_id": "{id}", "reply_to": "{reply_to}", "delivery_mode": 2, "delivery_info": {{"exchange": "", "routing_key": "celery"}}, "priority": 0, "body_encoding": "base64", "delivery_tag": "{tag}"}}}}"#
    )
}

/// Per task: RSS, `used_memory`, and the CPU microseconds of its push and pop.
fn queue(program: &Program, tasks: u64) -> Result<[f64; 3]> {
    let server = Server::start(program, &[("save", ""), ("list-compress-depth", "1")])?;
    let (idle, cpu, mut rng) = (memory(&server)?, server.run_micros()?, Prng::new(9));
    send(&server, tasks, |_| vec!["LPUSH".into(), "celery".into(), celery_message(&mut rng)])?;
    let full = memory(&server)?;
    send(&server, tasks, |_| vec!["RPOP".into(), "celery".into()])?;
    Ok([full[0] - idle[0], full[1] - idle[1], server.run_micros()? - cpu]
        .map(|all| all / tasks as f64))
}

/// Deletes nine keys of ten. Returns the growth of RSS over `used_memory` after `wait`, and how much the p99 rose while
/// defragmentation ran.
fn mass_deletion(program: &Program, keys: u64, wait: Duration) -> Result<[f64; 2]> {
    let server = Server::start(program, &[("save", ""), ("active-defrag-ignore-bytes", "2mb")])?;
    let [idle, _] = memory(&server)?;
    send(&server, keys, |n| vec!["SET".into(), format!("key:{n}"), "v".repeat(200)])?;
    send(&server, keys / 10 * 9, |n| {
        vec!["DEL".into(), format!("key:{}", n / 9 * 10 + n % 9 + 1)]
    })?;
    let probe = || {
        Probe::start(server.port, 2, 4000.0, move |seed| {
            let mut rng = Prng::new(seed as u64);
            move |out: &mut Vec<u8>| {
                encode(&["GET", &format!("key:{}", rng.below(keys / 10) * 10)], out)
            }
        })
    };
    let quiet = probe()?;
    sleep(wait / 10);
    let before = quiet.stop()?.quantile(0.99);
    let mut client = server.client()?;
    if client.call(&["CONFIG", "SET", "activedefrag", "yes"])?.is_error() {
        println!("  {} was built without defragmentation", program.name);
    }
    let (begun, busy) = (std::time::Instant::now(), probe()?);
    sleep(Duration::from_millis(500));
    while begun.elapsed() < wait && client.info_field("memory", "active_defrag_running")? != "0" {
        sleep(Duration::from_millis(100));
    }
    let during = busy.stop()?.quantile(0.99);
    sleep(wait.saturating_sub(begun.elapsed()));
    let [resident, used] = memory(&server)?;
    Ok([(resident - idle) / used, during / before])
}

/// The percentage of misses in a cache that is filled on a miss, and holds about a tenth of the keys. A key's popularity falls
/// with its rank (Zipf, exponent 1).
fn misses(program: &Program, policy: &str, keys: u64) -> Result<[f64; 1]> {
    const BATCH: u64 = 100;
    let server = Server::start(program, &[("save", ""), ("maxmemory-policy", policy)])?;
    let (mut client, mut rng, value) = (server.client()?, Prng::new(3), "v".repeat(1000));
    let limit = memory(&server)?[1] as u64 + keys * 100;
    client.expect_ok(&["CONFIG", "SET", "maxmemory", &limit.to_string()])?;
    let (batches, mut missed) = (4 * keys / BATCH, 0);
    for batch in 0..batches {
        let rank = |_| (keys as f64).powf(rng.below(1 << 30) as f64 / f64::from(1 << 30)) as u64;
        let mut names: Vec<String> =
            (0..BATCH).map(rank).map(|rank| format!("key:{rank}")).collect();
        names.iter().for_each(|name| client.push(&["GET", name]));
        client.flush()?;
        let replies = names.iter().map(|_| client.read()).collect::<Result<Vec<_>>>()?;
        let mut replies = replies.iter();
        names.retain(|_| replies.next().is_some_and(|reply| reply.is_null()));
        // The first half warms the cache.
        missed += if batch >= batches / 2 { names.len() } else { 0 };
        names.iter().for_each(|name| client.push(&["SET", name, &value]));
        client.flush()?;
        for _ in &names {
            ensure!(!client.read()?.is_error(), "{} refused a write to the cache", program.name);
        }
    }
    Ok([100.0 * missed as f64 / (batches / 2 * BATCH) as f64])
}
