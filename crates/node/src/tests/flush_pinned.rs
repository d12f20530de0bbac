//! FLUSHDB of a whole database on a shard: what the log gets, and what its readers make of it.

use super::cluster::{REPLICA, TWO, kit};
use crate::testkit::{Kit, readable};
use crate::{ImportApplier, Session, StreamApplier, Worker};
use keyspace::Database;
use replication::Cursor;

const THEM: &str = "1111111111111111111111111111111111111111";

/// A shard's master with 300 keys in a whole database, and one key beside them in their slot.
struct Shard {
    kit: Kit,
    router: Session,
    cursor: Cursor,
    prefix: String,
    slot: u16,
}

impl Shard {
    fn new(is_managed: bool) -> Shard {
        let mut kit = kit(TWO);
        if is_managed {
            kit.node.slots.shard_group.start([0].into(), "0".into());
        }
        let slot_of = |number| Database::Pinned(number).slot().expect("it is pinned");
        let number = (1..).find(|number| slot_of(*number) < 8192).expect("half of them");
        let (mut router, cursor) = (kit.connect(), kit.node.base.keep_log().expect("a log"));
        kit.line_of(&mut router, "hello 2 router");
        assert_eq!(kit.line_of(&mut router, &format!("router database {number}")), "+OK");
        let (prefix, slot) = (format!("{{redoubt-db{number}}}"), slot_of(number));
        let mut shard = Shard { kit, router, cursor, prefix, slot };
        shard.fill();
        shard
    }

    fn fill(&mut self) {
        let pairs: String = (0..300).map(|n| format!(" {}{n} v", self.prefix)).collect();
        self.kit.check(&[(&format!("mset{pairs} plain{} v", self.prefix), "+OK")]);
    }

    fn read_log(&mut self) -> Vec<u8> {
        let mut chunks = Vec::new();
        let count = self.kit.node.log.read(&mut self.cursor, usize::MAX, &mut chunks);
        self.cursor.advance(count.expect("the log is kept"));
        chunks.iter().flat_map(|chunk| chunk.iter().copied()).collect()
    }

    /// Flushes, and says whether the log has got the names.
    fn logs_names(&mut self) -> bool {
        self.read_log();
        assert_eq!(self.kit.line_of(&mut self.router, "flushdb async"), "+OK");
        assert_eq!(self.kit.node.keyspace.key_count(), 1);
        let logged = self.read_log();
        assert_eq!(readable(&logged).contains("PREFIX"), logged.len() < 200);
        self.fill();
        logged.len() > 200
    }
}

#[test]
fn only_a_shard_logs_one_command_which_no_client_may_send() {
    assert!(Shard::new(false).logs_names());
    let mut shard = Shard::new(true);
    assert!(!shard.logs_names());
    let line = format!("flushdb prefix {}", shard.prefix);
    assert_eq!(shard.kit.line_of(&mut shard.router, &line), "-ERR syntax error");
    assert_eq!(shard.kit.line(&line), "-ERR syntax error");
}

#[test]
fn a_replica_applies_it_and_tells_its_tracking_clients() {
    let (mut shard, mut replica) = (Shard::new(true), kit(REPLICA));
    replica.node.log.adopt(replication::ReplId::parse(&[b'a'; 40]).expect("an id"), 0, 0);
    replica.line("hello 3");
    replica.line("client tracking on");
    shard.kit.line_of(&mut shard.router, "flushdb");
    let mut link = StreamApplier::new(&replica.node, "10.0.0.2:7001".into(), 0, 0, 0);
    link.feed(&replica.node, &mut replica.worker, &shard.read_log()).expect("a good stream");
    assert!(link.failure().is_none());
    assert_eq!(replica.node.keyspace.key_count(), 1);
    let is_flush = |message| matches!(message, crate::Message::Push { bytes, .. } if readable(&bytes) == ">2 $10 invalidate _");
    assert!(replica.messages().into_iter().any(is_flush));
}

#[test]
fn a_reader_without_the_capability_never_gets_it() {
    let mut shard = Shard::new(true);
    let (replid, before) = (shard.kit.node.log.ids().replid, shard.kit.node.log.offset());
    let attach = |shard: &mut Shard, capa: &str, offset: u64| {
        let mut reader = shard.kit.connect();
        shard.kit.line_of(&mut reader, &format!("replconf capa psync2 capa {capa}"));
        let reply = shard.kit.line_of(&mut reader, &format!("psync {replid} {}", offset + 1));
        (reader, reply.starts_with("+CONTINUE"))
    };
    assert!(!shard.logs_names());
    assert!(attach(&mut shard, replication::PREFIX_FLUSH_CAPA, before).1);
    assert!(!shard.logs_names());
    assert!(!attach(&mut shard, "eof", before).1, "it has missed a flush");
    let since = shard.kit.node.log.offset();
    assert!(shard.logs_names());
    assert!(attach(&mut shard, "eof", since).1);
}

#[test]
fn a_migration_passes_it_on_with_its_slot_and_survives_it_otherwise() {
    let mut shard = Shard::new(true);
    let moves = [("e".repeat(40), shard.slot), ("d".repeat(40), shard.slot + 1)];
    for (id, slot) in &moves {
        shard.kit.check(&[(&format!("cluster syncslots copy {id} {THEM} {slot} {slot}"), "+OK")]);
        let export = crate::lock(&shard.kit.exports).pop().expect("a snapshot was asked for");
        export.begin(shard.kit.node.base.keep_log(), u64::MAX);
        export.finish(Ok(()));
    }
    shard.fill();
    shard.kit.line_of(&mut shard.router, "flushdb");
    let [own, other] = moves.map(|(id, _)| {
        let id = cluster::NodeId::parse(id.as_bytes()).expect("a name");
        shard
            .kit
            .node
            .slots
            .read_export(&id, &|args| Some(shard.kit.node.prepare_logged(0, args).command?.spec))
            .expect("it goes on")
            .bytes
    });
    assert!(!readable(&other).contains("FLUSHDB"));

    let mut target = Shard::new(true);
    let mut worker = Worker::new(&target.kit.node, 0, 1);
    let mut applier =
        ImportApplier::new(&target.kit.node, &worker, &[shard.slot].into_iter().collect());
    applier.feed(&target.kit.node, &mut worker, &own).expect("fine");
    assert_eq!(target.kit.node.keyspace.key_count(), 1);
    assert!(readable(&target.read_log()).contains("FLUSHDB $6 PREFIX"));
}
