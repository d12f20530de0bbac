//! A non-blocking TCP connection, with or without TLS, that remembers its edge-triggered readiness.

use crate::buffer::Buffer;
use mio::event::Event;
use mio::net::{TcpListener, TcpStream};
use mio::{Interest, Registry, Token};
use socket2::{Domain, SockRef, TcpKeepalive, Type};
use std::io::{self, ErrorKind, Read, Write};
use std::net::{Shutdown, SocketAddr};
use std::time::Duration;
use tls::Channel;

/// Detects a vanished peer within 90 seconds, and keeps NAT entries alive.
const KEEPALIVE: TcpKeepalive = TcpKeepalive::new()
    .with_time(Duration::from_secs(60))
    .with_interval(Duration::from_secs(10))
    .with_retries(3);

pub fn listen(addr: SocketAddr) -> io::Result<TcpListener> {
    let socket = socket2::Socket::new(Domain::for_address(addr), Type::STREAM.nonblocking(), None)?;
    socket.set_reuse_address(true)?;
    if addr.is_ipv6() {
        socket.set_only_v6(true)?;
    }
    socket.bind(&addr.into())?;
    socket.listen(4096)?;
    Ok(TcpListener::from_std(socket.into()))
}

pub struct Socket {
    stream: TcpStream,
    tls: Option<Box<Channel>>,
    pub is_readable: bool,
    is_writable: bool,
    /// Reading will reach the end of the stream or an error, without another event.
    pub has_hung_up: bool,
}

impl Socket {
    pub fn new(
        mut stream: TcpStream,
        tls: Option<Channel>,
        registry: &Registry,
        token: Token,
    ) -> io::Result<Socket> {
        stream.set_nodelay(true)?;
        SockRef::from(&stream).set_tcp_keepalive(&KEEPALIVE)?;
        registry.register(&mut stream, token, Interest::READABLE | Interest::WRITABLE)?;
        Ok(Socket {
            stream,
            tls: tls.map(Box::new),
            is_readable: false,
            is_writable: false,
            has_hung_up: false,
        })
    }

    pub fn note(&mut self, event: &Event) {
        self.has_hung_up |= event.is_read_closed() || event.is_error();
        // Reading drives a TLS handshake, and its end allows writing.
        let is_both = self.has_hung_up || self.tls.is_some();
        self.is_readable |= is_both || event.is_readable();
        self.is_writable |= is_both || event.is_writable();
    }

    /// Reads once, perhaps nothing. The end of the stream is [`ErrorKind::UnexpectedEof`].
    pub fn read<'a>(&mut self, scratch: &'a mut [u8]) -> io::Result<&'a [u8]> {
        let result = match &mut self.tls {
            Some(tls) => tls.read(&mut self.stream, scratch),
            None => self.stream.read(scratch),
        };
        self.is_readable = false;
        match result {
            Ok(0) => Err(ErrorKind::UnexpectedEof.into()),
            Ok(count) => {
                let has_more = self.tls.as_ref().is_some_and(|tls| tls.has_more());
                self.is_readable = count == scratch.len() || has_more || self.has_hung_up;
                Ok(&scratch[..count])
            }
            Err(error) if error.kind() == ErrorKind::WouldBlock => Ok(&[]),
            Err(error) => Err(error),
        }
    }

    /// Writes as much as the kernel takes. No byte that remains in `output` has been sent.
    pub fn write(&mut self, output: &mut Buffer) -> io::Result<()> {
        while self.is_writable && !(output.is_empty() && self.is_flushed()) {
            let result = match &mut self.tls {
                Some(tls) => tls.write(&mut self.stream, output),
                None => self.stream.write(output),
            };
            match result {
                Ok(count) => output.consume(count),
                Err(error) if error.kind() == ErrorKind::WouldBlock => self.is_writable = false,
                Err(error) => {
                    // A TLS write can fail after it has sent some records.
                    if self.tls.is_some() {
                        output.consume(output.len());
                    }
                    (self.has_hung_up, self.is_readable) = (true, true);
                    return Err(error);
                }
            }
        }
        Ok(())
    }

    pub fn is_flushed(&self) -> bool {
        self.tls.as_ref().is_none_or(|tls| tls.unsent() == 0)
    }

    pub fn is_handshaking(&self) -> bool {
        self.tls.as_ref().is_some_and(|tls| tls.is_handshaking())
    }

    pub fn end_output(&mut self) {
        if let Some(tls) = &mut self.tls {
            tls.close(&mut self.stream);
        }
        // It fails only if the peer is gone.
        _ = self.stream.shutdown(Shutdown::Write);
    }

    /// Makes closing discard what the peer has not received. Otherwise the kernel would deliver it when a partition heals.
    pub fn discard_unsent(&self) {
        _ = SockRef::from(&self.stream).set_linger(Some(Duration::ZERO));
    }
}
