//! Extends the backlog while another machine is away. Every machine does so, because any may be master when that one returns.

use group::view::View;
use group::wire::{Card, Id};
use runtime::log;

#[derive(Default)]
pub struct Absence {
    is_extended: bool,
}

impl Absence {
    pub fn step(&mut self, node: &node::Node, me: Id, view: &View<'_>) {
        let is_away = |id: Id| {
            view.card(id).is_none_or(|Card { health, .. }| {
                !health.is_copy() || health.vitals.as_ref().is_some_and(|it| it.is_stopping)
            })
        };
        let shard = view.roster.machines.get(&me).and_then(|it| it.shard());
        let is_spare = shard.is_none() && view.roster.sharding.is_some();
        let is_wanted = !is_spare
            && view.roster.active().any(|it| it.id != me && it.shard() == shard && is_away(it.id));
        if std::mem::replace(&mut self.is_extended, is_wanted) != is_wanted {
            node.extend_backlog(is_wanted);
            let line = match is_wanted {
                true => "This machine extends its backlog while another is away",
                false => "This machine releases its extended backlog",
            };
            log::write(log::VERBOSE, line);
        }
    }
}
