//! `redoubt group verify`

use super::{Call, Operation, Step};
use crate::verdict;
use crate::view::{ReplicaSet, View};
use crate::wire::{Id, Machine, Request, Sample, ShardId, Verification, show_id};
use stdx::{MonoMs, plural};

const UNTIL: &str = "the copies are compared";

/// The result of [`Verify`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Comparison {
    /// A row for each machine, and what follows from those.
    pub text: String,
    /// Every copy was compared, and none differs.
    pub is_equal: bool,
}

/// Compares the copies of one replica set.
pub struct Verify {
    shard: Option<ShardId>,
    ticket: u64,
    has_begun: bool,
    last: Option<Verification>,
}

impl Verify {
    /// `ticket` is a random number.
    pub fn new(shard: Option<ShardId>, ticket: u64) -> Verify {
        Verify { shard, ticket, has_begun: false, last: None }
    }
}

impl Operation for Verify {
    type Output = Comparison;

    fn next(&mut self, _: MonoMs, view: &View) -> Step<Comparison> {
        let set = view.set(self.shard);
        if view.guest_master().is_some() {
            return Step::Refuse(
                "The master is not a machine, and computes no digests. Switch over to a machine."
                    .into(),
            );
        }
        let Some(master) = set.serving() else {
            return if self.has_begun {
                Step::Wait(UNTIL.into())
            } else {
                Step::blocked(set, "Nothing was compared. ")
            };
        };
        self.has_begun = true;
        if let Some(result) = master.verification.as_ref().filter(|it| it.ticket == self.ticket) {
            let may_answer_next = |(id, it): (&Id, &Sample)| {
                matches!(it, Sample::Busy | Sample::NoCopy) && set.is_copy(*id)
            };
            if !result.outvoted().is_empty() || !result.findings.iter().any(may_answer_next) {
                return Step::Done(describe(set, result));
            }
            (self.ticket, self.last) = (self.ticket.wrapping_add(1), Some(result.clone()));
        }
        // Repeated, because another round may be running, or the master may have changed.
        Step::send(master.me.id, Call::Request(Request::Verify(self.ticket)), UNTIL)
    }

    fn give_up(&mut self, view: &View, why: String) -> Result<Comparison, String> {
        let result =
            self.last.as_ref().ok_or(why + " A large data set needs a longer --timeout.")?;
        Ok(describe(view.set(self.shard), result))
    }
}

fn describe(set: ReplicaSet, result: &Verification) -> Comparison {
    let mut lines =
        Vec::from_iter(result.findings.iter().map(|(id, it)| row(set.view, result, *id, *it)));
    lines.sort();
    lines.extend([String::new(), result.summary()]);
    lines.extend(verdict::difference_remedy(set));
    Comparison {
        text: lines.join("\n"),
        is_equal: result.is_complete() && result.differing.is_empty(),
    }
}

fn row(view: &View, result: &Verification, id: Id, finding: Sample) -> String {
    let name = view.roster.machines.get(&id).map_or(show_id(id), Machine::title);
    let word = match result.agrees(id) {
        _ if id == result.master => "master",
        Some(true) => "equal",
        Some(false) => "DIFFERS",
        None => "not compared",
    };
    match finding {
        Sample::Digest { sum, keys } => {
            format!("{name}  {sum:016x}  {}  {word}", plural(keys, "key"))
        }
        Sample::Busy => {
            format!("{name}  not compared: it or the master was saving, syncing or paused")
        }
        Sample::NoCopy => format!("{name}  not compared: it does not count as a copy"),
    }
}
