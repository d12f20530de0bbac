//! Compares the copies of the data. It has no I/O.
//!
//! The master's machine begins a round, reads each copy's digest from its card, and publishes a [`Verification`]. Every machine
//! stores the newest one, so the schedule and the metrics outlast failovers and restarts.

use crate::formation::Formation;
use crate::wire::{Health, Id, Sample, Verification};
use std::collections::BTreeMap;
use stdx::MonoMs;

/// The longest pause before the first round, and after one that could not compare every machine.
const RETRY_MS: u64 = 3_600_000;
/// A replica gets this long, and [`SLOWER`] times the master's own time.
const GRACE_MS: u64 = 30_000;
const SLOWER: u64 = 4;
/// The pause before a difference is checked again. It grows fourfold each time, since a round may cause a full sync.
const RECHECK_MS: u64 = 1000;
/// By then every machine that answers has shown a card from after the round began.
const CARDS_MS: u64 = 2000;

/// What a step sees.
pub struct Copies<'a> {
    /// The monotonic clock.
    pub now: MonoMs,
    /// The wall clock.
    pub unix_ms: u64,
    /// This machine.
    pub me: Id,
    /// The active machines, with the health of those that answer.
    pub machines: BTreeMap<Id, Option<&'a Health>>,
    /// The newest result.
    pub latest: Option<&'a Verification>,
}

impl Copies<'_> {
    /// What a machine knows now.
    pub fn of(formation: &Formation, now: MonoMs, unix_ms: u64) -> Copies<'_> {
        Copies {
            now,
            unix_ms,
            me: formation.me().id,
            machines: formation.siblings(),
            latest: formation.saved().verification.as_ref(),
        }
    }

    /// Whether a difference may have ended: the master has changed, or a machine no longer has the data that differed.
    fn may_be_repaired(&self) -> bool {
        let Some(latest) = self.latest else { return false };
        let has_changed = |id: &Id| {
            self.machines.get(id).is_some_and(|health| {
                let digest = health.and_then(|it| it.digest).filter(|it| it.1.is_digest());
                latest.master != self.me
                    || !latest.is_complete()
                    || digest.is_none_or(|it| it.0 != latest.round)
            })
        };
        self.machines.values().all(|it| it.is_some_and(Health::is_copy))
            && latest.differing.iter().any(has_changed)
    }
}

/// What a step asks for.
#[derive(Debug, PartialEq, Eq)]
pub enum Action {
    /// Have the data nodes compute the digests of this round.
    Begin(u64),
    /// Tell the other machines this result.
    Publish(Verification),
    /// Replace the data that had this round's digest. It is repeated.
    Resync(u64),
}

struct Round {
    result: Verification,
    begun: MonoMs,
    /// Set once the master has its own digest.
    deadline: Option<MonoMs>,
}

/// One machine's part in the comparisons.
pub struct Verifier {
    /// 0 for no scheduled rounds.
    interval_ms: u64,
    started: MonoMs,
    next_round: u64,
    requested: Option<u64>,
    running: Option<Round>,
    /// The rounds that this master has begun by itself since the copies were last equal.
    rechecks: u32,
}

impl Verifier {
    /// `seed` keeps its rounds apart from those of other processes.
    pub fn new(now: MonoMs, interval_ms: u64, seed: u64) -> Verifier {
        Verifier {
            interval_ms,
            started: now,
            next_round: seed >> 2,
            requested: None,
            running: None,
            rechecks: 0,
        }
    }

    /// Asks for a round. The caller repeats that until it sees a result with this ticket.
    pub fn request(&mut self, ticket: u64) {
        self.requested = Some(ticket);
    }

    /// Does what is due.
    pub fn step(&mut self, view: &Copies) -> Option<Action> {
        let is_new = |ticket: &u64| view.latest.is_none_or(|latest| latest.ticket != *ticket);
        let requested = self.requested.take().filter(is_new);
        if !view.machines.get(&view.me)?.is_some_and(Health::is_serving) {
            self.running = None;
            let latest = view.latest.filter(|latest| latest.outvoted().contains(&view.me))?;
            let is_master = |(id, health): (&Id, &Option<&Health>)| {
                latest.agrees(*id) == Some(true)
                    && health.is_some_and(|it| latest.can_spare_outvoted(it))
            };
            return view.machines.iter().any(is_master).then_some(Action::Resync(latest.round));
        }
        if self.running.is_some() {
            let round = self.running.take_if(|round| round.collect(view))?;
            return Some(Action::Publish(round.finish(view)));
        }
        let ticket = requested.or(self.is_due(view).then_some(0))?;
        self.next_round += 1;
        let differs = view.latest.is_some_and(|it| !it.differing.is_empty());
        self.rechecks =
            if differs { self.rechecks.saturating_add((ticket == 0).into()) } else { 0 };
        let result = Verification {
            round: self.next_round,
            ticket,
            master: view.me,
            ..Verification::default()
        };
        self.running = Some(Round { result, begun: view.now, deadline: None });
        Some(Action::Begin(self.next_round))
    }

    fn is_due(&self, view: &Copies) -> bool {
        let is_complete = view.latest.is_some_and(Verification::is_complete);
        let pause = if is_complete { self.interval_ms } else { self.interval_ms.min(RETRY_MS) };
        // A time far in the future is from a wrong clock.
        let age =
            view.latest.map_or(view.now.since(self.started), |it| it.ended.abs_diff(view.unix_ms));
        (pause > 0 && age >= pause)
            || (view.may_be_repaired() && age >= RECHECK_MS << (2 * self.rechecks.min(8)))
    }
}

impl Round {
    /// True once there is a finding for every machine.
    fn collect(&mut self, view: &Copies) -> bool {
        let Verification { findings, round, .. } = &mut self.result;
        if let Some(own) = findings.get(&view.me) {
            let wait =
                if own.is_digest() { GRACE_MS + SLOWER * view.now.since(self.begun) } else { 0 };
            self.deadline.get_or_insert(view.now + wait);
        }
        let is_late = self.deadline.is_some_and(|deadline| view.now >= deadline);
        for (id, health) in &view.machines {
            let finding = match health {
                Some(Health { digest: Some((of, finding)), .. }) if of == round => *finding,
                _ if view.now.since(self.begun) < CARDS_MS => continue,
                _ if !health.is_some_and(Health::is_copy) => Sample::NoCopy,
                _ if is_late => Sample::Busy,
                _ => continue,
            };
            findings.entry(*id).or_insert(finding);
        }
        view.machines.keys().all(|id| findings.contains_key(id))
    }

    fn finish(self, view: &Copies) -> Verification {
        let (result, before) = (self.result, view.latest.cloned().unwrap_or_default());
        // The master agrees with itself, which clears it only if it was compared with all the others.
        let differs = |id: &Id| match result.agrees(*id) {
            Some(agrees) if *id != result.master || result.is_complete() => !agrees,
            _ => before.differing.contains(id),
        };
        Verification {
            serial: before.serial.saturating_add(1),
            ended: view.unix_ms,
            completed: if result.is_complete() { view.unix_ms } else { before.completed },
            differing: result.findings.keys().copied().filter(differs).collect(),
            ..result
        }
    }
}

#[cfg(test)]
mod tests;
