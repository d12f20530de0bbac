//! Makes commands that count clients wait until the routers have brought theirs to this master. [`replay::Routers`] decides.

use crate::access::sentinels::HELLO_CHANNEL;
use crate::exec::connection::HoldReason;
use crate::exec::{Admission, NOT_APPOINTED};
use crate::failover::redirect::NOT_MASTER;
use crate::{CommandRef, Message, Node, Session, Worker};
use commands::CommandError;
use ha::Access;
use replay::{Predecessor, Roster};
use resp::Args;
use std::sync::atomic::Ordering::Relaxed;
use stdx::MonoMs;

const WAIT_RAN_OUT: &str = "Not every router has reported its return in time. Counts leave out the clients that are still on their way.";

/// What a command's reply may count.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Counts {
    Subscribers,
    Clients,
}

fn counts(node: &Node, command: CommandRef, args: &Args<'_>) -> Option<Counts> {
    match command.spec.name {
        "publish" | "spublish" => (args.at(1) != HELLO_CHANNEL).then_some(Counts::Subscribers),
        "pubsub|help" => None,
        name if name == "client|list" || name.starts_with("pubsub|") => Some(Counts::Clients),
        _ if crate::exec::script::mentions(node, command.spec, args, "pubsub") => {
            Some(Counts::Clients)
        }
        _ => crate::exec::script::mentions(node, command.spec, args, "publish")
            .then_some(Counts::Subscribers),
    }
}

/// The rules for such a command in sync mode; `None` if they let it run.
#[cold]
pub(crate) fn admit(
    node: &Node,
    worker: &Worker,
    session: &Session,
    command: CommandRef,
    args: &Args<'_>,
) -> Option<Admission> {
    let counts = match &session.multi {
        None => counts(node, command, args)?,
        Some(multi) if command.spec.name == "exec" => {
            multi.queue.iter().filter_map(|(it, args)| counts(node, it, &args.as_args())).max()?
        }
        Some(_) => return None,
    };
    // The routers leave a former master one by one, and reach its successor before it serves. A master that has paused for a
    // handover can be the last to hear that it has been replaced.
    if session.info.is_router.load(Relaxed) && counts == Counts::Clients {
        if node.turns_routers_away() {
            return Some(Admission::Refuse(CommandError::new(NOT_MASTER)));
        } else if matches!(node.ha.access(), Access::Hold | Access::Pause)
            || node.ha.role().is_paused()
        {
            return Some(Admission::Refuse(NOT_APPOINTED));
        }
    }
    let now = worker.now.mono();
    let is_exempt = || session.info.is_sentinel() || node.access.is_member(session.user.name());
    (begin_wait(node, now)
        && node.replay.routers.holds(now, counts == Counts::Subscribers)
        && !is_exempt())
    .then_some(Admission::Held(HoldReason::Routers))
}

/// False unless this node serves as a master.
fn begin_wait(node: &Node, now: MonoMs) -> bool {
    let is_serving = !node.ha.is_replica() && node.ha.sync_allows_reads();
    if is_serving {
        node.replay.routers.serve(now, || Predecessor {
            is_running: node.ha.follows_running_master(),
            had_routers: node.replay.is_in_use(),
        });
    }
    is_serving
}

/// Call it when a connection has logged in or greeted as a router.
pub(crate) fn note_arrival(node: &Node, session: &mut Session) {
    let is_counted =
        session.info.is_router.load(Relaxed) && !session.must_authenticate(&node.access);
    if is_counted
        && !std::mem::replace(&mut session.routed.counts_for_router, true)
        && node.replay.routers.arrive(session.info.router_id)
    {
        node.replay.log_routers(node, node.router_id());
    }
}

impl Node {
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

    /// The router in this process has ended, and a handover may follow at once. No stripe may be held.
    pub fn note_router_end(&self) {
        self.replay.routers.end_home();
        self.replay.log_routers(self, self.router_id());
    }

    /// Lets the held commands run if the wait for the routers is over.
    #[inline]
    pub fn expire_router_wait(&self, now: MonoMs) {
        if self.replay.routers.expire(now) {
            self.base.host.log(2, WAIT_RAN_OUT);
            self.base.tell_workers(|| Message::Resume);
        }
    }

    /// Part of a worker's periodic work.
    pub fn tend_routers(&self, now: MonoMs) {
        if begin_wait(self, now) {
            self.replay.log_routers(self, self.router_id());
        }
    }

    /// Slots are about to move from or to this shard. `source` is the record of the routers of the shard that they come from.
    pub fn expect_routers(&self, source: Option<&[u8]>) {
        let (now, routers) = (self.base.now().mono(), &self.replay.routers);
        let rosters =
            [routers.roster(self.router_id(), now), source.map(Roster::decode).unwrap_or_default()];
        if self.shard_group.is_on() && begin_wait(self, now) {
            routers.expect(now, &rosters, source.is_some() && !self.cluster.has_slots());
        }
    }
}
