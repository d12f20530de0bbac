//! A machine's side of a [`proof`]: which passwords it proves, and when it asks its own peers for one.
//!
//! Invariant: once the group requires proofs, a member's secret goes only to a peer that has proven it on that connection.

use super::{Access, members::PREFIX};
use crate::base::lock;
use commands::CommandError;
use proof::Request;
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

const INVALID: CommandError = CommandError::new("ERR Invalid challenge");

/// What the machine's controller has said.
#[derive(Default)]
pub(super) struct Proofs {
    is_required: AtomicBool,
    scope: Mutex<ProofScope>,
}

/// What a machine's proofs cover, beyond its users' passwords.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ProofScope {
    /// The hash of `sentinel-password`. A separate router may have no other password, and must recognize the data nodes too.
    pub lookup_hash: Option<String>,
    /// The other machines' addresses. Whoever has taken one must not pass a challenge on to this machine.
    pub foreign: BTreeSet<SocketAddr>,
}

impl Access {
    /// Every machine of the group gives proofs. That never ends.
    pub fn require_proofs(&self) {
        self.proofs.is_required.store(true, Relaxed);
    }

    /// Whether a peer must prove this user's password before it gets it.
    pub fn needs_proof(&self, user: &[u8]) -> bool {
        self.proofs.is_required.load(Relaxed) && user.starts_with(PREFIX)
    }

    /// Replaces the scope.
    pub fn set_proof_scope(&self, scope: ProofScope) {
        *lock(&self.proofs.scope) = scope;
    }
}

impl Access {
    /// The reply to a challenge that has arrived at the address `local`.
    pub(crate) fn prove(
        &self,
        arguments: [&[u8]; 3],
        local: Option<SocketAddr>,
    ) -> Result<String, CommandError> {
        let request = Request::parse(arguments).ok_or(INVALID)?;
        if !self.is_machine() {
            return Ok("PROOF NONE".into());
        }
        let members = lock(&self.members).get(request.user).cloned();
        let cells = members.unwrap_or_else(|| self.find(request.user).into_iter().collect());
        let rules = Vec::from_iter(cells.iter().map(|it| it.rules()).filter(|it| it.is_enabled()));
        if rules.iter().any(|it| it.needs_no_password()) {
            return Ok(proof::OPEN.into());
        }
        let mut hashes = Vec::from_iter(rules.iter().flat_map(|it| it.passwords()).cloned());
        let lookup_hash = lock(&self.proofs.scope).lookup_hash.clone();
        hashes.extend(lookup_hash.filter(|it| request.user == b"default" && !hashes.contains(it)));
        self.answer_challenge(&request, &hashes, local)
    }

    /// The same for a caller that has the user's hashes itself.
    pub fn answer_challenge(
        &self,
        request: &Request<'_>,
        hashes: &[String],
        local: Option<SocketAddr>,
    ) -> Result<String, CommandError> {
        let proofs = &self.proofs;
        let local = local.map(|at| SocketAddr::new(at.ip().to_canonical(), at.port()));
        if lock(&proofs.scope).foreign.contains(&request.dialled) && local != Some(request.dialled)
        {
            return Err(CommandError::new("WRONGNODE That is the address of another machine"));
        }
        let (is_required, seed) = (proofs.is_required.load(Relaxed), self.base.host.random_hex(64));
        request.answer(hashes, is_required, seed.as_bytes()).ok_or(INVALID)
    }
}
