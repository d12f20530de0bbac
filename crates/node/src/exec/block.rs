//! Blocked clients: connections that wait for the elements of a key, for durability, or for a shutdown.
//!
//! A waiting connection is one object with a claim. Whoever wins the claim answers it: the push
//! that serves it, its time-out, CLIENT UNBLOCK, its own end, or a change of role.

pub(super) mod claim;
#[cfg(test)]
mod tests;

use self::claim::Claim;
use crate::exec::connection::BlockedOn;
use crate::exec::registry::CommandRef;
use crate::exec::worker::Worker;
use crate::{Base, Clients, Message, Migrations, Storage, UserCell, lock};
use commands::Block;
use keyspace::{Keys, StripeMask};
use replication::Position;
use replication::commit::{Policy, Progress, Replicas};
use resp::{OwnedArgs, Protocol, Reply};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::atomic::{self, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use stdx::UnixMs;

/// What a waiting connection waits for.
#[derive(Debug)]
pub enum WaitFor {
    /// Elements: the command is run again.
    Keys {
        /// The command.
        command: CommandRef,
        /// Its arguments.
        args: OwnedArgs,
        /// The keys.
        block: Block,
        /// Stripes of all its keys.
        mask: StripeMask,
        /// What it reads is remembered for CLIENT TRACKING.
        is_tracked: bool,
    },
    /// Durability (WAIT, WAITAOF).
    Durable(Policy, Position),
    /// The end of the process (SHUTDOWN); answered only if that does not come.
    Shutdown,
}

/// One waiting connection.
#[derive(Debug)]
pub struct Blocked {
    /// Its number among all that ever waited.
    pub ticket: u64,
    /// The connection.
    pub client: u64,
    /// The worker that owns it.
    pub worker: usize,
    /// Its database.
    pub db: usize,
    /// Its RESP version.
    pub protocol: Protocol,
    /// Whose connection it is; nobody's if it is the master's.
    pub user: Option<Arc<UserCell>>,
    /// What it waits for.
    pub what: WaitFor,
    /// Its number, if a router has given it one.
    pub(crate) slip: Option<crate::exec::replay::Slip>,
    pub(super) claim: Claim,
}

impl Blocked {
    /// Whether serving it takes an element away from others.
    pub fn is_pop(&self) -> bool {
        matches!(&self.what, WaitFor::Keys { command, .. } if command.spec.flags.contains(commands::Flags::WRITE))
    }

    /// The keys of whose removal it is told.
    fn keys_on_removal(&self) -> impl Iterator<Item = DbKey> {
        let keys = match &self.what {
            WaitFor::Keys { block, .. } if block.on_removal => &block.keys[..],
            _ => &[],
        };
        keys.iter().map(|key| (self.db, key.clone()))
    }
}

type DbKey = (usize, Box<[u8]>);

/// With more waiters for a key than this, taking all stripes is cheaper than asking each of them for its own.
const ASKED_MAX: usize = 64;
/// Longer than the 100 ms between the heartbeats of a router with blocked pops, and shorter than a replica's lapse.
const ROUTER_SILENT_MS: u64 = 130;

/// All waiting connections.
pub struct Blocking {
    base: Arc<Base>,
    storage: Arc<Storage>,
    clients: Arc<Clients>,
    /// The MIGRATE commands that wait.
    pub migrations: Migrations,
    by_ticket: Mutex<BTreeMap<u64, Arc<Blocked>>>,
    /// The tickets of those who are told when a key is removed.
    on_removal: Mutex<BTreeMap<DbKey, BTreeSet<u64>>>,
    next: AtomicU64,
    count: AtomicUsize,
}

impl Blocking {
    pub(crate) fn new(
        base: &Arc<Base>,
        storage: &Arc<Storage>,
        clients: &Arc<Clients>,
    ) -> Blocking {
        let (base, storage, clients) = (Arc::clone(base), Arc::clone(storage), Arc::clone(clients));
        let (migrations, by_ticket, on_removal, next, count) = Default::default();
        Blocking { base, storage, clients, migrations, by_ticket, on_removal, next, count }
    }

    /// How many wait.
    pub fn len(&self) -> usize {
        self.count.load(Ordering::Relaxed)
    }

    /// True if nobody waits.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// One of them.
    pub fn get(&self, ticket: u64) -> Option<Arc<Blocked>> {
        lock(&self.by_ticket).get(&ticket).cloned()
    }

    /// The one that this connection is.
    pub fn of_client(&self, client: u64) -> Option<Arc<Blocked>> {
        lock(&self.by_ticket).values().find(|blocked| blocked.client == client).cloned()
    }

    /// How many of those that wait for elements do so with a time-out.
    pub fn timed(&self) -> usize {
        let timed = |blocked: &&Arc<Blocked>| matches!(&blocked.what, WaitFor::Keys { block, .. } if block.until.is_some());
        lock(&self.by_ticket).values().filter(timed).count()
    }

    /// For how many keys somebody waits who is told of their removal.
    pub fn keys_on_removal(&self) -> usize {
        lock(&self.on_removal).len()
    }

    /// Who is told when this key is removed, oldest first.
    pub(super) fn told_of_removal(&self, db: usize, key: &[u8]) -> Vec<u64> {
        lock(&self.on_removal).get(&(db, Box::from(key))).into_iter().flatten().copied().collect()
    }

    /// A ticket for something that is not in this list.
    pub fn new_ticket(&self) -> u64 {
        self.next.fetch_add(1, Ordering::Relaxed) + 1
    }

    fn add(&self, blocked: Arc<Blocked>) {
        let mut all = lock(&self.by_ticket);
        for key in blocked.keys_on_removal() {
            lock(&self.on_removal).entry(key).or_default().insert(blocked.ticket);
        }
        all.insert(blocked.ticket, blocked);
        self.count.store(all.len(), Ordering::Relaxed);
    }

    pub(super) fn remove(&self, ticket: u64) {
        let mut all = lock(&self.by_ticket);
        for key in all.remove(&ticket).iter().flat_map(|blocked| blocked.keys_on_removal()) {
            let mut told = lock(&self.on_removal);
            if told
                .get_mut(&key)
                .is_some_and(|tickets| tickets.remove(&ticket) && tickets.is_empty())
            {
                told.remove(&key);
            }
        }
        self.count.store(all.len(), Ordering::Relaxed);
    }

    pub(crate) fn all(&self) -> Vec<Arc<Blocked>> {
        lock(&self.by_ticket).values().cloned().collect()
    }
}

const ROLE_CHANGED: &str =
    "UNBLOCKED force unblock from blocking operation, instance state changed (master -> replica?)";
const SHUTDOWN_FAILED: &str = "ERR Errors trying to SHUTDOWN. Check logs.";

/// How a wait ends without being served.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum EndWait {
    /// As if the time-out had passed.
    Timeout,
    /// With `-UNBLOCKED`, by CLIENT UNBLOCK … ERROR.
    Error,
    /// With `-UNBLOCKED`: this node becomes a replica.
    Role,
    /// The same, for a client that follows this error to the master.
    Redirect(String),
    /// The append-only file that it waited for is no more.
    NoFile,
    /// The shutdown that it waited for has failed, or was aborted.
    Shutdown,
    /// Without an answer.
    Gone,
}

impl Blocking {
    /// Makes a connection wait; the stripes of the keys are held.
    pub(crate) fn block_on_keys(
        &self,
        worker: &mut Worker,
        keys: &mut Keys<'_>,
        client: &mut crate::Session,
        command: CommandRef,
        args: OwnedArgs,
        block: Block,
    ) {
        let ticket = self.new_ticket();
        let mut mask = StripeMask::default();
        if let Some(list) = commands::keys_of(command.spec, &args.as_args()) {
            for (at, _) in list {
                mask.add(self.base.keyspace.stripe_of(args.as_args().at(at)));
            }
        }
        for key in &block.keys {
            let stripe = self.base.keyspace.stripe_of(key);
            mask.add(stripe);
            keys.held().stripe(stripe).wait_on(client.db, key, ticket);
        }
        self.note_timeout(worker, next_wakeup(&block, worker.now.unix()), ticket);
        let is_tracked =
            client.tracks_reads() && command.spec.flags.contains(commands::Flags::READONLY);
        self.add_blocked(
            worker,
            client,
            ticket,
            WaitFor::Keys { command, args, block, mask, is_tracked },
        );
    }

    fn add_blocked(
        &self,
        worker: &Worker,
        client: &mut crate::Session,
        ticket: u64,
        what: WaitFor,
    ) {
        let blocked = Arc::new(Blocked {
            ticket,
            client: client.id(),
            worker: worker.index,
            db: client.db,
            protocol: client.protocol,
            user: user_of(client),
            what,
            slip: client.routed.numbering.as_ref().map(|numbering| numbering.slip()),
            claim: Claim::default(),
        });
        let on = match blocked.what {
            WaitFor::Keys { .. } => BlockedOn::Keys(Arc::clone(&blocked)),
            WaitFor::Durable(..) => BlockedOn::Commit,
            WaitFor::Shutdown => BlockedOn::Shutdown,
        };
        client.block(ticket, on);
        self.add(blocked);
    }

    /// Notes when a wait is over. Notes of waits that have ended otherwise go when they are the most.
    pub(super) fn note_timeout(&self, worker: &mut Worker, until: Option<UnixMs>, ticket: u64) {
        let Some(until) = until else { return };
        if worker.timeouts.len() > 2 * self.len() + 64 {
            let all = lock(&self.by_ticket);
            worker.timeouts.retain(|(_, ticket)| all.contains_key(ticket));
        }
        worker.timeouts.insert((until, ticket));
    }

    /// Makes a connection wait until its writes are durable.
    pub(crate) fn block_on_durability(
        &self,
        worker: &mut Worker,
        client: &mut crate::Session,
        policy: Policy,
        until: Option<UnixMs>,
    ) -> u64 {
        let (ticket, position) = (self.new_ticket(), client.last_write);
        self.note_timeout(worker, until, ticket);
        self.add_blocked(worker, client, ticket, WaitFor::Durable(policy, position));
        self.base.ha.commit().add_waiter(ticket, policy, position);
        ticket
    }

    /// Makes a connection wait for the end of the process.
    pub(crate) fn block_on_shutdown(&self, worker: &Worker, client: &mut crate::Session) {
        self.add_blocked(worker, client, self.new_ticket(), WaitFor::Shutdown);
    }

    /// Writes the reply of WAIT or WAITAOF.
    pub(crate) fn durability_reply(
        &self,
        reply: &mut Reply,
        policy: Policy,
        position: Position,
        progress: Progress,
    ) {
        if let Some(Replicas::Fsynced(_)) = policy.replicas {
            let local = (progress.released && policy.local.is_some())
                || self.base.ha.commit().check(Policy::waitaof(true, 0), position).released;
            reply.array(2);
            reply.integer(local.into());
        }
        reply.count(progress.replicas);
    }

    /// Ends a wait unserved. False if somebody else answers at this moment.
    pub fn end_wait(&self, blocked: &Blocked, how: EndWait) -> bool {
        self.end_wait_by(blocked, how, |block| self.stop_waiting(blocked, block))
    }

    /// Gives a wait for elements back to its router, unless it is just being served. False if the connection has no such wait.
    pub fn recall_wait(&self, session: &crate::Session) -> bool {
        let Some(BlockedOn::Keys(blocked)) = session.blocked_on() else { return false };
        self.recall(blocked);
        true
    }

    /// Recalls the blocked pops of the routers that have missed their last heartbeat.
    pub(crate) fn recall_silent_pops(&self) {
        let now = self.base.now().mono().0;
        for blocked in self.all().iter().filter(|it| it.is_pop()) {
            let heard_at = (self.clients.get(blocked.client))
                .and_then(|it| Some(it.router_heard_at.as_ref()?.load(Ordering::Relaxed)));
            if heard_at.is_some_and(|at| at + ROUTER_SILENT_MS <= now) {
                self.recall(blocked);
            }
        }
    }

    fn recall(&self, blocked: &Blocked) {
        if self.end_wait(blocked, EndWait::Gone) {
            // Only the router sees it, so it counts as no error.
            let reply = format!("-{}\r\n", stdx::RECALLED).into_bytes();
            self.answer(blocked, reply, Position::START, false);
        }
    }

    /// The connection is gone. Its wait ends also if somebody has the claim just now, who may give it back.
    pub(crate) fn forget_wait(&self, blocked: &Blocked) {
        blocked.claim.close();
        self.remove(blocked.ticket);
        match &blocked.what {
            WaitFor::Keys { block, .. } => self.stop_waiting(blocked, block),
            &WaitFor::Durable(policy, position) => {
                self.base.ha.commit().remove_waiter(blocked.ticket, policy, position)
            }
            WaitFor::Shutdown => {}
        }
    }

    /// As [`Blocking::end_wait`] for a caller that holds all stripes.
    pub(crate) fn end_wait_holding_all(
        &self,
        keys: &mut Keys<'_>,
        blocked: &Blocked,
        how: EndWait,
    ) -> bool {
        self.end_wait_by(blocked, how, |block| {
            for key in &block.keys {
                let stripe = self.base.keyspace.stripe_of(key);
                keys.held().stripe(stripe).stop_waiting(blocked.db, key, blocked.ticket);
            }
        })
    }

    fn end_wait_by(
        &self,
        blocked: &Blocked,
        how: EndWait,
        stop_waiting: impl FnOnce(&Block),
    ) -> bool {
        if !blocked.claim.acquire() {
            return false;
        }
        let mut reply = Reply::new(blocked.protocol);
        match &blocked.what {
            WaitFor::Keys { block, .. } => {
                stop_waiting(block);
                match how {
                    EndWait::Timeout if block.null_array => reply.null_array(),
                    EndWait::Timeout => reply.null(),
                    _ => {}
                }
            }
            &WaitFor::Durable(policy, position) => {
                self.base.ha.commit().remove_waiter(blocked.ticket, policy, position);
                if how == EndWait::Timeout {
                    let progress = self.base.ha.commit().check(policy, position);
                    self.durability_reply(&mut reply, policy, position, progress);
                }
            }
            WaitFor::Shutdown if how == EndWait::Timeout => reply.error(SHUTDOWN_FAILED),
            WaitFor::Shutdown => {}
        }
        let error = match &how {
            EndWait::Error => Some("UNBLOCKED client unblocked via CLIENT UNBLOCK"),
            EndWait::Role => Some(ROLE_CHANGED),
            EndWait::Redirect(text) => Some(text.as_str()),
            EndWait::NoFile => Some(crate::command::replication::WAITAOF_WITHOUT_FILE),
            EndWait::Shutdown => Some(SHUTDOWN_FAILED),
            EndWait::Timeout | EndWait::Gone => None,
        };
        if let Some(text) = error {
            self.base.stats.count_error(text);
            reply.error(text);
        }
        self.remove(blocked.ticket);
        if how != EndWait::Gone {
            self.answer(blocked, reply.into_bytes(), Position::START, false);
        }
        true
    }

    fn stop_waiting(&self, blocked: &Blocked, block: &Block) {
        for key in &block.keys {
            self.clients.clean_up(crate::clients::cleanup::Cleanup::StopWaiting {
                db: blocked.db,
                key: key.clone(),
                ticket: blocked.ticket,
            });
        }
    }

    pub(super) fn answer(
        &self,
        blocked: &Blocked,
        bytes: Vec<u8>,
        position: Position,
        refused: bool,
    ) {
        self.base.tell_worker(
            blocked.worker,
            Message::Unblock {
                client: blocked.client,
                ticket: blocked.ticket,
                bytes,
                position,
                refused,
            },
        );
    }

    pub(crate) fn release_waiters(&self) {
        let aof_off = || self.storage.aof.state() == crate::AofState::Off;
        for (ticket, progress) in self.base.ha.commit().take_released(aof_off) {
            let Some(blocked) = self.get(ticket) else { continue };
            let WaitFor::Durable(policy, position) = blocked.what else { continue };
            if !progress.released {
                self.end_wait(&blocked, EndWait::NoFile);
            } else if blocked.claim.acquire() {
                let mut reply = Reply::new(blocked.protocol);
                self.durability_reply(&mut reply, policy, position, progress);
                self.remove(blocked.ticket);
                self.answer(&blocked, reply.into_bytes(), Position::START, false);
            }
        }
    }

    /// A change of role ends every wait for elements (`-UNBLOCKED`). Call it without locks.
    pub fn end_all_waits(&self) {
        for blocked in self.all() {
            if matches!(blocked.what, WaitFor::Keys { .. }) {
                self.end_wait(&blocked, EndWait::Role);
            }
        }
    }

    /// Answers the consumers who wait for one of these keys, which are gone, with `-NOGROUP`: the
    /// removals by the clock, after which nobody else looks at who waits. Call it without locks.
    pub(crate) fn end_waits_of_removed(&self, removed: &[(usize, structures::Entry)]) {
        if self.keys_on_removal() == 0 {
            return;
        }
        for (db, entry) in removed {
            let tickets = self.told_of_removal(*db, entry.key());
            for blocked in tickets.into_iter().filter_map(|ticket| self.get(ticket)) {
                let WaitFor::Keys { args, .. } = &blocked.what else { continue };
                let args = args.as_args();
                let group = (0..args.len()).find(|at| args.is(*at, "group"));
                let group = group.and_then(|at| args.get(at + 1)).unwrap_or_default();
                self.end_wait_with(&blocked, &commands::no_group_to_read(entry.key(), group));
            }
        }
    }

    /// Ends a wait for elements with an error. Call it without locks.
    pub(crate) fn end_wait_with(&self, blocked: &Blocked, error: &commands::CommandError) {
        if let WaitFor::Keys { block, .. } = &blocked.what
            && blocked.claim.acquire()
        {
            self.stop_waiting(blocked, block);
            self.answer_error(blocked, error);
        }
    }

    fn answer_error(&self, blocked: &Blocked, error: &commands::CommandError) {
        let mut reply = Reply::new(blocked.protocol);
        reply.error_bytes(error.bytes());
        self.base.stats.count_error(error.text());
        self.remove(blocked.ticket);
        self.answer(blocked, reply.into_bytes(), Position::START, false);
    }

    /// The stripes that have to be held together with those that are held, so that a command that
    /// changes `names` in one of `dbs` can serve those who wait for them at once.
    pub(crate) fn mask_with_waiters(
        &self,
        keys: &mut Keys<'_>,
        dbs: Range<usize>,
        names: &[&[u8]],
    ) -> StripeMask {
        let mut mask = keys.held().mask();
        for (db, key) in dbs.flat_map(|db| names.iter().map(move |key| (db, key))) {
            let stripe = self.base.keyspace.stripe_of(key);
            let tickets = keys.held().stripe(stripe).waiters_of(db, key);
            if tickets.len() > ASKED_MAX {
                return self.base.keyspace.all();
            }
            for ticket in tickets {
                let Some(blocked) = self.get(ticket) else { continue };
                let WaitFor::Keys { command, mask: others, .. } = &blocked.what else { continue };
                if matches!(command.spec.name, "blmove" | "brpoplpush") {
                    // What it moves may serve somebody else, and so on, on any keys.
                    return self.base.keyspace.all();
                }
                mask.0 |= others.0;
            }
        }
        mask
    }
}

/// The wait's timeout or its next timed retry, whichever comes first.
pub(super) fn next_wakeup(block: &Block, now: UnixMs) -> Option<UnixMs> {
    let retry = block.retry_ms.map(|ms| UnixMs(now.0.saturating_add(ms.max(1))));
    block.until.into_iter().chain(retry).min()
}

fn user_of(client: &crate::Session) -> Option<Arc<UserCell>> {
    (!client.caller.is_replay()).then(|| Arc::clone(&client.user))
}
