//! The other machines' clocks, and what this machine's data node does about a step of its own.

use group::controller::{ClockChoice, ClockStep};
use group::wire::{Id, Machine};
use runtime::log;
use server::clock::{Step, WallClock};
use std::collections::BTreeMap;

/// A slower reply says too little about the time.
const ROUND_TRIP_MS: u64 = 1000;

/// A clock that is never set, and goes on during a suspend.
pub fn boot_ms() -> u64 {
    os::sys::boottime_us() / 1000
}

/// A reading of another machine's wall clock. It stays valid when that machine fails, and when this one's clock is set.
#[derive(Clone, Copy)]
pub struct PeerClock {
    /// By [`boot_ms`].
    asked_ms: u64,
    told_ms: u64,
}

impl PeerClock {
    /// For a reply that has just arrived.
    pub fn read(asked_ms: u64, told_ms: u64) -> Option<PeerClock> {
        (boot_ms() - asked_ms <= ROUND_TRIP_MS).then_some(PeerClock { asked_ms, told_ms })
    }

    fn behind_ms(self) -> i64 {
        crate::unix_ms().wrapping_sub(self.told_ms).wrapping_sub(boot_ms() - self.asked_ms) as i64
    }
}

/// See the module's documentation.
#[derive(Default)]
pub struct Clocks {
    peers: BTreeMap<Id, PeerClock>,
    step: Option<(Step, ClockStep)>,
}

impl Clocks {
    pub fn note(&mut self, id: Id, clock: PeerClock) {
        self.peers.insert(id, clock);
    }

    /// How many seconds this machine's clock is ahead of each of these.
    pub fn ahead_of(&mut self, others: &[&Machine]) -> BTreeMap<Id, i64> {
        self.peers.retain(|id, _| others.iter().any(|it| it.id == *id));
        self.peers.iter().map(|(id, it)| (*id, it.behind_ms() / 1000)).collect()
    }

    /// Settles a step of the data node's clock, in a group of so many machines.
    pub fn guard(&mut self, clock: &WallClock, machines: usize) {
        clock.set_guarded(machines > 1);
        let (now, waiting) = (boot_ms(), clock.step());
        self.step.take_if(|(step, _)| waiting != Some(*step));
        let Some(step) = waiting else { return };
        let (_, open) = self.step.get_or_insert_with(|| (step, ClockStep::new(now, step.ahead_ms)));
        let readings = Vec::from_iter(self.peers.values().map(|it| (it.asked_ms, it.behind_ms())));
        let what = format!("This machine's clock has jumped by {:+} s.", step.ahead_ms / 1000);
        match open.choose(now, machines, &readings) {
            Some(ClockChoice::Accept) => {
                clock.accept(step);
                log::notice(&format!("{what} Keys now expire by the new time."));
            }
            Some(ClockChoice::Keep) => log::warning(&format!(
                "{what} Other machines still have the former time, so keys expire by that time."
            )),
            None => {}
        }
    }
}
