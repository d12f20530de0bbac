//! Stops a session when the router shuts down or is isolated. [`super::ending`] then sees to the requests in flight.

use super::{Context, Session};
use crate::buffer::Buffer;
use stdx::MonoMs;

/// A client that has sent nothing for this long is probably back in its pool, where a close causes no error.
const QUIET_MS: u64 = 100;
/// After this time, a client that never rests is closed between any two requests outside a transaction.
const BUSY_MS: u64 = 500;
/// After this time, no further request is taken.
const LAST_MS: u64 = 1000;

/// Chooses the moment at which a session stops.
pub struct Drain {
    since: MonoMs,
    quiet_since: Option<MonoMs>,
}

impl Drain {
    pub fn new(now: MonoMs) -> Drain {
        Drain { since: now, quiet_since: None }
    }

    /// When to call [`Session::stop`] if nothing else happens. Ask before each step, with the input that has arrived.
    pub fn stop_at(&mut self, now: MonoMs, session: &Session) -> MonoMs {
        let is_between_requests = session.input.is_empty()
            && session.queue.is_empty()
            && session.state.transaction.is_none()
            && session.state.watch.is_none();
        self.quiet_since = is_between_requests.then(|| self.quiet_since.unwrap_or(now));
        match self.quiet_since {
            _ if session.queue.may_block() || session.is_closed => now,
            Some(quiet_since) => (quiet_since + QUIET_MS).min(self.since + BUSY_MS),
            None => self.since + LAST_MS,
        }
    }
}

impl Session {
    /// Ends the session at once, and drops its held requests. The client gets no error, because only a close makes it reconnect.
    pub fn abort(&mut self, cx: &Context) {
        if !std::mem::replace(&mut self.is_closed, true) && self.queue.may_have_written() {
            cx.stats.unknown_outcomes.increment();
        }
    }

    /// Takes no further requests.
    pub fn stop(&mut self, now: MonoMs) {
        (self.input, self.scout) = (Buffer::default(), None);
        self.is_stopping |= self.input_ended_at.is_none();
        self.end_input(now);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_session_stops_at_the_least_harmful_moment() {
        let (mut session, mut drain) = (Session::new(false), Drain::new(MonoMs(0)));
        let mut stop_at = |now, session: &Session| drain.stop_at(MonoMs(now), session).0;
        assert_eq!([stop_at(0, &session), stop_at(50, &session)], [QUIET_MS; 2]);
        session.input.extend(b"*2\r\n$3\r\nGET");
        assert_eq!(stop_at(60, &session), LAST_MS);
        session.input = Buffer::default();
        assert_eq!(stop_at(70, &session), 70 + QUIET_MS);
        session.state.transaction = Some(Default::default());
        assert_eq!(stop_at(80, &session), LAST_MS);
        session.state.transaction = None;
        assert_eq!(stop_at(600, &session), BUSY_MS);
    }
}
