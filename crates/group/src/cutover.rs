//! The cutover from a source to the group, as a state machine without I/O. Every machine runs it, and none leads.
//!
//! ```text
//! Asked --its router is drained--> Holding --all hold: pause the source, catch up, compare--> CaughtUp
//! CaughtUp --most have caught up: fence the source, flush its last byte--> Commit
//! any of the first three --an error, a missing machine or a timeout--> Abort
//! ```
//!
//! A machine's [`Mark`] only moves forward, and is on its disk before anybody acts on it. An attempt is *committed* once most
//! machines have marked `Commit`, and *aborted* once they no longer can. So it is never both.
//!
//! Invariants:
//!
//! 1. **One side is writable.** A machine is promoted only in a committed attempt, and a fence is lifted only in an aborted one.
//! 2. **No write is lost.** `Commit` needs the exact offset at which the attempt's own fence froze the process that it began with.
//!    Only a machine that has marked it, and still has that data, is promoted.
//! 3. From `Holding` until an abort, a machine sends the source no request and starts no sync with it. A source that restarts
//!    can therefore neither take writes from port 6379 nor replace the copies.
//!
//! A *takeover* gives up a dead source, and with it invariant 2. Each machine that answers holds its requests, and marks `Commit` if
//! it then fails to reach the source. It needs all of those votes, and never touches the source.

#[cfg(test)]
mod tests;

use crate::wire::{Attempt, Id, Mark, Position, show_id};
use stdx::MonoMs;

/// A machine that has not voted by then aborts. The source's pause ends by itself after as long.
pub const TIMEOUT_MS: u64 = 10_000;
/// How long a slow client may delay each change of route.
const DRAIN_MS: u64 = 2000;
/// How long the first master may be missing before another machine takes its place.
const TAKEOVER_MS: u64 = 1000;

/// Work for the driver. All but `Compare`, `Flush` and `ConfirmGone` fail unless they reach the attempt's own process, and that is a master or has its fence.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Task {
    /// Check the source once more, and copy its users and settings.
    Prepare,
    /// Pause its writes.
    Pause,
    /// Compare the JSON documents and Bloom filters with those of the paused source.
    Compare,
    /// Make it refuse writes.
    Fence,
    /// Put this machine's data on disk.
    Flush,
    /// Fail if it answers without a fence.
    ConfirmGone,
    /// End the pause and the fence. A source that has restarted is left alone, because it may have less than the machines.
    Undo,
}

/// What a [`Task`] has found.
#[derive(Clone, Debug, Default)]
pub struct Done {
    /// That of the source, or after `Flush` that of the disk.
    pub position: Position,
    /// The source has saved its fence.
    pub is_fence_saved: bool,
    /// Why `Compare` forbids the cutover.
    pub refusal: Option<String>,
}

/// Where a machine's router sends requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Route {
    /// To the source.
    Source,
    /// Nowhere. Subscribers and blocked commands stay at the source.
    Leaving,
    /// Nowhere. Subscribers move to the group's master, so that they miss no message.
    Arriving,
    /// To the group's own master.
    Group,
}

/// What a machine observes.
#[derive(Clone, Debug, Default)]
pub struct Facts {
    /// The machines that answer, this one included.
    pub heard: Vec<Id>,
    /// Those of them that [are complete](Cutover::is_complete).
    pub complete: Vec<Id>,
    /// All the others [have arrived](Cutover::has_arrived).
    pub have_others_arrived: bool,
    /// That of its data; `None` while it loads.
    pub position: Option<Position>,
    /// Changes when a full sync begins to replace the data.
    pub incarnation: u64,
    /// Its link to the source is up.
    pub is_linked: bool,
    /// The route with which all of its router's clients comply.
    pub settled: Option<Route>,
    /// The group has had a sync record.
    pub is_established: bool,
    /// The size of the in-sync set, if a master serves.
    pub copies: Option<usize>,
}

/// One process's part in one attempt.
#[derive(Debug)]
pub struct Cutover {
    me: Id,
    begun: MonoMs,
    is_busy: bool,
    done: Vec<(Task, Done)>,
    error: Option<String>,
    undo_at: MonoMs,
    /// The data that its `Commit` speaks of.
    incarnation: Option<u64>,
    first_seen_at: MonoMs,
    serving_since: Option<MonoMs>,
    arriving_since: Option<MonoMs>,
    has_arrived: bool,
}

impl Cutover {
    /// Begins the part of the machine `me`.
    pub fn new(now: MonoMs, me: Id) -> Cutover {
        Cutover {
            me,
            begun: now,
            is_busy: false,
            done: Vec::new(),
            error: None,
            undo_at: now,
            incarnation: None,
            first_seen_at: now,
            serving_since: None,
            arriving_since: None,
            has_arrived: false,
        }
    }

    /// Takes the result of the task that [`Cutover::step`] returned last.
    pub fn finish(&mut self, task: Task, result: Result<Done, String>) {
        self.is_busy = false;
        match result {
            Ok(done) => self.done.push((task, done)),
            Err(why) => self.error = Some(why),
        }
    }

    fn result(&self, task: Task) -> Option<&Done> {
        self.done.iter().find(|it| it.0 == task).map(|it| &it.1)
    }

    /// Where this machine's router must lead now.
    pub fn route(&self, attempt: &Attempt) -> Route {
        match () {
            () if attempt.is_over => Route::Group,
            () if self.arriving_since.is_some() => Route::Arriving,
            () if attempt.failure().is_some() && !self.owes_undo(attempt) => Route::Source,
            () => Route::Leaving,
        }
    }

    fn owes_undo(&self, attempt: &Attempt) -> bool {
        !attempt.is_takeover
            && attempt.marks.contains_key(&self.me)
            && self.result(Task::Undo).is_none()
    }

    /// Whether this machine has all of the source's writes, so that it may be promoted.
    pub fn is_complete(&self, attempt: &Attempt, facts: &Facts) -> bool {
        let ends = facts.position.as_ref().zip(attempt.end.as_ref());
        attempt.is_committed()
            && attempt.marks.get(&self.me) == Some(&Mark::Commit)
            && self.incarnation == Some(facts.incarnation)
            && (ends.is_some_and(|(own, end)| own.offset >= end.offset)
                || (attempt.is_takeover && attempt.first.1 == self.me))
    }

    /// Whether its subscribers listen at the group's master.
    pub fn has_arrived(&self) -> bool {
        self.has_arrived
    }

    /// `attempt` must be as it is on disk, and [`Cutover::route`] in force. Its changes count once they are saved.
    pub fn step(&mut self, now: MonoMs, attempt: &mut Attempt, facts: &Facts) -> Option<Task> {
        let task = if attempt.failure().is_some() {
            let is_due = self.owes_undo(attempt) && !self.is_busy && now >= self.undo_at;
            self.undo_at = if is_due { now + 250 } else { self.undo_at };
            is_due.then_some(Task::Undo)
        } else {
            if attempt.is_committed() {
                self.hand_over(now, attempt, facts);
            } else {
                self.first_seen_at = now;
            }
            self.vote(now, attempt, facts).filter(|_| !self.is_busy)
        };
        self.is_busy |= task.is_some();
        task
    }

    fn vote(&mut self, now: MonoMs, attempt: &mut Attempt, facts: &Facts) -> Option<Task> {
        if let Some(fence) = self.result(Task::Fence) {
            attempt.end = Some(fence.position.clone());
            attempt.is_fence_saved |= fence.is_fence_saved;
        }
        let mark = attempt.marks.get(&self.me)?.clone();
        let mut next = mark.clone();
        let task =
            if mark < Mark::Commit { self.advance(now, attempt, facts, &mut next) } else { None };
        // A node that has restarted without its files is at offset 0, where an idle source may be too.
        let has_data = |own: &Position| {
            attempt.is_takeover || own.offset > 0 || attempt.end.as_ref() == Some(own)
        };
        if next == Mark::Commit && facts.position.as_ref().is_some_and(has_data) {
            self.incarnation.get_or_insert(facts.incarnation);
        }
        attempt.marks.insert(self.me, next);
        task
    }

    fn advance(
        &self,
        now: MonoMs,
        attempt: &Attempt,
        facts: &Facts,
        mark: &mut Mark,
    ) -> Option<Task> {
        let has_all = attempt.end.is_some() && facts.position == attempt.end;
        let is_flushed =
            has_all && self.result(Task::Flush).map(|it| &it.position) == attempt.end.as_ref();
        if is_flushed || self.result(Task::ConfirmGone).is_some() {
            *mark = Mark::Commit;
            return None;
        }
        if let Some(why) = self.why_abort(now, attempt, facts) {
            *mark = Mark::Abort(why);
            return None;
        }
        let task = match mark {
            _ if attempt.is_takeover => return Some(Task::ConfirmGone),
            _ if attempt.end.is_some() => return has_all.then_some(Task::Flush),
            _ if self.error.is_some() => return None,
            Mark::Asked => Task::Prepare,
            Mark::Holding
                if attempt.marks.values().all(|it| *it != Mark::Asked)
                    && attempt.objection().is_none() =>
            {
                Task::Pause
            }
            Mark::CaughtUp if attempt.is_most(|it| *it == Mark::CaughtUp) => Task::Fence,
            _ => return None,
        };
        // The users are copied after the drain, which may still change them.
        let is_drained = facts.settled == Some(Route::Leaving) || now.since(self.begun) >= DRAIN_MS;
        let Some(Done { position: source, .. }) = self.result(task) else {
            return (is_drained || task != Task::Prepare).then_some(task);
        };
        let has_caught_up =
            |own: &Position| own.replid == source.replid && own.offset >= source.offset;
        match task {
            Task::Prepare if facts.is_linked => *mark = Mark::Holding,
            Task::Pause if facts.position.as_ref().is_some_and(has_caught_up) => {
                if self.result(Task::Compare).is_none() {
                    return Some(Task::Compare);
                }
                *mark = Mark::CaughtUp
            }
            _ => {}
        }
        None
    }

    /// Once all machines hold, another may have fenced the source before it failed. Only the timeout gives up on that.
    fn why_abort(&self, now: MonoMs, attempt: &Attempt, facts: &Facts) -> Option<String> {
        let is_late = now.since(self.begun) >= TIMEOUT_MS;
        let mut asked =
            attempt.marks.iter().filter(|(_, mark)| **mark == Mark::Asked).map(|it| *it.0);
        let is_early = attempt.marks.get(&self.me) == Some(&Mark::Asked);
        let missing = asked.find(|id| !facts.heard.contains(id));
        let missing = missing.map(|id| format!("Machine {} does not answer.", show_id(id)));
        let objection = attempt.objection().filter(|_| attempt.end.is_none()).map(String::from);
        let objection = self.result(Task::Compare).and_then(|it| it.refusal.clone()).or(objection);
        (self.error.clone().filter(|_| is_early || is_late)).or(objection).or(missing).or_else(
            || {
                is_late.then(|| {
                    format!(
                        "The machines did not catch up with the source within {} s.",
                        TIMEOUT_MS / 1000
                    )
                })
            },
        )
    }

    fn hand_over(&mut self, now: MonoMs, attempt: &mut Attempt, facts: &Facts) {
        if facts.is_established || facts.complete.contains(&attempt.first.1) {
            self.first_seen_at = now;
        } else if now.since(self.first_seen_at) >= TAKEOVER_MS
            && facts.complete.iter().min() == Some(&self.me)
            && facts.heard.len() > attempt.marks.len() / 2
        {
            attempt.first = (attempt.first.0.saturating_add(1), self.me);
        }
        if let Some(copies) = facts.copies {
            // The first writes should survive the first master.
            let since = *self.serving_since.get_or_insert(now);
            if copies >= facts.heard.len().min(2) || now.since(since) >= TIMEOUT_MS {
                self.arriving_since.get_or_insert(now);
            }
        }
        if let Some(waited_ms) = self.arriving_since.map(|since| now.since(since)) {
            self.has_arrived |= facts.settled == Some(Route::Arriving) || waited_ms >= DRAIN_MS;
            attempt.is_over |=
                self.has_arrived && (facts.have_others_arrived || waited_ms >= 2 * DRAIN_MS);
        }
    }
}
