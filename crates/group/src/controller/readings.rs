//! What the driver tells the controller about this machine.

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
}
