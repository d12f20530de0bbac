//! Random runs under `replication-mode sync` or `auto`. They are short and dense with faults.
//!
//! After the faults the servers must serve and become whole without an operator, the clients' history must be
//! linearizable, and no task may have vanished. Some seeds then destroy every copy of the data, which must not pass in silence.

pub mod availability;
mod load;
pub(crate) mod nemesis;
mod outage;
pub(crate) mod promise;
pub(crate) mod recovery;
#[cfg(test)]
mod router_tests;
mod setup;
mod shards;
mod survivors;
mod switch;
mod tasks;
#[cfg(test)]
mod tests;

use crate::settings::{Entrances, Logins};
use crate::{NODE_PORT, World};
use promise::Promise;
pub(crate) use setup::may_have_record;
pub use setup::{Mode, Options, Persistence, Topology, idle_traffic};
pub use switch::Switch;
use tasks::Tasks;

/// Runs a seed.
pub fn run(options: &Options) -> World {
    let mut world = options.start_in(options.first_mode());
    if let Err(why) = run_phases(&mut world, options)
        && world.is_clean()
    {
        recovery::log_states(&mut world);
        world.violation(why);
    }
    world
}

fn run_phases(world: &mut World, options: &Options) -> Result<(), String> {
    let is_sync = options.mode != Mode::Async;
    recovery::wait_for_start(world, &Options { mode: options.first_mode(), ..options.clone() })?;
    options.add_clients(world);
    if is_sync && options.switch != Switch::Never {
        switch::run(world, options)?;
    }
    let newcomers = (is_sync && options.resizes).then(|| shards::add_hosts(world, options.mode));
    let logins = options.shares_settings.then(|| {
        let nodes: Vec<_> = world.nodes().into_iter().map(|node| (node, NODE_PORT)).collect();
        Logins::start(world, Entrances { changes: nodes.clone(), nodes, password: None })
    });
    if let Some(hosts) = &newcomers {
        shards::grow(world, options, hosts)?;
    }
    let promise = Promise::watch(world, options);
    let tasks = Tasks::start(world, options, &promise);
    if options.has_outage {
        outage::run(world, options);
    }
    nemesis::run(world, options, &promise);
    tasks.stop();
    if is_sync && options.leaves_servers_down {
        survivors::must_serve(world, options, &promise)?;
    }
    recovery::recover_and_audit(world, options, &promise)?;
    tasks.audit(world)?;
    if is_sync && options.topology == Topology::Cluster {
        shards::lose_zone(world, options)?;
        recovery::recover_and_audit(world, options, &promise)?;
    }
    if options.ends_in_disaster {
        options.add_clients(world);
        nemesis::disaster(world, options);
        recovery::recover_and_audit(world, options, &promise)?;
    }
    let mut drained = Vec::new();
    if newcomers.is_some() {
        options.add_clients(world);
        drained = shards::drain(world)?;
        recovery::recover_and_audit(world, options, &promise)?;
    }
    logins.map_or(Ok(()), |logins| logins.audit(world))?;
    shards::remove(world, options, &drained)
}
