//! Non-blocking sockets. Unix sockets are not simulated.

use super::event::Source;
use super::{Interest, Registry, Token};
#[cfg(feature = "sim")]
use crate::sim::socket;
pub use ::mio::net::{UnixListener, UnixStream};
use socket2::{Domain, Protocol, SockRef, Socket, TcpKeepalive, Type};
use std::io;
use std::net::{IpAddr, Shutdown, SocketAddr};
use std::os::fd::{AsRawFd, RawFd};
use std::path::Path;
use std::time::Duration;

handle! {
    /// A non-blocking TCP connection.
    TcpStream(::mio::net::TcpStream, socket::Stream)
}
read_and_write!(TcpStream);

impl TcpStream {
    /// Starts connecting, from `source` if that is of the same family. An event reports the result.
    pub fn connect_from(addr: SocketAddr, source: Option<IpAddr>) -> io::Result<TcpStream> {
        if_simulated!(socket::Stream::connect(addr, source).map(TcpStream::Sim));
        let addr = crate::alias::follow(addr);
        let socket = nonblocking_socket(addr)?;
        socket.set_tcp_nodelay(true)?;
        if let Some(ip) = source.filter(|ip| ip.is_ipv4() == addr.is_ipv4()) {
            socket.bind(&SocketAddr::new(ip, 0).into())?;
        }
        match socket.connect(&addr.into()) {
            Err(error) if error.raw_os_error() != Some(libc::EINPROGRESS) => Err(error),
            _ => Ok(TcpStream::Real(::mio::net::TcpStream::from_std(socket.into()))),
        }
    }

    /// Takes over a connection that the caller has made non-blocking.
    pub fn from_std(stream: crate::net::TcpStream) -> TcpStream {
        match stream {
            crate::net::TcpStream::Real(real) => {
                TcpStream::Real(::mio::net::TcpStream::from_std(real))
            }
            #[cfg(feature = "sim")]
            crate::net::TcpStream::Sim(sim) => TcpStream::Sim(sim),
        }
    }

    /// Turns Nagle's algorithm off or on.
    pub fn set_nodelay(&self, on: bool) -> io::Result<()> {
        on_backend!(self, real => real.set_nodelay(on), _ => Ok(()))
    }

    /// Turns Nagle's algorithm off, and probes the peer after this many idle seconds; 0 means never. Not simulated.
    pub fn set_client_options(&self, keepalive_secs: u32) -> io::Result<()> {
        on_backend!(self, real => set_client_options(SockRef::from(real), keepalive_secs), _ => Ok(()))
    }

    /// Makes closing reset the connection, and drop what the peer has not received.
    pub fn discard_unsent_on_close(&self) -> io::Result<()> {
        on_backend!(self, real => SockRef::from(real).set_linger(Some(Duration::ZERO)), sim => sim.discard_unsent_on_close())
    }

    forward! {
        fn local_addr(&self) -> io::Result<SocketAddr>;
        fn peer_addr(&self) -> io::Result<SocketAddr>;
        fn take_error(&self) -> io::Result<Option<io::Error>>;
        fn shutdown(&self, how: Shutdown) -> io::Result<()>;
    }
}

/// The number is only for display: a simulated socket has no descriptor.
impl AsRawFd for TcpStream {
    fn as_raw_fd(&self) -> RawFd {
        on_backend!(self, real => real.as_raw_fd(), _ => RawFd::MAX)
    }
}

handle! {
    /// A non-blocking listening socket.
    TcpListener(::mio::net::TcpListener, socket::Listener)
}

impl TcpListener {
    /// Binds with `SO_REUSEADDR`, for one address family. Connections are refused until [`Self::listen`].
    pub fn bind(addr: SocketAddr) -> io::Result<TcpListener> {
        if_simulated!(socket::Listener::bind(addr).map(TcpListener::Sim));
        let socket = nonblocking_socket(addr)?;
        socket.set_reuse_address(true)?;
        if addr.is_ipv6() {
            socket.set_only_v6(true)?;
        }
        socket.bind(&addr.into())?;
        Ok(TcpListener::from_socket(socket))
    }

    fn from_socket(socket: Socket) -> TcpListener {
        TcpListener::Real(::mio::net::TcpListener::from_std(socket.into()))
    }

    /// Sets `SO_MARK`, which accepted connections inherit.
    pub fn set_mark(&self, mark: u32) -> io::Result<()> {
        on_backend!(self, real => SockRef::from(real).set_mark(mark), _ => Ok(()))
    }

    /// Connections established from now on inherit [`TcpStream::set_client_options`].
    pub fn set_client_options(&self, keepalive_secs: u32) -> io::Result<()> {
        on_backend!(self, real => set_client_options(SockRef::from(real), keepalive_secs), _ => Ok(()))
    }

    /// Starts or resumes listening.
    pub fn listen(&self, backlog: i32) -> io::Result<()> {
        on_backend!(self, real => SockRef::from(real).listen(backlog), sim => sim.listen())
    }

    /// Stops listening, on all handles of this socket.
    pub fn shutdown(&self) -> io::Result<()> {
        on_backend!(self, real => SockRef::from(real).shutdown(Shutdown::Both), sim => sim.shutdown())
    }

    /// A second handle to the socket.
    pub fn try_clone(&self) -> io::Result<TcpListener> {
        on_backend!(
            self,
            real => SockRef::from(real).try_clone().map(Self::from_socket),
            sim => Ok(Self::Sim(sim.clone()))
        )
    }

    /// The socket itself, for a library that does its own polling.
    pub fn into_std(self) -> io::Result<std::net::TcpListener> {
        on_backend!(self, real => Ok(real.into()), _ => Err(io::ErrorKind::Unsupported.into()))
    }

    /// The next connection and its peer.
    pub fn accept(&self) -> io::Result<(TcpStream, SocketAddr)> {
        on_backend!(
            self,
            real => real.accept().map(|(stream, peer)| (TcpStream::Real(stream), peer)),
            sim => sim.accept().map(|(stream, peer)| (TcpStream::Sim(stream), peer))
        )
    }
}

/// Listens on a Unix socket.
pub fn listen_unix(path: &Path) -> io::Result<UnixListener> {
    if_simulated!(Err(io::ErrorKind::Unsupported.into()));
    UnixListener::bind(crate::context::locate(path))
}

fn set_client_options(socket: SockRef<'_>, keepalive_secs: u32) -> io::Result<()> {
    socket.set_tcp_nodelay(true)?;
    if keepalive_secs == 0 {
        return socket.set_keepalive(false);
    }
    let [idle, interval] =
        [keepalive_secs, (keepalive_secs / 3).max(1)].map(|secs| Duration::from_secs(secs.into()));
    socket.set_tcp_keepalive(
        &TcpKeepalive::new().with_time(idle).with_interval(interval).with_retries(3),
    )
}

fn nonblocking_socket(addr: SocketAddr) -> io::Result<Socket> {
    Socket::new(Domain::for_address(addr), Type::STREAM.nonblocking(), Some(Protocol::TCP))
}

macro_rules! sources {
    ($tcp:ty, $unix:ty) => {
        impl Source for $tcp {
            fn register(&mut self, registry: &Registry, token: Token, interest: Interest) -> io::Result<()> {
                on_backend!(
                    self,
                    real => registry.real()?.register(real, token, interest),
                    sim => sim.set_watch(Some(registry.watch(token)?))
                )
            }

            fn deregister(&mut self, registry: &Registry) -> io::Result<()> {
                on_backend!(self, real => registry.real()?.deregister(real), sim => sim.set_watch(None))
            }
        }

        impl Source for $unix {
            fn register(&mut self, registry: &Registry, token: Token, interest: Interest) -> io::Result<()> {
                registry.real()?.register(self, token, interest)
            }

            fn deregister(&mut self, registry: &Registry) -> io::Result<()> {
                registry.real()?.deregister(self)
            }
        }
    };
}
sources!(TcpStream, UnixStream);
sources!(TcpListener, UnixListener);
