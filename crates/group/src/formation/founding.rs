//! How empty machines become a group.
//!
//! Each needs an answer from every listed peer that it has no data and no group. It then promises, on disk, to accept the lowest ID
//! as founder. The founder needs everybody's promise for the same set of machines, in answers to questions that showed its own
//! promise. So of two machines that list each other, at most one founds a group.

use super::{Answer, Contact, Formation, Need};
use crate::wire::{Card, Found, Id, MACHINES_MIN, Roster};
use std::collections::BTreeMap;
use std::task::Poll;
use stdx::Address;

/// The other machines of the list, with where they answered and the version of the card that they were shown.
pub(super) type Peers = BTreeMap<Id, (Address, Card, u64)>;

impl Formation {
    /// An error is a reason to give up.
    pub(super) fn found(&mut self) -> Result<(), String> {
        let listed = self.settings.expect.unwrap_or(self.settings.seeds.len());
        if self.settings.has_data {
            return Err("The directory holds data of another server, and no peer has a group. To begin with that data, add --adopt, or --from with the path of its RDB file or AOF directory. Otherwise use another, empty directory.".into());
        }
        self.check_shard_count(listed)?;
        let is_alone = self.settings.expect == Some(1);
        let founds_alone =
            |(_, it): &(_, &Answer)| matches!(it, Answer::Machine(card) if card.offer.is_alone);
        let founder = self.answers().find(founds_alone).map(|it| it.0.clone());
        if let Some(at) = founder.filter(|_| !is_alone) {
            self.problems.push(format!("Waiting for {at} to found the group (--expect 1)."));
            return Ok(());
        }
        if !(MACHINES_MIN..=self.machines_max()).contains(&listed) && !is_alone {
            return Err(self.why_wrong_count(listed));
        }
        self.need = self.need.max(Need::Check);
        if let Found::Refused(why) = &self.found {
            return Err(why.clone());
        }
        let peers = match self.empty_peers() {
            Ok(peers) => peers,
            Err(missing) => {
                self.problems.extend(missing);
                return Ok(());
            }
        };
        let machines = Vec::from_iter(peers.values().map(|peer| &peer.1.me).chain([&self.me]));
        let view = super::sites::rank_founders(&machines)?;
        if self.settings.source.is_some() && machines.iter().any(|it| it.site != self.me.site) {
            return Err("With --from or --adopt, --peers must list one site. Add the standby site after the move.".into());
        }
        match self.settings.expect {
            Some(1) if view.len() > 1 => {
                self.problems.push(
                    "With other machines in --peers, --expect 1 founds no group. Remove one of the two options.".into(),
                );
                return Ok(());
            }
            Some(expected) if view.len() != expected => {
                let found = view.len();
                self.problems.push(format!(
                    "A new group needs exactly {expected} machines (--expect), and {found} answer."
                ));
                return Ok(());
            }
            None if view.len() < listed || view.len() > self.machines_max() => {
                return Err(format!(
                    "--peers lists {listed} machines, but they are {} with this one. A new group needs at least three, each \
                     listed once.",
                    view.len()
                ));
            }
            _ => {}
        }
        if is_alone && !self.may_found_alone() {
            return Ok(());
        }
        let Poll::Ready(origin) = self.agree_on_origin(&peers)? else { return Ok(()) };
        if origin.is_none() && !self.may_found_empty(&peers) {
            return Ok(());
        }
        let at = peers.get(&view[0]).map_or(self.me.address(), |peer| peer.0.clone());
        let promise = Some((view[0], at.host, at.port));
        let is_shown = self.saved.promise == promise;
        (self.saved.promise, self.view) = (promise, view);
        if self.agree(&peers) && is_shown && self.view[0] == self.me.id {
            let machines = peers.into_values().map(|peer| peer.1.me).chain([self.me.clone()]);
            self.is_known = true;
            self.become_member(Roster {
                group: self.me.id,
                name: self.settings.name.clone(),
                sharding: self.settings.sharding.clone(),
                machines: machines.map(|machine| (machine.id, machine)).collect(),
                alone_since: is_alone.then_some(self.me.started),
                origin,
                ..Roster::default()
            });
        }
        Ok(())
    }

    /// A peer that does not answer may have a group, so founding alone is no remedy then.
    fn why_wrong_count(&self, listed: usize) -> String {
        let rule = format!(
            "No peer has a group to join, and a new group needs at least three machines and at most seven, but --peers lists \
             {listed}. List them all, or add --expect N if one name stands for all."
        );
        let answers = |at: &Address| {
            self.contacts.get(at).is_some_and(|it| matches!(it.answer, Some(Answer::Machine(_))))
        };
        let is_silent =
            |seed: &&Address| !self.resolved.get(*seed).is_some_and(|all| all.iter().any(answers));
        match self.settings.seeds.iter().find(is_silent) {
            Some(seed) => format!(
                "No machine answers at {seed}. To join its group, start it and try again. Do not use --expect 1 for that: it \
                 would found a second group. {rule}"
            ),
            None => format!("{rule} To begin with one machine, add --expect 1."),
        }
    }

    /// The error says who is missing.
    fn empty_peers(&self) -> Result<Peers, Vec<String>> {
        let (mut peers, mut missing) = (Peers::new(), Vec::new());
        for seed in &self.settings.seeds {
            let addresses = self.resolved.get(seed).map_or(&[][..], Vec::as_slice);
            let mut reasons = Vec::new();
            for at in addresses {
                match self.contacts.get(at) {
                    Some(Contact { answer: Some(Answer::Machine(card)), sent, .. }) => {
                        match self.why_unfit(card) {
                            Some(why) => reasons.push(why),
                            None if card.me.id == self.me.id => {}
                            None => _ = peers.insert(card.me.id, (at.clone(), (**card).clone(), *sent)),
                        }
                    }
                    Some(Contact { answer: Some(Answer::Refused), .. }) => {
                        reasons.push("it refuses this machine's password, so one of the two has a wrong password".into())
                    }
                    Some(Contact { answer: Some(Answer::Failed(why) | Answer::Unproven(why)), .. }) => reasons.push(why.clone()),
                    _ => reasons.push("no answer".into()),
                }
            }
            // Without --expect a name is one machine, which need not listen on all of its addresses.
            let is_enough = self.settings.expect.is_none() && reasons.len() < addresses.len();
            if !is_enough && (addresses.is_empty() || !reasons.is_empty()) {
                let why = reasons.first().map_or("the name does not resolve", String::as_str);
                missing.push(format!("A new group needs every peer. Waiting for {seed}: {why}."));
            }
        }
        if missing.is_empty() { Ok(peers) } else { Err(missing) }
    }

    fn why_unfit(&self, card: &Card) -> Option<String> {
        if card.roster.is_some() {
            Some("it has a group".into())
        } else if card.me.id == self.me.id && card.me.run != self.me.run {
            Some("its directory is a copy of this one".into())
        } else if card.offer.has_data {
            Some("its directory holds data".into())
        } else if card.offer.name != self.settings.name {
            Some(format!("its --name is '{}'", stdx::printable(&card.offer.name)))
        } else {
            self.why_other_shards(card)
        }
    }

    /// Whether all peers have made the same promise as this machine, since it showed its own.
    fn agree(&mut self, peers: &Peers) -> bool {
        let own_list = self.peer_list();
        let mut agree = true;
        for (at, card, sent) in peers.values() {
            let offer = &card.offer;
            agree &= offer.view == self.view
                && offer.founder == Some(self.view[0])
                && *sent >= self.promised_in;
            if offer.view != self.view && offer.peers != own_list {
                self.problems.push(format!(
                    "The peer lists disagree: {at} has {}, and this machine has {own_list}. A new group needs the same \
                     machines in each --peers.",
                    stdx::printable(&offer.peers)
                ));
            } else if offer.view != self.view {
                let why = stdx::printable(&card.problems.join(" "));
                self.problems.push(format!("Waiting for {at} to reach the same peers. {why}"));
            }
        }
        agree
    }
}
