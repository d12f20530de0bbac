//! A session's login, and the checks of its user's rights.

use crate::access::WRONG_LOGIN;
use crate::{Access, ClientInfo, CommandRef, Node, Session, UserCell, lock};
use acl::{Context, Denied};
use commands::CommandError;
use resp::{Args, BY_CERTIFICATE};
use std::sync::Arc;

impl Session {
    fn set_user(&mut self, user: Arc<UserCell>, password: Option<&[u8]>) {
        let mut names = lock(&self.info.names);
        names.password_hash = password.map(acl::hash);
        (names.user, names.login) = (user.name().to_vec(), Some(Arc::clone(&user)));
        self.user = user;
    }

    /// True if this connection has to log in before anything else.
    /// Source: redis 7.0 `server.c:authRequired`.
    #[inline]
    pub fn must_authenticate(&self, access: &Access) -> bool {
        !self.authenticated && (!access.is_open() || access.is_guarded(&self.info))
    }

    /// Gives a connection to the user `default`, let in if that needs no password.
    pub(crate) fn set_default_user(&mut self, access: &Access) {
        let _users = access.hold_users();
        self.set_user(access.default_user(), None);
        self.authenticated = access.is_open() && !access.is_guarded(&self.info);
        self.early_password = Some(Box::default());
    }

    /// May this connection go on listening to all it listens to?
    pub fn may_listen_on(&self) -> bool {
        let rules = self.user.rules.load();
        let mut channels = self.channels.iter().chain(&self.shards);
        let mut routed = self
            .routed
            .events
            .iter()
            .map(|(topic, name)| (*topic, name))
            .chain(self.routed.feed.names());
        channels.all(|channel| rules.may_listen(channel, false))
            && self.patterns.iter().all(|pattern| rules.may_listen(pattern, true))
            && routed.all(|(topic, name)| {
                rules.may_listen(name, topic == crate::messages::pubsub::Topic::Pattern)
            })
    }

    /// Whether a connection may run a request that reads keys which its arguments don't name.
    pub fn may_read_every_key(&self, command: CommandRef, args: &Args<'_>) -> bool {
        let user = &self.user;
        let db =
            || crate::exec::databases::acl_database(&self.info, command, args).unwrap_or(self.db);
        user.is_free() || user.rules.load().reads_every_key(db(), command.spec, command.index, args)
    }

    /// Checks a user and password, as `command` in `context` asks, and gives the connection to that user.
    /// Source: redis 7.2 `acl.c:ACLAuthenticateUser`.
    pub fn authenticate(
        &mut self,
        now: crate::base::host::Now,
        access: &Access,
        user: &[u8],
        password: &[u8],
        command: &[u8],
        context: Context,
    ) -> Result<(), CommandError> {
        let is_own = password == BY_CERTIFICATE && self.certificate_name.as_deref() == Some(user);
        if is_own {
            return self.log_in_by_certificate(access).then_some(()).ok_or(WRONG_LOGIN);
        }
        let info = Arc::clone(&self.info);
        access.authenticate(now, &info, (user, password), (command, context), |cell| {
            self.set_user(cell, Some(password));
            self.authenticated = true;
        })
    }

    /// False if the connection's certificate names no enabled user.
    pub(crate) fn log_in_by_certificate(&mut self, access: &Access) -> bool {
        let (info, name) = (Arc::clone(&self.info), self.certificate_name.clone());
        name.is_some_and(|name| {
            access.authenticate_certificate(&info, &name, |cell| {
                self.set_user(cell, None);
                self.authenticated = true;
            })
        })
    }

    /// The session of a connection that was just accepted.
    pub fn accept(client: Arc<ClientInfo>, access: &Access) -> Session {
        let mut session = Session::new(client, access);
        session.authenticated &= !access.is_guarded(&session.info);
        session
    }
}

impl Node {
    /// A client has completed its TLS handshake. `name` reads the common name of its verified certificate.
    pub fn take_certificate(&self, session: &mut Session, name: impl FnOnce() -> Option<String>) {
        if self.base.settings().config.tls_auth_clients_user != config::TlsClientUser::Off
            && let Some(name) = name()
        {
            session.certificate_name = Some(name.into_bytes().into());
            // The login waits until this node has the group's users.
            session.early_password = Some(BY_CERTIFICATE.into());
            self.confirm_login(session);
        }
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
}
