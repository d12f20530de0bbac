//! Latency as clients feel it: requests at fixed times, each measured from the time at which it was due.
//!
//! A probe that waits for a slow reply sends the next ones late, but their clocks have been running: a stall of 50 ms is
//! seen by every request that was due in it.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, mpsc};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};

use crate::wire::Client;

/// Latencies in microseconds.
#[derive(Default)]
pub struct Latencies {
    micros: Vec<u32>,
}

impl Latencies {
    /// Adds one.
    pub fn add(&mut self, wait: Duration) {
        self.micros.push(u32::try_from(wait.as_micros()).unwrap_or(u32::MAX));
    }

    /// The value below which this share (0..=1) of the requests stays, in milliseconds.
    pub fn quantile(&mut self, share: f64) -> f64 {
        if self.micros.is_empty() {
            return f64::NAN;
        }
        self.micros.sort_unstable();
        let at = ((self.micros.len() - 1) as f64 * share).round() as usize;
        f64::from(self.micros[at]) / 1000.0
    }

    /// The longest, in milliseconds.
    pub fn max(&mut self) -> f64 {
        self.quantile(1.0)
    }
}

/// Probing threads; [`Probe::stop`] ends them.
pub struct Probe {
    stopping: Arc<AtomicBool>,
    threads: Vec<JoinHandle<Result<Latencies>>>,
}

impl Probe {
    /// Sends what `make` appends (one request each) `rate` times a second in all, over `clients` connections.
    pub fn start<F, M>(port: u16, clients: usize, rate: f64, make: F) -> Result<Probe>
    where
        F: Fn(usize) -> M,
        M: FnMut(&mut Vec<u8>) + Send + 'static,
    {
        let stopping = Arc::new(AtomicBool::new(false));
        let mut threads = Vec::new();
        for number in 0..clients {
            let client = Client::connect(port, Duration::from_secs(120))?;
            let (stopping, make) = (Arc::clone(&stopping), make(number));
            let step = Duration::from_secs_f64(clients as f64 / rate);
            threads.push(std::thread::spawn(move || probe(client, &stopping, step, make)));
        }
        Ok(Probe { stopping, threads })
    }

    /// Ends the threads and returns all latencies.
    pub fn stop(self) -> Result<Latencies> {
        self.stopping.store(true, Ordering::Relaxed);
        let mut all = Latencies::default();
        for thread in self.threads {
            let part = thread.join().ok().context("a probe panicked")??;
            all.micros.extend(part.micros);
        }
        Ok(all)
    }
}

fn probe(
    mut client: Client,
    stopping: &AtomicBool,
    step: Duration,
    mut make: impl FnMut(&mut Vec<u8>),
) -> Result<Latencies> {
    let mut found = Latencies::default();
    let mut due = Instant::now() + step;
    let mut request = Vec::new();
    while !stopping.load(Ordering::Relaxed) {
        if let Some(early) = due.checked_duration_since(Instant::now()) {
            std::thread::sleep(early);
        }
        request.clear();
        make(&mut request);
        client.push_raw(&request);
        client.flush()?;
        client.read()?;
        found.add(due.elapsed());
        due += step;
    }
    Ok(found)
}

/// A thread that sleeps a millisecond again and again. A virtual machine stands still now and then, all its cores at once,
/// most of all while much memory is touched: such a pause shows here, too, and is no server's doing.
pub struct Sleeper {
    stop: mpsc::Sender<()>,
    thread: std::thread::JoinHandle<Duration>,
}

impl Sleeper {
    /// Starts it.
    pub fn start() -> Sleeper {
        const NAP: Duration = Duration::from_millis(1);
        let (stop, stopped) = mpsc::channel();
        let thread = std::thread::spawn(move || {
            let (mut longest, mut begun) = (NAP, Instant::now());
            while stopped.recv_timeout(NAP) == Err(mpsc::RecvTimeoutError::Timeout) {
                let woken = Instant::now();
                (longest, begun) = (longest.max(woken - begun), woken);
            }
            longest - NAP
        });
        Sleeper { stop, thread }
    }

    /// The most milliseconds that it woke up late.
    pub fn stop(self) -> Result<f64> {
        drop(self.stop);
        let longest =
            self.thread.join().map_err(|_| anyhow::anyhow!("the sleeper has panicked"))?;
        Ok(longest.as_secs_f64() * 1e3)
    }
}

/// The time that the host of a virtual machine has kept its cores waiting ("steal" in proc_stat(5)).
pub struct Stolen {
    ticks: u64,
    of: u64,
}

impl Stolen {
    /// Since the machine was started.
    pub fn so_far() -> Result<Stolen> {
        let stat = std::fs::read_to_string("/proc/stat").context("/proc/stat")?;
        // user, nice, system, idle, iowait, irq, softirq, steal; what follows is part of those.
        let all: Result<Vec<u64>, _> =
            stat.split_whitespace().skip(1).take(8).map(str::parse).collect();
        let all = all.context("the first line of /proc/stat")?;
        Ok(Stolen { ticks: all.get(7).copied().unwrap_or(0), of: all.iter().sum() })
    }

    /// Percent of all cores' time since then.
    pub fn percent_since(&self) -> Result<f64> {
        let now = Stolen::so_far()?;
        Ok(100.0 * now.ticks.saturating_sub(self.ticks) as f64
            / now.of.saturating_sub(self.of).max(1) as f64)
    }
}
