//! What this node keeps for the clients of routers.

pub(crate) mod feed;
pub(crate) mod session;
pub(crate) mod watches;
