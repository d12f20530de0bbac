//! Slots that move in one piece, as the nodes at both ends see it: without sockets.

use super::cluster::{REPLICA, TWO, kit, order, tick};
use crate::testkit::{Kit, readable};
use crate::{Export, ImportApplier, Next, StreamApplier, Worker};
use cluster::NodeId;
use resp::Value;
use std::sync::Arc;

const THEM: &str = "1111111111111111111111111111111111111111";
const MOVE: &str = "eeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeeee";

/// What the thread of snapshots does, for a snapshot without keys.
fn snapshot(kit: &Kit) -> Arc<Export> {
    let export = crate::lock(&kit.exports).pop().expect("a snapshot was asked for");
    export.begin(kit.node.base.keep_log(), u64::MAX);
    export
}

fn read(kit: &mut Kit) -> (i64, String) {
    let answer = kit.value(&format!("cluster syncslots read {MOVE}"));
    let Some([offset, _, bytes]) = answer.as_array() else { panic!("{answer:?}") };
    let Value::Bulk(bytes) = bytes else { panic!("bytes: {bytes:?}") };
    (offset.as_i64().expect("a number"), readable(bytes))
}

#[test]
fn a_source_hands_out_the_snapshot_and_then_what_the_log_says_of_the_slots() {
    let mut kit = kit(TWO);
    // `bar` is in slot 5061, `hello` in 866.
    kit.check(&[
        (&format!("cluster syncslots read {MOVE}"), "-ERR no such slot export"),
        (
            &format!("cluster syncslots copy {MOVE} {THEM} 8000 8192"),
            "-ERR this node does not own these slots",
        ),
        (&format!("cluster syncslots copy {MOVE} {THEM} 5000 5100"), "+OK"),
    ]);
    let export = snapshot(&kit);
    assert_eq!(read(&mut kit), (-1, String::new()), "nothing yet");
    assert!(export.push(b"first".to_vec()) && export.push(b" second".to_vec()));
    assert_eq!(read(&mut kit), (-1, "first second".into()));
    kit.check(&[("set bar 1", "+OK"), ("set hello 1", "+OK")]);
    assert_eq!(read(&mut kit), (-1, String::new()), "the log comes behind the snapshot");
    export.finish(Ok(()));
    let (offset, text) = read(&mut kit);
    assert_eq!(offset, kit.node.log.offset() as i64);
    assert_eq!(text, "*2 $6 SELECT $1 0 *3 $3 set $3 bar $1 1");
    kit.check(&[
        ("multi", "+OK"),
        ("incr bar", "+QUEUED"),
        ("append {bar}2 x", "+QUEUED"),
        ("exec", "*2 :2 :1"),
        ("incr hello", ":2"),
        ("publish bar x", ":0"),
    ]);
    assert_eq!(read(&mut kit).1, "*2 $4 incr $3 bar *3 $6 append $6 {bar}2 $1 x");
    kit.check(&[("flushall", "+OK")]);
    let emptied = "-ERR the source was flushed";
    kit.check(&[(&format!("cluster syncslots read {MOVE}"), emptied)]);
    assert!(!export.is_wanted());
}

#[test]
fn commands_wait_while_nobody_knows_whose_their_slots_are() {
    let mut kit = kit(TWO);
    kit.check(&[("set bar 1", "+OK")]);
    let line = format!("cluster syncslots hold {MOVE} {THEM} 5000 5100");
    let offset = kit.value(&line).as_i64();
    assert_eq!(offset, Some(kit.node.log.offset() as i64));
    for (line, held) in [
        ("get bar", true),
        ("set bar 2", true),
        ("eval 'return 1' 1 bar", true),
        ("get hello", false),
        ("multi", false),
        ("get bar", false),
        ("exec", true),
    ] {
        kit.line(line);
        assert_eq!(
            kit.next == Next::Hold(crate::exec::connection::HoldReason::SlotMigration),
            held,
            "{line}"
        );
    }
    kit.check(&[("discard", "+OK")]);
    // A script that comes to them by the way is sent away.
    let script = "eval 'return redis.call(\"get\", \"bar\")' 1 hello";
    assert!(kit.line(script).contains("non local key"), "{}", kit.line(script));
    kit.messages();
    kit.check(&[(&format!("cluster syncslots end {MOVE}"), "+OK")]);
    assert!(kit.messages().iter().any(|m| matches!(m, crate::Message::Resume)));
    kit.check(&[("get bar", "$1 1")]);
}

#[test]
fn slots_are_given_when_that_is_on_disk() {
    let mut kit = kit(TWO);
    let give = format!("cluster syncslots give {MOVE}");
    kit.check(&[(&give, "-ERR these slots are not held any more")]);
    kit.line(&format!("cluster syncslots hold {MOVE} {THEM} 5000 5100"));
    order(&mut kit, &give, "+5\r\n");
    (0..40).for_each(|_| tick(&mut kit));
    kit.check(&[("get bar", "-CLUSTERDOWN Hash slot not served"), ("get hello", "$-1")]);
}

#[test]
fn a_target_runs_what_it_is_brought_and_judges_nothing() {
    let mut kit = kit(TWO);
    let node = &kit.node;
    node.log.create_backlog(replication::ReplId::parse(&[b'a'; 40]).expect("an id"));
    let mut worker = Worker::new(node, 0, 1);
    worker.now = node.base.host.now();
    let mut applier = ImportApplier::new(node, &worker, &[12182].into_iter().collect());
    let before = node.log.offset();
    let late = node.base.host.now().unix().0 - 5;
    let mut bytes = Vec::new();
    // `foo` is the other node's.
    resp::encode_command(&mut bytes, &["SET", "foo", "1"]);
    resp::encode_command(&mut bytes, &["PEXPIREAT", "foo", &late.to_string()]);
    resp::encode_command(&mut bytes, &["INCR", "foo"]);
    resp::encode_command(&mut bytes, &["PERSIST", "foo"]);
    let (front, back) = bytes.split_at(40);
    applier.feed(node, &mut worker, front).expect("fine");
    applier.feed(node, &mut worker, back).expect("fine");
    assert!(node.log.offset() > before, "replicas get it");
    let mut wrong = Vec::new();
    resp::encode_command(&mut wrong, &["LPUSH", "foo", "x"]);
    assert!(applier.feed(node, &mut worker, &wrong).expect_err("refused").contains("WRONGTYPE"));
    kit.check(&[
        ("get foo", "-MOVED 12182 10.0.0.2:7001"),
        ("cluster countkeysinslot 12182", ":1"),
    ]);
    assert_eq!(kit.node.keyspace.db_size(0), (1, 0), "what has a time has none any more");
}

#[test]
fn what_people_order_and_see() {
    let mut kit = kit(TWO);
    kit.check(&[
        ("cluster migration status all", "*0"),
        (
            "cluster migration status",
            "-ERR wrong number of arguments for 'cluster|migration' command",
        ),
        (
            "cluster migration import 1",
            "-ERR wrong number of arguments for 'cluster|migration' command",
        ),
        (
            "cluster migration import 2 1",
            "-ERR start slot number 2 is greater than end slot number 1",
        ),
        ("cluster migration import 0 1", "-ERR this node has slot 0 already"),
        ("cluster migration foo all", "-ERR syntax error"),
        ("cluster migration cancel id x", "-ERR syntax error"),
        ("cluster migration cancel all", ":0"),
        (&format!("cluster syncslots copy {MOVE} {THEM} 5000 5100 7000 7000"), "+OK"),
    ]);
    let shown = kit.line("cluster migration status all");
    assert!(
        shown.starts_with(&format!("*1 *28 $2 id $40 {MOVE} $5 slots $19 5000-5100 7000-7000")),
        "{shown}"
    );
    assert!(shown.contains("$9 operation $7 migrate $5 state $7 copying"), "{shown}");
    kit.check(&[(&format!("cluster migration cancel id {MOVE}"), ":1")]);
    let id = NodeId::parse(MOVE.as_bytes()).expect("a name");
    assert!(kit.node.slots.moves.is_cancelled(&id));
    kit.check(&[
        (&format!("cluster syncslots read {MOVE}"), "-ERR no such slot export"),
        (&format!("cluster syncslots end {MOVE}"), "+OK"),
        ("cluster migration cancel all", ":0"),
    ]);
    assert!(kit.line("cluster migration status all").contains("$5 state $8 canceled"));
}

/// A node that announces every event, with a subscriber to all of them and a client that tracks all keys.
fn watched_kit(conf: &str) -> (Kit, [crate::Session; 2]) {
    let mut kit = kit(conf);
    kit.check(&[("config set notify-keyspace-events EA", "+OK")]);
    let [mut listener, mut cache] = [(); 2].map(|()| kit.connect());
    kit.line_of(&mut listener, "psubscribe __keyevent*");
    kit.line_of(&mut cache, "hello 3");
    kit.line_of(&mut cache, "client tracking on bcast");
    (kit, [listener, cache])
}

/// What has been pushed since the last call, once due keys have had their chance to expire.
fn pushes(kit: &mut Kit, after_ms: u64) -> String {
    kit.advance(after_ms);
    kit.node.expire_due(1_000_000, &mut || {});
    let text = |message| match message {
        crate::Message::Push { bytes, .. } => Some(readable(&bytes)),
        crate::Message::PushAll { bytes, .. } => Some(readable(&bytes)),
        _ => None,
    };
    Vec::from_iter(kit.messages().into_iter().filter_map(text)).join(" ")
}

#[test]
fn a_held_key_expires_only_once_its_slot_has_stayed() {
    let (mut kit, _clients) = watched_kit(TWO);
    kit.check(&[("set bar 1 px 10", "+OK"), ("hsetex {bar}h px 10 fields 1 f v", ":1")]);
    kit.line(&format!("cluster syncslots hold {MOVE} {THEM} 5000 5100"));
    pushes(&mut kit, 0);
    assert_eq!((pushes(&mut kit, 100), kit.node.keyspace.key_count()), (String::new(), 2));
    kit.check(&[(&format!("cluster syncslots end {MOVE}"), "+OK")]);
    let told = pushes(&mut kit, 1000);
    assert!(told.contains(":expired $3 bar") && told.contains(":hexpired"), "{told}");
}

/// A master and its replica, both watched. The replica's routes give the master every slot.
struct WatchedShard {
    master: Kit,
    replica: Kit,
    cursor: replication::Cursor,
    link: StreamApplier,
    _clients: [[crate::Session; 2]; 2],
}

impl WatchedShard {
    fn new() -> WatchedShard {
        let [(master, its_clients), (replica, other_clients)] = [TWO, REPLICA].map(watched_kit);
        let cursor = master.node.base.keep_log().expect("a log");
        replica.node.log.adopt(replication::ReplId::parse(&[b'a'; 40]).expect("an id"), 0, 0);
        let link = StreamApplier::new(&replica.node, "10.0.0.2:7001".into(), 0, 0, 0);
        WatchedShard { master, replica, cursor, link, _clients: [its_clients, other_clients] }
    }

    /// What the master and the replica have pushed, and how many keys each has.
    fn told(&mut self) -> [(String, usize); 2] {
        let at_master = pushes(&mut self.master, 100);
        let mut chunks = Vec::new();
        let count = self.master.node.log.read(&mut self.cursor, usize::MAX, &mut chunks);
        self.cursor.advance(count.expect("the log is kept"));
        let Kit { node, worker, .. } = &mut self.replica;
        chunks.iter().for_each(|it| self.link.feed(node, worker, it).expect("a good stream"));
        let at_replica = pushes(&mut self.replica, 0);
        [(at_master, &self.master), (at_replica, &self.replica)]
            .map(|(told, kit)| (told, kit.node.keyspace.key_count()))
    }
}

#[test]
fn copies_and_leftovers_raise_no_event_and_no_invalidation() {
    let mut shard = WatchedShard::new();
    let node = &shard.master.node;
    let mut worker = Worker::new(node, 0, 1);
    let mut applier = ImportApplier::new(node, &worker, &[12182].into_iter().collect());
    let (mut bytes, soon) = (Vec::new(), (node.base.host.now().unix().0 + 10).to_string());
    // These keys are the other node's.
    resp::encode_command(&mut bytes, &["MSET", "foo", "1", "{foo}2", "2", "{foo}3", "3"]);
    resp::encode_command(&mut bytes, &["PEXPIREAT", "foo", &soon]);
    for (remove, left) in [("ping", 2), ("trimslots ranges 1 12182 12182", 0), ("", 0)] {
        applier.feed(&shard.master.node, &mut worker, &bytes).expect("fine");
        match remove {
            "" => shard.master.node.slots_lost(&[12182], true, &mut || {}),
            line => _ = shard.master.line(line),
        }
        assert_eq!(shard.told(), [(); 2].map(|()| (String::new(), left)), "{remove}");
    }

    // The same slot then arrives key by key.
    order(&mut shard.master, &format!("cluster setslot 12182 importing {THEM}"), "+OK\r\n");
    shard.master.check(&[("asking", "+OK"), ("set foo 1", "+OK")]);
    for (told, _) in shard.told() {
        assert!(told.contains(":set $3 foo") && told.contains("invalidate *1 $3 foo"), "{told}");
    }
}

#[test]
fn a_node_that_loses_a_slot_flushes_its_clients_caches() {
    let (mut kit, _clients) = watched_kit(TWO);
    kit.line(&format!("cluster setslot 5061 node {THEM}"));
    tick(&mut kit);
    assert_eq!(pushes(&mut kit, 0), ">2 $10 invalidate _");
}
