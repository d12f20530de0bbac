//! An empty node and new voters start beside a group that has lost all its voters.
//!
//! Time passes in ticks. A survivor calls at the real pace, and a call takes up to a tick. Generations come from the real
//! [`Proposer`], and who gives way from the real [`Call`].

use super::{Rule, WAIVED};
use crate::call::{CALL_MS, LISTEN_MS, OVERDUE_MS};
use crate::{Call, Journal, Proposer, Record};
use stateright::{Model, Property};

const TICK_MS: u64 = 125;
const NAME: &str = "app";

pub struct Founding {
    /// How often the survivor may be cut off.
    pub cuts: u8,
    /// Whether the older group began empty too.
    pub older_began_empty: bool,
    pub waived: Option<Rule>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct State {
    /// The time until the survivor's next call.
    call_in_ms: u64,
    is_call_on_its_way: bool,
    is_cut: bool,
    cuts: u8,
    /// How long the new voters have run, up to [`LISTEN_MS`].
    listened_ms: Option<u64>,
    /// The new voters have had a call, so they know the survivor.
    knows_survivor: bool,
    newer: Option<Record>,
    has_newer_stopped: bool,
    violation: Option<&'static str>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    Tick,
    Deliver,
    Cut,
    Heal,
    StartVoters,
    Found,
    /// The newer group loses its voters in turn, and calls the older one.
    CallBack,
}

fn first_record(group: u64, unix_secs: u64, began_empty: bool) -> Record {
    let mut proposer = Proposer::new(Journal::default(), group, Vec::new());
    proposer.found(unix_secs, false, Record { group, began_empty, ..Record::default() });
    proposer.newest().expect("it has just been proposed").clone()
}

fn call_from(record: &Record) -> Call {
    Call {
        group_name: NAME.into(),
        group: Some(record.group),
        generation: if waived!(OlderGroupStays) { 0 } else { record.ballot.generation },
        is_survivor: true,
        ..Call::default()
    }
}

impl Founding {
    /// `None` if the step cannot happen now.
    fn apply(&self, state: &mut State, step: Step) -> Option<()> {
        let older = first_record(1, 100, self.older_began_empty);
        match step {
            Step::Tick => {
                if state.is_call_on_its_way {
                    self.apply(state, Step::Deliver);
                }
                state.listened_ms = state.listened_ms.map(|ms| (ms + TICK_MS).min(LISTEN_MS));
                state.call_in_ms = state.call_in_ms.saturating_sub(TICK_MS);
                if state.call_in_ms == 0 {
                    (state.call_in_ms, state.is_call_on_its_way) = (CALL_MS, true);
                }
            }
            Step::Deliver => {
                let is_heard = std::mem::take(&mut state.is_call_on_its_way) && !state.is_cut;
                state.listened_ms.filter(|_| is_heard)?;
                state.knows_survivor = true;
                let newer = state.newer.as_ref().filter(|_| !waived!(EmptyGroupStops));
                state.has_newer_stopped |=
                    newer.is_some_and(|it| call_from(&older).outranks(NAME, it));
                if state.newer.is_some() && !state.has_newer_stopped {
                    state.violation = Some("two groups serve although they have met");
                }
            }
            Step::Cut => {
                (!state.is_cut && state.cuts < self.cuts).then_some(())?;
                (state.is_cut, state.cuts) = (true, state.cuts + 1);
            }
            Step::Heal => state.is_cut = false,
            Step::StartVoters => _ = state.listened_ms.get_or_insert(0),
            Step::Found => {
                let has_listened = state.listened_ms? >= LISTEN_MS || waived!(ListenFirst);
                let is_free = !state.knows_survivor || waived!(AwaitKnownNodes);
                (has_listened && is_free && state.newer.is_none()).then_some(())?;
                state.newer = Some(first_record(2, 200, true));
                if state.cuts == 0 {
                    state.violation =
                        Some("a group is founded beside a survivor that was in reach");
                }
            }
            Step::CallBack => {
                if call_from(state.newer.as_ref()?).outranks(NAME, &older) {
                    state.violation = Some("the older group gives way");
                }
            }
        }
        Some(())
    }
}

impl Model for Founding {
    type State = State;
    type Action = Step;

    /// The old voters end at any time after their last poll.
    fn init_states(&self) -> Vec<State> {
        let waits = (0..=OVERDUE_MS).step_by(TICK_MS as usize);
        waits.map(|call_in_ms| State { call_in_ms, ..State::default() }).collect()
    }

    fn actions(&self, _: &State, steps: &mut Vec<Step>) {
        use Step::*;
        steps.extend([Tick, Deliver, Cut, Heal, StartVoters, Found, CallBack]);
    }

    fn next_state(&self, old: &State, step: Step) -> Option<State> {
        WAIVED.set(self.waived);
        let mut state = old.clone();
        self.apply(&mut state, step)?;
        Some(state).filter(|state| state != old)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always("safe", |_, state: &State| state.violation.is_none()),
            Property::sometimes("a split ends", |_, state: &State| state.has_newer_stopped),
        ]
    }
}
