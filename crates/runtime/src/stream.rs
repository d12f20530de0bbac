//! A connected socket (TCP, unix, or TCP with TLS), or a channel in its place.

use crate::channel;
use os::mio::event::Source;
use os::mio::net::{TcpStream, UnixStream};
use os::mio::{Interest, Registry, Token};
use std::io::{self, Read, Write};
use std::os::fd::{AsRawFd, RawFd};
use tls::Channel;

/// A connected socket.
pub enum Stream {
    /// IPv4 or IPv6.
    Tcp(TcpStream),
    /// A unix socket.
    Unix(UnixStream),
    /// IPv4 or IPv6, encrypted.
    Tls(Box<TlsStream>),
    /// Its events come from a [`channel::Selector`], and not from a poll.
    Channel(Box<channel::Channel>),
}

/// A TCP socket and what encrypts its bytes.
pub struct TlsStream {
    tcp: TcpStream,
    channel: Channel,
}

impl Stream {
    /// A socket with TLS on it; the handshake is still to come, or done.
    pub fn tls(tcp: TcpStream, channel: Channel) -> Stream {
        Stream::Tls(Box::new(TlsStream { tcp, channel }))
    }

    /// Registers for reading and writing, edge-triggered.
    pub fn register(&mut self, registry: &Registry, token: Token) -> io::Result<()> {
        let both = Interest::READABLE | Interest::WRITABLE;
        match self {
            Stream::Tcp(stream) => stream.register(registry, token, both),
            Stream::Unix(stream) => stream.register(registry, token, both),
            Stream::Tls(stream) => stream.tcp.register(registry, token, both),
            Stream::Channel(_) => Ok(()),
        }
    }

    /// Ends the registration.
    pub fn deregister(&mut self, registry: &Registry) {
        // The socket is closed next, which ends the registration in any case.
        let _ = match self {
            Stream::Tcp(stream) => stream.deregister(registry),
            Stream::Unix(stream) => stream.deregister(registry),
            Stream::Tls(stream) => stream.tcp.deregister(registry),
            Stream::Channel(_) => Ok(()),
        };
    }

    /// Reads what is there. With TLS this does the handshake, too.
    #[inline]
    pub fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        match self {
            Stream::Tcp(stream) => stream.read(buffer),
            Stream::Unix(stream) => stream.read(buffer),
            Stream::Tls(stream) => stream.channel.read(&mut stream.tcp, buffer),
            Stream::Channel(channel) => channel.read(buffer),
        }
    }

    /// Writes what goes. With TLS, what is taken may be encrypted and still here:
    /// [`Stream::unsent`].
    #[inline]
    pub fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match self {
            Stream::Tcp(stream) => stream.write(bytes),
            Stream::Unix(stream) => stream.write(bytes),
            Stream::Tls(stream) => stream.channel.write(&mut stream.tcp, bytes),
            Stream::Channel(channel) => channel.write(bytes),
        }
    }

    /// The same for several parts, none of them empty. A plain socket takes them in one system call.
    pub fn write_parts(&mut self, parts: &[io::IoSlice<'_>]) -> io::Result<usize> {
        match self {
            Stream::Tcp(stream) if parts.len() > 1 => stream.write_vectored(parts),
            stream => stream.write(&parts[0]),
        }
    }

    /// One [`Stream::write_parts`], which returns the bytes that were taken. The next write reports a failure.
    pub fn write_slices(&mut self, slices: &[&[u8]]) -> usize {
        self.write_parts(&Vec::from_iter(slices.iter().map(|slice| io::IoSlice::new(slice))))
            .unwrap_or(0)
    }

    /// See [`channel::Channel::hand_over`].
    #[inline]
    pub fn hand_over(&mut self, buffer: &mut Vec<u8>) -> bool {
        let Stream::Channel(channel) = self else { return false };
        buffer.len() >= channel::LARGE_BYTES && channel.hand_over(buffer)
    }

    /// Bytes that were written and that the socket has not taken.
    #[inline]
    pub fn unsent(&self) -> usize {
        match self {
            Stream::Tcp(_) | Stream::Unix(_) | Stream::Channel(_) => 0,
            Stream::Tls(stream) => stream.channel.unsent(),
        }
    }

    /// Sends what was written and is still here; true if nothing is left.
    #[inline]
    pub fn flush(&mut self) -> io::Result<bool> {
        match self {
            Stream::Tcp(_) | Stream::Unix(_) | Stream::Channel(_) => Ok(true),
            Stream::Tls(stream) => stream.channel.flush(&mut stream.tcp),
        }
    }

    /// True if a read would bring something although no event of the socket will come.
    #[inline]
    pub fn has_more(&self) -> bool {
        match self {
            Stream::Tcp(_) | Stream::Unix(_) => false,
            Stream::Tls(stream) => stream.channel.has_more(),
            Stream::Channel(channel) => channel.has_more(),
        }
    }

    /// True until the TLS handshake is complete.
    #[inline]
    pub fn is_handshaking(&self) -> bool {
        match self {
            Stream::Tcp(_) | Stream::Unix(_) | Stream::Channel(_) => false,
            Stream::Tls(stream) => stream.channel.is_handshaking(),
        }
    }

    /// The common name of the peer's verified certificate.
    pub fn peer_name(&self) -> Option<String> {
        if let Stream::Tls(stream) = self { stream.channel.peer_name() } else { None }
    }

    /// Tells a TLS peer that nothing more comes.
    pub fn send_close_notify(&mut self) {
        if let Stream::Tls(stream) = self {
            stream.channel.close(&mut stream.tcp);
        }
    }

    /// Whether it is encrypted.
    #[inline]
    pub fn is_tls(&self) -> bool {
        matches!(self, Stream::Tls(_))
    }

    /// The TCP socket, if it is one.
    pub fn tcp(&self) -> Option<&TcpStream> {
        match self {
            Stream::Tcp(stream) => Some(stream),
            Stream::Unix(_) | Stream::Channel(_) => None,
            Stream::Tls(stream) => Some(&stream.tcp),
        }
    }

    /// The channel, if it is one.
    #[inline]
    pub fn channel(&self) -> Option<&channel::Channel> {
        if let Stream::Channel(channel) = self { Some(channel) } else { None }
    }

    /// The descriptor; 0 for a channel.
    pub fn fd(&self) -> RawFd {
        match self {
            Stream::Tcp(stream) => stream.as_raw_fd(),
            Stream::Unix(stream) => stream.as_raw_fd(),
            Stream::Tls(stream) => stream.tcp.as_raw_fd(),
            Stream::Channel(_) => 0,
        }
    }
}
