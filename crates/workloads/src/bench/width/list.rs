//! Reads `loads.txt`, and turns its lines into requests. That file describes its own syntax.

use std::io::Write;
use std::sync::LazyLock;

use anyhow::{Context, Result};
use stdx::Prng;

use crate::wire::encode;

const LIST: &str = include_str!("loads.txt");
/// What `<k>` is below.
const KEYS: u64 = 20;

/// Words and numbers, which compress about as well as a page or a JSON document does.
static TEXT: LazyLock<Vec<u8>> = LazyLock::new(|| {
    let mut rng = Prng::new(1);
    let words = std::iter::repeat_with(|| format!("word{} ", rng.below(5000)).into_bytes());
    words.flatten().take(2 << 20).collect()
});

/// Loads that share their data.
pub struct Family {
    pub name: &'static str,
    pub lines: Vec<Line>,
}

/// What a line asks for. Counts may depend on the size, so they are still text.
#[derive(Clone, Copy)]
pub enum Line {
    Load(&'static str),
    Setup(&'static str, &'static str),
    Crowd(&'static str, &'static str),
}

impl Family {
    pub fn all() -> Result<Vec<Family>> {
        let mut all = Vec::new();
        for line in LIST.lines().filter(|it| !it.is_empty() && !it.starts_with(['#', '!'])) {
            if let Some(name) = line.strip_prefix('[').and_then(|it| it.strip_suffix(']')) {
                all.push(Family { name, lines: Vec::new() });
                continue;
            }
            let line = match Vec::from_iter(line.splitn(3, ' '))[..] {
                ["+", count, commands] => Line::Setup(count, commands),
                ["&", count, commands] => Line::Crowd(count, commands),
                _ => Line::Load(line),
            };
            all.last_mut().context("a line before the first family")?.lines.push(line);
        }
        Ok(all)
    }

    /// Only 1 if nothing in the family grows.
    pub fn sizes(&self) -> &'static [u64] {
        let grows = |text: &str| {
            text.as_bytes().windows(2).any(|pair| pair[0].is_ascii_digit() && pair[1] == b'x')
        };
        let is_scaled = self.lines.iter().any(|line| match *line {
            Line::Load(text) => grows(text),
            Line::Setup(count, text) | Line::Crowd(count, text) => grows(count) || grows(text),
        });
        if is_scaled { &[1, 10] } else { &[1] }
    }
}

/// Those of these commands that the list neither sends nor exempts. A subcommand is written as in COMMAND LIST.
pub fn forgotten<'a>(commands: impl Iterator<Item = &'a str>) -> Vec<&'a str> {
    let (exempt, sent): (Vec<_>, Vec<_>) =
        LIST.lines().filter(|it| !it.starts_with('#')).partition(|it| it.starts_with('!'));
    let exempt = Vec::from_iter(exempt.iter().flat_map(|line| line.split(' ')));
    let sent = format!(" {} ", sent.join(" ").replace('\'', " "));
    let is_covered = |name: &str| {
        let name = name.to_uppercase();
        let (parent, subcommand) = name.split_once('|').unwrap_or((&name, ""));
        subcommand == "HELP"
            || exempt.iter().any(|it| *it == name || *it == parent)
            || sent.contains(&format!(" {} ", name.replace('|', " ")))
    };
    commands.filter(|name| !is_covered(name)).collect()
}

/// A number of the list, such as `100` or `100x`.
pub fn number(text: &str, size: u64) -> Result<u64> {
    let (digits, factor) = text.strip_suffix('x').map_or((text, 1), |digits| (digits, size));
    Ok(digits.parse::<u64>().with_context(|| format!("{text:?} is no number"))? * factor)
}

enum Piece {
    Text(Vec<u8>),
    Key,
    Line,
    Repetition,
    Below(u64),
    Value(usize),
}

type Word = Vec<Piece>;

/// The words of `repeated` follow those of `start` so many `times`.
#[derive(Default)]
struct Command {
    start: Vec<Word>,
    repeated: Vec<Word>,
    times: u64,
}

/// A line's commands at one size.
pub struct Template {
    commands: Vec<Command>,
    rng: Prng,
    made: u64,
}

impl Template {
    pub fn parse(line: &str, size: u64) -> Result<Template> {
        let commands = line.split(" ; ").map(|text| Command::parse(text, size));
        let commands = commands.collect::<Result<_>>().with_context(|| line.to_owned())?;
        Ok(Template { commands, rng: Prng::new(line.len() as u64), made: 0 })
    }

    /// The number of replies to one line.
    pub fn replies(&self) -> usize {
        self.commands.len()
    }

    /// The next so many lines, as bytes to be sent.
    pub fn make(&mut self, lines: u64) -> Vec<u8> {
        let (mut out, rng) = (Vec::new(), &mut self.rng);
        for line in self.made..self.made + lines {
            let key = rng.below(KEYS);
            for Command { start, repeated, times } in &self.commands {
                let rest = (0..*times).flat_map(|at| repeated.iter().map(move |word| (at, word)));
                let words = start.iter().map(|word| (0, word)).chain(rest);
                let words = words.map(|(at, word)| fill(word, [key, line, at], rng));
                encode(&Vec::from_iter(words), &mut out);
            }
        }
        self.made += lines;
        out
    }
}

impl Command {
    fn parse(text: &str, size: u64) -> Result<Command> {
        let mut command = Command::default();
        for word in resp::split_args(text.as_bytes()).ok().context("unbalanced quotes")? {
            let word = String::from_utf8(word)?;
            if let Some(times) = word.strip_prefix('*').and_then(|it| number(it, size).ok()) {
                command.times = times;
                continue;
            }
            let words = if command.times > 0 { &mut command.repeated } else { &mut command.start };
            words.push(pieces(&word, size)?);
        }
        Ok(command)
    }
}

fn pieces(word: &str, size: u64) -> Result<Word> {
    let mut parts = word.split('<');
    let mut all = Vec::from_iter(parts.next().map(|text| Piece::Text(text.into())));
    for part in parts {
        let (name, text) = part.split_once('>').context("a < without a >")?;
        all.push(match name.split_at_checked(1).context("an empty <>")? {
            ("k", "") => Piece::Key,
            ("n", "") => Piece::Line,
            ("i", "") => Piece::Repetition,
            ("v", "") => Piece::Value(64),
            ("v", bytes) => Piece::Value(number(bytes, size)? as usize),
            ("=", value) => Piece::Text(number(value, size)?.to_string().into()),
            _ => Piece::Below(number(name, size)?),
        });
        all.push(Piece::Text(text.into()));
    }
    Ok(all)
}

fn fill(word: &Word, [key, line, repetition]: [u64; 3], rng: &mut Prng) -> Vec<u8> {
    let mut out = Vec::new();
    for piece in word {
        _ = match piece {
            Piece::Text(text) => out.write_all(text),
            Piece::Key => write!(out, "{key}"),
            Piece::Line => write!(out, "{line}"),
            Piece::Repetition => write!(out, "{repetition}"),
            Piece::Below(bound) => write!(out, "{}", rng.below(*bound)),
            Piece::Value(bytes) => out.write_all(&TEXT[key as usize * 1000..][..*bytes]),
        };
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_grows_with_its_size() -> Result<()> {
        let mut template = Template::parse("SET a<n> <v3x> ; DEL <=2x> *1x b<i>", 2)?;
        template.make(1);
        let (mut expected, made) = (Vec::new(), template.make(1));
        encode(&["DEL", "4", "b0", "b1"], &mut expected);
        assert!(
            made.starts_with(b"*3\r\n$3\r\nSET\r\n$2\r\na1\r\n$6\r\n") && made.ends_with(&expected)
        );
        Ok(())
    }

    #[test]
    fn every_line_can_be_sent() -> Result<()> {
        for line in Family::all()?.iter().flat_map(|family| &family.lines) {
            let (Line::Load(text) | Line::Setup(_, text) | Line::Crowd(_, text)) = line;
            assert!(!Template::parse(text, 1)?.make(1).is_empty());
        }
        Ok(())
    }

    /// The reference is generated from the command table.
    #[test]
    fn no_command_is_forgotten() -> Result<()> {
        let page =
            std::fs::read_to_string(crate::paths::root().join("docs/reference/commands.md"))?;
        let names =
            page.lines().filter_map(|line| line.strip_prefix("| `")?.split([' ', '`']).next());
        assert!(names.clone().count() > 300);
        assert_eq!(forgotten(names), [""; 0]);
        let others = ["get", "getall", "client|id", "client|new", "cluster|new"];
        assert_eq!(forgotten(others.into_iter()), ["getall", "client|new"]);
        Ok(())
    }
}
