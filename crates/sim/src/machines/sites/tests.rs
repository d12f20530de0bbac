//! Seeds of the random run, and scenarios with a known outcome.

use super::*;
use crate::tests::seeds;

fn check(seed: u64, test: impl FnOnce(&mut Scene) -> Result<(), String>) {
    let mut scene = Scene::with_sites(seed, 3);
    scene.start_all();
    let result = scene.wait_until_whole().and_then(|()| test(&mut scene));
    result.unwrap_or_else(|why| scene.world.violation(why));
    scene.world.assert_clean();
}

#[test]
fn random_runs_are_clean() {
    seeds(1).for_each(|seed| run(seed).assert_clean());
}

#[test]
fn a_switch_is_one_short_pause_and_an_idle_link_is_quiet() {
    check(1, |scene| {
        scene.world.run_ms(12_000);
        let before = scene.world.sim.distant_traffic();
        scene.world.run_ms(20_000);
        let after = scene.world.sim.distant_traffic();
        let (bytes, writes) = ((after.0 - before.0) / 20, (after.1 - before.1) / 20);
        println!("idle: {bytes} bytes in {writes} writes per second");
        assert!(bytes < 50_000, "{bytes} bytes per second");

        scene.add_load();
        for to in [4, 1] {
            let since_us = scene.world.now_us();
            scene.start_switch(to)?.finish(&mut scene.world)?;
            scene.wait_until_whole()?;
            let pause_us = scene.longest_write_us(&scene.hosts, since_us);
            println!("pause: {pause_us} µs");
            assert!(pause_us < 2_000_000, "{pause_us} µs\n{}", scene.world.log_text());
            assert_eq!(scene.master(), Some(to));
            scene.expect_one_stream()?;
        }
        let full_syncs = scene.world.lines(None, "Full resync from master:").len();
        assert!(full_syncs <= 7, "{}", scene.world.log_text());
        scene.audit_history().map(drop)
    });
}
