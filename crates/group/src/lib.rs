//! Every decision about the machines of `redoubt node`. It has no I/O, and reads no clock.

pub mod controller;
pub mod cutover;
pub mod formation;
pub mod ops;
pub mod planner;
pub mod verdict;
pub mod verify;
pub mod view;
pub mod wire;
