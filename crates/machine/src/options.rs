//! The options of `redoubt node`. Each is a flag, a variable or a line of a file, and a flag wins over a variable over a line.
//!
//! Whatever is not listed here is a directive of the data node, and goes through its loader.

mod mistakes;
mod sharding;
mod sources;
#[cfg(test)]
mod tests;

use crate::origin::Source;
use config::{Config, LoadError, Loaded};
use group::wire::{DEFAULT_SITE, MACHINES_MIN, Sharding, is_name, machines_max};
pub use mistakes::refusal;
use runtime::tls::Tls;
use server::data::config_file;
use sources::Sources;
pub use sources::{is_option, nearest_option, option_of_variable, read_secret};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use textfile::TimeUnit::{Millis, Seconds};
use topology::{Address, Login};

/// The text of `--help`.
pub const USAGE: &str = "\
Usage: redoubt node [FILE] --peers HOST,HOST,HOST [--OPTION VALUE ...]

Runs one machine of a group that keeps itself available. Use the same line on three to seven machines:

  REDOUBT_PASSWORD=secret redoubt node --peers a,b,c --dir /data

Each option is also a variable (REDOUBT_DATA_PORT) or a line of FILE (data-port 6380). Any directive of a data server works too.
Times may have units, as in 5s or 1h30m. `redoubt check-config FILE` checks a file without starting.

Common options:
  --peers HOST[:PORT],...       The machines, with their Sentinel ports. Once the group exists, any of them will do
  --dir DIR                     Holds the data and the machine's identity [default: the working directory]
  --password PASSWORD           The group's password. REDOUBT_PASSWORD or --password-file is safer
  --password-file FILE
  --expect N                    The number of machines, if one name stands for all. 1 founds a group alone, which others join later
  --http-port PORT              Metrics, probes and the console [default: none]
  --backup-to ARCHIVE           Back up continuously, to a shared directory or s3://BUCKET/PREFIX
  --site NAME                   Machines of a second site are a standby: they replicate, and no write waits for them
                                [default: default]

Moving in:
  --from HOST:PORT|URL          Move in from a running Redis, Valkey or Redoubt; `redoubt group cutover` ends the move
  --from FILE|DIR               Begin with the data of an RDB file, an AOF, or a server's directory
  --adopt                       Begin with the files that Redis has left in --dir, or empty if there are none
  --from-ca-cert-file FILE      The CA of a rediss:// source [default: the group's, or the system's]
  --from-check-name yes|no      Its certificate must have its name [default: yes with the system's CAs]

Shards:
  --shards N                    Found N shards of three machines each. Further machines are spares
  --spread DB,...               The databases whose keys are spread over all. Each other one stays whole [default: none]
  --availability-zone ZONE      Each shard has its copies in different zones [default: the host]
  --physical-host NAME          The host of this container. Shards keep copies apart by it, and the status warns of a shared one
  --replace-after SECONDS       How long a machine may be silent before a spare takes its place [default: 300]

Network:
  --bind ADDRESS ...            [default: all]
  --announce HOST               The address for other machines and for clients that use Sentinel [default: this machine's]
  --port PORT                   For plain clients; reaches the master from any machine [default: 6379]
  --data-port PORT              This machine's data node [default: --port + 1]
  --sentinel-port PORT          The Sentinel protocol [default: --port + 20000]
  --cluster-port PORT           With shards, the bus between the machines [default: --data-port + 10000]
  --client-socket PATH          A Unix socket that does the same as --port, with the permissions of --unixsocketperm
  --router-threads N            Threads for the clients of that port and socket [default: half of the cores, up to 16]
  --name NAME                   The group's name for Sentinel clients [default: mymaster]

TLS and logins:
  --tls-cert-file FILE          With these three, every port uses TLS
  --tls-key-file FILE
  --tls-ca-cert-file FILE
  --tls-optional yes|no         The same ports also accept plain connections, for turning TLS on without a stop [default: no]
  --admin-user NAME             The user that the password belongs to [default: default]
  --open-sentinel yes|no        Let clients find the master without a login [default: no]
  --sentinel-password PASSWORD  A further password with which they may do so
  --sentinel-password-file FILE

Failover and upkeep:
  --down-after-milliseconds MS  How long the master may be silent; `auto` begins at 500 and adapts
                                [default: auto]
  --skip-slow-replicas yes|no   Stop waiting for a replica that falls behind another
                                [default: yes]
  --error-grace MS              How long it may be stuck in a command [default: 30000]
  --isolation-timeout SECONDS   Close the client port after this long without a master and most machines; 0 for never
                                [default: 10]
  --shutdown-notice SECONDS     How long it serves on after SIGTERM, if /readyz is polled [default: 5]
  --verify-interval SECONDS     How often the copies are compared; 0 for never [default: 86400]

Backup:
  --backup-keep DURATION        How long points stay restorable [default: 7d]
  --backup-key-file FILE        Encrypt the archive
  --backup-snapshot-every DURATION
                                The time between snapshots [default: 6h]
  --backup-interval DURATION    The time between writes to the archive [default: 3s]
  --backup-buffer MIB           Memory for the log while the archive cannot be written [default: what fits, up to 256]

`redoubt group` shows and steers the group. `redoubt up --node` runs one on this machine.
";

const DOWN_AFTER: &str = "down-after-milliseconds";

const NO_PEERS: &str = "--peers is missing. A group needs three machines, each started as in\n\
    \x20 REDOUBT_PASSWORD=secret redoubt node --peers a,b,c --dir /data\n\
    To begin with one machine, use --expect 1. To try three here, run `redoubt up --node`. For a single server, run `redoubt server`.";

/// The options that are no directives of the data node, or mean something else here.
const OWN: &[&str] = &[
    "peers",
    "expect",
    "site",
    "shards",
    "spread",
    "replace-after",
    // Accepted and ignored.
    "close-on-gap",
    "from",
    "from-ca-cert-file",
    "from-check-name",
    "physical-host",
    "adopt",
    "password",
    "announce",
    "port",
    "client-socket",
    "router-threads",
    "data-port",
    "sentinel-port",
    "name",
    "tls-optional",
    "open-sentinel",
    "sentinel-password",
    "admin-user",
    "isolation-timeout",
    "shutdown-notice",
    "verify-interval",
    DOWN_AFTER,
    "skip-slow-replicas",
    "error-grace",
    "backup-to",
    "backup-keep",
    "backup-key-file",
    "backup-snapshot-every",
    "backup-interval",
    "backup-buffer",
];

/// The data node's defaults in this mode.
const DEFAULTS: &str = "appendonly yes\nappendfsync always\nsave \"\"\nmaxmemory 75%\nlist-compress-depth 1\nrepl-diskless-sync-delay 0\n\
    repl-backlog-size 16mb\nshutdown-on-sigterm force\nshutdown-on-sigint force\ntls-auth-clients no\n";

/// With `backup-to`, the backlog must last until another machine's follower has replaced one that died.
const BACKUP_DEFAULTS: &str = "repl-backlog-size 64mb\n";

/// Directives that name files. A relative path begins in the working directory, as in other programs.
const PATHS: [&str; 8] = [
    "dir",
    "logfile",
    "tls-cert-file",
    "tls-key-file",
    "tls-ca-cert-file",
    "tls-ca-cert-dir",
    "tls-client-cert-file",
    "tls-client-key-file",
];

/// Reads a file that an option names.
pub type Read<'a> = &'a dyn Fn(&str) -> Result<Vec<u8>, String>;

/// What a machine starts from. [`USAGE`] explains the fields.
#[derive(Clone)]
#[allow(missing_docs)]
pub struct Options {
    pub peers: Vec<Address>,
    pub expect: Option<usize>,
    /// Empty for the default site.
    pub site: String,
    pub sharding: Option<Sharding>,
    pub replace_after_secs: u64,
    pub from: Option<Source>,
    pub from_ca_file: Option<String>,
    /// `physical-host`
    pub physical_host: Option<String>,
    /// `from-check-name`
    pub checks_source_name: Option<bool>,
    pub adopts: bool,
    /// The directives that were given.
    pub(crate) given: Vec<&'static str>,
    pub password: Option<String>,
    pub announce: Option<String>,
    pub port: u16,
    pub client_socket: Option<PathBuf>,
    pub router_threads: Option<u16>,
    pub data_port: u16,
    pub sentinel_port: u16,
    pub name: String,
    pub is_tls_optional: bool,
    pub is_sentinel_open: bool,
    pub sentinel_password: Option<String>,
    pub admin_user: String,
    pub isolation_timeout_secs: Option<u64>,
    pub shutdown_notice_secs: u64,
    pub verify_interval_secs: u64,
    /// `save` was given.
    pub has_save: bool,
    /// `shutdown-on-sigterm` or `shutdown-on-sigint` was given.
    pub has_signal_flags: bool,
    pub skips_slow_replicas: bool,
    pub down_after_ms: Option<u64>,
    pub error_grace_ms: u64,
    pub backup_to: Option<String>,
    /// Each `backup-NAME` as the argument `--NAME=VALUE` of `redoubt backup follow`.
    pub backup_args: Vec<String>,
    /// The addresses of `bind`; none for all.
    pub bind: Vec<IpAddr>,
    /// The directives, with this mode's defaults and absolute paths.
    pub config: Config,
    /// What is ignored or probably a mistake, for the log.
    pub warnings: Vec<String>,
    /// The `user` lines.
    pub(crate) users: Vec<config::SourceLine>,
    /// The console's source of findings. Without it there is no console.
    pub doctor: Option<web::console::Doctor>,
    /// Tells whether the location of `backup-to` holds a backup. Without it, none is assumed.
    pub holds_backup: Option<crate::archive::HoldsBackup>,
}

impl Options {
    /// Reads the arguments after `node`, the variables, and the files that they name.
    pub fn parse(
        args: &[String],
        variables: &[(String, String)],
        read: Read,
    ) -> Result<Options, String> {
        let sources = Sources::collect(args, variables, read)?;
        let port = sources.number("port", 1..=u16::MAX).unwrap_or(6379);
        let above = |name: &str, distance| {
            let given = sources.number(name, 1..=u16::MAX);
            given.or(port.checked_add(distance)).ok_or(format!("With port {port}, set {name} too."))
        };
        let (data_port, sentinel_port) = (above("data-port", 1)?, above("sentinel-port", 20_000)?);
        let listed = sources.get("peers").unwrap_or_default().split([',', ' ']);
        let listed: Vec<_> = listed.filter(|peer| !peer.is_empty()).collect();
        let parse =
            |peer: &&str| parse_peer(peer, sentinel_port).map_err(|why| sources.refuse(why)).ok();
        let peers = listed.iter().filter_map(parse).collect();
        let expect = match sources.get("expect") {
            Some("1") => Some(1),
            Some("2") => {
                sources.refuse("--expect: expected a number from 3 to 7, or 1. For two machines, start one with --expect 1, and let the other join.");
                None
            }
            _ => sources
                .number("expect", MACHINES_MIN..=machines_max(sources.get("shards").is_some())),
        };
        if listed.is_empty() && expect != Some(1) {
            sources.refuse(NO_PEERS);
        }
        let loaded = load_directives(&sources)?;
        let text = |name| sources.get(name).map(String::from);
        let backup_arg = |name: &str| {
            Some(format!("--{}={}", name.strip_prefix("backup-")?, sources.get(name)?))
        };
        let requirepass = loaded
            .config
            .requirepass
            .non_empty()
            .map(|_| loaded.config.requirepass.to_str().into());
        let is_down_after_auto =
            sources.get(DOWN_AFTER).is_some_and(|it| it.eq_ignore_ascii_case("auto"));
        let mut options = Options {
            peers,
            expect,
            site: text("site").filter(|name| name != DEFAULT_SITE).unwrap_or_default(),
            from: sources
                .get("from")
                .and_then(|text| Source::parse(text).map_err(|why| sources.refuse(why)).ok()),
            from_ca_file: sources
                .get("from-ca-cert-file")
                .map(|path| os::folder().join(path).to_string_lossy().into()),
            physical_host: sources.get("physical-host").map(topology::printable),
            checks_source_name: sources.yes_or_no("from-check-name"),
            adopts: sources.yes_or_no("adopt").unwrap_or(false),
            given: loaded.given.keys().copied().collect(),
            sharding: sharding::parse(&sources, &loaded),
            replace_after_secs: sources.time("replace-after", Seconds, 1).unwrap_or(300),
            password: text("password").or(requirepass),
            announce: text("announce"),
            port,
            client_socket: sources.get("client-socket").map(|path| os::folder().join(path)),
            router_threads: sources.number("router-threads", 1..=64),
            data_port,
            sentinel_port,
            name: text("name").unwrap_or("mymaster".into()),
            is_tls_optional: sources.yes_or_no("tls-optional").unwrap_or(false),
            is_sentinel_open: sources.yes_or_no("open-sentinel").unwrap_or(false),
            sentinel_password: text("sentinel-password"),
            admin_user: text("admin-user").unwrap_or("default".into()),
            isolation_timeout_secs: sources.time("isolation-timeout", Seconds, 0),
            shutdown_notice_secs: sources.time("shutdown-notice", Seconds, 0).unwrap_or(5),
            verify_interval_secs: sources.time("verify-interval", Seconds, 0).unwrap_or(86_400),
            has_save: loaded.given.contains_key("save"),
            has_signal_flags: ["shutdown-on-sigterm", "shutdown-on-sigint"]
                .into_iter()
                .any(|name| loaded.given.contains_key(name)),
            skips_slow_replicas: sources.yes_or_no("skip-slow-replicas").unwrap_or(true),
            down_after_ms: if is_down_after_auto {
                None
            } else {
                sources.time(DOWN_AFTER, Millis, 1)
            },
            error_grace_ms: sources.time("error-grace", Millis, 1).unwrap_or(30_000),
            backup_to: text("backup-to"),
            backup_args: OWN.iter().copied().filter_map(backup_arg).collect(),
            bind: bind_addresses(&loaded.config.bind).unwrap_or_default(),
            config: loaded.config.clone(),
            warnings: [&sources.warnings[..], &loaded.warnings].concat(),
            users: loaded.users.clone(),
            doctor: None,
            holds_backup: None,
        };
        options.warnings.extend(mistakes::warnings(&options, &loaded));
        let mut problems = sources.problems.take();
        problems.extend(options.check().err());
        if problems.is_empty() { Ok(options) } else { Err(refusal(&problems, &options.warnings)) }
    }

    /// Checks what must hold between options.
    pub fn check(&self) -> Result<(), String> {
        let (config, mut ports) =
            (&self.config, vec![self.port, self.data_port, self.sentinel_port]);
        ports.extend((config.http_port != 0).then_some(config.http_port));
        let is_local = !self.bind.is_empty() && self.bind.iter().all(IpAddr::is_loopback);
        let has_ca = !config.tls_ca_cert_file.is_empty() || !config.tls_ca_cert_dir.is_empty();
        let tls_parts = [!config.tls_cert_file.is_empty(), !config.tls_key_file.is_empty(), has_ca];
        let complaints = [
            (
                self.adopts && (self.from.is_some() || self.sharding.is_some()),
                "adopt goes neither with `from` nor with `shards`.",
            ),
            (
                self.sharding.is_some()
                    && matches!(&self.from, Some(Source::File(path)) if crate::moving::files::is_in_the_way(path, self)),
                "With shards, the file of `from` must be outside `dir`.",
            ),
            (
                self.sharding.is_some() && self.bus_port().is_none_or(|port| ports.contains(&port)),
                "The cluster bus needs a port of its own: data-port + 10000, or cluster-port.",
            ),
            (
                self.sharding.is_some() && matches!(self.from, Some(Source::Server(..))),
                "With shards, `from` takes only a file. Stop the writers, and fetch one with `redoubt cli --rdb FILE`.",
            ),
            (
                self.password.is_none() && config.protected_mode && !is_local,
                "A password is missing. Set REDOUBT_PASSWORD, the same on each machine. To run without one, set ALLOW_EMPTY_PASSWORD=yes.",
            ),
            (
                (1..ports.len()).any(|at| ports[..at].contains(&ports[at])),
                "port, data-port, sentinel-port and http-port must differ.",
            ),
            (
                (1..self.peers.len()).any(|at| self.peers[..at].contains(&self.peers[at])),
                "--peers lists a machine twice. A new group needs at least three different ones.",
            ),
            (
                tls_parts.contains(&true) && tls_parts.contains(&false),
                "TLS needs all of tls-cert-file, tls-key-file and tls-ca-cert-file.",
            ),
            (
                !self.site.is_empty() && self.sharding.is_some(),
                "A group with shards has no standby site, so `site` does not go with `shards`. Keep its backup in another region.",
            ),
            (
                !self.site.is_empty() && !is_name(&self.site),
                "site may have only letters, digits and . - _ :",
            ),
            (
                self.is_tls_optional && !self.has_tls(),
                "tls-optional needs tls-cert-file, tls-key-file and tls-ca-cert-file.",
            ),
            (
                self.is_tls_optional && config.tls_auth_clients == config::TlsAuthClients::Yes,
                "With tls-optional, clients need no certificate. Set `tls-auth-clients yes` when you remove tls-optional.",
            ),
            (
                self.is_tls_optional && matches!(self.from, Some(Source::Server(..))),
                "tls-optional does not go with a server in `from`. Remove `from` once the move is over.",
            ),
            (!is_name(&self.name), "name may have only letters, digits and . - _ :"),
            (
                !is_name(&self.admin_user) || self.admin_user.starts_with("__"),
                "admin-user may have only letters, digits and . - _ : and must not begin with __.",
            ),
            (
                self.announce.as_ref().is_some_and(|host| !is_bare_host(host)),
                "announce takes a host name or an IP address, without a port.",
            ),
            (
                self.backup_to.is_none() && !self.backup_args.is_empty(),
                "The other backup options need backup-to.",
            ),
        ];
        let found: Vec<_> = complaints.iter().filter(|it| it.0).map(|it| it.1).collect();
        if found.is_empty() { Ok(()) } else { Err(found.join("\n")) }
    }

    /// Looks up the addresses of `bind`. Fails while this machine lacks one, which may appear later.
    pub fn resolve_bind(&mut self) -> Result<(), String> {
        bind_addresses(&self.config.bind).map(|bind| self.bind = bind)
    }

    /// The directory.
    pub fn dir(&self) -> PathBuf {
        self.config.dir.as_path().to_owned()
    }

    /// Whether the ports use TLS.
    pub fn has_tls(&self) -> bool {
        !self.config.tls_cert_file.is_empty()
    }

    /// Where this machine reaches one of its own ports.
    pub fn local(&self, port: u16) -> Address {
        let ip = match self.bind.iter().min_by_key(|ip| !ip.is_unspecified()) {
            Some(IpAddr::V6(ip)) if ip.is_unspecified() => Ipv6Addr::LOCALHOST.into(),
            Some(ip) if !ip.is_unspecified() => *ip,
            _ => Ipv4Addr::LOCALHOST.into(),
        };
        Address::new(ip.to_string(), port)
    }

    /// The address that its connections come from, if it does not listen on all.
    pub(crate) fn source(&self) -> Option<IpAddr> {
        let is_everywhere = self.bind.iter().any(IpAddr::is_unspecified);
        let own =
            self.bind.iter().copied().min_by_key(IpAddr::is_loopback).filter(|_| !is_everywhere);
        self.config.bind_source_addr.to_str().parse().ok().or(own)
    }

    /// Its address, if the options decide that.
    pub(crate) fn host(&self) -> Option<String> {
        self.announce.clone().or(self.source().map(|ip| ip.to_string()))
    }

    /// The part that the controller needs.
    pub(crate) fn for_controller(&self) -> group::controller::Options {
        group::controller::Options {
            local_host: self.local(0).host,
            is_bound: self.source().is_some(),
            down_after_ms: self.down_after_ms,
            isolation_secs: self.isolation_timeout_secs,
            verify_interval_secs: self.verify_interval_secs,
            replace_after_secs: self.replace_after_secs,
            password: self
                .password
                .as_ref()
                .map(|it| (self.admin_user.clone(), crate::hash(it.as_bytes()))),
        }
    }

    /// The login with the group's password.
    pub(crate) fn admin_login(&self) -> Option<Login> {
        let user = Some(self.admin_user.clone()).filter(|user| user != "default");
        self.password.clone().map(|password| Login { user, password: password.into() })
    }

    /// The login to servers that know nothing of the members' own.
    pub(crate) fn guest_login(&self) -> Option<Login> {
        let (user, password) = (&self.config.masteruser, self.config.masterauth.non_empty());
        let user = user.non_empty().map(|_| user.to_str().into_owned());
        password.map(|password| Login { user, password: password.to_vec() }).or(self.admin_login())
    }

    /// How to connect to any port of any machine.
    pub(crate) fn connection(&self, tls: &Arc<Tls>) -> topology::Options {
        let tls = Arc::clone(tls);
        topology::Options {
            tls: self
                .has_tls()
                .then(|| Arc::new(move |host: &str| tls.connect(host)) as topology::Tls),
            timeout: Duration::from_secs(1),
            source: self.source(),
            ..topology::Options::default()
        }
    }

    /// The same as options of the tools.
    pub(crate) fn tls_args(&self) -> Vec<String> {
        let config = &self.config;
        let (cert, key) = match config.tls_client_cert_file.is_empty() {
            true => (&config.tls_cert_file, &config.tls_key_file),
            false => (&config.tls_client_cert_file, &config.tls_client_key_file),
        };
        let mut files =
            vec![("--cacert", &config.tls_ca_cert_file), ("--cacertdir", &config.tls_ca_cert_dir)];
        if config.tls_auth_clients == config::TlsAuthClients::Yes {
            files.extend([("--cert", cert), ("--key", key)]);
        }
        let files = files.into_iter().filter(|(_, path)| !path.is_empty());
        let args = files.flat_map(|(flag, path)| [flag.into(), path.to_str().into_owned()]);
        ["--tls".to_owned()].into_iter().chain(args).filter(|_| self.has_tls()).collect()
    }
}

fn is_bare_host(text: &str) -> bool {
    stdx::is_host(text) && (!text.contains(':') || text.parse::<IpAddr>().is_ok())
}

/// Reads `HOST`, `HOST:PORT` or `[IPv6]:PORT`.
pub fn parse_peer(text: &str, default_port: u16) -> Result<Address, String> {
    let bare = text.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')).unwrap_or(text);
    let (host, port) = match stdx::parse_host_port(text) {
        _ if is_bare_host(bare) => (bare.to_owned(), default_port),
        Some((host, port)) if is_bare_host(&host) && port != 0 => (host, port),
        _ if topology::args::may_hold_password(text) => {
            return Err("A machine is named as HOST or HOST:PORT, not by a URL.".into());
        }
        _ => return Err(format!("'{}' is not HOST or HOST:PORT.", topology::printable(text))),
    };
    Ok(Address::new(host.parse::<IpAddr>().map_or(host, |ip| ip.to_string()), port))
}

fn bind_addresses(words: &[String]) -> Result<Vec<IpAddr>, String> {
    let mut all = Vec::new();
    for word in words.iter().filter(|_| words != runtime::listen::ALL) {
        let host = word.trim_start_matches('-');
        let ip = match host {
            "*" => Some(Ipv4Addr::UNSPECIFIED.into()),
            "::*" => Some(Ipv6Addr::UNSPECIFIED.into()),
            _ => os::net::resolve(host, 1).into_iter().flatten().map(|it| it.ip()).min(),
        };
        match ip.filter(|ip| os::net::is_local_address(*ip)) {
            Some(ip) => all.push(ip),
            None if host != word => {}
            None => {
                return Err(format!(
                    "bind: '{}' is not an address of this machine.",
                    topology::printable(host)
                ));
            }
        }
    }
    Ok(all)
}

/// A configuration line.
pub(crate) fn line<W: AsRef<[u8]>>(name: &str, values: impl IntoIterator<Item = W>) -> Vec<u8> {
    let mut line = name.as_bytes().to_vec();
    for value in values {
        line.push(b' ');
        config::push_quoted(&mut line, value.as_ref());
    }
    line.push(b'\n');
    line
}

/// The directives with this mode's defaults. [`Loaded::given`] has only the user's lines.
fn load_directives(sources: &Sources) -> Result<Loaded, String> {
    let (given, problems) = config_file::check(&sources.directives, false);
    let wrong = problems.into_iter().map(|it| it.error).chain(mistakes::refused_lines(&given));
    wrong.for_each(|error| sources.refuse(sources.explain(&error)));
    if !sources.problems.borrow().is_empty() {
        return Ok(given);
    }
    let config = &given.config;
    let for_backup = sources.get("backup-to").map_or("", |_| BACKUP_DEFAULTS);
    // Redis's stock file relies on save points that it does not spell out.
    let keeps_snapshots = sources.yes_or_no("adopt") == Some(true)
        && given.given.contains_key("appendonly")
        && !config.appendonly
        && !given.given.contains_key("save");
    let mut text = [
        DEFAULTS.as_bytes(),
        if keeps_snapshots { b"save 3600 1 300 100 60 10000\n" } else { b"" },
        for_backup.as_bytes(),
        &sources.directives,
        b"\npidfile \"\"\ndaemonize no\n",
    ]
    .concat();
    for row in PATHS.iter().filter_map(|name| config::Directive::find(name.as_bytes())) {
        let path = config::Text::from(row.show(config));
        if !path.is_empty() || row.name == "dir" {
            let path: PathBuf = os::folder().join(path.as_path()).components().collect();
            text.extend(line(row.name, [path.as_os_str().as_encoded_bytes()]));
        }
    }
    // The users belong to the group, so the file only provides the first ones.
    if let Some(path) = config.aclfile.non_empty_path() {
        text.extend(line("include", [os::folder().join(path).as_os_str().as_encoded_bytes()]));
        text.extend(b"aclfile \"\"\n");
    }
    if !given.given.contains_key("http-bind") {
        text.extend(line("http-bind", &config.bind));
    }
    if !config.tls_cert_file.is_empty() {
        text.extend(b"tls-replication yes\n");
        text.extend(
            if given.given.contains_key("http-tls") { "" } else { "http-tls yes\n" }.bytes(),
        );
    }
    let describe = |error: LoadError| error.to_string();
    let loaded = config_file::load(&text, false).map_err(describe)?;
    node::check_user_lines(&loaded.users, &loaded.config).map_err(describe)?;
    let warnings = given.warnings.iter().cloned().chain(mistakes::ignored_lines(&given)).collect();
    Ok(Loaded { given: given.given, warnings, ..loaded })
}
