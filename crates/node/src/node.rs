//! The shared state of a data node.

use crate::access::Access;
use crate::clients::Clients;
use crate::exec::block::Blocking;
use crate::exec::registry::registry;
use crate::exec::sentinel_mode::SentinelMode;
use crate::routed::Routed;
use crate::slots::Slots;
use crate::{Base, DataHost, Memory, MemoryLimit, Messages, NodeOptions, Storage, lock};
use config::Config;
use keyspace::Keyspace;
use replication::Log;
use std::sync::{Arc, OnceLock};

/// A data node or a sentinel, shared by workers and jobs.
///
/// Each part owns its state, and drivers call the parts directly. The node's own methods are the flows, which need a session or a
/// worker, or join parts that do not know each other.
pub struct Node {
    /// What all parts share.
    pub base: Arc<Base>,
    /// The base's keyspace. Nearly every flow uses this field and the next two.
    pub keyspace: Arc<Keyspace>,
    /// The base's log.
    pub log: Arc<Log>,
    /// The base's role, replication and reply gate.
    pub ha: Arc<ha::State>,
    /// The RDB and the AOF.
    pub storage: Arc<Storage>,
    /// All connections.
    pub clients: Arc<Clients>,
    /// The limits on memory, and what gives way to them.
    pub memory: Arc<Memory>,
    /// Users.
    pub access: Arc<Access>,
    /// Subscriptions and tracked keys.
    pub messages: Arc<Messages>,
    /// What is kept for routers.
    pub routed: Arc<Routed>,
    /// This node's place in a cluster.
    pub slots: Arc<Slots>,
    /// Blocked clients.
    pub blocking: Blocking,
    /// Scripts and functions.
    pub scripts: crate::Scripts,
    pub(crate) expiry: crate::writers::expiry::Expiry,
    pub(crate) reports: crate::command::Reports,
    /// Set if this node is a sentinel.
    pub(crate) sentinel: OnceLock<Box<dyn SentinelMode>>,
    pub(crate) data_host: Option<Arc<dyn DataHost>>,
}

impl Node {
    /// An empty node. A sentinel has no `data_host`.
    pub fn new(options: NodeOptions, data_host: Option<Arc<dyn crate::DataHost>>) -> Node {
        let base = Arc::new(Base::new(options, &registry().specs));

        let storage = Storage::new(&base, data_host.clone().map(|host| host as _));
        let clients = Clients::new(&base);
        let memory = Memory::new(&base, &storage, &clients);
        let access = Access::new(&base, &clients, data_host.is_some());
        let messages = Messages::new(&base, &clients, &access);
        let routed = Routed::new(&base, &access);
        let slots = Slots::new(&base, &messages, &routed);
        Node {
            blocking: Blocking::new(&base, &storage, &clients),
            keyspace: Arc::clone(&base.keyspace),
            log: Arc::clone(&base.log),
            ha: Arc::clone(&base.ha),

            storage,
            clients,
            messages,
            routed,
            scripts: crate::Scripts::default(),
            reports: crate::command::Reports::new(base.settings().config.cluster_enabled),
            slots,
            memory,
            expiry: Default::default(),
            sentinel: OnceLock::new(),
            data_host,
            access,
            base,
        }
    }

    /// Puts a configuration in force.
    pub fn set_config(&self, config: Config) {
        self.ha().set_config(config, |config| self.base.publish(config));
    }

    /// The role, replication and the reply gate, acting on this node.
    #[inline]
    pub fn ha(&self) -> ha::Ha<'_> {
        self.ha.with(self)
    }

    /// The data node's host.
    ///
    /// # Panics
    /// On a sentinel. Its command table has nothing that leads here; code that both roles run checks the field instead.
    #[inline]
    pub fn data_host(&self) -> &dyn DataHost {
        self.data_host.as_deref().expect("a sentinel runs no data command")
    }

    /// Tells the node how much memory the process may have, at the start and when that changes.
    pub fn set_memory_limit(&self, limit: MemoryLimit) {
        if self.memory.set_limit(limit) {
            self.publish_settings();
            self.memory.free_memory();
        }
    }

    /// Tells workers of a switch that their settings are made of, beside the configuration.
    pub(crate) fn publish_settings(&self) {
        let _one_at_a_time = lock(&self.base.config_lock);
        let config = self.base.settings.load().config.clone();
        self.set_config(config);
    }
}
