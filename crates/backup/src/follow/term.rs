//! One follower's time as the archive's writer. It is the only owner of the draft, and does no I/O.
//!
//! ```text
//! running --stopped, or the seeds lead to another group--> ending --last commit--> ended
//!    +-----------------------another follower has taken over------------------------^
//! ```
//!
//! The driver passes each [`Input`] in, calls [`Term::handle_timeout`] at least every [`TICK_MS`], and executes the outputs in order.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, VecDeque};

use anyhow::Result;
use stdx::MonoMs;
use topology::Master;

use super::commits::{Commits, Done, Job, Outcome};
use super::draft::Draft;
use super::link::{Answer, DRAIN_MS, Order};
use super::masters::Masters;
use super::{FollowOptions, Now};
use crate::archive::{Gap, Id, Index};
use crate::servers::Layout;
use crate::time::show;

pub const TICK_MS: u64 = 50;
/// How long a stopped follower waits for its links before it commits without them. It may soon be killed.
const STOP_WAIT_MS: u64 = 300;
/// The pause between two attempts at the last commit.
const RETRY_MS: u64 = 1000;

/// Names the connections of one link, or of one further snapshot.
pub type ConnId = u64;

pub enum Input {
    Masters(Result<Layout>),
    /// Each [`Order`] gets one, unless its connection is closed first.
    Answer(ConnId, Result<Answer>),
    Done(Done),
    Stop,
}

pub enum Output {
    FindMasters,
    Connect(ConnId, Box<Master>),
    Order(ConnId, Order),
    Close(ConnId),
    Store(Job),
    Log(String),
    /// A problem, which is logged once a minute at most.
    Fail(String),
    Newest(Option<i64>),
    /// Whether an exit now would lose part of the draft.
    OwesCommit(bool),
    /// The last output. An error is that of a stopped follower's last commit.
    End(Result<()>),
}

/// What the parts of a term share.
pub struct Context {
    pub now: Now,
    pub options: FollowOptions,
    pub draft: Draft,
    /// The last generation that this writer knows to be stored.
    pub committed: Index,
    /// Its newest point, unless that needs a missing object.
    pub newest: Option<i64>,
    pub gaps: Vec<Gap>,
    /// Bytes of segments that have left the draft, and are not stored yet.
    pub unstored_bytes: usize,
    /// When each chain's master last told its time.
    pub clocks: BTreeMap<Id, (MonoMs, i64)>,
    /// The links have noticed a change among the masters.
    pub wants_lookup: bool,
    pub outputs: VecDeque<Output>,
    last_conn: ConnId,
}

impl Context {
    pub fn log(&mut self, line: String) {
        self.outputs.push_back(Output::Log(line));
    }

    pub fn fail(&mut self, problem: String) {
        self.outputs.push_back(Output::Fail(problem));
    }

    pub fn connect(&mut self, master: &Master) -> ConnId {
        self.last_conn += 1;
        self.outputs.push_back(Output::Connect(self.last_conn, master.clone().into()));
        self.last_conn
    }

    /// Call it when `committed` or the set of missing objects has changed.
    pub fn review(&mut self) {
        self.newest = self.draft.restorable(&self.committed);
        let known = std::mem::replace(&mut self.gaps, self.committed.gaps());
        for gap in self.gaps.iter().filter(|gap| !known.contains(gap)) {
            let (from, to) = (show(gap.from), show(gap.to));
            let line =
                format!("No moment from {from} to {to} can be restored: the archive has a gap.");
            self.outputs.push_back(Output::Log(line));
        }
        self.clocks.retain(|id, _| self.draft.index.chain(*id).is_some());
        self.outputs.push_back(Output::Newest(self.newest));
    }

    /// Whether more of the stream may be buffered.
    pub fn has_room(&self) -> bool {
        self.draft.waiting_bytes() + self.unstored_bytes < self.options.buffer_bytes
    }
}

enum State {
    Running,
    Ending(Ending),
    Ended,
}

#[derive(Default)]
struct Ending {
    since: MonoMs,
    is_stopped: bool,
    /// A commit has begun although links were still open.
    has_hurried: bool,
    /// The commit that is under way has the whole draft.
    is_final: bool,
    retry_at: MonoMs,
}

pub struct Term {
    cx: Context,
    state: State,
    masters: Masters,
    commits: Commits,
}

impl Term {
    /// `index` is the generation with which this follower has taken over.
    pub fn new(now: Now, options: FollowOptions, index: Index, layout: Layout) -> Term {
        let commits = Commits::new(now.mono, index.clone());
        let mut cx = Context {
            now,
            draft: Draft::new(index.clone(), options.buffer_bytes),
            options,
            gaps: index.gaps(),
            committed: index,
            newest: None,
            unstored_bytes: 0,
            clocks: BTreeMap::new(),
            wants_lookup: false,
            outputs: [Output::OwesCommit(true)].into(),
            last_conn: 0,
        };
        cx.review();
        let mut term = Term { cx, state: State::Running, masters: Masters::default(), commits };
        term.handle_input(now, Input::Masters(Ok(layout)));
        term
    }

    pub fn poll_output(&mut self) -> Option<Output> {
        self.cx.outputs.pop_front()
    }

    pub fn handle_input(&mut self, now: Now, input: Input) {
        self.cx.now = now;
        match (input, &self.state) {
            (_, State::Ended) | (Input::Masters(_), State::Ending(_)) => {}
            (Input::Masters(Ok(layout)), _) if self.is_stranger(&layout) => {
                self.cx.fail(format!("The seeds now lead to another {}.", layout.identity));
                self.become_ending(false);
            }
            (Input::Masters(found), _) => self.masters.note_lookup(&mut self.cx, found),
            (Input::Answer(conn, answer), _) => self.masters.answer(&mut self.cx, conn, answer),
            (Input::Done(done), _) => {
                if let Some(outcome) = self.commits.note(&mut self.cx, done) {
                    self.note_outcome(outcome);
                }
            }
            (Input::Stop, _) => self.become_ending(true),
        }
        self.handle_timeout(now);
    }

    pub fn handle_timeout(&mut self, now: Now) {
        let cx = &mut self.cx;
        cx.now = now;
        match &mut self.state {
            State::Ended => return,
            State::Running => {
                self.masters.advance(cx);
                self.masters.look_if_due(cx);
                if self.commits.is_due(cx) {
                    self.commits.begin(cx, false);
                }
            }
            State::Ending(ending) => {
                self.masters.advance(cx);
                if now.since(ending.since) >= DRAIN_MS {
                    self.masters.close_all(cx);
                }
                let is_final = self.masters.is_empty() && now.mono >= ending.retry_at;
                let hurries = ending.is_stopped
                    && !ending.has_hurried
                    && now.since(ending.since) >= STOP_WAIT_MS;
                if self.commits.is_free() && (is_final || hurries) {
                    (ending.is_final, ending.has_hurried) = (is_final, true);
                    cx.outputs.push_back(Output::OwesCommit(true));
                    self.commits.begin(cx, true);
                }
            }
        }
        self.commits.advance(cx);
    }

    fn is_stranger(&self, layout: &Layout) -> bool {
        let recorded = &self.cx.draft.index.source;
        layout.is_comparable(recorded) && !layout.identity.is_same(recorded)
    }

    fn note_outcome(&mut self, outcome: Outcome) {
        match (outcome, &mut self.state) {
            (Outcome::Deposed, _)
            | (Outcome::Committed, State::Ending(Ending { is_final: true, .. })) => {
                self.become_ended(Ok(()))
            }
            (Outcome::Committed, State::Ending(Ending { has_hurried: true, .. })) => {
                self.cx.outputs.push_back(Output::OwesCommit(false))
            }
            (Outcome::Committed, _) => {}
            (Outcome::Failed(error), State::Ending(it)) if it.is_final && it.is_stopped => {
                self.become_ended(Err(error))
            }
            (Outcome::Failed(error), state) => {
                // A follower that was not stopped may hold the last writes of a group that is gone, so it keeps trying.
                if let State::Ending(ending @ Ending { is_final: true, .. }) = state {
                    ending.retry_at = self.cx.now.mono + RETRY_MS;
                }
                self.commits.note_failure(&mut self.cx, &error);
            }
        }
    }

    fn become_ending(&mut self, is_stopped: bool) {
        if let State::Ending(ending) = &mut self.state {
            return ending.is_stopped |= is_stopped;
        }
        let since = self.cx.now.mono;
        self.state = State::Ending(Ending { since, is_stopped, ..Ending::default() });
        self.masters.finish_all(&mut self.cx);
    }

    fn become_ended(&mut self, result: Result<()>) {
        self.masters.close_all(&mut self.cx);
        self.cx.outputs.extend([Output::OwesCommit(result.is_err()), Output::End(result)]);
        self.state = State::Ended;
    }
}
