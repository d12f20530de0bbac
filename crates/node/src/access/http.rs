//! Logins at the HTTP endpoint, which has no connection in the table of clients.

use crate::access::Access;
use crate::clients::info::ClientInfo;
use acl::{Context, Reason};

/// The result of a login without a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum InfoAccess {
    /// The user may run INFO.
    Granted,
    /// The login is missing or wrong.
    NeedsLogin,
    /// The user may not run INFO.
    Forbidden,
}

impl Access {
    /// Checks a user and password from `addr`. A refusal goes to ACL LOG.
    pub fn info_access(&self, addr: &str, login: Option<(&[u8], &[u8])>) -> InfoAccess {
        let may_run = |user: &crate::clients::user::UserCell| {
            let args = resp::OwnedArgs::from_parts(&["info"]);
            let info = self.base.commands.named("info");
            info.is_some_and(|info| self.check_user(user, 0, info, &args.as_args()).is_ok())
        };
        let Some((name, password)) = login else {
            let is_open = self.is_open() && may_run(&self.default_user());
            return if is_open { InfoAccess::Granted } else { InfoAccess::NeedsLogin };
        };
        let user = self.find(name).filter(|user| user.rules().admits(password));
        let (access, reason, object) = match user {
            Some(user) if may_run(&user) => return InfoAccess::Granted,
            Some(_) => (InfoAccess::Forbidden, Reason::Command, b"info"),
            None => (InfoAccess::NeedsLogin, Reason::Auth, b"AUTH"),
        };
        let now = self.base.now();
        let client = ClientInfo::new(0, 0, addr.into(), "http".into(), -1, false, now.mono().0);
        self.note_incident(now, &client, name, Context::Toplevel, reason, object);
        access
    }
}
