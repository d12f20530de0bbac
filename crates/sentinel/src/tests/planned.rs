//! A planned switch whose target does not answer the master.

use super::{Bench, MYID};

const MASTER: &str =
    "role:master\r\nslave0:ip=10.0.0.2,port=1\r\nmaster_failover_state:no-failover\r\n";
const ASKING: &str = "role:slave\r\nmaster_host:10.0.0.2\r\nmaster_port:1\r\nmaster_failover_state:failover-in-progress\r\n";
const REPLICA: &str = "role:slave\r\nmaster_host:10.0.0.1\r\nmaster_port:6379\r\nmaster_link_status:up\r\nslave_priority:100\r\n";

#[test]
fn the_master_is_told_to_give_up_with_nothing_in_the_way() {
    let mut bench = Bench::new(&format!(
        "sentinel monitor mymaster 10.0.0.1 6379 1\n\
         sentinel down-after-milliseconds mymaster 1000\nsentinel myid {MYID}\n"
    ));
    let master = bench.connect("10.0.0.1:6379");
    bench.serve(master, MASTER);
    let replica = bench.connect("10.0.0.2:1");
    bench.serve(replica, REPLICA);
    bench.command(&["SENTINEL", "FAILOVER", "mymaster", "COORDINATED"]);
    let mut orders = Vec::new();
    for _ in 0..100 {
        bench.pass(50);
        bench.serve(replica, REPLICA);
        for command in bench.sent(master) {
            if command[0] == "FAILOVER" {
                orders.push(command[1].clone());
            }
            let holds = orders.len() == 1;
            assert!(!holds || command[0] != "PUBLISH", "it would hold up all that follows");
            let info = if holds { ASKING } else { MASTER };
            match command[0].as_str() {
                "PING" => bench.reply(master, "+PONG\r\n"),
                "INFO" => bench.reply(master, &format!("${}\r\n{info}\r\n", info.len())),
                _ => bench.reply(master, "+OK\r\n"),
            }
        }
    }
    assert_eq!(orders, ["TO", "ABORT"]);
    assert!(!bench.logged().iter().any(|line| line.starts_with("+sdown")));
}
