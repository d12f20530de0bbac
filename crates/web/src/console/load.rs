//! Tells the clients' commands from the monitoring of sentinels, replicas, routers and tools, in INFO commandstats.
//!
//! Most monitoring is known by its command. Hellos and the Data page use commands that clients use too, so each has an allowance:
//! up to that many calls count as monitoring. What a replica has from its master was counted there, so it is left out.

use std::collections::BTreeSet;
use std::sync::LazyLock;

use topology::{Info, Record};

use super::history::Sample;

/// Monitoring, administration and the set-up of connections.
const MONITORING: [&str; 20] = [
    "acl",
    "auth",
    "client",
    "cluster",
    "command",
    "commandlog",
    "config",
    "hello",
    "hotkeys",
    "info",
    "ping",
    "psubscribe",
    "psync",
    "replconf",
    "role",
    "router",
    "select",
    "slowlog",
    "subscribe",
    "time",
];
/// What the Data page sends.
const SAMPLING: [&str; 11] = [
    "hget",
    "lindex",
    "llen",
    "memory",
    "scan",
    "srandmember",
    "type",
    "xinfo",
    "xrange",
    "zcard",
    "zrange",
];
/// What a master sends its replicas, apart from PUBLISH and [`MONITORING`].
static REPLICATED: LazyLock<BTreeSet<&str>> = LazyLock::new(|| {
    let writes = |spec: &commands::CommandSpec| spec.flags.contains(commands::Flags::WRITE);
    let data = commands::all()
        .filter(|it| writes(&it.spec) || it.subcommands.iter().any(|sub| writes(&sub.spec)));
    let others =
        ["exec", "flushall", "flushdb", "function", "multi", "script", "spublish", "swapdb"];
    data.map(|command| command.spec.name).chain(others).collect()
});
/// A sentinel publishes every two seconds. The rest allows for jitter.
const HELLO_PERIOD_MS: f64 = 1800.0;

#[derive(Clone, Copy, Default)]
struct Work {
    calls: u64,
    usec: u64,
}

impl Work {
    fn since(self, before: Work) -> Work {
        let calls = self.calls.saturating_sub(before.calls);
        Work { calls, usec: self.usec.saturating_sub(before.usec) }
    }

    /// What is left after the allowance, which shrinks by what it covers.
    fn beyond(self, allowance: &mut f64) -> Work {
        let covered = self.calls.min(*allowance as u64);
        *allowance -= covered as f64;
        let calls = self.calls - covered;
        Work { calls, usec: (self.usec as f64 * calls as f64 / self.calls.max(1) as f64) as u64 }
    }
}

/// A node's counters at one time.
pub struct Reading {
    time: i64,
    run_id: String,
    is_replica: bool,
    /// Of other reads, PUBLISH, [`SAMPLING`], [`MONITORING`] and [`REPLICATED`].
    commands: [Work; 5],
    commits: Work,
    memory: u64,
}

impl Reading {
    pub fn new(time: i64, info: &Info) -> Reading {
        let mut commands = [Work::default(); 5];
        for (name, line) in &info.0.0 {
            let Some(name) = name.strip_prefix("cmdstat_") else { continue };
            let work = &mut commands[match name.split('|').next().unwrap_or(name) {
                "publish" => 1,
                name if SAMPLING.contains(&name) => 2,
                name if MONITORING.contains(&name) => 3,
                name if REPLICATED.contains(name) => 4,
                _ => 0,
            }];
            let fields = Record::from_list(line);
            work.calls = work.calls.saturating_add(fields.number("calls").unwrap_or(0));
            work.usec = work.usec.saturating_add(fields.number("usec").unwrap_or(0));
        }
        let number = |name| info.number(name).unwrap_or(0);
        let commits = Work { calls: number("sync_commits"), usec: number("sync_commit_usec") };
        let run_id = info.get("run_id").into();
        let is_replica = info.get("role") == "slave";
        Reading { time, run_id, is_replica, commands, commits, memory: number("used_memory") }
    }
}

/// Turns one node's readings into samples.
#[derive(Default)]
pub struct Meter {
    last: Option<Reading>,
    hellos_spent: f64,
    sampling: f64,
    sampled_at: i64,
}

impl Meter {
    /// Notes commands that the Data page is about to send.
    pub fn expect_sampling(&mut self, now: i64, calls: usize) {
        self.sampling += calls as f64;
        self.sampled_at = now;
    }

    /// The work since the last reading. `hellos` is how many the node gets in each round.
    pub fn advance(&mut self, now: Reading, hellos: usize) -> Option<Sample> {
        if self.last.as_ref().is_some_and(|last| last.time == now.time) {
            return None;
        }
        let (before, now) = (self.last.replace(now)?, self.last.as_ref()?);
        let ms =
            u64::try_from(now.time - before.time).ok().filter(|_| now.run_id == before.run_id)?;
        let grown: [Work; 5] =
            std::array::from_fn(|at| now.commands[at].since(before.commands[at]));
        // A token bucket that holds two rounds.
        let size = 2.0 * hellos as f64;
        let mut allowance = size - self.hellos_spent + hellos as f64 * ms as f64 / HELLO_PERIOD_MS;
        allowance = allowance.max(0.0);
        let (reads, messages) =
            (grown[2].beyond(&mut self.sampling), grown[1].beyond(&mut allowance));
        let all = [grown[0], reads, messages, grown[4]];
        let own = &all[..if now.is_replica { 2 } else { 4 }];
        self.hellos_spent = (size - allowance).max(0.0);
        // A refused command is never counted as a call.
        if now.time - self.sampled_at > 3000 {
            self.sampling = 0.0;
        }
        let sum =
            |all: &[Work], of: fn(&Work) -> u64| all.iter().map(of).fold(0, u64::saturating_add);
        let (calls, commits) = (sum(own, |it| it.calls), now.commits.since(before.commits));
        Some(Sample {
            ms,
            calls,
            usec: sum(own, |it| it.usec),
            monitoring: sum(&grown, |it| it.calls) - sum(&all, |it| it.calls),
            commits: commits.calls,
            commit_usec: commits.usec,
            memory: now.memory,
            lag: 0,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn reading(second: i64, run_id: &str, calls: &[(&str, i64)]) -> Reading {
        let line =
            |(name, calls): &(&str, i64)| format!("cmdstat_{name}:calls={calls},usec={calls}\n");
        let lines: String = calls.iter().map(line).collect();
        Reading::new(second * 1000, &Info::parse(&format!("run_id:{run_id}\n{lines}")))
    }

    #[test]
    fn hellos_are_no_load_but_a_clients_messages_are() {
        let mut meter = Meter::default();
        let mut calls = |second: i64, messages: i64| {
            let publish = second / 2 * 3 + messages;
            let now = reading(second, "a", &[("publish", publish), ("cluster|nodes", 9 * second)]);
            meter.advance(now, 3).map(|sample| sample.calls)
        };
        assert_eq!(calls(0, 0), None);
        assert!((1..100).all(|second| calls(second, 0) == Some(0)));
        let counted: u64 = (100..200).filter_map(|second| calls(second, 50 * (second - 99))).sum();
        assert!((4950..=5000).contains(&counted), "{counted}");
    }

    #[test]
    fn a_replica_counts_only_its_own_clients_reads() {
        let mut meter = Meter::default();
        let calls = [
            ("set", 50),
            ("xgroup|create", 1),
            ("exec", 9),
            ("publish", 30),
            ("get", 7),
            ("ping", 2),
        ];
        for (role, expected) in [("master", 97), ("slave", 7)] {
            let run_id = format!("{role}\nrole:{role}");
            meter.advance(reading(0, &run_id, &[]), 0);
            let sample = meter.advance(reading(1, &run_id, &calls), 0).unwrap();
            assert_eq!((sample.calls, sample.monitoring), (expected, 2));
        }
    }

    #[test]
    fn sampling_is_taken_out_once_and_a_restart_gives_no_sample() {
        let mut meter = Meter::default();
        meter.advance(reading(0, "a", &[]), 0);
        meter.expect_sampling(500, 100);
        let sample =
            meter.advance(reading(1, "a", &[("memory|usage", 90), ("get", 5)]), 0).unwrap();
        assert_eq!((sample.calls, sample.usec, sample.monitoring), (5, 5, 90));
        meter.advance(reading(5, "a", &[("memory|usage", 90)]), 0);
        let sample = meter.advance(reading(6, "a", &[("memory|usage", 90), ("llen", 8)]), 0);
        assert_eq!(sample.unwrap().calls, 8);
        assert_eq!(meter.advance(reading(7, "b", &[("get", 900)]), 0), None);
    }
}
