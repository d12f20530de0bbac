//! For how long a replica that calls itself master may be the choice of a leader that is gone.

use super::{Bench, PEER};

const MASTER: &str = "10.0.0.1:6379";
const PONG: Option<&str> = Some("+PONG\r\n");

/// Whether a vote still counts after the master has answered PING so, each for so many ms. `None`: it says nothing.
fn still_counts(answers: &[(Option<&str>, u64)]) -> bool {
    let mut bench = Bench::simple();
    bench.command(&["SENTINEL", "SET", "mymaster", "down-after-milliseconds", "60000"]);
    let master = bench.connect(MASTER);
    let answer = |bench: &mut Bench, reply: Option<&str>, ms: u64| {
        for _ in 0..ms / 50 {
            bench.pass(50);
            if let Some(reply) = reply {
                bench.sent(master).iter().for_each(|_| bench.reply(master, reply));
            }
        }
    };
    answer(&mut bench, PONG, 5000);
    bench.command(&["SENTINEL", "is-master-down-by-addr", "10.0.0.1", "6379", "1", PEER]);
    answers.iter().for_each(|&(reply, ms)| answer(&mut bench, reply, ms));
    bench.sentinel.masters["mymaster"].promotable_since.is_some()
}

#[test]
fn only_a_master_that_serves_outlives_an_election() {
    assert!(!still_counts(&[(PONG, 3500)]));
    assert!(still_counts(&[(PONG, 1500)]));
    for meanwhile in [None, Some("-LOADING wait\r\n")] {
        assert!(still_counts(&[(meanwhile, 4000), (PONG, 1900)]), "it holds writes for so long");
        assert!(!still_counts(&[(meanwhile, 4000), (PONG, 4500)]));
    }
}
