//! When a writer stores its draft, renews its lease, and looks after the store. It does no I/O.
//!
//! Segments are stored before the index that names them, and deleted after the one that forgets them. So the archive is
//! valid wherever the process is killed.

use std::collections::{BTreeSet, VecDeque};

use anyhow::{Error, Result};
use bytes::Bytes;
use stdx::MonoMs;

use super::term::{Context, Output};
use super::upkeep::{SegmentSizes, Sweep};
use crate::archive::{Id, Index, Name};
use crate::time;

/// A commit comes early when so much waits, or a quarter of the buffer.
const HURRY_BYTES: usize = 32 << 20;
const SWEEP_MS: u64 = 3_600_000;
/// Missing objects are looked for after so many intervals,
const CHECK_INTERVALS: u64 = 7;
/// and after so many times as long as the last search took.
const CHECK_REST: u64 = 100;
/// During an upload that takes longer, the lease is renewed.
const SLOW_UPLOAD_MS: u64 = 1000;

pub type Objects = VecDeque<(String, Bytes)>;

/// Work for the store. Each job is answered by the [`Done`] of its name.
pub enum Job {
    Pack(Vec<(Name, Vec<u8>)>),
    Upload(Objects),
    Commit(Box<Index>),
    /// See [`super::upkeep::find_missing`].
    Check(Box<Index>, BTreeSet<Id>, SegmentSizes),
    Sweep(Box<Sweep>),
}

pub enum Done {
    Pack(Vec<(Name, Bytes)>),
    /// The objects that remain, and whether the location still holds this archive.
    Upload(Objects, Result<bool>),
    /// `None` if another follower has taken over.
    Commit(Result<Option<Box<Index>>>),
    Check(Result<Vec<(Id, String)>>),
    Sweep(Result<()>),
}

/// How an attempt has ended.
pub enum Outcome {
    Committed,
    Failed(Error),
    Deposed,
}

struct Attempt {
    /// The index, and what may be deleted once it is committed.
    sweep: Sweep,
    stage: Stage,
    /// Only time has passed since the last commit.
    is_idle: bool,
    is_last: bool,
}

#[derive(PartialEq, Eq)]
enum Stage {
    Uploading,
    Uploaded,
    Committing,
}

#[derive(Default)]
pub struct Commits {
    attempt: Option<Attempt>,
    /// When the last attempt began.
    began: MonoMs,
    /// The last index that was sent to the store. It may be stored although its reply was lost, so a renewal must not go back before it.
    offered: Index,
    /// When the store last answered a commit or a renewal.
    answered_at: MonoMs,
    is_renewing: bool,
    /// The last generation's lease allows for the idle interval.
    is_idle: bool,
    is_failing: bool,
    unstored: Objects,
    sizes: SegmentSizes,
    /// Since when a check or a sweep has been running. Only one runs at a time, so that no deletion is taken for a loss.
    upkeep_since: Option<MonoMs>,
    next_sweep: Option<Sweep>,
    check_at: MonoMs,
    sweep_at: MonoMs,
}

impl Commits {
    pub fn new(now: MonoMs, index: Index) -> Commits {
        Commits { began: now, answered_at: now, offered: index, ..Commits::default() }
    }

    pub fn is_free(&self) -> bool {
        self.attempt.is_none()
    }

    pub fn is_due(&self, cx: &Context) -> bool {
        let (options, waited_ms) = (&cx.options, cx.now.since(self.began));
        let has_news = || !self.is_idle || cx.draft.has_news(&cx.committed);
        self.is_free()
            && (waited_ms >= options.idle_interval_ms()
                || (waited_ms >= options.interval_ms() && has_news())
                || cx.draft.waiting_bytes() >= HURRY_BYTES.min(options.buffer_bytes / 4))
    }

    /// The last commit of a term ends its lease.
    pub fn begin(&mut self, cx: &mut Context, is_last: bool) {
        let elapsed_ms = cx.now.since(std::mem::replace(&mut self.began, cx.now.mono));
        let draft = &mut cx.draft;
        let (acquired, has_news) = (draft.acquired(), draft.has_news(&cx.committed));
        self.is_idle = false;
        // Before aging, which counts the whole time since the last attempt for a snapshot that is younger.
        if draft.index.expire(cx.now.unix, cx.options.keep_ms(), &acquired) {
            self.sweep_at = cx.now.mono;
        }
        draft.index.age(elapsed_ms, &acquired);
        cx.unstored_bytes += draft.waiting_bytes();
        let (index, segments) = draft.take();
        self.sizes.trim(&index);
        let is_idle = !has_news && index.newest() > cx.committed.newest();
        let sweep = Sweep { index, uploading: draft.uploading.clone(), next_id: draft.next_id };
        self.attempt = Some(Attempt { sweep, stage: Stage::Uploading, is_idle, is_last });
        cx.outputs.push_back(Output::Store(Job::Pack(segments)));
    }

    pub fn advance(&mut self, cx: &mut Context) {
        let Some(attempt) = self.attempt.as_mut().filter(|_| !self.is_renewing) else { return };
        if attempt.stage == Stage::Uploaded {
            attempt.stage = Stage::Committing;
            let lease_ms = match attempt {
                Attempt { is_last: true, .. } => 0,
                Attempt { is_idle: true, .. } => cx.options.lease_ms(cx.options.idle_interval_ms()),
                _ => cx.options.lease_ms(cx.options.interval_ms()),
            };
            self.offered = std::mem::take(&mut attempt.sweep.index);
            self.offer(cx, lease_ms);
        } else if attempt.stage == Stage::Uploading && cx.now.since(self.began) >= SLOW_UPLOAD_MS {
            self.renew_lease(cx);
        }
    }

    fn offer(&self, cx: &mut Context, lease_ms: u64) {
        let mut index = Box::new(self.offered.clone());
        (index.generation, index.writer.lease_ms) = (cx.committed.generation, lease_ms);
        index.earlier.clone_from(&cx.committed.earlier);
        cx.outputs.push_back(Output::Store(Job::Commit(index)));
    }

    /// Repeats the last index, so that no standby takes over.
    fn renew_lease(&mut self, cx: &mut Context) {
        if !self.is_renewing && cx.now.since(self.answered_at) >= cx.options.interval_ms() {
            self.is_renewing = true;
            self.offer(cx, cx.options.lease_ms(cx.options.idle_interval_ms()));
        }
    }

    pub fn note(&mut self, cx: &mut Context, done: Done) -> Option<Outcome> {
        let bytes = |objects: &Objects| objects.iter().map(|(_, bytes)| bytes.len()).sum();
        match done {
            Done::Pack(packed) => {
                for (name, object) in packed {
                    self.sizes.note(name, object.len() as u64);
                    self.unstored.push_back((name.to_string(), object));
                }
                cx.unstored_bytes = bytes(&self.unstored);
                cx.outputs
                    .push_back(Output::Store(Job::Upload(std::mem::take(&mut self.unstored))));
            }
            Done::Upload(_, Ok(false)) | Done::Commit(Ok(None)) => return Some(Outcome::Deposed),
            Done::Upload(rest, result) => {
                (cx.unstored_bytes, self.unstored) = (bytes(&rest), rest);
                self.attempt.as_mut()?.stage = Stage::Uploaded;
                let error = result.err()?;
                self.attempt = None;
                return Some(Outcome::Failed(error));
            }
            Done::Commit(result) => {
                self.answered_at = cx.now.mono;
                let result =
                    result.map(|it| it.into_iter().for_each(|index| cx.committed = *index));
                // If the store is down, the upload reports that.
                if !std::mem::take(&mut self.is_renewing) {
                    let attempt = self.attempt.take()?;
                    return Some(
                        result.map_or_else(Outcome::Failed, |()| self.succeed(cx, attempt)),
                    );
                }
            }
            Done::Check(result) => self.note_check(cx, result),
            Done::Sweep(result) => {
                result.unwrap_or_else(|it| cx.fail(format!("Cannot delete old objects: {it:#}")));
                self.upkeep_since = None;
            }
        }
        None
    }

    /// An attempt has failed, and another will follow.
    pub fn note_failure(&mut self, cx: &mut Context, error: &Error) {
        if !std::mem::replace(&mut self.is_failing, true) {
            cx.log("Buffering the stream until the archive can be written again.".into());
        }
        cx.fail(format!("Cannot write the archive: {error:#}"));
        self.check_at = cx.now.mono;
        // A nearly full store may take a standby's index, which would lose the buffer.
        if cx.has_room() {
            self.renew_lease(cx);
        }
    }

    fn succeed(&mut self, cx: &mut Context, attempt: Attempt) -> Outcome {
        self.is_idle = attempt.is_idle;
        cx.review();
        if std::mem::take(&mut self.is_failing) {
            let newest = cx.newest.map_or("none".into(), time::show);
            cx.log(format!("The archive can be written again. Its newest point: {newest}."));
        }
        if !attempt.is_last && self.upkeep_since.is_none() {
            if cx.now.mono >= self.sweep_at {
                self.sweep_at = cx.now.mono + SWEEP_MS;
                self.next_sweep = Some(Sweep { index: cx.committed.clone(), ..attempt.sweep });
            }
            let in_use = cx.draft.acquired();
            let check = (cx.now.mono >= self.check_at && !in_use.is_empty())
                .then(|| Job::Check(cx.committed.clone().into(), in_use, self.sizes.clone()));
            self.keep_up(cx, check);
        }
        Outcome::Committed
    }

    fn keep_up(&mut self, cx: &mut Context, check: Option<Job>) {
        let job = check.or_else(|| Some(Job::Sweep(self.next_sweep.take()?.into())));
        self.upkeep_since = job.is_some().then_some(cx.now.mono);
        cx.outputs.extend(job.map(Output::Store));
    }

    fn note_check(&mut self, cx: &mut Context, result: Result<Vec<(Id, String)>>) {
        let began = self.upkeep_since.unwrap_or(cx.now.mono);
        let mut pause_ms = CHECK_INTERVALS * cx.options.interval_ms();
        match result {
            Ok(missing) => {
                pause_ms = (CHECK_REST * cx.now.since(began)).clamp(pause_ms, 10 * pause_ms);
                cx.draft.broken = missing.iter().map(|(id, _)| *id).collect();
                cx.review();
                for (_, name) in missing {
                    cx.fail(format!(
                        "{name} is missing from the archive, or has the wrong size. Taking a new snapshot."
                    ));
                }
            }
            Err(error) => cx.fail(format!("Cannot check the archive: {error:#}")),
        }
        self.check_at = began + pause_ms;
        self.keep_up(cx, None);
    }
}
