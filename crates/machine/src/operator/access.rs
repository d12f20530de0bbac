//! How an operator's tool connects to the machines and logs in.

use crate::contact;
use group::wire::{Card, Request};
use net::Client;
use std::path::PathBuf;
use std::time::Duration;
use topology::{Address, Cause, Failure, Login, Options, Plain, printable};

/// How to connect and log in.
#[derive(Clone)]
pub struct Access {
    /// TLS and the timeout.
    pub options: Options,
    /// The login to use.
    pub login: Option<Login>,
    /// The login with the group's password, which `login` is unless a directory has provided its own.
    pub password: Option<Login>,
    /// That directory.
    pub dir: Option<PathBuf>,
}

impl Access {
    /// For a server that is no member, and so gets no member's secret.
    pub fn for_newcomer(&self) -> Access {
        let (options, password) = (self.options.clone(), self.password.clone());
        Access { options, login: password.clone(), password, dir: None }
    }

    /// A machine may renew its secret while a command runs.
    fn current_login(&self) -> Option<Login> {
        let saved = self.dir.as_ref().and_then(|dir| crate::file::read(dir).ok().flatten());
        saved.map(|saved| crate::file::login(&saved)).or(self.login.clone())
    }

    fn sentinel_logins(&self) -> Vec<Login> {
        self.current_login().iter().flat_map(contact::logins_for).collect()
    }

    /// See [`Options::ask_seeds`].
    pub fn ask_seeds(&self, seeds: &[Address]) {
        self.options.ask_seeds(seeds, &self.sentinel_logins());
    }

    /// A connection to a Sentinel port.
    pub fn open(&self, at: &Address) -> Result<Client, Failure> {
        open(&self.options, at, &self.sentinel_logins(), Plain::Machine)
    }

    /// Sends a request, and returns the card from before it.
    pub fn ask(&self, at: &Address, request: &Request) -> Result<Card, Failure> {
        match contact::ask(&mut self.open(at)?, request)? {
            Some(card) if card.me.has_module_types => Ok(card),
            Some(_) => Err(Failure::other(format!("it {}", group::wire::OLDER_RELEASE))),
            None => Err(Failure::other(topology::PLAIN_SENTINEL)),
        }
    }

    /// A connection to a data node.
    pub fn open_data(&self, at: &Address) -> Result<Client, Failure> {
        let options = Options { timeout: Duration::from_secs(10), ..self.options.clone() };
        open(&options, at, self.current_login().as_slice(), Plain::Server)
    }
}

fn open(
    options: &Options,
    at: &Address,
    logins: &[Login],
    plain: Plain,
) -> Result<Client, Failure> {
    let (mut client, _) = contact::connect(options, at)?;
    contact::log_in(&mut client, logins, &options.proofs, options.proofs.exceptions(plain))?;
    Ok(client)
}

/// Why a machine gave no answer, with the remedy.
pub fn explain(failure: &Failure) -> String {
    match failure {
        Failure::Denied(_) => "it refuses the login. Set REDOUBT_PASSWORD to the group's password, or use --dir on a machine".into(),
        Failure::Unreachable(Cause::Closed) => "connection closed; if it uses TLS, add --cacert".into(),
        Failure::Unreachable(Cause::NotTls(_)) => "it does not use TLS".into(),
        other => printable(&other.to_string()),
    }
}
