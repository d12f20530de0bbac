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
