//! The logins of a group's own machines, and the users that its sentinels copy.
//!
//! A member's login is no ACL user. No command lists, changes or replicates it, so a change of users never cuts the group.

use super::Access;
use crate::base::lock;
use crate::clients::info::ClientInfo;
use crate::clients::user::UserCell;
use crate::{Node, Session};
use acl::User;
use commands::CommandError;
use config::{Config, Directive};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;

/// The start of every member's login name.
pub(crate) const PREFIX: &[u8] = b"__member-";

/// The logins by name. Each secret has its own cell, so that its connections can end with it.
pub(super) type Members = BTreeMap<Vec<u8>, Vec<Arc<UserCell>>>;

pub(super) const GUARDED: CommandError = CommandError::new(
    "DENIED The group has no password, and this machine is in protected mode. Run `redoubt group password --dir` on a machine.",
);

impl Access {
    /// Marks this node as a part of `redoubt node`.
    pub fn become_machine(&self) {
        self.is_machine.store(true, Relaxed);
    }

    /// Whether it is one.
    pub fn is_machine(&self) -> bool {
        self.is_machine.load(Relaxed)
    }

    /// When a login with another member's name was last refused, in Unix milliseconds. A tool may try this machine's `own` login
    /// before the port knows it.
    pub fn member_refused_at(&self, own: &[u8]) -> Option<i64> {
        let log = lock(&self.log);
        let incidents = log.entries().map(|entry| &entry.incident);
        let others = incidents.filter(|it| it.username.starts_with(PREFIX) && *it.username != *own);
        others.map(|it| it.at).max()
    }

    /// Whether no client may read this directive.
    pub(crate) fn hides(&self, name: &[u8]) -> bool {
        self.is_machine() && Directive::find(name).is_some_and(|row| row.name == "masterauth")
    }

    /// Whether this is the name of a member's login.
    pub(crate) fn is_member(&self, name: &[u8]) -> bool {
        lock(&self.members).contains_key(name)
    }
}

impl Node {
    /// The replicas that have not logged in as members: each one's address, and its incarnation if it takes part in sync mode.
    pub fn outside_replicas(&self) -> Vec<((String, u16), Option<u64>)> {
        let (acks, conns) = (self.ha.in_sync().acks(), self.ha.repl().master().online_conns());
        let describe = |conn: replication::ConnId| {
            let user = lock(&self.clients.get(conn.0)?.names).user.clone();
            let (host, port) = self.ha.repl().master().announced(conn)?;
            let incarnation = acks.iter().find(|ack| ack.0 == conn).map(|ack| ack.1);
            (!self.access.is_member(&user)).then_some(((host, port.try_into().ok()?), incarnation))
        };
        conns.into_iter().filter_map(describe).collect()
    }

    /// Replaces the members' logins, each a name with the SHA-256 of its secrets. A secret that is left out loses its connections.
    pub fn set_member_logins(&self, logins: &BTreeMap<String, Vec<String>>) {
        let _users = lock(&self.access.users);
        let mut members = lock(&self.access.members);
        let mut old = std::mem::take(&mut *members);
        for (name, hashes) in logins {
            let known = old.entry(name.clone().into_bytes()).or_default();
            let cells = hashes.iter().filter_map(|hash| {
                let at = known.iter().position(|cell| cell.rules().passwords().contains(hash));
                at.map(|at| known.remove(at)).or_else(|| self.new_member(name, hash))
            });
            members.insert(name.clone().into_bytes(), cells.collect());
        }
        for (name, retired) in old.iter().filter(|(_, retired)| !retired.is_empty()) {
            retired.iter().for_each(|cell| cell.set(User::new(false)));
            let valid = members.get(name).map(Vec::as_slice).unwrap_or_default();
            for client in self.clients.of_user(name) {
                let login = lock(&client.names).login.clone();
                if !login.is_some_and(|login| valid.iter().any(|cell| Arc::ptr_eq(cell, &login))) {
                    self.clients.kill(&client);
                }
            }
        }
    }

    /// Closes the connections that have logged in as this user with one of these passwords, unless the user still has it.
    pub fn end_logins(&self, name: &[u8], hashes: &[String]) {
        let users = lock(&self.access.users);
        let Some(rules) = users.get(name).map(|cell| cell.rules()) else { return };
        let has_ended = |hash: &String| hashes.contains(hash) && !rules.passwords().contains(hash);
        for client in self.clients.of_user(name) {
            if lock(&client.names).password_hash.as_ref().is_some_and(has_ended) {
                self.clients.kill(&client);
            }
        }
    }

    fn new_member(&self, name: &str, hash: &str) -> Option<Arc<UserCell>> {
        let mut user = User::everybody(self.catalog());
        user.apply(format!("#{hash}").as_bytes(), self.catalog()).ok()?;
        Some(UserCell::new(&self.base, name.as_bytes(), user))
    }

    /// Makes this the login of replication, unless it is already.
    pub fn set_own_login(&self, user: &[u8], secret: &[u8]) {
        let has_it =
            |it: &Config| it.masteruser.as_bytes() == user && it.masterauth.as_bytes() == secret;
        if !has_it(&self.base.settings().config) {
            let _one_at_a_time = lock(&self.base.config_lock);
            let mut config = self.base.settings().config.clone();
            (config.masteruser, config.masterauth) = (user.to_vec().into(), secret.to_vec().into());
            self.put_config(config, &["masteruser", "masterauth"]);
        }
    }

    /// Refuses an ACL SETUSER or ACL DELUSER of this user that would not reach the group.
    pub(crate) fn check_user_change(&self, name: &[u8]) -> Result<(), CommandError> {
        if self.access.is_machine() && self.sentinel().is_some() {
            return Err(CommandError::new(
                "ERR Nothing was changed: the Sentinel port only has a copy of the group's users. Send the command to the client port.",
            ));
        }
        if self.access.is_member(name) && self.access.find(name).is_none() {
            return Err(CommandError::new(
                "ERR Nothing was changed: that is a machine's login. `redoubt group remove` revokes it.",
            ));
        }
        Ok(())
    }

    /// Whether this user may tell a data node where another server is. Machines log in there with their secrets, so on them it takes
    /// a user who has every right anyway.
    pub(crate) fn may_name_servers(&self, user: &UserCell) -> bool {
        !self.access.is_machine() || self.group_settings.is_moving_in() || user.is_admin()
    }

    /// Protected mode on a machine. It cannot turn remote connections away, since other machines make them too. So it serves those
    /// only after a login with a password.
    pub(super) fn is_guarded(&self, client: &ClientInfo) -> bool {
        let is_remote = |addr: SocketAddr| !addr.ip().to_canonical().is_loopback();
        self.access.is_machine()
            && self.base.settings().config.protected_mode
            && self.access.default.rules().needs_no_password()
            && !client.unix
            && client.peer().parse().ok().is_none_or(is_remote)
    }

    /// The session of a connection that was just accepted.
    pub fn new_session(&self, client: Arc<ClientInfo>) -> Session {
        let mut session = Session::new(client, &self.access);
        session.authenticated &= !self.is_guarded(&session.info);
        session
    }

    /// Replaces all users with those of a text in the format of an `aclfile`.
    pub fn load_users(&self, text: &[u8]) -> Result<(), String> {
        self.put_users(acl::parse_file(text, "users", false, self.catalog())?, |_| false, 0);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use crate::clients::info::ClientInfo;
    use crate::testkit::Kit;
    use std::sync::atomic::Ordering::Relaxed;

    fn accept(kit: &Kit, secrets: &[&str]) {
        let hashes = secrets.iter().map(|secret| acl::hash(secret.as_bytes())).collect();
        kit.node.access.become_machine();
        kit.node.set_member_logins(&[("__member-1".into(), hashes)].into());
    }

    #[test]
    fn a_retired_secret_ends_its_own_connections_and_no_others() {
        let mut kit = Kit::default();
        accept(&kit, &["old", "new"]);
        let (mut old, mut new) = (kit.connect(), kit.connect());
        assert_eq!(kit.line_of(&mut old, "auth __member-1 old"), "+OK");
        assert_eq!(kit.line_of(&mut new, "auth __member-1 new"), "+OK");
        accept(&kit, &["new", "old"]);
        assert!(!old.info.killed.load(Relaxed));
        accept(&kit, &["new"]);
        assert_eq!([&old, &new].map(|it| it.info.killed.load(Relaxed)), [true, false]);
        assert!(kit.line("auth __member-1 old").starts_with("-WRONGPASS"));
        assert_eq!(kit.line_of(&mut new, "ping"), "+PONG");
    }

    #[test]
    fn only_the_connections_of_a_removed_password_end_with_its_overlap() {
        let mut kit = Kit::default();
        assert_eq!(kit.line("acl setuser app on >old >kept >other +@all"), "+OK");
        let sessions = ["old", "kept", "other"].map(|password| {
            let mut session = kit.connect();
            assert_eq!(kit.line_of(&mut session, &format!("auth app {password}")), "+OK");
            session
        });
        assert_eq!(kit.line("acl setuser app <old <other"), "+OK");
        kit.node.end_logins(b"app", &[acl::hash(b"old"), acl::hash(b"kept")]);
        assert_eq!(sessions.map(|it| it.info.killed.load(Relaxed)), [true, false, false]);
    }

    #[test]
    fn protected_mode_lets_only_passwords_into_a_machine() {
        let mut kit = Kit::new(|config| config.protected_mode = true);
        accept(&kit, &["secret"]);
        let client =
            ClientInfo::new(99, 0, "192.0.2.1:9".into(), "192.0.2.2:1".into(), 9, false, 0);
        let mut remote = kit.node.new_session(client.into());
        for (line, reply) in [
            ("ping", "-NOAUTH"),
            ("auth default x", "-DENIED"),
            ("hello 3 auth default x", "-DENIED"),
            ("auth __member-1 secret", "+OK"),
            ("ping", "+PONG"),
            ("reset", "+RESET"),
            ("ping", "-NOAUTH"),
        ] {
            assert!(kit.line_of(&mut remote, line).starts_with(reply), "{line}");
        }
        assert_eq!(kit.line("acl setuser default >pw"), "+OK");
        assert_eq!(kit.line_of(&mut remote, "auth pw"), "+OK");
    }
}
