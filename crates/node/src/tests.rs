//! Tests of the node's own commands, on a whole node. Expected replies were read off a redis-server
//! 7.0.15, but where newer versions differ.

mod access;
mod acl;
mod aof;
mod client;
mod cluster;
mod command_table;
mod debug;
mod flush_pinned;
mod info;
mod long;
mod reports;
mod request_memory;
mod rivals;
mod scripts;
mod slot_moves;
mod streams;
mod tracking;
mod transactions;
mod user_text;
