//! The user whom a connection belongs to. The part `access` keeps the table of users.

use crate::base::Base;
use crate::base::command_table::CommandTable;
use acl::User;
use arc_swap::ArcSwap;
use resp::OwnedArgs;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// One user, shared by all of their connections.
pub struct UserCell {
    commands: &'static CommandTable,
    name: Vec<u8>,
    pub(crate) rules: ArcSwap<User>,
    /// Nothing is forbidden: requests are not looked at.
    free: AtomicBool,
}

impl std::fmt::Debug for UserCell {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}", self.name.escape_ascii())
    }
}

impl UserCell {
    pub(crate) fn new(base: &Base, name: &[u8], user: User) -> Arc<UserCell> {
        let free = AtomicBool::new(user.is_free());
        Arc::new(UserCell {
            commands: base.commands,
            name: name.to_vec(),
            rules: ArcSwap::from_pointee(user),
            free,
        })
    }

    /// The name.
    pub fn name(&self) -> &[u8] {
        &self.name
    }

    /// The rules in force.
    pub fn rules(&self) -> Arc<User> {
        self.rules.load_full()
    }

    /// True if nothing is forbidden.
    #[inline]
    pub fn is_free(&self) -> bool {
        self.free.load(Ordering::Acquire)
    }

    pub(crate) fn set(&self, user: User) {
        let free = user.is_free();
        self.rules.store(Arc::new(user));
        self.free.store(free, Ordering::Release);
    }

    fn may_run(&self, name: &str, words: &[&[u8]]) -> bool {
        let command = self.commands.named(name);
        let (rules, args) = (self.rules.load(), OwnedArgs::from_parts(words));
        command.is_some_and(|it| rules.check(0, it.spec, it.index, &args.as_args()).is_ok())
    }

    /// Whether this user may change a data node's role.
    pub(crate) fn may_change_roles(&self) -> bool {
        let may_order = |name: &str| self.may_run(name, &[name.as_bytes(), b"no", b"one"]);
        self.is_free() || may_order("slaveof") || may_order("replicaof")
    }

    /// Whether this user may read the replication stream.
    pub(crate) fn may_replicate(&self) -> bool {
        self.is_free() || self.may_run("psync", &[b"psync", b"?", b"-1"])
    }

    pub(crate) fn may_ask_for_votes(&self) -> bool {
        let request: [&[u8]; 2] = [b"sentinel", b"is-master-down-by-addr"];
        self.is_free() || self.may_run("sentinel|is-master-down-by-addr", &request)
    }

    /// Whether this user can grant itself every right.
    pub fn is_admin(&self) -> bool {
        self.is_free() || self.may_run("acl|setuser", &[b"acl", b"setuser", self.name()])
    }
}
