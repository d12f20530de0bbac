//! The table of variables that a container understands: what each one becomes, and its line of the reference.

/// What a variable becomes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Becomes {
    /// A directive of a data node.
    Data(&'static str),
    /// A directive of a sentinel.
    SentinelNode(&'static str),
    /// A directive of either.
    Both(&'static str),
    /// `sentinel <directive> <value>`.
    Sentinel(&'static str),
    /// `sentinel <directive> <set> <value>`.
    OfMaster(&'static str),
    /// More than one directive, or part of one; the functions below know.
    Special,
}

/// One row of the table.
#[derive(Debug)]
pub struct Variable {
    /// Its name.
    pub name: &'static str,
    /// What it becomes.
    pub becomes: Becomes,
    /// One line for the reference.
    pub doc: &'static str,
}

const fn row(name: &'static str, becomes: Becomes, doc: &'static str) -> Variable {
    Variable { name, becomes, doc }
}

/// The basic variables. Of two for one setting the later row wins.
pub static VARIABLES: &[Variable] = &[
    row(
        "REDIS_REPLICATION_MODE",
        Becomes::Special,
        "`master`, `primary`, `replica` or `slave`: a data node of that role.",
    ),
    row(
        "REDIS_MASTER_HOST",
        Becomes::Special,
        "Where a replica finds its master, and a sentinel the first one; default `redis`.",
    ),
    row("REDIS_MASTER_PORT_NUMBER", Becomes::Special, "The master's port; default 6379."),
    row(
        "REDIS_MASTER_SET",
        Becomes::Special,
        "Name of the group that a sentinel watches; default `mymaster`.",
    ),
    row(
        "REDIS_PASSWORD",
        Becomes::Special,
        "Password of a data node, also used for replication. On a sentinel, the master's password.",
    ),
    row(
        "REDIS_MASTER_USER",
        Becomes::Special,
        "ACL user for authenticating to the master; default `default`.",
    ),
    row(
        "REDIS_MASTER_PASSWORD",
        Becomes::Special,
        "Password for authenticating to the master, if different from REDIS_PASSWORD.",
    ),
    row(
        "ALLOW_EMPTY_PASSWORD",
        Becomes::Special,
        "`yes` disables protected mode on a data node without a password.",
    ),
    row("REDIS_PORT_NUMBER", Becomes::Data("port"), "Port of a data node; default 6379."),
    row("REDIS_AOF_ENABLED", Becomes::Data("appendonly"), "`yes` enables the AOF."),
    row(
        "REDIS_REPLICA_IP",
        Becomes::Data("replica-announce-ip"),
        "Address that a replica announces.",
    ),
    row(
        "REDIS_REPLICA_PORT",
        Becomes::Data("replica-announce-port"),
        "Port that a replica announces.",
    ),
    row("REDIS_ACLFILE", Becomes::Both("aclfile"), "Path of the ACL file."),
    row(
        "REDIS_TLS_ENABLED",
        Becomes::Special,
        "`yes` enables TLS on a data node, for clients and peers; required by the next five.",
    ),
    row(
        "REDIS_TLS_PORT_NUMBER",
        Becomes::Special,
        "TLS port; default 6379. If it differs from the plain port, both are open.",
    ),
    row("REDIS_TLS_CERT_FILE", Becomes::Special, "Certificate file."),
    row("REDIS_TLS_KEY_FILE", Becomes::Special, "The certificate's key."),
    row("REDIS_TLS_CA_FILE", Becomes::Special, "Trusted certificates."),
    row(
        "REDIS_TLS_AUTH_CLIENTS",
        Becomes::Special,
        "Whether clients must present a certificate; default `yes`.",
    ),
    row(
        "REDIS_SENTINEL_PORT_NUMBER",
        Becomes::SentinelNode("port"),
        "Port of a sentinel; default 26379.",
    ),
    row(
        "REDIS_SENTINEL_PASSWORD",
        Becomes::SentinelNode("requirepass"),
        "Password of the sentinels, the same in all.",
    ),
    row(
        "REDIS_SENTINEL_QUORUM",
        Becomes::Special,
        "How many sentinels must agree that the master is down; default 2.",
    ),
    row(
        "REDIS_SENTINEL_DOWN_AFTER_MILLISECONDS",
        Becomes::OfMaster("down-after-milliseconds"),
        "Milliseconds of silence after which a node is down; default 60000.",
    ),
    row(
        "REDIS_SENTINEL_FAILOVER_TIMEOUT",
        Becomes::OfMaster("failover-timeout"),
        "Time limit of a failover in ms; default 180000.",
    ),
    row(
        "REDIS_SENTINEL_MASTER_REBOOT_DOWN_AFTER_PERIOD",
        Becomes::OfMaster("master-reboot-down-after-period"),
        "Time in ms after which a master that is still loading counts as down; default 0, never.",
    ),
    row(
        "RESOLVE_HOSTNAMES",
        Becomes::Sentinel("resolve-hostnames"),
        "Older name of REDIS_SENTINEL_RESOLVE_HOSTNAMES.",
    ),
    row(
        "REDIS_SENTINEL_RESOLVE_HOSTNAMES",
        Becomes::Sentinel("resolve-hostnames"),
        "Whether names are resolved; default `yes` without a file.",
    ),
    row(
        "REDIS_SENTINEL_ANNOUNCE_HOSTNAMES",
        Becomes::Sentinel("announce-hostnames"),
        "Whether clients are told names instead of addresses; default `no`.",
    ),
    row(
        "REDIS_SENTINEL_ANNOUNCE_IP",
        Becomes::Sentinel("announce-ip"),
        "Address that a sentinel announces.",
    ),
    row(
        "REDIS_SENTINEL_ANNOUNCE_PORT",
        Becomes::Sentinel("announce-port"),
        "Port that a sentinel announces.",
    ),
    row(
        "REDIS_SENTINEL_TLS_ENABLED",
        Becomes::Special,
        "`yes` enables TLS on a sentinel, for clients and peers; required by the next five.",
    ),
    row(
        "REDIS_SENTINEL_TLS_PORT_NUMBER",
        Becomes::Special,
        "TLS port; default 26379. If it differs from the plain port, both are open.",
    ),
    row("REDIS_SENTINEL_TLS_CERT_FILE", Becomes::Special, "Certificate file."),
    row("REDIS_SENTINEL_TLS_KEY_FILE", Becomes::Special, "The certificate's key."),
    row("REDIS_SENTINEL_TLS_CA_FILE", Becomes::Special, "Trusted certificates."),
    row(
        "REDIS_SENTINEL_TLS_AUTH_CLIENTS",
        Becomes::Special,
        "Whether clients must present a certificate; default `yes`.",
    ),
    row(
        "REDOUBT_NODE_NAME",
        Becomes::Special,
        "Name of this node on a volume that several nodes share.",
    ),
];

/// Variables that are no part of a node's identity; see [`super::imported`].
pub static IMPORTED: &[Variable] = &[
    row(
        "REDIS_EXTRA_FLAGS",
        Becomes::Special,
        "Command-line options for a data node, such as `--maxmemory 1gb`.",
    ),
    row("REDIS_ARGS", Becomes::Special, "The same, as in the redis-stack image."),
    row(
        "REDISBLOOM_ARGS",
        Becomes::Special,
        "Defaults of new Bloom filters, as in the redis-stack image: `ERROR_RATE`, `INITIAL_SIZE` and `EXPANSION`.",
    ),
    row("REDISJSON_ARGS", Becomes::Special, "Accepted; the log names each argument as ignored."),
    row("REDIS_SENTINEL_EXTRA_FLAGS", Becomes::Special, "Command-line options for a sentinel."),
    row(
        "REDIS_OVERRIDES_FILE",
        Becomes::Special,
        "A file to include; default `/opt/bitnami/redis/mounted-etc/overrides.conf` if it exists.",
    ),
    row(
        "REDIS_DISABLE_COMMANDS",
        Becomes::Special,
        "Commands to disable on a data node, separated by commas.",
    ),
    row(
        "REDIS_ALLOW_REMOTE_CONNECTIONS",
        Becomes::Special,
        "`no` listens on the loopback interface only.",
    ),
    row("REDIS_REQUIREPASS", Becomes::Data("requirepass"), "Sets `requirepass`."),
    row(
        "REDIS_DATA_DIR",
        Becomes::Data("dir"),
        "Data directory, used with Bitnami's defaults (AOF on, no snapshots).",
    ),
    row("REDIS_RDB_POLICY", Becomes::Special, "Save points, such as `900#1 300#10`."),
    row(
        "REDIS_RDB_POLICY_DISABLED",
        Becomes::Special,
        "`yes` turns snapshots off, unless REDIS_RDB_POLICY is set.",
    ),
    row("REDIS_IO_THREADS", Becomes::Data("io-threads"), "Sets `io-threads`."),
    row(
        "REDIS_IO_THREADS_DO_READS",
        Becomes::Data("io-threads-do-reads"),
        "Sets `io-threads-do-reads`.",
    ),
    row(
        "REDIS_TLS_CA_DIR",
        Becomes::Special,
        "Directory of trusted certificates, used if REDIS_TLS_CA_FILE is not set.",
    ),
    row("REDIS_TLS_KEY_FILE_PASS", Becomes::Data("tls-key-file-pass"), "Sets `tls-key-file-pass`."),
    row("REDIS_SENTINEL_ACLFILE", Becomes::SentinelNode("aclfile"), "ACL file of a sentinel."),
    row(
        "REDIS_NODES",
        Becomes::Special,
        "The nodes of a cluster, as `host` or `host:port`. Turns cluster mode on, unless REDIS_REPLICATION_MODE is set.",
    ),
    row(
        "REDIS_CLUSTER_CREATOR",
        Becomes::Special,
        "`yes` on one node creates the cluster once all REDIS_NODES are up.",
    ),
    row(
        "REDIS_CLUSTER_REPLICAS",
        Becomes::Special,
        "Replicas per master in that cluster; default 1.",
    ),
    row(
        "REDIS_CLUSTER_ANNOUNCE_IP",
        Becomes::Data("cluster-announce-ip"),
        "Sets `cluster-announce-ip`.",
    ),
    row(
        "REDIS_CLUSTER_ANNOUNCE_PORT",
        Becomes::Data("cluster-announce-port"),
        "Sets `cluster-announce-port`.",
    ),
    row(
        "REDIS_CLUSTER_ANNOUNCE_BUS_PORT",
        Becomes::Data("cluster-announce-bus-port"),
        "Sets `cluster-announce-bus-port`.",
    ),
    row(
        "REDIS_CLUSTER_ANNOUNCE_HOSTNAME",
        Becomes::Data("cluster-announce-hostname"),
        "Sets `cluster-announce-hostname`.",
    ),
    row(
        "REDIS_CLUSTER_PREFERRED_ENDPOINT_TYPE",
        Becomes::Data("cluster-preferred-endpoint-type"),
        "Sets `cluster-preferred-endpoint-type`.",
    ),
    row(
        "REDOUBT_CLUSTER_JOIN",
        Becomes::Special,
        "`yes` on every node, instead of a creator: each takes its place by the order of REDIS_NODES, also after losing its volume.",
    ),
    row(
        "REDOUBT_SENTINELS",
        Becomes::Special,
        "Sentinels, as `host` or `host:port`. A data node waits for a majority of them and starts in the role that they name.",
    ),
    row(
        "REDOUBT_RUN_AS",
        Becomes::Special,
        "`UID:GID` to switch to after a start as root; also sets umask 0077. The `drop-in` image sets `999:999`.",
    ),
];

/// Every variable apart from `REDOUBT_<DIRECTIVE>`.
pub fn all_variables() -> impl Iterator<Item = &'static Variable> {
    VARIABLES.iter().chain(IMPORTED)
}

/// Sentinel's own directives that `REDOUBT_SENTINEL_<DIRECTIVE>` may set, and whether they belong to a
/// master.
pub const SENTINEL_DIRECTIVES: &[(&str, bool)] = &[
    ("announce-hostnames", false),
    ("announce-ip", false),
    ("announce-port", false),
    ("auth-pass", true),
    ("auth-user", true),
    ("client-reconfig-script", true),
    ("crash-grace", true),
    ("deny-scripts-reconfig", false),
    ("down-after-milliseconds", true),
    ("error-grace", true),
    ("failover-timeout", true),
    ("forget-after", true),
    ("master-reboot-down-after-period", true),
    ("notification-script", true),
    ("parallel-syncs", true),
    ("resolve-hostnames", false),
    ("sentinel-pass", false),
    ("sentinel-user", false),
];

/// Those of them that take a number.
pub const NUMBERS: &[&str] = &[
    "announce-port",
    "crash-grace",
    "down-after-milliseconds",
    "error-grace",
    "failover-timeout",
    "forget-after",
    "master-reboot-down-after-period",
    "parallel-syncs",
];
