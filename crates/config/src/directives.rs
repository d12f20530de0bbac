//! The table of all directives, one row each.
//!
//! A row is everything that the project knows about a directive: parsing, CONFIG GET/SET/REWRITE, the
//! field of [`Config`] and the reference page follow from it. The room that acts on a value reads the
//! field; this room does not know who that is.
//!
//! Names, defaults, bounds and mutability were read off a running redis-server 7.0.15; rows that
//! newer versions or Redoubt added say so.

use crate::checks;
use crate::memory::{Databases, Maxmemory};
use crate::text::{Text, lossy};
use crate::types::{
    AclPubsubDefault, Allowed, AppendFsync, ClusterEndpointType, EmptyMasterGuard, HostPort,
    LogLevel, MaxmemoryPolicy, MemoryOrPercent, MinCopies, NotifyFlags, OomScoreAdj,
    OutputBufferLimits, PropagationErrorBehavior, RdbVersionCheck, ReplDisklessLoad,
    ReplicationMode, SanitizeDumpPayload, SavePoint, ShutdownFlags, Supervised, SyslogFacility,
    TlsAuthClients, TlsClientUser,
};
use crate::value::{Origin, Value};
use crate::views::AnnounceViews;
use std::sync::LazyLock;
use textfile::TimeUnit::{self, Micros, Millis, Minutes, Seconds};

/// Refuses a text that can't work, with Redis's reason.
pub type Check = fn(&[u8]) -> Result<(), String>;

/// How a value is written, with unit and bounds.
#[derive(Clone, Copy, Debug)]
pub enum Kind {
    /// `yes` or `no`.
    Bool,
    /// A decimal number between both bounds (inclusive).
    Int(i64, u64),
    /// The same in a unit of time, or a duration such as `1h30m`.
    Time(TimeUnit, i64, u64),
    /// A decimal number that is brought between both bounds.
    Capped(u32, u32),
    /// Bytes with an optional unit (k = 1000, kb = 1024, m, mb, g, gb), between both bounds.
    Memory(u64, u64),
    /// Bytes from 1 to the second number, raised to the first one.
    MemoryRaised(u64, u64),
    /// Bytes with an optional unit, or -1.
    MemoryOrOff,
    /// Bytes, or `n%` of `maxmemory`.
    MemoryOrPercent,
    /// Bytes, or `n%` of the container's or machine's memory.
    MemoryOrShare,
    /// A decimal fraction above 0 and below 1.
    Rate,
    /// An octal number between both bounds.
    Octal(i64, i64),
    /// One word out of a list.
    Choice,
    /// Any text.
    Text {
        /// Whether an empty text means 'not set', so that a rewrite drops the line.
        empty_is_unset: bool,
        /// Refuses what can't work.
        check: Option<Check>,
    },
    /// An unsupported feature that is unsafe to ignore: any value but the default is refused.
    DefaultOnly,
    /// Letters of a fixed alphabet, in one word.
    Letters,
    /// Several words; the text describes them.
    Words(&'static str),
}

/// When a directive may change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mutability {
    /// By CONFIG SET at any time.
    Runtime,
    /// Only in the file or on the command line.
    AtStart,
    /// By CONFIG SET only if `enable-protected-configs` allows this client.
    Protected,
}

/// Not shown by CONFIG GET with a pattern.
pub(crate) const HIDDEN: u8 = 1;
/// A password or key: never in a log line.
pub(crate) const SECRET: u8 = 2;
/// Accepted, shown and rewritten, but nothing acts on it (yet).
pub(crate) const NO_EFFECT: u8 = 4;
/// CONFIG SET is refused while data is loaded.
pub(crate) const DENY_LOADING: u8 = 8;
/// CONFIG GET with a pattern omits the alias. Tools that mask `masterauth` do not know `primaryauth`.
const HIDDEN_ALIAS: u8 = 16;

/// The value names something outside, such as a file, that may have changed although the value has
/// not: CONFIG SET acts on it in any case.
pub(crate) const VOLATILE: u8 = 64;

/// One row of the table.
pub struct Directive {
    /// The name in the file.
    pub name: &'static str,
    /// A second name, from older versions or from Valkey.
    pub alias: Option<&'static str>,
    /// Heading of the reference page under which it stands.
    pub group: &'static str,
    /// Type, unit and bounds.
    pub kind: Kind,
    /// The default, as a file would write it.
    pub default: &'static str,
    /// When it may change.
    pub mutability: Mutability,
    /// What it does, in one line.
    pub doc: &'static str,
    pub(crate) flags: u8,
    pub(crate) get: fn(&Config) -> &dyn Value,
    pub(crate) get_mut: fn(&mut Config) -> &mut dyn Value,
}

impl Directive {
    /// Finds a row by name or alias, in any case.
    pub fn find(name: &[u8]) -> Option<&'static Directive> {
        Directive::find_named(name).map(|(row, _)| row)
    }

    /// Finds a row, and the one of its names that was asked for.
    pub(crate) fn find_named(asked: &[u8]) -> Option<(&'static Directive, &'static str)> {
        static SORTED: LazyLock<Vec<(&Directive, &str)>> = LazyLock::new(|| {
            let named = DIRECTIVES.iter().flat_map(|row| row.names().map(move |name| (row, name)));
            let mut all: Vec<_> = named.collect();
            all.sort_by_key(|(_, name)| *name);
            all
        });
        let asked = asked.iter().map(u8::to_ascii_lowercase);
        let at = SORTED.binary_search_by(|(_, name)| name.bytes().cmp(asked.clone())).ok()?;
        Some(SORTED[at])
    }

    /// The name, then the alias if it has one.
    pub fn names(&self) -> impl Iterator<Item = &'static str> {
        std::iter::once(self.name).chain(self.alias)
    }

    /// The names that CONFIG GET matches against a pattern.
    pub(crate) fn listed_names(&self) -> impl Iterator<Item = &'static str> {
        self.names().take(if self.flags & HIDDEN_ALIAS == 0 { 2 } else { 1 })
    }

    /// Whether CONFIG SET acts also on a value that does not change.
    pub(crate) fn is_volatile(&self) -> bool {
        self.flags & VOLATILE != 0
    }

    /// Whether CONFIG GET shows it only to who names it.
    pub fn is_hidden(&self) -> bool {
        self.flags & HIDDEN != 0
    }

    /// Whether the value must not be shown in logs.
    pub fn is_secret(&self) -> bool {
        self.flags & SECRET != 0
    }

    /// Whether nothing acts on it: kept so that existing files and clients work.
    pub fn is_without_effect(&self) -> bool {
        self.flags & NO_EFFECT != 0
    }

    /// Whether CONFIG SET answers `-LOADING` while data is loaded.
    pub fn is_denied_while_loading(&self) -> bool {
        self.flags & DENY_LOADING != 0
    }

    /// Whether it takes any number of words.
    pub fn takes_words(&self) -> bool {
        matches!(self.kind, Kind::Words(_))
    }

    /// Whether an empty value means something: `save ""` is one, `port ""` is not.
    pub fn takes_empty(&self) -> bool {
        self.accepts(&[Vec::new()])
    }

    /// Whether a file may give it these values.
    pub(crate) fn accepts(&self, values: &[Vec<u8>]) -> bool {
        let values: Vec<&[u8]> = values.iter().map(Vec::as_slice).collect();
        self.set(&mut DEFAULTS.clone(), &values, Origin::FileFirst).is_ok()
    }

    /// The value as CONFIG GET shows it.
    pub fn show(&self, config: &Config) -> Vec<u8> {
        (self.get)(config).show(self)
    }

    /// The accepted words of a choice; empty for other kinds.
    pub fn choices(&self) -> &'static [&'static str] {
        (self.get)(&DEFAULTS).words()
    }

    pub(crate) fn set(
        &self,
        config: &mut Config,
        words: &[&[u8]],
        origin: Origin,
    ) -> Result<(), String> {
        (self.get_mut)(config).set(self, words, origin)
    }
}

impl std::fmt::Debug for Directive {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Directive({})", self.name)
    }
}

static DEFAULTS: std::sync::LazyLock<Config> = std::sync::LazyLock::new(Config::build_default);

impl Default for Config {
    fn default() -> Config {
        DEFAULTS.clone()
    }
}

impl Config {
    /// The configuration without a file: each row's default.
    fn build_default() -> Config {
        let mut config = Config::blank();
        for row in DIRECTIVES {
            let words: Vec<&[u8]> = match row.kind {
                Kind::Words(_) => row.default.as_bytes().split(|&b| b == b' ').collect(),
                _ => vec![row.default.as_bytes()],
            };
            // An unset master has no words that a file could write.
            if row.name == "replicaof" {
                continue;
            }
            if let Err(reason) = row.set(&mut config, &words, Origin::FileFirst) {
                unreachable!("the default of {} is refused: {reason}", row.name);
            }
        }
        config
    }

    /// Worker threads asked for: `threads`, or else `io-threads` above 1; `None` = one per core.
    pub fn worker_threads(&self) -> Option<usize> {
        match (self.threads, self.io_threads) {
            (0, 0 | 1) => None,
            (0, io_threads) => Some(io_threads as usize),
            (threads, _) => Some(threads as usize),
        }
    }

    /// Rows that were changed from their default although nothing acts on them: for a warning at
    /// start.
    pub fn without_effect(&self) -> Vec<&'static Directive> {
        self.changed().into_iter().filter(|row| row.is_without_effect()).collect()
    }

    /// Rows whose value is not the default.
    pub fn changed(&self) -> Vec<&'static Directive> {
        DIRECTIVES.iter().filter(|row| row.show(self) != row.show(&DEFAULTS)).collect()
    }
}

impl std::fmt::Debug for Config {
    /// Lists what differs from the defaults; secrets are masked.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let mut map = f.debug_map();
        for row in self.changed() {
            let shown = row.show(self);
            let shown = if row.is_secret() { "(secret)".into() } else { lossy(&shown) };
            map.entry(&row.name, &shown);
        }
        map.finish()
    }
}

const INT: u64 = i32::MAX as u64;
const LONG: u64 = i64::MAX as u64;
const MB: u64 = 1 << 20;

const fn int(min: i64, max: u64) -> Kind {
    Kind::Int(min, max)
}

const fn memory(min: u64, max: u64) -> Kind {
    Kind::Memory(min, max)
}

const BOOL: Kind = Kind::Bool;
const CHOICE: Kind = Kind::Choice;
/// An empty text is a value of its own.
const TEXT: Kind = Kind::Text { empty_is_unset: false, check: None };
/// An empty text is 'not set'.
const UNSET: Kind = Kind::Text { empty_is_unset: true, check: None };

const fn checked(check: Check) -> Kind {
    Kind::Text { empty_is_unset: false, check: Some(check) }
}

macro_rules! alias {
    () => {
        None
    };
    ($alias:literal) => {
        Some($alias)
    };
}

macro_rules! directives {
    ($($group:literal {
        $($field:ident: $ty:ty = $name:literal $(| $alias:literal)?, $kind:expr, $default:literal, $mutability:ident, $flags:expr, $doc:literal;)*
    })*) => {
        /// The value of every directive. Plain fields, so that reading one costs nothing.
        #[derive(Clone, PartialEq)]
        pub struct Config {
            $($(
                #[doc = concat!("`", $name, "`: ", $doc)]
                pub $field: $ty,
            )*)*
            /// Where the value of `appendonly` comes from. It is no directive.
            pub aof_choice: crate::AofChoice,
        }

        impl Config {
            /// Every field empty, to be filled with the defaults.
            fn blank() -> Config {
                Config { $($($field: Default::default(),)*)* aof_choice: Default::default() }
            }
        }

        /// All rows, grouped by topic.
        pub static DIRECTIVES: &[Directive] = &[
            $($(Directive {
                name: $name,
                alias: alias!($($alias)?),
                group: $group,
                kind: $kind,
                default: $default,
                mutability: Mutability::$mutability,
                doc: $doc,
                flags: $flags,
                get: |config| &config.$field,
                get_mut: |config| &mut config.$field,
            },)*)*
        ];
    };
}

directives! {
    "Network" {
        bind: Vec<String> = "bind", Kind::Words("addresses"), "* -::*", Runtime, 0, "Addresses to listen on. `*` and `::*` mean all; a `-` prefix skips an address that is unavailable.";
        port: u16 = "port", int(0, 65535), "6379", Runtime, 0, "TCP port; 0 = none.";
        extra_ports: Text = "extra-ports", Kind::Text { empty_is_unset: true, check: Some(checks::ports) }, "", AtStart, 0, "Additional TCP ports on the same addresses, separated by spaces (Redoubt only).";
        announce_view: AnnounceViews = "announce-view", Kind::Words("a view, then `address HOST:PORT`, `listener [ADDRESS:]PORT`, `client-net NETWORK` or `client-net gateway`, `user NAME`, as many as needed"), "", Runtime, 0, "Alternative addresses of this node, and rules for which clients see them; repeatable (Redoubt only, see addresses.md).";
        tcp_backlog: u32 = "tcp-backlog", int(0, INT), "511", AtStart, 0, "Length of the queue of connections not yet accepted.";
        unixsocket: Text = "unixsocket", UNSET, "", AtStart, 0, "Path of a unix socket to listen on.";
        unixsocketperm: u32 = "unixsocketperm", Kind::Octal(0, 0o777), "0", AtStart, 0, "Mode of the unix socket, octal; 0 = by the umask.";
        unixsocketgroup: Text = "unixsocketgroup", UNSET, "", AtStart, HIDDEN, "Group that owns the Unix socket: a name in /etc/group, or a number (Valkey).";
        timeout: u32 = "timeout", Kind::Time(Seconds, 0, INT), "0", Runtime, 0, "Seconds after which an idle client is closed; 0 = never.";
        tcp_keepalive: u32 = "tcp-keepalive", Kind::Time(Seconds, 0, INT), "300", Runtime, 0, "Seconds between TCP keepalive probes; 0 = none.";
        protected_mode: bool = "protected-mode", BOOL, "yes", Runtime, 0, "Accept only local clients while no password is set.";
        bind_source_addr: Text = "bind-source-addr", UNSET, "", Runtime, 0, "Local address of the connection to the master.";
        maxclients: u32 = "maxclients", int(1, u32::MAX as u64), "10000", Runtime, 0, "Maximum number of client connections.";
        socket_mark_id: u32 = "socket-mark-id", int(0, u32::MAX as u64), "0", AtStart, 0, "Firewall mark of listening sockets, which needs the right to set it (CAP_NET_ADMIN); 0 = none.";
        client_query_buffer_limit: u64 = "client-query-buffer-limit", memory(MB, LONG), "1gb", Runtime, 0, "Maximum size of a client's unprocessed input.";
        client_output_buffer_limit: OutputBufferLimits = "client-output-buffer-limit", Kind::Words("class hard soft seconds, for the classes normal, replica and pubsub"), "normal 0 0 0 replica 268435456 67108864 60 pubsub 33554432 8388608 60", Runtime, 0, "Limits of pending replies, by client class; 0 = none.";
        proto_max_bulk_len: u64 = "proto-max-bulk-len", memory(MB, LONG), "512mb", Runtime, 0, "Longest argument, and longest string value.";
        max_new_connections_per_cycle: u32 = "max-new-connections-per-cycle", int(1, 1000), "10", Runtime, 0, "Connections accepted per event loop iteration (since 7.4).";
        max_new_tls_connections_per_cycle: u32 = "max-new-tls-connections-per-cycle", int(1, 1000), "1", Runtime, 0, "TLS connections accepted per event loop iteration (since 7.4).";
    }
    "HTTP endpoint" {
        http_port: u16 = "http-port", int(0, 65535), "0", AtStart, 0, "TCP port for metrics and probes; 0 = none (Redoubt only, see monitoring.md).";
        http_bind: Vec<String> = "http-bind", Kind::Words("addresses"), "127.0.0.1 -::1", AtStart, 0, "Addresses of that port, written as in `bind` (Redoubt only).";
        http_tls: bool = "http-tls", BOOL, "no", AtStart, 0, "Serve HTTPS on that port, with the `tls-*` settings (Redoubt only).";
        http_allowed_hosts: Vec<String> = "http-allowed-hosts", Kind::Words("names, `*.suffix` or `*`"), "", AtStart, 0, "Domain names under which `/metrics` may be requested; IP addresses and names without a dot always work (Redoubt only).";
    }
    "TLS" {
        tls_port: u16 = "tls-port", int(0, 65535), "0", Runtime, 0, "TCP port for TLS; 0 = none.";
        tls_cert_file: Text = "tls-cert-file", UNSET, "", Runtime, VOLATILE, "Certificate, PEM.";
        tls_key_file: Text = "tls-key-file", UNSET, "", Runtime, VOLATILE, "Private key, PEM.";
        tls_key_file_pass: Text = "tls-key-file-pass", UNSET, "", Runtime, SECRET, "Password of the private key, if that is encrypted (PKCS#8).";
        tls_client_cert_file: Text = "tls-client-cert-file", UNSET, "", Runtime, VOLATILE, "Certificate for outgoing connections.";
        tls_client_key_file: Text = "tls-client-key-file", UNSET, "", Runtime, VOLATILE, "Private key for outgoing connections.";
        tls_client_key_file_pass: Text = "tls-client-key-file-pass", UNSET, "", Runtime, SECRET, "Password of the private key for outgoing connections.";
        tls_dh_params_file: Text = "tls-dh-params-file", UNSET, "", Runtime, NO_EFFECT, "Diffie-Hellman parameters; no supported cipher uses them.";
        tls_ca_cert_file: Text = "tls-ca-cert-file", UNSET, "", Runtime, VOLATILE, "Trusted certificates, one file.";
        tls_ca_cert_dir: Text = "tls-ca-cert-dir", UNSET, "", Runtime, VOLATILE, "Directory of trusted certificates; every file is read.";
        tls_auth_clients: TlsAuthClients = "tls-auth-clients", CHOICE, "yes", Runtime, 0, "Whether clients must present a certificate.";
        tls_auth_clients_user: TlsClientUser = "tls-auth-clients-user", CHOICE, "off", Runtime, 0, "With `CN`, a client is logged in as the user that its certificate's common name names.";
        tls_replication: bool = "tls-replication", BOOL, "no", Runtime, 0, "TLS to the master, and between sentinels and nodes.";
        tls_cluster: bool = "tls-cluster", BOOL, "no", Runtime, 0, "TLS on the cluster bus.";
        tls_protocols: Text = "tls-protocols", UNSET, "", Runtime, 0, "Allowed versions out of `TLSv1.2 TLSv1.3`.";
        tls_ciphers: Text = "tls-ciphers", UNSET, "", Runtime, 0, "Allowed ciphers up to TLS 1.2.";
        tls_ciphersuites: Text = "tls-ciphersuites", UNSET, "", Runtime, 0, "Allowed cipher suites of TLS 1.3.";
        tls_prefer_server_ciphers: bool = "tls-prefer-server-ciphers", BOOL, "no", Runtime, 0, "Prefer the server's cipher order.";
        tls_session_caching: bool = "tls-session-caching", BOOL, "yes", Runtime, 0, "Let clients resume sessions.";
        tls_session_cache_size: u32 = "tls-session-cache-size", int(0, INT), "20480", Runtime, 0, "Maximum number of cached sessions.";
        tls_session_cache_timeout: u32 = "tls-session-cache-timeout", Kind::Time(Seconds, 0, INT), "300", Runtime, 0, "Seconds that a session is kept.";
    }
    "Process" {
        daemonize: bool = "daemonize", BOOL, "no", AtStart, 0, "Run in the background.";
        supervised: Supervised = "supervised", CHOICE, "no", AtStart, 0, "With any value, systemd is notified of readiness when `NOTIFY_SOCKET` is set; `systemd` and `auto` then also override `daemonize`.";
        pidfile: Text = "pidfile", UNSET, "", AtStart, 0, "File for the process id.";
        loglevel: LogLevel = "loglevel", CHOICE, "notice", Runtime, 0, "Lowest level that is logged.";
        logfile: Text = "logfile", TEXT, "", AtStart, 0, "Log file; empty = standard output.";
        syslog_enabled: bool = "syslog-enabled", BOOL, "no", AtStart, 0, "Log to the system log (`/dev/log`) as well.";
        syslog_ident: Text = "syslog-ident", TEXT, "redis", AtStart, 0, "Name in the system log.";
        syslog_facility: SyslogFacility = "syslog-facility", CHOICE, "local0", AtStart, 0, "Facility in the system log.";
        databases: u32 = "databases", int(1, INT), "16", AtStart, 0, "Number of databases.";
        dir: Text = "dir", TEXT, "", Protected, DENY_LOADING, "Working directory, which holds the RDB and the AOF.";
        threads: u32 = "threads", int(0, 1024), "0", AtStart, 0, "Worker threads; 0 = one per core (Redoubt only).";
        io_threads: u32 = "io-threads", int(1, 256), "1", AtStart, 0, "Above 1: sets `threads` where that is not given.";
        io_threads_do_reads: bool = "io-threads-do-reads", BOOL, "no", AtStart, NO_EFFECT, "Worker threads always read here.";
        always_show_logo: bool = "always-show-logo", BOOL, "no", AtStart, NO_EFFECT, "Print a logo at startup.";
        set_proc_title: bool = "set-proc-title", BOOL, "yes", AtStart, 0, "Show the listening address in the process title, if it fits; always `no` in the image.";
        proc_title_template: Text = "proc-title-template", checked(checks::title_template), "{title} {listen-addr} {server-mode}", Runtime, 0, "Template for the process title.";
        crash_log_enabled: bool = "crash-log-enabled", BOOL, "yes", Runtime, 0, "Write a report on a crash.";
        crash_memcheck_enabled: bool = "crash-memcheck-enabled", BOOL, "yes", Runtime, NO_EFFECT, "Test memory after a crash.";
        use_exit_on_panic: bool = "use-exit-on-panic", BOOL, "no", Runtime, HIDDEN, "Exit instead of abort on a failed assertion.";
        watchdog_period: u32 = "watchdog-period", Kind::Time(Millis, 0, INT), "0", Runtime, HIDDEN | NO_EFFECT, "Milliseconds after which a stuck loop is logged; 0 = off.";
        shutdown_timeout: u32 = "shutdown-timeout", Kind::Time(Seconds, 0, INT), "10", Runtime, 0, "Seconds that a shutdown waits for lagging replicas.";
        shutdown_handover: bool = "shutdown-handover", BOOL, "yes", Runtime, 0, "On SHUTDOWN and SIGTERM a master first switches over to a replica, through a sentinel or CLUSTER FAILOVER (Redoubt only, see failover.md).";
        shutdown_on_sigint: ShutdownFlags = "shutdown-on-sigint", Kind::Words("default, or some of save, nosave, now, force"), "default", Runtime, 0, "Shutdown options for SIGINT.";
        shutdown_on_sigterm: ShutdownFlags = "shutdown-on-sigterm", Kind::Words("default, or some of save, nosave, now, force"), "default", Runtime, 0, "Shutdown options for SIGTERM.";
        oom_score_adj: OomScoreAdj = "oom-score-adj", CHOICE, "no", Runtime, 0, "Whether to set the kernel's out-of-memory score.";
        oom_score_adj_values: [i32; 3] = "oom-score-adj-values", Kind::Words("three numbers from -2000 to 2000: master, replica, background child"), "0 200 800", Runtime, 0, "Out-of-memory scores; the third is unused because the server never forks.";
        disable_thp: bool = "disable-thp", BOOL, "yes", AtStart, 0, "Disable transparent huge pages, except for the AOF write buffer.";
        server_cpulist: Text = "server_cpulist" | "server-cpulist", UNSET, "", AtStart, 0, "CPUs of the threads that serve clients and replicate, as in `0,2-3,8-15:2`; without `threads` there is one for each.";
        bio_cpulist: Text = "bio_cpulist" | "bio-cpulist", UNSET, "", AtStart, 0, "CPUs of the threads that write the append-only file and free memory.";
        aof_rewrite_cpulist: Text = "aof_rewrite_cpulist" | "aof-rewrite-cpulist", UNSET, "", AtStart, 0, "CPUs of a rewrite of the append-only file.";
        bgsave_cpulist: Text = "bgsave_cpulist" | "bgsave-cpulist", UNSET, "", AtStart, 0, "CPUs of other snapshots.";
        ignore_warnings: Text = "ignore-warnings", TEXT, "", Runtime, 0, "Startup warnings to suppress. Redis's `ARM64-COW-BUG` concerns `fork` and never occurs.";
        locale_collate: Text = "locale-collate", TEXT, "", Runtime, NO_EFFECT, "Locale of SORT ALPHA (since 7.2).";
        hz: u32 = "hz", Kind::Capped(1, 500), "10", Runtime, NO_EFFECT, "Frequency of background tasks; fixed at 40 per second.";
        dynamic_hz: bool = "dynamic-hz", BOOL, "yes", Runtime, NO_EFFECT, "Scale `hz` with the number of clients.";
        active_expire_effort: u32 = "active-expire-effort", int(1, 10), "1", Runtime, 0, "CPU budget for removing expired keys: 25% of a core, and 2% more for each step above 1. Workers help when expiry falls behind.";
        activerehashing: bool = "activerehashing", BOOL, "yes", Runtime, NO_EFFECT, "Rehash in idle time; tables here grow without it.";
        busy_reply_threshold: u64 = "busy-reply-threshold" | "lua-time-limit", Kind::Time(Millis, 0, LONG), "5000", Runtime, 0, "Milliseconds after which a script makes others get -BUSY.";
        lua_enable_deprecated_api: bool = "lua-enable-deprecated-api" | "lua-enable-insecure-api", BOOL, "no", AtStart, HIDDEN | NO_EFFECT, "Keep removed functions of the Lua interface.";
        propagation_error_behavior: PropagationErrorBehavior = "propagation-error-behavior", CHOICE, "ignore", Runtime, 0, "Whether to continue or exit when a replicated command fails. `panic` also covers commands in the AOF.";
    }
    "Security" {
        requirepass: Text = "requirepass", UNSET, "", Runtime, SECRET, "Password of the default user.";
        aclfile: Text = "aclfile", TEXT, "", AtStart, 0, "File with ACL users.";
        hide_user_data_from_log: bool = "hide-user-data-from-log", BOOL, "yes", Runtime, HIDDEN, "Keep keys and command arguments out of the log (since 7.4).";
        acllog_max_len: u64 = "acllog-max-len", int(0, LONG), "128", Runtime, 0, "Maximum length of the ACL LOG.";
        acl_pubsub_default: AclPubsubDefault = "acl-pubsub-default", CHOICE, "resetchannels", Runtime, 0, "Default channel permissions of a new user.";
        enable_protected_configs: Allowed = "enable-protected-configs", CHOICE, "no", AtStart, 0, "Who may change protected directives.";
        enable_debug_command: Allowed = "enable-debug-command", CHOICE, "no", AtStart, 0, "Who may use DEBUG.";
        enable_module_command: Allowed = "enable-module-command", CHOICE, "no", AtStart, NO_EFFECT, "Who may use MODULE; there are no modules here.";
        sanitize_dump_payload: SanitizeDumpPayload = "sanitize-dump-payload", CHOICE, "no", Runtime, NO_EFFECT, "Deep checks of payloads; here every payload is always checked.";
    }
    "Memory" {
        maxmemory: Maxmemory = "maxmemory", Kind::MemoryOrShare, "0", Runtime, 0, "Memory limit for data; 0 = no limit. A percentage is Redoubt only.";
        maxmemory_policy: MaxmemoryPolicy = "maxmemory-policy", CHOICE, "noeviction", Runtime, 0, "Which keys to evict at `maxmemory`.";
        eviction_databases: Databases = "eviction-databases", Kind::Words("`all`, or database numbers"), "all", Runtime, 0, "Databases whose keys may be evicted (Redoubt only).";
        maxmemory_samples: u32 = "maxmemory-samples", int(1, INT), "5", Runtime, 0, "Keys sampled per eviction.";
        maxmemory_eviction_tenacity: u32 = "maxmemory-eviction-tenacity", int(0, 100), "10", Runtime, 0, "How long one eviction may take.";
        maxmemory_clients: MemoryOrPercent = "maxmemory-clients", Kind::MemoryOrPercent, "0", Runtime, 0, "Memory of all clients together; 0 = no limit.";
        snapshot_memory_max: u64 = "snapshot-memory-max", memory(0, LONG), "256mb", Runtime, 0, "Memory for old values that a running snapshot needs; the excess spills to `dir`; 0 = no limit (Redoubt only).";
        lfu_log_factor: u32 = "lfu-log-factor", int(0, INT), "10", Runtime, 0, "Slope of the frequency counter.";
        lfu_decay_time: u32 = "lfu-decay-time", Kind::Time(Minutes, 0, INT), "1", Runtime, 0, "Minutes in which the frequency counter falls by one.";
        lazyfree_lazy_eviction: bool = "lazyfree-lazy-eviction", BOOL, "no", Runtime, 0, "Free evicted values in the background.";
        lazyfree_lazy_expire: bool = "lazyfree-lazy-expire", BOOL, "no", Runtime, 0, "Free expired values in the background; replicate UNLINK instead of DEL.";
        lazyfree_lazy_server_del: bool = "lazyfree-lazy-server-del", BOOL, "no", Runtime, 0, "Replicate UNLINK instead of DEL where SPOP and RESTORE remove a key.";
        lazyfree_lazy_user_del: bool = "lazyfree-lazy-user-del", BOOL, "no", Runtime, 0, "DEL works as UNLINK.";
        lazyfree_lazy_user_flush: bool = "lazyfree-lazy-user-flush", BOOL, "no", Runtime, NO_EFFECT, "FLUSHALL and FLUSHDB work as with ASYNC.";
        activedefrag: bool = "activedefrag", BOOL, "no", Runtime, 0, "Move values to lessen fragmentation.";
        active_defrag_ignore_bytes: u64 = "active-defrag-ignore-bytes", memory(1, LONG), "100mb", Runtime, 0, "Minimum waste for defragmentation to start.";
        active_defrag_threshold_lower: u32 = "active-defrag-threshold-lower", int(0, 1000), "10", Runtime, 0, "Percentage of waste for defragmentation to start.";
        active_defrag_threshold_upper: u32 = "active-defrag-threshold-upper", int(0, 1000), "100", Runtime, 0, "Percentage of waste for maximum effort.";
        active_defrag_cycle_min: u32 = "active-defrag-cycle-min", int(1, 99), "1", Runtime, 0, "Minimum effort in percent of CPU.";
        active_defrag_cycle_max: u32 = "active-defrag-cycle-max", int(1, 99), "25", Runtime, 0, "Maximum effort in percent of CPU.";
        active_defrag_max_scan_fields: u64 = "active-defrag-max-scan-fields", int(1, LONG), "1000", Runtime, 0, "Allocations examined while a stripe is locked; values above 128 count as 128.";
        jemalloc_bg_thread: bool = "jemalloc-bg-thread", BOOL, "yes", Runtime, 0, "Return memory to the system after ten seconds of disuse.";
    }
    "Snapshots" {
        save: Vec<SavePoint> = "save", Kind::Words("pairs of seconds and changes"), "3600 1 300 100 60 10000", Runtime, 0, "Save after this many seconds if at least this many changes were made; repeatable; empty = never.";
        stop_writes_on_bgsave_error: bool = "stop-writes-on-bgsave-error", BOOL, "yes", Runtime, 0, "Refuse writes after a failed save.";
        rdbcompression: bool = "rdbcompression", BOOL, "yes", Runtime, 0, "Compress strings in RDB files.";
        rdbchecksum: bool = "rdbchecksum", BOOL, "yes", AtStart, 0, "Checksum at the end of RDB files.";
        dbfilename: Text = "dbfilename", checked(checks::dbfilename), "dump.rdb", Protected, 0, "Name of the RDB file in `dir`.";
        drop_module_data: bool = "drop-module-data", BOOL, "no", Runtime, 0, "Load an RDB that has data of a module outside the keys, such as search indexes, and drop that data; `no` refuses such a file or full sync (Redoubt only).";
        rdb_del_sync_files: bool = "rdb-del-sync-files", BOOL, "no", Runtime, 0, "Remove RDB files that only replication needed.";
        rdb_save_incremental_fsync: bool = "rdb-save-incremental-fsync", BOOL, "yes", Runtime, 0, "Sync while saving, not only at the end.";
        rdb_key_save_delay: i32 = "rdb-key-save-delay", int(i32::MIN as i64, INT), "0", Runtime, HIDDEN, "Microseconds to wait after each saved key (tests).";
        key_load_delay: i32 = "key-load-delay", int(i32::MIN as i64, INT), "0", Runtime, HIDDEN, "Microseconds to wait after each loaded key (tests); -n: one microsecond for one key of n.";
        loading_process_events_interval_bytes: u32 = "loading-process-events-interval-bytes", int(1024, INT), "2097152", Runtime, HIDDEN | NO_EFFECT, "How often loading lets clients be served.";
    }
    "Append-only file" {
        appendonly: bool = "appendonly", BOOL, "no", Runtime, DENY_LOADING, "Log every write to the append-only file. If it is not set, a server that is no cache and has the default `save` and `dbfilename` turns it on (see persistence.md).";
        appendfilename: Text = "appendfilename", checked(checks::appendfilename), "appendonly.aof", AtStart, 0, "Base name of the append-only files.";
        appenddirname: Text = "appenddirname", checked(checks::appenddirname), "appendonlydir", AtStart, 0, "Directory of the append-only files in `dir`.";
        appendfsync: AppendFsync = "appendfsync", CHOICE, "everysec", Runtime, 0, "When to fsync the AOF.";
        no_appendfsync_on_rewrite: bool = "no-appendfsync-on-rewrite", BOOL, "no", Runtime, 0, "Skip fsync during a save or rewrite.";
        auto_aof_rewrite_percentage: u32 = "auto-aof-rewrite-percentage", int(0, INT), "100", Runtime, 0, "Growth in percent that starts a rewrite; 0 = never.";
        auto_aof_rewrite_min_size: u64 = "auto-aof-rewrite-min-size", memory(0, LONG), "64mb", Runtime, 0, "Minimum size that starts a rewrite.";
        aof_load_truncated: bool = "aof-load-truncated", BOOL, "yes", Runtime, 0, "Load an AOF with a truncated tail.";
        aof_load_unsupported: bool = "aof-load-unsupported", BOOL, "no", Runtime, 0, "Skip AOF commands and options that Redoubt does not support, which loses their writes; `no` refuses to load such a file (Redoubt only).";
        aof_use_rdb_preamble: bool = "aof-use-rdb-preamble", BOOL, "yes", Runtime, 0, "Rewrites begin with an RDB.";
        aof_rewrite_incremental_fsync: bool = "aof-rewrite-incremental-fsync", BOOL, "yes", Runtime, 0, "Sync while rewriting, not only at the end.";
        aof_timestamp_enabled: bool = "aof-timestamp-enabled", BOOL, "no", Runtime, 0, "Time stamps in the append-only file.";
        aof_disable_auto_gc: bool = "aof-disable-auto-gc", BOOL, "no", Runtime, 0, "Keep old append-only files (tests).";
    }
    "Replication" {
        replicaof: Option<HostPort> = "replicaof" | "slaveof", Kind::Words("host port"), "", AtStart, 0, "The master; the REPLICAOF command changes it.";
        masteruser: Text = "masteruser" | "primaryuser", UNSET, "", Runtime, SECRET | HIDDEN_ALIAS, "User for the master.";
        masterauth: Text = "masterauth" | "primaryauth", UNSET, "", Runtime, SECRET | HIDDEN_ALIAS, "Password for the master.";
        replica_serve_stale_data: bool = "replica-serve-stale-data" | "slave-serve-stale-data", BOOL, "yes", Runtime, 0, "Answer reads without a link to the master.";
        replica_read_only: bool = "replica-read-only" | "slave-read-only", BOOL, "yes", Runtime, 0, "Replicas refuse writes.";
        replica_lazy_flush: bool = "replica-lazy-flush" | "slave-lazy-flush", BOOL, "no", Runtime, 0, "Free old data in the background while a full sync loads: faster, but needs more memory.";
        replica_ignore_maxmemory: bool = "replica-ignore-maxmemory" | "slave-ignore-maxmemory", BOOL, "yes", Runtime, 0, "Replicas don't evict.";
        replica_ignore_disk_write_errors: bool = "replica-ignore-disk-write-errors", BOOL, "no", Runtime, NO_EFFECT, "Replicas always continue after disk errors; see `replica-aof-memory-max`.";
        replica_aof_memory_max: u64 = "replica-aof-memory-max", memory(0, LONG), "256mb", Runtime, 0, "Maximum unwritten AOF data on a replica. Above it the AOF is suspended until a rewrite succeeds; 0 = no limit (Redoubt only).";
        replica_sync_spill_max: u64 = "replica-sync-spill-max", memory(0, LONG), "8gb", Runtime, 0, "Disk space in `dir` for buffering the replication stream during a full sync, beyond the replica class of `client-output-buffer-limit`; at most half of the free space; 0 = none (Redoubt only).";
        replica_priority: u32 = "replica-priority" | "slave-priority", int(0, INT), "100", Runtime, 0, "Lowest is promoted first; 0 = never.";
        replica_announced: bool = "replica-announced", BOOL, "yes", Runtime, 0, "Whether sentinels list this replica.";
        replica_announce_ip: Text = "replica-announce-ip" | "slave-announce-ip", UNSET, "", Runtime, 0, "Address that a replica announces to its master.";
        replica_announce_port: u16 = "replica-announce-port" | "slave-announce-port", int(0, 65535), "0", Runtime, 0, "Port that a replica announces to its master; 0 = `port`.";
        replication_mode: ReplicationMode = "replication-mode", CHOICE, "auto", Runtime, 0, "With `sync`, a write is acknowledged when every member of the in-sync set has it; `auto` does that whenever the group is suited to it (Redoubt only).";
        sync_min_copies: MinCopies = "sync-min-copies", Kind::Words("auto, or 1 to 64"), "auto", Runtime, 0, "Fewest copies, master included, with which sync mode accepts writes; auto = 2 under `replication-mode sync` once three nodes have been members, otherwise 1 (Redoubt only).";
        sync_ack_timeout: u64 = "sync-ack-timeout", Kind::Time(Millis, 10, INT), "1000", Runtime, 0, "Milliseconds without progress after which a replica that owes an acknowledgement leaves the in-sync set (Redoubt only).";
        group_settings: bool = "group-settings", BOOL, "no", AtStart, 0, "Users, and the directives marked *shared*, belong to the master and its replicas together (Redoubt only, see group-settings.md).";
        group_settings_peers: Vec<String> = "group-settings-peers", Kind::Words("user names or patterns"), "", AtStart, 0, "Users who may log in while the node waits for the group's settings; empty = `default`, `masteruser`, and users without keys who may run REPLICAOF (Redoubt only).";
        replay_max_sessions: u32 = "replay-max-sessions", int(0, INT), "65536", Runtime, 0, "Most sessions that routers may open for exactly-once replay; beyond it their clients are served without it (Redoubt only).";
        replay_max_bytes: u64 = "replay-max-bytes", memory(0, 256 * MB), "64mb", Runtime, 0, "Bytes of replies that are stored until routers have them; one session may use a quarter (Redoubt only).";
        replay_pubsub_backlog: u64 = "replay-pubsub-backlog", memory(0, LONG), "4mb", Runtime, 0, "Bytes of recent Pub/Sub messages from which routers resume their subscribers (Redoubt only).";
        min_replicas_to_write: u32 = "min-replicas-to-write" | "min-slaves-to-write", int(0, INT), "0", Runtime, 0, "Refuse writes unless this many replicas are within `min-replicas-max-lag`.";
        min_replicas_max_lag: u32 = "min-replicas-max-lag" | "min-slaves-max-lag", Kind::Time(Seconds, 0, INT), "10", Runtime, 0, "Maximum seconds since a replica's last acknowledgement, for `min-replicas-to-write`.";
        repl_timeout: u32 = "repl-timeout", Kind::Time(Seconds, 1, INT), "60", Runtime, 0, "Seconds of silence after which a replication link is closed.";
        repl_ping_replica_period: u32 = "repl-ping-replica-period" | "repl-ping-slave-period", Kind::Time(Seconds, 1, INT), "10", Runtime, 0, "Seconds between PINGs to replicas.";
        repl_backlog_size: u64 = "repl-backlog-size", Kind::MemoryRaised(16 << 10, LONG), "1mb", Runtime, 0, "Bytes of the stream kept for partial syncs.";
        repl_backlog_ttl: u64 = "repl-backlog-ttl", Kind::Time(Seconds, 0, LONG), "3600", Runtime, 0, "Seconds without replicas after which the backlog is freed; 0 = never.";
        repl_disable_tcp_nodelay: bool = "repl-disable-tcp-nodelay", BOOL, "no", Runtime, 0, "Fewer, larger packets to replicas.";
        repl_diskless_sync: bool = "repl-diskless-sync", BOOL, "yes", Runtime, 0, "Stream full syncs without writing a file first.";
        repl_diskless_sync_delay: u32 = "repl-diskless-sync-delay", Kind::Time(Seconds, 0, INT), "5", Runtime, 0, "Seconds that a full sync waits for more replicas. Sync mode does not wait, nor does a new group with the default value.";
        repl_diskless_sync_max_replicas: u32 = "repl-diskless-sync-max-replicas", int(0, INT), "0", Runtime, 0, "Start the sync early when this many replicas are waiting; 0 = always wait.";
        empty_master_guard: EmptyMasterGuard = "empty-master-guard", CHOICE, "auto", Runtime, 0, "Keep the data of a replica whose master comes back empty; auto = where a Sentinel watches, and in a cluster (Redoubt only).";
        repl_diskless_load: ReplDisklessLoad = "repl-diskless-load", CHOICE, "disabled", Runtime, 0, "Load a full sync straight from the link.";
    }
    "Encodings" {
        hash_max_listpack_entries: u64 = "hash-max-listpack-entries" | "hash-max-ziplist-entries", int(0, LONG), "512", Runtime, 0, "Maximum fields of a listpack hash.";
        hash_max_listpack_value: u64 = "hash-max-listpack-value" | "hash-max-ziplist-value", memory(0, LONG), "64", Runtime, 0, "Longest field or value of a listpack hash.";
        list_max_listpack_size: i32 = "list-max-listpack-size" | "list-max-ziplist-size", int(i32::MIN as i64, INT), "-2", Runtime, 0, "Size of a list node: elements, or -1 to -5 for 4 to 64 kB.";
        list_compress_depth: u32 = "list-compress-depth", int(0, INT), "0", Runtime, 0, "List nodes at each end that stay uncompressed; 0 = all.";
        set_max_intset_entries: u64 = "set-max-intset-entries", int(0, LONG), "512", Runtime, 0, "Maximum elements of an intset.";
        set_max_listpack_entries: u64 = "set-max-listpack-entries", int(0, LONG), "128", Runtime, 0, "Maximum elements of a listpack set (since 7.2).";
        set_max_listpack_value: u64 = "set-max-listpack-value", memory(0, LONG), "64", Runtime, 0, "Longest element of a listpack set (since 7.2).";
        zset_max_listpack_entries: u64 = "zset-max-listpack-entries" | "zset-max-ziplist-entries", int(0, LONG), "128", Runtime, 0, "Maximum elements of a listpack sorted set.";
        zset_max_listpack_value: u64 = "zset-max-listpack-value" | "zset-max-ziplist-value", memory(0, LONG), "64", Runtime, 0, "Longest element of a listpack sorted set.";
        hll_sparse_max_bytes: u64 = "hll-sparse-max-bytes", memory(0, LONG), "3000", Runtime, 0, "Largest sparse HyperLogLog.";
        bf_error_rate: f64 = "bf-error-rate", Kind::Rate, "0.01", Runtime, 0, "Rate of false positives of a Bloom filter that BF.ADD creates (since Redis 8).";
        bf_initial_size: u64 = "bf-initial-size", int(1, 1 << 30), "100", Runtime, 0, "Capacity of the first layer of such a filter (since Redis 8).";
        bf_expansion_factor: u32 = "bf-expansion-factor", int(0, 32768), "2", Runtime, 0, "Factor between the capacities of two layers; 0 = the filter does not grow (since Redis 8).";
        stream_node_max_bytes: u64 = "stream-node-max-bytes", memory(0, LONG), "4096", Runtime, 0, "Maximum bytes of a stream node; 0 = no limit.";
        stream_node_max_entries: u64 = "stream-node-max-entries", int(0, LONG), "100", Runtime, 0, "Maximum entries of a stream node; 0 = no limit.";
        stream_idmp_duration: u32 = "stream-idmp-duration", Kind::Time(Seconds, 1, 86400), "100", Runtime, HIDDEN, "Seconds for which a stream remembers idempotent IDs (Redis).";
        stream_idmp_maxsize: u32 = "stream-idmp-maxsize", int(1, 10000), "100", Runtime, HIDDEN, "Idempotent IDs that a stream remembers per producer (Redis).";
    }
    "Watching" {
        slowlog_log_slower_than: i64 = "slowlog-log-slower-than" | "commandlog-execution-slower-than", Kind::Time(Micros, -1, LONG), "10000", Runtime, HIDDEN_ALIAS, "Microseconds from which SLOWLOG keeps a command; -1 = none.";
        slowlog_max_len: u64 = "slowlog-max-len" | "commandlog-slow-execution-max-len", int(0, LONG), "128", Runtime, HIDDEN_ALIAS, "Maximum length of the SLOWLOG.";
        commandlog_request_larger_than: i64 = "commandlog-request-larger-than", Kind::MemoryOrOff, "1048576", Runtime, 0, "Bytes from which COMMANDLOG keeps a request; -1 = none (since Valkey 8.1).";
        commandlog_large_request_max_len: u64 = "commandlog-large-request-max-len", int(0, LONG), "128", Runtime, 0, "Maximum length of the log of large requests (since Valkey 8.1).";
        commandlog_reply_larger_than: i64 = "commandlog-reply-larger-than", Kind::MemoryOrOff, "1048576", Runtime, 0, "Bytes of a reply from which COMMANDLOG keeps its command; -1 = none (since Valkey 8.1).";
        commandlog_large_reply_max_len: u64 = "commandlog-large-reply-max-len", int(0, LONG), "128", Runtime, 0, "Maximum length of the log of large replies (since Valkey 8.1).";
        queue_keys: Vec<String> = "queue-keys", Kind::Words("up to 16 key patterns"), "", Runtime, 0, "Further lists and sorted sets that the metrics and the console show as job queues (Redoubt only).";
        latency_monitor_threshold: u64 = "latency-monitor-threshold", Kind::Time(Millis, 0, LONG), "0", Runtime, 0, "Milliseconds from which LATENCY keeps an event; 0 = off.";
        latency_tracking: bool = "latency-tracking", BOOL, "yes", Runtime, 0, "Time every command for INFO latencystats.";
        latency_tracking_info_percentiles: Vec<f64> = "latency-tracking-info-percentiles", Kind::Words("numbers from 0 to 100"), "50 99 99.9", Runtime, 0, "Percentiles of INFO latencystats.";
        notify_keyspace_events: NotifyFlags = "notify-keyspace-events", Kind::Letters, "", Runtime, 0, "Which keyspace events are published: K and E choose channels, the other letters classes.";
        tracking_table_max_keys: u64 = "tracking-table-max-keys", int(0, LONG), "1000000", Runtime, 0, "Keys remembered for client-side caching; 0 = no limit.";
    }
    "Cluster" {
        cluster_enabled: bool = "cluster-enabled", BOOL, "no", AtStart, 0, "Run in cluster mode.";
        cluster_databases: u32 = "cluster-databases", int(1, INT), "1", AtStart, 0, "Databases of a cluster node, for SELECT (since Valkey 9).";
        cluster_config_file: Text = "cluster-config-file", TEXT, "nodes.conf", AtStart, 0, "File in which the node stores cluster state.";
        cluster_node_timeout: u64 = "cluster-node-timeout", Kind::Time(Millis, 0, LONG), "15000", Runtime, 0, "Milliseconds of silence after which a node counts as failing.";
        cluster_crash_grace: u64 = "cluster-crash-grace", Kind::Time(Millis, 0, LONG), "200", Runtime, 0, "Crash detection: milliseconds for which a master with replicas must be unreachable after closing its connections; 0 = use only `cluster-node-timeout` (Redoubt only).";
        cluster_port: u16 = "cluster-port", int(0, 65535), "0", AtStart, 0, "Port of the bus; 0 = `port` + 10000.";
        cluster_ping_interval: u32 = "cluster-ping-interval", Kind::Time(Millis, 0, INT), "1000", Runtime, HIDDEN | NO_EFFECT, "Milliseconds between PINGs on the bus (since 7.2).";
        cluster_replica_validity_factor: u32 = "cluster-replica-validity-factor" | "cluster-slave-validity-factor", int(0, INT), "10", Runtime, 0, "A replica cut off for longer than this times the node timeout is not promoted.";
        cluster_migration_barrier: u32 = "cluster-migration-barrier", int(0, INT), "1", Runtime, 0, "Replicas that a master keeps before one may migrate.";
        cluster_allow_replica_migration: bool = "cluster-allow-replica-migration", BOOL, "yes", Runtime, 0, "Replicas may move to masters without one.";
        cluster_replica_no_failover: bool = "cluster-replica-no-failover" | "cluster-slave-no-failover", BOOL, "no", Runtime, 0, "Never promote this replica automatically.";
        cluster_require_full_coverage: bool = "cluster-require-full-coverage", BOOL, "yes", Runtime, 0, "Stop when a slot has no master.";
        cluster_allow_reads_when_down: bool = "cluster-allow-reads-when-down", BOOL, "no", Runtime, 0, "Answer reads when the cluster is down.";
        cluster_allow_pubsubshard_when_down: bool = "cluster-allow-pubsubshard-when-down", BOOL, "yes", Runtime, 0, "Sharded pub/sub when the cluster is down.";
        cluster_slot_stats_enabled: bool = "cluster-slot-stats-enabled", BOOL, "no", Runtime, 0, "Count time and bytes per slot, for CLUSTER SLOT-STATS (since Valkey 8).";
        walk_whole_databases: bool = "walk-whole-databases", BOOL, "no", Runtime, 0, "With `--shards`, let KEYS, SCAN, RANDOMKEY and DBSIZE on the data port include the whole databases (Redoubt only).";
        cluster_link_sendbuf_limit: u64 = "cluster-link-sendbuf-limit", memory(0, u64::MAX), "0", Runtime, 0, "Pending bytes that close a bus link; 0 = no limit.";
        cluster_announce_ip: Text = "cluster-announce-ip", UNSET, "", Runtime, 0, "Address announced to other nodes.";
        cluster_announce_port: u16 = "cluster-announce-port", int(0, 65535), "0", Runtime, 0, "Port announced to other nodes.";
        cluster_announce_tls_port: u16 = "cluster-announce-tls-port", int(0, 65535), "0", Runtime, 0, "TLS port announced to other nodes.";
        cluster_announce_bus_port: u16 = "cluster-announce-bus-port", int(0, 65535), "0", Runtime, 0, "Bus port announced to other nodes.";
        cluster_announce_hostname: Text = "cluster-announce-hostname", Kind::Text { empty_is_unset: true, check: Some(checks::hostname) }, "", Runtime, 0, "Host name announced to other nodes.";
        cluster_announce_human_nodename: Text = "cluster-announce-human-nodename", Kind::Text { empty_is_unset: true, check: Some(checks::nodename) }, "", Runtime, 0, "Name for log lines (since 7.2).";
        availability_zone: Text = "availability-zone", TEXT, "", Runtime, 0, "Names the nodes that may fail together. INFO and HELLO show it, and a cluster spreads voters and replicas over zones (since Valkey 8.1).";
        cluster_preferred_endpoint_type: ClusterEndpointType = "cluster-preferred-endpoint-type", CHOICE, "ip", Runtime, 0, "Form of addresses in redirections.";
    }
    "Tuning options of Redis 8 and Valkey" {
        aof_load_corrupt_tail_max_size: u64 = "aof-load-corrupt-tail-max-size", memory(0, LONG), "0", Runtime, HIDDEN | NO_EFFECT, "Largest corrupt AOF tail to discard at startup; use `check-aof --fix` (Redis).";
        array_slice_size: u64 = "array-slice-size", int(256, 65536), "4096", Runtime, HIDDEN | NO_EFFECT, "Encoding of arrays, which are not supported (Redis).";
        array_sparse_kmax: u64 = "array-sparse-kmax", int(0, 256), "10", Runtime, HIDDEN | NO_EFFECT, "Encoding of arrays (Redis).";
        array_sparse_kmin: u64 = "array-sparse-kmin", int(0, 256), "5", Runtime, HIDDEN | NO_EFFECT, "Encoding of arrays (Redis).";
        cluster_compatibility_sample_ratio: u64 = "cluster-compatibility-sample-ratio", int(0, 100), "0", Runtime, HIDDEN | NO_EFFECT, "Share of commands checked for cluster compatibility (Redis).";
        cluster_slot_migration_handoff_max_lag_bytes: u64 = "cluster-slot-migration-handoff-max-lag-bytes", memory(0, LONG), "1mb", Runtime, HIDDEN | NO_EFFECT, "Lag at which a slot migration pauses writes (Redis).";
        cluster_slot_migration_max_archived_tasks: u64 = "cluster-slot-migration-max-archived-tasks", int(1, INT), "32", Runtime, HIDDEN | NO_EFFECT, "Finished slot migrations to list (Redis).";
        cluster_slot_migration_sync_buffer_drain_timeout: u64 = "cluster-slot-migration-sync-buffer-drain-timeout", int(0, LONG), "60000", Runtime, HIDDEN | NO_EFFECT, "Time for a slot migration to catch up (Redis).";
        cluster_slot_migration_write_pause_timeout: u64 = "cluster-slot-migration-write-pause-timeout", int(0, LONG), "10000", Runtime, HIDDEN | NO_EFFECT, "Longest write pause of a slot migration (Redis).";
        key_memory_histograms: bool = "key-memory-histograms", BOOL, "no", Runtime, HIDDEN | NO_EFFECT, "Histograms of memory per key (Redis).";
        lazyexpire_nested_arbitrary_keys: bool = "lazyexpire-nested-arbitrary-keys", BOOL, "yes", Runtime, HIDDEN | NO_EFFECT, "Whether SCAN and RANDOMKEY expire keys inside transactions (Redis).";
        lookahead: u64 = "lookahead", int(1, INT), "16", Runtime, HIDDEN | NO_EFFECT, "Pipelined commands to parse in advance (Redis).";
        repl_rdb_channel: bool = "repl-rdb-channel", BOOL, "yes", Runtime, HIDDEN | NO_EFFECT, "A second connection for full syncs (Redis).";
        replica_full_sync_buffer_limit: u64 = "replica-full-sync-buffer-limit", memory(0, LONG), "0", Runtime, HIDDEN | NO_EFFECT, "Buffer for that kind of full sync (Redis).";
        slowlog_entry_max_argc: u64 = "slowlog-entry-max-argc", int(2, INT), "32", Runtime, HIDDEN | NO_EFFECT, "Arguments kept in a SLOWLOG entry; always 32 (Redis).";
        slowlog_entry_max_string_len: u64 = "slowlog-entry-max-string-len", memory(0, LONG), "128", Runtime, HIDDEN | NO_EFFECT, "Bytes kept of each such argument; always 128 (Redis).";
        vset_force_single_threaded_execution: bool = "vset-force-single-threaded-execution", BOOL, "no", Runtime, HIDDEN | NO_EFFECT, "Threading of vector sets, which are not supported (Redis).";
        prefetch_batch_max_size: u64 = "prefetch-batch-max-size", int(0, 128), "16", Runtime, HIDDEN | NO_EFFECT, "Keys to prefetch at once (Redis, Valkey).";
        active_defrag_cycle_us: u64 = "active-defrag-cycle-us", int(0, 100000), "500", Runtime, HIDDEN | NO_EFFECT, "Length of a defragmentation cycle (Valkey).";
        cluster_blacklist_ttl: u64 = "cluster-blacklist-ttl", Kind::Time(Seconds, 0, LONG), "60", Runtime, HIDDEN | NO_EFFECT, "Seconds before a forgotten node may return; always 60 (Valkey).";
        cluster_config_save_behavior: Text = "cluster-config-save-behavior", TEXT, "sync", Runtime, HIDDEN | NO_EFFECT, "What happens when nodes.conf cannot be saved (Valkey).";
        cluster_manual_failover_timeout: u64 = "cluster-manual-failover-timeout", int(1, INT), "5000", Runtime, HIDDEN | NO_EFFECT, "Time limit of CLUSTER FAILOVER (Valkey).";
        cluster_message_gossip_perc: u64 = "cluster-message-gossip-perc", int(1, 100), "10", Runtime, HIDDEN | NO_EFFECT, "Share of nodes named in a heartbeat (Valkey).";
        cluster_slot_migration_log_max_len: u64 = "cluster-slot-migration-log-max-len", int(0, LONG), "1000", Runtime, HIDDEN | NO_EFFECT, "Finished slot migrations to list (Valkey).";
        slot_migration_max_failover_repl_bytes: Text = "slot-migration-max-failover-repl-bytes", TEXT, "0", Runtime, HIDDEN | NO_EFFECT, "Lag at which a slot migration pauses writes (Valkey).";
        debug_context: Text = "debug-context", TEXT, "", Runtime, HIDDEN | NO_EFFECT, "Text for crash reports (Valkey).";
        dual_channel_replication_enabled: bool = "dual-channel-replication-enabled", BOOL, "no", Runtime, HIDDEN | NO_EFFECT, "A second connection for full syncs (Valkey).";
        enable_debug_assert: bool = "enable-debug-assert", BOOL, "no", Runtime, HIDDEN | NO_EFFECT, "Additional assertions (Valkey).";
        events_per_io_thread: u64 = "events-per-io-thread", int(0, INT), "2", Runtime, HIDDEN | NO_EFFECT, "Load at which another I/O thread starts (Valkey).";
        extended_redis_compatibility: bool = "extended-redis-compatibility", BOOL, "no", Runtime, HIDDEN | NO_EFFECT, "Identify as Redis, which Redoubt always does (Valkey).";
        hash_seed: Text = "hash-seed", TEXT, "", Runtime, HIDDEN | NO_EFFECT, "Fixed seed for the order of SCAN (Valkey).";
        io_threads_always_active: bool = "io-threads-always-active", BOOL, "no", Runtime, HIDDEN | NO_EFFECT, "Keep idle I/O threads running (Valkey).";
        log_format: Text = "log-format", TEXT, "legacy", Runtime, HIDDEN | NO_EFFECT, "Format of log lines; always `legacy` (Valkey).";
        log_timestamp_format: Text = "log-timestamp-format", TEXT, "legacy", Runtime, HIDDEN | NO_EFFECT, "Format of log timestamps; always `legacy` (Valkey).";
        min_io_threads_avoid_copy_reply: u64 = "min-io-threads-avoid-copy-reply", int(0, INT), "7", Runtime, HIDDEN | NO_EFFECT, "Threshold for zero-copy replies (Valkey).";
        min_string_size_avoid_copy_reply: u64 = "min-string-size-avoid-copy-reply", memory(0, LONG), "16384", Runtime, HIDDEN | NO_EFFECT, "Threshold for zero-copy replies (Valkey).";
        min_string_size_avoid_copy_reply_threaded: u64 = "min-string-size-avoid-copy-reply-threaded", memory(0, LONG), "65536", Runtime, HIDDEN | NO_EFFECT, "Threshold for zero-copy replies (Valkey).";
        mptcp: bool = "mptcp", BOOL, "no", Runtime, HIDDEN | NO_EFFECT, "Multipath TCP for clients (Valkey).";
        repl_mptcp: bool = "repl-mptcp", BOOL, "no", Runtime, HIDDEN | NO_EFFECT, "Multipath TCP for replication (Valkey).";
        rdb_version_check: RdbVersionCheck = "rdb-version-check", CHOICE, "relaxed", Runtime, HIDDEN, "Whether to load RDB versions after those of Redis 8.8 and Valkey 9.1 (Valkey).";
        rdma_bind: Vec<String> = "rdma-bind", Kind::Words("addresses"), "", Runtime, HIDDEN | NO_EFFECT, "Addresses for RDMA (Valkey).";
        rdma_completion_vector: i64 = "rdma-completion-vector", int(-1, 1024), "-1", Runtime, HIDDEN | NO_EFFECT, "RDMA tuning (Valkey).";
        rdma_rx_size: u64 = "rdma-rx-size", memory(0, LONG), "1mb", Runtime, HIDDEN | NO_EFFECT, "RDMA tuning (Valkey).";
        tls_auto_reload_interval: u64 = "tls-auto-reload-interval", Kind::Time(Seconds, 0, INT), "0", Runtime, HIDDEN | NO_EFFECT, "Seconds between certificate reloads; use CONFIG SET `tls-cert-file` (Valkey).";
    }
    "Features of Redis 8 and Valkey that must be off" {
        import_mode: Text = "import-mode", Kind::DefaultOnly, "no", Runtime, HIDDEN, "Expiry and eviction cannot be suspended on a master.";
        rdma_port: Text = "rdma-port", Kind::DefaultOnly, "0", Runtime, HIDDEN, "Clients must connect over TCP or a Unix socket.";
        cluster_announce_client_ipv4: Text = "cluster-announce-client-ipv4", Kind::DefaultOnly, "", Runtime, HIDDEN, "Give clients other addresses with `announce-view`.";
        cluster_announce_client_ipv6: Text = "cluster-announce-client-ipv6", Kind::DefaultOnly, "", Runtime, HIDDEN, "Give clients other addresses with `announce-view`.";
        cluster_announce_client_port: Text = "cluster-announce-client-port", Kind::DefaultOnly, "0", Runtime, HIDDEN, "Give clients other addresses with `announce-view`.";
        cluster_announce_client_tls_port: Text = "cluster-announce-client-tls-port", Kind::DefaultOnly, "0", Runtime, HIDDEN, "Give clients other addresses with `announce-view`.";
    }
}
