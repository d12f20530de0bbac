//! Running a sentinel: the threads around the machine of the crate `sentinel`.
//!
//! Clients are served by the same loop and the same [`node::Node`] as on a data server. What only a
//! sentinel has is behind [`machine::SharedMachine`]: the machine and the replies that wait for the disk. A
//! [`driver::Driver`] on a thread of its own has the links to other nodes, the timers, and helpers
//! for whatever may take long: the disk, name servers, scripts. Nothing here decides anything.

mod certificates;
mod conf;
mod control;
mod driver;
mod machine;
mod names;
mod scripts;
mod secret;
mod state;

use crate::data::cores::{self, Work};
use crate::data::damage::Damage;
use crate::data::{random_hex, random_replid, random_seed, title};
use crate::io::listen;
use crate::io::votes::{self, VotesFile};
use crate::io::worker::{self, EventLoop, Shared};
use crate::log::NOTICE;
use crate::system::System;
use crate::{Options, Refusal};
pub use conf::check_lines;
use config::Config;
use control::Control;
use driver::{Driver, Inbox, News};
pub use machine::{GroupHandler, SharedMachine};
use node::{Mailbox, Node, NodeOptions, Worker};
use os::mpsc::{Sender, channel};
use replication::Log;
use runtime::links::Links;
use runtime::state_file::Writer;
use runtime::{Handle, Instance, Role, Signal};
pub use state::{digest_of, monitored, words_of};
use std::path::Path;
use std::sync::Arc;
use web::endpoint::Source;

/// A running sentinel.
pub struct Server {
    control: Control,
    machine: Arc<SharedMachine>,
    endpoint: Arc<dyn Source>,
}

impl Server {
    /// Its state machine.
    pub fn machine(&self) -> &Arc<SharedMachine> {
        &self.machine
    }

    /// Its probes and metrics.
    pub fn endpoint(&self) -> Arc<dyn Source> {
        Arc::clone(&self.endpoint)
    }

    /// Adds the metrics about its groups, without those that a data node has too.
    pub fn group_metrics(&self, out: &mut web::metrics::Metrics) {
        crate::http::sentinel::metrics(&self.machine, out);
    }
}

impl Role for Server {
    fn signal(&self, signal: Signal) {
        self.control.signal(signal);
    }
}

/// Starts a sentinel, and returns when it serves clients.
pub fn start(instance: Instance, options: Options) -> Result<Handle<Server>, Refusal> {
    instance.start(move || build(options, None))
}

/// What the sentinel of `redoubt node` starts from. What it monitors is its state, and not part of this.
pub struct Embedded {
    /// Its directives.
    pub config: Config,
    /// Its run ID.
    pub id: String,
    /// Its users, as in an ACL file.
    pub users: String,
    /// Answers SENTINEL GROUP.
    pub handler: GroupHandler,
    /// The machine's login name, if its group requires proofs.
    pub proven_user: Option<String>,
}

/// The same under `redoubt node`.
pub fn start_in_group(instance: Instance, options: Embedded) -> Result<Handle<Server>, Refusal> {
    let Embedded { config, id, users, handler, proven_user } = options;
    // The state file begins with these lines.
    let text = format!("{users}sentinel myid {id}\nsentinel resolve-hostnames yes\n");
    let lines =
        crate::data::config_file::load(text.as_bytes(), true).map_err(|error| error.to_string())?;
    let options = Options::embedded(config::Loaded { config, ..lines });
    instance.start(move || build(options, Some((handler, proven_user))))
}

/// Checks the files of a sentinel that has `dir` to itself, has the ID `id`, and monitors only the group `name`.
pub fn find_damage(dir: &Path, id: &str, name: &str) -> Vec<Damage> {
    let state = Damage::of(dir.join(state::STATE_FILE), |path| conf::check_state(path, id, name));
    state.into_iter().chain(Damage::of(dir.join(votes::NAME), votes::read)).collect()
}

fn build(
    Options { mut loaded, file }: Options,
    group: Option<(GroupHandler, Option<String>)>,
) -> Result<Server, Refusal> {
    crate::log::set_role(b'X');
    let system = Arc::new(System::new(file.shown()));
    let source = conf::source(&loaded, &file)?;
    let conf = conf::read(&source).map_err(Refusal::Print)?;
    conf::check_scripts(&conf).map_err(Refusal::Print)?;
    conf::drop_data_directives(&mut loaded);
    let mut config = loaded.config;
    conf::take_views(&conf, &mut config)?;
    crate::data::greet(&file);
    crate::data::note_directives(&config);
    crate::data::announce_mode(&config, "sentinel");
    crate::data::raise_limits(&mut config);
    title::show(&config, true, file.path.as_deref());

    let (worker_poll, mailbox) = worker::poll_and_mailbox()?;
    let (driver_poll, driver_waker) = crate::io::poll_and_waker(driver::WAKE)?;
    let (sender, news) = channel();
    let inbox = Inbox(sender, Arc::clone(&driver_waker));
    let disk = Writer::new(source.path.clone());
    let control = Control::new(Arc::clone(&disk), inbox.clone());
    let node = node(&config, mailbox, Arc::clone(&system), control.clone());
    crate::data::memory::read_limit(&node);
    let shared = Shared::new(node, file.container.is_some(), runtime::balance::Policy::All)?;
    let (node, now) = (Arc::clone(&shared.node), shared.node.base.now());
    control.attach(&shared);
    system.note_startup_memory();
    crate::crash::describe(&node);

    // Every thread that is still to come as well: none has much to do.
    cores::keep_to(&config, Work::Serve);
    let listeners = listen::all(&config)?;

    os::sys::keep_descriptors_private();
    let mut machine =
        sentinel::Sentinel::new(machine::machine_time(now), conf, machine_options(&config));
    let (votes_file, voters) = VotesFile::open(&crate::data::file_suffix(&config, &file))?;
    machine.restore_votes(voters);
    let votes = spawn_votes_writer(votes_file, inbox.clone())?;
    let views = &config.announce_view;
    machine.set_views(views.to_string(), views.addresses(), conf::read_views);
    machine.set_log_level(config.loglevel.as_str());
    let machine = Arc::new(SharedMachine::new(machine, Arc::clone(&node), driver_waker));
    let is_protected = group.is_none() && !loaded.given.contains_key("protected-mode");
    if let Some((handler, proven_user)) = group {
        machine.answer_group_with(handler);
        proven_user.iter().for_each(|user| machine.require_proofs(user));
    }
    node.become_sentinel(Box::new(machine::Mode {
        machine: Arc::downgrade(&machine),
        is_protected,
    }));
    os::process::retain(machine.clone());
    node.access.load_users_at_start(&loaded.users)?;
    node.access.settle_password(loaded.password_wins);
    machine.users_loaded();
    let endpoint = crate::http::start(&shared, Some(&machine))?;
    disk.spawn(secret::holds_secret, {
        let inbox = inbox.clone();
        move |token, result| {
            inbox.send(News::Written(token, result.map_err(|error| conf::plain(&error))))
        }
    })?;
    let (local, links) = (
        conf::source_address(&config)?,
        Links::new(config.tls_replication.then(|| Arc::clone(&shared.tls))),
    );
    let driver =
        Driver::new(Arc::clone(&machine), driver_poll, (disk, votes), (inbox, news), local, links);
    runtime::spawn("sentinel", move || {
        driver.run();
        // It holds the lock on the state file.
        drop(source);
    })?;

    let worker = Worker::new(&node, 0, random_seed());
    let event_loop = EventLoop::new(shared, worker_poll, worker, listeners)
        .map_err(|error| format!("event loop: {error}"))?;
    // On a machine, "worker" names the data node's threads alone.
    runtime::spawn("sentinel-worker", move || event_loop.run())?;
    Instance::current().set_ready();
    Ok(Server { control, machine, endpoint })
}

fn spawn_votes_writer(mut file: VotesFile, inbox: Inbox) -> Result<Sender<String>, String> {
    let (sender, texts) = channel::<String>();
    runtime::spawn("disk", move || {
        for text in &texts {
            let is_ok = file.save(&text).is_ok();
            if !is_ok {
                os::thread::sleep(os::time::Duration::from_millis(250));
            }
            inbox.send(News::VotesSaved(is_ok));
        }
    })?;
    Ok(sender)
}

/// A node with one worker and no data.
fn node(config: &Config, mailbox: Mailbox, system: Arc<System>, control: Control) -> Node {
    let options = NodeOptions {
        config: Config { databases: 1, ..config.clone() },
        mailboxes: vec![mailbox],
        runners: 1,
        stripes: 1,
        host: system,
        control: Box::new(control),

        run_id: random_hex(40),
        log: Arc::new(Log::new(random_replid(), 16 * 1024)),
    };
    Node::new(options, None)
}

fn machine_options(config: &Config) -> sentinel::Options {
    sentinel::Options {
        myid: random_hex(40),
        seed: random_seed(),
        port: if config.tls_replication && config.tls_port != 0 {
            config.tls_port
        } else {
            config.port
        },
        requirepass: config
            .requirepass
            .non_empty()
            .map(|pass| String::from_utf8_lossy(pass).into_owned()),
        script_is_executable: conf::is_executable,
        boot_id: os::sys::boot_id(),
    }
}

/// Says in the log what was left out of the file's directives.
fn note(text: &str) {
    crate::log::write(NOTICE, text);
}
