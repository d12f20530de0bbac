//! The certificates of a role. A reload applies to new connections; open ones keep what they started with.

use crate::{Instance, log};
use arc_swap::ArcSwapOption;
use os::net::TcpStream;
use os::sys;
use os::time::{Duration, Instant};
use std::io::{self, ErrorKind};
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use tls::{
    Channel, ClientAuth, ClientOptions, ClientSettings, Files, ServerOptions, ServerSettings,
    Settings,
};

/// What the roles of a machine share while its ports also accept plain connections.
#[derive(Default)]
pub struct OptionalTls {
    /// Every machine of the group accepts TLS, so new connections to them use it.
    pub is_everywhere: AtomicBool,
}

/// The settings in force; none while TLS is not used.
#[derive(Default)]
pub struct Tls {
    server: ArcSwapOption<ServerSettings>,
    client: ArcSwapOption<ClientSettings>,
    http: ArcSwapOption<ServerSettings>,
    expires: ArcSwapOption<u64>,
    optional: ArcSwapOption<OptionalTls>,
}

impl Tls {
    /// Reads the files. After an error the previous settings stay in force.
    pub fn load(&self, options: &ServerOptions, has_https: bool) -> Result<(), String> {
        let disk = Disk::default();
        let settings = disk.settings(options)?;
        // Probes have no client certificate, so the endpoint requires one per path, not in the handshake.
        let auth_clients = match options.auth_clients {
            ClientAuth::Required => ClientAuth::Optional,
            other => other,
        };
        let for_http = ServerOptions { auth_clients, ..options.clone() };
        let http = has_https.then(|| disk.settings(&for_http)).transpose()?;
        settings.notes.iter().for_each(|note| log::warning(note));
        if let Some(optional) = Instance::try_current().and_then(|it| it.optional_tls()) {
            self.optional.store(Some(optional));
        }
        self.expires.store(Some(settings.expires.into()));
        self.http.store(http.map(|settings| settings.server.into()));
        self.server.store(Some(settings.server.into()));
        self.client.store(Some(settings.client.into()));
        Ok(())
    }

    /// Like [`Tls::load`], for a role that only connects with TLS and may have no certificate.
    pub fn load_client(&self, options: &ClientOptions) -> Result<(), String> {
        self.client.store(Some(ClientSettings::new(options, &Disk::default())?.into()));
        Ok(())
    }

    /// When the certificates that were loaded last expire, in Unix seconds.
    pub fn expires(&self) -> Option<u64> {
        self.expires.load().as_deref().copied()
    }

    /// Drops the settings.
    pub fn clear(&self) {
        self.server.store(None);
        self.client.store(None);
    }

    /// The server side of a new connection.
    pub fn accept(&self) -> io::Result<Channel> {
        let accept =
            if self.optional.load().is_some() { Channel::accept_either } else { Channel::accept };
        accept(self.server.load().as_deref().ok_or_else(not_configured)?)
    }

    /// The settings of the HTTP endpoint.
    pub fn for_http(&self) -> Option<ServerSettings> {
        self.http.load().as_deref().cloned()
    }

    /// The client side of a new connection.
    pub fn connect(&self, host: &str) -> io::Result<Channel> {
        if self.optional.load().as_ref().is_some_and(|it| !it.is_everywhere.load(Relaxed)) {
            return Ok(Channel::plain());
        }
        Channel::connect(self.client.load().as_deref().ok_or_else(not_configured)?, host)
    }

    /// Completes a handshake on a connected socket, and leaves the socket non-blocking.
    pub fn connect_and_wait(
        &self,
        stream: &mut TcpStream,
        host: &str,
        timeout: Duration,
    ) -> io::Result<Channel> {
        use ErrorKind::{Interrupted, TimedOut, WouldBlock};
        let (mut channel, until) = (self.connect(host)?, Instant::now() + timeout);
        stream.set_nonblocking(true)?;
        loop {
            match channel.read(stream, &mut [0; 1]) {
                Ok(0) => return Err(io::Error::other("the connection was closed")),
                Ok(_) => return Err(io::Error::other("unexpected bytes")),
                Err(error) if matches!(error.kind(), WouldBlock | TimedOut | Interrupted) => {}
                Err(error) => return Err(io::Error::other(tls::error_text(&error))),
            }
            if !channel.is_handshaking() {
                return Ok(channel);
            }
            let left = until.saturating_duration_since(Instant::now());
            if left.is_zero() {
                return Err(TimedOut.into());
            }
            stream.wait_readable(left);
        }
    }
}

fn not_configured() -> io::Error {
    io::Error::other("TLS is not configured")
}

/// Logs the outcome of the reload that [`crate::Signal::Reload`] asks for.
pub fn report_reload(result: Result<(), String>) {
    match result {
        Ok(()) => log::notice("Received SIGHUP: reloaded the TLS certificates"),
        Err(why) => log::warning(&format!("Received SIGHUP: keeping the old certificates. {why}")),
    }
}

/// Reads certificates, with relative paths beginning in a directory.
#[derive(Default)]
pub struct Disk(pub PathBuf);

impl Disk {
    /// Builds settings from the files that `options` names.
    pub fn settings(&self, options: &ServerOptions) -> Result<Settings, String> {
        Settings::new(options, self, || sys::monotonic_us() / 1_000_000)
    }
}

impl Files for Disk {
    fn read(&self, path: &str) -> Result<Vec<u8>, String> {
        os::fs::read(self.0.join(path)).map_err(|error| sys::reason(&error))
    }

    fn list(&self, dir: &str) -> Result<Vec<String>, String> {
        let entries = os::fs::read_dir(self.0.join(dir)).map_err(|error| sys::reason(&error))?;
        let mut paths: Vec<String> = entries
            .filter_map(Result::ok)
            .map(|entry| entry.path())
            .filter(|path| os::fs::metadata(path).is_ok_and(|metadata| metadata.is_file()))
            .map(|path| path.to_string_lossy().into_owned())
            .collect();
        paths.sort();
        Ok(paths)
    }
}
