//! The list of a group's machines.
//!
//! It must change while the group is blocked, so it is not in the log or the voters' record. Each machine keeps a copy, and
//! [`Roster::merge`] gives the same result in any order. No write's safety depends on it.

use super::{
    Attempt, Goal, Id, Loss, Origin, Place, RosterConstants, Rotation, Rotations,
    SHARDED_MACHINES_MAX, Server, ShardId, Sharding, is_hash, is_name, show_id,
};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use stdx::is_host;
use stdx::{Address, printable};

/// The fewest machines that survive the loss of one.
pub const MACHINES_MIN: usize = 3;
/// The most in one site.
pub const MACHINES_MAX: usize = 7;
/// Replaced machines that may still return. Older ones are removed.
const REPLACED_MAX: usize = 8;
/// Removed machines whose addresses are kept.
const DEPARTED_MAX: usize = 4;

/// The most machines of a group with shards, or of one without.
pub fn machines_max(has_shards: bool) -> usize {
    if has_shards { SHARDED_MACHINES_MAX } else { MACHINES_MAX }
}

/// One machine. Only it changes its entry.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Machine {
    /// Lasts as long as its directory.
    pub id: Id,
    /// Grows with each change and each start.
    pub serial: u64,
    /// Identifies its process.
    pub run: Id,
    /// When that started, in Unix milliseconds.
    pub started: u64,
    /// The SHA-256 of its secret.
    pub login_hash: String,
    /// That of its next or previous secret, which is valid too during a renewal.
    pub second_hash: Option<String>,
    /// The last [`Roster::renewal_round`] that it has completed.
    #[serde(deserialize_with = "super::or_default")]
    pub renewed: u64,
    /// Its last process ran 0.5.0 or later.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_module_types: bool,
    /// Its last process could prove that it knows a password, which 0.5.0 cannot.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub gives_proofs: bool,
    /// Its last process accepted TLS.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_tls: bool,
    /// Empty until it knows its address.
    pub host: String,
    /// The router's port.
    pub port: u16,
    /// The data node's.
    pub data_port: u16,
    /// The sentinel's, which also carries the machines' messages.
    pub sentinel_port: u16,
    /// The absent machine whose place it took.
    pub replaces: Option<Id>,
    /// Present with `--shards`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub place: Option<Place>,
    /// Its `--site`, which never changes. Empty for the default site.
    #[serde(skip_serializing_if = "String::is_empty")]
    pub site: String,
}

impl Machine {
    /// How it is named in messages.
    pub fn title(&self) -> String {
        format!("{} ({})", stdx::show_host_port(&self.host, self.port), show_id(self.id))
    }

    /// `None` for a spare, and in a group without shards.
    pub fn shard(&self) -> Option<ShardId> {
        self.place.as_ref()?.shard
    }

    /// Its `availability-zone`, in a group with shards.
    pub fn zone(&self) -> Option<&str> {
        Some(self.place.as_ref()?.zone.as_str()).filter(|zone| !zone.is_empty())
    }

    /// Where it takes messages.
    pub fn address(&self) -> Address {
        Address::new(&self.host, self.sentinel_port)
    }

    /// Where its data node listens.
    pub fn data_address(&self) -> (String, u16) {
        (self.host.clone(), self.data_port)
    }

    /// The hashes of its valid secrets.
    pub fn hashes(&self) -> impl Iterator<Item = &String> {
        [&self.login_hash].into_iter().chain(&self.second_hash)
    }

    /// Its texts end up in commands and configuration lines.
    pub(crate) fn is_valid(&self) -> bool {
        (self.host.is_empty() || is_host(&self.host))
            && (self.site.is_empty() || is_name(&self.site))
            && self.hashes().all(|hash| is_hash(hash))
            && self.serial < u64::MAX / 2
    }
}

/// What is kept of a removed machine. The fields' order ranks two accounts.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(default)]
pub struct Departed {
    /// How many machines had been removed by then.
    pub number: usize,
    /// Its last host.
    pub host: String,
    /// Its client, data and Sentinel ports.
    pub ports: [u16; 3],
}

/// The settings of the sentinels that a group had before it moved in.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(default)]
pub struct Inherited {
    /// `down-after-milliseconds`
    pub down_after_ms: u64,
    /// The quorum.
    pub quorum: u64,
}

/// See the module's documentation.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Roster {
    /// The ID of the founder, or of the first machine that moved in.
    pub group: Id,
    /// The sentinels' name for the group.
    pub name: String,
    /// Every machine that may log in.
    pub machines: BTreeMap<Id, Machine>,
    /// Machines whose place another has taken, with their serials then. One that returns raises its serial, and counts again.
    pub replaced: BTreeMap<Id, u64>,
    /// Machines that never count again.
    pub removed: BTreeSet<Id>,
    /// Where the last few of those were, so that a removal by address can be repeated.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub departed: BTreeMap<Id, Departed>,
    /// The group has had a sync record, or has moved in. From then on the roster has no say in who is master.
    pub is_established: bool,
    /// The group is moving in, and may still have servers that know nothing of the members' logins.
    pub has_guests: bool,
    /// Every server of the group has given proofs. From then on, only a peer that proves a password gets it.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub needs_proofs: bool,
    /// Present if it has moved in.
    pub inherited: Option<Inherited>,
    /// The overlap that ends first, or else the latest change of a password.
    pub rotation: Option<Rotation>,
    /// Those of all users.
    #[serde(skip_serializing_if = "Rotations::is_empty")]
    pub rotations: Rotations,
    /// Present if it was founded with `--shards`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sharding: Option<Sharding>,
    /// When one machine founded it alone, in Unix milliseconds.
    pub alone_since: Option<u64>,
    /// Present if it was founded with `--from`.
    pub origin: Option<Origin>,
    /// The latest attempt to end the move from a server.
    pub cutover: Option<Attempt>,
    /// The last possible loss that an operator has confirmed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub confirmed_loss: Option<Loss>,
    /// See [`RosterConstants`].
    #[serde(flatten, skip_deserializing)]
    pub constants: RosterConstants,
}

impl Roster {
    /// Whether another machine has taken this one's place.
    pub fn is_replaced(&self, machine: &Machine) -> bool {
        self.replaced.get(&machine.id).is_some_and(|serial| *serial >= machine.serial)
    }

    /// The machines that the group counts on.
    pub fn active(&self) -> impl Iterator<Item = &Machine> {
        self.machines.values().filter(|machine| !self.is_replaced(machine))
    }

    /// The machines that may still return.
    pub fn replaced_machines(&self) -> impl Iterator<Item = &Machine> {
        self.machines.values().filter(|machine| self.is_replaced(machine))
    }

    /// The removed machines, with the addresses that are still known.
    pub fn former(&self) -> impl Iterator<Item = Machine> {
        self.removed.iter().map(|&id| {
            let Departed { host, ports: [port, data_port, sentinel_port], .. } =
                self.departed.get(&id).cloned().unwrap_or_default();
            Machine {
                id,
                host: printable(&host),
                port,
                data_port,
                sentinel_port,
                ..Machine::default()
            }
        })
    }

    /// Grows whenever the machines must renew their secrets: when a rotation begins, and again when its old passwords expire.
    pub fn renewal_round(&self) -> u64 {
        self.rotation.as_ref().map_or(0, |it| it.serial.saturating_mul(2) | u64::from(it.is_done))
    }

    /// Whether this machine still has a secret from before the last rotation.
    pub fn owes_renewal(&self, machine: &Machine) -> bool {
        machine.renewed < self.renewal_round()
    }

    /// The shards that were given up. Such a loss has a time in place of an epoch.
    pub fn abandoned(&self) -> impl Iterator<Item = (Loss, &membership::Slots)> {
        self.sharding.iter().flat_map(|it| &it.abandoned).map(|(time, slots)| ([0, *time], slots))
    }

    /// Whether an operator has confirmed this possible loss. Only in a plain group does a later confirmation cover it.
    pub fn has_confirmed(&self, loss: Loss) -> bool {
        match &self.sharding {
            Some(sharding) => sharding.confirmed_losses.contains(&loss),
            None => Some(loss) <= self.confirmed_loss,
        }
    }

    /// The master of a group that is not established yet.
    pub(crate) fn first_master(&self) -> Option<&Machine> {
        let holder = match self.origin {
            None => {
                return self.active().min_by_key(|machine| (machine.id != self.group, machine.id));
            }
            Some(Origin::File(holder)) => holder,
            Some(Origin::Server(_)) => {
                self.cutover.as_ref().filter(|it| it.is_committed())?.first.1
            }
        };
        self.active().find(|machine| machine.id == holder)
    }

    /// The server that the group is moving in from, until the cutover is over.
    pub fn source(&self) -> Option<&Server> {
        match &self.origin {
            Some(Origin::Server(server)) if !self.cutover.as_ref().is_some_and(|it| it.is_over) => {
                Some(server)
            }
            _ => None,
        }
    }

    /// Whether it has gone on without its source.
    pub fn has_taken_over(&self) -> bool {
        self.cutover.as_ref().is_some_and(|it| it.is_takeover && it.is_committed())
    }

    /// Whether the data nodes still log in to that server.
    pub fn follows_source(&self) -> bool {
        self.source().is_some() && !self.cutover.as_ref().is_some_and(Attempt::is_committed)
    }

    /// Whether the group began with data that no sync record protects yet.
    pub fn awaits_origin(&self) -> bool {
        self.origin.is_some() && !self.is_established && self.sharding.is_none()
    }

    /// The number of shards that was asked for.
    pub fn goal(&self) -> Option<Goal> {
        Some(self.sharding.as_ref()?.goal)
    }

    /// The machine that has yet to write the file of `--from` into the shards.
    pub fn file_holder(&self) -> Option<Id> {
        match self.origin {
            Some(Origin::File(holder)) if !self.sharding.as_ref()?.is_filled => Some(holder),
            _ => None,
        }
    }

    /// Two machines may move into one group without hearing each other, and then give it two IDs.
    pub fn is_same_group(&self, other: &Roster) -> bool {
        self.name == other.name
            && (self.group == other.group
                || (self.has_guests && other.has_guests)
                || self.machines.keys().any(|id| other.machines.contains_key(id)))
    }

    /// Adds what another copy knows.
    pub fn merge(&mut self, other: &Roster) {
        self.group = self.group.min(other.group);
        for machine in other.machines.values() {
            let rank = |it: &Machine| (it.serial, std::cmp::Reverse((it.started, it.run)));
            if self.machines.get(&machine.id).is_none_or(|own| rank(own) < rank(machine)) {
                self.machines.insert(machine.id, machine.clone());
            }
            // A machine of 0.5.0 passes an entry on without these fields.
            let same = self.machines.get_mut(&machine.id).filter(|own| rank(own) == rank(machine));
            if let Some(own) = same {
                own.gives_proofs |= machine.gives_proofs;
                own.has_tls |= machine.has_tls;
            }
        }
        for (id, serial) in &other.replaced {
            let own = self.replaced.entry(*id).or_insert(*serial);
            *own = (*own).max(*serial);
        }
        self.removed.extend(&other.removed);
        for (id, theirs) in &other.departed {
            let own = self.departed.entry(*id).or_default();
            *own = theirs.max(own).clone();
        }
        self.is_established |= other.is_established;
        self.has_guests &= other.has_guests;
        self.needs_proofs |= other.needs_proofs;
        if let Some((ours, theirs)) = self.sharding.as_mut().zip(other.sharding.as_ref()) {
            ours.merge(theirs);
        }
        self.confirmed_loss = self.confirmed_loss.max(other.confirmed_loss);
        self.inherited = self.inherited.max(other.inherited);
        self.rotations.merge(&mut self.rotation, other.rotations.all().chain(&other.rotation));
        self.alone_since = self.alone_since.max(other.alone_since);
        self.origin = self.origin.take().max(other.origin.clone());
        other.cutover.iter().for_each(|attempt| _ = attempt.merge_into(&mut self.cutover));
        self.drop_removed();
    }

    /// Adds a change of a password, or its end.
    pub fn rotate(&mut self, rotation: &Rotation) {
        self.rotations.merge(&mut self.rotation, [rotation].into_iter());
    }

    pub(crate) fn remove(&mut self, id: Id) {
        self.removed.insert(id);
        self.drop_removed();
    }

    pub(crate) fn replace(&mut self, absent: &Machine) {
        self.replaced.insert(absent.id, absent.serial);
        let replaced = || self.replaced_machines();
        let oldest = replaced().filter(|it| it.id != absent.id).min_by_key(|it| it.started);
        let most = if self.sharding.is_some() { SHARDED_MACHINES_MAX } else { REPLACED_MAX };
        if let Some(id) = oldest.filter(|_| replaced().count() > most).map(|it| it.id) {
            self.remove(id);
        }
    }

    fn drop_removed(&mut self) {
        for it in self.machines.values().filter(|it| self.removed.contains(&it.id)) {
            let (number, ports) = (self.removed.len(), [it.port, it.data_port, it.sentinel_port]);
            self.departed.entry(it.id).or_insert(Departed { number, host: it.host.clone(), ports });
        }
        self.departed.retain(|_, it| self.removed.len().saturating_sub(it.number) < DEPARTED_MAX);
        self.machines.retain(|id, _| !self.removed.contains(id));
        self.replaced.retain(|id, _| !self.removed.contains(id));
    }

    pub(crate) fn is_valid(&self) -> bool {
        is_name(&self.name)
            && self.sharding.as_ref().is_none_or(Sharding::is_valid)
            && self.origin.as_ref().is_none_or(Origin::is_valid)
            && self.machines.iter().all(|(id, machine)| *id == machine.id && machine.is_valid())
            && self.replaced.values().all(|serial| *serial < u64::MAX / 2)
    }
}
