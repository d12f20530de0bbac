//! What differs between a plain group and one with shards.

pub mod cluster;
pub mod sentinel;
