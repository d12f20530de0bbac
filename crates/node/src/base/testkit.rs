//! A [`Base`] for tests: its host only takes notes, and its clock stands still.

use super::host::{ControlHost, Host};
use super::lock;
use crate::base::command_table::CommandTable;
use crate::base::host::{MemoryFacts, Now, ProcessFacts, ShutdownHow};
use crate::base::key_transfer::Parcel;
use crate::base::mailbox::Mailbox;
use crate::base::{Base, NodeOptions};
use config::{Config, Text};
use ha::ReplicationHost;
use replication::{ConnId, JobId, Log, MasterSide, RdbFilter, ReplId, ReplicaLink, Transport};
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use stdx::{MonoMs, Prng};

/// The wall clock at which every kit starts, Unix seconds.
pub const START: i64 = 1_700_000_000;

/// What the fake program around the node knows and was asked for.
#[derive(Default)]
pub struct Notes {
    /// Both clocks.
    pub now: Now,
    /// What it says of its memory.
    pub memory: MemoryFacts,
    /// Resident bytes beyond those in use.
    pub fragmentation: u64,
    /// Calls, in order.
    pub calls: Vec<String>,
    /// The text of the configuration file.
    pub config_file: String,
    /// ACL files by path.
    pub acl_files: BTreeMap<String, Vec<u8>>,
    /// The file of `group-settings`, and why it cannot be written.
    pub group_settings: Vec<u8>,
    pub disk_error: Option<String>,
    /// What other servers were to be sent, with the ticket of who waits for it.
    pub parcels: Vec<(Option<u64>, Parcel)>,
}

pub struct FakeHost(pub Arc<Mutex<Notes>>);

impl FakeHost {
    pub fn note(&self, call: String) {
        lock(&self.0).calls.push(call);
    }
}

impl Host for FakeHost {
    fn now(&self) -> Now {
        lock(&self.0).now
    }
    fn mono_us(&self) -> u64 {
        self.now().mono_us
    }
    fn log(&self, level: u8, line: &str) {
        self.note(format!("log {level} {line}"));
    }
    fn random_hex(&self, digits: usize) -> String {
        "0123456789abcdef".chars().cycle().take(digits).collect()
    }
    fn gateways(&self) -> Vec<std::net::IpAddr> {
        Vec::new()
    }
    fn facts(&self) -> &ProcessFacts {
        static FACTS: std::sync::LazyLock<ProcessFacts> =
            std::sync::LazyLock::new(|| ProcessFacts {
                pid: 4711,
                os: "Linux 6.1 x86_64".into(),
                executable: "/usr/bin/redoubt".into(),
                config_file: String::new(),
                supervised: "no",
            });
        &FACTS
    }
    fn cpu_seconds(&self, thread: bool) -> (f64, f64) {
        if thread { (0.5, 0.25) } else { (1.5, 2.25) }
    }
    fn memory(&self) -> MemoryFacts {
        lock(&self.0).memory.clone()
    }
    fn used_memory(&self) -> u64 {
        self.memory().used_memory
    }
    fn resident_memory(&self) -> u64 {
        self.used_memory() + lock(&self.0).fragmentation
    }
    fn purge_memory(&self) {
        self.note("purge".into());
    }
    fn read_acl_file(&self, path: &Text) -> Result<Vec<u8>, String> {
        let files = &lock(&self.0).acl_files;
        files.get(&*path.to_str()).cloned().ok_or_else(|| "No such file or directory".into())
    }
    fn write_acl_file(&self, path: &Text, text: &[u8]) -> Result<(), String> {
        lock(&self.0).acl_files.insert(path.to_string(), text.to_vec());
        Ok(())
    }
}

impl ControlHost for FakeHost {
    fn shutdown(&self, how: ShutdownHow) {
        self.note(format!("shutdown {how:?}"));
    }
    fn config_changed(&self, _: &Config, _: &Config, name: &str) -> Result<(), String> {
        self.note(format!("config {name}"));
        Ok(())
    }
}

struct NoReplication;

impl ReplicationHost for NoReplication {
    fn start_snapshot(&self, _: JobId, _: Transport, _: RdbFilter, _: Vec<ConnId>) {}
    fn abort_snapshot(&self, _: JobId) {}
    fn timers_changed(&self) {}
}

/// `change` gets the default configuration, with DEBUG allowed.
pub fn options(
    workers: usize,
    change: impl FnOnce(&mut Config),
) -> (NodeOptions, Arc<Mutex<Notes>>) {
    let mut config = Config::default();
    config.enable_debug_command = config::Allowed::Yes;
    // Client IDs then start at 1.
    config.replication_mode = config::ReplicationMode::Async;
    change(&mut config);
    let notes = Arc::new(Mutex::new(Notes {
        now: Now { unix_us: START * 1_000_000, mono_us: 50_000_000 },
        memory: MemoryFacts {
            used_memory: 3 << 20,
            used_memory_peak: 4 << 20,
            used_memory_startup: 1 << 20,
            rss: 6 << 20,
            allocator: (3 << 20, 4 << 20, 5 << 20),
            allocator_name: "test-1.0",
            total_system_memory: 8 << 30,
        },
        ..Notes::default()
    }));
    let log = Arc::new(Log::new(ReplId::generate(&mut Prng::new(1)), config.repl_backlog_size));
    let options = NodeOptions {
        config,
        mailboxes: (0..workers).map(|_| Mailbox::new(Box::new(|| {}))).collect(),
        runners: workers,
        stripes: 4,
        host: Arc::new(FakeHost(Arc::clone(&notes))),
        control: Box::new(FakeHost(Arc::clone(&notes))),
        run_id: "f".repeat(40),
        log,
    };
    (options, notes)
}

pub fn install_replication(base: &Base) {
    let (config, log) = (&base.settings().config, || Arc::clone(&base.log));
    let replicas = Arc::clone(base.ha.commit().replicas());
    let master =
        MasterSide::new(MonoMs(0), log(), replicas, ha::master_options(config), Prng::new(2));
    let link = ReplicaLink::new(log(), ha::replica_options(config), Prng::new(3));
    base.ha.repl().install(master, link, Box::new(NoReplication));
}

/// A base with one worker, which knows the data commands.
pub fn base(change: impl FnOnce(&mut Config)) -> (Arc<Base>, Arc<Mutex<Notes>>) {
    let (mut commands, (options, notes)) = (CommandTable::default(), options(1, change));
    commands::all().for_each(|command| _ = commands.add(&command.spec));
    let base = Base::new(options, Box::leak(commands.into()));
    install_replication(&base);
    (base.into(), notes)
}

impl Notes {
    /// Lets time pass.
    pub fn advance(&mut self, ms: u64) {
        self.now.mono_us += ms * 1000;
        self.now.unix_us += ms as i64 * 1000;
    }
}
