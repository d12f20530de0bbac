//! What this node keeps for the clients of routers.

pub(crate) mod watches;
