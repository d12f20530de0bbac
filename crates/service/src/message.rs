//! The argument and the reply of SENTINEL GROUP, as JSON. Both carry whole states, so they may be lost or repeated.

use crate::roster::{self, Id, Machine, Roster, Rotation};
use crate::shards::{Order, Report, Sharding};
use crate::verify::{Finding, Verification};
use crate::vitals::{Loss, Vitals};
use membership::Reason;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The directives that the master keeps in the sync record.
pub const RECORD_SETTINGS: [&str; 2] = ["replication-mode", "sync-min-copies"];

/// Why a password may change nothing; see [`Card::doubts_logins`].
pub const LOGIN_IN_DOUBT: &str = "Most machines do not answer, so the password may have been revoked. Run the command on a machine, \
     with --dir instead of --host.";

/// Why a group without a majority is blocked, and what ends that.
pub const MOST_ARE_DOWN: &str = "most machines do not answer. Start them with their directories. If those are lost, make sure that the \
     machines stay down, and run `redoubt group accept-loss` with --dir on one that runs.";

/// What a machine with a password says in a group without one.
pub const NO_PASSWORD: &str = "The group has no password, and its users outrank REDOUBT_PASSWORD. To set one, run \
     `redoubt group password` with --dir on a machine.";

/// What to do about a machine that does not answer, while most do.
pub fn absence_remedy(id: Id) -> String {
    format!(
        "Start it, or a machine with an empty directory in its place. To go on without one, run `redoubt group remove {}`.",
        roster::show(id)
    )
}

/// What a machine or an operator asks. The reply is always the callee's [`Card`], from before the request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Request {
    /// Nothing but the card.
    Status,
    /// Here is another machine's card.
    Exchange(Box<Card>),
    /// The same from a machine with shards. Releases before 0.3.0 refuse it, and so never join such a group.
    ShardExchange(Box<Card>),
    /// Add this to what the roster says of shards.
    Amend(Sharding),
    /// Pass this to the data node of a machine with shards.
    Order(Order),
    /// Take this machine out of the group.
    Remove(Id),
    /// Retire these passwords when their time is up.
    Rotate(Rotation),
    /// Set one of [`RECORD_SETTINGS`] on the data node, which admits no client while it is blocked.
    Set(String, String),
    /// Compare the copies, and put this ticket in the result.
    Verify(u64),
    /// Begin a cutover with this ticket.
    Cutover(u64),
    /// Stop warning of this possible loss.
    ConfirmLoss(Loss),
}

/// What a machine says of itself. Its promise and its roster are on its disk.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Card {
    /// Who it is.
    pub me: Machine,
    /// Grows within a process whenever the others should hear of it at once.
    pub version: u64,
    /// `None` until it is a member.
    pub roster: Option<Roster>,
    /// What it offers towards founding a group, until then.
    pub offer: Offer,
    /// The state of its roles.
    pub health: Health,
    /// The newest comparison of the copies that it knows.
    pub verification: Option<Verification>,
    /// What the other machines held when it last heard them.
    pub last_held: BTreeMap<Id, Holding>,
    /// What it is waiting for, in sentences.
    pub problems: Vec<String>,
    /// Orders its copy of the group's users among those of other machines.
    pub users_stamp: Vec<u64>,
    /// That copy, in a reply to a machine with an older one.
    pub users: Option<Vec<User>>,
    /// Neither a master nor most machines confirm its copy, so only a member's login may change anything here.
    pub doubts_logins: bool,
    /// What should change in its options, in sentences.
    pub advice: Vec<String>,
    /// Present while it watches a server that the group moves in from.
    pub moving: Option<crate::moving::progress::Progress>,
    /// In a reply, its clock in Unix milliseconds.
    pub clock: Option<u64>,
}

/// A machine's part in a founding.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Offer {
    /// The name that it is configured with.
    pub name: String,
    /// Its `--peers`, for messages.
    pub peers: String,
    /// The machines of that list, once all have answered that they are empty.
    pub view: Vec<Id>,
    /// The founder that it has accepted.
    pub founder: Option<Id>,
    /// Its directory holds another server's data.
    pub has_data: bool,
    /// Its `--shards`, and what goes with that.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sharding: Option<Sharding>,
    /// What it has found at its `--from`. Releases before 0.3.0 do not tell.
    pub found: Option<crate::origin::Found>,
    /// It is about to found a group alone.
    pub is_alone: bool,
}

/// What a machine's data node and sentinel report.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Health {
    /// The data node's run ID; empty before it starts.
    pub run_id: String,
    /// It is loading its data.
    pub is_loading: bool,
    /// It follows no master.
    pub is_master: bool,
    /// It follows one, and the link is up.
    pub is_linked: bool,
    /// It is in sync mode.
    pub is_sync: bool,
    /// It is in the in-sync set.
    pub is_member: bool,
    /// The record lists this machine's sentinel as a voter.
    pub is_seated: bool,
    /// The group has a single voter, and this machine counts without a vote.
    pub needs_no_seat: bool,
    /// The number of voters in the data node's record.
    pub voters: u64,
    /// The server that the group moves in from, while this machine's router leads there.
    pub source: Option<(String, u16)>,
    /// It has that server's data.
    pub follows_source: bool,
    /// The data node holds a sync record.
    pub has_record: bool,
    /// The sentinel holds one.
    pub has_voted: bool,
    /// The size of the in-sync set.
    pub copies: u64,
    /// The data node's values of [`RECORD_SETTINGS`].
    pub settings: Vec<String>,
    /// The replication offset.
    pub offset: u64,
    /// Why the data node does not serve or count.
    pub trouble: membership::Trouble,
    /// The data node that the sentinel takes for the master, unless it is down.
    pub master: Option<(String, u16)>,
    /// While the group has guests: the run IDs of the servers that the sentinel hears.
    pub seen: Vec<String>,
    /// The fewest copies with which writes are accepted.
    pub min_copies: u64,
    /// The number of keys. Releases that compute no digests do not tell it.
    pub keys: Option<u64>,
    /// The data node's latest digest, with its round.
    pub digest: Option<(u64, Finding)>,
    /// The paths of what it has set aside.
    pub set_aside: Vec<String>,
    /// Present with `--shards`, once the data node runs.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub shards: Option<Box<Report>>,
    /// `None` from 0.2.0.
    pub vitals: Option<Vitals>,
}

/// How much data a machine has.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(default)]
pub struct Holding {
    /// How old this is, in seconds.
    pub age: u64,
    /// See [`Health::keys`].
    pub keys: Option<u64>,
    /// The replication offset.
    pub offset: u64,
}

impl Health {
    /// `None` until the data is loaded.
    pub fn holding(&self) -> Option<Holding> {
        let is_loaded = !self.run_id.is_empty() && !self.is_loading;
        is_loaded.then_some(Holding { age: 0, keys: self.keys, offset: self.offset })
    }

    /// Whether its vote must be seated before it counts.
    pub fn awaits_seat(&self) -> bool {
        !self.is_seated && !self.needs_no_seat
    }

    /// Whether the group could lose another machine thanks to this one.
    pub fn is_copy(&self) -> bool {
        let is_current = (self.is_master || self.is_linked) && !self.is_loading;
        is_current && (!self.is_sync || (self.is_member && !self.awaits_seat()))
    }

    /// Whether it routes for a group with shards, and is in none of them.
    pub fn is_spare(&self) -> bool {
        self.shards.as_ref().is_some_and(|it| it.shard.is_none() && it.has_routes)
    }

    /// What keeps it from counting as a copy.
    pub fn why_no_copy(&self) -> Option<&str> {
        Some(match () {
            () if self.is_copy() || self.follows_source || self.is_spare() => return None,
            () if self.shards.is_some()
                && self.is_master
                && self.trouble.reason == Reason::None =>
            {
                "waiting for a shard to form"
            }
            () if self.run_id.is_empty() => "starting",
            () if self.is_loading => "loading",
            () if self.source.is_some() => "not in step with the source",
            () if self.is_sync && self.awaits_seat() => "its vote is not seated yet",
            () if self.trouble.reason == Reason::None => "no link to the master",
            () => self.trouble.reason.as_str(),
        })
    }

    /// Whether this is the master, and it accepts writes.
    pub fn is_serving(&self) -> bool {
        let is_named = self.is_sync || self.master.is_some();
        self.is_master && self.is_copy() && self.trouble.reason == Reason::None && is_named
    }

    /// Why the group may be blocked for good, and the commands that end it.
    pub fn advice(&self) -> Option<String> {
        let membership::Trouble { reason, detail, remedy } = &self.trouble;
        let remedy = match reason {
            Reason::None | Reason::CatchingUp | Reason::NotAppointed => return None,
            Reason::TooFewCopies => {
                "Start the missing machines. If most machines run, `redoubt group set sync-min-copies 1` accepts fewer copies. If \
                 most are lost, make sure that they stay down, and run `redoubt group accept-loss` with --dir."
            }
            Reason::NoVoterMajority | Reason::MissingMember => {
                "Start the missing machines with their directories. If those are lost, make sure that the machines stay down, and \
                 run `redoubt group accept-loss` with --dir."
            }
            Reason::TooFewVoters | Reason::NoRecord => {
                "Start the missing machines; `redoubt group status` lists them."
            }
            _ => remedy,
        };
        Some(format!("{reason}: {detail} {remedy}"))
    }
}

/// One of the group's users, as far as the Sentinel port needs it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct User {
    /// Its name.
    pub name: String,
    /// The hashes of its passwords.
    pub hashes: Vec<String>,
    /// Any password will do.
    pub is_open: bool,
    /// It may change users.
    pub is_admin: bool,
}

impl Card {
    /// Reads a reply.
    pub fn parse(text: &[u8]) -> Result<Card, String> {
        let card: Card = membership::decode(text)?;
        card.check().map(|()| card)
    }

    fn check(&self) -> Result<(), String> {
        let is_valid = self.me.is_valid()
            && self.health.shards.as_ref().is_none_or(|it| it.is_valid(self.me.id))
            && self.roster.as_ref().is_none_or(Roster::is_valid)
            && self.health.master.as_ref().is_none_or(|(host, _)| roster::is_host(host))
            && self.users.iter().flatten().flat_map(|it| &it.hashes).all(|it| roster::is_hash(it));
        if is_valid { Ok(()) } else { Err("it has an invalid name, address or hash".into()) }
    }
}

impl Request {
    /// The request that carries a card.
    pub fn exchange(card: &Card) -> Request {
        let kind = if card.me.place.is_some() { Request::ShardExchange } else { Request::Exchange };
        kind(Box::new(card.clone()))
    }

    /// Reads the argument.
    pub fn parse(text: &[u8]) -> Result<Request, String> {
        let request = match membership::decode(text)? {
            Request::ShardExchange(card) => Request::Exchange(card),
            request => request,
        };
        match &request {
            Request::Exchange(card) | Request::ShardExchange(card) => card.check()?,
            Request::Amend(sharding) if !sharding.is_valid() => {
                return Err("it has an invalid number of shards or databases".into());
            }
            Request::Amend(_) | Request::Order(_) => {}
            Request::Set(name, value) => {
                if !RECORD_SETTINGS.contains(&name.as_str()) {
                    return Err(format!("only {} can be set", RECORD_SETTINGS.join(" and ")));
                }
                let words = [name.as_bytes(), value.as_bytes()];
                let prepared = config::Config::default().prepare_set(&words, Default::default());
                prepared.map_err(|error| error.to_string().replacen("ERR ", "", 1))?;
            }
            Request::Status
            | Request::ConfirmLoss(_)
            | Request::Verify(_)
            | Request::Cutover(_)
            | Request::Remove(_)
            | Request::Rotate(_) => {}
        }
        Ok(request)
    }
}
