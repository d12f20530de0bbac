//! The check that a group serves without an operator whenever `docs/reference/guarantees.md` says so.
//!
//! The network is healed, but as many servers as the guarantee allows stay down, or keep a broken disk.

use super::promise::Promise;
use super::recovery::{RECOVERY_MS, write_everywhere};
use super::{Options, outage};
use crate::chaos::{Fault, repair};
use crate::{HostId, World};
use std::cell::RefCell;

/// Takes servers out, and waits until the others accept writes.
pub fn must_serve(
    world: &mut World,
    options: &Options,
    promise: &RefCell<Promise>,
) -> Result<(), String> {
    world.stop_clients();
    let working = choose_survivors(world, promise);
    world.note(format!("only {working:?} work"));
    let start_us = world.now_us();
    let result = loop {
        working.iter().for_each(|host| world.start(*host));
        world.run_ms(200);
        // A proposal that was on its way can change what the guarantee says.
        if !world.is_clean() || !promise.borrow().must_recover(world, &working) {
            world.report.count("survivors: too few for the guarantee", 1);
            break Ok(());
        }
        match write_everywhere(world, options) {
            Ok(()) => {
                world.report.count("survivors: served", 1);
                world.report.count(
                    "survivors: servers left out",
                    (world.servers().len() - working.len()) as u64,
                );
                break Ok(());
            }
            Err(why) if world.now_us() > start_us + RECOVERY_MS * 1000 => {
                return Err(format!("the guarantee covers {working:?}, but {why}"));
            }
            Err(_) => {}
        }
    };
    repair(world);
    result
}

fn choose_survivors(world: &mut World, promise: &RefCell<Promise>) -> Vec<HostId> {
    let mut working = world.servers();
    for _ in 0..working.len() {
        let suspects = if world.prng.chance(30) { world.masters() } else { working.clone() };
        let Some(host) = world.pick(&suspects).filter(|host| working.contains(host)) else {
            continue;
        };
        let others: Vec<HostId> = working.iter().copied().filter(|other| *other != host).collect();
        if !promise.borrow_mut().survives(world, Fault::Kill, host)
            || !promise.borrow().must_recover(world, &others)
        {
            continue;
        }
        working = others;
        match world.prng.below(3) {
            0 if world.is_master(host) => outage::break_disk(world, host),
            1 => world.power_off(host),
            _ => world.kill(host),
        }
    }
    working
}
