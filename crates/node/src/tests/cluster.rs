//! Clients of a cluster's node: where their commands go.

use crate::testkit::Kit;
use crate::{Message, cluster_options};
use cluster::bus::{Beat, Body, Header, IpText, encode};
use cluster::{Cluster, ConnId, Flags, Input, NodeId, NodesConf, Now, Output};
use std::net::IpAddr;

const THEM: &str = "1111111111111111111111111111111111111111";

/// Two masters: this node has the lower half, in which `bar` (5061) and `hello` (866) are, the other one
/// the upper half with `foo` (12182).
pub(super) const TWO: &str = "\
    5555555555555555555555555555555555555555 10.0.0.1:7000@17000 myself,master - 0 0 5 connected 0-8191\n\
    1111111111111111111111111111111111111111 10.0.0.2:7001@17001 master - 0 1700000000000 1 connected 8192-16383\n\
    vars currentEpoch 7 lastVoteEpoch 3\n";

/// This node is the replica of the other one, which has all slots.
pub(super) const REPLICA: &str = "\
    5555555555555555555555555555555555555555 10.0.0.1:7000@17000 myself,slave 1111111111111111111111111111111111111111 0 0 5 connected\n\
    1111111111111111111111111111111111111111 10.0.0.2:7001@17001 master - 0 1700000000000 1 connected 0-16383\n\
    vars currentEpoch 7 lastVoteEpoch 3\n";

pub(super) fn kit(conf: &str) -> Kit {
    let mut kit = Kit::new(|config| {
        config.cluster_enabled = true;
        config.cluster_require_full_coverage = false;
    });
    let conf = NodesConf::parse(conf.as_bytes()).expect("a good file");
    let id = NodeId::parse(&[b'5'; 40]).expect("a name");
    let options = cluster_options(&kit.node.base.settings.load().config, 1, id, id);
    let now = kit.node.base.host.now();
    let now = Now { mono: now.mono(), unix: now.unix() };
    let machine = Cluster::new(now, conf.as_ref(), options);
    if machine.is_replica() {
        kit.node.follow_in_cluster("10.0.0.2", 7001, 1, false, cluster::FollowWhy::Same);
    }
    kit.node.slots.cluster.install(machine, Box::new(|| {}));
    hear_the_other(&kit);
    // A master that starts serves after two seconds, if most masters can be heard.
    (0..25).for_each(|_| tick(&mut kit));
    kit
}

/// A heartbeat of the other master, which is a redis-server.
fn hear_the_other(kit: &Kit) {
    let header = Header {
        port: 7001,
        other_port: 0,
        bus_port: 17_001,
        current_epoch: 7,
        config_epoch: 1,
        offset: 0,
        sender: NodeId::parse(THEM.as_bytes()).expect("a name"),
        slots: (8192..=16_383).collect(),
        master: None,
        ip: IpText::new("10.0.0.2"),
        flags: Flags::MASTER,
        down: false,
        message_flags: 0,
    };
    let body = Body::Heartbeat { beat: Beat::Ping, gossip: Vec::new(), extensions: Vec::new() };
    let (conn, bytes) = (ConnId(1), encode(&header, &body));
    kit.node.slots.drive_cluster(|machine, now| {
        let [peer, local] = [[10, 0, 0, 2], [10, 0, 0, 1]].map(IpAddr::from);
        machine.handle_input(now, Input::Accepted { conn, peer, local });
        machine.handle_input(now, Input::Received { conn, bytes: &bytes });
    });
}

/// A tenth of a second; the disk takes everything at once, and the data do what they are told.
pub(super) fn tick(kit: &mut Kit) {
    kit.advance(100);
    kit.node.slots.drive_cluster(|machine, now| machine.handle_timeout(now));
    while let Some(output) = kit.node.slots.next_cluster_output() {
        match output {
            Output::Persist { token, .. } => {
                kit.node.slots.drive_cluster(|machine, now| {
                    machine.handle_input(now, Input::Persisted { token });
                });
                kit.node.slots.cluster_saved(token, None);
            }
            Output::SlotsLost { slots, delete } => kit.node.slots_lost(&slots, delete, &mut || {}),
            Output::Lead => kit.node.lead_in_cluster(),
            Output::Follow { ip, port, order, foreign, why } => {
                kit.node.follow_in_cluster(&ip, port, order, foreign, why);
            }
            _ => {}
        }
    }
}

/// A change that is confirmed once it is on disk.
pub(super) fn order(kit: &mut Kit, line: &str, reply: &str) {
    assert_eq!(kit.line(line), "", "{line} waits for the disk");
    tick(kit);
    let said = kit.messages().into_iter().find_map(|message| match message {
        Message::Unblock { bytes, .. } => Some(bytes),
        _ => None,
    });
    assert_eq!(said.as_deref(), Some(reply.as_bytes()), "{line}");
}

const MOVED: &str = "-MOVED 12182 10.0.0.2:7001";
const CROSS: &str = "-CROSSSLOT Keys in request don't hash to the same slot";
const BY_ELSEWHERE: &str = "-ERR BY option of SORT denied in Cluster mode when keys formed by the pattern may be in different slots.";
const TRY_AGAIN: &str = "-TRYAGAIN Multiple keys request during rehashing of slot";
const ASK: &str = "-ASK 5061 10.0.0.2:7001";

#[test]
fn keys_live_where_their_slots_do() {
    kit(TWO).check(&[
        ("set bar 1", "+OK"),
        ("get bar", "$1 1"),
        ("get foo", MOVED),
        ("set {foo}bar 1", MOVED),
        ("mget bar {bar}2", "*2 $1 1 $-1"),
        ("mget bar hello", CROSS),
        // The first key's slot counts before the others are looked at.
        ("mget foo hello", CROSS),
        ("ping", "+PONG"),
        ("dbsize", ":1"),
        ("eval 'return 1' 1 foo", MOVED),
        ("eval 'return 1' 0", ":1"),
        ("spublish foo x", MOVED),
        ("ssubscribe bar hello", CROSS),
        ("select 1", "-ERR SELECT is not allowed in cluster mode"),
        ("move bar 1", "-ERR MOVE is not allowed in cluster mode"),
        ("swapdb 0 1", "-ERR SWAPDB is not allowed in cluster mode"),
        ("copy bar {bar}3 db 1", "-ERR Copying to another database is not allowed in cluster mode"),
        ("cluster getkeysinslot 5061 5", "*1 $3 bar"),
        ("copy bar {bar}3 db 0", ":1"),
        ("sort bar by x*", BY_ELSEWHERE),
        ("sort bar by {foo}*", BY_ELSEWHERE),
        ("sort bar by *{bar}", BY_ELSEWHERE),
        ("sort bar by {bar*}", BY_ELSEWHERE),
        ("sort {bar}none by {bar}*->x get {bar}*", "*0"),
        (
            "sort bar by {bar}* get # get other*",
            "-ERR GET option of SORT denied in Cluster mode when keys formed by the pattern may be in different slots.",
        ),
        ("cluster countkeysinslot 5061", ":2"),
        ("cluster getkeysinslot 5061 0", "*0"),
    ]);
}

/// Replies of Valkey 8.0.1.
#[test]
fn slots_tell_what_they_hold_and_cost() {
    let mut kit = kit(TWO);
    const BAD_LIMIT: &str =
        "-ERR Limit has to lie in between 1 and 16384 (maximum number of slots).";
    const TWICE: &str = "-ERR Multiple filters of the same type are disallowed.";
    kit.check(&[
        ("set bar 1", "+OK"),
        ("cluster slot-stats slotsrange 5061 5062", "*2 *2 :5061 *2 $9 key-count :1 *2 :5062 *2 $9 key-count :0"),
        // Another node has it.
        ("cluster slot-stats slotsrange 12182 12182", "*0"),
        ("cluster slot-stats orderby key-count limit 2", "*2 *2 :5061 *2 $9 key-count :1 *2 :0 *2 $9 key-count :0"),
        ("cluster slot-stats orderby key-count asc limit 1", "*1 *2 :0 *2 $9 key-count :0"),
        ("cluster slot-stats orderby cpu-usec", "-ERR Unrecognized sort metric for ORDERBY."),
        ("cluster slot-stats orderby key-count limit 0", BAD_LIMIT),
        ("cluster slot-stats orderby key-count limit x", BAD_LIMIT),
        ("cluster slot-stats orderby key-count limit", "-ERR syntax error"),
        ("cluster slot-stats orderby key-count limit 1 limit 2", TWICE),
        ("cluster slot-stats orderby key-count asc desc", TWICE),
        ("cluster slot-stats slotsrange 5 3", "-ERR Start slot number 5 is greater than end slot number 3"),
        ("cluster slot-stats slotsrange 5 16384", "-ERR Invalid or out of range slot"),
        ("cluster slot-stats slotsrange 5", "-ERR unknown subcommand or wrong number of arguments for 'slot-stats'. Try CLUSTER HELP."),
        ("config set cluster-slot-stats-enabled yes", "+OK"),
        // 29 and 22 bytes; 5 and 7 of replies.
        ("set bar 1", "+OK"),
        ("get bar", "$1 1"),
        ("cluster slot-stats orderby network-bytes-in limit 1", "*1 *2 :5061 *8 $9 key-count :1 $8 cpu-usec :0 $16 network-bytes-in :51 $17 network-bytes-out :12"),
        // What is in a transaction counts with its end.
        ("config resetstat", "+OK"),
        ("multi", "+OK"),
        ("get bar", "+QUEUED"),
        ("exec", "*1 $1 1"),
        ("cluster slot-stats slotsrange 5061 5061", "*1 *2 :5061 *8 $9 key-count :1 $8 cpu-usec :0 $16 network-bytes-in :36 $17 network-bytes-out :11"),
    ]);
}

#[test]
fn a_transaction_is_sent_away_as_a_whole() {
    kit(TWO).check(&[
        ("multi", "+OK"),
        ("set bar 1", "+QUEUED"),
        ("get foo", MOVED),
        ("exec", "-EXECABORT Transaction discarded because of previous errors."),
        ("multi", "+OK"),
        ("set bar 1", "+QUEUED"),
        ("set hello 1", "+QUEUED"),
        ("exec", CROSS),
        ("exec", "-ERR EXEC without MULTI"),
        ("exists bar", ":0"),
        ("multi", "+OK"),
        ("set bar 1", "+QUEUED"),
        ("incr bar", "+QUEUED"),
        ("exec", "*2 +OK :2"),
    ]);
}

#[test]
fn a_slot_that_leaves_is_served_as_long_as_its_keys_are_here() {
    let mut kit = kit(TWO);
    kit.check(&[("set bar 1", "+OK")]);
    order(&mut kit, &format!("cluster setslot 5061 migrating {THEM}"), "+OK\r\n");
    kit.check(&[
        ("get bar", "$1 1"),
        ("get {bar}2", ASK),
        ("set {bar}2 x", ASK),
        ("mget bar {bar}2", TRY_AGAIN),
        ("mget {bar}2 {bar}3", ASK),
        ("get hello", "$-1"),
        ("multi", "+OK"),
        ("get bar", "+QUEUED"),
        ("get {bar}2", "+QUEUED"),
        ("exec", TRY_AGAIN),
        ("eval 'return redis.call(\"get\", KEYS[1])' 1 {bar}2", ASK),
        ("eval 'return redis.call(\"get\", KEYS[1])' 1 bar", "$1 1"),
        (
            &format!("cluster setslot 5061 node {THEM}"),
            "-ERR Can't assign hashslot 5061 to a different node while I still hold keys for this hash slot.",
        ),
        ("del bar", ":1"),
        (&format!("cluster setslot 5061 node {THEM}"), "+OK"),
        ("get bar", "-MOVED 5061 10.0.0.2:7001"),
    ]);
}

#[test]
fn a_slot_that_arrives_is_served_to_those_who_were_sent() {
    let mut kit = kit(TWO);
    order(&mut kit, &format!("cluster setslot 12182 importing {THEM}"), "+OK\r\n");
    kit.check(&[
        ("set foo 1", MOVED),
        ("asking", "+OK"),
        ("set foo 1", "+OK"),
        ("get foo", MOVED),
        ("asking", "+OK"),
        ("mget foo {foo}2", TRY_AGAIN),
        ("asking", "+OK"),
        ("multi", "+OK"),
        ("get foo", "+QUEUED"),
        ("get foo", "+QUEUED"),
        ("exec", "*2 $1 1 $1 1"),
        ("get foo", MOVED),
    ]);
    order(
        &mut kit,
        "cluster setslot 12182 node 5555555555555555555555555555555555555555",
        "+OK\r\n",
    );
    kit.check(&[("get foo", "$1 1")]);
}

#[test]
fn a_replica_reads_for_those_who_say_so() {
    let mut kit = kit(REPLICA);
    kit.check(&[
        ("get foo", MOVED),
        // Shard channels are a replica's, too.
        ("spublish foo 1", ":0"),
        ("readonly", "+OK"),
        ("get foo", "$-1"),
        ("set foo 1", MOVED),
        ("eval 'return redis.call(\"get\", KEYS[1])' 1 foo", "$-1"),
        ("eval '#!lua\n return 1' 1 foo", MOVED),
        ("eval '#!lua flags=no-writes\n return 1' 1 foo", ":1"),
        ("multi", "+OK"),
        ("get foo", "+QUEUED"),
        ("exec", "*1 $-1"),
        ("readwrite", "+OK"),
        ("get foo", MOVED),
        ("replicaof no one", "-ERR REPLICAOF not allowed in cluster mode."),
    ]);
    order(&mut kit, "cluster failover takeover", "+OK\r\n");
    kit.check(&[("set foo 1", "+OK"), ("get foo", "$1 1")]);
}

#[test]
fn scripts_keep_to_the_slots_of_this_node() {
    let mut kit = kit(TWO);
    let far = "-ERR Script attempted to access a non local key in a cluster node script: ";
    let other = "-ERR Script attempted to access keys that do not hash to the same slot script: ";
    for (line, start) in [
        ("eval 'return redis.call(\"get\", \"foo\")' 0", far),
        ("eval 'return redis.call(\"get\", \"hello\")' 1 bar", "$-1"),
        ("eval '#!lua\n return redis.call(\"get\", \"hello\")' 1 bar", other),
        (
            "eval '#!lua flags=allow-cross-slot-keys\n return redis.call(\"get\", \"hello\")' 1 bar",
            "$-1",
        ),
        (
            "eval '#!lua flags=no-cluster\n return 1' 0",
            "-ERR Can not run script on cluster, 'no-cluster' flag is set.",
        ),
    ] {
        let reply = kit.line(line);
        assert!(reply.starts_with(start), "{line}: {reply}");
    }
}

#[test]
fn who_waits_for_a_slot_that_goes_is_sent_after_it() {
    let mut kit = kit(TWO);
    let mut waiting = kit.connect();
    let mut listening = kit.connect();
    assert_eq!(kit.line_of(&mut waiting, "blpop bar 0"), "");
    kit.line_of(&mut listening, "ssubscribe {bar}news");
    kit.check(&[(&format!("cluster setslot 5061 node {THEM}"), "+OK")]);
    tick(&mut kit);
    kit.node.redirect_blocked();
    let mut told = Vec::new();
    for message in kit.messages() {
        match message {
            Message::Unblock { client, bytes, .. } => {
                assert_eq!(client, waiting.id());
                told.push(String::from_utf8_lossy(&bytes).into_owned());
            }
            Message::LeaveShard { client, channel } => {
                assert_eq!(client, listening.id());
                let bytes = crate::leave_shard(&mut listening, &channel).expect("it listened");
                told.push(String::from_utf8_lossy(&bytes).into_owned());
            }
            _ => {}
        }
    }
    assert_eq!(
        told,
        ["*3\r\n$12\r\nsunsubscribe\r\n$9\r\n{bar}news\r\n:0\r\n", "-MOVED 5061 10.0.0.2:7001\r\n"]
    );
    assert_eq!(listening.subscriptions(), 0);
}

#[test]
fn keys_of_a_slot_that_was_taken_are_deleted() {
    let mut kit = kit(TWO);
    kit.check(&[("set bar 1", "+OK"), ("set hello 1", "+OK")]);
    order(&mut kit, "cluster delslots 5061", "+OK\r\n");
    kit.node.slots_lost(&[5061], true, &mut || {});
    kit.check(&[("dbsize", ":1"), ("get hello", "$1 1")]);
    kit.check(&[("get bar", "-CLUSTERDOWN Hash slot not served")]);
    // One that came back keeps what it has.
    kit.node.slots_lost(&[866], true, &mut || {});
    kit.check(&[("get hello", "$1 1")]);
}

#[test]
fn a_node_that_loads_its_data_shows_the_cluster() {
    let mut kit = kit(TWO);
    kit.node.storage.begin_loading();
    let loading = "-LOADING Redis is loading the dataset in memory";
    kit.check(&[("get bar", loading), ("cluster countkeysinslot 1", loading)]);
    assert!(kit.text("cluster nodes").contains("myself,master"));
    assert!(kit.text("cluster info").starts_with("cluster_state:ok"));
}

#[test]
fn who_comes_during_a_short_load_waits_for_its_end() {
    let mut kit = Kit::default();
    kit.node.storage.begin_sync_load(kit.node.base.host.now(), 0, false, 100);
    kit.check(&[("get k", "")]);
    assert_eq!(kit.next, crate::Next::Hold(crate::exec::connection::HoldReason::Loading));
    kit.advance(100);
    kit.check(&[("get k", "-LOADING Redis is loading the dataset in memory")]);
}

#[test]
fn announced_addresses_are_seen_at_once() {
    let mut kit = kit(TWO);
    kit.check(&[("config set cluster-announce-port 7777", "+OK")]);
    let nodes = kit.text("cluster nodes");
    assert!(nodes.contains("10.0.0.1:7777@"), "{nodes}");
    kit.check(&[("config set cluster-preferred-endpoint-type unknown-endpoint", "+OK")]);
    kit.check(&[("get foo", "-MOVED 12182 :7001")]);
}
