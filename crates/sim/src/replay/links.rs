//! Faults between the router and the nodes.

use crate::chaos::pick;
use crate::{HostId, World};
use std::cell::Cell;
use std::rc::Rc;

/// The router alone sees its connections to a node end. What it had sent on them arrives after `late_ms`, as from a middlebox.
pub fn abandon(world: &mut World, router: HostId, node: HostId, late_ms: u64) {
    world.note(format!("the router loses its connections to node{node}, which does not notice"));
    for connection in world.sim.connections() {
        if connection.client == router && connection.server == node {
            let bytes = world.sim.abandon(connection);
            world.report.count("originals that arrived late", u64::from(!bytes.is_empty()));
            world.after(late_ms, move |world| world.sim.deliver_late(connection, &bytes));
        }
    }
}

/// Stands in for TCP keepalive, which ends an idle connection whose peer has vanished.
pub fn keep_alive(world: &mut World, router: HostId) {
    world.every(5000, move |world| {
        for connection in world.sim.connections() {
            if connection.client == router
                && !connection.is_flowing
                && !connection.is_retransmitting
            {
                world.sim.time_out(connection);
            }
        }
    });
}

/// Breaks links until the result is set.
pub fn break_at_random(world: &mut World, router: HostId) -> Rc<Cell<bool>> {
    let is_over = Rc::new(Cell::new(false));
    let (percent, has_ended) = (pick(&mut world.prng, &[0, 3, 10]), Rc::clone(&is_over));
    world.every(50, move |world| {
        let Some(node) = world.pick(&world.masters()) else { return };
        if has_ended.get() || !world.prng.chance(percent) {
            return;
        }
        world.report.count("fault: a link of the router", 1);
        let ms = world.prng.between(1, 400);
        match world.prng.below(4) {
            0 => world.reset_between(&[router], node),
            1 => {
                world.cut(&[node], &[router]);
                world.after(ms, move |world| world.heal(&[node], &[router]));
            }
            2 => abandon(world, router, node, ms),
            _ => {
                // Requests pile up on the wire first.
                world.cut(&[router], &[node]);
                world.after(20, move |world| {
                    abandon(world, router, node, ms);
                    world.heal(&[router], &[node]);
                });
            }
        }
    });
    is_over
}
