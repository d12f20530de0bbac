//! Makes a cluster look like one server: turns a command into parts for single nodes, and their replies into one.
//!
//! Parts are addressed by slot, never by node, so that they follow a failover while they wait.

pub mod database;
mod global;
mod merge;
pub mod transaction;

pub use merge::{Merge, Merged};

use crate::command::{Command, Kind};
use crate::frame;
use database::{Database, KeyNames};
use resp::{Args, Protocol};
use std::collections::BTreeMap;
use stdx::key_hash_slot;
use topology::Topology;

pub const CROSSSLOT: &str = "CROSSSLOT Keys in request don't hash to the same slot";
const SYNTAX: &str = "ERR syntax error";

/// What routing depends on, besides the command.
#[derive(Clone, Copy)]
pub struct Scope<'a> {
    pub topology: &'a Topology,
    pub database: Database,
    pub databases: u16,
    pub protocol: Protocol,
}

/// Commands for one node.
pub struct Part {
    /// `None` if any node will do.
    pub slot: Option<u16>,
    pub bytes: Vec<u8>,
    /// How many frames answer it.
    pub replies: usize,
}

impl Part {
    pub fn new<T: AsRef<[u8]>>(slot: Option<u16>, words: impl IntoIterator<Item = T>) -> Part {
        Part { slot, bytes: frame::command(words), replies: 1 }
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
pub fn check(command: &Command, args: &Args<'_>) -> Result<(), String> {
    let spec = &command.spec;
    if !spec.arity_fits(args.len()) || (spec.name == "mset" && args.len().is_multiple_of(2)) {
        return Err(format!("ERR wrong number of arguments for '{}' command", spec.name));
    }
    let refused = match spec.name {
        "cluster" | "asking" | "readonly" | "readwrite" => {
            return Err("ERR This instance has cluster support disabled".into());
        }
        "copy" if (3..args.len()).any(|at| args.is(at, "db")) => "COPY with DB".into(),
        _ if spec.reaches_everywhere(args) => "SORT with a BY or GET pattern".into(),
        name if matches!(command.kind, Kind::Admin | Kind::Tunnel) => {
            format!("This {} command", name.to_uppercase().replace('|', " "))
        }
        _ => return Ok(()),
    };
    Err(unsupported(&refused))
}

pub fn unsupported(what: &str) -> String {
    format!("ERR {what} is not supported by the router on a cluster")
}

/// Routes a command that has passed [`check`]. The error is the client's reply.
pub fn route(scope: Scope<'_>, command: &Command, args: &Args<'_>) -> Result<Route, String> {
    let (spec, home) = (&command.spec, scope.database.slot());
    match command.kind {
        Kind::Global => return global::plan(scope, spec.name, args).map(Route::FanOut),
        Kind::Unknown if home.is_some() => {
            let name = String::from_utf8_lossy(&args[0][..args[0].len().min(128)]);
            return Err(format!("ERR unknown command '{name}': the router cannot find its keys"));
        }
        // Most module commands start with a key, and MOVED corrects a wrong guess.
        Kind::Unknown => return Ok(Route::Unchanged(args.get(1).map(key_hash_slot))),
        _ if spec.name == "spublish" => return Ok(Route::Unchanged(Some(key_hash_slot(&args[1])))),
        _ => {}
    }
    let keys = commands::keys_of(spec, args);
    if home.is_some() {
        let mut words: Vec<_> = args.iter().map(std::borrow::Cow::from).collect();
        for (at, _) in keys.ok_or(SYNTAX)? {
            words[at] = scope.database.stored(&args[at]).into();
        }
        return Ok(match command.kind {
            Kind::Script => Route::Renamed(Part::new(home, words), KeyNames::Anywhere),
            _ if spec.keys.is_empty() => Route::Unchanged(None),
            _ => Route::Renamed(Part::new(home, words), KeyNames::of(spec)),
        });
    }
    let mut slots = keys.iter().flatten().map(|&(at, _)| key_hash_slot(&args[at]));
    let first = slots.next();
    if slots.all(|slot| Some(slot) == first) {
        return Ok(Route::Unchanged(first));
    }
    let (parts, positions) = split(args, if spec.name == "mset" { 2 } else { 1 });
    let merge = match spec.name {
        "mget" => Merge::Values(positions),
        "mset" => Merge::First,
        "del" | "unlink" | "exists" | "touch" => Merge::Sum,
        _ => return Err(CROSSSLOT.into()),
    };
    Ok(Route::FanOut(Plan { parts, merge }))
}

/// Splits a command whose arguments are groups of `step`, each starting with a key. Also returns the groups in each part.
pub fn split(args: &Args<'_>, step: usize) -> (Vec<Part>, Vec<Vec<usize>>) {
    let mut by_slot = BTreeMap::<u16, Vec<usize>>::new();
    for group in 0..(args.len() - 1) / step {
        by_slot.entry(key_hash_slot(&args[1 + group * step])).or_default().push(group);
    }
    let part = |(slot, groups): (u16, Vec<usize>)| {
        let words = groups.iter().flat_map(|group| args.tail(1 + group * step).iter().take(step));
        (Part::new(Some(slot), args.iter().take(1).chain(words)), groups)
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
