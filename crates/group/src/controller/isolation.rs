//! When a machine that is cut off sends its clients away, so that they try another.

use stdx::MonoMs;

/// The default of `isolation-timeout`.
const DEFAULT_SECS: u64 = 10;

/// The state of one machine.
pub struct Isolation {
    /// `isolation-timeout`; 0 for never.
    secs: u64,
    cut_off_since: Option<MonoMs>,
    is_closed: bool,
}

impl Isolation {
    pub fn new(configured_secs: Option<u64>) -> Isolation {
        Isolation {
            secs: configured_secs.unwrap_or(DEFAULT_SECS),
            cut_off_since: None,
            is_closed: false,
        }
    }

    /// Whether the client port is to be closed.
    pub fn is_closed(&self) -> bool {
        self.is_closed
    }

    /// `is_cut_off`: the machine is isolated now. Returns a line for the log at each change.
    pub fn step(&mut self, now: MonoMs, is_cut_off: bool) -> Option<String> {
        let secs = self.secs;
        self.cut_off_since = is_cut_off.then(|| self.cut_off_since.unwrap_or(now));
        let is_due = secs > 0 && self.cut_off_since.is_some_and(|at| now.since(at) >= secs * 1000);
        (std::mem::replace(&mut self.is_closed, is_due) != is_due).then(|| match is_due {
            true => format!(
                "This machine has been cut off from a master for {secs} s (isolation-timeout). It closes its client \
                 port, so that clients try another machine."
            ),
            false => "This machine is no longer isolated, and opens its client port again.".into(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The seconds in which the port is closed, if the machine has contact only in seconds 8 and 21.
    fn closed_seconds(configured: Option<u64>) -> Vec<u64> {
        let mut isolation = Isolation::new(configured);
        let is_closed = |second: &u64| {
            isolation.step(MonoMs(second * 1000), ![8, 21].contains(second));
            isolation.is_closed()
        };
        (0..25).filter(is_closed).collect()
    }

    #[test]
    fn only_an_unbroken_isolation_closes_the_port() {
        assert_eq!(closed_seconds(None), [19, 20]);
    }

    #[test]
    fn the_option_replaces_the_default() {
        assert!(closed_seconds(Some(0)).is_empty());
        assert_eq!(closed_seconds(Some(11)), [20]);
    }
}
