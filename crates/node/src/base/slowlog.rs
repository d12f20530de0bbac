//! Commands that took long or were large, and events that took long: SLOWLOG, COMMANDLOG and LATENCY.

use crate::base::{Base, lock};
use config::Config;
use std::collections::{BTreeMap, VecDeque};
use stdx::UnixMs;

/// One of the logs of COMMANDLOG.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogKind {
    /// SLOWLOG shows this one too.
    Slow,
    /// By the bytes of the request.
    LargeRequest,
    /// By the bytes of the reply.
    LargeReply,
}

impl LogKind {
    /// Each with its name.
    pub const ALL: [(LogKind, &str); 3] = [
        (LogKind::Slow, "slow"),
        (LogKind::LargeRequest, "large-request"),
        (LogKind::LargeReply, "large-reply"),
    ];

    /// How many entries the log keeps.
    pub fn max_len(self, config: &Config) -> usize {
        (match self {
            LogKind::Slow => config.slowlog_max_len,
            LogKind::LargeRequest => config.commandlog_large_request_max_len,
            LogKind::LargeReply => config.commandlog_large_reply_max_len,
        }) as usize
    }
}

/// A command's arguments, shortened.
#[derive(Clone, Debug)]
pub struct ShortArgs {
    stored: Vec<Vec<u8>>,
    /// With the key names that the router's client has used, if those differ.
    plain: Option<Vec<Vec<u8>>>,
}

impl ShortArgs {
    /// `plain` has the same words as `stored`, except for the prefixes of the router's databases.
    pub fn new(stored: &[&[u8]], plain: Option<&[&[u8]]>) -> ShortArgs {
        ShortArgs { stored: shortened(stored), plain: plain.map(shortened) }
    }

    /// Only a reader behind a router knows the keys by their plain names.
    pub fn shown(&self, is_routed: bool) -> &[Vec<u8>] {
        self.plain.as_ref().filter(|_| is_routed).unwrap_or(&self.stored)
    }
}

fn shortened(args: &[&[u8]]) -> Vec<Vec<u8>> {
    let count = args.len();
    let keep = if count > SLOWLOG_ARGS_MAX { SLOWLOG_ARGS_MAX - 1 } else { count };
    let mut short: Vec<Vec<u8>> = args[..keep]
        .iter()
        .map(|arg| {
            let mut text = arg[..arg.len().min(SLOWLOG_ARG_BYTES_MAX)].to_vec();
            if arg.len() > SLOWLOG_ARG_BYTES_MAX {
                let more = arg.len() - SLOWLOG_ARG_BYTES_MAX;
                text.extend_from_slice(format!("... ({more} more bytes)").as_bytes());
            }
            text
        })
        .collect();
    if keep < count {
        short.push(format!("... ({} more arguments)", count - keep).into_bytes());
    }
    short
}

/// One logged command.
#[derive(Clone, Debug)]
pub struct LogEntry {
    /// Number, never used again.
    pub id: u64,
    /// Unix seconds of its start.
    pub time: i64,
    /// Microseconds that it took, or bytes.
    pub amount: u64,
    /// Its arguments.
    pub args: ShortArgs,
    /// Peer's address.
    pub addr: String,
    /// Connection's name.
    pub name: String,
}

/// The newest commands of one [`LogKind`].
#[derive(Debug, Default)]
pub struct CommandLog {
    /// Newest first.
    pub entries: VecDeque<LogEntry>,
    next_id: u64,
}

const SLOWLOG_ARGS_MAX: usize = 32;
const SLOWLOG_ARG_BYTES_MAX: usize = 128;

impl CommandLog {
    /// Adds a command; the oldest beyond `max` go.
    pub fn add(
        &mut self,
        max: usize,
        time: i64,
        amount: u64,
        args: ShortArgs,
        addr: &str,
        name: &str,
    ) {
        if max == 0 {
            return;
        }
        let id = self.next_id;
        self.next_id += 1;
        self.entries.push_front(LogEntry {
            id,
            time,
            amount,
            args,
            addr: addr.to_string(),
            name: name.to_string(),
        });
        self.entries.truncate(max);
    }
}

/// Spikes of one event: (Unix seconds, milliseconds), newest last, at most 160; and the all-time
/// maximum.
pub type EventSpikes = (VecDeque<(i64, u64)>, u64);

/// Spikes by event, for LATENCY.
#[derive(Debug, Default)]
pub struct LatencyMonitor {
    /// By event.
    pub events: BTreeMap<&'static str, EventSpikes>,
}

const LATENCY_SAMPLES_MAX: usize = 160;

impl LatencyMonitor {
    /// Notes a spike. Several within one second count as the longest.
    pub fn add(&mut self, event: &'static str, time: i64, ms: u64) {
        let (samples, max) = self.events.entry(event).or_default();
        *max = (*max).max(ms);
        match samples.back_mut() {
            Some((last, longest)) if *last == time => *longest = (*longest).max(ms),
            _ => {
                samples.push_back((time, ms));
                if samples.len() > LATENCY_SAMPLES_MAX {
                    samples.pop_front();
                }
            }
        }
    }
}

impl Base {
    /// Does something; if that takes as long as the latency monitor wants to know, it is noted under these names.
    pub fn timed<T>(&self, events: &[&'static str], work: impl FnOnce() -> T) -> T {
        let threshold_ms = self.settings.load().config.latency_monitor_threshold;
        if threshold_ms == 0 {
            return work();
        }
        let begun = self.host.mono_us();
        let done = work();
        let now = self.host.now();
        let usec = now.mono_us.saturating_sub(begun);
        events.iter().for_each(|event| self.note_latency(threshold_ms, event, usec, now.unix()));
        done
    }

    /// Notes a latency spike if the monitor is on.
    pub fn note_latency(&self, threshold_ms: u64, event: &'static str, usec: u64, now: UnixMs) {
        if threshold_ms > 0 && usec / 1000 >= threshold_ms {
            lock(&self.latency).add(event, now.secs(), usec / 1000);
        }
    }

    /// The slow log's length, and the ID and microseconds of its newest entry.
    pub fn slowlog_summary(&self) -> (usize, Option<(u64, u64)>) {
        let log = lock(&self.command_logs[crate::base::slowlog::LogKind::Slow as usize]);
        (log.entries.len(), log.entries.front().map(|entry| (entry.id, entry.amount)))
    }

    /// The last spike of each latency event: its Unix time and milliseconds.
    pub fn latency_spikes(&self) -> Vec<(&'static str, (i64, u64))> {
        let monitor = lock(&self.latency);
        let events = monitor.events.iter();
        events.filter_map(|(name, (spikes, _))| Some((*name, *spikes.back()?))).collect()
    }
}
