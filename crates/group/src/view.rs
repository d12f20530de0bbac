//! The group as its roster and cards show it.

pub mod balance;
mod layout;

pub use layout::{Layout, Member, Presence, zone_count};
