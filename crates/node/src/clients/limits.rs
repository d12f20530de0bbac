//! Closes the connections whose input, or whose queued pushes, exceed a limit.

use crate::clients::Clients;
use crate::clients::info::{ClientInfo, ClientKind};
use std::collections::BTreeSet;
use std::sync::atomic::Ordering::Relaxed;

impl Clients {
    /// Ends the subscribers for whom more than their hard limit waits before a worker that is kept. Call it from time to time.
    pub fn limit_pushes(&self) {
        let limit = self.base.settings.load().config.client_output_buffer_limit.pubsub.hard_bytes;
        let Some(limit) = usize::try_from(limit).ok().filter(|&limit| limit > 0) else { return };
        for mailbox in &self.base.mailboxes {
            let mut ended = BTreeSet::new();
            for (id, bytes) in mailbox.pushes_waiting(limit) {
                let Some(client) = self.get(id) else { continue };
                let is_over = bytes > limit && client.kind() == ClientKind::Pubsub;
                if is_over && !client.killed.load(Relaxed) {
                    self.note_over_output_limit(&client);
                    self.kill(&client);
                }
                if client.killed.load(Relaxed) {
                    ended.insert(id);
                }
            }
            if !ended.is_empty() {
                mailbox.drop_pushes(&ended);
            }
        }
    }

    /// Counts and logs a connection that ends because of `client-query-buffer-limit`.
    pub fn note_over_query_limit(&self, client: &ClientInfo) {
        self.base.stats.count_over_query_limit();
        client.router.dismiss();
        let line = format!("Closing client that reached max query buffer length: id={}", client.id);
        self.base.host.log(3, &line);
    }

    /// Counts and logs a connection that ends because of `client-output-buffer-limit`.
    pub fn note_over_output_limit(&self, client: &ClientInfo) {
        client.router.dismiss();
        self.base.stats.over_output_limit.fetch_add(1, Relaxed);
        let (id, addr) = (client.id, &client.addr);
        let line =
            format!("Client id={id} addr={addr} closed for overcoming of output buffer limits.");
        self.base.host.log(3, &line);
    }
}
