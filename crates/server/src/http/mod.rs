//! Connects a data node or a sentinel to the HTTP endpoint.

mod data;
mod queues;
pub mod sentinel;

use crate::io::worker::Shared;
use crate::sentinel::SharedMachine;
use config::{Config, TlsAuthClients};
use node::InfoAccess;
use std::sync::Arc;
use web::endpoint::{Denial, Login, Probe, Source};
use web::metrics::Metrics;

struct Process {
    shared: Arc<Shared>,
    sentinel: Option<Arc<SharedMachine>>,
}

/// The file descriptors that the endpoint may need.
pub fn descriptors(config: &Config) -> u64 {
    if config.http_port == 0 {
        0
    } else {
        (web::CONNECTIONS_MAX + config.http_bind.len() + 4) as u64
    }
}

/// Returns the probes and metrics, and serves them if `http-port` is set. Call it after the users are loaded.
pub fn start(
    shared: &Arc<Shared>,
    sentinel: Option<&Arc<SharedMachine>>,
) -> Result<Arc<dyn Source>, String> {
    let config = &shared.node.base.shared_settings().config;
    let source = Arc::new(Process { shared: Arc::clone(shared), sentinel: sentinel.cloned() });
    if config.http_port == 0 {
        return Ok(source);
    }
    let for_tls = Arc::clone(&shared.tls);
    let tls: web::TlsSource = Arc::new(move || for_tls.for_http());
    let listen = web::Listen {
        bind: config.http_bind.clone(),
        port: config.http_port,
        allowed_hosts: config.http_allowed_hosts.clone(),
        tls: config.http_tls.then_some(tls),
    };
    web::endpoint::start(listen, source.clone())?;
    let line = format!("The HTTP endpoint is listening on port {}", config.http_port);
    crate::log::write(crate::log::NOTICE, &line);
    Ok(source)
}

impl Source for Process {
    fn probe(&self, probe: Probe) -> Result<(), String> {
        match &self.sentinel {
            None => data::probe(&self.shared.node, probe),
            Some(machine) if probe == Probe::Ready => {
                sentinel::readiness(machine).map_err(Into::into)
            }
            Some(_) => Err("sentinel".into()),
        }
    }

    fn authorize(&self, peer: web::Peer, login: Option<&Login>) -> Result<(), Denial> {
        let node = &self.shared.node;
        let config = &node.base.shared_settings().config;
        let has_password = !node.access.default_user().rules().needs_no_password();
        if config.protected_mode && !has_password && !peer.is_local() {
            let why =
                "Protected mode admits only local clients. Set a password, or `protected-mode no`.";
            return Err(Denial::Forbidden(why.into()));
        }
        let certificate_is_login =
            config.port == 0 && config.tls_port != 0 && node.access.is_open();
        if config.tls_auth_clients == TlsAuthClients::Yes
            && (config.http_tls || certificate_is_login)
            && !peer.has_certificate
        {
            return Err(Denial::no_certificate());
        }
        let login = login.map(|login| (login.user.as_slice(), login.password.as_slice()));
        match node.info_access(&peer.addr.to_string(), login) {
            InfoAccess::Granted => Ok(()),
            InfoAccess::NeedsLogin => Err(Denial::Login),
            InfoAccess::Forbidden => Err(Denial::no_info_permission()),
        }
    }

    fn metrics(&self, user: &[u8], out: &mut Metrics) {
        let node = &self.shared.node;
        match &self.sentinel {
            None => data::metrics(node, user, out),
            Some(machine) => {
                out.add_status(&node.status(|_| true).sections, None);
                sentinel::metrics(machine, out);
            }
        }
    }

    fn is_ready(&self) -> Option<bool> {
        Some(self.probe(Probe::Ready).is_ok())
    }
}
