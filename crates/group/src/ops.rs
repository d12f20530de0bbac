//! What an operator can do to a group, with the rules that make it safe.
//!
//! An operation turns each new view into the next [`Step`]. It remembers only what it has sent and what the operator has agreed to.
//! So it can be interrupted and run again, and it is done only when its result is on the machines' disks.

mod add;
mod cutover;
mod loss;
mod password;
mod remove;
mod resize;
mod set;
mod site_switch;
mod switchover;
mod takeover;
#[cfg(test)]
mod tests;
mod verify;

pub use add::{AwaitMachine, check_newcomer};
pub use cutover::Cutover;
pub use loss::{AcceptLoss, ConfirmLoss};
pub use password::{CheckPassword, Rotate};
pub use remove::Remove;
pub use resize::{Resize, show_bytes};
pub use set::Set;
pub use switchover::Switchover;
pub use verify::{Comparison, Verify};

use crate::verdict;
use crate::view::{Phase, ReplicaSet, View};
use crate::wire::{Card, Id, Request, Roster};
use stdx::MonoMs;

/// A message to one machine.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Call {
    /// SENTINEL GROUP
    Request(Request),
    /// Another command for its sentinel.
    Sentinel(Vec<String>),
    /// A command for its data node.
    Data(Vec<String>),
}

/// What the operator must agree to. A script does so with `--yes`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Plan {
    /// The lines to show.
    pub lines: Vec<String>,
    /// They are a part of the command's output, and no diagnostics.
    pub is_output: bool,
}

/// What a resize still has to move.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Remaining {
    /// The number of slots.
    pub slots: usize,
    /// Their estimated size.
    pub bytes: u64,
}

/// What the tool does next. Unless that ends the operation, it then looks again.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step<T = String> {
    /// Fail for this reason.
    Refuse(String),
    /// The same if the reason lasts longer than a failover.
    NotYet(String),
    /// Go on only if the operator agrees.
    Confirm(Plan),
    /// Show this to the operator.
    Tell(String),
    /// Send these calls. If no machine accepts one, that counts as [`Step::NotYet`].
    Send {
        /// The machines and their messages.
        calls: Vec<(Id, Call)>,
        /// What is awaited, to follow "until".
        until: String,
    },
    /// Wait until this holds.
    Wait(String),
    /// The machines are at work, so the timeout begins again.
    Progress(Remaining),
    /// The result.
    Done(T),
}

/// See the module's documentation.
pub trait Operation {
    /// Its result, which is usually a sentence.
    type Output;

    /// Whether it applies while the group follows the server of `--from`.
    const RUNS_DURING_MOVE: bool = false;

    /// Decides what to do now.
    fn next(&mut self, now: MonoMs, view: &View) -> Step<Self::Output>;

    /// A machine has accepted a call of the last step.
    fn note_sent(&mut self, _now: MonoMs) {}

    /// The result if the tool stops waiting or sending, for this reason.
    fn give_up(&mut self, _view: &View, why: String) -> Result<Self::Output, String> {
        Err(why)
    }
}

/// Refuses an operation that the group's phase does not allow.
pub fn check_phase<O: Operation>(view: &View) -> Result<(), String> {
    match view.phase() {
        Phase::Following(_) if !O::RUNS_DURING_MOVE => Err(
            "Nothing was changed: the group is still moving in. `redoubt group cutover` ends that."
                .into(),
        ),
        _ => Ok(()),
    }
}

/// Whether the group is as sound as it was `before` a change, and each machine's own verdict says so. `doctor` and the metrics
/// show those verdicts, which follow the cards with a short delay.
pub fn verdicts_have_settled(view: &View, before: &verdict::Status) -> bool {
    let own = verdict::summarize(view, &verdict::judge(view));
    let mut published = view.cards().flat_map(|card| &card.summary);
    own.failures <= before.of(verdict::Severity::Failure).count()
        && published.all(|it| it.masters == own.masters && it.failures <= own.failures)
}

impl<T> Step<T> {
    fn send(to: Id, call: Call, until: &str) -> Step<T> {
        Step::Send { calls: vec![(to, call)], until: until.into() }
    }

    /// Refuses for a set without a master: at once if that needs an operator, and otherwise after the time for a failover.
    fn blocked(set: ReplicaSet, opening: &str) -> Step<T> {
        let why = format!("{opening}The group is blocked, {}", verdict::why_set_is_blocked(set));
        if set.lacks_majority() { Step::Refuse(why) } else { Step::NotYet(why) }
    }
}

/// Spreads a change of the roster; `None` once it is saved. `missing` gives the request for a machine whose saved roster lacks it.
///
/// A machine with a failing disk is not waited for. It saves what it has heard once it can.
fn spread<T>(
    view: &View,
    what: &str,
    missing: impl Fn(&Card, &Roster) -> Option<Request>,
) -> Option<Step<T>> {
    let members =
        || view.cards().filter_map(|card| Some((card, missing(card, card.roster.as_ref()?))));
    let is_saved = members().any(|(_, request)| request.is_none())
        && members().all(|(card, request)| request.is_none() || !card.health.can_save());
    let calls = members().filter_map(|(card, request)| Some((card.me.id, Call::Request(request?))));
    (!is_saved).then(|| Step::Send {
        calls: calls.collect(),
        until: format!("every machine has saved {what}"),
    })
}

fn failover(view: &View, how: &str) -> Call {
    Call::Sentinel(["SENTINEL", "FAILOVER", &view.roster.name, how].map(String::from).into())
}

/// SENTINEL FAILOVER, for another machine at each `attempt`.
fn order_failover(view: &View, how: &str, attempt: &mut usize, until: &str) -> Step {
    let cards = || view.cards().filter(|card| !view.is_standby(&card.me));
    let card = cards().nth(*attempt % cards().count().max(1));
    *attempt += 1;
    card.map_or(Step::NotYet("No machine answers.".into()), |it| {
        Step::send(it.me.id, failover(view, how), until)
    })
}

/// What precedes a sentence about one replica set.
fn prefix(set: ReplicaSet) -> String {
    set.shard.map(|shard| format!("Shard {shard}: ")).unwrap_or_default()
}
