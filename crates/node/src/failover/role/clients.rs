//! What a change of role does to clients: notifications, blocked commands, closed connections.

use crate::exec::block::EndWait;
use crate::failover::redirect::NOT_MASTER;
use crate::{ClientInfo, ClientKind, Message, Node, lock};
use keyspace::Keys;
use resp::{Protocol, Reply};
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, Mutex};

/// What clients are told of how long a switch takes, and how long they stay with what they were told.
const NOTICE_SECS: i64 = 10;
/// The affected shards as a JSON list. Lettuce requires it, and uses it to pair the start of a failover with its end.
const NOTICE_SHARDS: &str = r#"["1"]"#;

#[derive(Default)]
pub(crate) struct SwitchoverClients {
    /// The sequence number of the last notification.
    notices: AtomicI64,
    /// Worker and id of each client whose blocked command a sentinel's switchover has ended.
    stranded: Mutex<Vec<(usize, u64)>>,
}

impl Node {
    /// Has the workers disconnect all clients but sentinels, each after its next reply.
    pub(crate) fn dismiss_clients(&self) {
        self.base.host.log(2, "Closing all client connections: this node is no longer the master.");
        lock(&self.switchover.stranded).clear();
        self.base.tell_workers(|| Message::ClientsLeave);
    }

    pub(crate) fn close_stranded(&self) {
        for (worker, client) in std::mem::take(&mut *lock(&self.switchover.stranded)) {
            self.base.tell_worker(worker, Message::Close { client, flush: true });
        }
    }

    /// The clients that asked for maintenance notifications.
    pub(crate) fn notified_clients(&self) -> impl Iterator<Item = Arc<ClientInfo>> {
        self.clients.all().into_iter().filter(|client| {
            client.maint.load(Ordering::Relaxed) && client.protocol() == Protocol::Resp3
        })
    }

    fn notify(&self, write: impl Fn(&ClientInfo, i64, &mut Reply)) {
        let number = self.switchover.notices.fetch_add(1, Ordering::AcqRel) + 1;
        for client in self.notified_clients() {
            let Some(mailbox) = self.base.mailboxes.get(client.worker()) else { continue };
            let mut reply = Reply::new(Protocol::Resp3);
            write(&client, number, &mut reply);
            mailbox.send(Message::Push { client: client.id, bytes: reply.into_bytes() });
        }
    }

    /// `FAILING_OVER number seconds shards`: answers may take longer for a while.
    pub(crate) fn tell_failing_over(&self) {
        self.notify(|_, number, reply| {
            reply.push(4);
            reply.text("FAILING_OVER");
            reply.integer(number);
            reply.integer(NOTICE_SECS);
            reply.text(NOTICE_SHARDS);
        });
    }

    /// `FAILED_OVER number shards`: that is over.
    pub(crate) fn tell_failed_over(&self) {
        self.notify(|_, number, reply| {
            reply.push(3);
            reply.text("FAILED_OVER");
            reply.integer(number);
            reply.text(NOTICE_SHARDS);
        });
    }

    /// `MOVING number seconds host:port`: the client is to go there. Before it `FAILED_OVER`, for clients
    /// count: node-redis keeps its longer time-outs until every beginning has had its end.
    pub(crate) fn tell_moving(&self) {
        self.tell_failed_over();
        if self.ha.repl().link().master().is_none() {
            return;
        }
        self.notify(|client, number, reply| {
            reply.push(4);
            reply.text("MOVING");
            reply.integer(number);
            reply.integer(NOTICE_SECS);
            match self.master_address(client) {
                Some(address) if !client.maint_no_endpoint.load(Ordering::Relaxed) => {
                    reply.text(&address);
                }
                _ => reply.null(),
            }
        });
    }

    /// Lets blocked clients wait for nothing, until they are sent away. All stripe locks are held.
    pub(crate) fn strand_blocked(&self, keys: &mut Keys<'_>) {
        let mut stranded = Vec::new();
        for blocked in self.blocking.all() {
            let waits = !matches!(blocked.what, crate::exec::block::WaitFor::Shutdown);
            if waits && self.is_router(&blocked) {
                self.end_wait_holding_all(keys, &blocked, EndWait::Redirect(NOT_MASTER.into()));
            } else if waits && self.end_wait_holding_all(keys, &blocked, EndWait::Gone) {
                stranded.push((blocked.worker, blocked.client));
            }
        }
        *lock(&self.switchover.stranded) = stranded;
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
            let ended = self.end_wait_holding_all(keys, &blocked, how);
            if ended && !stays {
                self.base.tell_worker(
                    blocked.worker,
                    Message::Close { client: blocked.client, flush: true },
                );
            }
        }
    }

    /// They would take a replica's stale reads for the master's.
    pub(crate) fn close_clients_of_master(&self, except: u64) {
        for client in self.clients.all() {
            if client.id != except && client.kind() == ClientKind::Normal && !client.is_sentinel() {
                client.router.interrupt();
                client.killed.store(true, Ordering::Relaxed);
                self.base.tell_worker(
                    client.worker(),
                    Message::Close { client: client.id, flush: true },
                );
            }
        }
    }

    /// Takes a machine's judgement of whether it is isolated. A replica then misses deletions and revoked logins, so it closes its
    /// clients' connections, and they look for another node. [`Node::has_shard_settings`] keeps new clients out.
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
                self.kill_client(&client);
            }
        }
    }

    /// Closes the connections that get pushes.
    pub(crate) fn close_listeners(&self, with_routers: bool) {
        for client in self.clients.all() {
            let listens = client.is_subscribed()
                || !client.track().is_empty()
                || client.monitor.load(Ordering::Relaxed);
            let is_spared = !with_routers && client.is_router.load(Ordering::Relaxed);
            if listens && !client.is_sentinel() && !is_spared {
                client.router.interrupt();
                self.kill_client(&client);
            }
        }
    }
}
