//! An hour of samples: one a second for five minutes, and one for each 30 seconds before that.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

const KEPT_MS: i64 = 3_600_000;
const FINE_MS: i64 = 300_000;
const COARSE_STEP_MS: i64 = 30_000;
/// Over all nodes. With more than 70 nodes, the series is shorter than an hour.
const SAMPLES_MAX: usize = 30_000;

/// One node's work during `ms`, and its levels at the end.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(from = "[u64; 8]", into = "[u64; 8]")]
pub struct Sample {
    pub ms: u64,
    /// The clients' commands, and their execution time.
    pub calls: u64,
    pub usec: u64,
    /// The other commands.
    pub monitoring: u64,
    pub commits: u64,
    pub commit_usec: u64,
    pub memory: u64,
    pub lag: u64,
}

impl From<[u64; 8]> for Sample {
    fn from([ms, calls, usec, monitoring, commits, commit_usec, memory, lag]: [u64; 8]) -> Sample {
        Sample { ms, calls, usec, monitoring, commits, commit_usec, memory, lag }
    }
}

impl From<Sample> for [u64; 8] {
    fn from(it: Sample) -> [u64; 8] {
        [it.ms, it.calls, it.usec, it.monitoring, it.commits, it.commit_usec, it.memory, it.lag]
    }
}

impl Sample {
    fn append(&mut self, later: Sample) {
        let (own, other) = (<[u64; 8]>::from(*self), <[u64; 8]>::from(later));
        let sums = Sample::from(std::array::from_fn(|at| own[at].saturating_add(other[at])));
        *self = Sample { memory: later.memory, lag: self.lag.max(later.lag), ..sums };
    }

    fn per_second(&self, count: u64) -> f64 {
        count as f64 * 1000.0 / self.ms.max(1) as f64
    }

    pub fn rate(&self) -> f64 {
        self.per_second(self.calls)
    }
}

#[derive(Clone, Serialize, Deserialize)]
struct Point {
    time: i64,
    /// By address.
    nodes: BTreeMap<String, Sample>,
    /// Those of them that were masters with data.
    #[serde(default)]
    masters: BTreeSet<String>,
}

/// The charts' values at one time. Latencies are in milliseconds.
#[derive(Debug, PartialEq, Serialize)]
pub struct Values {
    time: i64,
    rate: f64,
    monitoring: f64,
    latency: f64,
    commit_latency: f64,
    /// `None` while no master has answered.
    memory: Option<f64>,
    lag: u64,
}

/// Oldest first.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct Series(Vec<Point>);

impl Series {
    pub fn push(&mut self, time: i64, nodes: BTreeMap<String, Sample>, masters: BTreeSet<String>) {
        if !nodes.is_empty() {
            self.0.push(Point { time, nodes, masters });
        }
        self.compact(time);
    }

    /// Applies the limits. Points in the future are from before the clock was set back.
    pub fn compact(&mut self, now: i64) {
        let mut kept: Vec<Point> = Vec::with_capacity(self.0.len());
        for point in self.0.drain(..).filter(|point| (now - KEPT_MS..=now).contains(&point.time)) {
            let step = point.time / COARSE_STEP_MS;
            match kept.last_mut() {
                Some(last) if point.time < now - FINE_MS && last.time / COARSE_STEP_MS == step => {
                    (last.time, last.masters) = (point.time, point.masters);
                    for (node, sample) in point.nodes {
                        last.nodes.entry(node).or_default().append(sample);
                    }
                }
                _ => kept.push(point),
            }
        }
        let mut samples = 0;
        let excess = kept.iter().rposition(|point| {
            samples += point.nodes.len();
            samples > SAMPLES_MAX
        });
        self.0 = kept.split_off(excess.map_or(0, |at| at + 1));
    }

    /// A node's newest sample after this time.
    pub fn latest(&self, node: &str, after: i64) -> Option<Sample> {
        let mut recent = self.0.iter().rev().take_while(|point| point.time > after);
        recent.find_map(|point| point.nodes.get(node).copied())
    }

    /// Combines the chosen nodes' samples after this time. With `counts_replicas` false, the memory is that of the masters of each time.
    pub fn chart(
        &self,
        after: i64,
        is_chosen: impl Fn(&str) -> bool,
        counts_replicas: bool,
    ) -> Vec<Values> {
        let values = |point: &Point| {
            let nodes = || point.nodes.iter().filter(|(node, _)| is_chosen(node)).map(|(_, it)| it);
            let sum = |of: fn(&Sample) -> f64| nodes().map(of).sum::<f64>();
            let mean_ms = |usec: f64, count: f64| usec / 1000.0 / count.max(1.0);
            let has_memory = |node: &str| counts_replicas || point.masters.contains(node);
            let holders =
                point.nodes.iter().filter(|(node, _)| is_chosen(node) && has_memory(node));
            Some(Values {
                time: point.time,
                lag: nodes().map(|it| it.lag).max()?,
                rate: sum(Sample::rate),
                monitoring: sum(|it| it.per_second(it.monitoring)),
                latency: mean_ms(sum(|it| it.usec as f64), sum(|it| it.calls as f64)),
                commit_latency: mean_ms(
                    sum(|it| it.commit_usec as f64),
                    sum(|it| it.commits as f64),
                ),
                memory: holders.map(|(_, it)| it.memory as f64).reduce(|a, b| a + b),
            })
        };
        self.0.iter().filter(|point| point.time > after).filter_map(values).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn nodes(count: usize) -> BTreeMap<String, Sample> {
        let sample = Sample { ms: 1000, calls: 10, usec: 20_000, memory: 7, ..Sample::default() };
        (0..count).map(|node| (node.to_string(), sample)).collect()
    }

    fn one() -> BTreeSet<String> {
        ["1".into()].into()
    }

    #[test]
    fn the_past_keeps_its_master() {
        let mut series = Series::default();
        series.push(1000, nodes(2), one());
        series.push(2000, nodes(1), BTreeSet::new());
        series.push(3000, nodes(1), ["0".into()].into());
        let memory = series.chart(0, |_| true, false).into_iter().map(|it| it.memory);
        assert_eq!(Vec::from_iter(memory), [Some(7.0), None, Some(7.0)]);
    }

    #[test]
    fn old_points_are_merged_without_changing_the_values() {
        let points =
            (0..5000).map(|second| Point { time: second * 1000, nodes: nodes(2), masters: one() });
        let mut series = Series(points.collect());
        series.push(5_000_000, nodes(2), one());
        let chart = series.chart(0, |_| true, true);
        assert!((410..=413).contains(&chart.len()) && chart[0].time >= 5_000_000 - KEPT_MS);
        assert!(chart.iter().all(|it| (it.rate, it.latency, it.memory) == (20.0, 2.0, Some(14.0))));
        assert_eq!(series.chart(4_999_000, |node| node == "1", true)[0].rate, 10.0);
        let once = &series.chart(4_999_000, |_| true, false)[0];
        assert_eq!((once.rate, once.memory), (20.0, Some(7.0)));
        assert_eq!(series.chart(0, |_| false, true), []);
    }

    #[test]
    fn the_size_is_bounded_and_the_clock_may_go_back() {
        let points =
            (0..200).map(|second| Point { time: second * 1000, nodes: nodes(250), masters: one() });
        let mut series = Series(points.collect());
        series.compact(200_000);
        assert_eq!((series.0.len(), series.0[0].time), (120, 80_000));
        series.push(80_500, nodes(1), one());
        assert_eq!(series.0.len(), 2);
    }
}
