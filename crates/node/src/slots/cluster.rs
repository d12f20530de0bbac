//! This node's state machine for Redis Cluster, behind one lock, and the routes that it publishes to the workers.
//!
//! The decisions are [`cluster::Cluster`]'s. CLUSTER's subcommands call it from the worker that runs
//! them; a driver with the connections of the bus calls it for everything else, and is the only one
//! that carries its outputs out. What redirections depend on is published as a whole
//! ([`cluster::Routes`]), and each publication moves [`Role::era`](crate::Role::era): a command that was
//! admitted before and still waits for its stripes is judged again. So whoever holds a slot's stripe
//! after its loss was published sees all writes that were ever acknowledged there.

use crate::base::lock;
use crate::base::mailbox::Message;
use crate::exec::block::WaitFor;
use crate::exec::connection::BlockedOn;
use crate::messages::pubsub::Topic;
use crate::slots::slot_stats::SlotStats;
use crate::{Node, Session};
use arc_swap::ArcSwapOption;
use cluster::{
    Cluster, ConnId, EndpointType, Facts, FollowWhy, NodeId, Now, Options, Output, PersistToken,
    Query, Refused, Routes,
};
use config::{ClusterEndpointType, Config};
use ha::{Cause, DataPlane};
use keyspace::{StripeMask, key_hash_slot};
use replication::Whom;
use role::{Endpoint, Input};
use std::collections::{BTreeMap, VecDeque};
use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};

/// Distance between the port for clients and that of the bus.
pub const BUS_OFFSET: u16 = 10_000;

/// A reply that waits for the disk, like the change that it confirms.
struct Held {
    token: PersistToken,
    client: u64,
    worker: usize,
    ticket: u64,
    text: String,
}

/// The machine, and what is published of it.
#[derive(Default)]
pub struct ClusterSide {
    machine: OnceLock<Mutex<Cluster>>,
    wake: OnceLock<Box<dyn Fn() + Send + Sync>>,
    routes: ArcSwapOption<Routes>,
    /// The machine's `view_version` that `routes` shows.
    published: AtomicU64,
    /// `routes` has a slot that this node serves and is not handing over.
    has_slots: AtomicBool,
    /// Until when `routes` can be trusted, microseconds of the monotonic clock: a master that stood still
    /// for longer may have been replaced.
    trusted_until: AtomicU64,
    /// The pause of writes that is in force for a handover, 0 for none.
    paused: AtomicU64,
    /// The last order to follow a master that was carried out.
    followed: AtomicU64,
    /// Slots that have gone, and whose keys are still to be deleted; in that order.
    emptying: Mutex<VecDeque<Vec<u16>>>,
    held: Mutex<Vec<Held>>,
    /// Connections that were closed because too much waited for them.
    pub(crate) links_exceeded: AtomicU64,
    pub(crate) waiting: Mutex<BTreeMap<ConnId, usize>>,
    /// For CLUSTER SLOT-STATS.
    pub(crate) slot_stats: SlotStats,
}

impl ClusterSide {
    /// Puts the machine in place; once, before the first connection. `wake` wakes the driver.
    pub fn install(&self, machine: Cluster, wake: Box<dyn Fn() + Send + Sync>) {
        // Until the driver has begun.
        self.trusted_until.store(u64::MAX, Ordering::Relaxed);
        let _ = self.machine.set(Mutex::new(machine));
        let _ = self.wake.set(wake);
    }

    /// A bus connection was closed because too much waited for it.
    pub fn count_overflowed_link(&self) {
        self.links_exceeded.fetch_add(1, Ordering::Relaxed);
    }

    /// True on a node of a cluster.
    #[inline]
    pub fn is_on(&self) -> bool {
        self.machine.get().is_some()
    }

    pub(crate) fn has_slots(&self) -> bool {
        self.has_slots.load(Ordering::Acquire)
    }

    /// Where commands go.
    pub(crate) fn routes(&self) -> Option<Arc<Routes>> {
        self.routes.load_full()
    }

    /// Whether what is published holds at this moment of the monotonic clock.
    #[inline]
    pub(crate) fn is_trusted(&self, mono_us: u64) -> bool {
        mono_us <= self.trusted_until.load(Ordering::Relaxed)
    }

    pub(crate) fn lock(&self) -> MutexGuard<'_, Cluster> {
        lock(self.machine.get().expect("only a node of a cluster is asked"))
    }

    /// Grows when commands go elsewhere than before.
    pub fn published(&self) -> u64 {
        self.published.load(Ordering::Relaxed)
    }

    /// Shows how many bytes wait for connections of the bus, for those for which any do.
    pub fn show_waiting(&self, waiting: BTreeMap<ConnId, usize>) {
        let mut shown = lock(&self.waiting);
        if !shown.is_empty() || !waiting.is_empty() {
            *shown = waiting;
        }
    }

    /// Bytes that wait for all connections of the bus.
    pub(crate) fn waiting_bytes(&self) -> u64 {
        lock(&self.waiting).values().map(|bytes| *bytes as u64).sum()
    }

    /// How many connections the bus has, as INFO counts them.
    /// Source: redis 7.0 `cluster.c:getClusterConnectionsCount`.
    pub(crate) fn connections(&self) -> u64 {
        if self.is_on() { (self.lock().known_nodes() as u64 - 1) * 2 } else { 0 }
    }
}

/// The port of the bus.
pub fn bus_port(config: &Config) -> Option<u16> {
    match config.cluster_port {
        0 => own_port(config).checked_add(BUS_OFFSET),
        port => Some(port),
    }
}

fn own_port(config: &Config) -> u16 {
    if config.tls_cluster { config.tls_port } else { config.port }
}

/// The machine's settings out of the configuration. Source: redis 7.2 `cluster.c:deriveAnnouncedPorts`.
pub fn cluster_options(config: &Config, seed: u64, myid: NodeId, shard: NodeId) -> Options {
    let text = |text: &config::Text| text.to_str().into_owned();
    let or = |announced: u16, own: u16| if announced != 0 { announced } else { own };
    let plain = or(config.cluster_announce_port, config.port);
    let tls = or(config.cluster_announce_tls_port, config.tls_port);
    let (port, other_port) = if config.tls_cluster { (tls, plain) } else { (plain, tls) };
    let bus_port = or(config.cluster_announce_bus_port, bus_port(config).unwrap_or(0));
    Options {
        other_port,
        tls: config.tls_cluster,
        replicate_on_other_port: config.tls_replication != config.tls_cluster,
        announce_ip: text(&config.cluster_announce_ip).parse::<IpAddr>().ok(),
        hostname: text(&config.cluster_announce_hostname),
        nodename: text(&config.cluster_announce_human_nodename),
        zone: text(&config.availability_zone),
        views: config.announce_view.addresses(),
        node_timeout: config.cluster_node_timeout,
        crash_grace: config.cluster_crash_grace,
        validity_factor: u64::from(config.cluster_replica_validity_factor),
        repl_ping_period: u64::from(config.repl_ping_replica_period),
        migration_barrier: config.cluster_migration_barrier as usize,
        allow_replica_migration: config.cluster_allow_replica_migration,
        require_full_coverage: config.cluster_require_full_coverage,
        no_failover: config.cluster_replica_no_failover,
        reads_when_down: config.cluster_allow_reads_when_down,
        pubsubshard_when_down: config.cluster_allow_pubsubshard_when_down,
        ..Options::new(seed, myid, shard, port, bus_port)
    }
}

/// `cluster-preferred-endpoint-type`
pub(crate) fn endpoint_type(config: &Config) -> EndpointType {
    match config.cluster_preferred_endpoint_type {
        ClusterEndpointType::Ip => EndpointType::Ip,
        ClusterEndpointType::Hostname => EndpointType::Hostname,
        ClusterEndpointType::UnknownEndpoint => EndpointType::Unknown,
    }
}

impl Node {
    /// Calls the machine, publishes what has changed, and wakes the driver. Held may be any stripes, but
    /// neither the replication machines nor anything behind them.
    pub fn call_cluster<T>(&self, call: impl FnOnce(&mut Cluster, Now) -> T) -> T {
        let result = self.drive_cluster(call);
        if let Some(wake) = self.cluster.wake.get() {
            wake();
        }
        result
    }

    /// Calls the machine for a client that orders a change. What counts only once it is on disk is
    /// confirmed then, so that the client finds what it ordered: nothing is returned, and the text of the
    /// reply comes by message.
    pub(crate) fn order_cluster(
        &self,
        session: &mut Session,
        call: impl FnOnce(&mut Cluster, Now) -> Result<String, Refused>,
    ) -> Result<Option<String>, Refused> {
        self.call_cluster(|machine, now| {
            let text = call(machine, now)?;
            let Some(token) = machine.unsaved() else { return Ok(Some(text)) };
            let ticket = self.blocking.new_ticket();
            session.block(ticket, BlockedOn::StateFile);
            let (client, worker) = (session.id(), session.info.worker());
            lock(&self.cluster.held).push(Held { token, client, worker, ticket, text });
            Ok(None)
        })
    }

    /// The file's state with this token, or a later one, is on disk, or could not be written. The driver
    /// tells the machine first.
    pub fn cluster_saved(&self, token: PersistToken, error: Option<&str>) {
        let mut held = lock(&self.cluster.held);
        let (ready, left) = std::mem::take(&mut *held).into_iter().partition(|h| h.token <= token);
        *held = left;
        drop(held);
        let ready: Vec<Held> = ready;
        for Held { client, worker, ticket, text, .. } in ready {
            let mut reply = resp::Reply::default();
            match error {
                None => reply.simple(&text),
                Some(why) => {
                    reply.error(&format!("ERR error saving the cluster node config: {why}"))
                }
            }
            let (bytes, position) = (reply.into_bytes(), replication::Position::START);
            self.base.tell_worker(
                worker,
                Message::Unblock { client, ticket, bytes, position, refused: false },
            );
        }
    }

    /// As [`Node::call_cluster`], for the driver itself.
    pub fn drive_cluster<T>(&self, call: impl FnOnce(&mut Cluster, Now) -> T) -> T {
        let mut machine = self.cluster.lock();
        // The time is read under the lock, so that it never runs backwards for the machine.
        let now = self.base.host.now();
        let result = call(&mut machine, Now { mono: now.mono(), unix: now.unix() });
        self.publish_routes(&machine);
        result
    }

    /// The machine knows what others had to say until now. Nobody takes this node's place before it was
    /// silent for its time-out; so for that long its routes hold.
    pub fn trust_routes(&self) {
        let timeout_ms = self.base.settings.load().config.cluster_node_timeout.max(500);
        let until = self.base.host.mono_us().saturating_add(timeout_ms.saturating_mul(1000));
        self.cluster.trusted_until.store(until, Ordering::Relaxed);
    }

    /// The machine's next wish. Only the driver asks, so that all are carried out in order.
    pub fn next_cluster_output(&self) -> Option<Output> {
        let output = self.cluster.lock().poll_output();
        if let Some(Output::SlotsLost { slots, delete: true }) = &output {
            crate::base::lock(&self.cluster.emptying).push_back(slots.clone());
        }
        output
    }

    /// What the machine has to know of the data.
    pub fn cluster_facts(&self) -> Facts {
        // The pause first: from then on the offset stands still.
        let paused = self.cluster.paused.load(Ordering::Acquire);
        let repl_offset = self.log.offset();
        // Before the state of the link that it is about.
        let followed = self.cluster.followed.load(Ordering::Acquire);
        let paused = (paused != 0).then_some(paused);
        let facts = self.ha.repl().link().cluster_facts(
            self.base.now().mono(),
            repl_offset,
            followed,
            paused,
        );
        let config = &self.base.settings().config;
        let has_aof =
            config.was_told_aof() && config.replication_mode != config::ReplicationMode::Async;
        Facts { has_aof, ..facts }
    }

    fn publish_routes(&self, machine: &Cluster) {
        let version = machine.view_version();
        if self.cluster.published.load(Ordering::Relaxed) == version {
            return;
        }
        if !machine.is_replica() && self.ha.is_replica() {
            // What it took over it serves when the data side leads: the driver comes back then.
            return;
        }
        self.cluster.published.store(version, Ordering::Relaxed);
        let routes = machine.routes(endpoint_type(&self.base.settings.load().config));
        if self.cluster.routes.load().as_deref() == Some(&routes) {
            return;
        }
        let has_slots = !routes.replica
            && (0..cluster::SLOTS).any(|slot| routes.is_mine(slot) && !routes.is_held(slot));
        self.cluster.has_slots.store(has_slots, Ordering::Release);
        let routes = Arc::new(routes);
        let old = self.cluster.routes.swap(Some(Arc::clone(&routes)));
        self.cluster.slot_stats.note_routes(old.as_deref(), &routes);
        self.ha.role().next_era();
        old.iter().for_each(|old| self.follow_ownership(old, &routes));
        if old.is_some_and(|old| old.any_held()) {
            // Somebody may wait to hear where its slots are now.
            self.base.tell_workers(|| Message::Resume);
        }
    }

    /// Settings have changed that the machine, or what is shown of it, depends on.
    pub fn cluster_settings_changed(&self) {
        let config = &self.base.settings.load_full().config;
        self.call_cluster(|machine, now| {
            let old = machine.options();
            let options = cluster_options(config, old.seed, old.myid, old.shard);
            if options != *old {
                machine.set_options(now, options);
            }
            // The form in which addresses are told may have changed.
            self.cluster.published.store(0, Ordering::Relaxed);
        });
    }

    // ---- what the machine wants of the data ----------------------------------------------

    /// Follows the master that the cluster gives this node; `order`, `foreign` and `why` are of
    /// [`Output::Follow`].
    pub fn follow_in_cluster(
        &self,
        ip: &str,
        port: u16,
        order: u64,
        foreign: bool,
        why: FollowWhy,
    ) {
        let mut stripes = self.lock_all();
        let whom = match why {
            _ if foreign => Whom::Foreign,
            FollowWhy::Ordered => Whom::Named,
            FollowWhy::Heir => Whom::Heir,
            FollowWhy::Same => Whom::Same,
        };
        let input = Input::ReplicaOf(Endpoint { host: ip.to_owned(), port });
        self.ha()
            .change_role(input, Cause { who: "cluster", whom, stripes: Some(&mut *stripes) })
            .expect("a cluster node runs no FAILOVER");
        self.cluster.followed.store(order, Ordering::Release);
    }

    /// Is a master in the cluster from now on, and serves its slots.
    pub fn lead_in_cluster(&self) {
        {
            let _held = self.keyspace.hold(self.keyspace.all());
            self.ha().become_master();
        }
        self.drive_cluster(|_, _| {});
    }

    /// Holds writes back for a handover. When this returns, the log's end stands still.
    pub fn pause_for_handover(&self, pause: u64, ms: u64) {
        let _held = self.keyspace.hold(self.keyspace.all());
        self.ha().role_input(Input::ClusterPause(ms));
        self.ha.repl().master().hold_pings(true);
        self.cluster.paused.store(pause, Ordering::Release);
    }

    /// The handover is over.
    pub fn resume_after_handover(&self) {
        self.cluster.paused.store(0, Ordering::Release);
        self.ha.repl().master().hold_pings(false);
        self.ha().role_input(Input::ClusterResume);
    }

    /// Slots belong to somebody else: nobody is told of their shard channels here any more, and, if
    /// this node stays a master, their keys go. Of many keys that takes long: `between` is called between two
    /// steps, with no stripe in hand.
    pub fn slots_lost(&self, slots: &[u16], delete: bool, between: &mut dyn FnMut()) {
        let set: cluster::SlotSet = slots.iter().copied().collect();
        let lost = |name: &[u8]| set.contains(key_hash_slot(name));
        let channels = self.messages.pubsub.channels(Topic::Shard, None);
        for channel in channels.into_iter().filter(|channel| lost(channel)) {
            for client in self.messages.pubsub.close_shard_channel(&channel) {
                let channel = channel.clone();
                self.base.tell_worker(
                    client.worker(),
                    Message::LeaveShard { client: client.id, channel },
                );
            }
        }
        if delete && !self.ha.is_replica() {
            slots.iter().for_each(|slot| self.delete_slot(*slot, between));
        }
    }

    /// The oldest [`Output::SlotsLost`] with `delete` has been carried out.
    pub fn slots_emptied(&self) {
        crate::base::lock(&self.cluster.emptying).pop_front();
    }

    /// Whether keys that come to this slot would be deleted with its former ones.
    pub(crate) fn is_being_emptied(&self, slot: u16) -> bool {
        crate::base::lock(&self.cluster.emptying).iter().any(|slots| slots.contains(&slot))
    }

    /// Ends the waits of those whose keys are served elsewhere by now.
    /// Source: redis 7.0 `cluster.c:clusterRedirectBlockedClientIfNeeded`.
    pub fn redirect_blocked(&self) {
        let Some(routes) = self.cluster.routes().filter(|_| !self.blocking.is_empty()) else {
            return;
        };
        for blocked in self.blocking.all() {
            let WaitFor::Keys { command, block, .. } = &blocked.what else { continue };
            let Some(slot) = block.keys.first().map(|key| key_hash_slot(key)) else { continue };
            if !routes.down && routes.moving(slot) {
                continue;
            }
            let Some(client) = self.clients.get(blocked.client) else { continue };
            let query = Query {
                readonly: client.readonly.load(Ordering::Relaxed),
                reads_only: !command.spec.flags.contains(commands::Flags::WRITE),
                tls: self.clients.uses_tls(&client),
                ..Query::default()
            };
            // What it waits for would be written: with the cluster down that does not come.
            let down = routes.down.then_some(cluster::Redirect::DownState);
            let decision = down.map_or_else(
                || routes.decide([slot], query, cluster::Keys::default),
                cluster::Decision::Refuse,
            );
            if let cluster::Decision::Refuse(redirect) = decision {
                self.end_wait_with(&blocked, &self.redirection(&routes, &client, redirect));
            }
        }
    }

    /// Where somebody has to go whose wait ends because a key has left with its slot.
    pub(crate) fn redirect_served(
        &self,
        worker: &crate::Worker,
        keys: &keyspace::Keys<'_>,
        blocked: &crate::exec::block::Blocked,
    ) -> Option<commands::CommandError> {
        let routes = worker.routes.as_deref().filter(|routes| routes.any_moving())?;
        let WaitFor::Keys { block, .. } = &blocked.what else { return None };
        let missing = block.keys.iter().filter(|key| keys.view(key).is_none()).count();
        let client =
            self.clients.get(blocked.client).filter(|_| block.on_removal && missing > 0)?;
        let found = cluster::Keys { here: block.keys.len() - missing, missing };
        // Who waits for a slot that is on its way here has said ASKING.
        let query = Query { asking: true, tls: self.clients.uses_tls(&client), ..Query::default() };
        let slots = block.keys.iter().map(|key| key_hash_slot(key));
        match routes.decide(slots, query, || found) {
            cluster::Decision::Refuse(redirect) => {
                Some(self.redirection(routes, &client, redirect))
            }
            cluster::Decision::Serve => None,
        }
    }

    /// How many keys a slot has here, in all databases.
    pub(crate) fn keys_in_slot(&self, keys: &mut keyspace::Keys<'_>, slot: u16) -> u64 {
        let (stripe, databases) = (self.keyspace.stripe_of_slot(slot), self.keyspace.databases());
        let count = |data: &mut keyspace::StripeData| {
            (0..databases).map(|db| data.db(db).slot_len(slot) as u64).sum()
        };
        keys.with_stripe(stripe, count)
    }

    /// Whether this replica has keys, but none in its master's slots: it was given another master, and has not got
    /// that one's data yet. No stripe may be held.
    pub fn has_only_foreign_keys(&self) -> bool {
        if self.cluster.is_on() {
            // A small file is loaded before the bus has published anything.
            self.drive_cluster(|_, _| {});
        }
        let Some(routes) = self.cluster.routes().filter(|_| self.keyspace.key_count() > 0) else {
            return false;
        };
        let mut keys = self.base.all_keys();
        let mut slots = (0..cluster::SLOTS)
            .filter(|slot| routes.place(*slot).is_some_and(|place| place.my_master));
        slots.all(|slot| self.keys_in_slot(&mut keys, slot) == 0)
    }

    /// Deletes a slot's keys, some at a time.
    fn delete_slot(&self, slot: u16, between: &mut dyn FnMut()) {
        const AT_ONCE: usize = 64;
        let stripe = self.keyspace.stripe_of_slot(slot);
        let lazy = self.base.settings.load().config.lazyfree_lazy_server_del;
        for db in 0..self.keyspace.databases() {
            let mut more = true;
            while more {
                let mut held = self.keyspace.hold(StripeMask::of(stripe));
                if self.ha.is_replica() || self.cluster.routes().is_some_and(|r| r.is_mine(slot)) {
                    // The data are the new master's from now on, or the slot has come back.
                    return;
                }
                if held.stripe(stripe).db(db).slot_len(slot) == 0 {
                    break;
                }
                if self.ha.in_sync().is_on() && self.cluster.lock().keeps_keys(slot) {
                    return;
                }
                let mut gone = Vec::new();
                more = held.stripe(stripe).remove_slot_step(db, slot, AT_ONCE, &mut gone);
                self.log_leftovers(db, slot, &gone, lazy);
                drop(held);
                self.storage.free(gone, Vec::new());
                self.storage.wake_streams(usize::MAX);
                between();
            }
        }
    }
}
