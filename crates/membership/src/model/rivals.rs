//! A failover during the switch to sync mode leaves two masters, and each wants to write the first record.
//!
//! Neither has the other's writes, so once one has a tenure no voter may store a later record of the other. The voters never
//! hear of a commit, which is the worst case and makes those of all releases alike.

use super::{Rule, WAIVED};
use crate::{Id, Journal, Proposer, Record, Seat, Vote};
use stateright::{Model, Property};
use std::sync::Arc;

pub struct Rivals {
    /// The voters that each master can reach.
    pub lists: [[usize; 3]; 2],
    /// Surveys and campaigns of both together.
    pub attempts: u8,
    pub waived: Option<Rule>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct State {
    masters: [Arc<Proposer>; 2],
    votes: Vec<Arc<Vote>>,
    attempts: u8,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    Begin,
    Propose,
    /// This voter gets the master's request.
    Ask(usize),
    /// The master gets this voter's state.
    Hear(usize),
}

impl State {
    fn is_safe(&self) -> bool {
        let stored = || self.votes.iter().filter_map(|vote| vote.accepted.as_ref());
        let mut tenures = self.masters.iter().filter_map(|master| master.tenure());
        tenures.all(|won| stored().all(|it| it.ballot < won || it.ballot.owner == won.owner))
    }
}

impl Model for Rivals {
    type State = State;
    type Action = (usize, Step);

    fn init_states(&self) -> Vec<State> {
        let voters = self.lists.iter().flatten().max().map_or(0, |last| last + 1);
        let masters = [1, 2].map(|id| {
            let mut master =
                Proposer::new(Journal { node: id, ..Journal::default() }, id, Vec::new());
            master.set_electorate(voters);
            Arc::new(master)
        });
        let votes = (0..voters as Id).map(|id| Arc::new(Vote { id, ..Vote::default() })).collect();
        vec![State { masters, votes, attempts: self.attempts }]
    }

    fn actions(&self, _: &State, actions: &mut Vec<Self::Action>) {
        for (master, list) in self.lists.iter().enumerate() {
            let messages = list.iter().flat_map(|&voter| [Step::Ask(voter), Step::Hear(voter)]);
            actions.extend(messages.chain([Step::Begin, Step::Propose]).map(|step| (master, step)));
        }
    }

    fn next_state(&self, old: &State, (at, step): Self::Action) -> Option<State> {
        WAIVED.set(self.waived);
        let mut state = old.clone();
        let master = Arc::make_mut(&mut state.masters[at]);
        match step {
            Step::Begin => {
                let is_outbid = Some(master.highest()) > master.attempt().or(master.tenure());
                state.attempts = state.attempts.checked_sub(1).filter(|_| is_outbid)?;
                match master.newest() {
                    None => master.survey(100),
                    Some(_) => master.campaign(),
                }
            }
            Step::Propose => {
                let voters = self.lists[at].map(|id| Seat { name: String::new(), id: id as Id });
                let first = Record { group: at as Id, voters: voters.into(), ..Record::default() };
                (master.found_first(first) || master.claim(|_| true)).then_some(())?;
            }
            Step::Ask(voter) => {
                _ = Arc::make_mut(&mut state.votes[voter]).handle(&master.request()?)
            }
            Step::Hear(voter) => master.handle_vote(&state.votes[voter]),
        }
        Some(state).filter(|state| state != old)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always("safe", |_, state: &State| state.is_safe()),
            Property::sometimes("one of two proposals wins", |_, state: &State| {
                state.masters[0].tenure().is_some()
                    && !state.masters[1].journal().proposed.is_empty()
            }),
        ]
    }
}
