//! The router's metrics and probes. It has no users of its own, so a master checks the logins.

use super::credentials::tls_settings;
use super::discovery::Discovery;
use super::lock;
use crate::options::Options;
use crate::stats::Stats;
use std::sync::{Arc, Mutex};
use web::endpoint::{Denial, Login, Probe, Source, check_login};
use web::metrics::Metrics;

const ACCEPTED_MAX: usize = 16;

struct Endpoint {
    discovery: Arc<Discovery>,
    stats: Arc<Stats>,
    is_protected: bool,
    /// The latest accepted logins, each with whether protected mode applied. They stay valid while no master can be asked, which is
    /// when the metrics matter most.
    accepted: Mutex<Vec<(Option<Login>, bool)>>,
}

pub fn start(
    options: &Options,
    discovery: Arc<Discovery>,
    stats: Arc<Stats>,
) -> Result<(), String> {
    let bind = match [&options.http_bind, &options.bind].into_iter().find(|ips| !ips.is_empty()) {
        Some(ips) => ips.iter().map(ToString::to_string).collect(),
        None => vec!["*".into(), "-::*".into()],
    };
    let tls = options.http_tls.then(|| tls_settings(options, tls::ClientAuth::No)).transpose()?;
    let tls = tls.map(|tls| Arc::new(move || Some(tls.server.clone())) as web::TlsSource);
    let listen = web::Listen {
        bind,
        port: options.http_port,
        allowed_hosts: options.http_allowed_hosts.clone(),
        tls,
    };
    let endpoint = Endpoint {
        discovery,
        stats,
        is_protected: options.protected_mode,
        accepted: Mutex::default(),
    };
    web::endpoint::start(listen, Arc::new(endpoint))
}

impl Endpoint {
    fn ask_master(&self, login: Option<&Login>, is_guarded: bool) -> Result<(), Denial> {
        let masters: Vec<_> = self.discovery.topology().live_masters().take(2).collect();
        let unavailable = |_| Denial::Unavailable("No master could check the login.".into());
        let (mut client, _) = self.discovery.connect(&masters[..]).map_err(unavailable)?;
        if is_guarded && !client.call(&["HELLO", "2"]).map_err(unavailable)?.is_error("NOAUTH") {
            let why = "The router is running in protected mode and the nodes need no password.";
            return Err(Denial::Forbidden(why.into()));
        }
        check_login(&mut client, login)
    }
}

impl Source for Endpoint {
    fn probe(&self, probe: Probe) -> Result<(), String> {
        let topology = self.discovery.topology();
        match probe {
            // It stays ready during a failover: that is when it holds requests.
            Probe::Ready if !topology.masters().is_empty() => Ok(()),
            Probe::Master if topology.is_up() => Ok(()),
            Probe::Ready | Probe::Master => Err("no master".into()),
            Probe::Replica => Err("router".into()),
        }
    }

    fn authorize(&self, peer: web::Peer, login: Option<&Login>) -> Result<(), Denial> {
        let request = (login.cloned(), self.is_protected && !peer.is_local());
        let verdict = self.ask_master(login, request.1);
        let mut accepted = lock(&self.accepted);
        if matches!(verdict, Err(Denial::Unavailable(_))) && accepted.contains(&request) {
            return Ok(());
        }
        accepted.retain(|other| *other != request);
        if verdict.is_ok() {
            accepted.insert(0, request);
            accepted.truncate(ACCEPTED_MAX);
        }
        verdict
    }

    fn metrics(&self, out: &mut Metrics) {
        let (stats, is_up) = (&self.stats, self.discovery.topology().is_up());
        for (name, help, value) in [
            ("master_up", "Whether every master is known and none is reported down", is_up.into()),
            ("clients", "Connected clients", stats.clients.get()),
            ("buffered_bytes", "Requests and replies in the buffers", stats.buffered_bytes.get()),
        ] {
            out.gauge(&format!("redoubt_router_{name}"), help, &[], value as f64);
        }
        for (name, help, number) in [
            ("requests", "Commands from clients", &stats.requests),
            ("replays", "Requests that were sent again", &stats.replays),
            ("timeouts", "Requests that reached the hold timeout", &stats.timeouts),
            (
                "unknown_outcomes",
                "Disconnects because a write may have run",
                &stats.unknown_outcomes,
            ),
            ("limit_closes", "Clients refused or disconnected by a limit", &stats.limit_closes),
            ("tunnels", "Connections that became tied to one master", &stats.tunnels),
            ("master_changes", "Masters that were replaced or removed", &stats.master_changes),
        ] {
            out.counter(&format!("redoubt_router_{name}_total"), help, &[], number.get() as f64);
        }
    }
}
