//! One round of questions to a member. None of them changes anything.

use std::sync::Arc;
use std::time::Instant;

use resp::Value;
use serde::Serialize;

use super::link::{Failure, Kind, Link, TIMEOUT};
use super::timeline::Event;
use super::unix_ms;
use crate::replies::{Record, items, text};

/// Per sentinel and group, as many as the sentinel keeps.
const EVENTS_MAX: usize = 512;
const SLOTS: u16 = 16384;

#[derive(Default)]
pub struct Report {
    /// When INFO arrived, in Unix milliseconds.
    pub time: i64,
    pub info: Record,
    pub slowlog: Vec<SlowCommand>,
    pub slowlog_error: Option<String>,
    pub cluster: Vec<ClusterNode>,
    pub migrations: Vec<Record>,
    pub views: Vec<View>,
}

#[derive(Serialize)]
pub struct SlowCommand {
    pub time: i64,
    usec: i64,
    command: String,
    client: String,
    client_name: String,
}

/// What one sentinel says of one group.
pub struct View {
    pub master: Record,
    pub replicas: Vec<Record>,
    pub sentinels: Vec<Record>,
    pub events: Vec<Arc<Event>>,
    pub has_history: bool,
    last_event_id: i64,
}

/// A line of CLUSTER NODES.
#[derive(Debug, Default, PartialEq)]
pub struct ClusterNode {
    pub(super) id: String,
    pub(super) address: String,
    pub(super) flags: Vec<String>,
    pub(super) master: Option<String>,
    pub(super) epoch: u64,
    pub(super) slots: Vec<(u16, u16)>,
    /// Slots that move key by key, with the IDs of source and target.
    pub(super) open_slots: Vec<(u16, String, String)>,
}

impl ClusterNode {
    /// `None` for a malformed line.
    pub fn parse(line: &str) -> Option<ClusterNode> {
        let words: Vec<&str> = line.split(' ').collect();
        let [id, address, flags, master, _, _, epoch, _, ref slots @ ..] = words[..] else {
            return None;
        };
        let mut node = ClusterNode {
            id: id.into(),
            address: address.split('@').next()?.into(),
            flags: flags.split(',').map(String::from).collect(),
            master: (master != "-").then(|| master.into()),
            epoch: epoch.parse().ok()?,
            ..ClusterNode::default()
        };
        let slot = |word: &str| word.parse().ok().filter(|&slot| slot < SLOTS);
        for word in slots.iter().map(|word| word.trim_matches(['[', ']'])) {
            if let Some((number, target)) = word.split_once("->-") {
                node.open_slots.push((slot(number)?, id.into(), target.into()));
            } else if let Some((number, source)) = word.split_once("-<-") {
                node.open_slots.push((slot(number)?, source.into(), id.into()));
            } else {
                let (first, last) = word.split_once('-').unwrap_or((word, word));
                node.slots.push((slot(first)?, slot(last)?));
            }
        }
        Some(node)
    }

    pub(super) fn has_flag(&self, flag: &str) -> bool {
        self.flags.iter().any(|known| known == flag)
    }
}

impl Report {
    pub fn collect(link: &mut Link, address: &str, last: &Report) -> Result<Report, Failure> {
        let info = Record::from_info(&text(&link.require(&["INFO", "all"])?));
        let mut report = Report { time: unix_ms(), info, ..Report::default() };
        if link.kind == Kind::Sentinel {
            let has_restarted = report.info.get("run_id") != last.info.get("run_id");
            for master in records(&link.require(&["SENTINEL", "MASTERS"])?) {
                let last = last.view(master.get("name"));
                report.views.push(View::collect(link, master, last, has_restarted)?);
            }
            return Ok(report);
        }
        match link.optional(&["SLOWLOG", "GET", "32"])? {
            error @ Value::Error(_) => report.slowlog_error = Some(text(&error)),
            entries => report.slowlog = items(&entries).iter().filter_map(slow_command).collect(),
        }
        if report.info.get("cluster_enabled") == "1" {
            let table = text(&link.require(&["CLUSTER", "NODES"])?);
            report.cluster = table.lines().filter_map(ClusterNode::parse).collect();
            report.cluster.retain(|node| !node.has_flag("handshake"));
            // A node that has met no other does not know its address.
            if let [alone] = &mut report.cluster[..] {
                alone.address = address.into();
            }
            let summary = text(&link.optional(&["CLUSTER", "INFO"])?);
            report.info.0.extend(Record::from_info(&summary).0);
            report.migrations =
                records(&link.optional(&["CLUSTER", "MIGRATION", "STATUS", "ALL"])?);
        }
        Ok(report)
    }

    pub fn view(&self, group: &str) -> Option<&View> {
        self.views.iter().find(|view| view.master.get("name") == group)
    }

    /// The master that this node follows.
    pub fn upstream(&self) -> Option<String> {
        let (host, port) = (self.info.get("master_host"), self.info.get("master_port"));
        (self.info.get("role") == "slave").then(|| format!("{host}:{port}"))
    }

    /// The members that a sentinel or cluster node lists, under the addresses that clients are given.
    pub fn announced(&self) -> Vec<(String, Kind)> {
        let mut found: Vec<_> =
            self.cluster.iter().map(|node| (node.address.clone(), Kind::Node)).collect();
        for view in &self.views {
            found.extend(view.nodes().map(|node| (node.address(), Kind::Node)));
            found.extend(view.sentinels.iter().map(|peer| (peer.address(), Kind::Sentinel)));
        }
        found
    }

    /// All members that this report names.
    pub fn neighbors(&self) -> Vec<(String, Kind)> {
        let announced = self.announced();
        if !announced.is_empty() {
            return announced;
        }
        let lines = (0..).map_while(|index| self.info.0.get(&format!("slave{index}")));
        let replicas = lines.map(|line| Record::from_list(line).address());
        replicas.chain(self.upstream()).map(|address| (address, Kind::Node)).collect()
    }
}

impl View {
    fn collect(
        link: &mut Link,
        master: Record,
        last: Option<&View>,
        has_restarted: bool,
    ) -> Result<View, Failure> {
        let name = master.get("name");
        let replicas = records(&link.require(&["SENTINEL", "REPLICAS", name])?);
        let sentinels = records(&link.require(&["SENTINEL", "SENTINELS", name])?);
        let mut events = last.map(|view| view.events.clone()).unwrap_or_default();
        let mut last_event_id =
            last.filter(|_| !has_restarted).map_or(0, |view| view.last_event_id);
        let sent = unix_ms();
        let history = link.optional(&["SENTINEL", "HISTORY", name, &last_event_id.to_string()])?;
        let received = unix_ms();
        for entry in items(&history) {
            let fields = Record::from_pairs(entry);
            last_event_id = fields.int("id").unwrap_or(last_event_id);
            let replicas = items(entry).iter().flat_map(records).collect();
            events.push(Arc::new(Event::new(fields, replicas, sent, received)));
        }
        events.drain(..events.len().saturating_sub(EVENTS_MAX));
        let has_history = history.as_array().is_some();
        Ok(View { master, replicas, sentinels, events, has_history, last_event_id })
    }

    pub fn nodes(&self) -> impl Iterator<Item = &Record> {
        std::iter::once(&self.master).chain(&self.replicas)
    }
}

fn records(reply: &Value) -> Vec<Record> {
    items(reply).iter().map(Record::from_pairs).collect()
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
fn quote(word: &[u8]) -> String {
    let Ok(text) = str::from_utf8(word) else { return format!("\"{}\"", word.escape_ascii()) };
    let quoted = format!("{text:?}");
    let is_plain = quoted.len() == text.len() + 2 && !text.is_empty() && !text.contains(' ');
    if is_plain { text.into() } else { quoted }
}

/// Listens on a data node for a sentinel's hello, and returns that sentinel's address.
pub fn overhear_sentinel(mut link: Link) -> Option<String> {
    // A node takes a subscriber of the exact channel for a sentinel.
    link.require(&["PSUBSCRIBE", "__sentinel__:hello*"]).ok()?;
    let started = Instant::now();
    while started.elapsed() < TIMEOUT {
        let hello = text(items(&link.client.receive().ok()?).last()?);
        if let [host, port, _, _, _, _, _, _] = hello.split(',').collect::<Vec<_>>()[..] {
            return Some(format!("{host}:{port}"));
        }
    }
    None
}
