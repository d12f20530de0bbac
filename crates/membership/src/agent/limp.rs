//! Recognizes that this process *limps*: it stalls again and again, each time too briefly to count as silent.
//!
//! It measures how late its own timer fires, which also works on a master and without writes. Packet loss and a stalling disk
//! show as [lapses](super::lapse) instead.

/// The longest pause between two steps of a healthy process.
const STEP_MS: u64 = 100;
/// A node limps once its stalls add up to this, and until they have drained at a quarter of the time without stalls.
const LIMIT_MS: u64 = 3000;
/// One stall counts at most so much, so it takes at least five.
const STALL_MAX_MS: u64 = 700;

/// A node's recent stalls.
#[derive(Debug, Default)]
pub(super) struct Stalls {
    /// In quarters of a millisecond.
    sum: u64,
    pub is_limping: bool,
}

impl Stalls {
    /// Takes the pause since this process's last step.
    pub fn note_step(&mut self, pause_ms: u64) {
        let stalled_ms = if pause_ms >= 2 * STEP_MS { pause_ms - STEP_MS } else { 0 };
        let drained = self.sum.saturating_sub(pause_ms - stalled_ms);
        self.sum = (drained + 4 * stalled_ms.min(STALL_MAX_MS)).min(4 * LIMIT_MS);
        self.is_limping = self.sum == 4 * LIMIT_MS || (self.is_limping && self.sum > 0);
    }

    /// Whether it is far from limping.
    pub fn is_steady(&self) -> bool {
        !self.is_limping && self.sum < 4 * LIMIT_MS / 3
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_process_notices_repeated_stalls_but_not_rare_ones() {
        for (steady_steps, stall_ms, is_limping) in
            [(1, 400, true), (10, 2000, true), (50, 9000, false), (0, 150, false)]
        {
            let mut stalls = Stalls::default();
            for _ in 0..20 {
                (0..steady_steps).for_each(|_| stalls.note_step(STEP_MS));
                stalls.note_step(stall_ms);
            }
            assert_eq!(stalls.is_limping, is_limping, "{stall_ms}");
        }
    }
}
