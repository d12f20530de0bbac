//! Logins on the client port while a group moves in from another server.

use crate::Login;

/// What a router does about logins for a server that does not have the group's password.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Guard {
    /// Clients must log in even if that server would not ask.
    pub needs_login: bool,
    /// The group's login.
    pub own: Option<Login>,
    /// What that server gets in its place, unless it accepts the group's.
    pub stand_in: Option<Login>,
    /// SCRIPT EXISTS denies the scripts that only that server has.
    pub hides_scripts: bool,
}

impl std::fmt::Debug for Guard {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Guard").field("needs_login", &self.needs_login).finish_non_exhaustive()
    }
}
