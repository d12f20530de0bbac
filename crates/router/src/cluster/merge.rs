//! Turns the replies to a plan's parts into the client's reply, or into the next plan.

use super::coverage::Coverage;
use super::scan::{Purpose, Scan};
use super::sweep::{Goal, Sweeper};
use super::transaction::{self, Placement};
use super::{Part, Plan, SKIPPED, SYNTAX, Scope, UNCONFINED, admin, global, info};
use crate::command::Command;
use crate::frame::{self, map_strings};
use commands::numbered::KeyNames;
use keyspace::Database;
use resp::OwnedArgs;
use std::collections::BTreeSet;

const UNUSED_KEY: &str = "permission-check-of-redoubt-router";

pub enum Merge {
    /// The first reply stands for all.
    First,
    Strip(KeyNames),
    /// The node has confined this command to a pinned database, or else the router does without its help.
    Confined(&'static str),
    /// The node has only checked the permission.
    Select,
    /// Another server has refused SELECT with this reply, and was asked for [`UNUSED_KEY`]. If it refuses that too, the
    /// user's key patterns decide on its databases. They apply only to stored names there, so SELECT grants nothing.
    SelectByPatterns(Vec<u8>),
    /// CLIENT TRACKINGINFO, without the stored forms of the prefixes.
    Prefixes,
    /// One shard that ends a script is enough.
    Kill,
    /// Of integers, or element by element of arrays.
    Sum,
    Min,
    /// MGET, with the position of each part's values.
    Values(Vec<Vec<usize>>),
    Union,
    Keys,
    /// The sizes of nodes, then the names in the slots of numbered databases.
    Size,
    RandomKey,
    Scan(Scan),
    Sweep(Sweeper),
    /// INFO says whether the node may get this part. If not, the client gets this error.
    IfShared(Part, String),
    /// The node has checked this change of functions. An error is the client's reply.
    IfChecked(Part),
    /// FLUSHDB's permission check.
    MayFlush,
    /// FLUSHDB has deleted a page and continues at this cursor.
    Flushed {
        cursor: u64,
        /// It was not the first.
        has_deleted: bool,
    },
    /// These two hide cluster mode from clients that would switch to it.
    Info {
        missing: usize,
    },
    Hello,
    Transaction(Vec<Placement>),
    /// The other shards' part of the INFO commands in a transaction.
    InfoInTransaction(transaction::Infos),
    Admin(admin::Merger),
    /// CLIENT LIST on a plain cluster.
    Connections,
    /// The last replies show whether the others have covered all keys.
    Covered(Box<Coverage>),
    /// A count of clients on all masters. Clients move when the owners of slots change, so it is then taken again.
    Recount {
        merge: Box<Merge>,
        /// [`Scope::owner_changes`] when it was planned.
        owner_changes: u64,
        command: &'static Command,
        args: OwnedArgs,
    },
}

pub enum Merged {
    Reply(Vec<u8>),
    Continue(Plan),
    /// The command has ended with this reply, and a plan that only reads makes the client's.
    Amend(Vec<u8>, Plan),
    /// No reply would be truthful.
    Unknown,
}

impl Merge {
    /// What it holds of earlier replies.
    pub fn held_bytes(&self) -> usize {
        if let Merge::Sweep(sweeper) = self { sweeper.held_bytes } else { 0 }
    }

    /// `replies` has one entry for each part.
    pub fn apply(
        mut self,
        scope: Scope<'_>,
        mut replies: Vec<Vec<u8>>,
        is_write: bool,
        random: u64,
    ) -> Merged {
        if let Merge::InfoInTransaction(infos) = &self {
            return infos.merge(scope, &replies).map_or(Merged::Unknown, Merged::Reply);
        }
        if let Merge::Covered(coverage) = self {
            return coverage.settle(&mut replies).apply(scope, replies, is_write, random);
        }
        if let Merge::Recount { merge, owner_changes, command, args } = self {
            let is_stale = owner_changes != scope.owner_changes;
            return match is_stale.then(|| super::count(scope, command, &args.as_args())).flatten() {
                Some(plan) => Merged::Continue(plan),
                None => merge.apply(scope, replies, is_write, random),
            };
        }
        let skipped = replies.extract_if(1.., |reply| reply == SKIPPED).count();
        if let Merge::Info { missing } = &mut self {
            *missing += skipped;
        }
        let first = frame::error(&replies[0]).unwrap_or_default();
        let is_unhelped = first == UNCONFINED.as_bytes();
        match self {
            Merge::Sweep(sweeper) => {
                return sweeper.merge(scope, &replies).unwrap_or(Merged::Unknown);
            }
            Merge::IfShared(part, _)
                if memchr::memmem::find(&replies[0], b"\ngroup_settings:").is_some() =>
            {
                return Merged::Continue(part.into());
            }
            Merge::IfChecked(part) if first.is_empty() => {
                return Merged::Continue(part.into());
            }
            Merge::Confined(name) if is_unhelped => {
                return Merged::Continue(global::without_help(scope, name));
            }
            Merge::Scan(step) if is_unhelped => return Merged::Continue(step.without_help(scope)),
            Merge::Select
                if [
                    &b"ERR SELECT is not allowed in cluster mode"[..],
                    b"ERR DB index is out of range",
                ]
                .contains(&first) =>
            {
                return Merged::Reply(frame::OK.to_vec());
            }
            Merge::Select if first.starts_with(b"NOPERM") && first.ends_with(b"command") => {
                let slot = stdx::key_hash_slot(UNUSED_KEY.as_bytes());
                let part =
                    Part { is_correction: true, ..Part::new(Some(slot), ["GET", UNUSED_KEY]) };
                let merge = Merge::SelectByPatterns(replies.swap_remove(0));
                return Merged::Continue(Plan { merge, ..part.into() });
            }
            Merge::SelectByPatterns(_) if first.starts_with(b"NOPERM") => {
                return Merged::Reply(frame::OK.to_vec());
            }
            Merge::SelectByPatterns(refusal) => return Merged::Reply(refusal),
            Merge::Kill => {
                replies
                    .sort_by_key(|reply| (frame::is_error(reply), reply.starts_with(b"-NOTBUSY")));
                return Merged::Reply(replies.swap_remove(0));
            }
            Merge::Transaction(placements) => {
                let reply = transaction::merge(scope, &placements, &replies);
                return reply.map_or(Merged::Unknown, |reply| {
                    transaction::add_infos(scope, placements, reply)
                });
            }
            Merge::Admin(ref merger)
                if merger.skips_errors() && !replies.iter().all(|it| frame::is_error(it)) =>
            {
                replies.retain(|it| !frame::is_error(it))
            }
            Merge::MayFlush => {
                replies.retain(|reply| frame::error(reply) != Some(SYNTAX.as_bytes()))
            }
            _ => {}
        }
        if !matches!(self, Merge::Strip(_))
            && let Some(error) = replies.iter().find_map(|reply| frame::error(reply))
        {
            let has_deleted = match &self {
                Merge::Scan(step) => step.has_deleted(),
                Merge::Flushed { has_deleted, .. } => *has_deleted,
                _ => false,
            };
            let is_partial =
                has_deleted || (is_write && !replies.iter().all(|reply| frame::is_error(reply)));
            return Merged::Reply(if is_partial {
                partial(error)
            } else {
                frame::error_reply(error)
            });
        }
        self.combine(scope, replies, random).unwrap_or(Merged::Unknown)
    }

    /// `None` if a reply has an unexpected shape.
    fn combine(&self, scope: Scope<'_>, mut replies: Vec<Vec<u8>>, random: u64) -> Option<Merged> {
        let database = scope.database;
        let strings =
            || replies.iter().flat_map(|reply| frame::elements(reply)).filter_map(frame::string);
        let keys = || strings().filter_map(|name| database.visible(name));
        let scan = |purpose, cursor| Some(Merged::Continue(Scan::own(scope, purpose, cursor)));
        let mut out = Vec::new();
        match self {
            Merge::First
            | Merge::Select
            | Merge::SelectByPatterns(_)
            | Merge::Kill
            | Merge::IfChecked(_)
            | Merge::Sweep(_)
            | Merge::InfoInTransaction(_)
            | Merge::Covered(_)
            | Merge::Recount { .. }
            | Merge::Transaction(_) => out = replies.swap_remove(0),
            Merge::Strip(names) => names.strip(database, &replies[0], &mut out),
            Merge::Confined(_) => KeyNames::Shallow.strip(database, &replies[0], &mut out),
            Merge::Prefixes => {
                let (reply, list) = (&replies[0], frame::elements(&replies[0]).last()?);
                let prefixes = frame::elements(list).filter_map(frame::string);
                let plain = frame::command(prefixes.filter_map(|it| Database::Spread.visible(it)));
                out = [&reply[..reply.len() - list.len()], &plain].concat();
            }
            Merge::Sum => out = fold(&replies, i64::saturating_add)?,
            Merge::Min => out = fold(&replies, i64::min)?,
            Merge::Values(positions) => {
                let mut values = vec![&[][..]; positions.iter().map(Vec::len).sum()];
                for (positions, reply) in positions.iter().zip(&replies) {
                    let mut elements = frame::elements(reply);
                    for &position in positions {
                        values[position] = elements.next()?;
                    }
                }
                resp::push_array_len(&mut out, values.len());
                values.iter().for_each(|value| out.extend_from_slice(value));
            }
            Merge::Union => out = frame::command(strings().collect::<BTreeSet<_>>()),
            Merge::Admin(merger) => out = merger.merge(&replies)?,
            Merge::Connections => out = map_texts(&replies, |it| admin::connections(database, it))?,
            Merge::Keys => out = frame::command(keys().collect::<BTreeSet<_>>()),
            Merge::IfShared(_, refusal) => out = frame::error_reply(refusal),
            Merge::Size => {
                let mut size = keys().count() as i64;
                if database == Database::Spread {
                    let sizes = replies.iter().filter_map(|reply| frame::integer(reply));
                    size = sizes.fold(size - strings().count() as i64, i64::saturating_add);
                }
                out = integer(size.max(0));
            }
            Merge::RandomKey => {
                let drawn =
                    replies.iter().filter_map(|reply| database.visible(frame::string(reply)?));
                let keys: Vec<_> = drawn.chain(keys()).collect();
                if keys.is_empty() {
                    return scan(Purpose::AnyKey, 0);
                }
                resp::push_bulk(
                    &mut out,
                    keys[stdx::Prng::new(random).below(keys.len() as u64) as usize],
                );
            }
            Merge::Scan(step) => return step.merge(scope, &replies[0]),
            Merge::MayFlush if database == Database::Spread => {
                return Some(Merged::Continue(Sweeper::plan(scope, Goal::Flush)));
            }
            Merge::MayFlush => return scan(Purpose::Flush { has_deleted: false }, 0),
            Merge::Flushed { cursor: 0, .. } => out = frame::OK.to_vec(),
            Merge::Flushed { cursor, .. } => {
                return scan(Purpose::Flush { has_deleted: true }, *cursor);
            }
            Merge::Info { missing } => {
                out = map_texts(&replies, |texts| info::merge(texts, *missing, database.number()))?
            }
            Merge::Hello => {
                map_strings(&replies[0], &mut out, |text| {
                    (text == b"cluster").then_some(b"standalone")
                });
            }
        }
        Some(Merged::Reply(out))
    }
}

/// The reply to a write that failed in some slots only. Any other error would mean that nothing was executed.
pub fn partial(error: &[u8]) -> Vec<u8> {
    frame::error_reply([b"PARTIAL The command was executed only in part: ", error].concat())
}

/// Makes one string from the texts of several, of the same type as the first.
pub fn map_texts(
    replies: &[impl AsRef<[u8]>],
    merge: impl FnOnce(&[std::borrow::Cow<'_, str>]) -> String,
) -> Option<Vec<u8>> {
    let (mark, mut out) = (*replies.first()?.as_ref().first()?, Vec::new());
    // A verbatim string starts with its format.
    let format: &[u8] = if mark == b'=' { b"txt:" } else { b"" };
    let texts = replies
        .iter()
        .map(|it| Some(String::from_utf8_lossy(frame::string(it.as_ref())?.strip_prefix(format)?)));
    resp::push_bulk(
        &mut out,
        &[format, merge(&texts.collect::<Option<Vec<_>>>()?).as_bytes()].concat(),
    );
    out[0] = mark;
    Some(out)
}

pub fn integer(value: i64) -> Vec<u8> {
    format!(":{value}\r\n").into_bytes()
}

/// Combines the integers at equal positions of equally shaped replies, and takes everything else from the first.
pub fn fold(replies: &[impl AsRef<[u8]>], combine: fn(i64, i64) -> i64) -> Option<Vec<u8>> {
    let mut rests: Vec<&[u8]> = replies.iter().map(AsRef::as_ref).collect();
    let mut out = Vec::new();
    while !rests.first()?.is_empty() {
        let tokens = rests.iter_mut().map(|rest| {
            let header = frame::header(rest).ok()??;
            rest.split_off(..header.len + header.payload)
        });
        let tokens: Vec<&[u8]> = tokens.collect::<Option<_>>()?;
        match tokens.iter().filter_map(|token| frame::integer(token)).reduce(combine) {
            Some(value) => out.extend(integer(value)),
            None => out.extend_from_slice(tokens[0]),
        }
    }
    Some(out)
}
