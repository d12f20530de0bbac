//! Gives each write of a stream its time, and keeps a chain up to date with it. It does no I/O.
//!
//! A Redoubt master marks the time in the stream. For other masters the follower has two upper bounds: the arrival, and
//! the first sample in which the master's offset included the write. So a restore never has a write from after its time.
//! The lower bound is the chain's `until`; where the two are far apart, the span is noted as inexact.

use std::collections::VecDeque;

use replication::Mark;

use super::stream::Unit;
use crate::archive::{Chain, Record};

/// Bounds further apart than this are inexact. A follower that keeps up is within one sample period.
const EXACT_MS: i64 = 1500;

/// At `time` by its own clock, the master's stream ended at `offset`.
#[derive(Clone, Copy, Debug)]
pub struct Sample {
    pub time: i64,
    pub offset: u64,
}

/// The state of one connection.
#[derive(Default)]
pub struct Recorder {
    /// Samples that the stream has not reached.
    ahead: VecDeque<Sample>,
    /// What the master had written before this connection.
    missed_until: Option<u64>,
    /// An offset, and the group's settings there. A stream that was rebuilt from an AOF lacks their changes.
    pub settings: Option<(u64, Vec<u8>)>,
    has_filler: bool,
}

impl Recorder {
    pub fn sample(&mut self, chain: &mut Chain, sample: Sample) {
        self.missed_until.get_or_insert(sample.offset);
        if sample.offset == chain.position.offset {
            chain.note_sample(sample.offset, sample.time);
        } else if sample.offset > chain.position.offset {
            self.ahead.push_back(sample);
        }
    }

    /// Adds a unit's record to `segment`, if it has a write. `arrival` is by the master's clock.
    pub fn record(&mut self, chain: &mut Chain, segment: &mut Vec<u8>, unit: &Unit, arrival: i64) {
        let position = &mut chain.position;
        let passed =
            position.later_switches.extract_if(.., |switch| *switch <= position.offset).count();
        if position.switch.take_if(|switch| *switch <= position.offset).is_some() || passed > 0 {
            position.mark = None;
        }
        match unit.mark {
            Some(Mark::Time(time)) => {
                chain.reach(time.0);
                chain.position.mark = Some(time.0);
            }
            Some(Mark::Gained(first, last)) => {
                if let (Some(&(_, before)), Some(after)) =
                    (chain.samples.last(), self.ahead.front())
                {
                    chain.note_gain((first, last), before, after.time);
                }
            }
            Some(Mark::BackupOff) => position.mark = None,
            _ => {}
        }
        let offset = chain.position.offset + unit.bytes;
        if unit.has_write {
            let (time, db) = (self.time_of_write(chain, offset, arrival), chain.position.db);
            Record { time, offset, db, commands: &unit.commands }.push_to(segment);
            chain.until = time;
            chain.log_bytes += unit.commands.len() as u64;
            unit.flush(time, offset, db).into_iter().for_each(|flush| chain.note_flush(flush));
        }
        chain.position.offset = offset;
        chain.position.db = unit.selects.or(chain.position.db);
        self.has_filler |= unit.has_filler;
        if let Some((_, image)) =
            self.settings.take_if(|it| it.0 <= offset).filter(|_| self.has_filler)
        {
            let (mut commands, db) = (Vec::new(), chain.position.db);
            resp::encode_command(&mut commands, &crate::settings::record(&image));
            Record { time: chain.until, offset, db, commands: &commands }.push_to(segment);
        }
        while let Some(sample) = self.ahead.pop_front_if(|sample| sample.offset <= offset) {
            chain.note_sample(sample.offset, sample.time);
        }
    }

    fn time_of_write(&self, chain: &mut Chain, offset: u64, arrival: i64) -> i64 {
        if chain.position.mark.is_some() {
            return chain.until;
        }
        let bound = self.ahead.front().map_or(arrival, |sample| sample.time.min(arrival));
        let time = bound.max(chain.until);
        if arrival - chain.until > EXACT_MS || self.missed_until.is_some_and(|end| offset <= end) {
            chain.note_inexact(chain.until, time);
        }
        time
    }
}

/// Estimates a master's clock from the follower's monotonic one, by the sample with the shortest round trip.
#[derive(Default)]
pub struct Clock {
    /// The difference between the clocks, and its uncertainty, in microseconds.
    best: Option<(i64, i64)>,
}

impl Clock {
    /// The master read `master_us` between `sent_us` and `received_us`.
    pub fn observe(&mut self, sent_us: i64, received_us: i64, master_us: i64) {
        let error = (received_us - sent_us) / 2;
        let skew = master_us - (sent_us + error);
        // If the two contradict each other, a clock has drifted or was set.
        let is_better = |(old, old_error): (i64, i64)| {
            error <= old_error || (skew - old).abs() > error + old_error
        };
        if self.best.is_none_or(is_better) {
            self.best = Some((skew, error));
        }
    }

    pub fn master_ms(&self, now_us: i64) -> i64 {
        (now_us + self.best.map_or(0, |(skew, _)| skew)) / 1000
    }
}
