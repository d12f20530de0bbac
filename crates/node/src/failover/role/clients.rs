//! What a change of role does to blocked clients, and to the clients of an isolated machine.

use crate::exec::block::EndWait;
use crate::routed::NOT_MASTER;
use crate::{Message, Node, lock};
use keyspace::Keys;
use std::sync::atomic::Ordering;

impl Node {
    /// Lets blocked clients wait for nothing, until they are sent away. All stripe locks are held.
    pub(crate) fn strand_blocked(&self, keys: &mut Keys<'_>) {
        let mut stranded = Vec::new();
        for blocked in self.blocking.all() {
            let waits = !matches!(blocked.what, crate::exec::block::WaitFor::Shutdown);
            if waits && self.is_router(&blocked) {
                self.blocking.end_wait_holding_all(
                    keys,
                    &blocked,
                    EndWait::Redirect(NOT_MASTER.into()),
                );
            } else if waits && self.blocking.end_wait_holding_all(keys, &blocked, EndWait::Gone) {
                stranded.push((blocked.worker, blocked.client));
            }
        }
        self.clients.strand(stranded);
    }

    /// A master that becomes a replica lets nobody wait for writes. All stripe locks are held. Who
    /// follows redirections keeps the connection.
    /// Source: redis 7.0 `blocked.c:disconnectAllBlockedClients`.
    pub(crate) fn end_waits_for_role(&self, keys: &mut Keys<'_>) {
        for blocked in self.blocking.all() {
            if matches!(blocked.what, crate::exec::block::WaitFor::Shutdown) {
                continue;
            }
            let redirect = self.redirect_waiting(&blocked);
            let stays = redirect.is_some();
            let how = redirect.map_or(EndWait::Role, EndWait::Redirect);
            let ended = self.blocking.end_wait_holding_all(keys, &blocked, how);
            if ended && !stays {
                self.base.tell_worker(
                    blocked.worker,
                    Message::Close { client: blocked.client, flush: true },
                );
            }
        }
    }

    /// Takes a machine's judgement of whether it is isolated. A replica then misses deletions and revoked logins, so it closes its
    /// clients' connections, and they look for another node. [`Access::has_shard_settings`] keeps new clients out.
    pub fn set_cut_off(&self, is_isolated: bool) {
        if !self.ha.role().set_cut_off(is_isolated) {
            return;
        }
        for client in self.clients.all() {
            let is_of_group = client.is_sentinel()
                || client.replica.load(Ordering::Relaxed)
                || client.master.load(Ordering::Relaxed)
                || self.access.is_member(&lock(&client.names).user);
            if !is_of_group {
                client.router.interrupt();
                self.clients.kill(&client);
            }
        }
    }
}
