//! Decides whether the faults of a run have gone beyond what `sync` mode promises to survive.

use super::{Options, Persistence};
use crate::chaos::Fault;
use crate::{HostId, World};

/// Knows which faults destroy a copy of the data.
pub struct Promise {
    persistence: Persistence,
}

impl Promise {
    pub fn watch(_: &mut World, options: &Options) -> Promise {
        Promise { persistence: options.persistence }
    }

    /// True if another copy is likely to outlive this fault.
    pub fn survives(&self, world: &World, fault: Fault, host: HostId) -> bool {
        let is_well = |node| world.is_master(node) || world.link_up(node);
        match fault {
            Fault::EmptyDisk if world.sentinels().is_empty() => false,
            Fault::EmptyDisk if world.sentinels().contains(&host) => {
                crate::group::is_whole(world).is_ok()
            }
            Fault::Kill | Fault::PowerCut | Fault::Terminate | Fault::EmptyDisk => {
                world.nodes().into_iter().all(is_well)
            }
            _ => true,
        }
    }

    /// True if a loss may be announced, or an operator be needed.
    pub fn is_void(&self, world: &World) -> bool {
        world.nodes().into_iter().map(|node| &world.machines[node]).any(|machine| {
            machine.disk_replaced_us > 0
                || (self.persistence != Persistence::Always && !machine.crashes_us.is_empty())
                || (self.persistence == Persistence::Off && machine.exited_us > 0)
        })
    }
}
