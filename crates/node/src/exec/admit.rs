//! May a request run now? In the order in which Redis asks.

use crate::access::denied_text;
use crate::exec::connection::HoldReason;
use crate::exec::registry::CommandRef;
use crate::exec::replay::counts;
use crate::exec::replay::own::{self, Excuse};
use crate::storage::disk_errors::Writer;
use crate::{Node, Session, Worker};
use acl::Context;
use commands::{CommandError, Flags};
use resp::Args;
use std::sync::atomic::Ordering::Relaxed;

impl Node {
    /// May this command run now? In the order in which Redis asks.
    /// Source: redis 7.0 `server.c:processCommand`.
    pub(super) fn admit(
        &self,
        worker: &Worker,
        session: &Session,
        command: CommandRef,
        args: &Args<'_>,
    ) -> Admission {
        let (spec, config) = (command.spec, &worker.settings.config);
        let flags = spec.flags;
        if spec.name.starts_with("debug") && !command_allowed(config.enable_debug_command, session)
        {
            return Admission::refuse(
                "ERR DEBUG command not allowed. If the enable-debug-command option is set to \"local\", \
                 you can run it from a local connection, otherwise you need to set this option in the \
                 configuration file, and then restart the server.",
            );
        }
        if !session.authenticated
            && !flags.contains(Flags::NO_AUTH)
            && session.must_authenticate(&self.access)
        {
            return Admission::refuse("NOAUTH Authentication required.");
        }
        if session.multi.is_some() && flags.contains(Flags::NO_MULTI) {
            return Admission::refuse("ERR Command not allowed inside a transaction");
        }
        if !session.user.is_free()
            && let Some(error) = self.refuse_user(worker, session, command, args)
        {
            return Admission::Refuse(error);
        }
        if flags.contains(Flags::ADMIN)
            && let Some(error) = self.refuse_on_open_sentinel(session, spec.name)
        {
            return Admission::Refuse(error);
        }
        if (flags.contains(Flags::ADMIN) || (spec.name == "ping" && args.len() == 2))
            && let Some(admission) = self.admit_from_sentinel(worker, session, spec.name, args)
        {
            return admission;
        }
        let begins_move = flags.contains(Flags::ADMIN)
            && spec.name == "cluster|setslot"
            && session.multi.is_none();
        if self.waits_for_slots(worker, session, command, args)
            || (begins_move && self.routed.watches.delay_setslot(args, worker.now.mono()))
        {
            return Admission::Held(HoldReason::SlotMigration);
        }
        if let Some(error) = self.redirect(worker, session, command, args) {
            return Admission::Refuse(error);
        }
        let replica = self.ha.is_replica();
        let flags = self.judged_flags(worker, session, command, args);
        if let Some(error) = self.routed.refuse_router(&session.info, flags) {
            return Admission::Refuse(error);
        }
        if let Some(error) = session.routed.refusal(flags) {
            return Admission::Refuse(error);
        }
        if let Some(error) = self.send_to_master(&session.info, flags) {
            // Whether this node stays a replica is told in a moment.
            let held = self.ha.role().is_handing_over();
            return if held {
                Admission::Held(HoldReason::Role(role::Hold::HandingOver))
            } else {
                Admission::Refuse(CommandError::owned(error))
            };
        }
        let is_write = flags.intersects(Flags::WRITE);
        let may_replicate = flags.intersects(Flags::WRITE | Flags::MAY_REPLICATE);
        // What a transaction queues takes memory too, but it can always be ended.
        let needs_memory = flags.contains(Flags::DENYOOM)
            || (session.multi.is_some()
                && !matches!(spec.name, "exec" | "discard" | "quit" | "reset"));
        let budget = &worker.settings.memory;
        let queued = || session.multi.as_ref().map_or(0, |multi| multi.bytes);
        let fits =
            || self.memory.can_store(budget, args.encoded().map_or(0, <[u8]>::len) + queued());
        // A script may write, and a sentinel's orders must not wait.
        let may_grow = needs_memory || (may_replicate && flags.contains(Flags::NO_MANDATORY_KEYS));
        if !worker.has_room
            && may_grow
            && self.memory.expects_memory()
            && !session.info.is_sentinel()
        {
            return Admission::Held(HoldReason::Memory);
        }
        if needs_memory && (!worker.has_room || (budget.is_limited() && !fits())) {
            return Admission::refuse("OOM command not allowed when used memory > 'maxmemory'.");
        }
        let may_write_data =
            is_write || (may_replicate && flags.contains(Flags::NO_MANDATORY_KEYS));
        let needs_disk = is_write || spec.name == "ping";
        if (needs_disk || may_grow)
            && let Some(error) = self.storage.refuse_for_disk(config, Writer::Command)
        {
            if session.info.is_router.load(std::sync::atomic::Ordering::Relaxed)
                && error.text().starts_with("MISCONF")
                && self.storage.expects_successor(worker.now.mono())
            {
                return Admission::refuse(
                    "NOREPLICAS disk-error: The master cannot write to its disk. Wait for the failover.",
                );
            }
            if needs_disk {
                return Admission::Refuse(error);
            }
        }
        let stuck = || self.storage.aof.is_stalled() || self.storage.aof.hangs();
        // Sentinels judge by PING. A redis-server whose disk hangs does not answer; here only writes wait.
        if spec.name == "ping" && stuck() && session.info.is_sentinel() {
            return Admission::refuse(
                "MISCONF The disk has not answered for seconds: writes wait for the append-only file.",
            );
        }
        if is_write
            && !replica
            && let Some(error) = self.refuse_for_replicas(config)
        {
            return Admission::Refuse(error);
        }
        if may_write_data && worker.gates_reads && !replica && self.storage.aof.awaits_base() {
            return Admission::Held(HoldReason::AofBase);
        }
        if is_write && replica && config.replica_read_only {
            if self.ha.role().is_handing_over() {
                // Whether this node stays a replica is told in a moment; then its master may run it.
                return Admission::Held(HoldReason::Role(role::Hold::HandingOver));
            }
            if session.is_forwarded {
                return Admission::Held(HoldReason::Forward);
            }
            return Admission::refuse("READONLY You can't write against a read only replica.");
        }
        if is_write && replica {
            self.ha().note_local_write();
        }
        if flags.contains(Flags::ADMIN) && self.waits_for_async_mode(session, command, args) {
            return Admission::Held(HoldReason::Role(role::Hold::Draining));
        }
        if session.subscriptions() > 0
            && session.protocol == resp::Protocol::Resp2
            && !matches!(
                spec.name,
                "ping"
                    | "subscribe"
                    | "unsubscribe"
                    | "psubscribe"
                    | "punsubscribe"
                    | "ssubscribe"
                    | "sunsubscribe"
                    | "quit"
                    | "reset"
            )
        {
            return Admission::Refuse(CommandError::owned(format!(
                "ERR Can't execute '{}': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / RESET are allowed in this context",
                spec.name
            )));
        }
        if replica
            && !self.ha.repl().is_link_up()
            && !config.replica_serve_stale_data
            && !flags.contains(Flags::STALE)
            // INFO and ROLE know it a moment sooner.
            && self.ha.repl().link().link_state() != replication::LinkState::Connected
        {
            return Admission::refuse(
                "MASTERDOWN Link with MASTER is down and replica-serve-stale-data is set to 'no'.",
            );
        }
        let state = &self.storage.persistence;
        // A load waits for a script that runs.
        let may_end_script = || flags.contains(Flags::ALLOW_BUSY) && self.scripts.is_busy();
        let refused_while_loading = state.is_loading()
            && !flags.contains(Flags::LOADING)
            && !may_end_script()
            && !shows_cluster(spec.name);
        if refused_while_loading && state.load_holds(worker.now.mono()) {
            return Admission::Held(HoldReason::Loading);
        }
        if refused_while_loading
            || (flags.contains(Flags::NO_ASYNC_LOADING) && state.is_async_loading())
        {
            return Admission::refuse(LOADING);
        }
        if self.scripts.is_busy() && !flags.contains(Flags::ALLOW_BUSY) {
            return Admission::Refuse(self.scripts.busy_error());
        }
        if spec.name == "ping" && self.keyspace.is_stalled() && session.info.is_sentinel() {
            // Sentinels judge by PING, and some keys cannot be served. BUSY would make them
            // spend their one SCRIPT KILL before the script can be killed.
            return Admission::refuse("TRYAGAIN A command has locked keys for over a second.");
        }
        // A pause does not hold them. Source: redis 7.0 `server.c:processCommand`.
        let is_replica = session.info.replica.load(Relaxed);
        if (is_replica || session.is_monitor) && (may_replicate || flags.contains(Flags::READONLY))
        {
            return Admission::refuse("ERR Replica can't interact with the keyspace");
        }
        if replica && may_replicate && session.is_forwarded {
            return Admission::Held(HoldReason::Forward);
        }
        if self.ha.in_sync().is_on() {
            if let Some(admission) = self.admit_in_sync_mode(session, command, args) {
                return admission;
            }
            let may_lack_clients =
                replica || self.ha.role().is_paused() || self.routed.replay.routers.may_hold();
            if (may_lack_clients || !self.ha.sync_allows_reads())
                && let Some(admission) = counts::admit(self, worker, session, command, args)
            {
                return admission;
            }
        }
        if self.access.group_settings.is_on()
            && let Some(admission) = self.admit_with_group_settings(worker, session, command, args)
        {
            return admission;
        }
        let now = worker.now.unix();
        if !is_replica && self.ha.paused(now, true) {
            // A sentinel's orders come after its hello on the same connection.
            let is_hello =
                spec.name == "publish" && args.at(1) == crate::access::sentinels::HELLO_CHANNEL;
            let is_held_write =
                (may_replicate && !is_hello) || self.read_must_wait(session, command, args);
            // Not even CLIENT PAUSE ALL keeps a replaced master from being demoted.
            let may_demote =
                self.ha.role().is_replaced() && !is_held_write && !flags.contains(Flags::READONLY);
            // The machines of `redoubt node` keep hearing each other, or they would replace a paused master.
            let is_upkeep = || {
                !is_held_write
                    && !flags.contains(Flags::READONLY)
                    && self.access.is_machine()
                    && (flags.contains(Flags::NO_AUTH)
                        || self.access.is_member(session.user.name()))
            };
            let by_kind = || {
                self.ha.paused(now, is_held_write)
                    && !pause_exempt(spec.name, session)
                    && !may_demote
                    && !is_upkeep()
            };
            let has_keys = || self.keyspace.key_count() > 0;
            let holds = self.ha().holds_unconfirmed(now, session.id(), spec.name, args, has_keys);
            if holds.unwrap_or_else(by_kind) {
                let hold = self.ha.role().ask(|role| role.pause());
                return Admission::Held(hold.map_or(HoldReason::Pause, HoldReason::Role));
            }
        }
        Admission::Run
    }

    /// The rules for a sentinel's messages and orders; `None` where the ordinary ones apply.
    #[cold]
    fn admit_from_sentinel(
        &self,
        worker: &Worker,
        session: &Session,
        name: &str,
        args: &Args<'_>,
    ) -> Option<Admission> {
        let promotes =
            matches!(name, "slaveof" | "replicaof") && args.is(1, "no") && args.is(2, "one");
        let hands_over = name == "failover" && !args.is(1, "abort");
        let is_message =
            name == "ping" && session.multi.is_none() && role::Message::parse(args.at(1)).is_some();
        if !(promotes || hands_over || is_message) || !session.info.is_sentinel() {
            return None;
        }
        if is_message {
            // A master that is busy or has a failing disk must hear it too.
            return Some(Admission::Run);
        }
        if self.ha.role().ask(|role| role.distrusts_orders(worker.now.mono())) {
            return Some(Admission::refuse(
                "TRYAGAIN This order may have waited while the process was stalled.",
            ));
        }
        // The master is stopped only for an order that is going to be carried out.
        let will_run =
            !self.slots.cluster.is_on() && !self.scripts.is_busy() && !self.ha.in_sync().is_on();
        (promotes && will_run && !self.ha().stop_master())
            .then_some(Admission::Held(HoldReason::Takeover))
    }

    /// Whether a command of the master's stream waits for the end of a pause.
    #[inline]
    pub(super) fn holds_stream(
        &self,
        worker: &Worker,
        session: &Session,
        command: CommandRef,
        args: &Args<'_>,
    ) -> bool {
        self.ha.paused(worker.now.unix(), true)
            && self.pause_holds(worker, self.judged_flags(worker, session, command, args))
    }

    /// The same for a command with these flags.
    #[inline]
    pub(super) fn pause_holds(&self, worker: &Worker, flags: Flags) -> bool {
        let may_replicate = flags.intersects(Flags::WRITE | Flags::MAY_REPLICATE);
        self.ha.stream_paused(worker.now.unix(), may_replicate)
    }

    /// The flags by which a request is judged: a transaction by what was queued, scripts by what they say.
    fn judged_flags(
        &self,
        worker: &Worker,
        session: &Session,
        command: CommandRef,
        args: &Args<'_>,
    ) -> Flags {
        // To know what a script says takes a look into it; it matters only where something is refused.
        let is_strained = || {
            self.ha.is_replica()
                || !worker.has_room
                || self.ha.paused(worker.now.unix(), true)
                || self.refuse_writes(&worker.settings.config, Writer::Command).is_some()
        };
        let flags_of = |command: CommandRef, args: &Args<'_>| match command.spec.flags {
            // Not WRITE: such a change may be the remedy for refused writes.
            flags if flags.contains(Flags::ADMIN) && self.changes_group(command, args) => {
                flags | Flags::MAY_REPLICATE
            }
            flags if !flags.contains(Flags::NO_MANDATORY_KEYS) => flags,
            _ if is_strained() => self.declared_flags(command, args),
            flags => flags,
        };
        let own = flags_of(command, args);
        match &session.multi {
            Some(multi) if command.spec.name == "exec" => {
                // These allow something: each command has to have them.
                let permits = Flags::STALE | Flags::LOADING;
                let queued = multi.queue.iter().map(|(c, args)| flags_of(c, &args.as_args()));
                queued.fold(own, |all, flags| (all | flags) - (permits - flags))
            }
            _ => own,
        }
    }

    /// The flags of a command; a script or function that says what it does is judged by that.
    /// Source: redis 7.0 `server.c:getCommandFlags`, `script.c:scriptFlagsToCmdFlags`.
    #[cold]
    fn declared_flags(&self, command: CommandRef, args: &Args<'_>) -> Flags {
        let flags = command.spec.flags;
        let Some(said) = crate::exec::script::declared(self, command.spec, args) else {
            return flags;
        };
        let said_flags = [
            (!said.no_writes, Flags::WRITE),
            (!said.no_writes && !said.allow_oom, Flags::DENYOOM),
            (said.allow_stale, Flags::STALE),
        ];
        let ours = Flags::WRITE | Flags::DENYOOM | Flags::STALE | Flags::MAY_REPLICATE;
        let set = said_flags.into_iter().filter(|(is_set, _)| *is_set);
        set.fold(flags - ours, |all, (_, flag)| all | flag)
    }

    /// Why the connection's user may not run this, if so.
    #[inline]
    pub(crate) fn refuse_user(
        &self,
        worker: &Worker,
        session: &Session,
        command: CommandRef,
        args: &Args<'_>,
    ) -> Option<CommandError> {
        let denied = self.check_session(session, command, args).err()?;
        match own::excuse(self, session, command) {
            Excuse::None => {}
            Excuse::Allowed => return None,
            Excuse::Unlogged => {
                let text = denied_text(denied, session.user.name(), command, args, false);
                return Some(CommandError::quoting(&[b"NOPERM ", &text]));
            }
        }
        let context = if session.multi.is_some() { Context::Multi } else { Context::Toplevel };
        let text = self.access.note_denied(
            worker.now,
            &session.info,
            &session.user,
            context,
            denied,
            command,
            args,
        );
        Some(CommandError::quoting(&[b"NOPERM ", &text]))
    }

    /// Rights are asked for again when a transaction runs: they may have changed since.
    /// Source: redis 7.0 `multi.c:execCommand`.
    pub(super) fn refuse_queued(
        &self,
        worker: &Worker,
        session: &Session,
        command: CommandRef,
        args: &Args<'_>,
    ) -> Option<CommandError> {
        let denied = self.check_session(session, command, args).err()?;
        let (info, user) = (&session.info, &session.user);
        self.access.note_denied(worker.now, info, user, Context::Multi, denied, command, args);
        let reason = denied.reason();
        Some(CommandError::owned(format!(
            "NOPERM ACLs rules changed between the moment the transaction was accumulated and the EXEC call. \
             This command is no longer allowed for the following reason: {reason}"
        )))
    }

    /// Why writes are refused at this moment, if they are.
    pub(crate) fn refuse_writes(
        &self,
        config: &config::Config,
        writer: Writer,
    ) -> Option<CommandError> {
        let for_replicas = || self.refuse_for_replicas(config).filter(|_| !self.ha.is_replica());
        self.storage.refuse_for_disk(config, writer).or_else(for_replicas)
    }

    pub(crate) fn refuse_for_replicas(&self, config: &config::Config) -> Option<CommandError> {
        if let Some(refusal) = self.ha.role().refuse_as_outdated() {
            return Some(CommandError::new(refusal));
        }
        if self.ha().lacks_replicas(config) {
            return Some(CommandError::new("NOREPLICAS Not enough good replicas to write."));
        }
        None
    }
}

pub(crate) enum Admission {
    Run,
    Held(HoldReason),
    Refuse(CommandError),
}

impl Admission {
    pub(super) fn refuse(text: &'static str) -> Admission {
        Admission::Refuse(CommandError::new(text))
    }
}

/// What clients and tools ask to find their way in a cluster. It has nothing to do with the data, so a node
/// that loads them answers, as Valkey's do since 8.0.
fn shows_cluster(command: &str) -> bool {
    matches!(
        command.strip_prefix("cluster|"),
        Some("help" | "info" | "links" | "myid" | "myshardid" | "nodes" | "shards" | "slots")
    )
}

pub(crate) const LOADING: &str = "LOADING Redis is loading the dataset in memory";

/// CLIENT PAUSE does not hold back what ends it.
pub(super) fn pause_exempt(name: &str, session: &Session) -> bool {
    session.is_monitor
        || matches!(
            name,
            "client|unpause" | "client|pause" | "replconf" | "psync" | "sync" | "shutdown"
        )
}

/// Whether DEBUG and the like may be used by this connection.
pub(crate) fn command_allowed(allowed: config::Allowed, session: &Session) -> bool {
    match allowed {
        config::Allowed::Yes => true,
        config::Allowed::No => false,
        config::Allowed::Local => {
            session.info.unix
                || session.info.peer().starts_with("127.")
                || session.info.peer().starts_with("[::1]")
        }
    }
}
