//! The users that may log in on the Sentinel port. A machine that was away takes them from one that was not.

use crate::wire::{Card, Roster, User};
use std::sync::Arc;

/// A copy of the group's users.
#[derive(Clone, Default)]
pub struct Stamped {
    /// See [`Card::users_stamp`].
    pub stamp: Vec<u64>,
    pub users: Arc<Vec<User>>,
}

pub struct Users {
    /// Those of the data node, or before it starts the configured one.
    pub own: Stamped,
    /// The newest that another machine has sent.
    newer: Option<Stamped>,
}

impl Users {
    pub fn new(configured: Vec<User>) -> Users {
        Users { own: Stamped { stamp: Vec::new(), users: configured.into() }, newer: None }
    }

    /// Takes the users out of a reply, and keeps them if a member has sent them.
    pub fn take_from(&mut self, card: &mut Card, ours: Option<&Roster>) {
        let is_member = ours.zip(card.roster.as_ref()).is_some_and(|(ours, theirs)| {
            ours.is_same_group(theirs) && !ours.removed.contains(&card.me.id)
        });
        let is_newest = self.newer.as_ref().is_none_or(|it| it.stamp < card.users_stamp);
        if let Some(users) = card.users.take().filter(|_| is_member && is_newest) {
            self.newer = Some(Stamped { stamp: card.users_stamp.clone(), users: users.into() });
        }
    }

    /// `is_current`: the data node's are known to be the latest.
    pub fn in_force(&mut self, is_current: bool) -> Arc<Vec<User>> {
        self.newer.take_if(|it| is_current || it.stamp <= self.own.stamp);
        Arc::clone(&self.newer.as_ref().unwrap_or(&self.own).users)
    }
}
