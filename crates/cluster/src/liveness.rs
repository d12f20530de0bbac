//! `down-after-milliseconds auto` in a group with shards: a master that is silent on the bus is suspected early.
//!
//! The bus has its own port and thread, and each pair of nodes has two connections. So neither a client's command nor one lost
//! packet looks like silence. Everything else keeps `cluster-node-timeout`.

use crate::machine::{CRON_MS, Cluster};
use crate::node::{Ix, Node};
use membership::AutoTimeout;
use std::collections::BTreeSet;
use stdx::MonoMs;

#[derive(Debug, Default)]
pub(crate) struct Liveness {
    is_on: bool,
    has_disk_error: bool,
    timeout: AutoTimeout,
    /// When this process last woke from a stall.
    woke_at: MonoMs,
    /// The nodes that have crashed since their last message.
    crashed: BTreeSet<Ix>,
}

impl Liveness {
    /// The periodic work is overdue by `late_ms`.
    pub fn note_delay(&mut self, now: MonoMs, late_ms: u64) {
        if late_ms > CRON_MS {
            self.woke_at = now;
        }
    }
}

impl Cluster {
    /// Switches the early suspicion on or off.
    pub fn set_auto_timeout(&mut self, is_on: bool) {
        self.liveness.is_on = is_on;
    }

    /// Says whether the disk refuses writes, which unlike a slow disk is no false alarm. Call it with [`Cluster::set_trouble`].
    pub fn set_disk_error(&mut self, has_error: bool) {
        self.liveness.has_disk_error = has_error;
    }

    /// How long this node must be unable to serve before it says so.
    pub(crate) fn trouble_timeout_ms(&self) -> u64 {
        match self.liveness {
            Liveness { is_on: true, has_disk_error: true, .. } => AutoTimeout::SHORTEST_MS,
            _ => self.options.node_timeout,
        }
    }

    pub(crate) fn is_master_silent(&self, node: &Node) -> bool {
        let (now, Liveness { is_on, timeout, woke_at, .. }) = (self.now.mono, &self.liveness);
        // A suspicion stands until the node answers.
        let woke_at = if node.doubtful() { MonoMs(0) } else { *woke_at };
        // Probes and checks both happen in the periodic work, whose rounds are not exact.
        let is_due =
            |(heard, asked)| now + CRON_MS / 4 >= timeout.deadline(now, heard, asked, woke_at);
        *is_on && node.slots > 0 && node.data_received.zip(node.ping_sent).is_some_and(is_due)
    }

    /// A connection to this node has failed. If the node had closed the previous one, it has crashed, and its silence is no false alarm.
    pub(crate) fn note_refusal(&mut self, ix: Ix) {
        self.liveness.crashed.retain(|ix| self.nodes.contains_key(ix));
        if self.nodes.get(&ix).is_some_and(|node| node.broken.is_some()) {
            self.liveness.crashed.insert(ix);
        }
    }

    /// A message has come from this node. Call it before the node's times change.
    pub(crate) fn note_answer(&mut self, ix: Ix) {
        let had_crashed = self.liveness.crashed.remove(&ix);
        let (now, node) = (self.now.mono, self.node(ix));
        if let Some((heard, asked)) =
            node.data_received.zip(node.ping_sent).filter(|_| node.is_master() && !had_crashed)
        {
            let ms = now.since(heard.max(asked).max(self.liveness.woke_at));
            self.liveness.timeout.note_silence(now, ms);
        }
    }
}
