//! Blocking reads and writes over a non-blocking socket, so that all transports time out alike and one thread can write
//! to a TLS connection while another waits to read.

use os::net::{IpAddr, SocketAddr, TcpStream};
use os::time::{Duration, Instant};
use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::io::Errno;
use std::io::{self, ErrorKind, Read, Write};
use std::os::fd::{AsFd, BorrowedFd};
use std::os::unix::net::UnixStream;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use tls::{Channel, Wire};

/// Longest single wait; a cancellation is noticed after this time.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The same where only the socket can bring news.
const WAIT_MAX: Duration = Duration::from_secs(2);
/// Longer than the kernel tries to connect.
const CONNECT_MAX: Duration = Duration::from_secs(3600);

enum Socket {
    Tcp(TcpStream, SocketAddr),
    Unix(UnixStream),
}

/// A connection to a server. A read or write without progress for the timeout fails with [`ErrorKind::TimedOut`];
/// [`Duration::MAX`] is no timeout.
pub struct Stream {
    socket: Socket,
    tls: Option<Arc<Mutex<Channel>>>,
    pub(crate) timeout: Duration,
    cancel: Option<Arc<AtomicBool>>,
}

/// Whether a read failed because of [`Stream::cancel_reads_on`].
pub fn is_cancelled(error: &io::Error) -> bool {
    Errno::from_io_error(error) == Some(Errno::CANCELED)
}

fn lock(channel: &Mutex<Channel>) -> MutexGuard<'_, Channel> {
    channel.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Stream {
    /// Tries each address in turn for `timeout`, which becomes the stream's. Returns the last error if all fail.
    pub fn connect(
        addrs: impl IntoIterator<Item = SocketAddr>,
        timeout: Duration,
    ) -> io::Result<Stream> {
        Stream::connect_from(None, addrs, timeout)
    }

    /// The same from a given local address, which applies to targets of its family.
    pub fn connect_from(
        source: Option<IpAddr>,
        addrs: impl IntoIterator<Item = SocketAddr>,
        timeout: Duration,
    ) -> io::Result<Stream> {
        let mut last = io::Error::new(ErrorKind::NotFound, "Name or service not known");
        for addr in addrs {
            match os::sys::connect(&addr, source, timeout.min(CONNECT_MAX)) {
                Ok(tcp) => {
                    tcp.set_nodelay(true)?;
                    tcp.set_nonblocking(true)?;
                    return Ok(Stream {
                        socket: Socket::Tcp(tcp, addr),
                        tls: None,
                        timeout,
                        cancel: None,
                    });
                }
                Err(error) if error.kind() == ErrorKind::TimedOut => last = Errno::TIMEDOUT.into(),
                Err(error) => last = error,
            }
        }
        Err(last)
    }

    /// Takes over a connected socket, and its TLS state after the handshake.
    pub fn from_parts(
        tcp: TcpStream,
        tls: Option<Channel>,
        timeout: Duration,
    ) -> io::Result<Stream> {
        tcp.set_nonblocking(true)?;
        let (peer, tls) = (tcp.peer_addr()?, tls.map(|channel| Arc::new(Mutex::new(channel))));
        Ok(Stream { socket: Socket::Tcp(tcp, peer), tls, timeout, cancel: None })
    }

    /// The reverse. `None` for a Unix socket, and while there is a second handle.
    pub fn into_parts(self) -> Option<(TcpStream, Option<Channel>)> {
        let Socket::Tcp(tcp, _) = self.socket else { return None };
        let Some(tls) = self.tls else { return Some((tcp, None)) };
        Some((tcp, Some(Arc::into_inner(tls)?.into_inner().ok()?)))
    }

    /// Connects to a Unix socket, without a timeout.
    pub fn connect_unix(path: impl AsRef<std::path::Path>) -> io::Result<Stream> {
        let unix = UnixStream::connect(path)?;
        unix.set_nonblocking(true)?;
        Ok(Stream { socket: Socket::Unix(unix), tls: None, timeout: Duration::MAX, cancel: None })
    }

    /// Completes a TLS handshake within the timeout.
    pub fn start_tls(&mut self, mut channel: Channel) -> io::Result<()> {
        self.retry(PollFlags::IN, self.timeout, |mut wire, _| {
            match channel.read(&mut wire, &mut [0]) {
                Err(error)
                    if error.kind() == ErrorKind::WouldBlock && !channel.is_handshaking() =>
                {
                    Ok(())
                }
                Err(error) => Err(error),
                Ok(_) => Err(io::Error::other("unexpected end")),
            }
        })?;
        self.tls = Some(Arc::new(Mutex::new(channel)));
        self.flush()
    }

    /// Changes the timeout.
    pub fn set_timeout(&mut self, timeout: Duration) {
        self.timeout = timeout;
    }

    /// Makes waiting reads fail while `flag` is set; see [`is_cancelled`].
    pub fn cancel_reads_on(&mut self, flag: Arc<AtomicBool>) {
        self.cancel = Some(flag);
    }

    /// This side's address, unless it is a Unix socket.
    pub fn local(&self) -> Option<SocketAddr> {
        match &self.socket {
            Socket::Tcp(tcp, _) => tcp.local_addr().ok(),
            Socket::Unix(_) => None,
        }
    }

    /// The address that was reached; `None` for a Unix socket.
    pub fn peer(&self) -> Option<SocketAddr> {
        if let Socket::Tcp(_, addr) = self.socket { Some(addr) } else { None }
    }

    /// Whether TLS holds input that polling the socket would not show.
    pub fn has_buffered_input(&self) -> bool {
        self.tls.as_deref().is_some_and(|tls| lock(tls).has_more())
    }

    /// A second handle to the connection, for a writer thread.
    pub fn try_clone(&self) -> io::Result<Stream> {
        let socket = match &self.socket {
            Socket::Tcp(tcp, addr) => Socket::Tcp(tcp.try_clone()?, *addr),
            Socket::Unix(unix) => Socket::Unix(unix.try_clone()?),
        };
        Ok(Stream { socket, tls: self.tls.clone(), timeout: self.timeout, cancel: None })
    }

    pub(crate) fn read_within(
        &mut self,
        buffer: &mut [u8],
        timeout: Duration,
    ) -> io::Result<usize> {
        let result = self.retry(PollFlags::IN, timeout, |mut wire, tls| match tls {
            Some(tls) => tls.read(&mut wire, buffer),
            None => wire.read(buffer),
        });
        result.map_err(|error| match error.kind() {
            // Callers take this kind for malformed RESP.
            ErrorKind::InvalidData => io::Error::other(tls::error_text(&error)),
            _ => error,
        })
    }

    /// Repeats `attempt` while it would block. The TLS state is unlocked during the waits.
    fn retry<T>(
        &mut self,
        interest: PollFlags,
        timeout: Duration,
        mut attempt: impl FnMut(&mut dyn Wire, Option<&mut Channel>) -> io::Result<T>,
    ) -> io::Result<T> {
        let (mut waiting_since, reads) = (None, interest == PollFlags::IN);
        loop {
            let wire: &mut dyn Wire = match &mut self.socket {
                Socket::Tcp(tcp, _) => tcp,
                Socket::Unix(unix) => unix,
            };
            match attempt(wire, self.tls.as_deref().map(lock).as_deref_mut()) {
                Err(error)
                    if matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::Interrupted) => {}
                done => return done,
            }
            let cancelled = self.cancel.as_ref().is_some_and(|flag| flag.load(Ordering::Relaxed));
            if cancelled && reads && waiting_since.is_some() {
                return Err(Errno::CANCELED.into());
            }
            let waited = waiting_since.get_or_insert_with(Instant::now).elapsed();
            let is_shared = self.tls.as_ref().is_some_and(|tls| Arc::strong_count(tls) > 1);
            // A socket reports free space late, so a writer retries.
            let polls = self.cancel.is_some() || is_shared || !reads;
            let time =
                timeout.saturating_sub(waited).min(if polls { POLL_INTERVAL } else { WAIT_MAX });
            match &self.socket {
                _ if time.is_zero() => return Err(ErrorKind::TimedOut.into()),
                Socket::Tcp(tcp, _) if reads => tcp.wait_readable(time),
                Socket::Tcp(tcp, _) => tcp.wait_writable(time),
                // A failed wait only ends early.
                Socket::Unix(unix) => {
                    _ = poll(
                        &mut [PollFd::new(unix, interest)],
                        Timespec::try_from(time).ok().as_ref(),
                    )
                }
            }
        }
    }
}

impl Read for Stream {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.read_within(buffer, self.timeout)
    }
}

impl Write for Stream {
    /// Leaves nothing buffered.
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let count = self.retry(PollFlags::OUT, self.timeout, |mut wire, tls| match tls {
            Some(tls) => tls.write(&mut wire, bytes),
            None => wire.write(bytes),
        })?;
        self.flush().map(|()| count)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.retry(PollFlags::OUT, self.timeout, |mut wire, tls| {
            let done = tls.map_or(Ok(true), |tls| tls.flush(&mut wire))?;
            if done { Ok(()) } else { Err(ErrorKind::WouldBlock.into()) }
        })
    }
}

impl AsFd for Stream {
    fn as_fd(&self) -> BorrowedFd<'_> {
        match &self.socket {
            Socket::Tcp(tcp, _) => tcp.as_fd(),
            Socket::Unix(unix) => unix.as_fd(),
        }
    }
}
