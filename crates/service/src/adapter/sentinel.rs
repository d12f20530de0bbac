//! A machine of a plain group: its sentinel monitors the master, and votes.

use crate::Options;
use crate::roles::Roles;
use group::controller::SentinelAction;
use runtime::log;
use std::sync::Arc;

pub struct Sentinel {
    options: Arc<Options>,
}

impl Sentinel {
    pub fn new(options: Arc<Options>) -> Sentinel {
        Sentinel { options }
    }

    pub fn show(&self, roles: &Roles, fields: Vec<(&'static str, String)>) {
        let Some((node, sentinel)) = roles.node().zip(roles.sentinel()) else { return };
        node.managed().show(fields.clone());
        sentinel.node().managed().show(fields.clone());
        sentinel.with_machine(|it| it.show_fields(fields));
    }

    pub fn perform(&mut self, roles: &Roles, action: &SentinelAction) -> bool {
        let Some(sentinel) = roles.sentinel() else { return false };
        let name = &self.options.name;
        match action {
            SentinelAction::HandOver => {
                if !sentinel.act(|it, now| it.replace_master(now, name)) {
                    return false;
                }
                log::warning(
                    "Handing over to another machine, because this master cannot write to its disk.",
                );
            }
        }
        true
    }
}
