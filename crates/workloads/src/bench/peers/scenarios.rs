//! Comparisons beyond single commands: replicas, TLS, eviction, connections and memory.

use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use stdx::Prng;

use super::table::mean_ratios;
use super::{Bench, GET, KEYS, SET, Series, Table, Turn, cpu_of};
use crate::bench::load::{Kind, Load, Requests};
use crate::bench::memory::COLLECTIONS;
use crate::bench::mixes::cache_request;
use crate::paths::scratch_dir;
use crate::run;
use crate::server::{Server, free_port};
use crate::wire::{Value, encode};

/// Time for connection buffers to be freed and for rehashing to advance.
const SETTLE: Duration = Duration::from_millis(1500);

/// Sets the keys that [`GET`] reads.
pub fn fill(server: &Server, keys: u64, value_bytes: usize) -> Result<()> {
    let mut source = Requests::new(Kind::Fill, keys, value_bytes);
    let make = &mut |out: &mut Vec<u8>| source.make(out);
    Load { port: server.port, clients: 4, pipeline: 128, requests: keys, make }.run().map(drop)
}

/// Sends prepared requests, and returns the server's CPU microseconds for each.
fn send(server: &Server, clients: usize, prepared: &[Vec<u8>]) -> Result<f64> {
    let (mut next, requests) = (prepared.iter(), prepared.len() as u64);
    let make =
        &mut |out: &mut Vec<u8>| out.extend_from_slice(next.next().map_or(&[], Vec::as_slice));
    let load = Load { port: server.port, clients, pipeline: 16, requests, make };
    Ok(cpu_of(server, || load.run())?.0 / requests as f64)
}

fn encoded(words: &[impl AsRef<[u8]>]) -> Vec<u8> {
    let mut bytes = Vec::new();
    encode(words, &mut bytes);
    bytes
}

pub fn replicas(bench: &Bench, table: &mut Table) -> Result<()> {
    let masters = bench.start(&[("repl-diskless-sync-delay", "0")])?;
    let replicas = [bench.start(&[])?, bench.start(&[])?];
    for (replica, master) in replicas.iter().flat_map(|set| set.iter().zip(&masters)) {
        replica.client()?.expect_ok(&["REPLICAOF", "127.0.0.1", &master.port.to_string()])?;
    }
    let catch_up = |master: &Server| {
        let mut client = master.client()?;
        client.expect_ok(&["INCR", "mark"])?;
        ensure!(
            client.expect_ok(&["WAIT", "2", "50000"])? == Value::Int(2),
            "{} lacks a replica",
            master.name
        );
        Ok(())
    };
    for master in &masters {
        catch_up(master)?;
        fill(master, KEYS, 64)?;
        catch_up(master)?;
        master.client()?.expect_ok(&["CONFIG", "RESETSTAT"])?;
    }
    for pipeline in [16, 1] {
        let turn = Turn::new(SET, pipeline);
        let [master, replica, p99, lag] = bench.interleave(|at| {
            let before = replicas[0][at].run_micros()?;
            let [cpu, p99, _] = bench.drive(&masters[at], turn)?;
            let ended = Instant::now();
            catch_up(&masters[at])?;
            let lag = ended.elapsed().as_secs_f64() * 1e3;
            Ok([
                cpu,
                (replicas[0][at].run_micros()? - before) / (turn.requests / bench.scale) as f64,
                p99,
                lag,
            ])
        })?;
        let what = format!("Two replicas, SET, pipeline {pipeline}");
        table.add(&format!("{what}: master's CPU, µs"), &master);
        table.add(&format!("{what}: one replica's CPU, µs"), &replica);
        table.add(&format!("{what}: p99, ms"), &p99);
        if pipeline > 1 {
            table.add_target(
                "p99 of SET with two replicas, pipeline 16",
                &p99.ratios(),
                [1.0, 0.8],
            );
            table.add(&format!("{what}: WAIT after the load, ms"), &lag);
        }
    }
    Ok(())
}

/// A self-signed certificate, in a folder that goes with it.
pub struct Certificate {
    dir: PathBuf,
    key: String,
    cert: String,
}

impl Certificate {
    pub fn new() -> Result<Certificate> {
        let dir = scratch_dir("tls")?;
        let request = "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=localhost -keyout key -out cert";
        run::must(
            Command::new("openssl")
                .args(request.split(' '))
                .current_dir(&dir)
                .stderr(Stdio::null()),
        )?;
        let [key, cert] = ["key", "cert"].map(|name| dir.join(name).display().to_string());
        Ok(Certificate { dir, key, cert })
    }

    /// The directives of a server that offers it on this port.
    pub fn directives<'a>(&'a self, port: &'a str) -> [(&'a str, &'a str); 4] {
        [
            ("tls-port", port),
            ("tls-key-file", &self.key),
            ("tls-cert-file", &self.cert),
            ("tls-auth-clients", "no"),
        ]
    }
}

impl Drop for Certificate {
    fn drop(&mut self) {
        let _ = std::fs::remove_dir_all(&self.dir);
    }
}

pub fn tls(bench: &Bench, table: &mut Table) -> Result<()> {
    let (certificate, mut servers) = (Certificate::new()?, Vec::new());
    for program in &bench.programs {
        let port = free_port()?.to_string();
        let server = Server::start(program, &certificate.directives(&port))?;
        fill(&server, KEYS, 64)?;
        servers.push((server, port));
    }
    for pipeline in [16, 1] {
        let [cpu, ..] = bench.interleave(|at| {
            let (server, port) = &servers[at];
            bench.drive(
                server,
                Turn { flags: &["--tls", "--insecure", "-p", port], ..Turn::new(GET, pipeline) },
            )
        })?;
        table.add(&format!("TLS, GET, pipeline {pipeline}: CPU, µs"), &cpu);
    }
    Ok(())
}

/// A full cache: 80% GET and 20% SET.
pub fn cache(bench: &Bench, table: &mut Table) -> Result<()> {
    let servers = bench.start(&[("maxmemory", "32mb"), ("maxmemory-policy", "allkeys-lru")])?;
    let mut rng = Prng::new(1);
    let mut request = |set_percent| {
        let mut bytes = Vec::new();
        cache_request(&mut rng, set_percent, &mut bytes);
        bytes
    };
    let warm_up: Vec<_> = (0..100_000).map(|_| request(100)).collect();
    for server in &servers {
        send(server, 50, &warm_up)?;
        ensure!(
            server.client()?.info_field("stats", "evicted_keys")? != "0",
            "the cache is not full"
        );
    }
    let (mut mix, mut turns) = (Vec::new(), 0);
    let [cpu] = bench.interleave(|at| {
        if turns % servers.len() == 0 {
            mix = (0..150_000 / bench.scale).map(|_| request(20)).collect();
        }
        turns += 1;
        Ok([send(&servers[at], 50, &mix)?])
    })?;
    table.add("Cache with TTLs and eviction, pipeline 16: CPU, µs", &cpu);
    table.add_target("CPU for the cache with eviction", &cpu.ratios(), [0.8, 0.7]);
    Ok(())
}

pub fn connections(bench: &Bench, table: &mut Table) -> Result<()> {
    let servers = bench.start(&[])?;
    let turn = Turn { requests: 5000, flags: &["-k", "0"], ..Turn::new(GET, 1) };
    let [cpu, ..] = bench.interleave(|at| bench.drive(&servers[at], turn))?;
    table.add("New connection per request: CPU, µs", &cpu);
    table.add_target("CPU for a new connection per request", &cpu.ratios(), [1.0; 2]);
    Ok(())
}

pub fn idle(bench: &Bench, table: &mut Table) -> Result<()> {
    let (servers, mut clients) = (bench.start(&[])?, Vec::new());
    for server in &servers {
        for _ in 0..1000 / bench.scale {
            let mut client = server.client()?;
            client.expect_ok(&["PING"])?;
            clients.push(client);
        }
    }
    // Redis shrinks the buffers of connections that have been idle for two seconds.
    sleep(Duration::from_secs(4));
    let mut cpu = Series(vec![Vec::new(); servers.len()]);
    for _ in 0..bench.rounds {
        let before: Vec<_> = servers.iter().map(Server::run_micros).collect::<Result<_>>()?;
        sleep(Duration::from_secs(2));
        for (at, server) in servers.iter().enumerate() {
            cpu.0[at].push((server.run_micros()? - before[at]) / 2e3);
        }
    }
    table.add("Idle with 1000 connections: CPU, ms per second", &cpu);
    table.add_target("CPU when idle", &cpu.ratios(), [1.0; 2]);
    Ok(())
}

/// Resident bytes that each server gains per item.
fn growth(
    servers: &[Server],
    items: u64,
    add: impl FnMut(&Server) -> Result<()>,
) -> Result<Series> {
    let rss = || {
        servers.iter().map(|server| Ok(server.memory("VmRSS")? as f64)).collect::<Result<Vec<_>>>()
    };
    let before = rss()?;
    servers.iter().try_for_each(add)?;
    sleep(SETTLE);
    Ok(Series(
        rss()?
            .iter()
            .zip(before)
            .map(|(after, before)| vec![(after - before) / items as f64])
            .collect(),
    ))
}

pub fn collections(bench: &Bench, table: &mut Table) -> Result<()> {
    let (count, mut all) = (100_000 / bench.scale, Vec::new());
    for (what, make) in COLLECTIONS.iter().filter(|(what, _)| !what.starts_with("set")) {
        let requests: Vec<_> = (0..2 * count).map(|number| encoded(&make(number))).collect();
        let (servers, (first, second)) = (bench.start(&[])?, requests.split_at(count as usize));
        // The first half also pays for code pages, buffers and allocator caches.
        growth(&servers, count, |server| send(server, 4, first).map(drop))?;
        let rss = growth(&servers, count, |server| send(server, 4, second).map(drop))?;
        table.add(&format!("RSS per {what}, bytes"), &rss);
        all.push(rss);
    }
    table.add_target(
        "Memory of small hashes, lists and sorted sets",
        &mean_ratios(all.iter()),
        [0.95; 2],
    );
    Ok(())
}

pub fn many_keys(bench: &Bench, table: &mut Table) -> Result<()> {
    for millions in [1, 10] {
        let (servers, keys) = (bench.start(&[])?, millions * 1_000_000 / bench.scale);
        let rss = growth(&servers, keys, |server| fill(server, keys, 64))?;
        table.add(&format!("{millions} million keys: RSS per key, bytes"), &rss);
        for line in [GET, SET] {
            let turn = Turn { keys, ..Turn::new(line, 16) };
            let [cpu, ..] = bench.interleave(|at| bench.drive(&servers[at], turn))?;
            table.add(
                &format!("{millions} million keys, {}, pipeline 16: CPU, µs", turn.name()),
                &cpu,
            );
        }
    }
    Ok(())
}
