//! The directives that `group-settings` shares: those that shape data and its service.
//!
//! A shared directive must take effect on any node without I/O, because a replica cannot refuse it. That keeps `appendonly`
//! and `maxclients` local, with everything that describes one machine.

use crate::directives::{Config, Directive, Mutability};

const SHARED_GROUPS: [&str; 5] =
    ["Memory", "Snapshots", "Append-only file", "Encodings", "Watching"];
const LOCAL_IN_SHARED_GROUPS: [&str; 10] = [
    "aof-disable-auto-gc",
    "aof-load-truncated",
    "aof-load-unsupported",
    "appendonly",
    "drop-module-data",
    "jemalloc-bg-thread",
    "key-load-delay",
    "rdb-del-sync-files",
    "rdb-key-save-delay",
    "snapshot-memory-max",
];
const SHARED_ELSEWHERE: [&str; 22] = [
    "acl-pubsub-default",
    "acllog-max-len",
    "active-expire-effort",
    "busy-reply-threshold",
    "client-output-buffer-limit",
    "client-query-buffer-limit",
    "hide-user-data-from-log",
    "min-replicas-max-lag",
    "min-replicas-to-write",
    "proto-max-bulk-len",
    "repl-backlog-size",
    "repl-backlog-ttl",
    "repl-diskless-sync",
    "repl-diskless-sync-delay",
    "repl-ping-replica-period",
    "repl-timeout",
    "replay-max-bytes",
    "replay-max-sessions",
    "replay-pubsub-backlog",
    "sync-ack-timeout",
    "tcp-keepalive",
    "timeout",
];

impl Directive {
    /// Whether its value belongs to the group. `requirepass` does not: the group holds the hash, in the user `default`.
    pub fn is_shared(&self) -> bool {
        let is_listed = match SHARED_GROUPS.contains(&self.group) {
            true => !LOCAL_IN_SHARED_GROUPS.contains(&self.name),
            false => SHARED_ELSEWHERE.contains(&self.name),
        };
        is_listed && self.mutability == Mutability::Runtime && !self.is_without_effect()
    }

    /// A value for CONFIG SET that means the same on another machine, where [`Directive::show`] resolves a percentage.
    pub fn show_portable(&self, config: &Config) -> Vec<u8> {
        if self.name != "maxmemory" {
            return self.show(config);
        }
        let mut maxmemory = config.maxmemory;
        maxmemory.resolve(0);
        crate::value::Value::show(&maxmemory, self)
    }
}

/// What the start and `doctor` say of a plain cluster with `group-settings yes`, unless its bus needs a certificate.
pub const OPEN_BUS: &str = "The cluster bus has no login, and with `group-settings yes` whoever reaches the bus can supply the cluster's users. \
    Set `tls-cluster yes` with `tls-auth-clients yes`, or let a firewall admit only the nodes to the bus port.";

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{DIRECTIVES, SetRules};

    fn set(config: &Config, words: &[&[u8]]) -> Config {
        config.prepare_set(words, SetRules::default()).unwrap().config
    }

    #[test]
    fn the_lists_name_directives() {
        for name in SHARED_ELSEWHERE {
            assert!(Directive::find(name.as_bytes()).unwrap().is_shared(), "{name}");
        }
        for name in LOCAL_IN_SHARED_GROUPS {
            assert!(SHARED_GROUPS.contains(&Directive::find(name.as_bytes()).unwrap().group));
        }
        assert!(DIRECTIVES.iter().all(|row| !(row.is_shared() && row.is_secret())));
    }

    #[test]
    fn portable_values_make_the_same_configuration() {
        let changes = "maxmemory,40%,save,,notify-keyspace-events,KEA,eviction-databases,3 1,maxmemory-clients,5%,\
            client-output-buffer-limit,pubsub 1mb 2kb 3,latency-tracking-info-percentiles,1.5 99.99";
        let words: Vec<&[u8]> = changes.split(',').map(str::as_bytes).collect();
        let changed = set(&Config::default(), &words);
        for (source, mut copy) in
            [(&changed, Config::default()), (&Config::default(), changed.clone())]
        {
            let mut resolved = source.clone();
            resolved.maxmemory.resolve(1 << 30);
            for row in DIRECTIVES.iter().filter(|row| row.is_shared()) {
                copy = set(&copy, &[row.name.as_bytes(), &row.show_portable(&resolved)]);
            }
            assert_eq!(&copy, source);
        }
    }
}
