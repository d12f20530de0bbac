//! Model checking of the real [`Proposer`](crate::Proposer), [`Vote`](crate::Vote) and [`Ledger`](crate::Ledger).
//!
//! Each scenario is explored completely within its bounds. It is then run again without each of the rules
//! that it names, and must give a counterexample. `--nocapture` prints those and the numbers of states.

mod entry;
mod founding;
mod group;
mod handover;
mod rivals;
mod scenarios;

use stateright::{Checker, HasDiscoveries, Model};
use std::cell::Cell;
use std::fmt::Debug;
use std::hash::Hash;

/// A safety rule, of this crate or of its caller.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rule {
    /// A voter refuses ballots below its promise.
    KeepPromises,
    /// A voter refuses an earlier version of the same ballot.
    KeepNewestVersion,
    ReadFromQuorum,
    NewestOfQuorum,
    WriteToQuorum,
    OnlyMembersClaim,
    /// A master waits for a member until its removal is committed.
    AwaitCommitted,
    /// It waits for a member as soon as its addition is proposed.
    AwaitProposed,
    /// It waits for a replica while that catches up.
    AwaitJoining,
    /// It proposes only a replica that has caught up.
    CatchUp,
    /// A node follows no master below its floor.
    Floor,
    /// Only a complete file lets a restarted node stand in for its predecessor.
    CompleteFile,
    /// A full sync draws a new incarnation.
    Reincarnate,
    /// A loss is announced only when every member has lost its data.
    SalvageLast,
    /// A voter that has lost its file has a new ID.
    NewVoterId,
    /// The voter list changes through a record with both lists.
    JointVoters,
    SealAllMembers,
    /// A sealed node does not campaign with the old voters.
    KeepSeals,
    /// A master that has sealed proposes nothing under its old ballot.
    AmendUnchallenged,
    /// Proposals and seals survive a restart.
    DurableJournal,
    /// A successor waits a lease from the last byte that a master sent it.
    WaitOutLease,
    /// A restarted node waits a whole lease.
    WaitAfterRestart,
    /// A lease needs bytes that were written after it began, even if no replica is awaited.
    FreshLease,
    /// A target's record from before the import does not mean an abort.
    IgnoreOldTarget,
    /// A source's record from before the export does not mean that it knows the outcome.
    IgnoreOldSource,
    /// The source holds the slots from the end of the copy until the export is committed.
    HoldSlots,
    /// A shard acts only on committed records of the other one.
    SeeCommitted,
    /// A re-elected master drops the migrations of its earlier ballot.
    MovesEndWithBallot,
    /// New voters listen for calls before a group is founded.
    ListenFirst,
    /// No group is founded while a node that the voters know may have a record.
    AwaitKnownNodes,
    /// A group that began empty stops when a survivor calls.
    EmptyGroupStops,
    /// Only the later of two groups stops.
    OlderGroupStays,
    /// A founder gets promises before it proposes the first record.
    SurveyFirst,
    /// It gives up if a voter has another node's record.
    YieldToFirstRecord,
    /// Until a group exists, a quorum is also a majority of all voters.
    CountUnlistedVoters,
    /// A node with an open proposal releases nobody.
    ReleaseWithoutProposals,
    /// A node never claims under an incarnation that it has given up.
    ReleaseForGood,
    /// A release is on disk before anybody hears of it.
    DurableRelease,
    /// A node heeds a release only if it knows every record that the releasing node knew.
    ReleaseToNewerRecord,
    /// Only a master that every member has released switches off without the voters.
    SwitchOffAlone,
    /// A master that switches off through the voters waits for its members until that is committed.
    AwaitWhileLeaving,
    /// Nobody builds on an entry that is not known to be committed.
    SkipOpenEntry,
    /// An entering master acknowledges nothing from before its replicas catch up until the commit.
    PauseToEnter,
    /// A voter stores no entry after an asynchronous election that may still promote a replica.
    EnterOnlySettled,
    /// A voter that has stored an entry votes in no asynchronous election.
    NoVoteAfterEntry,
}

thread_local! {
    /// Models set it before each step, because the checker has threads of its own.
    pub static WAIVED: Cell<Option<Rule>> = const { Cell::new(None) };
}

fn check<M>(model: impl Fn(Option<Rule>) -> M, rules: &[Rule])
where
    M: Model + Send + Sync + 'static,
    M::State: Clone + Debug + Hash + PartialEq + Send + Sync,
    M::Action: Clone + Debug + PartialEq,
{
    let explore = |waived| {
        model(waived).checker().finish_when(HasDiscoveries::AnyFailures).spawn_bfs().join()
    };
    let checker = explore(None);
    println!("{} states", checker.unique_state_count());
    checker.assert_properties();
    let mut needless = Vec::new();
    for rule in rules {
        match explore(Some(*rule)).discovery("safe") {
            Some(path) => println!("without {rule:?}: {:?}", path.into_actions()),
            None => needless.push(rule),
        }
    }
    assert!(needless.is_empty(), "no counterexample without {needless:?}");
}
