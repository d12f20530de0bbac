//! A session against model nodes that share one data set, under seeded schedules and faults.

use super::*;
use crate::fuzz::{self, HELLO, context};
use std::collections::BTreeMap;
use stdx::Prng;

/// On a cluster of two shards, each has one of these lists.
const KEYS: [&str; 2] = ["b", "a"];

#[derive(Default)]
struct Connection {
    input: Buffer,
    output: Buffer,
    queued: Option<Vec<Vec<String>>>,
    is_aborted: bool,
}

struct World {
    rng: Prng,
    cx: Context,
    session: Session,
    /// The ports of the real masters. The router hears of changes later.
    masters: Vec<u16>,
    connections: BTreeMap<u32, Connection>,
    lists: [Vec<u64>; 2],
    /// Besides switchovers, connections break and masters refuse single commands.
    has_faults: bool,
}

impl World {
    fn new(seed: u64, masters: &[u16], has_faults: bool) -> World {
        let (session, connections, lists) = Default::default();
        let mut cx = context(masters);
        cx.settings.hold_timeout_ms = u64::MAX;
        World {
            rng: Prng::new(seed),
            cx,
            session,
            masters: masters.to_vec(),
            connections,
            lists,
            has_faults,
        }
    }

    fn list_of(words: &[String]) -> usize {
        usize::from(words[1] == KEYS[1])
    }

    fn refusal(&mut self, port: u16, words: &[String]) -> Option<String> {
        let owner = self.masters[World::list_of(words) % self.masters.len()];
        if owner == port {
            (self.has_faults && self.rng.chance(1)).then(|| "LOADING not yet".into())
        } else if self.cx.settings.shape.is_cluster() {
            Some(format!("MOVED {} 127.0.0.1:{owner}", stdx::key_hash_slot(words[1].as_bytes())))
        } else {
            // Like Redis, a former master still answers reads.
            (words[0] == "RPUSH").then(|| "READONLY replica".into())
        }
    }

    fn run(&mut self, words: &[String]) -> String {
        let list = &mut self.lists[World::list_of(words)];
        list.extend(words.get(2).map(|number| number.parse::<u64>().unwrap()));
        format!(":{}\r\n", list.len())
    }

    fn serve(&mut self, port: u16, connection: &mut Connection, words: Vec<String>) -> String {
        match &*words[0] {
            "HELLO" if self.masters.contains(&port) => HELLO.into(),
            "HELLO" => HELLO.replace("$6\r\nmaster", "$7\r\nreplica"),
            "ROUTER" => "-ERR unknown command 'ROUTER'\r\n".into(),
            "MULTI" => {
                assert_eq!(connection.queued.replace(Vec::new()), None);
                "+OK\r\n".into()
            }
            "EXEC" => {
                let queued = connection.queued.take().expect("a transaction is open");
                if std::mem::take(&mut connection.is_aborted) {
                    return "-EXECABORT Transaction discarded because of previous errors.\r\n"
                        .into();
                }
                match queued.iter().find_map(|words| self.refusal(port, words)) {
                    Some(error) => {
                        format!("-EXECABORT Transaction discarded because of: {error}\r\n")
                    }
                    None => queued.iter().fold(format!("*{}\r\n", queued.len()), |all, words| {
                        all + &self.run(words)
                    }),
                }
            }
            _ => match (self.refusal(port, &words), &mut connection.queued) {
                (Some(error), queued) => {
                    connection.is_aborted = queued.is_some();
                    format!("-{error}\r\n")
                }
                (None, Some(queued)) => {
                    queued.push(words);
                    "+QUEUED\r\n".into()
                }
                (None, None) => self.run(&words),
            },
        }
    }

    fn trickle(rng: &mut Prng, from: &mut Buffer, to: &mut Buffer) {
        let count = from.len().min(rng.below(200) as usize);
        to.extend(&from[..count]);
        from.consume(count);
    }

    fn advance_link(&mut self, at: usize) {
        let link = &mut self.session.links[at];
        let (id, port) = (link.id, link.node.port());
        let mut connection = self.connections.remove(&id).unwrap_or_default();
        World::trickle(&mut self.rng, &mut link.output, &mut connection.input);
        let first = frame::frames(&connection.input).next().map(<[u8]>::to_vec);
        if let Some(command) = first {
            connection.input.consume(command.len());
            let words = frame::elements(&command).filter_map(frame::string);
            let words = words.map(|word| String::from_utf8_lossy(word).into()).collect();
            let reply = self.serve(port, &mut connection, words);
            connection.output.extend(reply.as_bytes());
        }
        if self.has_faults && self.rng.chance(1) {
            let successor = self.masters.iter().max().unwrap() + 1;
            self.masters
                .iter_mut()
                .filter(|master| **master == port)
                .for_each(|master| *master = successor);
            self.session.link_closed(&self.cx, at);
        } else if self.rng.chance(50) {
            World::trickle(
                &mut self.rng,
                &mut connection.output,
                &mut self.session.links[at].input,
            );
            self.session.receive(&self.cx, at);
        }
        self.connections.insert(id, connection);
    }

    fn advance(&mut self, requests: &mut Buffer) {
        let links = self.session.links.len() as u64;
        match self.rng.below(100) {
            0 => {
                let shard = self.rng.below(self.masters.len() as u64) as usize;
                self.masters[shard] = self.masters.iter().max().unwrap() + 1;
            }
            1..10 if self.masters.iter().ne(&self.known_masters()) => {
                self.cx.topology = context(&self.masters).topology;
                self.session.topology_changed(&self.cx, true);
            }
            10..20 => World::trickle(&mut self.rng, requests, &mut self.session.input),
            40.. if links > 0 => {
                let at = self.rng.below(links) as usize;
                self.advance_link(at);
            }
            _ => self.cx.now = self.cx.now + 10,
        }
        self.session.step(&self.cx);
    }

    fn known_masters(&self) -> Vec<u16> {
        self.cx.topology.masters().iter().map(|master| master.1.port()).collect()
    }

    /// Sends appends, reads and transactions, and checks that the client sees what a single server would answer.
    fn check(mut self) -> World {
        let (mut requests, mut expected, mut lengths) = (Buffer::default(), String::new(), [0; 2]);
        for _ in 0..30 {
            let (list, kind) = (self.rng.below(2) as usize, self.rng.below(5));
            lengths[list] += usize::from(kind > 1);
            let (key, n) = (KEYS[list], lengths[list]);
            let (request, reply) = match kind {
                0 | 1 => (format!("LLEN {key}\n"), format!(":{n}\n")),
                2 | 3 => (format!("RPUSH {key} {n}\n"), format!(":{n}\n")),
                _ => (
                    format!("MULTI\nRPUSH {key} {n}\nLLEN {key}\nEXEC\n"),
                    format!("+OK\n+QUEUED\n+QUEUED\n*2\n:{n}\n:{n}\n"),
                ),
            };
            requests.extend(request.as_bytes());
            expected += &reply.replace('\n', "\r\n");
        }
        let is_finished = (0..100_000).any(|_| {
            self.advance(&mut requests);
            self.session.is_closed || self.session.output.len() >= expected.len()
        });
        let output = String::from_utf8_lossy(&self.session.output);
        assert!(is_finished, "stuck after {output:?}");
        assert!(expected.starts_with(&*output), "{output:?} is not {expected:?}");
        assert!(self.lists.iter().all(|list| list.is_sorted_by(|a, b| a < b)), "{:?}", self.lists);
        self
    }
}

/// Returns the numbers of replays and of closed sessions.
fn explore(masters: &[u16], has_faults: bool) -> (u64, usize) {
    (0..200).fold((0, 0), |(replays, closed), seed| {
        println!("seed {seed}");
        let world = World::new(seed, masters, has_faults).check();
        (replays + world.cx.stats.replays.get(), closed + usize::from(world.session.is_closed))
    })
}

#[test]
fn switchovers_are_invisible() {
    for masters in [&[1][..], &[1, 2]] {
        let (replays, closed) = explore(masters, false);
        assert!(replays > 200 && closed == 0, "{replays} replays, {closed} closed");
    }
}

#[test]
fn faults_may_close_the_connection_but_never_repeat_or_reorder_a_write() {
    for masters in [&[1][..], &[1, 2]] {
        let (replays, closed) = explore(masters, true);
        assert!(replays > 100 && closed > 20, "{replays} replays, {closed} closed");
    }
}

#[test]
fn no_sequence_of_commands_replies_and_faults_panics() {
    const COMMANDS: &str = "MULTI\nINCR a\nEXEC,MULTI,EXEC,EXEC x,DISCARD,WATCH a,WATCH,UNWATCH,GET a,MGET a b,MSET a 1 b,DEL a b,SELECT 1,SELECT,\
        SCAN 0,SCAN 9 MATCH,FLUSHDB,DBSIZE,KEYS *,RANDOMKEY,INFO,HELLO 3,HELLO 2 AUTH,AUTH x,RESET,SUBSCRIBE a b,UNSUBSCRIBE,\
        SSUBSCRIBE a b,SUNSUBSCRIBE,BLPOP a 0,WAIT 1 0,EVAL s 9,EVAL s 1 a,XREAD STREAMS a,MONITOR,CLIENT,CLIENT REPLY SKIP,\
        CLIENT TRACKING ON BCAST PREFIX,CLIENT CACHING YES,CLIENT SETNAME,SPUBLISH,PUBLISH a b,OBJECT,NOSUCH,ROUTER PING,\
        XREAD BLOCK 9 STREAMS a $,XREAD BLOCK,SCRIPT LOAD s,SCRIPT EXISTS x,EVALSHA a0f1490a20d0211c997b44bc357e1972deab8ae3 0";
    const REPLIES: &str = "+OK,+OK,+QUEUED,:1,_,*0,*2,*1,$1\r\n0,>1\r\n$12\r\nsunsubscribe,-ERR syntax error,-LOADING x,\
        -READONLY x,-ASK 3300 :2,-MOVED 15495 :1,-TRYAGAIN x,*3\r\n$9\r\nsubscribe\r\n$1\r\na\r\n:1,?,\
        *1\r\n$4\r\n:1\r\n,*2\r\n:1\r\n:2,-GAP x,-NOSESSION The session is unknown or has been resumed.";
    let mut rng = Prng::new(1);
    let mut pick = |list: &'static str| {
        list.split(',').nth(rng.below(list.split(',').count() as u64) as usize).unwrap()
    };
    for _ in 0..2000 {
        let mut script = format!("{};cPING\n;h;h;o;h", pick("C,S"));
        for _ in 0..60 {
            script += &match pick("c,c,c,c,0,0,1,1,h,i,h,i,o,p,w,fault") {
                "c" => format!(";c{}\n", pick(COMMANDS)),
                "fault" => format!(";{}", pick("x,y,t,t,f,x,y,t,t,f,e")),
                event => format!(";{event}{}\r\n", pick(REPLIES)),
            };
        }
        assert!(
            std::panic::catch_unwind(|| fuzz::session(script.as_bytes())).is_ok(),
            "{script:?}"
        );
    }
}

/// What the session has sent on its only link since the last call, after the node has answered with `replies`.
fn exchange(session: &mut Session, cx: &Context, replies: &str) -> String {
    session.links[0].input.extend(replies.as_bytes());
    session.receive(cx, 0);
    session.step(cx);
    let sent = session.links.first_mut().map(|link| std::mem::take(&mut link.output));
    let sent = sent.unwrap_or_default();
    let words = frame::frames(&sent).flat_map(frame::elements).filter_map(frame::string);
    String::from_utf8(words.collect::<Vec<_>>().join(&b' ')).unwrap()
}

fn with_master(id: &str, liveness: topology::Liveness) -> Context {
    let master = topology::Claim::sole_master(topology::Address::new("127.0.0.1", 1), 1, liveness);
    let topology = Topology::of(&[topology::Claim { ids: vec![id.into()], ..master }]);
    let mut cx = Context { topology, ..context(&[1]) };
    cx.settings.replay = super::Replay::No;
    cx
}

#[test]
fn a_login_is_restored_on_its_own_and_the_node_is_identified_before_any_request() {
    let cx = with_master("ours", topology::Liveness::Up);
    for (run_id, expected) in [("ours", "HELLO 2"), ("else", "")] {
        let mut session = Session::new(false);
        session.state.login = Some(frame::command(["AUTH", "pw"]));
        session.input.extend(b"GET k\r\n");
        session.step(&cx);
        assert_eq!(exchange(&mut session, &cx, ""), "HELLO 2 ROUTER ROUTER EXPECT ours HELLO 2");
        assert_eq!(exchange(&mut session, &cx, "-ERR Syntax error\r\n-NOAUTH\r\n"), "AUTH pw");
        assert_eq!(exchange(&mut session, &cx, "+OK\r\n"), "INFO server");
        assert_eq!(exchange(&mut session, &cx, &format!("$11\r\nrun_id:{run_id}\r\n")), expected);
    }
}

#[test]
fn a_master_that_has_long_been_down_gets_one_attempt_and_no_login_without_proof() {
    let cx = with_master("ours", topology::Liveness::Down);
    let mut session = Session::new(false);
    session.state.login = Some(frame::command(["AUTH", "pw"]));
    session.input.extend(b"GET k\r\n");
    session.step(&cx);
    exchange(&mut session, &cx, "");
    assert!(session.output.is_empty());
    assert_eq!(exchange(&mut session, &cx, "-ERR Syntax error\r\n-NOAUTH\r\n"), "");
    assert!(session.output.starts_with(b"-MASTERDOWN"));
}

#[test]
fn a_whole_transaction_takes_one_round_trip_in_a_replay_session() {
    let mut cx = with_master("ours", topology::Liveness::Up);
    cx.settings.replay = super::Replay::Auto;
    for (mode, expected) in [("sync", "ROUTER BATCH 2 1 MULTI INCR n EXEC"), ("async", "MULTI")] {
        let mut session = Session::new(false);
        session.input.extend(b"INCR n\r\n");
        session.step(&cx);
        exchange(&mut session, &cx, "");
        let offer = String::from_utf8(frame::command([mode, "", "1", "0"])).unwrap();
        exchange(&mut session, &cx, &format!("+OK\r\n{offer}{HELLO}"));
        if mode == "sync" {
            assert_eq!(
                exchange(&mut session, &cx, ":7\r\n"),
                "ROUTER USE 7 0 ROUTER BATCH 1 0 INCR n"
            );
        }
        assert_eq!(exchange(&mut session, &cx, ":1\r\n"), "");
        session.input.extend(b"MULTI\r\nINCR n\r\nEXEC\r\n");
        assert_eq!(exchange(&mut session, &cx, ""), expected);
    }
}

#[test]
fn a_login_on_a_channel_travels_with_the_setup_and_the_role_is_still_checked() {
    let cx = with_master("ours", topology::Liveness::Up);
    let replica = HELLO.replace("$6\r\nmaster", "$7\r\nreplica");
    for (login, role, next) in [
        ("+OK\r\n", HELLO, "GET k"),
        ("-WRONGPASS\r\n", "-NOAUTH\r\n", "GET k"),
        ("+OK\r\n", &replica, ""),
    ] {
        let mut session = Session::new(false);
        session.input.extend(b"AUTH pw\r\nGET k\r\n");
        session.step(&cx);
        assert!(session.confirm_link(&cx, 0));
        assert_eq!(
            exchange(&mut session, &cx, ""),
            "HELLO 2 ROUTER ROUTER EXPECT ours HELLO 2 AUTH pw HELLO"
        );
        assert_eq!(exchange(&mut session, &cx, &format!("+OK\r\n-NOAUTH\r\n{login}{role}")), next);
        assert_eq!(&*session.output, login.as_bytes());
    }
}

#[test]
fn a_first_read_counts_only_if_its_setup_succeeds() {
    let cx = with_master("ours", topology::Liveness::Up);
    for (role, expected) in [("master", ":1\r\n"), ("backup", "")] {
        let mut session = Session::new(false);
        session.input.extend(b"LLEN k\r\n");
        session.step(&cx);
        session.confirm_link(&cx, 0);
        assert!(exchange(&mut session, &cx, "").ends_with("LLEN k"));
        exchange(&mut session, &cx, &format!("+OK\r\n{}:1\r\n", HELLO.replace("master", role)));
        assert_eq!(&*session.output, expected.as_bytes());
    }
}

#[test]
fn a_subscription_goes_first_even_if_its_silent_master_was_never_reported_down() {
    let mut cx = context(&[1]);
    let connect = |cx: &Context, request: &[u8]| {
        let mut session = Session::new(false);
        session.input.extend(request);
        session.step(cx);
        exchange(&mut session, cx, "");
        let sent = exchange(&mut session, cx, &format!("+OK\r\n{}{HELLO}", fuzz::OFFER));
        (session, sent)
    };
    let (mut subscriber, sent) = connect(&cx, b"SUBSCRIBE news\r\n");
    assert!(sent.ends_with("subscribe news"), "{sent}");

    (cx.topology, cx.failover_at) = (context(&[2]).topology, Some(cx.now));
    subscriber.topology_changed(&cx, true);
    cx.now = subscriber.links[0].deadline().unwrap();
    subscriber.step(&cx);
    assert_eq!(subscriber.links[0].node.port(), 2);

    let (mut other, sent) = connect(&cx, b"GET result\r\n");
    assert_eq!(sent, "");
    drop(subscriber);
    assert_eq!(exchange(&mut other, &cx, ""), "GET result");
}

/// Answers the setup of the link to a cluster node of this shard, and returns what the session sends next.
fn greet(session: &mut Session, cx: &Context, port: u16, shard: &str, role: &str) -> String {
    let at = session.links.iter().position(|link| link.node.port() == port).unwrap();
    session.links.swap(0, at);
    exchange(session, cx, "");
    let offer = String::from_utf8(frame::command(["sync", shard, "1", "0"])).unwrap();
    exchange(session, cx, &format!("+OK\r\n+OK\r\n{offer}{}", HELLO.replace("master", role)))
}

/// A write to port 1 is in flight when its link breaks, and the masters are then those of `ports`.
fn lose_write(ports: &[u16]) -> (Session, Context) {
    let (mut session, mut cx) = (Session::new(false), context(&[1, 2]));
    cx.settings.hold_timeout_ms = 60_000;
    session.input.extend(b"INCR b\r\n");
    session.step(&cx);
    greet(&mut session, &cx, 1, "first", "master");
    assert!(exchange(&mut session, &cx, ":7\r\n").ends_with("INCR b"));
    session.link_closed(&cx, 0);
    session.broken.clear();
    cx.topology = context(ports).topology;
    session.topology_changed(&cx, true);
    session.step(&cx);
    greet(&mut session, &cx, ports[0], "second", "master");
    assert!(!session.is_closed);
    (session, cx)
}

#[test]
fn a_write_does_not_wait_for_a_shard_that_no_longer_exists() {
    let (mut session, cx) = lose_write(&[2]);
    greet(&mut session, &cx, 1, "second", "backup");
    assert!(session.is_closed && session.output.is_empty());

    let (mut session, mut cx) = lose_write(&[2]);
    cx.now = cx.now + link::SETUP_MS;
    session.step(&cx);
    assert!(session.is_closed && session.output.is_empty());
}

#[test]
fn a_write_is_resumed_on_a_drained_master_or_on_a_late_successor() {
    for (ports, successor, delay_ms) in [(&[2][..], 1, 0), (&[2, 3], 3, 30_000)] {
        let (mut session, mut cx) = lose_write(ports);
        for ms in [delay_ms, 1000] {
            cx.now = cx.now + ms;
            session.step(&cx);
        }
        assert_eq!(greet(&mut session, &cx, successor, "first", "master"), "ROUTER RESUME 7 1 0");
        exchange(&mut session, &cx, "*1\r\n$4\r\n:5\r\n\r\n");
        assert_eq!(&*session.output, b":5\r\n");
    }
}
