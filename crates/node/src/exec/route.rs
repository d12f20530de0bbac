//! Where the commands of a cluster's clients belong: MOVED, ASK and the like.
//!
//! A command is judged twice at most. At its admission the published routes say where its slot lives.
//! While a slot is on its way from or to this node, it also matters which keys are here, and that is only
//! sure under their stripes' locks.
//!
//! Source: redis 7.0 `cluster.c:getNodeByQuery`, `script.c:scriptVerifyClusterState`.

use crate::exec::databases::{sweep, whole_slot};
use crate::exec::registry::CommandRef;
use crate::exec::session::Multi;
use crate::{ClientInfo, Node, Session, Worker};
use cluster::{Decision, Keys as Found, Query, Redirect, Routes};
use commands::{CommandError, Flags, Group, keys_of};
use keyspace::{Keys, key_hash_slot};
use resp::Args;
use smallvec::SmallVec;
use std::sync::atomic::Ordering::Relaxed;

/// A script wants a key that is not here.
pub(crate) const NOT_LOCAL: &str =
    "ERR Script attempted to access a non local key in a cluster node";

/// What redirections depend on in a command, or in all commands of a transaction.
struct About<'a> {
    names: SmallVec<[&'a [u8]; 4]>,
    flags: Flags,
    /// All names are those of shard channels, not of keys.
    channels: bool,
    migrates: bool,
    /// The client's SPUBLISH belongs to its database, like its PUBLISH.
    has_shards: bool,
}

impl<'a> About<'a> {
    /// `queue`: EXEC's commands.
    fn of(
        session: &Session,
        queue: Option<&'a Multi>,
        command: CommandRef,
        args: &Args<'a>,
    ) -> About<'a> {
        let (names, flags) = (SmallVec::new(), Flags::empty());
        let mut about = About {
            has_shards: session.info.databases.has_shards(),
            names,
            flags,
            channels: false,
            migrates: false,
        };
        match queue {
            Some(multi) => {
                multi.queue.iter().for_each(|(command, args)| about.add(command, &args.as_args()));
            }
            None => about.add(command, args),
        }
        about
    }

    fn add(&mut self, command: CommandRef, args: &Args<'a>) {
        let spec = command.spec;
        self.flags |= spec.flags;
        self.migrates |= spec.name == "migrate";
        if self.has_shards && spec.name == "spublish" {
            return;
        }
        if spec.group == Group::Pubsub && !spec.keys.is_empty() {
            self.channels |= self.names.is_empty();
            let last = if spec.name == "spublish" { 1 } else { args.len() - 1 };
            self.names.extend(args.iter().skip(1).take(last));
        } else if !spec.keys.is_empty() {
            // Without sense in its arguments the command will say so.
            let keys = keys_of(spec, args).unwrap_or_default();
            self.channels &= keys.is_empty();
            self.names.extend(keys.iter().map(|&(at, _)| args.at(at)));
        }
    }
}

impl Node {
    /// Takes the role's era in and, if it has moved, the routes: each of their changes moves it.
    #[inline]
    pub(super) fn note_era(&self, worker: &mut Worker) {
        let era = self.ha.role().era();
        if era != worker.era {
            worker.era = era;
            worker.routes = self.slots.cluster.routes();
        }
    }

    /// Why this node does not run a command, because of the cluster that it is in.
    #[inline]
    pub(super) fn redirect(
        &self,
        worker: &Worker,
        session: &Session,
        command: CommandRef,
        args: &Args<'_>,
    ) -> Option<CommandError> {
        let routes = worker.routes.as_deref()?;
        if command.single_key != 0
            && let Some(key) = args.get(command.single_key)
            && routes.is_plain(key_hash_slot(key))
            && self.slots.cluster.is_trusted(worker.now.mono_us)
        {
            return if command.in_cluster { None } else { refuse_in_cluster(self, command, args) };
        }
        let queue = session.multi.as_ref().filter(|_| command.spec.name == "exec");
        if !self.slots.cluster.is_trusted(worker.now.mono_us) {
            let about = About::of(session, queue, command, args);
            let whole = whole_slot(&session.info, queue, command, args);
            if (!about.names.is_empty() && !about.channels) || whole.is_some() {
                return Some(CommandError::owned(Redirect::DownState.to_string()));
            }
        }
        self.judge(routes, session, queue, command, args, None)
            .or_else(|| refuse_in_cluster(self, command, args))
    }

    /// Whether a command has to wait until it is known whose its slots are: they move in one piece.
    #[inline]
    pub(super) fn waits_for_slots(
        &self,
        worker: &Worker,
        session: &Session,
        command: CommandRef,
        args: &Args<'_>,
    ) -> bool {
        let routes = worker.routes.as_deref().filter(|routes| routes.any_held());
        routes.is_some_and(|routes| is_held(routes, session, command, args))
    }

    /// The same under the locks of the keys, while slots are on their way. `queue`: EXEC's commands.
    #[inline]
    pub(crate) fn redirect_holding(
        &self,
        worker: &Worker,
        session: &Session,
        queue: Option<&Multi>,
        command: CommandRef,
        args: &Args<'_>,
        keys: &Keys<'_>,
    ) -> Option<CommandError> {
        let routes = worker.routes.as_deref().filter(|routes| routes.any_moving())?;
        self.judge(routes, session, queue, command, args, Some(keys))
    }

    fn judge(
        &self,
        routes: &Routes,
        session: &Session,
        queue: Option<&Multi>,
        command: CommandRef,
        args: &Args<'_>,
        keys: Option<&Keys<'_>>,
    ) -> Option<CommandError> {
        let about = About::of(session, queue, command, args);
        let (first, whole) = (about.names.first(), whole_slot(&session.info, queue, command, args));
        if first.is_none() && whole.is_none() {
            return None;
        }
        let sweep = whole.and_then(|_| sweep(&session.info, command, args));
        if sweep.is_none()
            && whole
                .is_some_and(|slot| routes.moving(slot) && (routes.is_mine(slot) || session.asking))
        {
            return Some(CommandError::owned(Redirect::TryAgain.to_string()));
        }
        let mut query = Query {
            asking: session.asking || about.flags.contains(Flags::ASKING),
            readonly: session.info.readonly.load(Relaxed),
            reads_only: !about.flags.contains(Flags::WRITE),
            pubsubshard: about.channels,
            migrate: about.migrates,
            several_keys: about.names.iter().any(|name| Some(name) != first),
            tls: false,
        };
        if query.reads_only && (routes.replica || routes.down) {
            query.reads_only = !self.scripts.runs_writing_script(command, args);
        }
        let found = || match keys {
            _ if sweep.is_some_and(|sweep| sweep.is_at_target) => Found { here: 0, missing: 1 },
            Some(keys) => {
                let here = about.names.iter().filter(|name| keys.view(name).is_some()).count();
                Found { here, missing: about.names.len() - here }
            }
            // Judged again with the stripes.
            None => Found { here: 1, missing: 0 },
        };
        let slots = || whole.into_iter().chain(about.names.iter().map(|name| key_hash_slot(name)));
        let Decision::Refuse(mut redirect) = routes.decide(slots(), query, found) else {
            return None;
        };
        if matches!(redirect, Redirect::Moved(..) | Redirect::Ask(..))
            && self.clients.uses_tls(&session.info)
        {
            query.tls = true;
            if let Decision::Refuse(other) = routes.decide(slots(), query, found) {
                redirect = other;
            }
        }
        Some(self.redirection(routes, &session.info, redirect))
    }

    /// With shards, only a master with slots logs a message, which routers' subscribers need after a failover. Any other node sends a
    /// direct client to the owner of the channel's slot. A router finds such a master by itself.
    pub(crate) fn redirect_message(
        &self,
        worker: &Worker,
        client: &ClientInfo,
        channel: &[u8],
    ) -> Option<CommandError> {
        let routes = worker.routes.as_deref().filter(|_| self.slots.shard_group.is_on())?;
        if client.is_router.load(Relaxed)
            || (!self.ha.is_replica() && self.slots.cluster.has_slots())
        {
            return None;
        }
        let query = Query { tls: self.clients.uses_tls(client), ..Query::default() };
        match routes.decide([key_hash_slot(channel)], query, || Found { here: 1, missing: 0 }) {
            Decision::Refuse(redirect) => Some(self.redirection(routes, client, redirect)),
            Decision::Serve => Some(CommandError::owned(Redirect::TryAgain.to_string())),
        }
    }

    /// A redirection as a client is told it.
    pub(crate) fn redirection(
        &self,
        routes: &Routes,
        client: &ClientInfo,
        redirect: Redirect,
    ) -> CommandError {
        let redirect = match self.access.view_of(client) {
            Some(view) => routes.seen_from(&view, redirect),
            None => redirect,
        };
        CommandError::owned(redirect.to_string())
    }

    /// Why a script may not run this command, because of the cluster. `slot` is that of the keys that
    /// it has touched so far.
    pub(crate) fn judge_in_script(
        &self,
        worker: &Worker,
        session: &Session,
        command: CommandRef,
        args: &Args<'_>,
        flags: scripting::Flags,
        slot: &mut Option<u16>,
    ) -> Result<(), &'static str> {
        let Some(routes) = worker.routes.as_deref() else { return Ok(()) };
        if routes.any_held() && empties(command) && session.info.databases.pinned().is_none() {
            return Err(NOT_LOCAL);
        }
        let about = About::of(session, None, command, args);
        let Some(first) = about.names.first().map(|name| key_hash_slot(name)) else {
            return Ok(());
        };
        if routes.is_held(first) {
            return Err(NOT_LOCAL);
        }
        if let Some(error) = self.judge(routes, session, None, command, args, None) {
            return Err(match error.text() {
                text if text.starts_with("CLUSTERDOWN The cluster is down and") => {
                    "ERR Script attempted to execute a write command while the cluster is down and readonly"
                }
                text if text.starts_with("CLUSTERDOWN The cluster is down") => {
                    "ERR Script attempted to execute a command while the cluster is down"
                }
                _ => NOT_LOCAL,
            });
        }
        if !flags.compat && !flags.allow_cross_slot_keys && *slot.get_or_insert(first) != first {
            return Err("ERR Script attempted to access keys that do not hash to the same slot");
        }
        Ok(())
    }
}

fn empties(command: CommandRef) -> bool {
    matches!(command.spec.name, "flushall" | "flushdb")
}

#[cold]
fn is_held(routes: &Routes, session: &Session, command: CommandRef, args: &Args<'_>) -> bool {
    let exec = command.spec.name == "exec";
    // What a transaction queues can wait with its end.
    if session.multi.is_some() && !exec {
        return false;
    }
    let queue = session.multi.as_ref().filter(|_| exec);
    if whole_slot(&session.info, queue, command, args).is_some_and(|slot| routes.is_held(slot)) {
        return true;
    }
    // Whether it empties them depends on whose they are.
    if empties(command) || queue.is_some_and(|queue| queue.queue.iter().any(|(c, _)| empties(c))) {
        return !routes.down;
    }
    let about = About::of(session, queue, command, args);
    !about.channels && about.names.iter().any(|name| routes.is_held(key_hash_slot(name)))
}

/// True for the errors that send a client elsewhere, or away: EXEC answers them as they are.
pub(super) fn is_redirection(error: &CommandError) -> bool {
    let first = error.text().split(' ').next().unwrap_or_default();
    matches!(first, "MOVED" | "ASK" | "TRYAGAIN" | "CROSSSLOT" | "CLUSTERDOWN" | "REDIRECT")
}

/// What reaches beyond a slot, or a node's only database, is not to be had in a cluster.
/// Source: redis 7.0 `db.c:moveCommand`, `copyCommand`, `swapdbCommand`, `sort.c:sortCommandGeneric`.
fn refuse_in_cluster(node: &Node, command: CommandRef, args: &Args<'_>) -> Option<CommandError> {
    let one_db = node.keyspace.databases() == 1;
    let text = match command.spec.name {
        "swapdb" => "ERR SWAPDB is not allowed in cluster mode",
        "move" if one_db => "ERR MOVE is not allowed in cluster mode",
        "copy" if one_db => {
            let at = (3..args.len()).find(|at| args.is(*at, "db"))?;
            let elsewhere = args.get(at + 1).and_then(stdx::parse_i64).is_some_and(|db| db != 0);
            return elsewhere.then_some(CommandError::new(
                "ERR Copying to another database is not allowed in cluster mode",
            ));
        }
        "sort" | "sort_ro" => return refuse_sort(args),
        _ => return None,
    };
    Some(CommandError::new(text))
}

/// Patterns lead to keys that nobody has looked up the slots of: only those are sound that keep to the slot of
/// the key. Source: redis 7.4 `sort.c:sortCommandGeneric`, `cluster.c:patternHashSlot`.
fn refuse_sort(args: &Args<'_>) -> Option<CommandError> {
    let leads_elsewhere = |pattern: &[u8]| {
        !has_fixed_slot(pattern) || key_hash_slot(pattern) != key_hash_slot(args.at(1))
    };
    let mut at = 2;
    while at < args.len() {
        if args.is(at, "by") && at + 1 < args.len() {
            if args.at(at + 1).contains(&b'*') && leads_elsewhere(args.at(at + 1)) {
                return Some(CommandError::new(
                    "ERR BY option of SORT denied in Cluster mode when keys formed by the pattern may be in different slots.",
                ));
            }
            at += 1;
        } else if args.is(at, "get") && at + 1 < args.len() {
            if args.at(at + 1) != b"#" && leads_elsewhere(args.at(at + 1)) {
                return Some(CommandError::new(
                    "ERR GET option of SORT denied in Cluster mode when keys formed by the pattern may be in different slots.",
                ));
            }
            at += 1;
        } else if args.is(at, "store") {
            at += 1;
        } else if args.is(at, "limit") {
            at += 2;
        }
        at += 1;
    }
    None
}

/// True if a hash tag decides the slot, whatever stands in place of the `*`.
fn has_fixed_slot(pattern: &[u8]) -> bool {
    let next = |from: usize, ends: &[u8]| {
        (from..pattern.len()).find(|at| ends.contains(&pattern[*at])).map(|at| (at, pattern[at]))
    };
    match next(0, b"{*") {
        Some((open, b'{')) => {
            matches!(next(open + 1, b"}*"), Some((close, b'}')) if close > open + 1)
        }
        _ => false,
    }
}
