//! Votes, requests for votes and epochs reach the disk before the wire.

use super::{Bench, THREE, beat, header_of, id};
use crate::bus::{Beat, Body, FORCE_ACK, OURS};
use crate::{Facts, FailoverKind, Flags, FollowWhy, Input, LogLevel, Output, SlotSet};

/// A request of a replica for the place of node 1.
fn request(bench: &mut Bench, by: u8, epoch: u64, forced: bool) {
    let conn = bench.accept(90 + epoch);
    let mut header = header_of(id(by), 1, (5001..=10_000).collect());
    header.current_epoch = epoch;
    header.master = Some(id(b'1'));
    header.flags = Flags::REPLICA;
    header.message_flags |= if forced { FORCE_ACK } else { 0 };
    bench.receive(conn, &header, &Body::AuthRequest);
}

fn votes(bench: &Bench) -> Vec<u64> {
    let acks = bench.sent.iter().filter(|(_, message)| message.body == Body::AuthAck);
    acks.map(|(_, message)| message.header.current_epoch).collect()
}

#[test]
fn a_vote_waits_for_the_disk_and_is_given_once() {
    let sibling = format!("{} 10.0.0.9:7000@17000 slave {} 0 0 1 connected\n", id(b'8'), id(b'1'));
    let mut bench = Bench::new(&(sibling + THREE));
    bench.run_ms(200);
    bench.connect_all();
    bench.instant_disk = false;
    bench.persists.clear();
    request(&mut bench, b'7', 8, true);
    assert_eq!(votes(&bench), [] as [u64; 0]);
    let (token, text, sync) = bench.persists.last().cloned().expect("saved");
    assert!(sync && text.contains("\nvars currentEpoch 8 lastVoteEpoch 8 voted "), "{text}");
    // Heartbeats go on meanwhile, and tell nothing that the disk does not know.
    bench.sent.clear();
    let conn = bench.accept(3);
    let mut other = header_of(id(b'2'), 7, (10_001..=16_383).collect());
    other.config_epoch = 2;
    bench.receive(conn, &other, &beat(Beat::Ping));
    bench.run_ms(200);
    assert!(bench.sent.iter().all(|(_, message)| message.header.current_epoch == 7));
    assert!(!bench.sent.is_empty());
    bench.input(Input::Persisted { token });
    assert_eq!(votes(&bench), [8]);
    bench.instant_disk = true;
    request(&mut bench, b'7', 8, true);
    request(&mut bench, b'7', 7, true);
    // Another replica of the same master, too soon.
    request(&mut bench, b'8', 9, true);
    assert_eq!(votes(&bench), [8]);
    bench.run_ms(4100);
    for _ in 0..4 {
        bench.run_ms(100);
        bench.connect_all();
    }
    request(&mut bench, b'7', 10, false);
    assert_eq!(votes(&bench), [8], "its master is up");
    request(&mut bench, b'7', 11, true);
    assert_eq!(votes(&bench), [8, 11]);
    request(&mut bench, b'7', 12, true);
    assert_eq!(votes(&bench), [8, 11, 12], "the same replica may ask again");
}

/// This node is a replica of 1; 2 and 3 are masters.
const REPLICA: &str = "\
    5555555555555555555555555555555555555555 10.0.0.1:7000@17000 myself,slave 1111111111111111111111111111111111111111 0 0 1 connected\n\
    1111111111111111111111111111111111111111 10.0.0.2:7000@17000 master - 0 1700000000000 1 connected 0-5000\n\
    2222222222222222222222222222222222222222 10.0.0.3:7000@17000 master - 0 1700000000000 2 connected 5001-10000\n\
    3333333333333333333333333333333333333333 10.0.0.4:7000@17000 master - 0 1700000000000 3 connected 10001-16383\n\
    vars currentEpoch 3 lastVoteEpoch 3\n";

#[test]
fn an_election_from_the_failure_to_the_news() {
    let named = "10.0.0.3:7000@17000,,nodename=two";
    let mut bench = Bench::new(&REPLICA.replace("10.0.0.3:7000@17000", named));
    bench.machine.set_facts(Facts {
        repl_offset: 9,
        has_data: true,
        followed: 1,
        ..Facts::default()
    });
    let (ip, port) = ("10.0.0.2".into(), 7000);
    assert!(bench.other.contains(&Output::Follow {
        ip,
        port,
        order: 1,
        foreign: false,
        why: FollowWhy::Same
    }));
    bench.run_ms(200);
    let conns = bench.connect_all();
    assert_eq!(conns.len(), 3);
    let (two, three) = (
        header_of(id(b'2'), 2, (5001..=10_000).collect()),
        header_of(id(b'3'), 3, (10_001..=16_383).collect()),
    );
    let (from_two, from_three) = (bench.accept(1), bench.accept(2));
    bench.instant_disk = false;
    bench.persists.clear();
    // No other replica could be better: it does not wait.
    bench.receive(from_two, &two, &Body::Fail(id(b'1')));
    let (by, about) = (id(b'2'), id(b'1'));
    let line = format!("FAIL message received from {by} (two) about {about} ()");
    assert!(bench.other.contains(&Output::Log { level: LogLevel::Notice, line }));
    let told = |(_, message): &(_, crate::bus::Message)| message.body == Body::Fail(id(b'1'));
    assert_eq!(bench.sent.iter().filter(|sent| told(sent)).count(), 3, "who votes has to know");
    for _ in 0..12 {
        bench.run_ms(100);
        bench.receive(from_two, &two, &beat(Beat::Ping));
        bench.receive(from_three, &three, &beat(Beat::Ping));
    }
    let asked =
        |bench: &Bench| bench.sent.iter().filter(|(_, m)| m.body == Body::AuthRequest).count();
    assert_eq!(asked(&bench), 0, "not before the epoch is on disk");
    let (token, text, _) = bench.persists.last().cloned().expect("saved");
    assert!(text.contains("currentEpoch 4"));
    bench.input(Input::Persisted { token });
    assert_eq!(asked(&bench), 3);
    // A vote for another epoch does not count, one of a replica neither, one twice only once.
    let with = |header: &crate::bus::Header, epoch| crate::bus::Header {
        current_epoch: epoch,
        ..header.clone()
    };
    bench.receive(from_two, &with(&two, 3), &Body::AuthAck);
    bench.receive(from_two, &with(&two, 4), &Body::AuthAck);
    bench.receive(from_two, &with(&two, 4), &Body::AuthAck);
    assert!(bench.machine.is_replica());
    bench.sent.clear();
    bench.receive(from_three, &with(&three, 4), &Body::AuthAck);
    assert!(!bench.machine.is_replica());
    assert_eq!(bench.machine.epochs().1, 4);
    assert!(!bench.other.contains(&Output::Lead), "nothing is served before it is on disk");
    assert!(bench.sent.iter().all(|(_, message)| message.header.master.is_some()));
    let (token, ..) = bench.persists.last().cloned().expect("saved");
    bench.input(Input::Persisted { token });
    assert!(bench.other.contains(&Output::Lead));
    let news = bench.sent.last().expect("told").1.header.clone();
    assert_eq!((news.master, news.config_epoch, news.slots.ranges()), (None, 4, vec![(0, 5000)]));
}

#[test]
fn who_knows_of_another_failed_master_lets_its_replica_go_first() {
    let other = format!("{} 10.0.0.8:7000@17000 slave {} 0 0 2 connected\n", id(b'8'), id(b'2'));
    let mut bench = Bench::new(&(other + REPLICA));
    bench.machine.set_facts(Facts { has_data: true, followed: 1, ..Facts::default() });
    bench.run_ms(200);
    bench.connect_all();
    let (conn, three) = (bench.accept(1), header_of(id(b'3'), 3, (10_001..=16_383).collect()));
    bench.receive(conn, &three, &Body::Fail(id(b'2')));
    bench.receive(conn, &three, &Body::Fail(id(b'1')));
    let has_asked = |bench: &Bench| bench.sent.iter().any(|(_, m)| m.body == Body::AuthRequest);
    assert!(!has_asked(&bench));
    bench.run_ms(100);
    assert!(has_asked(&bench));
}

/// The epochs in which votes were asked for.
fn elections(bench: &Bench) -> Vec<u64> {
    let requests = bench.sent.iter().filter(|(_, message)| message.body == Body::AuthRequest);
    let mut epochs: Vec<u64> = requests.map(|(_, message)| message.header.current_epoch).collect();
    epochs.dedup();
    epochs
}

/// CLUSTER FAILOVER FORCE was said, and nobody has voted. 8 is a replica of 2.
fn in_election() -> Bench {
    let other = format!("{} 10.0.0.9:7000@17000 slave {} 0 0 2 connected\n", id(b'8'), id(b'2'));
    let mut bench = Bench::new(&(other + REPLICA));
    bench.machine.set_facts(Facts { has_data: true, followed: 1, ..Facts::default() });
    bench.run_ms(200);
    bench.connect_all();
    bench.machine.failover(bench.now, FailoverKind::Force).expect("accepted");
    bench.drain();
    assert_eq!(elections(&bench), [4]);
    bench
}

#[test]
fn who_has_lost_its_epoch_asks_again() {
    let mut bench = in_election();
    let (conn, winner) = (bench.accept(1), header_of(id(b'2'), 4, (5001..=10_000).collect()));
    bench.receive(conn, &winner, &beat(Beat::Pong));
    bench.run_ms(600);
    assert_eq!(elections(&bench), [4, 5]);
}

#[test]
fn votes_that_may_be_split_are_waited_for_and_asked_again_of_who_gives_them_again() {
    for (voters, asked) in [(0, &[4][..]), (OURS, &[4, 5])] {
        let mut bench = in_election();
        let conn = bench.accept(1);
        for (digit, epoch) in [(b'1', 1), (b'2', 2), (b'3', 3)] {
            let mut master = header_of(id(digit), epoch, SlotSet::new());
            master.message_flags |= voters;
            bench.receive(conn, &master, &Body::AuthAck);
        }
        let mut rival = header_of(id(b'8'), 2, (5001..=10_000).collect());
        (rival.master, rival.current_epoch) = (Some(id(b'2')), 4);
        bench.receive(conn, &rival, &Body::AuthRequest);
        bench.run_ms(950);
        assert_eq!(elections(&bench), [4]);
        bench.run_ms(1100);
        assert_eq!(elections(&bench), asked);
    }
}

#[test]
fn a_handover_that_failed_does_not_delay_the_failover() {
    let mut bench = in_election();
    bench.run_ms(5200);
    bench.connect_all();
    let (conn, three) = (bench.accept(1), header_of(id(b'3'), 3, (10_001..=16_383).collect()));
    bench.receive(conn, &three, &Body::Fail(id(b'1')));
    assert_eq!(bench.machine.epochs().0, 5);
}

#[test]
fn a_master_that_came_back_empty_is_replaced_although_it_answers() {
    let mut bench = Bench::new(REPLICA);
    let facts = Facts { repl_offset: 9, has_data: true, followed: 1, ..Facts::default() };
    bench.machine.set_facts(facts);
    bench.run_ms(200);
    bench.connect_all();
    bench.machine.set_facts(Facts { master_is_empty: true, data_age_ms: u64::MAX, ..facts });
    bench.run_ms(1100);
    let mut sent = bench.sent.iter().map(|(_, message)| message);
    assert!(!sent.clone().any(|message| matches!(message.body, Body::Fail(_))));
    let request = sent.find(|message| message.body == Body::AuthRequest).expect("it asks");
    assert_ne!(request.header.message_flags & crate::bus::FORCE_ACK, 0);
}

/// The node replicates 2 now, and has the data of 1 still.
#[test]
fn another_masters_data_are_worth_no_vote() {
    let mut bench = Bench::new(REPLICA);
    let facts = |followed| Facts { repl_offset: 9, has_data: true, followed, ..Facts::default() };
    bench.machine.set_facts(facts(1));
    bench.run_ms(200);
    bench.connect_all();
    bench.machine.replicate(bench.now, &id(b'2'), true).expect("a master");
    bench.drain();
    let (ip, port) = ("10.0.0.3".into(), 7000);
    assert!(bench.other.contains(&Output::Follow {
        ip,
        port,
        order: 2,
        foreign: true,
        why: FollowWhy::Ordered
    }));
    let three = header_of(id(b'3'), 3, (10_001..=16_383).collect());
    // No other replica could be better: it would not wait.
    let conn = bench.accept(1);
    bench.receive(conn, &three, &Body::Fail(id(b'2')));
    let asked =
        |bench: &Bench| bench.sent.iter().filter(|(_, m)| m.body == Body::AuthRequest).count();
    bench.run_ms(300);
    assert_eq!(asked(&bench), 0, "these facts are about the old master");
    bench.machine.set_facts(Facts { has_data: false, ..facts(2) });
    bench.run_ms(300);
    assert_eq!(asked(&bench), 0, "nothing has come yet");
    bench.machine.set_facts(facts(2));
    bench.run_ms(300);
    assert!(asked(&bench) > 0);
}

#[test]
fn takeover_and_handover() {
    let mut bench = Bench::new(REPLICA);
    bench.machine.set_facts(Facts {
        repl_offset: 9,
        has_data: true,
        followed: 1,
        ..Facts::default()
    });
    let refused = bench.machine.failover(bench.now, FailoverKind::Agreed);
    assert_eq!(
        refused.unwrap_err(),
        "ERR Master is down or failed, please use CLUSTER FAILOVER FORCE"
    );
    bench.run_ms(200);
    bench.connect_all();
    bench.machine.failover(bench.now, FailoverKind::Agreed).expect("accepted");
    bench.drain();
    assert!(bench.sent.iter().any(|(_, message)| message.body == Body::MfStart));
    assert!(bench.machine.wants_offset());
    let mut master = header_of(id(b'1'), 1, (0..=5000).collect());
    (master.message_flags, master.offset) = (5, 12);
    let conn = bench.accept(1);
    bench.sent.clear();
    bench.receive(conn, &master, &beat(Beat::Ping));
    let forced = |bench: &Bench| {
        bench
            .sent
            .iter()
            .filter(|(_, m)| m.body == Body::AuthRequest && m.header.message_flags & FORCE_ACK != 0)
            .count()
    };
    assert_eq!(forced(&bench), 0);
    let facts = Facts { repl_offset: 12, has_data: true, followed: 1, ..Facts::default() };
    bench.machine.set_facts(facts);
    bench.run_ms(50);
    assert_eq!(forced(&bench), 0, "the offset may be of another history");
    bench.machine.set_facts(Facts { is_linked: true, ..facts });
    bench.run_ms(50);
    assert_eq!(forced(&bench), 3);
    bench.run_ms(6000);
    assert!(!bench.machine.wants_offset(), "timed out");
    bench.machine.failover(bench.now, FailoverKind::Takeover).expect("accepted");
    bench.drain();
    assert!(!bench.machine.is_replica() && bench.other.contains(&Output::Lead));
}

#[test]
fn a_master_hands_over() {
    let mut bench = Bench::new(THREE);
    let mut replica = header_of(id(b'7'), 5, (0..=5000).collect());
    (replica.master, replica.flags) = (Some(id(b'5')), Flags::REPLICA);
    bench.run_ms(200);
    bench.connect_all();
    let conn = bench.accept(1);
    bench.receive(conn, &replica, &Body::MfStart);
    assert!(
        !bench.other.contains(&Output::PauseWrites { pause: 1, ms: 10_000 }),
        "not its replica yet"
    );
    bench.receive(conn, &replica, &beat(Beat::Ping));
    bench.machine.set_facts(Facts { repl_offset: 77, ..Facts::default() });
    bench.sent.clear();
    bench.receive(conn, &replica, &Body::MfStart);
    assert!(bench.other.contains(&Output::PauseWrites { pause: 1, ms: 10_000 }));
    // Only when the pause is in force does the offset say where writes have stopped.
    assert!(bench.sent.iter().all(|(_, message)| message.header.message_flags & 1 == 0));
    bench.sent.clear();
    bench.machine.set_facts(Facts { repl_offset: 78, paused: Some(1), ..Facts::default() });
    bench.machine.handle_timeout(bench.now);
    bench.drain();
    let told = &bench.sent.first().expect("told at once").1.header;
    assert_eq!((told.message_flags & 1, told.offset), (1, 78));
    // The replica has won: its claim beats ours, and we follow it.
    let won = header_of(id(b'7'), 8, (0..=5000).collect());
    bench.receive(conn, &won, &beat(Beat::Pong));
    assert!(bench.other.contains(&Output::ResumeWrites) && bench.machine.is_replica());
    let told = bench.sent.iter().filter(|(_, news)| news.header.master == Some(id(b'7')));
    assert_eq!(told.count(), 3, "everybody hears of its new role");
    assert!(
        bench.other.iter().any(
            |o| matches!(o, Output::SlotsLost { delete: false, slots } if slots.len() == 5001)
        )
    );
}

#[test]
fn a_replica_ends_shard_subscriptions_of_slots_that_leave_its_master() {
    let mut bench = Bench::new(REPLICA);
    let conn = bench.accept(1);
    let claim = |bench: &mut Bench, who: u8, epoch: u64, slots: SlotSet| {
        bench.other.clear();
        bench.receive(conn, &header_of(id(who), epoch, slots), &beat(Beat::Ping));
        let lost = |output: &Output| matches!(output, Output::SlotsLost { .. });
        bench.other.iter().find(|output| lost(output)).cloned()
    };
    let moved = claim(&mut bench, b'2', 8, (100..=101).chain(5001..=10_000).collect());
    assert_eq!(moved, Some(Output::SlotsLost { slots: vec![100, 101], delete: false }));
    // Between others: none of its business.
    assert_eq!(claim(&mut bench, b'3', 9, (9000..=16_383).collect()), None);
    // All that its master had: it follows the new owner and goes on serving them.
    let rest = (0..=99).chain(102..=5000).collect();
    assert_eq!(claim(&mut bench, b'3', 10, rest), None);
    let followed = |output: &Output| matches!(output, Output::Follow { .. });
    assert!(bench.other.iter().any(followed));
}

#[test]
fn collisions_are_settled_by_the_smaller_name() {
    let mut bench = Bench::new(THREE);
    let conn = bench.accept(1);
    bench.receive(conn, &header_of(id(b'2'), 5, (10_001..=16_383).collect()), &beat(Beat::Ping));
    assert_eq!(bench.machine.epochs().1, 5, "ours is the greater name");
    let other = header_of(id(b'9'), 5, SlotSet::new());
    bench.receive(conn, &other, &beat(Beat::Meet));
    bench.run_ms(200);
    let conns = bench.connect_all();
    let handshake = *conns.last().expect("to the new node");
    bench.receive(handshake, &other, &beat(Beat::Pong));
    assert_eq!(bench.machine.epochs(), (8, 8, 3));
}

#[test]
fn a_heartbeat_from_before_an_election_does_not_undo_it() {
    let sibling =
        format!("{} 10.0.0.5:7000@17000 slave {} 0 0 1 connected\nvars", id(b'6'), id(b'1'));
    let mut bench = Bench::new(&REPLICA.replace("vars", &sibling));
    let won = header_of(id(b'6'), 4, (0..=5000).collect());
    let before = crate::bus::Header {
        master: Some(id(b'1')),
        config_epoch: 1,
        current_epoch: 3,
        ..won.clone()
    };
    for (number, header) in [(1, won), (2, before)] {
        let conn = bench.accept(number);
        bench.receive(conn, &header, &beat(Beat::Pong));
        let me = bench.machine.status().into_iter().find(|node| node.id == id(b'5'));
        assert_eq!(me.expect("it is known").master, Some(id(b'6')));
    }
}

#[test]
fn every_node_hears_of_added_slots_once_they_are_on_disk() {
    let mut bench = Bench::new(&THREE.replace("10001-16383", "10001-16382"));
    bench.run_ms(200);
    let conns = bench.connect_all();
    bench.sent.clear();
    bench.instant_disk = false;
    bench.machine.add_slots(bench.now, &[16383]).unwrap();
    bench.drain();
    assert!(bench.sent.is_empty());
    let token = bench.persists.last().unwrap().0;
    bench.input(Input::Persisted { token });
    let told = bench.sent.iter().filter(|(_, it)| it.header.slots.contains(16383));
    assert_eq!((conns.len(), Vec::from_iter(told.map(|it| it.0))), (3, conns));
}
