//! JSON documents and Bloom filters beside the classic types of the same server, since the peers' builds here lack those modules.

use anyhow::{Result, ensure};
use stdx::Prng;

use super::Setting;
use super::load::Load;
use super::report::{Bound, Report, Row, median, median_ratio};
use crate::server::Server;
use crate::wire::{Client, encode};

const CLIENTS: usize = 50;
const PIPELINE: usize = 16;
/// The small documents and hashes, and the records in the large document.
const RECORDS: u64 = 10_000;
/// The items that are drawn from, and the capacity of the filter.
const ITEMS: u64 = 1_000_000;

/// What is measured, its command, the command that it is held against, and the highest ratio. `#` is a record, and `%` a number.
const CASES: [(&str, &str, &str, f64); 6] = [
    ("BF.ADD against SADD", "BF.ADD filter item:%", "SADD set item:%", 1.2),
    ("BF.EXISTS against SADD", "BF.EXISTS filter item:%", "SADD set item:%", 1.2),
    ("JSON.GET of a field against HGET", "JSON.GET doc:# $.visits", "HGET hash:# visits", 2.0),
    ("JSON.SET of a field against HSET", "JSON.SET doc:# $.visits %", "HSET hash:# visits %", 2.0),
    ("JSON.NUMINCRBY against HSET", "JSON.NUMINCRBY doc:# $.visits 1", "HSET hash:# visits %", 2.0),
    (
        "JSON.SET in 10 MB against 1 KB",
        "JSON.SET large $.all[#].visits %",
        "JSON.SET doc:# $.visits %",
        3.0,
    ),
];

/// A customer with an address and orders, in about 1 KB of text.
fn record(id: u64) -> serde_json::Value {
    let order = |n: u64| serde_json::json!({"order": id * 100 + n, "placed": "2026-03-14T09:26:53Z", "price": 19.99, "paid": true, "tags": ["gift", "express"]});
    serde_json::json!({
        "id": id, "name": "Customer with a long name", "email": format!("customer{id}@example.com"), "active": true,
        "visits": 17, "score": 0.875, "referrer": null, "language": "en-GB", "plan": "professional",
        "address": {"street": "12 Long Street", "city": "Springfield", "postcode": "12345", "position": [48.2082, 16.3738]},
        "note": "Prefers delivery in the morning, and has asked for invoices by email instead of on paper.",
        "orders": Vec::from_iter((0..6).map(order)),
    })
}

/// Stores the records as documents, as hashes, and in one large document. Returns a document's memory and the length of its text.
fn fill(client: &mut Client) -> Result<(f64, f64)> {
    let used = |client: &mut Client| -> Result<f64> {
        Ok(client.info_field("memory", "used_memory")?.parse()?)
    };
    let (before, mut text_bytes) = (used(client)?, 0);
    for id in 0..RECORDS {
        let text = record(id).to_string();
        text_bytes += text.len();
        client.expect_ok(&["JSON.SET", &format!("doc:{id}"), "$", &text])?;
    }
    let memory = used(client)? - before;
    client.expect_ok(&["JSON.SET", "large", "$", r#"{"all":[]}"#])?;
    for id in 0..RECORDS {
        let (record, mut words) = (record(id), vec!["HSET".to_owned(), format!("hash:{id}")]);
        // Longer values would turn the hash into a table, which few users have at this size.
        let short = |(name, value): (&String, &serde_json::Value)| {
            [name.clone(), value.to_string().chars().take(64).collect()]
        };
        words.extend(record.as_object().into_iter().flatten().flat_map(short));
        client.expect_ok(&words)?;
        client.expect_ok(&["JSON.ARRAPPEND", "large", "$.all", &record.to_string()])?;
    }
    Ok((memory / RECORDS as f64, text_bytes as f64 / RECORDS as f64))
}

/// The server's CPU microseconds for one such command.
fn cost(server: &Server, template: &str, requests: u64) -> Result<f64> {
    let mut prng = Prng::new(1);
    let mut make = |out: &mut Vec<u8>| {
        let line = template
            .replace('#', &prng.below(RECORDS).to_string())
            .replace('%', &prng.below(ITEMS).to_string());
        encode(&Vec::from_iter(line.split(' ')), out);
    };
    let before = server.run_micros()?;
    let outcome =
        Load { port: server.port, clients: CLIENTS, pipeline: PIPELINE, requests, make: &mut make }
            .run()?;
    ensure!(outcome.errors == 0, "{} error replies to {template}", outcome.errors);
    Ok((server.run_micros()? - before) / requests as f64)
}

/// The measurement.
pub fn run(setting: &Setting) -> Result<Report> {
    if !setting.product {
        return Ok(Report::new("types", "SKIPPED: only Redoubt has these types built in"));
    }
    let rounds = setting.rounds.unwrap_or(if setting.quick { 1 } else { 5 });
    let requests = if setting.quick { 50_000 } else { 500_000 };
    let about = format!(
        "{CLIENTS} connections, pipeline {PIPELINE}, `threads 1`; server CPU; medians of {rounds} interleaved rounds. {RECORDS} documents \
         of 1 KB, and a filter for {ITEMS} items. The baseline is measured on the same server."
    );
    let (mut report, server) = (
        Report::new("types", about).compared_with("baseline"),
        Server::start(&setting.ours, &[("threads", "1")])?,
    );
    let mut client = server.client()?;
    let (memory, text) = fill(&mut client)?;
    report.add(
        Row::new("A document's memory against its text", "bytes", Some(text), memory)
            .ratio(Bound::AtMost(1.5)),
    );
    let mut figures = CASES.map(|_| [Vec::new(), Vec::new()]);
    for _ in 0..rounds {
        client.expect_ok(&["DEL", "filter"])?;
        client.expect_ok(&["BF.RESERVE", "filter", "0.01", &ITEMS.to_string()])?;
        for ((_, ours, other, _), figures) in CASES.iter().zip(&mut figures) {
            client.expect_ok(&["DEL", "set"])?;
            figures[0].push(cost(&server, ours, requests)?);
            figures[1].push(cost(&server, other, requests)?);
        }
    }
    for ((what, .., most), [ours, other]) in CASES.iter().zip(&figures) {
        let row = Row::new(*what, "us/request", Some(median(other)), median(ours));
        report.add(row.paired(median_ratio(ours, other)).ratio(Bound::AtMost(*most)));
    }
    Ok(report)
}
