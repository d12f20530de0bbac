//! A session's part in a planned move to another server; see [`Stage`].

use super::link::Link;
use super::{Context, Session};
use std::sync::Arc;
use topology::Stage;

impl Session {
    /// Lets go of an earlier stage, once the only open requests are blocked ones and all subscriptions are at the master.
    pub(super) fn follow_stage(&mut self, cx: &Context) {
        let Some(stage) = &cx.topology.stage else { return };
        if self.stage.as_ref().is_some_and(|own| Arc::ptr_eq(own, stage)) {
            return;
        }
        let is_quiet = |link: &Link| {
            link.is_ready() && link.requests().all(|number| self.queue[number].traits.may_block)
        };
        let complies = || self.links.iter().all(is_quiet) && self.state.subscriber.is_placed();
        if **stage == Stage::Serving || self.stage.is_none() || complies() {
            self.stage = Some(Arc::clone(stage));
        }
    }
}
