//! Looking up an [`Address`].

use std::io;
use std::net::SocketAddr;
use stdx::Address;

/// The methods of an address that ask the resolver.
pub trait Resolve {
    /// All socket addresses, in the resolver's order.
    fn resolve(&self) -> io::Result<Vec<SocketAddr>>;

    /// One address for each machine behind this name. A name of one machine, or one that does not resolve, stays as it is.
    fn expand(&self) -> Vec<Address>;
}

impl Resolve for Address {
    fn resolve(&self) -> io::Result<Vec<SocketAddr>> {
        Ok(os::net::resolve(&self.host, self.port)?.collect())
    }

    fn expand(&self) -> Vec<Address> {
        let mut all = self.resolve().unwrap_or_default();
        all.sort();
        all.dedup();
        // A machine may have an address of each family.
        all.truncate(all.iter().take_while(|addr| addr.is_ipv4() == all[0].is_ipv4()).count());
        if all.len() < 2 { vec![self.clone()] } else { all.into_iter().map(Into::into).collect() }
    }
}
