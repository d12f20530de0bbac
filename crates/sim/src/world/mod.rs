//! The world: its clock, its log and the loop that feeds the checkers.

mod faults;
mod inspect;
mod outsiders;
mod process;

use crate::check::Checks;
use crate::history::History;
use crate::{Hardware, HostId, Report};
use os::sim::{Observation, Simulation};
pub use outsiders::Refusal;
use process::Machine;
pub use process::{NODE_PORT, Program, ROUTER_PORT, SENTINEL_PORT};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::path::Path;
use std::rc::Rc;
use stdx::Prng;

type Action = Box<dyn FnOnce(&mut World)>;

/// A log line.
#[derive(Clone, Debug)]
pub struct Line {
    /// When it was written.
    pub at_us: u64,
    /// Who wrote it; `None` for the world itself.
    pub host: Option<HostId>,
    /// The text.
    pub text: String,
}

/// Hosts that run servers and clients. It stops at the first violation.
pub struct World {
    /// The hosts. Prefer the world's own methods for faults, because they inform the checkers.
    pub sim: Simulation,
    /// Randomness for scenarios.
    pub prng: Prng,
    /// The lines of all processes, except debug lines.
    pub log: Vec<Line>,
    /// What the clients have seen.
    pub history: Rc<RefCell<History>>,
    pub(crate) machines: Vec<Machine>,
    pub(crate) checks: Checks,
    pub(crate) report: Report,
    pub(crate) archive: Option<crate::archive::Backup>,
    seed: u64,
    violations: Vec<String>,
    timers: BTreeMap<u64, Vec<Action>>,
}

/// The server holds no contended lock while it does I/O on data files, or on `disk` and `sync` threads.
/// Other files, such as those of CONFIG REWRITE inside MULTI, can be written under the stripe locks.
fn is_concurrent_io(thread: &str, path: &Path) -> bool {
    let path = path.to_string_lossy();
    matches!(thread, "disk" | "sync-files" | "aof" | "snapshot")
        || ["appendonly", ".aof", ".rdb", ".spill"].iter().any(|part| path.contains(part))
}

impl World {
    /// A world without hosts.
    pub fn new(hardware: Hardware) -> World {
        let mut world = World {
            seed: hardware.seed,
            prng: Prng::new(hardware.seed ^ 0x5bd1_e995),
            sim: Simulation::new(Hardware { is_concurrent_io, ..hardware }),
            log: Vec::new(),
            history: Rc::default(),
            machines: Vec::new(),
            checks: Checks::default(),
            report: Report::default(),
            archive: None,
            violations: Vec::new(),
            timers: BTreeMap::new(),
        };
        world.every(1000, World::compare_replicas);
        world
            .every(50, |world| (0..world.machines.len()).for_each(|it| world.check_invariants(it)));
        world
    }

    /// Microseconds since the start.
    pub fn now_us(&self) -> u64 {
        self.sim.now_us()
    }

    /// Does something after `ms`.
    pub fn after(&mut self, ms: u64, action: impl FnOnce(&mut World) + 'static) {
        self.timers.entry(self.now_us() + ms * 1000).or_default().push(Box::new(action));
    }

    /// Does something every `ms`, such as checking a rule.
    pub fn every(&mut self, ms: u64, mut action: impl FnMut(&mut World) + 'static) {
        self.after(ms, move |world| {
            action(world);
            world.every(ms, action);
        });
    }

    /// Lets time pass.
    pub fn run_ms(&mut self, ms: u64) {
        self.run_us(ms * 1000);
    }

    /// Lets time pass.
    pub fn run_us(&mut self, us: u64) {
        let end_us = self.now_us() + us;
        while self.is_clean() {
            let timer_us = self.timers.keys().next().copied().filter(|at_us| *at_us <= end_us);
            match (self.sim.run(timer_us.unwrap_or(end_us)), timer_us) {
                (Some(observation), _) => self.observe(observation),
                (None, Some(at_us)) => {
                    self.timers.remove(&at_us).into_iter().flatten().for_each(|action| action(self))
                }
                (None, None) => return,
            }
        }
    }

    /// Runs until `done`, at most for `ms`, and returns whether it came true. `done` is asked less
    /// often as time passes, so the run overshoots by up to 1 % or 100 µs.
    pub fn run_until(&mut self, ms: u64, mut done: impl FnMut(&World) -> bool) -> bool {
        let start_us = self.now_us();
        while !done(self) {
            let elapsed_us = self.now_us() - start_us;
            if elapsed_us >= ms * 1000 || !self.is_clean() {
                return false;
            }
            self.run_us((elapsed_us / 100).max(100).min(ms * 1000 - elapsed_us));
        }
        true
    }

    /// Like [`Self::run_until`], but panics with the log on a timeout or a violation.
    #[track_caller]
    pub fn expect(&mut self, ms: u64, what: &str, done: impl FnMut(&World) -> bool) {
        if !self.run_until(ms, done) {
            self.violation(format!("expected within {ms} ms: {what}"));
        }
        self.assert_clean();
    }

    fn observe(&mut self, observation: Observation) {
        match observation {
            Observation::Log { level: server::log::DEBUG, .. } => {}
            Observation::Log { host, text, .. } => {
                self.log.push(Line { at_us: self.now_us(), host: Some(host), text: text.clone() });
                self.count_transitions(host);
                self.check_line(host, &text);
                self.check_invariants(host);
            }
            Observation::Sent(sent) => {
                self.check_sent(&sent);
                self.check_invariants(sent.from);
            }
            Observation::Exited { host, code } => self.exited(host, code),
            Observation::Panicked { host, message } => {
                self.violation(format!("{} panicked in {message}", self.sim.name(host)));
            }
        }
    }

    /// Adds a line of the world's own to the log.
    pub fn note(&mut self, text: String) {
        self.log.push(Line { at_us: self.now_us(), host: None, text });
    }

    /// Records a broken rule.
    pub fn violation(&mut self, text: String) {
        self.note(format!("VIOLATION: {text}"));
        self.violations.push(text);
    }

    /// The broken rules.
    pub fn violations(&self) -> &[String] {
        &self.violations
    }

    /// True while no rule is broken.
    pub fn is_clean(&self) -> bool {
        self.violations.is_empty()
    }

    /// Panics with the log if a rule is broken.
    #[track_caller]
    pub fn assert_clean(&self) {
        assert!(self.is_clean(), "{:?}\n{}", self.violations, self.log_text());
    }

    /// The lines that begin with the words of `event`, from one host or from all.
    pub fn lines(&self, host: Option<HostId>, event: &str) -> Vec<&Line> {
        let matches = |line: &&Line| {
            line.text
                .strip_prefix(event)
                .is_some_and(|rest| rest.is_empty() || rest.starts_with(' '))
        };
        self.log.iter().filter(|line| host.is_none() || line.host == host).filter(matches).collect()
    }

    /// The whole log.
    pub fn log_text(&self) -> String {
        let show = |line: &Line| {
            let who = line.host.map_or("===".into(), |host| self.sim.name(host));
            format!("{:11.6} {who:9} {}\n", line.at_us as f64 / 1e6, line.text)
        };
        format!("seed {}\n{}", self.seed, self.log.iter().map(show).collect::<String>())
    }

    /// What the run has reached so far.
    pub fn report(&mut self) -> Report {
        self.nodes().into_iter().for_each(|node| self.count_transitions(node));
        let mut report = self.report.clone();
        report
            .add_transitions(self.machines.iter().flat_map(|machine| machine.transitions.clone()));
        report.count("simulated seconds", self.now_us() / 1_000_000);
        report
    }

    /// A random element, if there is any.
    pub fn pick<T: Copy>(&mut self, items: &[T]) -> Option<T> {
        (!items.is_empty()).then(|| crate::chaos::pick(&mut self.prng, items))
    }
}
