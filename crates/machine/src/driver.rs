//! The thread that runs the [`Controller`]: it reads the machine, and takes the actions.

use crate::adapter::Adapter;
use crate::board::{self, Board, Event};
use crate::clocks::Clocks;
use crate::contact::{self, Caller};
use crate::disk::DiskProbe;
use crate::moving::Moving;
use crate::observe::Observer;
use crate::orders::Orders;
use crate::reload::Reload;
use crate::repair::Repair;
use crate::roles::{self, Roles};
use crate::standby::Meter;
use crate::{EXIT_BAD_INPUT, Options, file, lock, logins, now};
use group::controller::{Action, At, Controller, Logins, Publication, Readings};
use group::formation::Input;
use group::wire::{FOUNDER_FIELD, MACHINES_MIN, Request, Roster, Saved, Standby, show_id};
use membership::AutoTimeout;
use os::mpsc::{Receiver, Sender, channel};
use os::time::Duration;
use runtime::tls::Tls;
use runtime::{Handle, Instance, Role, Signal, log};
use server::data::random_hex;
use std::collections::BTreeMap;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex};
use topology::{Address, Login};

/// The pause between two steps while a cutover holds the clients.
const URGENT_MS: u64 = 5;

pub struct Driver {
    options: Arc<Options>,
    controller: Controller,
    adapter: Box<dyn Adapter>,
    moving: Moving,
    repair: Option<Repair>,
    tls: Arc<Tls>,
    /// Present with TLS.
    reload: Option<Reload>,
    orders: Orders,
    logins: logins::Installed,
    disk: DiskProbe,
    observer: Observer,
    /// Present in the standby site.
    meter: Option<Meter>,
    caller: Arc<Caller>,
    contacts: BTreeMap<Address, Sender<()>>,
    roles: Arc<Mutex<Roles>>,
    board: Arc<Mutex<Board>>,
    events: Sender<Event>,
    /// See [`Input::MemberRefused`].
    member_refused_at: Option<i64>,
    has_new_users: bool,
}

impl Driver {
    /// Publishes the first card, and begins to look the seeds up.
    pub fn new(
        options: &Arc<Options>,
        tls: &Arc<Tls>,
        controller: Controller,
        adapter: Box<dyn Adapter>,
        (roles, board): (&Arc<Mutex<Roles>>, &Arc<Mutex<Board>>),
        events: &Sender<Event>,
    ) -> Result<Driver, String> {
        let caller = Caller {
            connection: options.connection(tls),
            name: options.name.clone(),
            passwords: options.admin_login().iter().flat_map(contact::logins_for).collect(),
            lookup_login: options.sentinel_password.clone().map(Login::password),
            board: Arc::clone(board),
            events: events.clone(),
        };
        let (saved, disk) = (controller.formation().saved(), DiskProbe::default());
        let mut driver = Driver {
            options: Arc::clone(options),
            moving: Moving::new(options, tls, events, saved),
            repair: saved
                .roster
                .as_ref()
                .and_then(|_| Repair::of_state_files(now(), options, saved.id)),
            tls: Arc::clone(tls),
            reload: options
                .has_tls()
                .then(|| Reload::new(server::io::tls::options(&options.config))),
            orders: Orders::new(
                options.local(options.data_port),
                options.connection(tls),
                events.clone(),
            ),
            logins: logins::Installed::default(),
            observer: Observer::new(disk.clone(), Arc::clone(tls), Clocks::new(saved)),
            meter: None,
            caller: Arc::new(caller),
            contacts: BTreeMap::new(),
            roles: Arc::clone(roles),
            board: Arc::clone(board),
            events: events.clone(),
            member_refused_at: None,
            has_new_users: false,
            controller,
            adapter,
            disk,
        };
        driver.follow_tls();
        driver.publish_now();
        for seed in options.peers.iter().filter(|seed| seed.literal().is_none()) {
            driver.caller.resolve(seed.clone())?;
        }
        Ok(driver)
    }

    pub fn run(&mut self, inbox: &Receiver<Event>) {
        while !runtime::has_ended() {
            if let Err(why) = self.step() {
                self.give_up(&why, 1);
            }
            self.wait(inbox);
        }
    }

    /// Takes events until the next step is due.
    fn wait(&mut self, inbox: &Receiver<Event>) {
        let (begun, (least_ms, most_ms)) = (os::time::Instant::now(), self.controller.pause_ms());
        let is_urgent = self.moving.follower.as_ref().is_some_and(|it| it.is_urgent(now()));
        let pause = Duration::from_millis(if is_urgent { URGENT_MS } else { most_ms });
        if least_ms > 0 {
            os::thread::sleep(Duration::from_millis(least_ms));
        }
        let version = self.controller.formation().version();
        while let Some(event) =
            pause.checked_sub(begun.elapsed()).and_then(|left| inbox.recv_timeout(left).ok())
        {
            let is_routine = match &event {
                Event::Input(input) => self.controller.is_routine(input),
                Event::Clock(..) => self.observer.clocks.is_compared(),
                _ => false,
            };
            self.handle(event);
            if !is_routine || self.controller.formation().version() != version {
                break;
            }
        }
        std::iter::from_fn(|| inbox.try_recv().ok()).for_each(|event| self.handle(event));
    }

    fn handle(&mut self, event: Event) {
        match event {
            Event::Input(Input::Request(Request::Cutover(ticket))) => {
                self.moving
                    .follower
                    .iter()
                    .for_each(|it| it.begin(ticket, self.controller.formation_mut()));
            }
            Event::Input(Input::Request(Request::TakeOver(ticket, voters))) => {
                self.moving
                    .follower
                    .iter()
                    .for_each(|it| it.take_over(ticket, voters, self.controller.formation_mut()));
            }
            Event::Input(input) => {
                let action = self.controller.handle_input(now(), input);
                self.perform_all(action);
            }
            Event::Damaged(damage, done) if self.saved().roster.is_none() => {
                self.moving.intake.note_damage(damage.why, done);
            }
            Event::Damaged(damage, done) => {
                self.repair = Some(Repair::new(now(), &self.options, vec![damage], Some(done)));
            }
            Event::Loaded(done) => self.moving.intake.note_loaded(done),
            Event::LeftBehind(what) => {
                log::warning(&format!("The file of --from {what}"));
                self.controller.formation_mut().source_notes().left_behind = Some(what);
            }
            Event::Wake => {}
            Event::Reload => self.reload.iter_mut().for_each(Reload::request),
            Event::Clock(id, clock) => self.observer.clocks.note(id, clock),
            Event::UsersChanged => self.has_new_users = true,
            Event::Stop(signal) => {
                let name = if matches!(signal, Signal::Interrupt) { "SIGINT" } else { "SIGTERM" };
                log::warning(&format!("Received {name} scheduling shutdown..."));
                let gives_notice = matches!(signal, Signal::Terminate)
                    && self.roles().ready_checks.is_polled(now());
                let notice_secs = if gives_notice { self.options.shutdown_notice_secs } else { 0 };
                self.stop(signal, notice_secs, None);
            }
            Event::RoleEnded => self.stop(Signal::Terminate, 0, None),
        }
    }

    fn roles(&self) -> Roles {
        lock(&self.roles).clone()
    }

    fn saved(&self) -> &Saved {
        self.controller.formation().saved()
    }

    fn step(&mut self) -> Result<(), String> {
        self.follow_tls();
        let (local, roles) = (self.read(), self.roles());
        let mut health = self.observer.health(local.now, &roles, self.controller.formation());
        if let Some(reload) = &mut self.reload {
            if reload.step(&self.controller.formation().member_cards()) {
                server::io::tls::reload(&self.tls, &self.options.config);
                roles.signal(Signal::Reload);
            }
            reload.describe(&mut health.vitals);
        }
        health.vitals.is_tls_optional = self.options.is_tls_optional;
        health.standby = self.measure_lag(&roles)?;
        health.vitals.physical_host.clone_from(&self.options.physical_host);
        roles.data.iter().for_each(|data| self.guard_clock(data.role()));
        let standing =
            self.adapter.observe(local.now, &roles, self.controller.formation(), &mut health);
        self.moving.follower.iter().for_each(|it| it.describe(&mut health));
        let own = group::wire::login_name(self.saved().id);
        let refused_at =
            roles.sentinel().and_then(|it| it.node().access.member_refused_at(own.as_bytes()));
        if std::mem::replace(&mut self.member_refused_at, refused_at) != refused_at {
            self.controller.handle_input(local.now, Input::MemberRefused);
        }
        let actions = self.controller.update(&local, health, standing, || random_hex(64));
        self.perform_all(actions);

        self.step_move();
        let may_repair = self.controller.formation().may_serve() && !self.roles().is_stopping;
        if let Some(repair) = self.repair.take_if(|_| may_repair) {
            self.repair = repair.step(local.now, self.controller.formation().hears_master())?;
        }
        let local = self.read();
        self.perform_all(self.controller.start_roles(&local));

        let (local, monitored) = (self.read(), self.adapter.monitored(&self.roles()));
        let actions = self.controller.steer(&local, monitored.as_ref());
        self.perform_all(actions);
        self.watch_contacts()
    }

    /// With `tls-optional`, the roles and tools connect without TLS until every machine accepts it.
    fn follow_tls(&mut self) {
        let Some(optional) = Instance::current().optional_tls() else { return };
        let formation = self.controller.formation_mut();
        let is_on = formation.has_tls_everywhere();
        formation.set_tls_args(if is_on { self.options.tls_args() } else { Vec::new() });
        if !optional.is_everywhere.swap(is_on, Relaxed) && is_on {
            log::notice("Every machine accepts TLS, so new connections between them use it.");
        }
    }

    fn measure_lag(&mut self, roles: &Roles) -> Result<Option<Standby>, String> {
        let is_standby = self.controller.formation().is_standby();
        self.meter.take_if(|_| !is_standby);
        let Some(data) = roles.data.as_ref().filter(|_| is_standby) else {
            return Ok(is_standby.then(Standby::default));
        };
        let node = data.role().node();
        if self.meter.is_none() {
            self.meter = Some(Meter::start(Arc::clone(&self.caller), Arc::clone(node))?);
        }
        Ok(self.meter.as_ref().map(|meter| meter.read(node)))
    }

    fn guard_clock(&mut self, data: &server::data::Server) {
        let machines = self.controller.formation().neighbours().len().max(1);
        let is_compared = self.observer.clocks.guard(data.clock(), machines);
        data.node().ha().set_awaits_clock(!is_compared && machines >= MACHINES_MIN);
    }

    fn step_move(&mut self) {
        let roles = self.roles();
        if self.controller.is_saved() && !roles.is_stopping && !self.disk.hangs() {
            let result = self.moving.step(now(), self.controller.formation_mut(), &roles);
            let local = self.read();
            self.perform_all(self.controller.save(&local));
            result.unwrap_or_else(|why| self.give_up(&why, EXIT_BAD_INPUT));
        }
    }

    /// Also passes changed users and settings on.
    fn read(&mut self) -> Readings {
        let roles = self.roles();
        let node = roles.node();
        if let Some(node) = node.filter(|_| std::mem::take(&mut self.has_new_users)) {
            self.controller.note_users(logins::users_stamp(node), logins::of_node(node));
            node.ha().set_drops_limping(self.options.skips_slow_replicas);
        }
        Readings {
            now: now(),
            unix_ms: crate::unix_ms(),
            has_data_node: node.is_some(),
            has_sentinel: roles.sentinel.is_some(),
            has_router: roles.router.is_some(),
            is_stopping: roles.is_stopping,
            follows: node.and_then(roles::upstream),
            is_running_command: self.orders.is_busy(),
            has_stored_users: node.is_some_and(|node| !logins::users_stamp(node).is_empty()),
            has_current_users: node.is_some_and(|node| node.has_group_settings()),
            lacks_master: self.moving.lacks_master(self.saved().roster.as_ref()),
            progress: self.moving.follower.as_ref().map(|it| it.progress().clone()),
            loads_file: self.moving.intake.is_loading(),
            is_repairing: self.repair.is_some(),
            disk_hangs: self.disk.hangs(),
            unreachable_ms: roles.router.as_ref().map_or(0, |it| it.role().unreachable_ms()),
        }
    }

    /// A role that cannot start ends the machine.
    fn perform_all(&mut self, actions: impl IntoIterator<Item = Action>) {
        if let Err(why) = actions.into_iter().try_for_each(|action| self.perform(action)) {
            self.give_up(&why, 1);
        }
    }

    fn perform(&mut self, action: Action) -> Result<(), String> {
        let (roles, formation) = (self.roles(), self.controller.formation());
        let (node, saved) = (roles.node().into_iter(), formation.saved());
        match action {
            Action::Log(level, line) => log::write(level as u8, &line),
            Action::Save { clears_directory } => {
                let result = self.save(clears_directory).map_err(|error| os::sys::reason(&error));
                let line = self.controller.note_saved(now(), result);
                self.perform_all(line);
            }
            Action::StartDataNode(master) => self.start_data(master)?,
            Action::StartSentinel => self.start_sentinel()?,
            Action::StartRouter => self.start_router()?,
            Action::Stop(why) => self.give_up(&why, EXIT_BAD_INPUT),
            Action::SetLogins(Logins { users, is_doubted }) => {
                self.logins.update(&self.options, &roles, saved, users, is_doubted)
            }
            Action::Publish(publication) => self.publish(*publication),
            Action::EndStart => roles.show_steps(),
            Action::BeginDigest(round) => {
                roles.data.iter().for_each(|it| it.role().begin_digest(round))
            }
            Action::Resync(round) => {
                roles.data.iter().for_each(|it| it.role().replace_data_of(round))
            }
            Action::Show(mut fields) => {
                fields.extend(self.founder_field());
                self.adapter.show(&roles, formation.me(), fields)
            }
            Action::SetImpaired(is_on) => node.for_each(|it| it.ha().set_impaired(is_on)),
            Action::SetSlowDisk(is_on) => node.for_each(|it| it.ha().set_slow_disk(is_on)),
            Action::SetAutoTimeout(is_on) => {
                let ms = self.options.down_after_ms.or(is_on.then_some(AutoTimeout::SHORTEST_MS));
                for node in node {
                    node.slots.shard_group.set_heartbeat_timeout(ms);
                    if node.slots.cluster.is_on() {
                        node.slots.drive_cluster(|it, _| it.set_auto_timeout(is_on));
                    }
                }
            }
            Action::ExtendBacklog(is_on) => node.for_each(|it| it.memory.extend_backlog(is_on)),
            Action::SetCutOff(is_on) => {
                node.for_each(|it| it.set_cut_off(is_on));
                roles.router.iter().for_each(|it| it.role().set_cut_off(is_on))
            }
            Action::SetIsolated(is_on) => {
                roles.router.iter().for_each(|it| it.role().set_isolated(is_on))
            }
            Action::SetVoters { awaits_seat, count } => {
                node.for_each(|it| it.ha().set_voters(awaits_seat, count))
            }
            Action::SetSite { has_other, is_switch_target, keeps_up } => node.for_each(|it| {
                let name = self.options.site.clone();
                it.ha().set_site(node::Site { name, has_other, is_switch_target, keeps_up })
            }),
            Action::Run(command) => {
                node.for_each(|it| self.orders.send(file::login(saved), it, command.clone()))
            }
            Action::Sentinel(_) | Action::Cluster(_) => {
                if self.adapter.perform(&roles, saved, &action) {
                    self.controller.note_taken(now(), action);
                }
            }
        }
        Ok(())
    }

    fn save(&self, clears_directory: bool) -> std::io::Result<()> {
        let dir = self.options.dir();
        let files = clears_directory.then(|| file::server_files(&dir, &self.options.config));
        if let Some(files) = files.filter(|files| !files.is_empty()) {
            file::set_aside(&dir, &files)?;
            file::log_set_aside(&dir);
        }
        file::write(self.saved(), &dir)
    }

    fn founder_field(&self) -> Option<(&'static str, String)> {
        Some((FOUNDER_FIELD, show_id(self.saved().roster.as_ref()?.group)))
    }

    fn start_data(&mut self, master: Option<At>) -> Result<(), String> {
        let (saved, masters, events) =
            (self.saved(), Arc::clone(&self.moving.masters), self.events.clone());
        let repair = move |damage| {
            let (done, is_done) = channel();
            events.send(Event::Damaged(damage, done)).is_ok() && is_done.recv().is_ok()
        };
        let configure = |config: &mut _| self.adapter.configure_data(saved, config);
        let hooks =
            roles::Hooks { masters, repair: Box::new(repair), staged: self.moving.intake.staged() };
        let data = roles::start_data(&self.options, saved, master, configure, hooks)?;
        let (node, roster, events) =
            (data.role().node(), saved.roster.as_ref(), self.events.clone());
        node.access.group_settings.set_moving_in(roster.is_some_and(|it| it.has_guests));
        node.access.become_machine();
        // A backup follower may ask before the first verdict.
        node.slots.shard_group.show(Vec::from_iter(self.founder_field()));
        data.role().guard_history(self.moving.guards_history(saved));
        if roster.is_some_and(Roster::awaits_origin) {
            node.ha().set_mandate(membership::Mandate::Withheld);
        }
        node.access.set_member_logins(&logins::of_members(roster));
        node.ha().set_voters(true, 0);
        node.access
            .group_settings
            .on_change(Box::new(move |_| _ = events.send(Event::UsersChanged)));
        self.guard_clock(data.role());
        self.has_new_users = true;
        lock(&self.roles).data = Some(self.supervise(data.clone()));
        self.disk.start(data)
    }

    /// It begins with the users of the data node, which may just have started.
    fn start_sentinel(&mut self) -> Result<(), String> {
        let local = self.read();
        let Logins { users, is_doubted } = self.controller.logins(&local);
        let users = logins::lines(&self.options, &users, self.saved().roster.as_ref(), is_doubted);
        self.publish_now();
        let (board, events) = (Arc::clone(&self.board), self.events.clone());
        let handler =
            Box::new(move |user: &[u8], text: &[u8]| board::answer(user, text, &board, &events));
        let sentinel = roles::start_sentinel(&self.options, self.saved(), users, handler)?;
        lock(&self.roles).sentinel = Some(self.supervise(sentinel));
        Instance::current().set_ready();
        Ok(())
    }

    fn start_router(&mut self) -> Result<(), String> {
        // A data node that has loaded a file is older than the roster, so no role knows the machines' logins yet.
        let local = self.read();
        let logins = self.controller.logins(&local);
        self.perform(Action::SetLogins(logins))?;
        let roles = self.roles();
        let router = roles::start_router(&self.options, self.saved(), roles.data.as_ref(), |it| {
            self.adapter.configure_router(it)
        })?;
        roles
            .node()
            .into_iter()
            .for_each(|it| it.slots.shard_group.on_routes(router.role().refresher()));
        lock(&self.roles).router = Some(self.supervise(router));
        Ok(())
    }

    fn publish_now(&mut self) {
        let local = self.read();
        let publication = self.controller.publication(&local);
        self.publish(publication);
    }

    fn publish(&self, published: Publication) {
        let version = published.card.version;
        let board = Board {
            published,
            own_logins: file::logins(self.saved()),
            login: self.roles().router.map(|_| roles::peer_login(&self.options, self.saved())),
            local: self.saved().local.clone(),
            disk: self.disk.clone(),
        };
        let before = std::mem::replace(&mut *lock(&self.board), board);
        if before.published.card.version != version {
            self.contacts.values().for_each(|wake| _ = wake.send(()));
        }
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
        let (roles, disk) = (Arc::clone(&self.roles), self.disk.clone());
        let end = move || {
            if notice_secs > 0 {
                log::notice(&format!(
                    "Serving on for {notice_secs} s, so that load balancers see /readyz fail"
                ));
                os::thread::sleep(Duration::from_secs(notice_secs));
            }

            let mut exit_code = Roles::stop(&roles, signal);
            if let Err(why) = disk.restore_state_files() {
                log::warning(&format!("A state file is missing for the next start: {why}."));
                exit_code = exit_code.max(1);
            }
            failure.iter().for_each(|(why, _)| log::last_warning(&format!("Fatal error: {why}")));
            runtime::end(failure.map_or(exit_code, |(_, own)| own.max(exit_code)));
        };
        if runtime::spawn("shutdown", end.clone()).is_err() {
            end();
        }
    }

    fn watch_contacts(&mut self) -> Result<(), String> {
        let wanted: Vec<&Address> =
            self.controller.formation().contacts().map(|(at, _)| at).collect();
        self.contacts.retain(|at, _| wanted.contains(&at));
        for at in wanted {
            if !self.contacts.contains_key(at) {
                self.contacts.insert(at.clone(), self.caller.watch(at.clone())?);
            }
        }
        Ok(())
    }
}
