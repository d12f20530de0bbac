//! The table of connections, and what other threads may know of each.

pub(crate) mod census;
pub(crate) mod cleanup;
pub(crate) mod databases;
pub(crate) mod ids;
pub(crate) mod info;
mod limits;
pub(crate) mod monitors;
pub(crate) mod older_replicas;
pub(crate) mod reserved;
mod switchover;
pub(crate) mod user;

use self::info::ClientInfo;
use crate::base::mailbox::Message;
use crate::base::{Base, lock};
use std::collections::BTreeMap;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, Mutex};
use stdx::MonoMs;

/// All connections, by number.
pub struct Clients {
    base: Arc<Base>,
    by_id: Mutex<BTreeMap<u64, Arc<ClientInfo>>>,
    census: Arc<census::Census>,
    next_id: AtomicU64,
    /// By public ID. Lock order: before `by_id`.
    claimed: Mutex<BTreeMap<u64, ids::Claimed>>,
    /// For those beyond the limits.
    pub reservations: crate::clients::reserved::Reservations,
    /// The connections that have sent MONITOR.
    pub(crate) monitors: monitors::Monitors,
    switchover: switchover::SwitchoverClients,
    older_replicas: older_replicas::OlderReplicas,
    deferred: cleanup::Deferred,
}

impl Clients {
    /// Unless replication is asynchronous, IDs start at a random number below 2^28. A router hides failovers, and an ID that a client
    /// got from the former master should not name a stranger in CLIENT KILL, UNBLOCK or TRACKING.
    pub(crate) fn new(base: &Arc<Base>) -> Arc<Clients> {
        let is_async = base.settings().config.replication_mode == config::ReplicationMode::Async;
        let first = base.run_id.get(..7).and_then(|digits| u64::from_str_radix(digits, 16).ok());
        let next_id = AtomicU64::new(first.filter(|_| !is_async).unwrap_or(0));
        let (by_id, claimed, reservations, monitors, switchover, older_replicas, deferred) =
            Default::default();
        let base = Arc::clone(base);
        Arc::new(Clients {
            base,
            by_id,
            census: Arc::default(),
            next_id,
            claimed,
            reservations,
            monitors,
            switchover,
            older_replicas,
            deferred,
        })
    }

    /// The next number.
    pub fn next_id(&self) -> u64 {
        let claimed = lock(&self.claimed);
        loop {
            let id = self.next_id.fetch_add(1, Relaxed) + 1;
            if !claimed.contains_key(&id) {
                return id;
            }
        }
    }

    /// Adds a connection.
    pub fn add(&self, info: &Arc<ClientInfo>) {
        lock(&self.by_id).insert(info.id, Arc::clone(info));
        self.begin_counting(info);
    }

    /// Removes a connection.
    pub fn remove(&self, id: u64) {
        let removed = lock(&self.by_id).remove(&id);
        if let Some(client) = removed {
            self.end_counting(&client);
            self.release_id(&client);
        }
    }

    /// One connection.
    pub fn get(&self, id: u64) -> Option<Arc<ClientInfo>> {
        lock(&self.by_id).get(&id).cloned()
    }

    /// One connection, if the table can be looked at without waiting.
    pub fn try_get(&self, id: u64) -> Option<Arc<ClientInfo>> {
        self.by_id.try_lock().ok()?.get(&id).cloned()
    }

    /// All connections, oldest first.
    pub fn all(&self) -> Vec<Arc<ClientInfo>> {
        lock(&self.by_id).values().cloned().collect()
    }

    /// How many there are.
    pub fn len(&self) -> usize {
        lock(&self.by_id).len()
    }

    /// True without any.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Ends another connection, whatever is still queued for it. The link to the master has no
    /// worker: its driver is woken and finds [`crate::StreamApplier::is_killed`].
    pub fn kill(&self, client: &ClientInfo) {
        client.killed.store(true, Relaxed);
        match self.base.mailboxes.get(client.worker()) {
            Some(mailbox) => mailbox.send(Message::Close { client: client.id, flush: false }),
            None => self.base.ha.repl().wake_driver(),
        }
    }

    pub(crate) fn of_user(&self, name: &[u8]) -> Vec<Arc<ClientInfo>> {
        let mut clients = self.all();
        clients.retain(|client| !client.master.load(Relaxed) && lock(&client.names).user == name);
        clients
    }

    /// Whether any router is connected for a client.
    pub fn has_routers(&self) -> bool {
        let serves = |it: &ClientInfo| it.is_router.load(Relaxed) && !it.databases.has_layout();
        self.all().iter().any(|client| serves(client))
    }

    /// A connection's side of the cluster: TLS or not. Its own address tells by which port it came.
    pub(crate) fn uses_tls(&self, client: &crate::clients::info::ClientInfo) -> bool {
        let tls_port = self.base.settings.load().config.tls_port;
        let port = client.laddr.rsplit(':').next().and_then(|port| port.parse::<u16>().ok());
        tls_port != 0 && !client.unix && port == Some(tls_port)
    }

    /// A connection's line in CLIENT LIST, for a log.
    pub(crate) fn describe(&self, client: &ClientInfo, now: MonoMs) -> String {
        let last = self.base.commands.all.get(client.last_command.load(Relaxed) as usize);
        client.line(now.0, last.map_or("NULL", |command| command.spec.name))
    }
}
