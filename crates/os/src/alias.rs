//! Addresses of this process that it cannot reach itself, as behind NAT. Connections to them go to a local address instead.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr, TcpStream};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

static ALIASES: Mutex<BTreeMap<SocketAddr, IpAddr>> = Mutex::new(BTreeMap::new());

/// Replaces them all. A simulated process has none.
pub fn set(aliases: BTreeMap<SocketAddr, IpAddr>) {
    if_simulated!();
    *ALIASES.lock().unwrap_or_else(PoisonError::into_inner) = aliases;
}

/// Whether a connection to an address succeeds without its alias.
pub fn is_reachable(addr: SocketAddr, timeout: Duration) -> bool {
    if_simulated!(true);
    TcpStream::connect_timeout(&addr, timeout).is_ok()
}

pub(crate) fn follow(addr: SocketAddr) -> SocketAddr {
    ALIASES
        .lock()
        .unwrap_or_else(PoisonError::into_inner)
        .get(&addr)
        .map_or(addr, |ip| SocketAddr::new(*ip, addr.port()))
}
