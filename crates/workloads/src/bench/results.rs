//! Saved results, and their Markdown tables with no more digits than the noise allows.
//!
//! Each binary has a directory of its own, so that the manual cannot mix the figures of several builds.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result};
use serde::{Deserialize, Serialize};
use sha1::{Digest, Sha1};

use super::report::median;
use crate::paths;

/// One row of a table.
#[derive(Clone, Default, Deserialize, Serialize)]
pub struct Figure {
    /// The caption of its table, if its section has several.
    pub table: String,
    pub what: String,
    /// By program, Redoubt first, and then by round. Empty if only ratios are known.
    pub rounds: Vec<Vec<f64>>,
    /// Redoubt's figure divided by the better peer's, for each round. Empty without a peer.
    pub ratios: Vec<f64>,
    /// Whether higher is better.
    pub is_rate: bool,
}

impl Figure {
    /// Whether the ratio is still worse than 1 after rounding.
    pub fn is_worse(&self) -> bool {
        let shown = rounded(&self.ratios).parse::<f64>();
        shown.is_ok_and(|ratio| if self.is_rate { ratio < 1.0 } else { ratio > 1.0 })
    }

    /// One program's median, or nothing.
    pub fn cell(&self, program: usize) -> String {
        self.rounds.get(program).map(|rounds| rounded(rounds)).unwrap_or_default()
    }

    /// The median ratio and its range.
    pub fn ratio_cell(&self) -> String {
        let bold = if self.is_worse() { "**" } else { "" };
        let middle = format!("{bold}{}{bold}", rounded(&self.ratios));
        let [low, high] = range(&self.ratios).map(|end| to_place(end, last_place(&self.ratios)));
        if low == high { middle } else { format!("{middle} ({low}–{high})") }
    }
}

/// The lowest and the highest figure.
pub fn range(rounds: &[f64]) -> [f64; 2] {
    [f64::min, f64::max].map(|pick| rounds.iter().copied().fold(f64::NAN, pick))
}

/// The median with two significant digits, or with one if the rounds already differ in the first.
pub fn rounded(rounds: &[f64]) -> String {
    if rounds.is_empty() { String::new() } else { to_place(median(rounds), last_place(rounds)) }
}

/// The power of ten of the last digit to print.
fn last_place(rounds: &[f64]) -> i32 {
    let (size, [low, high]) = (median(rounds).abs(), range(rounds));
    if !size.is_normal() {
        return 0;
    }
    // 0.996 rounds to 1.0, so its first digit is in the units.
    let first = (size / 0.995).log10().floor() as i32;
    if (high - low) / 2.0 >= 10f64.powi(first) { first } else { first - 1 }
}

fn to_place(number: f64, place: i32) -> String {
    let (step, decimals) = (10f64.powi(place), (-place).max(0) as usize);
    format!("{:.decimals$}", (number / step).round() * step)
}

/// The results of one measurement, or of one part of `peers`.
#[derive(Default, Deserialize, Serialize)]
pub struct Section {
    /// How it was measured.
    pub about: String,
    /// The names of the programs, Redoubt first.
    pub programs: Vec<String>,
    pub figures: Vec<Figure>,
}

impl Section {
    /// Adds a row, without what could not be measured or divided: JSON has no such numbers.
    pub fn add(&mut self, mut figure: Figure) {
        for numbers in figure.rounds.iter_mut().chain([&mut figure.ratios]) {
            if !numbers.iter().all(|number| number.is_finite()) {
                numbers.clear();
            }
        }
        if figure.rounds.iter().flatten().chain(&figure.ratios).next().is_some() {
            self.figures.push(figure);
        }
    }

    /// One table for each caption.
    pub fn markdown(&self) -> String {
        let (mut text, mut done) = (format!("{}\n", self.about), Vec::new());
        for table in self.figures.iter().map(|figure| &figure.table) {
            if done.contains(&table) {
                continue;
            }
            done.push(table);
            let rows = self.figures.iter().filter(|figure| figure.table == *table);
            let programs = rows.clone().map(|figure| figure.rounds.len()).max().unwrap_or(0);
            let has_ratios = rows.clone().any(|figure| !figure.ratios.is_empty());
            let names = self.programs.iter().take(programs).map(String::as_str);
            let columns = Vec::from_iter(names.chain(has_ratios.then_some("Ratio")));
            let caption = if table.is_empty() { "Measure" } else { table };
            text += &format!(
                "\n| {caption} | {} |\n|---|{}\n",
                columns.join(" | "),
                "---|".repeat(columns.len())
            );
            for figure in rows {
                let cells = (0..programs)
                    .map(|at| figure.cell(at))
                    .chain(has_ratios.then(|| figure.ratio_cell()));
                text += &format!("| {} | {} |\n", figure.what, Vec::from_iter(cells).join(" | "));
            }
        }
        text
    }
}

/// The content of a file.
#[derive(Deserialize, Serialize)]
pub struct Saved {
    /// The binary and the hardware, in a sentence.
    pub build: String,
    pub section: Section,
}

impl Saved {
    /// `None` if that measurement has not run.
    pub fn load(directory: &Path, name: &str) -> Result<Option<Saved>> {
        let path = directory.join(format!("{name}.json"));
        let read = || serde_json::from_slice(&std::fs::read(&path)?).map_err(anyhow::Error::from);
        path.exists().then(read).transpose().with_context(|| path.display().to_string())
    }
}

/// Where the results of one binary go.
pub struct Store {
    pub directory: PathBuf,
    pub build: String,
}

impl Store {
    pub fn of(binary: &Path, is_profiled: bool) -> Result<Store> {
        let digest = Sha1::digest(std::fs::read(binary)?);
        let id = hex::encode(&digest[..4]);
        let version = String::from_utf8(Command::new(binary).arg("--version").output()?.stdout)?;
        let info = std::fs::read_to_string("/proc/cpuinfo")?;
        let model = info
            .lines()
            .find_map(|line| Some(line.strip_prefix("model name")?.split_once(": ")?.1));
        let build = format!(
            "The figures describe one binary of `{}` (SHA-1 `{id}…`), built {} a profile and measured on {} cores ({}).",
            version.lines().next().context("--version printed nothing")?,
            if is_profiled { "with" } else { "without" },
            std::thread::available_parallelism()?,
            model.unwrap_or(std::env::consts::ARCH),
        );
        Ok(Store { directory: paths::target().join("bench").join(id), build })
    }

    pub fn save(&self, name: &str, section: Section) -> Result<()> {
        std::fs::create_dir_all(&self.directory)?;
        let text = serde_json::to_string_pretty(&Saved { build: self.build.clone(), section })?;
        Ok(std::fs::write(self.directory.join(format!("{name}.json")), text)?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn noise_takes_digits_away() {
        for (rounds, shown) in [
            (&[0.63, 0.642, 0.65][..], "0.64"),
            (&[0.4, 0.642, 0.9], "0.6"),
            (&[1.0, 1.41, 1.8], "1.4"),
            (&[1.0, 34.0, 900.0], "30"),
            (&[1234.0], "1200"),
            (&[0.00412], "0.0041"),
            (&[0.998], "1.0"),
            (&[-2.46], "-2.5"),
            (&[0.0], "0"),
        ] {
            assert_eq!(rounded(rounds), shown);
        }
    }

    #[test]
    fn only_a_visibly_worse_ratio_is_bold() {
        let cell = |ratios: &[f64], is_rate| {
            Figure { ratios: ratios.into(), is_rate, ..Figure::default() }.ratio_cell()
        };
        assert_eq!(cell(&[1.29, 1.47, 1.66], false), "**1.5** (1.3–1.7)");
        assert_eq!(cell(&[1.01, 1.02], false), "1.0");
        assert_eq!(cell(&[0.73], true), "**0.73**");
        assert_eq!(cell(&[], false), "");
    }

    #[test]
    fn each_binary_has_its_own_directory() -> Result<()> {
        let (one, other) =
            (Store::of(Path::new("/bin/cat"), true)?, Store::of(Path::new(env!("CARGO")), true)?);
        assert_ne!(one.directory, other.directory);
        assert!(other.build.contains("`cargo 1."), "{}", other.build);
        Ok(())
    }
}
