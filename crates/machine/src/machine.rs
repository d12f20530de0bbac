//! Starts a machine, and is its handle.

use crate::board::{Board, Event};
use crate::driver::Driver;
use crate::origin::Source;
use crate::roles::{self, Roles};
use crate::{Options, adapter, file, http, lock, logins, moving, now};
use group::controller::Controller;
use group::formation::{Archive, Formation, Input, Settings};
use group::verdict::Status;
use group::wire::{Card, Local, Machine, Place, Request, Saved, Sharding, show_id};
use os::mpsc::{Sender, channel};
use runtime::state_file::Copies;
use runtime::tls::Tls;
use runtime::{Handle, Instance, Role, Signal, log};
use server::data::{random_hex, random_seed};
use std::sync::{Arc, Mutex};
use topology::{Address, Login};

/// A running machine.
pub struct Service {
    options: Arc<Options>,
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

    /// Whether its backup follower should be running now, given whether it is. Only the active site writes the archive.
    pub fn wants_follower(&self, is_running: bool) -> bool {
        let health = &self.card().health;
        health.standby.is_none() && (is_running || health.is_copy())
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
        let change = Sharding { is_filled: true, ..Sharding::default() };
        _ = self.events.send(Event::Input(Input::Request(Request::Amend(change))));
    }

    /// How a tool of this machine reaches the whole group, once there is one.
    pub fn access(&self) -> Option<(Local, Option<Login>)> {
        let board = lock(&self.board);
        Some((board.local.clone(), board.login.clone()?))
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
            Signal::Reload if self.options.has_tls() => _ = self.events.send(Event::Reload),
            Signal::Reload | Signal::ChildExited => roles.signal(signal),
        }
    }
}

fn local(options: &Options) -> Local {
    let Address { host, port } = options.local(options.sentinel_port);
    Local { host, port, tls_args: options.tls_args() }
}

/// Starts a machine. It is ready once its Sentinel port answers, which may be long before it has a group.
pub fn start(options: Options) -> Result<Handle<Service>, String> {
    Instance::new(options.dir()).start(move || {
        log::set_role(b'G');
        let (mut options, dir) = (options, os::folder());
        let tls = Arc::new(Tls::default());
        Instance::current().set_optional_tls(options.is_tls_optional.then(Arc::default));
        if options.has_tls() {
            tls.load(&server::io::tls::options(&options.config), options.config.http_tls)?;
        }
        // Otherwise a wrong file would go unnoticed until the last machine turns TLS on.
        if options.is_tls_optional {
            crate::reload::check(&server::io::tls::options(&options.config))?;
        }
        let claim = file::claim(&dir)?;
        Instance::current().keep_copies_in(Arc::new(Copies::new(dir.clone())));
        roles::open_log(&options)?;
        roles::check_ports(&options)?;
        let stored = file::read(&dir).map_err(|why| format!("{why} {}", file::REJOIN))?;
        let mut saved = stored.clone().unwrap_or_else(|| Saved::new(random_seed(), random_hex(64)));

        saved.local = local(&options);
        if let Some(copies) = saved.imported.take_if(|_| saved.roster.is_none()) {
            moving::staging::discard(&copies, &options);
        }
        if saved.roster.is_some() {
            moving::staging::resume(&options)?;
        } else {
            saved.source.left_behind = None;
            if options.adopts && moving::files::can_adopt(&options, stored.is_some())? {
                options.from = Some(Source::File(options.dir()));
            }
            saved.source.warning = match &options.from {
                Some(Source::File(path)) => moving::files::why_outdated(path, &options),
                _ => None,
            };
        }
        // Until it has a group, the data files may be another server's.
        if saved.roster.is_some() || file::server_files(&dir, &options.config).is_empty() {
            file::make_private(&options);
        }
        let options = Arc::new(options);
        let adapter = adapter::choose(&options);
        let place = adapter.place(&saved)?;
        if let Some(host) = &options.announce {
            crate::hairpin::watch(host, [options.port, options.data_port], &saved.local)?;
        }
        let ((events, inbox), (roles, board)) = (channel(), Default::default());
        http::start(&options, adapter.console_port(), &tls, &roles, &board)?;
        log::notice(&format!(
            "Redoubt {} starts machine {}",
            env!("CARGO_PKG_VERSION"),
            show_id(saved.id)
        ));
        if stored.is_none() {
            let path = dir.join(file::NAME);
            file::write(&saved, &dir).map_err(|error| {
                format!("Cannot write {}: {}.", path.display(), os::sys::reason(&error))
            })?;
        }
        let (durable, users) =
            (stored.unwrap_or_else(|| saved.clone()), logins::configured(&options));
        let archive = match saved.roster {
            Some(_) => Archive::Empty,
            None => crate::archive::inspect(&options, &board, &events)?,
        };
        let controller = Controller::new(
            now(),
            options.for_controller(),
            formation(&options, saved, place, archive),
            durable,
            users,
        );
        let mut driver =
            Driver::new(&options, &tls, controller, adapter, (&roles, &board), &events)?;
        runtime::spawn("group", move || {
            driver.run(&inbox);
            drop(claim);
        })?;
        Ok(Service { options, roles, board, events })
    })
}

fn formation(options: &Options, saved: Saved, place: Option<Place>, archive: Archive) -> Formation {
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
        site: options.site.clone(),
        has_tls: options.has_tls(),
        ..Machine::default()
    };
    let settings = Settings {
        name: options.name.clone(),
        seeds: options.peers.clone(),
        expect: options.expect,
        sharding: options.sharding.clone(),
        is_adopting: options.adopts && options.from.is_some(),
        has_fixed_host: options.host().is_some(),
        source: options.from.as_ref().map(Source::kind),
        archive,
        has_data: saved.roster.is_none()
            && !matches!(&options.from, Some(Source::File(path)) if moving::files::is_in_the_way(path, options))
            && !file::server_files(&options.dir(), &options.config).is_empty(),
    };
    Formation::new(now(), settings, saved, me)
}
