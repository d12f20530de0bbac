//! The HTTP endpoint of nodes, sentinels and the router, and the web console.
//!
//! Neither knows a node's internals: the [`endpoint`] asks a [`endpoint::Source`], and the [`console`] is an ordinary client.
#![allow(clippy::disallowed_types, clippy::disallowed_methods)] // This crate does socket I/O.

pub mod console;
pub mod endpoint;
mod guard;
pub mod metrics;
mod serve;

pub use serve::{CONNECTIONS_MAX, Listen, Peer, TlsSource};
