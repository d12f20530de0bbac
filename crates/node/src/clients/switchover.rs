//! Tells clients of a switchover, and closes those that must leave a former master.

use crate::base::lock;
use crate::base::mailbox::Message;
use crate::clients::Clients;
use crate::clients::info::{ClientInfo, ClientKind};
use resp::{Protocol, Reply};
use std::sync::atomic::{AtomicI64, Ordering};
use std::sync::{Arc, Mutex};

/// What clients are told of how long a switch takes, and how long they stay with what they were told.
const NOTICE_SECS: i64 = 10;

/// The affected shards as a JSON list. Lettuce requires it, and uses it to pair the start of a failover with its end.
const NOTICE_SHARDS: &str = r#"["1"]"#;

#[derive(Default)]
pub(super) struct SwitchoverClients {
    /// The sequence number of the last notification.
    notices: AtomicI64,
    /// Worker and id of each client whose blocked command a sentinel's switchover has ended.
    stranded: Mutex<Vec<(usize, u64)>>,
}

impl Clients {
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
        self.all().into_iter().filter(|client| {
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

    /// They would take a replica's stale reads for the master's.
    pub(crate) fn close_clients_of_master(&self, except: u64) {
        for client in self.all() {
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

    /// Closes the connections of routers, which keep their clients and connect again.
    pub fn close_routers(&self) {
        for client in self.all().iter().filter(|it| it.is_router.load(Ordering::Relaxed)) {
            client.router.interrupt();
            self.kill(client);
        }
    }

    /// Closes the connections that get pushes.
    pub(crate) fn close_listeners(&self, with_routers: bool) {
        for client in self.all() {
            let listens = client.is_subscribed()
                || !client.track().is_empty()
                || client.monitor.load(Ordering::Relaxed);
            let is_spared = !with_routers && client.is_router.load(Ordering::Relaxed);
            if listens && !client.is_sentinel() && !is_spared {
                client.router.interrupt();
                self.kill(&client);
            }
        }
    }

    /// `MOVING number seconds host:port`: the client is to go there. Before it `FAILED_OVER`, for clients
    /// count: node-redis keeps its longer time-outs until every beginning has had its end.
    pub(crate) fn tell_moving(&self, master_address: impl Fn(&ClientInfo) -> Option<String>) {
        self.tell_failed_over();
        if self.base.ha.repl().link().master().is_none() {
            return;
        }
        self.notify(|client, number, reply| {
            reply.push(4);
            reply.text("MOVING");
            reply.integer(number);
            reply.integer(NOTICE_SECS);
            match master_address(client) {
                Some(address) if !client.maint_no_endpoint.load(Ordering::Relaxed) => {
                    reply.text(&address);
                }
                _ => reply.null(),
            }
        });
    }

    /// Remembers the worker and ID of each client whose blocked command has ended without an answer.
    pub(crate) fn strand(&self, clients: Vec<(usize, u64)>) {
        *lock(&self.switchover.stranded) = clients;
    }
}
