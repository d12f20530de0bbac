//! What differs between a plain group and one with shards. A machine chooses its adapter at the start.

mod cluster;
mod sentinel;

use crate::Options;
use crate::roles::Roles;
use config::Config;
use group::controller::{Action, Monitored, Standing};
use group::formation::Formation;
use group::wire::{Health, Machine, Place, Saved};
use std::sync::Arc;
use stdx::MonoMs;

/// Configures, reads and steers whatever elects the masters: the sentinels, or the cluster bus.
pub trait Adapter: Send {
    /// The machine's part of its roster entry. An error is why it cannot start.
    fn place(&self, _saved: &Saved) -> Result<Option<Place>, String> {
        Ok(None)
    }

    /// The port at which the console finds the group.
    fn console_port(&self) -> u16;

    /// Completes the data node's configuration.
    fn configure_data(&self, _saved: &Saved, _config: &mut Config) -> Option<server::bus::Managed> {
        None
    }

    /// Completes the router's.
    fn configure_router(&self, _router: &mut router::Options) {}

    /// Adds a cluster node's report to `health`.
    fn observe(
        &mut self,
        _now: MonoMs,
        _roles: &Roles,
        _formation: &Formation,
        _health: &mut Health,
    ) -> Option<Standing> {
        None
    }

    /// The master that the sentinel monitors.
    fn monitored(&self, _roles: &Roles) -> Option<Monitored> {
        None
    }

    /// Shows the verdict to tools.
    fn show(&self, roles: &Roles, me: &Machine, fields: Vec<(&'static str, String)>);

    /// Takes an action of its own kind. False if that had no effect.
    fn perform(&mut self, roles: &Roles, saved: &Saved, action: &Action) -> bool;
}

pub fn choose(options: &Arc<Options>) -> Box<dyn Adapter> {
    match options.sharding.clone() {
        Some(sharding) => Box::new(cluster::Cluster::new(Arc::clone(options), sharding.databases)),
        None => Box::new(sentinel::Sentinel::new(Arc::clone(options))),
    }
}
