//! Whether the cluster serves. Source: redis 7.0 `cluster.c:clusterUpdateState`.

use std::collections::BTreeSet;

use stdx::MonoMs;

use crate::api::LogLevel;
use crate::bus::{Header, MoveMessage, OURS};
use crate::flags::Flags;
use crate::machine::Cluster;
use crate::node::{Ix, Node};
use crate::pledge::{Pledge, PledgeKind};
use crate::slots::SLOTS;

/// A master that starts gives others this time to tell it that it was replaced.
pub(crate) const START_MS: u64 = 2000;
/// Bounds of the time that a master waits after it was cut off.
const REJOIN_MS: (u64, u64) = (500, 5000);

/// Masters are asked whether this one may serve again: those that have not said yes once more after this
/// time, then after twice as long, and so on up to the second.
const ASK_MS: (u64, u64) = (200, 1000);

/// A master that was away asks whether it may serve its slots again.
#[derive(Debug, Default)]
pub(crate) struct Returns {
    /// When they are asked next, and how long it takes then.
    next: Option<(MonoMs, u64)>,
    /// Masters that said yes.
    welcome: BTreeSet<Ix>,
}

impl Cluster {
    /// Counts the masters and decides anew.
    pub(crate) fn judge_state(&mut self) {
        let now = self.now.mono;
        let doubt = Flags::FAIL.with(Flags::PFAIL);
        let voters = self.nodes.values().filter(|node| node.votes());
        let (size, reachable) = voters.fold((0, 0), |(size, reachable), node| {
            (size + 1, reachable + usize::from(!node.flags.has(doubt)))
        });
        self.size = size;
        // A master that the sync record has appointed since its start has not been replaced.
        let is_starting = now.since(self.started) < START_MS && !self.sync.state.leads;
        if self.me().is_master() && self.down && is_starting {
            return;
        }
        let assigned: usize = self.nodes.values().map(|node| usize::from(node.slots)).sum();
        let lost = self.nodes.values().any(|node| node.slots > 0 && node.failed());
        let uncovered =
            self.options.require_full_coverage && (assigned < usize::from(SLOTS) || lost);
        let minority = reachable < size / 2 + 1 && !self.is_managed;
        if minority {
            self.minority_at = Some(now);
        }
        let down = uncovered || minority || self.is_copy;
        self.review_hold(down);
        if down {
            self.returns = None;
        }
        if down == self.down {
            return;
        }
        let wait = self.options.node_timeout.clamp(REJOIN_MS.0, REJOIN_MS.1);
        // The wait is for news of a successor. In sync mode a replaced master can acknowledge nothing anyway.
        let waits =
            !self.sync.state.leads && self.minority_at.is_some_and(|at| now.since(at) < wait);
        if !down && self.me().is_master() && (waits || !self.is_welcome()) {
            return;
        }
        self.set_down(down);
    }

    /// To the others, a proxy's restart looks like this master's crash. If enough of them may think so to replace it, it
    /// holds commands until a majority confirms it.
    pub(crate) fn hold_if_cut_off(&mut self) {
        if self.down
            || self.cut_off.is_some()
            || !self.me().votes()
            || self.options.crash_grace == 0
            || self.is_managed
        {
            return;
        }
        let voters = self.nodes.values().filter(|node| node.severed && node.votes());
        let may_replace =
            |(_, node): (Ix, &Node)| node.severed && !node.flags.has(Flags::NOFAILOVER);
        if voters.count() > self.size / 2 && self.replicas_of(self.me).any(may_replace) {
            let line = "Lost the connections to most masters and to a replica: holding commands until a majority confirms this master.";
            self.log(LogLevel::Warning, line);
            (self.cut_off, self.returns, self.judge) = (Some(self.now.mono), None, true);
            self.view_version += 1;
        }
    }

    /// Ends the hold when this master is confirmed or replaced. After `cluster-node-timeout` it refuses commands instead.
    fn review_hold(&mut self, down: bool) {
        let Some(since) = self.cut_off else { return };
        if down || self.down || self.now.mono.since(since) > self.options.node_timeout {
            self.set_down(true);
        } else if !self.is_welcome() {
            return;
        }
        (self.cut_off, self.returns) = (None, None);
        self.view_version += 1;
    }

    /// Whether a majority of masters lets this one serve its slots again. Some may have voted for a replica that
    /// takes its place, and that may win without having shown it yet: both would serve.
    fn is_welcome(&mut self) -> bool {
        if !self.me().votes() || self.is_managed {
            return true;
        }
        let now = self.now.mono;
        let returns = self.returns.get_or_insert_default();
        // Nodes of other kinds cannot say it: with them it is enough to have heard them.
        let lets = |(ix, node): &(&Ix, &Node)| {
            let knows = node.understands & OURS != 0;
            let heard = !knows && !node.severed && node.data_received.is_some();
            node.votes() && (**ix == self.me || heard || returns.welcome.contains(ix))
        };
        if self.nodes.iter().filter(lets).count() > self.size / 2 {
            self.returns = None;
            self.tell_of_return();
            return true;
        }
        let (at, wait) = returns.next.unwrap_or((now, ASK_MS.0));
        if now >= at {
            returns.next = Some((now + wait, (2 * wait).min(ASK_MS.1)));
            let welcome = returns.welcome.clone();
            self.ping_voters(&welcome);
        }
        false
    }

    /// A master that was away wants to serve its slots again. True if nobody else is being helped to them: then
    /// it has not failed any more, and nobody gets a vote against it before it fails anew.
    pub(crate) fn let_return(&mut self, sender: Ix, header: &Header) -> bool {
        let (me, id) = (self.me(), self.node(sender).id);
        let helps = |pledge: &Pledge| {
            pledge.kind == PledgeKind::Voted && pledge.id == id && !self.is_given_up(&pledge.to)
        };
        if !me.votes()
            || self.moves.pledges.iter().any(helps)
            || self.newer_owner(&id, header.config_epoch, &header.slots).is_some()
        {
            return false;
        }
        // A suspicion from before its return must not fail it again.
        let node = self.node_mut(sender);
        node.reports.clear();
        if node.flags.has(Flags::PFAIL) {
            node.flags.clear(Flags::PFAIL);
            self.changed(false);
        }
        self.clear_fail(sender, "it is back.");
        true
    }

    /// Tells those who were not asked that this master serves again. They would take it for failed, and the cluster for down,
    /// for two time-outs.
    fn tell_of_return(&mut self) {
        let unasked = |(ix, node): &(&Ix, &Node)| {
            **ix != self.me && !node.votes() && node.understands & OURS != 0
        };
        let others: Vec<Ix> = self.nodes.iter().filter(unasked).map(|(ix, _)| *ix).collect();
        let body = MoveMessage::Returned { id: self.me().id }.body();
        others.into_iter().for_each(|ix| self.send_to(ix, &body));
    }

    pub(crate) fn note_welcome(&mut self, by: Ix) {
        if let Some(returns) = &mut self.returns {
            returns.welcome.insert(by);
            self.judge = true;
        }
    }

    pub(crate) fn set_down(&mut self, down: bool) {
        if self.down != down {
            self.down = down;
            self.view_version += 1;
            let word = if down { "fail" } else { "ok" };
            self.log(LogLevel::Warning, format!("Cluster state changed: {word}"));
        }
    }
}
