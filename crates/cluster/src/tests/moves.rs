//! Slots that move in one piece: what each side does, and to what a master agrees. The simulator has the
//! whole protocol (`sim/src/cluster/moves.rs`).

use super::{Bench, THREE, beat, header_of, id};
use crate::bus::{Beat, Body, CANDIDATE, FORCE_ACK, Header, MoveMessage, OURS, RETURNS, WELCOME};
use crate::{ConnId, Flags, ImportState, Input, Output, SlotSet};

fn ours(sender: u8, epoch: u64, slots: SlotSet) -> Header {
    let mut header = header_of(id(sender), epoch, slots);
    header.message_flags |= OURS | WELCOME;
    header
}

fn two() -> Header {
    ours(b'2', 2, (10_001..=16_383).collect())
}

/// Time goes by, and the others answer pings.
fn live(bench: &mut Bench, ms: u64) {
    for _ in 0..ms / 100 {
        bench.run_ms(100);
        for output in std::mem::take(&mut bench.other) {
            if let Output::Connect { conn, addr } = &output {
                let header = match addr.ip().to_string().as_str() {
                    "10.0.0.2" => ours(b'1', 1, (5001..=10_000).collect()),
                    "10.0.0.3" => two(),
                    _ => replica(),
                };
                bench.links.push((*conn, header));
                bench.input(Input::Connected { conn: *conn });
            } else {
                bench.other.push(output);
            }
        }
        for (conn, header) in bench.links.clone() {
            bench.receive(conn, &header, &beat(Beat::Pong));
        }
    }
}

/// Node 7, a replica of node 1.
fn replica() -> Header {
    let mut replica = ours(b'7', 1, (5001..=10_000).collect());
    (replica.master, replica.flags) = (Some(id(b'1')), Flags::REPLICA);
    replica
}

/// The masters' answers let it serve its slots, or not.
#[test]
fn a_master_that_was_away_serves_when_a_majority_lets_it() {
    let mut bench = Bench::new(THREE);
    live(&mut bench, 200);
    let welcoming = bench.links.clone();
    bench.links.iter_mut().for_each(|(_, header)| header.message_flags &= !WELCOME);
    live(&mut bench, 3000);
    assert!(!bench.machine.is_ok());
    let asks =
        |(_, message): &(_, crate::bus::Message)| message.header.message_flags & RETURNS != 0;
    assert!(bench.sent.iter().any(asks));
    bench.links = welcoming;
    live(&mut bench, 300);
    assert!(bench.machine.is_ok());
    bench.sent.clear();
    live(&mut bench, 1500);
    assert!(!bench.sent.iter().any(asks));
}

/// Node 5 has 0-5000, node 1 5001-10000, node 2 the rest; all are of our kind, and can be reached.
fn bench() -> (Bench, ConnId, ConnId) {
    let conf = THREE.replace(" [100->-1111111111111111111111111111111111111111]", "");
    let mut bench =
        Bench::new(&conf.replace(" [6000-<-1111111111111111111111111111111111111111]", ""));
    live(&mut bench, 200);
    let (one, other) = (bench.accept(1), bench.accept(2));
    bench.receive(one, &ours(b'1', 1, (5001..=10_000).collect()), &beat(Beat::Ping));
    bench.receive(other, &two(), &beat(Beat::Ping));
    live(&mut bench, 2500);
    assert!(bench.machine.is_ok());
    bench.sent.clear();
    (bench, one, other)
}

fn told(bench: &Bench) -> Vec<MoveMessage> {
    let messages = bench.sent.iter().filter_map(|(_, message)| match &message.body {
        Body::Module { module, kind, data } => MoveMessage::of(*module, *kind, data),
        _ => None,
    });
    messages.collect()
}

fn claim(epoch: u64, base: u64, refused: u64, slots: &SlotSet) -> Body {
    let (id, slots) = (id(b'e'), slots.clone());
    MoveMessage::Claim { id, epoch, base, refused, slots }.body()
}

#[test]
fn a_hold_ends_with_the_ballot_of_its_sync_record() {
    let (mut bench, ..) = bench();
    let shard = bench.machine.sync_peers()[id(b'5').as_str()].shard.clone();
    let lead = |bench: &mut Bench, epoch, version| {
        let mut record = membership::Record { version, ..Default::default() };
        record.ballot.epoch = epoch;
        let state = crate::ShardState {
            shard: shard.clone(),
            is_on: true,
            record: Some(record),
            leads: true,
            is_serving: true,
            ..Default::default()
        };
        bench.machine.set_shard_state(bench.now, state);
        bench.machine.serves(150)
    };
    assert!(lead(&mut bench, 1, 0));
    bench.machine.hold_slots(bench.now, id(b'e'), &(100..=200).collect(), &id(b'1')).unwrap();
    assert!(!lead(&mut bench, 1, 1));
    assert!(lead(&mut bench, 3, 0));
}

#[test]
fn the_record_of_a_former_shard_does_not_undo_cluster_replicate() {
    let (mut bench, ..) = bench();
    let shard = bench.machine.sync_peers()[id(b'5').as_str()].shard.clone();
    bench.machine.del_slots(bench.now, &(0..=5000).collect::<Vec<_>>()).unwrap();
    assert_eq!(bench.machine.sync_peers()[id(b'2').as_str()].shard, "", "not heard yet");
    bench.machine.replicate(bench.now, &id(b'2'), true).unwrap();
    let state = crate::ShardState { shard, is_on: true, leads: true, ..Default::default() };
    bench.machine.set_shard_state(bench.now, state);
    assert!(bench.machine.me().is_replica());
}

#[test]
fn a_source_holds_gives_and_lets_go() {
    let (mut bench, one, _) = bench();
    let (name, slots) = (id(b'e'), (100..=200).collect::<SlotSet>());
    let held = |bench: &Bench| bench.machine.routes(crate::EndpointType::Ip).is_held(150);
    assert!(bench.machine.give_slots(bench.now, &name).is_err(), "not held yet");
    let foreign = (5000..=5001).collect();
    assert!(bench.machine.hold_slots(bench.now, name, &foreign, &id(b'1')).is_err());
    bench.machine.hold_slots(bench.now, name, &slots, &id(b'1')).expect("held");
    assert!(held(&bench) && !bench.machine.serves(150) && bench.machine.serves(99));
    // A target that says nothing more gets nothing.
    live(&mut bench, 3200);
    assert!(!held(&bench) && bench.machine.serves(150));
    assert!(bench.machine.give_slots(bench.now, &name).is_err());

    bench.machine.hold_slots(bench.now, name, &slots, &id(b'1')).expect("held again");
    bench.instant_disk = false;
    assert_eq!(bench.machine.give_slots(bench.now, &name), Ok(5));
    assert!(bench.machine.unsaved().is_some());
    bench.drain();
    let (token, text, _) = bench.persists.last().cloned().expect("saved");
    assert!(text.contains(" given eeee") && text.contains(":5:100-200"), "{text}");
    bench.input(Input::Persisted { token });
    bench.instant_disk = true;
    // Whatever happens now, they are not served before somebody has claimed them.
    let mut restarted = Bench::new(&text);
    restarted.run_ms(3000);
    assert!(!restarted.machine.serves(150));
    live(&mut bench, 1500);
    assert!(!held(&bench) && !bench.machine.serves(150), "refused now, instead of waiting");
    assert!(told(&bench).contains(&MoveMessage::Ask { id: name, slots: slots.clone() }));
    let claimed = ours(b'1', 8, (100..=200).chain(5001..=10_000).collect());
    bench.receive(one, &claimed, &beat(Beat::Pong));
    let lost = Output::SlotsLost { slots: (100..=200).collect(), delete: true };
    assert!(bench.other.contains(&lost));
    bench.run_ms(200);
    assert_eq!(bench.machine.open_moves(), 0);
    let text = &bench.persists.last().expect("saved").1;
    assert!(!text.contains(" given ") && text.contains(" 0-99 201-5000"), "{text}");
}

#[test]
fn a_source_claims_back_what_the_target_does_not_want() {
    let (mut bench, one, other) = bench();
    let (name, slots) = (id(b'e'), (100..=200).collect::<SlotSet>());
    bench.machine.hold_slots(bench.now, name, &slots, &id(b'1')).expect("held");
    bench.machine.give_slots(bench.now, &name).expect("given");
    bench.drain();
    // It agrees to the target's claim, as everybody does.
    let mut claimer = ours(b'1', 1, (5001..=10_000).collect());
    claimer.current_epoch = 9;
    bench.receive(one, &claimer, &claim(9, 5, 0, &slots));
    assert_eq!(told(&bench), [MoveMessage::Agreed { id: name, epoch: 9 }]);
    bench.sent.clear();
    bench.receive(one, &claimer, &MoveMessage::Unknown { id: name }.body());
    let claims: Vec<_> = told(&bench);
    let [MoveMessage::Claim { epoch: 10, base: 5, refused: 9, .. }, _] = &claims[..] else {
        panic!("two masters are asked: {claims:?}");
    };
    let (to_replica, _) = bench.links.iter().find(|(_, it)| it.master.is_some()).expect("a link");
    let is_told =
        bench.sent.iter().any(|(conn, it)| conn == to_replica && it.header.current_epoch == 10);
    assert!(is_told, "the target's replica would ask for votes in the claim's epoch");
    assert!(!bench.machine.serves(150));
    bench.receive(other, &two(), &MoveMessage::Agreed { id: name, epoch: 9 }.body());
    assert!(!bench.machine.serves(150), "an answer to something else");
    bench.receive(other, &two(), &MoveMessage::Agreed { id: name, epoch: 10 }.body());
    assert!(bench.machine.serves(150));
    assert_eq!(bench.machine.epochs().1, 10);
}

#[test]
fn a_target_copies_claims_and_serves() {
    let (mut bench, one, other) = bench();
    let (name, slots) = (id(b'e'), (5001..=6000).collect::<SlotSet>());
    let refused = |bench: &mut Bench, slots: &[u16]| {
        let slots = slots.iter().copied().collect();
        bench.machine.begin_import(bench.now, name, &slots).expect_err("refused")
    };
    assert_eq!(refused(&mut bench, &[5000]), "ERR this node has slot 5000 already");
    assert_eq!(
        refused(&mut bench, &[10_000, 10_001]),
        "ERR the slots belong to different source nodes"
    );
    assert_eq!(bench.machine.begin_import(bench.now, name, &slots), Ok(id(b'1')));
    assert_eq!(refused(&mut bench, &[6000]), "ERR some of the slots are already migrating");
    bench.drain();
    let ordered =
        |o: &Output| matches!(o, Output::Import { port: 7000, ip, .. } if ip == "10.0.0.2");
    assert!(bench.other.iter().any(ordered));
    let state = |bench: &Bench| bench.machine.import_state(&name);
    assert_eq!(state(&bench), ImportState::Copying { agreed: false });
    bench.machine.ask_masters(bench.now, &name);
    bench.drain();
    assert_eq!(told(&bench).len(), 2);
    bench.receive(other, &two(), &MoveMessage::Agreed { id: name, epoch: 0 }.body());
    assert_eq!(state(&bench), ImportState::Copying { agreed: true });
    bench.sent.clear();
    bench.instant_disk = false;
    bench.machine.claim_import(bench.now, &name, 1).expect("claimed");
    bench.drain();
    assert_eq!(told(&bench), [], "not before the epoch is on disk");
    let (token, ..) = bench.persists.last().cloned().expect("saved");
    bench.input(Input::Persisted { token });
    assert_eq!(told(&bench).len(), 2);
    bench.receive(other, &two(), &MoveMessage::Agreed { id: name, epoch: 8 }.body());
    assert_eq!(state(&bench), ImportState::Claiming);
    assert!(!bench.machine.serves(5500), "not before that is on disk");
    let (token, ..) = bench.persists.last().cloned().expect("saved");
    bench.input(Input::Persisted { token });
    assert_eq!(state(&bench), ImportState::Won);
    assert!(bench.machine.serves(5500) && bench.machine.epochs().1 == 8);
    let news = &bench.sent.last().expect("everybody is told").1.header;
    assert!(news.slots.contains(5500) && news.config_epoch == 8);
    bench.machine.end_import(bench.now, &name);
    // A move that fails is disowned from then on, and its copy found after a crash.
    bench.instant_disk = true;
    let more = (6001..=6100).collect();
    bench.machine.begin_import(bench.now, name, &more).expect("begun");
    bench.drain();
    let text = bench.persists.last().expect("saved").1.clone();
    let mut restarted = Bench::new(&text);
    let lost = Output::DropCopy { id: name, slots: (6001..=6100).collect() };
    assert!(std::mem::take(&mut restarted.other).contains(&lost));
    bench.sent.clear();
    let ask = MoveMessage::Ask { id: name, slots: more }.body();
    bench.receive(one, &ours(b'1', 1, (6001..=10_000).collect()), &ask);
    assert_eq!(told(&bench), [], "it is still wanted");
    bench.machine.stop_import(bench.now, &name);
    bench.receive(one, &ours(b'1', 1, (6001..=10_000).collect()), &ask);
    assert_eq!(told(&bench), [MoveMessage::Unknown { id: name }]);
}

#[test]
fn slots_are_offered_and_taken_or_not() {
    let (mut bench, one, other) = bench();
    let name = id(b'e');
    // From this node, which has the slots up to 5000.
    let offer = |bench: &mut Bench, slots: SlotSet, to: u8| {
        let offered = bench.machine.offer_slots(bench.now, name, &slots, &id(to));
        bench.drain();
        offered
    };
    let own: SlotSet = (100..=200).collect();
    assert_eq!(offer(&mut bench, own.clone(), b'1'), Ok(()));
    assert_eq!(told(&bench), [MoveMessage::Offer { id: name, slots: own.clone() }]);
    let refused = offer(&mut bench, [5001].into_iter().collect(), b'1');
    assert_eq!(refused.expect_err("refused"), "ERR this node does not own these slots");
    assert!(offer(&mut bench, own, b'd').is_err_and(|why| why.contains("another master")));
    let why = "ERR the cluster is down".to_string();
    let declined = MoveMessage::Declined { id: name, why: why.clone() };
    bench.receive(other, &two(), &declined.body());
    assert!(bench.other.contains(&Output::MoveDeclined { id: name, why }));
    // To this node: it begins as if somebody had ordered it here.
    bench.sent.clear();
    let theirs = ours(b'1', 1, (5001..=10_000).collect());
    let slots: SlotSet = (5001..=6000).collect();
    bench.receive(one, &theirs, &MoveMessage::Offer { id: name, slots }.body());
    assert_eq!(bench.machine.import_state(&name), ImportState::Copying { agreed: false });
    let ordered = |o: &Output| matches!(o, Output::Import { from, .. } if *from == id(b'1'));
    assert!(bench.other.iter().any(ordered));
    assert_eq!(told(&bench), []);
    for wrong in [5500, 10_001] {
        bench.sent.clear();
        let slots = [wrong].into_iter().collect();
        bench.receive(one, &theirs, &MoveMessage::Offer { id: id(b'f'), slots }.body());
        assert!(matches!(&told(&bench)[..], [MoveMessage::Declined { .. }]), "{wrong}");
    }
}

#[test]
fn a_master_helps_one_node_to_a_slot() {
    let (mut bench, one, other) = bench();
    let slots: SlotSet = (6000..=6100).collect();
    let agreed = |bench: &mut Bench, conn, header: &Header, body: &Body| {
        bench.sent.clear();
        bench.receive(conn, header, body);
        !told(bench).is_empty()
    };
    // Node 7, a replica of node 1, has got this node's vote for all slots of node 1.
    let replica = replica();
    let from_replica = bench.accept(3);
    bench.receive(from_replica, &replica, &beat(Beat::Ping));
    let request = Header {
        current_epoch: 8,
        message_flags: replica.message_flags | CANDIDATE | FORCE_ACK,
        ..replica.clone()
    };
    bench.receive(from_replica, &request, &Body::AuthRequest);
    assert_eq!(bench.machine.epochs().2, 8, "voted");
    // Node 1 is back, and may not serve before it is known whether the replica has won.
    let mut back = ours(b'1', 1, (5001..=10_000).collect());
    back.message_flags |= RETURNS;
    let lets = |bench: &mut Bench| {
        bench.sent.clear();
        bench.receive(one, &back, &beat(Beat::Ping));
        let pong = bench.sent.iter().find(|(conn, _)| *conn == one);
        pong.expect("an answer").1.header.message_flags & WELCOME != 0
    };
    assert!(!lets(&mut bench));
    let two = |epoch| Header { current_epoch: epoch, ..two() };
    assert!(!agreed(&mut bench, other, &two(9), &claim(9, 1, 0, &slots)));
    assert!(!agreed(&mut bench, other, &two(9), &claim(0, 1, 0, &slots)), "nor would it");
    let far = claim(9, 1, 0, &(5000..=5000).collect());
    assert!(!agreed(&mut bench, other, &two(9), &far), "its own slots it has not given");
    // It has lost the election.
    let lost = Header { current_epoch: 9, ..replica.clone() };
    bench.receive(from_replica, &lost, &beat(Beat::Ping));
    assert!(lets(&mut bench));
    assert!(agreed(&mut bench, other, &two(9), &claim(0, 1, 0, &slots)));
    assert!(agreed(&mut bench, other, &two(9), &claim(9, 1, 0, &slots)));
    let text = &bench.persists.last().expect("saved").1;
    assert!(text.contains(" agreed eeee"), "{text}");
    // Now the replica gets no vote for them, and the source only with a word of the other.
    live(&mut bench, 4100);
    bench.receive(other, &two(9), &beat(Beat::Ping));
    let again = Header { current_epoch: 10, ..request.clone() };
    bench.receive(from_replica, &again, &Body::AuthRequest);
    assert_eq!(bench.machine.epochs().2, 9, "no vote since it has agreed");
    let source = Header { current_epoch: 11, ..ours(b'1', 1, (5001..=10_000).collect()) };
    assert!(!agreed(&mut bench, one, &source, &claim(11, 1, 0, &slots)));
    assert!(agreed(&mut bench, one, &source, &claim(11, 1, 9, &slots)));
    assert!(!agreed(&mut bench, other, &two(12), &claim(12, 1, 0, &slots)));
    // What has an owner with a greater epoch is told.
    bench.receive(one, &ours(b'1', 11, (5001..=10_000).collect()), &beat(Beat::Ping));
    bench.sent.clear();
    bench.receive(other, &two(12), &claim(12, 1, 0, &slots));
    let told = &bench.sent.last().expect("an answer").1.body;
    assert!(matches!(told, Body::Update { config_epoch: 11, .. }), "{told:?}");
}
