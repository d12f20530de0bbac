//! What the data node of a machine knows of its site.

use crate::{Ha, State, lock};
use membership::SiteFacts;
use replication::LinkState;
use role::Appointment;

/// What the machine decides.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Site {
    /// See [`membership::Member::site`].
    pub name: String,
    /// The group has machines in another site too.
    pub has_other: bool,
    /// See [`SiteFacts::is_switch_target`].
    pub is_switch_target: bool,
    /// It is in the standby site, and has all that the master had acknowledged a few seconds ago.
    pub keeps_up: bool,
}

impl State {
    /// See [`Site::has_other`].
    pub fn has_other_site(&self) -> bool {
        lock(&self.sync.site).as_ref().is_some_and(|site| site.has_other)
    }
}

impl Ha<'_> {
    /// Call it before the node takes part in its group, and at each change.
    pub fn set_site(&self, site: Site) {
        if lock(&self.sync.site).replace(site.clone()) != Some(site) {
            self.wake_sync();
        }
    }

    pub(super) fn site_facts(&self) -> SiteFacts {
        let site = lock(&self.sync.site).clone();
        let is_machine = site.is_some();
        let Site { name, is_switch_target, .. } = site.unwrap_or_default();
        let state = self.repl.link.lock().link_state();
        let is_receiving = matches!(state, LinkState::Sync | LinkState::Connected);
        let master = self.role.ask(|role| role.master().map(|at| (at.host.clone(), at.port)));
        SiteFacts { name, is_machine, is_switch_target, upstream: master.filter(|_| is_receiving) }
    }

    /// The tenure whose stream this replica passes on to its neighbours in the standby site.
    pub(crate) fn relayed_appointment(&self) -> Option<Appointment> {
        let (history, appointment) = lock(&self.sync.published).leader.clone()?;
        let is_relay = self.has_other_site() && self.repl.is_link_up();
        (is_relay && self.log.ids().replid.as_str() == history).then_some(appointment)
    }
}
