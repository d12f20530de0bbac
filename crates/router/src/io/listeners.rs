//! The ports and the Unix socket on which clients arrive. They belong to the first event loop.

use super::log;
use super::socket::KEEPALIVE_SECS;
use crate::options::{Options, bind_words};
use os::mio::net::{TcpListener, UnixListener, UnixStream};
use os::mio::{Interest, Registry, Token};
use runtime::listen;
use runtime::stream::Stream;
use std::io::{self, ErrorKind};
use std::net::SocketAddr;
use std::os::unix::fs::{FileTypeExt, PermissionsExt};
use std::path::{Path, PathBuf};

pub const LISTENER: Token = Token(usize::MAX - 1);

/// A client that has just connected.
pub struct Arrival {
    pub stream: Stream,
    pub is_tls: bool,
    pub is_local: bool,
    /// As CLIENT LIST shows it.
    pub address: String,
}

#[derive(Default)]
pub struct Listeners {
    /// Each with whether it takes TLS clients.
    tcp: Vec<(TcpListener, bool)>,
    unix: Option<(UnixListener, PathBuf)>,
    /// For each, whether its whole queue has inherited the socket options. That saves five system calls for each client.
    inherits: Vec<bool>,
}

impl Listeners {
    pub fn open(options: &Options, registry: &Registry) -> io::Result<Listeners> {
        let mut listeners = Listeners::default();
        listeners.open_ports(options, registry)?;
        if let Some(path) = &options.client_socket {
            let mut listener = listen_unix(path, options.client_socket_perm).map_err(|cause| {
                io::Error::other(format!(
                    "cannot listen on --client-socket {}: {cause}",
                    path.display()
                ))
            })?;
            registry.register(&mut listener, LISTENER, Interest::READABLE)?;
            log::notice(&format!("Listening on {}", path.display()));
            listeners.unix = Some((listener, path.clone()));
        }
        Ok(listeners)
    }

    pub fn open_ports(&mut self, options: &Options, registry: &Registry) -> io::Result<()> {
        let (bind, mut listeners) = (bind_words(&options.bind), Vec::new());
        let ports = [(options.port, false), (options.tls_port, true)];
        for (port, is_tls) in ports.into_iter().filter(|(port, _)| *port != 0) {
            let opened = listen::open(&bind, port, listen::Options { backlog: 4096, mark: 0 });
            let opened = opened.map_err(|listen::Error { host, cause }| {
                let addr = stdx::show_host_port(&host, port);
                io::Error::other(format!("cannot listen on {addr}: {cause}"))
            })?;
            for (mut listener, addr) in opened {
                listener.set_client_options(KEEPALIVE_SECS)?;
                registry.register(&mut listener, LISTENER, Interest::READABLE)?;
                log::notice(&format!("Listening on {addr}"));
                listeners.push((listener, is_tls));
            }
        }
        self.inherits = vec![false; listeners.len()];
        self.tcp = listeners;
        Ok(())
    }

    pub fn close_ports(&mut self) {
        self.tcp.clear();
    }

    pub fn count(&self) -> usize {
        self.tcp.len() + usize::from(self.unix.is_some())
    }

    /// The next client of one of them.
    pub fn accept(&mut self, at: usize) -> io::Result<Arrival> {
        if let Some(&(ref listener, is_tls)) = self.tcp.get(at) {
            let (tcp, peer) = listener
                .accept()
                .inspect_err(|error| self.inherits[at] |= error.kind() == ErrorKind::WouldBlock)?;
            if !self.inherits[at] {
                tcp.set_client_options(KEEPALIVE_SECS)?;
            }
            let ip = peer.ip().to_canonical();
            let address = SocketAddr::new(ip, peer.port()).to_string();
            return Ok(Arrival {
                stream: Stream::Tcp(tcp),
                is_tls,
                is_local: ip.is_loopback(),
                address,
            });
        }
        let (listener, path) = self.unix.as_ref().ok_or(ErrorKind::WouldBlock)?;
        let stream = Stream::Unix(listener.accept()?.0);
        let address = runtime::channel::printable(&format!("{}:0", path.display()));
        Ok(Arrival { stream, is_tls: false, is_local: true, address })
    }
}

impl Drop for Listeners {
    fn drop(&mut self) {
        if let Some((_, path)) = &self.unix {
            _ = os::fs::remove_file(path);
        }
    }
}

/// Replaces a socket that a killed process has left, but no other file.
fn listen_unix(path: &Path, mode: Option<u32>) -> io::Result<UnixListener> {
    let located = os::context::locate(path);
    if located.symlink_metadata().is_ok_and(|it| it.file_type().is_socket())
        && UnixStream::connect(&located).is_err_and(|it| it.kind() == ErrorKind::ConnectionRefused)
    {
        os::fs::remove_file(path)?;
    }
    let listener = os::mio::net::listen_unix(path)?;
    if let Some(mode) = mode {
        os::fs::set_permissions(path, os::fs::Permissions::from_mode(mode))?;
    }
    Ok(listener)
}
