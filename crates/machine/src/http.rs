//! One HTTP endpoint for the three roles and the console.

use crate::board::Board;
use crate::roles::Roles;
use crate::{Options, lock};
use group::verdict::{Severity, StandbyStatus, State, Status};
use group::wire::{Card, Roster, show_id, show_site};
use runtime::tls::Tls;
use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex};
use topology::Address;
use web::console::{Distant, History, Router};
use web::endpoint::{Denial, Login, Probe, Source};
use web::metrics::Metrics;

struct Endpoint {
    roles: Arc<Mutex<Roles>>,
    board: Arc<Mutex<Board>>,
    was_ready: AtomicBool,
}

/// Serves it if `http-port` is set.
pub fn start(
    options: &Options,
    console_port: u16,
    tls: &Arc<Tls>,
    roles: &Arc<Mutex<Roles>>,
    board: &Arc<Mutex<Board>>,
) -> Result<(), String> {
    let config = &options.config;
    if config.http_port == 0 {
        return Ok(());
    }
    let for_http = Arc::clone(tls);
    let listen = web::Listen {
        bind: config.http_bind.clone(),
        port: config.http_port,
        allowed_hosts: config.http_allowed_hosts.clone(),
        tls: config.http_tls.then(|| Arc::new(move || for_http.for_http()) as web::TlsSource),
    };
    // The console connects with this machine's certificate, which must not stand in for a login.
    let selects_user = config.tls_auth_clients_user != config::TlsClientUser::Off;
    let certificate_is_login = options.has_tls() && (options.password.is_none() || selects_user);
    let console = options.doctor.map(|doctor| {
        let history = History::open(&os::folder());
        history.problem().iter().for_each(|problem| runtime::log::warning(problem));
        lock(roles).history = Some(Arc::clone(&history));
        let [for_login, for_routers, for_sites] = [board; 3].map(Arc::clone);
        web::console::Target {
            // A blocked machine answers only on its Sentinel port.
            seeds: Vec::from_iter(
                BTreeSet::from([console_port, options.sentinel_port])
                    .into_iter()
                    .map(|port| options.local(port)),
            ),
            tls: options.connection(tls).tls,
            protected_mode: config.protected_mode || certificate_is_login,
            doctor,
            control: None,
            history,
            own_login: Box::new(move || lock(&for_login).login.clone().flatten()),
            routers: Box::new(move || routers(&lock(&for_routers).published.card)),
            distant: Distant::new(move |at| is_distant(&lock(&for_sites).published.card, at)),
        }
    });
    let endpoint =
        Endpoint { roles: Arc::clone(roles), board: Arc::clone(board), was_ready: false.into() };
    web::endpoint::start_with_console(listen, Arc::new(endpoint), console)?;
    runtime::log::notice(&format!("The HTTP endpoint is listening on port {}", config.http_port));
    Ok(())
}

fn is_distant(card: &Card, at: &Address) -> bool {
    let mut machines = card.roster.iter().flat_map(|roster| roster.active());
    machines.any(|it| {
        let has_port = [it.data_port, it.sentinel_port].contains(&at.port);
        it.site != card.me.site && it.host == at.host && has_port
    })
}

fn routers(card: &Card) -> Vec<Router> {
    let machines = card.roster.iter().flat_map(|roster| roster.active());
    let addresses =
        machines.filter(|it| !it.host.is_empty()).map(|it| Address::new(&it.host, it.port));
    addresses.map(|address| Router { name: None, address }).collect()
}

fn verdict_metrics(status: &Status, out: &mut Metrics) {
    out.gauge(
        "redoubt_group_machines",
        "Machines that the group counts on.",
        &[],
        status.machines as f64,
    );
    let help = "Whether any one machine may fail now, as far as this one can tell.";
    out.flag("redoubt_group_ok", help, &[], status.state == State::Ok);
    let series: BTreeSet<_> =
        status.findings.iter().map(|it| (it.severity, &it.code, it.machine)).collect();
    for (severity, code, machine) in series {
        let machine = machine.map(show_id).unwrap_or_default();
        let labels = [("level", severity.as_str()), ("code", code.as_str()), ("machine", &machine)];
        match severity {
            // Rules that take any finding for a fault must stay silent.
            Severity::Note => out.flag(
                "redoubt_group_note",
                "A note of `redoubt group status`.",
                &labels[1..],
                true,
            ),
            _ => out.flag(
                "redoubt_group_finding",
                "A finding of `redoubt group status`.",
                &labels,
                true,
            ),
        }
    }
    for StandbyStatus { machine, site, lag_ms } in &status.standbys {
        let labels = [("site", site.as_str()), ("machine", &show_id(*machine))];
        let help =
            "How far a machine of the standby site is behind. Missing while that is unknown.";
        if let Some(ms) = lag_ms {
            out.gauge("redoubt_group_standby_lag_seconds", help, &labels, *ms as f64 / 1000.0);
        }
    }
    let help = "Machines whose data differed from the master's when they were last compared.";
    out.gauge("redoubt_group_differing_copies", help, &[], status.differing_copies as f64);
    let help = "When all copies were last compared; 0 for never.";
    out.gauge(
        "redoubt_group_verified_timestamp_seconds",
        help,
        &[],
        (status.verified_at / 1000) as f64,
    );
}

fn shard_metrics(card: &Card, out: &mut Metrics) {
    let goal = card.roster.as_ref().and_then(Roster::goal);
    let Some((goal, report)) = goal.zip(card.health.shards.as_ref()) else { return };
    out.gauge(
        "redoubt_group_shards",
        "The number of shards that was asked for.",
        &[],
        goal.shards as f64,
    );
    out.flag(
        "redoubt_group_resizing",
        "Whether the group is still on its way there.",
        &[],
        !goal.is_reached,
    );
    let number = report.shard.unwrap_or_default().number();
    out.gauge("redoubt_group_shard", "This machine's shard; 0 for a spare.", &[], number.into());
    for (number, bytes) in &report.load.whole {
        let help = "The sampled size of a whole database on its master.";
        out.gauge(
            "redoubt_group_database_bytes",
            help,
            &[("db", &format!("db{number}"))],
            *bytes as f64,
        );
    }
}

impl Endpoint {
    fn data(&self) -> Option<Arc<dyn Source>> {
        lock(&self.roles).data.as_ref().map(|data| data.role().endpoint())
    }

    /// Adds the machine's conditions to its data node's answer.
    fn readiness(&self, data: Result<(), String>) -> Result<(), String> {
        let (health, is_isolated) = (&self.card().health, lock(&self.board).published.is_isolated);
        // A member that is taking over or stepping down still routes its clients.
        let is_changing_role = |why: &str| {
            matches!(why, "unconfirmed" | "not-appointed" | "catching-up")
                && health.is_member
                && self.was_ready.load(Relaxed)
        };
        let is_returning = |why: &str| {
            let sync = || lock(&self.roles).node().and_then(|node| node.ha().status().sync);
            why == "not-member" && sync().is_some_and(|it| it.is_returning)
        };
        let has_source = health.source.is_some();
        match data {
            // Its clients are served by the master, however far behind its own data is.
            _ if health.standby.is_some() => match () {
                () if lock(&self.roles).is_stopping => Err("shutting-down".into()),
                () if is_isolated || health.master.is_none() => Err("isolated".into()),
                () if !health.is_linked => Err("link-down".into()),
                () => Ok(()),
            },
            Err(why)
                if !is_changing_role(&why)
                    && !is_returning(&why)
                    && !has_source
                    && !health.is_spare() =>
            {
                Err(why)
            }
            _ if health.lacks_routes(lock(&self.roles).router.is_some()) => Err("no-shards".into()),
            _ if lock(&self.roles).is_stopping => Err("shutting-down".into()),
            _ if health.is_sync && health.awaits_seat() && !has_source => Err("not-voter".into()),
            _ if is_isolated => Err("isolated".into()),
            _ => Ok(()),
        }
    }

    fn card(&self) -> Arc<Card> {
        Arc::clone(&lock(&self.board).published.card)
    }
}

impl Source for Endpoint {
    fn probe(&self, probe: Probe) -> Result<(), String> {
        let mut answer = self.data().ok_or("no-group")?.probe(probe);
        if matches!(probe, Probe::Ready) {
            answer = self.readiness(answer);
            self.was_ready.store(answer.is_ok(), Relaxed);
            if answer.is_ok() {
                let now = crate::now();
                lock(&self.roles).ready_checks.note_pass(now);
            }
        }
        answer
    }

    /// A scrape is no load balancer's check, so it does not delay a planned stop.
    fn is_ready(&self) -> Option<bool> {
        Some(self.data().is_some_and(|data| self.readiness(data.probe(Probe::Ready)).is_ok()))
    }

    fn authorize(&self, peer: web::Peer, login: Option<&Login>) -> Result<(), Denial> {
        let unavailable = || Denial::Unavailable("This machine has no group yet.".into());
        self.data().ok_or_else(unavailable)?.authorize(peer, login)
    }

    fn metrics(&self, user: &[u8], out: &mut Metrics) {
        let (roles, card) = (lock(&self.roles).clone(), self.card());
        roles.data.iter().for_each(|data| data.role().endpoint().metrics(user, out));
        roles.sentinel.iter().for_each(|sentinel| sentinel.role().group_metrics(out));
        roles.router.iter().for_each(|router| router.role().endpoint().metrics(user, out));

        let help = "Whether this machine has the data and, in sync mode, a vote.";
        out.flag("redoubt_group_copy", help, &[], card.health.is_copy());
        let help = "Whether this machine is in the standby site.";
        let site = [("site", show_site(&card.me.site))];
        out.flag("redoubt_group_standby", help, &site, card.health.standby.is_some());
        verdict_metrics(&lock(&self.board).current_verdict(), out);
        shard_metrics(&card, out);
    }
}
