//! Observations for the cluster machine that may block, and so have their own threads: whether the data side can
//! serve, and where the host names of lost nodes point.

use crate::io::worker::Shared;
use cluster::Input;
use keyspace::StripeMask;
use node::Node;
use os::time::Duration;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

const PROBE_PERIOD: Duration = Duration::from_millis(250);
const RESOLVE_PERIOD: Duration = Duration::from_secs(1);

/// Tells whether the data side can serve.
pub struct Watch {
    /// Grows before and after each wait for a stripe, so it is odd during one.
    steps: Arc<AtomicU64>,
    seen: u64,
    /// How long a command may run, if that is longer than `cluster-node-timeout`.
    error_grace_ms: u64,
    busy_since: Option<stdx::MonoMs>,
}

impl Watch {
    /// Starts the threads, which run until the instance ends.
    pub fn spawn(shared: &Shared, error_grace_ms: u64) -> Result<Watch, String> {
        let steps = Arc::new(AtomicU64::new(0));
        let (node, counter) = (Arc::clone(&shared.node), Arc::clone(&steps));
        runtime::spawn("cluster-probe", move || probe_stripes(&node, &counter))?;
        let node = Arc::clone(&shared.node);
        runtime::spawn("cluster-names", move || resolve_names(&node))?;
        Ok(Watch { steps, seen: 0, error_grace_ms, busy_since: None })
    }

    /// Why this node cannot serve now. A pause, `maxmemory` and `min-replicas-to-write` do not count: the operator
    /// chose them, and a failover would not help.
    pub fn trouble(&mut self, shared: &Shared) -> Option<&'static str> {
        let node = &*shared.node;
        let config = &node.base.settings().config;
        let steps = self.steps.load(Relaxed);
        let is_stuck = std::mem::replace(&mut self.seen, steps) == steps && steps % 2 == 1;
        let is_busy = is_stuck
            || node.scripts.is_busy()
            || shared.sleep_until_us.load(Relaxed) > node.base.host.mono_us();
        let (now, grace_ms) = (
            node.base.now().mono(),
            self.error_grace_ms.saturating_sub(config.cluster_node_timeout),
        );
        self.busy_since = self.busy_since.or(Some(now)).filter(|_| is_busy);
        let needs_rdb = config.stop_writes_on_bgsave_error && !config.save.is_empty();
        if node.storage.persistence.is_loading() {
            Some("it is loading its data")
        } else if node.storage.aof.error().is_some()
            || node.storage.aof.is_stalled()
            || node.storage.aof.hangs()
        {
            Some("the AOF cannot be written")
        } else if needs_rdb && node.storage.persistence.bgsave_failed() {
            Some("the RDB cannot be written")
        } else if node.ha.in_sync().is_on()
            && node.slots.drive_cluster(|it, _| it.has_unsaved_slots())
        {
            Some("nodes.conf cannot be written")
        } else if self.busy_since.is_some_and(|since| now.since(since) >= grace_ms) {
            Some("a script or command does not end")
        } else {
            None
        }
    }
}

fn probe_stripes(node: &Node, steps: &AtomicU64) {
    while !runtime::has_ended() {
        os::thread::sleep(PROBE_PERIOD);
        for stripe in 0..node.keyspace.stripes() {
            steps.fetch_add(1, Relaxed);
            drop(node.keyspace.hold(StripeMask::of(stripe)));
            steps.fetch_add(1, Relaxed);
        }
    }
}

fn resolve_names(node: &Node) {
    while !runtime::has_ended() {
        os::thread::sleep(RESOLVE_PERIOD);
        for (id, name) in node.slots.drive_cluster(|machine, _| machine.names_to_resolve()) {
            // The name is meant for clients, and need not resolve here.
            let Ok(found) = os::net::resolve(&name, 0) else { continue };
            let ips: Vec<IpAddr> = found.map(|addr| addr.ip()).collect();
            node.slots.call_cluster(|machine, now| {
                machine.handle_input(now, Input::Resolved { id, ips: &ips })
            });
        }
    }
}
