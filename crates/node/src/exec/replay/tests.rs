//! Sessions on a master, and on a replica that applies its stream. Failovers are in the simulator.

use crate::testkit::{Kit, readable};
use crate::{Message, Session, StreamApplier};
use replication::{Cursor, FileBatch, ReplId};

/// The kit's random numbers are constant.
const ID: u64 = 0x0012_3456_789a_bcde;
const NO_SESSION: &str = "-NOSESSION The session is unknown or has been resumed.";

struct Group {
    master: Kit,
    cursor: Cursor,
}

impl Group {
    /// The master's connection uses the session [`ID`].
    fn new(change: impl FnOnce(&mut config::Config)) -> Group {
        let mut master = Kit::new(change);
        let cursor = master.node.base.keep_log().unwrap();
        master.line("hello 2 router");
        assert_eq!(master.line("router open 1000"), format!(":{ID}"));
        Group { master, cursor }
    }

    fn router(&mut self) -> Session {
        let mut session = self.master.connect();
        self.master.line_of(&mut session, "hello 2 router");
        session
    }

    fn resume(&mut self, attempt: u64, answered: u64) -> String {
        let mut session = self.router();
        self.master.line_of(&mut session, &format!("router resume {ID} {attempt} {answered}"))
    }

    fn stream(&mut self) -> Vec<u8> {
        let mut chunks = Vec::new();
        while let Ok(bytes @ 1..) =
            self.master.node.log.read(&mut self.cursor, 1 << 20, &mut chunks)
        {
            self.cursor.advance(bytes);
        }
        chunks.iter().flat_map(|chunk| chunk.to_vec()).collect()
    }
}

/// A replica with an AOF that has applied `stream`, in pieces of this size.
fn replica_of(stream: &[u8], piece: usize) -> Kit {
    let (kit, failure) = apply(Kit::default(), stream, piece);
    assert_eq!(failure, None);
    kit
}

/// The same on any node, and why the stream has stopped.
fn apply(mut kit: Kit, stream: &[u8], piece: usize) -> (Kit, Option<String>) {
    kit.node.log.open_file();
    kit.node.log.follow();
    kit.node.log.adopt(ReplId::parse(&[b'a'; 40]).unwrap(), 0, 0);
    kit.start_as_replica();
    let mut applier = StreamApplier::new(&kit.node, String::new(), 0, 0, 0);
    stream.chunks(piece).for_each(|it| applier.feed(&kit.node, &mut kit.worker, it).unwrap());
    let failure = applier.failure().map(|it| it.reason.clone());
    applier.close(&kit.node, &mut kit.worker);
    (kit, failure)
}

fn file_of(kit: &Kit) -> String {
    let mut batch = FileBatch::default();
    kit.node.log.take_file(&mut batch, Vec::new(), true);
    readable(&batch.pieces.iter().flat_map(|it| it.to_vec()).collect::<Vec<_>>())
}

fn field(kit: &Kit, name: &str) -> u64 {
    let mut fields = resp::info::Fields::default();
    kit.node.routed.replay.info(&mut fields);
    fields.get(name).unwrap().to_string().parse().unwrap()
}

fn promote_and_resume(mut kit: Kit, answered: u64) -> (String, Kit) {
    kit.check(&[("replicaof no one", "+OK")]);
    kit.line("hello 2 router");
    (kit.line(&format!("router resume {ID} 9 {answered}")), kit)
}

#[test]
fn a_resume_returns_the_replies_up_to_the_last_effect() {
    let mut group = Group::new(|_| {});
    group.master.check(&[
        ("router batch 1 0", ""),
        ("incr n", ":1"),
        ("get n", "$1 1"),
        ("setnx n 5", ":0"),
        ("del n", ":1"),
        ("get n", "$-1"),
        ("del n", ":0"),
    ]);
    assert_eq!(group.resume(1, 0), "*4 $4 :1  $7 $1 1  $4 :0  $4 :1 ");
    assert_eq!(group.resume(2, 3), "*1 $4 :1 ");
    assert_eq!(group.resume(3, 6), "*0");
    assert_eq!(group.resume(3, 6), NO_SESSION);
}

#[test]
fn a_number_runs_once_whichever_connection_of_the_session_sends_it() {
    let mut group = Group::new(|_| {});
    group.master.check(&[("incr n", ":1"), ("incr n", ":2"), ("router batch 2 0", "")]);
    group.master.check(&[("incr n", NO_SESSION), ("router batch 3 2", ""), ("incr n", ":3")]);
    let mut other = group.router();
    for line in [&*format!("router use {ID} 0"), "router batch 4 3", "incr n"] {
        group.master.line_of(&mut other, line);
    }
    group.master.check(&[("incr n", NO_SESSION)]);
    assert_eq!(group.resume(1, 3), "*1 $4 :4 ");
    assert_eq!(group.master.line_of(&mut other, "incr n"), NO_SESSION);
}

#[test]
fn every_prefix_of_the_stream_has_a_reply_exactly_for_each_effect() {
    let mut group = Group::new(|_| {});
    let opened = group.master.node.log.offset() as usize;
    for line in ["router batch 1 0", "incr n", "multi", "incr n", "set k v", "exec", "incr n"] {
        group.master.line(line);
    }
    let stream = group.stream();
    for end in opened..=stream.len() {
        let replica = replica_of(&stream[..end], [7, 1000][end % 2]);
        let (stored, mut kit) = promote_and_resume(replica, 0);
        let count = stored.split(' ').next().unwrap();
        let state = (count, kit.line("get n"));
        let states = [("*0", "$-1"), ("*1", "$1 1"), ("*5", "$1 2"), ("*6", "$1 3")];
        assert!(states.contains(&(state.0, &state.1)), "{state:?} after {end} bytes");
    }
    let replica = replica_of(&stream, 1000);
    assert_eq!(replica.node.log.offset(), stream.len() as u64);
    let file = file_of(&replica);
    assert!(file.matches("incr").count() == 3 && !file.contains("PING"), "{file}");
}

/// A restart rebuilds each write at its offset from the file's notes.
#[test]
fn writes_that_are_applied_together_leave_the_same_file_as_one_by_one() {
    let mut group = Group::new(|_| {});
    group.master.line("router batch 1 0");
    for number in 0..200 {
        group.master.line(&format!(
            "{} key{} {number}",
            ["set", "append", "incrby"][number % 3],
            number % 7
        ));
        if number % 90 == 89 {
            group.master.line("mset a 1 b 2");
        }
    }
    let stream = group.stream();
    let [together, alone] = [stream.len(), usize::MAX].map(|piece| {
        let mut kit = Kit::default();
        kit.node.log.expect_backup();
        // A monitor makes each write take the usual path.
        if piece == usize::MAX {
            let mut monitor = kit.connect();
            kit.line_of(&mut monitor, "monitor");
        }
        let (mut kit, failure) = apply(kit, &stream, piece);
        assert_eq!((failure, kit.node.log.offset()), (None, stream.len() as u64));
        (
            file_of(&kit),
            kit.line("mget key0 key1 key2 key3 key4 key5 key6"),
            promote_and_resume(kit, 0).0,
        )
    });
    assert!(together.0.matches("#+~ ").count() > 150, "{}", together.0);
    assert_eq!(together, alone);
}

#[test]
fn a_write_that_fails_on_a_replica_stops_the_stream_after_the_writes_before_it() {
    let mut group = Group::new(|_| {});
    group.master.check(&[("router batch 1 0", ""), ("incr n", ":1"), ("incr n", ":2")]);
    let good = group.master.node.log.offset();
    group.master.check(&[("incr text", ":1"), ("incr n", ":3")]);
    let mut replica = Kit::default();
    replica.line("set text word");
    let (mut replica, failure) = apply(replica, &group.stream(), 10_000);
    assert!(failure.is_some_and(|it| it.contains("not an integer")));
    assert_eq!((replica.node.log.offset(), replica.line("get n")), (good, "$1 2".into()));
    assert!(promote_and_resume(replica, 0).0.starts_with("*2 "));
}

/// A batch of the replica may end at any of a write's four commands.
#[test]
fn a_long_stream_applies_alike_wherever_it_is_cut() {
    for offset in 0..4 {
        let mut group = Group::new(|_| {});
        let mut plain = group.master.connect();
        (0..offset).for_each(|_| _ = group.master.line_of(&mut plain, "incr n"));
        group.master.line("router batch 1 0");
        (0..100).for_each(|_| _ = group.master.line("incr n"));
        group.master.line(&format!("set large {}", "x".repeat(100_000)));
        let stream = group.stream();
        for piece in [61, 4999, stream.len()] {
            let replica = replica_of(&stream, piece);
            assert_eq!(replica.node.log.offset(), stream.len() as u64);
            let (stored, mut kit) = promote_and_resume(replica, 0);
            assert!(stored.starts_with("*101 "), "{stored}");
            kit.check(&[("incr n", &format!(":{}", 101 + offset)), ("strlen large", ":100000")]);
        }
    }
}

#[test]
fn a_resume_fences_commands_and_blocked_pops_of_earlier_attempts() {
    let mut group = Group::new(|_| {});
    let mut blocked = group.router();
    for line in [&format!("router use {ID} 0"), "router batch 1 0", "blpop jobs 0"] {
        group.master.line_of(&mut blocked, line);
    }
    assert_eq!(group.resume(1, 0), "*0");
    group.master.check(&[("router batch 2 1", ""), ("incr n", NO_SESSION)]);
    let mut direct = group.master.connect();
    group.master.line_of(&mut direct, "rpush jobs job");
    assert_eq!(group.master.line_of(&mut direct, "llen jobs"), ":1");
    let messages = group.master.messages();
    assert!(
        matches!(&messages[..], [Message::Unblock { bytes, .. }] if readable(bytes) == NO_SESSION)
    );
}

#[test]
fn a_blocked_pop_stores_its_reply_when_it_is_served() {
    let mut group = Group::new(|_| {});
    group.master.check(&[("router batch 7 6", ""), ("blpop jobs 0", "")]);
    let mut direct = group.master.connect();
    group.master.line_of(&mut direct, "rpush jobs job");
    let (stored, _) = promote_and_resume(replica_of(&group.stream(), 1000), 6);
    assert_eq!(stored, "*1 $23 *2 $4 jobs $3 job ");
}

#[test]
fn nothing_overtakes_a_refusal_until_the_router_has_seen_it() {
    let mut group = Group::new(|config| config.min_replicas_to_write = 1);
    let halted = "-NOTRUN An earlier command was refused.";
    group.master.check(&[
        ("router batch 1 0", ""),
        ("incr n", "-NOREPLICAS Not enough good replicas to write."),
    ]);
    let mut direct = group.master.connect();
    group.master.line_of(&mut direct, "config set min-replicas-to-write 0");
    group.master.check(&[
        ("incr n", halted),
        ("router batch 3 1", ""),
        ("get n", halted),
        ("router batch 4 3", ""),
        ("incr n", ":1"),
    ]);
}

#[test]
fn large_replies_delay_a_write_or_end_in_doubt() {
    let mut group = Group::new(|config| config.replay_max_bytes = 400_000);
    let kit = &mut group.master;
    kit.check(&[("router batch 1 0", ""), ("setrange big 200000 x", ":200001")]);
    kit.line("get big");
    kit.check(&[
        ("incr n", "-NOTRUN Earlier replies are too large to keep."),
        ("router batch 4 3", ""),
        ("setrange fits 50000 x", ":50001"),
    ]);
    kit.line("getdel fits");
    assert!(field(kit, "replay_reply_bytes") > 50_000);
    kit.line("router batch 6 5");
    assert_eq!(field(kit, "replay_reply_bytes"), 0);
    kit.line("getdel big");
    assert_eq!(group.resume(1, 5), "-DOUBT A reply was too large to keep.");
}

#[test]
fn only_its_user_has_a_session_and_only_a_router_has_the_command() {
    let mut group = Group::new(|_| {});
    let (mut other, mut direct) = (group.router(), group.master.connect());
    let kit = &mut group.master;
    kit.line_of(&mut direct, "acl setuser other on nopass +@all ~*");
    kit.line_of(&mut other, "auth other x");
    assert_eq!(kit.line_of(&mut other, &format!("router resume {ID} 1 0")), NO_SESSION);
    kit.line_of(&mut other, &format!("router use {ID} 0"));
    assert_eq!(kit.line_of(&mut other, "incr n"), NO_SESSION);
    assert!(kit.line_of(&mut direct, "router open 1").starts_with("-ERR unknown command"));
    for line in
        ["router", "router batch 1 1", "router batch 0 0", "router listen", "router use x 0"]
    {
        assert!(kit.line(line).starts_with("-ERR"), "{line}");
    }
}

#[test]
fn a_session_expires_only_after_its_connection_has_ended() {
    let mut group = Group::new(|config| config.replay_max_sessions = 1);
    let wait = |kit: &mut Kit| {
        for _ in 0..40 {
            kit.advance(100);
            kit.node.routed.replay.tend(&kit.node, kit.node.base.now().mono());
        }
        field(kit, "replay_sessions")
    };
    let mut second = group.router();
    let refusal = group.master.line_of(&mut second, "router open 1000");
    assert_eq!(refusal, "-ERR The node has reached replay-max-sessions.");
    assert_eq!(wait(&mut group.master), 1);
    group.master.node.session_ended(&mut group.master.session);
    assert_eq!(wait(&mut group.master), 0);
    assert_eq!(promote_and_resume(replica_of(&group.stream(), 1000), 0).0, NO_SESSION);
}

#[test]
fn a_replica_drops_the_table_when_it_may_have_missed_a_record() {
    let stream = Group::new(|_| {}).stream();
    let mut unknown = Vec::new();
    resp::encode_command(&mut unknown, &[&b"PING"[..], b"\xffr?"]);
    for (more, expected) in
        [(&b""[..], "*0"), (b"\n\n*1\r\n$4\r\nping\r\n", NO_SESSION), (&unknown, NO_SESSION)]
    {
        let replica = replica_of(&[&stream, more].concat(), 1000);
        assert_eq!(promote_and_resume(replica, 0).0, expected);
    }
}

/// A connection of the user `app`, who may run only EVALSHA, through a router with this ID.
fn restricted(kit: &mut Kit, router_id: u64, is_vouched_for: bool) -> Session {
    kit.line("acl setuser app on >pw ~* +evalsha");
    let id = kit.node.clients.next_id();
    let mut info = crate::ClientInfo::new(id, 0, String::new(), String::new(), 0, false, 0);
    (info.router_id, info.is_vouched_for) = (router_id, is_vouched_for);
    let mut session = Session::accept(info.into(), &kit.node.access);
    kit.line_of(&mut session, "hello 2 router auth app pw");
    session
}

fn is_allowed_as_own(kit: &mut Kit, session: &mut Session, age_ms: u64, line: &str) -> bool {
    assert_eq!(kit.line_of(session, &format!("router own {age_ms}")), "+OK");
    !kit.line_of(session, line).starts_with("-NOPERM")
}

#[test]
fn only_a_trusted_router_works_beyond_its_clients_rights_and_nobody_is_blamed() {
    for (router_id, is_vouched_for, is_tunnel, is_trusted) in [
        (7, true, false, true),
        (7, true, true, false),
        (7, false, false, false),
        (super::UNNAMED, true, false, false),
    ] {
        let mut kit = Kit::default();
        let mut session = restricted(&mut kit, router_id, is_vouched_for);
        if is_tunnel {
            kit.line_of(&mut session, "router plain");
        }
        for line in ["select 1", "script load return", "xrevrange s + - count 1"] {
            assert_eq!(is_allowed_as_own(&mut kit, &mut session, 0, line), is_trusted, "{line}");
        }
        kit.check(&[("acl log", "*0")]);
        assert!(kit.line_of(&mut session, "select 2").starts_with("-NOPERM"), "it lasts for one");
        assert!(!is_allowed_as_own(&mut kit, &mut session, 0, "get k"));
        assert!(kit.line("acl log").starts_with("*2 "));
    }
}

#[test]
fn a_router_brings_no_flushed_script_back_for_a_user_who_could_not() {
    let mut kit = Kit::default();
    let mut session = restricted(&mut kit, 7, true);
    kit.check(&[("script flush", "+OK")]);
    kit.advance(1000);
    assert!(!is_allowed_as_own(&mut kit, &mut session, 1001, "script load return"));
    assert!(is_allowed_as_own(&mut kit, &mut session, 999, "script load return"));
}

#[test]
fn a_new_shard_takes_the_scripts_and_their_flush() {
    use replay::ScriptChange::{self, Flush, Load};
    let mut kit = Kit::default();
    let [kept, stale] = [b"return 1", b"return 2"].map(|source| scripting::sha1_hex(source));
    kit.line("script load 'return 2'");
    kit.node.adopt_scripts(&ScriptChange::encode([Flush, Load(b"return 1")]));
    kit.check(&[(&format!("script exists {kept} {stale}"), "*2 :1 :0")]);
}
