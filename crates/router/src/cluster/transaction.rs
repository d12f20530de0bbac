//! Transactions on a cluster. The router queues the commands itself, since their node is known only at EXEC.

use super::merge::{Merge, Merged, fold, map_texts, partial};
use super::{CROSSSLOT, NOT_SPLIT, Part, Plan, Route, Scope, global, info, route, unsupported};
use crate::command::{Command, Kind};
use crate::frame;
use commands::numbered::{KeyNames, is_about_database};
use keyspace::Database;
use resp::{Args, OwnedArgs};
use std::collections::{BTreeMap, BTreeSet};

/// What `--split-transactions` may split: SET, DEL and EXPIRE in all their spellings.
const SPLITTABLE: &str = "set setex psetex setnx getset mset msetex msetnx del unlink getdel delex delifeq \
    expire pexpire expireat pexpireat persist getex";

/// Where the results of one queued command are.
pub struct Placement {
    /// Indices of the plan's parts; the result is the next one of each.
    parts: Vec<usize>,
    names: KeyNames,
    /// For INFO, the same question to the other shards, and the number of those that are down.
    info: Option<(Vec<Part>, usize)>,
}

/// Refuses a command that cannot be part of a transaction.
pub fn check(scope: Scope<'_>, command: &Command) -> Result<(), String> {
    match command.kind {
        Kind::Global | Kind::Wait
            if scope.has_shards && topology::sharded::may_be_queued(command.spec.name) =>
        {
            Ok(())
        }
        _ if scope.database != Database::Spread && is_about_database(&command.spec) => Ok(()),
        Kind::Plain | Kind::Script | Kind::Unknown | Kind::Unwatch => Ok(()),
        _ => {
            let name = command.spec.name.to_uppercase().replace('|', " ");
            Err(unsupported(&format!("{name} inside MULTI")))
        }
    }
}

/// Whether a command runs wherever its transaction's keys are, and without any on the shard of its database.
fn follows_database(scope: Scope<'_>, command: &Command) -> bool {
    scope.has_shards && (command.publishes() || command.spec.name == "info")
}

fn pieces(
    scope: Scope<'_>,
    command: &Command,
    args: &Args<'_>,
) -> Result<(Vec<Part>, KeyNames), String> {
    if is_about_database(&command.spec) {
        let part = Part::pinned(scope.database, command, args, true);
        return Ok((vec![part], KeyNames::of(&command.spec)));
    }
    if follows_database(scope, command) {
        return Ok((vec![Part::new(None, args.iter())], KeyNames::None));
    }
    Ok(match route(scope, command, args)? {
        Route::Unchanged(slot) => (vec![Part::new(slot, args.iter())], KeyNames::None),
        Route::Renamed(part, names) => (vec![part], names),
        Route::FanOut(plan) => (plan.parts, KeyNames::None),
    })
}

/// One MULTI ... EXEC for each slot.
pub fn plan(
    scope: Scope<'_>,
    queued: &[(&Command, OwnedArgs)],
    watched: Option<u16>,
) -> Result<Plan, String> {
    let commands = queued.iter().map(|(command, args)| pieces(scope, command, &args.as_args()));
    let commands: Vec<_> = commands.collect::<Result<_, _>>()?;
    let slots = commands.iter().flat_map(|(pieces, _)| pieces).filter_map(|piece| piece.slot);
    let slots: BTreeSet<u16> = slots.chain(watched).collect();
    let is_splittable = || {
        queued.iter().all(|(command, _)| SPLITTABLE.split(' ').any(|it| it == command.spec.name))
    };
    if slots.len() > 1 && (watched.is_some() || !is_splittable()) {
        return Err(CROSSSLOT.into());
    }
    if slots.len() > 1 && !scope.splits_writes {
        return Err(NOT_SPLIT.into());
    }
    let mut parts: Vec<_> = slots.iter().map(|slot| Part::new(Some(*slot), ["MULTI"])).collect();
    if parts.is_empty() {
        let needs_shard = queued.iter().any(|it| follows_database(scope, it.0));
        parts.push(Part::new(needs_shard.then(|| scope.database.slot().unwrap_or(0)), ["MULTI"]));
    }
    let index_of: BTreeMap<u16, usize> = slots.into_iter().zip(0..).collect();
    let append = |part: &mut Part, bytes: Vec<u8>| {
        part.bytes.extend(bytes);
        part.replies += 1;
    };
    let mut placements = Vec::new();
    for ((pieces, names), (command, args)) in commands.into_iter().zip(queued) {
        let info = (command.spec.name == "info")
            .then(|| ask_others(scope, parts[0].slot, &args.as_args()));
        let mut placement = Placement { parts: Vec::new(), names, info };
        for piece in pieces {
            let index = piece.slot.map_or(0, |slot| index_of[&slot]);
            parts[index].needs_help |= piece.needs_help;
            append(&mut parts[index], piece.bytes);
            placement.parts.push(index);
        }
        placements.push(placement);
    }
    parts.iter_mut().for_each(|part| append(part, frame::command(["EXEC"])));
    Ok(Plan { parts, merge: Merge::Transaction(placements) })
}

/// The frame that tells what became of MULTI ... EXEC: the first error if it was aborted, or else the reply to EXEC.
/// `None` if the node refused MULTI and then ran commands one by one.
pub fn outcome(replies: &[u8]) -> Option<&[u8]> {
    if frame::is_error(replies) && !frame::frames(replies).all(frame::is_error) {
        return None;
    }
    let last = frame::frames(replies).last()?;
    frame::frames(replies)
        .find(|reply| frame::is_error(last) && frame::is_error(reply))
        .or(Some(last))
}

/// The reply to the client's EXEC.
pub fn merge(scope: Scope<'_>, placements: &[Placement], replies: &[Vec<u8>]) -> Option<Vec<u8>> {
    // A lost connection would make the client repeat the commands that have run.
    if let Some(refused) = replies.iter().find(|replies| outcome(replies).is_none()) {
        return frame::error(frame::frames(refused).next()?).map(partial);
    }
    let outcomes: Vec<_> = replies.iter().map(|replies| outcome(replies)).collect::<Option<_>>()?;
    if let Some(error) = outcomes.iter().find_map(|outcome| frame::error(outcome)) {
        return Some(if !outcomes.iter().all(|outcome| frame::is_error(outcome)) {
            partial(error)
        } else if error.starts_with(b"EXECABORT") {
            frame::error_reply(error)
        } else {
            frame::error_reply([b"EXECABORT Transaction discarded because of: ", error].concat())
        });
    }
    if frame::is_null(outcomes[0]) {
        return Some(outcomes[0].to_vec());
    }
    let mut results: Vec<_> = outcomes.into_iter().map(frame::elements).collect();
    let mut out = Vec::new();
    resp::push_array_len(&mut out, placements.len());
    for placement in placements {
        let pieces = placement.parts.iter().map(|&part| results[part].next());
        let pieces: Vec<_> = pieces.collect::<Option<_>>()?;
        match (&pieces[..], pieces.iter().find_map(|piece| frame::error(piece))) {
            ([only], _) => placement.names.strip(scope.database, only, &mut out),
            (_, Some(error)) => out.extend(partial(error)),
            (_, None) => out.extend(fold(&pieces, i64::saturating_add)?),
        }
    }
    Some(out)
}

fn ask_others(scope: Scope<'_>, own: Option<u16>, args: &Args<'_>) -> (Vec<Part>, usize) {
    if !info::adds_up(args) {
        return (Vec::new(), 0);
    }
    let owner = |slot: Option<u16>| scope.topology.owner(slot?);
    let all = global::to_live(scope, &Vec::from_iter(args.iter())).into_iter();
    let others = Vec::from_iter(
        all.filter(|it| owner(it.slot) != owner(own)).map(|it| Part { is_optional: true, ..it }),
    );
    let down = scope.topology.masters().len().saturating_sub(others.len() + 1);
    (others, down)
}

/// The reply to an EXEC whose INFO commands describe only its own shard so far.
pub struct Infos {
    reply: Vec<u8>,
    /// For each element that is an INFO, how many other shards are asked, and how many are down.
    others: Vec<Option<(usize, usize)>>,
}

/// Completes the INFO commands in the reply to EXEC. The other shards are asked after the transaction.
pub fn add_infos(scope: Scope<'_>, placements: Vec<Placement>, reply: Vec<u8>) -> Merged {
    if placements.iter().all(|it| it.info.is_none()) || frame::elements(&reply).next().is_none() {
        return Merged::Reply(reply);
    }
    let others = placements
        .iter()
        .map(|it| it.info.as_ref().map(|(parts, down)| (parts.len(), *down)))
        .collect();
    let (infos, parts) = (
        Infos { reply, others },
        Vec::from_iter(placements.into_iter().filter_map(|it| it.info).flat_map(|it| it.0)),
    );
    match parts.is_empty() {
        true => infos.merge(scope, &[]).map_or(Merged::Unknown, Merged::Reply),
        false => Merged::Amend(
            infos.reply.clone(),
            Plan { parts, merge: Merge::InfoInTransaction(infos) },
        ),
    }
}

impl Infos {
    /// The transaction has run, so a shard that fails only counts as missing.
    pub fn merge(&self, scope: Scope<'_>, mut replies: &[Vec<u8>]) -> Option<Vec<u8>> {
        let mut out = Vec::new();
        resp::push_array_len(&mut out, self.others.len());
        for (element, others) in frame::elements(&self.reply).zip(&self.others) {
            let merged = others.and_then(|(asked, down)| {
                let answers = replies
                    .split_off(..asked)?
                    .iter()
                    .map(Vec::as_slice)
                    .filter(|it| !frame::is_error(it));
                let all = Vec::from_iter([element].into_iter().chain(answers));
                map_texts(&all, |texts| {
                    info::merge(texts, down + asked + 1 - all.len(), scope.database.number())
                })
            });
            out.extend_from_slice(merged.as_deref().unwrap_or(element));
        }
        replies.is_empty().then_some(out)
    }
}
