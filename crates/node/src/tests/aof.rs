//! The append-only file as the node sees it: what goes into it, what has to wait for it.

use crate::testkit::{Kit, readable};
use crate::{AofState, Message, Next, StreamApplier};
use replication::FileBatch;
use replication::commit::Dependency;

fn kit() -> Kit {
    let mut kit = Kit::new(|config| {
        config.appendonly = true;
        config.appendfsync = config::AppendFsync::Always;
    });
    kit.node.log.open_file();
    kit.node.set_aof_state(AofState::On);
    kit.node.storage.set_file_gate();
    kit.line("ping");
    kit
}

/// What the file got since the last look, one command a line.
fn file(kit: &Kit) -> Vec<String> {
    let mut batch = FileBatch::default();
    kit.node.log.take_file(&mut batch, Vec::new(), true);
    let bytes: Vec<u8> = batch.pieces.iter().flat_map(|piece| piece.to_vec()).collect();
    let mut reader = persistence::aof::AofReader::new(&bytes[..]);
    let mut lines = Vec::new();
    while let Ok(persistence::aof::AofEvent::Command(args)) = reader.next_event() {
        let words: Vec<String> =
            args.iter().map(|arg| String::from_utf8_lossy(arg).into_owned()).collect();
        lines.push(words.join(" "));
    }
    lines
}

fn synced(kit: &Kit) {
    let position = kit.node.log.file_position();
    kit.node.storage.note_fsynced(position, 0, true);
    kit.node.base.wake_gated_workers();
}

#[test]
fn effects_go_into_the_file_and_messages_do_not() {
    let mut kit = kit();
    for line in [
        "set a 1",
        "publish ch m",
        "del none",
        "get a",
        "select 3",
        "incr n",
        "multi",
        "set x 1",
        "set y 2",
        "exec",
    ] {
        kit.line(line);
    }
    assert_eq!(
        file(&kit),
        ["SELECT 0", "set a 1", "SELECT 3", "incr n", "MULTI", "set x 1", "set y 2", "EXEC"]
    );
    assert_eq!(kit.node.log.offset(), 0, "no replica, no offset");
}

#[test]
fn replies_wait_for_what_they_show() {
    let mut kit = kit();
    kit.worker.begin_turn();
    kit.line("set a 1");
    let mut wrote = kit.worker.take_dependence();
    assert!(wrote.write > 0 && !kit.node.ha().may_send(&mut wrote));
    kit.line("get a");
    let mut read = kit.worker.take_dependence();
    assert_eq!(read, Dependency { read: wrote.write, ..Dependency::default() });
    assert!(!kit.node.ha().may_send(&mut read));
    kit.line("ping");
    assert_eq!(kit.worker.take_dependence(), Dependency::default());
    kit.line("info");
    assert_eq!(
        kit.worker.take_dependence(),
        Dependency::default(),
        "nobody waits to be told how it is"
    );
    kit.line("dbsize");
    assert!(kit.worker.take_dependence().read >= wrote.write);
    kit.node.ha.commit().register_worker(0);
    synced(&kit);
    assert!(kit.node.ha().may_send(&mut wrote) && kit.node.ha().may_send(&mut read));
    assert!(kit.messages().iter().any(|message| matches!(message, Message::OpenGate)));
}

/// Another worker's command has told of a change, and has not appended it yet.
#[test]
fn a_push_waits_for_a_record_that_is_still_to_come() {
    let mut kit = kit();
    let mut other = crate::Worker::new(&kit.node, 0, 1);
    assert!(kit.node.ha().may_send(&mut kit.node.push_dependency(&kit.worker)));
    kit.node.before_push(&mut other);
    let mut needs = kit.node.push_dependency(&kit.worker);
    // Later tickets that are back change nothing.
    kit.line("config set notify-keyspace-events KA");
    kit.line("set a 1");
    synced(&kit);
    kit.node.ha.commit().register_worker(0);
    assert!(!kit.node.ha().may_send(&mut needs));
    kit.messages();
    kit.node.log.append_command(0, 0, b"*1\r\n$7\r\nflushdb\r\n");
    kit.node.after_pushes(&mut other);
    assert!(kit.messages().iter().any(|message| matches!(message, Message::OpenGate)));
    assert!(!kit.node.ha().may_send(&mut needs));
    synced(&kit);
    assert!(kit.node.ha().may_send(&mut needs));
}

#[test]
fn a_full_disk_refuses_writers_and_lets_readers_go_on() {
    let mut kit = kit();
    kit.line("set a 1");
    let mut wrote = kit.worker.take_dependence();
    assert!(kit.node.storage.set_aof_error(Some("No space left on device".into())));
    let refused = "-MISCONF Errors writing to the AOF file: No space left on device";
    kit.check(&[
        ("set b 1", refused),
        ("ping", refused),
        ("del a", refused),
        ("get a", "$1 1"),
        ("eval \"return redis.pcall('set', 'b', '1')\" 0", refused),
    ]);
    assert!(!kit.node.ha().may_send(&mut wrote), "the writer's own reply still waits");
    assert!(kit.node.ha().may_send(&mut Dependency { read: wrote.write, ..Dependency::default() }));
    assert!(kit.node.storage.set_aof_error(None));
    kit.check(&[("set b 1", "+OK"), ("ping", "+PONG")]);
}

/// What clients that waited were answered since the last look.
fn answers(kit: &Kit) -> Vec<String> {
    let of = |message| match message {
        Message::Unblock { bytes, .. } => Some(readable(&bytes)),
        _ => None,
    };
    kit.messages().into_iter().filter_map(of).collect()
}

#[test]
fn waitaof_ends_when_the_file_is_turned_off() {
    let mut kit = kit();
    kit.line("set a 1");
    kit.check(&[("waitaof 1 0 0", "")]);
    assert_eq!(kit.next, Next::Blocked);
    kit.node.set_aof_state(AofState::Off);
    let text = "-ERR WAITAOF cannot be used when numlocal is set but appendonly is disabled.";
    assert_eq!(answers(&kit), [text]);
}

/// A redis-server would answer nobody; here readers go on, and a sentinel hears that writes do not.
#[test]
fn sentinels_hear_of_a_disk_that_hangs() {
    let mut kit = kit();
    let refused =
        "-MISCONF The disk has not answered for seconds: writes wait for the append-only file.";
    let faults: [fn(&crate::Node, bool); 2] = [
        |node, on| node.storage.set_aof_stalled(on),
        |node, on| {
            node.storage.aof.set_busy_since(on.into());
            assert_eq!(node.storage.aof.detect_hang(stdx::MonoMs(5000), 2000), Some(on));
        },
    ];
    for fault in faults {
        fault(&kit.node, true);
        kit.check(&[
            ("client setname other", "+OK"),
            ("ping", "+PONG"),
            ("client setname sentinel-0123abcd-cmd", "+OK"),
            ("ping", refused),
        ]);
        fault(&kit.node, false);
        kit.check(&[("ping", "+PONG")]);
    }
}

#[test]
fn waitaof_answers_when_it_is_on_disk() {
    let mut kit = kit();
    kit.check(&[
        ("waitaof 2 0 0", "-ERR value is out of range, value must between 0 and 1"),
        ("waitaof x 0 0", "-ERR value is not an integer or out of range"),
        ("waitaof 0 -1 0", "-ERR value is out of range, must be positive"),
        ("waitaof 0 0 x", "-ERR timeout is not an integer or out of range"),
        ("waitaof 0 0 -1", "-ERR timeout is negative"),
        ("waitaof 0 1 9223372036854775807", "-ERR timeout is out of range"),
        ("wait 1 9223372036854775807", "-ERR timeout is out of range"),
        ("waitaof 1 0 0", "*2 :1 :0"),
    ]);
    kit.line("set a 1");
    kit.check(&[("waitaof 0 0 0", "*2 :0 :0"), ("waitaof 1 0 0", "")]);
    assert_eq!(kit.next, Next::Blocked);
    synced(&kit);
    kit.node.open_gate();
    assert_eq!(answers(&kit), ["*2 :1 :0"]);
    let mut off = Kit::default();
    off.check(&[(
        "waitaof 1 0 0",
        "-ERR WAITAOF cannot be used when numlocal is set but appendonly is disabled.",
    )]);
}

#[test]
fn set_repl_rules_the_file_too() {
    let mut kit = kit();
    kit.line(
        "eval \"redis.set_repl(redis.REPL_AOF) redis.call('set','f','1') redis.set_repl(redis.REPL_REPLICA) \
         redis.call('set','r','1') redis.set_repl(redis.REPL_NONE) redis.call('set','n','1')\" 0",
    );
    assert_eq!(file(&kit), ["SELECT 0", "set f 1"]);
}

#[test]
fn what_is_done_before_a_wait_goes_into_the_file() {
    let mut kit = kit();
    let (mut one, mut two) = (kit.connect(), kit.connect());
    kit.line("xgroup create s g $ mkstream");
    kit.line_of(&mut one, "xreadgroup group g c noack block 0 streams s >");
    assert_eq!(file(&kit)[1..], ["xgroup create s g $ mkstream", "XGROUP CREATECONSUMER s g c"]);
    // Woken for one key, in vain, it finds that the time of another has come.
    kit.line("xadd a 1 f v");
    kit.line_of(&mut two, "xread block 0 streams a b 5 5");
    kit.line("pexpire a 5");
    kit.advance(10);
    kit.line("xadd b 3 f v");
    assert_eq!(file(&kit).last().map(String::as_str), Some("DEL a"));
}

/// A replica in sync, and its master's link.
fn replica() -> (Kit, StreamApplier) {
    let kit = kit();
    kit.node.log.follow();
    let id = replication::ReplId::parse(&[b'a'; 40]).expect("an id");
    kit.node.log.adopt(id, 0, 0);
    kit.start_as_replica();
    let applier = StreamApplier::new(&kit.node, "127.0.0.1:1".into(), 0, 0, 0);
    (kit, applier)
}

#[test]
fn a_replica_keeps_its_masters_writes() {
    let (mut kit, mut applier) = replica();
    let mut stream = Vec::new();
    for line in [
        "ping",
        "SELECT 2",
        "SET a 1",
        "publish c m",
        "MULTI",
        "SET b 1",
        "SELECT 4",
        "SET c 1",
        "EXEC",
        "SET d 1",
    ] {
        let words: Vec<&str> = line.split(' ').collect();
        resp::encode_command(&mut stream, &words);
    }
    for byte in stream.chunks(7) {
        applier.feed(&kit.node, &mut kit.worker, byte).expect("a good stream");
    }
    assert_eq!(
        file(&kit),
        ["SELECT 2", "SET a 1", "MULTI", "SET b 1", "SELECT 4", "SET c 1", "EXEC", "SET d 1"]
    );
    assert_eq!(kit.node.log.offset(), stream.len() as u64);
}

#[test]
fn a_pause_holds_the_masters_stream_back() {
    let (mut kit, mut applier) = replica();
    let request = |line: &str| {
        let mut bytes = Vec::new();
        resp::encode_command(&mut bytes, &line.split(' ').collect::<Vec<_>>());
        bytes
    };
    let mut feed = |kit: &mut Kit, line: &str| {
        let bytes = if line.is_empty() { Vec::new() } else { request(line) };
        kit.worker.now = kit.node.base.host.now();
        applier.feed(&kit.node, &mut kit.worker, &bytes).expect("a good stream");
        let asked = std::mem::take(&mut applier.ack_wanted);
        (applier.is_held(), asked, kit.node.log.offset())
    };
    let whole = |lines: &[&str]| lines.iter().map(|line| request(line).len() as u64).sum::<u64>();

    kit.line("client pause 100 write");
    let before = whole(&["ping", "replconf getack *"]);
    assert!(!feed(&mut kit, "ping").0, "what changes nothing is applied");
    assert_eq!(feed(&mut kit, "replconf getack *"), (false, true, before));
    feed(&mut kit, "multi");
    assert_eq!(feed(&mut kit, "set a 1"), (true, false, before));
    assert_eq!(feed(&mut kit, "exec"), (true, false, before));
    assert_eq!(feed(&mut kit, "replconf getack *"), (true, false, before), "behind the others");
    assert!(kit.text("info clients").contains("\r\nblocked_clients:1\r\n"));
    kit.check(&[("get a", "$-1")]);
    kit.advance(100);
    let behind = before + whole(&["multi", "set a 1", "exec", "replconf getack *"]);
    assert_eq!(feed(&mut kit, ""), (false, true, behind));
    assert!(kit.text("info clients").contains("\r\nblocked_clients:0\r\n"));
    kit.check(&[("get a", "$1 1")]);
    assert!(file(&kit).ends_with(&["multi", "set a 1", "exec"].map(str::to_string)));

    kit.line("client pause 100 all");
    assert_eq!(feed(&mut kit, "replconf getack *"), (true, false, behind));
    kit.line("client unpause");
    assert_eq!(feed(&mut kit, ""), (false, true, behind + whole(&["replconf getack *"])));
}
