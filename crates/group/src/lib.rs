//! Every decision about the machines of `redoubt node`. It has no I/O, and reads no clock.
//!
//! Sync mode decides who is master, and `group-settings` carries the users. This crate adds what the three roles cannot know: which
//! machines form the group, how it stands, and what may be done to it. `docs/internals/node.md` has the rules.
//!
//! Each module imports only those above it here:
//!
//! | Module | Owns |
//! |---|---|
//! | [`wire`] | The roster, cards, requests and saved state |
//! | [`view`] | Machines, spares and replica sets, and the group's phase |
//! | [`verdict`] | All findings, and the status that every tool shows |
//! | [`ops`] | An operator's changes, and when they are refused |
//! | [`formation`] | Founding, joining, replacing, and renewing secrets |
//! | [`cutover`] | The end of a move from a server |
//! | `verify` | Comparing the copies |
//! | [`planner`] | Which machines and slots form which shard |
//! | [`controller`] | What one machine does about all that |

pub mod controller;
pub mod cutover;
pub mod formation;
pub mod ops;
pub mod planner;
pub mod verdict;
mod verify;
pub mod view;
pub mod wire;
