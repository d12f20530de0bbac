//! TLS settings from the command line.

use std::fmt;
use std::io;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use tls::{Channel, ClientOptions, ClientSettings};
use topology::args::{Disk, system_trust};

use super::options::Options;

/// Longest time for a handshake.
const HANDSHAKE: Duration = Duration::from_secs(60);

/// The options do not lead to a connection: a file is missing, or is not what it should be.
#[derive(Debug)]
pub struct NotSet(String);

impl fmt::Display for NotSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for NotSet {}

/// Does the handshake on a stream that was just connected.
pub fn start_tls(stream: &mut net::Stream, options: &Options) -> io::Result<()> {
    let mut wanted = options.tls_options.clone();
    wanted.with_name = options.sni.is_some();
    wanted.system_trust = system_trust();
    let settings = settings(wanted).map_err(|why| io::Error::other(NotSet(why)))?;
    let name = options.sni.as_deref().unwrap_or(&options.host);
    stream.set_timeout(options.connect_timeout.unwrap_or(HANDSHAKE));
    stream.start_tls(Channel::connect(&settings, name)?).map_err(|error| {
        io::Error::other(format!("SSL_connect failed: {}", tls::error_text(&error)))
    })
}

/// The settings for these options; read once as long as they are the same.
fn settings(options: ClientOptions) -> Result<ClientSettings, String> {
    static LAST: Mutex<Option<(ClientOptions, ClientSettings)>> = Mutex::new(None);
    let mut last = LAST.lock().unwrap_or_else(PoisonError::into_inner);
    if let Some((known, settings)) = &*last
        && *known == options
    {
        return Ok(settings.clone());
    }
    let settings = ClientSettings::new(&options, &Disk)?;
    *last = Some((options, settings.clone()));
    Ok(settings)
}
