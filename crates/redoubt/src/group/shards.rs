//! What `redoubt group status` adds for shards.

use group::ops::show_bytes;
use group::view::{Layout, balance};
use group::wire::{Lead, Machine, Roster, show_id};
use serde_json::{Value, json};

/// The whole databases that a shard has the slots of.
fn databases(state: &Layout, lead: &Lead) -> Vec<u16> {
    let whole = state.sharding.databases.whole();
    whole
        .filter(|(_, slot)| balance::contains(&lead.slots, *slot))
        .map(|(number, _)| number)
        .collect()
}

/// A machine's shard and zone, which are the first columns of the table.
pub fn place(machine: &Machine) -> [String; 2] {
    let zone = machine.zone().or(machine.place.as_ref().and_then(|it| it.host.as_deref()));
    [
        machine.shard().map_or("-".into(), |it| it.to_string()),
        topology::printable(zone.unwrap_or("-")),
    ]
}

/// One line for each shard, and one about the spread databases.
pub fn summary(state: &Layout) -> String {
    let mut text = String::from("\n");
    for shard in state.shards() {
        let Some((lead, load)) = state.leads.get(&shard).zip(state.load(shard)) else {
            text += &format!("Shard {shard}: no master\n");
            continue;
        };
        let limit =
            load.limit.map(|limit| format!(" of {}", show_bytes(limit))).unwrap_or_default();
        let whole: String = load
            .whole
            .iter()
            .map(|(number, bytes)| format!(", database {number} ({})", show_bytes(*bytes)))
            .collect();
        text += &format!(
            "Shard {shard}: {}, {}{limit}{whole}\n",
            stdx::plural(balance::count(&lead.slots), "slot"),
            show_bytes(load.used)
        );
    }
    text + &format!(
        "Spread databases: {}\n",
        topology::spread::show(&state.sharding.databases.spread)
    )
}

/// Adds the same to the JSON of a group.
pub fn extend_json(roster: &Roster, state: &Layout, status: &mut Value) {
    let shards = state.shards().into_iter().map(|shard| {
        let (lead, load) = (state.leads.get(&shard), state.load(shard));
        let master = lead.and_then(|lead| roster.machines.get(&lead.master));
        json!({
            "number": shard.number(), "copies": state.copies(shard),
            "master": master.map(|it| stdx::show_host_port(&it.host, it.data_port)),
            "slots": lead.map(|it| balance::count(&it.slots)), "migrating": lead.is_some_and(|it| it.is_migrating),
            "databases": lead.map(|it| databases(state, it)),
            "memory_used": load.map(|it| it.used), "memory_limit": load.and_then(|it| it.limit),
        })
    });
    status["master"] = Value::Null;
    status["shards"] = shards.collect();
    status["shards_wanted"] = state.sharding.goal.shards.into();
    status["resizing"] = (!state.sharding.goal.is_reached).into();
    status["spread"] = json!(state.sharding.databases.spread);
    for entry in status["machines"].as_array_mut().into_iter().flatten() {
        let machine = roster.active().find(|it| entry["id"] == show_id(it.id));
        entry["shard"] = json!(machine.and_then(|it| Some(it.shard()?.number())));
        entry["zone"] = json!(machine.and_then(|it| it.zone()));
    }
}
