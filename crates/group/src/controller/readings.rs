//! What the driver tells the controller about this machine.

use super::action::At;
use crate::wire::{Machine, Progress};
use stdx::MonoMs;

/// The state of the process at one moment.
#[derive(Clone, Debug, Default)]
pub struct Readings {
    /// The monotonic clock.
    pub now: MonoMs,
    /// The wall clock.
    pub unix_ms: u64,
    /// The data node has started.
    pub has_data_node: bool,
    /// The sentinel has.
    pub has_sentinel: bool,
    /// The router has.
    pub has_router: bool,
    /// The machine is shutting down.
    pub is_stopping: bool,
    /// The master that the data node follows.
    pub follows: Option<At>,
    /// The last [`Command`](super::Command) has not ended.
    pub is_running_command: bool,
    /// The data node's users have become the group's.
    pub has_stored_users: bool,
    /// During a move: no data node may be master yet.
    pub lacks_master: bool,
    /// How far a move from a server is.
    pub progress: Option<Progress>,
    /// The data node must load the file of `--from`, although there is no group yet.
    pub loads_file: bool,
    /// Damaged files wait for a master.
    pub is_repairing: bool,
    /// The data node knows that its users are the group's latest.
    pub has_current_users: bool,
    /// A write to the disk would not return.
    pub disk_hangs: bool,
    /// For how long the router has failed to reach a master that is reported to be up.
    pub unreachable_ms: u64,
}

/// What the sentinel of a plain group monitors.
#[derive(Clone, Debug, Default)]
pub struct Monitored {
    /// Its master.
    pub master: At,
    /// The address that it has found for that.
    pub ip: Option<std::net::IpAddr>,
    /// That seems down, as a new node at an old one's address does.
    pub is_down: bool,
    /// A replica or another sentinel seems down.
    pub misses_others: bool,
}

impl Monitored {
    pub(super) fn is(&self, machine: &Machine) -> bool {
        let (host, port) = &self.master;
        *port == machine.data_port
            && (host.eq_ignore_ascii_case(&machine.host)
                || self.ip.is_some_and(|ip| machine.host.parse() == Ok(ip)))
    }
}

/// The options that the controller needs beyond those of a founding.
#[derive(Clone, Debug, Default)]
pub struct Options {
    /// Where the machine reaches its own ports.
    pub local_host: String,
    /// Its connections come from a given address.
    pub is_bound: bool,
    /// `down-after-milliseconds`, if it is a number.
    pub down_after_ms: Option<u64>,
    /// `isolation-timeout`
    pub isolation_secs: Option<u64>,
    /// `verify-interval`
    pub verify_interval_secs: u64,
    /// `replace-after`
    pub replace_after_secs: u64,
    /// The user and the hash of the password that it has been given.
    pub password: Option<(String, String)>,
}

/// What the cluster node of a machine with shards says of itself, beyond its report.
#[derive(Clone, Copy, Debug, Default)]
pub struct Standing {
    /// It follows a master.
    pub is_replica: bool,
    /// Slots are on their way from or to it.
    pub is_migrating: bool,
    /// The import that it began last has not ended.
    pub is_importing: bool,
}
