//! Logins by a client certificate: `tls-auth-clients-user`.
//!
//! Invariant: a certificate selects only the enabled user with exactly its name, and never a machine's login.

use crate::access::Access;
use crate::base::lock;
use crate::clients::info::ClientInfo;
use crate::clients::user::UserCell;
use acl::{Context, Reason};
use std::sync::Arc;

impl Access {
    /// Passes the user of this name to `log_in` under [`Access::hold_users`]. False if there is none, which ACL LOG then shows.
    pub(crate) fn authenticate_certificate(
        &self,
        client: &ClientInfo,
        name: &[u8],
        log_in: impl FnOnce(Arc<UserCell>),
    ) -> bool {
        let users = lock(&self.users);
        if let Some(cell) = users.get(name).filter(|it| it.rules().is_enabled()) {
            log_in(Arc::clone(cell));
            return true;
        }
        drop(users);
        let now = self.base.now();
        self.note_incident(now, client, name, Context::Toplevel, Reason::Certificate, b"");
        false
    }
}
