//! `REDOUBT_SENTINELS`: a data node takes its initial role from the sentinels.
//!
//! It waits for a majority and never falls back to a configured role, because a node that guesses
//! may start as a second master.

use super::{Dialer, ask_all, retry, show};
use config::{Config, HostPort};
use server::log::{self, NOTICE};
use std::net::ToSocketAddrs;

pub const VARIABLE: &str = "REDOUBT_SENTINELS";

/// Whom to ask.
pub struct Sentinels {
    pub addresses: Vec<HostPort>,
    pub master_name: String,
    pub password: Option<String>,
}

/// A sentinel's configuration epoch and master.
type Answer = Result<(u64, HostPort), String>;

/// Blocks until the sentinels name the master. `None` means that it is this node.
pub fn find_master(sentinels: &Sentinels, config: &Config) -> Result<Option<HostPort>, String> {
    if config.cluster_enabled || config.replicaof.is_some() {
        return Err(format!(
            "{VARIABLE} cannot be combined with cluster mode or a configured master."
        ));
    }
    let login = sentinels.password.iter().map(|password| password.clone().into_bytes()).collect();
    let dialer = Dialer::new(config, config.tls_replication, login)?;
    let ask = |address: &HostPort| {
        let reply = dialer.call(address, &["SENTINEL", "MASTER", &sentinels.master_name])?;
        read_answer(&reply).ok_or_else(|| format!("{}: unexpected reply", show(address)))
    };
    let master = interruptible(|| retry(VARIABLE, || newest(&ask_all(&sentinels.addresses, ask))));
    let is_master = is_this_node(&master, config);
    let role = if is_master { "the master," } else { "a replica of" };
    log::write(NOTICE, &format!("{VARIABLE}: starting as {role} {}", show(&master)));
    Ok((!is_master).then_some(master))
}

fn read_answer(reply: &resp::Value) -> Option<(u64, HostPort)> {
    let field = |name| {
        reply.as_array()?.chunks_exact(2).find(|pair| pair[0].as_str() == Some(name))?[1].as_str()
    };
    let master = HostPort { host: field("ip")?.into(), port: field("port")?.parse().ok()? };
    Some((field("config-epoch")?.parse().ok()?, master))
}

/// The master of the highest epoch, if a majority has answered.
fn newest(answers: &[Answer]) -> Result<HostPort, String> {
    let errors: Vec<_> = answers.iter().filter_map(|answer| answer.clone().err()).collect();
    match answers.iter().flatten().max_by_key(|(config_epoch, _)| config_epoch) {
        Some((_, master)) if errors.len() * 2 < answers.len() => Ok(master.clone()),
        _ => Err(format!("waiting for a majority of the sentinels ({})", errors.join("; "))),
    }
}

fn is_this_node(master: &HostPort, config: &Config) -> bool {
    let port = match config.replica_announce_port {
        0 if config.tls_replication && config.tls_port != 0 => config.tls_port,
        0 => config.port,
        announced => announced,
    };
    let announced = config.replica_announce_ip.to_str();
    let is_name = |host: &str| !host.is_empty() && host.parse::<std::net::IpAddr>().is_err();
    // Two names are never compared by address: a cached record of the master may hold this node's.
    let is_local = || {
        let mut addresses = (master.host.as_str(), port).to_socket_addrs().into_iter().flatten();
        addresses.any(|address| os::sys::is_local_address(address.ip()))
    };
    master.port == port
        && (master.host.eq_ignore_ascii_case(&announced)
            || !(is_name(&master.host) && is_name(&announced)) && is_local())
}

/// Lets SIGTERM and SIGINT end the process during `wait`. Process 1 ignores them without a handler.
fn interruptible<T>(wait: impl FnOnce() -> T) -> T {
    extern "C" fn exit(_: libc::c_int) {
        // SAFETY: `_exit` is async-signal-safe.
        unsafe { libc::_exit(0) }
    }
    let install = |handler| {
        for signal in [libc::SIGTERM, libc::SIGINT] {
            // SAFETY: the handler is `exit` or the default, and the server has installed none yet.
            unsafe { libc::signal(signal, handler) };
        }
    };
    install(exit as *const () as libc::sighandler_t);
    let value = wait();
    install(libc::SIG_DFL);
    value
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(host: &str) -> HostPort {
        HostPort { host: host.into(), port: 6379 }
    }

    #[test]
    fn the_highest_epoch_of_a_majority_wins() {
        let (old, new, down) = (|| Ok((0, at("a"))), || Ok((3, at("b"))), || Err("down".into()));
        assert_eq!(newest(&[old(), new(), old()]), Ok(at("b")));
        assert_eq!(newest(&[down(), old(), old()]), Ok(at("a")));
        assert!(newest(&[new(), down(), down()]).is_err());
        assert!(newest(&[new(), new(), down(), down()]).is_err());
    }

    #[test]
    fn another_name_for_a_local_address_is_another_node() {
        let mut config = Config::default();
        assert!(is_this_node(&at("localhost"), &config));
        config.replica_announce_ip = "node-1".into();
        assert!(is_this_node(&at("node-1"), &config));
        assert!(!is_this_node(&at("localhost"), &config));
        assert!(!is_this_node(&HostPort { port: 6380, ..at("node-1") }, &config));
    }
}
