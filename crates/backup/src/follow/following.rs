//! A link that has its chain: adds the stream and the master's samples to the draft. It does no I/O.

use anyhow::{Error, Result, anyhow, ensure};
use stdx::MonoMs;
use topology::Master;

use super::findings::Findings;
use super::lineage::loss_epoch;
use super::link::{Answer, DRAIN_MS, Order};
use super::recorder::Recorder;
use super::refresh::Refresh;
use super::source::{Facts, Report};
use super::stream::Splitter;
use super::term::{ConnId, Context};
use crate::archive::Id;

const SAMPLE_MS: u64 = 500;
/// How long the stream is left unread for a full buffer to empty. Then closing the link spares the master's memory.
const BACKPRESSURE_MS: u64 = 2000;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Stage {
    Steady,
    /// The term is ending. A last sample lets the archive reach this moment.
    Finishing,
    LastSample,
    /// It takes what the master has already sent, at most until this time.
    Draining(MonoMs),
    Ended,
}

pub struct Following {
    master: Master,
    chain: Id,
    stage: Stage,
    /// The link ends when the chain reaches this offset.
    pub ends_at: Option<u64>,
    pub refresh: Refresh,
    splitter: Splitter,
    pub recorder: Recorder,
    findings: Findings,
    has_order: bool,
    /// The last order was [`Order::Read`].
    has_read: bool,
    sample_at: MonoMs,
    full_since: Option<MonoMs>,
}

impl Following {
    pub fn begin(cx: &mut Context, master: Master, chain: Id, facts: &Facts) -> Result<Following> {
        cx.draft.extend(chain, |chain, _| {
            (chain.position.node, chain.idle_ms) = (master.address.to_string(), 0)
        });
        let mut following = Following {
            master,
            chain,
            stage: Stage::Steady,
            ends_at: None,
            refresh: Refresh::default(),
            splitter: Splitter::default(),
            recorder: Recorder::default(),
            findings: Findings::new(cx.now.mono),
            has_order: false,
            has_read: false,
            sample_at: cx.now.mono,
            full_since: None,
        };
        following.note(cx, facts).map(|()| following)
    }

    pub fn has_ended(&self) -> bool {
        self.stage == Stage::Ended
    }

    pub fn finish(&mut self, cx: &mut Context) {
        self.refresh.close(cx);
        if self.stage == Stage::Steady {
            self.stage = Stage::Finishing;
        }
    }

    pub fn next_order(&mut self, cx: &mut Context) -> Option<Order> {
        let order = (!self.has_order).then(|| self.choose_order(cx))??;
        (self.has_order, self.has_read) = (true, matches!(order, Order::Read));
        Some(order)
    }

    fn choose_order(&mut self, cx: &mut Context) -> Option<Order> {
        let (now, offset) = (cx.now.mono, cx.draft.chain(self.chain).position.offset);
        if self.ends_at.is_some_and(|end| offset >= end)
            || matches!(self.stage, Stage::Draining(until) if now >= until)
        {
            self.stage = Stage::Ended;
        }
        self.full_since = self.full_since.or(Some(now)).filter(|_| !cx.has_room());
        match self.stage {
            Stage::Ended | Stage::LastSample => None,
            Stage::Draining(_) => Some(Order::Read),
            Stage::Finishing => {
                self.stage = Stage::LastSample;
                Some(Order::Sample(None))
            }
            Stage::Steady if now >= self.sample_at => {
                Some(Order::Sample(Some(Report::of(cx, Some(self.chain)))))
            }
            Stage::Steady if self.findings.wants_rotations() => Some(Order::Rotations),
            Stage::Steady if self.full_since.is_none() => Some(Order::Read),
            Stage::Steady => {
                if now.since(self.full_since?) >= BACKPRESSURE_MS {
                    let why =
                        "the buffer is full, because the archive cannot be written fast enough";
                    self.fail(cx, &anyhow!(why), Stage::Ended);
                }
                None
            }
        }
    }

    fn fail(&mut self, cx: &mut Context, error: &Error, next: Stage) {
        if std::mem::replace(&mut self.stage, next) == Stage::Steady {
            cx.fail(format!("Not following {}: {error:#}", self.master.address));
        }
    }

    pub fn answer(&mut self, cx: &mut Context, conn: ConnId, answer: Result<Answer>) {
        if self.refresh.owns(conn) {
            return self.refresh.answer(cx, &self.master, self.chain, answer);
        }
        self.has_order = false;
        if let Err(error) = answer.and_then(|answer| self.take(cx, answer)) {
            let draining = Stage::Draining(cx.now.mono + DRAIN_MS);
            self.fail(cx, &error, if self.has_read { Stage::Ended } else { draining });
        }
    }

    fn take(&mut self, cx: &mut Context, answer: Answer) -> Result<()> {
        match answer {
            Answer::Sample(facts) => {
                self.sample_at = cx.now.mono + SAMPLE_MS;
                if self.stage == Stage::LastSample {
                    self.stage = Stage::Draining(cx.now.mono + DRAIN_MS);
                    self.ends_at = facts.as_ref().map(|facts| facts.sample.offset);
                }
                let Some(facts) = facts else { return Ok(()) };
                self.note(cx, &facts)?;
                self.findings.note(cx, &facts);
                if self.stage == Stage::Steady {
                    self.refresh.begin_if_due(cx, &self.master, self.chain);
                }
            }
            Answer::Read(parts) if parts.is_empty() && matches!(self.stage, Stage::Draining(_)) => {
                self.stage = Stage::Ended
            }
            Answer::Read(parts) => {
                parts.iter().try_for_each(|(arrival, bytes)| self.feed(cx, *arrival, bytes))?
            }
            Answer::Rotations(found) => self.findings.note_rotations(cx, found),
            _ => unreachable!("each order gets the answer of its name"),
        }
        Ok(())
    }

    fn note(&mut self, cx: &mut Context, facts: &Facts) -> Result<()> {
        let time = facts.sample.time;
        let is_watched = cx.draft.chain(self.chain).is_watched_by(&cx.draft.index.chains, time);
        cx.draft.extend(self.chain, |chain, _| {
            ensure!(
                facts.info.get("master_replid") == chain.position.replid,
                "its history has changed"
            );
            if let Some((at, before)) = cx.clocks.insert(chain.id, (cx.now.mono, time)) {
                let elapsed_ms = cx.now.since(at) as i64;
                chain.note_leap(before + elapsed_ms, time - elapsed_ms);
            }
            if let Some(slots) = &facts.slots {
                // A new master needs its snapshot before slots move to it.
                cx.wants_lookup |= chain.claims.last().is_some_and(|last| last.slots != *slots);
                chain.note_slots(time, slots);
                chain.note_epochs(time, facts.epochs.as_ref(), is_watched);
            }
            chain.position.loss_epoch = loss_epoch(&facts.info);
            self.recorder.sample(chain, facts.sample);
            Ok(())
        })
    }

    fn feed(&mut self, cx: &mut Context, arrival: i64, bytes: &[u8]) -> Result<()> {
        let mut unsupported = None;
        cx.draft.extend(self.chain, |chain, segment| {
            self.splitter.feed(bytes, |unit| {
                self.recorder.record(chain, segment, unit, arrival);
                unsupported = unsupported.take().or_else(|| unit.unsupported.clone());
            })
        })?;
        if let Some(name) = unsupported {
            cx.fail(format!("{} replicates {name}, which Redoubt does not support. No restore can pass that write.", self.master.address));
        }
        Ok(())
    }
}
