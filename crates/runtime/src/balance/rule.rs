//! How many workers serve connections.
//!
//! More workers than cores that are free do harm: requests are answered in smaller batches, and the
//! workers take cores from those who wait for the answers (redis-benchmark and a server with two
//! threads on two cores are 5 to 25 % slower than with one). So while workers have to wait for
//! cores, or are half idle on a busy machine, only as many serve as their work needs: that follows from the time that they run, which
//! is a steadier figure than requests per second. Whether more would help shows only when those
//! that serve have no idle moment left, and the machine has. Then it is tried, and kept if more requests
//! are served. A neighbour's noise can look like a gain, so both numbers take turns until one of them has
//! clearly won. While cores are free, busy workers get help without a trial.

/// Time between two looks, ms.
pub const WINDOW_MS: u64 = 100;

/// Windows whose mean is judged.
const MEAN_OF: usize = 2;
/// Below so many busy cores nothing is judged.
const QUIET_CORES: f64 = 0.3;
/// Share of its time that a thread which wants to run waits for a core, from which on cores are
/// said to be short.
const SHORT_OF_CORES: f64 = 0.15;
/// The same where one window is enough to say so.
const CLEARLY_SHORT: f64 = 0.3;
/// Share of its time below which a worker is woken for nearly every request. It takes a core from a client then without
/// waiting for it, since the scheduler prefers threads that sleep.
const HALF_IDLE: f64 = 0.6;
/// Work of spread workers that one alone can do: it answers larger batches, which cost less.
const WORK_OF_ONE: f64 = 1.4;
/// Share of its time that a worker without an idle moment runs or waits for a core.
const SATURATED: f64 = 0.95;
/// The same under `appendfsync always`, where even such a worker has all its clients at the gate now and then.
const SATURATED_WITH_SYNCS: f64 = 0.85;
/// Idle time of the machine for each core that the workers keep busy, below which more workers could
/// only take cores from their clients.
const WORTH_A_TRIAL: f64 = 0.15;
/// Idle cores below which there is no trial either.
const IDLE_CORES_MIN: f64 = 0.5;
/// What more workers have to gain to be kept: sharing cores costs CPU and tail latency.
const GAIN: f64 = 1.08;
/// Sum of the gains and losses found in a trial, as logarithms, that ends it.
const CLEAR: f64 = 0.12;
/// Comparisons after which a trial ends anyway.
const COMPARISONS: u32 = 6;
/// A rate that differs by this factor is another load: what was found for the old one is void.
const OTHER_LOAD: f64 = 1.7;
/// Shortest and longest time for which the outcome of a trial counts, ms.
const HOLD_MS: (u64, u64) = (5_000, 60_000);

/// Share of their time from which workers get help from free cores. The work is never spread evenly.
const NEAR_SATURATED: f64 = 0.8;
/// Share of its time that a core is idle, from which it counts as free.
const FREE_CORE: f64 = 0.9;
/// Share of their time up to which half of the workers take over from all. Merged work costs less, so they stay below the former.
const COMFORTABLE: f64 = 0.7;
/// For how long that must hold, ms.
const SHRINK_AFTER_MS: u64 = 1000;

/// How many threads serve a light load while cores are free.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Policy {
    /// All of them. That suits threads which answer their clients without waking each other.
    All,
    /// As few as can do the work. Otherwise each batch of requests would wake many threads, and each commit would again.
    Fewest,
}

/// What the workers did since the last look.
#[derive(Clone, Copy, Debug, Default)]
pub struct Window {
    /// Requests in a second.
    pub rate: f64,
    /// Cores that they kept busy.
    pub busy: f64,
    /// Share of the time in which they wanted to run and had to wait for a core, 0 to 1.
    pub waited: f64,
    /// Cores of the machine that nobody used.
    pub idle: f64,
    /// Replies waited for syncs of the append-only file.
    pub has_syncs: bool,
}

/// More workers are being tried.
#[derive(Clone, Copy, Debug)]
struct Trial {
    /// How many served before, and how many are tried.
    from: usize,
    to: usize,
    /// Rate when the other number served last.
    other_rate: f64,
    comparisons: u32,
    /// Sum of the logarithms of what `to` gained, less what it has to gain.
    score: f64,
}

/// Finds how many workers to use.
#[derive(Debug)]
pub struct Balancer {
    policy: Policy,
    /// When half of those that serve were last too few.
    needed_at: u64,
    workers: usize,
    active: usize,
    trial: Option<Trial>,
    /// The last windows with the present number; the first one, in which connections move, is not
    /// among them.
    recent: Vec<Window>,
    moving: bool,
    /// Rate of the load that the last trial was made with.
    tried_at: f64,
    /// More workers did not help: not tried again before this.
    no_more_until: u64,
    /// They did: not taken back before this.
    no_less_until: u64,
    hold_ms: u64,
}

impl Balancer {
    /// How many workers are to serve.
    pub fn active(&self) -> usize {
        self.active
    }

    /// For so many workers.
    pub fn new(workers: usize, policy: Policy) -> Balancer {
        Balancer {
            policy,
            needed_at: 0,
            workers,
            active: if policy == Policy::All { workers } else { 1 },
            trial: None,
            recent: Vec::with_capacity(MEAN_OF),
            moving: false,
            tried_at: 0.0,
            no_more_until: 0,
            no_less_until: 0,
            hold_ms: HOLD_MS.0,
        }
    }

    /// Changes the policy to [`Policy::Fewest`].
    pub fn prefer_fewest(&mut self) {
        self.policy = Policy::Fewest;
    }

    /// Takes in one window that ended at `now` (monotonic ms); returns how many workers are to serve.
    pub fn step(&mut self, now: u64, window: Window) -> usize {
        if window.busy < QUIET_CORES {
            // A load that ends during a trial leaves nothing to compare with.
            if let Some(trial) = self.trial.take() {
                self.active = trial.from;
            }
            self.recent.clear();
        } else if !std::mem::take(&mut self.moving) {
            if self.recent.len() == MEAN_OF {
                self.recent.remove(0);
            }
            self.recent.push(window);
            let is_clear = self.trial.is_none() && window.waited > CLEARLY_SHORT;
            if is_clear || self.recent.len() == MEAN_OF {
                self.look(now);
            }
        }
        if self.policy == Policy::Fewest {
            self.shrink(now, window.busy);
        }
        self.active
    }

    fn shrink(&mut self, now: u64, busy: f64) {
        let half = self.active.div_ceil(2);
        if half == self.active || self.trial.is_some() || busy > COMFORTABLE * half as f64 {
            self.needed_at = now;
        } else if now >= self.needed_at + SHRINK_AFTER_MS {
            self.serve_with(((busy / COMFORTABLE).ceil() as usize).clamp(1, half));
            self.needed_at = now;
        }
    }

    fn look(&mut self, now: u64) {
        let windows = self.recent.len() as f64;
        let mean = |of: fn(&Window) -> f64| self.recent.iter().map(of).sum::<f64>() / windows;
        let (rate, busy, waited) = (mean(|w| w.rate), mean(|w| w.busy), mean(|w| w.waited));
        if let Some(trial) = self.trial.take() {
            return self.compare(now, trial, rate);
        }
        if rate > self.tried_at * OTHER_LOAD || rate * OTHER_LOAD < self.tried_at {
            (self.no_more_until, self.no_less_until) = (now, now);
            self.hold_ms = HOLD_MS.0;
        }
        let needed = (busy / WORK_OF_ONE).ceil() as usize;
        let wanted = busy / (1.0 - waited.min(0.99));
        let has_syncs = self.recent.iter().all(|window| window.has_syncs);
        let saturated = if has_syncs { SATURATED_WITH_SYNCS } else { SATURATED };
        let idle = mean(|w| w.idle);
        let with_free_cores =
            (self.active + ((idle / FREE_CORE) as usize).min(self.active)).min(self.workers);
        let is_crowded = idle < IDLE_CORES_MIN && busy < HALF_IDLE * self.active as f64;
        if (waited > SHORT_OF_CORES || is_crowded)
            && needed < self.active
            && now >= self.no_less_until
        {
            self.serve_with(needed.max(1));
        } else if busy > NEAR_SATURATED * self.active as f64
            && waited <= SHORT_OF_CORES
            && with_free_cores > self.active
        {
            self.serve_with(with_free_cores);
        } else if wanted > saturated * self.active as f64
            && self.active < self.workers
            && idle > (WORTH_A_TRIAL * busy).max(IDLE_CORES_MIN)
            && now >= self.no_more_until
        {
            let to = (self.active * 2).min(self.workers);
            let trial =
                Trial { from: self.active, to, other_rate: rate, comparisons: 0, score: 0.0 };
            self.trial = Some(trial);
            self.serve_with(to);
        }
    }

    /// Both numbers have served, one after the other.
    fn compare(&mut self, now: u64, mut trial: Trial, rate: f64) {
        let gain =
            if self.active == trial.to { rate / trial.other_rate } else { trial.other_rate / rate };
        trial.comparisons += 1;
        trial.score += (gain / GAIN).ln();
        trial.other_rate = rate;
        if trial.score.abs() < CLEAR && trial.comparisons < COMPARISONS {
            self.serve_with(trial.from + trial.to - self.active);
            self.trial = Some(trial);
            return;
        }
        self.tried_at = rate;
        let hold_until = now + self.hold_ms;
        self.hold_ms = (self.hold_ms * 2).min(HOLD_MS.1);
        let best = if trial.score > 0.0 {
            self.no_less_until = hold_until;
            trial.to
        } else {
            self.no_more_until = hold_until;
            trial.from
        };
        if best != self.active {
            self.serve_with(best);
        }
    }

    fn serve_with(&mut self, workers: usize) {
        self.active = workers;
        self.moving = true;
        self.recent.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use stdx::Prng;

    /// Steps through `windows` of a machine; returns how often each number of workers served, and the
    /// mean rate.
    fn drive(
        balancer: &mut Balancer,
        start: u64,
        windows: u64,
        mut machine: impl FnMut(usize) -> Window,
    ) -> (Vec<u64>, f64) {
        let mut active = balancer.active;
        let (mut seen, mut rates) = (vec![0; balancer.workers + 1], 0.0);
        for at in 0..windows {
            seen[active] += 1;
            let window = machine(active);
            rates += window.rate;
            active = balancer.step(start + at * WINDOW_MS, window);
        }
        (seen, rates / windows as f64)
    }

    /// Two cores for a client of one thread and the workers. A request costs the client and a worker
    /// so many microseconds; spread over two workers it costs either a fifth more.
    fn two_cores(client_us: f64, worker_us: f64, active: usize) -> Window {
        let dearer = if active == 1 { 1.0 } else { 1.2 };
        let (client_us, worker_us) = (client_us * dearer, worker_us * dearer);
        let rate =
            (1.0 / client_us).min(active as f64 / worker_us).min(2.0 / (client_us + worker_us));
        let waited = if active == 1 { 0.03 } else { 0.3 };
        let idle = 2.0 - rate * (client_us + worker_us);
        Window { rate: rate * 1e6, busy: rate * worker_us, waited, idle, has_syncs: false }
    }

    /// A load that needs so many cores of one worker. Each further worker makes it dearer, up to 3.5 times with 16.
    fn free_machine(cores: usize, demand: f64, active: usize) -> Window {
        let cost = 1.0 + (active as f64 - 1.0) / (6.0 * demand.max(1.0).powi(2));
        let busy = (demand * cost).min(active as f64);
        Window {
            rate: 1e5 * busy / cost,
            busy,
            waited: 0.01,
            idle: cores as f64 - busy,
            has_syncs: false,
        }
    }

    #[test]
    fn the_fewest_workers_follow_the_load_on_any_machine() {
        for cores in 2..=64 {
            let (mut balancer, mut now) = (Balancer::new(cores, Policy::Fewest), 0);
            let mut run = |demand: f64, windows: u64| {
                let (seen, rate) = drive(&mut balancer, now, windows, |active| {
                    free_machine(cores, demand, active)
                });
                now += windows * WINDOW_MS;
                (seen.iter().filter(|count| **count > 0).count(), balancer.active, rate / 1e5)
            };
            for light in [0.0, 0.1, 0.5] {
                assert!(matches!(run(light, 100), (1, 1, _)), "{cores} cores");
                assert!(
                    run(1.5, 9).1 > 1,
                    "a saturated worker gets help within a second, on {cores} cores"
                );
                let heavy = cores as f64 * 0.8;
                run(heavy, 40);
                let (counts, _, served) = run(heavy, 100);
                assert!(counts == 1 && served > 0.99 * heavy, "{cores} cores serve {served}");
                assert_eq!(run(light, 60).1, 1, "{cores} cores");
            }
        }
    }

    #[test]
    fn two_workers_never_serve_less_than_one() {
        let mut random = Prng::new(1);
        let mut noise = || 0.9 + random.below(200) as f64 / 1000.0;
        for (client_us, worker_us) in
            [(13.0, 9.0), (10.0, 9.0), (9.0, 9.0), (8.0, 9.0), (5.0, 9.0), (1.0, 1.0), (0.4, 1.2)]
        {
            let (one, two) =
                (two_cores(client_us, worker_us, 1), two_cores(client_us, worker_us, 2));
            let (seen, rate) = drive(&mut Balancer::new(2, Policy::All), 0, 600, |active| {
                let window = two_cores(client_us, worker_us, active);
                Window { rate: window.rate * noise(), busy: window.busy * noise(), ..window }
            });
            let best = one.rate.max(two.rate);
            assert!(rate > 0.97 * one.rate, "{client_us}, {worker_us}: {seen:?}, {rate} of {best}");
            assert!(rate > 0.9 * best, "{client_us}, {worker_us}: {seen:?}, {rate} of {best}");
        }
    }

    /// A neighbour takes up to a third of the machine, for half a second at a time.
    #[test]
    fn a_neighbours_noise_is_not_taken_for_a_gain() {
        let (mut random, mut left, mut noise) = (Prng::new(1), 0, 1.0);
        let (seen, _) = drive(&mut Balancer::new(2, Policy::All), 0, 20_000, |active| {
            if left == 0 {
                (left, noise) = (5, 0.67 + random.below(330) as f64 / 1000.0);
            }
            left -= 1;
            // Two cost a fifth more, but one has no idle moment and the machine seems to: it is tried
            // again and again.
            let window = two_cores(9.0, 9.0, active);
            Window { rate: window.rate * noise, idle: 0.6, ..window }
        });
        assert!(seen[2] < seen[1] / 20, "{seen:?}");
    }

    #[test]
    fn workers_that_are_in_the_way_get_nothing_soon() {
        let (seen, _) = drive(&mut Balancer::new(2, Policy::All), 0, 600, |active| {
            two_cores(13.0, 9.0, active)
        });
        assert_eq!(seen, [0, 598, 2]);
    }

    #[test]
    fn half_idle_workers_are_merged_only_on_a_busy_machine() {
        for (idle, serving) in [(0.2, 1), (4.0, 2)] {
            let window = Window { rate: 25e3, busy: 0.9, waited: 0.05, idle, has_syncs: false };
            let (seen, _) = drive(&mut Balancer::new(2, Policy::All), 0, 600, |_| window);
            assert!(seen[serving] >= 598, "{seen:?}");
        }
    }

    #[test]
    fn a_machine_without_an_idle_moment_is_not_tried_with_more() {
        let mut balancer = Balancer::new(2, Policy::All);
        drive(&mut balancer, 0, 10, |active| two_cores(9.0, 9.0, active));
        let (seen, _) = drive(&mut balancer, 1000, 6000, |active| two_cores(9.0, 9.0, active));
        assert_eq!(seen, [0, 6000, 0]);
    }

    #[test]
    fn free_cores_are_used_and_nothing_is_tried() {
        let (seen, _) = drive(&mut Balancer::new(8, Policy::All), 0, 600, |active| Window {
            rate: 100_000.0 * active as f64,
            busy: active as f64,
            waited: 0.01,
            idle: (8 - active) as f64,
            has_syncs: false,
        });
        assert_eq!(seen[8], 600);
    }

    #[test]
    fn cores_that_become_free_are_used() {
        let mut balancer = Balancer::new(8, Policy::All);
        drive(&mut balancer, 0, 100, |active| two_cores(13.0, 9.0, active));
        assert_eq!(balancer.active, 1);
        drive(&mut balancer, 10_000, 50, |active| Window {
            rate: 200_000.0 * active as f64,
            busy: active as f64,
            waited: 0.01,
            idle: (8 - active) as f64,
            has_syncs: false,
        });
        assert_eq!(balancer.active, 8);
    }

    #[test]
    fn a_worker_that_rests_only_for_syncs_gets_help() {
        for has_syncs in [false, true] {
            let (seen, _) =
                drive(&mut Balancer::new(2, Policy::All), 0, 600, |active| match active {
                    1 => Window { rate: 520e3, busy: 0.89, waited: 0.01, idle: 0.6, has_syncs },
                    _ => Window { rate: 600e3, busy: 1.12, waited: 0.33, idle: 0.3, has_syncs },
                });
            assert!(seen[1 + usize::from(has_syncs)] > 500, "{seen:?}");
        }
    }

    #[test]
    fn another_load_is_judged_anew_at_once() {
        let mut balancer = Balancer::new(2, Policy::All);
        for start in [0, 40_000, 80_000] {
            let (seen, _) = drive(&mut balancer, start, 200, |active| two_cores(13.0, 9.0, active));
            assert!(seen[1] > 190, "{seen:?}");
            let (seen, _) =
                drive(&mut balancer, start + 20_000, 200, |active| two_cores(0.4, 1.2, active));
            assert!(seen[2] > 190, "{seen:?}");
        }
    }

    #[test]
    fn a_load_that_ends_during_a_trial_changes_nothing() {
        let mut balancer = Balancer::new(4, Policy::All);
        balancer.active = 1;
        let mut now = 0;
        while balancer.trial.is_none() {
            balancer.step(now, two_cores(3.0, 9.0, 1));
            now += WINDOW_MS;
        }
        assert_eq!(balancer.active, 2);
        assert_eq!(balancer.step(now, Window::default()), 1);
    }

    #[test]
    fn many_workers_go_down_to_what_the_machine_has() {
        let mut balancer = Balancer::new(8, Policy::All);
        drive(&mut balancer, 0, 100, |active| {
            let over = active.saturating_sub(2) as f64;
            Window {
                rate: 300_000.0 - 40_000.0 * over,
                busy: active.min(2) as f64,
                waited: if over > 0.0 { 0.4 } else { 0.05 },
                idle: 2_usize.saturating_sub(active) as f64,
                has_syncs: false,
            }
        });
        assert_eq!(balancer.active, 2);
    }
}
