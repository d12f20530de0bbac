//! Partitions without root. Each machine is a loopback address, and every server announces a proxy's port instead of
//! its own. Servers and clients connect from their machine's address, so a proxy knows both ends of a connection.
//! `redoubt node` announces only a host, so it listens on a second address of its machine, with the proxies' port numbers.
//!
//! A partition is silent, like a pulled cable: data and closes wait, and arrive when it heals. A connection that was
//! opened across it never delivers anything. A dead server's proxy does not listen, so connections are refused.

use std::io::{self, Read, Write};
use std::net::{IpAddr, Shutdown, SocketAddr, TcpListener, TcpStream};
use std::os::fd::OwnedFd;
use std::sync::{Arc, Condvar, Mutex, PoisonError};
use std::thread;
use std::time::Duration;

use rustix::net::{AddressFamily, SocketFlags, SocketType};

/// The first three bytes of the machines' addresses, and of their second ones.
const PUBLIC: [u8; 3] = [127, 0, 77];
const PRIVATE: [u8; 3] = [127, 0, 78];

/// A machine's address.
pub fn machine(number: u8) -> IpAddr {
    [PUBLIC[0], PUBLIC[1], PUBLIC[2], number].into()
}

/// Moves an address from one subnet to the other, and leaves any other as it is.
fn translate(ip: IpAddr, from: [u8; 3], [a, b, c]: [u8; 3]) -> IpAddr {
    match ip {
        IpAddr::V4(ip) if ip.octets().starts_with(&from) => [a, b, c, ip.octets()[3]].into(),
        _ => ip,
    }
}

/// Which machine is cut off.
#[derive(Default)]
pub struct Network {
    isolated: Mutex<Option<IpAddr>>,
    changed: Condvar,
}

impl Network {
    /// Cuts one machine off from all others, or heals the network.
    pub fn isolate(&self, machine: Option<IpAddr>) {
        *self.isolated.lock().unwrap_or_else(PoisonError::into_inner) = machine;
        self.changed.notify_all();
    }

    /// Blocks while the two machines are separated. True if they were.
    fn wait_for_path(&self, [a, b]: [IpAddr; 2]) -> bool {
        let separates =
            |isolated: &mut Option<IpAddr>| (*isolated == Some(a)) != (*isolated == Some(b));
        let mut isolated = self.isolated.lock().unwrap_or_else(PoisonError::into_inner);
        let was_cut = separates(&mut isolated);
        drop(self.changed.wait_while(isolated, separates));
        was_cut
    }
}

/// A server's port and the proxy in front of it.
pub struct Endpoint {
    /// Where the proxy listens.
    pub public: SocketAddr,
    /// Where the server listens.
    pub private: SocketAddr,
    listener: Option<Arc<TcpListener>>,
    /// Bound sockets that keep the kernel from handing out the ports while the server is down.
    _reserved: [OwnedFd; 2],
}

impl Endpoint {
    /// Reserves two ports of a machine.
    pub fn reserve(machine: IpAddr) -> io::Result<Endpoint> {
        let ((public, first), (private, second)) = (reserve(machine, 0)?, reserve(machine, 0)?);
        Ok(Endpoint { public, private, listener: None, _reserved: [first, second] })
    }

    /// Reserves one port number on both addresses of a machine.
    pub fn reserve_twin(machine: IpAddr) -> io::Result<Endpoint> {
        // Rejected ports stay bound, so that none is offered twice.
        let mut rejected = Vec::new();
        loop {
            let (public, first) = reserve(machine, 0)?;
            match reserve(translate(machine, PUBLIC, PRIVATE), public.port()) {
                Ok((private, second)) => {
                    return Ok(Endpoint {
                        public,
                        private,
                        listener: None,
                        _reserved: [first, second],
                    });
                }
                Err(error) if error.kind() == io::ErrorKind::AddrInUse => rejected.push(first),
                Err(error) => return Err(error),
            }
        }
    }

    /// Starts relaying.
    pub fn open(&mut self, network: &Arc<Network>) -> io::Result<()> {
        let listener = Arc::clone(self.listener.insert(Arc::new(TcpListener::bind(self.public)?)));
        let (network, target) = (Arc::clone(network), self.private);
        let accept = move || loop {
            match listener.accept() {
                Ok((client, from)) => {
                    let network = Arc::clone(&network);
                    // Any failure closes the connection, and its owner opens another.
                    let _ = thread::Builder::new()
                        .spawn(move || relay(&network, &client, from.ip(), target));
                }
                // The listener was shut down.
                Err(error) if error.kind() == io::ErrorKind::InvalidInput => return,
                Err(_) => thread::sleep(Duration::from_millis(10)),
            }
        };
        thread::Builder::new().spawn(accept).map(drop)
    }

    /// Refuses new connections. Existing ones end when the server closes them.
    pub fn close(&mut self) {
        if let Some(listener) = self.listener.take() {
            // This cannot fail on a listening socket.
            let _ = rustix::net::shutdown(&*listener, rustix::net::Shutdown::Both);
        }
    }
}

fn reserve(machine: IpAddr, port: u16) -> io::Result<(SocketAddr, OwnedFd)> {
    let socket = bound_socket(machine, port)?;
    rustix::net::sockopt::set_socket_reuseaddr(&socket, true)?;
    Ok((rustix::net::getsockname(&socket)?.try_into()?, socket))
}

fn bound_socket(machine: IpAddr, port: u16) -> io::Result<OwnedFd> {
    let socket = rustix::net::socket_with(
        AddressFamily::INET,
        SocketType::STREAM,
        SocketFlags::CLOEXEC,
        None,
    )?;
    rustix::net::bind(&socket, &SocketAddr::new(machine, port))?;
    Ok(socket)
}

fn connect(from: IpAddr, to: SocketAddr) -> io::Result<TcpStream> {
    let socket = bound_socket(from, 0)?;
    rustix::net::connect(&socket, &to)?;
    Ok(socket.into())
}

fn relay(
    network: &Network,
    client: &TcpStream,
    from: IpAddr,
    target: SocketAddr,
) -> io::Result<()> {
    let path = [from, target.ip()].map(|ip| translate(ip, PRIVATE, PUBLIC));
    if network.wait_for_path(path) {
        return Ok(());
    }
    let server = connect(from, target)?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    let copy = |mut source: &TcpStream, mut sink: &TcpStream| {
        let mut buffer = [0; 16 << 10];
        loop {
            let count = source.read(&mut buffer).unwrap_or(0);
            network.wait_for_path(path);
            if count == 0 || sink.write_all(&buffer[..count]).is_err() {
                // This also ends the other direction. It fails only if the peer is gone already.
                let _ = sink.shutdown(Shutdown::Both);
                return;
            }
        }
    };
    thread::scope(|scope| {
        thread::Builder::new().spawn_scoped(scope, || copy(client, &server))?;
        copy(&server, client);
        Ok(())
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_partition_delays_only_what_crosses_it_and_a_closed_proxy_refuses() {
        let [near, far] = [[127, 0, 0, 2], [127, 0, 0, 3]].map(IpAddr::from);
        let network = Arc::new(Network::default());
        let mut endpoint = Endpoint::reserve(near).unwrap();
        let server = TcpListener::bind(endpoint.private).unwrap();
        endpoint.open(&network).unwrap();
        let [mut local, mut remote] = [near, far].map(|machine| {
            let client = connect(machine, endpoint.public).unwrap();
            let (accepted, from) = server.accept().unwrap();
            assert_eq!(from.ip(), machine);
            (client, accepted)
        });

        network.isolate(Some(near));
        remote.0.write_all(b"late").unwrap();
        local.0.write_all(b"now").unwrap();
        drop((remote.0, local.0));
        assert_eq!(io::read_to_string(local.1).unwrap(), "now");
        remote.1.set_read_timeout(Some(Duration::from_millis(50))).unwrap();
        assert_eq!(remote.1.read(&mut [0]).unwrap_err().kind(), io::ErrorKind::WouldBlock);
        network.isolate(None);
        remote.1.set_read_timeout(None).unwrap();
        assert_eq!(io::read_to_string(remote.1).unwrap(), "late");

        endpoint.close();
        assert_eq!(
            connect(far, endpoint.public).unwrap_err().kind(),
            io::ErrorKind::ConnectionRefused
        );
        endpoint.open(&network).unwrap();
        connect(far, endpoint.public).unwrap();
    }
}
