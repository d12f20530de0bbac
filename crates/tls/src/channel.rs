//! One side of a connection. It is encrypted, unless TLS is optional while a group turns it on.

use crate::encrypted::{Encrypted, Wire};
use crate::settings::{ClientSettings, ServerSettings};
use std::io::{self, ErrorKind};

/// The first byte of every TLS handshake. No request and no message of the cluster bus begins with it.
const HANDSHAKE: u8 = 0x16;

/// One side of a connection. The handshake is done by [`Channel::read`].
pub struct Channel {
    /// `None` for a plain connection.
    tls: Option<Encrypted>,
    /// The peer's first byte will tell whether it uses TLS.
    is_undecided: bool,
}

impl Channel {
    /// The side of a server.
    pub fn accept(settings: &ServerSettings) -> io::Result<Channel> {
        Ok(Channel { tls: Some(Encrypted::accept(settings)?), is_undecided: false })
    }

    /// The side of a server that also serves clients without TLS.
    pub fn accept_either(settings: &ServerSettings) -> io::Result<Channel> {
        Ok(Channel { is_undecided: true, ..Channel::accept(settings)? })
    }

    /// The side of a client. `name` is what the server may be told, if the settings say so and it is a host's name.
    pub fn connect(settings: &ClientSettings, name: &str) -> io::Result<Channel> {
        Ok(Channel { tls: Some(Encrypted::connect(settings, name)?), is_undecided: false })
    }

    /// The side of a client that passes its bytes on unchanged.
    pub fn plain() -> Channel {
        Channel { tls: None, is_undecided: false }
    }

    /// True until both sides have proved themselves, or the connection is known to be plain.
    pub fn is_handshaking(&self) -> bool {
        self.tls.as_ref().is_some_and(Encrypted::is_handshaking)
    }

    /// The common name of the peer's verified certificate.
    pub fn peer_name(&self) -> Option<String> {
        self.tls.as_ref()?.peer_name()
    }

    /// True if a read would bring something without the wire having more.
    pub fn has_more(&self) -> bool {
        self.tls.as_ref().is_some_and(Encrypted::has_more)
    }

    /// Encrypted bytes that the wire did not take yet.
    pub fn unsent(&self) -> usize {
        self.tls.as_ref().map_or(0, Encrypted::unsent)
    }

    /// Reads what has come, as far as it fits. As with a socket, 0 is the end and `WouldBlock` means that there is nothing now.
    pub fn read(&mut self, wire: &mut impl Wire, buffer: &mut [u8]) -> io::Result<usize> {
        let Some(tls) = &mut self.tls else { return wire.read(buffer) };
        if self.is_undecided {
            if wire.read(&mut buffer[..1])? == 0 {
                return Ok(0);
            }
            self.is_undecided = false;
            if buffer[0] != HANDSHAKE {
                self.tls = None;
                // The next read finds an error again, or the end.
                return Ok(1 + wire.read(&mut buffer[1..]).unwrap_or(0));
            }
            tls.put_back(HANDSHAKE);
        }
        tls.read(wire, buffer)
    }

    /// Sends. What is taken is on its way, although [`Channel::unsent`] may still have some of it. `WouldBlock` if nothing is
    /// taken: before the end of the handshake, and while the write before is not gone.
    pub fn write(&mut self, wire: &mut impl Wire, bytes: &[u8]) -> io::Result<usize> {
        match &mut self.tls {
            _ if self.is_undecided => Err(ErrorKind::WouldBlock.into()),
            Some(tls) => tls.write(wire, bytes),
            None if bytes.is_empty() => Ok(0),
            None => wire.write(bytes),
        }
    }

    /// Sends what is encrypted; true if nothing of it is left.
    pub fn flush(&mut self, wire: &mut impl Wire) -> io::Result<bool> {
        self.tls.as_mut().map_or(Ok(true), |tls| tls.flush(wire))
    }

    /// Tells the other side that nothing more comes, as far as the wire takes it.
    pub fn close(&mut self, wire: &mut impl Wire) {
        self.tls.iter_mut().filter(|_| !self.is_undecided).for_each(|tls| tls.close(wire));
    }
}
