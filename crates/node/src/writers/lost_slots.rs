//! Removes what is left of slots that belong to another node now: their keys, and the subscriptions to their shard channels.

use crate::{Message, Node, Topic};
use keyspace::{StripeMask, key_hash_slot};

impl Node {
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

    /// Deletes a slot's keys, some at a time.
    fn delete_slot(&self, slot: u16, between: &mut dyn FnMut()) {
        const AT_ONCE: usize = 64;
        let stripe = self.keyspace.stripe_of_slot(slot);
        let lazy = self.base.settings.load().config.lazyfree_lazy_server_del;
        for db in 0..self.keyspace.databases() {
            let mut more = true;
            while more {
                let mut held = self.keyspace.hold(StripeMask::of(stripe));
                if self.ha.is_replica()
                    || self.slots.cluster.routes().is_some_and(|r| r.is_mine(slot))
                {
                    // The data are the new master's from now on, or the slot has come back.
                    return;
                }
                if held.stripe(stripe).db(db).slot_len(slot) == 0 {
                    break;
                }
                if self.ha.in_sync().is_on() && self.slots.cluster.lock().keeps_keys(slot) {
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
