//! Applies changes of the directives that concern listeners and certificates.

use super::listen::{self, Kind};
use super::tls;
use super::worker::Shared;
use config::Config;
use std::sync::PoisonError;

impl Shared {
    /// Acts on the directive `name`, if it is one of these. After an error everything is as before.
    pub(crate) fn reconfigure(&self, old: &Config, new: &Config, name: &str) -> Result<(), String> {
        match name {
            "port" => self.listen_again(new, &[Kind::Tcp]),
            "unixsocket" => self.listen_again(new, &[Kind::Unix]),
            "bind" => self
                .listen_again(new, &[Kind::Tcp, Kind::Extra, Kind::Tls])
                .map_err(|_| "Failed to bind to specified addresses.".into()),
            "tls-port" => {
                if old.tls_port == 0 || new.tls_port == 0 {
                    tls::configure(&self.tls, new)?;
                }
                self.listen_again(new, &[Kind::Tls])
            }
            "announce-view" if listen::extra_listeners(old) != listen::extra_listeners(new) => {
                self.listen_again(new, &[Kind::Extra])
            }
            name if tls::is_setting(name) => Ok(tls::configure(&self.tls, new)?),
            _ => Ok(()),
        }
    }

    /// Reads the certificates again, on SIGHUP.
    pub(crate) fn reload_certificates(&self) {
        tls::reload(&self.tls, &self.node.base.shared_settings().config);
    }

    fn listen_again(&self, new: &Config, kinds: &[Kind]) -> Result<(), String> {
        let mut opened = self
            .listening
            .reopen(kinds, new)
            .map_err(|_| "Unable to listen on this port. Check server logs.")?;
        self.new_listeners.lock().unwrap_or_else(PoisonError::into_inner).append(&mut opened);
        self.node.base.tell_worker(0, node::Message::Resume);
        Ok(())
    }
}
