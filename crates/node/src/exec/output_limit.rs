//! `client-output-buffer-limit` while a reply is made. What waits to be sent is judged by the connection.

use super::Next;
use crate::{ClientKind, Node, Session};
use resp::Reply;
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
        let counts = session.info.kind() == ClientKind::Normal && !session.importing;
        reply.set_limit(counts.then(|| reply.len().saturating_add(bytes as usize)));
        let mut next = run(session, reply);
        if reply.is_over_limit() && !session.is_silenced() {
            reply.rewind(mark);
            self.note_over_output_limit(session);
            next = Next::Close;
        }
        reply.set_limit(None);
        next
    }

    /// Counts and logs a connection that ends because of `client-output-buffer-limit`.
    pub fn note_over_output_limit(&self, session: &Session) {
        self.stats.over_output_limit.fetch_add(1, Relaxed);
        let (id, addr) = (session.id(), &session.info.addr);
        let line =
            format!("Client id={id} addr={addr} closed for overcoming of output buffer limits.");
        self.host.log(3, &line);
    }
}
