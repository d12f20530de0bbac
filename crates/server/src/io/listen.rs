//! Listening sockets.

use config::Config;
use os::mio::net::{TcpListener, UnixListener};
use runtime::listen;
use std::net::IpAddr;
use std::os::unix::fs::PermissionsExt;
use std::sync::{Mutex, PoisonError};

/// A listening socket.
pub enum Listener {
    /// IPv4 or IPv6.
    Tcp(TcpListener),
    /// The same, of `extra-ports` and `announce-view`.
    Extra(TcpListener),
    /// The same, for clients that speak TLS.
    Tls(TcpListener),
    /// A unix socket.
    Unix(UnixListener),
}

/// What a listening socket is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// `port`
    Tcp,
    /// `extra-ports`, and listeners of `announce-view`
    Extra,
    /// `tls-port`
    Tls,
    /// `unixsocket`
    Unix,
}

impl Listener {
    /// What it is for.
    pub fn kind(&self) -> Kind {
        match self {
            Listener::Tcp(_) => Kind::Tcp,
            Listener::Extra(_) => Kind::Extra,
            Listener::Tls(_) => Kind::Tls,
            Listener::Unix(_) => Kind::Unix,
        }
    }
}

/// What this process listens on, for whoever changes that. The sockets themselves belong to the first
/// worker; these are second handles of them.
#[derive(Default)]
pub struct Listening(Mutex<Vec<(Kind, TcpListener)>>);

impl Listening {
    /// The first worker is given these.
    pub fn note(&self, listeners: &[Listener]) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).extend(handles(listeners));
    }

    /// Opens the sockets of these kinds anew, for the first worker. The old ones are silenced before: an
    /// address cannot be had beside a socket that listens on all addresses. If the new ones can't
    /// be opened, the old ones go on. Source: redis 7.0 `server.c:changeBindAddr`.
    pub fn reopen(
        &self,
        kinds: &[Kind],
        config: &Config,
    ) -> Result<Vec<(Kind, Vec<Listener>)>, String> {
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let is_old = |(kind, _): &(Kind, TcpListener)| kinds.contains(kind);
        for (_, socket) in all.iter().filter(|known| is_old(known)) {
            // It fails where the socket does not listen: all the better.
            let _ = socket.shutdown();
        }
        let opened: Result<Vec<_>, String> =
            kinds.iter().map(|&kind| Ok((kind, of_kind(kind, config)?))).collect();
        match &opened {
            Ok(opened) => {
                all.retain(|known| !is_old(known));
                opened.iter().for_each(|(_, listeners)| all.extend(handles(listeners)));
            }
            Err(_) => {
                for (_, socket) in all.iter().filter(|known| is_old(known)) {
                    if let Err(error) = socket.listen(config.tcp_backlog.max(1) as i32) {
                        let line = format!("Could not listen again on an old address: {error}");
                        crate::log::write(crate::log::WARNING, &line);
                    }
                }
            }
        }
        opened
    }
}

impl Listening {
    /// Nobody can connect any more: whoever is cut off in a moment must not reach a server that is about to end.
    pub fn end(&self) {
        for (_, socket) in self.0.lock().unwrap_or_else(PoisonError::into_inner).iter() {
            // It fails where the socket does not listen: all the better.
            let _ = socket.shutdown();
        }
    }
}

/// Second handles of sockets. A unix socket needs none: the new one takes its path away.
fn handles(listeners: &[Listener]) -> impl Iterator<Item = (Kind, TcpListener)> {
    listeners.iter().filter_map(|listener| match listener {
        Listener::Tcp(tcp) | Listener::Extra(tcp) | Listener::Tls(tcp) => {
            Some((listener.kind(), tcp.try_clone().ok()?))
        }
        Listener::Unix(_) => None,
    })
}

/// Opens the sockets of one kind.
fn of_kind(kind: Kind, config: &Config) -> Result<Vec<Listener>, String> {
    match kind {
        Kind::Tcp => tcp(config),
        Kind::Extra => extra(config),
        Kind::Tls => tls(config),
        Kind::Unix => Ok(unix(config)?.into_iter().collect()),
    }
}

/// Opens the sockets of `bind` and `port`.
fn tcp(config: &Config) -> Result<Vec<Listener>, String> {
    Ok(open(config, &config.bind, config.port)?.into_iter().map(Listener::Tcp).collect())
}

/// Opens the sockets of `bind` and `tls-port`.
fn tls(config: &Config) -> Result<Vec<Listener>, String> {
    Ok(open(config, &config.bind, config.tls_port)?.into_iter().map(Listener::Tls).collect())
}

/// Opens the port of a cluster's bus at the addresses of `bind`.
pub fn bus(config: &Config, port: u16) -> Result<Vec<TcpListener>, String> {
    open(config, &config.bind, port)
        .map_err(|why| format!("Failed listening on port {port} (cluster), aborting. {why}"))
}

/// Opens everything that the configuration tells to listen on; the error is for the log.
pub fn all(config: &Config) -> Result<Vec<Listener>, String> {
    let failed = |port: u16, kind: &str, why: String| {
        format!("Failed listening on port {port} ({kind}), aborting. {why}")
    };
    let mut listeners = tcp(config).map_err(|why| failed(config.port, "TCP", why))?;
    listeners.extend(tls(config).map_err(|why| failed(config.tls_port, "TLS", why))?);
    listeners.extend(extra(config)?);
    listeners.extend(unix(config)?);
    if listeners.is_empty() {
        return Err("Configured to not listen anywhere, exiting.".into());
    }
    Ok(listeners)
}

/// Where to listen beside `port` and `tls-port`: `extra-ports` at the addresses of `bind`, and the
/// `listener`s of `announce-view` that are not served by any of these.
pub fn extra_listeners(config: &Config) -> Vec<(Option<IpAddr>, u16)> {
    // The configuration has been checked: every word is a port.
    let ports = config.extra_ports.to_str();
    let ports = ports.split_whitespace().filter_map(|word| word.parse().ok());
    let mut extra: Vec<(Option<IpAddr>, u16)> = Vec::new();
    for (ip, port) in ports.map(|port| (None, port)).chain(config.announce_view.listeners()) {
        let served = port == config.port || port == config.tls_port;
        let known = |(other_ip, other): &(Option<IpAddr>, u16)| {
            *other == port && (other_ip.is_none() || *other_ip == ip)
        };
        if !served && !extra.iter().any(known) {
            // What serves all addresses serves each.
            extra.retain(|(_, other)| ip.is_some() || *other != port);
            extra.push((ip, port));
        }
    }
    extra
}

/// Opens the sockets of [`extra_listeners`].
fn extra(config: &Config) -> Result<Vec<Listener>, String> {
    let mut listeners = Vec::new();
    for (ip, port) in extra_listeners(config) {
        let bind = ip.map_or_else(|| config.bind.clone(), |ip| vec![ip.to_string()]);
        let opened = open(config, &bind, port)
            .map_err(|why| format!("Failed listening on port {port} (TCP), aborting. {why}"))?;
        listeners.extend(opened.into_iter().map(Listener::Extra));
    }
    Ok(listeners)
}

fn open(config: &Config, bind: &[String], port: u16) -> Result<Vec<TcpListener>, String> {
    let options = listen::Options { backlog: config.tcp_backlog, mark: config.socket_mark_id };
    match listen::open(if port == 0 { &[] } else { bind }, port, options) {
        Ok(listeners) => Ok(listeners.into_iter().map(|(listener, _)| listener).collect()),
        Err(listen::Error { host, cause }) => {
            let why = format!("bind: {} ({host}:{port})", os::sys::reason(&cause));
            crate::log::warning(&format!(
                "Warning: Could not create server TCP listening socket {host}:{port}: {why}"
            ));
            Err(why)
        }
    }
}

/// Opens the unix socket, if one is configured.
fn unix(config: &Config) -> Result<Option<Listener>, String> {
    let Some(path) = config.unixsocket.non_empty_path() else { return Ok(None) };
    // A socket file left by an earlier run is in the way of bind.
    let _ = os::fs::remove_file(path);
    let listener = os::mio::net::listen_unix(path)
        .map_err(|error| format!("Failed opening Unix socket: bind: {error}"))?;
    if !config.unixsocketgroup.is_empty() {
        let group = config.unixsocketgroup.to_str();
        group_id(&group)
            .and_then(|id| std::os::unix::fs::chown(os::context::locate(path), None, Some(id)))
            .map_err(|error| format!("Failed to apply unixsocketgroup {group}: {error}"))?;
    }
    if config.unixsocketperm != 0 {
        os::fs::set_permissions(path, os::fs::Permissions::from_mode(config.unixsocketperm))
            .map_err(|error| format!("Failed to set permissions of the Unix socket: {error}"))?;
    }
    Ok(Some(Listener::Unix(listener)))
}

/// Reads /etc/group directly, because a static binary has no name service.
fn group_id(group: &str) -> std::io::Result<u32> {
    group.parse().or_else(|_| {
        let id = |line: &str| {
            line.strip_prefix(group)?.strip_prefix(':')?.split(':').nth(1)?.parse().ok()
        };
        let found = os::fs::read_to_string("/etc/group")?.lines().find_map(id);
        found.ok_or_else(|| std::io::Error::other("no such group in /etc/group; give its number"))
    })
}
