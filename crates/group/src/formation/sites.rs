//! What a machine makes of the sites: which one founds a group, who may join as a standby, and where the master is.

use super::{ABSENT_MS, Formation};
use crate::wire::{Card, Id, MACHINES_MIN, Machine, Roster, active_site, show_site};
use std::cmp::Reverse;

/// The pause between two cards to a machine of the other site, unless there is news.
pub const DISTANT_CARD_MS: u64 = 20_000;
/// How long [`Request::PrepareSwitch`](crate::wire::Request::PrepareSwitch) counts. The operator's tool repeats it.
const SWITCH_MS: u64 = 15_000;

/// Whether a card of this age shows that its machine answers. A distant machine's card also ends with the first failed question.
pub(super) fn is_recent(me: &Machine, card: &Card, age_ms: u64) -> bool {
    age_ms < ABSENT_MS + if card.me.site == me.site { 0 } else { DISTANT_CARD_MS }
}

/// Orders the machines of a new group, the founder first. It is in the largest site, or of two equal ones in that whose name
/// comes first.
pub(super) fn rank_founders(machines: &[&Machine]) -> Result<Vec<Id>, String> {
    let size = |site: &str| machines.iter().filter(|it| it.site == site).count();
    let mut ranked = machines.to_vec();
    ranked.sort_by_key(|it| (Reverse(size(&it.site)), &it.site, it.id));
    let mut sites = Vec::from_iter(ranked.iter().map(|it| it.site.as_str()));
    sites.dedup();
    if sites.len() > 2 || (sites.len() == 2 && size(sites[0]) < MACHINES_MIN) {
        return Err(format!(
            "The peers are in the sites {}. A group has one or two sites, and begins with at least three machines in one.",
            Vec::from_iter(sites.into_iter().map(show_site)).join(", ")
        ));
    }
    Ok(ranked.iter().map(|it| it.id).collect())
}

impl Formation {
    /// The master's site, if this machine or one that answers has a record.
    pub fn active_site(&self) -> Option<&str> {
        active_site(self.member_cards().into_iter().map(|it| &it.health).chain([&self.health]))
    }

    /// Whether this machine is in the standby site.
    pub fn is_standby(&self) -> bool {
        self.active_site().is_some_and(|site| site != self.me.site)
    }

    /// Whether an operator is about to make this standby machine the master.
    pub fn is_switch_target(&self) -> bool {
        self.switch_asked_at.is_some_and(|at| self.now.since(at) < SWITCH_MS)
    }

    /// The active machines of this one's site, itself included.
    pub fn neighbours(&self) -> Vec<&Machine> {
        self.machines().into_iter().filter(|it| it.site == self.me.site).collect()
    }

    /// Whether the group has machines in another site.
    pub fn has_other_site(&self) -> bool {
        self.machines().iter().any(|it| it.site != self.me.site)
    }

    /// A member that changed its site would take a vote away from the old one, unnoticed.
    pub(super) fn check_own_site(&self, roster: &Roster) -> Result<(), String> {
        match roster.machines.get(&self.me.id).filter(|entry| entry.site != self.me.site) {
            None => Ok(()),
            Some(entry) => Err(format!(
                "This directory belongs to the site '{0}'. Start it with --site {0}. To change its site, remove the machine \
                 from the group, and start it with an empty directory.",
                show_site(&entry.site)
            )),
        }
    }

    /// Whether this machine may join now, as far as its site matters. An error is a reason to give up.
    pub(super) fn fits_sites(&mut self, roster: &Roster) -> Result<bool, String> {
        let sites = roster.sites();
        let is_predecessor =
            |it: &&Machine| it.address() == self.me.address() && it.site != self.me.site;
        if let Some(old) = roster.active().find(is_predecessor) {
            return Err(format!(
                "The machine that had this address is in the site '{0}'. Start this one with --site {0}, or first remove that \
                 one from the group.",
                show_site(&old.site)
            ));
        }
        if sites.contains(self.me.site.as_str()) {
            return Ok(true);
        }
        if sites.len() > 1 {
            return Err(format!(
                "The group has the sites {}, and cannot have a third. Set --site to one of them.",
                Vec::from_iter(sites.into_iter().map(show_site)).join(" and ")
            ));
        }
        let is_sync =
            self.heard.values().any(|(_, it)| it.health.is_serving() && it.health.is_sync);
        let awaited = match () {
            () if roster.has_guests || roster.source().is_some() => "the group has moved in",
            () if !roster.needs_proofs => "every machine has been upgraded",
            () if !is_sync => "the group serves in sync mode",
            () => return Ok(true),
        };
        self.problems.push(format!("A standby site can join once {awaited}."));
        Ok(false)
    }
}
