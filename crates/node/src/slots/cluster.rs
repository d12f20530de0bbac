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
use crate::clients::info::ClientInfo;
use crate::slots::Slots;
use crate::slots::slot_stats::SlotStats;
use arc_swap::ArcSwapOption;
use cluster::{
    Cluster, ConnId, EndpointType, Facts, NodeId, Now, Options, Output, PersistToken, Routes,
};
use commands::CommandError;
use config::{ClusterEndpointType, Config};
use resp::Args;
use std::collections::{BTreeMap, VecDeque};
use std::net::IpAddr;
use std::sync::atomic::Ordering::Relaxed;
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

    /// The order to follow a master with this number has been carried out.
    pub(crate) fn note_followed(&self, order: u64) {
        self.followed.store(order, Ordering::Release);
    }

    /// This pause of writes is in force for a handover; 0 for none.
    pub(crate) fn note_pause(&self, pause: u64) {
        self.paused.store(pause, Ordering::Release);
    }

    /// Holds a client's reply until [`Slots::cluster_saved`] reports this token.
    pub(crate) fn hold_reply(
        &self,
        token: PersistToken,
        client: &ClientInfo,
        ticket: u64,
        text: String,
    ) {
        lock(&self.held).push(Held {
            token,
            client: client.id,
            worker: client.worker(),
            ticket,
            text,
        });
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

impl Slots {
    /// Calls the machine, publishes what has changed, and wakes the driver. Held may be any stripes, but
    /// neither the replication machines nor anything behind them.
    pub fn call_cluster<T>(&self, call: impl FnOnce(&mut Cluster, Now) -> T) -> T {
        let result = self.drive_cluster(call);
        if let Some(wake) = self.cluster.wake.get() {
            wake();
        }
        result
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

    /// As [`Slots::call_cluster`], for the driver itself.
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
        let repl_offset = self.base.log.offset();
        // Before the state of the link that it is about.
        let followed = self.cluster.followed.load(Ordering::Acquire);
        let paused = (paused != 0).then_some(paused);
        let facts = self.base.ha.repl().link().cluster_facts(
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
        if !machine.is_replica() && self.base.ha.is_replica() {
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
        self.base.ha.role().next_era();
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

    /// The oldest [`Output::SlotsLost`] with `delete` has been carried out.
    pub fn slots_emptied(&self) {
        crate::base::lock(&self.cluster.emptying).pop_front();
    }

    /// Whether keys that come to this slot would be deleted with its former ones.
    pub(crate) fn is_being_emptied(&self, slot: u16) -> bool {
        crate::base::lock(&self.cluster.emptying).iter().any(|slots| slots.contains(&slot))
    }

    /// How many keys a slot has here, in all databases.
    pub(crate) fn keys_in_slot(&self, keys: &mut keyspace::Keys<'_>, slot: u16) -> u64 {
        let (stripe, databases) =
            (self.base.keyspace.stripe_of_slot(slot), self.base.keyspace.databases());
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
        let Some(routes) = self.cluster.routes().filter(|_| self.base.keyspace.key_count() > 0)
        else {
            return false;
        };
        let mut keys = self.base.all_keys();
        let mut slots = (0..cluster::SLOTS)
            .filter(|slot| routes.place(*slot).is_some_and(|place| place.my_master));
        slots.all(|slot| self.keys_in_slot(&mut keys, slot) == 0)
    }

    /// Whether `CLUSTER SETSLOT slot NODE id` gives this node a slot, or takes one from it.
    pub(crate) fn changes_own_slots(&self, args: &Args<'_>) -> bool {
        let slot = stdx::parse_u64(args.at(2)).and_then(|slot| u16::try_from(slot).ok());
        let slot = slot.filter(|slot| *slot < cluster::SLOTS && args.is(3, "node"));
        slot.zip(self.cluster.routes()).is_some_and(|(slot, routes)| {
            let me = self.drive_cluster(|machine, _| machine.myid());
            routes.is_mine(slot) != (args.get(4) == Some(me.as_str().as_bytes()))
        })
    }

    /// In a cluster: this node's shard ID and the fields of CLUSTER INFO.
    pub fn cluster_summary(&self) -> Option<(String, resp::info::Fields)> {
        let exceeded = self.cluster.links_exceeded.load(Relaxed);
        self.cluster.is_on().then(|| {
            self.call_cluster(|machine, _| {
                (machine.my_shard().as_str().to_owned(), machine.info(exceeded))
            })
        })
    }

    /// `HELLO 2 EXPECT id,id`: whether this node has one of these run IDs, node IDs or cluster node IDs. A router asks before it sends
    /// a client's password, so it needs no login and reveals no ID.
    pub fn confirm_identity(&self, ids: &[u8]) -> Result<(), CommandError> {
        let node_id = self.base.ha.role().ask(|role| role.identity().node.clone());
        let cluster_id =
            self.cluster.is_on().then(|| self.drive_cluster(|machine, _| machine.myid()));
        let own = [&*self.base.run_id, &*node_id, cluster_id.as_ref().map_or("", |id| id.as_str())];
        let is_own = |id: &[u8]| !id.is_empty() && own.iter().any(|own| own.as_bytes() == id);
        match ids.split(|&byte| byte == b',').any(is_own) {
            true => Ok(()),
            false => Err(CommandError::new("WRONGNODE This node has none of the expected IDs.")),
        }
    }
}
