//! Counters. Each worker writes its own, with plain relaxed stores; INFO adds them up.

use crate::base::{Base, lock};
use arc_swap::ArcSwap;
use crossbeam_utils::CachePadded;
use keyspace::DueKeys;
use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, OnceLock};

/// Counters of one command at one worker.
#[derive(Debug, Default)]
pub struct CommandStat {
    /// Runs.
    pub calls: AtomicU64,
    /// Microseconds of all runs.
    pub usec: AtomicU64,
    /// Refused before they ran.
    pub rejected: AtomicU64,
    /// Ended with an error.
    pub failed: AtomicU64,
    /// Runs by their time: bucket b counts times from 2^(b/4) us, four buckets an octave.
    pub histogram: Histogram,
}

/// What is added to the counters of one command.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Counts {
    pub calls: u64,
    pub usec: u64,
    pub rejected: u64,
    pub failed: u64,
}

impl Counts {
    pub fn add(&mut self, more: Counts) {
        self.calls += more.calls;
        self.usec += more.usec;
        self.rejected += more.rejected;
        self.failed += more.failed;
    }
}

impl CommandStat {
    fn each(&self, counts: Counts) -> [(&AtomicU64, u64); 4] {
        [
            (&self.calls, counts.calls),
            (&self.usec, counts.usec),
            (&self.rejected, counts.rejected),
            (&self.failed, counts.failed),
        ]
    }

    /// Adds to the counters.
    pub(crate) fn add(&self, counts: Counts) {
        self.each(counts).iter().for_each(|&(counter, by)| bump(counter, by));
    }

    /// Takes counts back: they belong to what was undone.
    pub(crate) fn take_back(&self, counts: Counts) {
        self.each(counts).iter().for_each(|&(counter, by)| lower(counter, by));
    }
}

/// Takes from a counter that only this thread writes. CONFIG RESETSTAT may have come in between.
pub(crate) fn lower(counter: &AtomicU64, by: u64) {
    counter.store(counter.load(Relaxed).saturating_sub(by), Relaxed);
}

/// Times in quarter-octave buckets, up to about 18 minutes. Most commands are never run, so the buckets are made
/// with the first time.
#[derive(Debug, Default)]
pub struct Histogram(OnceLock<Box<[AtomicU64; HISTOGRAM_BUCKETS]>>);

/// Buckets of a [`Histogram`].
pub const HISTOGRAM_BUCKETS: usize = 120;

impl Histogram {
    /// Counts one time.
    pub fn record(&self, usec: u64) {
        self.record_many(usec, 1);
    }

    /// Counts a time that stands for several.
    pub fn record_many(&self, usec: u64, count: u64) {
        let buckets = self.0.get_or_init(|| Box::new(std::array::from_fn(|_| AtomicU64::new(0))));
        bump(&buckets[bucket_of(usec)], count);
    }

    /// Count of one bucket.
    pub fn get(&self, bucket: usize) -> u64 {
        self.0.get().map_or(0, |buckets| buckets[bucket].load(Relaxed))
    }

    /// Forgets everything.
    pub fn reset(&self) {
        self.0
            .get()
            .into_iter()
            .flat_map(|buckets| buckets.iter())
            .for_each(|count| count.store(0, Relaxed));
    }
}

fn bucket_of(usec: u64) -> usize {
    if usec < 4 {
        return usec as usize;
    }
    let octave = 63 - usec.leading_zeros() as usize;
    let quarter = (usec >> (octave - 2) & 3) as usize;
    ((octave - 1) * 4 + quarter).min(HISTOGRAM_BUCKETS - 1)
}

/// The largest time, in microseconds, that `bucket` counts.
pub fn bucket_top(bucket: usize) -> u64 {
    if bucket < 4 {
        return bucket as u64;
    }
    let octave = bucket / 4 + 1;
    let quarter = (bucket % 4) as u64;
    ((4 + quarter + 1) << (octave - 2)) - 1
}

/// Adds to a counter that only this thread writes.
#[inline]
pub fn bump(counter: &AtomicU64, by: u64) {
    counter.store(counter.load(Relaxed).wrapping_add(by), Relaxed);
}

/// One worker's counters.
#[derive(Debug)]
#[repr(align(128))]
pub struct WorkerStats {
    /// By command index.
    pub commands: Box<[CommandStat]>,
    /// Commands run.
    pub total_commands: AtomicU64,
    /// Bytes read from clients.
    pub net_input: AtomicU64,
    /// Bytes written to clients.
    pub net_output: AtomicU64,
    /// Bytes read from the master.
    pub repl_input: AtomicU64,
    /// Bytes written to replicas.
    pub repl_output: AtomicU64,
    /// Read events.
    pub reads: AtomicU64,
    /// Write events.
    pub writes: AtomicU64,
    /// Changes of the data set.
    pub dirty: AtomicU64,
    /// The connection whose requests it runs, or has run last.
    pub serving: AtomicU64,
    /// Rounds of the event loop.
    pub cycles: AtomicU64,
    /// Microseconds in them.
    pub cycle_usec: AtomicU64,
    /// When the command that runs outside the event loop took its stripes; 0 if there is none.
    pub(crate) locked_at_us: AtomicU64,
}

impl WorkerStats {
    fn new(commands: usize) -> WorkerStats {
        let zero = || AtomicU64::new(0);
        WorkerStats {
            commands: (0..commands).map(|_| CommandStat::default()).collect(),
            total_commands: zero(),
            net_input: zero(),
            net_output: zero(),
            repl_input: zero(),
            repl_output: zero(),
            reads: zero(),
            writes: zero(),
            dirty: zero(),
            serving: zero(),
            cycles: zero(),
            cycle_usec: zero(),
            locked_at_us: zero(),
        }
    }
}

/// The whole node's counters.
pub struct Stats {
    /// By worker, jobs that run commands included.
    pub(crate) workers: Vec<Arc<WorkerStats>>,
    /// Those of `workers`, followed by those of their runners.
    pub(crate) all: ArcSwap<Vec<Arc<WorkerStats>>>,
    /// Connections accepted.
    pub(crate) connections: CachePadded<AtomicU64>,
    /// Connections refused for `maxclients`.
    pub(crate) rejected_connections: AtomicU64,
    /// Full syncs given.
    pub(crate) sync_full: AtomicU64,
    /// Partial syncs given.
    pub(crate) sync_partial_ok: AtomicU64,
    /// Partial syncs refused.
    pub(crate) sync_partial_err: AtomicU64,
    /// Values freed in the background.
    pub(crate) lazyfreed: AtomicU64,
    /// Values waiting to be freed.
    pub(crate) lazyfree_pending: AtomicI64,
    /// Error replies in all.
    pub(crate) total_errors: AtomicU64,
    /// Errors in what the master sent.
    pub(crate) unexpected_errors: AtomicU64,
    /// Wrong names and passwords.
    pub(crate) auth_denied: AtomicU64,
    /// Commands that users had no right to.
    pub(crate) command_denied: AtomicU64,
    /// Keys that users had no right to.
    pub(crate) key_denied: AtomicU64,
    /// Channels that users had no right to.
    pub(crate) channel_denied: AtomicU64,
    /// Connections closed at `client-query-buffer-limit`.
    pub(crate) over_query_limit: AtomicU64,
    /// Connections closed at `client-output-buffer-limit`.
    pub(crate) over_output_limit: AtomicU64,
    /// What the removal of expired keys finds and costs.
    pub(crate) expiry: Mutex<ExpiryStats>,
    /// Error replies by their first word.
    pub(crate) errors: Mutex<BTreeMap<String, u64>>,
    /// Operations per second and bytes, sampled ten times a second.
    pub(crate) rates: Mutex<Rates>,
}

/// Codes kept apart in INFO errorstats.
const ERROR_CODES_MAX: usize = 128;
/// Source: redis 7.0 `networking.c:afterErrorReply`.
const ERROR_CODE_BYTES_MAX: usize = 30;

/// The code under which an error counts: its first word, if that is short and more follows. A script chooses the whole text.
pub(crate) fn error_code(text: &str) -> Cow<'_, str> {
    match text.bytes().take(ERROR_CODE_BYTES_MAX + 1).position(|byte| b" \r\n".contains(&byte)) {
        None | Some(0) => "ERR".into(),
        Some(end) => resp::info::shown_name(&text[..end]),
    }
}

impl Stats {
    /// Each worker's own counters.
    pub fn workers(&self) -> &[Arc<WorkerStats>] {
        &self.workers
    }

    /// Commands run so far.
    pub fn total_commands(&self) -> u64 {
        self.sum(|worker| &worker.total_commands)
    }

    /// A connection was accepted.
    pub fn count_accepted(&self) {
        self.connections.fetch_add(1, Relaxed);
    }

    /// A connection was turned away.
    pub fn count_rejected(&self) {
        self.rejected_connections.fetch_add(1, Relaxed);
    }

    /// A connection exceeded `client-query-buffer-limit`.
    pub fn count_over_query_limit(&self) {
        self.over_query_limit.fetch_add(1, Relaxed);
    }

    /// Values that wait to be freed in the background.
    pub fn pending_frees(&self) -> i64 {
        self.lazyfree_pending.load(Relaxed)
    }

    /// More values wait to be freed.
    pub fn count_queued_frees(&self, values: i64) {
        self.lazyfree_pending.fetch_add(values, Relaxed);
    }

    /// Values that waited were freed.
    pub fn count_freed(&self, values: i64) {
        self.lazyfree_pending.fetch_sub(values, Relaxed);
        self.lazyfreed.fetch_add(values as u64, Relaxed);
    }

    /// Resets everything but the count of unexpected errors.
    pub fn reset_traffic(&self) {
        let errors = self.unexpected_errors.load(Relaxed);
        self.reset();
        self.unexpected_errors.store(errors, Relaxed);
    }

    /// Zeroes, for so many workers and commands.
    pub fn new(workers: usize, commands: usize) -> Stats {
        let workers: Vec<_> = (0..workers).map(|_| Arc::new(WorkerStats::new(commands))).collect();
        Stats {
            all: ArcSwap::from_pointee(workers.clone()),
            workers,
            connections: CachePadded::new(AtomicU64::new(0)),
            rejected_connections: AtomicU64::new(0),
            sync_full: AtomicU64::new(0),
            sync_partial_ok: AtomicU64::new(0),
            sync_partial_err: AtomicU64::new(0),
            lazyfreed: AtomicU64::new(0),
            lazyfree_pending: AtomicI64::new(0),
            total_errors: AtomicU64::new(0),
            unexpected_errors: AtomicU64::new(0),
            auth_denied: AtomicU64::new(0),
            command_denied: AtomicU64::new(0),
            key_denied: AtomicU64::new(0),
            channel_denied: AtomicU64::new(0),
            over_query_limit: AtomicU64::new(0),
            over_output_limit: AtomicU64::new(0),
            expiry: Mutex::new(ExpiryStats::default()),
            errors: Mutex::new(BTreeMap::new()),
            rates: Mutex::new(Rates::default()),
        }
    }

    /// Adds counters for a runner. Each set has only one writer at a time.
    pub(crate) fn add_runner(&self) -> Arc<WorkerStats> {
        let stats = Arc::new(WorkerStats::new(self.workers[0].commands.len()));
        self.all.rcu(|all| all.iter().chain([&stats]).cloned().collect::<Vec<_>>());
        stats
    }

    /// Sum of one counter over all workers.
    pub fn sum(&self, counter: impl Fn(&WorkerStats) -> &AtomicU64) -> u64 {
        self.all
            .load()
            .iter()
            .map(|worker| counter(worker).load(Relaxed))
            .fold(0, u64::wrapping_add)
    }

    /// Counts an error reply by its [`error_code`].
    pub fn count_error(&self, text: &str) {
        self.total_errors.fetch_add(1, Relaxed);
        let code = error_code(text);
        let mut errors = lock(&self.errors);
        if let Some(count) = errors.get_mut(&*code) {
            *count += 1;
        } else if errors.len() < ERROR_CODES_MAX {
            errors.insert(code.into_owned(), 1);
        }
    }

    /// Takes counts of an error back: they belong to what was undone.
    pub(crate) fn uncount_error(&self, code: &str, count: u64) {
        let less = |total: u64| Some(total.saturating_sub(count));
        let _ = self.total_errors.fetch_update(Relaxed, Relaxed, less);
        let mut errors = lock(&self.errors);
        if let Some(known) = errors.get_mut(code) {
            *known = known.saturating_sub(count);
            if *known == 0 {
                errors.remove(code);
            }
        }
    }

    /// Counts a round of active expiry: what it found, how long it took, and whether it had to leave some of it.
    pub fn note_expiry(&self, found: DueKeys, usec: u64, cut_short: bool) {
        lock(&self.expiry).add_round(found, usec, cut_short);
    }

    /// CONFIG RESETSTAT.
    pub fn reset(&self) {
        for worker in self.all.load().iter() {
            for stat in &worker.commands {
                for counter in [&stat.calls, &stat.usec, &stat.rejected, &stat.failed] {
                    counter.store(0, Relaxed);
                }
                stat.histogram.reset();
            }
            for counter in [
                &worker.total_commands,
                &worker.net_input,
                &worker.net_output,
                &worker.repl_input,
                &worker.repl_output,
                &worker.reads,
                &worker.writes,
            ] {
                counter.store(0, Relaxed);
            }
        }
        for counter in [
            &*self.connections,
            &self.rejected_connections,
            &self.sync_full,
            &self.sync_partial_ok,
            &self.sync_partial_err,
            &self.lazyfreed,
            &self.total_errors,
            &self.unexpected_errors,
            &self.auth_denied,
            &self.command_denied,
            &self.key_denied,
            &self.channel_denied,
            &self.over_query_limit,
            &self.over_output_limit,
        ] {
            counter.store(0, Relaxed);
        }
        *lock(&self.expiry) = ExpiryStats::default();
        lock(&self.errors).clear();
        *lock(&self.rates) = Rates::default();
    }
}

/// What rounds of active expiry have found.
#[derive(Clone, Copy, Debug, Default)]
pub struct ExpiryStats {
    /// Share of the keys with a time that are expired and still there: a running average.
    pub stale: f64,
    /// Rounds that ended because their time was over.
    pub cut_short: u64,
    /// Microseconds in them all.
    pub usec: u64,
}

impl ExpiryStats {
    /// What a round counts for the average. Redis lets one of 100 ms count 5%; these come four times as often.
    /// Source: redis 7.0 `expire.c:activeExpireCycle`.
    const WEIGHT: f64 = 0.0127;

    fn add_round(&mut self, found: DueKeys, usec: u64, cut_short: bool) {
        let share = if found.timed == 0 { 0.0 } else { found.due as f64 / found.timed as f64 };
        self.stale += (share - self.stale) * ExpiryStats::WEIGHT;
        self.usec += usec;
        self.cut_short += u64::from(cut_short);
    }
}

/// Rates as means of the last sixteen samples of about 100 ms.
#[derive(Clone, Copy, Debug, Default)]
pub struct Rates {
    last: Option<(u64, [u64; RATES])>,
    samples: [[u64; 16]; RATES],
    next: usize,
}

/// Commands, input, output, replication input, replication output, rounds of the event loops, and
/// microseconds in them.
pub const RATES: usize = 7;

impl Rates {
    /// Adds a sample of counters at a monotonic time in microseconds.
    pub fn sample(&mut self, now_us: u64, counters: [u64; RATES]) {
        if let Some((before, old)) = self.last {
            let elapsed = now_us.saturating_sub(before).max(1);
            for i in 0..RATES {
                let delta = counters[i].saturating_sub(old[i]);
                self.samples[i][self.next] =
                    (u128::from(delta) * 1_000_000 / u128::from(elapsed)) as u64;
            }
            self.next = (self.next + 1) % 16;
        }
        self.last = Some((now_us, counters));
    }

    /// Mean of one rate, per second.
    pub fn mean(&self, which: usize) -> u64 {
        self.samples[which].iter().sum::<u64>() / 16
    }
}

/// The execution times of one command.
pub struct CommandLatency {
    /// Its name.
    pub command: &'static str,
    /// Inclusive upper bounds in microseconds, each with the calls in that bucket.
    pub buckets: Vec<(u64, u64)>,
    /// The sum over all calls.
    pub usec: u64,
}

impl Base {
    /// The commands that have been called.
    pub fn command_latencies(&self) -> impl Iterator<Item = CommandLatency> {
        self.commands.all.iter().filter_map(|command| {
            let stats = || self.stats.workers.iter().map(|worker| &worker.commands[command.index]);
            stats().any(|stat| stat.calls.load(Relaxed) > 0).then(|| CommandLatency {
                command: command.spec.name,
                buckets: (0..).map(bucket_top).zip(self.stats.histogram(command.index)).collect(),
                usec: stats().map(|stat| stat.usec.load(Relaxed)).sum(),
            })
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_share_of_expired_keys_is_a_running_average() {
        let mut stats = ExpiryStats::default();
        for round in 0..4 {
            stats.add_round(DueKeys { due: 30, timed: 30 }, 500, round == 0);
        }
        assert!((stats.stale - 0.05).abs() < 0.001, "5% for 100 ms: {}", stats.stale);
        assert_eq!((stats.usec, stats.cut_short), (2000, 1));
        (0..1000).for_each(|_| stats.add_round(DueKeys { due: 5, timed: 10 }, 0, false));
        assert!((stats.stale - 0.5).abs() < 0.001);
        (0..1000).for_each(|_| stats.add_round(DueKeys::default(), 0, false));
        assert!(stats.stale < 0.001);
    }

    #[test]
    fn buckets_follow_each_other() {
        let mut last = 0;
        for usec in 0..100_000u64 {
            let bucket = bucket_of(usec);
            assert!(bucket == last || bucket == last + 1, "{usec}");
            assert!(usec <= bucket_top(bucket));
            assert!(bucket == 0 || usec > bucket_top(bucket - 1));
            last = bucket;
        }
    }
}
