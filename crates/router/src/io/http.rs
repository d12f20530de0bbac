//! The router's metrics and probes. It has no users of its own, so a master checks the logins.

use super::credentials::Credentials;
use super::loops::Loops;
use crate::lock;
use crate::options::{Options, bind_words};
use std::sync::{Arc, Mutex};
use topology::{Health, Watcher};
use web::endpoint::{Denial, Login, Probe, Source, check_login};
use web::metrics::Metrics;

const ACCEPTED_MAX: usize = 16;

pub struct Endpoint {
    discovery: Arc<Watcher>,
    steering: Arc<super::Steering>,
    loops: Arc<Loops>,
    options: Arc<Options>,
    /// The latest accepted logins, each with whether the nodes had to need a password. They stay valid while no master can be asked, which is
    /// when the metrics matter most.
    accepted: Mutex<Vec<(Option<Login>, bool)>>,
}

/// Serves the endpoint if `--http-port` is set.
pub fn start(
    options: &Arc<Options>,
    credentials: &Credentials,
    discovery: Arc<Watcher>,
    loops: Arc<Loops>,
) -> Result<Arc<Endpoint>, String> {
    let tls = Arc::clone(&credentials.tls);
    let listen = web::Listen {
        bind: bind_words(if options.http_bind.is_empty() {
            &options.bind
        } else {
            &options.http_bind
        }),
        port: options.http_port,
        allowed_hosts: options.http_allowed_hosts.clone(),
        tls: options.http_tls.then(|| Arc::new(move || tls.for_http()) as web::TlsSource),
    };
    let options = Arc::clone(options);
    let steering = Arc::clone(&credentials.steering);
    let endpoint =
        Arc::new(Endpoint { steering, discovery, loops, options, accepted: Mutex::default() });
    if listen.port != 0 {
        web::endpoint::start(listen, endpoint.clone())?;
    }
    Ok(endpoint)
}

impl Endpoint {
    /// `if_open` is the verdict if the nodes need no password.
    fn ask_master(&self, login: Option<&Login>, if_open: Option<Denial>) -> Result<(), Denial> {
        let (topology, options) = (self.steering.topology(), self.discovery.options());
        let unavailable = || Denial::Unavailable("No master could check the login.".into());
        let connect = |master: std::net::SocketAddr| {
            let (mut client, _) = options.connect(&master.into()).ok()?;
            if let Some(own) = options.login.as_ref().filter(|_| options.proofs.are_required()) {
                options.proofs.ask(&mut client, own).ok().filter(proof::Verdict::is_proven)?;
            }
            let ids = topology.ids(master).collect::<Vec<_>>().join(",");
            let reply = client.call(&["HELLO", "2", "EXPECT", &ids]).ok()?;
            (ids.is_empty() || !reply.is_error("WRONGNODE")).then_some(client)
        };
        let mut client =
            topology.live_masters().take(2).find_map(connect).ok_or_else(unavailable)?;
        if let Some(denial) = if_open
            && !client.call(&["HELLO", "2"]).map_err(|_| unavailable())?.is_error("NOAUTH")
        {
            return Err(denial);
        }
        check_login(&mut client, login)
    }
}

impl Source for Endpoint {
    fn probe(&self, probe: Probe) -> Result<(), String> {
        let topology = self.steering.topology();
        match probe {
            // It stays ready during a failover: that is when it holds requests.
            Probe::Ready if !topology.masters().is_empty() => Ok(()),
            Probe::Master if topology.health() == Health::Up => Ok(()),
            Probe::Master if topology.health() == Health::NoSource => Err("no source".into()),
            Probe::Ready | Probe::Master => Err("no master".into()),
            Probe::Replica => Err("router".into()),
        }
    }

    fn authorize(&self, peer: web::Peer, login: Option<&Login>) -> Result<(), Denial> {
        let options = &self.options;
        let lacks_certificate =
            options.client_auth() == tls::ClientAuth::Required && !peer.has_certificate;
        let if_open = if lacks_certificate && options.http_tls {
            return Err(Denial::no_certificate());
        } else if options.protected_mode && !peer.is_local() {
            let why = "The router is running in protected mode and the nodes need no password.";
            Some(Denial::Forbidden(why.into()))
        } else {
            // Certificates are then the only login.
            (lacks_certificate && options.port == 0).then(Denial::no_certificate)
        };
        let request = (login.cloned(), if_open.is_some());
        let verdict = self.ask_master(login, if_open);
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

    fn metrics(&self, _: &[u8], out: &mut Metrics) {
        let (loops, health) = (&self.loops, self.steering.topology().health());
        let (is_up, has_source) = (health == Health::Up, health != Health::NoSource);
        for (name, help, value) in [
            ("master_up", "Whether every master is known and none is reported down", is_up.into()),
            ("source_up", "Whether a sentinel or cluster node answers", has_source.into()),
            ("clients", "Connected clients", loops.clients()),
            (
                "buffered_bytes",
                "Requests and replies in the buffers",
                loops.total(|it| &it.buffered_bytes),
            ),
        ] {
            out.gauge(&format!("redoubt_router_{name}"), help, &[], value as f64);
        }
        for (name, help, number) in [
            ("requests", "Commands from clients", loops.total(|it| &it.requests)),
            ("replays", "Requests that were sent again", loops.total(|it| &it.replays)),
            ("timeouts", "Requests that reached the hold timeout", loops.total(|it| &it.timeouts)),
            (
                "unknown_outcomes",
                "Disconnects because a write may have run",
                loops.total(|it| &it.unknown_outcomes),
            ),
            ("resumes", "Sessions resumed after a lost link", loops.total(|it| &it.resumes)),
            (
                "recovered_replies",
                "Requests answered from a resumed session",
                loops.total(|it| &it.recovered_replies),
            ),
            (
                "unprotected_writes",
                "Writes sent although their node refused a session",
                loops.total(|it| &it.unprotected_writes),
            ),
            (
                "subscriber_resumes",
                "Subscribers resumed without a gap",
                loops.total(|it| &it.subscriber_resumes),
            ),
            (
                "subscriber_gaps",
                "Times that a subscriber may have missed a message",
                loops.total(|it| &it.subscriber_gaps),
            ),
            (
                "lost_watches",
                "Transactions aborted because their WATCH could not be restored",
                loops.total(|it| &it.lost_watches),
            ),
            (
                "limit_closes",
                "Clients refused or disconnected by a limit",
                loops.total(|it| &it.limit_closes),
            ),
            (
                "tunnels",
                "Connections that became tied to one master",
                loops.total(|it| &it.tunnels),
            ),
            (
                "master_changes",
                "Masters that were replaced or removed",
                loops.total(|it| &it.master_changes),
            ),
        ] {
            out.counter(&format!("redoubt_router_{name}_total"), help, &[], number as f64);
        }
    }
}
