//! `cargo xtask bench width`: the CPU of every command, of crowds and of the tools, beside the peers'.
//!
//! It is there to find what is slow, so it has thousands of short turns, and shows the means and the worst rows.

mod applications;
mod commands;
mod crowd;
mod list;
mod resize;
mod shapes;
mod summary;
mod tools;

use std::collections::BTreeSet;

use anyhow::{Context, Result, ensure};

pub use self::commands::rehearse;
use self::list::Family;
use self::shapes::{Shape, Side};
use self::summary::Figure;
use super::Setting;
use super::report::{Report, median};
use crate::paths;
use crate::server::Program;

/// A part of the measurement.
struct Part {
    name: &'static str,
    what: Kind,
    /// The targets for the mean ratio and for the worst.
    targets: [f64; 2],
}

enum Kind {
    Shape(Shape),
    Tls,
    Tools,
    Resize,
}

const PARTS: &[Part] = &[
    Part { name: "server", what: Kind::Shape(Shape::Server), targets: [0.65, 1.5] },
    Part { name: "machine", what: Kind::Shape(Shape::Machine), targets: [1.3, 4.0] },
    Part { name: "group", what: Kind::Shape(Shape::Group), targets: [1.4, 4.0] },
    Part { name: "shard", what: Kind::Shape(Shape::Shard), targets: [1.5, 4.0] },
    Part { name: "workers", what: Kind::Shape(Shape::Workers), targets: [1.4, 4.0] },
    Part { name: "tls", what: Kind::Tls, targets: [0.65, 1.5] },
    Part { name: "tools", what: Kind::Tools, targets: [0.8, 2.0] },
    Part { name: "resize", what: Kind::Resize, targets: [0.8, 2.0] },
];

/// The CPU microseconds of each program in one round, Redoubt first. `None` for a program that lacks the command.
type Turns = Vec<Option<f64>>;

/// The programs in the order of a round. Each round begins with another one.
fn in_turn(round: usize, programs: usize) -> impl Iterator<Item = usize> {
    (0..programs).map(move |at| (round + at) % programs)
}

/// The measurement of one part.
struct Run<'a> {
    part: &'static Part,
    rounds: usize,
    patterns: &'a [String],
    figures: Vec<Figure>,
    /// The loads that Redoubt has answered with an error. Port 6379 lacks some commands of a single server.
    refused: BTreeSet<String>,
}

impl Run<'_> {
    fn wants(&self, name: &str) -> bool {
        self.patterns.is_empty() || self.patterns.iter().any(|it| name.contains(it.as_str()))
    }

    /// Adds a row. One that seems to miss the target gets more rounds, so that noise does not choose the worst rows.
    fn measure(
        &mut self,
        name: &str,
        size: u64,
        mode: &'static str,
        mut round: impl FnMut(usize) -> Result<Turns>,
    ) -> Result<()> {
        let (mut all, mut figure) = (Vec::new(), None::<Figure>);
        for goal in [self.rounds, 2 * self.rounds + 1] {
            if figure
                .as_ref()
                .is_some_and(|it| it.ratio().is_none_or(|it| it <= self.part.targets[1]))
            {
                break;
            }
            for number in all.len()..goal {
                all.push(round(number)?);
            }
            let middle =
                |at: usize| Some(median(&all.iter().map(|it| it[at]).collect::<Option<Vec<_>>>()?));
            let Some(ours) = middle(0) else {
                self.refused.insert(name.into());
                return Ok(());
            };
            let peer = (1..all[0].len()).filter_map(middle).reduce(f64::min);
            figure = Some(Figure { name: name.into(), size, mode, ours, peer });
        }
        self.figures.extend(figure);
        Ok(())
    }

    fn shape(&mut self, shape: Shape, programs: &[Program]) -> Result<()> {
        let sides = shape.start(programs)?;
        if shape == Shape::Server {
            check_list(&sides[0])?;
        }
        // One connection keeps one worker busy, however many there are.
        for family in Family::all()?.iter().filter(|_| shape != Shape::Workers) {
            let is_wanted = |line: &list::Line| matches!(line, list::Line::Load(text) if self.wants(&format!("{}: {text}", family.name)));
            if family.lines.iter().any(is_wanted) {
                println!("  {}: {}", self.part.name, family.name);
                for size in family.sizes() {
                    let outcome = commands::family(self, &sides, family, *size);
                    outcome.with_context(|| sides[0].servers[0].log_tail())?;
                }
            }
        }
        applications::run(self, &sides)
    }
}

/// Fails if the server has a command that the list lacks.
fn check_list(side: &Side) -> Result<()> {
    let reply = side.servers[0].client()?.expect_ok(&["COMMAND", "LIST"])?;
    let names = reply.elements().unwrap_or_default().iter();
    let forgotten = list::forgotten(names.filter_map(|it| str::from_utf8(it.bytes()?).ok()));
    ensure!(forgotten.is_empty(), "bench/width/loads.txt lacks these commands: {forgotten:?}");
    Ok(())
}

/// The measurement.
pub fn run(setting: &Setting) -> Result<Report> {
    let options = &setting.peers;
    let is_chosen = options.choose(PARTS.iter().map(|part| part.name))?;
    let programs = options.programs(&setting.ours)?;
    let rounds = setting.rounds.unwrap_or(if setting.quick { 1 } else { 3 }).max(1);
    let about = format!(
        "CPU of all servers for each line of a load, or of a tool for its job. Medians of {rounds} rounds in which the programs take \
         turns. `target/bench/width-PART.tsv` has all rows."
    );
    let mut report = Report::new("width", about).compared_with("better peer");
    for part in PARTS.iter().filter(|part| is_chosen(part.name)) {
        let (figures, refused) = Default::default();
        let mut run = Run { part, rounds, patterns: &options.loads, figures, refused };
        match part.what {
            Kind::Shape(shape) => run.shape(shape, &programs),
            Kind::Tls => applications::tls(&mut run, &programs),
            Kind::Tools => tools::run(&mut run, &programs),
            Kind::Resize => resize::run(&mut run, &programs),
        }
        .context(part.name)?;
        run.refused.iter().for_each(|name| println!("  {}: refused {name}", part.name));
        summary::add(&mut report, part.name, &run.figures, part.targets);
        let directory = paths::target().join("bench");
        std::fs::create_dir_all(&directory)?;
        std::fs::write(
            directory.join(format!("width-{}.tsv", part.name)),
            summary::all(&run.figures),
        )?;
        ensure!(
            part.name != "server" || run.refused.is_empty(),
            "a single server has refused a load"
        );
    }
    Ok(report)
}
