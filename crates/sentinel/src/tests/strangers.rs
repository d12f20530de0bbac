//! Addresses that lead to somebody else than the master's replica.

use super::Bench;

const MASTER: &str = "10.0.0.1:6379";
const GATEWAY: &str = "10.0.0.254:6379";

fn info(role: &str, run: char, history: char, more: &str) -> String {
    let [run, history] = [run, history].map(|letter| letter.to_string().repeat(40));
    format!(
        "run_id:{run}\r\nrole:{role}\r\nmaster_replid:{history}\r\nmaster_replid2:{}\r\n{more}",
        "0".repeat(40)
    )
}

/// The master lists a replica at its gateway; who listens there answers `other`. What that one is told.
fn orders(listed: bool, other: &str) -> Vec<Vec<String>> {
    let mut bench = Bench::simple();
    let seen = "slave0:ip=10.0.0.254,port=6379,state=online,offset=5,lag=0\r\n";
    let master = bench.connect(MASTER);
    bench.serve(master, &info("master", 'a', 'a', seen));
    let gateway = bench.connect(GATEWAY);
    let mut orders = Vec::new();
    for _ in 0..400 {
        bench.pass(500);
        bench.serve(master, &info("master", 'a', 'a', if listed { seen } else { "" }));
        let sent = bench.sent(gateway);
        for command in &sent {
            let reply = match command[0].as_str() {
                "PING" => "+PONG\r\n".to_string(),
                "INFO" => format!("${}\r\n{other}\r\n", other.len()),
                "PUBLISH" => ":1\r\n".to_string(),
                _ => "+OK\r\n".to_string(),
            };
            bench.reply(gateway, &reply);
        }
        orders.extend(sent.into_iter().filter(|words| match words[0].as_str() {
            "PING" => words.len() > 1,
            name => matches!(name, "SLAVEOF" | "REPLICAOF" | "MULTI"),
        }));
    }
    orders
}

/// redis/redis#2335: a replica behind NAT, seen at the gateway, where another group's master listens. Redis makes that one
/// a replica, and its data are gone.
#[test]
fn who_only_has_a_replicas_address_is_left_alone() {
    assert_eq!(orders(true, &info("master", 'b', 'b', "")), Vec::<Vec<String>>::new());
    let elsewhere = "master_host:10.7.0.1\r\nmaster_port:6379\r\nmaster_link_status:up\r\n";
    assert_eq!(orders(true, &info("slave", 'b', 'b', elsewhere)), Vec::<Vec<String>>::new());
}

#[test]
fn who_was_a_replica_is_put_right() {
    // It has left its master; or follows the same history by another address.
    let told = orders(false, &info("master", 'b', 'b', ""));
    assert!(["PING", "SLAVEOF"].iter().all(|name| told.iter().any(|words| words[0] == *name)));
    let elsewhere = "master_host:10.7.0.1\r\nmaster_port:6379\r\nmaster_link_status:up\r\n";
    assert!(!orders(true, &info("slave", 'b', 'a', elsewhere)).is_empty());
}

#[test]
fn a_replica_that_holds_back_is_put_right_however_old_its_history() {
    let held = "master_host:first\r\nmaster_port:6379\r\nmaster_link_status:down\r\nmaster_sync_held_back:1\r\n";
    assert!(!orders(true, &info("slave", 'b', 'b', held)).is_empty());
}

/// A master that comes back with many keys refuses SLAVEOF until it has read them.
#[test]
fn who_loads_its_data_is_told_right_after() {
    let mut bench = Bench::simple();
    let seen = "slave0:ip=10.0.0.2,port=6379,state=online,offset=5,lag=0\r\n";
    let master = bench.connect(MASTER);
    bench.serve(master, &info("master", 'a', 'a', seen));
    let other = bench.connect("10.0.0.2:6379");
    let told = |bench: &mut Bench, more: &str| {
        bench.pass(50);
        bench.serve(master, &info("master", 'a', 'a', ""));
        let sent = bench.sent(other);
        let text = info("master", 'b', 'b', more);
        for command in &sent {
            let reply = match command[0].as_str() {
                "INFO" => format!("${}\r\n{text}\r\n", text.len()),
                "PUBLISH" => ":1\r\n".to_string(),
                _ => "+PONG\r\n".to_string(),
            };
            bench.reply(other, &reply);
        }
        sent.iter().any(|words| words[0] == "SLAVEOF")
    };
    // Ten times as long as a sentinel waits that nobody agrees with.
    for _ in 0..2000 {
        assert!(!told(&mut bench, "loading:1\r\n"));
    }
    let rounds = (1..100).find(|_| told(&mut bench, "loading:0\r\n"));
    assert!(rounds.is_some_and(|rounds| rounds <= 4), "told after {rounds:?} rounds of 50 ms");
}
