//! How long the clients of the other machines pause when one machine fails, beside etcd. Both have their default settings.

mod etcd;

pub use etcd::install;

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use rustix::process::Signal;

use super::report::{Bound, Report, Row};
use super::{Setting, TIMEOUT};
use crate::machines::Machines;
use crate::paths;
use etcd::Etcd;

const DIRECTIVES: &[(&str, &str)] = &[("dir", "data")];
const WRITE_PERIOD: Duration = Duration::from_millis(10);
const FAULT: Duration = Duration::from_secs(4);

/// Makes one write. False if the store has not acknowledged it, and allows for that.
type Writer = Box<dyn FnMut() -> Result<bool> + Send>;

/// Three servers of either product.
trait Store {
    /// Waits until all three are sound, and returns the master.
    fn master(&self) -> Result<usize>;
    fn writer(&self, at: usize) -> Result<Writer>;
    fn signal(&self, at: usize, signal: Signal) -> Result<()>;
    /// Starts a server that has ended.
    fn start_again(&mut self, at: usize) -> Result<()>;
}

impl Store for Machines {
    fn master(&self) -> Result<usize> {
        self.wait_whole()
    }

    fn writer(&self, at: usize) -> Result<Writer> {
        let mut client = self.servers[at].client()?;
        Ok(Box::new(move || client.expect_ok(&["INCR", "n"]).map(|_| true)))
    }

    fn signal(&self, at: usize, signal: Signal) -> Result<()> {
        self.servers[at].signal(signal)
    }

    fn start_again(&mut self, at: usize) -> Result<()> {
        self.start(at)
    }
}

/// The measurement.
pub fn run(setting: &Setting) -> Result<Report> {
    if !setting.product {
        return Ok(Report::new("pauses", "SKIPPED: only Redoubt has `redoubt node`"));
    }
    let rounds = setting.rounds.unwrap_or(if setting.quick { 1 } else { 3 });
    let about = format!(
        "The longest time between two acknowledged writes in {rounds} rounds. A client of each other machine writes every \
         10 ms. The other column holds etcd {}, whose clients try again after 250 ms.",
        etcd::VERSION
    );
    let events = [
        ("a replica falls silent", false, Signal::STOP, Some(250.0)),
        ("the master falls silent", true, Signal::STOP, Some(750.0)),
        ("a replica is killed", false, Signal::KILL, None),
        ("the master is killed", true, Signal::KILL, None),
        ("the master gets SIGTERM", true, Signal::TERM, Some(100.0)),
    ];
    let measure = |store: &mut dyn Store| -> Result<Vec<f64>> {
        let longest = |&(_, hits_master, signal, _): &(&str, bool, Signal, Option<f64>)| {
            (0..rounds).try_fold(0.0, |ms, _| Ok(pause_ms(store, hits_master, signal)?.max(ms)))
        };
        events.iter().map(longest).collect()
    };
    let (mut report, theirs) = (Report::new("pauses", about), measure(&mut Etcd::start()?)?);
    for (shape, shards) in [("group", None), ("one shard", Some(1))] {
        let ours =
            measure(&mut Machines::with_shards(&paths::redoubt_binary(), DIRECTIVES, shards)?)?;
        for (((what, .., target), theirs), ours) in events.iter().zip(&theirs).zip(ours) {
            let row = Row::new(format!("{shape}: {what}"), "ms", Some(*theirs), ours);
            report.add(Row { bound: target.map(Bound::AtMost), ..row });
        }
    }
    Ok(report)
}

/// Sends one server the signal, and brings it back after the measurement.
fn pause_ms(store: &mut dyn Store, hits_master: bool, signal: Signal) -> Result<f64> {
    let victim = (store.master()? + usize::from(!hits_master)) % 3;
    let writers: Vec<Writer> =
        (1..3).map(|n| store.writer((victim + n) % 3)).collect::<Result<_>>()?;
    let is_over = &AtomicBool::new(false);
    let longest = std::thread::scope(|scope| {
        let threads =
            Vec::from_iter(writers.into_iter().map(|it| scope.spawn(|| longest_gap(it, is_over))));
        std::thread::sleep(Duration::from_secs(1));
        let sent = store.signal(victim, signal);
        std::thread::sleep(FAULT);
        is_over.store(true, Relaxed);
        let mut gaps = threads.into_iter().map(|it| it.join().expect("a writer does not panic"));
        sent.and(gaps.try_fold(Duration::ZERO, |longest, gap| Ok(gap?.max(longest))))
    })?;
    match signal == Signal::STOP {
        true => store.signal(victim, Signal::CONT)?,
        false => store.start_again(victim)?,
    }
    // A server that wakes still believes in its former role for a moment.
    std::thread::sleep(Duration::from_secs(1));
    Ok(longest.as_secs_f64() * 1000.0)
}

fn longest_gap(mut write: Writer, is_over: &AtomicBool) -> Result<Duration> {
    let (mut last, mut longest) = (None::<Instant>, Duration::ZERO);
    while !is_over.load(Relaxed) {
        let began = Instant::now();
        while !write()? {
            ensure!(began.elapsed() < TIMEOUT, "no write is acknowledged");
            std::thread::sleep(WRITE_PERIOD);
        }
        longest =
            longest.max(last.replace(Instant::now()).map_or(Duration::ZERO, |it| it.elapsed()));
        std::thread::sleep(WRITE_PERIOD);
    }
    Ok(longest)
}
