//! The connections that have sent MONITOR.

use crate::base::mailbox::Message;
use crate::base::{Base, lock};
use crate::clients::info::ClientInfo;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex};

#[derive(Default)]
pub(crate) struct Monitors {
    clients: Mutex<Vec<Arc<ClientInfo>>>,
    any: AtomicBool,
}

impl Monitors {
    #[inline]
    pub fn any(&self) -> bool {
        self.any.load(Relaxed)
    }

    pub fn set(&self, client: &Arc<ClientInfo>, is_monitor: bool) {
        client.monitor.store(is_monitor, Relaxed);
        client.recount();
        let mut clients = lock(&self.clients);
        clients.retain(|other| other.id != client.id);
        clients.extend(is_monitor.then(|| Arc::clone(client)));
        self.any.store(!clients.is_empty(), Relaxed);
    }

    /// The machines' own commands are kept from clients behind a router, to whom the group is one server.
    pub fn send(&self, base: &Base, line: &str, is_internal: bool) {
        let is_shown = |client: &&Arc<ClientInfo>| !(is_internal && client.is_router.load(Relaxed));
        for client in lock(&self.clients).iter().filter(is_shown) {
            base.tell_worker(
                client.worker(),
                Message::Push { client: client.id, bytes: line.into() },
            );
        }
    }
}
