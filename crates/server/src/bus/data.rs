//! What the cluster wants of the data: roles, pauses of writes, keys of slots that have gone.
//!
//! On a thread of its own, since the stripes may be held by somebody for long, and heartbeats must not
//! wait for that.

use super::import::{self, Wanted};
use crate::data::breaks::Breaks;
use crate::data::load;
use crate::io::worker::Shared;
use cluster::Output;
use node::{Node, SlotMove};
use os::mio::Waker;
use os::mpsc::Receiver;
use os::time::Duration;
use std::sync::Arc;

/// What the driver passes on.
pub enum Order {
    /// An output of the machine.
    Do(Output),
    /// Commands go elsewhere than before: those who wait are looked at.
    Routes,
}

/// How often it looks whether the data are loaded.
const LOOK: Duration = Duration::from_millis(5);

/// Runs until the process ends.
pub fn run(shared: &Arc<Shared>, orders: &Receiver<Order>, waker: &Waker) {
    let node = &*shared.node;
    while let Ok(order) = orders.recv() {
        match order {
            Order::Do(output) => {
                // The role must not change under data that are being loaded.
                while node.storage.persistence.is_loading() {
                    os::thread::sleep(LOOK);
                }
                act(shared, output);
                // The machine waits to hear of it. Fails only if it is being woken already.
                let _ = waker.wake();
            }
            Order::Routes => node.redirect_blocked(),
        }
    }
}

fn act(shared: &Arc<Shared>, output: Output) {
    let node = &*shared.node;
    match output {
        Output::Follow { ip, port, order, foreign, why } => {
            node.follow_in_cluster(&ip, port, order, foreign, why);
        }
        Output::Lead => {
            // The old master may be cut off from the bus only, and still serve its clients.
            while !node.ha.in_sync().is_on() && !node.ha().stop_master() {
                os::thread::sleep(Duration::from_millis(1));
            }
            node.lead_in_cluster();
        }
        Output::PauseWrites { pause, ms } => node.pause_for_handover(pause, ms),
        Output::ResumeWrites => node.resume_after_handover(),
        Output::SlotsLost { slots, delete } => {
            // Deleting may take long.
            node.redirect_blocked();
            let mut breaks = Breaks::new();
            node.slots_lost(&slots, delete, &mut || breaks.take(node));
            if delete {
                node.slots.slots_emptied();
            }
        }
        // Behind what is still to be deleted of these slots.
        Output::Import { id, slots, from, ip, port } => {
            let target = node.slots.call_cluster(|machine, _| machine.myid());
            let now = node.base.now().unix();
            // Unless the order came from here, which has told of it already.
            node.slots.moves.add(SlotMove::new(id, slots.clone(), (from, target), true, now));
            import::spawn(shared, Wanted { id, slots, from, ip, port });
        }
        Output::DropCopy { id, slots } => import::drop_copy(node, &id, &slots),
        Output::EmptyData => empty(node),
        _ => {}
    }
}

/// CLUSTER RESET of a replica.
fn empty(node: &Node) {
    // At one go: the master's stream brings keys until it is a master, and clients do from then on.
    let tables = load::take_all_after(node, || {
        node.ha().become_master();
        node.log_emptied();
    });
    node.storage.free(Vec::new(), tables);
    node.blocking.end_all_waits();
    node.lead_in_cluster();
    node.base.forget_history();
}
