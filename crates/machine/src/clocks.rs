//! The other machines' clocks, and what this machine's data node does about its own: at the start, and after a step.

use group::controller::{ClockChoice, ClockStart, ClockStep};
use group::wire::{Id, Machine, Saved};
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
    /// It is in the other site. Such readings are rare, so they only warn.
    is_distant: bool,
}

impl PeerClock {
    /// For a reply that has just arrived.
    pub fn read(asked_ms: u64, told_ms: u64, is_distant: bool) -> Option<PeerClock> {
        let clock = PeerClock { asked_ms, told_ms, is_distant };
        (boot_ms() - asked_ms <= ROUND_TRIP_MS).then_some(clock)
    }

    fn behind_ms(self) -> i64 {
        crate::unix_ms().wrapping_sub(self.told_ms).wrapping_sub(boot_ms() - self.asked_ms) as i64
    }
}

fn local(peers: &BTreeMap<Id, PeerClock>) -> impl Iterator<Item = &PeerClock> {
    peers.values().filter(|it| !it.is_distant)
}

/// See the module's documentation.
pub struct Clocks {
    peers: BTreeMap<Id, PeerClock>,
    /// Present until the first comparison, with the Unix time of this machine's previous start.
    start: Option<(ClockStart, u64)>,
    step: Option<(Step, ClockStep)>,
}

impl Clocks {
    pub fn new(saved: &Saved) -> Clocks {
        let entry = saved.roster.as_ref().and_then(|it| it.machines.get(&saved.id));
        let start = Some((ClockStart::default(), entry.map_or(0, |it| it.started)));
        Clocks { peers: BTreeMap::new(), start, step: None }
    }

    pub fn is_compared(&self) -> bool {
        self.start.is_none()
    }

    pub fn note(&mut self, id: Id, clock: PeerClock) {
        self.peers.insert(id, clock);
    }

    /// How many seconds this machine's clock is ahead of each of these.
    pub fn ahead_of(&mut self, others: &[&Machine]) -> BTreeMap<Id, i64> {
        self.peers.retain(|id, _| others.iter().any(|it| it.id == *id));
        self.peers.iter().map(|(id, it)| (*id, it.behind_ms() / 1000)).collect()
    }

    /// Tends the data node's clock, in a site of so many machines. Returns [`Clocks::is_compared`].
    pub fn guard(&mut self, clock: &WallClock, machines: usize) -> bool {
        clock.set_guarded(machines > 1);
        if machines > 1 {
            self.compare(clock);
        }
        self.settle_step(clock, machines);
        self.is_compared()
    }

    fn compare(&mut self, clock: &WallClock) {
        let Some((start, started_ms)) = &mut self.start else { return };
        let readings = Vec::from_iter(local(&self.peers).map(|it| it.behind_ms()));
        let since_start_ms = crate::unix_ms().wrapping_sub(*started_ms) as i64;
        let Some(ahead_ms) = start.choose(boot_ms(), &readings, since_start_ms) else { return };
        self.start = None;
        if ahead_ms != 0 {
            self.step = Some((clock.hold_back(ahead_ms), ClockStep::kept(boot_ms(), ahead_ms)));
            log::warning(&format!(
                "This machine's clock differs by {:+} s from another machine's, so keys expire by that machine's time.",
                ahead_ms / 1000
            ));
        }
    }

    fn settle_step(&mut self, clock: &WallClock, machines: usize) {
        let (now, waiting) = (boot_ms(), clock.step());
        self.step.take_if(|(step, _)| waiting != Some(*step));
        let Some(step) = waiting else { return };
        let (_, open) = self.step.get_or_insert_with(|| (step, ClockStep::new(now, step.ahead_ms)));
        let readings = Vec::from_iter(local(&self.peers).map(|it| (it.asked_ms, it.behind_ms())));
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
