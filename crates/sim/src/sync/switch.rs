//! Switches a live group or cluster between the replication modes, as the manual describes it.

use super::promise::is_asynchronous_failover;
use super::recovery::{RECOVERY_MS, field, is_whole};
use super::{Mode, Options, Persistence};
use crate::World;
use crate::chaos::{Chaos, Fault, Injector, repair, settle};

/// How a run gets into sync mode.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Switch {
    /// The servers start in it.
    Never,
    /// They start asynchronous.
    On,
    /// They start in it, and leave it for a while.
    OffAndOn,
}

/// Every node must be set to `auto`. The other modes are the master's to choose.
fn order(world: &mut World, mode: Mode) {
    for node in if mode == Mode::Auto { world.nodes() } else { world.masters() } {
        let is_set = match mode {
            Mode::Auto => field(world, node, "replication_mode_setting") == mode.word(),
            _ => {
                field(world, node, "replication_mode") == mode.word()
                    && field(world, node, "replication_mode_pending").is_empty()
            }
        };
        if !is_set {
            world.send(node, &["CONFIG", "SET", "replication-mode", mode.word()]);
        }
    }
}

/// Ends with whole servers in sync mode. A write may be lost only in a failover that is announced as asynchronous.
pub fn run(world: &mut World, options: &Options) -> Result<(), String> {
    use Fault::*;
    // None of these makes an asynchronous group need an operator.
    let mut faults = vec![Stall, Isolation, Partition, Reset, SlowNetwork, StalledDisk];
    faults.extend((options.persistence == Persistence::Always).then_some(Kill));
    let chaos = Chaos {
        faults,
        duration_ms: 0,
        fault_ms_max: 2 * options.timeout_ms + 600,
        allows: |_, _, _| true,
        operator: |_| {},
    };
    let (mut injector, has_faults) = (Injector::new(&chaos, world), world.prng.chance(60));
    world.report.count(&format!("mode switch: {:?}", options.switch), 1);
    for &mode in &[Mode::Async, options.mode][usize::from(options.switch == Switch::On)..] {
        let ms = world.prng.between(100, 1200);
        world.run_ms(ms);
        let surveys = world.lines(None, "Asking the voters").len();
        order(world, mode);
        if mode == Mode::Auto {
            // The faults are aimed at the entry.
            world.run_until(RECOVERY_MS, |it| it.lines(None, "Asking the voters").len() > surveys);
        }
        for longest_us in [20_000, 300_000].into_iter().filter(|_| has_faults) {
            let us = world.prng.below(longest_us);
            world.run_us(us);
            injector.inject_one(world);
        }
    }
    world.run_us(injector.ends_us.get().saturating_sub(world.now_us()));
    injector.is_over.set(true);
    repair(world);
    // A master that was replaced has taken the order with it, and one that was stalled may get an old one late.
    settle(world, RECOVERY_MS, 1000, |world| {
        order(world, options.mode);
        let is_on = |node| {
            field(world, node, "replication_mode") == "sync"
                && (!world.is_master(node)
                    || field(world, node, "replication_mode_pending").is_empty())
        };
        if !world.nodes().into_iter().all(is_on) {
            return Err("a node is not in sync mode".into());
        }
        is_whole(world, options)
    })
    .map_err(|why| format!("after the mode switch: {why}"))?;
    for node in world.nodes() {
        world.edit_config(node, |text| format!("{text}{}\n", options.mode));
    }
    let announcements = world.lines(None, "+possible-loss");
    if !has_faults && !announcements.is_empty() {
        return Err("a switch without faults announces a loss".into());
    }
    // Under `sync` a first record has one member, whose crash is announced through the record.
    if announcements
        .iter()
        .any(|it| options.mode == Mode::Sync || is_asynchronous_failover(&it.text))
    {
        world.report.count("mode switch: loss announced", 1);
        world.history.borrow_mut().forgive(world.now_us());
    }
    Ok(())
}
