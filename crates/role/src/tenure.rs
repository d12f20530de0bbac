//! What a master knows about its claim to the role. Demotion discards all of it.

use crate::{Endpoint, GuardMode, Refusal};
use stdx::MonoMs;

/// How long an unconfirmed master holds writes: time for the sentinels to demote it.
pub const HOLD_MS: u64 = 2000;
/// The limit while a sentinel keeps reporting a successor, which it may never name.
const HOLD_MS_MAX: u64 = 10_000;

/// How a node became master. Sentinels read it in INFO when they choose between nodes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Origin {
    /// It has been a master since it started.
    #[default]
    Started,
    /// The same, and it had no keys then.
    StartedEmpty,
    /// It was a replica before.
    Promoted,
    /// Its master handed over, and no `REPLICAOF NO ONE` has confirmed that.
    TookOver,
}

impl Origin {
    /// The node was promoted since its start, so a restart cannot be why it lacks data.
    pub fn was_replica(self) -> bool {
        matches!(self, Origin::Promoted | Origin::TookOver)
    }
}

/// Whether the master restarted without its data. It only moves down this list.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum DataLoss {
    #[default]
    Unknown,
    ReportedBySentinel,
    /// That replica still has the data.
    ReportedByReplica,
    /// `REPLICAOF NO ONE` confirmed this master anyway.
    Accepted,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Unconfirmed {
    since: MonoMs,
    pub until: MonoMs,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct NewerReplica {
    pub client: u64,
    pub check_at: MonoMs,
}

/// A node whose [`Claim`](crate::Claim) this master has accepted.
#[derive(Clone, Debug)]
pub(crate) struct Claimant {
    pub at: Endpoint,
    pub promotions: u64,
    pub until: MonoMs,
}

/// A replica has stopped this master.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Replaced {
    /// When the takeover counts as failed, where no Redoubt sentinel would say so.
    pub lapses_at: Option<MonoMs>,
    /// Writes get `-READONLY`, which makes clients ask the sentinels. Otherwise they wait.
    pub refuses: bool,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Tenure {
    pub replaced: Option<Replaced>,
    pub isolated_until: Option<MonoMs>,
    pub origin: Origin,
    pub loss: DataLoss,
    /// A sync was put off so that the sentinels can look at that replica.
    pub has_deferred_sync: bool,
    pub unconfirmed: Option<Unconfirmed>,
    pub newer_replica: Option<NewerReplica>,
    pub claimants: Vec<Claimant>,
    /// `REPLICAOF NO ONE` has chosen this master, whatever other nodes hold.
    pub is_confirmed: bool,
}

impl Tenure {
    pub fn came_back_empty(&self) -> bool {
        matches!(self.loss, DataLoss::ReportedBySentinel | DataLoss::ReportedByReplica)
    }

    pub fn refusal(&self, guard: GuardMode) -> Option<Refusal> {
        if self.came_back_empty() && guard != GuardMode::Off {
            return Some(Refusal::CameBackEmpty);
        }
        let replaced = self.replaced.filter(|replaced| replaced.refuses).map(|_| Refusal::Replaced);
        let is_outdated = self.newer_replica.is_some() || !self.claimants.is_empty();
        replaced.or(is_outdated.then_some(Refusal::Outdated))
    }

    pub fn is_unconfirmed(&self) -> bool {
        self.unconfirmed.is_some() || self.isolated_until.is_some() || self.replaced.is_some()
    }

    pub fn deadline(&self) -> Option<MonoMs> {
        let deadlines = [
            self.unconfirmed.map(|hold| hold.until),
            self.newer_replica.map(|replica| replica.check_at),
            self.replaced.and_then(|replaced| replaced.lapses_at),
            self.isolated_until,
        ];
        deadlines.into_iter().flatten().chain(self.claimants.iter().map(|it| it.until)).min()
    }

    pub fn hold(&mut self, now: MonoMs) {
        let since = self.unconfirmed.filter(|hold| now < hold.until).map_or(now, |hold| hold.since);
        self.unconfirmed = Some(Unconfirmed { since, until: now + HOLD_MS });
    }

    /// Extends a hold. It never starts one, because any client can send the message behind it.
    pub fn extend_hold(&mut self, now: MonoMs) {
        if let Some(hold) = &mut self.unconfirmed {
            hold.until = hold.until.max((now + HOLD_MS).min(hold.since + HOLD_MS_MAX));
        }
    }

    /// `REPLICAOF NO ONE` on a master. True if it ended a refusal.
    pub fn confirm(&mut self) -> bool {
        let was_empty = self.came_back_empty();
        if was_empty {
            self.loss = DataLoss::Accepted;
        }
        if self.origin == Origin::TookOver {
            self.origin = Origin::Promoted;
        }
        let was_stopped = self.replaced.take().is_some() | self.isolated_until.take().is_some();
        let was_claimed = !std::mem::take(&mut self.claimants).is_empty();
        self.is_confirmed = true;
        self.newer_replica.take().is_some() || was_empty || was_stopped || was_claimed
    }
}
