//! The verdict on groups with each kind of flaw.

use super::*;
use crate::view::example::{Group, MB};
use crate::wire::{Goal, Roster, Sample, ShardId, Verification, show_id};

impl Group {
    /// The state, the codes, and the impaired machines.
    fn summary(&self) -> String {
        let Status { state, findings, .. } = judge(&self.view());
        let mut words = vec![state.as_str().to_owned()];
        words.extend(findings.iter().map(|it| it.code.to_string()));
        words.extend(
            self.roster
                .active()
                .filter(|it| is_impaired(&self.view(), it))
                .map(|it| it.id.to_string()),
        );
        words.join(" ")
    }

    fn compare(&mut self, sums: [u64; 3]) {
        let findings = (0..).zip(sums.map(|sum| Sample::Digest { sum, keys: 1 })).collect();
        let differing = (0..3).filter(|id| sums[*id as usize] != sums[0]).collect();
        self.card(1).verification =
            Some(Verification { findings, differing, ..Verification::default() });
    }
}

#[track_caller]
fn check(expected: &str, change: impl FnOnce(&mut Group)) -> Group {
    let mut group = Group::plain(3);
    change(&mut group);
    assert_eq!(group.summary(), expected);
    group
}

#[test]
fn a_machine_that_cannot_vote_or_take_over_is_a_failure() {
    check("ok", |_| {});
    check("degraded disk 1", |it| it.vitals(1).disk_error = Some("full".into()));
    check("degraded no-copy few-machines", |it| it.health(1).is_seated = false);
    check("degraded absent few-machines", |it| _ = it.cards.remove(&1));
    check("degraded stale-vote", |it| it.vitals(0).voters = 4);
    check("blocked blocked absent", |it| _ = it.cards.remove(&0));
}

#[test]
fn the_latest_record_outranks_what_a_machine_says_of_itself() {
    let know = |group: &mut Group, id, epoch, members: &[u64]| {
        let set = crate::wire::InSyncSet {
            stamp: [1, epoch, 0],
            incarnations: members.into(),
            site: String::new(),
        };
        (group.vitals(id).incarnation, group.vitals(id).in_sync) = (10 + id, Some(set));
    };
    let replaced = check("degraded no-copy few-machines", |it| {
        know(it, 0, 1, &[10, 11, 12]);
        [1, 2].into_iter().for_each(|id| know(it, id, 2, &[11, 12]));
        (it.health(0).offset, it.health(1).is_master) = (1, true);
    });
    assert_eq!(replaced.view().set(None).serving().map(|it| it.me.id), Some(1));
    // The master's card is older than that of the machine that has just joined.
    check("ok", |it| {
        [0, 1].into_iter().for_each(|id| know(it, id, 1, &[10, 11]));
        know(it, 2, 2, &[10, 11, 12]);
    });
}

#[test]
fn choices_and_risks_only_warn() {
    check("ok async", |it| it.health(0).is_sync = false);
    check("ok min-copies", |it| it.health(0).min_copies = 3);
    check("ok certificate", |it| it.vitals(1).certificate_left = Some(1_000_000));
    check("ok", |it| it.vitals(1).certificate_left = Some(2_000_000));
    check("ok backup", |it| it.vitals(0).backup_age = Some(61));
    check("ok", |it| it.vitals(0).backup_age = Some(30));
    check("ok disk-space", |it| {
        (it.vitals(1).disk_free, it.vitals(1).rewrite_bytes) = (Some(MB), 2 * MB)
    });
}

#[test]
fn a_lasting_fault_is_blamed_on_its_machine() {
    check("degraded files", |it| it.vitals(1).unsaved = Some("the AOF is not written yet".into()));
    check("degraded absent", |it| {
        let master = it.roster.machines.get_mut(&0).unwrap();
        (master.data_port, master.sentinel_port) = (6380, 26379);
        it.cards.remove(&0);
        it.vitals(1).silent_ports.insert((0, 26379));
    });
    check("ok limping 2", |it| (it.vitals(2).incarnation, it.vitals(0).limping) = (7, vec![7]));
}

#[test]
fn a_server_that_is_no_machine_is_named_except_during_a_move() {
    let outsider = |it: &mut Group| it.vitals(0).outsiders = vec![(("other".into(), 6379), false)];
    let mut group = check("ok other-server", outsider);
    group.roster.has_guests = true;
    assert!(!group.summary().contains("other-server"));
}

#[test]
fn only_a_smaller_machine_lacks_memory() {
    check("ok", |it| it.vitals(2).memory_limit = Some(60 * MB));
    check("ok", |it| (0..3).for_each(|id| it.vitals(id).memory_limit = Some(40 * MB + id)));
    let mut group = check("degraded memory 2", |it| it.vitals(2).memory_limit = Some(40 * MB));
    group.vitals(2).evicts = true;
    assert_eq!(group.summary(), "ok memory 2");
    group.cards.remove(&0);
    group.health(1).is_linked = false;
    assert!(
        is_impaired(&group.view(), &group.roster.machines[&2]),
        "it must hold during the election"
    );
}

#[test]
fn a_clock_is_wrong_if_it_differs_from_most() {
    check("ok clock 2", |it| {
        it.vitals(1).clock_ahead = [(0, 1), (2, -3600)].into();
        it.vitals(2).clock_ahead = [(0, 3601), (1, 3600)].into();
    });
}

#[test]
fn a_closed_port_warns_until_it_leaves_no_successor() {
    let mut group = check("ok port 2", |it| {
        (0..2).for_each(|id| it.vitals(id).silent_ports = [(2, 6380)].into())
    });
    group.vitals(2).silent_ports = [(1, 6380)].into();
    assert_eq!(group.summary(), "degraded partition port port 1 2");
    check("ok port", |it| it.vitals(1).silent_ports = [(0, 26379)].into());
}

#[test]
fn the_firewall_is_not_blamed_while_dns_may_have_an_old_address() {
    for (host, started_ms_ago, cause) in
        [("pod-2", 5000, "DNS"), ("pod-2", 200_000, "firewall"), ("10.0.0.2", 5000, "firewall")]
    {
        let mut group = check("ok port 2", |it| {
            (0..2).for_each(|id| it.vitals(id).silent_ports = [(2, 6380)].into())
        });
        let machine = group.roster.machines.get_mut(&2).unwrap();
        (machine.host, machine.started) = (host.into(), 1_000_000 - started_ms_ago);
        let mut view = group.view();
        view.unix_ms = 1_000_000;
        let said = format!("{:?}", machine::findings(&view, &group.roster.machines[&2]));
        assert!(
            said.contains(cause) && said.contains("DNS") != said.contains("firewall"),
            "{said}"
        );
    }
}

#[test]
fn a_confirmation_covers_no_later_loss() {
    let mut group = check("ok possible-loss", |it| it.vitals(0).loss = Some([7, 3]));
    group.roster.merge(&Roster { confirmed_loss: Some([7, 3]), ..Roster::default() });
    assert_eq!(group.summary(), "ok");
    group.vitals(0).loss = Some([8, 1]);
    assert_eq!(group.summary(), "ok possible-loss");
}

#[test]
fn isolation_needs_the_loss_of_the_master_and_of_most_machines() {
    let is_isolated = |heard: &[Id], has_master: bool| {
        let mut group = Group::plain(3);
        if !has_master {
            group.health(0).trouble.reason = "no-voter-majority".into();
            group.health(1).master = None;
        }
        group.cards.retain(|id, _| heard.contains(id));
        group.view().is_isolated(heard[0])
    };
    assert!(is_isolated(&[0], false) && is_isolated(&[1], false));
    assert!(!is_isolated(&[0], true) && !is_isolated(&[1], true) && !is_isolated(&[1, 2], false));
}

#[test]
fn both_shapes_get_the_same_findings_and_publish_them_whole() {
    type Fault = fn(&mut Group);
    let faults: [(&str, Fault); 9] = [
        ("ok", |_| {}),
        ("degraded disk 1", |it| it.vitals(1).disk_error = Some("a\tb: c".into())),
        ("degraded memory 2", |it| it.vitals(2).memory_limit = Some(MB)),
        ("degraded differing 0", |it| it.compare([2, 1, 1])),
        ("blocked blocked absent", |it| _ = it.cards.remove(&0)),
        ("ok min-copies", |it| it.health(0).min_copies = 3),
        ("ok backup", |it| it.vitals(0).backup_age = Some(61)),
        ("ok set-aside", |it| it.health(2).set_aside = vec!["x".into()]),
        ("ok later", |it| it.card(2).add_remark("later".into(), "From a later release.".into())),
    ];
    for (expected, fault) in faults {
        for mut group in Group::both(3) {
            fault(&mut group);
            assert_eq!(group.summary(), expected);
            let status = judge(&group.view());
            let info =
                status.to_fields().into_iter().map(|(name, it)| (name.replace('-', "_"), it));
            let read = Status::from_fields(&info.collect()).unwrap();
            assert_eq!(
                (read.to_fields(), read.findings.len()),
                (status.to_fields(), status.findings.len())
            );
        }
    }
    assert_eq!(Group::sharded(5).summary(), "ok");
}

#[test]
fn each_kind_of_difference_has_its_remedy() {
    let switchover = format!("hands over to {}.", show_id(1));
    for (sums, min_copies, remedy) in [
        ([1, 1, 2], 2, "once more"),
        ([1, 1, 2], 3, "sync-min-copies 2`"),
        ([2, 1, 1], 2, &switchover),
        ([1, 2, 3], 2, "move its directory away"),
    ] {
        for mut group in Group::both(3) {
            group.compare(sums);
            group.health(0).min_copies = min_copies;
            assert!(judge(&group.view()).findings[0].text.contains(remedy), "{sums:?}");
        }
    }
}

#[test]
fn a_small_group_that_would_not_survive_a_restart_is_not_ok() {
    let mut group = Group::plain(1);
    assert_eq!(group.summary(), "ok few-machines");
    group.vitals(0).voters = 3;
    assert_eq!(group.summary(), "degraded stale-vote few-machines");
}

#[test]
fn nobody_is_told_to_remove_a_machine_that_may_have_the_only_copy() {
    for mut group in Group::both(3) {
        group.cards.retain(|id, _| *id == 2);
        group.roster.replaced.insert(0, 0);
        assert!(judge(&group.view()).findings.iter().all(|it| !it.text.contains("group remove")));
    }
}

#[test]
fn tools_believe_the_machine_that_hears_the_most_others() {
    let seen_by = |ids: &[Id]| {
        let mut group = Group::plain(3);
        group.cards.retain(|id, _| ids.contains(id));
        judge(&group.view())
    };
    assert_eq!(
        Status::best_informed([seen_by(&[0, 1]), seen_by(&[2])]).unwrap().state,
        State::Degraded
    );
}

#[test]
fn the_manual_lists_every_code() {
    let manual = include_str!("../../../../docs/guide/health.md");
    Code::WORDS.iter().for_each(|code| assert!(manual.contains(&format!("`{code}`")), "{code}"));
}

#[test]
fn a_shard_that_lacks_its_voters_is_not_told_to_remove_them() {
    let mut group = Group::sharded(5);
    group.health(0).trouble.reason = "no-voter-majority".into();
    group.cards.retain(|id, _| ![1, 2].contains(id));
    let status = judge(&group.view());
    assert_eq!(status.state, State::Blocked);
    assert!(status.findings.iter().all(|it| !it.text.contains("group remove")), "{status:?}");
}

#[test]
fn a_shard_that_only_replaced_machines_name_is_lost_unless_the_group_has_all_its_shards() {
    for (shards, is_reached, is_lost) in [(1, true, false), (2, true, true), (1, false, true)] {
        let mut group = Group::sharded(5);
        group.roster.sharding.as_mut().unwrap().goal = Goal { serial: 1, shards, is_reached };
        let replaced = group.roster.machines.get_mut(&4).unwrap();
        replaced.place.as_mut().unwrap().shard = Some(ShardId::new(2, 7));
        group.roster.replaced.insert(4, 0);
        group.cards.retain(|id, _| ![0, 4].contains(id));
        let why = why_blocked(&group.view()).unwrap();
        assert!(why.starts_with("shard 1: no master is appointed"), "{why}");
        assert_eq!(why.contains("shard 2: none of its machines answers"), is_lost, "{why}");
    }
}

#[test]
fn a_silent_master_serves_elsewhere_only_while_another_machine_follows_it() {
    for mut group in Group::both(3) {
        assert!(group.view().is_served_elsewhere(1));
        group.cards.remove(&0);
        assert!(group.view().is_served_elsewhere(1));
        group.health(2).is_linked = false;
        assert!(!group.view().is_served_elsewhere(1));
    }
}
