//! The verdict on groups with each kind of flaw.

use super::*;

const MB: u64 = 1 << 20;

/// Three sound machines, of which 0 is the master.
struct Group {
    roster: Roster,
    healths: BTreeMap<Id, Health>,
}

impl Group {
    fn new() -> Group {
        let machine =
            |id| Machine { id, data_port: 6380, sentinel_port: 26379, ..Machine::default() };
        let vitals = Vitals {
            memory_used: 50 * MB,
            memory_limit: Some(100 * MB),
            voters: 3,
            ..Vitals::default()
        };
        let health = |id| Health {
            run_id: "run".into(),
            is_master: id == 0,
            is_linked: id != 0,
            is_sync: true,
            is_member: true,
            is_seated: true,
            min_copies: 2,
            master: Some(("a".into(), 6380)),
            vitals: Some(vitals.clone()),
            ..Health::default()
        };
        let machines = (0..3).map(|id| (id, machine(id))).collect();
        Group {
            roster: Roster { machines, is_established: true, ..Roster::default() },
            healths: (0..3).map(|id| (id, health(id))).collect(),
        }
    }

    fn facts(&self) -> Facts<'_> {
        Facts {
            roster: &self.roster,
            healths: self.healths.iter().map(|(id, it)| (*id, it)).collect(),
        }
    }

    fn health(&mut self, id: Id) -> &mut Health {
        self.healths.get_mut(&id).unwrap()
    }

    fn vitals(&mut self, id: Id) -> &mut Vitals {
        self.health(id).vitals.as_mut().unwrap()
    }

    /// The state, the codes, and the impaired machines.
    fn summary(&self) -> String {
        let Verdict { state, findings } = self.facts().verdict();
        let mut words = vec![state.as_str().to_owned()];
        words.extend(findings.iter().map(|it| it.code.to_string()));
        words.extend((0..3).filter(|id| self.facts().is_impaired(*id)).map(|id| id.to_string()));
        words.join(" ")
    }
}

#[track_caller]
fn check(expected: &str, change: impl FnOnce(&mut Group)) -> Group {
    let mut group = Group::new();
    change(&mut group);
    assert_eq!(group.summary(), expected);
    group
}

#[test]
fn a_machine_that_cannot_vote_or_take_over_is_a_failure() {
    check("ok", |_| {});
    check("degraded disk 1", |it| it.vitals(1).disk_error = Some("full".into()));
    check("degraded no-copy few-machines", |it| it.health(1).is_seated = false);
    check("degraded absent few-machines", |it| _ = it.healths.remove(&1));
    check("degraded stale-vote", |it| it.vitals(0).voters = 4);
    check("blocked blocked absent", |it| _ = it.healths.remove(&0));
}

#[test]
fn choices_and_unknown_facts_only_warn() {
    check("ok async", |it| it.health(0).is_sync = false);
    check("ok min-copies", |it| it.health(0).min_copies = 3);
    check("ok older-release", |it| it.health(0).vitals = None);
    check("ok certificate", |it| it.vitals(1).certificate_left = Some(1_000_000));
    check("ok", |it| it.vitals(1).certificate_left = Some(2_000_000));
    check("ok backup", |it| it.vitals(0).backup_age = Some(61));
    check("ok", |it| it.vitals(0).backup_age = Some(30));
    check("ok disk-space", |it| {
        (it.vitals(1).disk_free, it.vitals(1).rewrite_bytes) = (Some(MB), 2 * MB)
    });
}

#[test]
fn only_a_smaller_machine_lacks_memory() {
    check("ok", |it| it.vitals(2).memory_limit = Some(60 * MB));
    check("ok", |it| (0..3).for_each(|id| it.vitals(id).memory_limit = Some(40 * MB + id)));
    let mut group = check("degraded memory 2", |it| it.vitals(2).memory_limit = Some(40 * MB));
    group.vitals(2).evicts = true;
    assert_eq!(group.summary(), "ok memory 2");
    group.healths.remove(&0);
    group.health(1).is_linked = false;
    assert!(group.facts().is_impaired(2), "it must hold during the election");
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
fn a_confirmation_covers_no_later_loss() {
    let mut group = check("ok possible-loss", |it| it.vitals(0).loss = Some([7, 3]));
    group.roster.merge(&Roster { confirmed_loss: Some([7, 3]), ..Roster::default() });
    assert_eq!(group.summary(), "ok");
    group.vitals(0).loss = Some([8, 1]);
    assert_eq!(group.summary(), "ok possible-loss");
}

#[test]
fn a_master_hands_over_only_if_the_others_can_elect() {
    let mut group = Group::new();
    for (id, expected) in [(0, true), (1, false)] {
        group.vitals(id).disk_error = Some("full".into());
        assert_eq!(group.facts().should_hand_over(0), expected);
    }
}

#[test]
fn isolation_needs_the_loss_of_the_master_and_of_most_machines() {
    let is_isolated = |heard: &[Id], has_master: bool| {
        let mut group = Group::new();
        if !has_master {
            group.health(0).trouble.reason = "no-voter-majority".into();
            group.health(1).master = None;
        }
        group.healths.retain(|id, _| heard.contains(id));
        group.facts().is_isolated(heard[0])
    };
    assert!(is_isolated(&[0], false) && is_isolated(&[1], false));
    assert!(!is_isolated(&[0], true) && !is_isolated(&[1], true) && !is_isolated(&[1, 2], false));
}
