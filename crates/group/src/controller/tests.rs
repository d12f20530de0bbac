//! A machine that founds a group alone, with a disk that may fail.

use super::*;
use crate::formation::Settings;
use crate::view::example::Group;
use crate::wire::{Machine, Rotation};

struct Rig {
    controller: Controller,
    local: Readings,
    health: Health,
    disk: Saved,
    is_full: bool,
}

impl Rig {
    fn new() -> Rig {
        let disk = Saved::new(0, "secret".into());
        let settings = Settings { name: "g".into(), expect: Some(1), ..Settings::default() };
        let me = Machine { host: "m0".into(), ..Machine::default() };
        let formation = Formation::new(MonoMs(0), settings, disk.clone(), me);
        let controller =
            Controller::new(MonoMs(0), Options::default(), formation, disk.clone(), Vec::new());
        Rig {
            controller,
            local: Readings::default(),
            health: Health::default(),
            disk,
            is_full: false,
        }
    }

    fn serving() -> Rig {
        let mut rig = Rig::new();
        rig.run(4000);
        rig.health = Health { has_record: true, ..Group::plain(1).health(0).clone() };
        rig.local.has_stored_users = true;
        assert!(rig.run(1000).contains(&Action::Log(Level::Notice, "The group is ok".into())));
        rig
    }

    /// Takes the actions of so long, and checks the invariant.
    fn run(&mut self, ms: u64) -> Vec<Action> {
        let mut all = Vec::new();
        for _ in 0..ms / 100 {
            self.local.unix_ms += 100;
            self.local.now = MonoMs(self.local.unix_ms);
            for part in 0..3 {
                let actions = match part {
                    0 => self
                        .controller
                        .update(&self.local, self.health.clone(), None, || "next".into()),
                    1 => self.controller.start_roles(&self.local),
                    _ => self.controller.steer(&self.local, None),
                };
                actions.iter().for_each(|action| self.perform(action));
                all.extend(actions);
            }
        }
        all
    }

    fn perform(&mut self, action: &Action) {
        match action {
            Action::Save { .. } if self.is_full => {
                _ = self.controller.note_saved(self.local.now, Err("full".into()))
            }
            Action::Save { .. } => {
                self.disk = self.controller.formation().saved().clone();
                self.controller.note_saved(self.local.now, Ok(()));
            }
            Action::StartDataNode(_) => {
                assert!(self.disk.roster.is_some());
                self.local.has_data_node = true;
            }
            Action::StartSentinel => self.local.has_sentinel = true,
            Action::StartRouter => self.local.has_router = true,
            Action::Publish(it) => {
                assert_eq!(it.card.roster, self.disk.roster);
                assert!(it.card.offer.founder.is_none() || self.disk.promise.is_some());
            }
            _ => {}
        }
    }

    fn request(&mut self, request: Request) {
        self.controller.handle_input(self.local.now, Input::Request(request));
    }
}

#[test]
fn no_data_node_starts_before_the_roster_is_saved() {
    let mut rig = Rig { is_full: true, ..Rig::new() };
    let complaint = Action::Log(Level::Warning, "Cannot save redoubt-machine: full.".into());
    assert!(rig.run(8000).contains(&complaint) && !rig.local.has_data_node);
    rig.is_full = false;
    assert!(rig.run(1000).contains(&Action::StartDataNode(None)) && rig.local.has_router);
}

#[test]
fn a_change_that_cannot_be_saved_fails_the_verdict_until_it_is() {
    let mut rig = Rig::serving();
    rig.request(Request::ConfirmLoss([1, 1]));
    for (is_full, state) in [(true, State::Degraded), (false, State::Ok)] {
        rig.is_full = is_full;
        rig.run(1000);
        assert_eq!(rig.controller.publication(&rig.local).status.state, state);
    }
}

#[test]
fn the_master_ends_the_overlaps_in_the_order_of_their_times() {
    let mut rig = Rig::serving();
    for (serial, user, until) in [(100, "early", 6000), (200, "late", 9000), (300, "middle", 7500)]
    {
        rig.request(Request::Rotate(Rotation {
            serial,
            until,
            user: user.into(),
            ..Rotation::default()
        }));
    }
    let mut ended = Vec::new();
    while rig.local.unix_ms < 12_000 {
        for action in rig.run(100) {
            if let Action::Run(Command::Retire(rotation)) = action {
                ended.push(format!("{} {}", rotation.user, rig.local.unix_ms));
                rig.request(Request::Rotate(Rotation { is_done: true, ..rotation }));
            }
        }
    }
    assert_eq!(ended, ["early 6000", "middle 7500", "late 9000"]);
}
