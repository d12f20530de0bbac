//! One slot that moves between two shards with real ledgers.
//!
//! A shard is what the group model shows it to be: a sequence of committed records. A failover commits or
//! drops the proposal in progress. A master may act on any committed record of the other shard, however
//! old, and the bus may go on routing the slot to every shard that has ever owned it.

use super::{Rule, WAIVED};
use crate::{Export, Import, Ledger, Moves, Record, Slots};
use stateright::{Model, Property};
use std::sync::Arc;

#[derive(Clone, Copy, Debug)]
pub struct Handover {
    pub migrations: u8,
    pub failovers: u8,
    pub waived: Option<Rule>,
}

/// What ends with a master's ballot.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct Running {
    hold: Option<String>,
    export: Option<Export>,
    import: Option<Import>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct Shard {
    committed: Vec<Arc<Record>>,
    proposed: Option<Arc<Record>>,
    running: Running,
    /// That of the previous master, if a rule is waived.
    remembered: Running,
    /// It has every write to the slot.
    is_current: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct State {
    shards: [Shard; 2],
    migrations: u8,
    failovers: u8,
}

/// What a shard does.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// Holds the slot, and the other shard completes its copy.
    Hold,
    /// Gives up holding, before the export.
    Release,
    /// Gives up an import, before taking it.
    Cancel,
    /// Advances the ledger after seeing this record of the other shard.
    Propose(usize),
    Commit,
    FailOver {
        keeps_proposal: bool,
    },
}

fn slot() -> Slots {
    Slots(vec![(0, 0)])
}

impl Shard {
    fn record(&self) -> &Record {
        &self.committed[self.committed.len() - 1]
    }

    fn owns(&self) -> bool {
        !self.record().ledger.owned.is_empty()
    }

    fn is_routed(&self) -> bool {
        self.committed.iter().any(|record| !record.ledger.owned.is_empty())
    }

    fn visible(&self) -> impl Iterator<Item = &Arc<Record>> {
        self.committed.iter().chain(self.proposed.iter().filter(|_| waived!(SeeCommitted)))
    }

    /// Each shard knows the other under the empty name.
    fn propose(&mut self, seen: &Record) -> Option<()> {
        let Running { hold, export, import } = &mut self.running;
        if let Some(open) = seen.ledger.imports.iter().find(|it| Some(&it.id) == hold.as_ref()) {
            let (id, opened) = (open.id.clone(), seen.stamp());
            export.get_or_insert(Export {
                id,
                slots: slot(),
                to: String::new(),
                opened,
                contacts: Vec::new(),
            });
        }
        if let Some(import) = import
            && seen.ledger.export.as_ref().is_some_and(|export| export.id == import.id)
        {
            import.taken.get_or_insert(seen.stamp());
        }
        let moves = Moves {
            export: export.clone(),
            imports: import.iter().cloned().collect(),
            records: [(String::new(), seen.clone())].into(),
            routed: if self.is_routed() { slot() } else { Slots::default() },
            ..Moves::default()
        };
        let mut next = Record { version: self.record().version + 1, ..self.record().clone() };
        next.ledger.advance(&moves);
        (next.ledger != self.record().ledger).then(|| self.proposed = Some(Arc::new(next)))
    }

    fn commit(&mut self) -> Option<()> {
        let (record, running) = (self.proposed.take()?, &mut self.running);
        if running.export.is_some() && running.export == record.ledger.export {
            (running.hold, running.export) = (None, None);
        }
        running.import.take_if(|it| it.taken.is_some() && record.ledger.imports.contains(it));
        self.committed.push(record);
        Some(())
    }

    fn fail_over(&mut self, keeps_proposal: bool) {
        let proposed = self.proposed.take().filter(|_| keeps_proposal);
        let mut first =
            Record { version: 0, ..proposed.as_deref().unwrap_or(self.record()).clone() };
        first.ballot.epoch += 1;
        self.committed.push(Arc::new(first));
        if waived!(MovesEndWithBallot) {
            std::mem::swap(&mut self.running, &mut self.remembered);
        } else {
            self.running = Running::default();
        }
    }
}

impl Model for Handover {
    type State = State;
    type Action = (usize, Step);

    fn init_states(&self) -> Vec<State> {
        let shards = [slot(), Slots::default()].map(|owned| Shard {
            is_current: !owned.is_empty(),
            committed: vec![Arc::new(Record {
                ledger: Ledger { owned, ..Ledger::default() },
                ..Record::default()
            })],
            ..Shard::default()
        });
        vec![State { shards, migrations: self.migrations, failovers: self.failovers }]
    }

    fn actions(&self, state: &State, steps: &mut Vec<(usize, Step)>) {
        WAIVED.set(self.waived);
        for at in 0..2 {
            let (shard, other) = (&state.shards[at], &state.shards[1 - at]);
            let Running { hold, export, import } = &shard.running;
            let is_free = hold.is_none() && other.running.import.is_none() && !other.owns();
            let is_proposing = shard.proposed.is_some();
            let choices = [
                (Step::Hold, state.migrations > 0 && shard.is_routed() && is_free),
                (Step::Release, hold.is_some() && export.is_none()),
                (Step::Cancel, import.as_ref().is_some_and(|import| import.taken.is_none())),
                (Step::Commit, is_proposing),
                (Step::FailOver { keeps_proposal: false }, state.failovers > 0),
                (Step::FailOver { keeps_proposal: true }, state.failovers > 0 && is_proposing),
            ];
            let proposals =
                (0..other.visible().count()).map(|seen| (Step::Propose(seen), !is_proposing));
            steps.extend(proposals.chain(choices).filter(|it| it.1).map(|(step, _)| (at, step)));
        }
    }

    fn next_state(&self, old: &State, (at, step): (usize, Step)) -> Option<State> {
        WAIVED.set(self.waived);
        let mut state = old.clone();
        let [shard, other] = state.shards.get_disjoint_mut([at, 1 - at]).ok()?;
        match step {
            Step::Hold => {
                state.migrations -= 1;
                let id = state.migrations.to_string();
                shard.running.hold = Some(id.clone());
                other.running.import =
                    Some(Import { id, slots: slot(), from: String::new(), taken: None });
                other.is_current = shard.is_current;
            }
            Step::Release => shard.running.hold = None,
            Step::Cancel => shard.running.import = None,
            Step::Propose(seen) => shard.propose(other.visible().nth(seen)?)?,
            Step::Commit => shard.commit()?,
            Step::FailOver { keeps_proposal } => {
                state.failovers -= 1;
                shard.fail_over(keeps_proposal);
            }
        }
        // A shard that can take a write does.
        other.is_current &= !shard.owns() || (shard.running.hold.is_some() && !waived!(HoldSlots));
        Some(state)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always("safe", |_, State { shards, .. }: &State| {
                let is_moving = shards.iter().any(|shard| shard.record().ledger.export.is_some());
                match shards.iter().filter(|shard| shard.owns()).collect::<Vec<_>>()[..] {
                    [] => is_moving,
                    [owner] => owner.is_current,
                    _ => false,
                }
            }),
            Property::sometimes("a migration ends", |_, State { shards, .. }: &State| {
                shards[1].owns()
                    && shards.iter().all(|it| it.record().ledger.partners().count() == 0)
            }),
        ]
    }
}
