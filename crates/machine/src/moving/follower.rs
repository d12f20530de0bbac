//! Drives the [`Cutover`] of one machine: points its data node and router at the source, and later at the first master.

mod looks;

use super::access::Access;
use super::agent::{Agent, Job, News, position_of};
use super::settings::Password;
use super::source::{Connection, Report};
use crate::Options;
use crate::board::Event;
use crate::orders::Orders;
use group::controller::Command;
use group::cutover::{Cutover, Facts, Route, TIMEOUT_MS};
use group::formation::Formation;

use group::wire::{Attempt, Health, MACHINES_MIN, Mark, Progress, Saved};
use membership::Mandate;
use node::Node;
use os::mpsc::{Receiver, Sender, channel};
use router::{Detour, Router};
use runtime::tls::Tls;
use runtime::{Handle, log};
use server::data::Masters;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::SeqCst};
use stdx::MonoMs;
use topology::{Address, Guard, Login, Stage};

/// The pause between two looks at the source, and before an order is repeated.
const PERIOD_MS: u64 = 1000;

/// A master to follow, or none.
type Upstream = Option<(String, u16)>;

pub struct Follower {
    options: Arc<Options>,
    access: Access,
    data: Handle<server::data::Server>,
    jobs: Sender<Job>,
    news: Receiver<News>,
    /// `None` while a look is under way.
    look_at: Option<MonoMs>,
    report: Result<Report, String>,
    /// The source's process, once most machines have confirmed that no cutover has ended the move.
    process: Option<(SocketAddr, String)>,
    /// The run ID with which the former source was last seen to refuse writes.
    fenced_process: String,
    /// The ticket of the roster's attempt, and this process's part in it.
    cutover: Option<(u64, Cutover)>,
    route: Route,
    hurries_until: MonoMs,
    /// Whom the data node should follow, unless that is left to others.
    wanted: Option<Upstream>,
    orders: Orders,
    last_order: Option<(Upstream, MonoMs)>,
    has_first_master: bool,
    /// The source answers as a master, or a cutover has only just begun to hold the requests.
    is_routing: bool,
    progress: Progress,
    /// This machine's name for the source is known to mean the group's source.
    is_confirmed: bool,
    password: Password,
    /// The data node has the source's data.
    is_in_step: bool,
    /// Whether the first master has got this machine's scripts.
    has_sent_scripts: Option<Arc<AtomicBool>>,
    connection: topology::Options,
    events: Sender<Event>,
    /// What the others last heard at once.
    announced: ([bool; 5], u64),
}

impl Follower {
    pub fn start(
        options: &Arc<Options>,
        tls: &Arc<Tls>,
        access: Access,
        data: Handle<server::data::Server>,
        saved: &Saved,
        events: &Sender<Event>,
    ) -> Result<Follower, String> {
        let ((jobs, inbox), (outbox, news), wake) = (channel(), channel(), events.clone());
        let connection = Connection::new(Arc::clone(options), access.clone(), saved.id)
            .of_member(saved.source.known.clone());
        let names = [
            saved.roster.as_ref().and_then(|it| it.source()),
            saved.source.known.as_ref().map(|it| &it.server),
        ];
        let agent = Agent {
            options: Arc::clone(options),
            connection,
            data: data.clone(),
            comparison: Default::default(),
        };
        runtime::spawn("source", move || agent.run(&inbox, &outbox, &wake))?;
        let unasked = "It has not reached the source yet.".to_owned();
        Ok(Follower {
            is_confirmed: names[0].is_none() || names.contains(&Some(&access.server)),
            password: Password::default(),
            is_in_step: false,
            has_sent_scripts: None,
            connection: options.connection(tls),
            events: events.clone(),
            orders: Orders::new(
                options.local(options.data_port),
                options.connection(tls),
                events.clone(),
            ),
            options: Arc::clone(options),
            access,
            data,
            jobs,
            news,
            look_at: Some(MonoMs(0)),
            report: Err(unasked.clone()),
            process: None,
            fenced_process: String::new(),
            cutover: None,
            route: Route::Source,
            hurries_until: MonoMs(0),
            wanted: None,
            last_order: None,
            has_first_master: false,
            is_routing: false,
            progress: Progress { obstacle: Some(unasked), ..Progress::default() },
            announced: Default::default(),
        })
    }

    pub fn progress(&self) -> &Progress {
        &self.progress
    }

    /// Adds what the verdict needs.
    pub fn describe(&self, health: &mut Health) {
        health.source =
            self.is_routing.then(|| (self.access.server.host.clone(), self.access.server.port));
        health.follows_source = match self.route {
            Route::Source => self.is_in_step,
            _ => self.is_routing,
        };
    }

    /// Whether the cutover has promoted a machine.
    pub fn has_first_master(&self) -> bool {
        self.has_first_master
    }

    /// Whether clients wait for the next step.
    pub fn is_urgent(&self, now: MonoMs) -> bool {
        matches!(self.route, Route::Leaving | Route::Arriving) && now < self.hurries_until
    }

    fn node(&self) -> &Node {
        self.data.role().node()
    }

    fn upstream(&self) -> Upstream {
        crate::roles::upstream(self.node())
    }

    /// Begins an attempt, unless one is under way. If a machine is not ready, it is aborted from the start.
    pub fn begin(&self, ticket: u64, formation: &mut Formation) {
        let Some(roster) = &formation.saved().roster else { return };
        if roster.cutover.as_ref().is_some_and(|it| it.failure().is_none() || it.ticket == ticket)
            || self.route != Route::Source
        {
            return;
        }
        let obstacle = self.progress.obstacle.clone();
        let mark = obstacle.map_or(Mark::Asked, Mark::Abort);
        formation.note_cutover(&Attempt {
            serial: roster.cutover.as_ref().map_or(1, |it| it.serial.saturating_add(1)),
            ticket,
            run_id: self.process.clone().map(|it| it.1).unwrap_or_default(),
            marks: roster.active().map(|it| (it.id, mark.clone())).collect(),
            first: (0, formation.me().id),
            ..Attempt::default()
        });
    }

    /// Begins a takeover, in place of any attempt that is stuck. If that one is committed, the source is out of use and no vote is needed.
    pub fn take_over(&self, ticket: u64, voters: usize, formation: &mut Formation) {
        let Some(roster) = formation.saved().roster.as_ref().filter(|it| it.awaits_origin()) else {
            return;
        };
        if roster.cutover.as_ref().is_some_and(|it| it.ticket == ticket)
            || formation.member_cards().len() + 1 != voters
        {
            return;
        }
        let (me, mark) =
            (formation.me().id, if roster.follows_source() { Mark::Asked } else { Mark::Commit });
        let voters = formation.member_cards().into_iter().map(|card| card.me.id).chain([me]);
        let attempt = Attempt {
            serial: roster.cutover.as_ref().map_or(1, |it| it.serial.saturating_add(1)),
            ticket,
            marks: voters.map(|id| (id, mark.clone())).collect(),
            first: (0, me),
            is_takeover: true,
            ..Attempt::default()
        };
        formation.note_cutover(&attempt);
    }

    /// Decides whom the data node may follow, and whether it may write the first record. That must be in force before the step.
    pub fn prepare(&mut self, now: MonoMs, formation: &Formation) -> (Masters, Mandate) {
        let Some(roster) = &formation.saved().roster else {
            return (Masters::None, Mandate::Withheld);
        };
        roster.cutover.iter().for_each(|attempt| self.follow_attempt(now, attempt, formation));
        // By address, because the name may come to mean the group.
        let address = formation.saved().source.known.as_ref().and_then(|it| it.address);
        let name = (self.access.server.host.clone(), self.access.server.port);
        let source = address.map_or(name, |at| (at.ip().to_string(), at.port()));
        let (cards, me) = (formation.member_cards(), formation.me().id);
        let first = formation.first_master().map(|first| first.id);
        let leads = first == Some(me) && self.progress.is_complete;
        let master = cards.iter().find(|card| match roster.is_established {
            true => card.health.is_serving(),
            false => {
                Some(card.me.id) == first
                    && card.health.is_master
                    && card.moving.as_ref().is_some_and(|it| it.is_complete)
            }
        });
        let master = master.map(|card| card.me.data_address());
        self.has_first_master = master.is_some() || (leads && self.upstream().is_none());
        let (wanted, masters, mandate) = if self.route == Route::Source && self.process.is_some() {
            let [user, password] = crate::roles::login_words(self.access.login.clone());
            self.node().set_own_login(user.as_bytes(), password.as_bytes());
            (
                Some(Some(source.clone())),
                Masters::Source(source, self.access.server.host.clone(), self.access.tls.clone()),
                Mandate::Withheld,
            )
        } else if roster.is_established && self.upstream() != Some(source) {
            (None, Masters::Any, Mandate::Usual)
        } else if leads {
            let least = if roster.has_taken_over() { 1 } else { roster.active().count() / 2 + 1 };
            let voters = (cards.len() + 1).min(MACHINES_MIN).max(least);
            let is_monitored = formation.health().master.is_some();
            (
                Some(None),
                Masters::None,
                if is_monitored { Mandate::Granted { voters } } else { Mandate::Withheld },
            )
        } else {
            (
                master.clone().map(Some),
                master.map_or(Masters::None, Masters::Only),
                Mandate::Withheld,
            )
        };
        self.wanted = wanted;
        (masters, mandate)
    }

    fn follow_attempt(&mut self, now: MonoMs, attempt: &Attempt, formation: &Formation) {
        if self.cutover.as_ref().is_none_or(|it| it.0 != attempt.ticket) {
            self.cutover = Some((attempt.ticket, Cutover::new(now, formation.me().id)));
            self.hurries_until = now + TIMEOUT_MS;
        }
        let Some((_, cutover)) = &self.cutover else { return };
        self.progress.is_complete = cutover.is_complete(attempt, &self.facts(formation, false));
        let (route, server) = (cutover.route(attempt), &self.access.server);
        match (std::mem::replace(&mut self.route, route), route) {
            (Route::Source, Route::Leaving) => {
                log::notice(&format!("Holding requests for the cutover from {server}"))
            }
            (Route::Leaving, Route::Source) => log::warning(&format!(
                "The cutover was aborted, and requests go to {server} again. {}",
                topology::printable(attempt.failure().unwrap_or_default())
            )),
            (Route::Leaving | Route::Arriving, Route::Group) => {
                log::notice("The cutover is complete")
            }
            _ => {}
        }
    }

    fn facts(&self, formation: &Formation, is_settled: bool) -> Facts {
        let (node, cards, me) = (self.node(), formation.member_cards(), formation.me().id);
        let views = || cards.iter().filter_map(|card| Some((card.me.id, card.moving.as_ref()?)));
        let mut healths = cards.iter().map(|card| &card.health).chain([formation.health()]);
        Facts {
            heard: cards.iter().map(|card| card.me.id).chain([me]).collect(),
            complete: views()
                .chain([(me, &self.progress)])
                .filter(|it| it.1.is_complete)
                .map(|it| it.0)
                .collect(),
            have_others_arrived: views().all(|(_, view)| view.has_arrived),
            position: (!node.storage.persistence.is_loading()).then(|| position_of(node)),
            incarnation: node.ha.repl().link().incarnation(),
            is_linked: node.ha.repl().is_link_up(),
            settled: is_settled.then_some(self.route),
            is_established: formation.saved().roster.as_ref().is_some_and(|it| it.is_established),
            copies: healths.find(|it| it.is_serving()).map(|it| it.copies as usize),
        }
    }

    /// An error is why the machine must exit.
    pub fn step(
        &mut self,
        now: MonoMs,
        formation: &mut Formation,
        router: &Router,
    ) -> Result<(), String> {
        self.take_news(now, formation, router)?;
        let (steering, detour) = (router.steering(), self.detour(formation));
        let is_waiting_for_scripts = self.send_scripts(&detour, formation, router);
        steering.set(detour);
        self.order_data_node(now, formation);
        let attempt = formation.saved().roster.as_ref().and_then(|it| it.cutover.clone());
        let facts = self.facts(formation, steering.is_settled() && !is_waiting_for_scripts);
        if let Some((mut attempt, (_, cutover))) =
            attempt.filter(|it| !it.is_over).zip(self.cutover.as_mut())
        {
            if let Some(task) = cutover.step(now, &mut attempt, &facts) {
                _ = self.jobs.send(Job::Run(task, attempt.clone().into()));
            }
            self.progress.has_arrived = cutover.has_arrived();
            formation.note_cutover(&attempt);
        }
        if !self.is_urgent(now) && self.look_at.take_if(|at| *at <= now).is_some() {
            _ = self
                .jobs
                .send(Job::Look { copies_users: self.route == Route::Source && self.is_confirmed });
        }
        if self.route == Route::Group {
            self.node().keyspace.module_writes().stop();
        }
        let has_source =
            self.report.as_ref().is_ok_and(|it| it.info.is_master()) && self.process.is_some();
        self.is_routing = (self.route == Route::Source && has_source) || self.is_urgent(now);
        let obstacle = (self.route != Route::Group).then(|| self.obstacle()).flatten();
        self.is_in_step = obstacle.is_none();
        self.progress.obstacle = obstacle;
        self.progress.history = position_of(self.node()).replid;
        let (Progress { is_complete, has_arrived, obstacle, .. }, health) =
            (&self.progress, formation.health());
        let state = (
            [*is_complete, *has_arrived, obstacle.is_none(), health.is_master, health.is_serving()],
            health.copies,
        );
        if std::mem::replace(&mut self.announced, state) != state {
            formation.announce();
        }
        Ok(())
    }

    /// True until the first master has them.
    fn send_scripts(&mut self, detour: &Detour, formation: &Formation, router: &Router) -> bool {
        let Some((master, _)) =
            detour.master.as_ref().filter(|_| detour.source.is_none() && self.process.is_some())
        else {
            return false;
        };
        !self
            .has_sent_scripts
            .get_or_insert_with(|| {
                let connection = topology::Options {
                    login: Some(crate::file::login(formation.saved())),
                    ..self.connection.clone()
                };
                super::scripts::load(router.scripts(), *master, connection, self.events.clone())
            })
            .load(SeqCst)
    }

    /// How the router treats logins while it leads to the source.
    fn guard(&self) -> Guard {
        let stand_in = match self.password {
            Password::Valid => None,
            Password::Needless => {
                Some(Login { user: Some("default".into()), password: b"none".into() })
            }
            Password::Unknown => self.access.login.clone(),
        };
        Guard { own: self.options.admin_login(), stand_in }
    }

    fn detour(&self, formation: &Formation) -> Detour {
        let stage = match self.route {
            Route::Source | Route::Group => Stage::Serving,
            Route::Leaving => Stage::Leaving,
            Route::Arriving => Stage::Arriving,
        };
        if matches!(self.route, Route::Source | Route::Leaving) {
            let (host, tls) = (self.access.server.host.clone(), self.access.tls.clone());
            return Detour {
                stage,
                master: self.process.clone(),
                source: Some((host, tls)),
                guard: Some(Arc::new(self.guard())),
            };
        }
        let others = formation.member_cards().into_iter().map(|card| (&card.me, &card.health));
        let master = others
            .chain([(formation.me(), formation.health())])
            .find(|(_, health)| health.is_serving());
        let master = master.and_then(|(it, health)| {
            Some((Address::new(&it.host, it.data_port).literal()?, health.run_id.clone()))
        });
        Detour { stage, master, source: None, guard: None }
    }

    fn order_data_node(&mut self, now: MonoMs, formation: &Formation) {
        let Some(wanted) = self.wanted.clone().filter(|wanted| *wanted != self.upstream()) else {
            return;
        };
        let is_early = self
            .last_order
            .as_ref()
            .is_some_and(|(last, at)| *last == wanted && now.since(*at) < PERIOD_MS);
        if !is_early && !self.orders.is_busy() && !self.node().storage.persistence.is_loading() {
            self.last_order = Some((wanted.clone(), now));
            self.orders.send(
                crate::file::login(formation.saved()),
                self.node(),
                Command::Follow(wanted),
            );
        }
    }
}
