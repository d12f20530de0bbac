//! A session against masters that crash on one command.

use super::*;
use crate::fuzz::{HELLO, context};

/// What follows each lost link.
#[derive(Clone, Copy, PartialEq)]
enum Fault {
    Failover,
    Restart,
    /// The master lives on.
    Link,
}

/// A node in sync mode on one link. It has never run a request that a resume asks about.
fn answer(words: &[&[u8]], run: u16, in_multi: &mut bool) -> String {
    match words {
        [b"HELLO", ..] => HELLO.into(),
        [b"ROUTER", b"HELLO", ..] => {
            format!("*4\r\n$4\r\nsync\r\n$0\r\n\r\n$13\r\n{run:012}7\r\n:0\r\n")
        }
        [b"ROUTER", b"OPEN", ..] => ":5\r\n".into(),
        [b"ROUTER", b"RESUME", ..] => "*0\r\n".into(),
        [b"ROUTER", b"ID", ..] => ":1\r\n".into(),
        [b"ROUTER", b"OWN", ..] => "+OK\r\n".into(),
        [b"ROUTER", ..] => String::new(),
        [word @ (b"MULTI" | b"EXEC")] => {
            *in_multi = *word == b"MULTI";
            if *in_multi { "+OK\r\n" } else { "*1\r\n:1\r\n" }.into()
        }
        _ if *in_multi => "+QUEUED\r\n".into(),
        _ => ":1\r\n".into(),
    }
}

/// The command `fatal` ends its first three links. Returns how many it has ended, and the first word of each line of the replies.
fn run(requests: &str, fatal: &str, fault: Fault) -> (u16, String) {
    let (mut cx, mut session) = (context(&[1]), Session::new(false));
    let (mut losses, mut in_multi) = (0, BTreeMap::new());
    session.input.extend(requests.as_bytes());
    for _ in 0..200 {
        cx.now = cx.now + 10;
        session.step(&cx);
        let Some(link) = session.links.first_mut() else { continue };
        let (sent, before) = (std::mem::take(&mut link.output), losses);
        for command in frame::frames(&sent) {
            let words: Vec<_> = frame::elements(command).filter_map(frame::string).collect();
            if words[0] == fatal.as_bytes() && losses < 3 {
                losses += 1;
                break;
            }
            let run = if fault == Fault::Link { 0 } else { losses };
            link.input.extend(answer(&words, run, in_multi.entry(link.id).or_default()).as_bytes());
        }
        if losses == before {
            session.receive(&cx, 0);
            continue;
        }
        session.link_closed(&cx, 0);
        if fault == Fault::Failover {
            cx.topology = context(&[1 + losses]).topology;
            session.topology_changed(&cx, true);
        }
    }
    assert!(!session.is_closed(), "{requests:?}: {:?}", session.warning);
    let output = String::from_utf8_lossy(&session.output);
    (losses, output.lines().filter_map(|line| line.split(' ').next()).collect::<Vec<_>>().join(" "))
}

#[test]
fn large_work_is_refused_after_two_crashes_and_the_connection_goes_on() {
    for fault in [Fault::Failover, Fault::Restart] {
        for (requests, fatal, replies) in [
            ("LRANGE q 0 -1\nLLEN q\n", "LRANGE", "-ERR :1"),
            ("LPOP q 80000\nINCR n\n", "LPOP", "-ERR :1"),
            ("EVAL_RO s 0\nLLEN q\n", "EVAL_RO", "-ERR :1"),
            ("SORT a\nINCR n\nSORT b\n", "SORT", "-ERR :1 -ERR"),
            ("MULTI\nLRANGE q 0 -1\nEXEC\nLLEN q\n", "EXEC", "+OK +QUEUED -EXECABORT :1"),
            ("MULTI\nCOPY a b\nEXEC\nINCR n\n", "EXEC", "+OK +QUEUED -EXECABORT :1"),
        ] {
            assert_eq!(run(requests, fatal, fault), (2, replies.into()), "{requests:?}");
        }
    }
}

#[test]
fn small_work_outlives_any_number_of_crashes() {
    for (requests, fatal, replies) in [
        ("SET k v\nLRANGE q 0 -1\n", "SET", ":1 :1"),
        ("BRPOP q 0\n", "BRPOP", ":1"),
        ("XREAD BLOCK 0 STREAMS s 1-0\n", "XREAD", ":1"),
        ("XREADGROUP GROUP g c BLOCK 0 STREAMS s >\n", "XREADGROUP", ":1"),
        ("MULTI\nLPOP q\nEXEC\n", "EXEC", "+OK +QUEUED *1 :1"),
    ] {
        assert_eq!(run(requests, fatal, Fault::Failover), (3, replies.into()), "{requests:?}");
    }
}

#[test]
fn a_broken_link_is_no_crash() {
    assert_eq!(run("LRANGE q 0 -1\n", "LRANGE", Fault::Link), (3, ":1".into()));
    assert_eq!(run("COPY a b\n", "COPY", Fault::Link), (3, ":1".into()));
}

#[test]
fn the_arguments_decide_what_is_small() {
    let check = |line: &str| {
        is_small(&OwnedArgs::from_parts(&line.split(' ').collect::<Vec<_>>()).as_args())
    };
    for (small, large) in [
        ("SPOP s 10", "SPOP s 5000"),
        ("SRANDMEMBER s", "SRANDMEMBER s -5000"),
        ("BLMPOP 0 1 q LEFT", "BLMPOP 0 1 q LEFT COUNT 5000"),
        ("XREAD BLOCK 0 STREAMS a b $ $", "XREAD BLOCK 0 STREAMS a b 0 $"),
        ("XREADGROUP GROUP g c COUNT 1 STREAMS a >", "XREADGROUP GROUP g c COUNT 0 STREAMS a >"),
        ("SETRANGE k 40000 x", "SETRANGE k 400000000 x"),
        ("HGET h f", "HGETALL h"),
        ("SUBSCRIBE news", "NOSUCH k"),
    ] {
        assert!(check(small) && !check(large), "{small}, {large}");
    }
}

#[test]
fn only_a_consumer_that_can_wait_gets_a_count() {
    for (line, expected) in [
        ("XREAD BLOCK 0 STREAMS count 1", Some("XREAD BLOCK 0 COUNT 1000 STREAMS count 1")),
        ("XREAD COUNT 0 BLOCK 0 STREAMS s 1", Some("XREAD COUNT 1000 BLOCK 0 STREAMS s 1")),
        ("BLMPOP 0 1 q LEFT COUNT 5000", Some("BLMPOP 0 1 q LEFT COUNT 1000")),
        ("BLMPOP 0 1 count LEFT", Some("BLMPOP 0 1 count LEFT")),
        ("XREADGROUP GROUP g c BLOCK 0 STREAMS s 0", None),
        ("XREAD STREAMS block 0", None),
        ("XREAD BLOCK 0 GROUP g", None),
    ] {
        let mut words = line.split(' ').map(|word| word.as_bytes().into()).collect();
        let bounded = bound_count(&mut words).then(|| words.join(&b' '));
        assert_eq!(bounded.as_deref(), expected.map(str::as_bytes), "{line}");
    }
}
