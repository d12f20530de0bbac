//! The node as the host of [`::replay`].

use super::any_stripe;
use crate::messages::pubsub::Audience;
use crate::{Message, Node};
use replay::{Client, Host};
use std::sync::Arc;

impl Host for Node {
    fn log(&self) -> &replication::Log {
        &self.log
    }

    fn log_grew(&self) {
        self.storage.wake_streams(usize::MAX);
    }

    fn ring_bytes(&self) -> usize {
        self.base.settings().config.replay_pubsub_backlog as usize
    }

    fn is_replica(&self) -> bool {
        self.ha.is_replica()
    }

    fn is_sync(&self) -> bool {
        self.ha.in_sync().is_on()
    }

    fn is_shard(&self) -> bool {
        self.slots.shard_group.is_on()
    }

    fn has_slots(&self) -> bool {
        self.slots.cluster.has_slots()
    }

    fn now(&self) -> stdx::MonoMs {
        self.base.now().mono()
    }

    fn new_id(&self) -> u64 {
        u64::from_str_radix(&self.base.host.random_hex(15), 16).unwrap_or_default().max(1)
    }

    fn is_serving(&self) -> bool {
        !self.ha.is_replica() && self.ha.sync_allows_writes()
    }

    fn is_paused(&self) -> bool {
        self.ha.paused(self.base.now().unix(), true)
    }

    fn if_writable(&self, work: impl FnOnce()) {
        if let Some(_held) = any_stripe(self)
            && !self.routed.turns_routers_away()
            && self.ha.sync_allows_writes()
            && !self.is_paused()
            && !self.storage.persistence.is_loading()
        {
            work();
        }
    }

    fn has_user(&self, name: &[u8]) -> bool {
        self.access.find(name).is_some() || self.access.is_member(name)
    }

    fn client(&self, id: u64) -> Option<Arc<dyn Client>> {
        Some(self.clients.get(id)?)
    }

    fn deliver(&self, position: u64, message: replay::Message<'_>) {
        let audience = Audience::Numbered(position);
        let table =
            if self.slots.shard_group.is_on() { &self.routed.feeds } else { &self.messages.pubsub };
        table.publish_to(audience, &message.into(), 0, &mut Vec::new());
    }

    fn push(&self, client: &dyn Client, bytes: Vec<u8>) {
        self.base.tell_worker(client.worker(), Message::Push { client: client.id(), bytes });
    }

    fn close(&self, client: &dyn Client) {
        self.base.tell_worker(client.worker(), Message::Close { client: client.id(), flush: true });
    }
}
