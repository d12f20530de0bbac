//! Takes the client's commands from the input and queues requests for them.

mod cluster;
pub(super) mod scout;
mod transaction;

use super::queue::{Completion, Finish, Traits};
use super::state::ReplyMode;
use super::{Context, Session, source};
use crate::cluster::{Merge, Part, Plan};
use crate::command::{self, Command, Kind};
use crate::frame;
use resp::{Args, Decoded, Limits, OwnedArgs};
use std::sync::atomic::Ordering::Relaxed;

const MOVING_IN: &str = "ERR Nothing was changed: the group is still moving in, and its other servers would keep the old users.";

const USERS_NOT_SHARED: &str = "ERR Nothing was changed: a failover would undo this change of users. Set group-settings yes on every data node, or send the command to each data node.";

const USERS_IN_TRANSACTION: &str = "ERR This router cannot change users inside a transaction.";

pub(super) const LOCAL_ONLY: &str = "ERR The router is running in protected mode and accepts this command only from the loopback interface.";

const NOAUTH: &[u8] = b"-NOAUTH Authentication required.\r\n";

const NO_DATA_NODE: &str = "ERR This port belongs to a router, which a sentinel must not monitor.";

/// Roughly what renaming or splitting costs for each argument, beyond its bytes.
const ARGUMENT_BYTES: usize = 100;
/// Both are within the limits for clients that have not logged in.
const FIRST_ARGUMENTS_MAX: usize = 8;
const FIRST_ARGUMENT_BYTES_MAX: usize = 1 << 10;

/// A command on its way into the queue.
#[derive(Clone, Copy)]
struct Call<'a> {
    command: &'static Command,
    args: Args<'a>,
    traits: Traits,
    /// Its reply decides whether the router's store of scripts changes.
    changes_scripts: bool,
}

impl Call<'_> {
    fn change(&self) -> Option<(&'static Command, OwnedArgs)> {
        Some((self.command, self.args.to_owned_args()))
    }
}

impl Session {
    pub(super) fn take_requests(&mut self, cx: &Context) {
        self.has_waiting_change = false;
        // The state is that of an earlier transaction, whose EXEC is in the queue.
        if self.input.is_empty() || (self.has_pending_state() && self.state.transaction.is_some()) {
            self.is_starved &= self.input.is_empty();
            return;
        }
        let (mut input, mut decoder) =
            (std::mem::take(&mut self.input), std::mem::take(&mut self.decoder));
        let limits = Limits { authenticated: !self.needs_login(), ..Limits::default() };
        self.is_starved = false;
        let (mut lookahead, window_bytes) = (resp::Decoder::new(), cx.window_bytes());
        while !input.is_empty() && !self.is_closed {
            let may_ignore_output = limits.authenticated && !self.is_tunnel;
            let may_change = may_ignore_output && self.nodes_need_login.is_some();
            let is_held_up =
                self.is_congested() && !(may_ignore_output && self.state.subscriber.is_active());
            // Unread replies hold up neither a SUBSCRIBE nor the requests before it.
            let is_urgent =
                is_held_up && may_change && self.scout.get_or_insert_default().finds(&input);
            self.has_waiting_change = is_urgent;
            let has_room = self.queue.has_room(window_bytes) && (!is_held_up || is_urgent);
            // A change of subscriptions needs no room in the queue.
            if !(has_room || (may_change && self.state.has_change_next(&input))) {
                break;
            }
            let length = input.len();
            match decoder.decode(&input, &limits) {
                Ok(Decoded::Request { consumed }) => {
                    let args = decoder.args(&input);
                    let command = command::find(&args);
                    if command.kind == Kind::Multi
                        && !self.state.awaits_changes(command)
                        && let Some(len) = self.take_transaction(cx, &mut lookahead, &input)
                    {
                        input.consume(len);
                    } else if self.take(cx, command, args, consumed < length) {
                        input.consume(consumed);
                    } else {
                        break;
                    }
                }
                Ok(Decoded::Nothing { consumed }) => input.consume(consumed),
                // The limits depend on whether the client has to log in.
                Ok(Decoded::Incomplete) if self.nodes_need_login.is_none() => {
                    decoder.start_over();
                    self.await_link();
                }
                Ok(Decoded::Incomplete) => {
                    self.is_starved = true;
                    break;
                }
                Err(error) => {
                    self.close_after(Traits::LOCAL, &frame::error_reply(format!("ERR {error}")))
                }
            }
            self.scout.take_if(|scout| !scout.keeps_ahead(length - input.len()));
        }
        (self.input, self.decoder) = (input, decoder);
    }

    pub(super) fn await_link(&mut self) {
        self.queue.push(Traits::LOCAL, None, &[], 0, Finish::Relay);
        self.queue.seal();
    }

    fn close_after(&mut self, traits: Traits, reply: &[u8]) {
        self.queue.push_reply(traits, reply, Finish::Close);
        self.queue.seal();
    }

    /// False if the command has to stay in the input for now.
    fn take(
        &mut self,
        cx: &Context,
        command: &'static Command,
        args: Args<'_>,
        is_followed: bool,
    ) -> bool {
        let is_first = self.nodes_need_login.is_none() && command.kind != Kind::Local;
        if is_first && !may_come_first(cx, command, &args) {
            self.await_link();
            return false;
        }
        if cx.settings.shape.is_cluster()
            && args.len() * ARGUMENT_BYTES > cx.settings.held_bytes_max
        {
            self.exceed(cx, "--max-held-bytes");
            return false;
        }
        if self.is_tunnel || (!cx.settings.shape.is_cluster() && self.needs_tunnel(command, &args))
        {
            return self.tunnel(cx, command, &args);
        }
        let is_stranger = self.state.login.is_none()
            && (source::needs_login(cx) || (self.needs_login() && cx.settings.shape.is_cluster()));
        match self.state.verb_of(command, &args) {
            // The source of a move may need no login, and a shard starts no feed without one.
            Some(_) if is_stranger && self.queue.is_empty() => {
                self.queue.push_reply(Traits::LOCAL, NOAUTH, Finish::Relay);
                return true;
            }
            Some(verb) => return !is_stranger && self.take_change(cx, verb, &args),
            None if self.state.awaits_changes(command) => return false,
            None => {}
        }
        let mut call =
            Call { command, args, traits: self.traits(command, &args), changes_scripts: false };
        if is_followed || !self.queue.is_empty() {
            call.traits.barrier = self.barrier(cx, command, call.traits.may_block);
            call.traits.may_block &= call.traits.barrier.is_none();
        }
        let Traits { kind, may_block, barrier, .. } = call.traits;
        let is_pipelined = match kind {
            Kind::Watch | Kind::Unwatch => barrier.is_some(),
            // The router answers this itself, and keeps nothing of it.
            Kind::Caching if cx.settings.shape.is_cluster() => true,
            Kind::Select | Kind::Setting | Kind::Caching => {
                !cx.settings.shape.is_cluster() && self.may_pipeline_state(cx)
            }
            _ => false,
        };
        let runs_alone = is_first
            || may_block
            || (kind.changes_state() && !is_pipelined)
            || (kind == Kind::Admin && may_change_one_node(cx, command, &args))
            || (matches!(kind, Kind::Global | Kind::Admin) && cx.settings.shape.is_cluster());
        // Over a Sentinel group, EXEC travels with the commands that it ends.
        if runs_alone
            && !self.queue.is_empty()
            && (kind != Kind::Exec || cx.settings.shape.is_cluster())
        {
            return false;
        }
        if matches!(command.kind, Kind::Script | Kind::Global) {
            let Some(changes) = self.prepare_scripts(cx, command, &args) else { return false };
            call.changes_scripts = changes;
        }
        if may_block {
            self.blocking.begin(cx.now);
        }
        cx.stats.requests.increment();
        if self.state.reply_mode == ReplyMode::Skip {
            self.state.reply_mode = ReplyMode::On;
        }
        if let Some(transaction) = &mut self.state.transaction {
            transaction.has_write |= command.is_write();
            transaction.publishes |= command.publishes();
            transaction.runs_script |= command.kind == Kind::Script;
            transaction.is_unlogged |= command.is_unlogged();
            transaction.may_set_unknown_state |= command.may_set_unknown_state(&args);
        }
        if let Err(error) = self.dispatch(cx, call) {
            if let Some(transaction) = &mut self.state.transaction {
                transaction.is_doomed = true;
            }
            self.answer(call, &frame::error_reply(error));
        }
        if call.changes_scripts {
            self.scripts.settled_at = self.queue.numbers().end;
        }
        if runs_alone {
            self.queue.seal();
        } else if is_pipelined && (barrier.is_some() || !cx.settings.shape.is_cluster()) {
            self.state_settled_at = self.queue.numbers().end;
        }
        true
    }

    fn traits(&self, command: &Command, args: &Args<'_>) -> Traits {
        let is_silent = self.state.reply_mode != ReplyMode::On;
        let traits = Traits { kind: command.kind, is_silent, ..Traits::LOCAL };
        match &self.state.transaction {
            Some(_) if command.kind.is_queued() => Traits { kind: Kind::Plain, ..traits },
            Some(open) if command.kind == Kind::Exec => Traits {
                is_write: open.has_write,
                publishes: open.publishes,
                runs_script: open.runs_script,
                is_unlogged: open.is_unlogged,
                may_set_unknown_state: open.may_set_unknown_state,
                uses_database: true,
                ..traits
            },
            _ => Traits {
                is_write: command.is_write(),
                may_block: command.may_block(args),
                publishes: command.publishes(),
                runs_script: command.kind == Kind::Script,
                is_unlogged: command.is_unlogged(),
                may_set_unknown_state: command.may_set_unknown_state(args),
                uses_database: command.uses_database(),
                kills: command.kills(),
                names_clients: command.names_clients(args),
                counts_clients: command.counts_clients(),
                ..traits
            },
        }
    }

    /// The error is the client's reply.
    fn dispatch(&mut self, cx: &Context, call: Call<'_>) -> Result<(), String> {
        let Call { command, args, traits, .. } = call;
        self.identity.is_known |= command.tells_id();
        match traits.kind {
            _ if self.is_guarded && command.is_protected(&args) => return Err(LOCAL_ONLY.into()),
            _ if command.kind == Kind::Admin
                && cx.settings.is_moving_in.load(Relaxed)
                && changes_users(&args) =>
            {
                return Err(MOVING_IN.into());
            }
            Kind::Admin if may_change_one_node(cx, command, &args) => {
                let merge = Merge::IfShared(Part::new(None, args.iter()), USERS_NOT_SHARED.into());
                let probe = Part::new(None, ["INFO", "replication"]);
                self.enqueue(traits, Plan { parts: vec![probe], merge }, None);
            }
            _ if may_change_one_node(cx, command, &args) => return Err(USERS_IN_TRANSACTION.into()),
            Kind::Local => return self.run_locally(cx, call),
            // A sentinel would see a second master here, and its order to step down would reach the real one.
            Kind::Setting if cx.settings.refuses_sentinels && names_a_sentinel(&args) => {
                self.close_after(traits, &frame::error_reply(NO_DATA_NODE));
            }
            // The node checks the permission but keeps replying, or else its replies could not be matched.
            Kind::Reply if args.len() == 3 && (args.is(2, "off") || args.is(2, "skip")) => {
                self.enqueue(
                    traits,
                    Part::new(None, ["CLIENT", "REPLY", "ON"]).into(),
                    call.change(),
                );
            }
            _ if cx.settings.shape.is_cluster() => return self.dispatch_to_cluster(cx, call),
            _ => self.forward(call, None),
        }
        Ok(())
    }

    fn run_locally(&mut self, cx: &Context, call: Call<'_>) -> Result<(), String> {
        match call.command.spec.name {
            "quit" => self.close_after(call.traits, frame::OK),
            "post" | "host:" => self.disconnect("it sent an HTTP request"),
            _ if self.state.transaction.is_some() => {
                return Err("ERR Command not allowed inside a transaction".into());
            }
            "router"
                if call.args.is(1, "machine")
                    && let Some([client, sentinel]) = cx.settings.machine_ports =>
            {
                let has_shards = u8::from(cx.settings.shape.has_shards());
                self.answer(
                    call,
                    format!("*3\r\n:{client}\r\n:{sentinel}\r\n:{has_shards}\r\n").as_bytes(),
                );
            }
            "router" if call.args.len() != 2 || !call.args.is(1, "ping") => {
                return Err("ERR The only subcommand of ROUTER is PING".into());
            }
            "router" if cx.topology.live_masters().next().is_none() => {
                return Err("MASTERDOWN The router knows no live master.".into());
            }
            "router" if cx.topology.health() == topology::Health::NoSource => {
                return Err("MASTERDOWN No sentinel or cluster node answers the router.".into());
            }
            "router" => self.answer(call, b"+PONG\r\n"),
            // A node's redirections and notifications would lead the client away from the router.
            _ => self.answer(call, frame::OK),
        }
        Ok(())
    }

    /// Queues the command as it is.
    fn forward(&mut self, call: Call<'_>, slot: Option<u16>) {
        let Call { args, traits, .. } = call;
        let finish = self.finish(call);
        match args.encoded() {
            Some(bytes) => self.queue.push(traits, slot, bytes, 1, finish),
            None => self.queue.push(traits, slot, &frame::command(args.iter()), 1, finish),
        }
    }

    /// Queues the router's own reply, which changes the state as a node's would.
    fn answer(&mut self, call: Call<'_>, reply: &[u8]) {
        self.queue.push_reply(call.traits, reply, self.finish(call));
    }

    fn finish(&self, call: Call<'_>) -> Finish {
        if call.traits.kind.changes_state()
            || call.changes_scripts
            || self.state.transaction.is_some()
        {
            Finish::Complete(Box::new(Completion { merge: Merge::First, change: call.change() }))
        } else {
            Finish::Relay
        }
    }

    pub(super) fn enqueue(
        &mut self,
        traits: Traits,
        plan: Plan,
        change: Option<(&'static Command, OwnedArgs)>,
    ) {
        for part in plan.parts {
            self.queue.push_part(traits, &part, Finish::Part);
        }
        let last = self.queue.numbers().end - 1;
        self.queue[last].finish =
            Finish::Complete(Box::new(Completion { merge: plan.merge, change }));
    }
}

/// Whether a command is queued in the same way whether or not the nodes need a login.
fn may_come_first(cx: &Context, command: &Command, args: &Args<'_>) -> bool {
    let is_forwarded = match command.kind {
        Kind::Auth | Kind::Hello => true,
        Kind::Plain | Kind::Select | Kind::Setting => !cx.settings.shape.is_cluster(),
        _ => false,
    };
    is_forwarded
        && !command.is_write()
        && !command.may_block(args)
        && args.len() <= FIRST_ARGUMENTS_MAX
        && args.iter().all(|word| word.len() <= FIRST_ARGUMENT_BYTES_MAX)
}

/// Whether this changes users in a Sentinel group that may lack `group-settings`, so that the next failover would undo the change.
/// A machine's group always has that directive.
pub(super) fn may_change_one_node(cx: &Context, command: &Command, args: &Args<'_>) -> bool {
    command.kind == Kind::Admin
        && !cx.settings.shape.is_cluster()
        && cx.settings.machine_ports.is_none()
        && changes_users(args)
}

fn changes_users(args: &Args<'_>) -> bool {
    let sets_password = || (2..args.len()).step_by(2).any(|at| args.is(at, "requirepass"));
    (args.is(0, "acl") && ["setuser", "deluser", "load"].iter().any(|name| args.is(1, name)))
        || (args.is(0, "config") && args.is(1, "set") && sets_password())
}

fn names_a_sentinel(args: &Args<'_>) -> bool {
    let name = args.get(2).filter(|_| args.is(1, "setname")).unwrap_or_default();
    name.starts_with(b"sentinel-") && (name.ends_with(b"-cmd") || name.ends_with(b"-pubsub"))
}
