//! `redoubt group switchover`

use super::{Call, Operation, Step, order_failover, site_switch};
use crate::verdict;
use crate::view::{ReplicaSet, View};
use crate::wire::{Card, Id, Machine, Order, Request};
use std::collections::BTreeSet;
use stdx::{MonoMs, show_host_port};

/// How long the master waits for its successor.
const TIMEOUT_MS: u64 = 5000;
/// A master that still serves so long after an order has given that attempt up.
const RETRY_MS: u64 = TIMEOUT_MS + 2000;
const UNTIL: &str = "another machine serves as master";

/// Makes another machine the master of its replica set.
#[derive(Default)]
pub struct Switchover {
    to: Option<Machine>,
    old: Option<Master>,
    ordered_at: Option<MonoMs>,
    attempt: usize,
    /// The last step only prepared a switch to the standby site.
    is_preparing: bool,
}

#[derive(Clone, PartialEq, Eq)]
enum Master {
    Machine(Id),
    Guest(String),
}

fn master_of(set: ReplicaSet) -> Option<Master> {
    let guest =
        || set.view.guest_master().map(|(host, port)| Master::Guest(show_host_port(host, *port)));
    set.serving().map(|card| Master::Machine(card.me.id)).or_else(guest)
}

fn hand_over(master: &Card, to: &Machine) -> Step {
    let words = format!("FAILOVER TO {} {} TIMEOUT {TIMEOUT_MS}", to.host, to.data_port);
    Step::send(master.me.id, Call::Data(words.split(' ').map(String::from).collect()), UNTIL)
}

impl Switchover {
    /// Without `to`, the best machine takes over.
    pub fn new(to: Option<Machine>) -> Switchover {
        Switchover { to, ..Switchover::default() }
    }

    /// Sentinels choose the successor in a plain group. A shard has none, so there the order goes to the successor.
    fn order(&mut self, set: ReplicaSet) -> Step {
        let view = set.view;
        self.is_preparing = false;
        let replicas = set.copies().filter(|card| !card.health.is_master).map(|card| &card.me);
        let best = replicas.min_by_key(|it| verdict::is_impaired(view, it));
        match (self.to.as_ref(), set.serving()) {
            (Some(to), Some(master)) if view.is_standby(to) => {
                let step = site_switch::prepare(view, master, to);
                self.is_preparing = step.is_some();
                step.unwrap_or_else(|| hand_over(master, to))
            }
            (Some(to), _) if !set.is_copy(to.id) => {
                let why =
                    format!("{} does not count as a copy, so it cannot take over.", to.title());
                let may_catch_up = view.card(to.id).is_some() && !set.is_spares();
                if may_catch_up { Step::NotYet(why) } else { Step::Refuse(why) }
            }
            (to, _) if set.shard.is_some() => match to.or(best) {
                Some(to) => Step::send(to.id, Call::Request(Request::Order(Order::Promote)), UNTIL),
                None => Step::NotYet("No replica counts as a copy.".into()),
            },
            (Some(to), Some(master)) if master.health.is_sync => hand_over(master, to),
            (Some(_), _) => {
                Step::Refuse("--to needs sync mode, and a master that is a machine.".into())
            }
            (None, _) => order_failover(view, "COORDINATED", &mut self.attempt, UNTIL),
        }
    }

    fn is_wanted(&self, master: &Master) -> Option<bool> {
        self.to.as_ref().map(|to| *master == Master::Machine(to.id))
    }

    fn finish(&self, set: ReplicaSet, master: &Master) -> Step {
        let name = match master {
            Master::Machine(id) => set.view.roster.machines[id].title(),
            Master::Guest(address) => address.clone(),
        };
        let outcome = match set.shard {
            Some(shard) => format!("{name} is the master of shard {shard} now."),
            None if self.old.is_none() => format!("{name} is the master already."),
            None => format!("{name} is the master now."),
        };
        match self.to.as_ref().filter(|_| self.is_wanted(master) == Some(false)) {
            Some(to) => Step::Refuse(format!("{} did not take over. {outcome}", to.title())),
            None => Step::Done(outcome),
        }
    }
}

/// Whether the old master has stepped down, and the sentinels, if there are any, send clients to one master.
fn is_settled(set: ReplicaSet) -> bool {
    let named: BTreeSet<_> = set.cards().map(|card| &card.health.master).collect();
    set.cards().filter(|card| card.health.is_serving()).count() <= 1
        && (set.shard.is_some() || (named.len() == 1 && !named.contains(&None)))
}

impl Operation for Switchover {
    type Output = String;

    fn next(&mut self, now: MonoMs, view: &View) -> Step {
        let set = match (&self.to, &view.sets()[..]) {
            (Some(to), _) => view.set(to.shard()),
            (None, [only]) => *only,
            (None, []) => return Step::NotYet("The group has no shard yet.".into()),
            (None, _) => {
                return Step::Refuse(
                    "Each shard has its own master. Name the next one of a shard with --to.".into(),
                );
            }
        };
        // Without its card, a machine may be taken for a guest for a moment.
        let is_machine = |address: &String| {
            set.machines().any(|it| *address == show_host_port(&it.host, it.data_port))
        };
        let master = master_of(set)
            .filter(|it| !matches!(it, Master::Guest(address) if is_machine(address)));
        match (master, self.ordered_at) {
            _ if set.is_spares() => self.order(set),
            (None, None) => Step::blocked(set, "A switchover needs a working master. "),
            (Some(master), None) if self.is_wanted(&master) == Some(true) => {
                self.finish(set, &master)
            }
            (master, None) => {
                self.old = master;
                self.order(set)
            }
            (Some(master), _) if self.old.as_ref() != Some(&master) => {
                let was_distant =
                    |old: &Master| view.standbys().any(|it| *old == Master::Machine(it.id));
                if !is_settled(set) {
                    Step::Wait(UNTIL.into())
                } else if self.old.as_ref().is_some_and(was_distant) && !site_switch::has_ended(set)
                {
                    Step::Wait("the votes and copies are in the new master's site".into())
                } else {
                    self.finish(set, &master)
                }
            }
            (Some(Master::Machine(_)), Some(at)) if now.since(at) >= RETRY_MS => self.order(set),
            _ => Step::Wait(UNTIL.into()),
        }
    }

    fn note_sent(&mut self, now: MonoMs) {
        if !self.is_preparing {
            self.ordered_at = Some(now);
        }
    }

    fn give_up(&mut self, _: &View, why: String) -> Result<String, String> {
        Err(if self.ordered_at.is_none() { format!("No switchover: {why}") } else { why })
    }
}
