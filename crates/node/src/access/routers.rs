//! Which routers may name their clients' addresses.
//!
//! Invariant: such an address is only shown and matched. Rights depend on [`ClientInfo::peer`], and no channel has its trunk's login.

use crate::access::Access;
use crate::base::lock;
use crate::clients::info::ClientInfo;
use crate::clients::user::UserCell;
use acl::{Context, Reason};
use std::sync::Arc;

impl Access {
    fn router_user(
        &self,
        router: &ClientInfo,
        user: &[u8],
        password: &[u8],
    ) -> Option<Arc<UserCell>> {
        let members = lock(&self.members).get(user).cloned();
        let cells = members.unwrap_or_else(|| self.find(user).into_iter().collect());
        let cell = cells.into_iter().find(|cell| cell.rules().admits(password))?;
        (!(cell.rules().needs_no_password() && self.is_guarded(router))).then_some(cell)
    }

    /// A router has sent this login for its trunk. A wrong one is logged like a failed AUTH.
    pub fn note_router_login(&self, router: &ClientInfo, user: &[u8], password: &[u8]) {
        if self.router_user(router, user, password).is_none() {
            self.note_incident(
                self.base.now(),
                router,
                user,
                Context::Toplevel,
                Reason::Auth,
                b"AUTH",
            );
        }
    }

    /// Whether the login is now a member's.
    pub fn is_machine_router(&self, router: &ClientInfo, user: &[u8], password: &[u8]) -> bool {
        self.is_member(user) && self.router_user(router, user, password).is_some()
    }

    /// Whether the login is now a member's, or has a sentinel's rights.
    pub fn believes_router(&self, router: &ClientInfo, user: &[u8], password: &[u8]) -> bool {
        self.router_user(router, user, password).is_some_and(|user| self.trusts_as_sentinel(&user))
    }
}
