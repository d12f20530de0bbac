//! Runs the requests of a [reserved connection](crate::clients::reserved).

use crate::access::members::PREFIX;
use crate::clients::reserved::{Login, Reservation, TOO_MANY_CLIENTS};
use crate::exec::prepare::Prepared;
use crate::{Next, Node, Session, Worker};
use resp::{Args, Reply};
use std::sync::atomic::Ordering::Relaxed;

impl Node {
    /// [`Node::handle_prepared`] for such a connection. `reservation` was taken from the session, which gets it back unless it turns out to be a peer's.
    #[cold]
    pub fn handle_reserved(
        &self,
        mut reservation: Box<Reservation>,
        worker: &mut Worker,
        session: &mut Session,
        prepared: Prepared,
        args: &Args<'_>,
        reply: &mut Reply,
    ) -> Next {
        let mark = reply.mark();
        let login = self.reserved_login(session);
        // Tools also try commands that this port lacks.
        let is_allowed = prepared.command.is_none_or(|it| reservation.allows(login, it.spec));
        let next = is_allowed.then(|| self.handle_prepared(worker, session, prepared, args, reply));
        let login = self.reserved_login(session);
        session.reservation = (login != Login::Peer).then_some(reservation);
        next.filter(|_| login != Login::Client).unwrap_or_else(|| {
            self.base.stats.count_rejected();
            reply.rewind(mark);
            reply.error(TOO_MANY_CLIENTS);
            Next::Close
        })
    }

    fn reserved_login(&self, session: &Session) -> Login {
        let (info, user) = (&session.info, &session.user);
        match () {
            _ if info.is_router.load(Relaxed) => Login::Client,
            _ if session.must_authenticate(&self.access) => Login::Nobody,
            _ if user.name().starts_with(PREFIX) => Login::Peer,
            // The servers of a group that is moving in have ordinary logins.
            _ if info.is_sentinel() || info.replica.load(Relaxed) => Login::Peer,
            _ if user.is_admin() => Login::Admin,
            // An open port gives every connection this user, before it can log in as another.
            _ if user.name() == b"default" && self.access.is_open() => Login::Nobody,
            _ => Login::Client,
        }
    }
}
