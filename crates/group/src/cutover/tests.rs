//! Machines and a model of the source, with late messages, lost replies, crashes and repeated attempts.

use super::*;
use std::collections::BTreeMap;
use stdx::Prng;

#[derive(Default)]
struct Source {
    /// The machines' copies have drifted from it.
    differs: bool,
    run: u64,
    offset: u64,
    paused_until: MonoMs,
    fence: Option<u64>,
    /// For each ticket, the last write that was acknowledged before its fence.
    frozen: BTreeMap<u64, Position>,
}

impl Source {
    fn position(&self) -> Position {
        Position { replid: self.run.to_string(), offset: self.offset }
    }

    fn run(&mut self, now: MonoMs, task: Task, attempt: &Attempt) -> Result<Done, String> {
        let is_ours = attempt.run_id == self.run.to_string()
            && self.fence.is_none_or(|it| it == attempt.ticket);
        match task {
            Task::Undo if is_ours => (self.fence, self.paused_until) = (None, now),
            Task::Undo | Task::ConfirmGone => {}
            _ if !is_ours => return Err("another process".into()),
            Task::Pause => self.paused_until = now + TIMEOUT_MS,
            Task::Fence => {
                (self.fence, self.paused_until) = (Some(attempt.ticket), now);
                self.frozen.insert(attempt.ticket, self.position());
            }
            Task::Prepare | Task::Compare | Task::Flush => {}
        }
        let refusal = (task == Task::Compare && self.differs).then(|| "a key differs".into());
        Ok(Done { position: self.position(), refusal, ..Done::default() })
    }
}

#[derive(Default)]
struct Machine {
    attempt: Option<Attempt>,
    cutover: Option<(u64, Cutover)>,
    tasks: Vec<(Task, Attempt)>,
    memory: Position,
    disk: Position,
    /// The process of the source that it is linked to.
    link: Option<u64>,
    down_until: MonoMs,
    is_complete: bool,
}

struct Model {
    now: MonoMs,
    prng: Prng,
    source: Source,
    machines: Vec<Machine>,
    promoted: Option<Attempt>,
    /// The chance that a task's reply is lost.
    loss_percent: u64,
}

impl Model {
    fn new(seed: u64, count: usize) -> Model {
        let machines =
            (0..count).map(|_| Machine { link: Some(0), ..Machine::default() }).collect();
        let (prng, source) = (Prng::new(seed), Source::default());
        Model { now: MonoMs(0), prng, source, machines, promoted: None, loss_percent: 0 }
    }

    fn any(&mut self) -> usize {
        self.prng.below(self.machines.len() as u64) as usize
    }

    fn up(&self) -> Vec<Id> {
        (0..self.machines.len() as u64)
            .filter(|id| self.machines[*id as usize].down_until <= self.now)
            .collect()
    }

    fn is_following(machine: &Machine) -> bool {
        machine.attempt.as_ref().is_none_or(|attempt| {
            machine
                .cutover
                .as_ref()
                .is_some_and(|it| it.0 == attempt.ticket && it.1.route(attempt) == Route::Source)
        })
    }

    fn request(&mut self, at: usize) {
        if self.machines.iter().all(Model::is_following) {
            let attempt = Attempt {
                serial: self.machines[at].attempt.as_ref().map_or(1, |it| it.serial + 1),
                ticket: self.prng.next_u64(),
                run_id: self.source.run.to_string(),
                marks: (0..self.machines.len() as u64).map(|id| (id, Mark::Asked)).collect(),
                first: (0, at as u64),
                ..Attempt::default()
            };
            attempt.merge_into(&mut self.machines[at].attempt);
        }
    }

    fn crash(&mut self, at: usize, for_ms: u64) {
        let Machine { attempt, disk, .. } = std::mem::take(&mut self.machines[at]);
        let (memory, down_until) = (disk.clone(), self.now + for_ms);
        self.machines[at] = Machine { attempt, memory, disk, down_until, ..Machine::default() };
    }

    fn restart_source(&mut self) {
        let Source { run, frozen, .. } = std::mem::take(&mut self.source);
        self.source = Source { run: run + 1, frozen, ..Source::default() };
    }

    fn step(&mut self) {
        self.now = self.now + 10;
        self.source.offset +=
            u64::from(self.source.fence.is_none() && self.now >= self.source.paused_until);
        let (at, other, up) = (self.any(), self.any(), self.up());
        if !up.contains(&(at as u64)) {
            return;
        }
        let theirs = self.machines[other].attempt.clone().filter(|_| up.contains(&(other as u64)));
        let (machine, source) = (&mut self.machines[at], &mut self.source);
        theirs.iter().for_each(|it| _ = it.merge_into(&mut machine.attempt));
        if Model::is_following(machine) && source.fence.is_none() {
            machine.link = Some(source.run);
        }
        if machine.link == Some(source.run) && self.prng.chance(60) {
            machine.memory = source.position();
        }
        if !machine.tasks.is_empty() && self.prng.chance(60) {
            let (task, attempt) = machine.tasks.remove(0);
            let mut result = source.run(self.now, task, &attempt);
            if task == Task::Flush {
                machine.disk = machine.memory.clone();
                result = Ok(Done { position: machine.disk.clone(), ..Done::default() });
            } else if self.prng.chance(self.loss_percent) {
                result = Err("no answer".into());
            }
            if let Some((_, cutover)) = machine.cutover.as_mut().filter(|it| it.0 == attempt.ticket)
            {
                cutover.finish(task, result);
            }
        }
        self.decide(at, up);
        if let Some(attempt) = &self.promoted {
            let has_restarted = attempt.run_id != self.source.run.to_string();
            assert!(
                has_restarted || self.source.fence == Some(attempt.ticket),
                "both sides are writable"
            );
            assert!(!self.machines.iter().any(Model::is_following), "a router leads to the source");
        }
    }

    fn decide(&mut self, at: usize, heard: Vec<Id>) {
        let complete =
            heard.iter().copied().filter(|id| self.machines[*id as usize].is_complete).collect();
        let machine = &mut self.machines[at];
        let Some(attempt) = &mut machine.attempt else { return };
        machine.cutover.take_if(|it| it.0 != attempt.ticket);
        let (_, cutover) =
            machine.cutover.get_or_insert((attempt.ticket, Cutover::new(self.now, at as u64)));
        let facts = Facts {
            copies: self.promoted.as_ref().map(|_| heard.len()),
            heard,
            complete,
            have_others_arrived: true,
            position: Some(machine.memory.clone()),
            incarnation: 0,
            is_linked: machine.link == Some(self.source.run),
            settled: Some(cutover.route(attempt)),
            is_established: self.promoted.is_some(),
        };
        machine.is_complete = cutover.is_complete(attempt, &facts);
        if machine.is_complete && attempt.first.1 == at as u64 {
            assert_eq!(machine.memory, self.source.frozen[&attempt.ticket], "a write is lost");
            self.promoted = Some(attempt.clone());
        }
        let task = cutover.step(self.now, attempt, &facts);
        machine.tasks.extend(task.map(|task| (task, attempt.clone())));
    }

    fn run_until(&mut self, is_done: impl Fn(&Model) -> bool) -> bool {
        (0..5000).any(|_| {
            self.step();
            is_done(self)
        })
    }

    fn is_over(&self) -> bool {
        self.up()
            .iter()
            .all(|id| self.machines[*id as usize].attempt.as_ref().is_some_and(|it| it.is_over))
    }

    fn is_back(&self) -> bool {
        self.up().iter().all(|id| Model::is_following(&self.machines[*id as usize]))
    }
}

#[test]
fn no_faults_break_the_invariants_and_the_next_attempt_succeeds() {
    let mut repeated = 0;
    for seed in 0..200 {
        let mut model = Model::new(seed, [1, 2, 3, 3, 3, 4, 5][seed as usize % 7]);
        model.loss_percent = 10;
        model.request(0);
        for _ in 0..model.prng.between(1, 3) {
            (0..model.prng.below(20 * model.machines.len() as u64)).for_each(|_| model.step());
            let (at, for_ms) = (model.any(), model.prng.below(3000));
            if model.prng.chance(25) { model.restart_source() } else { model.crash(at, for_ms) }
        }
        model.loss_percent = 0;
        (0..400).for_each(|_| model.step());
        assert!(model.run_until(|it| it.is_over() || it.is_back()), "seed {seed}");
        if !model.is_over() {
            assert_eq!(model.source.fence, None, "seed {seed}");
            (0..100).for_each(|_| model.step());
            model.request(0);
            assert!(model.run_until(Model::is_over), "seed {seed}");
            repeated += 1;
        }
    }
    assert!((20..180).contains(&repeated), "{repeated}");
}

#[test]
fn a_difference_ends_the_pause_at_once_and_without_a_fence() {
    for seed in 0..50 {
        let mut model = Model::new(seed, 1 + seed as usize % 3);
        model.source.differs = true;
        model.request(0);
        assert!(model.run_until(Model::is_back), "seed {seed}");
        assert!(model.source.frozen.is_empty() && model.now < MonoMs(TIMEOUT_MS), "seed {seed}");
    }
}

#[test]
fn two_of_three_decide_whenever_the_third_is_lost() {
    for seed in 0..150 {
        let mut model = Model::new(seed, 3);
        model.request(0);
        (0..seed / 2).for_each(|_| model.step());
        model.crash(seed as usize % 2, u64::from(u32::MAX));
        assert!(
            model.run_until(|it| it.is_over() || (it.is_back() && it.source.fence.is_none())),
            "seed {seed}"
        );
    }
}

#[test]
fn a_source_that_returns_empty_after_the_fence_stops_nothing() {
    for seed in 0..100 {
        let mut model = Model::new(seed, 3);
        model.request(0);
        assert!(model.run_until(|it| it.source.fence.is_some()));
        model.restart_source();
        assert!(model.run_until(Model::is_over), "seed {seed}");
    }
}

#[test]
fn a_machine_that_has_lost_its_data_since_its_vote_is_not_complete() {
    let at = |replid: &str, offset| Some(Position { replid: replid.into(), offset });
    for (end, own, is_complete) in [
        (9, at("s", 9), true),
        (9, at("s", 8), false),
        (0, at("s", 0), true),
        (0, at("new", 0), false),
    ] {
        let mut attempt =
            Attempt { marks: [(1, Mark::Commit)].into(), end: at("s", end), ..Attempt::default() };
        let (mut cutover, facts) =
            (Cutover::new(MonoMs(0), 1), Facts { position: own, ..Facts::default() });
        cutover.step(MonoMs(0), &mut attempt, &facts);
        assert_eq!(cutover.is_complete(&attempt, &facts), is_complete, "{facts:?}");
        assert!(!cutover.is_complete(&attempt, &Facts { incarnation: 1, ..facts }));
    }
}

#[test]
fn a_takeover_needs_every_voter_to_miss_the_source() {
    for reacher in [None, Some(3)] {
        let marks = [1, 2, 3].map(|id| (id, Mark::Asked)).into();
        let mut attempt = Attempt { marks, first: (0, 2), is_takeover: true, ..Attempt::default() };
        let facts =
            Facts { heard: vec![1, 2, 3], position: Some(Position::default()), ..Facts::default() };
        let parts = [1, 2, 3].map(|id| {
            let mut part = Cutover::new(MonoMs(0), id);
            assert_eq!((part.route(&attempt), attempt.is_committed()), (Route::Leaving, false));
            assert_eq!(part.step(MonoMs(0), &mut attempt, &facts), Some(Task::ConfirmGone));
            part.finish(
                Task::ConfirmGone,
                if reacher == Some(id) { Err("It answers.".into()) } else { Ok(Done::default()) },
            );
            assert_eq!(part.step(MonoMs(0), &mut attempt, &facts), None);
            part
        });
        assert_eq!(parts[0].route(&attempt) == Route::Source, reacher.is_some());
        assert_eq!(
            parts.map(|it| it.is_complete(&attempt, &facts)),
            [false, reacher.is_none(), false]
        );
    }
}
