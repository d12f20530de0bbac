//! Logging in at the machines of `redoubt node`, which give a [`proof`] before they get a password.
//!
//! A server that the user has named may be Redis, so it gets a plain AUTH. Once a server has shown that its whole group gives proofs,
//! every later connection needs one. A list of addresses outlives its machines, so [`Options::ask_seeds`] comes before any login.

use crate::{Address, Failure, Login, Options, Resolve, is_denial, text};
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
                _ => {
                    exceptions.plain.admit(client)?;
                    Ok(client.call(&login.command())?)
                }
            },
        }
    }

    /// None if proofs are required, and otherwise those for such a peer.
    pub fn exceptions(&self, plain: Plain) -> Exceptions {
        let is_lenient = !self.are_required();
        Exceptions { plain: if is_lenient { plain } else { Plain::Nobody }, open: is_lenient }
    }
}

/// Which peers get a password although they give no proof.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Plain {
    /// None.
    Nobody,
    /// One that may be a machine's Sentinel port.
    Machine,
    /// One that may be any sentinel.
    Sentinel,
    /// Any that answers like Redis.
    Server,
}

impl Plain {
    /// Redis says that it lacks a command before it asks for a login.
    fn admit(self, client: &mut Client) -> Result<(), Failure> {
        match self {
            Plain::Nobody => Err(Failure::Unproven),
            Plain::Server => Ok(()),
            _ if is_machine_port(&client.call(&["SENTINEL", "GROUP"])?)? => Ok(()),
            Plain::Sentinel => Ok(()),
            Plain::Machine => Err(Failure::other(PLAIN_SENTINEL)),
        }
    }
}

/// Why a sentinel is of no use to a tool for machines.
pub const PLAIN_SENTINEL: &str = "it is a sentinel, but not one of `redoubt node`";

/// Judges a reply to SENTINEL GROUP: false for a sentinel that lacks it, and an error for a server that lacks SENTINEL.
pub fn is_machine_port(reply: &Value) -> Result<bool, Failure> {
    let error = if let Value::Error(_) = reply {
        text(reply).to_ascii_lowercase()
    } else {
        return Ok(true);
    };
    match error.contains("unknown command") {
        true => Err(Failure::other("that is not a Sentinel port")),
        false => Ok(!(error.contains("unknown") && error.contains("subcommand"))),
    }
}

/// Which peers are accepted without a proof.
#[derive(Clone, Copy, Debug)]
pub struct Exceptions {
    /// Who gets the password.
    pub plain: Plain,
    /// One that claims that the user needs no password is believed.
    pub open: bool,
}

impl Options {
    /// Finds out from all seeds at once whether proofs are required, and sends no password. It waits until one seed says so, most
    /// seeds have turned out to be other servers, or all have answered or failed.
    ///
    /// Machines cannot prove a mistyped password, which may still give the right one away. So proofs are also required if some
    /// seed may be a stranger, and the machines that know none of the logins are at least as many as the other servers.
    pub fn ask_seeds(&self, seeds: &[Address], logins: &[Login]) {
        if self.proofs.are_required() || logins.is_empty() {
            return;
        }
        let seeds = Vec::from_iter(seeds.iter().flat_map(Address::expand));
        let (count, (answers, received)) = (seeds.len(), os::mpsc::channel());
        // Nobody could speak against the only seed.
        for seed in seeds.into_iter().filter(|_| count > 1) {
            let (options, logins, answers) = (self.clone(), logins.to_vec(), answers.clone());
            let ask = move || _ = answers.send(options.challenge(&seed, &logins).ok());
            // A seed for which there is no thread counts as silent.
            _ = os::thread::Builder::new().name("proof".into()).spawn(ask);
        }
        drop(answers);
        let (mut others, mut refusing) = (0, 0);
        while !self.proofs.are_required()
            && others <= count / 2
            && let Ok(verdict) = received.recv()
        {
            others += usize::from(matches!(verdict, Some(Verdict::Unsupported(_))));
            refusing += usize::from(verdict == Some(Verdict::Mismatch));
        }
        if (others.max(1)..count).contains(&refusing) {
            self.proofs.require();
        }
    }

    /// The same with every login that a seed could get.
    pub fn ask_seeds_for_own_logins(&self, seeds: &[Address]) {
        self.ask_seeds(seeds, &self.logins(None, crate::Trust::Full, true));
    }

    /// The result is [`Verdict::Mismatch`] only if it is that for every login.
    fn challenge(&self, seed: &Address, logins: &[Login]) -> std::io::Result<Verdict> {
        let (mut client, mut result) = (self.connect(seed)?.0, Verdict::Mismatch);
        for login in logins {
            match self.proofs.ask(&mut client, login)? {
                Verdict::Mismatch => {}
                Verdict::Open => result = Verdict::Open,
                verdict => return Ok(verdict),
            }
        }
        Ok(result)
    }

    /// Logs in at any server, with a proof if those are required. Returns the reply to AUTH, or an error in its form.
    pub fn authenticate(&self, client: &mut Client, login: &Login) -> Result<Value, Failure> {
        if !self.proofs.are_required() {
            return Ok(client.call(&login.command())?);
        }
        // A user without a password has nothing to lose.
        match self.proofs.log_in(client, login, Exceptions { plain: Plain::Nobody, open: true }) {
            Err(Failure::Denied(why)) => Ok(Value::Error(why.into())),
            result => result,
        }
    }
}
