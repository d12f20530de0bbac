//! Horizontal bar charts in SVG.
//!
//! An image cannot see the theme of its page, only that of the browser. So a chart paints its own background.

use crate::bench::report::median;
use crate::bench::results::{range, rounded};

const WIDTH: usize = 760;
/// Where the bars begin, and the length of the longest.
const LEFT: f64 = 330.0;
const LENGTH: f64 = 370.0;
const TOP: usize = 68;
const ROW: usize = 28;

/// Blue and orange stay apart for colour-blind readers.
const STYLE: &str = "svg{font:14px system-ui,sans-serif;color:#1f2328}\
    text{fill:currentColor}path{stroke:currentColor}\
    .page{fill:#fff}.Ours{fill:#4c94e0}.Worse{fill:#e08a2e}.Peer{fill:#8c959f}\
    @media(prefers-color-scheme:dark){svg{color:#e6edf3}.page{fill:#161b22}}";

/// The colour of a bar, named like its class in [`STYLE`].
#[derive(Clone, Copy, Debug)]
pub enum Tone {
    Ours,
    Worse,
    Peer,
}

/// A bar as long as the median of its rounds, with a line over their range.
pub struct Bar<'a> {
    pub label: String,
    pub rounds: &'a [f64],
    pub tone: Tone,
}

/// Draws the bars on a linear scale from zero, with a dashed line at `parity`.
pub fn draw(title: &str, legend: &str, bars: &[Bar<'_>], parity: Option<f64>) -> String {
    let most =
        bars.iter().map(|bar| range(bar.rounds)[1]).chain(parity).fold(f64::EPSILON, f64::max);
    let x = |value: f64| (LEFT + value / most * LENGTH).round();
    let bottom = TOP + ROW * bars.len();
    let (title, legend, height) = (escape(title), escape(legend), bottom + 28);
    let mut lines = vec![
        format!(
            r#"<svg xmlns="http://www.w3.org/2000/svg" width="{WIDTH}" height="{height}" viewBox="0 0 {WIDTH} {height}" role="img">"#
        ),
        format!("<title>{title}</title><style>{STYLE}</style>"),
        r#"<rect class="page" width="100%" height="100%" rx="6"/>"#.into(),
        format!(r#"<text x="16" y="28" font-size="16" font-weight="600">{title}</text>"#),
        format!(r#"<text x="16" y="50" font-size="13">{legend}</text>"#),
    ];
    for (at, Bar { label, rounds, tone }) in bars.iter().enumerate() {
        let (y, [low, high]) = (TOP + at * ROW + 4, range(rounds).map(x));
        let (length, baseline) = ((x(median(rounds)) - LEFT).max(1.0), y + 15);
        lines.extend([
            format!(r#"<text x="16" y="{baseline}">{}</text>"#, escape(label)),
            format!(r#"<rect class="{tone:?}" x="{LEFT}" y="{y}" width="{length}" height="20"/>"#),
            format!(r#"<path d="M{low} {}H{high}"/>"#, y + 10),
            format!(
                r#"<text x="{}" y="{baseline}" text-anchor="end">{}</text>"#,
                WIDTH - 16,
                rounded(rounds)
            ),
        ]);
    }
    if let Some(value) = parity {
        lines.push(format!(r#"<path d="M{} {TOP}V{bottom}" stroke-dasharray="4 3"/>"#, x(value)));
        lines.push(format!(
            r#"<text x="{}" y="{}" text-anchor="middle">peer = {value}</text>"#,
            x(value),
            bottom + 16
        ));
    }
    lines.join("\n") + "\n</svg>\n"
}

fn escape(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bars_and_the_parity_line_share_one_scale() {
        let bar = Bar { label: "a < b".into(), rounds: &[0.4, 0.5, 0.6], tone: Tone::Ours };
        let svg = draw("", "", &[bar], Some(1.0));
        for part in ["a &lt; b", r#"width="185""#, "M478 82H552", "M700 68V96"] {
            assert!(svg.contains(part), "{part} in {svg}");
        }
    }
}
