//! A master that comes back empty, and readers that fall behind too far.

use replication::{Guard, ReplicaInput, ReplicaOptions, ReplicaOutput, Whom};

use crate::harness::{Replica, command, id, says, text};

/// In sync at `offset` of history b, then cut off.
fn cut_off(offset: u64) -> Replica {
    let mut r = Replica::new(ReplicaOptions::default());
    r.replicaof();
    r.up_to_psync();
    r.hear(format!("+FULLRESYNC {} {offset}\r\n", id('b')).as_bytes());
    r.hear(b"$5\r\nREDIS");
    r.load();
    r.lose();
    r
}

/// The same, and the next handshake is answered by history c at 0.
fn offered_another(offset: u64) -> (Replica, Vec<ReplicaOutput>) {
    let mut r = cut_off(offset);
    r.up_to_psync();
    r.hear(format!("+FULLRESYNC {} 0\r\n", id('c')).as_bytes());
    let outputs = r.hear(b"$5\r\nREDIS");
    r.take_lines();
    (r, outputs)
}

fn inspected(
    r: &mut Replica,
    incoming_empty: bool,
    own_keys: u64,
    guard: Guard,
) -> Vec<ReplicaOutput> {
    let link = r.link.link();
    r.input(ReplicaInput::Inspected { link, incoming_empty, own_keys, guard })
}

#[test]
fn a_shorter_foreign_history_is_looked_at_first() {
    let (mut r, outputs) = offered_another(100);
    assert!(matches!(outputs.last(), Some(ReplicaOutput::Inspect { .. })));
    let outputs = inspected(&mut r, true, 7, Guard::On);
    assert_eq!(says(&outputs), "");
    assert!(matches!(outputs.last(), Some(ReplicaOutput::Close { .. })));
    assert_eq!(r.link.status(r.now).unwrap().empty_refused, 1);
    assert_eq!((r.log.ids().replid, r.log.offset()), (id('b'), 100), "its history is kept");
    assert!(r.take_lines()[0].contains("came back empty, with a new replication ID; the 7 keys"));
    // It asks again from time to time, with its own history.
    let outputs = r.pass(100);
    assert!(outputs.iter().any(|o| matches!(o, ReplicaOutput::Connect { .. })));
    r.connected();
    let told = says(&r.hear(b"+PONG\r\n"));
    let last = [command(&["REPLCONF", "empty-master", "100"]), command(&["PING"])].concat();
    assert!(told.ends_with(&text(&last)), "{told}");
    r.hear(b"+OK\r\n+OK\r\n-ERR Unrecognized REPLCONF option: empty-master\r\n");
    let psync = says(&r.hear(b"+PONG\r\n"));
    assert_eq!(psync, text(&command(&["PSYNC", id('b').as_str(), "101"])));
    // By now its history is longer than ours. That makes it no better.
    r.hear(format!("+FULLRESYNC {} 5000\r\n", id('c')).as_bytes());
    let outputs = r.hear(b"$5\r\nREDIS");
    assert!(matches!(outputs.last(), Some(ReplicaOutput::Inspect { .. })));
    inspected(&mut r, true, 7, Guard::On);
    r.pass(5_000);
    r.connected();
    r.hear(b"+PONG\r\n");
    r.hear(b"+OK\r\n+OK\r\n+OK\r\n+PONG\r\n");
    r.hear(b"+CONTINUE\r\n");
    assert_eq!(r.link.status(r.now).unwrap().empty_refused, 0);
}

#[test]
fn what_is_obeyed() {
    for (incoming_empty, own_keys, guard) in
        [(false, 7, Guard::On), (true, 0, Guard::On), (true, 7, Guard::Off)]
    {
        let (mut r, _) = offered_another(100);
        let outputs = inspected(&mut r, incoming_empty, own_keys, guard);
        assert!(matches!(outputs[..], [ReplicaOutput::RdbEnd { .. }]));
        assert_eq!(
            r.take_lines().len(),
            usize::from(guard == Guard::Off),
            "a warning if it is a loss"
        );
    }
    let (_, outputs) = offered_another(0);
    assert!(matches!(outputs.last(), Some(ReplicaOutput::RdbEnd { .. })), "not shorter");
}

/// Just started: who watches is not known yet. Nothing is dropped and nothing is refused until it is.
#[test]
fn what_is_not_known_yet_is_asked_again() {
    let (mut r, _) = offered_another(100);
    let outputs = inspected(&mut r, true, 7, Guard::Unknown);
    assert!(matches!(outputs[..], [ReplicaOutput::Close { .. }]));
    assert_eq!(r.link.status(r.now).unwrap().empty_refused, 0);
    assert_eq!((r.log.ids().replid, r.log.offset()), (id('b'), 100), "its history is kept");
    let outputs = r.pass(1000);
    assert!(outputs.iter().any(|o| matches!(o, ReplicaOutput::Connect { .. })));
    r.up_to_psync();
    r.hear(format!("+FULLRESYNC {} 0\r\n", id('c')).as_bytes());
    let outputs = r.hear(b"$5\r\nREDIS");
    assert!(matches!(outputs.last(), Some(ReplicaOutput::Inspect { .. })));
}

#[test]
fn a_deliberate_replicaof_is_obeyed() {
    let (mut r, _) = offered_another(100);
    inspected(&mut r, true, 7, Guard::On);
    // The same master, named again: it is meant.
    assert!(!r.replicaof().is_empty());
    r.up_to_psync();
    r.hear(format!("+FULLRESYNC {} 0\r\n", id('c')).as_bytes());
    let outputs = r.hear(b"$5\r\nREDIS");
    assert!(matches!(outputs.last(), Some(ReplicaOutput::RdbEnd { .. })));
}

/// It may have got a key since it was refused.
#[test]
fn a_master_that_steps_back_is_not_asked_for_its_data() {
    let (mut r, _) = offered_another(100);
    inspected(&mut r, true, 7, Guard::On);
    r.pass(100);
    r.connected();
    r.hear(b"+PONG\r\n+OK\r\n+OK\r\n+OK\r\n");
    let outputs = r.hear(format!("-{} while ...\r\n", replication::CAME_BACK_EMPTY).as_bytes());
    assert_eq!(says(&outputs), "");
    assert!(outputs.iter().any(|output| matches!(output, ReplicaOutput::Close { .. })));
}

#[test]
fn whether_another_history_is_looked_at_goes_by_the_orders_since_the_last_sync() {
    use Whom::{Foreign, Heir, Named, Same};
    let cases: [(&[Whom], u64, bool); 7] = [
        (&[Same], 50, true),
        (&[Heir], 0, true),
        (&[Heir], 50, false),
        (&[Heir, Same], 50, false),
        (&[Named, Same], 0, false),
        (&[Foreign, Same], 0, false),
        (&[Foreign, Heir], 0, false),
    ];
    for (orders, offset, is_inspected) in cases {
        let mut r = cut_off(100);
        for (port, whom) in (1..).zip(orders) {
            r.follow(port, *whom);
        }
        assert_eq!(r.link.copy_age_ms(r.now).is_none(), orders[0] == Foreign, "{orders:?}");
        r.up_to_psync();
        r.hear(format!("+FULLRESYNC {} {offset}\r\n", id('c')).as_bytes());
        let outputs = r.hear(b"$5\r\nREDIS");
        let looks = matches!(outputs.last(), Some(ReplicaOutput::Inspect { .. }));
        assert_eq!(looks, is_inspected, "{orders:?} at {offset}");
    }
}

/// Started with data of a group in which another node was the master than the configured one.
fn comes_with_data() -> Replica {
    let mut r = Replica::new(ReplicaOptions::default());
    r.log.restore_as_replica(id('b'), 100, 0);
    r.link.start(r.now, "10.0.0.1", 6379);
    r.link.note_restored();
    r.link.keep_data();
    r.pass(10);
    r.connected();
    let question = says(&r.hear(b"+PONG\r\n"));
    let wanted = text(&command(&["REPLCONF", "holds-data", id('b').as_str(), "100"]));
    assert!(question.ends_with(&wanted), "{question}");
    r
}

fn is_held_back(r: &Replica) -> bool {
    r.link.status(r.now).unwrap().held_back
}

#[test]
fn a_master_that_lacks_data_waits_for_a_decision() {
    let refused = |r: &mut Replica| {
        r.hear(b"+OK\r\n+OK\r\n-ERR This master lacks some of these data\r\n");
        r.hear(format!("+FULLRESYNC {} 50\r\n", id('c')).as_bytes());
        let outputs = r.hear(b"$5\r\nREDIS");
        assert!(matches!(outputs.last(), Some(ReplicaOutput::RdbBytes { .. })), "{outputs:?}");
        assert!(is_held_back(r));
        // It stays connected, so that the master names it to the sentinels.
        assert_eq!(says(&r.pass(20_000)), "\\n".repeat(20));
        assert_eq!((r.log.ids().replid, r.log.offset()), (id('b'), 100), "its history is kept");
    };
    // It becomes the master, or is told to follow, also the one that it follows by its name.
    let mut r = comes_with_data();
    refused(&mut r);
    assert!(r.link.replicaof_no_one("test"));
    assert_eq!(r.log.ids().replid2, id('b'));
    let mut r = comes_with_data();
    refused(&mut r);
    assert!(!r.replicaof().is_empty());
    assert!(!is_held_back(&r));
    r.up_to_psync();
    r.hear(format!("+FULLRESYNC {} 50\r\n", id('c')).as_bytes());
    let outputs = r.hear(b"$5\r\nREDIS");
    assert!(matches!(outputs.last(), Some(ReplicaOutput::RdbEnd { .. })));
    // Or a sync record decides.
    let mut r = comes_with_data();
    refused(&mut r);
    let floor = role::Appointment { group: 1, ballot: [1, 1, 1], loss_epoch: 0 };
    r.link.bind(Some(replication::Binding { floor, is_fenced: false, awaits_fsync: false }));
    r.link.handle_timeout(r.now);
    assert!(matches!(
        r.outputs()[..],
        [ReplicaOutput::Close { .. }, ReplicaOutput::Connect { .. }]
    ));
    assert!(!is_held_back(&r));
}

#[test]
fn a_master_that_has_the_data_is_obeyed() {
    let mut r = comes_with_data();
    r.hear(b"+OK\r\n+OK\r\n+OK\r\n");
    r.hear(format!("+FULLRESYNC {} 150\r\n", id('c')).as_bytes());
    let outputs = r.hear(b"$5\r\nREDIS");
    assert!(!is_held_back(&r) && !r.link.keeps_data());
    // The master has gone on from there, so its data are no stranger's either.
    assert!(matches!(outputs.last(), Some(ReplicaOutput::RdbEnd { .. })), "{outputs:?}");
}

#[test]
fn a_replica_that_comes_second_knows_the_master_for_empty_too() {
    let mut r = cut_off(100);
    r.connected();
    r.hear(b"-READONLY This master came back empty while its replicas hold data.\r\n");
    assert!(r.link.has_refused_empty());
}

#[test]
fn a_replica_without_keys_continues_with_an_empty_master() {
    let empty = b"-READONLY This master came back empty while its replicas hold data.\r\n";
    for answer in [&empty[..], b"-NOAUTH\r\n"] {
        let mut r = cut_off(100);
        // At first it could not tell.
        r.connected();
        r.hear(empty);
        r.pass(1000);
        r.link.set_has_keys(false);
        r.connected();
        r.hear(answer);
        let psync = says(&r.hear(b"+OK\r\n+OK\r\n"));
        assert_eq!(psync, text(&command(&["PSYNC", id('b').as_str(), "101"])));
        assert!(!r.link.has_refused_empty());
    }
}

#[test]
fn data_get_no_older_while_the_master_loads() {
    for (answer, is_young) in [(&b"-LOADING\r\n"[..], true), (b"-MISCONF\r\n", false)] {
        let mut r = cut_off(100);
        for _ in 0..60 {
            r.connected();
            r.hear(answer);
            r.pass(1000);
        }
        assert_eq!(r.link.copy_age_ms(r.now).unwrap() < 3000, is_young);
    }
}
