//! Logging in, while passwords change in any order.
//!
//! A failed AUTH leaves a connection logged in as it was. So a new password is tried on the open
//! connection, the old one is kept for new connections until the node accepts the new one, and a
//! refused AUTH is repeated.
//!
//! A machine's secret needs a [`proof`] first, and the other commands wait for that. Without a proof they go out without a login,
//! so a server that is no machine is still monitored, as one that has refused the login.

use proof::{Challenge, Verdict};
use resp::Value;
use stdx::MonoMs;

use super::{Channel, Link, Pending};
use crate::io::Io;
use crate::timing::RETRY_MS;

/// User and password.
pub(crate) type Credentials = (Option<String>, String);

#[derive(Default)]
pub(super) struct Login {
    current: Option<Credentials>,
    /// The last ones that this node accepted.
    accepted: Option<Credentials>,
    refusals: u32,
    retry_at: Option<MonoMs>,
    /// The peer of the command connection has given a proof.
    is_proven: bool,
    /// The last challenge was answered by another program than a machine.
    met_stranger: bool,
    /// What waits for the first answer on that connection.
    pub held: Option<Vec<u8>>,
    /// What the Pub/Sub connection has asked.
    pub pubsub_challenge: Option<Challenge>,
}

/// Makes the challenges for one user's password.
pub(crate) struct Challenger {
    user: String,
    key: String,
    count: u64,
}

impl Challenger {
    pub fn new(user: &str, key: &str) -> Challenger {
        Challenger { user: user.into(), key: key.into(), count: 0 }
    }
}

fn encoded(challenge: &Challenge) -> Vec<u8> {
    let mut bytes = Vec::new();
    resp::encode_command(&mut bytes, &challenge.command());
    bytes
}

fn auth((user, password): &Credentials) -> Vec<String> {
    ["AUTH".to_owned()].into_iter().chain(user.clone()).chain([password.clone()]).collect()
}

impl Login {
    /// The AUTH commands of a new connection.
    pub fn commands(&self) -> Vec<(Pending, Vec<String>)> {
        let old = self.accepted.iter().filter(|_| self.accepted != self.current);
        let old = old.map(|old| (Pending::Ignored, auth(old)));
        old.chain(self.current.iter().map(|current| (Pending::Auth, auth(current)))).collect()
    }
}

impl Link {
    /// `None` if the login needs no proof.
    fn challenge(&self, io: &mut Io) -> Option<Challenge> {
        let (user, password) = self.login.current.as_ref()?;
        let challenger = io.challenger.as_mut().filter(|it| Some(&it.user) == user.as_ref())?;
        challenger.count += 1;
        let seed = format!("{} {}", challenger.key, challenger.count);
        let (user, dialled) = (challenger.user.as_bytes(), self.addr.socket()?);
        Some(Challenge::new(user, password.as_bytes(), dialled, seed.as_bytes()))
    }

    /// Asks for a proof on the command connection. False if the login needs none.
    fn ask_for_proof(&mut self, io: &mut Io) -> bool {
        let Some((conn, challenge)) = self.cmd.conn().zip(self.challenge(io)) else { return false };
        io.send(conn, encoded(&challenge));
        self.pending.push_back(Pending::Proof(challenge));
        true
    }

    /// Begins a command connection with the login, or with what that needs.
    pub(super) fn begin_login(&mut self, io: &mut Io) {
        self.login.held = None;
        self.login.is_proven = false;
        match self.ask_for_proof(io) {
            true => self.login.held = Some(Vec::new()),
            false => self.send_logins(io),
        }
    }

    fn send_logins(&mut self, io: &mut Io) {
        for (pending, words) in self.login.commands() {
            self.send(io, &[(pending, &Vec::from_iter(words.iter().map(String::as_str)))]);
        }
    }

    /// The answer to a challenge on the command connection.
    pub fn proof_answered(&mut self, io: &mut Io, verdict: &Verdict) {
        self.login.met_stranger = false;
        // The login goes before the commands that were held.
        let held = self.login.held.take().map(|bytes| (bytes, std::mem::take(&mut self.pending)));
        self.login.is_proven = verdict.is_proven();
        match self.login.is_proven {
            true => self.send_logins(io),
            false => _ = self.auth_answered(io, false),
        }
        if let Some((conn, (bytes, pending))) = self.cmd.conn().zip(held) {
            self.pending.extend(pending);
            io.send(conn, bytes);
        }
    }

    /// Another program has a machine's address. That machine has ended, so nothing that is said there is a sign of its life.
    pub fn drop_stranger(&mut self, io: &mut Io) {
        let now = io.now.mono;
        self.close(io);
        self.login.met_stranger = true;
        self.proof.get_or_insert(super::Proof { since: now, failed: true });
        self.on_connect_failed(now, crate::api::LinkPurpose::Command);
    }

    /// Whether an open connection probably leads to that program again.
    pub fn has_met_stranger(&self) -> bool {
        self.login.met_stranger
    }

    /// Begins a Pub/Sub connection.
    pub(super) fn begin_pubsub(&mut self, io: &mut Io) {
        self.login.pubsub_challenge = self.challenge(io);
        match self.pubsub.conn().zip(self.login.pubsub_challenge.as_ref()) {
            Some((conn, challenge)) => io.send(conn, encoded(challenge)),
            None => self.subscribe(io, true),
        }
    }

    /// Takes a reply on the Pub/Sub connection if it answers a challenge.
    pub fn takes_pubsub_proof(&mut self, io: &mut Io, reply: &Value) -> bool {
        let Some(challenge) = self.login.pubsub_challenge.take() else { return false };
        self.subscribe(io, challenge.check(reply.line()).is_proven());
        true
    }

    pub fn set_credentials(&mut self, credentials: Option<Credentials>) {
        if self.login.current == credentials {
            return;
        }
        // A reply that is still to come is about the old ones.
        for pending in self.pending.iter_mut().filter(|pending| matches!(pending, Pending::Auth)) {
            *pending = Pending::Ignored;
        }
        self.refusals.clear(crate::refusals::AUTH);
        self.login.retry_at = self.cmd.is_up().then_some(MonoMs(0));
        (self.login.current, self.login.refusals) = (credentials, 0);
    }

    pub(super) fn drive_login(&mut self, io: &mut Io) {
        if !self.awaits(|pending| matches!(pending, Pending::Proof(_)))
            && self.login.retry_at.take_if(|at| io.due(*at, 0)).is_some()
            && (self.login.is_proven || !self.ask_for_proof(io))
            && let Some(words) = self.login.current.as_ref().map(auth)
        {
            let words: Vec<&str> = words.iter().map(String::as_str).collect();
            self.send(io, &[(Pending::Auth, &words)]);
        }
    }

    /// The reply to AUTH. True if it ends a time in which everything was refused.
    pub fn auth_answered(&mut self, io: &mut Io, is_accepted: bool) -> bool {
        let (now, login) = (io.now.mono, &mut self.login);
        if !is_accepted {
            let doublings = login.refusals.min(if self.shut_out { 2 } else { 7 });
            login.retry_at = Some(now + (RETRY_MS << doublings));
            login.refusals = login.refusals.saturating_add(1);
            return false;
        }
        let is_new = login.refusals > 0 || login.accepted != login.current;
        (login.accepted, login.refusals, login.retry_at) = (login.current.clone(), 0, None);
        let is_first = matches!(self.cmd, Channel::Up { heard: false, .. });
        if let Some(conn) = self.pubsub.conn().filter(|_| is_new && !is_first) {
            io.close(conn);
            self.pubsub = Channel::Idle { retry_at: now };
        }
        self.shut_out
    }

    /// The reply to PING says whether the connection is logged in.
    pub fn note_shut_out(&mut self, now: MonoMs, is_shut_out: bool) {
        self.shut_out = is_shut_out;
        if is_shut_out {
            let soon = now + 4 * RETRY_MS;
            self.login.retry_at = Some(self.login.retry_at.map_or(soon, |at| at.min(soon)));
        }
    }
}
