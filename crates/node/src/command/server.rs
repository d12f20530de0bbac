//! The server's files, its end and its configuration: SAVE, BGSAVE, BGREWRITEAOF, LASTSAVE,
//! SHUTDOWN, TIME, CONFIG, MONITOR.

use crate::exec::connection::{BlockedOn, State};
use crate::{After, Bgsave, DueSave, Message, Node, NodeCtx, NodeFn, Session, ShutdownHow, lock};
use commands::{AclCategories, Command, CommandError, CommandSpec, Flags, Group};
use config::{Config, SetError, SetRules, Text};
use replication::Position;
use resp::Args;

type Result = std::result::Result<After, CommandError>;

/// The commands of this group.
pub const TABLE: &[&Command<NodeFn>] =
    &[&SAVE, &BGSAVE, &BGREWRITEAOF, &LASTSAVE, &SHUTDOWN, &TIME, &CONFIG, &MONITOR];

const ADMIN: Flags = Flags::ADMIN.union(Flags::NOSCRIPT);

/// SAVE
pub const SAVE: Command<NodeFn> = Command::new(
    CommandSpec::new("save", 1, Group::Server)
        .flags(ADMIN.union(Flags::NO_ASYNC_LOADING).union(Flags::NO_MULTI))
        .doc("O(n) for n keys on the server", "Saves an RDB snapshot and waits for it."),
    |cx, _| {
        if cx.node.storage.persistence.is_saving() {
            return Err(CommandError::new("ERR Background save already in progress"));
        }
        cx.node.storage.persistence.count_save();
        cx.node.data_host().save().map_err(CommandError::owned)?;
        cx.reply.ok();
        Ok(After::Done)
    },
);

/// BGSAVE [SCHEDULE]
pub const BGSAVE: Command<NodeFn> = Command::new(
    CommandSpec::new("bgsave", -1, Group::Server)
        .flags(ADMIN.union(Flags::NO_ASYNC_LOADING))
        .doc("O(1)", "Saves an RDB snapshot in the background."),
    |cx, args| {
        let schedule = match args.len() {
            1 => false,
            2 if args.is(1, "schedule") => true,
            _ => return Err(CommandError::SYNTAX),
        };
        let save =
            cx.node.data_host().bgsave(schedule || cx.in_exec).map_err(CommandError::owned)?;
        // A transaction holds all stripes: the snapshot begins behind it.
        if save == Bgsave::Scheduled || cx.in_exec {
            cx.reply.simple("Background saving scheduled");
            return Ok(After::Done);
        }
        Ok(answer_when_begun(
            cx,
            cx.node.storage.persistence.due_save(),
            "Background saving started",
        ))
    },
);

/// BGREWRITEAOF
pub const BGREWRITEAOF: Command<NodeFn> = Command::new(
    CommandSpec::new("bgrewriteaof", 1, Group::Server)
        .flags(ADMIN.union(Flags::NO_ASYNC_LOADING))
        .doc("O(1)", "Rewrites the append-only file in the background."),
    |cx, _| {
        let answer = cx.node.data_host().bgrewriteaof(cx.in_exec).map_err(CommandError::owned)?;
        if cx.in_exec {
            cx.reply.simple(answer);
            return Ok(After::Done);
        }
        Ok(answer_when_begun(cx, cx.node.storage.persistence.due_rewrite(), answer))
    },
);

/// LASTSAVE
pub const LASTSAVE: Command<NodeFn> = Command::new(
    CommandSpec::new("lastsave", 1, Group::Server)
        .flags(Flags::LOADING.union(Flags::STALE).union(Flags::FAST))
        .acl(AclCategories::ADMIN.union(AclCategories::DANGEROUS))
        .doc("O(1)", "Returns the time of the last successful save.")
        .tips(&["nondeterministic_output"]),
    |cx, _| {
        cx.reply.integer(cx.node.storage.persistence.saves().last_save);
        Ok(After::Done)
    },
);

/// SHUTDOWN [NOSAVE | SAVE] [NOW] [FORCE] [ABORT]
pub const SHUTDOWN: Command<NodeFn> = Command::new(
    CommandSpec::new("shutdown", -1, Group::Server)
        .flags(
            ADMIN
                .union(Flags::LOADING)
                .union(Flags::STALE)
                .union(Flags::NO_MULTI)
                .union(Flags::SENTINEL)
                .union(Flags::ALLOW_BUSY),
        )
        .doc("O(n) for n keys if it saves, else O(1)", "Shuts the server down."),
    shutdown,
);

/// Source: redis 7.0 `db.c:shutdownCommand`.
fn shutdown(cx: &mut NodeCtx<'_, '_>, args: &Args<'_>) -> Result {
    let (mut how, mut abort) = (ShutdownHow::default(), false);
    let (mut save, mut nosave) = (false, false);
    for word in args.iter().skip(1) {
        let is = |name: &str| word.eq_ignore_ascii_case(name.as_bytes());
        if is("nosave") {
            nosave = true;
        } else if is("save") {
            save = true;
        } else if is("now") {
            how.now = true;
        } else if is("force") {
            how.force = true;
        } else if is("abort") {
            abort = true;
        } else {
            return Err(CommandError::SYNTAX);
        }
    }
    if (save && nosave) || (abort && (save || nosave || how != ShutdownHow::default())) {
        return Err(CommandError::SYNTAX);
    }
    how.save = if save || nosave { Some(save) } else { None };
    if abort {
        if !cx.node.abort_shutdown() {
            return Err(CommandError::new("ERR No shutdown in progress."));
        }
        cx.reply.ok();
        return Ok(After::Done);
    }
    if cx.node.scripts.is_busy() && !nosave {
        return Err(cx.node.scripts.busy_error());
    }
    // First in line, then the news: it may fail at once.
    cx.node.blocking.block_on_shutdown(cx.worker, cx.session);
    cx.node.base.control.shutdown(how);
    Ok(After::Blocked)
}

/// TIME
pub const TIME: Command<NodeFn> = Command::new(
    CommandSpec::new("time", 1, Group::Server)
        .flags(Flags::LOADING.union(Flags::STALE).union(Flags::FAST))
        .since("2.6.0")
        .doc("O(1)", "Reports the server's time.")
        .tips(&["nondeterministic_output"]),
    |cx, _| {
        let us = cx.worker.now.unix_us;
        cx.reply.array(2);
        cx.reply.bulk_i64(us.div_euclid(1_000_000));
        cx.reply.bulk_i64(us.rem_euclid(1_000_000));
        Ok(After::Done)
    },
);

/// MONITOR
pub const MONITOR: Command<NodeFn> = Command::new(
    CommandSpec::new("monitor", 1, Group::Server)
        .flags(ADMIN.union(Flags::LOADING).union(Flags::STALE))
        .doc("O(1)", "Shows every command that the server runs."),
    |cx, _| {
        if cx.in_exec {
            return Err(CommandError::new("ERR MONITOR isn't allowed for DENY BLOCKING client"));
        }
        if !cx.session.is_monitor {
            cx.session.is_monitor = true;
            cx.node.clients.monitors.set(&cx.session.info, true);
        }
        cx.reply.ok();
        Ok(After::Done)
    },
);

/// CONFIG subcommand
pub const CONFIG: Command<NodeFn> = Command::container(
    CommandSpec::new("config", -2, Group::Server)
        .since("2.0.0")
        .doc("Varies by subcommand.", "Reads and changes the configuration."),
    |_, _| Err(CommandError::arity("config")),
    &[&CONFIG_GET, &CONFIG_HELP, &CONFIG_RESETSTAT, &CONFIG_REWRITE, &CONFIG_SET],
);

const CONFIG_FLAGS: Flags = ADMIN.union(Flags::LOADING).union(Flags::STALE);

const CONFIG_GET: Command<NodeFn> = Command::new(
    CommandSpec::new("config|get", -3, Group::Server)
        .flags(CONFIG_FLAGS)
        .since("2.0.0")
        .doc("O(n) for n directives", "Reads directives."),
    |cx, args| {
        let patterns: Vec<&[u8]> = args.iter().skip(2).collect();
        let found = cx.node.base.settings.load().config.get(&patterns);
        cx.reply.map(found.len());
        for (name, value) in &found {
            cx.reply.bulk(name);
            cx.reply.bulk(if cx.node.access.hides(name) { &[] } else { value });
        }
        Ok(After::Done)
    },
);

const CONFIG_SET: Command<NodeFn> = Command::new(
    CommandSpec::new("config|set", -4, Group::Server)
        .flags(CONFIG_FLAGS)
        .since("2.0.0")
        .doc("O(n) for n directives", "Changes directives.")
        .tips(super::TO_ALL_NODES),
    config_set,
);

fn config_set(cx: &mut NodeCtx<'_, '_>, args: &Args<'_>) -> Result {
    let node = cx.node;
    crate::command::group_settings::check_routed_directives(cx, args)?;
    if node.find_command(args).is_some_and(|command| node.changes_group(command, args)) {
        return crate::command::group_settings::change_directives(cx, args);
    }
    node.set_directives(&args.iter().skip(2).collect::<Vec<_>>(), set_rules(cx))?;
    // Eviction takes stripes. In a transaction they are held; the cron does it then.
    if !cx.in_exec {
        node.check_memory();
    }
    cx.reply.ok();
    Ok(After::Done)
}

/// What this client may set at this moment.
pub(crate) fn set_rules(cx: &NodeCtx<'_, '_>) -> SetRules {
    let (allowed, state) =
        (cx.node.base.settings().config.enable_protected_configs, &cx.node.storage.persistence);
    SetRules {
        protected_allowed: crate::exec::command_allowed(allowed, cx.session),
        loading: state.is_loading() || state.is_async_loading(),
    }
}

impl Node {
    /// CONFIG SET of these names and values on this node alone: all or nothing.
    pub(crate) fn set_directives(
        &self,
        words: &[&[u8]],
        rules: SetRules,
    ) -> std::result::Result<(), CommandError> {
        let _one_at_a_time = lock(&self.base.config_lock);
        let old = self.base.settings.load_full();
        let mut prepared = old
            .config
            .prepare_set(words, rules)
            .map_err(|error| CommandError::owned(error.to_string()))?;
        if self.slots.shard_group.is_on()
            && prepared.config.replication_mode != config::ReplicationMode::Sync
        {
            let error = SetError::not_applied(
                "replication-mode",
                "a group with shards is always in sync mode",
            );
            return Err(CommandError::owned(error.to_string()));
        }
        if prepared.config.replication_mode != old.config.replication_mode {
            if self.access.is_machine()
                && prepared.config.replication_mode == config::ReplicationMode::Auto
            {
                let why = "a group of machines is in sync or async mode";
                return Err(CommandError::owned(
                    SetError::not_applied("replication-mode", why).to_string(),
                ));
            }
            self.ha().check_mode_change(prepared.config.replication_mode).map_err(|why| {
                CommandError::owned(SetError::not_applied("replication-mode", why).to_string())
            })?;
        }
        // A machine's router and sentinel would go on with the old value.
        if self.access.is_machine()
            && prepared.config.tls_auth_clients_user != old.config.tls_auth_clients_user
        {
            let why = "change it in each machine's options, and restart one machine at a time";
            let error = SetError::not_applied("tls-auth-clients-user", why);
            return Err(CommandError::owned(error.to_string()));
        }
        if prepared.config.dir != old.config.dir {
            prepared.config.dir = new_dir(self, &old.config, &prepared.config).map_err(|why| {
                CommandError::owned(SetError::not_applied("dir", &why).to_string())
            })?;
        }
        for change in &prepared.changes {
            let name = change.directive.name;
            if let Err(reason) =
                self.base.control.config_changed(&old.config, &prepared.config, name)
            {
                // What was applied before this one is taken back.
                for undone in prepared.changes.iter().take_while(|c| c.directive.name != name) {
                    // The old value was in force a moment ago.
                    let _ = self.base.control.config_changed(
                        &prepared.config,
                        &old.config,
                        undone.directive.name,
                    );
                }
                return Err(CommandError::owned(
                    SetError::not_applied(change.name, &reason).to_string(),
                ));
            }
        }
        let names: Vec<&str> =
            prepared.changes.iter().map(|change| change.directive.name).collect();
        // The group's users change only with its image.
        if names.contains(&"requirepass") && !self.access.group_settings.is_on() {
            self.access.set_default_password(prepared.config.requirepass.as_bytes());
        }
        self.put_config(prepared.config, &names);
        Ok(())
    }

    /// Puts a configuration in force in which these directives have changed. The caller has `config_lock`.
    pub(crate) fn put_config(&self, config: Config, names: &[&str]) {
        self.set_config(config);
        let (config, now) = (&self.base.settings.load().config, self.base.now().mono());
        for (kind, _) in crate::LogKind::ALL {
            lock(&self.base.command_logs[kind as usize]).entries.truncate(kind.max_len(config));
        }
        self.ha.repl().master().set_options(now, crate::master_options(config));
        self.ha.repl().link().set_options(crate::replica_options(config));
        self.ha().refresh_good_replicas(now);
        if names.iter().any(|name| name.starts_with("cluster-")) && config.cluster_enabled {
            // Who has set an address sees it in the next reply.
            self.slots.cluster_settings_changed();
        }
        self.memory.evict_clients(None);
        if names.iter().any(|name| matches!(*name, "appendonly" | "appendfsync")) {
            self.storage.set_file_gate();
        }
        self.ha.repl().wake_driver();
    }
}

/// `dir` as it is shown and rewritten: a relative path would mean another folder from the next moment on.
fn new_dir(node: &Node, old: &Config, new: &Config) -> std::result::Result<Text, String> {
    let dir = node.data_host().absolute(&new.dir)?;
    // The next manifest would name parts that stay in the old folder.
    if old.appendonly && dir != old.dir {
        return Err("the append-only file is on: turn it off first, and on again afterwards".into());
    }
    Ok(dir)
}

const CONFIG_REWRITE: Command<NodeFn> = Command::new(
    CommandSpec::new("config|rewrite", 2, Group::Server)
        .tips(super::TO_ALL_NODES)
        .flags(CONFIG_FLAGS)
        .since("2.8.0")
        .doc("O(1)", "Writes the configuration into its file."),
    |cx, _| {
        let one_at_a_time = lock(&cx.node.base.config_lock);
        let rewritten = cx.node.rewrite_config();
        drop(one_at_a_time);
        // A node without a usable file still records its role.
        if let Ok(local) = cx.session.info.laddr.parse::<std::net::SocketAddr>() {
            cx.node.ha().role_input(role::Input::Rewritten(local.ip().to_canonical()));
        }
        rewritten.map_err(CommandError::owned)?;
        cx.reply.ok();
        Ok(After::Done)
    },
);

const CONFIG_RESETSTAT: Command<NodeFn> = Command::new(
    CommandSpec::new("config|resetstat", 2, Group::Server)
        .tips(super::TO_ALL_NODES)
        .flags(CONFIG_FLAGS.union(Flags::WALKS))
        .since("2.0.0")
        .doc("O(1)", "Sets the counters of INFO to zero."),
    |cx, _| {
        cx.node.base.stats.reset();
        cx.node.slots.cluster.slot_stats.reset();
        cx.node.memory.reset_evicted_clients();
        cx.node.storage.persistence.reset_stats();
        cx.node.storage.aof.reset_stats();
        cx.node.memory.eviction.reset_exceeded(cx.worker.now.mono_us);
        cx.node.memory.defrag.reset(cx.worker.now.mono_us);
        cx.node.scripts.reset_stats();
        cx.node.ha.repl().master().reset_stats();
        cx.keys.each_stripe(keyspace::StripeData::reset_stats);
        cx.reply.ok();
        Ok(After::Done)
    },
);

const CONFIG_HELP: Command<NodeFn> = Command::new(
    CommandSpec::new("config|help", 2, Group::Server)
        .flags(Flags::LOADING.union(Flags::STALE))
        .since("5.0.0")
        .doc("O(1)", "Lists the subcommands."),
    |cx, _| {
        super::help(
            cx.reply,
            "CONFIG",
            &[
                "GET <pattern>",
                "    Show the directives whose names match.",
                "SET <directive> <value>",
                "    Change directives while the server runs.",
                "RESETSTAT",
                "    Reset the INFO counters.",
                "REWRITE",
                "    Write the current settings to the configuration file.",
            ],
        );
        Ok(After::Done)
    },
);

impl Node {
    /// Writes the configuration in force into its file.
    pub fn rewrite_config(&self) -> std::result::Result<(), String> {
        let old = self.data_host().read_config_file()?;
        let config = &self.base.settings.load().config;
        // With a file of their own, users have no place in this one.
        let users = match config.aclfile.non_empty() {
            Some(_) => Vec::new(),
            None => self.access.lines(),
        };
        let text = config.rewritten(&old, &users);
        match self.data_host().write_config_file(&text) {
            Ok(()) => {
                self.access.group_settings.drift().note_saved_config(config);
                if config.aclfile.non_empty().is_none() {
                    self.access.group_settings.drift().note_saved_users(users);
                }
                self.base.host.log(2, "CONFIG REWRITE executed with success.");
                Ok(())
            }
            Err(why) => {
                self.base.host.log(3, &format!("CONFIG REWRITE failed: {why}"));
                Err(format!("ERR Rewriting config file: {why}"))
            }
        }
    }

    /// Ends MONITOR.
    pub fn stop_monitor(&self, session: &mut Session) {
        if !session.is_monitor {
            return;
        }
        session.is_monitor = false;
        self.clients.monitors.set(&session.info, false);
    }

    /// A connection is gone: everything that remembers it forgets it.
    pub fn session_ended(&self, session: &mut Session) {
        super::transactions::end(self, session);
        super::pubsub::unsubscribe_all(self, session);

        session.stop_tracking(&self.messages.tracking);
        self.stop_monitor(session);
        if let State::Blocked(waiting) = session.enter(State::Ready)
            && let Some(blocked) = self.blocking.get(waiting.ticket)
        {
            self.blocking.forget_wait(&blocked);
        }
        self.routed.close(&session.info, &mut session.routed);
        self.clients.forget_older(&session.info);
        self.clients.remove(session.id());
        self.memory.count_client(&session.info, 0);
        self.note_link_lost(&session.info);
    }

    /// Makes this the login of replication, unless it is already.
    pub fn set_own_login(&self, user: &[u8], secret: &[u8]) {
        let has_it =
            |it: &Config| it.masteruser.as_bytes() == user && it.masterauth.as_bytes() == secret;
        if !has_it(&self.base.settings().config) {
            let _one_at_a_time = lock(&self.base.config_lock);
            let mut config = self.base.settings().config.clone();
            (config.masteruser, config.masterauth) = (user.to_vec().into(), secret.to_vec().into());
            self.put_config(config, &["masteruser", "masterauth"]);
        }
    }
}

/// Gives `answer` when the snapshot has begun; at once if none is due.
fn answer_when_begun(cx: &mut NodeCtx<'_, '_>, due: &DueSave, answer: &str) -> After {
    let block = || {
        let (client, ticket) = (cx.session.id(), cx.node.blocking.new_ticket());
        cx.session.block(ticket, BlockedOn::Snapshot);
        let (bytes, position) = (format!("+{answer}\r\n").into_bytes(), Position::START);
        Message::Unblock { client, ticket, bytes, position, refused: false }
    };
    if due.defer(cx.worker.index, block) {
        return After::Blocked;
    }
    cx.reply.simple(answer);
    After::Done
}
