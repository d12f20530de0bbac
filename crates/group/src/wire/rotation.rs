//! Changes of passwords.
//!
//! Each user may have an overlap. The master ends only the roster's *current* rotation.
//! Invariant: **the current rotation is the overlap that ends first.** Any machine that knows the others restores that.

/// The most overlaps at a time.
pub const OVERLAPS_MAX: usize = 64;
/// Ended ones are kept for a while, so that a machine that was away does not bring them back.
const ENDED_MAX: usize = 16;
/// An overlap needs a new serial to become current. Its own follows this prefix in [`Rotation::old`], where it
/// matches no password. So an outdated overlap never outranks a later change of its user.
const OWN_SERIAL: &str = "serial ";

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// A change of a password whose old values stay valid for a time. The fields' order ranks two of them.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(default)]
pub struct Rotation {
    /// Grows with each change.
    pub serial: u64,
    /// The master has removed the old passwords.
    pub is_done: bool,
    /// When it is to do so, in Unix milliseconds.
    pub until: u64,
    /// The user.
    pub user: String,
    /// The hashes of the old passwords.
    pub old: Vec<String>,
    /// That of the new one. The old ones stay if the user no longer has it.
    pub new: String,
}

impl Rotation {
    /// The form in which it replaces `current`.
    fn after(&self, current: &Rotation) -> Rotation {
        let old = [&self.old[..], &[format!("{OWN_SERIAL}{}", self.serial)]].concat();
        Rotation { serial: current.serial.saturating_add(1), old, ..self.clone() }
    }

    /// The reverse.
    fn original(&self) -> Rotation {
        let mut original = self.clone();
        while let Some(serial) =
            original.old.last().and_then(|it| it.strip_prefix(OWN_SERIAL)?.parse().ok())
        {
            original.serial = serial;
            original.old.pop();
        }
        original
    }

    /// Which of a user's hashes end with the overlap. None does if the user has lost the new one.
    pub fn expired<'a>(&self, hashes: &'a [String]) -> impl Iterator<Item = &'a String> {
        hashes.iter().filter(|hash| {
            hashes.contains(&self.new) && self.old.contains(hash) && **hash != self.new
        })
    }
}

/// The latest rotation of each user.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rotations(BTreeMap<String, Rotation>);

impl Rotations {
    /// Whether there is none.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Those whose old passwords are still valid.
    pub fn pending(&self) -> impl Iterator<Item = &Rotation> {
        self.all().filter(|it| !it.is_done)
    }

    /// Whether it has this rotation, or a later one of its user.
    pub fn covers(&self, rotation: &Rotation) -> bool {
        self.0.get(&rotation.user).is_some_and(|own| own >= rotation)
    }

    /// The pending ones, and those that have ended lately.
    pub fn all(&self) -> impl Iterator<Item = &Rotation> {
        self.0.values()
    }

    /// Adds `news`, and restores the invariant in `current`.
    pub(super) fn merge<'a>(
        &mut self,
        current: &mut Option<Rotation>,
        news: impl Iterator<Item = &'a Rotation>,
    ) {
        current.iter().for_each(|it| self.add(it));
        for rotation in news {
            self.add(rotation);
            *current = current.take().max(Some(rotation.clone()));
        }
        let Some(current) = current else { return };
        match self.pending().min_by_key(|it| it.until) {
            Some(next) if *next == current.original() => {}
            Some(next) => *current = next.after(current),
            None => current.is_done = true,
        }
        let mut ended = Vec::from_iter(
            self.all().filter(|it| it.is_done).map(|it| (it.until, it.user.clone())),
        );
        ended.sort();
        ended.iter().rev().skip(ENDED_MAX).for_each(|(_, user)| _ = self.0.remove(user));
    }

    fn add(&mut self, rotation: &Rotation) {
        let own = self.0.entry(rotation.user.clone()).or_default();
        *own = rotation.original().max(std::mem::take(own));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::Roster;
    use stdx::Prng;

    #[test]
    fn each_users_last_overlap_ends_on_time() {
        for seed in 0..200 {
            let mut prng = Prng::new(seed);
            let mut rosters: [Roster; 3] = Default::default();
            let mut open = BTreeMap::new();
            for now in 0..1200 {
                if now < 500 && prng.chance(3) {
                    let serial = rosters
                        .iter()
                        .flat_map(|it| &it.rotation)
                        .map(|it| it.serial)
                        .max()
                        .unwrap_or(0);
                    let (user, until) = (prng.below(4).to_string(), now + 100 * prng.below(5));
                    open.insert(user.clone(), until);
                    open.retain(|name, _| *name != user || until > now);
                    let (is_done, new) = (until == now, now.to_string());
                    rosters[2].rotate(&Rotation {
                        serial: serial + 1,
                        is_done,
                        until,
                        user,
                        old: Vec::new(),
                        new,
                    });
                }
                let card = rosters[prng.below(3) as usize].clone();
                rosters[prng.below(3) as usize].merge(&card);
                if let Some(due) =
                    rosters[0].rotation.as_mut().filter(|it| !it.is_done && it.until <= now)
                {
                    due.is_done = true;
                    open.retain(|user, until| (user, *until) != (&due.user, due.until));
                }
                assert!(
                    open.values().all(|until| now < until + 150),
                    "seed {seed}: {open:?} at {now}"
                );
            }
            assert!(rosters.iter().all(
                |it| it.rotation == rosters[0].rotation && it.rotations.pending().count() == 0
            ));
        }
    }
}
