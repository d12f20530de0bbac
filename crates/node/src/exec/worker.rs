//! What one worker keeps for itself while it runs commands.

use crate::base::settings::Settings;
use crate::base::stats::WorkerStats;
use crate::{ClientInfo, Now};
use replication::Targets;
use replication::commit::Dependency;
use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use stdx::{Prng, UnixMs};

/// Whether reads must not show what is not on disk. Without `always` nothing promises that.
fn gates_reads(config: &config::Config) -> bool {
    config.appendonly && config.appendfsync == config::AppendFsync::Always
}

/// What a worker may spend its thread's time on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mode {
    /// Short commands only. Others end with [`Next::Long`](crate::Next::Long) or [`Next::Park`](crate::Next::Park).
    EventLoop,
    /// Long commands too, but one whose stripes are taken is still parked.
    Long,
    /// Anything, including sleeping on a stripe.
    Blocking,
}

/// One worker's own state. A job that runs commands (the replication link) has one too.
pub struct Worker {
    /// Its index; mailboxes have the same.
    pub index: usize,
    /// Whether it may run long commands and sleep on stripes.
    pub mode: Mode,
    /// One of its scripts has passed `busy-reply-threshold`. The program clears it.
    pub was_busy: bool,
    /// The time at which the present batch, or the command in it, began.
    pub now: Now,
    /// For commands with a random choice.
    pub rng: Prng,
    /// Settings in force.
    pub settings: Arc<Settings>,
    pub(crate) settings_version: u64,
    /// What data commands see of the settings; time and circumstances are set for each command.
    pub(crate) env: commands::Env,
    /// Counters.
    pub stats: Arc<WorkerStats>,
    /// Time-outs of this worker's blocked connections: (Unix ms, ticket).
    pub timeouts: BTreeSet<(UnixMs, u64)>,
    /// True if the log has grown since the worker last told the replicas' owners.
    pub log_grew: bool,
    /// Bytes of the master's stream whose commands are being applied.
    pub(crate) verbatim: Vec<u8>,
    /// [`Log::tenure`](replication::Log::tenure) when the link that sent them was made.
    pub(crate) tenure: u64,

    /// [`Role::era`](crate::Role::era) when the present command was admitted.
    pub(crate) era: u64,
    /// Where commands go in a cluster, as of `era`.
    pub(crate) routes: Option<Arc<cluster::Routes>>,
    /// Keys that got elements while clients wait for them.
    pub(crate) ready: VecDeque<(usize, Box<[u8]>)>,
    /// Expired keys that the walks of the present request have left out.
    pub(crate) skipped: Vec<(usize, Box<[u8]>)>,
    /// Connections that the present transaction has killed.
    pub(crate) killed: Vec<Arc<ClientInfo>>,
    /// Changed keys for those who track by prefixes.
    pub(crate) changed: crate::messages::tracking::Broadcast,
    /// False while more memory is in use than allowed and nothing can be evicted.
    pub(crate) has_room: bool,
    /// When it looks at the memory in use again.
    pub(crate) next_look: crate::writers::evict::NextLook,
    /// Encoded commands of the record in progress.
    pub(crate) record: crate::exec::propagate::Record,
    /// Who is to see effects (`redis.set_repl`).
    pub(crate) targets: Targets,
    /// What the replies of the current connection depend on.
    pub(crate) needs: Dependency,
    /// A command that may write has run, by itself or within a transaction or script.
    pub(crate) ran_write: bool,
    /// The current request has published a message, which a cluster does not log.
    pub(crate) has_published: bool,
    /// The ticket of the request that runs, once it has told others something.
    pub(crate) ticket: Option<u64>,
    /// Bytes that requests have told other connections, about. The program takes them off, and notes them for their connection.
    pub pushed_bytes: usize,
    /// Replies to reads wait, too (`appendfsync always`).
    pub gates_reads: bool,
    /// Writes of the master's stream, for the append-only file.
    pub(crate) applied: crate::writers::apply::Applied,
    /// The interpreter of scripts, once there was one.
    pub(crate) evaluator: Option<Box<crate::exec::script::Evaluator>>,
    /// The script that EVAL is about to run: looked up before its stripes were taken.
    pub(crate) script: Option<crate::exec::script::Found>,
    /// The script that was looked up by its source last.
    pub(crate) recent_script: Option<crate::exec::script::Recent>,
    /// How the next script starts: it came to nothing before.
    pub(crate) script_start: crate::exec::script::ScriptStart,
    /// The error of the script that has just ended is counted already.
    pub(crate) error_counted: bool,
    /// Errors of replayed commands (master's stream, AOF) with the command names. `apply` drains it.
    pub(crate) replay_errors: Vec<(&'static str, String)>,
}

impl Worker {
    /// A worker of `node`.
    pub fn new(node: &crate::Node, index: usize, seed: u64) -> Worker {
        let settings = node.base.settings.load_full();
        let gates_reads = gates_reads(&settings.config);
        Worker {
            index,
            mode: Mode::Blocking,
            was_busy: false,
            now: Now::default(),
            rng: Prng::new(seed),
            env: settings.env.clone(),
            settings,
            settings_version: node.base.settings_version(),
            stats: Arc::clone(&node.base.stats.workers[index]),
            timeouts: BTreeSet::new(),
            log_grew: false,
            verbatim: Vec::new(),
            tenure: 0,

            era: 0,
            routes: None,
            ready: VecDeque::new(),
            skipped: Vec::new(),
            killed: Vec::new(),
            changed: crate::messages::tracking::Broadcast::new(),
            has_room: true,
            next_look: crate::writers::evict::NextLook::default(),
            record: crate::exec::propagate::Record::default(),
            targets: Targets::ALL,
            needs: Dependency::default(),
            ran_write: false,
            has_published: false,
            ticket: None,
            pushed_bytes: 0,
            gates_reads,
            applied: crate::writers::apply::Applied::default(),
            evaluator: None,
            script: None,
            recent_script: None,
            script_start: crate::exec::script::ScriptStart::default(),
            error_counted: false,
            replay_errors: Vec::new(),
        }
    }

    /// Creates a runner: a second worker that runs this one's long commands, possibly in parallel with it.
    pub fn new_runner(&mut self, node: &crate::Node) -> Worker {
        Worker {
            stats: node.base.stats.add_runner(),
            ..Worker::new(node, self.index, self.rng.next_u64())
        }
    }

    /// Starts a connection's turn on a runner.
    pub fn lend_to(&mut self, runner: &mut Worker) {
        (runner.now, runner.next_look) = (self.now, self.next_look);
        runner.evaluator = runner.evaluator.take().or_else(|| self.evaluator.take());
        runner.begin_turn();
    }

    /// Takes over what a runner has left for the event loop.
    pub fn take_back(&mut self, runner: &mut Worker) {
        self.now = self.now.moved_to(runner.now.mono_us);
        self.evaluator = self.evaluator.take().or_else(|| runner.evaluator.take());
        self.log_grew |= std::mem::take(&mut runner.log_grew);
        self.timeouts.extend(std::mem::take(&mut runner.timeouts));
    }

    /// Takes settings over if they have changed. Besides commands, what bounds their bytes asks for them: so
    /// the program calls this in each round of its loop, too.
    #[inline]
    pub fn follow_settings(&mut self, node: &crate::Node) {
        if self.settings_version != node.base.settings_version() {
            self.reload_settings(node);
        }
    }

    #[cold]
    fn reload_settings(&mut self, node: &crate::Node) {
        self.settings_version = node.base.settings_version();
        self.settings = node.base.settings.load_full();
        self.env = self.settings.env.clone();
        self.gates_reads = gates_reads(&self.settings.config);
    }

    /// A connection's turn begins.
    pub fn begin_turn(&mut self) {
        self.needs = Dependency::default();
        self.pushed_bytes = 0;
    }

    /// What was written to the reply depends on the file or on replicas, so that it may have to wait.
    #[inline]
    pub fn depends_on_file(&self) -> bool {
        self.needs.write | self.needs.read | self.needs.ticket != 0 || self.needs.copies.is_some()
    }

    /// The connection has put a write of its own into the file's part of the log, or must wait for the members.
    #[inline]
    pub fn has_written(&self) -> bool {
        self.needs.write != 0 || self.needs.copies.is_write()
    }

    /// A request is done; `before` is what its connection had written until then. A message, or the removal of a key that
    /// has expired, is no write of the client's. Its reply waits as a read's does, so not while the disk fails (`Policy::READ`).
    #[inline]
    pub(crate) fn end_request(&mut self, before: u64) {
        if !std::mem::take(&mut self.ran_write) {
            let seen = std::mem::replace(&mut self.needs.write, before);
            self.needs.read = self.needs.read.max(seen);
        }
    }

    /// What the reply depends on.
    pub fn take_dependence(&mut self) -> Dependency {
        std::mem::take(&mut self.needs)
    }

    /// The next moment at which a blocked connection of this worker has waited long enough.
    pub fn next_timeout(&self) -> Option<UnixMs> {
        self.timeouts.first().map(|&(at, _)| at)
    }
}
