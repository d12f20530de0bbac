//! Prometheus's text format, version 0.0.4.
//!
//! redis_exporter has summaries, and counters whose names lack `_total`. `prometheus-client` writes neither.

mod info;
mod names;

use std::collections::HashMap;
use std::fmt::Write;

/// Names and values. Values may be any text.
pub type Labels<'a> = &'a [(&'a str, &'a str)];

/// The samples of one scrape. They may be added in any order.
#[derive(Default)]
pub struct Metrics {
    families: Vec<String>,
    positions: HashMap<String, usize>,
}

impl Metrics {
    /// Adds a value that can rise and fall.
    pub fn gauge(&mut self, name: &str, help: &str, labels: Labels<'_>, value: f64) {
        sample(self.family(name, "gauge", help), name, "", labels, value);
    }

    /// Adds a gauge that is 1 or 0.
    pub fn flag(&mut self, name: &str, help: &str, labels: Labels<'_>, value: bool) {
        self.gauge(name, help, labels, f64::from(value));
    }

    /// Adds a value that only rises.
    pub fn counter(&mut self, name: &str, help: &str, labels: Labels<'_>, value: f64) {
        sample(self.family(name, "counter", help), name, "", labels, value);
    }

    /// Adds a histogram. `buckets` are upper bounds with cumulative counts, without the infinite one.
    pub fn histogram(
        &mut self,
        name: &str,
        help: &str,
        labels: Labels<'_>,
        buckets: impl Iterator<Item = (f64, u64)>,
        (sum, count): (f64, u64),
    ) {
        let out = self.family(name, "histogram", help);
        let buckets = buckets.map(|(bound, count)| (bound.to_string(), count));
        for (bound, count) in buckets.chain([("+Inf".into(), count)]) {
            sample(out, name, "_bucket", &[labels, &[("le", &bound)]].concat(), count as f64);
        }
        sample(out, name, "_sum", labels, sum);
        sample(out, name, "_count", labels, count as f64);
    }

    fn summary(&mut self, name: &str, help: &str, suffix: &str, labels: Labels<'_>, value: f64) {
        sample(self.family(name, "summary", help), name, suffix, labels, value);
    }

    /// The response body.
    pub fn finish(self) -> String {
        self.families.concat()
    }

    fn family(&mut self, name: &str, kind: &str, help: &str) -> &mut String {
        let at = self.positions.get(name).copied().unwrap_or(self.families.len());
        if at == self.families.len() {
            self.positions.insert(name.into(), at);
            self.families.push(format!("# HELP {name} {help}\n# TYPE {name} {kind}\n"));
        }
        &mut self.families[at]
    }
}

fn sample(out: &mut String, name: &str, suffix: &str, labels: Labels<'_>, value: f64) {
    out.extend([name, suffix]);
    for (at, (label, text)) in labels.iter().enumerate() {
        out.extend([if at == 0 { "{" } else { "," }, label, "=\""]);
        for character in text.chars() {
            match character {
                '\\' | '"' => out.extend(['\\', character]),
                '\n' => out.push_str("\\n"),
                other => out.push(other),
            }
        }
        out.push('"');
    }
    let _ = writeln!(out, "{} {value}", if labels.is_empty() { "" } else { "}" });
}

#[cfg(test)]
mod tests {
    use super::Metrics;

    #[test]
    fn families_stay_together_and_labels_stay_text() {
        let mut metrics = Metrics::default();
        metrics.gauge("a", "A.", &[("x", "\"} 1\nb\\")], 1.5);
        metrics.counter("b", "B.", &[], 2.0);
        metrics.flag("a", "A.", &[("x", ""), ("y", "é")], true);
        let expected = r#"# HELP a A.
# TYPE a gauge
a{x="\"} 1\nb\\"} 1.5
a{x="",y="é"} 1
# HELP b B.
# TYPE b counter
b 2
"#;
        assert_eq!(metrics.finish(), expected);
    }
}
