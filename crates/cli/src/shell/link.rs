//! One blocking connection to a server.

use std::io::{self, BufReader, Write};
use std::net::{IpAddr, SocketAddr, ToSocketAddrs};
use std::os::fd::{AsFd, BorrowedFd};
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use net::Stream;
pub use net::is_cancelled as is_called_off;

use super::answer::{self, Answer};
use super::options::Options;
use super::secure::{NotSet, start_tls};

/// Idle seconds before the first keepalive probe, as redis-cli sets it.
const KEEPALIVE: Duration = Duration::from_secs(15);

/// A connection that has been made.
pub struct Link {
    reader: BufReader<Stream>,
}

impl Link {
    /// Connects to the socket or the address that the options name. Nothing is sent.
    /// Waits for replies end early once `call_off` is set.
    pub fn connect(options: &Options, call_off: Arc<AtomicBool>) -> io::Result<Link> {
        let mut stream = match &options.socket {
            Some(path) => Stream::connect_unix(path)?,
            None => connect_tcp(options)?,
        };
        stream.set_timeout(Duration::MAX);
        stream.cancel_reads_on(call_off);
        Ok(Link { reader: BufReader::with_capacity(64 << 10, stream) })
    }

    /// The address at which the server was reached; none for a socket.
    pub fn peer(&self) -> Option<IpAddr> {
        self.reader.get_ref().peer().map(|addr| addr.ip())
    }

    /// True if there is something to be read without the socket having more.
    pub fn has_more(&self) -> bool {
        self.reader.get_ref().has_buffered_input() || !self.reader.buffer().is_empty()
    }

    /// Sends one command.
    pub fn send(&mut self, words: &[Vec<u8>]) -> io::Result<()> {
        let mut bytes = Vec::new();
        resp::encode_command(&mut bytes, words);
        self.reader.get_mut().write_all(&bytes)
    }

    /// Sends bytes that are requests already.
    pub fn send_bytes(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.reader.get_mut().write_all(bytes)
    }

    /// Another way to write to the same connection, for a thread of its own.
    pub fn writer(&self) -> io::Result<Box<dyn Write + Send>> {
        Ok(Box::new(self.reader.get_ref().try_clone()?))
    }

    /// The bytes that come, for a mode that is sent more than replies.
    pub fn reader(&mut self) -> &mut impl io::BufRead {
        &mut self.reader
    }

    /// Reads one reply or message.
    pub fn receive(&mut self) -> io::Result<Answer> {
        answer::read(&mut self.reader)
    }
}

impl AsFd for Link {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.reader.get_ref().as_fd()
    }
}

/// What to say when there is no connection.
pub fn no_connection(options: &Options, error: &io::Error) -> String {
    if let Some(why) = error.get_ref().and_then(|inner| inner.downcast_ref::<NotSet>()) {
        return format!("Could not negotiate a TLS connection: {why}");
    }
    let place = match &options.socket {
        Some(path) => path.to_string_lossy().into_owned(),
        None => format!("{}:{}", options.host, options.port),
    };
    format!("Could not connect to Redis at {}: {}", topology::printable(&place), error_text(error))
}

/// Tries every address of the name, as the resolver orders them, but those of the version that was asked for
/// first; the last failure counts.
fn connect_tcp(options: &Options) -> io::Result<Stream> {
    let found = (options.host.as_str(), options.port).to_socket_addrs()?;
    let timeout = options.connect_timeout.unwrap_or(Duration::MAX);
    let mut stream = Stream::connect(in_order(found.collect(), options.ip_version), timeout)?;
    // A link that cannot be probed still works; only a dead peer is noticed later.
    let _ = rustix::net::sockopt::set_socket_keepalive(&stream, true);
    let _ = rustix::net::sockopt::set_tcp_keepidle(&stream, KEEPALIVE);
    if options.tls {
        start_tls(&mut stream, options)?;
    }
    Ok(stream)
}

fn in_order(mut addresses: Vec<SocketAddr>, ip_version: Option<u8>) -> Vec<SocketAddr> {
    if let Some(version) = ip_version {
        addresses.sort_by_key(|address| address.is_ipv4() != (version == 4));
    }
    addresses
}

/// The system's words for an error, without what Rust adds to them.
pub fn error_text(error: &io::Error) -> String {
    os::sys::reason(error).replace("failed to lookup address information: ", "")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_of_the_wanted_version_come_first() {
        let found: Vec<SocketAddr> =
            ["[::1]:1", "127.0.0.1:1", "[::2]:1"].map(|text| text.parse().unwrap()).into();
        assert_eq!(in_order(found.clone(), None), found);
        assert_eq!(in_order(found.clone(), Some(4)), [found[1], found[0], found[2]]);
        assert_eq!(in_order(found.clone(), Some(6)), [found[0], found[2], found[1]]);
    }

    #[test]
    fn errors_read_as_the_system_says_them() {
        let error = io::Error::from_raw_os_error(rustix::io::Errno::CONNREFUSED.raw_os_error());
        assert_eq!(error_text(&error), "Connection refused");
        assert!(!is_called_off(&io::Error::other("canceled")));
    }
}
