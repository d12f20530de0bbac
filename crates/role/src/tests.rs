//! The role machine's rules, and its invariants under random inputs.

use crate::*;
use stdx::{MonoMs, Prng};

const UNCONFIRMED: Writes = Writes::Hold(Hold::Unconfirmed);
const REPLICA: Writes = Writes::Refuse(Refusal::Replica);

fn at(host: &str) -> Endpoint {
    Endpoint { host: host.into(), port: 6379 }
}

fn assigned(master: &str) -> Assignment {
    Assignment { configured: None, role: Some(at(master)), address: [10, 0, 0, 2].into() }
}

/// A configured master that the sentinels have made a replica.
fn demoted() -> Boot {
    Boot {
        port: 6379,
        remember: Remember::Always,
        record: Record { assignment: Some(assigned("10.0.0.3")), watched: true },
        has_same_address: true,
        ..Boot::default()
    }
}

fn told(message: Message) -> Input {
    Input::Told { message, is_linked: false }
}

fn watch() -> Input {
    told(Message::Watch {
        node: String::new(),
        group: Some("a".repeat(40)),
        hold_ms: 5000,
        peers: vec![at("b")],
    })
}

fn superseded() -> Input {
    Input::Superseded { address: "b".into(), cluster_hold_ms: 4000 }
}

struct Rig {
    role: RoleMachine,
    now: MonoMs,
}

/// A configured replica of `b` that was told to follow another master.
fn repointed() -> Boot {
    let mut boot = Boot { configured: Some(at("b")), ..demoted() };
    boot.record.assignment.as_mut().unwrap().configured = Some(at("b"));
    boot
}

impl Rig {
    fn start(boot: Boot) -> Rig {
        let mut rig = Rig { role: RoleMachine::new(MonoMs(1), GuardMode::Auto), now: MonoMs(1) };
        rig.feed(Input::Start(boot));
        rig.feed(Input::Loaded { has_keys: false });
        rig
    }

    fn watched_master() -> Rig {
        let mut rig = Rig::start(Boot::default());
        rig.feed(Input::SentinelSeen { is_direct: true });
        rig
    }

    fn outputs(&mut self) -> Vec<Output> {
        std::iter::from_fn(|| self.role.poll_output()).collect()
    }

    fn feed(&mut self, input: Input) -> Vec<Output> {
        self.role.handle_input(self.now, input).unwrap();
        self.outputs()
    }

    /// Runs timers only when the machine asks for it.
    fn wait(&mut self, ms: u64) -> Vec<Output> {
        let end = self.now + ms;
        while let Some(due) = self.role.poll_timeout().filter(|due| *due <= end) {
            self.now = self.now.max(due);
            self.role.handle_timeout(self.now, TimeoutFacts::default());
            assert!(self.role.poll_timeout().is_none_or(|next| next > self.now));
        }
        self.now = end;
        self.outputs()
    }
}

#[test]
fn a_truncated_record_never_names_another_role() {
    let record = demoted().record;
    let text = record.text();
    assert_eq!(Record::parse(&text), record);
    assert_eq!(Record::parse(&text.replace('\n', "\r\n")), record);
    for end in 0..text.len() {
        let read = Record::parse(&text[..end]).assignment;
        assert!(read.is_none() || read == record.assignment, "{end}");
    }
}

#[test]
fn format_1_is_read() {
    let text = "# x\nconfigured master\nrole replicaof 10.0.0.3 6379\naddress 10.0.0.2\n";
    assert_eq!(Record::parse(text), Record { watched: false, ..demoted().record });
}

#[test]
fn the_recorded_role_needs_the_same_configuration_and_address() {
    let master_of = |boot| Rig::start(boot).role.master().cloned();
    assert_eq!(master_of(demoted()), Some(at("10.0.0.3")));
    assert_eq!(master_of(Boot { configured: Some(at("b")), ..demoted() }), Some(at("b")));
    assert_eq!(master_of(Boot { has_same_address: false, ..demoted() }), None);
    assert_eq!(master_of(Boot { remember: Remember::Never, ..demoted() }), None);
    let record = Record { assignment: Some(assigned("10.0.0.2")), watched: false };
    assert_eq!(master_of(Boot { record: record.clone(), ..demoted() }), None);
    assert_eq!(master_of(Boot { record, port: 6380, ..demoted() }), Some(at("10.0.0.2")));
}

#[test]
fn no_timer_promotes_a_replica_or_gives_up_its_data() {
    let mut rig = Rig::start(Boot { has_same_address: false, ..repointed() });
    assert_eq!(rig.wait(4_000_000), []);
    assert!(rig.role.awaits_decision());

    let mut rig = Rig::start(repointed());
    assert_eq!(rig.wait(14_999), []);
    assert!(rig.wait(1).ends_with(&[Output::Follow(at("b"), Demotion::Ordered), Output::KeepData]));

    let mut rig = Rig::start(demoted());
    rig.wait(3_600_000);
    assert_eq!(rig.role.writes(), REPLICA);
    assert!(!rig.role.record().watched);

    let mut rig = Rig::start(demoted());
    rig.feed(Input::SentinelSeen { is_direct: true });
    assert_eq!(rig.wait(4_000_000), []);
    assert_eq!((rig.role.writes(), rig.role.record()), (REPLICA, &demoted().record));
}

#[test]
fn outside_a_container_only_a_watched_node_records_its_role() {
    let mut rig = Rig::start(Boot { remember: Remember::WhenWatched, ..Boot::default() });
    let rewritten = Input::Rewritten([10, 0, 0, 2].into());
    rig.feed(Input::ReplicaOf(at("10.0.0.3")));
    assert_eq!(rig.feed(rewritten.clone()), []);
    rig.feed(Input::SentinelSeen { is_direct: true });
    assert_eq!(rig.feed(rewritten), [Output::Persist]);
    assert_eq!(rig.role.record(), &demoted().record);
    assert!(rig.feed(Input::ReplicaOfNoOne).contains(&Output::Persist));
    assert_eq!(rig.role.record().assignment, None);
}

#[test]
fn a_stall_holds_writes_for_two_to_ten_seconds() {
    let mut rig = Rig::watched_master();
    rig.feed(told(Message::Replaced));
    rig.feed(Input::Stalled(1500));
    assert_eq!(rig.role.writes(), Writes::Serve);
    for (is_replaced, seconds) in [(false, 2), (true, 10)] {
        rig.feed(Input::Stalled(1501));
        for _ in 0..seconds {
            assert_eq!(rig.role.writes(), UNCONFIRMED);
            if is_replaced {
                rig.feed(told(Message::Replaced));
            }
            rig.wait(1000);
        }
        assert_eq!(rig.role.writes(), Writes::Serve);
    }
}

#[test]
fn an_empty_master_refuses_writes_until_it_is_confirmed() {
    let mut rig = Rig::watched_master();
    let report = Input::ReportedEmpty { by_replica: true, continues_history: false };
    let blank = Input::SyncRequested { is_blank: true, would_lose_data: false };
    rig.feed(report.clone());
    rig.wait(100_000);
    assert_eq!(rig.role.writes(), Writes::Refuse(Refusal::CameBackEmpty));
    assert!(rig.role.handle_input(rig.now, blank.clone()).is_err());
    for input in [Input::ReplicaOfNoOne, report, blank] {
        rig.feed(input);
        assert_eq!(rig.role.writes(), Writes::Serve);
    }
}

#[test]
fn a_sentinels_switchover_holds_forwards_and_then_closes() {
    let mut rig = Rig::watched_master();
    rig.feed(Input::SwitchoverBegun { by_sentinel: true });
    assert_eq!(rig.role.writes(), Writes::Hold(Hold::Draining));
    rig.feed(Input::TargetReady(at("b")));
    assert!(rig.role.handle_input(rig.now, Input::ReplicaOfNoOne).is_err());
    rig.feed(Input::TargetAccepted { may_forward: true, clients_listen: false });
    assert_eq!(rig.wait(1), [Output::ForwardHeld { leaving: false }]);
    rig.feed(Input::ReplicaOf(at("b")));
    assert_eq!(rig.role.writes(), Writes::Forward);
    let mut outputs = rig.wait(320);
    outputs.dedup();
    let expected = [
        Output::NotifyMoved,
        Output::DismissClients,
        Output::ForwardHeld { leaving: true },
        Output::CloseClients,
        Output::SwitchoverEnded,
    ];
    assert_eq!((&outputs[..], rig.role.writes()), (&expected[..], REPLICA));
}

#[test]
fn a_master_that_shuts_down_asks_each_sentinel_once() {
    let rig = Rig::watched_master();
    let mut handover = Handover::new(Via::Sentinel, MonoMs(5000));
    let mut step = |ms, candidates: &[u8]| {
        let (is_aborted, has_replica, has_online_replica) = (false, true, true);
        let facts = HandoverFacts { candidates, is_aborted, has_replica, has_online_replica };
        handover.step(MonoMs(ms), &rig.role, &facts)
    };
    assert_eq!(step(0, &[1, 2, 3]), HandoverStep::Ask(1));
    assert_eq!(step(1199, &[1, 2, 3]), HandoverStep::Wait);
    assert_eq!(step(1200, &[1, 2, 3]), HandoverStep::Ask(2));
    assert_eq!(step(1201, &[1, 3]), HandoverStep::Ask(3));
    assert_eq!(step(2401, &[1, 3]), HandoverStep::Done);
}

#[test]
fn only_the_abrupt_loss_of_every_link_holds_writes() {
    let lose_links = |between: &dyn Fn(&mut Rig) -> Vec<Output>| {
        let mut rig = Rig::watched_master();
        rig.feed(watch());
        rig.feed(Input::LinkLost { was_replica: true, is_last: false });
        between(&mut rig);
        rig.feed(Input::LinkLost { was_replica: false, is_last: true });
        rig
    };
    assert_eq!(lose_links(&|rig| rig.wait(1001)).role.writes(), Writes::Serve);
    assert_eq!(
        lose_links(&|rig| rig.feed(told(Message::Goodbye(String::new())))).role.writes(),
        Writes::Serve
    );

    let mut rig = lose_links(&|rig| rig.wait(10));
    rig.feed(told(Message::Confirm("another node".into())));
    rig.wait(4999);
    assert_eq!(rig.role.writes(), UNCONFIRMED);
    rig.wait(1);
    assert_eq!(rig.role.writes(), Writes::Serve);

    let mut rig = lose_links(&|rig| rig.wait(10));
    rig.feed(told(Message::Confirm(String::new())));
    assert_eq!(rig.role.writes(), Writes::Serve);
}

#[test]
fn a_stopped_master_serves_again_by_itself_only_under_redis_sentinels() {
    let replaced = Writes::Refuse(Refusal::Replaced);
    for (contact, outcome) in
        [(watch(), replaced), (Input::SentinelSeen { is_direct: true }, Writes::Serve)]
    {
        let mut rig = Rig::watched_master();
        rig.feed(superseded());
        rig.wait(1_000_000);
        rig.feed(contact);
        rig.wait(29_999);
        assert_eq!(rig.role.writes(), replaced);
        rig.wait(1);
        assert_eq!(rig.role.writes(), outcome);
    }
}

#[test]
fn a_replica_takes_data_only_from_its_group_unless_it_is_told_to() {
    let master = |node: &str, group: Option<&str>, is_replacement| Introduction {
        appointment: None,
        restored: None,
        fork: Some((node.repeat(40), 7)),
        promotions: 2,
        node: node.repeat(40),
        group: group.map(|id| id.repeat(40)),
        is_replacement,
    };
    let mut rig = Rig::start(demoted());
    rig.feed(Input::Synced { master: Some(master("1", Some("a"), false)), is_full: true });
    let expected = rig.role.expected_master(rig.now);
    for (found, is_admitted) in [
        (master("2", Some("a"), false), true),
        (master("1", Some("b"), false), true),
        (master("2", None, true), true),
        (master("2", None, false), false),
        (master("2", Some("b"), true), false),
    ] {
        assert_eq!(Introduction::parse(&found.text()).as_ref(), Some(&found));
        assert_eq!(expected.admits(&found, false), is_admitted, "{found:?}");
        assert!(expected.admits(&found, true));
    }
}

fn claim(promotions: u64, relation: Relation, offset: u64) -> Input {
    let claim = Claim {
        group: "a".repeat(40),
        at: at("c"),
        promotions,
        replid: "b".repeat(40),
        offset,
        relation,
    };
    let words = claim.words();
    assert_eq!(Claim::parse(&words.each_ref().map(String::as_str), "").as_ref(), Some(&claim));
    let facts =
        ClaimFacts { start_offset: Some(500), started_in_history: true, ..ClaimFacts::default() };
    Input::Claimed { claim, facts }
}

/// A master of the claims' group, which has restarted from files that end at offset 500.
fn restarted_master() -> Rig {
    let identity = Identity { group: Some("a".repeat(40)), promotions: 1, ..Identity::default() };
    let mut rig = Rig { role: RoleMachine::new(MonoMs(1), GuardMode::Auto), now: MonoMs(1) };
    rig.feed(Input::Start(Boot { identity, ..Boot::default() }));
    rig.feed(Input::Loaded { has_keys: true });
    rig
}

#[test]
fn a_restarted_master_yields_only_to_better_data_of_its_group() {
    for (input, is_watched, yields) in [
        (claim(2, Relation::Peer, 900), false, true),
        (claim(2, Relation::Peer, 400), true, false),
        // A replica that an operator has detached, and a master that was deposed long ago.
        (claim(1, Relation::Configured, 900), true, false),
        (claim(0, Relation::Follows, 900), true, false),
        (claim(1, Relation::Follows, 900), true, true),
        (claim(1, Relation::Follows, 900), false, false),
    ] {
        let mut rig = restarted_master();
        if is_watched {
            rig.feed(watch());
        }
        assert_eq!(rig.role.handle_input(rig.now, input.clone()).is_ok(), yields, "{input:?}");
        assert_eq!(rig.role.writes() == Writes::Refuse(Refusal::Outdated), yields, "{input:?}");
    }
    for (relation, yields) in [(Relation::Configured, true), (Relation::Peer, false)] {
        let mut blank = Rig::start(Boot::default());
        assert_eq!(blank.role.handle_input(blank.now, claim(1, relation, 900)).is_ok(), yields);
    }
}

#[test]
fn a_claim_ends_when_it_is_withdrawn_overruled_or_not_renewed() {
    let ends: [fn(&mut Rig); 3] = [
        |rig| _ = rig.role.handle_input(rig.now, claim(2, Relation::Peer, 0)),
        |rig| _ = rig.wait(10_000),
        |rig| {
            rig.feed(Input::ReplicaOfNoOne);
            assert!(rig.role.handle_input(rig.now, claim(3, Relation::Peer, 900)).is_err());
        },
    ];
    for end in ends {
        let mut rig = restarted_master();
        for _ in 0..100 {
            rig.feed(claim(2, Relation::Peer, 900));
            rig.wait(1000);
            assert_eq!(Vec::from_iter(rig.role.claimants()), [&at("c")]);
        }
        end(&mut rig);
        assert_eq!(rig.role.writes(), Writes::Serve);
    }
}

#[test]
fn only_a_promotion_by_the_group_is_counted() {
    for (input, promotions) in
        [(Input::Chosen, 1), (Input::TakeOver, 1), (Input::ReplicaOfNoOne, 0)]
    {
        let mut rig = Rig::start(demoted());
        rig.feed(input);
        rig.feed(Input::Chosen);
        let identity = Identity { node: "a".repeat(40), ..rig.role.identity().clone() };
        assert_eq!(Identity::parse(&identity.text()).unwrap().promotions, promotions);
    }
}

#[test]
fn a_new_count_of_promotions_is_stored_at_once_unless_a_sync_record_decides() {
    let master = Introduction::parse(&format!("{} - 0 promotions=3", "b".repeat(40)));
    let synced = Input::Synced { master, is_full: false };
    for input in [Input::Chosen, Input::TakeOver, synced] {
        for appointed in [None, Some(false)] {
            let mut rig = Rig::start(demoted());
            rig.feed(Input::Appointed(appointed));
            let is_stored = rig.feed(input.clone()).contains(&Output::Persist);
            assert_eq!(is_stored, appointed.is_none(), "{input:?}");
            assert!(!rig.feed(input.clone()).contains(&Output::Persist), "{input:?}");
        }
    }
}

fn random_input(prng: &mut Prng) -> Input {
    let (a, b) = (prng.below(2) == 0, prng.below(2) == 0);
    let master = at(if a { "a" } else { "b" });
    let inputs = [
        Input::SentinelSeen { is_direct: true },
        Input::Stalled(3000),
        told(Message::Replaced),
        Input::ReplicaOfNoOne,
        Input::Chosen,
        Input::Elected,
        claim(u64::from(a), Relation::Follows, 900),
        Input::ClaimAccepted,
        watch(),
        told(Message::Stop(String::new())),
        told(Message::Confirm(String::new())),
        superseded(),
        Input::LinkLost { was_replica: a, is_last: true },
        Input::TakeOver,
        Input::ReplicaOf(master.clone()),
        Input::ReportedEmpty { by_replica: a, continues_history: b },
        Input::NewerReplica { client: 1, address: "c".into() },
        Input::SyncRequested { is_blank: a, would_lose_data: b },
        Input::SwitchoverBegun { by_sentinel: a },
        Input::TargetReady(master),
        Input::TargetAccepted { may_forward: a, clients_listen: b },
        Input::SwitchoverAborted,
        Input::ClusterPause(500),
        Input::ClusterResume,
        Input::Rewritten([10, 0, 0, 2].into()),
    ];
    inputs[prng.below(inputs.len() as u64) as usize].clone()
}

#[test]
fn the_invariants_hold_under_random_inputs() {
    let mut unreached = Transition::ALL.to_vec();
    for seed in 0..300 {
        let mut prng = Prng::new(seed);
        let boots = [
            Boot::default(),
            demoted(),
            repointed(),
            Boot { has_same_address: false, ..demoted() },
        ];
        let mut rig = Rig::start(boots[seed as usize % 4].clone());
        // What a driver would believe, from the outputs alone.
        let (mut master, mut is_switching, mut open_notices) =
            (rig.role.master().cloned(), false, 0);
        for _ in 0..200 {
            let _ = rig.role.handle_input(rig.now, random_input(&mut prng));
            for output in rig.wait(1 << prng.below(15)) {
                match output {
                    Output::Promote(_) => assert!(master.take().is_some(), "seed {seed}"),
                    Output::Follow(new, _) => master = Some(new),
                    Output::NotifyBegun => (is_switching, open_notices) = (true, open_notices + 1),
                    Output::NotifyAborted | Output::NotifyMoved => open_notices -= 1,
                    Output::SwitchoverEnded => is_switching = false,
                    _ => {}
                }
            }
            let role = &rig.role;
            assert_eq!((role.master(), role.is_switching()), (master.as_ref(), is_switching));
            assert!(is_switching || open_notices == 0, "seed {seed}");
            let may_serve = master.is_none() && !is_switching && role.pause().is_none();
            assert!(may_serve || role.writes() != Writes::Serve, "seed {seed}");
        }
        rig.feed(Input::SwitchoverAborted);
        rig.feed(Input::ReplicaOfNoOne);
        rig.wait(10_000);
        assert_eq!(rig.role.pause(), None, "seed {seed}");
        unreached.retain(|wanted| rig.role.transitions().any(|count| count == (*wanted, 0)));
    }
    assert_eq!(unreached, []);
}
