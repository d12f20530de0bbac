//! A process that has ended is found out by its connections.

use super::{Bench, header_of, id};
use crate::bus::{Beat, Body, OPEN_SLOTS, OURS, Report};
use crate::{ConnId, Flags, Input, Output};

/// This node, 1 and 2 are masters; 3 is a replica of 1; 2 has none.
const MASTERS: &str = "\
    5555555555555555555555555555555555555555 10.0.0.1:7000@17000 myself,master - 0 0 3 connected 0-5000\n\
    1111111111111111111111111111111111111111 10.0.0.2:7000@17000 master - 0 1700000000000 1 connected 5001-10000\n\
    2222222222222222222222222222222222222222 10.0.0.3:7000@17000 master - 0 1700000000000 2 connected 10001-16383\n\
    3333333333333333333333333333333333333333 10.0.0.4:7000@17000 slave 1111111111111111111111111111111111111111 0 1700000000000 1 connected\n\
    vars currentEpoch 3 lastVoteEpoch 3\n";

fn flags(bench: &Bench, digit: u8) -> Flags {
    let all = bench.machine.status();
    all.iter().find(|node| node.id == id(digit)).expect("known").flags
}

/// All links stand, and 3 is ready to replace 1; the numbers of those to 1 and 2.
fn linked() -> (Bench, ConnId, ConnId) {
    let mut bench = Bench::new(MASTERS);
    bench.run_ms(200);
    let conns = bench.connect_all();
    assert_eq!(conns.len(), 3);
    let mut replica = header_of(id(b'3'), 1, (5001..=10_000).collect());
    (replica.master, replica.message_flags) = (Some(id(b'1')), OURS);
    let extensions = vec![Report { saw_crash: true, ..Report::default() }.extension()];
    bench.receive(
        conns[2],
        &replica,
        &Body::Heartbeat { beat: Beat::Pong, gossip: Vec::new(), extensions },
    );
    (bench, conns[0], conns[1])
}

/// Refuses what the machine connects to, for so long.
fn refuse_all(bench: &mut Bench, ms: u64) {
    for _ in 0..ms / 50 {
        for output in std::mem::take(&mut bench.other) {
            if let Output::Connect { conn, .. } = output {
                bench.input(Input::ConnectFailed { conn });
            }
        }
        bench.run_ms(50);
    }
}

#[test]
fn a_master_that_refuses_is_failing_long_before_the_time_out() {
    let (mut bench, one, two) = linked();
    bench.input(Input::Closed { conn: one });
    assert!(bench.other.iter().any(|output| matches!(output, Output::Connect { .. })), "at once");
    refuse_all(&mut bench, 100);
    assert!(!flags(&bench, b'1').has(Flags::PFAIL), "it may be started again");
    bench.sent.clear();
    refuse_all(&mut bench, 300);
    assert!(flags(&bench, b'1').has(Flags::PFAIL));
    let ping = |body: &Body| matches!(body, Body::Heartbeat { beat: Beat::Ping, gossip, .. } if gossip.iter().any(|about| about.id == id(b'1')));
    assert!(bench.sent.iter().any(|(conn, message)| *conn == two && ping(&message.body)));
}

#[test]
fn one_that_is_back_or_that_nobody_could_replace_is_left_to_the_time_out() {
    let (mut bench, one, two) = linked();
    bench.input(Input::Closed { conn: one });
    refuse_all(&mut bench, 100);
    bench.run_ms(100);
    bench.connect_all();
    bench.run_ms(500);
    assert!(!flags(&bench, b'1').has(Flags::PFAIL));
    bench.input(Input::Closed { conn: two });
    refuse_all(&mut bench, 1000);
    assert!(!flags(&bench, b'2').has(Flags::PFAIL));
    let header = header_of(id(b'1'), 1, (5001..=10_000).collect());
    let conn = bench.accept(1);
    bench.receive(conn, &header, &super::beat(Beat::Ping));
    refuse_all(&mut bench, 2000);
    assert!(flags(&bench, b'2').has(Flags::PFAIL));
}

#[test]
fn a_peer_that_closes_every_connection_is_alive_and_is_not_flooded() {
    let (mut bench, one, _) = linked();
    bench.input(Input::Closed { conn: one });
    let mut attempts = 0;
    for _ in 0..30 {
        while let [conn] = bench.connect_all()[..] {
            attempts += 1;
            assert!(attempts < 12);
            bench.input(Input::Closed { conn });
        }
        bench.run_ms(50);
    }
    assert!(attempts > 5 && !flags(&bench, b'1').has(Flags::PFAIL));
}

#[test]
fn open_slots_are_told_once_for_many() {
    let (mut bench, one, _) = linked();
    bench.sent.clear();
    for slot in 0..3 {
        for order in [crate::SetSlot::Migrating(id(b'1')), crate::SetSlot::Stable] {
            bench.machine.set_slot(bench.now, slot, order, 0).expect("allowed");
            bench.run_ms(100);
        }
    }
    bench.run_ms(600);
    let news = bench.sent.iter().filter(|(conn, message)| {
        *conn == one && matches!(message.body, Body::Heartbeat { beat: Beat::Pong, .. })
    });
    let told: Vec<u8> = news.map(|(_, news)| news.header.message_flags & OPEN_SLOTS).collect();
    assert_eq!(told, [OPEN_SLOTS, 0]);
}

#[test]
fn a_crash_with_a_quick_restart_is_no_false_alarm() {
    for has_crashed in [true, false] {
        let (mut bench, one, two) = linked();
        bench.machine.set_auto_timeout(true);
        let answer =
            |bench: &mut Bench, digit, epoch, slots: std::ops::RangeInclusive<u16>, conn| {
                let header = header_of(id(digit), epoch, slots.collect());
                bench.receive(conn, &header, &super::beat(Beat::Pong));
            };
        // Runs until a ping has gone out on this connection.
        let await_ping = |bench: &mut Bench, conn| {
            bench.sent.clear();
            while bench.sent.iter().all(|(to, _)| *to != conn) {
                bench.run_ms(50);
            }
        };
        answer(&mut bench, b'1', 1, 5001..=10_000, one);
        await_ping(&mut bench, one);
        if has_crashed {
            bench.input(Input::Closed { conn: one });
        }
        refuse_all(&mut bench, 700);
        let inbound = bench.accept(1);
        answer(&mut bench, b'1', 1, 5001..=10_000, inbound);

        answer(&mut bench, b'2', 2, 10_001..=16_383, two);
        await_ping(&mut bench, two);
        bench.run_ms(700);
        assert_eq!(flags(&bench, b'2').has(Flags::PFAIL), has_crashed);
    }
}
