//! Rounds among machines whose IDs count from 0, which is the master.

use super::*;

const DAY: u64 = 86_400_000;

fn machines(count: u64) -> Vec<Health> {
    let copy = Health {
        is_sync: true,
        is_member: true,
        is_seated: true,
        is_linked: true,
        ..Health::default()
    };
    let health = |id| Health {
        is_master: id == 0,
        copies: count,
        min_copies: 2,
        keys: Some(1),
        ..copy.clone()
    };
    (0..count).map(health).collect()
}

fn view<'a>(ms: u64, me: Id, all: &'a [Health], latest: Option<&'a Verification>) -> Copies<'a> {
    Copies {
        now: MonoMs(ms),
        unix_ms: ms,
        me,
        machines: (0..).zip(all.iter().map(Some)).collect(),
        latest,
    }
}

/// A machine with the sum 0 never answers.
fn compare(sums: &[u64], latest: Option<&Verification>) -> Verification {
    let (mut verifier, mut all) = (Verifier::new(MonoMs(0), 0, 0), machines(sums.len() as u64));
    verifier.request(latest.map_or(1, |latest| latest.ticket + 1));
    let Some(Action::Begin(round)) = verifier.step(&view(0, 0, &all, latest)) else { panic!() };
    for (health, &sum) in all.iter_mut().zip(sums) {
        health.digest = Some((round - u64::from(sum == 0), Sample::Digest { sum, keys: 1 }));
    }
    match (1..60).find_map(|second| verifier.step(&view(second * 1000, 0, &all, latest))) {
        Some(Action::Publish(result)) => result,
        other => panic!("{other:?}"),
    }
}

#[test]
fn only_a_majority_with_the_master_outvotes_a_replica() {
    let cases: [(&[u64], &[Id], &[Id]); 6] = [
        (&[1, 1, 1], &[], &[]),
        (&[1, 1, 2], &[2], &[2]),
        (&[2, 1, 1], &[1, 2], &[]),
        (&[1, 0, 2], &[2], &[]),
        (&[1, 1, 2, 2], &[2, 3], &[]),
        (&[1, 1, 1, 2, 3], &[3, 4], &[3, 4]),
    ];
    for (sums, differing, outvoted) in cases {
        let result = compare(sums, None);
        assert_eq!(result.outvoted(), outvoted, "{sums:?}");
        assert_eq!(Vec::from_iter(result.differing), differing, "{sums:?}");
    }
}

#[test]
fn an_outvoted_replica_stays_while_the_minimum_needs_it() {
    let (result, mut all) = (compare(&[1, 1, 2], None), machines(3));
    let step =
        |me, all: &[Health]| Verifier::new(MonoMs(0), 0, 0).step(&view(0, me, all, Some(&result)));
    assert_eq!((step(1, &all), step(2, &all)), (None, Some(Action::Resync(result.round))));
    all[0].min_copies = 3;
    assert_eq!(step(2, &all), None);
}

#[test]
fn a_difference_stands_until_that_machine_is_compared_again() {
    let first = compare(&[1, 1, 2], None);
    let second = compare(&[3, 3, 0], Some(&first));
    assert_eq!((&second.differing, second.completed), (&first.differing, first.ended));
    assert!(compare(&[4, 4, 4], Some(&second)).differing.is_empty());
}

#[test]
fn rounds_are_daily_and_an_incomplete_one_is_repeated_in_an_hour() {
    let (complete, partial) = (compare(&[1, 1, 1], None), compare(&[1, 1, 0], None));
    for (latest, pause) in [(None, RETRY_MS), (Some(&complete), DAY), (Some(&partial), RETRY_MS)] {
        let (due, all) = (latest.map_or(0, |it| it.ended) + pause, machines(3));
        let begins = |interval, ms| {
            Verifier::new(MonoMs(0), interval, 0).step(&view(ms, 0, &all, latest)).is_some()
        };
        assert_eq!([begins(DAY, due - 1), begins(DAY, due), begins(0, due)], [false, true, false]);
    }
}

#[test]
fn a_difference_is_checked_again_once_the_data_or_the_master_has_changed() {
    let (result, mut all) = (compare(&[2, 1, 1], None), machines(3));
    (0..3).for_each(|id| all[id].digest = Some((result.round, result.findings[&(id as Id)])));
    let begins = |me, all: &[Health]| {
        Verifier::new(MonoMs(0), 0, 0).step(&view(DAY, me, all, Some(&result))).is_some()
    };
    assert!(!begins(0, &all));
    all[1].is_master = true;
    assert!(begins(1, &all));
    all[2].digest = None;
    assert!(begins(0, &all));
    all[2].is_linked = false;
    assert!(!begins(0, &all));
}
