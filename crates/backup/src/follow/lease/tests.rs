//! When a standby takes over.

use super::*;
use crate::archive::{Identity, Writer};
use crate::follow::tests::{at, layout, options};

/// A standby, a store and a master. One round is played each second.
struct Rig {
    lease: Lease,
    seconds: u64,
    index: Index,
    is_full: bool,
    has_dead_writer: bool,
    testimony: Option<Testimony>,
    reads: usize,
    /// The group of the standby.
    identity: Identity,
}

impl Rig {
    fn new() -> Rig {
        // Its clock is far ahead, so only the monotonic clock ends its lease.
        let writer = Writer { lease_ms: 8000, time: 1 << 50, ..Writer::default() };
        let index = Index { writer, source: layout("a").identity, ..Index::default() };
        let (seconds, is_full, has_dead_writer, testimony, reads) = Default::default();
        Rig {
            lease: Lease::new(options()),
            seconds,
            index,
            is_full,
            has_dead_writer,
            testimony,
            reads,
            identity: layout("a").identity,
        }
    }

    /// Whether the standby has become the writer.
    fn round(&mut self) -> Result<bool> {
        let (now, mut answer) = (at(1000 * self.seconds), Answer::Woke);
        self.seconds += 1;
        loop {
            let written = if self.is_full { Err(anyhow::anyhow!("full")) } else { Ok(()) };
            answer = match self.lease.handle(now, answer)? {
                Step::FindMasters => {
                    let identity = self.identity.clone();
                    Answer::Masters(Layout { identity, ..layout("a") }, self.testimony)
                }
                Step::AskMaster => Answer::Testimony(self.testimony),
                Step::Read(known) => {
                    self.reads += 1;
                    Answer::Read(Ok(match known == Some(self.index.generation) {
                        true => Reading::Unchanged,
                        false => Reading::Index(self.index.clone().into(), self.has_dead_writer),
                    }))
                }
                Step::Probe(_) => Answer::Probed(written),
                Step::FindStranger => Answer::Stranger(None),
                Step::TakeOver(index) => Answer::TookOver(written.map(|()| Some(index))),
                Step::Wait => return Ok(false),
                Step::Write(..) => return Ok(true),
            };
        }
    }

    fn seconds_until_takeover(&mut self) -> Option<usize> {
        (0..60).position(|_| self.round().unwrap_or(false))
    }
}

#[test]
fn a_lease_runs_out_unless_its_writer_has_stopped_or_died_here() {
    assert_eq!(Rig::new().seconds_until_takeover(), Some(8));
    assert_eq!(Rig { has_dead_writer: true, ..Rig::new() }.seconds_until_takeover(), Some(0));
    let mut rig = Rig::new();
    rig.index.writer.lease_ms = 0;
    assert_eq!(rig.seconds_until_takeover(), Some(0));
}

#[test]
fn a_newer_generation_takes_the_lease_at_once_and_an_older_one_never() {
    for (sync_generation, expected) in [(4, None), (5, Some(8)), (6, Some(0))] {
        let testimony =
            Some(Testimony { sync_generation, has_sites: true, ..Testimony::default() });
        let mut rig = Rig { testimony, ..Rig::new() };
        rig.index.writer.sync_generation = 5;
        assert_eq!(rig.seconds_until_takeover(), expected);
    }
}

#[test]
fn a_lease_begins_again_when_a_full_store_recovers() {
    let mut rig = Rig { is_full: true, ..Rig::new() };
    assert_eq!(rig.seconds_until_takeover(), None);
    rig.is_full = false;
    assert_eq!(rig.seconds_until_takeover(), Some(7));
}

#[test]
fn a_master_that_shows_progress_spares_the_store() {
    let mut rig = Rig::new();
    for second in 0..200 {
        rig.index.generation = second / 3;
        rig.testimony = Some(Testimony {
            followers: 1,
            point: Some(second as i64 / 3),
            ..Testimony::default()
        });
        assert!(!rig.round().unwrap());
    }
    assert_eq!((rig.reads, rig.lease.phase), (5, Phase::Standby));
    rig.testimony = None;
    assert_eq!(rig.seconds_until_takeover(), Some(8));
}

#[test]
fn the_archive_of_another_group_is_refused_although_its_writer_has_stopped() {
    for lease_ms in [8000, 0] {
        let mut rig = Rig::new();
        (rig.index.source.group, rig.index.writer.lease_ms) = (Some("another".into()), lease_ms);
        assert!(rig.round().unwrap_err().is::<crate::Refusal>());
    }
}

#[test]
fn a_machine_waits_until_the_archive_is_handed_over() {
    let lease = Lease::new(FollowOptions { is_of_machine: true, ..options() });
    let mut rig = Rig { lease, ..Rig::new() };
    (rig.index.source.group, rig.index.writer.lease_ms) = (Some("another".into()), 0);
    assert!((0..60).all(|_| !rig.round().unwrap_err().is::<crate::Refusal>()));
    rig.index.switch_series(&rig.identity);
    rig.index.generation += 1;
    assert_eq!(rig.seconds_until_takeover(), Some(0));
}

#[test]
fn a_standby_does_not_take_back_an_archive_that_was_handed_over() {
    let server = |name: &str| Identity { names: [name.into()].into(), ..Identity::default() };
    let group = |id: &str| Identity { group: Some(id.into()), ..Identity::default() };
    for (own, other) in [(group("a"), group("b")), (server("a"), server("b"))] {
        let mut rig = Rig { identity: own.clone(), ..Rig::new() };
        (rig.index.source, rig.index.chains) = (own, vec![Default::default()]);
        for generation in 0..3 {
            rig.index.generation = generation;
            assert!(!rig.round().unwrap());
        }
        rig.index.switch_series(&other);
        (rig.index.generation, rig.index.writer.lease_ms) = (3, 0);
        assert_eq!((rig.lease.phase, rig.seconds_until_takeover()), (Phase::Standby, None));
    }
}

#[test]
fn machines_with_another_founder_are_another_group_although_they_began_with_its_data() {
    let machines = |founder: &str| Identity {
        names: [founder.into(), "a replication ID".into()].into(),
        founder: Some(founder.into()),
        ..Identity::default()
    };
    assert!(machines("a").is_same(&machines("a")) && !machines("a").is_same(&machines("b")));
}
