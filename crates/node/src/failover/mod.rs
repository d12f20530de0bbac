//! What happens to the data and the clients when this node changes its role or shuts down.

mod cluster;
pub(crate) mod data_plane;
pub(crate) mod digest_marker;
pub(crate) mod forward;
pub(crate) mod redirect;
pub(crate) mod role;
pub(crate) mod shutdown;
