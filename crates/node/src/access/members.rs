//! The logins of a group's own machines, and the users that its sentinels copy.
//!
//! A member's login is no ACL user. No command lists, changes or replicates it, so a change of users never cuts the group.

use super::Access;
use crate::base::lock;
use crate::clients::info::ClientInfo;
use crate::clients::user::UserCell;
use acl::User;
use commands::CommandError;
use config::Directive;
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

impl Access {
    /// The replicas that have not logged in as members: each one's address, and its incarnation if it takes part in sync mode.
    pub fn outside_replicas(&self) -> Vec<((String, u16), Option<u64>)> {
        let (acks, conns) =
            (self.base.ha.in_sync().acks(), self.base.ha.repl().master().online_conns());
        let describe = |conn: replication::ConnId| {
            let user = lock(&self.clients.get(conn.0)?.names).user.clone();
            let (host, port) = self.base.ha.repl().master().announced(conn)?;
            let incarnation = acks.iter().find(|ack| ack.0 == conn).map(|ack| ack.1);
            (!self.is_member(&user)).then_some(((host, port.try_into().ok()?), incarnation))
        };
        conns.into_iter().filter_map(describe).collect()
    }

    /// Replaces the members' logins, each a name with the SHA-256 of its secrets. A secret that is left out loses its connections.
    pub fn set_member_logins(&self, logins: &BTreeMap<String, Vec<String>>) {
        let _users = lock(&self.users);
        let mut members = lock(&self.members);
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
        let users = lock(&self.users);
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

    /// Refuses an ACL SETUSER or ACL DELUSER of this user that would not reach the group.
    pub(crate) fn check_user_change(&self, name: &[u8]) -> Result<(), CommandError> {
        if self.is_machine() && self.base.is_sentinel() {
            return Err(CommandError::new(
                "ERR Nothing was changed: the Sentinel port only has a copy of the group's users. Send the command to the client port.",
            ));
        }
        if self.is_member(name) && self.find(name).is_none() {
            return Err(CommandError::new(
                "ERR Nothing was changed: that is a machine's login. `redoubt group remove` revokes it.",
            ));
        }
        Ok(())
    }

    /// Whether this user may tell a data node where another server is. Machines log in there with their secrets, so on them it takes
    /// a user who has every right anyway.
    pub(crate) fn may_name_servers(&self, user: &UserCell) -> bool {
        !self.is_machine() || self.group_settings.is_moving_in() || user.is_admin()
    }

    /// Protected mode on a machine. It cannot turn remote connections away, since other machines make them too. So it serves those
    /// only after a login with a password.
    pub(crate) fn is_guarded(&self, client: &ClientInfo) -> bool {
        let is_remote = |addr: SocketAddr| !addr.ip().to_canonical().is_loopback();
        self.is_machine()
            && self.base.settings().config.protected_mode
            && self.default.rules().needs_no_password()
            && !client.unix
            && client.peer().parse().ok().is_none_or(is_remote)
    }

    /// Replaces all users with those of a text in the format of an `aclfile`.
    pub fn load_users(&self, text: &[u8]) -> Result<(), String> {
        self.put_users(acl::parse_file(text, "users", false, self.catalog())?, |_| false, 0);
        Ok(())
    }
}
