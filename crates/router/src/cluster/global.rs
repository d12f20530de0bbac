//! Commands about a whole database or every node: KEYS, DBSIZE, FLUSHDB, RANDOMKEY, INFO, and those that manage scripts.

use super::merge::Merge;
use super::scan::{PAGE, Purpose, Scan};
use super::sweep::{Goal, Sweeper};
use super::{Part, Plan, SYNTAX, Scope, coverage, info};
use crate::command::Command;
use commands::numbered::KeyNames;
use keyspace::Database;
use resp::Args;
use std::collections::{BTreeMap, BTreeSet};

/// One slot of each master that holds keys of the selected database.
pub fn shards(scope: Scope<'_>) -> Vec<u16> {
    match scope.database.slot() {
        Some(slot) => vec![slot],
        None => scope.topology.masters().iter().map(|master| master.0).collect(),
    }
}

pub fn to_each<T: AsRef<[u8]>>(scope: Scope<'_>, words: &[T]) -> Vec<Part> {
    shards(scope).into_iter().map(|slot| Part::new(Some(slot), words)).collect()
}

/// To each master that is not reported down, that of the selected database first.
pub fn to_live(scope: Scope<'_>, words: &[&[u8]]) -> Vec<Part> {
    let topology = scope.topology;
    let own = scope.database.slot().and_then(|slot| topology.owner(slot));
    let mut live: Vec<_> = topology.masters().iter().filter(|it| !topology.is_down(it.1)).collect();
    live.sort_by_key(|master| Some(master.1) != own);
    let parts: Vec<_> = live.into_iter().map(|master| Part::new(Some(master.0), words)).collect();
    if parts.is_empty() { vec![Part::new(None, words)] } else { parts }
}

fn keys_in_slot(slot: u16, count: &str) -> Part {
    Part::new(Some(slot), ["CLUSTER", "GETKEYSINSLOT", &slot.to_string(), count])
}

pub fn plan(scope: Scope<'_>, command: &Command, args: &Args<'_>) -> Result<Plan, String> {
    let (words, database): (Vec<_>, _) = (args.iter().collect(), scope.database);
    let (name, is_pinned) = (command.spec.name, database != Database::Spread);
    let everywhere = || to_each(Scope { database: Database::Spread, ..scope }, &words);
    let (mut parts, merge) = match name {
        "info" if info::adds_up(args) => {
            let parts = to_live(scope, &words);
            let missing = scope.topology.masters().len().saturating_sub(parts.len());
            (parts, Merge::Info { missing })
        }
        "info" => (vec![Part::new(None, &words)], Merge::Info { missing: 0 }),
        "keys" if is_pinned => {
            let parts = vec![Part::pinned(database, command, args, false)];
            let plan = Plan { parts, merge: Merge::Strip(KeyNames::Shallow) };
            return Ok(coverage::of_walk(scope, plan));
        }
        "keys" => return Ok(Sweeper::plan(scope, Goal::Keys { pattern: args[1].to_vec() })),
        "scan" => {
            let cursor =
                commands::args::cursor(&args[1]).map_err(|error| error.text().to_owned())?;
            return Ok(Scan::plan(scope, Purpose::Client, cursor, &words[2..]));
        }
        "flushdb" if args.len() > 1 + usize::from(args.is(1, "sync") || args.is(1, "async")) => {
            return Err(SYNTAX.into());
        }
        "dbsize" | "randomkey" | "flushdb" if is_pinned => {
            (vec![Part::pinned(database, command, args, true)], Merge::Confined(name))
        }
        "dbsize" => return Ok(Sweeper::plan(scope, Goal::Size)),
        "randomkey" | "flushdb" => return Ok(without_help(scope, name)),
        "flushall" => {
            return Ok(coverage::of_flush(
                scope,
                Plan { parts: everywhere(), merge: Merge::First },
            ));
        }
        "script|kill" | "function|kill" => (to_live(scope, &words), Merge::Kill),
        // The shards share their functions, and one master answers once all have the change.
        // A node takes a repeated change for done, so that a replay succeeds. So it is asked first whether the client repeats one.
        "function|load" | "function|delete" | "function|restore" if scope.has_shards => {
            let change = to_live(scope, &words).swap_remove(0);
            let check = [&b"ROUTER"[..], b"CHECK"].into_iter().chain(args.iter());
            (vec![Part::new(change.slot, check)], Merge::IfChecked(change))
        }
        _ if scope.has_shards && name.starts_with("function|") => {
            (vec![to_live(scope, &words).swap_remove(0)], Merge::First)
        }
        "script|exists" => {
            // On other servers the router needs the source too.
            let needs_help = is_pinned && !scope.allows_unconfined_scripts;
            (everywhere().into_iter().map(|part| Part { needs_help, ..part }).collect(), Merge::Min)
        }
        "pubsub|channels" | "pubsub|shardchannels" => (everywhere(), Merge::Union),
        "pubsub|shardnumsub" if scope.has_shards && words.len() > 2 => {
            return Ok(count_at_owners(scope, &words));
        }
        "pubsub|numpat" | "pubsub|numsub" | "pubsub|shardnumsub" => (everywhere(), Merge::Sum),
        _ => (everywhere(), Merge::First),
    };
    // Queue workers send these when they start, and need only their own shard. A later link loads the scripts that it lacks.
    if matches!(name, "info" | "script|load" | "script|exists") {
        let owner = |slot: Option<u16>| scope.topology.owner(slot?);
        parts.sort_by_key(|part| owner(part.slot) != owner(database.slot()));
        parts.iter_mut().skip(1).for_each(|part| part.is_optional = true);
    }
    Ok(Plan { parts, merge })
}

/// PUBSUB SHARDNUMSUB. A sum would count subscribers twice if they move between the answers of their former and their new shard.
fn count_at_owners(scope: Scope<'_>, words: &[&[u8]]) -> Plan {
    let (command, channels) = words.split_at(2);
    let mut shards = BTreeMap::new();
    for (at, channel) in channels.iter().enumerate() {
        let slot = stdx::key_hash_slot(channel);
        let (_, words, positions) = shards
            .entry(scope.topology.owner(slot))
            .or_insert_with(|| (slot, command.to_vec(), Vec::new()));
        words.push(channel);
        positions.extend([2 * at, 2 * at + 1]);
    }
    let part = |(slot, words, positions)| (Part::new(Some(slot), words), positions);
    let (parts, positions) = shards.into_values().map(part).unzip();
    Plan { parts, merge: Merge::Values(positions) }
}

/// Whether a cluster with `group-settings yes` applies this command on every node.
pub fn is_shared_change(command: &Command, args: &Args<'_>) -> bool {
    match command.spec.name {
        "acl" => args.is(1, "setuser") || args.is(1, "deluser"),
        name => name == "config" && args.is(1, "set"),
    }
}

/// Asks one master whether it has that directive, and then sends it the command.
pub fn shared_change(scope: Scope<'_>, command: &Command, args: &Args<'_>) -> Plan {
    let probe = to_live(scope, &[b"INFO", b"replication"]).swap_remove(0);
    let refusal = super::unsupported(&format!("This {} command", command.spec.name.to_uppercase()));
    let merge = Merge::IfShared(Part::new(probe.slot, args.iter()), refusal);
    Plan { parts: vec![probe], merge }
}

/// DBSIZE, RANDOMKEY or FLUSHDB by commands that any server has.
pub fn without_help(scope: Scope<'_>, name: &str) -> Plan {
    let (mut parts, database) = (to_each(scope, &[name]), scope.database);
    match name {
        "dbsize" => {
            // A pinned database shares its slot with keys of the spread one, so only names tell them apart.
            let slots: BTreeSet<_> = match database.slot() {
                Some(slot) => [slot].into(),
                None => (1..scope.databases).filter_map(|it| Database::Pinned(it).slot()).collect(),
            };
            let is_correction = database == Database::Spread;
            let names = |slot| Part { is_correction, ..keys_in_slot(slot, "2147483647") };
            parts.extend(slots.into_iter().map(names));
            coverage::of_walk(scope, Plan { parts, merge: Merge::Size })
        }
        "randomkey" => {
            parts.extend(database.slot().map(|slot| keys_in_slot(slot, PAGE)));
            Plan { parts, merge: Merge::RandomKey }
        }
        // A real FLUSHDB would empty all databases.
        _ => {
            Plan { parts: to_each(scope, &commands::numbered::FLUSH_PROBE), merge: Merge::MayFlush }
        }
    }
}
