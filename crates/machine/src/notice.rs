//! Whether a load balancer must be given time to notice a planned stop.
//!
//! The notice has a fixed length. The checks of several balancers cannot be told apart, so their pace says nothing about the slowest.

use stdx::MonoMs;

/// A balancer checks at least twice in this time.
const WINDOW_MS: u64 = 65_000;

/// When `/readyz` last passed, and the time before. A script that waits for the start sees it pass only once.
#[derive(Clone, Copy, Default)]
pub struct ReadyChecks([Option<MonoMs>; 2]);

impl ReadyChecks {
    pub fn note_pass(&mut self, now: MonoMs) {
        self.0 = [Some(now), self.0[0]];
    }

    /// Whether something may be sending clients here because of these checks.
    pub fn is_polled(&self, now: MonoMs) -> bool {
        self.0[1].is_some_and(|time| now.since(time) < WINDOW_MS)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_takes_two_recent_checks() {
        let mut checks = ReadyChecks::default();
        checks.note_pass(MonoMs(0));
        assert!(!checks.is_polled(MonoMs(1)));
        checks.note_pass(MonoMs(1000));
        assert!(checks.is_polled(MonoMs(1001)) && !checks.is_polled(MonoMs(WINDOW_MS)));
    }
}
