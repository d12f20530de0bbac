//! Who owns which slot, who replicates whom, and config epochs that collide.

use crate::api::{FollowWhy, LogLevel, Output};
use crate::bus::Header;
use crate::flags::Flags;
use crate::id::NodeId;
use crate::machine::{Cluster, EPOCH_MAX};
use crate::node::{Ix, Node};
use crate::slots::SlotSet;

impl Cluster {
    /// The slots that a message claims, against what is known.
    pub(crate) fn take_slots(&mut self, sender: Ix, header: &Header) {
        if self.node(sender).is_master() {
            let (claimed, known) = (&header.slots, self.node(sender).slots);
            let differs = claimed.len() != usize::from(known)
                || claimed.meets(&self.unclaimed)
                || !claimed.all_are(&self.owner, sender);
            if !differs {
                return;
            }
            if header.config_epoch == self.node(sender).config_epoch {
                self.note_unclaimed(sender, &header.slots);
            }
            self.take_claims(sender, header.config_epoch, &header.slots);
        } else if self.node(sender).master.is_some_and(|master| {
            // A replica that missed its master's last epoch could not take its place.
            self.epoch_told(master) <= header.config_epoch
                && header.slots.all_are(&self.owner, master)
        }) {
            return;
        }
        // Somebody who does not know of a newer owner is told.
        let stale = header.slots.iter().find_map(|slot| {
            let owner = self.claimant_of(slot).filter(|owner| *owner != sender)?;
            (self.epoch_told(owner) > header.config_epoch).then_some(owner)
        });
        if let Some(owner) = stale {
            let node = self.node(owner);
            let line = format!(
                "Node {} has old slots configuration, sending an UPDATE message about {}",
                self.node(sender).id,
                node.id
            );
            let update = self.update_about(owner);
            self.log(LogLevel::Verbose, line);
            self.send_to(sender, &update);
        }
    }

    /// A master says with its config epoch which slots it has: others that it had here wait for a new owner.
    /// With another epoch than theirs it would seem to own them still, and beat whoever got them from it.
    /// Source: redis 7.2 `cluster.c:clusterUpdateSlotsConfigWith` (`owner_not_claiming_slot`).
    pub(crate) fn note_unclaimed(&mut self, master: Ix, slots: &SlotSet) {
        if master != self.me && self.node(master).slots > 0 {
            let known = self.slots_of(master);
            let left = known.iter().filter(|slot| !slots.contains(*slot));
            left.for_each(|slot| self.unclaimed.insert(slot));
        }
    }

    /// The slots of a node, without those that it says it has no more.
    pub(crate) fn claimed_slots_of(&self, ix: Ix) -> SlotSet {
        let mut slots = self.slots_of(ix);
        slots.remove_all(&self.unclaimed);
        slots
    }

    /// The owner of a slot, if it says so itself.
    pub(crate) fn claimant_of(&self, slot: u16) -> Option<Ix> {
        self.owner_of(slot).filter(|_| !self.unclaimed.contains(slot))
    }

    /// The config epoch of a node that may be told: of this one, what is on disk.
    fn epoch_told(&self, ix: Ix) -> u64 {
        if ix != self.me {
            return self.node(ix).config_epoch;
        }
        if self.face.master.is_some() { 0 } else { self.face.config_epoch }
    }

    /// A master owns these slots with this epoch: wherever that beats the owner known here, it is
    /// the owner from now on. Source: redis 7.0 `cluster.c:clusterUpdateSlotsConfigWith`.
    pub(crate) fn take_claims(&mut self, sender: Ix, config_epoch: u64, slots: &SlotSet) {
        if sender == self.me {
            return;
        }
        let my_side = if self.me().is_master() { self.me } else { self.me().master.unwrap_or(0) };
        let mut lost = Vec::new();
        let mut any = false;
        // Slots lie in runs: one look at an owner is enough for a run.
        let mut judged: Option<(Option<Ix>, bool)> = None;
        for slot in slots.iter() {
            let owner = self.owner_of(slot);
            let claimant = self.claimant_of(slot);
            if owner == Some(sender) {
                self.unclaimed.remove(slot);
                continue;
            }
            let (_, strong) = match judged {
                Some((judged, strong)) if judged == claimant => (judged, strong),
                _ => {
                    let strong =
                        claimant.is_some_and(|ix| self.node(ix).config_epoch >= config_epoch);
                    *judged.insert((claimant, strong))
                }
            };
            if strong || self.defends(sender, slot) {
                continue;
            }
            if owner == Some(my_side) {
                lost.push(slot);
                self.migrating.remove(&slot);
            }
            self.set_owner(slot, Some(sender));
            any = true;
        }
        if any {
            let former = self.node_mut(sender).former_master.take();
            if let Some(old) =
                former.filter(|old| self.nodes.get(old).is_some_and(|old| old.slots == 0))
            {
                self.redirect_open_slots(old, sender);
            }
            self.changed(false);
        }
        if !lost.is_empty() {
            self.end_outgoing();
        }
        let robbed = !lost.is_empty() && self.nodes.get(&my_side).is_some_and(|n| n.slots == 0);
        let whole = slots.len() == lost.len();
        let follows =
            robbed && !self.is_importing() && (self.options.allow_replica_migration || whole);
        // A replica that follows the new owner goes on serving them.
        let was_master = my_side == self.me;
        if !lost.is_empty() && (was_master || !follows) {
            let delete = was_master && !follows;
            self.out.push_back(Output::SlotsLost { slots: lost, delete });
        }
        if follows {
            let master = self.heir().unwrap_or(sender);
            let line = format!(
                "Configuration change detected. Reconfiguring myself as a replica of {}",
                self.node(master).id
            );
            self.log(LogLevel::Notice, line);
            self.become_replica(master, FollowWhy::Heir);
            if was_master {
                // Who still takes it for a master gives it no vote.
                self.changed(true);
                self.promise(crate::save::Promise::PongToAll);
            }
        }
    }

    /// The master of this node's own shard, if there is another one now. Somebody else may have taken the last slot,
    /// one that had moved before.
    fn heir(&self) -> Option<Ix> {
        let shard = self.me().shard?;
        let heirs = |(ix, node): &(&Ix, &Node)| {
            **ix != self.me && node.votes() && node.shard == Some(shard)
        };
        self.nodes.iter().find(heirs).map(|(ix, _)| *ix)
    }

    pub(crate) fn update_received(&mut self, config_epoch: u64, id: &NodeId, slots: &SlotSet) {
        let Some(ix) = self.find(id).filter(|ix| *ix != self.me) else {
            return;
        };
        if self.node(ix).config_epoch >= config_epoch || self.node(ix).handshaking() {
            return;
        }
        if !self.node(ix).is_master() {
            self.set_node_master(ix);
        }
        self.node_mut(ix).config_epoch = config_epoch;
        self.note_unclaimed(ix, slots);
        self.changed(false);
        self.take_claims(ix, config_epoch, slots);
    }

    /// Two masters with one config epoch: the one with the smaller name takes a new one.
    pub(crate) fn settle_collision(&mut self, sender: Ix, header: &Header) {
        let me = self.me();
        if !me.is_master()
            || !self.node(sender).is_master()
            || header.master.is_some()
            || header.config_epoch != me.config_epoch
            || self.node(sender).id <= me.id
            || self.current_epoch >= EPOCH_MAX
            || self.keeps_epoch()
        {
            return;
        }
        self.current_epoch += 1;
        self.me_mut().config_epoch = self.current_epoch;
        self.changed(true);
        let line = format!(
            "WARNING: configEpoch collision with node {}. configEpoch set to {}",
            self.node(sender).id,
            self.current_epoch
        );
        self.log(LogLevel::Verbose, line);
    }

    /// A new config epoch without asking anybody; nothing when this node already has the greatest, or must
    /// not change its own.
    pub(crate) fn bump_epoch(&mut self) -> bool {
        let greatest = self.nodes.values().map(|node| node.config_epoch).max().unwrap_or(0);
        let greatest = greatest.max(self.current_epoch);
        let mine = self.me().config_epoch;
        if (mine != 0 && mine == greatest) || greatest >= EPOCH_MAX || self.keeps_epoch() {
            return false;
        }
        self.current_epoch = greatest + 1;
        self.me_mut().config_epoch = self.current_epoch;
        self.changed(true);
        let line = format!("New configEpoch set to {}", self.current_epoch);
        self.log(LogLevel::Warning, line);
        true
    }

    /// Another node turns out to be a master.
    pub(crate) fn set_node_master(&mut self, ix: Ix) {
        if self.node(ix).is_master() {
            return;
        }
        self.node_mut(ix).former_master = self.node(ix).master;
        self.leave_master(ix);
        let (me, now) = (self.me, self.now.mono);
        let node = self.node_mut(ix);
        node.promoted_at = Some(now);
        node.flags.clear(Flags::REPLICA);
        node.flags.set(Flags::MASTER);
        if ix != me {
            node.flags.set(Flags::MIGRATE_TO);
        }
        self.changed(false);
    }

    /// A replica has no master any more.
    pub(crate) fn leave_master(&mut self, ix: Ix) {
        let Some(master) = self.nodes.get_mut(&ix).and_then(|node| node.master.take()) else {
            return;
        };
        if self.replicas_of(master).next().is_none()
            && let Some(node) = self.nodes.get_mut(&master)
        {
            node.flags.clear(Flags::MIGRATE_TO);
        }
        self.face_stale = true;
    }

    pub(crate) fn join_master(&mut self, ix: Ix, master: Ix) {
        self.node_mut(ix).master = Some(master);
        self.node_mut(master).flags.set(Flags::MIGRATE_TO);
        self.face_stale = true;
        self.share_shard(ix);
    }

    /// This node replicates another from now on.
    pub(crate) fn become_replica(&mut self, master: Ix, why: FollowWhy) {
        assert!(master != self.me, "no node is its own replica");
        let me = self.me;
        assert!(self.node(me).slots == 0, "who owns slots is a master");
        if self.me().shard != self.node(master).shard {
            let was_drained =
                self.me().master.map_or(why == FollowWhy::Heir, |old| self.node(old).slots == 0);
            self.guest_of = self.node(master).shard.filter(|_| was_drained);
        }
        if self.me().master != Some(master) {
            self.forget_shard_state();
        }
        self.leave_master(me);
        // Whoever takes a master's place is of its shard, and goes on with its data; others have data of their own.
        // Redis 7.0 tells no shards.
        let (shard, other) = (self.me().shard, self.node(master).shard);
        self.foreign |= shard.is_none() || shard != other;
        let node = self.me_mut();
        node.flags.clear(Flags::MASTER.with(Flags::MIGRATE_TO));
        node.flags.set(Flags::REPLICA);
        self.leave_moves();
        self.join_master(me, master);
        self.end_handover();
        self.follow_master(why);
        self.changed(false);
    }

    /// Drops what this node knew in its former role.
    pub(crate) fn forget_shard_state(&mut self) {
        self.migrating.clear();
        self.importing.clear();
        self.open_slots = Default::default();
        self.watch = Default::default();
        self.election = crate::election::Election::Idle;
    }

    /// Tells the data side where its master is.
    pub(crate) fn follow_master(&mut self, why: FollowWhy) {
        if let Some((ip, port)) = self.master_address() {
            self.follows += 1;
            // Once: only the data side knows in time when they have been replaced.
            let (order, foreign) = (self.follows, std::mem::take(&mut self.foreign));
            self.out.push_back(Output::Follow { ip, port, order, foreign, why });
        }
    }

    /// This replica takes its master's place: all its slots, under this node's config epoch.
    pub(crate) fn take_over(&mut self) {
        let Some(old) = self.me().master else {
            return;
        };
        let me = self.me;
        self.set_node_master(me);
        self.foreign = false;
        let slots = self.claimed_slots_of(old);
        slots.iter().for_each(|slot| self.set_owner(slot, Some(me)));
        self.end_handover();
        self.inherit_copies(old);
        self.inherit_open_slots();
        self.changed(true);
        self.promise(crate::save::Promise::Lead);
    }
}
