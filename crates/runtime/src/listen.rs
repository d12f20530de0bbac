//! Opening TCP listeners at addresses in the syntax of the `bind` directive.

use crate::log;
use os::mio::net::TcpListener;
use std::io::{self, ErrorKind};
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr};

/// Every address, with IPv6 if the machine has it.
pub const ALL: [&str; 2] = ["*", "-::*"];

/// Settings of a listening socket.
#[derive(Clone, Copy, Debug)]
pub struct Options {
    /// The length of the kernel's queue of connections.
    pub backlog: u32,
    /// `SO_MARK`; 0 for none.
    pub mark: u32,
}

/// An address that could not be opened.
#[derive(Debug)]
pub struct Error {
    /// The address as it was given, without a `-`.
    pub host: String,
    /// Why.
    pub cause: io::Error,
}

/// Listens on `port` at each address. `*` and `::*` mean all of a family, and a `-` prefix skips an address that the machine lacks.
///
/// Source: redis 7.0 `server.c:listenToPort`.
pub fn open(
    bind: &[impl AsRef<str>],
    port: u16,
    options: Options,
) -> Result<Vec<(TcpListener, SocketAddr)>, Error> {
    let mut listeners = Vec::new();
    for word in bind.iter().map(AsRef::as_ref) {
        let host = word.strip_prefix('-').unwrap_or(word);
        match resolve(host, port).and_then(|addr| listen(addr, options)) {
            Ok(listener) => listeners.push(listener),
            Err(cause) if host != word && cause.kind() != ErrorKind::AddrInUse => {
                log::write(log::VERBOSE, &format!("Skipping optional address {word}: {cause}"));
            }
            Err(cause) => return Err(Error { host: host.into(), cause }),
        }
    }
    Ok(listeners)
}

/// As in Redis, a name stands for its IPv4 address if it has one.
fn resolve(host: &str, port: u16) -> io::Result<SocketAddr> {
    match host {
        "*" => Ok((Ipv4Addr::UNSPECIFIED, port).into()),
        "::*" => Ok((Ipv6Addr::UNSPECIFIED, port).into()),
        _ => os::net::resolve(host, port)?
            .min_by_key(SocketAddr::is_ipv6)
            .ok_or(ErrorKind::AddrNotAvailable.into()),
    }
}

fn listen(addr: SocketAddr, options: Options) -> io::Result<(TcpListener, SocketAddr)> {
    let socket = TcpListener::bind(addr)?;
    if options.mark != 0
        && let Err(error) = socket.set_mark(options.mark)
    {
        let why = os::sys::reason(&error);
        log::warning(&format!("Could not set socket-mark-id on port {}: {why}", addr.port()));
    }
    socket.listen(options.backlog.max(1) as i32)?;
    Ok((socket, addr))
}
