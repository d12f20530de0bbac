//! Picks from a part's rows what the report shows: the means, the worst ratios, and costs that grow too fast.

use crate::bench::report::{Bound, Report, Row, figure};

const WORST_SHOWN: usize = 10;
/// A cost may grow this many times as fast as the peer's. Without a peer, as fast as the size.
const GROWTH_MAX: f64 = 2.0;

/// One row.
pub struct Figure {
    pub name: String,
    pub size: u64,
    /// Alone or pipelined, if the load has both.
    pub mode: &'static str,
    /// CPU microseconds.
    pub ours: f64,
    /// Those of the better peer, if one has the command.
    pub peer: Option<f64>,
}

impl Figure {
    pub fn ratio(&self) -> Option<f64> {
        self.peer.map(|peer| self.ours / peer)
    }

    fn label(&self, part: &str) -> String {
        format!("{part}: `{:.90}`, size {} {}", self.name, self.size, self.mode).trim_end().into()
    }
}

/// `targets` are those for the mean and for the worst row.
pub fn add(report: &mut Report, part: &str, figures: &[Figure], targets: [f64; 2]) {
    for mode in ["", "alone", "pipelined"] {
        let chosen = figures.iter().filter(|it| mode.is_empty() || it.mode == mode);
        let ratios = Vec::from_iter(chosen.filter_map(Figure::ratio));
        if !ratios.is_empty() {
            let mean = (ratios.iter().map(|it| it.ln()).sum::<f64>() / ratios.len() as f64).exp();
            let row =
                Row::new(format!("{part}: mean of {} rows {mode}", ratios.len()), "", None, mean);
            report.add(if mode.is_empty() { row.within(Bound::AtMost(targets[0])) } else { row });
        }
    }
    for it in worst(figures).take(WORST_SHOWN) {
        report
            .add(Row::new(it.label(part), "us", it.peer, it.ours).ratio(Bound::AtMost(targets[1])));
    }
    for (it, ours, peer) in growing(figures) {
        let what = format!("{}: growth from size 1", it.label(part));
        report.add(Row::new(what, "times", Some(peer), ours).ratio(Bound::AtMost(GROWTH_MAX)));
    }
}

/// The worst row of each load, the worst of all first.
fn worst(figures: &[Figure]) -> impl Iterator<Item = &Figure> {
    let mut rows = Vec::from_iter(figures.iter().filter_map(|it| Some((it.ratio()?, it))));
    rows.sort_by(|one, other| other.0.total_cmp(&one.0));
    let mut seen = std::collections::BTreeSet::new();
    rows.into_iter().map(|(_, it)| it).filter(move |it| seen.insert(&it.name))
}

/// The larger rows whose cost has grown too fast and is above the peer's, with their growth and the growth that the job needs.
fn growing(figures: &[Figure]) -> impl Iterator<Item = (&Figure, f64, f64)> {
    figures.iter().filter(|it| it.size > 1).filter_map(|large| {
        let small = figures.iter().find(|it| (&it.name, it.mode) == (&large.name, large.mode))?;
        let needed =
            large.peer.zip(small.peer).map_or(large.size as f64, |(large, small)| large / small);
        let (ours, needed) = (large.ours / small.ours, needed.max(1.0));
        (ours > GROWTH_MAX * needed && large.ratio().is_none_or(|it| it > 1.0))
            .then_some((large, ours, needed))
    })
}

/// All rows, separated by tabs.
pub fn all(figures: &[Figure]) -> String {
    let lines = figures.iter().map(|it| {
        let [ratio, peer] = [it.ratio(), it.peer].map(|it| it.map(figure).unwrap_or_default());
        format!("{ratio}\t{}\t{peer}\t{}\t{}\t{}\n", figure(it.ours), it.size, it.mode, it.name)
    });
    std::iter::once("ratio\tours\tpeer\tsize\tmode\tload\n".into()).chain(lines).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_report_has_each_load_once_and_names_fast_growth() {
        let rows = [
            ("linear", [1.0, 10.0], Some([2.0, 20.0])),
            ("steep", [1.0, 50.0], Some([1.0, 10.0])),
            ("steep but cheap", [0.1, 5.0], Some([1.0, 10.0])),
            ("square", [1.0, 100.0], None),
        ];
        let figures = Vec::from_iter([0, 1].into_iter().flat_map(|at| {
            rows.map(|(name, ours, peer)| Figure {
                name: name.into(),
                size: [1, 10][at],
                mode: "",
                ours: ours[at],
                peer: peer.map(|it| it[at]),
            })
        }));
        let worst = Vec::from_iter(worst(&figures).map(|it| (&*it.name, it.ratio())));
        assert_eq!((worst.len(), worst[0]), (3, ("steep", Some(5.0))));
        assert_eq!(Vec::from_iter(growing(&figures).map(|it| &*it.0.name)), ["steep", "square"]);
    }
}
