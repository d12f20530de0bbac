//! Settings that are right for a single server, but wrong or pointless on a machine of a group.

use super::Options;
use config::{LoadError, Loaded, ReplicationMode};
use std::net::IpAddr;
use topology::printable;

/// Directives that this mode sets itself, with what to use instead.
const MANAGED: [(&str, &str); 6] = [
    ("replicaof", "the group chooses its master, and `from` moves in from another server"),
    ("cluster-enabled", "a group is not a cluster, unless it has `shards`"),
    ("tls-port", "with tls-cert-file, every port uses TLS"),
    ("replica-announce-ip", "use `announce`"),
    ("replica-announce-port", "use `data-port`"),
    ("group-settings-peers", "the machines have logins of their own"),
];

/// One message with all that should change.
pub fn refusal(problems: &[String], warnings: &[String]) -> String {
    let warnings = warnings.iter().map(|warning| format!("Warning: {warning}"));
    problems.iter().cloned().chain(warnings).collect::<Vec<_>>().join("\n")
}

/// The lines that stop the start.
pub fn refused_lines(given: &Loaded) -> Vec<LoadError> {
    let (changed, mut errors) = (given.config.changed(), Vec::new());
    for (name, instead) in MANAGED {
        if changed.iter().any(|row| row.name == name) {
            let why = format!("`{name}` does not apply to `redoubt node`: {instead}. Remove it.");
            errors.push(given.error_at(name, why));
        }
    }
    // `auto` is the default of the directive, and asks for no less than a new group gives.
    if given.config.replication_mode == ReplicationMode::Async {
        let why = "`replication-mode` belongs to the group. A new one is in sync mode, and `redoubt group set` changes that.";
        errors.extend(given.given.get("replication-mode").map(|line| line.error(why)));
    }
    errors.extend(given.modules.iter().map(config::refuse_module));
    errors.extend(given.module_settings.iter().map(config::refuse_module_setting));
    let why = "`rename-command` lines do not apply to `redoubt node`. Deny the command in a `user` line instead.";
    errors.extend(given.renames.iter().map(|line| line.error(why)));
    errors
}

/// The lines of a stock file that only concern how Redis is started.
pub fn ignored_lines(loaded: &Loaded) -> impl Iterator<Item = String> + use<> {
    let given = &loaded.config;
    let names = [("daemonize", given.daemonize), ("pidfile", !given.pidfile.is_empty())]
        .into_iter()
        .filter(|it| it.1);
    names.map(|(name, _)| format!("`{name}` is ignored: `redoubt node` stays in the foreground, for a service manager. Remove it."))
}

/// What starts, but probably not as its author expects.
pub fn warnings(options: &Options, loaded: &Loaded) -> Vec<String> {
    let (config, is_given) = (&options.config, |name: &str| loaded.given.contains_key(name));
    let is_loopback =
        |host: &str| host == "localhost" || host.parse().is_ok_and(|ip: IpAddr| ip.is_loopback());
    let has_two_passwords = !config.requirepass.is_empty()
        && options.password.as_deref() != Some(&*config.requirepass.to_str());
    let fixed = [
        (
            !options.bind.is_empty()
                && options.bind.iter().all(IpAddr::is_loopback)
                && options.peers.iter().any(|peer| !is_loopback(&peer.host)),
            "`bind` has only loopback addresses, which other machines cannot reach. Remove it, or add this machine's address.",
        ),
        (
            is_given("appendonly") && !config.appendonly && config.save.is_empty(),
            "With `appendonly no` and no save points, a crash of all machines loses every write since their start. Remove it or set `save`, unless this is a cache.",
        ),
        (
            is_given("appendonly") && !config.appendonly && !config.save.is_empty(),
            "With `appendonly no`, a crash of all machines loses every write since the last snapshot. Remove it, unless this is a cache.",
        ),
        (
            options.from_ca_file.is_some()
                && !options.from.iter().filter_map(|it| it.server()).any(|it| it.is_tls),
            "`from-ca-cert-file` is ignored, because `from` is no rediss:// URL. Change one of them.",
        ),
        (
            has_two_passwords,
            "`requirepass` is ignored, because `password` is set. Remove one of them.",
        ),
        (
            is_given("group-settings") && !config.group_settings,
            "`group-settings no` is ignored: the machines always share users and settings. Remove it.",
        ),
        (
            options.down_after_ms.is_some_and(|ms| ms < 100) || options.error_grace_ms < 100,
            "`down-after-milliseconds` or `error-grace` is under 100 ms, which causes needless failovers. For seconds, write 5s.",
        ),
    ];
    let mut all: Vec<String> = fixed.iter().filter(|it| it.0).map(|it| it.1.into()).collect();
    let client_ports = [6379, options.port, options.data_port];
    let mut peers = options.peers.iter().filter(|peer| peer.port != options.sentinel_port);
    all.extend(peers.find(|peer| client_ports.contains(&peer.port)).map(|peer| {
        format!(
            "--peers takes Sentinel ports, and {peer} looks like a port for clients. Write {} alone, which means port {}.",
            printable(&peer.host),
            options.sentinel_port
        )
    }));
    let for_clusters = config.changed().into_iter().filter(|row| {
        row.name.starts_with("cluster-") && !config.cluster_enabled && options.sharding.is_none()
    });
    all.extend(
        for_clusters
            .map(|row| format!("`{}` is ignored: a group is not a cluster. Remove it.", row.name)),
    );
    all
}
