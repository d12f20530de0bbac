//! Running a sentinel: the process around the machine of the crate `sentinel`.
//!
//! Clients are served by the same loop and the same [`node::Node`] as on a data server. What only a
//! sentinel has is behind [`brain::Brain`]: the machine and the replies that wait for the disk. A
//! [`driver::Driver`] on a thread of its own has the links to other nodes, the timers, and helpers
//! for whatever may take long: the disk, name servers, scripts. Nothing here decides anything.

mod brain;
mod certificates;
mod conf;
mod driver;
mod host;
mod names;
mod scripts;
mod secret;
mod state;

use crate::data::config_file::ConfigFile;
use crate::data::cores::{self, Work};
use crate::data::host::{ProcessHost, Tools, notify_supervisor};
use crate::data::title;
use crate::data::{random_hex, random_replid, random_seed, server_spawn};
use crate::io::disk::Disk;
use crate::io::links::Links;
use crate::io::listen;
use crate::io::votes::VotesFile;
use crate::io::worker::{EventLoop, Handover, Shared, WAKER};
use crate::log::{NOTICE, WARNING};
pub use brain::Brain;
pub use conf::check_lines;
use config::{Config, Loaded};
use driver::{Driver, News};
use host::{Ending, SentinelHost};
use node::{Host, Mailbox, Node, NodeOptions, Worker};
use os::mio::{Poll, Waker};
use os::mpsc::{Sender, channel};
use os::time::Instant;
use replication::Log;
use sentinel::Options;
pub use state::digest_of;
pub use state::{monitored, words_of};
use std::process::ExitCode;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, Mutex};

/// Runs a sentinel until it ends.
pub fn run(loaded: Loaded, file: ConfigFile) -> ExitCode {
    match start(loaded, file) {
        Ok(()) => ExitCode::SUCCESS,
        Err(Refusal::Log(why)) => {
            crate::log::write(WARNING, &why);
            crate::log::flush();
            ExitCode::FAILURE
        }
        Err(Refusal::Print(text)) => {
            eprint!("{text}");
            ExitCode::FAILURE
        }
    }
}

/// Why a sentinel does not start.
enum Refusal {
    /// To be logged.
    Log(String),
    /// To be printed as it is: something in the file is wrong.
    Print(String),
}

impl From<String> for Refusal {
    fn from(why: String) -> Refusal {
        Refusal::Log(why)
    }
}

/// Everything up to the first request. Comes back only with a refusal.
fn start(mut loaded: Loaded, file: ConfigFile) -> Result<(), Refusal> {
    let started = Instant::now();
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

    let worker_poll = Poll::new().map_err(|error| format!("epoll: {error}"))?;
    let worker_waker =
        Waker::new(worker_poll.registry(), WAKER).map_err(|error| format!("eventfd: {error}"))?;
    let mailbox = Mailbox::new(Box::new(move || {
        // Fails only if the counter is full: then the worker is being woken already.
        let _ = worker_waker.wake();
    }));
    let driver_poll = Poll::new().map_err(|error| format!("epoll: {error}"))?;
    let driver_waker = Arc::new(
        Waker::new(driver_poll.registry(), driver::WAKE)
            .map_err(|error| format!("eventfd: {error}"))?,
    );

    let disk = Disk::new(source.path.clone());
    let tools = Arc::new(tools(file, &driver_waker, started));
    let (news_sender, news) = channel::<News>();
    let to_driver = (news_sender.clone(), Arc::clone(&driver_waker));
    let ending = Arc::new(Ending::new(Arc::clone(&disk), to_driver, &config));
    let host = SentinelHost::new(ProcessHost(Arc::clone(&tools)), Arc::clone(&ending));
    let now = host.now();
    let node = Arc::new(node(&config, mailbox, Box::new(host)));
    let shared = Arc::new(Shared {
        node: Arc::clone(&node),
        in_container: tools.file.container.is_some(),
        handover: Handover::new(1),
        queues: crate::io::replica::SnapshotQueues::default(),
        couriers: crate::io::courier::Couriers::default(),
        new_listeners: Mutex::default(),
        listening: listen::Listening::default(),
        tls: crate::io::tls::Tls::default(),
        sleep_until_us: AtomicU64::new(0),
    });
    tools.attach(&shared);
    crate::crash::install(&node, started);

    // Every thread that is still to come as well: none has much to do.
    cores::keep_to(&config, Work::Serve);
    shared.tls.configure_at_start(&config)?;
    let listeners = listen::all(&config)?;

    crate::log::write_in_background()?;
    os::sys::keep_descriptors_private();
    let mut machine =
        sentinel::Sentinel::new(brain::machine_time(now), conf, machine_options(&config));
    let (votes_file, voters) = VotesFile::open(&crate::data::file_suffix(&config, &tools.file))?;
    machine.restore_votes(voters);
    let votes = spawn_votes_writer(votes_file, news_sender.clone(), Arc::clone(&driver_waker))?;
    let views = &config.announce_view;
    machine.set_views(views.to_string(), views.addresses(), conf::read_views);
    machine.set_log_level(config.loglevel.as_str());
    let brain = Arc::new(Brain::new(machine, Arc::clone(&node), Arc::clone(&driver_waker)));
    node.become_sentinel(Box::new(brain::Mode(Arc::downgrade(&brain))));
    os::process::retain(brain.clone());
    node.load_users_at_start(&loaded.users)?;
    node.settle_password(loaded.password_wins);
    brain.users_loaded();
    crate::http::start(&shared, Some(&brain))?;
    disk.spawn(secret::holds_secret, {
        let (news, waker) = (news_sender.clone(), Arc::clone(&driver_waker));
        move |token, result| {
            let result = result.map_err(|error| conf::plain(&error));
            // The driver lives as long as the process.
            let _ = news.send(News::Written(token, result));
            let _ = waker.wake();
        }
    })?;
    host::spawn_signals(ending)?;
    let source = conf::source_address(&config)?;
    let links = Links::new(config.tls_replication.then(|| Arc::clone(&shared)));
    let news = (news_sender, news);
    let driver = Driver::new(brain, driver_poll, driver_waker, (disk, votes), news, source, links);
    server_spawn("sentinel", move || driver.run())?;

    notify_supervisor("READY=1\nSTATUS=Ready to accept connections\n");
    let worker = Worker::new(&node, 0, random_seed());
    let event_loop = EventLoop::new(shared, worker_poll, worker, listeners)
        .map_err(|error| format!("event loop: {error}"))?;
    event_loop.run();
    Ok(())
}

fn spawn_votes_writer(
    mut file: VotesFile,
    news: Sender<News>,
    waker: Arc<Waker>,
) -> Result<Sender<String>, String> {
    let (sender, texts) = channel::<String>();
    server_spawn("disk", move || {
        for text in &texts {
            let is_ok = file.save(&text).is_ok();
            if !is_ok {
                os::thread::sleep(os::time::Duration::from_millis(250));
            }
            // The driver lives as long as the process.
            let _ = news.send(News::VotesSaved(is_ok));
            let _ = waker.wake();
        }
    })?;
    Ok(sender)
}

/// The process's own tools. Those for data are never asked for by a sentinel's commands; their
/// other ends are closed, so that asking would fail, not wait.
fn tools(file: ConfigFile, waker: &Arc<Waker>, started: Instant) -> Tools {
    let (snapshots, _) = channel();
    let (trash, _) = channel();
    Tools::new(file, snapshots, trash, Arc::clone(waker), started)
}

/// A node for one worker, without data worth the name.
fn node(config: &Config, mailbox: Mailbox, host: Box<dyn Host>) -> Node {
    let mut config = config.clone();
    config.databases = 1;
    Node::new(NodeOptions {
        config,
        mailboxes: vec![mailbox],
        runners: 1,
        stripes: 1,
        host,
        run_id: random_hex(40),
        log: Arc::new(Log::new(random_replid(), 16 * 1024)),
    })
}

fn machine_options(config: &Config) -> Options {
    Options {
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
    }
}

/// Says in the log what was left out of the file's directives.
fn note(text: &str) {
    crate::log::write(NOTICE, text);
}
