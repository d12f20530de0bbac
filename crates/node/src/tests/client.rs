//! CLIENT.

use crate::exec::connection::HoldReason;
use crate::testkit::Kit;
use crate::{Message, Next, Session};

fn killed(kit: &Kit) -> Vec<u64> {
    kit.messages()
        .into_iter()
        .filter_map(|message| match message {
            Message::Close { client, flush: false } => Some(client),
            _ => None,
        })
        .collect()
}

#[test]
fn names() {
    let mut kit = Kit::default();
    kit.check(&[
        ("client", "-ERR wrong number of arguments for 'client' command"),
        ("client foo", "-ERR unknown subcommand 'foo'. Try CLIENT HELP."),
        ("client id x", "-ERR wrong number of arguments for 'client|id' command"),
        ("client id", ":1"),
        ("client getname", "$-1"),
        (
            "client setname \"a b\"",
            "-ERR Client names cannot contain spaces, newlines or special characters.",
        ),
        ("client setname bob", "+OK"),
        ("client getname", "$3 bob"),
        ("client setname \"\"", "+OK"),
        ("client getname", "$-1"),
        ("client setinfo lib-name redis-py", "+OK"),
        ("client setinfo LIB-VER 5.0", "+OK"),
        ("client setinfo lib-foo 5.0", "-ERR Unrecognized option 'lib-foo'"),
        (
            "client setinfo lib-ver \"5 0\"",
            "-ERR lib-ver cannot contain spaces, newlines or special characters.",
        ),
        ("client setinfo lib-ver", "-ERR wrong number of arguments for 'client|setinfo' command"),
        ("client capa redirect", "+OK"),
        ("client maint_notifications on moving-endpoint-type internal-ip", "+OK"),
        ("client maint_notifications off", "+OK"),
        ("client maint_notifications on moving-endpoint-type x", "-ERR syntax error"),
        ("client maint_notifications maybe", "-ERR syntax error"),
    ]);
    let text = kit.text("client info");
    let names =
        "cmd=client|info user=default redir=-1 resp=2 lib-name=redis-py lib-ver=5.0 tot-net-in=";
    assert!(text.contains(names) && text.ends_with(" capa=r\n"), "{text}");
}

#[test]
fn lists() {
    let mut kit = Kit::default();
    let mut other = kit.connect();
    kit.line_of(&mut other, "subscribe a b");
    kit.check(&[
        ("client list type", "-ERR syntax error"),
        ("client list type foo", "-ERR Unknown client type 'foo'"),
        ("client list type master", "$0 "),
        ("client list id", "-ERR syntax error"),
        ("client list id 1 2 x", "-ERR Invalid client ID"),
        ("client list id 999", "$0 "),
        ("client list foo bar", "-ERR syntax error"),
        ("client list id 1 type pubsub", "$0 "),
        ("client list type pubsub id 1", "$0 "),
    ]);
    let text = kit.text("client list");
    let lines: Vec<&str> = text.lines().collect();
    assert_eq!(lines.len(), 2);
    assert!(lines[0].starts_with(
        "id=1 addr=127.0.0.1:40001 laddr=127.0.0.1:6379 fd=8 name= age=0 idle=0 flags=N db=0 sub=0 "
    ));
    assert!(lines[0].contains(" cmd=client|list "));
    assert!(lines[1].contains(" flags=P db=0 sub=2 psub=0 ssub=0 multi=-1 "), "{}", lines[1]);
    assert!(kit.text("client list type pubsub").starts_with("id=2 "));
    let both = kit.text("client list id 2 1");
    assert!(both.starts_with("id=2 ") && both.contains("\nid=1 "), "{both}");
    let mut kit = Kit::resp3();
    let list = kit.line("client list");
    assert!(list.starts_with('=') && list.contains("txt:id=1 "), "verbatim: {list}");
    assert!(kit.line("client info").contains("txt:id=1 "));
}

#[test]
fn kill_by_filters() {
    let mut kit = Kit::default();
    kit.check(&[
        ("client kill", "-ERR wrong number of arguments for 'client|kill' command"),
        ("client kill foo", "-ERR No such client"),
        ("client kill id", "-ERR No such client"),
        ("client kill id abc", "-ERR client-id should be greater than 0"),
        ("client kill id 0", "-ERR client-id should be greater than 0"),
        ("client kill id 9999999999999999999", "-ERR client-id should be greater than 0"),
        ("client kill id 999", ":0"),
        ("client kill type foo", "-ERR Unknown client type 'foo'"),
        ("client kill user nobody", "-ERR No such user 'nobody'"),
        ("client kill user default skipme foo", "-ERR syntax error"),
        ("client kill skipme yes", ":0"),
        ("client kill id 9999 foo", "-ERR syntax error"),
        ("client kill maxage x", "-ERR maxage is not an integer or out of range"),
        ("client kill maxage 0", "-ERR maxage should be greater than 0"),
        ("client kill maxage 5", ":0"),
    ]);
    assert_eq!((killed(&kit), kit.next), (vec![], Next::Continue));
    let others: Vec<Session> = (0..5).map(|_| kit.connect()).collect();
    let mut listener = kit.connect();
    kit.line_of(&mut listener, "psubscribe *");
    let replica = kit.connect();
    replica.info.replica.store(true, std::sync::atomic::Ordering::Relaxed);
    let ids: Vec<u64> = others.iter().map(Session::id).collect();
    kit.check(&[(&format!("client kill id {} type pubsub", ids[0]), ":0")]);
    kit.check(&[
        (&format!("client kill id {}", ids[0]), ":1"),
        (&format!("client kill id {}", ids[0]), ":0"),
    ]);
    assert_eq!(killed(&kit), [ids[0]]);
    let listed = kit.text("client list");
    let shows = |id: u64| listed.lines().any(|line| line.starts_with(&format!("id={id} ")));
    assert!(!shows(ids[0]) && shows(ids[1]), "whoever was killed is gone at once: {listed}");
    kit.check(&[("client kill type pubsub", ":1"), ("client kill type REPLICA", ":1")]);
    assert_eq!(killed(&kit), [listener.id(), replica.id()]);
    kit.check(&[(&format!("client kill {}", others[1].info.addr), "+OK")]);
    assert_eq!(killed(&kit), [ids[1]]);
    kit.advance(7000);
    let young = kit.connect();
    kit.check(&[("client kill maxage 7 type normal laddr 127.0.0.1:6379 user default", ":3")]);
    assert_eq!(killed(&kit), ids[2..]);
    assert_eq!(kit.next, Next::Continue, "not the one that asks");
    let last = kit.connect();
    kit.check(&[
        ("multi", "+OK"),
        (&format!("client kill id {}", last.id()), "+QUEUED"),
        ("exec", "*1 :1"),
    ]);
    assert_eq!(killed(&kit), [last.id()]);
    kit.check(&[("client kill skipme no type normal", ":2")]);
    assert_eq!((killed(&kit), kit.next), (vec![young.id()], Next::Close));
}

#[test]
fn kill_in_a_transaction_ends_the_own_connection_after_its_replies() {
    let mut kit = Kit::default();
    let other = kit.connect();
    kit.check(&[
        ("multi", "+OK"),
        ("config rewrite", "+QUEUED"),
        ("client kill type normal", "+QUEUED"),
        ("client kill type pubsub", "+QUEUED"),
        ("exec", "*3 +OK :1 :0"),
    ]);
    assert_eq!((killed(&kit), kit.next), (vec![other.id()], Next::Continue));
    kit.check(&[
        ("multi", "+OK"),
        ("client kill id 1 skipme no", "+QUEUED"),
        ("set k v", "+QUEUED"),
        ("exec", "*2 :1 +OK"),
    ]);
    assert_eq!(kit.next, Next::Close);
}

#[test]
fn pause_and_unpause() {
    let mut kit = Kit::default();
    kit.check(&[
        ("client pause", "-ERR wrong number of arguments for 'client|pause' command"),
        ("client pause abc", "-ERR timeout is not an integer or out of range"),
        ("client pause -1", "-ERR timeout is negative"),
        ("client pause 9223372036854775807", "-ERR timeout is out of range"),
        ("client pause 1 foo", "-ERR CLIENT PAUSE mode must be WRITE or ALL"),
        (
            "client pause 1 all x",
            "-ERR unknown subcommand or wrong number of arguments for 'pause'. Try CLIENT HELP.",
        ),
        ("client pause 100 write", "+OK"),
        ("get k", "$-1"),
        ("set k v", ""),
    ]);
    assert_eq!(kit.next, Next::Hold(HoldReason::Pause));
    assert!(kit.text("info clients").contains("blocked_clients:1\r\n"), "it counts as blocked");
    kit.advance(100);
    kit.check(&[
        ("set k v", "+OK"),
        ("client pause 100 all", "+OK"),
        ("client pause 10 write", "+OK"),
    ]);
    kit.advance(50);
    kit.check(&[("get k", "")]);
    assert_eq!(kit.next, Next::Hold(HoldReason::Pause), "the longer and stricter pause stays");
    kit.check(&[("client pause 100 write", "+OK")]);
    kit.advance(50);
    kit.check(&[("get k", "$1 v"), ("set k v", "")]);
    assert_eq!(kit.next, Next::Hold(HoldReason::Pause), "but not longer than it was to be");
    assert!(kit.messages().is_empty());
    kit.check(&[("client unpause", "+OK"), ("get k", "$1 v")]);
    assert!(matches!(kit.messages()[..], [Message::Resume]));
}

/// Scripts that say of themselves that they do not write are judged by that. Read off a redis-server 7.0.15.
#[test]
fn what_scripts_say_of_themselves() {
    let mut kit = Kit::default();
    let load = "function load \"#!lua name=l\nredis.register_function{function_name='f',callback=function() return 1 \
                end,flags={'no-writes'}} redis.register_function('g',function() return 1 end)\"";
    let (reads, writes) =
        ("eval \"#!lua flags=no-writes\nreturn 1\" 0", "eval \"#!lua\nreturn 1\" 0");
    kit.check(&[
        (load, "$1 l"),
        ("client pause 100 write", "+OK"),
        (reads, ":1"),
        ("fcall f 0", ":1"),
    ]);
    for line in [writes, "fcall g 0", "eval \"return 1\" 0"] {
        kit.check(&[(line, "")]);
        assert_eq!(kit.next, Next::Hold(HoldReason::Pause), "{line}");
    }
    let readonly = "-READONLY You can't write against a read only replica.";
    kit.check(&[
        ("client unpause", "+OK"),
        ("replicaof 127.0.0.1 1", "+OK"),
        (reads, ":1"),
        ("fcall f 0", ":1"),
        (writes, readonly),
        ("fcall g 0", readonly),
        ("eval \"return 1\" 0", ":1"),
    ]);
}

/// Read off a redis-server 7.0.15.
#[test]
fn what_lists_tell_of_the_last_command() {
    let mut kit = Kit::default();
    let mut other = kit.connect();
    let mut told = |line: &str, key: &str| {
        kit.line_of(&mut other, line);
        let list = kit.text(&format!("client list id {}", other.id()));
        let field = list.split(' ').find_map(|field| field.strip_prefix(key)).expect("the field");
        field.trim_end().to_string()
    };
    assert_eq!(told("set k v", "cmd="), "set");
    assert_eq!(told("nosuch", "cmd="), "NULL");
    assert_eq!(told("watch k", "flags="), "N");
    assert_eq!(told("set k w", "flags="), "d");
    assert_eq!(told("multi", "flags="), "xd");
    assert_eq!(told("get k", "cmd="), "get");
    assert_eq!(told("exec", "flags="), "N");
}

#[test]
fn a_monitor_reads_no_keys() {
    let mut kit = Kit::default();
    let refused = "-ERR Replica can't interact with the keyspace";
    kit.check(&[("monitor", "+OK"), ("ping", "+PONG"), ("get k", refused), ("set k v", refused)]);
    // What it has still to be shown comes first.
    let shown = "+1700000000.000000 [0 127.0.0.1:40001] \"ping\" +RESET";
    kit.check(&[("reset", shown), ("get k", "$-1")]);
}

#[test]
fn small_things_inside_transactions() {
    let mut kit = Kit::default();
    kit.check(&[
        ("multi", "+OK"),
        (
            "exec x",
            "-EXECABORT Transaction discarded because of: wrong number of arguments for 'exec' command",
        ),
        ("multi", "+OK"),
        ("bgsave", "+QUEUED"),
        ("exec", "*1 +Background saving scheduled"),
        ("command getkeys eval x 9 a", "*0"),
        ("command getkeys zunion 3 a b", "-ERR Invalid arguments specified for command"),
    ]);
}

#[test]
fn unblock() {
    let mut kit = Kit::default();
    kit.check(&[
        ("client unblock 1", ":0"),
        ("client unblock -5", ":0"),
        ("client unblock abc", "-ERR value is not an integer or out of range"),
        ("client unblock 1 foo", "-ERR CLIENT UNBLOCK reason should be TIMEOUT or ERROR"),
        (
            "client unblock 1 timeout x",
            "-ERR unknown subcommand or wrong number of arguments for 'unblock'. Try CLIENT HELP.",
        ),
    ]);
    let mut waiter = kit.connect();
    let answer = |kit: &Kit| match &kit.messages()[..] {
        [Message::Unblock { client, bytes, .. }] => {
            (*client, String::from_utf8_lossy(bytes).trim().to_string())
        }
        other => panic!("{other:?}"),
    };
    for (how, expected) in [
        ("", "*-1"),
        (" timeout", "*-1"),
        (" error", "-UNBLOCKED client unblocked via CLIENT UNBLOCK"),
    ] {
        assert_eq!(kit.line_of(&mut waiter, "blpop a b 0"), "");
        assert_eq!(kit.next, Next::Blocked);
        let line = format!("client unblock {}{how}", waiter.id());
        kit.check(&[(&line, ":1"), (&line, ":0")]);
        let (client, reply) = answer(&kit);
        assert_eq!((client, reply.as_str()), (waiter.id(), expected));
        kit.node.end_waiting(&mut kit.worker, &mut waiter, reply.as_bytes(), false);
    }
    assert!(kit.text("info errorstats").contains("errorstat_UNBLOCKED:count=1\r\n"));
    let stats = kit.text("info commandstats");
    let blpop = stats.lines().find(|line| line.starts_with("cmdstat_blpop:"));
    assert!(blpop.is_some_and(|line| line.ends_with("failed_calls=1")), "{blpop:?}");
    assert_eq!(kit.line_of(&mut waiter, "wait 1 0"), "");
    let line = format!("client unblock {}", waiter.id());
    kit.check(&[
        ("multi", "+OK"),
        ("rpush a x", "+QUEUED"),
        (&line, "+QUEUED"),
        ("exec", "*2 :1 :1"),
    ]);
    assert_eq!(answer(&kit), (waiter.id(), ":0".to_string()));
    assert_eq!(kit.line_of(&mut waiter, "blpop q 0"), "");
    kit.check(&[
        ("multi", "+OK"),
        ("set other x", "+QUEUED"),
        (&line, "+QUEUED"),
        ("exec", "*2 +OK :1"),
    ]);
    assert_eq!(answer(&kit).1, "*-1", "also where the transaction holds its keys' stripes");
}

#[test]
fn reply_modes() {
    let mut kit = Kit::default();
    kit.check(&[
        ("client reply foo", "-ERR syntax error"),
        ("client reply on", "+OK"),
        ("client reply off", ""),
        ("ping", ""),
        ("client reply skip", ""),
        ("ping", ""),
        ("client reply on", "+OK"),
        ("client reply skip", ""),
        ("ping", ""),
        ("ping", "+PONG"),
    ]);
}

#[test]
fn caching_is_off_at_first() {
    let mut kit = Kit::resp3();
    kit.check(&[
        ("client getredir", ":-1"),
        ("client trackinginfo", "%3 $5 flags ~1 $3 off $8 redirect :-1 $8 prefixes *0"),
        ("client tracking off", "+OK"),
        ("client tracking foo", "-ERR syntax error"),
        ("client no-evict on", "+OK"),
        ("client no-evict foo", "-ERR syntax error"),
        ("client no-touch on", "+OK"),
        ("client no-touch", "-ERR wrong number of arguments for 'client|no-touch' command"),
    ]);
    assert!(
        kit.line("client caching yes").starts_with("-ERR CLIENT CACHING can be called only when")
    );
    let text = kit.text("client info");
    assert!(text.contains(" flags=eT "), "{text}");
    assert!(kit.line("client help").starts_with("*"));
}

#[test]
fn a_writable_replica_expires_what_its_clients_wrote() {
    let mut kit = Kit::new(|config| config.replica_read_only = false);
    kit.check(&[("set theirs 1 px 10", "+OK")]);
    kit.start_as_replica();
    kit.check(&[
        ("set own 1 px 10", "+OK"),
        ("set kept 1 px 10", "+OK"),
        ("persist kept", ":1"),
        ("set later 1 px 10", "+OK"),
        ("pexpire later 50", ":1"),
    ]);
    kit.advance(20);
    kit.node.expire_own_times();
    // The master's key is hidden, and goes when the master says so.
    kit.check(&[("dbsize", ":3"), ("exists theirs own kept later", ":2")]);
    kit.advance(50);
    kit.node.expire_own_times();
    kit.check(&[("dbsize", ":2"), ("exists kept", ":1")]);
}
