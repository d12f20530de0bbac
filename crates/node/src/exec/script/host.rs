//! What a running script may ask of this node: commands above all.
//! Source: redis 7.0 `script.c:scriptCall`.

use super::share::Shared;
use super::{Running, Script};
use crate::exec::databases;
use crate::exec::registry::{CommandRef, registry};
use crate::exec::session::Caller;
use crate::storage::disk_errors::Writer;
use crate::{Node, Session, Worker};
use acl::Context;
use commands::{CommandError, Flags};
use keyspace::{Database, Keys};
use replication::Targets;
use resp::{Args, OwnedArgs, Reply};
use scripting::Host;
use std::sync::Arc;
use std::sync::atomic::Ordering;

/// A run's way to the node.
pub(super) struct ScriptHost<'a, 'k> {
    pub node: &'a Node,
    pub worker: &'a mut Worker,
    /// The script's own session: its database is not the caller's.
    pub session: &'a mut Session,
    pub keys: &'a mut Keys<'k>,
    pub running: &'a Arc<Running>,
    /// Its name and the command that started it.
    pub called: (&'a str, &'a Args<'a>),
    /// None for a function.
    pub script: Option<&'a Arc<Script>>,
    pub flags: scripting::Flags,
    /// Called as an _RO command, or flagged `no-writes`.
    pub read_only: bool,

    /// The slot of its keys, in a cluster.
    pub slot: Option<u16>,
    pub repl: i64,
    pub threshold_us: u64,
    /// Present while it may come to nothing.
    pub shared: Option<Shared>,
    /// It has called a command that writes or publishes.
    pub has_effect: bool,
    /// The node has refused a write for a reason that may pass.
    pub was_refused: bool,
    /// The script has to end.
    pub over: bool,
    /// What it did was taken back; it has to start again.
    pub again: bool,
}

const KILLED: &str = "Lua script killed by user with SCRIPT KILL.";
/// What `redis.set_repl` names.
fn targets_of(bits: i64) -> Targets {
    match (bits & scripting::REPL_REPLICA != 0, bits & scripting::REPL_AOF != 0) {
        (true, true) => Targets::ALL,
        (true, false) => Targets::REPLICAS,
        (false, true) => Targets::AOF,
        (false, false) => Targets::NONE,
    }
}

fn text(text: &str) -> Vec<u8> {
    text.as_bytes().to_vec()
}

impl ScriptHost<'_, '_> {
    /// The command with stored names, in a pinned database of the router.
    #[inline]
    fn stored(&self, command: CommandRef, args: &Args<'_>) -> Option<OwnedArgs> {
        let database = self.session.info.databases.pinned()?;
        Some(commands::numbered::to_stored(database, command.spec, args))
    }

    /// Whether a script in a spread database of the router names a key of a pinned one.
    #[inline]
    fn leaves_spread_database(&self, command: CommandRef, args: &Args<'_>) -> bool {
        let is_stored = |name: &[u8]| Database::Spread.visible(name).is_none();
        let positions = || commands::numbered::name_positions(command.spec, args).into_iter();
        self.session.info.databases.database() == Some(Database::Spread)
            && args.iter().any(is_stored)
            && positions().filter_map(|at| args.get(at)).any(is_stored)
    }

    /// May the script call this command now?
    fn judge(&mut self, command: CommandRef, args: &Args<'_>) -> Result<(), Vec<u8>> {
        let (node, flags) = (self.node, command.spec.flags);
        if flags.contains(Flags::NOSCRIPT) {
            // Others would change the connection, or run scripts inside scripts.
            let for_tests = matches!(command.spec.name, "debug" | "client|list");
            if !(for_tests && node.scripts.may_debug.load(Ordering::Relaxed)) {
                return Err(text("ERR This Redis command is not allowed from script"));
            }
        }
        let config = &self.worker.settings.config;
        if config.cluster_enabled
            && let Some(error) = databases::refuse_in_script(&self.session.info, command.spec, args)
        {
            return Err(text(error));
        }
        if self.leaves_spread_database(command, args) {
            return Err(text(
                "ERR Through the router, a script cannot use a key name that is reserved for another database",
            ));
        }
        let obey = self.session.caller.is_replay();
        let stale = node.ha.is_replica()
            && !node.ha.repl().is_link_up()
            && !config.replica_serve_stale_data;
        if stale && !obey && !flags.contains(Flags::STALE) {
            return Err(text("ERR Can not execute the command on a stale replica"));
        }
        if !obey && let Err(denied) = node.check_session(self.session, command, args) {
            // The log of refusals cannot be taken back.
            if !self.settle() {
                return Err(Vec::new());
            }
            let (info, user) = (&self.session.info, &self.session.user);
            let now = self.worker.now;
            let why = node.access.note_denied(now, info, user, Context::Lua, denied, command, args);
            return Err([b"ERR ACL failure in script: ", &why[..]].concat());
        }
        let config = &self.worker.settings.config;
        let wrote = self.running.fate.wrote();
        if self.read_only && flags.intersects(Flags::WRITE | Flags::MAY_REPLICATE) {
            return Err(text("ERR Write commands are not allowed from read-only scripts."));
        }
        if flags.contains(Flags::WRITE) && !wrote && !obey {
            if node.ha.is_replica() && config.replica_read_only {
                return Err(text("READONLY You can't write against a read only replica."));
            }
            if node.ha.is_replica() {
                node.ha().note_local_write();
            }
            if let Some(error) = node.refuse_writes(config, Writer::Command) {
                self.was_refused = true;
                return Err(error.bytes().to_vec());
            }
        }
        let allow_oom = self.flags.allow_oom && !self.flags.compat;
        if flags.contains(Flags::DENYOOM) && !wrote && !obey && !allow_oom && !self.worker.has_room
        {
            return Err(text("OOM command not allowed when used memory > 'maxmemory'."));
        }
        if !obey && self.worker.routes.is_some() {
            let (worker, session, slot) = (&*self.worker, &*self.session, &mut self.slot);
            node.judge_in_script(worker, session, command, args, self.flags, slot).map_err(text)?;
        }
        Ok(())
    }
}

impl Host for ScriptHost<'_, '_> {
    fn call(&mut self, args: &OwnedArgs, reply: &mut Reply) -> Result<(), Vec<u8>> {
        if self.over {
            return Err(Vec::new());
        }
        let args = args.as_args();
        let unknown = || text("ERR Unknown Redis command called from script");
        let Some(command) = self.node.find_command(&args) else {
            self.count_error("ERR");
            return Err(unknown());
        };
        if !command.spec.arity_fits(args.len()) {
            self.count_rejected(command);
            self.count_error("ERR");
            return Err(text("ERR Wrong number of args calling Redis command from script"));
        }
        let stored = self.stored(command, &args);
        let args = stored.as_ref().map_or(args, OwnedArgs::as_args);
        if let Err(error) = self.judge(command, &args) {
            if !self.over {
                self.count_rejected(command);
                self.count_error(&String::from_utf8_lossy(&error));
            }
            return Err(error);
        }
        let shown = self.node.clients.monitors.any();
        if !self.has_all() && !self.prepare_call(command, &args, shown) {
            return Err(Vec::new());
        }
        if !self.session.caller.is_replay()
            && let Some(_elsewhere) = self.node.redirect_holding(
                self.worker,
                self.session,
                None,
                command,
                &args,
                self.keys,
            )
        {
            return Err(text(crate::exec::NOT_LOCAL));
        }
        if command.spec.flags.contains(Flags::WRITE) && !self.running.fate.write() {
            // Told to end by somebody who saw that it had not written yet.
            self.over = true;
            self.node.base.host.log(2, KILLED);
            return Err(Vec::new());
        }
        self.has_effect |= command.spec.flags.intersects(Flags::WRITE | Flags::MAY_REPLICATE);
        if shown {
            self.node.feed_monitors_as(self.worker, self.session, command, &args, Some("lua"));
        }
        self.session.protocol = reply.protocol();
        self.keys.db = self.session.db;
        let targets = self.worker.targets;
        self.worker.targets = targets_of(self.repl);
        let timing = self.node.time_in_script(self.worker, command);
        let failed =
            self.node.run_in_script(self.worker, self.session, command, &args, self.keys, reply);
        self.worker.targets = targets;
        if let Some(database) = self.session.info.databases.pinned() {
            databases::strip_reply(database, command.spec, reply);
        }
        crate::base::stats::bump(&self.session.info.commands, 1);
        self.count_call(command, &args, failed.is_some(), timing);
        if let Some(error) = &failed {
            self.count_error(error.text());
        }
        if self.over { Err(Vec::new()) } else { Ok(()) }
    }

    fn tick(&mut self) -> bool {
        if self.over {
            return false;
        }
        if self.running.is_late.load(Ordering::Relaxed) && !self.node.ha.in_sync().is_on() {
            self.node.after_pushes(self.worker);
        }
        look_at_clock(self.node, self.running, self.called, self.threshold_us)
    }

    fn log(&mut self, level: u8, line: &[u8]) {
        self.log_line(level, String::from_utf8_lossy(line).into_owned());
    }

    fn is_over(&self) -> bool {
        self.over
    }

    fn set_repl(&mut self, bits: i64) {
        self.repl = bits;
    }

    fn may_run(&mut self, args: &OwnedArgs) -> Option<bool> {
        registry().find(args.as_args().at(0))?;
        let command = self.node.find_command(&args.as_args())?;
        let stored = self.stored(command, &args.as_args());
        let args = stored.as_ref().unwrap_or(args).as_args();
        Some(self.node.check_session(self.session, command, &args).is_ok())
    }
}

/// A run that takes long is made known. False if it is to end.
pub(super) fn look_at_clock(
    node: &Node,
    running: &Arc<Running>,
    (name, args): (&str, &Args<'_>),
    threshold_us: u64,
) -> bool {
    if node.base.host.mono_us().saturating_sub(running.started_us) >= threshold_us
        && !running.is_late.load(Ordering::Relaxed)
    {
        running.called.get_or_init(|| (name.to_string(), args.to_owned_args()));
        node.scripts.set_late(running);
        let line = format!(
            "Slow script detected: still in execution after {} milliseconds. You can try killing the script using the {} command.",
            threshold_us / 1000,
            if running.is_function { "FUNCTION KILL" } else { "SCRIPT KILL" }
        );
        node.base.host.log(3, &line);
    }
    if running.fate.killed() {
        node.base.host.log(2, KILLED);
        return false;
    }
    true
}

/// The judgement on a script as a whole, before it runs.
/// Source: redis 7.0 `script.c:scriptPrepareForRun`.
pub(super) fn may_start(
    node: &Node,
    worker: &Worker,
    flags: scripting::Flags,
    read_only: bool,
    caller: Caller,
) -> Result<(), CommandError> {
    let config = &worker.settings.config;
    let stale =
        node.ha.is_replica() && !node.ha.repl().is_link_up() && !config.replica_serve_stale_data;
    if flags.compat {
        if stale && !caller.is_replay() {
            return Err(CommandError::new(
                "MASTERDOWN Link with MASTER is down and replica-serve-stale-data is set to 'no'.",
            ));
        }
        return Ok(());
    }
    if flags.no_cluster && config.cluster_enabled {
        return Err(CommandError::new(
            "ERR Can not run script on cluster, 'no-cluster' flag is set.",
        ));
    }
    if stale && !flags.allow_stale && !caller.is_replay() {
        return Err(CommandError::new(
            "MASTERDOWN Link with MASTER is down, replica-serve-stale-data is set to 'no' and 'allow-stale' flag is not set on the script.",
        ));
    }
    if !flags.no_writes {
        if node.ha.is_replica() && config.replica_read_only && !caller.is_replay() {
            return Err(CommandError::new(
                "READONLY Can not run script with write flag on readonly replica",
            ));
        }
        if let Some(error) = node
            .refuse_writes(config, Writer::Script)
            .filter(|_| !caller.is_replay() && !node.ha.is_replica())
        {
            return Err(error);
        }
        if read_only {
            return Err(CommandError::new(
                "ERR Can not execute a script with write flag using *_ro command.",
            ));
        }
    }
    if !worker.has_room && !flags.allow_oom && !flags.no_writes && !caller.is_replay() {
        return Err(CommandError::new(
            "OOM allow-oom flag is not set on the script, can not run it when used memory > 'maxmemory'",
        ));
    }
    Ok(())
}
