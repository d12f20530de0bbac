//! The users of this node, and what becomes of their connections when a user changes or is deleted.
//!
//! A connection holds its user's cell. Rules are exchanged in the cell as a whole, so a change holds for every request that begins after
//! it, on every worker, without a message. Only subscriptions outlast a request: the worker that owns a connection checks them between
//! two requests.
//!
//! The crate `acl` has the rules themselves.

pub(crate) mod announced;
mod certificates;
pub(crate) mod files;
mod group_settings;

pub(crate) mod members;
mod proofs;
mod routers;
pub(crate) mod sentinels;

pub use proofs::ProofScope;

use crate::base::command_table::CommandId;
use crate::base::host::Now;
use crate::base::mailbox::Message;
use crate::base::{Base, lock};
use crate::clients::Clients;
use crate::clients::info::ClientInfo;
use crate::clients::user::UserCell;
use acl::{Catalog, Context, Denied, Incident, Reason, User};
use commands::CommandError;
use config::{AclPubsubDefault, Config};
use resp::Args;
use settings::GroupSettings;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use stdx::UnixMs;

pub(crate) const WRONG_LOGIN: CommandError =
    CommandError::new("WRONGPASS invalid username-password pair or user is disabled.");

/// All users by name.
type Users = BTreeMap<Vec<u8>, Arc<UserCell>>;

/// The users of a node, and what was denied them.
pub struct Access {
    base: Arc<Base>,
    clients: Arc<Clients>,
    /// The users and directives that belong to the group.
    pub group_settings: GroupSettings,
    users: Mutex<Users>,
    default: Arc<UserCell>,
    /// See [`Access::set_member_logins`]. It is locked after `users`.
    members: Mutex<members::Members>,
    /// See [`Access::become_machine`].
    is_machine: AtomicBool,
    proofs: proofs::Proofs,
    /// See [`Access::settle_password`].
    password_wins: AtomicBool,
    /// ACL LOG.
    pub(crate) log: Mutex<acl::Log>,
}

impl Access {
    /// The user `default` alone, with the password of `requirepass`.
    pub(crate) fn new(base: &Arc<Base>, clients: &Arc<Clients>, is_data_node: bool) -> Arc<Access> {
        let config = &base.settings().config;
        let default =
            UserCell::new(base, b"default", User::everybody(base.commands.catalog(false)));
        let users = BTreeMap::from([(b"default".to_vec(), Arc::clone(&default))]);
        let access = Access {
            base: Arc::clone(base),
            clients: Arc::clone(clients),
            group_settings: GroupSettings::new(config, is_data_node),
            users: Mutex::new(users),
            default,
            members: Mutex::default(),
            is_machine: config.masteruser.as_bytes().starts_with(members::PREFIX).into(),
            proofs: proofs::Proofs::default(),
            password_wins: AtomicBool::new(false),
            log: Mutex::default(),
        };
        if let Some(password) = config.requirepass.non_empty() {
            access.set_default_password(password);
        }
        access.into()
    }

    /// The user of new connections.
    pub fn default_user(&self) -> Arc<UserCell> {
        Arc::clone(&self.default)
    }

    /// True if a new connection belongs to `default` without a password.
    pub fn is_open(&self) -> bool {
        let default = self.default.rules.load();
        default.is_enabled() && default.needs_no_password()
    }

    /// What `requirepass` says of the user `default`; an empty password means none.
    /// Source: redis 7.0 `acl.c:ACLUpdateDefaultUserPassword`.
    pub fn set_default_password(&self, password: &[u8]) {
        let _one_at_a_time = lock(&self.users);
        let mut user = User::clone(&self.default.rules.load());
        set_password(&mut user, password);
        self.default.set(user);
    }

    /// One user.
    pub fn find(&self, name: &[u8]) -> Option<Arc<UserCell>> {
        lock(&self.users).get(name).cloned()
    }

    /// Names and rules of all users, in the order of names.
    pub fn all(&self) -> Vec<(Vec<u8>, Arc<User>)> {
        lock(&self.users).iter().map(|(name, cell)| (name.clone(), cell.rules())).collect()
    }

    /// A line for every user, as files and ACL LIST have them.
    pub fn lines(&self) -> Vec<Vec<u8>> {
        acl::show_users(self.all().iter().map(|(name, user)| (name.as_slice(), user.as_ref())))
    }
}

pub(crate) fn set_password(user: &mut User, password: &[u8]) {
    let rule = match password {
        [] => b"nopass".to_vec(),
        password => [b">", password].concat(),
    };
    for rule in [b"resetpass".as_slice(), &rule] {
        let applied = user.apply(rule, &Catalog::new(Vec::new()));
        debug_assert!(applied.is_ok());
    }
}

/// `acl-pubsub-default`.
pub(crate) fn all_channels(config: &Config) -> bool {
    config.acl_pubsub_default == AclPubsubDefault::Allchannels
}

impl Access {
    /// The commands that rules may name on this kind of node.
    pub fn catalog(&self) -> &'static Catalog {
        self.base.commands.catalog(self.base.is_sentinel())
    }

    /// Checks whether a user may run a request with database `db` selected.
    #[inline]
    pub fn check_user(
        &self,
        user: &UserCell,
        db: usize,
        command: &CommandId,
        args: &Args<'_>,
    ) -> Result<(), Denied> {
        if user.is_free() {
            return Ok(());
        }
        user.rules.load().check(db, command.spec, command.index, args)?;
        self.check_sentinel_channels(user, command, args)
    }

    /// Keeps in ACL LOG and in INFO that a request was not allowed; returns the error for it,
    /// without its code (`NOPERM`). Source: redis 7.2 `acl.c:getAclErrorMessage`.
    #[allow(clippy::too_many_arguments)]
    pub fn note_denied(
        &self,
        now: crate::base::host::Now,
        client: &ClientInfo,
        user: &UserCell,
        context: Context,
        denied: Denied,
        command: &CommandId,
        args: &Args<'_>,
    ) -> Vec<u8> {
        let (reason, object) = match denied {
            Denied::Command => (Reason::Command, command.spec.name.as_bytes()),
            Denied::Database(0) => (Reason::Database, command.spec.name.as_bytes()),
            Denied::Database(at) => (Reason::Database, args.at(at)),
            Denied::Key(at) => (Reason::Key, args.at(at)),
            Denied::Channel(at) => (Reason::Channel, args.at(at)),
        };
        // Libraries try this on every connection. Redis lacks it, so it logs nothing there.
        if command.spec.name != "client|maint_notifications" {
            self.note_incident(now, client, user.name(), context, reason, object);
        }
        denied_text(denied, user.name(), command, args, false)
    }

    /// Keeps something that was not allowed in ACL LOG and counts it.
    pub(crate) fn note_incident(
        &self,
        now: crate::base::host::Now,
        client: &ClientInfo,
        username: &[u8],
        context: Context,
        reason: Reason,
        object: &[u8],
    ) {
        let counter = match reason {
            Reason::Auth | Reason::Certificate => &self.base.stats.auth_denied,
            Reason::Command | Reason::Database => &self.base.stats.command_denied,
            Reason::Key => &self.base.stats.key_denied,
            Reason::Channel => &self.base.stats.channel_denied,
        };
        counter.fetch_add(1, Ordering::Relaxed);
        let max =
            usize::try_from(self.base.settings.load().config.acllog_max_len).unwrap_or(usize::MAX);

        let UnixMs(at) = now.unix();
        let incident = Incident {
            reason,
            context,
            object: object.to_vec(),
            username: username.to_vec(),
            client: self.clients.describe(client, now.mono()),
            at,
        };
        lock(&self.log).add(incident, max);
    }

    /// A user with these rules applied, or a new one; all rules or none. Source: redis 7.2 `acl.c:aclCommand`.
    pub(crate) fn edited_user(
        &self,
        name: &[u8],
        rules: &[Vec<u8>],
    ) -> Result<User, (Vec<u8>, acl::RuleError)> {
        let channels = all_channels(&self.base.settings.load().config);
        let before = self.find(name).map(|cell| cell.rules());
        let mut user = before.map_or_else(|| User::new(channels), Arc::unwrap_or_clone);
        user.set_channels_by_default(channels);
        for rule in rules {
            user.apply(rule, self.catalog()).map_err(|error| (rule.clone(), error))?;
        }
        Ok(user)
    }

    /// Removes users, and ends their connections. Returns how many there were, and whether the
    /// connection `own` is among those to end: it ends when it has its reply.
    pub(crate) fn delete_users(&self, names: &[&[u8]], own: u64) -> (usize, bool) {
        let mut users = lock(&self.users);
        let (mut deleted, mut ends_own) = (0, false);
        for name in names {
            if let Some(cell) = users.remove(*name) {
                deleted += 1;
                ends_own |= self.end_user(&cell, own);
            }
        }
        self.group_settings.drift().note_change();
        (deleted, ends_own)
    }

    /// Ends the connections of a user who is gone, and takes every right from what still runs.
    fn end_user(&self, cell: &UserCell, own: u64) -> bool {
        cell.set(User::new(false));
        let mut ends_own = false;
        for client in self.clients.of_user(cell.name()) {
            if client.id == own {
                client.killed.store(true, Ordering::Relaxed);
                ends_own = true;
            } else {
                self.clients.kill(&client);
            }
        }
        ends_own
    }

    /// Lets the owners of a user's connections end those that listen to what they may not.
    fn check_listeners_of(&self, name: &[u8]) {
        for client in self.clients.of_user(name) {
            self.base.tell_worker(client.worker(), Message::CheckChannels { client: client.id });
        }
    }

    /// Puts these users in force, and removes all that do not `stay`; their connections end. Returns whether
    /// the connection `own` is among them. Source: redis 7.2 `acl.c:ACLLoadFromFile`.
    pub(crate) fn put_users(
        &self,
        new: BTreeMap<Vec<u8>, User>,
        stay: impl Fn(&[u8]) -> bool,
        own: u64,
    ) -> bool {
        let mut users = lock(&self.users);
        let gone: Vec<Arc<UserCell>> = users
            .iter()
            .filter(|(name, _)| !new.contains_key(*name) && !stay(name))
            .map(|(_, cell)| Arc::clone(cell))
            .collect();
        let mut ends_own = false;
        for cell in gone {
            users.remove(cell.name());
            ends_own |= self.end_user(&cell, own);
        }
        for (name, user) in new {
            match users.get(&name) {
                Some(cell) => {
                    let keeps = user.keeps_channels_of(&cell.rules());
                    cell.set(user);
                    if !keeps {
                        self.check_listeners_of(&name);
                    }
                }
                None => {
                    let cell = UserCell::new(&self.base, &name, user);
                    users.insert(name, cell);
                }
            }
        }
        self.group_settings.drift().note_change();
        ends_own
    }

    /// While this is held, no user is deleted. So whoever deletes one finds every connection that has logged in as that user.
    pub(crate) fn hold_users(&self) -> impl Drop + use<'_> {
        lock(&self.users)
    }

    /// Checks a user and password, which came with `command`, and passes the user to `log_in` under [`Access::hold_users`].
    /// Source: redis 7.2 `acl.c:ACLAuthenticateUser`.
    pub(crate) fn authenticate(
        &self,
        now: Now,
        client: &ClientInfo,
        (user, password): (&[u8], &[u8]),
        (command, context): (&[u8], Context),
        log_in: impl FnOnce(Arc<UserCell>),
    ) -> Result<(), CommandError> {
        {
            let users = lock(&self.users);
            let members = lock(&self.members);
            let cells =
                members.get(user).map(Vec::as_slice).or(users.get(user).map(std::slice::from_ref));
            if let Some(cell) = cells.into_iter().flatten().find(|it| it.rules().admits(password)) {
                if cell.rules().needs_no_password() && self.is_guarded(client) {
                    return Err(members::GUARDED);
                }
                log_in(Arc::clone(cell));
                return Ok(());
            }
        }
        self.note_incident(now, client, user, context, Reason::Auth, command);
        Err(WRONG_LOGIN)
    }
}

/// Why a request is not allowed, in Redis's words; `named` tells the key or channel too.
/// Source: redis 7.2 `acl.c:getAclErrorMessage`.
pub(crate) fn denied_text(
    denied: Denied,
    user: &[u8],
    command: &CommandId,
    args: &Args<'_>,
    named: bool,
) -> Vec<u8> {
    let (at, thing) = match denied {
        Denied::Command => {
            let name = command.spec.name.as_bytes();
            return [b"User ", user, b" has no permissions to run the '", name, b"' command"]
                .concat();
        }
        Denied::Database(at) if named => {
            return [b"User ", user, b" has no permissions to access database ", args.at(at)]
                .concat();
        }
        Denied::Database(_) => return b"No permissions to access database".to_vec(),
        Denied::Key(at) => (at, "key"),
        Denied::Channel(at) => (at, "channel"),
    };
    if named {
        let thing = thing.as_bytes();
        [b"User ", user, b" has no permissions to access the '", args.at(at), b"' ", thing].concat()
    } else {
        format!("No permissions to access a {thing}").into_bytes()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::testkit;

    #[test]
    fn a_deleted_user_loses_its_connections_and_its_rights() {
        let base = testkit::base(|_| {}).0;
        let clients = Clients::new(&base);
        let access = Access::new(&base, &clients, true);
        access.load_users(b"user default on nopass +@all\nuser app on >pw ~* +get").unwrap();
        let client = Arc::new(ClientInfo::new(7, 0, "a:1".into(), "b:1".into(), 9, false, 0));
        clients.add(&client);
        let log_in = |password: &[u8]| {
            let mut found = None;
            let asked = (&b"AUTH"[..], Context::Toplevel);
            _ = access.authenticate(base.now(), &client, (b"app", password), asked, |it| {
                found = Some(it)
            });
            found
        };
        assert!(log_in(b"wrong").is_none());
        let user = log_in(b"pw").unwrap();
        lock(&client.names).user = user.name().into();
        let (get, args) =
            (base.commands.named("get").unwrap(), resp::OwnedArgs::from_parts(&["get", "k"]));
        assert!(access.check_user(&user, 0, get, &args.as_args()).is_ok());

        assert_eq!(access.delete_users(&[b"app"], 0), (1, false));
        assert!(
            access.check_user(&user, 0, get, &args.as_args()).is_err() && log_in(b"pw").is_none()
        );
        assert!(matches!(base.mailbox(0).take()[..], [Message::Close { client: 7, .. }]));
    }
}
