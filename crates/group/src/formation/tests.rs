//! Machines that exchange cards at random, with late answers and lost disks.

use super::*;
use crate::wire::Rotation;
use stdx::Prng;

fn address(index: usize) -> Address {
    Address::new(format!("10.0.0.{}", index + 1), 26379)
}

struct Net {
    machines: Vec<Formation>,
    /// Answers on their way: the asker, and its input.
    late: Vec<(usize, Input)>,
    /// These machines do not reach each other.
    apart: Vec<Address>,
    now: MonoMs,
    prng: Prng,
}

impl Net {
    /// Each list names the peers of one machine.
    fn new(seed: u64, lists: &[&[usize]]) -> Net {
        let mut net = Net {
            machines: Vec::new(),
            late: Vec::new(),
            apart: Vec::new(),
            now: MonoMs(0),
            prng: Prng::new(seed),
        };
        lists.iter().enumerate().for_each(|(index, list)| net.start(index, list, None));
        net
    }

    fn start(&mut self, index: usize, peers: &[usize], saved: Option<Saved>) {
        let saved = saved.unwrap_or_else(|| Saved::new(self.prng.next_u64(), "secret".into()));
        let Address { host, port } = address(index);
        let (run, started) = (self.prng.next_u64(), self.now.0);
        let me =
            Machine { id: saved.id, run, started, host, sentinel_port: port, ..Machine::default() };
        let seeds = peers.iter().copied().map(address).collect();
        let settings =
            Settings { name: "g".into(), seeds, has_fixed_host: true, ..Settings::default() };
        let machine = Formation::new(self.now, settings, saved, me);
        self.late.retain(|(asker, _)| *asker != index);
        match self.machines.get_mut(index) {
            Some(place) => *place = machine,
            None => self.machines.push(machine),
        }
    }

    fn step(&mut self) {
        self.now = self.now + 5;
        let (now, index) = (self.now, self.prng.below(self.machines.len() as u64) as usize);
        // One that has given up has exited.
        if self.machines[index].refusal.is_some() {
            return;
        }
        let contacts: Vec<Address> =
            self.machines[index].contacts().map(|(at, _)| at.clone()).collect();
        let (at, card) = (
            contacts[self.prng.below(contacts.len() as u64) as usize].clone(),
            self.machines[index].card(),
        );
        let is_cut = self.apart.contains(&at) && self.apart.contains(&address(index));
        let is_up = |it: &&mut Formation| it.me.address() == at && it.refusal.is_none() && !is_cut;
        let answer = self.machines.iter_mut().find(is_up).map_or(
            Answer::Failed("refused".into()),
            |callee| {
                let reply = callee.card();
                callee.handle_input(now, Input::Request(Request::Exchange(card.clone().into())));
                Answer::Machine(reply.into())
            },
        );
        // A connection delivers in order.
        if !self.late.iter().any(|it| matches!(it, (asker, Input::Answered { at: to, .. }) if *asker == index && *to == at)) {
            self.late.push((index, Input::Answered { at, answer, sent: card.version, local: None }));
        }
        if self.prng.chance(80) {
            let (asker, input) = self.late.remove(self.prng.below(self.late.len() as u64) as usize);
            self.machines[asker].handle_input(now, input);
        }
        self.machines[index].renew(|| self.prng.next_u64().to_string());
        self.machines[index].step(now, Health::default());
    }

    fn run(&mut self, ms: u64) {
        (0..ms / 5).for_each(|_| self.step());
    }

    fn rotate(&mut self, index: usize, serial: u64) {
        let rotation = Rotation { serial, is_done: true, ..Default::default() };
        self.machines[index].handle_input(self.now, Input::Request(Request::Rotate(rotation)));
    }

    fn accepts(&self, callee: usize, caller: usize, secret: &[u8]) -> bool {
        let roster = self.machines[callee].saved.roster.as_ref().unwrap();
        roster.machines[&self.machines[caller].me.id]
            .hashes()
            .any(|it| *it == stdx::password_hash(secret))
    }

    fn groups(&self) -> Vec<Option<Id>> {
        self.machines.iter().map(|it| Some(it.saved.roster.as_ref()?.group)).collect()
    }

    fn active(&self, index: usize) -> Vec<Id> {
        self.machines[index].machines().iter().map(|machine| machine.id).collect()
    }
}

const THREE: &[usize] = &[0, 1, 2];

#[test]
fn an_older_machine_stops_only_one_that_has_not_begun_to_serve() {
    let mut net = Net::new(6, &[THREE; 3]);
    net.run(1000);
    net.start(1, THREE, Some(net.machines[1].saved.clone()));
    for machine in &mut net.machines[..2] {
        let (at, answer) = (address(2), Answer::OlderRelease);
        machine.handle_input(net.now, Input::Answered { at, answer, sent: 0, local: None });
    }
    let [serving, starting, older] = &net.machines[..] else { panic!() };
    assert!(starting.refusal().unwrap().contains("older than 0.5.0"));
    assert!(serving.may_serve());
    assert_eq!(serving.card().remarks[0].code, crate::wire::Code::OlderRelease);
    let mut card = older.card();
    assert_eq!(serving.card().admits(b"", &Request::exchange(&card)), Ok(()));
    card.me.has_module_types = false;
    assert!(serving.card().admits(b"", &Request::exchange(&card)).is_err());
}

#[test]
fn restarts_and_lost_disks_during_a_founding_leave_one_group() {
    for seed in 0..30 {
        let mut net = Net::new(seed, &[THREE; 3]);
        for _ in 0..200 {
            net.step();
            if net.prng.chance(2) {
                let index = net.prng.below(3) as usize;
                let saved = net.prng.chance(50).then(|| net.machines[index].saved.clone());
                net.start(index, THREE, saved);
            }
            let groups: Vec<Id> = net.groups().into_iter().flatten().collect();
            assert!(groups.iter().all(|group| *group == groups[0]), "seed {seed}");
        }
        net.run(3000);
        assert!(net.groups().iter().all(Option::is_some), "seed {seed}");
        assert!(net.machines.iter().all(|it| it.refusal.is_none()), "seed {seed}");
    }
}

#[test]
fn lists_that_disagree_or_are_short_found_nothing() {
    let mut net = Net::new(1, &[THREE, &[0, 1, 3], THREE, &[0, 1, 3]]);
    net.run(5000);
    assert_eq!(net.groups(), [None; 4]);
    assert!(
        net.machines
            .iter()
            .all(|it| it.problems.iter().any(|text| text.contains("lists disagree")))
    );
    let mut net = Net::new(1, &[&[0, 1], &[0, 1]]);
    net.run(5000);
    assert!(net.machines.iter().all(|it| it.refusal().unwrap().contains("at least three")));
}

#[test]
fn a_replaced_machine_counts_again_when_it_returns_and_a_removed_one_does_not() {
    let mut net = Net::new(2, &[THREE; 3]);
    net.run(1000);
    let old = net.machines[2].saved.clone();
    net.start(2, THREE, None);
    net.run(1000);
    assert!(net.active(0).len() == 3 && !net.active(0).contains(&old.id));
    net.start(3, &[0], Some(old.clone()));
    net.run(1000);
    assert!(net.active(1).len() == 4 && net.active(1).contains(&old.id));
    let old = net.machines[3].saved.clone();
    net.machines[0].handle_input(net.now, Input::Request(Request::Remove(old.id)));
    net.start(3, &[1], Some(old));
    net.run(1000);
    assert!(net.machines[3].refusal().unwrap().contains("removed") && net.active(2).len() == 3);
}

#[test]
fn a_newcomer_ends_up_in_the_place_of_the_machine_that_is_gone() {
    for away in [1, 2] {
        let mut net = Net::new(2, &[THREE; 3]);
        net.run(1000);
        let (kept, lost) = (net.machines[away].saved.clone(), net.machines[3 - away].saved.id);
        [1, 2].into_iter().for_each(|at| net.machines[at].refusal = Some("down".into()));
        net.run(3000);
        net.start(3, &[0], None);
        net.run(3000);
        net.start(away, THREE, Some(kept));
        net.run(3000);
        assert!(net.active(0).len() == 3 && !net.active(0).contains(&lost), "{away}");
    }
}

#[test]
fn a_newcomer_leaves_their_places_to_running_machines_that_it_cannot_hear() {
    for apart in [&[2, 3][..], &[1, 2, 3]] {
        let mut net = Net::new(2, &[THREE; 3]);
        net.run(1000);
        net.apart = apart.iter().copied().map(address).collect();
        net.start(3, &[0], None);
        net.run(5000);
        let roster = net.machines[0].saved.roster.clone();
        net.run(2000);
        assert_eq!((net.active(0).len(), &net.machines[0].saved.roster), (4, &roster));
    }
}

#[test]
fn a_copied_directory_is_refused_whether_or_not_the_original_runs() {
    let mut net = Net::new(3, &[THREE; 3]);
    net.run(1000);
    let copy = net.machines[0].saved.clone();
    net.start(3, THREE, Some(copy.clone()));
    net.run(1000);
    assert!(
        net.machines[3].refusal().unwrap().contains("is a copy") && !net.machines[3].has_announced
    );
    net.start(0, THREE, Some(copy.clone()));
    net.run(1000);
    assert!(net.machines[0].may_serve());
    net.start(0, THREE, Some(copy));
    net.run(1000);
    assert!(net.machines[0].refusal().unwrap().contains("is a copy"));
}

#[test]
fn two_groups_that_meet_stay_apart_and_take_nobody_who_lists_both() {
    let mut net = Net::new(4, &[THREE, THREE, THREE, &[3, 4, 5], &[3, 4, 5], &[3, 4, 5]]);
    net.run(2000);
    let (groups, saved) = (net.groups(), net.machines[0].saved.clone());
    net.start(0, &[1, 3, 4], Some(saved));
    net.start(6, &[1, 4], None);
    net.run(6000);
    assert_eq!(net.groups()[..6], groups);
    let remarks = net.machines[0].card().remarks;
    assert!(remarks.iter().any(|it| it.code == crate::wire::Code::OtherGroup));
    assert!(net.machines[6].refusal().unwrap().contains("two groups"));
    assert!((0..6).all(|index| net.active(index).len() == 3));
}

#[test]
fn no_machine_is_refused_while_restarts_interrupt_a_renewal() {
    let pairs = || (0..9).map(|pair| (pair / 3, pair % 3));
    for seed in 0..5 {
        let mut net = Net::new(seed, &[THREE; 3]);
        net.run(1000);
        net.rotate(0, 1);
        for step in 0..800 {
            net.step();
            for (callee, caller) in pairs() {
                let secret = net.machines[caller].saved.secret.as_bytes();
                assert!(net.accepts(callee, caller, secret), "seed {seed}");
            }
            if step < 200 && net.prng.chance(3) {
                let index = net.prng.below(3) as usize;
                net.start(index, THREE, Some(net.machines[index].saved.clone()));
            }
        }
        assert!(
            pairs().all(|(callee, caller)| !net.accepts(callee, caller, b"secret")),
            "seed {seed}"
        );
    }
}

#[test]
fn a_machine_that_missed_renewals_can_call_and_be_called() {
    let mut net = Net::new(5, &[THREE; 3]);
    net.run(1000);
    net.machines[2].refusal = Some("down".into());
    for serial in 1..3 {
        net.rotate(0, serial);
        net.run(5000);
    }
    assert!(!net.accepts(0, 1, b"secret") && net.accepts(0, 2, b"secret"));
    assert!(net.machines[0].saved.renewal.former.iter().any(|it| net.accepts(2, 0, it.as_bytes())));
    net.start(2, THREE, Some(net.machines[2].saved.clone()));
    net.run(3000);
    assert!(!net.accepts(0, 2, b"secret") && !net.accepts(2, 0, b"secret"));
}
