//! Replicas that had no link when their master went.

use super::{Bench, MYID};
use crate::{CloseReason, ConnId, ConnectError, Input, LinkPurpose};

const MASTER: &str = "10.0.0.1:6379";
const DOWN_AFTER_MS: u64 = 30_000;

fn has_said(bench: &Bench, event: &str) -> bool {
    bench.logged().iter().any(|line| line.starts_with(event))
}

/// A sentinel that decides alone, and its connections to a master and its replica.
fn pair() -> (Bench, ConnId, ConnId) {
    let mut bench = Bench::new(&format!(
        "sentinel monitor mymaster 10.0.0.1 6379 1\n\
         sentinel down-after-milliseconds mymaster {DOWN_AFTER_MS}\nsentinel myid {MYID}\n"
    ));
    let master = bench.connect(MASTER);
    bench.serve(master, "role:master\r\nslave0:ip=10.0.0.2,port=1\r\n");
    let replica = bench.connect("10.0.0.2:1");
    (bench, master, replica)
}

#[test]
fn it_is_chosen_when_the_master_is_down_by_redis_s_rule() {
    let (mut bench, master, replica) = pair();
    let info = "role:slave\r\nmaster_host:10.0.0.1\r\nmaster_port:6379\r\nmaster_link_status:down\r\n\
                master_link_down_since_seconds:-1\r\nslave_repl_offset:500\r\nslave_priority:100\r\n";
    bench.serve(replica, info);
    bench.input(Input::Closed { conn: master, how: CloseReason::Fin });
    let died = bench.now;
    while !has_said(&bench, "+selected-slave") && bench.now < died + 2 * DOWN_AFTER_MS {
        bench.pass(50);
        let conn = bench.conn(MASTER, LinkPurpose::Command);
        bench.input(Input::ConnectFailed { conn, error: ConnectError::Refused });
        bench.serve(replica, info);
    }
    assert!(has_said(&bench, "-failover-abort-no-good-slave"), "its death was certain sooner");
    let took = bench.now - died;
    assert!((DOWN_AFTER_MS..DOWN_AFTER_MS + 300).contains(&took), "{took} ms");
}

/// It has taken no write since they lost their link, so there is nothing to wait for.
#[test]
fn a_master_that_dies_while_it_loads_is_not_waited_for() {
    let (mut bench, master, replica) = pair();
    let restarted = bench.now;
    let serve_replica = |bench: &mut Bench| {
        let info = format!(
            "role:slave\r\nmaster_host:10.0.0.1\r\nmaster_port:6379\r\nmaster_link_status:down\r\n\
             master_link_down_since_seconds:{}\r\nslave_repl_offset:500\r\nslave_priority:100\r\n",
            (bench.now - restarted) / 1000
        );
        bench.serve(replica, &info);
    };
    while bench.now < restarted + 5000 {
        bench.pass(50);
        bench.sent(master).iter().for_each(|_| bench.reply(master, "-LOADING wait\r\n"));
        serve_replica(&mut bench);
    }
    bench.input(Input::Closed { conn: master, how: CloseReason::Fin });
    for _ in 0..40 {
        bench.pass(50);
        let conn = bench.conn(MASTER, LinkPurpose::Command);
        bench.input(Input::ConnectFailed { conn, error: ConnectError::Refused });
        serve_replica(&mut bench);
    }
    assert!(has_said(&bench, "+selected-slave"), "{:#?}", bench.logged());
}
