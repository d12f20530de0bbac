//! Random runs under `replication-mode sync`. They are short and dense with faults.
//!
//! After the faults the servers must become whole without an operator, and the clients' history must be
//! linearizable. Some seeds then destroy every copy of the data, which must not pass in silence.

mod load;
mod nemesis;
mod promise;
mod recovery;
#[cfg(test)]
mod router_tests;
mod setup;
#[cfg(test)]
mod tests;

use crate::World;
use promise::Promise;
pub use setup::{Mode, Options, Persistence, Topology, idle_traffic};

/// Runs a seed.
pub fn run(options: &Options) -> World {
    let mut world = options.start();
    if let Err(why) = run_phases(&mut world, options)
        && world.is_clean()
    {
        recovery::log_states(&mut world);
        world.violation(why);
    }
    world
}

fn run_phases(world: &mut World, options: &Options) -> Result<(), String> {
    let promise = Promise::watch(world, options);
    recovery::wait_for_start(world, options)?;
    options.add_clients(world);
    nemesis::run(world, options, &promise);
    recovery::recover_and_audit(world, options, &promise)?;
    if options.ends_in_disaster {
        options.add_clients(world);
        nemesis::disaster(world, options);
        recovery::recover_and_audit(world, options, &promise)?;
    }
    Ok(())
}
