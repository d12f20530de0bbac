//! A machine of a plain group: its sentinel monitors the master, and votes.

use super::Adapter;
use crate::Options;
use crate::roles::{self, Roles};
use group::controller::{Action, Monitored, SentinelAction};
use group::wire::{Machine, PORT_FIELD, Saved};
use runtime::log;
use sentinel::{GroupSettings, Machines};
use std::sync::Arc;

const FAILOVER_TIMEOUT_MS: u64 = 10_000;

pub struct Sentinel {
    options: Arc<Options>,
    /// What the sentinel was last given.
    settings: Option<GroupSettings>,
}

impl Sentinel {
    pub fn new(options: Arc<Options>) -> Sentinel {
        Sentinel { options, settings: None }
    }

    fn settings(
        &self,
        saved: &Saved,
        down_after_ms: u64,
        quorum: u64,
        machines: Machines,
    ) -> GroupSettings {
        let options = &self.options;
        let login = roles::login_words(roles::peer_login(options, saved));
        let peer_login = match &options.sentinel_password {
            _ if !saved.roster.as_ref().is_some_and(|it| it.has_guests) => login.clone(),
            Some(password) => [String::new(), password.clone()],
            None if options.is_sentinel_open => Default::default(),
            None => roles::login_words(options.admin_login()),
        };
        GroupSettings {
            announce: options.announce.clone(),
            login,
            peer_login,
            down_after_ms,
            error_grace_ms: options.error_grace_ms.max(down_after_ms),
            failover_timeout_ms: FAILOVER_TIMEOUT_MS,
            quorum,
            machines,
        }
    }
}

impl Adapter for Sentinel {
    fn console_port(&self) -> u16 {
        self.options.sentinel_port
    }

    fn monitored(&self, roles: &Roles) -> Option<Monitored> {
        let groups = roles.sentinel()?.with_machine(|it| it.status()).masters;
        let group = groups.into_iter().find(|group| group.name == self.options.name)?;
        Some(Monitored {
            master: (group.addr.host, group.addr.port),
            ip: group.addr.ip,
            is_down: group.s_down.is_some(),
            misses_others: group.replicas.iter().any(|it| it.s_down)
                || group.peers.iter().any(|it| it.s_down),
        })
    }

    fn show(&self, roles: &Roles, me: &Machine, fields: Vec<(&'static str, String)>) {
        let Some((node, sentinel)) = roles.node().zip(roles.sentinel()) else { return };
        node.slots
            .shard_group
            .show([&fields[..], &[(PORT_FIELD, me.sentinel_port.to_string())]].concat());
        sentinel.node().slots.shard_group.show(fields.clone());
        sentinel.with_machine(|it| it.show_fields(fields));
    }

    fn perform(&mut self, roles: &Roles, saved: &Saved, action: &Action) -> bool {
        let (Some(sentinel), Action::Sentinel(action)) = (roles.sentinel(), action) else {
            return false;
        };
        let name = &self.options.name;
        match action {
            SentinelAction::Monitor {
                master,
                down_after_ms,
                quorum,
                machines,
                has_auto_timeout,
                needs_consent,
                distant,
            } => {
                let machines = Machines {
                    addresses: machines.clone(),
                    has_auto_timeout: *has_auto_timeout,
                    needs_consent: *needs_consent,
                    site: self.options.site.clone(),
                    distant: distant.clone(),
                };
                let (before, settings) = (
                    self.settings.as_ref(),
                    self.settings(saved, *down_after_ms, *quorum, machines),
                );
                if master.is_some() || before != Some(&settings) {
                    sentinel.act(|it, now| it.manage(now, name, master.clone(), before, &settings));
                    self.settings = Some(settings);
                }
            }
            SentinelAction::Readdress((host, port)) => {
                sentinel.act(|it, now| it.readdress_master(now, name, host, *port))
            }
            SentinelAction::Introduce { nodes, sentinels } => {
                sentinel.act(|it, now| it.follow_roster(now, name, nodes, sentinels.as_deref()))
            }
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
