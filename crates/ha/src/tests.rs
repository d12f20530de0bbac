//! The driver of sync mode against a fake data plane. Every step checks the invariants.

mod rig;

use crate::{Access, ClientOrder, DataPlane};
use config::ReplicationMode::{Async, Sync};
use replication::commit::Dependency;
use rig::{Plane, Rig};

fn serving() -> Rig {
    let mut rig = Rig::new(Sync);
    assert_eq!(rig.ha().access(), Access::Hold);
    assert!(rig.reaches(Rig::serves));
    rig
}

#[test]
fn a_demotion_in_the_step_that_would_open_the_gate_keeps_it_closed() {
    let mut rig = Rig::new(Sync);
    rig.plane.before_backlog.set(Some(Plane::demote));
    assert!(rig.reaches(|rig| rig.ha().is_replica()));
    assert!(rig.ha().appointment().is_some(), "the step began with a tenure");
    assert_eq!((rig.ha().in_sync().is_serving(), rig.ha().access()), (false, Access::Hold));
    assert!(rig.reaches(|rig| rig.ha().appointment().is_none()));
    assert!(rig.ha().is_replica());
}

#[test]
fn a_demotion_discards_uncommitted_replies_and_closes_listeners() {
    let rig = serving();
    let (ha, mut needs) = (rig.ha(), Dependency::default());
    assert!(ha.in_sync().serve(0, [7].into(), &ha.log));
    ha.in_sync().add_write(&mut needs.copies, &ha.log, 0);
    assert!(!ha.may_send(&mut needs));
    rig.plane.orders.take();
    rig.plane.demote();
    assert!(!ha.may_send(&mut needs) && ha.in_sync().discards(needs.copies));
    assert_eq!(
        rig.plane.orders.take(),
        [ClientOrder::CloseListeners, ClientOrder::EndWaits, ClientOrder::Resume]
    );
}

#[test]
fn the_mode_switches_only_once_the_voters_have_the_record() {
    let mut rig = Rig::new(Async);
    assert!(rig.ha().status().sync.is_none());
    for (mode, is_on) in [(Sync, true), (Async, false), (Sync, true)] {
        let era = rig.ha().role().era();
        rig.plane.edit_config(&mut |config| config.replication_mode = mode);
        assert_eq!(rig.ha().status().pending_mode, Some(mode));
        assert!(rig.reaches(|rig| rig.ha().status().is_sync == is_on));
        assert!(rig.voters.iter().all(|it| it.vote.accepted.as_ref().unwrap().is_on == is_on));
        assert!(rig.ha().role().era() > era);
        assert!(rig.reaches(|rig| rig.ha().sync_allows_writes()));
        assert_eq!(rig.ha().status().pending_mode, None);
    }
}

#[test]
fn a_hung_state_file_is_reported_and_keeps_proposals_from_the_voters() {
    let mut rig = Rig::new(Sync);
    rig.disk.hangs = true;
    assert!(!rig.reaches(|rig| rig.voters.iter().any(|it| it.vote.accepted.is_some())));
    assert_eq!(rig.ha().access(), Access::Refuse);
    let refusal = rig.ha().sync_refusal();
    assert!(refusal.contains("the disk does not answer"), "{refusal}");
    rig.disk.hangs = false;
    assert!(rig.reaches(Rig::serves));
}

#[test]
fn a_replica_that_wins_while_it_shuts_down_is_promoted_only_after_an_abort() {
    let mut rig = serving();
    let epoch = |rig: &Rig| rig.voters[0].vote.accepted.as_ref().unwrap().ballot.epoch;
    let first = epoch(&rig);
    rig.plane.demote();
    rig.voters.iter_mut().for_each(|poll| poll.master_is_down = true);
    assert!(rig.reaches(|rig| epoch(rig) > first));
    rig.plane.is_shutting_down.set(true);
    assert!(rig.reaches(|rig| rig.ha().appointment().is_some()));
    assert!(!rig.reaches(|rig| !rig.ha().is_replica()));
    rig.plane.is_shutting_down.set(false);
    assert!(rig.reaches(Rig::serves));
}

#[test]
fn the_invariants_notice_a_permit_that_narrows_within_an_era() {
    let (rig, mut permit) = (Rig::new(Async), None);
    assert_eq!(rig.ha().invariants(&mut permit), Ok(()));
    rig.ha().in_sync().set_on(true);
    assert_eq!(rig.ha().invariants(&mut permit), Err("a narrower permit moves the era"));
}
