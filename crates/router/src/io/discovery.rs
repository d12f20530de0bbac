//! Starts the search for masters, and logs its problems.

use super::credentials::Credentials;
use super::log;
use crate::options::Options;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use topology::{Address, Failure, Notice, Target, Tls, Topology, Watcher};

/// A sentinel may delay its answer for a second during a failover.
const TIMEOUT: Duration = Duration::from_secs(2);

/// `publish` gets each new topology, in order.
pub fn start(
    options: &Options,
    credentials: Credentials,
    publish: impl Fn(Topology) + Send + Sync + 'static,
) -> io::Result<Arc<Watcher>> {
    let (target, seeds) = match options.cluster.is_empty() {
        true => (Target::Group(options.master.clone()), &options.sentinel),
        false => (Target::Cluster, &options.cluster),
    };
    let seeds = seeds.iter().map(|(host, port)| Address::new(host, *port)).collect();
    let steering = credentials.steering;
    steering.publish_to(publish);
    let tls: Tls = Arc::new(move |host| credentials.tls.connect(host));
    let connection = topology::Options {
        login: credentials.login,
        proofs: credentials.proofs,
        is_strict: true,
        tls: options.tls_upstream.then_some(tls),
        timeout: TIMEOUT,
        ..Default::default()
    };
    let is_embedded = options.is_embedded;
    let watcher = Watcher::start(target, seeds, connection, move |notice| match notice {
        Notice::Changed(topology) => steering.discover(topology),
        _ if steering.is_active() => {}
        Notice::Recovered(source) => log::notice(&format!("{source} answers again")),
        Notice::Failed(source, failure) => {
            // The machines learn each other's logins while one joins, and the group's status reports a lasting refusal.
            let is_routine =
                is_embedded && matches!(failure, Failure::Denied(_) | Failure::Untrusted);
            let level = if is_routine { log::VERBOSE } else { log::WARNING };
            log::write(
                level,
                &format!("Cannot learn the master from {source}: {}", explain(&failure)),
            )
        }
    })?;
    let own = Arc::clone(&watcher);
    runtime::Instance::current().on_end(move || own.stop());
    Ok(watcher)
}

fn explain(failure: &Failure) -> String {
    match failure {
        Failure::Denied(text) if text.starts_with("NOAUTH") => {
            format!("{text} Set REDOUBT_ROUTER_PASSWORD.")
        }
        Failure::Denied(text) if text.starts_with("WRONGPASS") => {
            "it rejects REDOUBT_ROUTER_USER or REDOUBT_ROUTER_PASSWORD".into()
        }
        other => other.to_string(),
    }
}
