//! Fields that this release never reads. Release 0.5.0 takes a card or roster without them for an older one.

use serde::{Serialize, Serializer};

/// The constant fields of a [`Card`](super::Card).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CardConstants;

/// The constant fields of a [`Roster`](super::Roster). With them, a machine of 0.5.0 uses today's defaults too.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RosterConstants;

impl Serialize for CardConstants {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_map([("revision", 1)])
    }
}

impl Serialize for RosterConstants {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let names = ["has_isolation_default", "has_new_defaults", "has_guarded_move"];
        serializer.collect_map(names.map(|name| (name, true)))
    }
}
