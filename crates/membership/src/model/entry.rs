//! A master switches `auto` on, while the sentinels may hold an asynchronous election for its replica.
//!
//! The election is announced as a possible loss. So it may lose writes, but must not be undone by an entry that commits beside it. A
//! failover through the record must lose none.

use super::{Rule, WAIVED};
use crate::{Id, Journal, Proposer, Record, Request, Seat, Vote};
use stateright::{Model, Property};
use std::sync::Arc;

const MASTER: usize = 0;
const REPLICA: usize = 1;

pub struct Entry {
    pub waived: Option<Rule>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct State {
    nodes: [Arc<Proposer>; 2],
    votes: [Arc<Vote>; 3],
    /// Which voters have voted in the asynchronous election.
    has_voted: [bool; 3],
    /// Which voters have heard that the record is off.
    knows_off: [bool; 3],
    /// The length of each node's log, and of what clients have been told.
    logs: [u8; 2],
    acknowledged: u8,
    is_paused: bool,
    has_campaigned: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    Write,
    Replicate,
    Pause,
    Propose,
    Withdraw,
    /// The voter gets the node's request, and the node gets its state.
    Ask {
        node: usize,
        voter: usize,
    },
    /// The same, but the answer is lost.
    Tell {
        node: usize,
        voter: usize,
    },
    /// The replica hears what the master knows to be committed.
    Learn,
    HearOff {
        node: usize,
        voter: usize,
    },
    VoteAsynchronously(usize),
    Campaign,
    Claim,
    Retract,
}

fn first_record(state: &State) -> Record {
    let voters = (0..3).map(|id| Seat { name: String::new(), id }).collect();
    let members = vec![state.nodes[REPLICA].me().clone()];
    Record { voters, members, is_auto: true, is_entry: true, ..Record::default() }
}

impl State {
    fn node(&mut self, node: usize) -> &mut Proposer {
        Arc::make_mut(&mut self.nodes[node])
    }

    fn deliver(&mut self, node: usize, voter: usize) -> Option<()> {
        let request = self.nodes[node].request()?;
        let is_entry =
            matches!(&request, Request::Accept(record) if record.is_entry && record.is_on);
        if !(is_entry && self.has_voted[voter]) || waived!(EnterOnlySettled) {
            Arc::make_mut(&mut self.votes[voter]).handle(&request);
        }
        Some(())
    }

    fn apply(&mut self, old: &State, step: Step) -> Option<()> {
        let master = &old.nodes[MASTER];
        match step {
            Step::Write => {
                (old.logs[MASTER] < 2 && (!old.is_paused || waived!(PauseToEnter))).then_some(())?;
                self.logs[MASTER] += 1;
            }
            // A replica that has taken over follows nobody.
            Step::Replicate if old.nodes[REPLICA].tenure().is_some() => return None,
            Step::Replicate => self.logs[REPLICA] = old.logs[MASTER],
            Step::Pause => {
                self.is_paused = master.has_surveyed(&first_record(old)).then_some(true)?
            }
            Step::Propose => {
                (old.is_paused && old.logs[REPLICA] == old.logs[MASTER]).then_some(())?;
                self.node(MASTER).found_first(first_record(old)).then_some(())?;
            }
            Step::Withdraw => self.node(MASTER).withdraw_entry(),
            Step::Ask { node, voter } => {
                self.deliver(node, voter)?;
                let vote = Arc::clone(&self.votes[voter]);
                self.node(node).handle_vote(&vote);
            }
            Step::Tell { node, voter } => self.deliver(node, voter)?,
            Step::Learn => self.node(REPLICA).learn(master.committed()?),
            Step::HearOff { node, voter } => {
                self.knows_off[voter] = !old.nodes[node].committed().filter(|it| !it.is_on)?.is_on;
            }
            Step::VoteAsynchronously(voter) => {
                let is_on =
                    old.votes[voter].accepted.as_ref().is_some_and(|it| it.is_on || it.is_entry);
                (!is_on || old.knows_off[voter] || waived!(NoVoteAfterEntry)).then_some(())?;
                self.has_voted[voter] = true;
            }
            Step::Campaign => {
                let entry = old.votes.iter().find(|vote| vote.accepted.is_some())?;
                (!std::mem::replace(&mut self.has_campaigned, true)).then_some(())?;
                self.node(REPLICA).handle_vote(entry);
                self.node(REPLICA).campaign();
            }
            Step::Claim => self.node(REPLICA).claim(|_| false).then_some(())?,
            Step::Retract => self.node(REPLICA).retract_entry().then_some(())?,
        }
        let master = &self.nodes[MASTER];
        self.is_paused &= master.committed().is_none();
        let offset = if master.tenure().is_some() { self.logs[REPLICA] } else { self.logs[MASTER] };
        self.acknowledged = self.acknowledged.max(offset);
        Some(())
    }

    fn is_safe(&self) -> bool {
        let is_elected = self.has_voted.iter().filter(|voted| **voted).count() >= 2;
        let is_off = self.nodes.iter().any(|node| node.committed().is_some_and(|it| !it.is_on));
        let has_tenure = |node: usize| self.nodes[node].tenure().is_some();
        let has_two_masters = is_elected && has_tenure(MASTER) && !is_off;
        let has_lost_write = has_tenure(REPLICA) && self.logs[REPLICA] < self.acknowledged;
        !has_two_masters && !has_lost_write
    }
}

impl Model for Entry {
    type State = State;
    type Action = Step;

    fn init_states(&self) -> Vec<State> {
        let start =
            |id: Id| Proposer::new(Journal { node: id, ..Journal::default() }, id, Vec::new());
        let mut master = start(1);
        master.survey(100);
        vec![State {
            nodes: [master, start(2)].map(Arc::new),
            votes: [0, 1, 2].map(|id| Arc::new(Vote { id, ..Vote::default() })),
            has_voted: [false; 3],
            knows_off: [false; 3],
            logs: [0; 2],
            acknowledged: 0,
            is_paused: false,
            has_campaigned: false,
        }]
    }

    fn actions(&self, _: &State, steps: &mut Vec<Step>) {
        use Step::*;
        steps.extend([Write, Replicate, Pause, Propose, Withdraw, Learn, Campaign, Claim, Retract]);
        for voter in 0..3 {
            steps.extend([VoteAsynchronously(voter), Tell { node: MASTER, voter }]);
            for node in [MASTER, REPLICA] {
                steps.extend([Ask { node, voter }, HearOff { node, voter }]);
            }
        }
    }

    fn next_state(&self, old: &State, step: Step) -> Option<State> {
        WAIVED.set(self.waived);
        let mut state = old.clone();
        state.apply(old, step)?;
        Some(state).filter(|state| state != old)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always("safe", |_, state: &State| state.is_safe()),
            Property::sometimes("the replica takes over through the entry", |_, state: &State| {
                state.nodes[REPLICA].tenure().is_some() && state.acknowledged > 0
            }),
            Property::sometimes("the replica retracts an open entry", |_, state: &State| {
                state.nodes[MASTER].committed().is_none()
                    && state.nodes[REPLICA].committed().is_some_and(|it| !it.is_on)
            }),
        ]
    }
}
