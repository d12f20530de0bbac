//! What the HTTP endpoint needs beyond the status snapshot. Nothing here takes a stripe.

use crate::{ClientInfo, Node};
use acl::{Context, Reason};
use role::{Hold, Refusal, Writes};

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

impl Node {
    /// Why clients should not be sent here, whatever the role.
    pub fn why_unavailable(&self) -> Option<&'static str> {
        Some(match self.ha.role().writes() {
            _ if self.storage.persistence.is_loading() => "loading",
            _ if self.slots.cluster.routes().is_some_and(|routes| routes.down) => "cluster-down",
            Writes::Hold(Hold::Unconfirmed) => "unconfirmed",
            Writes::Refuse(Refusal::CameBackEmpty) => "came-back-empty",
            Writes::Refuse(Refusal::Outdated) => "outdated",
            Writes::Refuse(Refusal::Replaced) => "replaced",
            _ => return None,
        })
    }

    /// Why this master holds or refuses writes.
    pub fn why_writes_held(&self) -> Option<&'static str> {
        if self.ha.is_replica() {
            return None;
        }
        let now = self.base.now();
        Some(if let Some(why) = self.why_unavailable() {
            why
        } else if let Some(fault) = ha::DataPlane::write_fault(self) {
            fault.reason()
        } else if self.ha.role().writes() != Writes::Serve {
            "switchover"
        } else if self.ha.paused(now.unix(), true) {
            "paused"
        } else if self.scripts.is_busy() {
            "busy-script"
        } else if self.memory.is_out_of_memory() {
            "out-of-memory"
        } else {
            return None;
        })
    }

    /// Checks a user and password from `addr`. A refusal goes to ACL LOG.
    pub fn info_access(&self, addr: &str, login: Option<(&[u8], &[u8])>) -> InfoAccess {
        let may_run = |user: &crate::clients::user::UserCell| {
            let args = resp::OwnedArgs::from_parts(&["info"]);
            let info = self.find_full(b"info");
            info.is_some_and(|info| self.access.check_user(user, 0, info, &args.as_args()).is_ok())
        };
        let Some((name, password)) = login else {
            let is_open = self.access.is_open() && may_run(&self.access.default_user());
            return if is_open { InfoAccess::Granted } else { InfoAccess::NeedsLogin };
        };
        let user = self.access.find(name).filter(|user| user.rules().admits(password));
        let (access, reason, object) = match user {
            Some(user) if may_run(&user) => return InfoAccess::Granted,
            Some(_) => (InfoAccess::Forbidden, Reason::Command, b"info"),
            None => (InfoAccess::NeedsLogin, Reason::Auth, b"AUTH"),
        };
        let now = self.base.now();
        let client = ClientInfo::new(0, 0, addr.into(), "http".into(), -1, false, now.mono().0);
        self.access.note_incident(now, &client, name, Context::Toplevel, reason, object);
        access
    }
}
