//! Scenarios that random seeds rarely reach, and proof that the checker notices a missing safeguard.

use super::{Flaw, Site, links, run};
use crate::sync::recovery::{self, field};
use crate::sync::{Options, Persistence, Topology};
use crate::tests::seeds;
use crate::{HostId, World};

impl Site {
    /// Three nodes under load. No client may be closed for want of the table.
    fn of_three(seed: u64, persistence: Persistence, flaw: Option<Flaw>) -> Site {
        let options = Options { persistence, ..Options::new(Topology::Three, seed) };
        let mut site = Site { may_lose_table: false, ..Site::start(options, flaw) };
        site.world.must(0, &["CONFIG", "SET", "sync-min-copies", "1"]);
        site.world.run_ms(500);
        site
    }

    fn master(&mut self) -> HostId {
        let serving = |world: &World| {
            let serves =
                |node: &HostId| ["ok", "degraded"].contains(&&*field(world, *node, "sync_state"));
            world.masters().into_iter().find(|node| world.sim.is_running(*node) && serves(node))
        };
        self.world.expect(20_000, "a master that serves", |world| serving(world).is_some());
        serving(&self.world).unwrap()
    }

    /// Kills the master when its replicas have requests whose replies the router lacks.
    fn crash(&mut self) -> HostId {
        let old = self.master();
        self.world.cut(&[old], &[self.router]);
        self.world.run_ms(60);
        self.world.power_off(old);
        self.world.heal(&[old], &[self.router]);
        old
    }

    fn wait_whole(&mut self) {
        let options = self.options.clone();
        self.world.expect(30_000, "all nodes in sync", |world| {
            recovery::is_whole(world, &options).is_ok()
        });
    }

    /// Returns how many replies the nodes that still run have recovered.
    fn pass(self) -> u64 {
        let mut world = self.finish();
        world.assert_clean();
        world.report().get("replay_recovered_replies in the last life of each node")
    }
}

#[test]
fn random_faults_leave_every_request_applied_once() {
    for topology in [Topology::Three, Topology::Two, Topology::Cluster] {
        let mut audited = 0;
        for seed in seeds(3) {
            let mut world = run(topology, seed, None);
            world.assert_clean();
            if world.report().get("beyond the promise: loss announced") == 0 {
                assert!(world.report().get("jobs delivered") > 0, "{}", world.log_text());
                audited += 1;
            }
        }
        assert!(audited > 0, "every run has announced a loss, so none was audited");
    }
}

fn two_failovers(seed: u64, flaw: Option<Flaw>) -> Site {
    let mut site = Site::of_three(seed, Persistence::Off, flaw);
    site.may_lose_watches = false;
    site.crash();
    // The second master fences the first one's links, and dies before the router hears of that.
    site.world.cut(&site.world.nodes(), &[site.router]);
    let second = site.master();
    site.world.heal(&site.world.nodes(), &[site.router]);
    site.world.expect(10_000, "a resume", |world| field(world, second, "replay_resumes") != "0");
    site.world.cut(&[second], &[site.router]);
    site.world.run_ms(30);
    let has_heir = field(&site.world, second, "sync_copies") == "2";
    if has_heir {
        site.world.power_off(second);
    }
    site.world.heal(&[second], &[site.router]);
    site.master();
    site
}

#[test]
fn requests_outlive_two_failovers_in_a_row() {
    assert!(seeds(6).map(|seed| two_failovers(seed, None).pass()).sum::<u64>() > 0);
}

#[test]
fn the_checker_fails_if_a_watch_is_dropped_or_restored_blindly() {
    for (flaw, text) in [(Flaw::NoWatch, "watches were lost"), (Flaw::NoWatchSearch, "EXEC")] {
        let is_found = |seed| {
            two_failovers(seed, Some(flaw))
                .finish()
                .violations()
                .iter()
                .any(|why| why.contains(text))
        };
        assert!((0..20).any(is_found), "{flaw:?}");
    }
}

fn late_originals(seed: u64, flaw: Option<Flaw>) -> Site {
    let mut site = Site::of_three(seed, Persistence::Off, flaw);
    site.may_lose_watches = false;
    let (master, router) = (site.master(), site.router);
    // Not every cut catches a write on its way.
    for _ in 0..8 {
        site.world.cut(&[router], &[master]);
        site.world.run_ms(60);
        links::abandon(&mut site.world, router, master, 300);
        site.world.heal(&[router], &[master]);
        site.world.run_ms(600);
    }
    assert!(site.world.report.get("originals that arrived late") > 0);
    assert_ne!(field(&site.world, master, "replay_resumes"), "0");
    site
}

#[test]
fn an_original_that_arrives_after_its_replay_does_not_run() {
    // A client that keeps its ID closes its old connection, which would leave the fence untested.
    seeds(4).for_each(|seed| _ = late_originals(seed, Some(Flaw::NoClientId)).pass());
}

#[test]
fn a_sentinel_that_disconnects_clients_closes_none_of_the_routers() {
    let mut site = Site::of_three(1, Persistence::Off, None);
    let master = site.master();
    let (sentinel, addr) = (site.world.sentinels()[0], site.world.addr(master));
    site.world.sim.spawn(sentinel, "order", move || {
        let mut link = crate::client::Connection::open(addr, 2000).unwrap();
        link.call(&["CLIENT", "SETNAME", "sentinel-0123abcd-cmd"]).unwrap();
        for kind in ["normal", "pubsub"] {
            assert!(link.call(&["CLIENT", "KILL", "TYPE", kind]).unwrap().as_i64() > Some(0));
        }
    });
    site.world.run_ms(1000);
    site.pass();
}

/// The only successor has joined while the router lacked replies, and `leave` decides how.
fn newcomer_succeeds(persistence: Persistence, sync: &str, leave: fn(&mut World, HostId)) {
    let recovered = seeds(4).map(|seed| {
        let mut site = Site::of_three(seed, persistence, None);
        let (master, router) = (site.master(), site.router);
        let [newcomer, other] = [1, 2].map(|step| (master + step) % 3);
        site.world.cut(&[master], &[router]);
        site.world.run_ms(100);
        site.world.kill(other);
        leave(&mut site.world, newcomer);
        site.world.expect(20_000, "the newcomer leaves", |world| !world.sim.is_alive(newcomer));
        let seen = site.world.log.len();
        site.world.start(newcomer);
        site.world.expect(20_000, "the newcomer is a member", |world| {
            field(world, newcomer, "sync_member") == "1"
                && world.link_up(newcomer)
                && field(world, master, "sync_copies") == "2"
        });
        site.world.run_ms(500);
        assert!(
            site.world.log[seen..].iter().any(|line| line.text.contains(sync)),
            "{}",
            site.world.log_text()
        );
        site.world.power_off(master);
        site.world.heal(&[master], &[router]);
        assert_eq!(site.master(), newcomer);
        site.pass()
    });
    assert!(recovered.sum::<u64>() > 0);
}

#[test]
fn a_full_sync_in_mid_request_brings_the_table() {
    newcomer_succeeds(Persistence::Off, "Loading DB in memory", |world, host| {
        world.kill(host);
        world.wipe(host);
    });
}

#[test]
fn a_partial_sync_after_a_restart_brings_the_table() {
    newcomer_succeeds(Persistence::Snapshots, "Partial Resynchronization", World::terminate);
}

#[test]
fn a_member_without_the_table_closes_clients_and_repeats_nothing() {
    for seed in seeds(4) {
        let mut site = Site::of_three(seed, Persistence::Off, None);
        site.wait_whole();
        let master = site.master();
        for node in site.world.nodes().into_iter().filter(|node| *node != master) {
            site.world.node(node, |node| node.routed.replay.forget(node));
        }
        site.crash();
        site.may_lose_table = true;
        let mut world = site.finish();
        world.assert_clean();
        assert!(world.report().get("clients closed: NOSESSION") > 0, "{}", world.log_text());
    }
}

#[test]
fn the_checker_fails_without_the_fence_or_the_record() {
    let is_found = |world: &World| {
        let texts = ["was answered with", "were answered", "doubled", "lost"];
        world
            .violations()
            .iter()
            .any(|why| !why.contains("watches") && texts.iter().any(|it| why.contains(it)))
    };
    // Not every seed brings a late write to a connection that is still open.
    assert!((1..=8).any(|seed| is_found(&late_originals(seed, Some(Flaw::NoFence)).finish())));
    for seed in seeds(3) {
        let mut unrecorded = Site::of_three(seed, Persistence::Off, Some(Flaw::NoRecord));
        unrecorded.crash();
        let world = unrecorded.finish();
        assert!(is_found(&world), "{}", world.log_text());
    }
}
