//! What the roster and the cards say about shards. `docs/internals/shards.md` has the rules.

use super::{Id, Loss};
use membership::Slots;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::IpAddr;

/// The machines of one shard.
pub const COPIES: usize = 3;
/// The most shards.
pub const SHARDS_MAX: usize = 10;
/// The most machines, which leaves room for a spare in each of three zones. Each machine has a thread for each other one.
pub const SHARDED_MACHINES_MAX: usize = COPIES * (SHARDS_MAX + 1);
/// The most databases.
pub const DATABASES_MAX: u16 = 256;

/// Names a shard. Its low byte is the number that people see, and 0 for the shard that a spare has to itself.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ShardId(pub u64);

impl ShardId {
    /// A new shard with this number.
    pub fn new(number: u8, random: u64) -> ShardId {
        ShardId(random << 8 | u64::from(number))
    }

    /// Counts from 1. A later shard may have the number of one that has ended.
    pub fn number(self) -> u8 {
        self.0 as u8
    }
}

impl fmt::Display for ShardId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.number().fmt(f)
    }
}

/// How a group stores its databases. It never changes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Databases {
    /// `databases`
    pub count: u16,
    /// `spread`
    pub spread: BTreeSet<u16>,
}

impl Databases {
    /// The others, each with its slot.
    pub fn whole(&self) -> impl Iterator<Item = (u16, u16)> {
        let numbers = (0..self.count).filter(|number| !self.spread.contains(number));
        numbers.map(|number| (number, stdx::pinned_slot(number)))
    }
}

impl fmt::Display for Databases {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "--spread {} --databases {}", stdx::show_spread(&self.spread), self.count)
    }
}

/// The number of shards that the operator has asked for. The fields' order ranks two requests.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Goal {
    /// Grows with each request. The founding has 0.
    pub serial: u64,
    /// That number.
    pub shards: usize,
    /// The group has got there. From then on, whole databases stay where they are.
    pub is_reached: bool,
}

/// The roster's part, which is also what a founder offers.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Sharding {
    /// See there.
    pub databases: Databases,
    /// See there.
    pub goal: Goal,
    /// Machines that are removed as soon as no shard needs them.
    pub leaving: BTreeSet<Id>,
    /// The file of `--from` has been written into the shards.
    pub is_filled: bool,
    /// The possible losses that an operator has confirmed. Those of different shards have no order.
    pub confirmed_losses: BTreeSet<Loss>,
    /// The slots of each shard that was given up, by the time before they got a new owner, in Unix milliseconds.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub abandoned: Vec<(u64, Slots)>,
    /// The plan that the operator has agreed to: its goal's serial, and the number of each whole database's shard.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub placement: Option<(u64, BTreeMap<u16, u8>)>,
}

impl Sharding {
    /// The number of the shard that the present goal has for a whole database.
    pub fn planned_shard(&self, database: u16) -> Option<u8> {
        self.placement.as_ref().filter(|it| it.0 == self.goal.serial)?.1.get(&database).copied()
    }

    /// Adds what another copy knows.
    pub fn merge(&mut self, other: &Sharding) {
        self.goal = self.goal.max(other.goal);
        self.leaving.extend(&other.leaving);
        self.is_filled |= other.is_filled;
        self.placement = self.placement.take().max(other.placement.clone());
        self.confirmed_losses.extend(&other.confirmed_losses);
        self.abandoned.extend_from_slice(&other.abandoned);
        self.abandoned.sort_by(|a, b| (a.0, &a.1.0).cmp(&(b.0, &b.1.0)));
        self.abandoned.dedup();
    }

    pub(crate) fn is_valid(&self) -> bool {
        let Databases { count, spread } = &self.databases;
        (1..=SHARDS_MAX).contains(&self.goal.shards)
            && self.goal.serial < u64::MAX / 2
            && (1..=DATABASES_MAX).contains(count)
            && spread.iter().all(|number| number < count)
    }
}

/// The part of a machine's roster entry, which the others keep while it is silent.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Place {
    /// `availability-zone`; empty for none.
    pub zone: String,
    /// `physical-host`. Unlike a zone it may change, so it does not decide whose place a new machine takes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub host: Option<String>,
    /// The address of its cluster bus, which takes no names.
    pub ip: Option<IpAddr>,
    /// The port of that.
    pub bus_port: u16,
    /// `None` for a spare.
    pub shard: Option<ShardId>,
}

/// What a shard's appointed master says of it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Lead {
    /// That master's machine.
    pub master: Id,
    /// The generation and epoch of its ballot.
    pub term: (u64, u64),
    /// The in-sync set.
    pub members: BTreeSet<Id>,
    /// The voters, which may be in any shard.
    pub voters: BTreeSet<Id>,
    /// The slots of the committed record.
    pub slots: Slots,
    /// A migration from or to it has not ended.
    pub is_migrating: bool,
}

/// A machine's memory, in bytes. Only masters sample their data.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Load {
    /// What counts toward `maxmemory`.
    pub used: u64,
    /// The most that it may be; `None` for no limit.
    pub limit: Option<u64>,
    /// Its part of the spread databases.
    pub spread: u64,
    /// Each whole database that has keys here.
    pub whole: BTreeMap<u16, u64>,
    /// The number of keys that cluster clients have written to a database that is not spread.
    pub stray_keys: u64,
    /// The part of `used` that eviction can free.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub evictable: Option<Evictable>,
}

/// Bytes of keys that may be evicted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Evictable {
    /// In the spread databases.
    pub spread: u64,
    /// In the whole ones.
    pub whole: u64,
}

impl Load {
    /// What stays in memory however much is evicted.
    pub fn fixed(&self) -> u64 {
        let Evictable { spread, whole } = self.evictable.unwrap_or_default();
        self.used.saturating_sub(spread).saturating_sub(whole)
    }

    /// The same for its part of the spread databases.
    pub fn fixed_spread(&self) -> u64 {
        self.spread.saturating_sub(self.evictable.unwrap_or_default().spread)
    }
}

/// The part of a machine's card.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Report {
    /// `None` for a spare.
    pub shard: Option<ShardId>,
    /// Present on that shard's appointed master.
    pub lead: Option<Lead>,
    /// See there.
    pub load: Load,
    /// It hears most machines, and so is preferred as the planner.
    pub hears_most: bool,
    /// The machines whose cards arrive, but whose bus does not answer.
    pub cut_off: BTreeSet<Id>,
    /// Its node has known a master for every slot, so its router can work.
    pub has_routes: bool,
    /// If it is the planner: what is to be done now.
    pub steps: Vec<Step>,
    /// Why its last import failed.
    pub failure: Option<String>,
}

/// What an operator's tool asks of a machine's node, which admits no client while it is blocked.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Order {
    /// Take over from the shard's master.
    Promote,
    /// Become the master of a blocked shard.
    AcceptLoss,
    /// Take those of these slots that have no owner.
    Adopt(Slots),
}

impl Report {
    pub(crate) fn is_valid(&self, author: Id) -> bool {
        let imports = self.steps.iter().filter_map(|step| match &step.action {
            Action::Import(slots) => Some(slots),
            _ => None,
        });
        let Load { used, limit, spread, whole, .. } = &self.load;
        let mut sizes = [used, spread].into_iter().chain(limit).chain(whole.values());
        sizes.all(|bytes| *bytes < 1 << 48)
            && self.lead.as_ref().is_none_or(|lead| lead.master == author)
            && whole.len() <= DATABASES_MAX.into()
            && imports.chain(self.lead.iter().map(|lead| &lead.slots)).all(|Slots(ranges)| {
                ranges.iter().all(|(from, to)| from <= to && *to < stdx::SLOTS)
                    && ranges.is_sorted_by(|before, after| before.1 < after.0)
            })
    }
}

/// Something to be done by or about one machine.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Step {
    /// That machine.
    pub machine: Id,
    /// The shard that it must still be in; `None` for a spare.
    pub shard: Option<ShardId>,
    /// See there.
    pub action: Action,
}

/// What a [`Step`] does. The planning machine takes the last three itself, in the roster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Action {
    /// A spare becomes the master of a new shard with this number.
    Open(u8),
    /// A spare follows this master of this shard.
    Join(ShardId, Id),
    /// The first master takes all slots.
    Seed,
    /// A master imports these slots.
    Import(Slots),
    /// A replica takes over from its master.
    Promote,
    /// The machine becomes a spare.
    Release,
    /// The same, because its shard has neither slots nor a master.
    Abandon,
    /// The group stops counting on a lost machine.
    Replace,
    /// A leaving machine is removed.
    Remove,
    /// This goal is reached.
    Finish(Goal),
}
