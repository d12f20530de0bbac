//! What this node keeps for routers and their clients: sessions, subscriptions, watches and the roster of routers.

pub(crate) mod feed;
pub(crate) mod session;
pub(crate) mod watches;

use crate::access::Access;
use crate::base::Base;
use crate::base::mailbox::Message;
use crate::clients::info::ClientInfo;
use crate::messages::pubsub::PubSub;
use crate::routed::session::RoutedSession;
use commands::{CommandError, Flags};
use replay::{Predecessor, Replay, RouterMarks};
use resp::Args;
use role::Writes;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use stdx::MonoMs;

/// Routers compare the whole text, to tell it from a script's own error.
pub(crate) const NOT_MASTER: &str =
    "NOTMASTER This node is not serving as a master. The command was not executed.";

const WAIT_RAN_OUT: &str = "Not every router has reported its return in time. Counts leave out the clients that are still on their way.";

/// The state of this part.
pub struct Routed {
    base: Arc<Base>,
    /// Routers' sessions, their roster, and recent messages.
    pub replay: Replay,
    /// The subscriptions of `ROUTER EVENTS`.
    pub(crate) events: PubSub,
    /// Who follows this shard's ring; see [`feed`].
    pub(crate) feeds: PubSub,
    pub(crate) watches: watches::Watches,
    /// An offset up to which the log may have `FLUSHDB PREFIX`. It is `u64::MAX` from a flush until a reader asks, because the flush
    /// does not know where its record will end.
    prefix_flushes: AtomicU64,
}

impl Routed {
    pub(crate) fn new(base: &Arc<Base>, access: &Arc<Access>) -> Arc<Routed> {
        let (replay, watches, prefix_flushes) = Default::default();
        let [events, feeds] = [(); 2].map(|()| PubSub::new(base, access));
        Arc::new(Routed { base: Arc::clone(base), replay, events, feeds, watches, prefix_flushes })
    }

    /// A connection has ended.
    pub(crate) fn close(&self, client: &ClientInfo, session: &mut RoutedSession) {
        for (topic, name) in std::mem::take(&mut session.events) {
            self.events.unsubscribe(topic, &name, client.id);
        }
        for (topic, name) in std::mem::take(&mut session.feed).names() {
            self.feeds.unsubscribe(topic, name, client.id);
        }
        if client.is_router.load(Relaxed) {
            self.replay.note_closed(client);
        }
        if std::mem::take(&mut session.counts_for_router) {
            self.replay.routers.leave(client.router_id);
        }
    }

    /// The running command logs `FLUSHDB PREFIX`.
    pub(crate) fn note_prefix_flush(&self) {
        self.prefix_flushes.store(u64::MAX, Relaxed);
    }

    /// `HELLO 2 ROUTER`, which needs neither a login nor a permission.
    pub(crate) fn greet_router(&self, client: &ClientInfo) -> Result<(), CommandError> {
        client.is_router.store(true, Relaxed);
        if self.turns_routers_away() { Err(CommandError::new(NOT_MASTER)) } else { Ok(()) }
    }

    pub(crate) fn turns_routers_away(&self) -> bool {
        self.base.ha.is_replica() || matches!(self.base.ha.role().writes(), Writes::Refuse(_))
    }

    /// The error for a router's command that belongs on the master.
    #[inline]
    pub(crate) fn refuse_router(&self, client: &ClientInfo, flags: Flags) -> Option<CommandError> {
        let needs_master = Flags::WRITE | Flags::READONLY | Flags::MAY_REPLICATE | Flags::BLOCKING;
        (client.is_router.load(Relaxed)
            && flags.intersects(needs_master)
            && self.turns_routers_away())
        .then(|| CommandError::new(NOT_MASTER))
    }

    /// The ID of the router in this process.
    pub fn router_id(&self) -> u64 {
        let digits = &self.base.run_id[..self.base.run_id.len().min(15)];
        u64::from_str_radix(digits, 16).unwrap_or_default().max(1)
    }

    /// A router has brought all its clients here.
    pub fn note_router_return(&self, id: u64) {
        if self.replay.routers.report(id, self.base.now().mono()) {
            self.base.tell_workers(|| Message::Resume);
        }
    }

    /// Lets the held commands run if the wait for the routers is over.
    #[inline]
    pub fn expire_router_wait(&self, now: MonoMs) {
        if self.replay.routers.expire(now) {
            self.base.host.log(2, WAIT_RAN_OUT);
            self.base.tell_workers(|| Message::Resume);
        }
    }

    /// Whether routers' subscribers get this master's events from the log, so that they can resume on a successor.
    #[inline]
    pub(crate) fn logs_events(&self) -> bool {
        self.replay.logs_events() && self.base.log.wants_stream()
    }

    /// False unless this node serves as a master.
    pub(crate) fn begin_wait(&self, now: MonoMs) -> bool {
        let is_serving = !self.base.ha.is_replica() && self.base.ha.sync_allows_reads();
        if is_serving {
            self.replay.routers.serve(now, || Predecessor {
                is_running: self.base.ha.follows_running_master(),
                had_routers: self.replay.is_in_use(),
                has_distant_routers: self.base.ha.has_other_site(),
            });
        }
        is_serving
    }

    /// Notes a reader that cannot apply `FLUSHDB PREFIX`, and attaches with this SYNC or PSYNC. False if it must get a full sync.
    pub(crate) fn admit_to_flushes(&self, client: &ClientInfo, args: &Args<'_>) -> bool {
        client.databases.needs_flushed_names.store(true, Relaxed);
        // Only PSYNC holds all stripes.
        let Some(next) = args.get(2).and_then(stdx::parse_u64) else { return true };
        let offset = self.base.log.offset();
        next > self.prefix_flushes.fetch_min(offset, Relaxed).min(offset)
    }
}

impl replay::Client for ClientInfo {
    fn id(&self) -> u64 {
        self.id
    }

    fn worker(&self) -> usize {
        ClientInfo::worker(self)
    }

    fn marks(&self) -> &RouterMarks {
        &self.router
    }

    fn is_subscribed(&self) -> bool {
        ClientInfo::is_subscribed(self) || self.databases.has_events()
    }

    fn is_killed(&self) -> bool {
        self.killed.load(Relaxed)
    }
}
