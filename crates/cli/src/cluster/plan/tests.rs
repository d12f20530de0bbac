//! Plans, with the numbers that redis-cli 7.0.15 printed for the same clusters, and their promises
//! over random ones.

use super::*;
use stdx::Prng;

fn slots(range: std::ops::RangeInclusive<u16>) -> BTreeSet<u16> {
    range.collect()
}

#[test]
fn a_new_cluster_on_one_host() {
    let plan = allocate(&["a"; 6], 1);
    assert_eq!(plan.masters, [(0, (0, 5460)), (1, (5461, 10922)), (2, (10923, 16383))]);
    assert_eq!(plan.replicas, [(4, 0), (5, 1), (3, 2)]);
    assert_eq!(plan.wanted, 3);
    let five = allocate(&["a"; 5], 0).masters.into_iter().map(|(_, range)| range);
    let expected = [(0, 3276), (3277, 6553), (6554, 9829), (9830, 13106), (13107, 16383)];
    assert_eq!(five.collect::<Vec<_>>(), expected);
}

#[test]
fn hosts_share_masters_and_replicas() {
    let plan = allocate(&["a", "b", "c", "a", "b", "c", "a"], 1);
    assert_eq!(plan.masters.iter().map(|(node, _)| *node).collect::<Vec<_>>(), [0, 1, 2]);
    assert_eq!((plan.replicas, plan.wanted), (vec![(4, 0), (5, 1), (6, 2), (3, 0)], 3));
    let plan = allocate(&["a", "b", "c", "a", "a", "c"], 1);
    assert_eq!(plan.replicas, [(5, 0), (4, 1), (3, 2)]);
    // Masters go to all hosts, although the first three nodes stand on one.
    let plan = allocate(&["a", "a", "a", "b", "c", "b"], 1);
    assert_eq!(plan.masters.iter().map(|(node, _)| *node).collect::<Vec<_>>(), [0, 3, 4]);
}

#[test]
fn replicas_are_kept_from_their_masters_where_that_is_possible() {
    let hosts = ["a", "b", "c", "a", "b", "c"];
    let mut pairs = [(3, 0), (4, 1), (5, 2)];
    assert_eq!(crowding(&hosts, &pairs), Crowding { with_master: 3, together: 0 });
    assert_eq!(spread([&hosts; 2], &mut pairs)[1], Crowding::default());
    let mut pairs = [(3, 0), (4, 0)];
    assert_eq!(spread([&["a"; 5]; 2], &mut pairs)[1], Crowding { with_master: 2, together: 1 });
}

#[test]
fn every_node_gets_one_role_and_every_slot_one_master() {
    let mut random = Prng::new(7);
    for _ in 0..300 {
        let count = 3 + random.below(20) as usize;
        let names = ["a", "b", "c", "d", "e"];
        let hosts: Vec<&str> = (0..count).map(|_| names[random.below(5) as usize]).collect();
        let replicas = random.below(3) as usize;
        if master_count(count, replicas) == 0 {
            continue;
        }
        let mut plan = allocate(&hosts, replicas);
        let before = crowding(&hosts, &plan.replicas);
        assert!(spread([&hosts; 2], &mut plan.replicas)[1] <= before);
        let mut all: Vec<usize> = plan.masters.iter().map(|(node, _)| *node).collect();
        all.extend(plan.replicas.iter().map(|(replica, _)| *replica));
        all.sort_unstable();
        assert_eq!(all, (0..count).collect::<Vec<_>>());
        let covered = plan.masters.iter().flat_map(|(_, (first, last))| *first..=*last);
        assert!(covered.eq(0..SLOTS));
    }
}

#[test]
fn three_equal_zones_share_each_shard_in_any_order() {
    let mut random = Prng::new(7);
    for (shards, replicas) in [(3, 1), (3, 2), (4, 2), (5, 2), (6, 1), (6, 2)].repeat(10) {
        let mut nodes: Vec<usize> = (0..shards * (replicas + 1)).collect();
        nodes.sort_by_cached_key(|_| random.next_u64());
        let zones: Vec<&str> = nodes.iter().map(|node| ["x", "y", "z"][node % 3]).collect();
        let hosts: Vec<&str> =
            nodes.iter().map(|node| ["a", "b", "c", "d", "e", "f"][node % 6]).collect();
        let mut plan = allocate_in_zones(&zones, &hosts, replicas);
        assert_eq!(
            spread([&zones, &hosts], &mut plan.replicas),
            [Crowding::default(); 2],
            "{zones:?}"
        );
        let of_masters: BTreeSet<&str> =
            plan.masters.iter().map(|(node, _)| hosts[*node]).collect();
        assert_eq!(of_masters.len(), shards);
    }
}

#[test]
fn slots_are_taken_in_proportion() {
    let (first, third) = (slots(3..=5460), slots(10923..=16383));
    let taken = take_slots(&[&first, &third], 4);
    assert_eq!(taken, [(10923, 1), (10924, 1), (10925, 1), (3, 0)]);
    assert_eq!(take_slots(&[&slots(0..=9)], 100).len(), 10);
    assert_eq!(take_slots(&[], 5), []);
}

fn weighed(masters: &[(usize, f64)]) -> Vec<Weighed> {
    masters.iter().map(|&(slots, weight)| Weighed { slots, weight }).collect()
}

#[test]
fn rebalancing_as_redis_cli_does_it() {
    let transfer = |from, to, slots| Transfer { from, to, slots };
    let cluster = [(5455, 1.0), (5455, 1.0), (5474, 1.0)];
    assert_eq!(rebalance(&weighed(&cluster), 2.0), None);
    assert_eq!(rebalance(&weighed(&cluster), 0.0), None);
    let heavy = [(5455, 2.0), (5455, 1.0), (5474, 1.0)];
    let expected = [transfer(2, 0, 1378), transfer(1, 0, 1359)];
    assert_eq!(rebalance(&weighed(&heavy), 2.0).unwrap(), expected);
    let grown = [(5455, 1.0), (0, 1.0), (5455, 1.0), (5474, 1.0)];
    let expected = [transfer(3, 1, 1378), transfer(2, 1, 1359), transfer(0, 1, 1359)];
    assert_eq!(rebalance(&weighed(&grown), 2.0).unwrap(), expected);
}

#[test]
fn rebalancing_ends_at_the_shares() {
    let mut random = Prng::new(11);
    for _ in 0..300 {
        let count = 2 + random.below(8) as usize;
        let mut masters = weighed(&vec![(0, 0.0); count]);
        for _ in 0..16384 / 64 {
            masters[random.below(count as u64) as usize].slots += 64;
        }
        masters.iter_mut().for_each(|master| master.weight = random.below(4) as f64);
        let total: f64 = masters.iter().map(|master| master.weight).sum();
        let Some(transfers) = rebalance(&masters, 2.0) else { continue };
        for Transfer { from, to, slots } in transfers {
            assert!(from != to && slots > 0);
            masters[from].slots -= slots;
            masters[to].slots += slots;
        }
        for master in &masters {
            let share = f64::from(SLOTS) / total * master.weight;
            let error = master.slots as f64 - share;
            assert!(error.abs() <= count as f64, "{master:?} of {total}");
        }
    }
}

fn holder(owns: bool, migrating: bool, importing: bool, keys: usize) -> Holder {
    Holder { owns, migrating, importing, keys }
}

#[test]
fn open_slots_are_closed_where_their_keys_are() {
    let nobody = holder(false, false, false, 0);
    // Broken off before the first key went: it goes on.
    let moving = [holder(true, true, false, 25), holder(false, false, true, 0), nobody];
    assert_eq!(close(&moving), Some(Closing::Finish { from: 0, to: 1 }));
    // Only one side knows of it.
    let gather = |owner, elected, from: &[usize]| {
        Some(Closing::Gather { owner, elected, from: from.to_vec() })
    };
    assert_eq!(close(&[holder(true, true, false, 3), nobody]), gather(0, false, &[]));
    assert_eq!(
        close(&[holder(false, false, true, 0), holder(true, false, false, 3)]),
        gather(1, false, &[0])
    );
    // Keys on both sides: most of them stay where they are.
    let half = [holder(true, true, false, 24), holder(false, false, true, 1)];
    assert_eq!(close(&half), gather(0, true, &[1]));
    let most = [holder(true, true, false, 1), holder(false, false, true, 24)];
    assert_eq!(close(&most), gather(1, true, &[0]));
    // Two owners, no owner, nobody at all.
    let two = [holder(true, false, false, 0), holder(true, false, false, 2)];
    assert_eq!(close(&two), gather(1, true, &[0]));
    assert_eq!(close(&[nobody, holder(false, false, false, 2)]), gather(1, true, &[]));
    assert_eq!(close(&[nobody, holder(false, false, true, 0)]), gather(1, true, &[]));
    assert_eq!(close(&[nobody, nobody]), None);
}

#[test]
fn ranges_of_slots() {
    assert_eq!(ranges([1, 2, 3, 5, 16383]), [(1, 3), (5, 5), (16383, 16383)]);
    assert_eq!(ranges([]), []);
}
