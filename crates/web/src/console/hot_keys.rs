//! The Hot keys page: starts HOTKEYS on every master with the viewer's login, and merges the results.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use resp::Value;
use serde::Serialize;
use topology::{Failure, items, text};

use super::data::show;
use super::overview::{Layout, Overview};
use super::watch::{Members, Watch};

const START: [&str; 10] =
    ["HOTKEYS", "START", "METRICS", "2", "CPU", "NET", "COUNT", "20", "DURATION", "10"];
const KEYS_SHOWN: usize = 20;

#[derive(Serialize)]
struct HotKey {
    name: String,
    /// Known only for a whole database of a cluster.
    db: Option<u16>,
    node: String,
    /// Microseconds or bytes.
    cost: i64,
    /// Of the cost of all keys, from 0 to 1.
    share: f64,
}

/// The last measurement of each master, whoever started it.
#[derive(Default, Serialize)]
pub struct Report {
    is_running: bool,
    /// Unix milliseconds; `None` if no master has measured.
    started: Option<i64>,
    duration_ms: i64,
    by_time: Vec<HotKey>,
    by_traffic: Vec<HotKey>,
    errors: Vec<(String, String)>,
}

/// With `starts`, it first begins a measurement on each master that runs none.
pub fn read(watch: &Watch, members: &Members, starts: bool) -> Report {
    let (overview, mut report, mut totals) = (Overview::new(members), Report::default(), [0.0; 2]);
    let is_cluster = overview.layout == Layout::Cluster;
    let mut unmeasured = Vec::new();
    for group in overview.groups.iter().filter(|group| !is_cluster || !group.slots.is_empty()) {
        let node = &group.master;
        let ask = || {
            if !members.get(node).is_some_and(|master| master.is_up()) {
                return Err(Failure::other("This master does not answer."));
            }
            let mut link = watch.connect(node)?;
            if starts {
                let reply = link.client.call(&START)?;
                if !text(&reply).contains("already in progress") {
                    Failure::check(reply)?;
                }
            }
            link.require(&["HOTKEYS", "GET"])
        };
        match ask() {
            Ok(reply) if items(&reply).is_empty() => unmeasured.push(node.clone()),
            Ok(reply) => report.add(node, is_cluster, &items(&reply)[0], &mut totals),
            Err(failure) => report.errors.push((node.clone(), failure.to_string())),
        }
    }
    if report.started.is_some() {
        let why = "This master has not measured, so its keys are missing.";
        report.errors.extend(unmeasured.into_iter().map(|node| (node, why.into())));
    }
    for (keys, total) in [&mut report.by_time, &mut report.by_traffic].into_iter().zip(totals) {
        keys.sort_by_key(|key| Reverse(key.cost));
        keys.truncate(KEYS_SHOWN);
        keys.iter_mut().for_each(|key| key.share = (key.share / total.max(1.0)).min(1.0));
    }
    report
}

impl Report {
    /// Leaves each key's estimated whole cost in `share`, and adds the master's to `totals`.
    fn add(&mut self, node: &str, is_cluster: bool, reply: &Value, totals: &mut [f64; 2]) {
        let fields: BTreeMap<_, _> =
            items(reply).chunks_exact(2).map(|pair| (text(&pair[0]), &pair[1])).collect();
        let number = |name: &str| fields.get(name).and_then(|value| value.as_i64()).unwrap_or(0);
        self.is_running |= number("tracking-active") == 1;
        self.started = self.started.max(Some(number("collection-start-time-unix-ms")));
        self.duration_ms = self.duration_ms.max(number("collection-duration-ms"));
        let lists = [
            (&mut self.by_time, "by-cpu-time-us", "all-commands-all-slots-us"),
            (&mut self.by_traffic, "by-net-bytes", "net-bytes-all-commands-all-slots"),
        ];
        for ((keys, list, all), total) in lists.into_iter().zip(totals) {
            *total += number(all) as f64;
            for pair in fields.get(list).map_or(&[][..], |list| items(list)).chunks_exact(2) {
                let (stored, cost) =
                    (pair[0].as_bytes().unwrap_or_default(), pair[1].as_i64().unwrap_or(0));
                let (db, name) =
                    if is_cluster { keyspace::split_numbered(stored) } else { (0, stored) };
                keys.push(HotKey {
                    name: show(name),
                    db: (name.len() < stored.len()).then_some(db),
                    node: node.into(),
                    cost,
                    share: cost as f64 * number("sample-ratio") as f64,
                });
            }
        }
    }
}
