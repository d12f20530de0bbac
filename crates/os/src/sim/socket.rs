//! The socket calls of a simulated process.

use super::kernel::{is_active, with};
use super::network::{self, Packet, SocketId, SocketState};
use super::poll::Watch;
use super::{Observation, Sent, task};
use std::io::{Error, ErrorKind, Read, Result};
use std::net::{IpAddr, Ipv4Addr, Shutdown, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

/// As in a container network, a host's name resolves only while the host is up.
pub fn resolve(name: &str) -> Result<IpAddr> {
    if let Ok(ip) = name.parse() {
        return Ok(ip);
    }
    task::sleep_between(100, 2000);
    with(|kernel| {
        kernel.hosts.iter().find(|host| host.powered && host.name == name).map(|host| host.ip)
    })
    .ok_or_else(|| Error::other("Name or service not known"))
}

pub fn is_local_address(ip: IpAddr) -> bool {
    ip == Ipv4Addr::UNSPECIFIED || with(|kernel| kernel.is_local(kernel.host, ip))
}

fn check_local(ip: IpAddr) -> Result<()> {
    if is_local_address(ip) { Ok(()) } else { Err(Error::from_raw_os_error(libc::EADDRNOTAVAIL)) }
}

/// One end of a simulated connection. Dropping the last clone closes it.
#[derive(Clone, Debug)]
pub struct Stream(Arc<SocketId>);

impl Stream {
    pub(crate) fn connect(addr: SocketAddr, source: Option<IpAddr>) -> Result<Stream> {
        source.map_or(Ok(()), check_local)?;
        Ok(Stream(Arc::new(with(|kernel| kernel.connect(addr)))))
    }

    pub(crate) fn connect_timeout(
        addr: SocketAddr,
        source: Option<IpAddr>,
        time: Duration,
    ) -> Result<Stream> {
        let stream = Stream::connect(addr, source)?;
        stream.set_nonblocking(false)?;
        stream.wait_until(Some(time), |state| state.connected);
        match stream.take_error()? {
            Some(error) => Err(error),
            None if stream.state(|state| state.connected) => Ok(stream),
            None => Err(ErrorKind::TimedOut.into()),
        }
    }

    fn state<R>(&self, f: impl FnOnce(&mut SocketState) -> R) -> R {
        with(|kernel| f(kernel.socket(*self.0)))
    }

    fn wait_until(&self, time: Option<Duration>, is_ready: impl Fn(&mut SocketState) -> bool) {
        let deadline_us = task::deadline(time);
        while !self.state(|state| state.errno.is_some() || is_ready(state))
            && !task::is_due(deadline_us)
        {
            let me = task::current();
            self.state(|state| state.waiters.push(me));
            task::wait(deadline_us);
            self.state(|state| state.waiters.retain(|task| *task != me));
        }
    }

    pub(crate) fn wait_readable(&self, time: Duration) {
        self.wait_until(Some(time), |state| state.fin_received || !state.received.is_empty());
    }

    pub(crate) fn wait_writable(&self, time: Duration) {
        let buffer_bytes = with(|kernel| kernel.options.socket_buffer_bytes);
        self.wait_until(Some(time), |state| state.unread < buffer_bytes);
    }

    pub(crate) fn read(&self, out: &mut [u8]) -> Result<usize> {
        if let Some(timeout) = self.state(|state| state.blocking.then_some(state.read_timeout)) {
            self.wait_readable(timeout.unwrap_or(Duration::MAX));
        }
        with(|kernel| {
            let state = kernel.socket(*self.0);
            if state.received.is_empty() && !state.fin_received {
                return Err(Error::from_raw_os_error(state.errno.unwrap_or(libc::EAGAIN)));
            }
            let count = out.len().min(state.received.len());
            state.received.read_exact(&mut out[..count])?;
            let peer = kernel.socket(*self.0 ^ 1);
            peer.unread -= count;
            if count > 0 && std::mem::take(&mut peer.wants_space) {
                kernel.notify(*self.0 ^ 1);
            }
            Ok(count)
        })
    }

    pub(crate) fn write(&self, bytes: &[u8]) -> Result<usize> {
        if let Some(timeout) = self.state(|state| state.blocking.then_some(state.write_timeout)) {
            self.wait_writable(timeout.unwrap_or(Duration::MAX));
        }
        with(|kernel| {
            let (id, buffer_bytes) = (*self.0, kernel.options.socket_buffer_bytes);
            let state = kernel.socket(id);
            if state.errno.is_some() || state.fin_sent || !state.open {
                return Err(Error::from_raw_os_error(state.errno.unwrap_or(libc::EPIPE)));
            }
            if !state.connected || state.unread == buffer_bytes {
                return Err(Error::from_raw_os_error(libc::EAGAIN));
            }
            let bytes = &bytes[..bytes.len().min(buffer_bytes - state.unread)];
            state.unread += bytes.len();
            state.wants_space = state.unread == buffer_bytes;
            kernel.add_to_fingerprint(structures::hash::hash_bytes(bytes));
            kernel.here().sent_bytes += bytes.len() as u64;
            kernel.count_distant(id, bytes.len());
            kernel.send(id, Packet::Data(bytes.to_vec()));
            if kernel.here().tapped
                && let Some(to) = kernel.network.sockets[id ^ 1].host
            {
                kernel.observations.push_back(Observation::Sent(Sent {
                    stream: id,
                    from: kernel.host,
                    to,
                    by_client: id.is_multiple_of(2),
                    server_port: kernel.network.sockets[id | 1].addr.port(),
                    bytes: bytes.to_vec(),
                }));
            }
            Ok(bytes.len())
        })
    }

    pub(crate) fn shutdown(&self, how: Shutdown) -> Result<()> {
        with(|kernel| {
            let state = kernel.socket(*self.0);
            state.fin_received |= how != Shutdown::Write;
            if how != Shutdown::Read && state.open && !std::mem::replace(&mut state.fin_sent, true)
            {
                kernel.send(*self.0, Packet::Fin);
            }
            kernel.notify(*self.0);
        });
        Ok(())
    }

    pub(crate) fn set_watch(&self, watch: Option<Watch>) -> Result<()> {
        with(|kernel| {
            let old = std::mem::replace(&mut kernel.socket(*self.0).watch, watch);
            kernel.unpost(old);
            kernel.notify(*self.0);
        });
        Ok(())
    }

    pub(crate) fn discard_unsent_on_close(&self) -> Result<()> {
        self.state(|state| state.discards_unsent = true);
        Ok(())
    }

    pub(crate) fn set_nonblocking(&self, on: bool) -> Result<()> {
        self.state(|state| state.blocking = !on);
        Ok(())
    }

    pub(crate) fn set_read_timeout(&self, time: Option<Duration>) -> Result<()> {
        check_timeout(time).map(|()| self.state(|state| state.read_timeout = time))
    }

    pub(crate) fn set_write_timeout(&self, time: Option<Duration>) -> Result<()> {
        check_timeout(time).map(|()| self.state(|state| state.write_timeout = time))
    }

    pub(crate) fn take_error(&self) -> Result<Option<Error>> {
        Ok(self.state(|state| state.errno).map(Error::from_raw_os_error))
    }

    pub(crate) fn local_addr(&self) -> Result<SocketAddr> {
        Ok(with(|kernel| kernel.network.sockets[*self.0].addr))
    }

    pub(crate) fn peer_addr(&self) -> Result<SocketAddr> {
        if !self.state(|state| state.connected) {
            return Err(ErrorKind::NotConnected.into());
        }
        Ok(with(|kernel| kernel.network.sockets[*self.0 ^ 1].addr))
    }
}

/// `std` rejects a zero timeout.
fn check_timeout(time: Option<Duration>) -> Result<()> {
    if time == Some(Duration::ZERO) { Err(ErrorKind::InvalidInput.into()) } else { Ok(()) }
}

impl Drop for Stream {
    fn drop(&mut self) {
        if Arc::strong_count(&self.0) == 1 && is_active() {
            with(|kernel| kernel.close(*self.0));
        }
    }
}

/// A simulated listening socket. Dropping the last clone closes it.
#[derive(Clone, Debug)]
pub struct Listener(Arc<usize>);

impl Listener {
    pub(crate) fn bind(addr: SocketAddr) -> Result<Listener> {
        check_local(addr.ip())?;
        with(|kernel| {
            let (host, backlog) = (kernel.host, Default::default());
            if kernel.listener_at(host, addr).is_some() {
                return Err(Error::from_raw_os_error(libc::EADDRINUSE));
            }
            let listeners = &mut kernel.network.listeners;
            listeners.push(network::Listener {
                host,
                addr,
                listening: false,
                backlog,
                watch: None,
            });
            Ok(Listener(Arc::new(listeners.len() - 1)))
        })
    }

    pub(crate) fn listen(&self) -> Result<()> {
        with(|kernel| kernel.network.listeners[*self.0].listening = true);
        Ok(())
    }

    pub(crate) fn shutdown(&self) -> Result<()> {
        with(|kernel| kernel.network.listeners[*self.0].listening = false);
        while self.accept().is_ok() {}
        Ok(())
    }

    pub(crate) fn accept(&self) -> Result<(Stream, SocketAddr)> {
        with(|kernel| {
            let id = kernel.network.listeners[*self.0]
                .backlog
                .pop_front()
                .ok_or(ErrorKind::WouldBlock)?;
            Ok((Stream(Arc::new(id)), kernel.network.sockets[id ^ 1].addr))
        })
    }

    pub(crate) fn set_watch(&self, watch: Option<Watch>) -> Result<()> {
        let has_backlog = with(|kernel| {
            let listener = &mut kernel.network.listeners[*self.0];
            listener.watch = watch;
            !listener.backlog.is_empty()
        });
        watch.filter(|_| has_backlog).map_or(Ok(()), Watch::wake)
    }
}

impl Drop for Listener {
    fn drop(&mut self) {
        if Arc::strong_count(&self.0) == 1 && is_active() {
            let _ = self.shutdown();
        }
    }
}
