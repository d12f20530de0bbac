//! The router's own login and certificates.

use crate::options::Options;
use std::env::VarError;
use tls::{ClientAuth, ClientSettings, ServerSettings};

#[derive(Clone, Default)]
pub struct Credentials {
    /// The AUTH command for discovery. It is never sent on a client's link.
    pub login: Option<Vec<String>>,
    pub for_clients: Option<ServerSettings>,
    pub for_nodes: Option<ClientSettings>,
}

impl Credentials {
    pub fn load(options: &Options) -> Result<Credentials, String> {
        let login = match (secret("REDOUBT_ROUTER_USER")?, secret("REDOUBT_ROUTER_PASSWORD")?) {
            (Some(_), None) => {
                return Err("REDOUBT_ROUTER_USER needs REDOUBT_ROUTER_PASSWORD".into());
            }
            (user, Some(password)) => {
                Some(["AUTH".into()].into_iter().chain(user).chain([password]).collect())
            }
            (None, None) => None,
        };
        let for_clients =
            (options.tls_port != 0).then(|| tls_settings(options, options.tls_auth_clients));
        Ok(Credentials {
            login,
            for_clients: for_clients.transpose()?.map(|settings| settings.server),
            for_nodes: options.tls_upstream.then(|| tls_for_nodes(options)).transpose()?,
        })
    }
}

fn path(option: &Option<String>) -> String {
    option.clone().unwrap_or_default()
}

pub fn tls_settings(options: &Options, auth_clients: ClientAuth) -> Result<tls::Settings, String> {
    let password = secret("REDOUBT_ROUTER_TLS_KEY_PASSWORD")?.unwrap_or_default().into_bytes();
    let options = tls::ServerOptions {
        cert_file: path(&options.tls_cert_file),
        key_file: path(&options.tls_key_file),
        key_file_pass: password.clone(),
        client_cert_file: path(&options.tls_client_cert_file),
        client_key_file: path(&options.tls_client_key_file),
        client_key_file_pass: password,
        ca_cert_file: path(&options.tls_ca_cert_file),
        auth_clients,
        ..Default::default()
    };
    let settings = tls::Settings::new(&options, &Disk, || super::now().0 / 1000)?;
    settings.notes.iter().for_each(|note| super::log::warning(note));
    Ok(settings)
}

fn tls_for_nodes(options: &Options) -> Result<ClientSettings, String> {
    let cacert =
        options.tls_ca_cert_file.clone().ok_or("--tls-upstream needs --tls-ca-cert-file")?;
    if options.tls_cert_file.is_some() {
        return Ok(tls_settings(options, ClientAuth::No)?.client);
    }
    let (cert, key) = (path(&options.tls_client_cert_file), path(&options.tls_client_key_file));
    ClientSettings::new(&tls::ClientOptions { cacert, cert, key, ..Default::default() }, &Disk)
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
    let bytes = tls::Files::read(&Disk, &path).map_err(|why| error(&why))?;
    let text = textfile::decode(&bytes).map_err(|why| error(&why.to_string()))?;
    let text = String::from_utf8(text).map_err(|_| error("it is not UTF-8"))?;
    match text.lines().filter(|line| !line.trim().is_empty()).collect::<Vec<_>>()[..] {
        [line] => Ok(Some(line.to_owned())),
        _ => Err(error("the file must have exactly one line")),
    }
}

struct Disk;

impl tls::Files for Disk {
    fn read(&self, path: &str) -> Result<Vec<u8>, String> {
        std::fs::read(path).map_err(|error| os::sys::reason(&error))
    }

    fn list(&self, _: &str) -> Result<Vec<String>, String> {
        Err("the router reads no certificate directory".into())
    }
}
