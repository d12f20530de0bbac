//! Whether new certificates would cut a machine off from another.
//!
//! A machine whose new certificates wait for others tells them so. That lets all machines change to a new CA together.

use crate::wire::{Card, Trust};

fn accepts(verifier: &Trust, shown: &Trust) -> bool {
    shown.chains.iter().all(|chain| !chain.is_disjoint(&verifier.roots))
}

/// Why a machine with the certificates `old` must not take `new` yet.
pub fn reload_objection<'a>(
    old: Option<&Trust>,
    new: &Trust,
    others: impl IntoIterator<Item = &'a Card>,
) -> Option<String> {
    let fit = |a: &Trust, b: &Trust| accepts(a, b) && accepts(b, a);
    others.into_iter().find_map(|card| {
        let vitals = &card.health.vitals;
        // If the present certificates do not seem to fit either, the hashes lack an intermediate CA and prove nothing.
        let its = vitals.trust.as_ref().filter(|its| old.is_none_or(|old| fit(old, its)))?;
        let who = card.me.title();
        match () {
            () if fit(new, its)
                || vitals.next_trust.as_ref().is_some_and(|next| fit(new, next)) =>
            {
                None
            }
            () if accepts(new, its) => {
                Some(format!("{who} does not trust the CA of the new certificate."))
            }
            () => Some(format!("The new CA file lacks the CA of {who}.")),
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::view::example::Group;

    /// Each letter is a CA.
    fn trust(roots: &str, issuer: char) -> Trust {
        Trust {
            roots: roots.chars().map(String::from).collect(),
            chains: vec![[issuer.into()].into()],
        }
    }

    fn may_reload(new: Trust, its: Option<Trust>, its_next: Option<Trust>) -> bool {
        let mut group = Group::plain(2);
        (group.vitals(1).trust, group.vitals(1).next_trust) = (its, its_next);
        reload_objection(Some(&trust("ab", 'a')), &new, [&group.cards[&1]]).is_none()
    }

    #[test]
    fn a_new_ca_is_taken_step_by_step_or_by_all_at_once() {
        assert!(may_reload(trust("ab", 'a'), Some(trust("a", 'a')), None));
        assert!(!may_reload(trust("ab", 'b'), Some(trust("a", 'a')), None));
        assert!(may_reload(trust("ab", 'b'), Some(trust("ab", 'a')), None));
        assert!(!may_reload(trust("b", 'b'), Some(trust("ab", 'a')), None));
        assert!(may_reload(trust("b", 'b'), Some(trust("ab", 'b')), None));
        assert!(may_reload(trust("c", 'c'), Some(trust("a", 'a')), Some(trust("c", 'c'))));
        assert!(!may_reload(trust("c", 'c'), Some(trust("a", 'a')), Some(trust("d", 'd'))));
        assert!(may_reload(trust("c", 'c'), None, None), "it has not told its certificates");
    }
}
