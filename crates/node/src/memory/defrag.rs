//! When active defragmentation runs, how hard, and what INFO says of it. The server's cron does the work.
//!
//! Source: redis 7.0 `defrag.c:computeDefragCycles`.

use crate::memory::Memory;
use config::Config;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// The counters of INFO.
#[derive(Default)]
pub struct DefragStats {
    /// Blocks moved, blocks left, keys with a moved block, keys without one.
    counts: [AtomicU64; 4],
    /// Percent of a core; 0 while no pass runs.
    effort: AtomicU64,
    /// When the running pass began, monotonic microseconds.
    since_us: AtomicU64,
    /// The duration of the finished passes.
    total_us: AtomicU64,
}

impl DefragStats {
    /// Adds blocks moved, blocks left, keys with a moved block, and keys without one.
    pub fn add(&self, counts: [u64; 4]) {
        self.counts.iter().zip(counts).for_each(|(sum, count)| _ = sum.fetch_add(count, Relaxed));
    }

    /// Notes the effort from now on; 0 ends the pass.
    pub fn set_effort(&self, effort: u32, now_us: u64) {
        match (self.effort(), effort) {
            (0, _) => self.since_us.store(now_us, Relaxed),
            (_, 0) => _ = self.total_us.fetch_add(self.current_us(now_us), Relaxed),
            _ => {}
        }
        self.effort.store(effort.into(), Relaxed);
    }

    /// Percent of a core; 0 while no pass runs.
    pub fn effort(&self) -> u32 {
        self.effort.load(Relaxed) as u32
    }

    fn current_us(&self, now_us: u64) -> u64 {
        if self.effort() == 0 { 0 } else { now_us.saturating_sub(self.since_us.load(Relaxed)) }
    }

    pub(crate) fn fields(&self, now_us: u64) -> [(&'static str, u64); 6] {
        let [hits, misses, key_hits, key_misses] = self.counts.each_ref().map(|n| n.load(Relaxed));
        let current = self.current_us(now_us);
        [
            ("active_defrag_hits", hits),
            ("active_defrag_misses", misses),
            ("active_defrag_key_hits", key_hits),
            ("active_defrag_key_misses", key_misses),
            ("total_active_defrag_time", (self.total_us.load(Relaxed) + current) / 1000),
            ("current_active_defrag_time", current / 1000),
        ]
    }

    pub(crate) fn reset(&self, now_us: u64) {
        self.counts.iter().chain([&self.total_us]).for_each(|count| count.store(0, Relaxed));
        self.since_us.store(now_us, Relaxed);
    }
}

impl Memory {
    /// The percentage of a core for defragmentation, given the bytes in use and those wasted beside them; 0 for none.
    /// Near the hard limit it runs even without `activedefrag`, or writes would be refused for memory that nobody uses.
    pub fn defrag_effort(&self, allocated: u64, waste: u64) -> u32 {
        let settings = self.base.settings.load();
        if self.is_near_hard_limit() && waste > settings.memory.reserve() {
            return settings.config.active_defrag_cycle_max;
        }
        configured_effort(&settings.config, allocated, waste)
    }

    /// Whether buffers have begun to give way.
    pub fn is_near_hard_limit(&self) -> bool {
        self.last_free() < 2 * self.base.settings.load().memory.reserve() as i64
    }
}

fn configured_effort(config: &Config, allocated: u64, waste: u64) -> u32 {
    let percent = waste.saturating_mul(100) / allocated.max(1);
    let [lower, upper] =
        [config.active_defrag_threshold_lower, config.active_defrag_threshold_upper].map(u64::from);
    if !config.activedefrag || waste < config.active_defrag_ignore_bytes || percent < lower {
        return 0;
    }
    let (least, most) = (config.active_defrag_cycle_min, config.active_defrag_cycle_max);
    let span = u64::from(most.saturating_sub(least));
    let more = if percent >= upper { span } else { span * (percent - lower) / (upper - lower) };
    least + more as u32
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn effort_rises_between_the_thresholds() {
        let config = Config { activedefrag: true, ..Config::default() };
        let effort = |waste_mb: u64| configured_effort(&config, 2000 << 20, waste_mb << 20);
        assert_eq!([99, 199, 200, 1100, 2000, 9000].map(effort), [0, 0, 1, 13, 25, 25]);
        assert_eq!(configured_effort(&config, 1 << 20, 99 << 20), 0);
        assert_eq!(configured_effort(&Config::default(), 1 << 30, 1 << 30), 0);
    }
}
