//! The logins of a group's own machines, and the users that its sentinels copy.
//!
//! A member's login is no ACL user. No command lists, changes or replicates it, so a change of users never cuts the group.

use super::{Access, UserCell};
use crate::{Node, lock};
use acl::User;
use std::collections::BTreeMap;

impl UserCell {
    /// Whether this user can grant itself every right.
    pub fn is_admin(&self) -> bool {
        self.is_free() || self.may_run("acl|setuser", &[b"acl", b"setuser", self.name()])
    }
}

impl Access {
    /// Whether this is the name of a member's login.
    pub(crate) fn is_member(&self, name: &[u8]) -> bool {
        lock(&self.members).contains_key(name)
    }
}

impl Node {
    /// Replaces the members' logins, each a name with the SHA-256 of its password. Those that are left out lose their connections.
    pub fn set_member_logins(&self, logins: &BTreeMap<String, String>) {
        let _users = lock(&self.access.users);
        let mut members = lock(&self.access.members);
        members.retain(|name, cell| {
            let stays = str::from_utf8(name).is_ok_and(|name| logins.contains_key(name));
            if !stays {
                self.end_user(cell, 0);
            }
            stays
        });
        for (name, hash) in logins {
            let mut user = User::everybody(self.catalog());
            if user.apply(format!("#{hash}").as_bytes(), self.catalog()).is_ok() {
                let name = name.as_bytes();
                members.entry(name.to_vec()).or_insert_with(|| UserCell::new(name, user));
            }
        }
    }

    /// Replaces all users with those of a text in the format of an `aclfile`.
    pub fn load_users(&self, text: &[u8]) -> Result<(), String> {
        self.put_users(acl::parse_file(text, "users", false, self.catalog())?, |_| false, 0);
        Ok(())
    }
}
