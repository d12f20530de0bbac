//! What the console asks a member beyond its [`topology::Report`]. None of the questions changes anything.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Instant;

use resp::Value;
use serde::Serialize;
use topology::{Address, Failure, Kind, Link, Record, items, records, text};

use super::timeline::Event;
use super::unix_ms;
use super::watch::TIMEOUT;

/// Per sentinel and group, as many as the sentinel keeps.
const EVENTS_MAX: usize = 512;
const SLOW_COMMANDS_MAX: usize = 32;

#[derive(Default)]
pub struct Report {
    /// When INFO was requested, in Unix milliseconds.
    pub time: i64,
    basic: topology::Report,
    pub slowlog: Vec<SlowCommand>,
    pub slowlog_error: Option<String>,
    pub migrations: Vec<Record>,
    /// By group. Redis sentinels have none.
    pub histories: BTreeMap<String, History>,
}

impl std::ops::Deref for Report {
    type Target = topology::Report;

    fn deref(&self) -> &topology::Report {
        &self.basic
    }
}

#[derive(Serialize)]
pub struct SlowCommand {
    pub time: i64,
    usec: i64,
    command: String,
    client: String,
    client_name: String,
}

/// SENTINEL HISTORY, as far as it has been read.
#[derive(Clone, Default)]
pub struct History {
    pub events: Vec<Arc<Event>>,
    last_event_id: i64,
}

impl Report {
    /// The details are the slow log and the migrations.
    pub fn collect(link: &mut Link, last: &Report, wants_details: bool) -> Result<Report, Failure> {
        let (time, basic) = (unix_ms(), topology::Report::collect(link, &["all"])?);
        let mut report = Report { time, basic, ..Report::default() };
        for name in report.basic.views.iter().map(|view| view.name()) {
            let mut history = last.histories.get(name).cloned().unwrap_or_default();
            if report.basic.info.get("run_id") != last.info.get("run_id") {
                history.last_event_id = 0;
            }
            report
                .histories
                .extend(history.update(link, name)?.map(|history| (name.into(), history)));
        }
        if link.kind == Kind::Node && wants_details {
            match link.optional(&["SLOWLOG", "GET", "128"])? {
                error @ Value::Error(_) => report.slowlog_error = Some(text(&error)),
                entries => {
                    let entries = items(&entries).iter().filter_map(slow_command);
                    let of_others = entries.filter(|it| it.client_name != topology::CONSOLE_CLIENT);
                    report.slowlog = of_others.take(SLOW_COMMANDS_MAX).collect()
                }
            }
        }
        if !report.cluster.is_empty() && wants_details {
            report.migrations =
                records(&link.optional(&["CLUSTER", "MIGRATION", "STATUS", "ALL"])?);
        }
        Ok(report)
    }
}

impl History {
    fn update(mut self, link: &mut Link, name: &str) -> Result<Option<History>, Failure> {
        let sent = unix_ms();
        let reply =
            link.optional(&["SENTINEL", "HISTORY", name, &self.last_event_id.to_string()])?;
        let received = unix_ms();
        for entry in items(&reply) {
            let fields = Record::from_pairs(entry);
            self.last_event_id = fields.int("id").unwrap_or(self.last_event_id);
            let replicas = items(entry).iter().flat_map(records).collect();
            self.events.push(Arc::new(Event::new(fields, replicas, sent, received)));
        }
        self.events.drain(..self.events.len().saturating_sub(EVENTS_MAX));
        Ok(reply.as_array().map(|_| self))
    }
}

fn slow_command(entry: &Value) -> Option<SlowCommand> {
    let [_, time, usec, words, client, name, ..] = items(entry) else { return None };
    let words: Vec<_> = items(words).iter().filter_map(Value::as_bytes).map(quote).collect();
    Some(SlowCommand {
        time: time.as_i64()?.saturating_mul(1000),
        usec: usec.as_i64()?,
        command: words.join(" "),
        client: text(client),
        client_name: text(name),
    })
}

/// Quotes an argument that has spaces, control characters or invalid UTF-8.
pub fn quote(word: &[u8]) -> String {
    let Ok(text) = str::from_utf8(word) else { return format!("\"{}\"", word.escape_ascii()) };
    let quoted = format!("{text:?}");
    let is_plain = quoted.len() == text.len() + 2 && !text.is_empty() && !text.contains(' ');
    if is_plain { text.into() } else { quoted }
}

/// Listens on a data node for a sentinel's hello, and returns that sentinel's address.
pub fn overhear_sentinel(mut link: Link) -> Option<Address> {
    // A node takes a subscriber of the exact channel for a sentinel.
    link.require(&["PSUBSCRIBE", "__sentinel__:hello*"]).ok()?;
    let started = Instant::now();
    while started.elapsed() < TIMEOUT {
        let hello = text(items(&link.client.receive().ok()?).last()?);
        if let [host, port, _, _, _, _, _, _] = hello.split(',').collect::<Vec<_>>()[..] {
            return Some(Address::new(host, port.parse().ok()?));
        }
    }
    None
}
