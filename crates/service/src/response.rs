//! What a machine does about the verdict: it shows it, steps back in elections, and gives up the master's role.

use crate::roles::Roles;
use group::verdict::{Status, is_impaired};
use group::view::View;
use group::wire::{Health, Id, Machine};
use runtime::log;
use stdx::MonoMs;

/// By then the other machines have tested their disks too. If they share the full one, no successor could be elected.
const HAND_OVER_MS: u64 = 2000;
const RETRY_MS: u64 = 10_000;

#[derive(Default)]
pub struct Response {
    hands_over_at: Option<MonoMs>,
}

impl Response {
    pub fn step(&mut self, now: MonoMs, roles: &Roles, me: Id, view: &View, verdict: &Status) {
        let Some((data, sentinel)) = roles.data.as_ref().zip(roles.sentinel.as_ref()) else {
            return;
        };
        let (sentinel, name) = (sentinel.role().machine(), &view.roster.name);
        data.role()
            .node()
            .ha()
            .set_impaired(view.card(me).is_some_and(|it| is_impaired(view, &it.me)));
        let fields = verdict.to_fields();
        if view.roster.sharding.is_some() {
            // The bus itself replaces a master whose disk has failed.
            return show_in_info(roles, view.roster.machines.get(&me), fields);
        }
        [sentinel.node(), data.role().node()]
            .iter()
            .for_each(|node| node.managed().show(fields.clone()));
        sentinel.with_machine(|it| it.show_fields(fields));

        let is_wanted = should_hand_over(view, me) && !roles.is_stopping;
        self.hands_over_at = self.hands_over_at.or(Some(now + HAND_OVER_MS)).filter(|_| is_wanted);
        if self.hands_over_at.is_some_and(|at| now >= at)
            && sentinel.act(|it, now| it.replace_master(now, name))
        {
            self.hands_over_at = Some(now + RETRY_MS);
            log::warning(
                "Handing over to another machine, because this master cannot write to its disk.",
            );
        }
    }
}

/// With shards the sentinel monitors nothing. It leads tools to the data node, which shows the verdict.
fn show_in_info(roles: &Roles, me: Option<&Machine>, mut fields: Vec<(&'static str, String)>) {
    let Some(((data, sentinel), me)) = roles.data.as_ref().zip(roles.sentinel.as_ref()).zip(me)
    else {
        return;
    };
    let ip =
        me.place.as_ref().and_then(|place| place.ip).map_or(me.host.clone(), |ip| ip.to_string());
    sentinel
        .role()
        .machine()
        .node()
        .managed()
        .show(vec![("group-data-node", stdx::show_host_port(&ip, me.data_port))]);
    fields.push(("group-shard", me.shard().unwrap_or_default().to_string()));
    data.role().node().managed().show(fields);
}

/// Whether `me` is a master whose disk has failed, and the others can elect a better one without its vote.
fn should_hand_over(view: &View, me: Id) -> bool {
    let voters = || view.cards().filter(|it| it.health.is_seated && it.health.can_save());
    let has_failed = |it: &Health| it.is_master && it.is_sync && it.is_member && !it.can_save();
    view.card(me).is_some_and(|card| has_failed(&card.health))
        && view.is_majority(voters().count())
        && voters().all(|it| !it.health.is_master)
        && voters().any(|it| it.health.is_copy() && !is_impaired(view, &it.me))
}
