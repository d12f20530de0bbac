//! Who the connections belong to: the users of this node, and what becomes of connections when
//! their user changes or goes.
//!
//! A connection holds its user's cell. Rules are exchanged in the cell as a whole, so a change holds
//! for every request that begins after it, on every worker, without a message. Only subscriptions
//! outlast a request: those who may have lost a channel are looked at by the worker that owns them,
//! when it is between two requests.
//!
//! The rules themselves are the business of the crate `acl`.

pub(crate) mod announced;
pub(crate) mod members;
mod proofs;
mod routers;
mod sentinels;

pub use proofs::ProofScope;

use crate::base::mailbox::Message;
use crate::base::{Base, lock};
use crate::clients::info::ClientInfo;
use crate::clients::user::UserCell;
use crate::exec::registry::{CommandRef, registry};
use crate::{Node, Session};
use acl::{Catalog, Context, Denied, Incident, Reason, User};
use commands::CommandError;
use config::{AclPubsubDefault, Config, LoadError, SourceLine};
use resp::Args;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use stdx::UnixMs;

impl Session {
    fn set_user(&mut self, user: Arc<UserCell>, password: Option<&[u8]>) {
        let mut names = lock(&self.info.names);
        names.password_hash = password.map(acl::hash);
        (names.user, names.login) = (user.name().to_vec(), Some(Arc::clone(&user)));
        self.user = user;
    }
}

/// All users by name.
type Users = BTreeMap<Vec<u8>, Arc<UserCell>>;

/// The users of a node, and what was denied them.
pub struct Access {
    users: Mutex<Users>,
    default: Arc<UserCell>,
    /// See [`Node::set_member_logins`]. It is locked after `users`.
    members: Mutex<members::Members>,
    /// See [`Access::become_machine`].
    is_machine: AtomicBool,
    proofs: proofs::Proofs,
    /// See [`Node::settle_password`].
    password_wins: AtomicBool,
    /// ACL LOG.
    pub(crate) log: Mutex<acl::Log>,
}

impl Access {
    /// The user `default` alone, with the password of `requirepass`.
    pub fn new(base: &Base) -> Access {
        let config = &base.settings().config;
        let default =
            UserCell::new(base, b"default", User::everybody(registry().specs.catalog(false)));
        let users = BTreeMap::from([(b"default".to_vec(), Arc::clone(&default))]);
        let access = Access {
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
        access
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

/// A complaint about the first `user` line that can't be right, whatever commands there are. Only
/// later, when users are made, unknown commands are complained about: as Redis does, to which
/// modules may bring them. Source: redis 7.0 `acl.c:ACLAppendUserForLoading`.
pub fn check_user_lines(lines: &[SourceLine], config: &Config) -> Result<(), LoadError> {
    for line in lines {
        let rules = line.words.get(2..).unwrap_or_default();
        match acl::parse_user_line(rules, all_channels(config), registry().specs.catalog(false)) {
            Ok(_) => {}
            Err(complaint) if complaint.error == acl::RuleError::Unknown => {}
            Err(complaint) => {
                // Redis counts wrong here, and names the word two before the wrong rule.
                let shown = line.words.get(complaint.at).map(|word| String::from_utf8_lossy(word));
                return Err(line.error(format!(
                    "Error in user declaration '{}': {}",
                    shown.unwrap_or_default(),
                    complaint.error
                )));
            }
        }
    }
    Ok(())
}

/// Everything that is wrong with the users of a configuration: its `user` lines, and the text of
/// its `aclfile` if that could be read.
pub fn check_users(
    lines: &[SourceLine],
    acl_file: Option<&[u8]>,
    config: &Config,
    of_sentinel: bool,
) -> Vec<LoadError> {
    let catalog: &Catalog = registry().specs.catalog(of_sentinel);
    let mut errors: Vec<LoadError> = lines
        .iter()
        .filter_map(|line| read_user_line(line, config, catalog).err().map(|why| line.error(why)))
        .collect();
    if config.aclfile.non_empty().is_some() && !lines.is_empty() {
        errors.push(LoadError::General(
            "`user` lines and an `aclfile` can't be combined: define users in one place".into(),
        ));
    }
    if let Some(text) = acl_file {
        let path = config.aclfile.to_str();
        let users = acl::parse_file(text, &path, all_channels(config), catalog);
        errors.extend(users.err().map(LoadError::General));
    }
    errors
}

fn read_user_line(line: &SourceLine, config: &Config, catalog: &Catalog) -> Result<User, String> {
    let name = line.words.get(1).map(Vec::as_slice).unwrap_or_default();
    if acl::has_spaces(name) {
        return Err("Spaces not allowed in ACL usernames".into());
    }
    let rules = line.words.get(2..).unwrap_or_default();
    acl::parse_user_line(rules, all_channels(config), catalog).map_err(|complaint| {
        format!(
            "Error loading ACL rule '{}' for the user named '{}': {}",
            String::from_utf8_lossy(&complaint.rule),
            String::from_utf8_lossy(name),
            complaint.error
        )
    })
}

impl Node {
    /// The users of the start were loaded. `wins`: from now on `requirepass` goes before what files say of `default`.
    pub fn settle_password(&self, wins: bool) {
        self.access.password_wins.store(wins, Ordering::Relaxed);
        let mut user = User::clone(&self.access.default.rules());
        self.weigh_password(&mut user);
        self.access.default.set(user);
    }

    /// Files may give `default` other passwords than `requirepass` does, or none, as every file does that was rewritten before
    /// it was set. In Redis they count, without a word.
    fn weigh_password(&self, user: &mut User) {
        let settings = self.base.settings.load();
        let Some(password) = settings.config.requirepass.non_empty() else { return };
        if !user.is_enabled() || (!user.needs_no_password() && user.admits(password)) {
            return;
        }
        let text = if self.access.password_wins.load(Ordering::Relaxed) {
            set_password(user, password);
            "The password from the environment overrides the `user default` line and the `aclfile`."
        } else {
            "WARNING: `requirepass` has no effect: the `user default` line or the `aclfile` overrides it. Set the password there."
        };
        self.base.host.log(3, text);
    }

    /// The commands that rules may name on this kind of node.
    pub fn catalog(&self) -> &'static Catalog {
        self.base.commands.catalog(self.base.is_sentinel())
    }

    /// True if this connection has to log in before anything else.
    /// Source: redis 7.0 `server.c:authRequired`.
    #[inline]
    pub fn must_authenticate(&self, session: &Session) -> bool {
        !session.authenticated && (!self.access.is_open() || self.is_guarded(&session.info))
    }

    /// Gives a connection to the user `default`, let in if that needs no password.
    pub(crate) fn set_default_user(&self, session: &mut Session) {
        let _users = lock(&self.access.users);
        session.set_user(self.access.default_user(), None);
        session.authenticated = self.access.is_open() && !self.is_guarded(&session.info);
        session.early_password = Some(Box::default());
    }

    // ---- judging -------------------------------------------------------------------------------

    /// Checks whether a user may run a request with database `db` selected.
    #[inline]
    pub fn check_user(
        &self,
        user: &UserCell,
        db: usize,
        command: CommandRef,
        args: &Args<'_>,
    ) -> Result<(), Denied> {
        if user.is_free() {
            return Ok(());
        }
        user.rules.load().check(db, command.spec, command.index, args)?;
        self.check_sentinel_channels(user, command, args)
    }

    /// Checks whether a connection may run or queue a request.
    #[inline]
    pub fn check_session(
        &self,
        session: &Session,
        command: CommandRef,
        args: &Args<'_>,
    ) -> Result<(), Denied> {
        let db = session.multi.as_ref().and_then(|multi| multi.db).unwrap_or(session.db);
        self.check_client(&session.info, &session.user, db, command, args)
    }

    /// Whether a connection may run a request that reads keys which its arguments don't name.
    pub fn may_read_every_key(
        &self,
        session: &Session,
        command: CommandRef,
        args: &Args<'_>,
    ) -> bool {
        let user = &session.user;
        let db = || {
            crate::exec::databases::acl_database(&session.info, command, args).unwrap_or(session.db)
        };
        user.is_free() || user.rules.load().reads_every_key(db(), command.spec, command.index, args)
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
        command: CommandRef,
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
            Reason::Auth => &self.base.stats.auth_denied,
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
        lock(&self.access.log).add(incident, max);
    }

    /// Checks a user and password, as `command` in `context` asks, and gives the connection to that user.
    /// Source: redis 7.2 `acl.c:ACLAuthenticateUser`.
    #[allow(clippy::too_many_arguments)]
    pub fn authenticate(
        &self,
        now: crate::base::host::Now,
        session: &mut Session,
        user: &[u8],
        password: &[u8],
        command: &[u8],
        context: Context,
    ) -> Result<(), CommandError> {
        {
            // Under this lock a user that is found is not being deleted: who looks for their
            // connections afterwards finds this one too.
            let users = lock(&self.access.users);
            let members = lock(&self.access.members);
            let cells =
                members.get(user).map(Vec::as_slice).or(users.get(user).map(std::slice::from_ref));
            if let Some(cell) = cells.into_iter().flatten().find(|it| it.rules().admits(password)) {
                if cell.rules().needs_no_password() && self.is_guarded(&session.info) {
                    return Err(members::GUARDED);
                }
                session.set_user(Arc::clone(cell), Some(password));
                session.authenticated = true;
                return Ok(());
            }
        }
        self.note_incident(now, &session.info, user, context, Reason::Auth, command);
        Err(CommandError::new("WRONGPASS invalid username-password pair or user is disabled."))
    }

    // ---- changing ------------------------------------------------------------------------------

    /// A user with these rules applied, or a new one; all rules or none. Source: redis 7.2 `acl.c:aclCommand`.
    pub(crate) fn edited_user(
        &self,
        name: &[u8],
        rules: &[Vec<u8>],
    ) -> Result<User, (Vec<u8>, acl::RuleError)> {
        let channels = all_channels(&self.base.settings.load().config);
        let before = self.access.find(name).map(|cell| cell.rules());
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
        let mut users = lock(&self.access.users);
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

    /// May this connection go on listening to all it listens to?
    pub fn may_listen_on(&self, session: &Session) -> bool {
        let rules = session.user.rules.load();
        let mut channels = session.channels.iter().chain(&session.shards);
        let mut routed = session
            .routed
            .events
            .iter()
            .map(|(topic, name)| (*topic, name))
            .chain(session.routed.feed.names());
        channels.all(|channel| rules.may_listen(channel, false))
            && session.patterns.iter().all(|pattern| rules.may_listen(pattern, true))
            && routed.all(|(topic, name)| {
                rules.may_listen(name, topic == crate::messages::pubsub::Topic::Pattern)
            })
    }

    /// Puts these users in force, and removes all that do not `stay`; their connections end. Returns whether
    /// the connection `own` is among them. Source: redis 7.2 `acl.c:ACLLoadFromFile`.
    pub(crate) fn put_users(
        &self,
        new: BTreeMap<Vec<u8>, User>,
        stay: impl Fn(&[u8]) -> bool,
        own: u64,
    ) -> bool {
        let mut users = lock(&self.access.users);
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

    // ---- files ---------------------------------------------------------------------------------

    /// Makes the users that the configuration tells of. An error ends the start; what led to it was
    /// logged. Source: redis 7.0 `acl.c:ACLLoadUsersAtStartup`.
    pub fn load_users_at_start(&self, lines: &[SourceLine]) -> Result<(), String> {
        let settings = self.base.settings.load_full();
        let config = &settings.config;
        let has_file = config.aclfile.non_empty().is_some();
        if has_file && !lines.is_empty() {
            return Err("Configuring Redis with users defined in redis.conf and at the same setting an ACL file \
                 path is invalid. This setup is very likely to lead to configuration errors and security holes, please \
                 define either an ACL file or declare users directly in your redis.conf, but not both."
                .into());
        }
        for line in lines {
            self.load_user_line(line, config).map_err(|why| {
                self.base.host.log(3, &why);
                "Critical error while loading ACLs. Exiting.".to_string()
            })?;
        }
        if has_file {
            let users = self.read_acl_file().map_err(|errors| {
                format!("Aborting Redis startup because of ACL errors: {errors}")
            })?;
            self.put_users(users, |_| false, 0);
        }
        Ok(())
    }

    fn load_user_line(&self, line: &SourceLine, config: &Config) -> Result<(), String> {
        let name = line.words.get(1).map(Vec::as_slice).unwrap_or_default();
        let user = read_user_line(line, config, self.catalog())?;
        if !user.is_enabled() {
            self.base.host.log(
                2,
                &format!(
                    "The user '{}' is disabled (there is no 'on' modifier in the user description). Make sure this is not a configuration error.",
                    String::from_utf8_lossy(name)
                ),
            );
        }
        let mut users = lock(&self.access.users);
        match users.get(name) {
            Some(cell) => cell.set(user),
            None => {
                users.insert(name.to_vec(), UserCell::new(&self.base, name, user));
            }
        }
        Ok(())
    }

    /// Reads the users of `aclfile`, all or none of them. `default` is always among them.
    pub(crate) fn read_acl_file(&self) -> Result<BTreeMap<Vec<u8>, User>, String> {
        let settings = self.base.settings.load_full();
        let path = &settings.config.aclfile;
        let text = self
            .base
            .host
            .read_acl_file(path)
            .map_err(|why| format!("Error loading ACLs, opening file '{path}': {why}"))?;
        let all_channels = all_channels(&settings.config);
        let mut users = acl::parse_file(&text, &path.to_str(), all_channels, self.catalog())?;
        for warning in acl::file_warnings(&text, &path.to_str()) {
            self.base.host.log(3, &warning);
        }
        let default = users.entry(b"default".to_vec());
        let default = default.or_insert_with(|| User::everybody(self.catalog()));
        if self.access.password_wins.load(Ordering::Relaxed) {
            self.weigh_password(default);
        }
        Ok(users)
    }

    /// Writes all users into `aclfile`.
    pub(crate) fn save_acl_file(&self) -> Result<(), String> {
        let (mut text, lines) = (Vec::new(), self.access.lines());
        for line in &lines {
            text.extend_from_slice(line);
            text.push(b'\n');
        }
        self.base.host.write_acl_file(&self.base.settings.load_full().config.aclfile, &text)?;
        self.group_settings.drift().note_saved_users(lines);
        Ok(())
    }
}

/// Why a request is not allowed, in Redis's words; `named` tells the key or channel too.
/// Source: redis 7.2 `acl.c:getAclErrorMessage`.
pub(crate) fn denied_text(
    denied: Denied,
    user: &[u8],
    command: CommandRef,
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
