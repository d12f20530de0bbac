//! How a shutdown divides its time between a switchover, waiting for replicas and the final save.
//!
//! After SIGTERM with `shutdown-handover yes` everything fits into [`WHOLE_MS`], because a container engine kills after ten seconds.
//! Otherwise `shutdown-timeout` limits the waiting, and the save takes as long as it needs.

use stdx::MonoMs;

const WHOLE_MS: u64 = 7500;
const HANDOVER_MS: u64 = 4500;
/// The bounds on waiting for other nodes. The lower one holds even if the save needs all the time.
const WAITING_MS_MIN: u64 = 1500;
const WAITING_MS_MAX: u64 = 5000;

/// What asks for the shutdown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    /// SHUTDOWN
    Command,
    /// SIGINT
    Interrupt,
    /// SIGTERM
    Terminate,
}

/// The situation when a shutdown begins.
#[derive(Clone, Copy, Debug)]
pub struct ShutdownFacts {
    /// What asks for it.
    pub cause: Cause,
    /// NOW: it waits for no other node.
    pub is_immediate: bool,
    /// `shutdown-handover`
    pub wants_handover: bool,
    /// `shutdown-timeout`
    pub timeout_ms: u64,
    /// The shutdown is going to be refused, or a busy script would refuse the switchover.
    pub is_obstructed: bool,
    /// Whole seconds that the last save took, if the data depends on a final one.
    pub save_secs: Option<u64>,
}

/// The deadlines of one shutdown.
#[derive(Clone, Copy, Debug)]
pub struct ShutdownPlan {
    facts: ShutdownFacts,
    begun: MonoMs,
}

impl ShutdownPlan {
    /// The plan for a shutdown that begins now.
    pub fn new(now: MonoMs, facts: ShutdownFacts) -> ShutdownPlan {
        ShutdownPlan { facts, begun: now }
    }

    fn is_limited(&self) -> bool {
        self.facts.cause == Cause::Terminate && self.facts.wants_handover
    }

    /// The duration was rounded down.
    fn save_ms(&self) -> u64 {
        self.facts
            .save_secs
            .filter(|secs| *secs > 0)
            .map_or(0, |secs| (secs + 1).saturating_mul(1000))
    }

    /// For the switchover and the replicas together. It leaves time for the save, since an interrupted one saves nothing.
    fn waiting_ms(&self) -> u64 {
        if !self.is_limited() {
            return self.facts.timeout_ms;
        }
        WHOLE_MS.saturating_sub(self.save_ms()).clamp(WAITING_MS_MIN, WAITING_MS_MAX)
    }

    /// A line for the log if the save will probably outlast a container's grace period.
    pub fn warning(&self) -> Option<String> {
        let secs =
            self.facts.save_secs.filter(|_| self.is_limited() && self.save_ms() > WHOLE_MS)?;
        Some(format!(
            "Saving took {secs} s the last time. A container engine kills after 10 s unless it is told to wait longer \
             (stop_grace_period)."
        ))
    }

    /// Until when a master looks for a successor, if it does.
    pub fn handover_until(&self) -> Option<MonoMs> {
        let is_asked = match self.facts.cause {
            // Ctrl-C reaches all processes of a terminal, so none is left to take over.
            Cause::Interrupt => false,
            Cause::Terminate => true,
            Cause::Command => !self.facts.is_obstructed,
        };
        let ms = self.waiting_ms().min(HANDOVER_MS);
        (is_asked && self.facts.wants_handover && !self.facts.is_immediate && ms > 0)
            .then(|| self.begun + ms)
    }

    /// How long replicas may take from now to acknowledge everything.
    pub fn replicas_ms(&self, now: MonoMs) -> u64 {
        let left = self.waiting_ms().saturating_sub(now.since(self.begun));
        if self.facts.is_immediate { 0 } else { left.min(self.facts.timeout_ms) }
    }

    /// When the final save is given up. That needs another copy of the data: at a successor, at the master or in the AOF.
    pub fn save_until(&self, has_other_copy: bool) -> Option<MonoMs> {
        (self.is_limited() && has_other_copy).then(|| self.begun + WHOLE_MS)
    }

    /// How long the save may take from now that only makes a FLUSHALL durable.
    pub fn flush_save_ms(&self, now: MonoMs) -> u64 {
        self.save_until(true).map_or(WAITING_MS_MAX, |until| until.since(now).max(1))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn plan(change: impl FnOnce(&mut ShutdownFacts)) -> ShutdownPlan {
        let mut facts = ShutdownFacts {
            cause: Cause::Terminate,
            is_immediate: false,
            wants_handover: true,
            timeout_ms: 10_000,
            is_obstructed: false,
            save_secs: None,
        };
        change(&mut facts);
        ShutdownPlan::new(MonoMs(0), facts)
    }

    #[test]
    fn sigterm_leaves_time_for_the_save() {
        for (secs, handover, replicas) in [(0, 4500, 5000), (3, 3500, 3500), (60, 1500, 1500)] {
            let plan = plan(|facts| facts.save_secs = Some(secs));
            assert_eq!(plan.handover_until(), Some(MonoMs(handover)));
            assert_eq!(plan.replicas_ms(MonoMs(1000)), replicas - 1000);
            assert_eq!(plan.warning().is_some(), secs == 60);
        }
    }

    #[test]
    fn the_only_copy_is_saved_however_long_that_takes() {
        assert_eq!(plan(|_| {}).save_until(false), None);
        assert_eq!(plan(|_| {}).save_until(true), Some(MonoMs(WHOLE_MS)));
        assert_eq!(plan(|facts| facts.cause = Cause::Command).save_until(true), None);
    }

    #[test]
    fn some_shutdowns_skip_the_switchover() {
        let changes: [fn(&mut ShutdownFacts); 5] = [
            |facts| facts.cause = Cause::Interrupt,
            |facts| facts.is_immediate = true,
            |facts| facts.wants_handover = false,
            |facts| (facts.cause, facts.is_obstructed) = (Cause::Command, true),
            |facts| (facts.cause, facts.timeout_ms) = (Cause::Command, 0),
        ];
        for change in changes {
            assert_eq!(plan(change).handover_until(), None);
        }
    }
}
