//! The list of databases that a group with shards spreads, as `--spread` and INFO write it.

use std::collections::BTreeSet;
pub use stdx::show_spread as show;

/// The field of INFO server. Only the nodes of such a group have it.
pub const INFO_FIELD: &str = "spread_databases";

/// Reads `0,2` or `none`.
pub fn parse(text: &str) -> Result<BTreeSet<u16>, String> {
    if text.trim().eq_ignore_ascii_case("none") {
        return Ok(BTreeSet::new());
    }
    let numbers = text.split([',', ' ']).filter(|word| !word.is_empty()).map(str::parse);
    numbers
        .collect::<Result<_, _>>()
        .map_err(|_| "expected database numbers such as 0,2, or none".into())
}

/// Makes a connection's walks over database 0 include the whole databases. It needs no permission.
pub const WALK_EVERYTHING: [&str; 4] = ["HELLO", "2", "SETNAME", stdx::STORED_NAMES_CLIENT];

/// The field of INFO server with the number of databases.
pub const COUNT_FIELD: &str = "group_databases";

/// The whole databases of a node's group, each with its slot. There are none without shards.
pub fn whole_databases(info: &crate::Info) -> impl Iterator<Item = (u16, u16)> {
    let spread = parse(info.get(INFO_FIELD)).unwrap_or_default();
    (0..info.number(COUNT_FIELD).unwrap_or(0))
        .filter(move |it| !spread.contains(it))
        .map(|it| (it, stdx::pinned_slot(it)))
}
