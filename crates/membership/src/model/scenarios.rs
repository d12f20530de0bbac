//! The bounds of each exploration, and the rules whose need it shows.

use super::Rule::{self, *};
use super::check;
use super::entry::Entry;
use super::founding::Founding;
use super::group::{Budget, Group};
use super::handover::Handover;
use super::rivals::Rivals;
use stateright::Model;
use stdx::Prng;

/// One write and one election.
fn base() -> Budget {
    Budget { writes: 1, campaigns: 1, ..Budget::default() }
}

fn group(members: usize, nodes: usize, budget: Budget, rules: &[Rule]) {
    let lists: &[_] = match budget {
        Budget { seals: 0, reseatings: 0, .. } => &[],
        _ => &[[1, 2, 3]],
    };
    check(|waived| Group { nodes, members, lists, budget, waived }, rules);
}

#[test]
fn a_failover_races_a_removal() {
    let rules = [
        KeepPromises,
        KeepNewestVersion,
        ReadFromQuorum,
        WriteToQuorum,
        NewestOfQuorum,
        OnlyMembersClaim,
        AwaitCommitted,
    ];
    group(3, 3, Budget { removals: 1, strays: 1, ..base() }, &rules);
}

#[test]
fn a_failover_races_an_addition() {
    group(
        2,
        3,
        Budget { additions: 1, strays: 1, ..base() },
        &[AwaitProposed, AwaitJoining, CatchUp, Floor],
    );
}

#[test]
fn two_candidates_race() {
    group(3, 3, Budget { campaigns: 2, ..base() }, &[KeepPromises]);
}

#[test]
fn members_restart_and_lose_their_data() {
    group(
        2,
        2,
        Budget { restarts: 2, full_syncs: 1, ..base() },
        &[CompleteFile, Reincarnate, SalvageLast],
    );
}

#[test]
fn a_cache_returns_without_files() {
    group(2, 2, Budget { wipes: 2, removals: 1, ..base() }, &[SalvageLast]);
    group(2, 2, Budget { wipes: 1, removals: 1, seals: 1, ..base() }, &[]);
}

#[test]
fn a_voter_forgets() {
    group(2, 2, Budget { amnesias: 1, removals: 1, strays: 1, ..base() }, &[NewVoterId]);
}

#[test]
fn the_voters_change() {
    group(2, 2, Budget { reseatings: 1, removals: 1, ..base() }, &[JointVoters]);
}

/// The last node is in another site, whose voters are not those of the first.
fn sites(members: usize, nodes: usize, budget: Budget, rules: &[Rule]) {
    check(|waived| Group { nodes, members, lists: &[[3, 4, 5]], budget, waived }, rules);
}

#[test]
fn a_switch_moves_the_seats_to_another_site() {
    sites(2, 2, Budget { reseatings: 1, ..base() }, &[]);
}

#[test]
#[ignore = "full tier"]
fn a_switch_races_the_admission_of_its_target() {
    sites(1, 2, Budget { additions: 1, reseatings: 1, ..base() }, &[]);
}

#[test]
#[ignore = "full tier"]
fn the_old_site_campaigns_during_a_switch() {
    sites(2, 2, Budget { reseatings: 1, removals: 1, campaigns: 1, ..base() }, &[JointVoters]);
}

#[test]
fn a_takeover_outranks_the_site_that_was_cut_off() {
    sites(1, 2, Budget { takeovers: 1, writes: 2, full_syncs: 1, additions: 1, ..base() }, &[]);
}

#[test]
fn a_seal_races_the_old_voters() {
    group(
        2,
        2,
        Budget { seals: 1, removals: 1, ..base() },
        &[SealAllMembers, KeepSeals, AmendUnchallenged],
    );
}

#[test]
fn a_sealed_node_restarts() {
    group(2, 2, Budget { seals: 1, restarts: 1, ..base() }, &[DurableJournal]);
}

#[test]
fn a_lease_outlasts_a_failover() {
    group(
        2,
        2,
        Budget { writes: 2, periods: 2, restarts: 1, ..base() },
        &[WaitOutLease, WaitAfterRestart],
    );
    group(1, 2, Budget { writes: 2, periods: 2, additions: 1, ..base() }, &[FreshLease]);
}

#[test]
fn a_release_races_a_failover() {
    let rules = [ReleaseWithoutProposals, ReleaseForGood, ReleaseToNewerRecord, SwitchOffAlone];
    group(2, 2, Budget { releases: 1, writes: 2, strays: 2, ..base() }, &rules);
    group(3, 3, Budget { releases: 2, ..base() }, &[]);
}

#[test]
fn a_released_node_restarts() {
    group(2, 2, Budget { releases: 1, restarts: 1, ..base() }, &[DurableRelease]);
}

#[test]
fn a_seal_leaves_out_a_released_member() {
    group(2, 2, Budget { releases: 1, seals: 1, ..base() }, &[]);
}

#[test]
fn a_failover_races_a_switch_to_asynchronous_replication() {
    group(2, 2, Budget { leaves: 1, strays: 1, ..base() }, &[AwaitWhileLeaving]);
}

#[test]
fn an_entry_races_an_asynchronous_failover() {
    let rules = [SkipOpenEntry, PauseToEnter, EnterOnlySettled, NoVoteAfterEntry];
    check(|waived| Entry { waived }, &rules);
}

#[test]
fn new_voters_start_beside_a_survivor() {
    let rules = [ListenFirst, AwaitKnownNodes, EmptyGroupStops];
    check(|waived| Founding { cuts: 2, older_began_empty: false, waived }, &rules);
    check(|waived| Founding { cuts: 2, older_began_empty: true, waived }, &[OlderGroupStays]);
}

#[test]
fn a_slot_moves_while_both_shards_fail_over() {
    let rules = [IgnoreOldTarget, IgnoreOldSource, HoldSlots, SeeCommitted, MovesEndWithBallot];
    check(|waived| Handover { migrations: 1, failovers: 3, waived }, &rules);
}

#[test]
fn a_slot_moves_twice() {
    check(|waived| Handover { migrations: 2, failovers: 2, waived }, &[]);
}

/// Mixtures that are too large to explore completely. `MODEL_WALKS` sets the number of seeds.
#[test]
fn random_walks_through_larger_bounds_are_safe() {
    let walks = std::env::var("MODEL_WALKS").map_or(1500, |text| text.parse().unwrap());
    for seed in 0..walks {
        let mut prng = Prng::new(seed);
        let mut up_to = |most| if prng.chance(60) { prng.between(1, most) as u8 } else { 0 };
        let budget = Budget {
            writes: 12,
            campaigns: 4 + up_to(8),
            removals: up_to(4),
            additions: up_to(6),
            restarts: up_to(4),
            full_syncs: up_to(4),
            strays: up_to(20),
            amnesias: up_to(2),
            reseatings: up_to(3),
            seals: up_to(4),
            periods: up_to(20),
            wipes: up_to(3),
            releases: up_to(3),
            leaves: up_to(1),
            takeovers: 0,
        };
        let (nodes, members) = (3 + usize::from(up_to(1)), 3 - usize::from(up_to(2)));
        let lists = &[[0, 1, 2], [2, 3, 4], [5, 6, 7]];
        let model = Group { nodes, members, lists, budget, waived: None };
        walk(&model, &mut prng, |step| budget.after(*step) != Some(budget));
        walk(&Handover { migrations: 6, failovers: 4, waived: None }, &mut prng, |(_, step)| {
            !matches!(step, super::handover::Step::Propose(_) | super::handover::Step::Commit)
        });
    }
}

/// Steps that disturb are taken less often, or hardly any protocol would run to its end.
fn walk<M: Model<State: std::fmt::Debug, Action: Copy + std::fmt::Debug>>(
    model: &M,
    prng: &mut Prng,
    disturbs: impl Fn(&M::Action) -> bool,
) {
    let (mut state, is_safe) = (model.init_states().remove(0), model.property("safe").condition);
    let (mut path, mut steps, percent) = (Vec::new(), Vec::new(), prng.between(3, 30));
    for _ in 0..300 {
        steps.clear();
        model.actions(&state, &mut steps);
        steps.retain(|step| !disturbs(step) || prng.chance(percent));
        let Some(&step) = steps.get(prng.below(steps.len().max(1) as u64) as usize) else {
            continue;
        };
        if let Some(next) = model.next_state(&state, step) {
            path.push(step);
            assert!(is_safe(model, &next), "{path:?}\n{next:?}");
            state = next;
        }
    }
}

#[test]
fn two_masters_race_to_switch_the_mode_on() {
    let lists = [[0, 1, 2]; 2];
    check(|waived| Rivals { lists, attempts: 2, waived }, &[SurveyFirst, YieldToFirstRecord]);
}

#[test]
fn two_founders_hear_different_voters() {
    let lists = [[0, 1, 2], [2, 3, 4]];
    check(|waived| Rivals { lists, attempts: 2, waived }, &[SurveyFirst, CountUnlistedVoters]);
}

#[test]
#[ignore = "full tier"]
fn a_founder_that_was_outbid_tries_again() {
    for second in [[0, 1, 2], [1, 2, 3], [2, 3, 4]] {
        check(|waived| Rivals { lists: [[0, 1, 2], second], attempts: 3, waived }, &[SurveyFirst]);
    }
}
