//! Elections and the selection of a replica.

use super::*;

/// The order of the leader's log lines, as tutorials print it.
#[test]
fn the_leaders_log() {
    let mut world = world(Options::default());
    world.kill(0);
    world.run_ms(1000);
    let leader = world.lines(None, "+elected-leader")[0].host.unwrap();
    let mine: Vec<&str> = world
        .log
        .iter()
        .filter(|e| e.host == Some(leader) && e.at_us > 4_000_000)
        .map(|e| e.text.as_str())
        .filter(|l| l.starts_with('+') || l.starts_with('-') || l.contains("voted for"))
        .map(|l| l.split(' ').next().unwrap())
        .collect();
    let expected = [
        "+sdown",
        "+odown",
        "+new-epoch",
        "+try-failover",
        "+vote-for-leader",
        "+elected-leader",
        "+failover-state-select-slave",
        "+selected-slave",
        "+failover-state-send-slaveof-noone",
        "+failover-state-wait-promotion",
        "+promoted-slave",
        "+failover-state-reconf-slaves",
        "+slave-reconf-sent",
        "-odown",
        "+failover-end",
        "+switch-master",
        "+slave",
    ];
    let mut rest = mine.iter();
    for event in expected {
        assert!(rest.any(|e| *e == event), "{event} is missing or out of order in {mine:#?}");
    }
    world.assert_clean();
}

/// The leader dies right after its election, before it has done anything.
#[test]
fn leader_killed_after_election() {
    leader_killed("crash-after-election");
}

/// The leader dies when it has seen the promotion, before it could tell anybody.
#[test]
fn leader_killed_after_promotion() {
    leader_killed("crash-after-promotion");
}

fn leader_killed(when: &str) {
    for grace in [200, 0] {
        let mut outages = Vec::new();
        for seed in seeds(20) {
            let mut world =
                world(Options { seed, down_after: 1000, crash_grace: grace, ..Default::default() });
            for i in SENTINELS {
                world.must(i, &["SENTINEL", "SIMULATE-FAILURE", when]);
                world.allow_exit(i, 99);
            }
            let crashed = world.now_us();
            world.kill(0);
            // Only the first leader shall die.
            let died = world
                .run_until(10_000, |w| w.sentinels().into_iter().any(|i| w.status(i).is_none()));
            assert!(died, "{}", world.log_text());
            for i in SENTINELS {
                if world.status(i).is_some() {
                    world.sentinel(i, sentinel::Sentinel::clear_simulated_failure);
                }
            }
            let done = world.run_until(30_000, |w| {
                SENTINELS.filter_map(|i| w.status(i)).all(|s| {
                    s.masters[0].addr.ip_text() != "10.0.0.1"
                        && s.masters[0].failover_state == "none"
                })
            });
            assert!(done, "seed {seed}:\n{}", world.log_text());
            outages.push((world.now_us() - crashed) / 1000);
            let masters: Vec<_> = (0..3).filter(|n| world.is_master(*n)).collect();
            assert_eq!(masters.len(), 1, "one new master:\n{}", world.log_text());
            world.assert_clean();
        }
        let plain = if grace > 0 { 260 } else { 1060 };
        let middle = median(outages.clone());
        assert!(middle <= 2 * plain, "{when}, grace {grace}: {middle} ms, {outages:?}");
    }
}

/// Replicas that had long been without their link lack what the master's file has: it gets `down-after` to come back.
#[test]
fn replicas_without_a_link_wait_for_the_master() {
    for (seed, then) in seeds(30).zip(["restart", "nothing", "order"].into_iter().cycle()) {
        let mut world = world(Options { seed, down_after: 5000, ..Default::default() });
        world.partition(&[0], &[1, 2]);
        (1..3).for_each(|replica| drop_link(&mut world, replica));
        world.run_ms(13_000);
        world.kill(0);
        if then == "order" {
            // A forced failover asks for no votes, so it must fall between two automatic attempts to have an epoch of its own.
            world.expect(3500, "two attempts have failed", |world| {
                world.lines(None, "-failover-abort-no-good-slave").len() >= 2
            });
            world.run_ms(20);
        } else {
            world.run_ms(3500);
        }
        assert_eq!(world.failovers(), 0, "{}", world.log_text());
        match then {
            "restart" => world.start(0),
            "order" => drop(world.command(3, &["SENTINEL", "FAILOVER", "mymaster"])),
            _ => {}
        }
        world.run_ms(if then == "order" { 300 } else { 2500 });
        assert_eq!(world.failovers(), u64::from(then != "restart"), "{}", world.log_text());
        world.assert_clean();
    }
}

/// The best one is waited for, not passed over for one that has a link and less.
#[test]
fn the_best_replica_may_be_the_one_without_a_link() {
    for seed in seeds(10) {
        let mut world = world(Options { seed, down_after: 5000, ..Default::default() });
        // Node 2 gets nothing more, but its link has not timed out yet.
        world.cut(&[0], &[2]);
        world.append(0, "key", 20);
        world.partition(&[0], &[1]);
        drop_link(&mut world, 1);
        world.run_ms(13_000);
        world.kill(0);
        assert!(world.run_until(7000, |w| w.failovers() == 1), "{}", world.log_text());
        assert!(world.is_master(1), "{}", world.log_text());
        world.assert_clean();
    }
}

/// A minority cannot elect anybody, however long it tries, and does not run epochs up meanwhile.
#[test]
fn a_minority_elects_nobody() {
    let mut world = world(Options { down_after: 1000, quorum: 1, ..Default::default() });
    let lonely = 5;
    for host in [0, 3, 4] {
        world.partition(&[lonely], &[host]);
    }
    world.run_ms(120_000);
    assert_eq!(world.failovers(), 0);
    assert_eq!(world.elections(), 0);
    let epoch = world.status(5).unwrap().current_epoch;
    assert!(epoch <= 7, "one try per two failover time-outs: {epoch}");
    world.heal_all();
    await_agreement(&mut world, 60_000);
}

/// Sentinels start from files of different ages: the newest configuration wins.
#[test]
fn mixed_config_epochs() {
    let base = |master: u8, epoch: u64| {
        format!(
            "sentinel monitor mymaster 10.0.0.{master} 6379 2\n\
             sentinel down-after-milliseconds mymaster 1000\n\
             sentinel failover-timeout mymaster 10000\n\
             sentinel config-epoch mymaster {epoch}\nsentinel leader-epoch mymaster {epoch}\n\
             sentinel current-epoch {epoch}\n\
             sentinel known-replica mymaster 10.0.0.{} 6379\n",
            if master == 1 { 2 } else { 1 }
        )
    };
    for seed in seeds(10) {
        let confs = vec![base(1, 5), base(2, 9), base(2, 3)];
        let options = Options { seed, down_after: 1000, ..Default::default() };
        let mut world = options.build();
        for (host, config) in SENTINELS.zip(confs) {
            let id = world.prng.hex(40);
            world.configure(host, &format!("{config}sentinel myid {id}"));
        }
        world.servers().into_iter().for_each(|host| world.start(host));
        // Node 0 is the master by its own file; the newest configuration says node 1.
        await_agreement(&mut world, 90_000);
        for i in SENTINELS {
            let status = world.status(i).unwrap();
            assert!(status.current_epoch >= 9);
            assert!(status.masters[0].config_epoch >= 9);
        }
    }
}

/// A disk that hangs holds the vote back; nothing is promised that could be forgotten.
#[test]
fn a_vote_that_is_not_on_disk_does_not_count() {
    let mut world = world(Options::default());
    world.stall_disk(3, 6000);
    world.stall_disk(4, 6000);
    world.stall_disk(5, 6000);
    world.kill(0);
    world.run_ms(5000);
    assert!(count(&world, "+try-failover") > 0, "they try");
    assert_eq!(world.elections(), 0, "nobody's vote may count:\n{}", world.log_text());
    assert!(world.run_until(20_000, |w| w.failovers() == 1), "{}", world.log_text());
    world.assert_clean();
}

/// One voter's disk hangs: the others are enough.
#[test]
fn one_stalled_disk_does_not_stop_the_election() {
    for stalled in SENTINELS {
        let mut world = world(Options::default());
        world.stall_disk(stalled, 20_000);
        world.kill(0);
        assert!(world.run_until(3000, |w| w.failovers() == 1), "{}", world.log_text());
        world.assert_clean();
    }
}

/// Disks that take longer than a vote is usually waited for only make the election longer.
#[test]
fn slow_disks_do_not_stop_the_election() {
    for seed in seeds(5) {
        let mut world = with_slow_sentinel_disks(seed, (250_000, 350_000));
        world.kill(0);
        assert!(world.run_until(5000, |w| w.failovers() == 1), "{}", world.log_text());
        world.assert_clean();
    }
}

/// Nor are votes split again and again where a write takes a second.
#[test]
fn very_slow_disks_need_few_elections() {
    for seed in seeds(40) {
        let mut world = with_slow_sentinel_disks(seed, (900_000, 1_200_000));
        world.run_ms(20_000);
        world.kill(0);
        assert!(world.run_until(6000, |w| w.failovers() == 1), "{}", world.log_text());
        world.assert_clean();
    }
}

/// A sentinel that lost its disk gives no vote for ten seconds after it has met the others.
#[test]
fn a_stateless_sentinel_does_not_vote_at_first() {
    let mut world = world(Options::default());
    // After an election it could have forgotten a vote.
    ask_to_lead(&mut world, 0, 3);
    world.run_ms(3000);
    world.log.clear();
    let host = 5;
    world.kill(host);
    world.run_ms(200);
    world.wipe(host);
    world.start(host);
    world.run_ms(500);
    assert!(world.status(5).unwrap().muted);
    assert!(world.config_text(5).contains("# Started without state"), "{}", world.config_text(5));
    world.kill(world.masters()[0]);
    world.run_ms(3000);
    let voted = world.lines(Some(5), "+vote-for-leader");
    assert!(voted.is_empty(), "{voted:?}");
    // The other two are a majority of three.
    assert_eq!(world.failovers(), 2, "{}", world.log_text());
    world.run_ms(10_000);
    assert!(!world.status(5).unwrap().muted);
    world.assert_clean();
}

/// The best replica is chosen: priority, then the live offset, then the run id.
#[test]
fn the_best_replica_is_chosen() {
    for seed in seeds(20) {
        let options =
            Options { seed, nodes: 4, priorities: vec![100, 100, 100, 0], ..Default::default() };
        let mut world = world(options);
        // What the sentinels last heard of the offsets is older than this.
        world.cut(&[0], &[2]);
        world.append(0, "key", 3);
        drop_link(&mut world, 2);
        world.kill(0);
        assert!(world.run_until(3000, |w| w.failovers() == 1));
        assert!(world.is_master(1), "seed {seed}:\n{}", world.log_text());
        world.assert_clean();
    }
}

/// Masters fall in a cascade, and the first one is back, still calling itself master, when the
/// second one dies: it is not taken for a promoted replica, whose data would be newer.
#[test]
fn an_old_master_is_not_mistaken_for_a_promoted_replica() {
    for seed in seeds(20) {
        let mut world = world(Options { seed, nodes: 3, ..Default::default() });
        world.kill(0);
        assert!(world.run_until(2000, |w| w.failovers() == 1 && forgotten(w, 0)));
        world.run_ms(3000);
        let second = (1..3).find(|n| world.is_master(*n)).unwrap();
        let third = 3 - second;
        // Nobody can tell the old master anything for the moment.
        world.kill(second);
        world.run_ms(150);
        world.start(0);
        assert!(
            world.run_until(3000, |w| w.failovers() == 2),
            "seed {seed}:\n{}",
            world.log_text()
        );
        assert!(world.is_master(third), "seed {seed}:\n{}", world.log_text());
        world.assert_clean();
    }
}

/// Each sentinel is restarted in the middle of a failover, with its disk.
#[test]
fn sentinels_restarted_in_mid_failover() {
    for seed in seeds(20) {
        for (index, after_us) in [(0, 201_000), (1, 204_000), (2, 206_000), (0, 230_000)] {
            let mut world = world(Options { seed, ..Default::default() });
            world.kill(0);
            world.run_us(after_us);
            let host = SENTINELS.start + index;
            world.kill(host);
            world.run_ms(50);
            world.start(host);
            let done = world.run_until(15_000, |w| forgotten(w, 0));
            assert!(done, "seed {seed}:\n{}", world.log_text());
            world.start(0);
            await_agreement(&mut world, 20_000);
        }
    }
}

/// A leader that was stopped between its election and `SLAVEOF NO ONE` finds a successor's work and
/// leaves it alone.
#[test]
fn a_stopped_leader_does_not_go_on() {
    for seed in seeds(10) {
        let mut world = world(Options { seed, down_after: 1000, ..Default::default() });
        world.kill(0);
        assert!(world.run_until(3000, |w| w.elections() == 1));
        let leader = world.lines(None, "+elected-leader")[0].host.unwrap();
        let host = leader;
        world.stall(host);
        assert!(world.run_until(10_000, |w| w.failovers() >= 1), "{}", world.log_text());
        let chosen = (1..3).find(|n| world.is_master(*n)).unwrap();
        world.resume(host);
        world.run_ms(3000);
        let masters: Vec<_> = (1..3).filter(|n| world.is_master(*n)).collect();
        assert_eq!(masters, [chosen], "seed {seed}:\n{}", world.log_text());
        world.assert_clean();
    }
}

/// On a busy machine the leader does not run for a while, in the middle of its work: nobody has taken
/// its place, so it goes on, and there is no second election.
#[test]
fn a_starved_leader_goes_on() {
    for seed in seeds(10) {
        let mut world = world(Options { seed, down_after: 500, ..Default::default() });
        // The replicas' answers take long enough for the leader to be hit while it waits for them.
        (1..3).for_each(|node| world.slow(node, 10_000));
        world.kill(0);
        assert!(world.run_until(3000, |w| w.elections() == 1));
        let host = world.lines(None, "+elected-leader")[0].host.unwrap();
        world.stall(host);
        world.run_ms(350);
        world.resume(host);
        await_successor(&mut world, 0);
        assert_eq!(world.elections(), 1, "seed {seed}:\n{}", world.log_text());
    }
}

/// The same happens to the replicas, of which nothing was heard since the last INFO: the leader waits for
/// them instead of giving up.
#[test]
fn starved_replicas_are_waited_for() {
    for seed in seeds(10) {
        let mut world = world(Options { seed, ..Default::default() });
        world.run_ms(5000);
        (1..3).for_each(|node| world.stall(node));
        world.kill(0);
        assert!(world.run_until(3000, |w| w.elections() == 1));
        world.run_ms(300);
        (1..3).for_each(|node| world.resume(node));
        world.run_until(1500, |w| w.failovers() == 1);
        await_successor(&mut world, 0);
        // Their first INFO may still show a link to the master, which ends the first attempt.
        assert!(
            world.elections() <= 2 && count(&world, "-failover-abort-no-good-slave") == 0,
            "seed {seed}:\n{}",
            world.log_text()
        );
    }
}
