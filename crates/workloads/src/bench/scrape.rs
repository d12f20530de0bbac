//! What one scrape of `/metrics` per second costs.
//!
//! One percent is less than the noise of a throughput run, so the run scrapes faster and divides the loss.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::time::Duration;

use anyhow::{Result, ensure};

use super::Setting;
use super::load::{Kind, Load, Requests};
use super::report::{Bound, Report, Row, median};
use crate::server::{Server, free_port};

const KEYS: u64 = 1_000_000;
const PAUSE: Duration = Duration::from_millis(50);
const IDLE_SCRAPES: u32 = 200;

/// The measurement.
pub fn run(setting: &Setting) -> Result<Report> {
    let rounds = setting.rounds.unwrap_or(if setting.quick { 2 } else { 9 });
    let requests = if setting.quick { 100_000 } else { 3_000_000 };
    let about = format!(
        "SET on {KEYS} keys, 50 clients, pipeline 16, with and without a scrape every {PAUSE:?}; median of {rounds} pairs."
    );
    let mut report = Report::new("scrape", about);
    if !setting.product {
        return Ok(report);
    }
    let http = free_port()?;
    let server = Server::start(&setting.ours, &[("http-port", &http.to_string()), ("save", "")])?;
    let mut source = Requests::new(Kind::Set, KEYS, 64);
    let mut load = || -> Result<f64> {
        let make = &mut |out: &mut Vec<u8>| source.make(out);
        let outcome =
            Load { port: server.port, clients: 50, pipeline: 16, requests, make }.run()?;
        ensure!(outcome.errors == 0, "{} error replies", outcome.errors);
        Ok(outcome.seconds)
    };
    load()?;
    let mut losses = Vec::new();
    for _ in 0..rounds {
        let alone = load()?;
        let (stop, stopped) = channel::<()>();
        let scraper = std::thread::spawn(move || -> Result<u32> {
            let mut count = 0;
            while count == 0 || stopped.recv_timeout(PAUSE) == Err(RecvTimeoutError::Timeout) {
                scrape(http)?;
                count += 1;
            }
            Ok(count)
        });
        let scraped = load()?;
        drop(stop);
        let count = scraper.join().expect("the scraper does not panic")?;
        losses.push(100.0 * (scraped - alone) / f64::from(count));
    }
    let row = Row::new("throughput lost to one scrape per second", "%", None, median(&losses));
    report.add(row.within(Bound::AtMost(1.0)));

    let before = server.run_micros()?;
    (0..IDLE_SCRAPES).try_for_each(|_| scrape(http))?;
    let cpu_ms = (server.run_micros()? - before) / 1000.0 / f64::from(IDLE_SCRAPES);
    report.add(Row::new("server CPU per scrape, without load", "ms", None, cpu_ms));
    Ok(report)
}

fn scrape(port: u16) -> Result<()> {
    let mut stream = TcpStream::connect(("127.0.0.1", port))?;
    stream.write_all(b"GET /metrics HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n")?;
    let mut response = String::new();
    stream.read_to_string(&mut response)?;
    ensure!(response.contains("\nredis_up 1\n"), "the scrape failed: {response}");
    Ok(())
}
