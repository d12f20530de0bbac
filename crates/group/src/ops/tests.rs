//! The safety rules, on both shapes.

use super::*;
use crate::view::example::Group;
use crate::wire::{Order, ShardId, Summary};

fn step<O: Operation>(operation: &mut O, group: &Group) -> Step<O::Output> {
    operation.next(MonoMs(0), &group.view())
}

fn removal(group: &Group, id: Id) -> Remove {
    Remove::new(group.roster.machines[&id].clone(), false)
}

#[track_caller]
fn calls(step: Step) -> Vec<(Id, Call)> {
    let Step::Send { calls, .. } = step else { panic!("{step:?}") };
    calls
}

#[track_caller]
fn assert_refused(step: Step, words: &str) {
    assert!(
        matches!(&step, Step::Refuse(why) | Step::NotYet(why) if why.contains(words)),
        "{step:?}"
    );
}

#[test]
fn no_removal_takes_a_needed_machine() {
    for mut group in Group::both(3) {
        assert_refused(step(&mut removal(&group, 1), &group), "three machines");
        for absent in [0, 1] {
            group.cards.remove(&absent);
            assert_refused(step(&mut removal(&group, 0), &group), "Nothing was changed");
        }
    }
    let mut group = Group::plain(4);
    group.vitals(1).disk_error = Some("full".into());
    assert_refused(step(&mut removal(&group, 3), &group), "too few machines could vote");
}

#[test]
fn a_removal_does_not_wait_for_a_full_disk_and_can_be_repeated() {
    for mut group in Group::both(5) {
        group.vitals(1).disk_error = Some("full".into());
        let mut remove = removal(&group, 4);
        assert_eq!(calls(step(&mut remove, &group)).len(), 5);
        group.roster.remove(4);
        group.save();
        group.vitals(0).voters = 4;
        let done = step(&mut remove, &group);
        assert!(matches!(done, Step::Done(_)), "{done:?}");
        assert_eq!(
            step(&mut Remove::new(group.roster.former().next().unwrap(), false), &group),
            done
        );
    }
}

#[test]
fn a_removal_ends_only_when_the_rest_would_survive_a_restart() {
    let mut group = Group::plain(3);
    let mut remove = removal(&group, 2);
    [1, 2].into_iter().for_each(|id| group.roster.remove(id));
    group.save();
    assert!(matches!(step(&mut remove, &group), Step::Wait(_)));
    group.vitals(0).voters = 1;
    assert!(matches!(step(&mut remove, &group), Step::Done(_)));
}

#[test]
fn a_running_master_is_not_removed_before_it_has_a_successor() {
    for group in Group::both(4) {
        let first = calls(step(&mut removal(&group, 0), &group));
        assert!(matches!(first[0].1, Call::Sentinel(_) | Call::Request(Request::Amend(_))));
    }
}

#[test]
fn a_switchover_is_ordered_again_only_once_the_master_has_given_it_up() {
    for group in Group::both(3) {
        let mut switchover = Switchover::new(Some(group.roster.machines[&1].clone()));
        let order = calls(step(&mut switchover, &group));
        switchover.note_sent(MonoMs(0));
        assert!(matches!(switchover.next(MonoMs(5000), &group.view()), Step::Wait(_)));
        assert_eq!(calls(switchover.next(MonoMs(9000), &group.view())), order);
    }
}

#[test]
fn a_change_has_not_settled_while_a_verdict_is_out_of_date_or_worse_than_before() {
    for mut group in Group::both(3) {
        let before = verdict::judge(&group.view());
        for (master, failures, expected) in [(1, 0, false), (0, 1, false), (0, 0, true)] {
            group.card(2).summary = Some(Summary { masters: [master].into(), failures });
            assert_eq!(verdicts_have_settled(&group.view(), &before), expected);
        }
        group.cards.remove(&1);
        assert!(!verdicts_have_settled(&group.view(), &before));
        assert!(verdicts_have_settled(&group.view(), &verdict::judge(&group.view())));
    }
}

#[test]
fn a_shard_passes_over_an_impaired_successor() {
    let mut group = Group::sharded(3);
    group.vitals(1).memory_limit = Some(1);
    assert_eq!(
        calls(step(&mut Switchover::new(None), &group)),
        [(2, Call::Request(Request::Order(Order::Promote)))]
    );
}

#[test]
fn no_loss_is_accepted_if_the_master_returns_during_the_question() {
    for whole in Group::both(3) {
        let (mut blocked, mut accept) = (whole.clone(), AcceptLoss::default());
        blocked.cards.retain(|id, _| *id == 2);
        assert!(matches!(step(&mut accept, &blocked), Step::Confirm(_)));
        assert_eq!(calls(step(&mut accept, &blocked))[0].0, 2);
        assert_refused(step(&mut accept, &whole), "Nothing was changed");
    }
}

#[test]
fn a_shard_is_not_given_up_if_one_of_its_machines_returns() {
    let (mut group, mut accept) = (Group::sharded(4), AcceptLoss::default());
    group.health(0).shards.as_mut().unwrap().lead.as_mut().unwrap().slots.0 = vec![(0, 9)];
    group.roster.machines.get_mut(&3).unwrap().place.as_mut().unwrap().shard = Some(ShardId(2));
    let card = group.cards.remove(&3).unwrap();
    assert!(matches!(step(&mut accept, &group), Step::Confirm(_)));
    assert_eq!(calls(step(&mut accept, &group))[0].1, Call::Request(Request::Remove(3)));
    group.cards.insert(3, card);
    assert_refused(step(&mut accept, &group), "answers again");
}

#[test]
fn a_minimum_counts_once_it_is_in_the_record() {
    for mut group in Group::both(3) {
        let mut set = Set::new("sync-min-copies", "1", |_| Ok(()));
        group.health(0).settings = vec!["sync".into(), "1".into()];
        assert_eq!(calls(step(&mut set, &group)).len(), 1);
        group.health(0).min_copies = 1;
        assert!(matches!(step(&mut set, &group), Step::Done(_)));
    }
}

#[test]
fn sizes_have_binary_units() {
    assert_eq!([0, 1023, 1536, 1 << 30].map(show_bytes), ["0 B", "1023 B", "1.50 KiB", "1.00 GiB"]);
}

#[test]
fn shards_do_not_shrink_to_one_machine() {
    let mut group = Group::sharded(3);
    group.cards.retain(|id, _| *id == 0);
    assert_eq!(calls(step(&mut removal(&group, 1), &group)).len(), 1);
    group.roster.remove(1);
    assert_refused(step(&mut removal(&group, 2), &group), "would not survive a restart");
    assert!(
        verdict::judge(&group.view()).findings.iter().all(|it| !it.text.contains("group remove"))
    );
}
