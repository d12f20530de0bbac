//! Which group this machine belongs to, and who else does. It has no I/O.
//!
//! ```text
//! empty --promise--> promised --the founder has every promise--> member --removal--> refused
//!   +------------meets a member, or a Sentinel group------------>  ^
//! ```
//!
//! The driver asks each of [`Formation::contacts`], passes the answers in, calls [`Formation::step`], and shows
//! [`Formation::card`] to nobody before [`Formation::saved`] is on disk.

mod alone;
mod archive;
mod copies;
mod founding;
mod joining;
mod remarks;
mod renewal;
mod sharding;
mod sites;
mod source;
#[cfg(test)]
mod tests;

use crate::wire::{
    Card, Found, Health, Holding, Id, Inherited, MACHINES_MIN, Machine, OLDER_RELEASE, Offer,
    Request, Roster, Saved, Sharding, sentinel_id, show_id,
};
pub use archive::Archive;
pub use sites::DISTANT_CARD_MS;
pub use source::{Need, SourceKind, different_sources};
use std::collections::BTreeMap;
use std::net::IpAddr;
use stdx::Address;
use stdx::MonoMs;

/// How long a first answer or address is waited for.
const FIRST_ANSWER_MS: u64 = 1500;
/// A machine that has been silent for this long is absent.
const ABSENT_MS: u64 = 2000;

/// What the machine is configured with.
#[derive(Clone, Default)]
pub struct Settings {
    /// `name`
    pub name: String,
    /// `peers`
    pub seeds: Vec<Address>,
    /// `expect`
    pub expect: Option<usize>,
    /// `shards`, and what goes with it.
    pub sharding: Option<Sharding>,
    /// Its address is given, and not learned from its connections.
    pub has_fixed_host: bool,
    /// The directory holds another server's data.
    pub has_data: bool,
    /// `from`
    pub source: Option<SourceKind>,
    /// The source is the directory itself, because of `adopt`.
    pub is_adopting: bool,
    /// What `backup-to` holds, as far as that is known.
    pub archive: Archive,
}

/// A group whose sentinels are not machines.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PlainGroup {
    /// Its master, unless that is down.
    pub master: Option<(String, u16)>,
    /// It is in sync mode.
    pub is_sync: bool,
    /// Its sentinels' settings.
    pub inherited: Inherited,
}

/// What came of asking an address.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Answer {
    /// A machine's card.
    Machine(Box<Card>),
    /// A sentinel that monitors a group of this name.
    Sentinel(PlainGroup),
    /// A sentinel that monitors only these.
    OtherSentinel(Vec<String>),
    /// It accepts none of this machine's logins.
    Refused,
    /// A server that gives no proof, and so has got no login.
    Unproven(String),
    /// A machine whose release cannot run beside this one.
    OlderRelease,
    /// Why there is no answer.
    Failed(String),
}

/// News for a [`Formation`].
#[derive(Debug)]
pub enum Input {
    /// The addresses of a seed; none if its name does not resolve.
    Resolved(Address, Vec<Address>),
    /// An address has been asked.
    Answered {
        /// That address.
        at: Address,
        /// What came of it.
        answer: Answer,
        /// The version of the card that the question carried.
        sent: u64,
        /// This machine's address on that connection.
        local: Option<IpAddr>,
    },
    /// A machine or an operator has called.
    Request(Request),

    /// The Sentinel port has refused a login with a member's name.
    MemberRefused,
    /// See [`Need`].
    Found(Found),
    /// See [`Settings::archive`].
    Archive(Archive),
    /// The file of `--from` is loaded.
    Loaded,
}

#[derive(Debug)]
struct Contact {
    since: MonoMs,
    answer: Option<Answer>,
    sent: u64,
    local: Option<IpAddr>,
}

/// One machine's knowledge of its group.
pub struct Formation {
    settings: Settings,
    saved: Saved,
    me: Machine,
    health: Health,
    started: MonoMs,
    now: MonoMs,
    version: u64,
    resolved: BTreeMap<Address, Vec<Address>>,
    contacts: BTreeMap<Address, Contact>,
    /// The last card of each member, and when it came.
    heard: BTreeMap<Id, (MonoMs, Card)>,
    /// What each held then, which is kept when it falls silent.
    held: BTreeMap<Id, (MonoMs, Holding)>,
    /// The machines whose places this process has had to give up.
    given_up: Vec<Id>,
    /// See [`Offer::view`].
    view: Vec<Id>,
    /// The version of the first card that shows the present promise.
    promised_in: u64,
    /// The roster lists this process, which has looked for a twin first.
    has_announced: bool,
    /// Another member's roster has listed this machine.
    is_known: bool,
    /// Since when this process has used its present secret.
    switched_at: MonoMs,
    problems: Vec<String>,
    /// A reason to give up, and since when it has held.
    doubt: Option<(String, MonoMs)>,
    refusal: Option<String>,
    /// See [`Input::MemberRefused`].
    member_refused_at: Option<MonoMs>,
    /// The last machine without a group that has called.
    newcomer: Option<Address>,
    need: Need,
    found: Found,
    is_loaded: bool,
    /// See [`Offer::starts_empty`].
    starts_empty: bool,
    /// When [`Request::PrepareSwitch`] last came.
    switch_asked_at: Option<MonoMs>,
}

impl Formation {
    /// `me` describes this process. Its host may be empty.
    pub fn new(now: MonoMs, settings: Settings, mut saved: Saved, me: Machine) -> Formation {
        if let Some(roster) = &mut saved.roster {
            // A file of 0.3.0 has only the current rotation.
            roster.rotation.clone().iter().for_each(|it| roster.rotate(it));
        }
        let entry = saved.roster.as_ref().and_then(|roster| roster.machines.get(&saved.id));
        let (serial, replaces) = entry.map_or((0, None), |entry| (entry.serial, entry.replaces));
        if settings.source.is_none() {
            (saved.source.was_empty, saved.source.warning) = (None, None);
            saved.source.left_behind = None;
        }
        let literal = settings.seeds.iter().filter(|seed| seed.literal().is_some());
        let mut formation = Formation {
            resolved: literal.map(|seed| (seed.clone(), vec![seed.clone()])).collect(),
            me: Machine { serial, replaces, has_module_types: true, gives_proofs: true, ..me },
            is_known: saved.has_served,
            found: match settings.source {
                Some(_) => Found::Pending("It has not been checked yet.".into()),
                None => Found::Nothing,
            },
            settings,
            saved,
            health: Health::default(),
            started: now,
            switched_at: now,
            now,
            version: 1,
            contacts: BTreeMap::new(),
            heard: BTreeMap::new(),
            held: BTreeMap::new(),
            given_up: Vec::new(),
            view: Vec::new(),
            promised_in: 1,
            has_announced: false,
            problems: Vec::new(),
            doubt: None,
            refusal: None,
            member_refused_at: None,
            newcomer: None,
            need: Need::Nothing,
            is_loaded: false,
            starts_empty: false,
            switch_asked_at: None,
        };
        formation.show_secrets();
        formation.update_contacts();
        formation
    }

    /// What must be on disk.
    pub fn saved(&self) -> &Saved {
        &self.saved
    }

    /// Whether every machine of the group accepts TLS.
    pub fn has_tls_everywhere(&self) -> bool {
        self.saved.roster.is_some() && self.machines().iter().all(|it| it.has_tls)
    }

    /// Sets [`Local::tls_args`](crate::wire::Local::tls_args).
    pub fn set_tls_args(&mut self, args: Vec<String>) {
        self.saved.local.tls_args = args;
    }

    /// See [`Saved::valid_password`].
    pub fn note_valid_password(&mut self, hash: &str) {
        self.saved.valid_password = Some(hash.into());
    }

    /// Whether this password has been the group's, as far as this machine knows. A directory of 0.5.0 has no record of that, so
    /// any change of a password may explain it.
    pub fn has_had_password(&self, hash: &String) -> bool {
        let mut rotations = self.saved.roster.iter().flat_map(|roster| roster.rotations.all());
        match &self.saved.valid_password {
            Some(valid) => valid == hash || rotations.any(|it| it.old.contains(hash)),
            None => rotations.next().is_some(),
        }
    }

    /// See [`Card::version`].
    pub fn version(&self) -> u64 {
        self.version
    }

    /// This machine's entry.
    pub fn me(&self) -> &Machine {
        &self.me
    }

    /// What the roles reported at the last step.
    pub fn health(&self) -> &Health {
        &self.health
    }

    /// What to tell the others, without the users.
    pub fn card(&self) -> Card {
        let offer = || Offer {
            name: self.settings.name.clone(),
            peers: self.peer_list(),
            view: self.view.clone(),
            founder: self.saved.promise.as_ref().map(|promise| promise.0),
            has_data: self.settings.has_data,
            sharding: self.settings.sharding.clone(),
            found: self.found.clone(),
            is_alone: self.settings.expect == Some(1),
            starts_empty: self.starts_empty,
        };
        let mut card = Card {
            me: self.me.clone(),
            version: self.version,
            roster: self.saved.roster.clone(),
            offer: if self.saved.roster.is_none() { offer() } else { Offer::default() },
            health: self.health.clone(),
            verification: self.saved.verification.clone(),
            last_held: self.last_held(),
            problems: self.problems.clone(),
            ..Card::default()
        };
        self.add_remarks(&mut card);
        card
    }

    /// Whom to ask, and whether the group's password may go there. An address that a member has left may be anybody's.
    pub fn contacts(&self) -> impl Iterator<Item = (&Address, bool)> {
        let is_seed = |at: &Address| self.resolved.values().flatten().any(|seed| seed == at);
        self.contacts.keys().map(move |at| (at, !self.is_known || is_seed(at)))
    }

    /// Whether a server that gives no proof may get a login: a machine of the last release, or a sentinel of a group that moves in.
    /// A machine without a group first waits for the others to tell it.
    pub fn allows_plain_logins(&self) -> bool {
        let mut offered = self.heard.values().filter_map(|(_, card)| card.roster.as_ref());
        match &self.saved.roster {
            Some(roster) => !roster.needs_proofs,
            None => self.has_tried_all() && !offered.any(|roster| roster.needs_proofs),
        }
    }

    /// Whether the data node and the vote may be used.
    pub fn may_serve(&self) -> bool {
        self.has_announced && self.refusal.is_none()
    }

    /// Why it must exit.
    pub fn refusal(&self) -> Option<&str> {
        self.refusal.as_deref()
    }

    /// The active machines, at their latest addresses.
    pub fn machines(&self) -> Vec<&Machine> {
        let active = self.saved.roster.iter().flat_map(Roster::active);
        let latest = active.map(|entry| match self.card_of(entry.id) {
            _ if entry.id == self.me.id => &self.me,
            Some(card) if card.me.serial >= entry.serial && !card.me.host.is_empty() => &card.me,
            _ => entry,
        });
        latest.collect()
    }

    /// The master that a group without a record is waiting for.
    pub fn first_master(&self) -> Option<&Machine> {
        let first = self.saved.roster.as_ref().filter(|it| !it.is_established)?.first_master()?;
        self.machines().into_iter().find(|machine| machine.id == first.id)
    }

    /// Whether every active machine answers.
    pub fn hears_all(&self) -> bool {
        self.machines().iter().all(|it| it.id == self.me.id || self.card_of(it.id).is_some())
    }

    /// Whether most machines of the active site answer, counting this one.
    pub fn hears_most(&self) -> bool {
        let is_heard = |it: &Machine| it.id == self.me.id || self.card_of(it.id).is_some();
        self.saved.roster.as_ref().is_some_and(|it| it.is_majority(self.active_site(), is_heard))
    }

    /// The card of a member that is not absent.
    fn card_of(&self, id: Id) -> Option<&Card> {
        let (at, card) = self.heard.get(&id)?;
        sites::is_recent(&self.me, card, self.now.since(*at)).then_some(card)
    }

    /// Takes news.
    pub fn handle_input(&mut self, now: MonoMs, input: Input) {
        self.now = now;
        let before = self.saved.roster.clone();
        match input {
            Input::Resolved(seed, addresses) => {
                let known = self.resolved.entry(seed).or_default();
                if !addresses.is_empty() {
                    *known = addresses;
                }
            }
            Input::Answered { at, mut answer, sent, local } => {
                if let Answer::Machine(card) = &mut answer {
                    if card.me.host.is_empty() && card.me.run != self.me.run {
                        card.me.host.clone_from(&at.host);
                    }
                    self.take_card(card);
                } else {
                    self.heard
                        .retain(|_, (_, it)| it.me.site == self.me.site || it.me.address() != at);
                }
                // A machine that serves goes on without the older one, and remarks on it.
                if answer == Answer::OlderRelease && !self.has_announced {
                    self.refusal.get_or_insert(format!("The machine at {at} {OLDER_RELEASE}."));
                }
                if let Some(contact) = self.contacts.get_mut(&at) {
                    (contact.answer, contact.sent, contact.local) = (Some(answer), sent, local);
                }
            }
            Input::Request(
                Request::Status
                | Request::Set(..)
                | Request::Verify(_)
                | Request::Cutover(_)
                | Request::TakeOver(..),
            ) => {}
            Input::Request(Request::Exchange(card)) => {
                self.note_caller(&card);
                self.take_card(&card);
            }
            Input::MemberRefused => self.member_refused_at = Some(now),
            Input::Found(found) => self.found = found,
            Input::Loaded => self.is_loaded = true,
            Input::Archive(found) => self.settings.archive = found,
            Input::Request(Request::StartEmpty) => self.starts_empty = true,
            Input::Request(Request::PrepareSwitch) => self.switch_asked_at = Some(now),
            Input::Request(Request::ShardExchange(_) | Request::Order(_)) => {}
            Input::Request(Request::Amend(change)) => self.amend(&change),
            Input::Request(Request::Remove(id)) => {
                self.saved.roster.iter_mut().for_each(|roster| roster.remove(id))
            }
            Input::Request(Request::Rotate(rotation)) => {
                if let Some(roster) = &mut self.saved.roster {
                    roster.rotate(&rotation);
                }
            }
            Input::Request(Request::ConfirmLoss(loss)) => {
                if let Some(roster) = &mut self.saved.roster {
                    roster.confirmed_loss = roster.confirmed_loss.max(Some(loss));
                    roster.sharding.iter_mut().for_each(|it| it.confirmed_losses.extend([loss]));
                }
            }
        }
        self.version += u64::from(self.saved.roster != before);
    }

    fn take_card(&mut self, card: &Card) {
        if card.me.id == self.me.id {
            let is_later = (self.me.started, self.me.run) > (card.me.started, card.me.run);
            let is_starting = self.saved.roster.is_some() && !self.has_announced;
            if card.me.run != self.me.run && (is_later || is_starting) {
                self.refuse_copy(&card.me);
            }
            return;
        }
        let Some(theirs) = &card.roster else { return };
        let Some(ours) = &self.saved.roster else {
            self.heard.insert(card.me.id, (self.now, card.clone()));
            return;
        };
        if !ours.is_same_group(theirs) {
            return;
        }
        let stored = ours.machines.get(&self.me.id);
        if let Some(entry) = theirs.machines.get(&self.me.id) {
            self.is_known = true;
            let is_foreign = stored.is_some_and(|stored| {
                entry.serial >= stored.serial && ![stored.run, self.me.run].contains(&entry.run)
            });
            // Of two processes that both serve, the earlier one stays, and outbids the other in the next step.
            if is_foreign && (!self.has_announced || entry.started <= self.me.started) {
                return self.refuse_copy(entry);
            }
        }
        self.saved.roster.iter_mut().for_each(|roster| roster.merge(theirs));
        self.note_data(card);
        self.heard.insert(card.me.id, (self.now, card.clone()));
    }

    fn refuse_copy(&mut self, other: &Machine) {
        self.refusal.get_or_insert(format!(
            "This directory is a copy: machine {} runs or has since run from another one, at {}. Move this directory away and \
             start with an empty directory: the machine then joins with an ID of its own.",
            show_id(self.me.id),
            other.address()
        ));
    }

    /// Does what is due.
    pub fn step(&mut self, now: MonoMs, health: Health) {
        self.follow_shards(&health);
        // The other machines' verdicts must not trail what a tool reads here.
        let standing = |it: &Health| {
            let standby = it.standby.map(|standby| (standby.keeps_up(), it.is_linked));
            (
                it.is_copy(),
                it.is_serving(),
                it.is_spare(),
                it.can_save(),
                it.voters,
                it.copies,
                standby,
            )
        };
        self.version += u64::from(standing(&health) != standing(&self.health));
        (self.now, self.health) = (now, health);
        let (before, view) =
            ((self.saved.promise.clone(), self.saved.roster.clone()), self.view.clone());
        self.problems.clear();
        if !self.is_standby() {
            self.switch_asked_at = None;
        }
        self.learn_host();
        self.update_contacts();
        if self.saved.roster.is_none() && self.refusal.is_none() {
            self.seek_group();
        }
        if self.saved.roster.is_some() && self.refusal.is_none() {
            self.tend_roster();
        }
        self.update_contacts();
        let is_news =
            (&before.0, &before.1, &view) != (&self.saved.promise, &self.saved.roster, &self.view);
        self.version += u64::from(is_news);
        if before.0 != self.saved.promise || view != self.view {
            self.promised_in = self.version;
        }
    }

    /// The machine's address is the one that its connections to the others come from.
    fn learn_host(&mut self) {
        let is_telling = |contact: &&Contact| match &contact.answer {
            Some(Answer::Machine(card)) if card.me.run == self.me.run => {
                contact.local.is_some_and(|ip| !ip.is_loopback())
            }
            _ => true,
        };
        let locals = self.contacts.values().filter(is_telling).filter_map(|contact| contact.local);
        let mut locals: Vec<IpAddr> = locals.collect();
        if locals.iter().any(|ip| !ip.is_loopback()) {
            locals.retain(|ip| !ip.is_loopback());
        }
        let is_in_use = locals.iter().any(|ip| ip.to_string() == self.me.host);
        if let Some(ip) = locals.first().filter(|_| !is_in_use && !self.settings.has_fixed_host) {
            self.me.host = ip.to_string();
        }
    }

    fn update_contacts(&mut self) {
        let now = self.now;
        self.heard.retain(|_, (at, card)| sites::is_recent(&self.me, card, now.since(*at)));
        let mut wanted: Vec<Address> = self.resolved.values().flatten().cloned().collect();
        wanted.extend(self.saved.promise.iter().map(|(_, host, port)| Address::new(host, *port)));
        wanted.extend(
            self.newcomer.clone().filter(|_| self.me.host.is_empty() && self.is_lone_founder()),
        );
        let offered = self.heard.values().filter_map(|(_, card)| card.roster.as_ref());
        let rosters: Vec<&Roster> = match &self.saved.roster {
            Some(roster) => vec![roster],
            None => offered.collect(),
        };
        // Its own former address may lead to a twin.
        let listed = rosters.into_iter().flat_map(Roster::active);
        let machines = listed.chain(self.heard.values().map(|(_, card)| &card.me));
        let others = machines.filter(|it| !it.host.is_empty()).map(Machine::address);
        wanted.extend(others.filter(|at| *at != self.me.address()));
        self.contacts.retain(|at, _| wanted.contains(at));
        for at in wanted {
            self.contacts.entry(at).or_insert(Contact {
                since: now,
                answer: None,
                sent: 0,
                local: None,
            });
        }
    }

    /// Whether everybody has had the time for a first answer, and has got the logins that it may have.
    fn has_asked_all(&self) -> bool {
        let is_unproven = |(_, answer): (_, &Answer)| matches!(answer, Answer::Unproven(_));
        self.has_tried_all() && !(self.allows_plain_logins() && self.answers().any(is_unproven))
    }

    fn has_tried_all(&self) -> bool {
        let is_late = |since| self.now.since(since) >= FIRST_ANSWER_MS;
        let is_resolved = self.settings.seeds.iter().all(|seed| self.resolved.contains_key(seed));
        (is_resolved || is_late(self.started))
            && self.contacts.values().all(|it| it.answer.is_some() || is_late(it.since))
    }

    fn answers(&self) -> impl Iterator<Item = (&Address, &Answer)> {
        self.contacts.iter().filter_map(|(at, contact)| Some((at, contact.answer.as_ref()?)))
    }

    fn peer_list(&self) -> String {
        self.settings.seeds.iter().map(ToString::to_string).collect::<Vec<_>>().join(",")
    }

    fn tend_roster(&mut self) {
        let Some(roster) = &self.saved.roster else { return };
        if roster.removed.contains(&self.me.id) {
            self.refusal = Some(format!(
                "Machine {} was removed from the group. To add it again, move its directory away and start it.",
                show_id(self.me.id)
            ));
            return;
        }
        let checked = sharding::check_group(roster, self.settings.sharding.as_ref());
        if let Err(why) = checked.and(self.check_own_site(roster)) {
            self.refusal = Some(why);
            return;
        }
        if roster.name != self.settings.name {
            let name = &roster.name;
            self.refusal = Some(format!(
                "This directory belongs to the group '{name}'. Start it with --name {name}."
            ));
            return;
        }
        if !self.has_announced {
            if !self.has_asked_all() || (self.saved.was_displaced && !self.has_listened()) {
                return;
            }
            if let Err(why) = self.check_source(roster) {
                self.refusal = Some(why);
                return;
            }
        }
        self.has_announced = true;
        self.settle_shared_place();
        self.follow_health();

        let has_only_members = self.has_only_members();
        let Some(roster) = &mut self.saved.roster else { return };
        roster.is_established |= self.health.has_record || self.health.has_voted;
        self.saved.owes_sync = roster.has_guests || (self.saved.owes_sync && !self.saved.is_sync);
        roster.has_guests &= !has_only_members;
        let entry = roster.machines.get(&self.me.id);
        if entry != Some(&self.me) || roster.is_replaced(&self.me) {
            let replaced = roster.replaced.get(&self.me.id).copied();
            self.me.serial = entry.map(|entry| entry.serial).max(replaced).unwrap_or(0) + 1;
            roster.machines.insert(self.me.id, self.me.clone());
        }
        roster.needs_proofs |= !roster.has_guests && roster.active().all(|it| it.gives_proofs);
    }

    /// Remembers what the next start needs.
    fn follow_health(&mut self) {
        let (health, saved) = (&self.health, &mut self.saved);
        if health.run_id.is_empty() {
            // The others know better than the file.
            let cards = self.heard.values().map(|(_, card)| &card.health);
            let informed = cards.filter(|it| it.master.is_some()).max_by_key(|it| it.is_copy());
            if let Some(other) = informed {
                saved.master.clone_from(&other.master);
                saved.is_sync = if other.is_copy() { other.is_sync } else { saved.is_sync };
            }
        } else if !health.is_loading {
            saved.master = health.master.clone().or(saved.master.take());
            saved.is_sync = health.is_sync;
            saved.has_served |= health.has_record || (!health.is_sync && health.is_linked);
        }
    }

    /// Whether a group that is moving in has no other servers left.
    fn has_only_members(&self) -> bool {
        let machines = self.machines();
        let others = machines.iter().filter_map(|it| Some(&self.card_of(it.id)?.health));
        let healths: Vec<&Health> = others.chain([&self.health]).collect();
        let is_member = |run_id: &String| {
            healths.iter().any(|health| health.run_id == *run_id)
                || machines.iter().any(|machine| sentinel_id(machine.id) == *run_id)
        };
        machines.len() >= MACHINES_MIN
            && self.hears_all()
            && healths.iter().all(|health| {
                health.is_copy() && !health.seen.is_empty() && health.seen.iter().all(is_member)
            })
    }
}
