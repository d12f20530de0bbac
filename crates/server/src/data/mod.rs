//! Starting and ending a data server.

mod aof;
pub mod breaks;
mod cache;
pub mod config_file;
pub mod cores;
mod cron;
pub mod damage;
mod delete;
mod fingerprint;
pub(crate) mod group_settings;
mod handover;
pub mod host;
mod link;
pub mod load;
mod masters;
pub mod memory;
mod moved;
pub mod newest;
mod oom;
mod rdb_file;
mod role_file;
pub mod set_aside;
mod shutdown;
mod snapshot;
mod spill;
mod startup;
mod storage;
mod sync;
pub mod title;

use crate::bus::Bus;
use crate::io::leftovers;
use crate::io::listen;
use crate::io::worker::{self, EventLoop, Shared};
use crate::log::{NOTICE, WARNING};
use crate::system::System;
use crate::{Options, Refusal};
use config::Config;
use config_file::ConfigFile;
use cores::Work;
use damage::Damage;
use host::{ProcessHost, ReplicationDriver, Tools};
pub use masters::Masters;
use node::{Node, NodeOptions, Worker, master_options, replica_options};
use os::mio::{Poll, Waker};
use os::mpsc::channel;
use os::sys;
use os::time::{Duration, Instant};
use replication::{Log, MasterSide, ReplId, ReplicaLink};
use runtime::balance::Policy;
use runtime::{Handle, Instance, Role, Signal};
pub use snapshot::digest::Digest;
use snapshot::digest::Digests;
use startup::Found;
use std::path::Path;
use std::sync::Arc;
use stdx::{Prng, Routine};
pub use storage::Storage;
use web::endpoint::Source;

/// Number of lock stripes. More than any sensible number of cores, so that two workers seldom meet.
const STRIPES: usize = 64;
/// Descriptors that are not clients: files, listeners, links.
const SPARE_FILES: u64 = 32;

/// A running data server.
pub struct Server {
    shared: Arc<Shared>,
    tools: Arc<Tools>,
    endpoint: Arc<dyn Source>,
}

impl Server {
    /// Its node.
    pub fn node(&self) -> &Arc<Node> {
        &self.shared.node
    }

    /// The way in for a router in this process.
    pub fn local_node(&self) -> Arc<dyn runtime::channel::LocalNode> {
        self.shared.clone()
    }

    /// The clock by which it expires keys.
    pub fn clock(&self) -> &crate::clock::WallClock {
        &self.tools.system.clock
    }

    /// Its probes and metrics.
    pub fn endpoint(&self) -> Arc<dyn Source> {
        Arc::clone(&self.endpoint)
    }

    /// Has this master and its replicas compute digests at one position of the log.
    pub fn begin_digest(&self, round: u64) {
        self.tools.snapshot(Digests::lead(round));
    }

    /// This node's result of the latest round.
    pub fn digest(&self) -> Option<Digest> {
        self.tools.digests.latest()
    }

    /// Makes this replica set its data aside and sync in full, if it still has the data of that round's digest.
    pub fn replace_data_of(&self, round: u64) {
        if let Some(digest) = self.digest().filter(|digest| digest.round == round) {
            let node = self.node();
            node.ha.repl().link().note_wrong_data(node.base.now().mono(), digest.incarnation);
            node.ha.repl().wake_driver();
        }
    }

    /// Returns when the AOF, if there is one, has the whole log on disk.
    pub fn flush_aof(&self) -> Result<(), String> {
        match self.node().storage.aof.state() {
            node::AofState::Off => Ok(()),
            node::AofState::On => self.tools.aof.sync_and_wait(),
            _ => Err("its first rewrite has not ended".into()),
        }
    }

    /// Looks after a machine's disk. Call it once a second, in this server's instance. It may wait for the disk.
    pub fn tend_storage(&self) -> Storage {
        storage::tend(&self.tools)
    }

    /// What it has set aside.
    pub fn set_aside(&self) -> Vec<std::path::PathBuf> {
        self.tools.set_aside.listed()
    }

    /// See [`set_aside::SetAside::guard_history`].
    pub fn guard_history(&self, is_on: bool) {
        self.tools.set_aside.guard_history(is_on);
    }
}

/// What `redoubt node` decides for its data server.
pub struct Supervisor {
    /// Without an AOF, a shutdown saves even if there are no save points.
    pub saves_at_shutdown: bool,
    /// The user has given `shutdown-on-sigterm` or `shutdown-on-sigint`, so `force` is meant even without an AOF.
    pub has_signal_flags: bool,
    /// Present if the first data files are not in their place yet.
    pub staged: Option<Staged>,
    /// See [`node::Access::require_proofs`].
    pub needs_proofs: bool,
    /// `backup-to` is set.
    pub has_backup: bool,
    /// See [`node::Site::name`].
    pub site: String,
    /// Present with `--shards`.
    pub cluster: Option<crate::bus::Managed>,
    /// Is asked before each attempt to reach a master.
    pub masters: Box<dyn Fn() -> Masters + Send + Sync>,
    /// Is told of data files that do not load, and may wait. True once they are out of the way.
    pub repair: Box<dyn Fn(Damage) -> bool + Send + Sync>,
}

/// Data files that are loaded from a subdirectory, so that another server's files can stay where they are meanwhile.
pub struct Staged {
    /// The subdirectory's name.
    pub dir: &'static str,
    /// Is told that they have loaded, and waits. True once they are in their usual place.
    pub settle: Box<dyn Fn() -> bool + Send + Sync>,
}

impl Role for Server {
    fn signal(&self, signal: Signal) {
        match signal {
            Signal::Terminate => shutdown::on_signal(&self.tools, role::Cause::Terminate),
            Signal::Interrupt => shutdown::on_signal(&self.tools, role::Cause::Interrupt),
            Signal::Reload => self.shared.reload_certificates(),
            Signal::ChildExited => {}
        }
    }
}

/// Starts a data server, and returns when it listens. It becomes ready once it has loaded its data.
pub fn start(instance: Instance, options: Options) -> Result<Handle<Server>, Refusal> {
    instance.start(move || Ok(build(options, None)?))
}

/// The same under `redoubt node`.
pub fn start_in_group(
    instance: Instance,
    options: Options,
    supervisor: Supervisor,
) -> Result<Handle<Server>, Refusal> {
    instance.start(move || Ok(build(options, Some(supervisor))?))
}

fn build(
    Options { loaded, mut file }: Options,
    supervisor: Option<Supervisor>,
) -> Result<Server, String> {
    let started = Instant::now();
    let system = Arc::new(System::new(file.shown()));
    note_directives(&loaded.config);
    file.shared_dir = loaded.shared_dir;
    let users = loaded.users;
    let mut config = loaded.config;
    greet(&file);
    raise_limits(&mut config);
    if config.disable_thp
        && let Err(error) = sys::disable_huge_pages()
    {
        let text = format!("Could not disable transparent huge pages: {}", sys::reason(&error));
        crate::log::write(WARNING, &text);
    }
    let workers = worker_count(&config);
    // The port comes first: a second start of the same server fails there.
    let listeners = listen::all(&config)?;
    let access = match supervisor {
        Some(_) => aof::default::Access::Free,
        None => {
            let is_given = loaded.given.contains_key("appendonly");
            aof::default::settle(&mut config, is_given)?
        }
    };
    let keeps = startup::Keeps::of(&config, loaded.given.contains_key("appendonly"));

    let (polls, mailboxes): (Vec<_>, Vec<_>) =
        (0..workers).map(|_| worker::poll_and_mailbox()).collect::<Result<_, _>>()?;
    let (link_poll, link_waker) = crate::io::poll_and_waker(link::LinkDriver::WAKE)?;

    let seed = random_seed();
    let mut prng = Prng::new(seed);
    let (snapshot_jobs, snapshot_queue) = channel();
    let (trash, trash_queue) = channel();
    let set_aside = set_aside::SetAside::open(&file_suffix(&config, &file));
    let tools = Arc::new(Tools::new(
        file,
        snapshot_jobs,
        trash,
        Arc::clone(&link_waker),
        Arc::clone(&system),
        set_aside,
        supervisor,
    ));
    let log = Arc::new(Log::new(random_replid(), config.repl_backlog_size));
    // One runner more than workers: the link to the master runs commands, too.
    let node_options = NodeOptions {
        config: config.clone(),
        mailboxes,
        runners: workers + 1,
        stripes: STRIPES,
        host: system,
        control: Box::new(ProcessHost(Arc::clone(&tools))),

        run_id: random_hex(40),
        log: Arc::clone(&log),
    };
    let node = Node::new(node_options, Some(Arc::new(ProcessHost(Arc::clone(&tools)))));
    memory::read_limit(&node);
    node.ha().set_awaits_clock(tools.supervisor.is_some());
    if let Some(Supervisor { site, .. }) = &tools.supervisor {
        node.ha().set_site(node::Site { name: site.clone(), ..node::Site::default() });
    }
    if tools.supervisor.as_ref().is_some_and(|it| it.needs_proofs) {
        node.access.require_proofs();
    }
    let now = stdx::MonoMs(started.elapsed().as_millis() as u64);
    let master = MasterSide::new(
        now,
        Arc::clone(&log),
        Arc::clone(node.ha.commit().replicas()),
        master_options(&config),
        Prng::new(random_seed()),
    );
    let link =
        ReplicaLink::new(Arc::clone(&log), replica_options(&config), Prng::new(random_seed()));
    node.ha.repl().install(master, link, Box::new(ReplicationDriver(Arc::clone(&tools))));

    let is_sync = node.base.settings().config.replication_mode == config::ReplicationMode::Sync;
    let policy = if is_sync || tools.supervisor.is_some() { Policy::Fewest } else { Policy::All };
    let shared = Shared::new(node, tools.file.container.is_some(), policy)?;
    let node = Arc::clone(&shared.node);
    tools.attach(&shared);
    title::show(&config, false, tools.file.path.as_deref());
    crate::crash::describe(&node);

    shared.listening.note(&listeners);
    let managed = tools.supervisor.as_ref().and_then(|it| it.cluster.clone());
    let bus = config.cluster_enabled.then(|| Bus::open(&node, &config, managed)).transpose()?;
    if let Some(bus) = &bus {
        // Not a directive, but from here on the same: whom this node follows when it starts.
        config.replicaof = bus.master();
    }
    config.replicaof = tools.start_role(&config);
    let sync = sync::SyncThread::open(&node, &file_suffix(&config, &tools.file))?;
    crate::log::set_role(if config.replicaof.is_some() { b'S' } else { b'M' });
    announce_mode(&config, if bus.is_some() { "cluster" } else { "standalone" });
    crate::log::routine(NOTICE, Routine::Always, "Server initialized");

    node.access.load_users_at_start(&users)?;
    node.access.settle_password(loaded.password_wins);
    node.access.note_configured();
    let _ =
        tools.settings_file.set(group_settings::open(&node, &file_suffix(&config, &tools.file))?);
    leftovers::remove(Path::new("."));
    leftovers::remove(&aof::Files::new(&config).dir);
    runtime::spawn("snapshot", {
        let (shared, tools) = (Arc::clone(&shared), Arc::clone(&tools));
        move || snapshot::run(&shared, &snapshot_queue, &tools)
    })?;
    runtime::spawn("free", {
        let node = Arc::clone(&node);
        move || {
            cores::keep_to(&node.base.settings().config, Work::Background);
            cron::free(&node, &trash_queue);
        }
    })?;
    // First of all: until it is over, the cluster changes no role.
    node.storage.begin_loading();
    if let Some(bus) = bus {
        bus.spawn(&shared)?;
    }
    let endpoint = crate::http::start(&shared, None)?;

    // The data is loaded by a thread of its own. When that takes long, clients are served
    // meanwhile (-LOADING); when not, the first one finds everything there.
    let startup = Startup {
        shared: Arc::clone(&shared),
        tools: Arc::clone(&tools),
        config: config.clone(),
        access,
        keeps,
        link_poll,
        link_waker,
        link_index: workers,
        sync,
        seed: prng.next_u64(),
    };
    let (loaded, wait_loaded) = channel();
    runtime::spawn("load", move || match startup.load() {
        // Nobody waits any more if it took long.
        Ok(()) => drop(loaded.send(())),
        Err(why) => {
            crate::log::write(WARNING, &why);
            runtime::end(1);
        }
    })?;
    // A timeout means that loading takes long.
    let _ = wait_loaded.recv_timeout(LOADING_GRACE);

    let mut listeners = Some(listeners);
    for (index, poll) in polls.into_iter().enumerate() {
        let worker = Worker::new(&node, index, prng.next_u64());
        let event_loop =
            EventLoop::new(Arc::clone(&shared), poll, worker, listeners.take().unwrap_or_default())
                .map_err(|error| format!("event loop: {error}"))?;
        let config = config.clone();
        runtime::spawn("worker", move || {
            cores::keep_to(&config, Work::Serve);
            event_loop.run();
        })?;
    }
    Ok(Server { shared, tools, endpoint })
}

/// How long the first clients wait for the data, before they are told that it is being loaded.
const LOADING_GRACE: Duration = Duration::from_millis(250);

/// What is left to be done once the workers could start: everything that needs the data.
struct Startup {
    shared: Arc<Shared>,
    tools: Arc<Tools>,
    config: Config,
    access: aof::default::Access,
    keeps: startup::Keeps,
    link_poll: Poll,
    link_waker: Arc<Waker>,
    link_index: usize,
    sync: sync::SyncThread,
    seed: u64,
}

impl Startup {
    fn load(self) -> Result<(), String> {
        let (node, config) = (Arc::clone(&self.shared.node), &self.config);
        let mut worker = Worker::new(&node, self.link_index, self.seed);
        worker.now = node.base.now();
        let files = aof::Files::new(config);
        if self.tools.supervisor.as_ref().is_some_and(|it| it.has_backup) {
            node.log.expect_backup();
        }
        let (claim, shares_dir) = match self.access {
            aof::default::Access::Own(claim) => (Some(claim), false),
            other => (None, matches!(other, aof::default::Access::Taken)),
        };
        self.tools.shares_dir.store(shares_dir, std::sync::atomic::Ordering::Relaxed);
        let Found { manifest, chain, data, restored } =
            startup::load(&node, &mut worker, config, &self.tools, self.sync.file(), self.keeps)?;
        if self.tools.supervisor.is_some() {
            // The last shutdown has saved it in place of an AOF.
            let stood_in =
                self.sync.file().last_complete().zip(data.as_ref()).is_some_and(|(last, data)| {
                    !last.is_aof && (&last.history, last.offset) == (&data.history, data.offset)
                });
            let is_spare = config.appendonly && chain.is_none() && stood_in;
            self.tools.rdb.watch(config.dbfilename.as_path(), chain.is_none(), is_spare);
        }
        // Loading is no traffic; errors in it count.
        node.base.stats.reset_traffic();
        node.storage.mark_started();
        // The commands of an append-only file are changes that the RDB may lack: save points count them, as in Redis.
        if chain.is_none() {
            node.storage.mark_clean();
        }
        let stream_db = restored.as_ref().map_or(0, |restored| restored.stream_db as usize);
        if let Some(mut restored) = restored.filter(|_| config.replicaof.is_some()) {
            restored.apply(&node, true);
        }
        let mut writer =
            aof::Writer::new(Arc::clone(&node), Arc::clone(&self.tools), files, manifest);
        let rdb = aof::covers::Digest::of(config.dbfilename.as_path()).ok();
        writer.list_at_start(claim, rdb, chain.is_some());
        let may_wait = chain.is_none() && aof::is_implied(&node);
        match config.appendonly.then(|| writer.open_at_start(chain)) {
            // Redis would start on a disk that has no space for a second copy.
            Some(Err(why)) if may_wait => {
                crate::log::warning(&format!("{why}. The server starts, and tries again later."));
                self.tools.restart_aof();
            }
            result => result.unwrap_or(Ok(()))?,
        }
        runtime::spawn("aof", {
            let node = Arc::clone(&node);
            move || {
                cores::keep_to(&node.base.settings().config, Work::Background);
                writer.run();
            }
        })?;
        // The data are loaded: this thread has only to start those that serve.
        cores::keep_to(config, Work::Serve);
        runtime::spawn("cron", {
            let (shared, tools) = (Arc::clone(&self.shared), Arc::clone(&self.tools));
            move || cron::run(&shared, &tools)
        })?;
        self.sync.spawn(Arc::clone(&self.shared), data)?;
        runtime::spawn("link", {
            let (poll, waker) = (self.link_poll, self.link_waker);
            let driver = link::LinkDriver::new(
                Arc::clone(&self.shared),
                Arc::clone(&self.tools),
                poll,
                waker,
                worker,
                stream_db,
            )?;
            move || {
                sys::ask_for_slices_of(sys::SERVING_SLICE_US);
                driver.run()
            }
        })?;
        node.ha().role_input(role::Input::Loaded { has_keys: node.keyspace.key_count() > 0 });
        node.storage.persistence.end_loading();
        announce_ready(config);
        Ok(())
    }
}

/// Says which directives are not what they are in Redis.
pub fn note_directives(config: &Config) {
    let idle: Vec<&str> = config.without_effect().iter().map(|row| row.name).collect();
    if !idle.is_empty() {
        let idle = idle.join(", ");
        let text = format!("These directives are accepted but have no effect here: {idle}");
        crate::log::write(NOTICE, &text);
    }
    if config.threads == 0 && config.io_threads > 1 {
        let text = format!("io-threads {} is applied as threads {0}", config.io_threads);
        crate::log::write(NOTICE, &text);
    }
}

/// The first lines of the log.
pub fn greet(file: &ConfigFile) {
    crate::log::routine(WARNING, Routine::Always, "oO0OoO0OoO0Oo Redis is starting oO0OoO0OoO0Oo");
    crate::log::routine(
        WARNING,
        Routine::Always,
        &format!(
            "Redis version={}, bits=64, commit=00000000, modified=0, pid={}, just started (Redoubt {})",
            node::command::REDIS_VERSION,
            os::process::id(),
            env!("CARGO_PKG_VERSION")
        ),
    );
    if file.is_default() {
        crate::log::write(
            WARNING,
            "Warning: no config file specified, using the default config. In order to specify a config file use redis-server /path/to/redis.conf",
        );
    } else {
        crate::log::routine(WARNING, Routine::Always, "Configuration loaded");
    }
}

/// The line from which scripts read the process id, once the server listens.
pub fn announce_mode(config: &Config, mode: &str) {
    crate::log::routine(
        NOTICE,
        Routine::Always,
        &format!("Running mode={mode}, port={}, PID: {}", shown_port(config), os::process::id()),
    );
}

/// What ends the names of a server's state files. A container's directory is its own, and other servers may share theirs.
pub fn file_suffix(config: &Config, file: &ConfigFile) -> String {
    if file.container.is_some() { String::new() } else { format!("-{}", shown_port(config)) }
}

/// The port that people are told: that of TLS, if there is no other.
fn shown_port(config: &Config) -> u16 {
    if config.port != 0 { config.port } else { config.tls_port }
}

/// As many files as `maxclients` needs, or fewer clients.
pub fn raise_limits(config: &mut Config) {
    let spare = SPARE_FILES + crate::http::descriptors(config);
    let wanted = u64::from(config.maxclients) + spare;
    let got = sys::raise_open_files(wanted);
    if got < wanted {
        let fits = got.saturating_sub(spare).max(1);
        crate::log::write(
            WARNING,
            &format!(
                "Your current 'ulimit -n' of {got} is not enough for the server to start with maxclients {}. \
                 maxclients has been reduced to {fits}; raise the limit of open files to change that.",
                config.maxclients
            ),
        );
        config.maxclients = fits as u32;
    }
}

fn worker_count(config: &Config) -> usize {
    let cores = os::thread::available_parallelism().map_or(1, usize::from);
    let cores = cores::for_serving(config).map_or(cores, |wanted| wanted.min(cores));
    config.worker_threads().unwrap_or(cores).clamp(1, 64)
}

fn announce_ready(config: &Config) {
    if config.port != 0 {
        crate::log::write(NOTICE, "Ready to accept connections tcp");
    }
    if config.tls_port != 0 {
        crate::log::write(NOTICE, "Ready to accept connections tls");
    }
    if config.unixsocket.non_empty().is_some() {
        crate::log::write(NOTICE, "Ready to accept connections unix");
    }
    Instance::current().set_ready();
}

/// Random lower-case hexadecimal digits from the operating system.
pub fn random_hex(digits: usize) -> String {
    let mut bytes = vec![0u8; digits.div_ceil(2)];
    sys::fill_random(&mut bytes);
    let mut text = hex::encode(bytes);
    text.truncate(digits);
    text
}

/// A random replication id.
pub fn random_replid() -> ReplId {
    ReplId::parse(random_hex(40).as_bytes()).expect("forty hexadecimal digits are an id")
}

/// A seed from the operating system.
pub fn random_seed() -> u64 {
    let mut bytes = [0; 8];
    sys::fill_random(&mut bytes);
    u64::from_ne_bytes(bytes)
}

/// Applies the logging directives to the caller's instance.
pub fn configure_log(config: &Config) -> std::io::Result<()> {
    use config::SyslogFacility as Facility;
    crate::log::set_level(host_level(config.loglevel));
    if config.syslog_enabled {
        // Source: RFC 3164 section 4.1.1.
        let facility = match config.syslog_facility {
            Facility::User => 1,
            Facility::Local0 => 16,
            Facility::Local1 => 17,
            Facility::Local2 => 18,
            Facility::Local3 => 19,
            Facility::Local4 => 20,
            Facility::Local5 => 21,
            Facility::Local6 => 22,
            Facility::Local7 => 23,
        };
        crate::log::use_system_log(&config.syslog_ident.to_str(), facility);
    }
    config.logfile.non_empty_path().map_or(Ok(()), crate::log::set_file)
}

pub use host::level_number as host_level;
pub use sync::note_aof_repair;
