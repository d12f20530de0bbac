//! Makes commands that count clients wait until the routers have brought theirs to this master. [`replay::Routers`] decides.

use crate::access::sentinels::HELLO_CHANNEL;
use crate::exec::connection::HoldReason;
use crate::exec::{Admission, NOT_APPOINTED};
use crate::routed::NOT_MASTER;
use crate::{CommandRef, Node, Session, Worker};
use commands::CommandError;
use ha::Access;
use resp::Args;
use std::sync::atomic::Ordering::Relaxed;
use stdx::MonoMs;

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
        if node.routed.turns_routers_away() {
            return Some(Admission::Refuse(CommandError::new(NOT_MASTER)));
        } else if matches!(node.ha.access(), Access::Hold | Access::Pause)
            || node.ha.role().is_paused()
        {
            return Some(Admission::Refuse(NOT_APPOINTED));
        }
    }
    let now = worker.now.mono();
    let is_exempt = || session.info.is_sentinel() || node.access.is_member(session.user.name());
    (node.routed.begin_wait(now)
        && node.routed.replay.routers.holds(now, counts == Counts::Subscribers)
        && !is_exempt())
    .then_some(Admission::Held(HoldReason::Routers))
}

/// Call it when a connection has logged in or greeted as a router.
pub(crate) fn note_arrival(node: &Node, session: &mut Session) {
    let is_counted =
        session.info.is_router.load(Relaxed) && !session.must_authenticate(&node.access);
    if is_counted
        && !std::mem::replace(&mut session.routed.counts_for_router, true)
        && node.routed.replay.routers.arrive(session.info.router_id)
    {
        node.routed.replay.log_routers(node, node.routed.router_id());
    }
}

impl Node {
    /// The router in this process has ended, and a handover may follow at once. No stripe may be held.
    pub fn note_router_end(&self) {
        self.routed.replay.routers.end_home();
        self.routed.replay.log_routers(self, self.routed.router_id());
    }

    /// Part of a worker's periodic work.
    pub fn tend_routers(&self, now: MonoMs) {
        if self.routed.begin_wait(now) {
            self.routed.replay.log_routers(self, self.routed.router_id());
        }
    }
}
