//! The router's own login and certificates.

use crate::options::Options;
use runtime::tls::{Disk, Tls};
use std::env::VarError;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use tls::{Channel, ClientAuth};

#[derive(Clone)]
pub struct Credentials {
    /// For discovery and trunks. It is never sent on a client's link.
    pub login: Option<topology::Login>,
    /// Whether a node must prove that it knows this login before it gets any.
    pub proofs: topology::Proofs,
    pub tls: Arc<Tls>,
    is_upstream_tls: bool,
    /// A server that it leads to has TLS settings of its own.
    pub steering: Arc<super::Steering>,
}

impl Credentials {
    pub fn load(options: &Options) -> Result<Credentials, String> {
        let login = (options.password.clone()).map(|password| topology::Login {
            user: options.user.clone(),
            password: password.into(),
        });
        let tls = Arc::default();
        load_tls(&tls, options).transpose()?;
        Ok(Credentials {
            login,
            proofs: options.proofs.clone(),
            tls,
            is_upstream_tls: options.tls_upstream,
            steering: Arc::default(),
        })
    }

    /// Reads the certificates again.
    pub fn reload(&self, options: &Options) {
        if let Some(result) = load_tls(&self.tls, options) {
            runtime::tls::report_reload(result);
        }
    }

    /// The TLS state of a new connection to a node or sentinel, if those use TLS.
    pub fn channel_to(&self, node: SocketAddr) -> io::Result<Option<Channel>> {
        if let Some((host, tls)) = self.steering.source_at(node) {
            return tls.map(|tls| tls.connect(&host)).transpose();
        }
        self.is_upstream_tls.then(|| self.tls.connect(&node.ip().to_string())).transpose()
    }
}

/// `None` if nothing uses TLS.
fn load_tls(tls: &Tls, options: &Options) -> Option<Result<(), String>> {
    if let Some(given) = &options.tls {
        return Some(tls.load(given, options.http_tls));
    }
    let path = |option: &Option<String>| option.clone().unwrap_or_default();
    let (cert, key) = (path(&options.tls_client_cert_file), path(&options.tls_client_key_file));
    let (cacert, serves) =
        (path(&options.tls_ca_cert_file), options.tls_port != 0 || options.http_tls);
    if options.tls_upstream && cacert.is_empty() {
        return Some(Err("--tls-upstream needs --tls-ca-cert-file".into()));
    }
    if !(serves || options.tls_upstream && options.tls_cert_file.is_some()) {
        let client = tls::ClientOptions { cacert, cert, key, ..Default::default() };
        return options.tls_upstream.then(|| tls.load_client(&client));
    }
    let password = options.tls_key_password.clone().unwrap_or_default().into_bytes();
    let server = tls::ServerOptions {
        cert_file: path(&options.tls_cert_file),
        key_file: path(&options.tls_key_file),
        key_file_pass: password.clone(),
        client_cert_file: cert,
        client_key_file: key,
        client_key_file_pass: password,
        ca_cert_file: cacert,
        auth_clients: options.client_auth(),
        ..Default::default()
    };
    Some(tls.load(&server, options.http_tls))
}

impl Options {
    /// Adds the secrets from the environment.
    pub fn with_environment(mut self) -> Result<Options, String> {
        self.user = secret("REDOUBT_ROUTER_USER")?;
        self.password = secret("REDOUBT_ROUTER_PASSWORD")?;
        self.tls_key_password = secret("REDOUBT_ROUTER_TLS_KEY_PASSWORD")?;
        if self.user.is_some() && self.password.is_none() {
            return Err("REDOUBT_ROUTER_USER needs REDOUBT_ROUTER_PASSWORD".into());
        }
        Ok(self)
    }

    /// `--tls-auth-clients`, if there is a TLS port or an HTTPS endpoint with a CA for it to apply to.
    pub(super) fn client_auth(&self) -> ClientAuth {
        let applies = self.tls_port != 0 || (self.http_tls && self.tls_ca_cert_file.is_some());
        if applies { self.tls_auth_clients } else { ClientAuth::No }
    }
}

fn variable(name: &str) -> Result<Option<String>, String> {
    match std::env::var(name) {
        Err(VarError::NotUnicode(_)) => Err(format!("{name} is not UTF-8")),
        value => Ok(value.ok().filter(|value| !value.is_empty())),
    }
}

/// The value of the variable `name`, or the one line of the file that `name_FILE` names.
fn secret(name: &str) -> Result<Option<String>, String> {
    let path = match (variable(name)?, variable(&format!("{name}_FILE"))?) {
        (value, None) => return Ok(value),
        (Some(_), Some(_)) => {
            return Err(format!("{name} and {name}_FILE are both set; set only one"));
        }
        (None, Some(path)) => path,
    };
    let error = |why: &str| format!("{name}_FILE={}: {why}", path.escape_debug());
    let bytes = tls::Files::read(&Disk::default(), &path).map_err(|why| error(&why))?;
    let text = textfile::decode(&bytes).map_err(|why| error(&why.to_string()))?;
    let text = String::from_utf8(text).map_err(|_| error("it is not UTF-8"))?;
    match text.lines().filter(|line| !line.trim().is_empty()).collect::<Vec<_>>()[..] {
        [line] => Ok(Some(line.to_owned())),
        _ => Err(error("the file must have exactly one line")),
    }
}
