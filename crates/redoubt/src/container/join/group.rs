//! `REDOUBT_SENTINELS`: a data node takes its initial role from the sentinels.
//!
//! It waits for a majority and never falls back to a configured role, because a node that guesses
//! may start as a second master.

use super::{connection, retry};
use config::{Config, HostPort};
use server::log::{self, NOTICE};
use topology::{Address, Failure, Resolve, ask_all};

pub const VARIABLE: &str = "REDOUBT_SENTINELS";

/// Whom to ask.
pub struct Sentinels {
    pub addresses: Vec<Address>,
    pub master_name: String,
    pub password: Option<String>,
}

/// A sentinel's configuration epoch and master.
type Answer = Result<(u64, Address), String>;

/// Blocks until the sentinels name the master. `None` means that it is this node.
pub fn find_master(sentinels: &Sentinels, config: &Config) -> Result<Option<HostPort>, String> {
    if config.cluster_enabled || config.replicaof.is_some() {
        return Err(format!(
            "{VARIABLE} cannot be combined with cluster mode or a configured master."
        ));
    }
    let password = sentinels.password.as_deref().map(str::as_bytes);
    let options = connection(config, config.tls_replication, password)?;
    let ask = |address: &Address| {
        let link = options.log_in(address).map_err(Failure::from);
        match link.and_then(|mut link| topology::current_master(&mut link, &sentinels.master_name))
        {
            Ok((_, master)) => Ok((master.config_epoch, master.address)),
            Err(error) => Err(format!("{address}: {error}")),
        }
    };
    let addresses = || sentinels.addresses.iter().flat_map(Address::expand).collect::<Vec<_>>();
    let master = interruptible(|| retry(VARIABLE, || newest(&ask_all(&addresses(), ask))));
    let is_master = is_this_node(&master, config);
    let role = if is_master { "the master," } else { "a replica of" };
    log::write(NOTICE, &format!("{VARIABLE}: starting as {role} {master}"));
    Ok((!is_master).then_some(HostPort { host: master.host, port: master.port }))
}

/// The master of the highest epoch, if a majority has answered.
fn newest(answers: &[Answer]) -> Result<Address, String> {
    let errors: Vec<_> = answers.iter().filter_map(|answer| answer.clone().err()).collect();
    match answers.iter().flatten().max_by_key(|(config_epoch, _)| config_epoch) {
        Some((_, master)) if errors.len() * 2 < answers.len() => Ok(master.clone()),
        _ => Err(format!("waiting for a majority of the sentinels ({})", errors.join("; "))),
    }
}

fn is_this_node(master: &Address, config: &Config) -> bool {
    let port = match config.replica_announce_port {
        0 if config.tls_replication && config.tls_port != 0 => config.tls_port,
        0 => config.port,
        announced => announced,
    };
    let announced = config.replica_announce_ip.to_str();
    let is_name = |host: &str| !host.is_empty() && host.parse::<std::net::IpAddr>().is_err();
    // Two names are never compared by address: a cached record of the master may hold this node's.
    let is_local = || {
        master
            .resolve()
            .into_iter()
            .flatten()
            .any(|address| os::sys::is_local_address(address.ip()))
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

    fn at(host: &str) -> Address {
        Address::new(host, 6379)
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
        assert!(!is_this_node(&Address { port: 6380, ..at("node-1") }, &config));
    }
}
