//! A term against a scripted master and store.

use anyhow::anyhow;

use super::*;
use crate::archive::Snapshot;
use crate::follow::recorder::Sample;
use crate::follow::source::{Facts, Synced};
use crate::follow::tests::{at, layout, options, resp};

#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Store {
    #[default]
    Works,
    /// It takes only indexes.
    NearlyFull,
    LosesReplies,
    HasOtherWriter,
}

#[derive(Default)]
struct World {
    ms: u64,
    /// The master's stream, where its backlog begins, and how far the follower has read.
    stream: Vec<u8>,
    backlog_from: usize,
    read: usize,
    is_silent: bool,
    store: Store,
    generations: Vec<Index>,
    end: Option<Result<()>>,
}

impl World {
    fn begin() -> (World, Term) {
        let index = Index { source: layout("a").identity, ..Index::default() };
        let (mut world, mut term) =
            (World::default(), Term::new(at(0), options(), index, layout("a")));
        world.write(&mut term, 4000);
        (world, term)
    }

    fn write(&mut self, term: &mut Term, then_ms: u64) {
        self.stream.extend(resp("SET a 1"));
        self.run(term, then_ms);
    }

    fn run(&mut self, term: &mut Term, ms: u64) {
        for _ in 0..ms / 10 {
            self.ms += 10;
            term.handle_timeout(at(self.ms));
            for output in Vec::from_iter(std::iter::from_fn(|| term.poll_output())) {
                self.execute(output).into_iter().for_each(|it| term.handle_input(at(self.ms), it));
            }
        }
    }

    fn execute(&mut self, output: Output) -> Option<Input> {
        match output {
            Output::Store(job) => return Some(Input::Done(self.perform(job))),
            Output::End(result) => self.end = Some(result),
            _ if self.is_silent => {}
            Output::FindMasters => return Some(Input::Masters(Ok(layout("a")))),
            Output::Order(conn, order) => return Some(Input::Answer(conn, Ok(self.obey(order)))),
            _ => {}
        }
        None
    }

    fn obey(&mut self, order: Order) -> Answer {
        let (time, end, first) = (at(self.ms).unix, self.stream.len(), self.backlog_from + 1);
        let text = format!("master_replid:a\r\nrepl_backlog_first_byte_offset:{first}\r\n");
        let sample = Sample { time, offset: end as u64 };
        let facts = Facts { sample, info: topology::Info::parse(&text), slots: None, epochs: None };
        match order {
            Order::Sample(_) => Answer::Sample(Some(facts)),
            Order::Machines => Answer::Machines(Vec::new()),
            Order::Sync { from, .. } => {
                let from = from.map(|it| it.1 as usize).filter(|at| *at >= self.backlog_from);
                self.read = from.unwrap_or(end);
                let snapshot_at = from.is_none().then_some(end as u64);
                Answer::Sync(Synced { replid: "a".into(), snapshot_at, settings: None }, facts)
            }
            Order::Store(id) => Answer::Store(Snapshot { id, ..Snapshot::default() }),
            Order::Read => {
                let bytes = &self.stream[std::mem::replace(&mut self.read, end)..];
                Answer::Read(bytes.chunks(1000).map(|part| (time, part.to_vec())).collect())
            }
            Order::Rotations => Answer::Rotations(Ok(Vec::new())),
        }
    }

    fn perform(&mut self, job: Job) -> Done {
        match (job, self.store) {
            (Job::Pack(all), _) => {
                Done::Pack(all.into_iter().map(|it| (it.0, it.1.into())).collect())
            }
            (Job::Upload(all), Store::NearlyFull) => Done::Upload(all, Err(anyhow!("full"))),
            (Job::Upload(_), _) => Done::Upload(VecDeque::new(), Ok(true)),
            (Job::Commit(_), Store::HasOtherWriter) => Done::Commit(Ok(None)),
            (Job::Commit(index), store) => {
                self.generations.push((*index).clone());
                let is_lost = store == Store::LosesReplies;
                Done::Commit(if is_lost { Err(anyhow!("timeout")) } else { Ok(Some(index)) })
            }
            (Job::Check(..), _) => Done::Check(Ok(Vec::new())),
            (Job::Sweep(_), _) => Done::Sweep(Ok(())),
        }
    }

    fn index(&self) -> &Index {
        self.generations.last().unwrap()
    }

    fn is_archived(&self) -> bool {
        self.index().chains.last().unwrap().position.offset == self.stream.len() as u64
    }
}

#[test]
fn a_stop_commits_up_to_the_present_and_ends_the_lease() {
    let (mut world, mut term) = World::begin();
    let stop = at(world.ms);
    term.handle_input(stop, Input::Stop);
    world.write(&mut term, 200);
    assert!(world.is_archived() && world.index().newest() >= Some(stop.unix));
    assert_eq!(world.index().writer.lease_ms, 0);
    world.end.unwrap().unwrap();
}

#[test]
fn a_stop_does_not_wait_for_a_silent_master() {
    let (mut world, mut term) = World::begin();
    world.write(&mut term, 50);
    world.is_silent = true;
    term.handle_input(at(world.ms), Input::Stop);
    world.run(&mut term, STOP_WAIT_MS + 50);
    assert!(world.is_archived());
    world.run(&mut term, DRAIN_MS);
    world.end.unwrap().unwrap();
}

#[test]
fn a_failed_last_commit_is_an_error_and_a_takeover_is_none() {
    for (store, is_ok) in [(Store::NearlyFull, false), (Store::HasOtherWriter, true)] {
        let (mut world, mut term) = World::begin();
        world.store = store;
        term.handle_input(at(world.ms), Input::Stop);
        world.write(&mut term, 200);
        assert_eq!(world.end.unwrap().is_ok(), is_ok);
    }
}

#[test]
fn a_renewal_does_not_undo_a_commit_whose_reply_was_lost() {
    let (mut world, mut term) = World::begin();
    for store in [Store::LosesReplies, Store::NearlyFull, Store::Works] {
        let before = world.generations.len();
        world.store = store;
        world.write(&mut term, 7000);
        assert!(world.generations.len() > before);
    }
    assert!(world.generations.is_sorted_by_key(Index::newest) && world.is_archived());
}

#[test]
fn a_full_buffer_costs_a_gap_only_if_the_backlog_moves_on() {
    for chains in [1, 2] {
        let (mut world, mut term) = World::begin();
        world.store = Store::NearlyFull;
        (0..100).for_each(|_| world.write(&mut term, 100));
        assert!(term.masters.is_empty() && term.cx.unstored_bytes < 2 * options().buffer_bytes);
        (world.store, world.backlog_from) = (Store::Works, (chains - 1) * world.stream.len());
        world.run(&mut term, 10_000);
        assert!(world.is_archived());
        assert_eq!((world.index().chains.len(), term.cx.gaps.len()), (chains, chains - 1));
    }
}
