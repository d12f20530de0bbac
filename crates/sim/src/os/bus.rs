//! The bus of a cluster: simulated data nodes have none. Its machine has a world of its own.

use crate::io::worker::Shared;
use config::{Config, HostPort};
use node::Node;
use std::sync::Arc;

/// As the server's.
pub struct Bus;

impl Bus {
    /// As the server's: there is none.
    pub fn open(_: &Node, _: &Config) -> Result<Bus, String> {
        Err("there is no bus here".into())
    }

    /// As the server's.
    pub fn master(&self) -> Option<HostPort> {
        None
    }

    /// As the server's.
    pub fn spawn(self, _: &Arc<Shared>) -> Result<(), String> {
        Ok(())
    }
}
