//! Reserved connections: a machine of `redoubt node` accepts some beyond `maxclients`, or beyond the descriptors that clients may use.
//!
//! Only its first commands show whose a connection is, so it gets a [`Reservation`] instead of an error. Another machine then stays as an
//! ordinary connection. An administrator keeps the reservation, for commands that inspect and repair. Anybody else gets the usual error.
//!
//! Invariant: a newcomer always gets a reservation, at the expense of the oldest one. So no number of idle clients locks anybody out.

use crate::base::lock;
use commands::{CommandSpec, Flags};
use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};

/// The error for a client beyond the limit.
pub const TOO_MANY_CLIENTS: &str = "ERR max number of clients reached";
/// Time for a connection to show whose it is.
const UNKNOWN_MS: u64 = 2000;
const OPERATORS_MAX: usize = 8;

/// The IDs of the connections that have a reservation. A lower one is older.
#[derive(Default)]
struct Holders {
    unknown: BTreeSet<u64>,
    operators: BTreeSet<u64>,
}

/// The reservations of one port.
#[derive(Default)]
pub struct Reservations(Arc<Mutex<Holders>>);

impl Reservations {
    /// Reserves a place for a new connection. Also returns the IDs of those that must be closed to make room.
    pub fn take(&self, id: u64, now_ms: u64, unknown_max: usize) -> (Reservation, Vec<u64>) {
        let Holders { unknown, operators } = &mut *lock(&self.0);
        let mut displaced = Vec::new();
        for (ids, kept) in
            [(&mut *unknown, unknown_max.saturating_sub(1)), (operators, OPERATORS_MAX)]
        {
            while ids.len() > kept {
                displaced.extend(ids.pop_first());
            }
        }
        unknown.insert(id);
        (
            Reservation { id, deadline_ms: Some(now_ms + UNKNOWN_MS), all: Arc::clone(&self.0) },
            displaced,
        )
    }
}

/// Who has logged in on a connection.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Login {
    Nobody,
    /// A server of the group.
    Peer,
    Admin,
    /// A user with fewer rights, or any client of a router.
    Client,
}

/// One connection's reservation, which is free again when this is dropped.
pub struct Reservation {
    id: u64,
    /// `None` once it is an operator's.
    deadline_ms: Option<u64>,
    all: Arc<Mutex<Holders>>,
}

impl Reservation {
    /// Whether the connection has taken too long to show whose it is.
    pub fn is_overdue(&self, now_ms: u64) -> bool {
        self.deadline_ms.is_some_and(|deadline| now_ms >= deadline)
    }

    /// Whether the connection may run this command. Applications often have an administrator's login too, so that alone is not enough.
    pub(crate) fn allows(&mut self, login: Login, spec: &CommandSpec) -> bool {
        let family = spec.name.split('|').next().unwrap_or_default();
        let is_operating = spec.flags.contains(Flags::ADMIN)
            || matches!(
                family,
                "sentinel" | "cluster" | "command" | "info" | "memory" | "role" | "time"
            );
        match spec.name {
            "auth" | "hello" | "ping" | "client|setname" | "quit" => true,
            // `redoubt doctor` samples keys.
            "select" | "scan" => self.deadline_ms.is_none(),
            _ if !is_operating => false,
            // Tools log in only after they have got NOAUTH.
            _ if login != Login::Admin => login == Login::Nobody,
            _ => {
                let mut all = lock(&self.all);
                if all.unknown.remove(&self.id) {
                    all.operators.insert(self.id);
                }
                self.deadline_ms = None;
                true
            }
        }
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        let mut all = lock(&self.all);
        all.unknown.remove(&self.id);
        all.operators.remove(&self.id);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn spec(name: &'static str) -> CommandSpec {
        CommandSpec::new(name, -1, commands::Group::Server)
    }

    #[test]
    fn idle_connections_displace_each_other_and_no_operator() {
        let reservations = Reservations::default();
        let mut operator = reservations.take(1, 0, 2).0;
        assert!(operator.allows(Login::Nobody, &spec("info")) && operator.is_overdue(UNKNOWN_MS));
        assert!(operator.allows(Login::Admin, &spec("info")));
        assert!(!operator.allows(Login::Admin, &spec("get")));
        let (idle, displaced): (Vec<_>, Vec<_>) =
            (2..6).map(|id| reservations.take(id, 0, 2)).unzip();
        assert_eq!(displaced.concat(), [2, 3]);
        assert!(idle[3].is_overdue(UNKNOWN_MS) && !operator.is_overdue(UNKNOWN_MS));
        drop(idle);
        assert!(reservations.take(6, 0, 2).1.is_empty());
    }
}
