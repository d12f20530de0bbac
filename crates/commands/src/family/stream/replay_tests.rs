//! Random stream commands leave a replica in the master's state, even if its nodes have another size.

use crate::testkit::Kit;
use stdx::Prng;

fn random_command(rng: &mut Prng, last_id: &mut u64) -> String {
    let (id, count, group) = (last_id.saturating_sub(rng.below(25)), rng.below(20), rng.below(2));
    let policy = ["KEEPREF", "DELREF", "ACKED", "ACKED"][rng.below(4) as usize];
    let trim = match rng.below(4) {
        0 => format!("MAXLEN {count}"),
        1 => format!("MINID ~ {id}"),
        2 => format!("MAXLEN ~ {count} LIMIT 6"),
        _ => format!("MINID {id}"),
    };
    match rng.below(22) {
        0 => format!("XTRIM s {trim} {policy}"),
        1 => format!("XDELEX s {policy} IDS 1 {id}"),
        2..4 => format!("XACKDEL s g{group} {policy} IDS 2 {id} {}", id + 1),
        4..7 => format!("XACK s g{group} {id} {} {}", id + 1, id + 2),
        7..9 => format!("XNACK s g{group} SILENT IDS 2 {} {id} FORCE", id + 3),
        9..12 => {
            format!("XREADGROUP GROUP g{group} c{} COUNT {count} CLAIM 40 STREAMS s >", id % 3)
        }
        12 => format!("XAUTOCLAIM s g{group} c0 40 {id} COUNT 2"),
        13 => format!("XGROUP DELCONSUMER s g{group} c1"),
        20 | 21 => format!("XREADGROUP GROUP g{group} c{} COUNT {count} STREAMS s 0", id % 3),
        which => {
            *last_id += 1;
            format!("XADD s {policy} {} {last_id} f v", if which == 14 { &trim } else { "" })
        }
    }
}

#[test]
fn effects_reproduce_entries_and_pending_lists() {
    for seed in 0..10 {
        let (mut master, mut replica) = (Kit::default(), Kit::default());
        let (mut rng, mut last_id) = (Prng::new(seed), 0);
        master.env.limits.stream_node_max_entries = 2 + seed as usize;
        replica.env.limits.stream_node_max_entries = 5;
        replica.env.from_master = true;
        for step in 0..600 {
            let line = match step {
                0 | 1 => format!("XGROUP CREATE s g{step} 0 MKSTREAM"),
                _ => random_command(&mut rng, &mut last_id),
            };
            let outcome = master.line(&line);
            assert!(!outcome.reply.starts_with('-'), "{line}: {}", outcome.reply);
            for effect in outcome.effect.split_terminator("; ") {
                assert!(!replica.line(effect).reply.starts_with('-'), "{effect}");
            }
            for query in
                ["XLEN s", "XRANGE s - +", "XPENDING s g0 - + 999", "XPENDING s g1 - + 999"]
            {
                assert_eq!(
                    replica.line(query).reply,
                    master.line(query).reply,
                    "seed {seed}: {line}"
                );
            }
            master.advance(1);
            replica.advance(1);
        }
    }
}

#[test]
fn a_consumer_that_gets_nothing_is_logged_once_a_second_if_a_successor_needs_that() {
    let attempts = [
        "XREADGROUP GROUP g c STREAMS s >",
        "XREADGROUP GROUP g c STREAMS s 0",
        "XAUTOCLAIM s g c 0 0",
    ];
    for (attempt, is_shared) in attempts.into_iter().flat_map(|it| [(it, true), (it, false)]) {
        let (mut master, mut replica, mut logged) = (Kit::default(), Kit::default(), 0);
        (master.env.shares_idle_times, replica.env.from_master) = (is_shared, true);
        for kit in [&mut master, &mut replica] {
            kit.line("XGROUP CREATE s g 0 MKSTREAM");
            kit.line("XGROUP CREATECONSUMER s g c");
        }
        for _ in 0..50 {
            master.advance(100);
            replica.advance(100);
            for effect in master.line(attempt).effect.split_terminator("; ") {
                assert_eq!(replica.line(effect).reply, "*0");
                logged += 1;
            }
        }
        assert_eq!(logged, if is_shared { 5 } else { 0 }, "{attempt}");
        let [ours, theirs] = [master, replica].map(|mut kit| kit.line("XINFO CONSUMERS s g").reply);
        assert_eq!(ours == theirs, is_shared, "{attempt}: {ours} and {theirs}");
    }
}
