//! What the server's rooms ask of the rest of the binary: hooks of a crash, the container.

use super::turns;
use node::Node;
use std::sync::Arc;

/// Text of a configuration, as `redoubt`'s.
#[derive(Clone, Debug, Default)]
pub struct Composed;

/// Hooks for the report of a crash: this is where the world gets hold of a node.
pub mod crash {
    use super::{Arc, Node, turns};

    /// There is a node now.
    pub fn install(node: &Arc<Node>, _: crate::os::time::Instant) {
        turns::with(|state, proc| state.procs[proc].node = Some(Arc::clone(node)));
    }

    /// Nothing to be done here.
    pub fn this_is_worker(_: usize) {}
}

/// Files of processes that died: all have the same number here, and write over them.
pub mod leftovers {
    /// Nothing to be done here.
    pub fn remove(_: &std::path::Path) {}

    /// Nobody loses a manifest here.
    pub fn set_parts_aside(_: &std::path::Path, _: &[u8], _: i64) -> Result<(), String> {
        Ok(())
    }
}

/// The image's entrypoint: this is none.
pub mod container {
    /// No other text.
    pub fn protected_mode_refusal() -> Option<&'static str> {
        None
    }

    /// Known by its address.
    pub fn node_id() -> Option<&'static str> {
        None
    }
}

/// The configuration file has the role.
pub mod role {
    use super::{Arc, Node};

    /// Nothing is kept elsewhere.
    pub fn keep(_: &Option<config::HostPort>, _: &str, _: bool) {}

    /// Nor forgotten.
    pub fn note_change(_: &Option<config::HostPort>) {}

    /// It counts at every address.
    pub fn has_moved() -> bool {
        false
    }

    /// And nothing to be doubted.
    pub fn doubt_later(_: &Arc<Node>) {}
}
