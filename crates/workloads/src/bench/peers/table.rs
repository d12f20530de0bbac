//! Ratios to the better peer, their targets, and the rows that the parts collect.

use super::node::ENTRANCES;
use crate::bench::report::{Bound, Report, Row, figure, median};
use crate::bench::results::{Figure, Section};

/// Captions of tables.
pub const CPU: &str = "CPU, µs";
pub const TIME: &str = "Time, µs";
pub const RATIOS: &str = "Comparison";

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

    fn figure(&self, table: &str, what: &str, is_rate: bool) -> Figure {
        let ratios = if is_rate { self.rate_ratios() } else { self.ratios() };
        Figure { table: table.into(), what: what.into(), rounds: self.0.clone(), ratios, is_rate }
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

/// A target for the release build, and one for the profile-guided build.
pub type Target = [f64; 2];

/// The results so far.
pub struct Table {
    is_profiled: bool,
    /// The rows of the running part.
    section: Section,
    report: Report,
    /// The finished parts in Markdown.
    finished: String,
    targets: String,
}

impl Table {
    pub fn new(programs: Vec<String>, rounds: usize, is_profiled: bool) -> Table {
        let about = format!("Rounds for each timed load: {rounds}.");
        Table {
            is_profiled,
            section: Section { about, programs, figures: Vec::new() },
            report: Report::new("peers", "Ratios to the better peer."),
            finished: String::new(),
            targets: String::new(),
        }
    }

    pub fn add(&mut self, what: &str, series: &Series) {
        self.report.add(Row::new(what, "x", None, median(&series.ratios())));
        self.section.add(series.figure("", what, false));
    }

    /// A load on port 6379, with its [costs](super::costs::Costs) through each machine.
    pub fn add_costs(&mut self, what: &str, entrances: &[[Series; 5]], cpu_targets: &[f64]) {
        for (at, ([cpu, seconds, rounds, calls, woken], entrance)) in
            entrances.iter().zip(ENTRANCES).enumerate()
        {
            let row = if entrances.len() > 1 { &format!("{what} ({entrance})") } else { what };
            let mut time = seconds.figure(TIME, row, false);
            time.rounds.iter_mut().flatten().for_each(|seconds| *seconds *= 1e6);
            self.section.add(cpu.figure(CPU, row, false));
            self.section.add(time);
            let own_rounds = Series(rounds.0[..1].to_vec());
            for (table, counts) in [
                ("Waits for the replicas", &own_rounds),
                ("System calls", calls),
                ("Wake-ups", woken),
            ] {
                self.section.add(Figure { ratios: Vec::new(), ..counts.figure(table, row, false) });
            }
            if let Some(most) = cpu_targets.get(at) {
                self.hold_to(
                    &format!("Port 6379, {row}: CPU"),
                    median(&cpu.ratios()),
                    Bound::AtMost(*most),
                );
            }
        }
    }

    /// A row that the peers have no figure for.
    pub fn add_own(&mut self, what: &str, rounds: &[f64]) {
        self.report.add(Row::new(what, "", None, median(rounds)));
        self.section.add(Series(vec![rounds.into()]).figure("", what, false));
    }

    /// A row in which higher is better.
    pub fn add_rate(&mut self, what: &str, series: &Series) {
        self.report.add(Row::new(what, "x", None, median(&series.rate_ratios())));
        self.section.add(series.figure("", what, true));
    }

    /// The ratios get a row of their own, unless a row shows them already.
    pub fn add_target(&mut self, what: &str, ratios: &[f64], target: Target) {
        if self.section.figures.iter().all(|figure| figure.ratios != ratios) {
            self.add_ratios(what, ratios);
        }
        self.hold_to(what, median(ratios), Bound::AtMost(target[usize::from(self.is_profiled)]));
    }

    fn add_ratios(&mut self, what: &str, ratios: &[f64]) {
        self.section.add(Figure {
            table: RATIOS.into(),
            what: what.into(),
            ratios: ratios.into(),
            ..Figure::default()
        });
    }

    /// A limit on Redoubt's own figure.
    pub fn add_limit(&mut self, what: &str, rounds: &[f64], most: f64) {
        self.section.add(Series(vec![rounds.into()]).figure("", what, false));
        self.hold_to(what, median(rounds), Bound::AtMost(most));
    }

    /// A target for a rate that a table shows already.
    pub fn add_rate_target(&mut self, what: &str, series: &Series, target: Target) {
        let least = target[usize::from(self.is_profiled)];
        self.hold_to(what, median(&series.rate_ratios()), Bound::AtLeast(least));
    }

    /// A target for a ratio that a table shows already.
    pub fn hold_to(&mut self, what: &str, ratio: f64, bound: Bound) {
        self.report.add(Row::new(what, "x", None, ratio).within(bound));
        let verdict = if bound.holds(ratio) { "met" } else { "**missed**" };
        self.targets += &format!("| {what} | {} | {}, {verdict} |\n", figure(ratio), bound.text());
    }

    /// Each row has the CPU, p99 and rate of one command.
    pub fn add_commands(&mut self, pipeline: u64, rows: &[(String, [Series; 3])]) {
        let mean = |column: usize| mean_ratios(rows.iter().map(|(_, series)| &series[column]));
        self.add_ratios("CPU per request, mean of the commands", &mean(0));
        self.add_ratios("p99, mean of the commands", &mean(1));
        for (name, [cpu, p99, rate]) in rows {
            self.section.add(cpu.figure(CPU, name, false));
            self.section.add(p99.figure("p99, ms", name, false));
            self.section.add(rate.figure("Thousand requests/s", name, true));
        }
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

    /// Returns the rows since the last call.
    pub fn end_section(&mut self, heading: &str) -> Section {
        self.finished += &format!("### {heading}\n\n{}\n", self.section.markdown());
        let Section { about, programs, figures } = &mut self.section;
        Section {
            about: about.clone(),
            programs: programs.clone(),
            figures: std::mem::take(figures),
        }
    }

    pub fn into_report(self) -> Report {
        let Table { report, finished, targets, .. } = self;
        report.with_markdown(format!(
            "{finished}| Measure | Result | Target |\n|---|---|---|\n{targets}"
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_manual_gets_a_worse_result_but_not_its_target() {
        let mut table = Table::new(Vec::new(), 1, true);
        table.add_target("CPU", &[1.2], [0.5; 2]);
        let manual = table.end_section("").markdown();
        assert!(table.into_report().table().contains("missed") && !manual.contains("missed"));
        assert!(manual.contains("| CPU | **1.2** |\n"));
    }

    #[test]
    fn costs_without_a_count_of_system_calls_can_be_saved_and_read() {
        let mut table = Table::new(vec!["a".into(), "b".into()], 1, true);
        let costs =
            || [4.0, 2e-5, 1.0, f64::NAN, 0.0].map(|it| Series(vec![vec![it], vec![it / 2.0]]));
        table.add_costs("GET", &[costs(), costs()], &[]);
        let saved = serde_json::to_string(&table.end_section("")).unwrap();
        let manual = serde_json::from_str::<Section>(&saved).unwrap().markdown();
        assert!(manual.contains("| GET (another machine) | 20 | 10 | **2.0** |\n"), "{manual}");
        assert!(manual.contains("| Wake-ups | a | b |\n") && !manual.contains("System calls"));
    }

    #[test]
    fn every_round_is_compared_with_the_peer_whose_median_is_lower() {
        let shown = |ratios: Vec<f64>| format!("{ratios:.2?}");
        let series = Series(vec![vec![1.0, 2.0, 6.0], vec![1.0, 9.0, 9.0], vec![4.0, 4.0, 4.0]]);
        assert_eq!(shown(series.ratios()), "[0.25, 0.50, 1.50]");
        assert_eq!(shown(series.rate_ratios()), "[1.00, 0.22, 0.67]");
        let other = Series(vec![vec![8.0; 3], vec![1.0; 3]]);
        assert_eq!(shown(mean_ratios([&series, &other].into_iter())), "[1.41, 2.00, 3.46]");
    }
}
