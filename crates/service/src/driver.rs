//! The thread that runs [`Formation`]: it saves the machine's file, shows its card, and starts and stops the roles.

use crate::adapter::{self, Adapter};
use crate::contact::{self, Caller};
use crate::disk::DiskProbe;
use crate::file::{self};
use crate::logging::VerdictLog;
use crate::moving::{self, Moving};
use crate::observe::{Observer, PeerClock};
use crate::orders::Orders;
use crate::origin::Source;
use crate::repair::Repair;
use crate::roles::{self, Roles};
use crate::{EXIT_BAD_INPUT, Options, http, lock, logins};
use group::controller::{Action, ClusterAction, Readings, Response, SentinelAction, Steps, Upkeep};
use group::formation::{Answer, Formation, Input, Settings};
use group::verdict::{self, State, Status};
use group::verify::{self, Verifier};
use group::wire::{
    Card, Code, Health, Id, LOGIN_IN_DOUBT, Local, Machine, NO_PASSWORD, Place, Request, Roster,
    Saved, Sharding, User, is_login_name, show_id,
};
use os::mpsc::{Receiver, Sender, channel};
use os::time::Duration;
use runtime::tls::Tls;
use runtime::{Handle, Instance, Role, Signal, log};
use server::data::damage::Damage;
use server::data::{random_hex, random_seed};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use stdx::MonoMs;
use topology::{Address, Login};

/// The pause between two steps while the machine is not a copy, and once it is.
const BUSY: Duration = Duration::from_millis(50);
const IDLE: Duration = Duration::from_millis(200);
/// The same while a cutover holds the clients.
const URGENT: Duration = Duration::from_millis(5);
/// A problem is logged once it has lasted this long, and again at this pace.
const PROBLEM_MS: u64 = 2500;
const REPEAT_MS: u64 = 60_000;
/// The pause after a failed save.
const RETRY_MS: u64 = 500;

pub enum Event {
    Input(Input),
    UsersChanged,
    /// Another thread has left a result.
    Wake,
    Clock(Id, PeerClock),
    /// The data node cannot load these files, and waits until it is told that they are gone.
    Damaged(Damage, Sender<()>),
    Stop(Signal),
    RoleEnded,
}

/// What the other threads read.
#[derive(Default)]
pub struct Board {
    pub card: Arc<Card>,
    users: Arc<Vec<User>>,
    /// See [`Formation::contacts`].
    pub gets_password: Vec<Address>,
    /// See [`Saved::logins`].
    pub own_logins: Vec<Login>,
    /// How a tool logs in, once the roles run.
    pub login: Option<Option<Login>>,
    /// See [`View::is_isolated`].
    pub is_isolated: bool,
    verdict: Status,
    disk: DiskProbe,
}

/// A hung disk may stop the driver before it can publish that, so readers look at the disk themselves.
impl Board {
    pub fn current_card(&self) -> Arc<Card> {
        let mut card = Arc::clone(&self.card);
        if self.disk.hangs() {
            Arc::make_mut(&mut card).health.vitals.get_or_insert_default().disk_error =
                self.disk.error();
        }
        card
    }

    pub fn current_verdict(&self) -> Status {
        verdict::with_disk_error(self.verdict.clone(), &self.current_card())
    }
}

/// A running machine.
pub struct Service {
    options: Arc<Options>,
    tls: Arc<Tls>,
    roles: Arc<Mutex<Roles>>,
    board: Arc<Mutex<Board>>,
    events: Sender<Event>,
}

impl Service {
    /// What it tells the others.
    pub fn card(&self) -> Arc<Card> {
        lock(&self.board).current_card()
    }

    /// How the group stands, as far as this machine can tell.
    pub fn verdict(&self) -> Status {
        lock(&self.board).current_verdict()
    }

    /// Why it has given up, if it has.
    pub fn failure(&self) -> Option<String> {
        lock(&self.roles).failure.clone()
    }

    /// Its data node, once it has a group.
    pub fn node(&self) -> Option<Arc<node::Node>> {
        lock(&self.roles).data.as_ref().map(|data| Arc::clone(data.role().node()))
    }

    /// Notes that the file of `--from` has been written into the shards.
    pub fn note_filled(&self) {
        let change = self.options.sharding.clone().map(|it| Sharding { is_filled: true, ..it });
        change
            .into_iter()
            .for_each(|it| _ = self.events.send(Event::Input(Input::Request(Request::Amend(it)))));
    }

    /// How a tool of this machine reaches the whole group, once there is one.
    pub fn access(&self) -> Option<(Local, Option<Login>)> {
        Some((local(&self.options), lock(&self.board).login.clone()?))
    }
}

impl Role for Service {
    fn signal(&self, signal: Signal) {
        let roles = lock(&self.roles).clone();
        match signal {
            Signal::Interrupt if roles.is_stopping => {
                log::warning("You insist... exiting now.");
                runtime::end(1);
            }
            Signal::Terminate | Signal::Interrupt => _ = self.events.send(Event::Stop(signal)),
            Signal::Reload => {
                server::io::tls::reload(&self.tls, &self.options.config);
                roles.signal(signal);
            }
            Signal::ChildExited => roles.signal(signal),
        }
    }
}

fn local(options: &Options) -> Local {
    let Address { host, port } = options.local(options.sentinel_port);
    Local { host, port, tls_args: options.tls_args() }
}

pub(crate) fn now() -> MonoMs {
    MonoMs(os::sys::monotonic_us() / 1000)
}

/// Starts a machine. It is ready once its Sentinel port answers, which may be long before it has a group.
pub fn start(options: Options) -> Result<Handle<Service>, String> {
    Instance::new(options.dir()).start(move || {
        log::set_role(b'G');
        let (options, dir) = (Arc::new(options), os::folder());
        let tls = Arc::new(Tls::default());
        if options.has_tls() {
            tls.load(&server::io::tls::options(&options.config), options.config.http_tls)?;
        }
        let claim = file::claim(&dir)?;
        roles::open_log(&options)?;
        roles::check_ports(&options)?;
        let stored = crate::file::read(&dir)
            .map_err(|why| format!("{why} To rejoin as a new machine, empty the directory."))?;
        let mut saved = stored.clone().unwrap_or_else(|| Saved::new(random_seed(), random_hex(64)));
        let adapter = adapter::choose(&options);
        let place = adapter.place(&saved)?;
        saved.local = local(&options);
        if let Some(copies) = saved.imported.take_if(|_| saved.roster.is_none()) {
            moving::files::discard(&copies, &options);
        }
        let (events, inbox) = channel();
        let (roles, board) = Default::default();
        http::start(&options, adapter.console_port(), &tls, &roles, &board)?;
        let mut driver = Driver::new(
            &options,
            (adapter, place),
            &tls,
            (saved, stored),
            (&roles, &board),
            &events,
        );
        if driver.durable.is_none() {
            driver.save().map_err(|why| {
                format!("Cannot write {}: {why}.", dir.join(file::NAME).display())
            })?;
        }
        driver.publish();
        for seed in options.peers.iter().filter(|seed| seed.literal().is_none()) {
            driver.caller.resolve(seed.clone())?;
        }
        runtime::spawn("group", move || {
            driver.run(&inbox);
            drop(claim);
        })?;
        Ok(Service { options, tls, roles, board, events })
    })
}

struct Driver {
    options: Arc<Options>,
    formation: Formation,
    upkeep: Upkeep,
    orders: Orders,
    logins: logins::Installed,
    steps: Steps,
    verifier: Verifier,
    moving: Moving,
    /// See [`Input::MemberRefused`].
    member_refused_at: Option<i64>,
    disk: DiskProbe,
    observer: Observer,
    verdict: Status,
    response: Response,
    adapter: Box<dyn Adapter>,
    verdict_log: VerdictLog,
    repair: Option<Repair>,
    caller: Arc<Caller>,
    roles: Arc<Mutex<Roles>>,
    board: Arc<Mutex<Board>>,
    events: Sender<Event>,
    contacts: BTreeMap<Address, Sender<()>>,
    /// What the file says.
    durable: Option<Saved>,
    /// Why it is out of date, and when that was found.
    save_error: Option<(String, MonoMs)>,
    /// This machine's copy of the group's users with its stamp, and the newest one of another machine.
    users: (Vec<u64>, Arc<Vec<User>>),
    newer_users: Option<(Vec<u64>, Arc<Vec<User>>)>,
    has_new_users: bool,
    /// When each lasting problem is to be logged next.
    problems: BTreeMap<String, MonoMs>,
    was_copy: bool,
}

impl Driver {
    fn new(
        options: &Arc<Options>,
        (adapter, place): (Box<dyn Adapter>, Option<Place>),
        tls: &Arc<Tls>,
        (saved, durable): (Saved, Option<Saved>),
        (roles, board): (&Arc<Mutex<Roles>>, &Arc<Mutex<Board>>),
        events: &Sender<Event>,
    ) -> Driver {
        let entry = saved.roster.as_ref().and_then(|roster| roster.machines.get(&saved.id));
        let earlier_host = entry.map(|entry| entry.host.clone());
        let is_still_own = |host: &String| host.parse().is_ok_and(os::net::is_local_address);
        let me = Machine {
            id: saved.id,
            run: random_seed(),
            started: crate::unix_ms(),
            host: options.host().or(earlier_host.filter(is_still_own)).unwrap_or_default(),
            port: options.port,
            data_port: options.data_port,
            sentinel_port: options.sentinel_port,
            place,
            ..Machine::default()
        };
        let settings = Settings {
            name: options.name.clone(),
            seeds: options.peers.clone(),
            expect: options.expect,
            sharding: options.sharding.clone(),
            has_fixed_host: options.host().is_some(),
            source: options.from.as_ref().map(Source::kind),
            has_data: saved.roster.is_none()
                && !matches!(&options.from, Some(Source::File(path)) if moving::files::is_in_the_way(path, options))
                && !file::server_files(&options.dir(), &options.config).is_empty(),
        };
        let mut passwords: Vec<Login> =
            options.admin_login().iter().flat_map(contact::logins_for).collect();
        passwords.extend(options.sentinel_password.clone().map(Login::password));
        let caller = Caller {
            connection: options.connection(tls),
            name: options.name.clone(),
            passwords,
            board: Arc::clone(board),
            events: events.clone(),
        };
        log::notice(&format!(
            "Redoubt {} starts machine {}",
            env!("CARGO_PKG_VERSION"),
            show_id(saved.id)
        ));
        let disk = DiskProbe::default();
        Driver {
            observer: Observer::new(disk.clone(), Arc::clone(tls)),
            disk,
            verdict: Status::default(),
            response: Response::new(options.isolation_timeout_secs),
            adapter,
            verdict_log: VerdictLog::default(),
            options: Arc::clone(options),
            verifier: Verifier::new(now(), options.verify_interval_secs * 1000, me.run),
            repair: saved
                .roster
                .as_ref()
                .and_then(|_| Repair::of_state_files(now(), options, saved.id)),
            moving: Moving::new(options, tls, events, saved.roster.as_ref()),
            member_refused_at: None,
            formation: Formation::new(now(), settings, saved, me),
            upkeep: Upkeep::new(options.for_controller()),
            logins: Default::default(),
            orders: Orders::new(
                options.local(options.data_port),
                options.connection(tls),
                events.clone(),
            ),
            steps: Steps::new(options.replace_after_secs),
            caller: Arc::new(caller),
            roles: Arc::clone(roles),
            board: Arc::clone(board),
            events: events.clone(),
            contacts: BTreeMap::new(),
            durable,
            save_error: None,
            users: (Vec::new(), Arc::new(logins::configured(options))),
            newer_users: None,
            has_new_users: false,
            problems: BTreeMap::new(),
            was_copy: false,
        }
    }

    fn run(&mut self, inbox: &Receiver<Event>) {
        while !runtime::has_ended() {
            if let Err(why) = self.step(now()) {
                self.give_up(&why, 1);
            }
            self.wait(inbox);
        }
    }

    /// Takes events until the next step is due. In a sound group, a card without news does not hasten that.
    fn wait(&mut self, inbox: &Receiver<Event>) {
        let pause = match &self.moving.follower {
            Some(follower) if follower.is_urgent(now()) => URGENT,
            _ if self.formation.is_resizing() => BUSY,
            _ if self.formation.health().is_spare() => IDLE,
            _ if self.was_copy || self.formation.health().follows_source => IDLE,
            _ => BUSY,
        };
        let begun = os::time::Instant::now();
        if self.formation.me().place.is_some() {
            // So many cards arrive that each must not cost a step.
            os::thread::sleep(BUSY);
        }
        let version = self.formation.version();
        while let Some(event) =
            pause.checked_sub(begun.elapsed()).and_then(|left| inbox.recv_timeout(left).ok())
        {
            let is_routine = match &event {
                Event::Clock(..) => true,
                Event::Input(Input::Answered { .. } | Input::Request(Request::Exchange(_))) => {
                    self.verdict.state == State::Ok
                }
                _ => false,
            };
            self.handle(event);
            if !is_routine || self.formation.version() != version {
                break;
            }
        }
        std::iter::from_fn(|| inbox.try_recv().ok()).for_each(|event| self.handle(event));
    }

    fn handle(&mut self, event: Event) {
        match event {
            Event::Input(Input::Request(Request::Set(name, value))) => self.upkeep.set(name, value),
            Event::Input(Input::Request(Request::Verify(ticket))) => self.verifier.request(ticket),
            Event::Input(Input::Request(Request::Cutover(ticket))) => {
                self.moving.follower.iter().for_each(|it| it.begin(ticket, &mut self.formation));
            }
            Event::Damaged(damage, done) if self.formation.saved().roster.is_none() => {
                self.moving.intake.note_damage(damage.why);
                // Before the data node ends, which would hide the cause.
                self.step_move(now());
                drop(done);
            }
            Event::Wake => {}
            Event::Input(Input::Request(Request::Order(order))) => {
                let roles = lock(&self.roles).clone();
                self.perform(&roles, Action::Cluster(ClusterAction::Obey(order)));
            }
            Event::Damaged(damage, done) => {
                self.repair = Some(Repair::new(now(), &self.options, vec![damage], Some(done)));
            }
            Event::Input(mut input) => {
                if let Input::Answered { answer: Answer::Machine(card), .. } = &mut input {
                    self.take_users(card);
                }
                self.formation.handle_input(now(), input);
            }
            Event::Clock(id, clock) => self.observer.note_clock(id, clock),
            Event::UsersChanged => self.has_new_users = true,
            Event::Stop(signal) => {
                let name = if matches!(signal, Signal::Interrupt) { "SIGINT" } else { "SIGTERM" };
                log::warning(&format!("Received {name} scheduling shutdown..."));
                let checks = lock(&self.roles).ready_checks;
                let gives_notice = matches!(signal, Signal::Terminate) && checks.is_polled(now());
                self.stop(
                    signal,
                    if gives_notice { self.options.shutdown_notice_secs } else { 0 },
                    None,
                );
            }
            Event::RoleEnded => self.stop(Signal::Terminate, 0, None),
        }
    }

    fn take_users(&mut self, card: &mut Card) {
        let rosters = self.formation.saved().roster.as_ref().zip(card.roster.as_ref());
        let is_member = rosters.is_some_and(|(ours, theirs)| {
            ours.is_same_group(theirs) && !ours.removed.contains(&card.me.id)
        });
        let is_newest =
            self.newer_users.as_ref().is_none_or(|(stamp, _)| *stamp < card.users_stamp);
        if let Some(users) = card.users.take().filter(|_| is_member && is_newest) {
            self.newer_users = Some((card.users_stamp.clone(), Arc::new(users)));
        }
    }

    fn step(&mut self, now: MonoMs) -> Result<(), String> {
        let roles = lock(&self.roles).clone();
        let mut health = self.observer.health(now, &roles, &self.formation);
        let standing = self.adapter.observe(now, &roles, &self.formation, &mut health);
        self.steps.describe(&mut health);
        health.needs_no_seat = self.formation.needs_no_seat(&health);
        self.moving.follower.iter().for_each(|it| it.describe(&mut health));
        self.listen_for_members(now, &roles);
        if self.durable.as_ref() == Some(self.formation.saved()) && !roles.is_stopping {
            self.formation.renew(|| random_hex(64));
        }
        self.formation.step(now, health.clone());
        if let Some(standing) = standing.filter(|_| !roles.is_stopping) {
            let mut actions = Vec::new();
            self.steps.step(now, standing, &mut self.formation, &mut actions);
            actions.into_iter().for_each(|action| self.perform(&roles, action));
        }
        roles.data.iter().for_each(|data| self.verify(data.role()));
        let is_due = self.save_error.as_ref().is_none_or(|(_, at)| now.since(*at) >= RETRY_MS);
        if is_due && !self.disk.hangs() {
            self.save_error = self.save().err().map(|why| (why, now));
        }
        self.step_move(now);
        if let Some(why) = self.formation.refusal().map(String::from) {
            self.give_up(&why, EXIT_BAD_INPUT);
        }
        if !lock(&self.roles).is_stopping {
            if let Some(repair) = self.repair.take_if(|_| self.formation.may_serve()) {
                self.repair = repair.step(now, self.formation.hears_master())?;
            }
            if self.repair.is_none() {
                self.start_roles(roles)?;
            }
        }
        let (users, is_doubted) = (self.current_users(), self.doubts_logins());
        let roles = lock(&self.roles).clone();
        self.logins.update(&self.options, &roles, self.formation.saved(), users, is_doubted);

        let (local, mut actions) = (self.readings(now), Vec::new());
        self.upkeep.step(
            &local,
            self.adapter.monitored(&roles).as_ref(),
            &self.formation,
            &mut actions,
        );
        let card = self.card();
        if let Some(view) = self.formation.view(&card, crate::unix_ms()) {
            self.verdict = verdict::judge(&view);
            self.response.step(&local, &view, self.formation.me(), &self.verdict, &mut actions);
        }
        actions.into_iter().for_each(|action| self.perform(&roles, action));
        self.publish();
        self.log_changes(now, &health);
        self.verdict_log.step(now, &roles, &self.verdict);
        self.watch_contacts()
    }

    /// See [`View::is_isolated`].
    fn is_isolated(&self) -> bool {
        self.formation
            .view(&self.card(), 0)
            .is_some_and(|it| it.is_isolated(self.formation.me().id))
    }

    fn readings(&self, now: MonoMs) -> Readings {
        let roles = lock(&self.roles).clone();
        Readings {
            now,
            unix_ms: crate::unix_ms(),
            has_data_node: roles.data.is_some(),
            has_sentinel: roles.sentinel.is_some(),
            has_router: roles.router.is_some(),
            is_stopping: roles.is_stopping,
            follows: roles.node().and_then(|node| {
                node.role().ask(|it| it.master().map(|at| (at.host.clone(), at.port)))
            }),
            is_running_command: self.orders.is_busy(),
            has_stored_users: roles
                .node()
                .is_some_and(|node| !logins::users_stamp(node).is_empty()),
            lacks_master: self.moving.lacks_master(self.formation.saved().roster.as_ref()),
        }
    }

    fn perform(&mut self, roles: &Roles, action: Action) {
        match action {
            Action::Log(level, line) => log::write(level as u8, &line),
            Action::Show(fields) => self.adapter.show(roles, self.formation.me(), fields),
            Action::SetVoters { awaits_seat, count } => {
                roles.node().iter().for_each(|it| it.ha().set_voters(awaits_seat, count))
            }
            Action::Run(command) => {
                if let Some(node) = roles.node() {
                    self.orders.send(file::login(self.formation.saved()), node, command);
                }
            }
            Action::SetImpaired(is_on) => {
                roles.node().iter().for_each(|it| it.ha().set_impaired(is_on))
            }
            Action::ExtendBacklog(is_on) => {
                roles.node().iter().for_each(|it| it.extend_backlog(is_on))
            }
            Action::SetIsolated(is_on) => {
                roles.router.iter().for_each(|it| it.role().set_isolated(is_on))
            }
            _ if !self.adapter.perform(roles, self.formation.saved(), &action) => {}
            Action::Sentinel(SentinelAction::HandOver) => self.response.note_handover(now()),
            Action::Cluster(ClusterAction::Take(step)) => self.steps.note_taken(now(), step),
            Action::Sentinel(_) | Action::Cluster(_) => {}
        }
    }

    fn listen_for_members(&mut self, now: MonoMs, roles: &Roles) {
        let at = roles
            .sentinel
            .as_ref()
            .and_then(|it| it.role().machine().node().access().member_refused_at());
        if std::mem::replace(&mut self.member_refused_at, at) != at {
            self.formation.handle_input(now, Input::MemberRefused);
        }
    }

    fn step_move(&mut self, now: MonoMs) {
        let roles = lock(&self.roles).clone();
        if self.durable.as_ref() == Some(self.formation.saved())
            && !roles.is_stopping
            && !self.disk.hangs()
        {
            let result = self.moving.step(now, &mut self.formation, &roles);
            self.save_error = self.save().err().map(|why| (why, now));
            result.unwrap_or_else(|why| self.give_up(&why, EXIT_BAD_INPUT));
        }
    }

    fn verify(&mut self, data: &server::data::Server) {
        match self.verifier.step(&group::verify::Copies::of(
            &self.formation,
            now(),
            crate::unix_ms(),
        )) {
            Some(verify::Action::Begin(round)) => data.begin_digest(round),
            Some(verify::Action::Resync(round)) => data.replace_data_of(round),
            Some(verify::Action::Publish(result)) => {
                let level = if result.differing.is_empty() { log::NOTICE } else { log::WARNING };
                log::write(level, &result.summary());
                self.formation.note_verification(&result);
            }
            None => {}
        }
    }

    fn save(&mut self) -> Result<(), String> {
        let (saved, dir) = (self.formation.saved(), self.options.dir());
        if self.durable.as_ref() == Some(saved) {
            return Ok(());
        }
        let before = self.durable.as_ref().and_then(|durable| durable.roster.as_ref());
        if let (None, Some(_), None) = (before, &saved.roster, &saved.imported) {
            let files = file::server_files(&dir, &self.options.config);
            if !files.is_empty() {
                file::set_aside(&dir, &files).map_err(|error| os::sys::reason(&error))?;
                log::warning(&format!(
                    "The earlier server's files are now in {}.",
                    dir.join(file::EARLIER_DIR).display()
                ));
            }
        }
        file::write(saved, &dir).map_err(|error| os::sys::reason(&error))?;
        saved.roster.iter().for_each(|roster| log_roster(before, roster, saved.id));
        self.durable = Some(saved.clone());
        Ok(())
    }

    /// The users that may log in on the Sentinel port. A machine that was away takes them from one that was not.
    fn current_users(&mut self) -> Arc<Vec<User>> {
        let data = lock(&self.roles).data.clone();
        if let Some(node) = data.as_ref().map(|data| data.role().node()) {
            if std::mem::take(&mut self.has_new_users) {
                self.users = (logins::users_stamp(node), Arc::new(logins::of_node(node)));
            }
            let is_current = node.has_group_settings();
            self.newer_users.take_if(|(stamp, _)| is_current || *stamp <= self.users.0);
        }
        Arc::clone(&self.newer_users.as_ref().unwrap_or(&self.users).1)
    }

    /// See [`Card::doubts_logins`]. Users cannot have changed in a group that has not served yet, or that has guests.
    fn doubts_logins(&self) -> bool {
        let roster = self.formation.saved().roster.as_ref();
        let data = lock(&self.roles).data.clone();
        roster.is_some_and(|roster| roster.is_established && !roster.has_guests)
            && !self.formation.hears_most()
            && !data.is_some_and(|data| data.role().node().has_group_settings())
    }

    fn start_roles(&mut self, roles: Roles) -> Result<(), String> {
        let is_member = self.formation.saved().roster.is_some();
        let is_durable = self.durable.as_ref().is_some_and(|durable| durable.roster.is_some());
        if is_member && !(is_durable && self.formation.may_serve()) {
            return Ok(());
        }
        let (options, saved) = (Arc::clone(&self.options), self.formation.saved().clone());
        if (is_member || self.moving.intake.is_loading()) && roles.data.is_none() {
            let master = match self.moving.lacks_master(saved.roster.as_ref()) {
                // Following its own address, a node just waits.
                true => Some((options.local(0).host, options.data_port)),
                false => self.upkeep.first_guess(&self.formation).filter(|_| is_member),
            };
            let (masters, events) = (Arc::clone(&self.moving.masters), self.events.clone());
            let repair = move |damage| {
                let (done, is_done) = channel();
                events.send(Event::Damaged(damage, done)).is_ok() && is_done.recv().is_ok()
            };
            let cluster = |config: &mut _| self.adapter.configure_data(&saved, config);
            let data =
                roles::start_data(&options, &saved, master, masters, cluster, Box::new(repair))?;
            let (node, events) = (data.role().node(), self.events.clone());
            node.group_settings()
                .set_moving_in(saved.roster.as_ref().is_some_and(|it| it.has_guests));
            node.access().become_machine();
            if saved.roster.as_ref().is_some_and(Roster::awaits_origin) {
                node.ha().set_mandate(membership::Mandate::Withheld);
            }
            node.set_member_logins(&logins::of_members(saved.roster.as_ref()));
            node.ha().set_voters(true, 0);
            node.group_settings()
                .on_change(Box::new(move |_| _ = events.send(Event::UsersChanged)));
            self.has_new_users = true;
            lock(&self.roles).data = Some(self.supervise(data));
            self.disk.start()?;
        }
        if roles.sentinel.is_none() {
            let (users, is_doubted) = (self.current_users(), self.doubts_logins());
            let users = logins::lines(&options, &users, saved.roster.as_ref(), is_doubted);
            self.publish();
            let (board, events) = (Arc::clone(&self.board), self.events.clone());
            let handler =
                Box::new(move |user: &[u8], text: &[u8]| answer(user, text, &board, &events));
            let sentinel = roles::start_sentinel(&options, &saved, users, handler)?;
            lock(&self.roles).sentinel = Some(self.supervise(sentinel));
            Instance::current().set_ready();
        }
        // One step later, so that its first question finds the group monitored.
        if is_member
            && roles.router.is_none()
            && roles.data.is_some()
            && saved.roster.as_ref().is_none_or(|it| it.file_holder().is_none())
        {
            let router = roles::start_router(&options, &saved, roles.data.as_ref(), |it| {
                self.adapter.configure_router(it)
            })?;
            lock(&self.roles).router = Some(self.supervise(router));
        }
        Ok(())
    }

    /// The end of one role ends the others.
    fn supervise<R: Role>(&self, role: Handle<R>) -> Handle<R> {
        let events = self.events.clone();
        role.instance().on_end(move || _ = events.send(Event::RoleEnded));
        role
    }

    fn give_up(&mut self, why: &str, exit_code: u8) {
        self.stop(Signal::Terminate, 0, Some((why.to_owned(), exit_code)));
    }

    /// The reason of a `failure` becomes the last line of the log.
    fn stop(&mut self, signal: Signal, notice_secs: u64, failure: Option<(String, u8)>) {
        if std::mem::replace(&mut lock(&self.roles).is_stopping, true) {
            return;
        }
        lock(&self.roles).failure = failure.as_ref().map(|(why, _)| why.clone());
        log::notice("Shutting down this machine");
        let roles = Arc::clone(&self.roles);
        let end = move || {
            if notice_secs > 0 {
                log::notice(&format!(
                    "Serving on for {notice_secs} s, so that load balancers see /readyz fail"
                ));
                os::thread::sleep(Duration::from_secs(notice_secs));
            }
            let exit_code = Roles::stop(&roles, signal);
            failure.iter().for_each(|(why, _)| log::warning(&format!("Fatal error: {why}")));
            runtime::end(failure.map_or(exit_code, |(_, own)| own.max(exit_code)));
        };
        if runtime::spawn("shutdown", end.clone()).is_err() {
            end();
        }
    }

    fn card(&self) -> Card {
        let mut card = self.formation.card();
        card.doubts_logins = self.doubts_logins();
        card.moving = self.moving.follower.as_ref().map(|it| it.progress().clone());
        if logins::ignores_password(&self.options, &self.users.1) {
            card.add_remark(Code::NoPassword, NO_PASSWORD.into());
        }
        card
    }

    fn publish(&mut self) {
        let (mut card, saved) = (self.card(), self.formation.saved());
        let lacking = self
            .verdict
            .findings
            .iter()
            .filter(|it| matches!(it.code, Code::Absent | Code::Blocked));
        card.problems.extend(lacking.map(|it| it.text.clone()));
        let is_running = lock(&self.roles).router.is_some();
        let mut board = lock(&self.board);
        if let Some(durable) = self.durable.as_ref().filter(|durable| *durable != saved) {
            (card.roster, card.version) = (durable.roster.clone(), board.card.version);
            (card.offer.founder, card.offer.view) = Default::default();
        }
        card.users_stamp.clone_from(&self.users.0);
        let is_news = card.version != board.card.version;
        let trusted = self.formation.contacts().filter(|(_, gets_password)| *gets_password);
        *board = Board {
            card: Arc::new(card),
            users: Arc::clone(&self.users.1),
            gets_password: trusted.map(|(at, _)| at.clone()).collect(),
            is_isolated: self.is_isolated(),
            verdict: self.verdict.clone(),
            disk: self.disk.clone(),
            own_logins: file::logins(saved),
            login: is_running.then(|| roles::peer_login(&self.options, saved)),
        };
        drop(board);
        if is_news {
            self.contacts.values().for_each(|wake| _ = wake.send(()));
        }
    }

    fn watch_contacts(&mut self) -> Result<(), String> {
        let wanted: Vec<&Address> = self.formation.contacts().map(|(at, _)| at).collect();
        self.contacts.retain(|at, _| wanted.contains(&at));
        for at in wanted {
            if !self.contacts.contains_key(at) {
                self.contacts.insert(at.clone(), self.caller.watch(at.clone())?);
            }
        }
        Ok(())
    }

    fn log_changes(&mut self, now: MonoMs, health: &Health) {
        if lock(&self.roles).is_stopping {
            return;
        }
        if !std::mem::replace(&mut self.was_copy, health.is_copy()) && self.was_copy {
            let role = if health.is_master { "the master" } else { "a replica" };
            log::notice(&format!(
                "This machine counts as a copy, and is {role}. Clients connect to port {}",
                self.options.port
            ));
        }
        let unsaved =
            self.save_error.iter().map(|(why, _)| format!("Cannot save {}: {why}.", file::NAME));
        let problems: Vec<String> =
            lock(&self.board).card.problems.iter().cloned().chain(unsaved).collect();
        self.problems.retain(|text, _| problems.contains(text));
        for text in problems {
            let due = self.problems.entry(text.clone()).or_insert(now + PROBLEM_MS);
            if now >= *due {
                *due = now + REPEAT_MS;
                log::warning(&text);
            }
        }
    }
}

fn log_roster(before: Option<&Roster>, after: &Roster, own: Id) {
    let list = |roster: &Roster| {
        let show = |it: &Machine| format!("{} at {}", show_id(it.id), it.address());
        roster.active().map(show).collect::<Vec<_>>().join(", ")
    };
    let (group, machines) = (show_id(after.group), list(after));
    match before {
        None if after.has_guests => log::notice(&format!(
            "Moving into the group '{}'. Its machines: {machines}",
            after.name
        )),
        None if after.group == own => {
            log::notice(&format!("Founded group {group}. Its machines: {machines}"))
        }
        None => log::notice(&format!("Joined group {group}. Its machines: {machines}")),
        Some(before) if before.has_guests && !after.has_guests => log::notice(
            "Every server of the group is a machine now. If it is not in sync mode yet, run `redoubt group set replication-mode sync`.",
        ),
        Some(before) if list(before) != machines => {
            log::notice(&format!("The group's machines: {machines}"))
        }
        Some(_) => {}
    }
}

/// Answers SENTINEL GROUP, on the sentinel's event loop.
fn answer(
    user: &[u8],
    text: &[u8],
    board: &Mutex<Board>,
    events: &Sender<Event>,
) -> Result<String, String> {
    let request = contact::parse_request(text)
        .map_err(|why| format!("ERR Invalid message: {}", topology::printable(&why)))?;
    let board = lock(board);
    if board.card.doubts_logins && !is_login_name(user) && request != Request::Status {
        return Err(format!("TRYAGAIN {LOGIN_IN_DOUBT}"));
    }
    // An older machine would join as if there were no shards.
    if board.card.me.place.is_some()
        && matches!(&request, Request::Exchange(asker) if asker.roster.is_none() && asker.offer.found.is_none())
    {
        return Err("ERR This group has shards, which need Redoubt 0.3.0 or later".into());
    }
    let mut card = Arc::unwrap_or_clone(board.current_card());
    card.clock = Some(crate::unix_ms());
    if matches!(&request, Request::Exchange(asker) if asker.users_stamp < card.users_stamp) {
        card.users = Some(board.users.to_vec());
    }
    drop(board);
    if request != Request::Status {
        let _ = events.send(Event::Input(Input::Request(request)));
    }
    Ok(membership::encode(&card))
}
