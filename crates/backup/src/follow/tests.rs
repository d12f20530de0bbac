//! From a stream to records with times, and two writers on one archive.

use super::recorder::{Clock, Recorder, Sample};
use super::stream::Splitter;
use super::upkeep::Sweep;
use super::writer::commit;
use super::*;
use crate::archive::{Chain, Id, Index, Name, Record, Snapshot, Writer};

/// Commands separated by semicolons.
pub fn resp(script: &str) -> Vec<u8> {
    let mut bytes = Vec::new();
    for command in script.split(';') {
        resp::encode_command(&mut bytes, &command.split_whitespace().collect::<Vec<_>>());
    }
    bytes
}

pub fn at(ms: u64) -> Now {
    Now { mono: MonoMs(ms), unix: 1_000_000 + ms as i64 }
}

pub fn options() -> FollowOptions {
    FollowOptions { buffer_bytes: 1000, ..FollowOptions::new("archive".parse().unwrap()) }
}

/// A group whose master has this run ID.
pub fn layout(run_id: &str) -> crate::servers::Layout {
    let info = topology::Info::parse(&format!("run_id:{run_id}\r\n"));
    let (address, report) =
        (topology::Address::new("host", 1), topology::Report { info, ..Default::default() });
    let master = topology::Master { address, name: "group".into(), slots: Vec::new(), report };
    let identity = crate::archive::Identity { group: Some("id".into()), ..Default::default() };
    crate::servers::Layout { masters: vec![master], identity, awaits_id: false }
}

#[derive(Default)]
struct Rig {
    chain: Chain,
    segment: Vec<u8>,
    splitter: Splitter,
    recorder: Recorder,
}

impl Rig {
    fn feed(&mut self, arrival: i64, script: &str) {
        for byte in resp(script) {
            let Rig { chain, segment, splitter, recorder } = self;
            splitter.feed(&[byte], |unit| recorder.record(chain, segment, unit, arrival)).unwrap();
        }
    }

    /// The master is ahead of the follower by these commands.
    fn sample(&mut self, time: i64, ahead: Option<&str>) {
        let offset =
            self.chain.position.offset + ahead.map_or(0, |script| resp(script).len() as u64);
        self.recorder.sample(&mut self.chain, Sample { time, offset });
    }

    fn records(&self) -> Vec<Record<'_>> {
        let mut rest = &self.segment[..];
        std::iter::from_fn(|| Record::take(&mut rest).ok()).collect()
    }

    fn times(&self) -> Vec<i64> {
        self.records().iter().map(|record| record.time).collect()
    }
}

#[test]
fn a_transaction_is_one_record_and_only_writes_are_kept() {
    let mut rig = Rig::default();
    let script = "PING; SELECT 2; PUBLISH a b; MULTI; SET a 1; SELECT 3; DEL b; PING session-secret; EXEC; REPLCONF GETACK *; FLUSHDB";
    rig.feed(0, script);
    rig.feed(0, "MULTI; SET c 1");
    let seen: Vec<_> =
        rig.records().iter().map(|record| (record.db, record.commands.to_vec())).collect();
    assert_eq!(seen, [(Some(2), resp("SET a 1; SELECT 3; DEL b")), (Some(3), resp("FLUSHDB"))]);
    assert_eq!(
        rig.chain.position.offset,
        resp(script).len() as u64,
        "an open transaction does not count"
    );
    assert_eq!(rig.chain.flushes[0].db, Some(3));
}

#[test]
fn marks_give_exact_times_until_another_master_takes_over() {
    let mut rig = Rig::default();
    rig.chain.until = 50;
    let marked = "PING redoubt-time:100; SET a 1; SET a 2; PING redoubt-time:170; SET a 3";
    rig.chain.switch("new", resp(marked).len() as u64);
    rig.sample(9000, Some(&format!("{marked}; SET a 4")));
    rig.feed(9001, marked);
    assert_eq!(rig.chain.inexact, []);
    rig.feed(9001, "SET a 4");
    assert_eq!(
        (rig.times(), &rig.chain.inexact[..]),
        (vec![100, 100, 170, 9000], &[(170, 9000)][..])
    );
}

#[test]
fn without_marks_only_a_follower_that_lags_is_inexact() {
    let mut rig = Rig::default();
    rig.sample(1000, None);
    rig.feed(1200, "SET a 1");
    rig.sample(1500, Some("SET a 2"));
    assert_eq!((rig.chain.until, rig.chain.inexact.len()), (1200, 0));
    rig.feed(5000, "SET a 2");
    rig.sample(5500, None);
    rig.feed(5600, "SET a 3");
    assert_eq!(
        (rig.times(), &rig.chain.inexact[..]),
        (vec![1200, 1500, 5600], &[(1200, 1500)][..])
    );
}

#[test]
fn a_deposed_masters_silence_does_not_cover_its_successors_writes() {
    let mut rig = Rig::default();
    rig.chain.snapshots.push(Snapshot::default());
    rig.sample(1000, None);
    rig.feed(1200, "SET a 1");
    let offset = rig.chain.position.offset;
    for time in 15..200 {
        rig.sample(time * 100, None);
        rig.feed(time * 100, "PING");
    }
    rig.chain.switch("new", offset);
    rig.chain.distrust_from(offset);
    rig.feed(30_000, "PING redoubt-time:1300; SET a 2");
    assert_eq!((rig.times(), &rig.chain.inexact[..]), (vec![1200, 1300], &[][..]));
}

#[test]
fn a_time_that_occurs_twice_means_the_second() {
    let mut rig = Rig::default();
    rig.feed(0, "PING redoubt-time:9000; SET a 1");
    let offset = rig.chain.position.offset;
    rig.feed(0, "PING redoubt-time:4000; SET a 2");
    assert_eq!((rig.times(), &rig.chain.inexact[..]), (vec![9000, 4000], &[(4000, 9000)][..]));
    assert_eq!([3999, 4000].map(|time| rig.chain.pass(time)), [0..=offset, offset..=u64::MAX]);
}

#[test]
fn the_clock_trusts_short_round_trips_until_they_are_contradicted() {
    let mut clock = Clock::default();
    clock.observe(0, 200, 5_000_100);
    clock.observe(1_000_000, 1_400_000, 6_000_100);
    assert_eq!(clock.master_ms(2_000_000), 7000);
    clock.observe(3_000_000, 3_002_000, 9_001_000);
    assert_eq!(clock.master_ms(4_000_000), 10_000);
}

fn archive(directory: &tempfile::TempDir) -> Archive {
    let location = Location::Directory(directory.path().into());
    Archive { store: crate::store::open(&location, false).unwrap(), key: None }
}

#[test]
fn a_deposed_writer_never_commits_again() {
    let directory = tempfile::tempdir().unwrap();
    let archive = archive(&directory);
    let by = |token: &str, index: &Index| Index {
        writer: Writer { token: token.into(), ..Writer::default() },
        ..index.clone()
    };
    let mut first = by("first", &Index { id: "id".into(), ..Index::default() });
    assert!(commit(&archive, &mut first).unwrap());
    assert!(commit(&archive, &mut first.clone()).unwrap(), "its answer is lost");
    assert!(commit(&archive, &mut first).unwrap());
    let mut second = by("second", &first);
    // Also after the generation that it would write has been deleted.
    for _ in 0..6 {
        assert!(commit(&archive, &mut second).unwrap());
        assert!(!commit(&archive, &mut first).unwrap());
        assert_eq!(archive.index().unwrap(), second);
    }
}

#[test]
fn a_sweep_spares_what_a_later_index_may_name() {
    let snapshots = vec![Snapshot { id: Id(5, 1), first_segment: 2, ..Snapshot::default() }];
    let chain = Chain {
        id: Id(1, 0),
        snapshots,
        next_segment: 5,
        terms: vec![(0, 1), (3, 5)],
        ..Chain::default()
    };
    let index = Index { chains: vec![chain], ..Index::default() };
    let sweep = Sweep { index, uploading: [Id(5, 2)].into(), next_id: Id(5, 4) };
    let snapshot = |term, serial| Name::Snapshot(Id(term, serial)).to_string();
    let segment = |chain, number, term| Name::Segment { chain, number, term }.to_string();
    let own = |number, term| segment(Id(1, 0), number, term);
    for garbage in
        [snapshot(1, 0), snapshot(5, 3), own(1, 1), own(3, 1), own(7, 1), segment(Id(1, 9), 0, 1)]
    {
        assert!(sweep.is_garbage(&garbage), "{garbage}");
    }
    let snapshots = [snapshot(5, 1), snapshot(5, 2), snapshot(5, 4), snapshot(9, 0)];
    let segments = [
        own(2, 1),
        own(4, 5),
        own(5, 5),
        own(5, 9),
        segment(Id(5, 2), 0, 5),
        segment(Id(9, 0), 0, 9),
    ];
    for kept in snapshots.into_iter().chain(segments).chain(["log/notes.txt".into()]) {
        assert!(!sweep.is_garbage(&kept), "{kept}");
    }
}
