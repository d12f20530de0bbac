//! A non-blocking socket or a channel, which remembers its edge-triggered readiness.

use crate::buffer::Buffer;
use crate::session::End;
use os::mio::event::Event;
use os::mio::net::TcpStream;
use os::mio::{Registry, Token};
use runtime::channel::{Channel, Ready, Selector};
use runtime::stream::Stream;
use std::io::{self, ErrorKind};
use std::net::Shutdown;
use std::sync::Arc;

/// With the three probes that follow, this detects a vanished peer within 90 seconds. It also keeps NAT entries alive.
pub const KEEPALIVE_SECS: u32 = 45;

pub struct Socket {
    stream: Stream,
    pub is_readable: bool,
    is_writable: bool,
    /// Reading will reach the end of the stream or an error, without another event.
    pub has_hung_up: bool,
    has_output_ended: bool,
}

/// Adds TLS to a connection, if there is any.
pub fn secure(tcp: TcpStream, tls: Option<tls::Channel>) -> Stream {
    match tls {
        Some(tls) => Stream::tls(tcp, tls),
        None => Stream::Tcp(tcp),
    }
}

impl Socket {
    pub fn new(mut stream: Stream, registry: &Registry, token: Token) -> io::Result<Socket> {
        stream.register(registry, token)?;
        Ok(Socket::with(stream, false))
    }

    /// The channel must be registered.
    pub fn of_channel(channel: Channel) -> Socket {
        Socket::with(Stream::Channel(Box::new(channel)), true)
    }

    fn with(stream: Stream, is_writable: bool) -> Socket {
        Socket {
            stream,
            is_readable: false,
            is_writable,
            has_hung_up: false,
            has_output_ended: false,
        }
    }

    /// Ends its events on the present loop.
    pub fn leave(&mut self, registry: &Registry) {
        self.stream.deregister(registry);
    }

    /// Starts its events on another loop. A failure ends the connection.
    pub fn join(&mut self, registry: &Registry, selector: &Arc<Selector>, token: Token) {
        if let Stream::Channel(channel) = &mut self.stream {
            channel.register(selector, token.0);
            self.is_writable = true;
        } else if self.stream.register(registry, token).is_err() {
            match &self.stream {
                Stream::Unix(unix) => _ = unix.shutdown(Shutdown::Both),
                stream => _ = stream.tcp().map(|tcp| tcp.shutdown(Shutdown::Both)),
            }
            (self.has_hung_up, self.is_readable) = (true, true);
        }
    }

    pub fn stream(&self) -> &Stream {
        &self.stream
    }

    pub fn into_stream(self) -> Stream {
        self.stream
    }

    /// The event may have been meant for an earlier channel with the same token.
    pub fn note_channel(&mut self, ready: Ready) {
        let Some(channel) = self.stream.channel() else { return };
        self.has_hung_up |= ready == Ready::Closed && channel.is_closed();
        self.is_readable |= ready != Ready::Write;
        self.is_writable |= ready != Ready::Read;
    }

    /// Input that waits in this process.
    pub fn unread(&self) -> usize {
        self.stream.channel().filter(|_| self.is_readable).map_or(0, Channel::unread)
    }

    pub fn note(&mut self, event: &Event) {
        self.has_hung_up |= event.is_read_closed() || event.is_error();
        // Reading drives a TLS handshake, and its end allows writing.
        let is_both = self.has_hung_up || self.stream.is_tls();
        self.is_readable |= is_both || event.is_readable();
        self.is_writable |= is_both || event.is_writable();
    }

    /// Reads once into `input`: perhaps nothing, and at most `most` bytes. The end of the stream is [`ErrorKind::UnexpectedEof`].
    pub fn read(
        &mut self,
        input: &mut Buffer,
        scratch: &mut [u8],
        most: usize,
    ) -> io::Result<usize> {
        self.is_readable = false;
        let space = most.min(scratch.len());
        let result = match &mut self.stream {
            Stream::Channel(channel) => channel.read_to(input.tail(), most),
            stream => {
                stream.read(&mut scratch[..space]).inspect(|count| input.extend(&scratch[..*count]))
            }
        };
        match result {
            Ok(0) => Err(ErrorKind::UnexpectedEof.into()),
            Ok(count) => {
                self.is_readable = count == space || self.stream.has_more() || self.has_hung_up;
                Ok(count)
            }
            Err(error) if error.kind() == ErrorKind::WouldBlock => Ok(0),
            Err(error) => Err(error),
        }
    }

    /// See [`Channel::read_shared`].
    #[inline]
    pub fn read_shared(&mut self, most: usize, take: impl FnOnce(&stdx::Spliced)) -> bool {
        let Stream::Channel(channel) = &mut self.stream else { return false };
        let has_read = channel.read_shared(most, take);
        self.is_readable &= !has_read || channel.has_more() || self.has_hung_up;
        has_read
    }

    /// Writes `output` and then `more` in one system call, and leaves what the kernel does not take in `output`.
    pub fn write_with(&mut self, output: &mut Buffer, more: &[&[u8]]) {
        let is_plain =
            matches!(self.stream, Stream::Tcp(_)) && self.is_writable && !self.has_output_ended;
        let sent =
            if is_plain { self.stream.write_slices(&[&[&output[..]], more].concat()) } else { 0 };
        let own = sent.min(output.len());
        output.consume(own);
        stdx::extend_after(output.tail(), more, sent - own);
    }

    /// Writes as much as the kernel takes. No byte that remains in `output` has been sent.
    pub fn write(&mut self, output: &mut Buffer) -> io::Result<()> {
        while self.is_writable
            && !self.has_output_ended
            && !(output.is_empty() && self.is_flushed())
        {
            if output.whole().is_some_and(|bytes| self.stream.hand_over(bytes)) {
                break;
            }
            match self.stream.write(output) {
                Ok(count) => output.consume(count),
                Err(error) if error.kind() == ErrorKind::WouldBlock => self.is_writable = false,
                Err(error) => {
                    // A TLS write can fail after it has sent some records.
                    if self.stream.is_tls() {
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
        self.stream.unsent() == 0
    }

    pub fn is_tls(&self) -> bool {
        self.stream.is_tls()
    }

    pub fn is_handshaking(&self) -> bool {
        self.stream.is_handshaking()
    }

    /// Later output is not written.
    pub fn end_output(&mut self, end: End) {
        if std::mem::replace(&mut self.has_output_ended, true) {
            return;
        }
        self.stream.send_close_notify();
        // It fails only if the peer is gone.
        match &self.stream {
            Stream::Channel(channel) => channel.end_output(end == End::Recall),
            Stream::Unix(unix) => _ = unix.shutdown(Shutdown::Write),
            stream => _ = stream.tcp().map(|tcp| tcp.shutdown(Shutdown::Write)),
        }
    }

    /// Makes closing discard what the peer has not received. Otherwise the kernel would deliver it when a partition heals.
    pub fn discard_unsent(&self) {
        _ = self.stream.tcp().map(TcpStream::discard_unsent_on_close);
    }
}
