//! Logins on the client port while a group moves in from another server.

use crate::Login;

/// What a router does about logins for a server that does not have the group's password.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Guard {
    /// The group's login. With one, clients must log in even if that server would not ask.
    pub own: Option<Login>,
    /// What that server gets in its place, unless it accepts the group's.
    pub stand_in: Option<Login>,
}

impl std::fmt::Debug for Guard {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Guard").field("needs_login", &self.own.is_some()).finish_non_exhaustive()
    }
}
