//! Logins, and the rule for who is admitted.
//!
//! The token travels in a header, not in a cookie: browsers send a cookie to every port of a host.

use std::collections::HashMap;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use base64::prelude::{BASE64_URL_SAFE_NO_PAD, Engine};
use serde::Deserialize;
use topology::{Failure, Kind, Login, Options};

use super::data::Survey;
use super::recorder::{self, Live};
use super::watch::{IDLE_AFTER, Member, Members, Watch};
use super::{Error, Target, actions, lock};
use crate::Peer;

/// One more login ends the session that was idle longest.
const SESSIONS_MAX: usize = 16;
const EXPIRE_AFTER: Duration = Duration::from_secs(30 * 60);

/// The fields of the login form. An empty user is `default`.
#[derive(Default, Deserialize)]
#[serde(default)]
pub struct Credentials {
    user: String,
    password: String,
    sentinel_user: String,
    /// If empty, sentinels that ask for a login get that of the data nodes.
    sentinel_password: String,
}

impl From<Credentials> for Options {
    fn from(form: Credentials) -> Options {
        let login = |user: String, password: String| Login {
            user: (!user.is_empty()).then_some(user),
            password: password.into(),
        };
        Options {
            sentinel_login: Some(login(form.sentinel_user, form.sentinel_password))
                .filter(|login| !login.password.is_empty()),
            login: Some(login(form.user, form.password))
                .filter(|login| login.user.is_some() || !login.password.is_empty()),
            ..Options::default()
        }
    }
}

pub struct Session {
    pub watch: Arc<Watch>,
    /// The nodes' last answer to whether this user may stop them. It decides while none is running.
    pub may_control: Mutex<Option<bool>>,
    pub survey: Mutex<Survey>,
    /// Of the prefix that was opened last.
    pub opened: Mutex<Survey>,
}

pub struct Sessions {
    pub live: Live,
    anonymous: Arc<Session>,
    /// With the time of last use.
    by_token: Mutex<HashMap<String, (Arc<Session>, Instant)>>,
}

impl Sessions {
    pub fn new(target: Target) -> Arc<Sessions> {
        let watch = Watch::new(Arc::new(target), Options::default());
        let first = Arc::clone(&watch);
        // Discover the members while the seeds are known to be up.
        std::thread::spawn(move || first.members());
        let anonymous = Arc::new(Session::new(watch));
        let sessions =
            Arc::new(Sessions { live: Live::default(), anonymous, by_token: Mutex::default() });
        let weak = Arc::downgrade(&sessions);
        std::thread::spawn(move || recorder::run(&weak));
        sessions
    }

    pub fn anonymous(&self) -> &Arc<Watch> {
        &self.anonymous.watch
    }

    /// The watch of the login that made the last request, if it is still polling.
    pub fn last_used(&self) -> Option<Arc<Watch>> {
        let sessions = lock(&self.by_token);
        let (session, used) = sessions.values().max_by_key(|(_, used)| *used)?;
        (used.elapsed() < IDLE_AFTER).then(|| Arc::clone(&session.watch))
    }

    /// Returns a token if the nodes accept the credentials.
    pub fn log_in(&self, peer: Peer, credentials: Credentials) -> Result<String, Error> {
        let watch = Watch::new(Arc::clone(&self.anonymous.watch.target), credentials.into());
        watch.learn_from(&self.anonymous.watch);
        let session = Session::new(watch);
        let members = session.admit(peer)?;
        self.anonymous.watch.learn_from(&session.watch);
        if session.watch.target.control.is_some() {
            actions::check_control(&session, &members);
        }
        let mut random = [0; 32];
        os::sys::fill_random(&mut random);
        let token = BASE64_URL_SAFE_NO_PAD.encode(random);
        let mut sessions = lock(&self.by_token);
        if sessions.len() >= SESSIONS_MAX {
            let oldest = sessions.values().map(|(_, used)| *used).min();
            sessions.retain(|_, (_, used)| Some(*used) != oldest);
        }
        sessions.insert(token.clone(), (Arc::new(session), Instant::now()));
        Ok(token)
    }

    pub fn log_out(&self, token: &str) {
        lock(&self.by_token).remove(token);
    }

    pub fn find(&self, token: Option<&str>) -> Result<Arc<Session>, Error> {
        let mut sessions = lock(&self.by_token);
        sessions.retain(|_, (_, used)| used.elapsed() < EXPIRE_AFTER);
        let Some(token) = token else { return Ok(Arc::clone(&self.anonymous)) };
        let ended = || Error::Login("The session has ended.".into());
        let (session, used) = sessions.get_mut(token).ok_or_else(ended)?;
        *used = Instant::now();
        Ok(Arc::clone(session))
    }
}

impl Session {
    fn new(watch: Arc<Watch>) -> Session {
        Session {
            watch,
            may_control: Mutex::default(),
            survey: Mutex::default(),
            opened: Mutex::default(),
        }
    }

    /// The members' reports, if a data node vouches for this session.
    ///
    /// Separate sentinels cannot vouch, because they often have no password. While no data node answers, the nodes' last answers
    /// count, and so does a login at a machine's sentinel: a blocked machine answers only there.
    pub fn admit(&self, peer: Peer) -> Result<Members, Error> {
        self.watch.target.distant.note_page();
        let members = self.watch.members();
        let is_anonymous = self.watch.is_anonymous();
        if is_anonymous && members.values().any(|member| member.needs_login) {
            return Err(Error::Login(String::new()));
        }
        let denial = |member: &Member| match &member.failure {
            Some(Failure::Denied(why)) => Some(Error::Login(why.clone())),
            _ => None,
        };
        let nodes = || members.values().filter(|member| member.who.kind == Some(Kind::Node));
        let any_answers = nodes().any(|node| node.is_up() || denial(node).is_some());
        let vouches = |node: &Member| if any_answers { node.is_up() } else { node.has_answered() };
        // An open node accepts any password, so it vouches only if no node needs one.
        let needs_login = nodes().any(|node| node.needs_login);
        let is_machine = |it: &&Member| it.is_up() && it.verdict().is_some();
        let machine = members.values().find(is_machine).filter(|_| !any_answers && !is_anonymous);
        let node = nodes().find(|node| vouches(node) && node.needs_login == needs_login);
        let Some(witness) = node.or(machine) else {
            let failure = members.values().find_map(|member| member.failure.as_ref());
            let why = failure.map_or("none is known".into(), Failure::to_string);
            let silence = Error::Unavailable(format!("No data node answers: {why}."));
            return Err(members.values().find_map(denial).unwrap_or(silence));
        };
        if self.watch.target.protected_mode && !witness.needs_login && !peer.is_local() {
            return Err(Error::Forbidden(
                "The nodes have no password, so the console admits only local browsers. Set a password, or start \
                 the console with --protected-mode no."
                    .into(),
            ));
        }
        Ok(members)
    }
}
