//! The MIGRATE commands that wait for the target's answer, and the keys that they have sent.
//!
//! Redis stands still until the other server has answered. Here only the keys do. The connection waits;
//! a thread of the host carries the values there ([`crate::PeerHost::send_keys`]); whoever wants to change one of
//! the keys meanwhile is held back as during a pause ([`crate::Next::Hold`]), and reads go on. When the
//! answers have come, the same command runs a second time, from admission on, for a session that stands
//! in for the client's: so the keys are removed if that is still allowed, whatever has become of
//! the role of this node, of a pause, or of the client.
//!
//! Not held back are eviction, expiry, scripts that change keys which they did not declare, and what a
//! waiting BLMOVE is served. So the keys are watched, too: one that has changed is sent once more, under
//! its stripe this time, before it goes here.
//!
//! Rejected: to hold the stripes until the answers are there; workers would stand still for them.

use crate::clients::cleanup::Cleanup;
use crate::exec::connection::BlockedOn;
use crate::exec::registry::CommandRef;
use crate::{Delivery, Message, Next, Node, NodeCtx, Parcel, Session, Worker, lock};
use commands::{Flags, keys_of};
use keyspace::WatchFlag;
use resp::{Args, OwnedArgs, Reply};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex};

/// A key that was sent.
pub(crate) struct Sent {
    pub key: Box<[u8]>,
    /// Its expiry time.
    pub until: Option<i64>,
    /// Set when it has changed since.
    pub changed: Arc<WatchFlag>,
}

/// What the second run of MIGRATE is told.
pub struct Arrived {
    pub(crate) keys: Arc<[Sent]>,
    /// Taken by the run.
    pub(crate) delivery: Option<Delivery>,
}

/// A MIGRATE that waits.
struct Waiting {
    ticket: u64,
    client: u64,
    worker: usize,
    /// Stands in for the client's own.
    session: Session,
    args: OwnedArgs,
    keys: Arc<[Sent]>,
    /// The keys are only copied: nobody is held back.
    stay: bool,
}

#[derive(Default)]
struct Inner {
    on_the_way: BTreeMap<u64, Waiting>,
    /// Their answers are here, but writes are held back.
    paused: Vec<Waiting>,
    /// Nobody may change these keys.
    keys: BTreeSet<(usize, Box<[u8]>)>,
    /// Somebody wanted to.
    somebody_waits: bool,
}

/// All keys on their way.
#[derive(Default)]
pub struct Migrations {
    inner: Mutex<Inner>,
    /// Commands that wait.
    count: AtomicUsize,
    /// Connections to other servers that are kept for the next MIGRATE.
    pub(crate) connections: AtomicUsize,
}

impl Migrations {
    /// MIGRATE keeps one more connection.
    pub fn connection_opened(&self) {
        self.connections.fetch_add(1, std::sync::atomic::Ordering::Relaxed);
    }

    /// It keeps one less.
    pub fn connection_closed(&self) {
        self.connections.fetch_sub(1, std::sync::atomic::Ordering::Relaxed);
    }

    /// True if a command, whose stripes are held, has to wait because it may change a key that is on its
    /// way.
    #[inline]
    pub(crate) fn holds(&self, session: &Session, command: CommandRef, args: &Args<'_>) -> bool {
        // Whoever sends a key off does so under its stripe.
        self.count.load(Relaxed) > 0 && self.is_migrating(session, command, args)
    }

    #[cold]
    fn is_migrating(&self, session: &Session, command: CommandRef, args: &Args<'_>) -> bool {
        let flags = command.spec.flags;
        if session.arrived.is_some() || !flags.intersects(Flags::WRITE | Flags::MAY_REPLICATE) {
            return false;
        }
        let mut inner = lock(&self.inner);
        let named = || keys_of(command.spec, args).unwrap_or_default();
        let waits = if flags.contains(Flags::WRITE | Flags::ALL_STRIPES) {
            !inner.keys.is_empty()
        } else {
            named().iter().any(|&(at, _)| inner.keys.contains(&(session.db, args.at(at).into())))
        };
        inner.somebody_waits |= waits;
        waits
    }

    /// Whether any MIGRATE is in progress.
    pub(crate) fn any(&self) -> bool {
        self.count.load(Relaxed) > 0
    }
}

impl Node {
    /// Sends keys off, whose stripes are held, and makes the connection wait. With `stay` they are only
    /// copied: then what counts is their value at this moment.
    pub(crate) fn begin_migration(
        &self,
        cx: &mut NodeCtx<'_, '_>,
        args: &Args<'_>,
        keys: Vec<Sent>,
        mut parcel: Parcel,
        stay: bool,
    ) {
        let (db, ticket) = (cx.session.db, self.blocking.new_ticket());
        let mut session = cx.session.stand_in();
        session.select(db);
        session.protocol = cx.session.protocol;
        session.reply_mode = cx.session.reply_mode;
        let mut inner = lock(&self.blocking.migrations.inner);
        if !stay {
            for Sent { key, changed, .. } in &keys {
                let stripe = self.keyspace.stripe_of(key);
                cx.keys.held().stripe(stripe).watch(db, key, changed, i64::MIN);
                inner.keys.insert((db, key.clone()));
            }
        }
        let (client, worker) = (cx.session.id(), cx.worker.index);
        let (args, keys) = (args.to_owned_args(), Arc::from(keys));
        let waiting = Waiting { ticket, client, worker, session, args, keys, stay };
        inner.on_the_way.insert(ticket, waiting);
        drop(inner);
        self.blocking.migrations.count.fetch_add(1, Relaxed);
        if self.ha.in_sync().is_on() && !self.ha.is_replica() {
            cx.session.copies = self.ha.in_sync().for_read();
            parcel.copies = cx.session.copies;
        }
        cx.session.block(ticket, BlockedOn::Migration);
        self.data_host().send_keys(parcel, worker, ticket);
    }

    /// The other server has answered, or will not. Call it on the worker that [`crate::PeerHost::send_keys`] was
    /// told.
    pub fn end_migration(&self, worker: &mut Worker, ticket: u64, delivery: Delivery) {
        let waiting = lock(&self.blocking.migrations.inner).on_the_way.remove(&ticket);
        let Some(mut waiting) = waiting else { return };
        let keys = Arc::clone(&waiting.keys);
        waiting.session.arrived = Some(Box::new(Arrived { keys, delivery: Some(delivery) }));
        self.finish_migration(worker, waiting);
    }

    /// Tries those again that a pause or a taken stripe held back; for the housekeeping of every worker.
    pub fn resume_migrations(&self, worker: &mut Worker) {
        if self.blocking.migrations.count.load(Relaxed) == 0 {
            return;
        }
        let paused = std::mem::take(&mut lock(&self.blocking.migrations.inner).paused);
        let (mine, others): (Vec<_>, Vec<_>) =
            paused.into_iter().partition(|waiting| waiting.worker == worker.index);
        lock(&self.blocking.migrations.inner).paused.extend(others);
        mine.into_iter().for_each(|waiting| self.finish_migration(worker, waiting));
    }

    /// The second run.
    fn finish_migration(&self, worker: &mut Worker, mut waiting: Waiting) {
        worker.begin_turn();
        let mut reply = Reply::new(waiting.session.protocol);
        let args = waiting.args.as_args();
        if let Next::Hold(_) | Next::Park(_) =
            self.handle(worker, &mut waiting.session, &args, &mut reply)
        {
            lock(&self.blocking.migrations.inner).paused.push(waiting);
            return;
        }
        if !waiting.stay {
            self.let_keys_go(waiting.session.db, &waiting.keys);
        }
        self.blocking.migrations.count.fetch_sub(1, Relaxed);
        self.base.tell_worker(
            waiting.worker,
            Message::Unblock {
                client: waiting.client,
                ticket: waiting.ticket,
                bytes: reply.into_bytes(),
                position: waiting.session.last_write,
                refused: false,
            },
        );
    }

    fn let_keys_go(&self, db: usize, keys: &[Sent]) {
        for Sent { key, changed, .. } in keys {
            let (key, flag) = (key.clone(), Arc::clone(changed));
            self.clients.clean_up(Cleanup::Unwatch { db, key, flag });
        }
        let mut inner = lock(&self.blocking.migrations.inner);
        for sent in keys {
            inner.keys.remove(&(db, sent.key.clone()));
        }
        let somebody_waits = std::mem::take(&mut inner.somebody_waits);
        drop(inner);
        if somebody_waits {
            self.base.tell_workers(|| Message::Resume);
        }
    }
}
