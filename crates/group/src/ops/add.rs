//! `redoubt group add`. The machine joins by itself once it has seen a card.

use super::{Operation, Step};
use crate::view::View;
use crate::wire::{Card, Id, Standby, machines_max};
use stdx::{Address, MonoMs};

/// Refuses to introduce the group to the machine at `at`.
pub fn check_newcomer(view: &View, at: &Address, card: &Card) -> Result<(), String> {
    let most = machines_max(view.layout().is_some());
    match &card.roster {
        Some(theirs) if !view.roster.is_same_group(theirs) => Err(format!(
            "{at} belongs to another group. Two groups never merge: move its directory away, and start it again."
        )),
        None if view.cards().filter(|it| it.me.site == card.me.site).count() >= most => {
            Err(format!("The group has {most} machines, which is the limit."))
        }
        _ => Ok(()),
    }
}

/// Waits until this machine is a copy, a spare or a standby.
pub struct AwaitMachine(pub Id);

impl Operation for AwaitMachine {
    type Output = String;

    fn next(&mut self, _: MonoMs, view: &View) -> Step {
        let (card, what) = match view.card(self.0) {
            Some(card) if card.health.is_spare() => (card, "is a spare"),
            Some(card) if card.health.standby.is_some_and(Standby::keeps_up) => {
                return Step::Done(format!("{} is a standby.", card.me.title()));
            }
            Some(card) if card.health.is_copy() => (card, "counts as a copy"),
            _ => return Step::Wait("the machine counts as a copy".into()),
        };
        Step::Done(format!("{} {what}. The group has {} machines.", card.me.title(), view.size()))
    }
}
