//! Which moments an index covers, and with which chains.

use std::collections::BTreeSet;

use super::*;

fn chain(serial: u64, from: i64, until: i64) -> Chain {
    let id = Id(1, serial);
    let snapshots = vec![Snapshot { id, time: from, ..Snapshot::default() }];
    Chain { id, until, snapshots, ..Chain::default() }
}

/// A master of two whose claims were sampled at these times.
fn shard(serial: u64, claims: &[(i64, (u16, u16), Option<u16>)]) -> Chain {
    let mut chain = chain(serial, claims[0].0, claims[claims.len() - 1].0);
    for &(time, owned, open) in claims {
        let open = open.map(|slot| (slot, slot)).into_iter().collect();
        chain.note_slots(
            time,
            &Slots { owned: vec![owned], open, assigned: vec![(0, 99)], masters: 2 },
        );
    }
    chain
}

fn index(chains: Vec<Chain>) -> Index {
    let source = Identity { is_cluster: !chains[0].claims.is_empty(), ..Identity::default() };
    Index { source, chains, ..Index::default() }
}

fn spans(index: &Index) -> Vec<(i64, i64, bool)> {
    index.spans().iter().map(|span| (span.from, span.to, span.exact)).collect()
}

/// The serial numbers of the chains whose keys of a slot count.
fn holders(index: &Index, time: i64, slot: u16) -> Vec<u64> {
    let point = index.point(time).unwrap();
    let (_, parts) = point.holders.iter().rfind(|(first, _)| *first <= slot).unwrap();
    parts.iter().map(|&at| point.parts[at].chain.id.1).collect()
}

#[test]
fn gaps_and_inexact_spans() {
    let mut index = index(vec![chain(0, 100, 200), chain(1, 300, 400)]);
    index.chains[1].note_inexact(310, 320);
    index.chains[1].note_inexact(320, 330);
    assert_eq!(
        spans(&index),
        [(100, 200, true), (300, 309, true), (310, 330, false), (331, 400, true)]
    );
    assert_eq!((index.newest(), index.gaps()), (Some(400), vec![Gap { from: 201, to: 299 }]));
    assert!([99, 201, 299, 401].iter().all(|&time| index.point(time).is_none()));
}

#[test]
fn of_two_masters_at_one_time_the_survivor_counts() {
    let mut aged = index(vec![chain(0, 100, 400), chain(1, 200, 250)]);
    let mut named = aged.clone();
    aged.age(150, &[Id(1, 0)].into());
    named.chains[0].position.replid = "survivor".into();
    named.source.names.insert("survivor".into());
    for index in [aged, named] {
        assert_eq!((holders(&index, 220, 0), index.newest()), (vec![0], Some(400)));
    }
}

#[test]
fn a_cluster_needs_every_shard() {
    let low = shard(0, &[(100, (0, 49), None), (400, (0, 49), None)]);
    let high = shard(1, &[(150, (50, 99), None), (200, (50, 99), None)]);
    let again = shard(2, &[(300, (50, 99), None), (500, (50, 99), None)]);
    let index = index(vec![low, high, again]);
    assert_eq!(spans(&index), [(150, 200, true), (300, 400, true)]);
    assert_eq!([0, 50, 100].map(|slot| holders(&index, 350, slot)), [vec![0], vec![2], vec![]]);
}

#[test]
fn copies_and_leftovers_of_a_slot_count_only_while_it_changes_hands() {
    let source =
        [(100, (0, 49), None), (200, (0, 49), None), (300, (0, 39), None), (400, (0, 39), None)];
    let target = [
        (100, (50, 99), None),
        (200, (50, 99), None),
        (300, (40, 99), None),
        (400, (40, 99), None),
    ];
    let mut index = index(vec![shard(0, &source), shard(1, &target)]);
    assert_eq!(
        [150, 250, 350].map(|time| holders(&index, time, 45)),
        [vec![0], vec![1, 0], vec![1]]
    );
    assert_eq!(holders(&index, 250, 39), [0]);
    assert_eq!(spans(&index), [(100, 199, true), (200, 299, false), (300, 400, true)]);
    index.chains.pop();
    assert_eq!(spans(&index), []);
}

#[test]
fn a_slot_that_moves_key_by_key_is_on_both_masters() {
    let source = shard(0, &[(100, (0, 49), Some(7)), (200, (0, 49), Some(7))]);
    let target = shard(1, &[(100, (50, 99), Some(7)), (200, (50, 99), Some(7))]);
    let index = index(vec![source, target]);
    assert_eq!([6, 7].map(|slot| holders(&index, 150, slot)), [vec![0], vec![0, 1]]);
    assert_eq!(spans(&index), [(100, 200, true)]);
}

#[test]
fn a_flush_of_several_shards_is_one_event() {
    let claims = |owned| [(0, owned, None), (900_000, owned, None)];
    let mut index = index(vec![shard(0, &claims((0, 49))), shard(1, &claims((50, 99)))]);
    for (at, time) in [(1, 10), (0, 500_000), (1, 500_020), (0, 500_030), (1, 500_040)] {
        index.chains[at].note_flush(Flush {
            time,
            offset: time as u64,
            is_all: true,
            db: None,
            routed: None,
        });
    }
    let events = index.flushes();
    let seen: Vec<_> = events.iter().map(|event| (event.time, event.shards.len())).collect();
    assert_eq!(seen, [(500_030, 2), (500_000, 2), (10, 1)]);
    let ends = |at: usize| {
        let point = index.point_before(&events[at]).unwrap();
        point.parts.iter().map(|part| part.before_offset).collect::<BTreeSet<_>>()
    };
    assert_eq!(
        (ends(1), ends(2)),
        ([Some(500_000), Some(500_020)].into(), [None, Some(10)].into())
    );
}

#[test]
fn flushes_that_reach_different_shards_within_a_minute_stay_apart() {
    let steady =
        |serial, owned, from, until| shard(serial, &[(from, owned, None), (until, owned, None)]);
    let halves = || vec![steady(0, (0, 49), 0, 900), steady(1, (50, 99), 0, 900)];
    let grown =
        [(0, (0, 49), None), (400, (0, 49), None), (500, (0, 99), None), (900, (0, 99), None)];
    let shrunk = || vec![shard(0, &grown), steady(1, (50, 99), 0, 400)];
    let interrupted = vec![steady(0, (0, 99), 0, 400), steady(1, (0, 99), 500, 799)];
    for (chains, flushes, expected) in [
        (shrunk(), vec![(0, 100), (1, 101), (0, 800)], [(800, 1), (100, 2)]),
        (shrunk(), vec![(1, 100), (0, 800)], [(800, 1), (100, 1)]),
        (halves(), vec![(0, 100), (1, 101), (0, 800)], [(800, 1), (100, 2)]),
        (halves(), vec![(0, 100), (1, 800), (0, 801)], [(800, 2), (100, 1)]),
        (halves(), vec![(0, 100), (1, 400), (0, 401), (1, 800)], [(401, 2), (100, 2)]),
        (interrupted, vec![(0, 100), (1, 800)], [(800, 1), (100, 1)]),
    ] {
        let mut index = index(chains);
        for &(at, time) in &flushes {
            index.chains[at].note_flush(Flush {
                time,
                offset: time as u64,
                is_all: true,
                db: None,
                routed: None,
            });
        }
        let seen =
            Vec::from_iter(index.flushes().iter().map(|event| (event.time, event.shards.len())));
        assert_eq!(seen, expected, "{flushes:?}");
    }
}

#[test]
fn a_failover_discards_the_tail_with_its_flushes_and_snapshots() {
    let mut chain = chain(0, 100, 200);
    chain.snapshots.push(Snapshot { id: Id(1, 1), offset: 70, time: 190, ..Snapshot::default() });
    chain.note_flush(Flush { time: 180, offset: 60, is_all: true, db: None, routed: None });
    chain.position.offset = 80;
    chain.add_segment(1);
    chain.switch("new", 50);
    assert_eq!((chain.position.offset, chain.snapshots.len(), chain.flushes.len()), (50, 1, 0));
    let discarded = [(0, 50), (0, 51), (1, 51)]
        .map(|(segment, offset)| chain.discarded_by(segment, offset).is_some());
    assert_eq!(discarded, [false, true, false]);
}

#[test]
fn retention_keeps_every_point_after_the_cutoff_and_the_newest_one() {
    let mut prng = stdx::Prng::new(1);
    for _ in 0..200 {
        let (mut chains, mut time) = (Vec::new(), 0);
        for serial in 0..prng.between(1, 4) {
            time += prng.below(20) as i64;
            let mut chain = chain(serial, time, time);
            for number in 0..prng.below(12) {
                time += 1 + prng.below(10) as i64;
                chain.add_segment(1 + number / 4);
                if prng.chance(30) {
                    let (id, first_segment) = (Id(2, time as u64), chain.next_segment);
                    chain.snapshots.push(Snapshot {
                        id,
                        time,
                        first_segment,
                        ..Snapshot::default()
                    });
                }
            }
            chain.until = time;
            chains.push(chain);
        }
        let needs = |index: &Index, time| {
            let chain = index.point(time)?.parts[0].chain;
            let base = chain.snapshots.iter().rfind(|snapshot| snapshot.time <= time)?;
            let segments =
                (base.first_segment..chain.next_segment).map(|number| chain.segment(number));
            Some(segments.chain([Name::Snapshot(base.id)]).collect::<Vec<_>>())
        };
        let (before, cutoff) = (index(chains), prng.below(time as u64 + 30) as i64);
        let mut after = before.clone();
        let has_shrunk = after.expire(cutoff, 0, &BTreeSet::new());
        assert_eq!(has_shrunk, after.objects().count() < before.objects().count());
        assert!((cutoff.min(time)..=time).all(|time| needs(&after, time) == needs(&before, time)));
        let old =
            after.chains.iter().flat_map(|chain| &chain.snapshots).filter(|s| s.time < cutoff);
        assert!(old.count() <= after.chains.len());
    }
}

#[test]
fn damaged_indexes_are_refused_or_harmless() {
    let claims = [(100, (0, 49), Some(7)), (200, (0, 39), None)];
    let json = serde_json::to_vec(&index(vec![shard(0, &claims), shard(1, &claims)])).unwrap();
    assert!(Index::parse(&json).is_ok());
    for at in 0..json.len() {
        for insert in ["9", "-", "999999999999999"] {
            crate::fuzz::parsers(&[&json[..at], insert.as_bytes(), &json[at..]].concat());
        }
    }
}

#[test]
fn a_wrong_clock_deletes_nothing() {
    const YEAR: i64 = 365 * 86_400_000;
    let mut index = index(vec![chain(0, 100, 200), chain(1, 300, 2 * YEAR)]);
    index.chains[1].snapshots.push(Snapshot { id: Id(1, 2), time: YEAR, ..Snapshot::default() });
    let in_use = [Id(1, 1)].into();
    index.age(999, &in_use);
    assert!(!index.expire(2 * YEAR, 1000, &in_use));
    index.age(1, &in_use);
    assert!(index.expire(2 * YEAR, 1000, &in_use));
    assert_eq!(spans(&index), [(YEAR, 2 * YEAR, true)]);
}

#[test]
fn each_group_keeps_its_series() {
    let group = |id: &str| Identity {
        names: ["copied replid".into()].into(),
        group: Some(id.into()),
        ..Identity::default()
    };
    let mut index = Index { source: group("old"), ..index(vec![chain(0, 100, 200)]) };
    index.switch_series(&group("never wrote"));
    index.switch_series(&group("new"));
    index.chains.push(chain(1, 9000, 9999));
    index.age(9999, &BTreeSet::new());
    index.expire(9999, 1, &BTreeSet::new());
    index.switch_series(&group("old"));
    assert_eq!(index.number(), 1);
    let all = Index::parse(&serde_json::to_vec(&index).unwrap()).unwrap().each_series();
    let ends: Vec<_> = all.iter().map(|one| (one.number(), one.newest())).collect();
    assert_eq!(ends, [(1, Some(200)), (2, Some(9999))]);
}

#[test]
fn a_founder_outweighs_a_replaced_group_id() {
    let machines = |group: &str, founder: &str| Identity {
        is_cluster: false,
        names: ["copied replid".into(), founder.into()].into(),
        group: Some(group.into()),
        founder: Some(founder.into()),
    };
    let (present, recorded_earlier) =
        (machines("second", "a"), Identity { founder: None, ..machines("first", "a") });
    assert!(present.is_same(&recorded_earlier) && recorded_earlier.is_same(&present));
    assert!(!present.is_same(&machines("first", "b")));
}

const HOUR: i64 = 3_600_000;

fn flush(time: i64, offset: u64) -> Flush {
    Flush { time, offset, is_all: true, db: None, routed: None }
}

/// The serial number and time of each part of the newest point.
fn newest(index: &Index) -> BTreeSet<(u64, i64)> {
    index.newest_point().unwrap().parts.iter().map(|it| (it.chain.id.1, it.time)).collect()
}

#[test]
fn a_chain_after_a_corrected_clock_is_the_newer_one() {
    let whole = |serial, from, to| shard(serial, &[(from, (0, 99), None), (to, (0, 99), None)]);
    for make in [chain, whole] {
        let mut index = index(vec![make(0, 100, 2 * HOUR), make(1, 5000, 9000)]);
        let in_use = [Id(1, 1)].into();
        index.age(4000, &in_use);
        index.chains[0].note_flush(flush(HOUR, 70));
        index.chains[1].note_flush(flush(6000, 10));
        assert_eq!(newest(&index), [(1, 9000)].into());
        assert_eq!(index.gaps(), [Gap { from: 2 * HOUR + 1, to: 4999 }]);
        assert_eq!(Vec::from_iter(index.flushes().iter().map(|it| it.time)), [6000, HOUR]);
        assert_eq!([4000, 6000, HOUR].map(|time| holders(&index, time, 0)[0]), [0, 1, 0]);
        assert_eq!([4000, 6000].map(|time| index.point(time).unwrap().is_repeated), [false, true]);

        let mut held = Index { held: Some(2 * HOUR), ..index.clone() };
        assert!(!held.expire(9000, 4000, &in_use) && !index.expire(9000, 4001, &in_use));
        index.age(HOUR as u64, &BTreeSet::new());
        assert!(index.expire(HOUR, 4000, &BTreeSet::new()));
        assert_eq!(spans(&index), [(5000, 9000, true)]);
    }
}

#[test]
fn a_chain_that_began_under_a_wrong_clock_goes_on_after_the_correction() {
    let mut chain = shard(0, &[(HOUR, (0, 49), None), (HOUR + 500, (0, 99), None)]);
    let slots = chain.claims[1].slots.clone();
    chain.note_flush(flush(HOUR + 500, 20));
    chain.position.offset = 50;
    for time in [1000, 2000] {
        chain.note_slots(time, &slots);
        chain.reach(time);
    }
    chain.note_flush(flush(1500, 60));
    let index = index(vec![chain]);
    assert_eq!((newest(&index), holders(&index, 1500, 99)), ([(0, 2000)].into(), vec![0]));
    assert_eq!(index.newest_point().unwrap().parts[0].bases().count(), 1);
    let ends = |event| index.point_before(event).unwrap().parts[0].before_offset;
    assert_eq!(Vec::from_iter(index.flushes().iter().map(ends)), [Some(60), Some(20)]);
}

#[test]
fn a_time_that_a_corrected_clock_skips_keeps_its_first_occurrence() {
    let mut chain = chain(0, HOUR, 3 * HOUR);
    chain.position.offset = 50;
    chain.reach(1000);
    chain.snapshots.push(Snapshot { offset: 60, time: 1500, ..Snapshot::default() });
    chain.position.offset = 70;
    chain.note_leap(2000, 3 * HOUR + 1000);
    chain.reach(4 * HOUR);
    let index = index(vec![chain]);
    let base = |time| index.point(time).unwrap().parts[0].bases().next().unwrap().offset;
    assert_eq!([1600, 2 * HOUR, 4 * HOUR].map(base), [60, 0, 60]);
    let record = Record { time: 1200, offset: 55, db: None, commands: b"" };
    assert!(index.point(2 * HOUR).unwrap().parts[0].is_beyond()(&record));
}

#[test]
fn the_newest_point_has_the_last_write_of_a_shard_whose_clock_is_ahead() {
    let low = shard(0, &[(100, (0, 49), None), (900, (0, 49), None)]);
    for (from, to, end) in [(100, 1000, 900), (100, HOUR, HOUR), (HOUR, 2 * HOUR, 2 * HOUR)] {
        let high = shard(1, &[(from, (50, 99), None), (to, (50, 99), None)]);
        assert_eq!(newest(&index(vec![low.clone(), high])), [(0, 900), (1, end)].into());
    }
}

/// A master of three whose claims were sampled at these times. It knows of no slot while it owns `None`.
fn one_of_three(serial: u64, claims: &[(i64, Option<(u16, u16)>)]) -> Chain {
    let mut chain = chain(serial, claims[0].0, claims[claims.len() - 1].0);
    for &(time, owned) in claims {
        let (assigned, owned) = (Vec::from_iter(owned.map(|_| (0, 99))), Vec::from_iter(owned));
        chain.note_slots(time, &Slots { owned, open: Vec::new(), assigned, masters: 3 });
    }
    chain
}

#[test]
fn a_node_that_knows_no_slots_makes_no_point() {
    let owner = one_of_three(0, &[(100, Some((0, 99))), (200, Some((0, 99)))]);
    let mut index = index(vec![one_of_three(1, &[(50, None), (400, None)]), owner]);
    assert_eq!((spans(&index), index.newest()), (vec![(100, 200, true)], Some(200)));
    index.chains[0].claims[0].slots.masters = 1;
    assert_eq!(index.newest(), Some(200));
    index.chains = vec![one_of_three(1, &[(50, None), (400, None)])];
    assert_eq!(index.newest(), None, "the owner's snapshot is still on its way");
}

#[test]
fn a_founding_is_no_gap() {
    let low = one_of_three(0, &[(100, None), (380, None), (600, Some((0, 49)))]);
    let high = one_of_three(1, &[(100, None), (350, None), (600, Some((50, 99)))]);
    let index = index(vec![low, high, one_of_three(2, &[(100, None), (600, None)])]);
    assert_eq!(spans(&index), [(100, 349, true), (350, 599, false), (600, 600, true)]);
}

#[test]
fn the_idle_end_of_a_plain_groups_replaced_master_is_inexact() {
    let mut index = index(vec![chain(0, 100, 700), chain(1, 800, 900)]);
    index.chains[0].position.mark = Some(400);
    index.source.group = Some("group".into());
    assert_eq!(spans(&index), [(100, 700, true), (800, 900, true)], "the master has not changed");
    index.chains[1].position.replid = "another".into();
    assert_eq!(spans(&index), [(100, 400, true), (401, 700, false), (800, 900, true)]);
}

#[test]
fn a_master_that_was_cut_off_with_the_follower_makes_no_moment_exact() {
    let steady = |serial, owned, times: [i64; 2]| shard(serial, &times.map(|at| (at, owned, None)));
    let mut stale = steady(0, (0, 49), [100, 700]);
    let taker = [(100, (50, 99), None), (300, (50, 99), None), (900, (40, 99), None)];
    let handed_over = index(vec![stale.clone(), shard(1, &taker)]);
    assert_eq!(spans(&handed_over), [(100, 299, true), (300, 700, false)]);

    stale.position.mark = Some(400);
    let mut forked = steady(2, (0, 49), [800, 900]);
    forked.position.replid = "another".into();
    let forked = index(vec![stale.clone(), steady(1, (50, 99), [100, 900]), forked]);
    assert_eq!(spans(&forked), [(100, 400, true), (401, 700, false), (800, 900, true)]);

    let later = [steady(2, (0, 39), [800, 900]), steady(3, (40, 49), [800, 900])];
    let replaced = index([&[stale, steady(1, (50, 99), [100, 900])], &later[..]].concat());
    assert_eq!(spans(&replaced), [(100, 400, true), (401, 700, false), (800, 900, true)]);
}

#[test]
fn a_slot_has_no_gap_although_its_masters_show_the_move_at_other_times() {
    let claims = |serial, [before, after]: [(u16, u16); 2], [last, first]: [i64; 2]| {
        let all = [(100, before), (last, before), (first, after), (900, after)];
        one_of_three(serial, &all.map(|(time, owned)| (time, Some(owned))))
    };
    let (giving, taking) = ([(0, 49), (0, 39)], [(50, 99), (40, 99)]);
    for (gave, took) in [([300, 400], [200, 500]), ([200, 500], [300, 400])] {
        let index = index(vec![claims(0, giving, gave), claims(1, taking, took)]);
        let (last, first) = (gave[0].min(took[0]), took[1]);
        assert_eq!(
            spans(&index),
            [(100, last - 1, true), (last, first - 1, false), (first, 900, true)]
        );
    }
    let via_third = index(vec![claims(0, giving, [200, 300]), claims(1, taking, [500, 600])]);
    assert_eq!(via_third.gaps(), [Gap { from: 201, to: 599 }]);
}

#[test]
fn a_moment_is_no_gap_while_the_chain_of_an_empty_master_may_still_reach_it() {
    let gaps = |until, idle_ms| {
        let (half, all) = (Some((0, 49)), Some((0, 99)));
        let owner = one_of_three(0, &[(100, half), (600, all), (until, all)]);
        let empty = |serial, to| one_of_three(serial, &[(400, None), (to, None)]);
        index(vec![owner, Chain { idle_ms, ..empty(1, 550) }, empty(2, 610)]).gaps()
    };
    let gap = vec![Gap { from: 551, to: 599 }];
    assert_eq!([gaps(610, 0), gaps(610, 1), gaps(9000, 0)], [vec![], gap.clone(), gap]);
}

#[test]
fn a_moment_is_no_gap_while_the_chain_of_the_giver_may_still_reach_it() {
    let gaps = |idle_ms| {
        let taker = one_of_three(0, &[(100, Some((0, 49))), (600, Some((0, 99)))]);
        let giver = one_of_three(1, &[(100, Some((50, 99))), (550, Some((50, 99)))]);
        let empty = one_of_three(2, &[(100, None), (580, None)]);
        index(vec![taker, Chain { idle_ms, ..giver }, empty]).gaps()
    };
    assert_eq!([gaps(0), gaps(1)], [vec![], vec![Gap { from: 551, to: 599 }]]);
}

#[test]
fn a_shard_that_gave_slots_to_an_unfollowed_one_is_not_its_successor() {
    let taker = shard(0, &[(100, (90, 99), None), (200, (50, 99), None), (3000, (50, 99), None)]);
    let giver = shard(1, &[(100, (0, 89), None), (200, (0, 49), None), (5000, (0, 49), None)]);
    let mut index = index(vec![taker, giver]);
    index.age(2900, &[Id(1, 0), Id(1, 1)].into());
    index.age(2000, &[Id(1, 1)].into());
    assert_eq!((index.gaps(), index.point(1000).unwrap().is_exact), (vec![], true));
}

#[test]
fn the_newest_point_follows_the_correction_of_every_shards_clock() {
    let corrected = |serial, owned, at| {
        let mut chain = shard(serial, &[(100, owned, None), (HOUR, owned, None)]);
        chain.position.offset = 50;
        chain.note_slots(at, &chain.claims[0].slots.clone());
        chain.reach(at);
        chain
    };
    let index = index(vec![corrected(0, (0, 49), 5400), corrected(1, (50, 99), 5300)]);
    assert_eq!(newest(&index), [(0, 5400), (1, 5300)].into());
}

#[test]
fn a_correction_that_the_log_has_not_reached_hides_none_of_its_writes() {
    let lagging = |serial, owned| {
        let mut chain = shard(serial, &[(100, owned, None), (HOUR + 900, owned, None)]);
        chain.until = HOUR;
        chain.note_slots(5000, &chain.claims[0].slots.clone());
        chain
    };
    let mut index = index(vec![lagging(0, (0, 49)), lagging(1, (50, 99))]);
    assert_eq!(newest(&index), [(0, HOUR), (1, HOUR)].into());
    for chain in &mut index.chains {
        chain.position.offset = 50;
        chain.reach(5000);
        chain.reach(9000);
    }
    assert_eq!(newest(&index), [(0, 5000), (1, 5000)].into(), "now the claims lag");
}

#[test]
fn a_shard_that_ends_before_a_correction_has_not_reached_the_present() {
    let ahead = |serial, owned| shard(serial, &[(100, owned, None), (HOUR, owned, None)]);
    let correct = |chain: &mut Chain| {
        chain.position.offset = 50;
        chain.note_slots(5000, &chain.claims[0].slots.clone());
        chain.reach(5000);
    };
    let mut index = index(vec![ahead(0, (0, 49)), ahead(1, (50, 99))]);
    assert!(!index.ends_within(4900..=6000));
    correct(&mut index.chains[0]);
    assert_eq!(newest(&index), [(0, 5000), (1, HOUR)].into());
    assert!(!index.ends_within(4900..=6000));
    correct(&mut index.chains[1]);
    assert!(index.ends_within(4900..=6000));
}

#[test]
fn times_that_a_clock_has_skipped_are_inexact() {
    let mut chain = chain(0, 100, 1000);
    chain.note_leap(1500, HOUR);
    chain.reach(HOUR + 9000);
    chain.position.offset = 50;
    chain.reach(10_000);
    assert_eq!(Vec::from_iter(chain.corrections()), [(HOUR + 9000, 10_000)]);
    assert_eq!(spans(&index(vec![chain])), [(100, 1499, true), (1500, 10_000, false)]);
}

#[test]
fn a_slot_that_left_and_returned_between_two_samples_makes_a_gap() {
    let steady = |serial, owned| shard(serial, &[(100, owned, None), (9000, owned, None)]);
    let mut index = index(vec![steady(0, (0, 49)), steady(1, (50, 99))]);
    index.chains[0].note_gain((50, 60), 1000, 8000);
    assert_eq!(spans(&index), [(100, 9000, true)], "slots that it lacks at either end are no news");
    (0..2).for_each(|_| index.chains[0].note_gain((40, 49), 1000, 8000));
    assert_eq!(spans(&index), [(100, 999, true), (1000, 1000, false), (8001, 9000, true)]);
}

#[test]
fn a_failover_keeps_the_last_write_restorable_unless_it_discards_that() {
    for (switch, end) in [(50, 860), (45, 500)] {
        let mut chain = Chain { samples: vec![(40, 500), (50, 1000)], ..chain(0, 100, 1000) };
        (chain.position.offset, chain.position.mark) = (50, Some(860));
        chain.switch("successor", switch);
        chain.distrust_from(switch);
        assert_eq!(chain.end(), end);
    }
}

#[test]
fn config_epochs_tell_whether_slots_may_have_left_and_returned() {
    let whole = vec![(100, 9000, true)];
    let pooled = vec![(100, 1000, true), (1001, 8000, false), (8001, 9000, true)];
    let gap = vec![(100, 999, true), (1000, 1000, false), (8001, 9000, true)];
    for (case, node, all, is_watched, expected) in [
        ("nothing has changed", "a", [1, 2], false, &whole),
        ("only the other shard has a new epoch", "a", [1, 7], false, &whole),
        ("a failover", "b", [3, 2], false, &whole),
        ("a failover of each shard", "b", [4, 3], false, &whole),
        ("a round trip to the other shard", "a", [4, 3], false, &pooled),
        ("a round trip to a master that has gone", "a", [4, 2], false, &gap),
        ("the same, and a failover", "b", [5, 2], false, &gap),
        ("a second election under the follower's eyes", "b", [4, 2], true, &pooled),
    ] {
        let steady = |serial, owned| shard(serial, &[(100, owned, None), (9000, owned, None)]);
        let mut index = index(vec![steady(0, (0, 49)), steady(1, (50, 99))]);
        let epochs =
            |node: &str, all: [u64; 2]| Epochs { node: node.into(), own: all[0], all: all.into() };
        index.chains[0].note_epochs(1000, Some(&epochs("a", [1, 2])), false);
        for time in (1000..=8000).step_by(if is_watched { 500 } else { 7000 }) {
            index.chains[1].note_epochs(time, Some(&epochs("c", [2, 1])), false);
        }
        assert_eq!(index.chains[0].is_watched_by(&index.chains, 8000), is_watched, "{case}");
        index.chains[0].note_epochs(8000, Some(&epochs(node, all)), is_watched);
        assert_eq!(&spans(&index), expected, "{case}");
        let holders = index.point(5000).map(|point| point.holders[0].1.len());
        assert_eq!(
            holders,
            (expected != &gap).then_some(1 + usize::from(expected == &pooled)),
            "{case}"
        );
    }
}

#[test]
fn a_slot_may_have_left_in_the_millisecond_of_its_last_sample() {
    let source = shard(0, &[(100, (0, 50), None), (200, (0, 50), None), (300, (0, 49), None)]);
    let target = shard(1, &[(100, (51, 99), None), (300, (50, 99), None)]);
    let index = index(vec![source, target]);
    assert_eq!([199, 200].map(|time| holders(&index, time, 50)), [vec![0], vec![1, 0]]);
}

#[test]
fn the_newest_point_stays_restorable_when_a_gap_follows_it() {
    let whole = [(100, (0, 99), None), (200, (0, 99), None)];
    let mut index = index(vec![shard(0, &whole)]);
    assert_eq!(index.newest(), Some(200));
    let half = [(600, (0, 49), None), (900, (0, 49), None)];
    index.chains = vec![
        shard(0, &[whole, half].concat()),
        shard(1, &[(700, (50, 99), None), (900, (50, 99), None)]),
    ];
    assert_eq!(spans(&index), [(100, 199, true), (200, 200, false), (700, 900, true)]);
    assert_eq!(index.point(200).map(|point| point.time), Some(199));
}
