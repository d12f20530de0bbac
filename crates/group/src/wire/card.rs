//! The argument and the reply of SENTINEL GROUP, as JSON. Both carry whole states, so they may be lost or repeated.

use super::{
    CardConstants, Code, Found, Health, Holding, Id, Loss, Machine, Order, Progress,
    RECORD_SETTINGS, Roster, Rotation, Sharding, Verification, is_hash, is_login_name, login_name,
};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// Why a password may change nothing; see [`Card::doubts_logins`].
pub const LOGIN_IN_DOUBT: &str = "Most machines do not answer, so the password may have been revoked. Run the command on a machine, \
     with --dir instead of --host.";

/// What a machine with a password says in a group without one.
pub const NO_PASSWORD: &str = "The group has no password, and its users outrank REDOUBT_PASSWORD. To set one, run \
     `redoubt group password` with --dir on a machine.";

/// Why a machine without [`Machine::has_module_types`] is refused. Its subject goes before it.
pub const OLDER_RELEASE: &str = "runs a release older than 0.5.0, which cannot run beside this one. Stop all machines that run it, \
     and start them with this release";

/// Something that only one machine knows, for the verdict.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Remark {
    /// Its kind.
    pub code: Code,
    /// The cause and the remedy.
    pub text: String,
}

/// What a machine or an operator asks. The reply is always the callee's [`Card`], from before the request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Request {
    /// Nothing but the card.
    Status,
    /// Here is another machine's card.
    Exchange(Box<Card>),
    /// The same from a machine with shards. Release 0.5.0 sends and expects it.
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
    /// Begin to give up the source, with this ticket and this machine as the first master.
    /// It has no effect unless the machine hears as many machines as the operator, whose number follows.
    TakeOver(u64, usize),
    /// Stop warning of this possible loss.
    ConfirmLoss(Loss),
    /// Found a group without data, whatever the archive holds.
    StartEmpty,
    /// Ask the master to wait for this machine of the standby site for a while, so that it can take over.
    PrepareSwitch,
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
    /// Present while it watches a server that the group moves in from.
    pub moving: Option<Progress>,
    /// In a reply, its clock in Unix milliseconds.
    pub clock: Option<u64>,
    /// What only this machine knows.
    pub remarks: Vec<Remark>,
    /// What its own verdict says. `None` until it is a member.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub summary: Option<Summary>,
    /// See [`CardConstants`].
    #[serde(flatten, skip_deserializing)]
    pub constants: CardConstants,
}

/// Enough of a verdict to tell whether it is out of date.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Summary {
    /// The masters that accept writes.
    pub masters: BTreeSet<Id>,
    /// The number of findings that are failures.
    pub failures: usize,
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
    /// What it has found at its `--from`.
    #[serde(deserialize_with = "super::or_default")]
    pub found: Found,
    /// It is about to found a group alone.
    pub is_alone: bool,
    /// An operator has allowed a group without data beside a backup.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub starts_empty: bool,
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

impl User {
    /// Whether it gives all rights to a client that has not logged in.
    pub fn is_open_default(&self) -> bool {
        self.name == "default" && self.is_open && self.is_admin
    }
}

impl Card {
    /// Reads a reply.
    pub fn parse(text: &[u8]) -> Result<Card, String> {
        let card: Card = membership::decode(text)?;
        card.check().map(|()| card)
    }

    /// Refuses a request that this machine must not take from `user`. The error is the reply.
    pub fn admits(&self, user: &[u8], request: &Request) -> Result<(), String> {
        let mut replaced = self.roster.iter().flat_map(Roster::replaced_machines);
        let replaced = replaced.find(|it| login_name(it.id).as_bytes() == user).map(|it| it.id);
        let caller = if let Request::Exchange(asker) = request { Some(asker.me.id) } else { None };
        match request {
            _ if replaced.is_some() && replaced != caller => Err(
                "NOPERM That machine was replaced, so its login serves only to rejoin.".into(),
            ),
            Request::Status => Ok(()),
            _ if self.doubts_logins && !is_login_name(user) => {
                Err(format!("TRYAGAIN {LOGIN_IN_DOUBT}"))
            }
            Request::Exchange(asker) if !asker.me.has_module_types => {
                Err(format!("ERR The calling machine {OLDER_RELEASE}."))
            }
            Request::Exchange(asker)
                if !asker.me.gives_proofs && self.roster.as_ref().is_some_and(|it| it.needs_proofs) =>
            {
                Err("ERR Every machine of this group has been upgraded, so the calling machine must be upgraded too.".into())
            }
            _ => Ok(()),
        }
    }

    /// Adds a remark.
    pub fn add_remark(&mut self, code: Code, text: String) {
        self.remarks.push(Remark { code, text });
    }

    fn check(&self) -> Result<(), String> {
        let is_valid = self.me.is_valid()
            && self.health.shards.as_ref().is_none_or(|it| it.is_valid(self.me.id))
            && self.roster.as_ref().is_none_or(Roster::is_valid)
            && self.health.master.as_ref().is_none_or(|(host, _)| stdx::is_host(host))
            && self.users.iter().flatten().flat_map(|it| &it.hashes).all(|it| is_hash(it));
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
            Request::Set(name, _) => {
                if !RECORD_SETTINGS.contains(&name.as_str()) {
                    return Err(format!("only {} can be set", RECORD_SETTINGS.join(" and ")));
                }
            }
            Request::Status
            | Request::ConfirmLoss(_)
            | Request::StartEmpty
            | Request::PrepareSwitch
            | Request::Verify(_)
            | Request::Cutover(_)
            | Request::TakeOver(..)
            | Request::Remove(_)
            | Request::Rotate(_) => {}
        }
        Ok(request)
    }
}
