//! The command line. Secrets come from the environment, because arguments are visible to other users.

use crate::session::{Replay, Settings, Shape};
use clap::{ArgAction, ArgGroup, Parser, value_parser};
use runtime::channel::LocalNode;
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use tls::ClientAuth;

/// The default of `--heartbeat-timeout`.
pub const HEARTBEAT_MS: u64 = 1000;

const ENVIRONMENT: &str = "Environment (or NAME_FILE, to read the value from a file):
  REDOUBT_ROUTER_USER, REDOUBT_ROUTER_PASSWORD  Login to the sentinels, or for CLUSTER NODES. Clients log in as themselves
  REDOUBT_ROUTER_TLS_KEY_PASSWORD               Password of --tls-key-file";

/// One address that always reaches the master of a Sentinel group, or the shards of a cluster.
#[derive(Parser)]
#[command(name = "redoubt router", no_binary_name = true, args_override_self = true, after_help = ENVIRONMENT)]
#[command(group(ArgGroup::new("source").required(true)))]
pub struct Options {
    /// A sentinel. Name all of them, by repeating the option or with commas
    #[arg(long, value_name = "HOST:PORT", value_delimiter = ',', value_parser = address, group = "source")]
    pub sentinel: Vec<(String, u16)>,
    /// The name under which the sentinels monitor the master
    #[arg(long, value_name = "NAME", default_value = "mymaster", conflicts_with = "cluster")]
    pub master: String,
    /// One or more nodes of a cluster; the others are discovered
    #[arg(long, value_name = "HOST:PORT", value_delimiter = ',', value_parser = address, group = "source")]
    pub cluster: Vec<(String, u16)>,
    /// On a cluster, split by slot MSET, DEL, UNLINK and transactions that only set, delete and expire keys. They are then not atomic
    #[arg(long)]
    pub split_transactions: bool,
    /// On a cluster, keep database 0 on one shard like the others, so that every command works there
    #[arg(long = "pin-database-0")]
    pub pin_database_0: bool,
    /// Over `redoubt node --shards`: its spread databases, such as 0,2 or none. Implies --split-transactions
    #[arg(long, value_name = "DATABASES", conflicts_with_all = ["sentinel", "pin_database_0"], value_parser = topology::spread::parse)]
    pub spread: Option<std::collections::BTreeSet<u16>>,
    /// Run scripts in a numbered database also on cluster nodes that cannot keep them inside it
    #[arg(long)]
    pub allow_unconfined_scripts: bool,
    /// The number of databases on a cluster
    #[arg(long, value_name = "N", default_value_t = 16, value_parser = value_parser!(u16).range(1..=1024))]
    pub databases: u16,

    /// The port for clients; 0 disables it
    #[arg(long, default_value_t = 6400)]
    pub port: u16,
    /// Addresses to listen on [default: all]
    #[arg(long, value_name = "IP", value_delimiter = ',', num_args = 1..)]
    pub bind: Vec<IpAddr>,
    /// A Unix socket for clients
    #[arg(long, value_name = "PATH")]
    pub client_socket: Option<PathBuf>,
    /// Its permissions, such as 770 [default: by the umask]
    #[arg(long, value_name = "OCTAL", requires = "client_socket", value_parser = permissions)]
    pub client_socket_perm: Option<u32>,
    /// Refuse remote clients while the nodes need no password
    #[arg(long, value_name = "yes|no", default_value = "yes", value_parser = yes_no, action = ArgAction::Set)]
    pub protected_mode: bool,

    /// The number of event loops [default: half of the cores, up to 16]
    #[arg(long, value_name = "N", value_parser = value_parser!(u16).range(1..=64))]
    pub threads: Option<u16>,
    /// Let clients share connections to the nodes that support it
    #[arg(long, value_name = "yes|no", default_value = "yes", value_parser = yes_no, action = ArgAction::Set)]
    pub channels: bool,
    /// Send the router's login to the data nodes of any Sentinel group, so that they show its clients' addresses
    #[arg(long)]
    pub log_in_to_nodes: bool,
    /// How long this router may be silent before masters stop serving its blocked pops [default: 1000, or the shorter down-after-milliseconds of `redoubt node`]
    #[arg(long, value_name = "MS", value_parser = |text: &str| textfile::TimeUnit::Millis.parse(text, 1..=u64::from(u32::MAX)))]
    pub heartbeat_timeout: Option<u64>,

    /// How long a request waits for a master
    #[arg(long, value_name = "MS", default_value_t = 60_000, value_parser = |text: &str| textfile::TimeUnit::Millis.parse(text, 1..=u64::MAX))]
    pub hold_timeout: u64,
    /// Where unanswered writes are replayed exactly once, and subscribers resumed
    #[arg(long, value_name = "auto|yes|no", default_value = "auto", ignore_case = true)]
    pub replay: Replay,
    /// Accepted and ignored: a subscriber that may have missed a message is always disconnected.
    #[arg(long = "close-on-gap", hide = true)]
    _close_on_gap: bool,
    /// The most clients at a time
    #[arg(long, value_name = "N", default_value_t = 10_000, value_parser = value_parser!(u32).range(1..))]
    pub maxclients: u32,
    /// Limit on the unanswered requests of one client
    #[arg(long, value_name = "BYTES", default_value = "600mb", value_parser = bytes)]
    pub max_held_bytes: usize,
    /// Limit on the buffered replies of one client
    #[arg(long, value_name = "BYTES", default_value = "600mb", value_parser = bytes)]
    pub max_reply_bytes: usize,
    /// Limit on the buffers of all clients; beyond it, the largest client is disconnected
    #[arg(long, value_name = "BYTES", default_value = "2gb", value_parser = bytes)]
    pub max_total_bytes: usize,

    /// The port for TLS clients
    #[arg(long, value_name = "PORT", default_value_t = 0)]
    pub tls_port: u16,
    /// The router's certificate
    #[arg(long, value_name = "FILE", requires = "tls_key_file")]
    pub tls_cert_file: Option<String>,
    /// Its private key
    #[arg(long, value_name = "FILE", requires = "tls_cert_file")]
    pub tls_key_file: Option<String>,
    /// The CA that signs the certificates of clients and nodes
    #[arg(long, value_name = "FILE")]
    pub tls_ca_cert_file: Option<String>,
    /// Whether TLS clients need a certificate
    #[arg(long, value_name = "yes|no|optional", default_value = "yes", value_parser = client_auth)]
    pub tls_auth_clients: ClientAuth,
    /// A machine's `tls-auth-clients-user`.
    #[arg(skip)]
    pub logs_in_by_certificate: bool,
    /// Use TLS to nodes and sentinels
    #[arg(long, value_name = "yes|no", default_value = "no", value_parser = yes_no, action = ArgAction::Set)]
    pub tls_upstream: bool,
    /// The certificate for nodes and sentinels [default: --tls-cert-file]
    #[arg(long, value_name = "FILE", requires = "tls_client_key_file")]
    pub tls_client_cert_file: Option<String>,
    /// Its private key
    #[arg(long, value_name = "FILE", requires = "tls_client_cert_file")]
    pub tls_client_key_file: Option<String>,

    /// The port for /metrics, /healthz and /readyz
    #[arg(long, value_name = "PORT", default_value_t = 0)]
    pub http_port: u16,
    /// Addresses for it [default: --bind]
    #[arg(long, value_name = "IP", value_delimiter = ',', num_args = 1..)]
    pub http_bind: Vec<IpAddr>,
    /// Serve it over TLS, with the router's certificate
    #[arg(long, value_name = "yes|no", default_value = "no", value_parser = yes_no, action = ArgAction::Set)]
    pub http_tls: bool,
    /// Host names under which it may be reached
    #[arg(long, value_name = "NAME", value_delimiter = ',', num_args = 1..)]
    pub http_allowed_hosts: Vec<String>,

    /// It shares its process with a data node, whose `maxmemory` must not count its buffers. Its port may have been a data
    /// node's, so it turns sentinels away.
    #[arg(skip)]
    pub is_embedded: bool,
    /// The Sentinel port of that machine.
    #[arg(skip)]
    pub sentinel_port: Option<u16>,
    /// That data node. Its `maxclients` replaces the option.
    #[arg(skip)]
    pub local_node: Option<Arc<dyn LocalNode>>,
    /// Whether that machine's group requires proofs. Any other router finds that out.
    #[arg(skip)]
    pub proofs: topology::Proofs,
    /// That machine's group is moving in, so its master may keep a change of users to itself.
    #[arg(skip)]
    pub is_moving_in: Arc<AtomicBool>,
    /// Replaces the options that name certificates.
    #[arg(skip)]
    pub tls: Option<tls::ServerOptions>,
    /// The router's own user, for discovery.
    #[arg(skip)]
    pub user: Option<String>,
    /// Its password.
    #[arg(skip)]
    pub password: Option<String>,
    /// The password of the private keys.
    #[arg(skip)]
    pub tls_key_password: Option<String>,
}

impl Options {
    /// The defaults for the router of `redoubt node`, which asks this sentinel.
    pub fn embedded(sentinel: (String, u16)) -> Options {
        Options {
            sentinel_port: Some(sentinel.1),
            sentinel: vec![sentinel],
            // Replay also recalls blocked pops at a shutdown, so it is on in async mode too.
            replay: Replay::Yes,
            is_embedded: true,
            ..Options::parse_from(["--sentinel", "localhost:26379"])
        }
    }

    pub(crate) fn shape(&self) -> Shape {
        match &self.spread {
            _ if self.cluster.is_empty() => Shape::Group,
            None => Shape::Cluster,
            Some(spread) => Shape::Shards { spread: spread.clone() },
        }
    }

    pub(crate) fn settings(&self) -> Settings {
        Settings {
            shape: self.shape(),
            splits_transactions: self.split_transactions || self.spread.is_some(),
            pins_database_0: self
                .spread
                .as_ref()
                .map_or(self.pin_database_0, |it| !it.contains(&0)),
            allows_unconfined_scripts: self.allow_unconfined_scripts,
            databases: self.databases,
            hold_timeout_ms: self.hold_timeout,
            held_bytes_max: self.max_held_bytes,
            reply_bytes_max: self.max_reply_bytes,
            replay: self.replay,
            machine_ports: self
                .sentinel_port
                .map(|sentinel| [self.port.max(self.tls_port), sentinel]),
            logs_in_by_certificate: self.logs_in_by_certificate,
            refuses_sentinels: self.is_embedded,
            is_moving_in: Arc::clone(&self.is_moving_in),
        }
    }
}

/// The addresses in the syntax of the `bind` directive; none means all.
pub fn bind_words(ips: &[IpAddr]) -> Vec<String> {
    match ips {
        [] => runtime::listen::ALL.map(String::from).into(),
        _ => ips.iter().map(ToString::to_string).collect(),
    }
}

fn address(text: &str) -> Result<(String, u16), &'static str> {
    stdx::parse_host_port(text.trim()).ok_or("expected HOST:PORT, or [IPv6]:PORT")
}

fn permissions(text: &str) -> Result<u32, &'static str> {
    u32::from_str_radix(text, 8)
        .ok()
        .filter(|mode| *mode <= 0o777)
        .ok_or("expected an octal number up to 777")
}

fn yes_no(text: &str) -> Result<bool, &'static str> {
    match &*text.to_ascii_lowercase() {
        "yes" => Ok(true),
        "no" => Ok(false),
        _ => Err("expected yes or no"),
    }
}

fn client_auth(text: &str) -> Result<ClientAuth, &'static str> {
    match yes_no(text) {
        Ok(true) => Ok(ClientAuth::Required),
        Ok(false) => Ok(ClientAuth::No),
        Err(_) if text.eq_ignore_ascii_case("optional") => Ok(ClientAuth::Optional),
        Err(_) => Err("expected yes, no or optional"),
    }
}

/// A smaller limit than 1mb would be reached before back-pressure applies.
fn bytes(text: &str) -> Result<usize, &'static str> {
    let text = text.to_ascii_lowercase();
    let units = [("kb", 1 << 10), ("mb", 1 << 20), ("gb", 1 << 30), ("", 1)];
    let size = units.iter().find_map(|(name, unit)| {
        text.strip_suffix(name)?.parse::<usize>().ok()?.checked_mul(*unit)
    });
    size.filter(|size| *size >= 1 << 20)
        .ok_or("expected a size of at least 1mb, such as 64mb or 2gb")
}
