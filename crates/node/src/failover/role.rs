//! Tells [`ha`] what happens on the connections of sentinels and replicas.

mod clients;

use crate::{ClientInfo, Node, Session};
use role::{ExpectedMaster, Input, Message};
use std::sync::atomic::Ordering::Relaxed;

impl Node {
    /// Acts on the argument of a PING, if it is a sentinel's message. Whoever may stop this master that way
    /// could also have demoted it. Returns the reply, unless that is the echo.
    pub(crate) fn take_message(&self, session: &Session, text: &[u8]) -> Option<String> {
        let message = Message::parse(text).filter(|_| self.sentinel().is_none())?;
        let may_demote = session.info.is_sentinel() && self.access.may_name_servers(&session.user);
        if may_demote {
            self.ha().note_own_sentinel(session.id());
        }
        if let (true, Message::Poll(poll)) = (may_demote, &message) {
            return self.ha().answer_poll(session.id(), poll);
        }
        if may_demote || (message == Message::Replaced && session.user.may_change_roles()) {
            self.ha().role_input(Input::Told { message, is_linked: self.ha.repl().is_link_up() });
        }
        None
    }

    /// A connection has closed and is no longer in the client table.
    pub(crate) fn note_link_lost(&self, client: &ClientInfo) {
        let is_link = |client: &ClientInfo| {
            (client.replica.load(Relaxed) && !client.follower.load(Relaxed)) || client.is_sentinel()
        };
        if is_link(client) && !self.ha.is_replica() && self.sentinel().is_none() {
            let is_last = !self.clients.all().iter().any(|other| is_link(other));
            self.ha()
                .role_input(Input::LinkLost { was_replica: client.replica.load(Relaxed), is_last });
        }
    }

    /// Whom this replica expects on a new connection to its master. Called without locks.
    pub fn expected_master(&self) -> ExpectedMaster {
        self.routed.replay.note_following();
        self.scripts.mark_unlogged();
        self.ha.repl().link().set_extra_capa(
            self.routed.replay.lacks_table().then_some(crate::exec::replay::TABLE_CAPA),
        );
        self.ha().expected_master()
    }

    /// See [`ha::Ha::note_awake`].
    #[inline]
    pub fn note_awake(&self, now: crate::Now) {
        self.ha().note_awake(now.mono());
    }
}
