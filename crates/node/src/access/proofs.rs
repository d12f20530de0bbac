//! A machine's side of a [`proof`]: which passwords it proves, and when it asks its own peers for one.
//!
//! Invariant: once the group requires proofs, a member's secret goes only to a peer that has proven it on that connection.

use super::{Access, members::PREFIX};
use crate::Node;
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

impl Node {
    /// The reply to a challenge that has arrived at the address `local`.
    pub(crate) fn prove(
        &self,
        arguments: [&[u8]; 3],
        local: Option<SocketAddr>,
    ) -> Result<String, CommandError> {
        let (access, request) = (&self.access, Request::parse(arguments).ok_or(INVALID)?);
        if !access.is_machine() {
            return Ok("PROOF NONE".into());
        }
        let members = lock(&access.members).get(request.user).cloned();
        let cells = members.unwrap_or_else(|| access.find(request.user).into_iter().collect());
        let rules = Vec::from_iter(cells.iter().map(|it| it.rules()).filter(|it| it.is_enabled()));
        if rules.iter().any(|it| it.needs_no_password()) {
            return Ok(proof::OPEN.into());
        }
        let mut hashes = Vec::from_iter(rules.iter().flat_map(|it| it.passwords()).cloned());
        let lookup_hash = lock(&access.proofs.scope).lookup_hash.clone();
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
        let proofs = &self.access.proofs;
        let local = local.map(|at| SocketAddr::new(at.ip().to_canonical(), at.port()));
        if lock(&proofs.scope).foreign.contains(&request.dialled) && local != Some(request.dialled)
        {
            return Err(CommandError::new("WRONGNODE That is the address of another machine"));
        }
        let (is_required, seed) = (proofs.is_required.load(Relaxed), self.base.host.random_hex(64));
        request.answer(hashes, is_required, seed.as_bytes()).ok_or(INVALID)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testkit::Kit;
    use proof::{Challenge, Verdict};

    fn ask(kit: &mut Kit, user: &str, password: &str, dialled: &str) -> Verdict {
        let challenge =
            Challenge::new(user.as_bytes(), password.as_bytes(), dialled.parse().unwrap(), b"1");
        let mut caller = kit.connect();
        let line = String::from_utf8(challenge.command().join(&b' ')).unwrap();
        let reply = kit.line_of(&mut caller, &line);
        assert!(!caller.authenticated);
        challenge.check(&reply.as_bytes()[1..])
    }

    #[test]
    fn a_machine_proves_the_valid_logins_at_its_own_address() {
        const OWN: &str = "10.0.0.1:6380";
        let mut kit = Kit::default();
        for line in ["setuser default >group", "setuser left off >pw", "setuser open on nopass"] {
            assert_eq!(kit.line(&format!("acl {line}")), "+OK");
        }
        assert!(matches!(ask(&mut kit, "default", "group", OWN), Verdict::Unsupported(_)));

        kit.node.access.become_machine();
        kit.node.set_member_logins(&[("__member-1".into(), vec![acl::hash(b"secret")])].into());
        assert_eq!(ask(&mut kit, "default", "group", OWN), Verdict::Proven { is_required: false });

        kit.node.access.require_proofs();
        kit.node.access.set_proof_scope(ProofScope {
            lookup_hash: Some(acl::hash(b"lookup")),
            foreign: ["10.0.0.3:6380".parse().unwrap()].into(),
        });
        let proven = Verdict::Proven { is_required: true };
        for (user, password, verdict) in [
            ("default", "group", proven.clone()),
            ("default", "lookup", proven.clone()),
            ("__member-1", "secret", proven),
            ("__member-1", "group", Verdict::Mismatch),
            ("__member-2", "secret", Verdict::Mismatch),
            ("left", "pw", Verdict::Mismatch),
            ("open", "any", Verdict::Open),
        ] {
            assert_eq!(ask(&mut kit, user, password, OWN), verdict, "{user} {password}");
        }
        let relayed = ask(&mut kit, "default", "group", "10.0.0.3:6380");
        assert!(matches!(relayed, Verdict::Unsupported(why) if why.starts_with("WRONGNODE")));
    }
}
