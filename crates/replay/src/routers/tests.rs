//! The roster and the wait, without a node.

use super::*;

const HOME: u64 = 1;
const T: MonoMs = MonoMs(10_000);

fn record(master: &Routers, now: MonoMs) -> Option<Roster> {
    let mut record = None;
    master.log(HOME, now, false, |bytes| record = Some(Roster::decode(bytes)));
    record
}

fn listed(master: &Routers, now: MonoMs) -> Option<Vec<u64>> {
    record(master, now).map(|roster| roster.all().collect())
}

/// A replica of a master with these routers.
fn replica(routers: &[u64]) -> Routers {
    let (master, replica) = (Routers::default(), Routers::default());
    routers.iter().for_each(|id| _ = master.arrive(*id));
    replica.follow();
    replica.apply(record(&master, T));
    replica
}

fn promote(node: &Routers, is_running: bool) {
    node.serve(T, || Predecessor { is_running, had_routers: true, has_distant_routers: false });
}

#[test]
fn a_successor_waits_for_each_router_but_that_of_a_dead_master() {
    for is_running in [true, false] {
        let node = replica(&[HOME, 2, 3]);
        assert!(!node.report(2, MonoMs(T.0 - 5)), "a report may precede the promotion");
        promote(&node, is_running);
        assert!(node.holds(T, true) && !node.report(9, T));
        assert_eq!(node.report(3, T), !is_running);
        assert_eq!(node.holds(T, true), is_running);
        assert_eq!(node.report(HOME, T), is_running);
        assert!(!node.may_hold());
    }
}

#[test]
fn a_router_that_cannot_report_gets_the_whole_time_once() {
    for node in [replica(&[UNNAMED]), replica(&[])] {
        promote(&node, false);
        assert!(!node.report(UNNAMED, T) && node.holds(T + (WAIT_MS - 1), true));
        assert_eq!(node.deadline(), Some(T + WAIT_MS));
        assert!(!node.holds(T + WAIT_MS, true) && node.expire(T + WAIT_MS));
        promote(&node, false);
        assert!(!node.may_hold());
    }
}

#[test]
fn a_router_leaves_the_roster_when_it_closes_or_falls_silent_but_not_with_its_clients() {
    let master = Routers::default();
    assert_eq!(listed(&master, T), None);
    for id in [HOME, 2, 3, 4] {
        assert!(master.arrive(id));
        master.hear(id, Some(T));
    }
    assert_eq!(listed(&master, T), Some(vec![HOME, 2, 3, 4]));
    [HOME, 2, 3].into_iter().for_each(|id| master.leave(id));
    assert_eq!(listed(&master, T), None);
    master.hear(2, None);
    assert_eq!(listed(&master, T), Some(vec![HOME, 3, 4]));
    master.hear(3, Some(T + SILENT_MS));
    assert_eq!(listed(&master, T + SILENT_MS), Some(vec![HOME, 3]));
    master.hear(4, Some(T + SILENT_MS));
    master.end_home();
    assert_eq!(listed(&master, T + SILENT_MS), Some(vec![3, 4]));
    master.owe_record();
    assert_eq!(listed(&master, T + SILENT_MS), Some(vec![3, 4]));
}

#[test]
fn a_second_successor_waits_for_the_routers_that_the_first_has_not_seen() {
    let first = replica(&[2, 3]);
    assert_eq!(listed(&first, T), None, "a replica logs nothing");
    promote(&first, false);
    first.arrive(4);
    assert_eq!(listed(&first, T), Some(vec![2, 3, 4]));
    first.expire(T + WAIT_MS);
    assert_eq!(listed(&first, T + WAIT_MS), Some(vec![4]));
}

#[test]
fn a_migration_holds_publish_only_on_a_shard_without_the_subscribers() {
    for lacks_subscribers in [true, false] {
        let node = Routers::default();
        node.expect(T, &[Roster::decode(b"\xffo *1 2")], lacks_subscribers);
        assert!(node.holds(T, false) && node.holds(T, true) == lacks_subscribers);
        assert!(!node.report(1, T) && node.expire(T + WAIT_MS));
        node.renew_wait(T + 900);
        assert!(node.holds(T + 1000, false) && node.report(2, T + 1000));
        node.renew_wait(T + 2000);
        assert!(!node.may_hold());
    }
}
