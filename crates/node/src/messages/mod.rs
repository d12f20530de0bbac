//! Pub/Sub and client-side caching: who listens, and what is pushed to them.

pub(crate) mod pubsub;
pub(crate) mod tracking;

use crate::access::Access;
use crate::base::Base;
use crate::clients::Clients;
use crate::messages::pubsub::PubSub;
use crate::messages::tracking::Tracking;
use std::sync::Arc;

/// The subscriptions and the tracked keys of a node's clients.
pub struct Messages {
    /// Channels, patterns and shard channels.
    pub pubsub: PubSub,
    /// Client-side caching.
    pub tracking: Tracking,
}

impl Messages {
    pub(crate) fn new(
        base: &Arc<Base>,
        clients: &Arc<Clients>,
        access: &Arc<Access>,
    ) -> Arc<Messages> {
        Arc::new(Messages {
            pubsub: PubSub::new(base, access),
            tracking: Tracking::new(base, clients),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::pubsub::Topic;
    use super::tracking::Own;
    use super::*;
    use crate::base::testkit;
    use crate::clients::info::{ClientInfo, Track};

    #[test]
    fn a_message_and_one_invalidation_reach_the_listeners_worker() {
        let base = testkit::base(|_| {}).0;
        let clients = Clients::new(&base);
        let messages = Messages::new(&base, &clients, &Access::new(&base, &clients, true));
        let client = Arc::new(ClientInfo::new(7, 0, "a:1".into(), "b:1".into(), 9, false, 0));
        client.resp.store(3, std::sync::atomic::Ordering::Relaxed);
        clients.add(&client);
        let pushed =
            || String::from_utf8(base.mailbox(0).take_pushes(7)).unwrap().replace("\r\n", " ");

        messages.pubsub.subscribe(Topic::Pattern, b"n*", &client);
        assert_eq!(messages.pubsub.publish(false, b"news", b"x", 0, &mut Vec::new()), 1);
        assert_eq!(pushed(), ">4 $8 pmessage $2 n* $4 news $1 x ");

        messages.tracking.enable(&client, &mut Default::default(), Track::ON, 0, &[]);
        messages.tracking.remember(base.keyspace.stripe_of(b"k"), b"k", 7);
        for expected in [">2 $10 invalidate *1 $1 k ", ""] {
            let own = &mut Own { id: 0, after: &mut Vec::new() };
            messages.tracking.keys_changed(vec![b"k"[..].into()], own, &mut Default::default());
            assert_eq!(pushed(), expected);
        }
    }
}
