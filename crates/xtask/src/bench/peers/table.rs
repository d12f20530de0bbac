//! Ratios to the better peer, and the Markdown tables that show them.

use crate::bench::report::{Bound, Report, Row, figure, median};

/// One figure by program, Redoubt first, and then by round.
pub struct Series(pub Vec<Vec<f64>>);

impl Series {
    /// Redoubt's figure in each round, divided by that of the peer with the lower median.
    pub fn ratios(&self) -> Vec<f64> {
        let better = self.0[1..].iter().min_by(|a, b| median(a).total_cmp(&median(b)));
        self.0[0].iter().zip(better.into_iter().flatten()).map(|(ours, peer)| ours / peer).collect()
    }

    /// The same for rates, where the better peer has the higher median.
    fn rate_ratios(&self) -> Vec<f64> {
        let inverse = |rounds: &Vec<f64>| rounds.iter().map(|figure| figure.recip()).collect();
        inverse(&Series(self.0.iter().map(inverse).collect()).ratios())
    }

    fn medians(&self) -> String {
        self.0.iter().map(|rounds| figure(median(rounds))).collect::<Vec<_>>().join(" / ")
    }

    fn cells(&self) -> String {
        format!("{} | {}", self.medians(), with_spread(&self.ratios()))
    }
}

/// The geometric mean of several figures' ratios, for each round.
pub fn mean_ratios<'a>(all: impl Iterator<Item = &'a Series>) -> Vec<f64> {
    let all: Vec<_> = all.map(Series::ratios).collect();
    let mean = |round: usize| {
        (all.iter().map(|ratios| ratios[round].ln()).sum::<f64>() / all.len() as f64).exp()
    };
    (0..all[0].len()).map(mean).collect()
}

fn with_spread(ratios: &[f64]) -> String {
    spread(ratios, median(ratios) > 1.0)
}

fn rate_with_spread(ratios: &[f64]) -> String {
    spread(ratios, median(ratios) < 1.0)
}

fn spread(ratios: &[f64], is_worse: bool) -> String {
    let middle = median(ratios);
    let (low, high) =
        ratios.iter().fold((middle, middle), |(low, high), &one| (low.min(one), high.max(one)));
    let bold = if is_worse { "**" } else { "" };
    let spread = if ratios.len() > 1 { format!(" ({low:.2}–{high:.2})") } else { String::new() };
    format!("{bold}{middle:.2}{bold}{spread}")
}

/// A target for the release build, and one for the profile-guided build.
pub type Target = [f64; 2];

/// Begins the report's last table.
const TARGETS: &str = "\n| Measure | Target |\n|---|---|\n";

/// The part of a report that goes into the manual.
pub fn without_targets(report: &str) -> &str {
    report.split_once(TARGETS).map_or(report, |(results, _)| results)
}

/// The results so far.
pub struct Table {
    is_profiled: bool,
    names: Vec<String>,
    report: Report,
    summary: String,
    targets: String,
    commands: String,
    scenarios: String,
    node: String,
}

impl Table {
    pub fn new(names: Vec<String>, is_profiled: bool) -> Table {
        let (summary, targets, commands, scenarios) = Default::default();
        Table {
            is_profiled,
            node: String::new(),
            names,
            report: Report::new("peers", "Ratios to the better peer."),
            summary,
            targets,
            commands,
            scenarios,
        }
    }

    pub fn add(&mut self, what: &str, series: &Series) {
        self.report.add(Row::new(what, "x", None, median(&series.ratios())));
        self.scenarios += &format!("| {what} | {} |\n", series.cells());
    }

    /// A load on port 6379, with its [costs](super::costs::Costs) through each machine.
    pub fn add_costs(&mut self, what: &str, entrances: &[[Series; 5]], cpu_target: Option<f64>) {
        if self.node.is_empty() {
            self.node = "\n| Port 6379 | CPU | Time | Rounds | System calls | Wake-ups |\n|---|---|---|---|---|---|\n".into();
        }
        let each = |show: &dyn Fn(&[Series; 5]) -> String| {
            Vec::from_iter(entrances.iter().map(show)).join(", ")
        };
        let [cpu, time] =
            [0, 1].map(|at| each(&|costs| with_spread(&[median(&costs[at].ratios())])));
        let own = |at: usize| each(&|costs| figure(median(&costs[at].0[0])));
        let peer = |at: usize| {
            figure(
                entrances[0][at].0[1..]
                    .iter()
                    .map(|rounds| median(rounds))
                    .fold(f64::NAN, f64::min),
            )
        };
        self.node += &format!(
            "| {what} | {cpu} | {time} | {} | {}; {} | {}; {} |\n",
            own(2),
            own(3),
            peer(3),
            own(4),
            peer(4)
        )
        .replace("NaN", "-");
        let worst = entrances.iter().map(|costs| median(&costs[0].ratios())).fold(0.0, f64::max);
        cpu_target.into_iter().for_each(|most| {
            self.hold_to(&format!("Port 6379, {what}: CPU"), worst, Bound::AtMost(most))
        });
    }

    /// A row that the peers have no figure for.
    pub fn add_own(&mut self, what: &str, rounds: &[f64]) {
        self.report.add(Row::new(what, "", None, median(rounds)));
        self.scenarios += &format!("| {what} | {} | |\n", figure(median(rounds)));
    }

    /// A row in which higher is better.
    pub fn add_rate(&mut self, what: &str, series: &Series) {
        let ratios = series.rate_ratios();
        self.report.add(Row::new(what, "x", None, median(&ratios)));
        self.scenarios +=
            &format!("| {what} | {} | {} |\n", series.medians(), rate_with_spread(&ratios));
    }

    pub fn add_target(&mut self, what: &str, ratios: &[f64], target: Target) {
        let bound = Bound::AtMost(target[usize::from(self.is_profiled)]);
        self.judge(what, median(ratios), &with_spread(ratios), bound);
    }

    /// A limit on Redoubt's own figure.
    pub fn add_limit(&mut self, what: &str, rounds: &[f64], most: f64) {
        self.judge(what, median(rounds), &spread(rounds, false), Bound::AtMost(most));
    }

    pub fn add_rate_target(&mut self, what: &str, series: &Series, target: Target) {
        let (ratios, least) = (series.rate_ratios(), target[usize::from(self.is_profiled)]);
        self.judge(what, median(&ratios), &rate_with_spread(&ratios), Bound::AtLeast(least));
    }

    fn judge(&mut self, what: &str, ratio: f64, shown: &str, bound: Bound) {
        self.summary += &format!("| {what} | {shown} |\n");
        self.hold_to(what, ratio, bound);
    }

    /// A target for a ratio that a table shows already.
    pub fn hold_to(&mut self, what: &str, ratio: f64, bound: Bound) {
        self.report.add(Row::new(what, "x", None, ratio).within(bound));
        let verdict = if bound.holds(ratio) { "met" } else { "**missed**" };
        self.targets += &format!("| {what} | {}, {verdict} |\n", bound.text());
    }

    /// Each row has the CPU, p99 and rate of one command.
    pub fn add_commands(&mut self, pipeline: u64, rows: &[(String, [Series; 3])]) {
        self.commands += &format!(
            "\n| Pipeline {pipeline} | CPU per request, µs | Ratio | p99, ms | Ratio | Thousand requests/s |\n|---|---|---|---|---|---|\n"
        );
        for (name, [cpu, p99, rate]) in rows {
            self.commands +=
                &format!("| {name} | {} | {} | {} |\n", cpu.cells(), p99.cells(), rate.medians());
        }
        let mean = |column: usize| mean_ratios(rows.iter().map(|(_, series)| &series[column]));
        let what = format!("pipeline {pipeline}, mean of {} commands", rows.len());
        self.add_target(
            &format!("CPU per request, {what}"),
            &mean(0),
            if pipeline == 1 { [0.85; 2] } else { [0.65, 0.5] },
        );
        if let Some((_, [cpu, ..])) = rows.iter().find(|(name, _)| name == "EVAL" && pipeline > 1) {
            self.add_target("CPU per EVAL, pipeline 16", &cpu.ratios(), [0.75, 0.6]);
            self.add_target(&format!("p99, {what}"), &mean(1), [0.8; 2]);
        }
    }

    pub fn into_report(self, about: &str) -> Report {
        let Table { names, report, summary, targets, commands, scenarios, node, .. } = self;
        let names = names.join(" / ");
        report.with_markdown(format!(
            "{about}\n\n| Summary | Ratio |\n|---|---|\n{summary}\n\
             Cells with several figures list {names}.\n\n\
             | Scenario | Figures | Ratio |\n|---|---|---|\n{scenarios}{node}{commands}{TARGETS}{targets}"
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_manual_gets_a_worse_result_but_not_its_target() {
        let mut table = Table::new(Vec::new(), true);
        table.add_target("CPU", &[1.2], [0.5; 2]);
        let report = table.into_report("").table();
        let manual = without_targets(&report);
        assert!(report.contains("missed") && !manual.contains("missed"));
        assert!(manual.contains("| CPU | **1.20** |\n"));
    }

    #[test]
    fn every_round_is_compared_with_the_peer_whose_median_is_lower() {
        let series = Series(vec![vec![1.0, 2.0, 6.0], vec![1.0, 9.0, 9.0], vec![4.0, 4.0, 4.0]]);
        assert_eq!(series.cells(), "2.00 / 9.00 / 4.00 | 0.50 (0.25–1.50)");
        assert_eq!(rate_with_spread(&series.rate_ratios()), "**0.67** (0.22–1.00)");
        let other = Series(vec![vec![8.0; 3], vec![1.0; 3]]);
        assert_eq!(
            with_spread(&mean_ratios([&series, &other].into_iter())),
            "**2.00** (1.41–3.46)"
        );
    }
}
