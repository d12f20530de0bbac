//! Commands that may take long, given to the node as the event loop does: it hears that they are to come again, and gives
//! them once more where others can have their turn.

use crate::testkit::{Kit, readable};
use crate::{Mode, Next, Session};
use keyspace::{Obstacle, StripeMask};
use resp::{OwnedArgs, Reply};

/// The reply, and whether the request had to come again.
fn send(kit: &mut Kit, session: &mut Session, line: &str) -> (String, bool) {
    let parts = resp::split_args(line.as_bytes()).expect("quotes are balanced");
    let args = OwnedArgs::from_parts(&parts);
    let mut reply = Reply::new(session.protocol);
    kit.worker.mode = Mode::EventLoop;
    let next = kit.node.handle(&mut kit.worker, session, &args.as_args(), &mut reply);
    kit.worker.mode = Mode::Blocking;
    if next != Next::Long {
        return (readable(reply.bytes()), false);
    }
    assert!(reply.is_empty(), "nothing is said before {line} has run");
    kit.node.handle(&mut kit.worker, session, &args.as_args(), &mut reply);
    (readable(reply.bytes()), true)
}

#[test]
fn what_counts_for_one_command_counts_when_it_runs() {
    let mut kit = Kit::default();
    let mut session = kit.connect();
    for (line, reply, again) in [
        ("client reply skip", "", false),
        ("eval \"return 1\" 0", "", true),
        ("eval \"return 1\" 0", ":1", true),
        ("client reply skip", "", false),
        ("keys *", "", true),
        ("ping", "+PONG", false),
    ] {
        assert_eq!(send(&mut kit, &mut session, line), (reply.to_string(), again), "{line}");
    }
}

#[test]
fn a_long_sort_has_two_halves() {
    let mut kit = Kit::default();
    let mut session = kit.connect();
    let numbers: Vec<String> = (0..5000).rev().map(|n| n.to_string()).collect();
    kit.line(&format!("rpush l {}", numbers.join(" ")));
    kit.check(&[("rpush few 2 1", ":2"), ("set w4 -1", "+OK"), ("set g4 x", "+OK")]);
    let found = "*2 $1 x $1 4".to_string();
    let line = "sort l by w* limit 0 1 get g* get #";
    assert_eq!(send(&mut kit, &mut session, line), (found.clone(), true));
    assert_eq!(send(&mut kit, &mut session, "sort few"), ("*2 $1 1 $1 2".into(), false));
    let sorted = ("*2 $1 0 $1 1".to_string(), true);
    assert_eq!(send(&mut kit, &mut session, "sort l limit 0 2 get #"), sorted);
    // Counted once, and with one error.
    let (error, again) = send(&mut kit, &mut session, "sort l by g* limit 0 1");
    assert!(again && error.starts_with("-ERR One or more scores"), "{error}");
    let stats = kit.text("info commandstats");
    assert!(stats.contains("cmdstat_sort:calls=4,") && stats.contains("failed_calls=1"), "{stats}");
    // Together with others it is one moment.
    kit.check(&[("multi", "+OK"), (line, "+QUEUED"), ("exec", &format!("*1 {found}"))]);
    let script = "eval \"return redis.call('sort', 'l', 'limit', '0', '1')\" 1 l";
    assert_eq!(send(&mut kit, &mut session, script).0, "*1 $1 0");
}

#[test]
fn only_commands_that_may_handle_many_elements_leave_the_event_loop() {
    let mut kit = Kit::default();
    let mut session = kit.connect();
    kit.line(&format!("zadd big {}", (0..5000).map(|n| format!("{n} {n} ")).collect::<String>()));
    kit.line("zadd small 1 a");
    for (line, is_long) in [
        ("zunionstore out 2 small small", false),
        ("zunionstore out 2 small big", true),
        ("zscore big 1", false),
        ("zrange big 0 9", false),
        ("zrange big -9 -1 withscores", false),
        ("zrange big 0 -1", true),
        ("zrange big 0 9 byscore", true),
        ("zrangebyscore big -inf +inf limit 0 9", false),
        ("zrangebyscore big -inf +inf limit 0 -1", true),
        ("zrandmember small -5000", true),
        ("info", false),
        ("multi", false),
        ("del big", false),
        ("exec", true),
    ] {
        assert_eq!(send(&mut kit, &mut session, line).1, is_long, "{line}");
    }
}

#[test]
fn a_command_on_a_taken_stripe_is_parked_without_a_trace() {
    for lines in [
        &["incr k"][..],
        &["mset a 1 k 1"],
        &["multi", "incr k", "exec"],
        &["dbsize"],
        &["eval return 1 k"],
    ] {
        let mut kit = Kit::default();
        let mut session = kit.connect();
        let (last, before) = lines.split_last().unwrap();
        before.iter().for_each(|line| drop(kit.line_of(&mut session, line)));
        let args = OwnedArgs::from_parts(&resp::split_args(last.as_bytes()).unwrap());
        let (node, mut reply) = (&kit.node, Reply::default());
        let (stripe, commands) = (node.keyspace.stripe_of(b"k"), node.base.stats.total_commands());
        let held = node.keyspace.hold(StripeMask::of(stripe));
        kit.worker.mode = Mode::Long;
        let next = node.handle(&mut kit.worker, &mut session, &args.as_args(), &mut reply);
        assert_eq!(next, Next::Park(Obstacle::Stripe(stripe as u8)), "{last}");
        assert!(reply.is_empty() && node.base.stats.total_commands() == commands);
        assert!(node.keyspace.taken().eq([stripe]));
        drop(held);
        let next = node.handle(&mut kit.worker, &mut session, &args.as_args(), &mut reply);
        assert!(next == Next::Continue && reply.bytes()[0] != b'-', "{last}");
    }
}
