//! A group's sites. The *active* site is the master's, and only its machines count for copies and majorities.

use super::{Health, Machine, Roster};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// What people call the site of the machines without `--site`. The roster has an empty name for it.
pub const DEFAULT_SITE: &str = "default";

/// A standby that lags by more does not keep up.
const LAG_MS_MAX: u64 = 5000;

/// How far a machine of the standby site has come.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Standby {
    /// It has every write that was acknowledged before this Unix time in milliseconds, by its own clock. `None` if it has not
    /// caught up since its start or its last full sync.
    pub complete_at: Option<u64>,
    /// How long it takes from asking for the master's offset until it has that offset. It grows while there is no answer.
    pub lag_ms: Option<u64>,
}

impl Standby {
    /// Whether its lag is known and small.
    pub fn keeps_up(self) -> bool {
        self.lag_ms.is_some_and(|ms| ms <= LAG_MS_MAX)
    }
}

/// A site as people see it.
pub fn show_site(site: &str) -> &str {
    if site.is_empty() { DEFAULT_SITE } else { site }
}

/// The active site, according to the newest record that any of these machines has.
pub fn active_site<'a>(healths: impl IntoIterator<Item = &'a Health>) -> Option<&'a str> {
    let newest = healths.into_iter().filter_map(|it| it.vitals.in_sync.as_ref()).max()?;
    Some(&newest.site)
}

impl Roster {
    /// The sites of the active machines.
    pub fn sites(&self) -> BTreeSet<&str> {
        self.active().map(|machine| machine.site.as_str()).collect()
    }

    /// The active machines of a site.
    pub fn in_site(&self, site: &str) -> impl Iterator<Item = &Machine> {
        self.active().filter(move |machine| machine.site == site)
    }

    /// Whether `counts` holds for most machines of the active site. While that site is unknown, it must hold in each.
    pub fn is_majority(&self, active: Option<&str>, counts: impl Fn(&Machine) -> bool) -> bool {
        let holds_in = |site| {
            self.in_site(site).filter(|it| counts(it)).count() > self.in_site(site).count() / 2
        };
        match active {
            Some(site) => holds_in(site),
            None => self.active().next().is_some() && self.sites().into_iter().all(holds_in),
        }
    }
}
