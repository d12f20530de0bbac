//! Logging in at the machines of `redoubt node`, which give a [`proof`] before they get a password.
//!
//! A server that the user has named may be Redis, so it gets a plain AUTH. Once a server has shown that its whole group gives proofs,
//! every later connection needs one.

use crate::{Failure, Login, Options, is_denial, text};
use net::Client;
use proof::Verdict;
use resp::Value;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

/// Stands in for a password that the peer may not have. The peer's ACL LOG then shows the attempt.
const WITHHELD: &[u8] = b"(withheld)";

/// Whether peers must give proofs. Clones share that knowledge, and it never ends.
#[derive(Clone, Debug, Default)]
pub struct Proofs(Arc<AtomicBool>);

impl Proofs {
    /// Every server of the group gives proofs.
    pub fn require(&self) {
        self.0.store(true, Relaxed);
    }

    /// Whether that is known.
    pub fn are_required(&self) -> bool {
        self.0.load(Relaxed)
    }

    /// A copy that shares nothing.
    pub fn detached(&self) -> Proofs {
        Proofs(Arc::new(self.are_required().into()))
    }

    /// Challenges a peer, and learns from its answer.
    pub fn ask(&self, client: &mut Client, login: &Login) -> std::io::Result<Verdict> {
        let verdict = client.challenge(login.user_name(), &login.password)?;
        self.0.fetch_or(verdict == Verdict::Proven { is_required: true }, Relaxed);
        Ok(verdict)
    }

    /// Logs in at what should be a machine, and returns the reply to AUTH.
    pub fn log_in(
        &self,
        client: &mut Client,
        login: &Login,
        exceptions: Exceptions,
    ) -> Result<Value, Failure> {
        let without_password = [b"AUTH", login.user_name(), WITHHELD];
        match self.ask(client, login)? {
            Verdict::Proven { .. } => Ok(client.call(&login.command())?),
            Verdict::Open if exceptions.open => Ok(client.call(&without_password)?),
            verdict @ (Verdict::Open | Verdict::Mismatch) => {
                let reply = client.call(&without_password)?;
                let why = if is_denial(&reply) { text(&reply) } else { verdict.to_string() };
                Err(Failure::Denied(why))
            }
            // The server sends these in place of any reply, and closes the connection.
            Verdict::Unsupported(why)
                if why.starts_with("DENIED") || why.starts_with("ERR max number") =>
            {
                Failure::check(Value::Error(why.into()))
            }
            Verdict::Unsupported(_) => match client.call(&["PING"])? {
                reply
                    if !(is_denial(&reply)
                        || reply.line() == b"PONG"
                        || reply.is_error("LOADING")) =>
                {
                    Err(Failure::other("it does not answer like Redoubt or Redis"))
                }
                _ if exceptions.plain => Ok(client.call(&login.command())?),
                _ => Err(Failure::Unproven),
            },
        }
    }

    /// None if proofs are required, and otherwise all.
    pub fn exceptions(&self) -> Exceptions {
        let is_lenient = !self.are_required();
        Exceptions { plain: is_lenient, open: is_lenient }
    }
}

/// Which peers are accepted without a proof.
#[derive(Clone, Copy, Debug)]
pub struct Exceptions {
    /// One that answers like Redis gets the password.
    pub plain: bool,
    /// One that claims that the user needs no password is believed.
    pub open: bool,
}

impl Options {
    /// Logs in at any server, with a proof if those are required. Returns the reply to AUTH, or an error in its form.
    pub fn authenticate(&self, client: &mut Client, login: &Login) -> Result<Value, Failure> {
        if !self.proofs.are_required() {
            return Ok(client.call(&login.command())?);
        }
        // A user without a password has nothing to lose.
        match self.proofs.log_in(client, login, Exceptions { plain: false, open: true }) {
            Err(Failure::Denied(why)) => Ok(Value::Error(why.into())),
            result => result,
        }
    }
}
