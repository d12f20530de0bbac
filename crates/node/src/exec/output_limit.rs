//! Applies `client-output-buffer-limit` while a reply is made. The connection checks what waits to be sent.

use super::Next;
use crate::{ClientKind, Node, Session};
use resp::Reply;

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
            self.clients.note_over_output_limit(&session.info);
            next = Next::Close;
        }
        reply.set_limit(None);
        next
    }
}
