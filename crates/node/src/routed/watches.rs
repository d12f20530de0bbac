//! Lets the transactions of a pinned database end before its slot leaves.
//!
//! A WATCH lives on one node, so a move would abort its transaction although no key has changed. RQ takes that to mean that another
//! worker has done the work.
//!
//! Invariant: a slot does not begin to leave while a router's client watches one of its keys, and no WATCH begins while the slot waits.
//! A WATCH that stays open for longer than [`PATIENCE_MS`] is aborted.

use crate::base::lock;
use cluster::{Redirect, SlotSet};
use commands::CommandError;
use resp::Args;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use stdx::MonoMs;

const PATIENCE_MS: u64 = 2000;
/// After that, the time for the move to be asked for again and to take effect.
const MARGIN_MS: u64 = 500;

/// The open watches of a node.
#[derive(Debug, Default)]
pub(crate) struct Watches(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    /// Each watch holds a clone of its slot's token.
    tokens: BTreeMap<u16, Arc<()>>,
    /// Slots that are about to leave, and since when.
    leaving: Vec<(SlotSet, MonoMs)>,
}

/// Keeps a slot on this node until it is dropped.
#[derive(Debug)]
pub(crate) struct Claim {
    _token: Arc<()>,
}

impl State {
    fn forget_old_moves(&mut self, now: MonoMs) {
        self.leaving.retain(|(_, since)| now.since(*since) < PATIENCE_MS + MARGIN_MS);
    }
}

impl Watches {
    /// Begins a watch. The router holds one that is refused, and sends it again.
    pub(crate) fn begin(&self, slot: u16, now: MonoMs) -> Result<Claim, CommandError> {
        let mut state = lock(&self.0);
        state.forget_old_moves(now);
        if state.leaving.iter().any(|(slots, _)| slots.contains(slot)) {
            return Err(CommandError::owned(Redirect::TryAgain.to_string()));
        }
        Ok(Claim { _token: Arc::clone(state.tokens.entry(slot).or_default()) })
    }

    /// Whether these slots must wait before they leave. Ask again until they need not.
    pub(crate) fn delay(&self, slots: &SlotSet, now: MonoMs) -> bool {
        let mut state = lock(&self.0);
        state.forget_old_moves(now);
        let known = state.leaving.iter().find(|(others, _)| others == slots).map(|it| it.1);
        if known.is_none() {
            state.leaving.push((slots.clone(), now));
        }
        let is_watched =
            |(slot, token): (&u16, &Arc<()>)| slots.contains(*slot) && Arc::strong_count(token) > 1;
        now.since(known.unwrap_or(now)) < PATIENCE_MS && state.tokens.iter().any(is_watched)
    }

    /// The same for the arguments of CLUSTER SETSLOT.
    #[cold]
    pub(crate) fn delay_setslot(&self, args: &Args<'_>, now: MonoMs) -> bool {
        let slot = stdx::parse_u64(args.at(2)).filter(|slot| *slot < keyspace::SLOTS.into());
        let Some(slot) = slot.filter(|_| args.is(3, "migrating")) else { return false };
        let mut slots = SlotSet::new();
        slots.insert(slot as u16);
        self.delay(&slots, now)
    }

    /// A slot has come back, or is to stay.
    pub(crate) fn keep(&self, slot: u16) {
        lock(&self.0).leaving.iter_mut().for_each(|(slots, _)| slots.remove(slot));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn only(slot: u16) -> SlotSet {
        let mut slots = SlotSet::new();
        slots.insert(slot);
        slots
    }

    #[test]
    fn a_slot_waits_for_its_own_watches_and_admits_no_new_one() {
        let watches = Watches::default();
        let claim = watches.begin(7, MonoMs(0)).unwrap();
        assert!(!watches.delay(&only(8), MonoMs(1)));
        assert!(watches.delay(&only(7), MonoMs(1)));
        assert!(watches.begin(7, MonoMs(2)).is_err() && watches.begin(9, MonoMs(2)).is_ok());
        drop(claim);
        assert!(!watches.delay(&only(7), MonoMs(3)));
        assert!(watches.begin(7, MonoMs(4)).is_err());
        watches.keep(7);
        assert!(watches.begin(7, MonoMs(5)).is_ok());
    }

    #[test]
    fn neither_side_waits_for_ever() {
        let watches = Watches::default();
        let _claim = watches.begin(7, MonoMs(0)).unwrap();
        assert!(watches.delay(&only(7), MonoMs(0)));
        assert!(watches.delay(&only(7), MonoMs(PATIENCE_MS - 1)));
        assert!(!watches.delay(&only(7), MonoMs(PATIENCE_MS)));
        assert!(watches.begin(7, MonoMs(PATIENCE_MS + MARGIN_MS)).is_ok());
    }
}
