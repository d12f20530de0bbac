//! One long fault that is aimed at a master or its replicas, while nothing else goes wrong.

use super::Options;
use crate::chaos::{pick, repair};
use crate::{HostId, World};

#[derive(Clone, Copy, Debug)]
enum Outage {
    StalledReplicas,
    ReplicasCutOff,
    /// Their packets take a large part of `sync-ack-timeout`.
    SlowReplicas,
    /// So do their fsyncs.
    SlowReplicaDisks,
    MasterDisk,
    MasterDiskAndStalledReplica,
}

/// Makes the disk full or hung until it is repaired.
pub fn break_disk(world: &mut World, host: HostId) {
    if world.prng.chance(50) {
        world.disk_faults(host, |faults| faults.free_bytes = Some(0));
    } else {
        world.disk_faults(host, |faults| faults.stalled_until_us = u64::MAX);
    }
}

/// Injects a fault that outlasts the servers' own timers, then repairs it.
pub fn run(world: &mut World, options: &Options) {
    use Outage::*;
    let Some(master) = world
        .pick(&options.tags().iter().filter_map(|tag| world.master_of(tag)).collect::<Vec<_>>())
    else {
        return;
    };
    let mut replicas = world.nodes();
    replicas.retain(|node| world.follows(*node) == Some(master));
    let Some(one) = world.pick(&replicas) else { return };
    let victims = if world.prng.chance(60) { replicas } else { vec![one] };
    let outage = pick(
        &mut world.prng,
        &[
            StalledReplicas,
            ReplicasCutOff,
            SlowReplicas,
            SlowReplicaDisks,
            MasterDisk,
            MasterDiskAndStalledReplica,
        ],
    );
    world.run_ms(500);
    world.report.count(&format!("outage: {outage:?}"), 1);
    world.note(format!("outage: {outage:?}"));
    let late_us = options.ack_timeout_ms * world.prng.between(300, 1500);
    match outage {
        StalledReplicas => victims.into_iter().for_each(|node| world.stall(node)),
        ReplicasCutOff => world.partition(&[master], &victims),
        SlowReplicas => victims.into_iter().for_each(|node| world.slow(node, late_us / 2)),
        SlowReplicaDisks => victims.into_iter().for_each(|node| {
            world.disk_faults(node, |faults| faults.sync_us = Some((late_us / 2, late_us)))
        }),
        MasterDisk => break_disk(world, master),
        MasterDiskAndStalledReplica => {
            break_disk(world, master);
            world.stall(one);
        }
    }
    let ms = options.ack_timeout_ms + world.prng.between(3000, 4500);
    world.run_ms(ms);
    repair(world);
}
