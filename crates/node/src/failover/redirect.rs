//! CLIENT CAPA redirect, Valkey's: a replica tells clients that said so where the master is, instead of
//! reading old data or refusing writes.
//!
//! Who said READONLY as well reads here. What touches no data (PING, SUBSCRIBE, plain EVAL) runs here, too.
//! A client is told the address that it can reach: see `access/announced.rs`.
//!
//! A router finds the master itself. It gets [`NOT_MASTER`] wherever another client's command would be forwarded, answered from
//! stale data or cut off, and it keeps its connection. So it always knows what was not executed.

use crate::Node;
use crate::clients::info::ClientInfo;
use crate::exec::block::{Blocked, WaitFor};
use crate::routed::NOT_MASTER;
use commands::Flags;
use std::sync::atomic::Ordering::Relaxed;

impl Node {
    /// Whether the blocked client is a router.
    pub(crate) fn is_router(&self, blocked: &Blocked) -> bool {
        self.clients.get(blocked.client).is_some_and(|client| client.is_router.load(Relaxed))
    }

    /// The error that sends a client to the master with a command of these flags, if it is to go there.
    /// (A cluster has redirections of its own.)
    /// Source: valkey 8.0 `server.c:processCommand`.
    #[inline]
    pub(crate) fn send_to_master(&self, client: &ClientInfo, flags: Flags) -> Option<String> {
        if !client.capa_redirect.load(Relaxed)
            || !self.ha.is_replica()
            || self.slots.cluster.is_on()
        {
            return None;
        }
        let reads = flags.contains(Flags::READONLY) && !client.readonly.load(Relaxed);
        if !reads && !flags.contains(Flags::WRITE) {
            return None;
        }
        Some(format!("REDIRECT {}", self.master_address(client)?))
    }

    /// `host:port` of this replica's master, as the client reaches it. An IPv6 address has no
    /// brackets: clients look for the last colon.
    #[cold]
    pub(crate) fn master_address(&self, client: &ClientInfo) -> Option<String> {
        let view = self.access.view_of(client);
        let (host, port) = self.ha.repl().link().master_in_view(view.as_deref())?;
        Some(format!("{host}:{port}"))
    }

    /// As [`Node::redirect`], for a connection that waits for elements of a key.
    pub(crate) fn redirect_waiting(&self, blocked: &Blocked) -> Option<String> {
        if self.is_router(blocked) {
            return Some(NOT_MASTER.into());
        }
        let WaitFor::Keys { command, .. } = &blocked.what else { return None };
        self.send_to_master(self.clients.get(blocked.client)?.as_ref(), command.spec.flags)
    }
}
