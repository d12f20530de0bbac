//! `client-output-buffer-limit` while a reply is made, and for pushes in a mailbox. What waits to be sent is judged by the connection.

use super::Next;
use crate::{ClientInfo, ClientKind, Node, Session};
use resp::Reply;
use std::collections::BTreeSet;
use std::sync::atomic::Ordering::Relaxed;

impl Node {
    /// Runs a request to its end. If its reply passes the hard limit of normal clients, the rest is not made, and the
    /// connection ends. Source: redis 7.0 `networking.c:closeClientOnOutputBufferLimitReached`.
    pub(super) fn within_limit(
        &self,
        bytes: u64,
        session: &mut Session,
        reply: &mut Reply,
        run: impl FnOnce(&mut Session, &mut Reply) -> Next,
    ) -> Next {
        let mark = reply.mark();
        let counts = session.info.kind() == ClientKind::Normal && session.caller.is_client();
        reply.set_limit(counts.then(|| reply.len().saturating_add(bytes as usize)));
        let mut next = run(session, reply);
        if reply.is_over_limit() && !session.is_silenced() {
            reply.rewind(mark);
            self.note_over_output_limit(&session.info);
            next = Next::Close;
        }
        reply.set_limit(None);
        next
    }

    /// Ends the subscribers for whom more than their hard limit waits before a worker that is kept. Call it from time to time.
    pub fn limit_pushes(&self) {
        let limit = self.base.settings.load().config.client_output_buffer_limit.pubsub.hard_bytes;
        let Some(limit) = usize::try_from(limit).ok().filter(|&limit| limit > 0) else { return };
        for mailbox in &self.base.mailboxes {
            let mut ended = BTreeSet::new();
            for (id, bytes) in mailbox.pushes_waiting(limit) {
                let Some(client) = self.clients.get(id) else { continue };
                let is_over = bytes > limit && client.kind() == ClientKind::Pubsub;
                if is_over && !client.killed.load(Relaxed) {
                    self.note_over_output_limit(&client);
                    self.kill_client(&client);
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
