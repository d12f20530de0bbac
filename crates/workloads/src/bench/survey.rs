//! Server CPU per request of some two hundred uses of commands, which `survey.txt` lists.
//!
//! One connection with a deep pipeline leaves the kernel's share small, so what shows is the command's own cost. It is
//! there to find what is slow, and is harsher than any client.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use stdx::Prng;

use super::Setting;
use super::report::{Bound, Report, Row, median, median_ratio};
use crate::server::Server;
use crate::wire::encode;

const LIST: &str = include_str!("survey.txt");
/// What `<k>` is below.
const KEYS: u64 = 200;
/// CPU time of one turn of one server, about, us.
const TURN_US: f64 = 30_000.0;

/// A line of the list: commands with their words.
struct Template {
    commands: Vec<Vec<String>>,
    rng: Prng,
    made: u64,
}

impl Template {
    fn parse(line: &str, seed: u64) -> Result<Template> {
        let words = |command: &str| {
            let words = resp::split_args(command.as_bytes()).ok().context("unbalanced quotes")?;
            words.into_iter().map(|word| Ok(String::from_utf8(word)?)).collect()
        };
        let commands = line.split(" ; ").map(words).collect::<Result<_>>()?;
        Ok(Template { commands, rng: Prng::new(seed), made: 0 })
    }

    /// The line so many times, as bytes to be sent.
    fn make(&mut self, times: u64) -> Result<Vec<u8>> {
        let mut out = Vec::new();
        for number in self.made..self.made + times {
            let key = self.rng.below(KEYS);
            let mut fill = |(at, piece): (usize, &str)| {
                Ok(match piece {
                    _ if at % 2 == 0 => piece.to_string(),
                    "k" => key.to_string(),
                    "n" => number.to_string(),
                    "v" => "v".repeat(64),
                    bound => self.rng.below(bound.parse()?).to_string(),
                })
            };
            for command in &self.commands {
                let words = command.iter().map(|word| match word.contains('<') {
                    true => word.split(['<', '>']).enumerate().map(&mut fill).collect(),
                    false => Ok(word.clone()),
                });
                encode(&words.collect::<Result<Vec<String>>>()?, &mut out);
            }
        }
        self.made += times;
        Ok(out)
    }
}

/// The list's lines, each with its seed.
fn lines() -> impl Iterator<Item = (&'static str, u64)> {
    LIST.lines().zip(1..).filter(|(line, _)| !line.is_empty() && !line.starts_with('#'))
}

/// What a line that is no case sends, and how often.
fn setup(line: &str) -> Result<Option<(&str, u64)>> {
    Ok(match line.strip_prefix("+ ").and_then(|rest| rest.split_once(' ')) {
        Some((times, fill)) => Some((fill, times.parse()?)),
        None => line.starts_with('[').then_some(("FLUSHALL", 1)),
    })
}

/// Sends each case so many times, and measures nothing.
pub fn rehearse(server: &Server, times: u64) -> Result<()> {
    lines().try_for_each(|(line, seed)| {
        let (commands, times) = setup(line)?.unwrap_or((line, times));
        send(server, &Template::parse(commands, seed)?.make(times)?).map(drop).context(line)
    })
}

/// The measurement.
pub fn run(setting: &Setting) -> Result<Report> {
    let rounds = setting.rounds.unwrap_or(if setting.quick { 1 } else { 9 });
    let one: &[(&str, &str)] = if setting.product { &[("threads", "1")] } else { &[] };
    let servers = [Server::start(&setting.redis, &[])?, Server::start(&setting.ours, one)?];
    let mut report = Report::new(
        "survey",
        format!(
            "One connection that does not wait for replies, `threads 1`; server CPU, user and system; medians of {rounds} \
             rounds in which the servers take turns with the same requests; ratios are those of the rounds."
        ),
    );
    for (line, seed) in lines() {
        let both = |template: &mut Template, times: u64| -> Result<(f64, f64)> {
            let bytes = template.make(times)?;
            let each = |server| send(server, &bytes).context(line).map(|us| us / times as f64);
            Ok((each(&servers[0])?, each(&servers[1])?))
        };
        if let Some((setup, times)) = setup(line)? {
            both(&mut Template::parse(setup, seed)?, times)?;
        } else {
            let mut template = Template::parse(line, seed)?;
            let (redis, ours) = both(&mut template, 500)?;
            let times = (TURN_US / redis.max(ours).max(1.0)).ceil() as u64;
            let turns = (0..rounds).map(|_| both(&mut template, times));
            let (redis, ours): (Vec<f64>, Vec<f64>) = turns.collect::<Result<_>>()?;
            let row = Row::new(format!("`{line:.70}`"), "us", Some(median(&redis)), median(&ours));
            report.add(row.paired(median_ratio(&ours, &redis)).ratio(Bound::AtMost(1.0)));
        }
    }
    Ok(report)
}

/// CPU microseconds that a server takes for these requests, none of which may fail.
fn send(server: &Server, requests: &[u8]) -> Result<f64> {
    const END: &[u8] = b"the-end\r\n";
    let stream = TcpStream::connect(("127.0.0.1", server.port))?;
    stream.set_nodelay(true)?;
    stream.set_read_timeout(Some(Duration::from_secs(60)))?;
    let before = server.run_micros()?;
    std::thread::scope(|scope| {
        // A failure shows where the replies are read.
        scope.spawn(|| {
            [requests, b"ECHO ", END].iter().try_for_each(|part| (&stream).write_all(part))
        });
        let (mut last, mut buffer) = (Vec::new(), vec![0; 1 << 20]);
        while !last.ends_with(END) {
            let read = (&stream).read(&mut buffer)?;
            ensure!(read > 0, "{} closed the connection", server.name);
            last.drain(..last.len().saturating_sub(END.len()));
            last.extend_from_slice(&buffer[read.saturating_sub(END.len())..read]);
        }
        Ok(())
    })?;
    // The kernel books a thread's time when it goes to sleep.
    std::thread::sleep(Duration::from_millis(1));
    let took = server.run_micros()? - before;
    if server.client()?.info_field("stats", "total_error_replies")? != "0" {
        bail!("{} answered with an error", server.name);
    }
    Ok(took)
}
