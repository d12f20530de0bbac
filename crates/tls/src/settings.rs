//! From directives and files to the settings of new connections.

use crate::certificate::Certificate;
use crate::ciphers;
use crate::pem::Pem;
use crate::policy::Purpose;
use crate::tickets::Sessions;
use crate::trust::{Clients, Servers, Trusted};
use rustls::client::Resumption;
use rustls::crypto::CryptoProvider;
use rustls::server::{NoClientAuth, NoServerSessionStorage};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ClientConfig, ServerConfig, SupportedProtocolVersion};
use std::sync::Arc;

const NO_ROOT: &str = "The CA file has no CA certificate, so no peer's certificate can be verified: add the issuer's \
                       certificate to tls-ca-cert-file.";

/// Reads what the directives name.
pub trait Files {
    /// The content of a file, or why there is none.
    fn read(&self, path: &str) -> Result<Vec<u8>, String>;

    /// The paths of the files in a folder.
    fn list(&self, folder: &str) -> Result<Vec<String>, String>;
}

/// Whether clients must show a certificate.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ClientAuth {
    /// They are not asked.
    No,
    /// They are asked; one that is shown must be good.
    Optional,
    /// They must.
    #[default]
    Required,
}

/// The directives `tls-*` of a server. Empty texts mean 'not set'.
#[derive(Clone, Default)]
pub struct ServerOptions {
    /// `tls-cert-file`
    pub cert_file: String,
    /// `tls-key-file`
    pub key_file: String,
    /// `tls-key-file-pass`
    pub key_file_pass: Vec<u8>,
    /// `tls-client-cert-file`; without it the server's own is shown to others.
    pub client_cert_file: String,
    /// `tls-client-key-file`
    pub client_key_file: String,
    /// `tls-client-key-file-pass`
    pub client_key_file_pass: Vec<u8>,
    /// `tls-ca-cert-file`
    pub ca_cert_file: String,
    /// `tls-ca-cert-dir`
    pub ca_cert_dir: String,
    /// `tls-auth-clients`
    pub auth_clients: ClientAuth,
    /// Connections to others are made with TLS (`tls-replication`, `tls-cluster`).
    pub connects: bool,
    /// `tls-protocols`
    pub protocols: String,
    /// `tls-ciphers`
    pub ciphers: String,
    /// `tls-ciphersuites`
    pub ciphersuites: String,
    /// `tls-prefer-server-ciphers`
    pub prefer_server_ciphers: bool,
    /// `tls-session-caching`
    pub session_caching: bool,
    /// `tls-session-cache-size`
    pub session_cache_size: u32,
    /// `tls-session-cache-timeout`, in seconds
    pub session_cache_timeout: u32,
}

/// What a client is told on its command line. Empty texts mean 'not set'.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct ClientOptions {
    /// Trusted certificates, a file.
    pub cacert: String,
    /// Trusted certificates, a folder.
    pub cacertdir: String,
    /// What the system trusts, if neither is set: files, of which one has to exist.
    pub system_trust: Vec<String>,
    /// Any certificate will do.
    pub insecure: bool,
    /// Our certificate.
    pub cert: String,
    /// Its key.
    pub key: String,
    /// Names of ciphers up to TLS 1.2.
    pub ciphers: String,
    /// Names of cipher suites of TLS 1.3.
    pub ciphersuites: String,
    /// A name is told to the server.
    pub with_name: bool,
    /// Whether the certificate must have the name that is connected to. By default it must with the system's CAs, which vouch
    /// for anybody's server.
    pub checks_name: Option<bool>,
}

/// How connections of clients are taken.
#[derive(Clone, Debug)]
pub struct ServerSettings(pub(crate) Arc<ServerConfig>);

impl ServerSettings {
    /// For a server that drives rustls itself.
    pub fn rustls_config(&self) -> Arc<ServerConfig> {
        Arc::clone(&self.0)
    }
}

/// How connections to servers are made.
#[derive(Clone, Debug)]
pub struct ClientSettings(pub(crate) Arc<ClientConfig>);

/// Everything that a server's directives come to.
#[derive(Clone, Debug)]
pub struct Settings {
    /// For clients of ours.
    pub server: ServerSettings,
    /// For servers that we connect to.
    pub client: ClientSettings,
    /// What the operator should know, for the log.
    pub notes: Vec<String>,
    /// When the first of its own certificates expires, in Unix seconds.
    pub expires: u64,
    /// The error says why a server with the same files would refuse this one.
    pub trust: Result<Trust, String>,
}

/// What decides whether two servers accept each other, as public keys.
#[derive(Clone, Debug)]
pub struct Trust {
    /// Those at which a peer's chain must end.
    pub roots: Vec<Vec<u8>>,
    /// Those of each own chain that peers verify.
    pub chains: Vec<Vec<Vec<u8>>>,
}

impl Settings {
    /// Reads the files and puts everything together. The error is a line for the log; it is Redis's
    /// where Redis has one. Source: redis 7.0 `tls.c:tlsConfigure`. `now` tells seconds of a clock
    /// that does not go back.
    pub fn new(
        options: &ServerOptions,
        files: &dyn Files,
        now: fn() -> u64,
    ) -> Result<Settings, String> {
        if options.cert_file.is_empty() {
            return Err("No tls-cert-file configured!".into());
        }
        if options.key_file.is_empty() {
            return Err("No tls-key-file configured!".into());
        }
        let asks = options.auth_clients != ClientAuth::No;
        if (asks || options.connects)
            && options.ca_cert_file.is_empty()
            && options.ca_cert_dir.is_empty()
        {
            return Err("Either tls-ca-cert-file or tls-ca-cert-dir must be specified when tls-cluster, tls-replication or tls-auth-clients are enabled!".into());
        }
        let versions = ciphers::versions(&options.protocols)?;
        let provider = Arc::new(ciphers::provider(&options.ciphers, &options.ciphersuites)?);
        let own = Identity {
            cert: &options.cert_file,
            key: &options.key_file,
            password: &options.key_file_pass,
        };
        // Redis reports an error in its own certificate first.
        let trusted = trusted(&options.ca_cert_file, &options.ca_cert_dir, files);
        let (for_clients, server_expires) = own.load(files, &provider, trusted.as_ref().ok())?;
        let (for_servers, client_expires) = if options.client_cert_file.is_empty() {
            (Arc::clone(&for_clients), server_expires)
        } else {
            let own = Identity {
                cert: &options.client_cert_file,
                key: &options.client_key_file,
                password: &options.client_key_file_pass,
            };
            own.load(files, &provider, trusted.as_ref().ok())?
        };
        let trusted = trusted?;
        let lacks_root = trusted.lacks_root();
        let shown = [(&for_clients, Purpose::Server), (&for_servers, Purpose::Client)];
        let chains = shown[..1 + usize::from(asks)].iter().map(|(own, purpose)| {
            let algorithms = &provider.signature_verification_algorithms;
            trusted.verify_own(&own.cert, *purpose, algorithms).map_err(|why| why.0)
        });
        let trust = chains
            .collect::<Result<_, _>>()
            .map(|chains| Trust { roots: trusted.root_keys(), chains });
        let [for_clients, for_servers] =
            [for_clients, for_servers].map(|own| Arc::new(SingleCertAndKey::from(own)));
        let server = server(options, &versions, &provider, for_clients, trusted.clone(), now)
            .map_err(mismatch)?;
        let client = client(&versions, &provider, Some(for_servers), Some(trusted), false, false)?;
        let notes = ciphers::unknown(&options.ciphers, &options.ciphersuites)
            .into_iter()
            .map(|name| format!("The cipher '{name}' is not supported and is ignored."))
            .chain(lacks_root.then(|| NO_ROOT.to_owned()))
            .collect();
        Ok(Settings {
            server: ServerSettings(Arc::new(server)),
            client,
            notes,
            trust,
            expires: server_expires.min(client_expires),
        })
    }
}

impl ClientSettings {
    /// Settings of a command line. The error is what redis-cli would say.
    pub fn new(options: &ClientOptions, files: &dyn Files) -> Result<ClientSettings, String> {
        if options.checks_name == Some(true) && options.insecure {
            return Err("--check-name does not go with --insecure".into());
        }
        let trusts_system = options.cacert.is_empty() && options.cacertdir.is_empty();
        let checks_name = options.checks_name.unwrap_or(trusts_system);
        let provider = ciphers::provider("", &options.ciphersuites)
            .map_err(|_| "Error while configuring ciphersuites")?;
        let suites = provider.cipher_suites;
        let mut provider = ciphers::provider(&options.ciphers, "")
            .map_err(|_| "Error while configuring ciphers")?;
        provider.cipher_suites.retain(|suite| suite.tls13().is_none());
        provider.cipher_suites.extend(suites.into_iter().filter(|suite| suite.tls13().is_some()));
        let provider = Arc::new(provider);
        let versions = ciphers::versions("")?;
        let trusted = match options {
            _ if options.insecure => None,
            _ if trusts_system => {
                let found =
                    options.system_trust.iter().find_map(|path| trusted(path, "", files).ok());
                Some(found.map_or_else(|| Trusted::new(None, &[]), Ok)?)
            }
            _ => Some(
                trusted(&options.cacert, &options.cacertdir, files)
                    .map_err(|_| "Invalid CA Certificate File/Directory")?,
            ),
        };
        let identity = match (options.cert.is_empty(), options.key.is_empty()) {
            (true, true) => None,
            (false, false) => Some(
                Identity { cert: &options.cert, key: &options.key, password: b"" }
                    .load(files, &provider, trusted.as_ref())
                    .map(|(own, _)| Arc::new(own.into()))
                    .map_err(|why| format!("Invalid client certificate ({why})"))?,
            ),
            _ => return Err("Client cert and key must both be specified or skipped".into()),
        };
        client(&versions, &provider, identity, trusted, options.with_name, checks_name)
    }
}

fn mismatch(error: rustls::Error) -> String {
    format!("Failed to configure TLS: {error}")
}

fn server(
    options: &ServerOptions,
    versions: &[&'static SupportedProtocolVersion],
    provider: &Arc<CryptoProvider>,
    own: Arc<SingleCertAndKey>,
    trusted: Trusted,
    now: fn() -> u64,
) -> Result<ServerConfig, rustls::Error> {
    let builder = ServerConfig::builder_with_provider(Arc::clone(provider))
        .with_protocol_versions(versions)?;
    let builder = match options.auth_clients {
        ClientAuth::No => builder.with_client_cert_verifier(Arc::new(NoClientAuth)),
        auth => {
            let mandatory = auth == ClientAuth::Required;
            let clients = Clients::new(trusted, mandatory, Arc::clone(provider))
                .map_err(rustls::Error::General)?;
            builder.with_client_cert_verifier(Arc::new(clients))
        }
    };
    let mut config = builder.with_cert_resolver(own);
    config.ignore_client_order = options.prefer_server_ciphers;
    config.session_storage = if options.session_caching {
        Arc::new(Sessions::new(options.session_cache_size, options.session_cache_timeout, now))
    } else {
        config.send_tls13_tickets = 0;
        Arc::new(NoServerSessionStorage {})
    };
    Ok(config)
}

fn client(
    versions: &[&'static SupportedProtocolVersion],
    provider: &Arc<CryptoProvider>,
    identity: Option<Arc<SingleCertAndKey>>,
    trusted: Option<Trusted>,
    with_name: bool,
    checks_name: bool,
) -> Result<ClientSettings, String> {
    let algorithms = provider.signature_verification_algorithms;
    let builder = ClientConfig::builder_with_provider(Arc::clone(provider))
        .with_protocol_versions(versions)
        .map_err(mismatch)?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(Servers { trusted, algorithms, checks_name }));
    let mut config = match identity {
        Some(identity) => builder.with_client_cert_resolver(identity),
        None => builder.with_no_client_auth(),
    };
    config.enable_sni = with_name;
    // Each connection proves itself anew: trust may have changed meanwhile.
    config.resumption = Resumption::disabled();
    Ok(ClientSettings(Arc::new(config)))
}

/// Where one side's proof of itself lies.
struct Identity<'a> {
    /// File of the certificate with its chain.
    cert: &'a str,
    /// File of its private key.
    key: &'a str,
    /// What the key is encrypted with, if it is.
    password: &'a [u8],
}

impl Identity<'_> {
    /// Also returns when the certificate expires.
    fn load(
        &self,
        files: &dyn Files,
        provider: &CryptoProvider,
        trusted: Option<&Trusted>,
    ) -> Result<(Arc<CertifiedKey>, u64), String> {
        let Identity { cert, key, password } = *self;
        let read = |path: &str| files.read(path).map(|bytes| Pem { path: path.to_owned(), bytes });
        let mut chain = read(cert)
            .and_then(|pem| pem.certificates())
            .map_err(|why| format!("Failed to load certificate: {cert}: {why}"))?;
        let failed = |why: String| format!("Failed to load private key: {key}: {why}");
        let private = read(key).and_then(|pem| pem.key(password)).map_err(failed)?;
        let private = provider
            .key_provider
            .load_private_key(private)
            .map_err(|error| failed(error.to_string()))?;
        let leaf = Certificate::parse(&chain[0])
            .ok_or_else(|| format!("Failed to load certificate: {cert}: damaged"))?;
        // Not by rustls's own check, which does not read certificates of version 1.
        if private.public_key().is_some_and(|own| own.as_ref() != leaf.public_key) {
            return Err(failed("key values mismatch".into()));
        }
        if let Some(trusted) = trusted.filter(|_| chain.len() == 1) {
            chain.extend(
                trusted.intermediates_for(&leaf, &provider.signature_verification_algorithms),
            );
        }
        Ok((Arc::new(CertifiedKey::new(chain, private)), leaf.not_after))
    }
}

/// The certificates that `file` and `folder` hold; both may be empty.
fn trusted(file: &str, folder: &str, files: &dyn Files) -> Result<Trusted, String> {
    let failed =
        |why: String| format!("Failed to configure CA certificate(s) file/directory: {why}");
    let read = |path: &str| files.read(path).map(|bytes| Pem { path: path.to_owned(), bytes });
    let one = match file {
        "" => None,
        path => Some(read(path).map_err(|why| failed(format!("{path}: {why}")))?),
    };
    let mut many = Vec::new();
    if !folder.is_empty() {
        let paths = files.list(folder).map_err(|why| failed(format!("{folder}: {why}")))?;
        // What cannot be read there is not trusted.
        many.extend(paths.iter().filter_map(|path| read(path).ok()));
    }
    Trusted::new(one.as_ref(), &many).map_err(failed)
}
