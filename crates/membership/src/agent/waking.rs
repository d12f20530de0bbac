//! How a master whose process has stalled finds out whether it still is the master, without adding to its log.
//!
//! It asks the voters. A voter's first poll may have waited in a socket during the stall, so only its second counts.

use crate::{Ballot, Id, Poll};
use std::collections::BTreeMap;

/// The polls since the stall.
#[derive(Debug, Default)]
pub(super) struct Waking {
    /// How many each voter has sent in a row without a sign of an election.
    calm_polls: BTreeMap<Id, u32>,
}

impl Waking {
    /// True if the voter should be asked again.
    pub fn take_poll(&mut self, poll: &Poll, tenure: Option<Ballot>) -> bool {
        let is_calm = !poll.master_is_down && Some(poll.vote.promised) <= tenure;
        let count = self.calm_polls.entry(poll.vote.id).or_default();
        *count = if is_calm { *count + 1 } else { 0 };
        *count == 1
    }

    pub fn is_confirmed_by(&self, voter: Id) -> bool {
        self.calm_polls.get(&voter).is_some_and(|count| *count >= 2)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Vote;

    #[test]
    fn only_a_second_calm_poll_confirms_a_tenure() {
        let ballot = |epoch| Ballot { epoch, ..Ballot::default() };
        let confirms = |polls: &[(u64, bool)]| {
            let mut waking = Waking::default();
            for &(epoch, master_is_down) in polls {
                let vote = Vote { promised: ballot(epoch), ..Vote::default() };
                waking
                    .take_poll(&Poll { vote, master_is_down, ..Poll::default() }, Some(ballot(1)));
            }
            waking.is_confirmed_by(0)
        };
        assert!(confirms(&[(1, false), (1, false)]));
        assert!(!confirms(&[(1, false)]));
        assert!(!confirms(&[(1, false), (2, false)]));
        assert!(!confirms(&[(1, false), (1, true), (1, false)]));
    }
}
