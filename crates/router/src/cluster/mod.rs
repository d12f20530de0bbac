//! Makes a cluster look like one server: turns a command into parts for single nodes, and their replies into one.
//!
//! Parts are addressed by slot, never by node, so that they follow a failover while they wait.
//! `docs/internals/databases.md` describes what the nodes do for the router's databases.

pub mod admin;
mod coverage;
mod global;
pub mod guard;
mod hot_keys;
mod info;
mod merge;
mod scan;
mod sweep;
pub mod transaction;

pub use merge::{Merge, Merged};

use crate::command::{Command, Kind};
use crate::frame;
use commands::numbered::{KeyNames, name_positions, to_stored};
use keyspace::Database;
use resp::{Args, Protocol};
use std::collections::BTreeMap;
use stdx::key_hash_slot;
use topology::Topology;

pub const CROSSSLOT: &str = "CROSSSLOT Keys in request don't hash to the same slot";
/// The same for a write that the operator can allow the router to split.
const NOT_SPLIT: &str = "CROSSSLOT Keys in request don't hash to the same slot. Use a hash tag or a numbered database, \
    or start the router with --split-transactions if such writes need not be atomic";
pub const SKIPPED: &[u8] = b"-SKIPPED\r\n";
const STORED_NAME: &str = "ERR This key name is reserved for another database. SELECT that database, and leave out the prefix";
const SYNTAX: &str = "ERR syntax error";
/// The reply to a part that [needs its node's help](Part::needs_help) and does not get it.
pub const UNCONFINED: &str = "ERR Only a Redoubt node can keep this command inside the selected database. \
    For functions that declare all their keys, the router has --allow-unconfined-scripts";

/// Whether database 0 may be used in the way that this router keeps it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Layout {
    /// The nodes have not been asked yet.
    Unknown,
    Agreed,
    /// With the reason.
    Refused(String),
}

/// What routing depends on, besides the command.
#[derive(Clone, Copy)]
pub struct Scope<'a> {
    pub topology: &'a Topology,
    pub database: Database,
    pub databases: u16,
    pub protocol: Protocol,
    pub allows_unconfined_scripts: bool,
    /// A write with keys in several slots may be split, although it is then not atomic.
    pub splits_writes: bool,
    /// The nodes are those of `redoubt node --shards`.
    pub has_shards: bool,
    /// How often the owners of slots have changed.
    pub owner_changes: u64,
}

/// Commands for one node.
pub struct Part {
    /// `None` if any node will do.
    pub slot: Option<u16>,
    pub bytes: Vec<u8>,
    /// How many frames answer it.
    pub replies: usize,
    /// Only a node that knows the router's databases may get it, unless a [`guard`] can stand in.
    pub needs_help: bool,
    /// Only other servers are asked. For a node that knows the router's databases, the reply is an empty list.
    pub is_correction: bool,
    /// With `--spread`, the command does without this shard if it is not serving. The part's reply is then [`SKIPPED`].
    pub is_optional: bool,
    /// It is the router's own command, for which a Redoubt node neither needs the client's permission nor blames the client.
    pub is_own: bool,
}

impl Part {
    pub fn new<T: AsRef<[u8]>>(slot: Option<u16>, words: impl IntoIterator<Item = T>) -> Part {
        Part {
            slot,
            bytes: frame::command(words),
            replies: 1,
            needs_help: false,
            is_correction: false,
            is_optional: false,
            is_own: false,
        }
    }

    /// A command for a pinned database, with stored names.
    fn pinned(database: Database, command: &Command, args: &Args<'_>, needs_help: bool) -> Part {
        let stored = to_stored(database, &command.spec, args);
        Part { needs_help, ..Part::new(database.slot(), stored.as_args().iter()) }
    }
}

/// At least one part, and how to merge the replies.
pub struct Plan {
    pub parts: Vec<Part>,
    pub merge: Merge,
}

impl From<Part> for Plan {
    fn from(part: Part) -> Plan {
        Plan { parts: vec![part], merge: Merge::First }
    }
}

pub enum Route {
    /// The request goes to the owner of this slot, or to any node, and its reply needs no change.
    Unchanged(Option<u16>),
    /// The same with stored key names.
    Renamed(Part, KeyNames),
    FanOut(Plan),
}

/// Refuses what no node of a cluster should get.
pub fn check(database: Database, command: &Command, args: &Args<'_>) -> Result<(), String> {
    let spec = &command.spec;
    if !spec.arity_fits(args.len()) || (spec.name == "mset" && args.len().is_multiple_of(2)) {
        return Err(format!("ERR wrong number of arguments for '{}' command", spec.name));
    }
    if database == Database::Spread && names_stored_key(command, args) {
        return Err(STORED_NAME.into());
    }
    let refused = match spec.name {
        "cluster" | "asking" | "readonly" | "readwrite" => {
            return Err("ERR This instance has cluster support disabled".into());
        }
        _ if command.kind == Kind::Unknown && database != Database::Spread => {
            let name = String::from_utf8_lossy(&args[0][..args[0].len().min(128)]);
            return Err(format!("ERR unknown command '{name}': the router cannot find its keys"));
        }
        "copy" if (3..args.len()).any(|at| args.is(at, "db")) => "COPY with DB".into(),
        _ if database == Database::Spread && spec.reaches_everywhere(args) => {
            "SORT with a BY or GET pattern".into()
        }
        _ if global::is_shared_change(command, args) => return Ok(()),
        name if matches!(command.kind, Kind::Admin | Kind::Tunnel) => {
            format!("This {} command", name.to_uppercase().replace('|', " "))
        }
        _ => return Ok(()),
    };
    Err(unsupported(&refused))
}

/// Whether a key or pattern is the stored name of a key in a pinned database. Any argument of an unknown command may be a key.
#[inline]
fn names_stored_key(command: &Command, args: &Args<'_>) -> bool {
    let is_stored = |name: &[u8]| Database::Spread.visible(name).is_none();
    let positions = || name_positions(&command.spec, args).into_iter();
    args.iter().any(is_stored)
        && (command.kind == Kind::Unknown
            || positions().filter_map(|at| args.get(at)).any(is_stored))
}

/// The plan for a command that [counts clients](Command::counts_clients), unless [`route`] makes it.
pub fn count(scope: Scope<'_>, command: &'static Command, args: &Args<'_>) -> Option<Plan> {
    if !command.counts_clients() || scope.topology.masters().is_empty() {
        return None;
    }
    if !scope.has_shards {
        // Each master of a plain cluster has its own client IDs, so a filter by ID is for the master that has told the client's.
        let lists_all =
            command.spec.name == "client|list" && !(2..args.len()).any(|at| args.is(at, "id"));
        let parts = || global::to_live(scope, &Vec::from_iter(args.iter()));
        return lists_all.then(|| Plan { parts: parts(), merge: Merge::Connections });
    }
    let Plan { parts, merge } = match command.kind {
        Kind::Global => global::plan(scope, command, args).ok()?,
        _ => admin::plan(scope, command, args)?,
    };
    let (merge, owner_changes, args) = (Box::new(merge), scope.owner_changes, args.to_owned_args());
    Some(Plan { parts, merge: Merge::Recount { merge, owner_changes, command, args } })
}

pub fn unsupported(what: &str) -> String {
    format!("ERR {what} is not supported by the router on a cluster")
}

/// Routes a command that has passed [`check`]. The error is the client's reply.
pub fn route(scope: Scope<'_>, command: &Command, args: &Args<'_>) -> Result<Route, String> {
    let (spec, database) = (&command.spec, scope.database);
    let is_pinned = database != Database::Spread;
    match command.kind {
        Kind::Global => return global::plan(scope, command, args).map(Route::FanOut),
        Kind::Admin => return Ok(Route::FanOut(global::shared_change(scope, command, args))),
        // Most module commands start with a key, and MOVED corrects a wrong guess.
        Kind::Unknown => return Ok(Route::Unchanged(args.get(1).map(key_hash_slot))),
        Kind::Script if is_pinned => {
            // An unconfined script sees stored names, and may return them.
            let is_confined = !scope.allows_unconfined_scripts;
            let names = if is_confined { KeyNames::None } else { KeyNames::Anywhere };
            return Ok(Route::Renamed(Part::pinned(database, command, args, is_confined), names));
        }
        // One ring orders a database's messages. Slot 0 never moves.
        _ if scope.has_shards && command.publishes() => {
            return Ok(Route::Unchanged(database.slot().or(Some(0))));
        }
        _ if spec.name == "spublish" => return Ok(Route::Unchanged(Some(key_hash_slot(&args[1])))),
        _ if is_pinned && !spec.keys.is_empty() => {
            let part = Part::pinned(database, command, args, false);
            return Ok(Route::Renamed(part, KeyNames::of(spec)));
        }
        _ => {}
    }
    let keys = commands::keys_of(spec, args);
    let mut slots = keys.iter().flatten().map(|&(at, _)| key_hash_slot(&args[at]));
    let first = slots.next();
    if slots.all(|slot| Some(slot) == first) {
        return Ok(Route::Unchanged(first));
    }
    let (parts, positions) =
        split(args, if spec.name == "mset" { 2 } else { 1 }, usize::from(spec.name == "json.mget"));
    let merge = match spec.name {
        "mget" | "json.mget" => Merge::Values(positions),
        "mset" => Merge::First,
        "del" | "unlink" | "exists" | "touch" => Merge::Sum,
        _ => return Err(CROSSSLOT.into()),
    };
    if command.is_write() && !scope.splits_writes {
        return Err(NOT_SPLIT.into());
    }
    Ok(Route::FanOut(Plan { parts, merge }))
}

/// Splits a command whose arguments are groups of `step`, each starting with a key. Every part ends with its last `shared` arguments.
/// Also returns the groups in each part.
pub fn split(args: &Args<'_>, step: usize, shared: usize) -> (Vec<Part>, Vec<Vec<usize>>) {
    let mut by_slot = BTreeMap::<u16, Vec<usize>>::new();
    for group in 0..(args.len() - 1 - shared) / step {
        by_slot.entry(key_hash_slot(&args[1 + group * step])).or_default().push(group);
    }
    let part = |(slot, groups): (u16, Vec<usize>)| {
        let words = groups.iter().flat_map(|group| args.tail(1 + group * step).iter().take(step));
        (
            Part::new(
                Some(slot),
                args.iter().take(1).chain(words).chain(args.iter().skip(args.len() - shared)),
            ),
            groups,
        )
    };
    by_slot.into_iter().map(part).unzip()
}

/// The keys of encoded commands.
pub fn keys_in(bytes: &[u8]) -> Vec<Vec<u8>> {
    let mut keys = Vec::new();
    for command in frame::frames(bytes) {
        let words: Vec<_> = frame::elements(command).filter_map(frame::string).collect();
        let owned = resp::OwnedArgs::from_parts(&words);
        let command = crate::command::find(&owned.as_args());
        if command.kind == Kind::Unknown {
            keys.extend(words[1..].iter().map(|word| word.to_vec()));
        } else if let Some(found) = commands::keys_of(&command.spec, &owned.as_args()) {
            keys.extend(found.iter().map(|&(at, _)| words[at].to_vec()));
        }
    }
    keys
}
