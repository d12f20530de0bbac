//! What machines tell each other and store, as JSON. The previous release drops unknown fields, so a new field's default must be safe.

mod attempt;
mod card;
mod code;
mod constants;
mod health;
mod names;
mod origin;
mod roster;
mod rotation;
mod saved;
mod shards;
mod site;
mod verification;
mod vitals;

pub use attempt::*;
pub use card::*;
pub use code::*;
pub use constants::*;
pub use health::*;
pub use names::*;
pub use origin::*;
pub use roster::*;
pub use rotation::*;
pub use saved::*;
pub use shards::*;
pub use site::*;
pub use verification::*;
pub use vitals::*;

/// Reads a field that a stored roster, or a card of 0.5.0, can have as `null`.
fn or_default<'de, D: serde::Deserializer<'de>, T: serde::Deserialize<'de> + Default>(
    deserializer: D,
) -> Result<T, D::Error> {
    serde::Deserialize::deserialize(deserializer).map(Option::unwrap_or_default)
}
