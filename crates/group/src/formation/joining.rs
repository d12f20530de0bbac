//! How a machine without a group enters one that exists.

use super::{Answer, Formation, PlainGroup};
use crate::wire::{Machine, Roster, SHARDS_FORMAT, show_id};

/// How long a reason to give up must hold. A machine that has just started may be wrong about the others.
const DOUBT_MS: u64 = 2000;

impl Formation {
    pub(super) fn seek_group(&mut self) {
        self.view.clear();
        match self.try_each_way() {
            Ok(()) => self.doubt = None,
            Err(why) => {
                let since =
                    self.doubt.take().filter(|doubt| doubt.0 == why).map_or(self.now, |it| it.1);
                self.refusal = (self.now.since(since) >= DOUBT_MS).then(|| why.clone());
                self.doubt = Some((why, since));
            }
        }
    }

    /// An error is a reason to give up.
    fn try_each_way(&mut self) -> Result<(), String> {
        let rosters: Vec<Roster> =
            self.heard.values().filter_map(|(_, card)| card.roster.clone()).collect();
        if let Some(roster) = rosters.iter().find(|it| it.machines.contains_key(&self.me.id)) {
            if self.fits_origin(roster)? {
                self.is_known = true;
                self.become_member(roster.clone());
            }
            return Ok(());
        }
        if !self.has_asked_all() {
            return Ok(());
        }
        if !rosters.is_empty() {
            return self.join(&rosters);
        }
        let plain = self.answers().filter_map(|(_, answer)| match answer {
            Answer::Sentinel(group) => Some(group.clone()),
            _ => None,
        });
        if let Some(group) = plain.max_by_key(|group| group.master.is_some()) {
            if !self.me.site.is_empty() {
                return Err("A Sentinel group cannot move in with --site. Add a standby site after the move.".into());
            }
            if self.settings.sharding.is_some() {
                return Err("A Sentinel group cannot move in with --shards. Found a new group, and restore a backup into it.".into());
            }
            self.move_in(group);
            return Ok(());
        }
        self.check_strangers()?;
        self.found()
    }

    pub(super) fn become_member(&mut self, roster: Roster) {
        // Its secret has not been used yet.
        self.saved.renewal.round = roster.renewal_round();
        self.show_secrets();
        self.saved.is_sync |= roster.inherited.is_none();
        if roster.sharding.is_some() {
            self.saved.format = SHARDS_FORMAT;
        }
        (self.saved.roster, self.saved.promise) = (Some(roster), None);
        self.has_announced = true;
        self.view.clear();
    }

    fn join(&mut self, rosters: &[Roster]) -> Result<(), String> {
        let mut roster = rosters[0].clone();
        for other in rosters {
            if !roster.is_same_group(other) {
                return Err(format!(
                    "The peers belong to two groups, {} and {}. List only the machines of one in --peers.",
                    show_id(roster.group),
                    show_id(other.group)
                ));
            }
            roster.merge(other);
        }
        if roster.name != self.settings.name {
            let name = &roster.name;
            return Err(format!(
                "The peers' group is named '{name}'. To join it, add --name {name}."
            ));
        }
        super::sharding::check_group(&roster, self.settings.sharding.as_ref())?;
        let most = self.machines_max();
        if self.settings.has_data && !roster.has_guests {
            return Err("The directory holds data of another server, which joining would overwrite. Use another, empty directory. Only a new group can begin with that data, through --from.".into());
        }
        if !self.fits_origin(&roster)? || !self.is_open_to_newcomers(&roster) {
            self.problems.push("Waiting for the group's first machine to serve.".into());
            return Ok(());
        }
        if !self.fits_sites(&roster)? {
            return Ok(());
        }
        match self.pick_absent(&roster).cloned() {
            Some(absent) => {
                roster.replace(&absent);
                self.me.replaces = Some(absent.id);
            }
            None if roster.in_site(&self.me.site).count() >= most => {
                return Err(format!(
                    "The group has {most} machines, which is the limit. Run `redoubt group remove` first."
                ));
            }
            None => {}
        }
        self.become_member(roster);
        Ok(())
    }

    /// The silent machine whose place this one takes. If it was only away, it counts again when it returns.
    fn pick_absent<'a>(&self, roster: &'a Roster) -> Option<&'a Machine> {
        let local = roster.in_site(&self.me.site);
        let absent = local.filter(|it| it.id != self.me.id && self.card_of(it.id).is_none());
        let absent =
            absent.filter(|it| it.zone() == self.me.zone() && !self.given_up.contains(&it.id));
        absent.max_by_key(|machine| {
            (machine.address() == self.me.address(), machine.shard().is_some())
        })
    }

    /// Two machines that join together may take the same place. The one with the higher ID takes another. So does one whose
    /// predecessor was only away.
    ///
    /// It never takes the same place twice. A machine that only this one cannot hear would claim its place back without end.
    pub(super) fn settle_shared_place(&mut self) {
        let Some(roster) = self.saved.roster.as_ref().filter(|_| self.me.replaces.is_some()) else {
            return;
        };
        let holds_it = |it: &Machine| {
            Some(it.id) == self.me.replaces
                || (it.replaces == self.me.replaces && it.id < self.me.id)
        };
        if roster.active().any(holds_it) {
            self.given_up.extend(self.me.replaces);
            let absent = self.pick_absent(roster).cloned();
            self.me.replaces = absent.as_ref().map(|machine| machine.id);
            if let Some((roster, absent)) = self.saved.roster.as_mut().zip(absent) {
                roster.replace(&absent);
            }
        }
    }

    fn move_in(&mut self, group: PlainGroup) {
        if group.master.is_none() {
            return self.problems.push("Waiting for the peers' sentinels to name a master.".into());
        }
        (self.saved.master, self.saved.is_sync) = (group.master, group.is_sync);
        self.become_member(Roster {
            group: self.me.id,
            name: self.settings.name.clone(),
            is_established: true,
            has_guests: true,
            inherited: Some(group.inherited),
            ..Roster::default()
        });
    }

    /// Gives up if the peers show that this machine is the one with the wrong settings.
    fn check_strangers(&self) -> Result<(), String> {
        let (mut refusing, mut accepting, mut others) = (Vec::new(), 0, 0);
        for (at, answer) in self.answers() {
            match answer {
                Answer::Machine(card) if card.me.run == self.me.run => continue,
                Answer::Machine(_) => accepting += 1,
                Answer::Refused => refusing.push(at.to_string()),
                Answer::OtherSentinel(names) => {
                    return Err(format!(
                        "The sentinel at {at} monitors no group named '{}', but [{}]. To move into one, add --name.",
                        self.settings.name,
                        stdx::printable(&names.join(", "))
                    ));
                }
                Answer::Sentinel(_)
                | Answer::OlderRelease
                | Answer::Failed(_)
                | Answer::Unproven(_) => {}
            }
            others += 1;
        }
        let listed = self.settings.expect.unwrap_or(self.settings.seeds.len()).saturating_sub(1);
        if accepting == 0 && refusing.len() >= listed.max(others).clamp(1, 2) {
            return Err(format!(
                "Wrong password: it is refused by {}. Set REDOUBT_PASSWORD to the group's current password, and \
                 REDOUBT_SENTINEL_PASSWORD if its sentinels have another.",
                refusing.join(" and ")
            ));
        }
        Ok(())
    }
}
