//! What machines tell each other and store, as JSON. Older releases drop unknown fields, so a new field's default must be safe.

mod attempt;
mod card;
mod code;
mod health;
mod names;
mod origin;
mod roster;
mod rotation;
mod saved;
mod shards;
mod verification;
mod vitals;

pub use attempt::*;
pub use card::*;
pub use code::*;
pub use health::*;
pub use names::*;
pub use origin::*;
pub use roster::*;
pub use rotation::*;
pub use saved::*;
pub use shards::*;
pub use verification::*;
pub use vitals::*;
