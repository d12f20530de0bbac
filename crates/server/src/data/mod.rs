//! Starting and ending a data server.

mod aof;
pub mod breaks;
mod cache;
pub mod config_file;
pub mod cores;
mod cron;
mod delete;
mod group_settings;
mod handover;
pub mod host;
mod link;
pub mod load;
pub mod memory;
mod moved;
mod oom;
mod role_file;
mod shutdown;
mod snapshot;
mod spill;
mod sync;
pub mod title;

use crate::bus::Bus;
use crate::io::leftovers;
use crate::io::listen;
use crate::io::worker::{self, EventLoop, Shared};
use crate::log::{NOTICE, WARNING};
use crate::system::System;
use crate::{Options, Refusal};
use aof::tail::Place;
use config::Config;
use config_file::ConfigFile;
use cores::Work;
use host::{ProcessHost, ReplicationDriver, Tools};
use load::{Expired, LoadHow, LoadReport};
use node::{DataFile, Node, NodeOptions, Worker, master_options, replica_options};
use os::fs::File;
use os::mio::{Poll, Waker};
use os::mpsc::channel;
use os::sys;
use os::time::{Duration, Instant};
use replication::{Log, MasterSide, ReplId, ReplicaLink};
use runtime::{Handle, Instance, Role, Signal};
use std::path::Path;
use std::sync::Arc;
use stdx::Prng;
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

    /// Its probes and metrics.
    pub fn endpoint(&self) -> Arc<dyn Source> {
        Arc::clone(&self.endpoint)
    }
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
    instance.start(move || Ok(build(options)?))
}

fn build(Options { loaded, mut file }: Options) -> Result<Server, String> {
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

    let (polls, mailboxes): (Vec<_>, Vec<_>) =
        (0..workers).map(|_| worker::poll_and_mailbox()).collect::<Result<_, _>>()?;
    let (link_poll, link_waker) = crate::io::poll_and_waker(link::LinkDriver::WAKE)?;

    let seed = random_seed();
    let mut prng = Prng::new(seed);
    let (snapshot_jobs, snapshot_queue) = channel();
    let (trash, trash_queue) = channel();
    let tools = Arc::new(Tools::new(
        file,
        snapshot_jobs,
        trash,
        Arc::clone(&link_waker),
        Arc::clone(&system),
    ));
    let log = Arc::new(Log::new(random_replid(), config.repl_backlog_size));
    // One runner more than workers: the link to the master runs commands, too.
    let node = Node::new(NodeOptions {
        config: config.clone(),
        mailboxes,
        runners: workers + 1,
        stripes: STRIPES,
        host: system,
        control: Box::new(ProcessHost(Arc::clone(&tools))),
        data_host: Some(Box::new(ProcessHost(Arc::clone(&tools)))),
        run_id: random_hex(40),
        log: Arc::clone(&log),
    });
    memory::read_limit(&node);
    let now = stdx::MonoMs(started.elapsed().as_millis() as u64);
    let master = MasterSide::new(
        now,
        Arc::clone(&log),
        Arc::clone(node.commit().replicas()),
        master_options(&config),
        Prng::new(random_seed()),
    );
    let link =
        ReplicaLink::new(Arc::clone(&log), replica_options(&config), Prng::new(random_seed()));
    node.repl().install(master, link, Box::new(ReplicationDriver(Arc::clone(&tools))));

    let shared = Shared::new(node, tools.file.container.is_some())?;
    let node = Arc::clone(&shared.node);
    tools.attach(&shared);
    title::show(&config, false, tools.file.path.as_deref());
    crate::crash::describe(&node);

    let listeners = listen::all(&config)?;
    shared.listening.note(&listeners);
    let bus = config.cluster_enabled.then(|| Bus::open(&node, &config)).transpose()?;
    if let Some(bus) = &bus {
        // Not a directive, but from here on the same: whom this node follows when it starts.
        config.replicaof = bus.master();
    }
    config.replicaof = tools.start_role(&config);
    let sync = sync::SyncThread::open(&node, &file_suffix(&config, &tools.file))?;
    crate::log::set_role(if config.replicaof.is_some() { b'S' } else { b'M' });
    announce_mode(&config, if bus.is_some() { "cluster" } else { "standalone" });
    crate::log::write(NOTICE, "Server initialized");

    node.load_users_at_start(&users)?;
    node.settle_password(loaded.password_wins);
    node.note_configured();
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
            cores::keep_to(&node.settings().config, Work::Background);
            cron::free(&node, &trash_queue);
        }
    })?;
    // First of all: until it is over, the cluster changes no role.
    node.begin_loading();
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
        worker.now = node.now();
        let files = aof::Files::new(config);
        let mut manifest = files.read_manifest()?;
        let mut data = None;
        let restored = if config.appendonly {
            if manifest.is_empty() {
                leftovers::set_parts_aside(&files.dir, &files.filename, worker.now.unix().secs())?;
            }
            aof::load::upgrade(&files, &mut manifest)?;
            let found = aof::load::load(&node, &mut worker, &files, &manifest)?;
            match found {
                aof::load::Found::Loaded(place) => {
                    let end = place.as_ref().map(|place| {
                        (
                            String::from_utf8_lossy(&place.history.id).into_owned(),
                            place.history.offset,
                        )
                    });
                    let (history, offset) = end.unwrap_or_default();
                    data = Some(DataFile {
                        is_aof: true,
                        history,
                        offset,
                        is_torn: place.as_ref().is_some_and(|place| place.is_torn),
                        is_edited: place
                            .as_ref()
                            .map_or(node.keyspace().key_count() > 0, |place| place.is_extended),
                        mark: None,
                    });
                    go_on_from_file(&node, config, place)
                }
                aof::load::Found::Nothing => {
                    warn_of_unused_rdb(config);
                    None
                }
            }
        } else {
            let restored = load_data(&node, config)?;
            data = restored.as_ref().map(|end| DataFile {
                is_aof: false,
                history: end.replid.to_string(),
                offset: end.offset,
                ..DataFile::default()
            });
            data = data.or((node.keyspace().key_count() > 0).then(DataFile::default));
            restored
        };
        // Loading is no traffic; errors in it count.
        node.stats().reset_traffic();
        node.mark_started();
        // The commands of an append-only file are changes that the RDB may lack: save points count them, as in Redis.
        if !config.appendonly {
            node.mark_clean();
        }
        let stream_db = restored.as_ref().map_or(0, |restored| restored.stream_db as usize);
        if let Some(restored) = restored.filter(|_| config.replicaof.is_some()) {
            restored.apply(&node, true, &[]);
        }
        let mut writer =
            aof::Writer::new(Arc::clone(&node), Arc::clone(&self.tools), files, manifest);
        if config.appendonly {
            writer.open_at_start()?;
        }
        runtime::spawn("aof", {
            let node = Arc::clone(&node);
            move || {
                cores::keep_to(&node.settings().config, Work::Background);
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
            move || driver.run()
        })?;
        node.role_input(role::Input::Loaded { has_keys: node.keyspace().key_count() > 0 });
        node.persistence().end_loading();
        announce_ready(config);
        Ok(())
    }
}

/// Where the AOF ends in a history. A master takes that history up here, with the AOF's tail as its backlog.
fn go_on_from_file(node: &Node, config: &Config, place: Option<Place>) -> Option<Restored> {
    let Place { history, tail, is_torn, .. } =
        place.filter(|place| (place.history.db as usize) < node.keyspace().databases())?;
    let replid = ReplId::parse(&history.id)?;
    let restored = Restored { replid, offset: history.offset, stream_db: history.db, is_torn };
    if !is_torn {
        crate::log::notice(&format!(
            "The AOF ends at offset {} of replication ID {replid} and provides {} bytes of backlog",
            history.offset,
            tail.len()
        ));
    }
    if config.replicaof.is_none() {
        restored.apply(node, false, &tail);
    }
    (!is_torn).then_some(restored)
}

/// As in Redis, the RDB is not looked at when the append-only file is on.
fn warn_of_unused_rdb(config: &Config) {
    let path = config.dbfilename.as_path();
    if os::fs::metadata(path).is_ok_and(|m| m.is_file()) {
        crate::log::write(
            WARNING,
            &format!(
                "There is no append-only file yet, so the server starts empty although there is {}. To keep its data, stop this server (SHUTDOWN NOSAVE), start with `appendonly no`, and turn the append-only file on with CONFIG SET appendonly yes.",
                path.display()
            ),
        );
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
    crate::log::write(WARNING, "oO0OoO0OoO0Oo Redis is starting oO0OoO0OoO0Oo");
    crate::log::write(
        WARNING,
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
        crate::log::write(WARNING, "Configuration loaded");
    }
}

/// The line from which scripts read the process id, once the server listens.
pub fn announce_mode(config: &Config, mode: &str) {
    crate::log::write(
        NOTICE,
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

/// Where a data set that was loaded had come in its history.
struct Restored {
    replid: ReplId,
    offset: u64,
    stream_db: u32,
    is_torn: bool,
}

impl Restored {
    /// Does with the history what the role machine decides. `backlog` is the end of the stream, as far as the file has it.
    fn apply(&self, node: &Node, is_replica: bool, backlog: &[u8]) {
        let Restored { replid, offset, stream_db, is_torn } = *self;
        let has_only_foreign_keys = is_replica && node.has_only_foreign_keys();
        let facts = role::HistoryFacts { is_replica, is_torn, has_only_foreign_keys };
        match node.role().ask(|role| role.restore_history(facts)) {
            role::Restore::Nothing => {}
            role::Restore::AsMaster => {
                node.log().restore_as_master(replid, offset, stream_db, backlog)
            }
            role::Restore::AsAncestor => node.log().restore_near(replid, offset),
            role::Restore::AsReplica { keeps_data } => {
                node.log().restore_as_replica(replid, offset, stream_db);
                let mut link = node.repl().link();
                link.note_restored();
                if keeps_data {
                    link.keep_data();
                }
            }
        }
    }
}

fn load_data(node: &Node, config: &Config) -> Result<Option<Restored>, String> {
    let path = config.dbfilename.as_path();
    let file = match File::open(path) {
        Ok(file) => file,
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(None),
        Err(error) => {
            return Err(format!(
                "Fatal error loading the DB {}: {error}. Exiting.",
                path.display()
            ));
        }
    };
    let started = Instant::now();
    node.persistence()
        .note_load_size(node.now().unix(), file.metadata().map_or(0, |meta| meta.len()));
    // A master's history goes on from where the file ends, and the removals of expired keys are the
    // first that happens in it.
    let restore = |report: &LoadReport| {
        if let Some(restored) = restored_of(node, report) {
            restored.apply(node, false, &[]);
        }
    };
    let is_master = config.replicaof.is_none();
    let how = LoadHow {
        expired: if is_master { Expired::DropAndTell } else { Expired::Keep },
        replace: false,
        done_before: 0,
        header: is_master.then_some(&restore as &dyn Fn(&LoadReport)),
        beside: None,
    };
    crate::log::write(NOTICE, "Loading RDB produced by an earlier run");
    let report = load::load(node, cache::ReadOnce::buffered(file), how).map_err(|why| {
        format!(
            "Fatal error loading the DB, check server logs. Exiting. {}: {why}. Restore a good copy of the file, or move it away to start empty.",
            path.display()
        )
    })?;
    crate::log::write(
        NOTICE,
        &format!("DB loaded from disk: {:.3} seconds", started.elapsed().as_secs_f64()),
    );
    Ok(restored_of(node, &report))
}

/// The place in a history that a file tells.
fn restored_of(node: &Node, report: &LoadReport) -> Option<Restored> {
    let replid = ReplId::parse(report.repl_id.as_ref()?.as_bytes())?;
    // Above that the offsets of the stream would leave what INFO and ACK can say.
    let offset = report.repl_offset.filter(|&offset| offset <= i64::MAX as u64 / 2)?;
    let stream_db = report.selected_db(node).ok()?;
    Some(Restored { replid, offset, stream_db, is_torn: false })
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
    let mut text: String = bytes.iter().map(|b| format!("{b:02x}")).collect();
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
