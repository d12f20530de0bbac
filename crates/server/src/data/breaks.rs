//! Short breaks in long work, so that clients get the cores meanwhile.

use node::Node;
use os::thread::{sleep, yield_now};
use os::time::{Duration, Instant};

/// Work between two moments at which others may have the core; less than the scheduler's own slice.
const SLICE: Duration = Duration::from_micros(500);
/// How long it leaves the core to others then, while clients are served.
const PAUSE: Duration = Duration::from_micros(100);
/// The same for work that only goes on where a core is free.
const LONG_PAUSE: Duration = Duration::from_millis(10);

/// How often somebody who waits on purpose looks whether he still has to.
const DELAY_SLICE: Duration = Duration::from_millis(10);

/// Waits as long as `key-load-delay` says, behind the key or command number `count`: so many microseconds, or, where it
/// is negative, one microsecond behind one of so many. A change of the directive ends the wait. True if it is set.
/// Source: redis 7.0 `debug.c:debugDelay`.
pub fn delay_load(node: &Node, count: u64) -> bool {
    let delay = node.base.settings().config.key_load_delay;
    if delay == 0 {
        return false;
    }
    let size = u64::from(delay.unsigned_abs());
    let usec = if delay > 0 { size } else { u64::from(count.is_multiple_of(size)) };
    let (begun, whole) = (Instant::now(), Duration::from_micros(usec));
    while let Some(left) = whole.checked_sub(begun.elapsed())
        && node.base.settings().config.key_load_delay == delay
    {
        sleep(left.min(DELAY_SLICE));
    }
    true
}

/// What one thread remembers of them. They are for threads that take stripes, where a lower priority would do
/// harm: workers wait for a stripe that is held by who waits for a core.
pub struct Breaks {
    fresh: Instant,
    last_served: u64,
    pause: Duration,
}

impl Breaks {
    /// For work that begins now.
    pub(crate) fn new() -> Breaks {
        Breaks { fresh: Instant::now(), last_served: 0, pause: PAUSE }
    }

    /// For work that somebody else does, too: while clients are served it hardly goes on.
    pub fn on_spare_cores() -> Breaks {
        Breaks { pause: LONG_PAUSE, ..Breaks::new() }
    }

    /// To be called between two pieces of work, without a stripe in hand.
    pub fn take(&mut self, node: &Node) {
        if self.fresh.elapsed() <= SLICE {
            return;
        }
        let served = node.base.stats.total_commands();
        if served == self.last_served {
            yield_now();
        } else {
            sleep(self.pause);
        }
        (self.last_served, self.fresh) = (served, Instant::now());
    }
}
