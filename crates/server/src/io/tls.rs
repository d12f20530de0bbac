//! The `tls-*` directives.

use ::tls::{ClientAuth, Files, ServerOptions};
use config::{Config, Text, TlsAuthClients};
use runtime::tls::Disk;
pub use runtime::tls::Tls;

/// What a CONFIG SET is refused with; the log says more. Source: redis 7.0 `config.c:applyTlsCfg`.
const REFUSED: &str = "Unable to update TLS configuration. Check server logs.";

/// Time that a client has for its handshake, milliseconds.
pub const HANDSHAKE_MS: u64 = 10_000;

/// True if something of this configuration needs TLS.
fn is_wanted(config: &Config) -> bool {
    config.tls_port != 0 || config.tls_replication || config.tls_cluster || config.http_tls
}

/// True for directives that [`configure`] reads.
pub fn is_setting(name: &str) -> bool {
    name.starts_with("tls-") && name != "tls-port"
}

/// Reads the files that the configuration names, if it needs TLS. An error is logged, and the old settings stay in force.
pub fn configure(tls: &Tls, config: &Config) -> Result<(), &'static str> {
    if !is_wanted(config) {
        tls.clear();
        return Ok(());
    }
    tls.load(&options(config), config.http_tls).map_err(|why| {
        crate::log::warning(&why);
        REFUSED
    })
}

/// The settings of a starting server.
pub fn at_start(config: &Config) -> Result<Tls, String> {
    let tls = Tls::default();
    configure(&tls, config).map_err(|_| "Failed to configure TLS. Check logs for more info.")?;
    Ok(tls)
}

/// Reads the same files again, on SIGHUP.
pub fn reload(tls: &Tls, config: &Config) {
    if is_wanted(config) {
        runtime::tls::report_reload(tls.load(&options(config), config.http_tls));
    }
}

/// The `tls-*` directives as the TLS library takes them.
pub fn options(config: &Config) -> ServerOptions {
    let text = |text: &Text| text.to_str().into_owned();
    ServerOptions {
        cert_file: text(&config.tls_cert_file),
        key_file: text(&config.tls_key_file),
        key_file_pass: config.tls_key_file_pass.as_bytes().to_vec(),
        client_cert_file: text(&config.tls_client_cert_file),
        client_key_file: text(&config.tls_client_key_file),
        client_key_file_pass: config.tls_client_key_file_pass.as_bytes().to_vec(),
        ca_cert_file: text(&config.tls_ca_cert_file),
        ca_cert_dir: text(&config.tls_ca_cert_dir),
        auth_clients: match config.tls_auth_clients {
            TlsAuthClients::No => ClientAuth::No,
            TlsAuthClients::Optional => ClientAuth::Optional,
            TlsAuthClients::Yes => ClientAuth::Required,
        },
        connects: config.tls_replication || config.tls_cluster,
        protocols: text(&config.tls_protocols),
        ciphers: text(&config.tls_ciphers),
        ciphersuites: text(&config.tls_ciphersuites),
        prefer_server_ciphers: config.tls_prefer_server_ciphers,
        session_caching: config.tls_session_caching,
        session_cache_size: config.tls_session_cache_size,
        session_cache_timeout: config.tls_session_cache_timeout,
    }
}

/// What a start with this configuration would fail on, each by its directive: all files that can't be read, or
/// the first of other things.
pub fn problems(config: &Config) -> Vec<(&'static str, String)> {
    if !is_wanted(config) {
        return Vec::new();
    }
    // Relative to `dir`, where the server works.
    let disk = Disk(config.dir.as_path().to_owned());
    let options = options(config);
    let files = [
        ("tls-cert-file", &options.cert_file),
        ("tls-key-file", &options.key_file),
        ("tls-client-cert-file", &options.client_cert_file),
        ("tls-client-key-file", &options.client_key_file),
        ("tls-ca-cert-file", &options.ca_cert_file),
    ];
    let mut problems: Vec<(&str, String)> = files
        .into_iter()
        .filter(|(_, path)| !path.is_empty())
        .filter_map(|(name, path)| Some((name, disk.read(path).err()?)))
        .collect();
    if !options.ca_cert_dir.is_empty()
        && let Err(why) = disk.list(&options.ca_cert_dir)
    {
        problems.push(("tls-ca-cert-dir", why));
    }
    if problems.is_empty()
        && let Err(why) = disk.settings(&options)
    {
        let wants = [
            (config.tls_port != 0, "tls-port"),
            (config.tls_replication, "tls-replication"),
            (config.http_tls, "http-tls"),
        ];
        let name = wants.iter().find(|(wants, _)| *wants).map_or("tls-cluster", |(_, name)| name);
        problems.push((name, why));
    }
    problems
}
