//! The cron's work on memory: it follows the container's limit, measures the process, and defragments.

use super::breaks::Breaks;
use crate::log::{VERBOSE, WARNING};
use keyspace::{StripeDefrag, StripeMask};
use node::{MemoryLimit, Node};
use os::memory;
use os::time::{Duration, Instant};
use structures::Defrag;

/// The most blocks that are examined while a stripe is locked.
const STEP_BLOCKS: u64 = 128;
/// How often the container's limit is read. It can be changed while the process runs.
const LIMIT_PERIOD: Duration = Duration::from_secs(2);
/// How often the allocator is asked for its waste.
const MEASURE_PERIOD: Duration = Duration::from_millis(250);
/// After a pass that gained little, the next one waits this long, unless the waste grows.
const RETRY: Duration = Duration::from_secs(60);

/// Tells the node how much memory the process may have.
pub fn read_limit(node: &Node) {
    let (container, physical) = (memory::container_limit(), memory::total());
    node.set_memory_limit(MemoryLimit { container, physical, swap: memory::total_swap() });
}

/// `maxmemory` stays as it is, because a lower one would evict or refuse what fits today.
fn throttle_warning(maxmemory: u64, high: Option<u64>) -> Option<String> {
    let high = high.filter(|high| maxmemory == 0 || maxmemory >= *high)? >> 20;
    Some(format!(
        "maxmemory lets this process exceed its cgroup's memory.high (MemoryHigh) of {high} MB, where the kernel nearly stops it. Set maxmemory to {}mb or less, or use MemoryMax instead.",
        high * 3 / 4
    ))
}

/// The state between two rounds of the cron.
pub struct MemoryCron {
    container: Option<u64>,
    high: Option<u64>,
    limit_read: Instant,
    /// The version of the settings that `warning` is about.
    version: u64,
    warning: Option<String>,
    defragger: Defragger,
}

impl MemoryCron {
    /// For a node that [`read_limit`] has told its limit.
    pub fn new(node: &Node) -> MemoryCron {
        let budget = node.base.settings().memory;
        MemoryCron {
            container: budget.is_container.then_some(budget.hard),
            high: os::cgroup::memory_high(),
            limit_read: Instant::now(),
            version: 0,
            warning: None,
            defragger: Defragger { measured: Instant::now(), pass: None, fruitless: None },
        }
    }

    /// One round, after a sleep of `slept`. True while defragmentation runs.
    pub fn run(&mut self, node: &Node, slept: Duration, may_have_changed: bool) -> bool {
        self.follow_limit(node);
        let budget = node.base.settings().memory;
        if budget.hard > 0 && (may_have_changed || node.memory.is_near_hard_limit()) {
            if node.memory.is_near_hard_limit() {
                memory::purge();
            }
            node.memory.note_resident(memory::resident_anonymous());
        }
        node.memory.fit_buffers();
        node.check_memory();
        self.defragger.run(node, slept)
    }

    fn follow_limit(&mut self, node: &Node) {
        let high = self.high;
        if self.limit_read.elapsed() >= LIMIT_PERIOD {
            self.limit_read = Instant::now();
            self.high = os::cgroup::memory_high();
            let container = memory::container_limit();
            if std::mem::replace(&mut self.container, container) != container {
                read_limit(node);
            }
        }
        if std::mem::replace(&mut self.version, node.base.settings_version()) != self.version
            || high != self.high
        {
            let warnings = [
                node.memory.memory_warning(),
                throttle_warning(node.base.settings().memory.data, self.high),
            ];
            let warning =
                warnings.into_iter().flatten().reduce(|first, second| format!("{first} {second}"));
            if let Some(text) = warning.as_ref().filter(|_| warning != self.warning) {
                crate::log::write(WARNING, text);
            }
            self.warning = warning;
        }
    }
}

struct Defragger {
    measured: Instant,
    pass: Option<Pass>,
    /// When the last pass ended, and the waste then, if that has hardly changed. Deletions during a pass raise it.
    fruitless: Option<(Instant, u64)>,
}

/// One walk over all stripes.
struct Pass {
    stripe: usize,
    at: StripeDefrag,
    /// Bytes wasted when it began.
    waste: u64,
    /// Only the hard limit made it begin.
    is_forced: bool,
}

/// Bytes in use, and unused bytes in the same pages.
fn measure() -> (u64, u64) {
    let (allocated, active, _) = memory::of_allocator();
    (allocated, active.saturating_sub(allocated))
}

impl Defragger {
    fn run(&mut self, node: &Node, slept: Duration) -> bool {
        let is_enabled = node.base.settings().config.activedefrag;
        if (is_enabled || node.memory.is_near_hard_limit())
            && self.measured.elapsed() >= MEASURE_PERIOD
        {
            self.measured = Instant::now();
            self.plan(node, is_enabled);
        }
        let Some(pass) = &mut self.pass else { return false };
        let effort = node.memory.defrag.effort().min(75);
        if !(is_enabled || pass.is_forced) || pass.work(node, slept * effort / (100 - effort)) {
            self.end(node);
        }
        true
    }

    /// Begins a pass if that is due. As in Redis, the effort of a running pass only rises.
    fn plan(&mut self, node: &Node, is_enabled: bool) {
        let (allocated, waste) = measure();
        let effort = node.memory.defrag_effort(allocated, waste);
        self.fruitless
            .take_if(|(at, left)| at.elapsed() >= RETRY || waste.abs_diff(*left) > *left / 8);
        if effort <= node.memory.defrag.effort() || self.fruitless.is_some() {
            return;
        }
        node.memory.defrag.set_effort(effort, node.base.now().mono_us);
        self.pass.get_or_insert_with(|| {
            let text = format!("Starting active defrag: {waste} bytes wasted beside {allocated}");
            crate::log::write(VERBOSE, &text);
            memory::use_thread_cache(false);
            Pass { stripe: 0, at: StripeDefrag::default(), waste, is_forced: !is_enabled }
        });
    }

    fn end(&mut self, node: &Node) {
        let Some(pass) = self.pass.take() else { return };
        memory::use_thread_cache(true);
        memory::purge();
        let (_, waste) = measure();
        let is_whole = pass.stripe == node.keyspace.stripes();
        self.fruitless = (is_whole && waste.abs_diff(pass.waste) <= pass.waste / 8)
            .then(|| (Instant::now(), waste));
        node.memory.defrag.set_effort(0, node.base.now().mono_us);
        crate::log::write(VERBOSE, &format!("Active defrag done: {waste} bytes wasted"));
    }
}

impl Pass {
    /// Works for about `time`. True at the end of the pass.
    fn work(&mut self, node: &Node, time: Duration) -> bool {
        let blocks = node.base.settings().config.active_defrag_max_scan_fields.min(STEP_BLOCKS);
        let (begun, mut breaks) = (Instant::now(), Breaks::new());
        while self.stripe < node.keyspace.stripes() {
            let mut step = Defrag::new(&memory::is_in_sparse_slab, blocks as usize);
            let mut held = node.keyspace.hold(StripeMask::of(self.stripe));
            let is_done = held.stripe(self.stripe).defrag_step(&mut self.at, &mut step);
            held.hand_on();
            let [hits, misses] =
                [&mut self.at.key_hits, &mut self.at.key_misses].map(std::mem::take);
            node.memory.defrag.add([step.hits, step.misses, hits, misses]);
            if is_done {
                (self.stripe, self.at) = (self.stripe + 1, StripeDefrag::default());
            }
            if begun.elapsed() >= time {
                break;
            }
            breaks.take(node);
        }
        self.stripe == node.keyspace.stripes()
    }
}

#[cfg(test)]
mod tests {
    use super::throttle_warning;

    #[test]
    fn a_maxmemory_that_reaches_memory_high_gets_a_warning() {
        let high = Some(400 << 20);
        for maxmemory in [0, 400 << 20, 1 << 30] {
            assert!(throttle_warning(maxmemory, high).unwrap().contains("maxmemory to 300mb"));
        }
        assert_eq!(throttle_warning(300 << 20, high), None);
        assert_eq!(throttle_warning(0, None), None);
    }
}
