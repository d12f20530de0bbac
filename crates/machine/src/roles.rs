//! Configures, starts and stops the data node, the sentinel and the router.

use crate::file::SENTINEL_DIR;

use crate::{Options, hash, lock};
use config::{Config, Directive, HostPort, Loaded, ReplicationMode};
use group::wire::{Saved, login_name, sentinel_id};
use runtime::{Handle, Instance, Signal};
use server::Refusal;
use server::data::Supervisor;
use server::data::damage::Damage;
use server::sentinel::{Embedded, GroupHandler};
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use topology::Login;

/// The directives that the sentinel shares with the data node, besides those for TLS.
const SHARED: [&str; 11] = [
    "bind",
    "maxclients",
    "tcp-backlog",
    "tcp-keepalive",
    "socket-mark-id",
    "loglevel",
    "logfile",
    "syslog-enabled",
    "syslog-ident",
    "syslog-facility",
    "crash-log-enabled",
];

/// The roles that have started.
#[derive(Clone, Default)]
pub struct Roles {
    pub sentinel: Option<Handle<server::sentinel::Server>>,
    pub data: Option<Handle<server::data::Server>>,
    pub router: Option<Handle<router::Router>>,
    /// The console's, if it is served.
    pub history: Option<Arc<web::console::History>>,
    pub ready_checks: crate::notice::ReadyChecks,
    pub is_stopping: bool,
    /// Why the machine has given up.
    pub failure: Option<String>,
}

impl Roles {
    pub fn node(&self) -> Option<&node::Node> {
        self.data.as_ref().map(|data| &**data.role().node())
    }

    pub fn sentinel(&self) -> Option<&server::sentinel::SharedMachine> {
        Some(self.sentinel.as_ref()?.role().machine())
    }

    /// From now on, the roles log what was routine at the start.
    pub fn show_steps(&self) {
        let show = || runtime::log::demote(stdx::Routine::Always);
        self.data.iter().for_each(|it| it.instance().within(show));
        self.sentinel.iter().for_each(|it| it.instance().within(show));
        self.router.iter().for_each(|it| it.instance().within(show));
    }

    pub fn signal(&self, signal: Signal) {
        self.data.iter().for_each(|data| data.signal(signal));
        self.sentinel.iter().for_each(|sentinel| sentinel.signal(signal));
        self.router.iter().for_each(|router| router.signal(signal));
    }

    /// Clients leave first, while the master still answers. The vote stays to the end, because a handover needs it. Returns the
    /// highest exit code.
    pub fn stop(roles: &Mutex<Roles>, signal: Signal) -> u8 {
        fn stop<R: runtime::Role>(role: Option<Handle<R>>, signal: Signal) -> u8 {
            role.map_or(0, |role| {
                role.signal(signal);
                role.wait()
            })
        }
        let Roles { router, data, sentinel, history, .. } = lock(roles).clone();
        let exit_code = stop(router, signal).max(stop(data, signal)).max(stop(sentinel, signal));
        history.iter().for_each(|history| history.save());
        exit_code
    }
}

/// The master that a data node follows.
pub fn upstream(node: &node::Node) -> Option<(String, u16)> {
    node.ha.role().ask(|role| role.master().map(|at| (at.host.clone(), at.port)))
}

/// An instance that writes to the machine's log.
fn instance(options: &Options, dir: PathBuf) -> Result<Instance, String> {
    let instance = Instance::new(dir);
    Instance::current().copies().into_iter().for_each(|it| instance.keep_copies_in(it));
    instance.set_optional_tls(Instance::current().optional_tls());
    instance.within(|| runtime::log::demote(stdx::Routine::AtStart));
    instance.within(|| open_log(options)).map(|()| instance)
}

pub fn open_log(options: &Options) -> Result<(), String> {
    server::data::configure_log(&options.config)
        .map_err(|error| format!("Cannot open the log file: {}.", os::sys::reason(&error)))
}

fn explain(refusal: Refusal) -> String {
    let (Refusal::Log(why) | Refusal::Print(why)) = refusal;
    why
}

/// Makes a role listen on `port` alone.
fn listening_on(port: u16, options: &Options, mut config: Config) -> Config {
    (config.port, config.tls_port) = if options.has_tls() { (0, port) } else { (port, 0) };
    (config.http_port, config.http_tls, config.set_proc_title) = (0, false, false);
    if let Some(ip) = options.source() {
        config.bind_source_addr = ip.to_string().into();
    }
    config
}

/// Starts a sentinel with these `user` lines.
pub fn start_sentinel(
    options: &Options,
    saved: &Saved,
    users: String,
    handler: GroupHandler,
) -> Result<Handle<server::sentinel::Server>, String> {
    let dir = options.dir().join(SENTINEL_DIR);
    let is_shared = |row: &Directive| SHARED.contains(&row.name) || row.name.starts_with("tls-");
    let mut config =
        listening_on(options.sentinel_port, options, options.config.subset(is_shared)?);
    config.dir = dir.as_os_str().as_encoded_bytes().into();
    // As on any sentinel. The users' rights guard this port.
    config.protected_mode = false;
    let proven_user = saved.needs_proofs().then(|| login_name(saved.id));
    let sentinel = Embedded { config, id: sentinel_id(saved.id), users, handler, proven_user };
    server::sentinel::start_in_group(instance(options, dir)?, sentinel).map_err(explain)
}

/// The login that this machine's servers use for the others.
pub fn peer_login(options: &Options, saved: &Saved) -> Option<Login> {
    match saved.roster.as_ref().is_some_and(|roster| roster.has_guests) {
        true => options.guest_login(),
        false => Some(crate::file::login(saved)),
    }
}

/// The user and password of a login, as directives take them.
pub fn login_words(login: Option<Login>) -> [String; 2] {
    let words =
        |it: Login| [it.user.unwrap_or_default(), String::from_utf8_lossy(&it.password).into()];
    login.map(words).unwrap_or_default()
}

/// See the fields of [`Supervisor`].
pub struct Hooks {
    pub masters: Arc<Mutex<server::data::Masters>>,
    pub repair: Box<dyn Fn(Damage) -> bool + Send + Sync>,
    pub staged: Option<server::data::Staged>,
}

/// Starts the data node, as a replica of `master` if there is one.
pub fn start_data(
    options: &Options,
    saved: &Saved,
    master: Option<(String, u16)>,
    configure: impl FnOnce(&mut Config) -> Option<server::bus::Managed>,
    Hooks { masters, repair, staged }: Hooks,
) -> Result<Handle<server::data::Server>, String> {
    let [user, password] = login_words(peer_login(options, saved));
    let has_guests = saved.roster.as_ref().is_some_and(|roster| roster.has_guests);
    let config = Config {
        masteruser: user.into(),
        masterauth: password.into(),
        replica_announce_ip: options.announce.clone().unwrap_or_default().into(),
        replicaof: master.map(|(host, port)| HostPort { host, port }),
        replication_mode: if saved.is_sync || saved.roster.is_none() {
            ReplicationMode::Sync
        } else {
            ReplicationMode::Async
        },
        requirepass: "".into(),
        group_settings: true,
        // The replicas and sentinels of a group that is moving in may have any user.
        group_settings_peers: vec![if has_guests { "*" } else { "__member-*" }.into()],
        ..listening_on(options.data_port, options, options.config.clone())
    };
    let mut loaded = Loaded { config, users: options.users.clone(), ..Loaded::default() };
    add_password(options, &mut loaded);
    let cluster = configure(&mut loaded.config);
    let server = server::Options::embedded(loaded);
    let masters = Box::new(move || lock(&masters).clone());
    let supervisor = Supervisor {
        masters,
        cluster,
        staged,
        needs_proofs: saved.needs_proofs(),
        site: options.site.clone(),
        has_backup: options.backup_to.is_some(),
        saves_at_shutdown: !options.has_save,
        has_signal_flags: options.has_signal_flags,
        repair,
    };
    server::data::start_in_group(instance(options, options.dir())?, server, supervisor)
        .map_err(explain)
}

/// Gives the password to its user by hash. As `requirepass` it could outlive a change.
fn add_password(options: &Options, loaded: &mut Loaded) {
    let Some(password) = &options.password else { return };
    let rule = format!("#{}", hash(password.as_bytes()));
    let mut define = |name: &str, rules: &str| {
        let is_it =
            |line: &config::SourceLine| line.words.get(1).is_some_and(|it| it == name.as_bytes());
        loaded.users.iter().position(is_it).unwrap_or_else(|| {
            let text = format!("user {name} {rules}");
            let words = text.split(' ').map(|word| word.as_bytes().to_vec()).collect();
            loaded.users.push(config::SourceLine {
                number: 0,
                text: text.into_bytes().into(),
                words,
            });
            loaded.users.len() - 1
        })
    };
    let at = define(&options.admin_user, "on ~* &* +@all");
    define("default", "off");
    loaded.users[at].words.push(rule.into_bytes());
}

pub fn start_router(
    options: &Options,
    saved: &Saved,
    data: Option<&Handle<server::data::Server>>,
    configure: impl FnOnce(&mut router::Options),
) -> Result<Handle<router::Router>, String> {
    let (config, sentinel) = (&options.config, options.local(options.sentinel_port));
    let mut router = router::Options::embedded((sentinel.host, sentinel.port));
    (router.master, router.bind) = (options.name.clone(), options.bind.clone());
    (router.protected_mode, router.maxclients) = (config.protected_mode, config.maxclients);
    let Login { user, password } = crate::file::login(saved);
    (router.user, router.password) = (user, String::from_utf8(password).ok());
    router.port = options.port;
    if saved.needs_proofs() {
        router.proofs.require();
    }
    configure(&mut router);
    router.local_node = data.map(|data| data.role().local_node());
    (router.threads, router.client_socket) =
        (options.router_threads, options.client_socket.clone());
    router.client_socket_perm = Some(config.unixsocketperm).filter(|mode| *mode != 0);
    if options.has_tls() {
        (router.port, router.tls_port, router.tls_upstream) = (0, options.port, true);
        router.logs_in_by_certificate = config.tls_auth_clients_user != config::TlsClientUser::Off;
        router.tls = Some(server::io::tls::options(config));
    }
    router::start(instance(options, options.dir())?, router)
}

/// Finds a port that is in use before the machine joins anything.
pub fn check_ports(options: &Options) -> Result<(), String> {
    let ports = [
        ("port", options.port),
        ("data-port", options.data_port),
        ("sentinel-port", options.sentinel_port),
    ];
    for (name, port) in
        ports.into_iter().chain(options.bus_port().map(|port| ("cluster-port", port)))
    {
        let listen = runtime::listen::Options { backlog: 1, mark: 0 };
        runtime::listen::open(&options.config.bind, port, listen).map_err(|error| {
            let (at, why) =
                (stdx::show_host_port(&error.host, port), os::sys::reason(&error.cause));
            format!("Cannot listen on {at}: {why}. Stop what uses it, or change --{name}.")
        })?;
    }
    Ok(())
}
