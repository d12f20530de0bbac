//! The I/O core: one epoll loop per worker, its connections, and the few calls to the operating
//! system that need `unsafe`.
//!
//! A worker reads a connection's requests, runs them, and answers the whole batch with one write.
//! Buffers are the worker's while a connection has nothing pending, so that an idle connection
//! costs little.

pub mod addr;
pub mod conn;
pub mod gather;
pub mod leftovers;
pub mod listen;
pub mod migrate;
pub mod peers;
mod reconfigure;
pub mod replica;
pub mod routed;
pub mod sealed;
pub mod tls;
pub mod votes;
pub mod worker;

pub use runtime::stream;

use os::mio::{Poll, Token, Waker};
use std::sync::Arc;

/// A poll, and a waker whose events carry `token`.
pub fn poll_and_waker(token: Token) -> Result<(Poll, Arc<Waker>), String> {
    let poll = Poll::new().map_err(|error| format!("epoll: {error}"))?;
    let waker = Waker::new(poll.registry(), token).map_err(|error| format!("eventfd: {error}"))?;
    Ok((poll, Arc::new(waker)))
}
