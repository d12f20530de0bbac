//! How a machine of `redoubt node` proves that it knows a password, before the caller sends that password.
//!
//! ```text
//! caller:  HELLO 2 PROVE <user> <message> <dialled address>
//! machine: +PROOF <0 or 1> <message>:<confirmation> ...
//! ```
//!
//! The exchange is SPAKE2 over the password's SHA-256, which is what a server stores, with an HMAC to confirm the key. The machine
//! answers once for each valid password of the user. The digit says whether every machine of its group gives proofs.
//!
//! An HMAC of a nonce would be simpler, but would let any caller try passwords offline. Here a message tests one guess, and a
//! recording tests none. The proof does not protect the connection afterwards; only TLS does.
//!
//! This crate has no I/O. Each function's `seed` must be secret, random, and used once.

#[cfg(test)]
mod tests;

use hmac::{Hmac, KeyInit, Mac};
use rand_chacha::ChaCha20Rng;
use rand_chacha::rand_core::SeedableRng;
use sha2::{Digest, Sha256};
use spake2::{Ed25519Group, Identity, Password, Spake2};
use std::fmt;
use std::net::SocketAddr;

/// The most passwords of one user that a machine answers for. Each costs it about 0.2 ms.
pub const PASSWORDS_MAX: usize = 32;
/// The answer for a user who needs no password.
pub const OPEN: &str = "PROOF OPEN";

type Exchange = Spake2<Ed25519Group>;

/// What a peer's answer shows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The peer knows the password.
    Proven {
        /// So does every other machine of its group, so a peer that gives no proof is a stranger.
        is_required: bool,
    },
    /// The peer claims that the user needs no password.
    Open,
    /// The peer answers like a machine, but does not know the password.
    Mismatch,
    /// The peer is no machine of this release. This is its reply.
    Unsupported(String),
}

impl Verdict {
    /// Whether the password may be sent.
    pub fn is_proven(&self) -> bool {
        matches!(self, Verdict::Proven { .. })
    }
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Verdict::Proven { .. } => f.write_str("it knows the password"),
            Verdict::Open | Verdict::Mismatch => f.write_str("it does not know this login"),
            Verdict::Unsupported(reply) => {
                write!(f, "it does not prove that it is a machine of the group, and says: {reply}")
            }
        }
    }
}

/// The caller's side of one exchange.
#[derive(Clone, PartialEq, Eq)]
pub struct Challenge {
    user: Vec<u8>,
    hash: String,
    dialled: String,
    seed: [u8; 32],
}

impl fmt::Debug for Challenge {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Challenge").field("dialled", &self.dialled).finish_non_exhaustive()
    }
}

impl Challenge {
    /// A challenge for whoever has answered at `dialled`.
    pub fn new(user: &[u8], password: &[u8], dialled: SocketAddr, seed: &[u8]) -> Challenge {
        Challenge {
            user: user.to_vec(),
            hash: stdx::password_hash(password),
            dialled: SocketAddr::new(dialled.ip().to_canonical(), dialled.port()).to_string(),
            seed: Sha256::digest(seed).into(),
        }
    }

    /// Each answer uses an exchange up, so it is begun again from the seed.
    fn start(&self) -> (Exchange, Vec<u8>) {
        let (user, dialled) = (Identity::new(&self.user), Identity::new(self.dialled.as_bytes()));
        let random = ChaCha20Rng::from_seed(self.seed);
        Exchange::start_a_with_rng(&Password::new(&self.hash), &user, &dialled, random)
    }

    /// The words after PROVE.
    pub fn arguments(&self) -> [Vec<u8>; 3] {
        [self.user.clone(), hex::encode(self.start().1).into(), self.dialled.clone().into()]
    }

    /// The command. It changes nothing on any server.
    pub fn command(&self) -> Vec<Vec<u8>> {
        ["HELLO", "2", "PROVE"].map(Vec::from).into_iter().chain(self.arguments()).collect()
    }

    /// Judges the text of the reply, without its type byte and line end.
    pub fn check(&self, reply: &[u8]) -> Verdict {
        let text = String::from_utf8_lossy(reply);
        let (is_required, answers) = match text.split_at_checked(8) {
            _ if text == OPEN => return Verdict::Open,
            Some(("PROOF 0 ", answers)) => (false, answers),
            Some(("PROOF 1 ", answers)) => (true, answers),
            _ => {
                let start: String = text.chars().take(100).collect();
                return Verdict::Unsupported(stdx::printable(&start));
            }
        };
        let confirms = |answer: &str| {
            let (message, given) = answer.split_once(':')?;
            let key = self.start().0.finish(&hex::decode(message).ok()?).ok()?;
            confirmation(&key, is_required).verify_slice(&hex::decode(given).ok()?).ok()
        };
        match answers.split(' ').take(PASSWORDS_MAX).find_map(confirms) {
            Some(()) => Verdict::Proven { is_required },
            None => Verdict::Mismatch,
        }
    }
}

fn confirmation(key: &[u8], is_required: bool) -> Hmac<Sha256> {
    let mac = Hmac::<Sha256>::new_from_slice(key).expect("HMAC takes keys of any length");
    mac.chain_update(b"redoubt proof 1").chain_update([u8::from(is_required)])
}

/// A challenge as the machine has received it.
pub struct Request<'a> {
    /// Whose password is to be proven.
    pub user: &'a [u8],
    /// The address at which the caller believes the machine to be.
    pub dialled: SocketAddr,
    dialled_text: &'a [u8],
    message: Vec<u8>,
}

impl<'a> Request<'a> {
    /// Reads [`Challenge::arguments`].
    pub fn parse([user, message, dialled]: [&'a [u8]; 3]) -> Option<Request<'a>> {
        Some(Request {
            user,
            dialled: str::from_utf8(dialled).ok()?.parse().ok()?,
            dialled_text: dialled,
            message: hex::decode(message).ok()?,
        })
    }

    /// The reply's text for a user whose passwords have these hashes, oldest first. `None` if the caller's message is invalid.
    ///
    /// Without any hash, it answers for a random password, so that it does not tell which users exist.
    pub fn answer(&self, hashes: &[String], is_required: bool, seed: &[u8]) -> Option<String> {
        let mut random = ChaCha20Rng::from_seed(Sha256::digest(seed).into());
        let unknown = hashes.is_empty().then(|| hex::encode(seed));
        let (user, dialled) = (Identity::new(self.user), Identity::new(self.dialled_text));
        let mut reply = format!("PROOF {}", u8::from(is_required));
        for hash in hashes.iter().rev().take(PASSWORDS_MAX).chain(&unknown) {
            let (exchange, message) =
                Exchange::start_b_with_rng(&Password::new(hash), &user, &dialled, &mut random);
            let key = exchange.finish(&self.message).ok()?;
            let mac = confirmation(&key, is_required).finalize().into_bytes();
            reply += &format!(" {}:{}", hex::encode(message), hex::encode(mac));
        }
        Some(reply)
    }
}
