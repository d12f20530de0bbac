//! Commands about the server itself, in a group with shards. [`topology::sharded`] says how each is treated.

use super::merge::{Merge, fold, integer, map_texts};
use super::{Part, Plan, Scope, global};
use crate::command::{Command, Kind};
use crate::frame;
use keyspace::Database;
use resp::Args;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use topology::sharded::{self, Combine, Treatment};

/// The number of entries that ACL LOG and SLOWLOG GET show by default.
const ENTRIES: usize = 10;

pub struct Merger {
    combine: Combine,
    /// The command's only argument after its subcommand, or the count of COMMANDLOG GET.
    argument: Option<Vec<u8>>,
}

/// `None` if the rules of any cluster apply.
#[inline]
pub fn plan(scope: Scope<'_>, command: &Command, args: &Args<'_>) -> Option<Plan> {
    let may_be_listed = matches!(command.kind, Kind::Admin | Kind::Plain)
        && command.spec.keys.is_empty()
        && command.spec.arity == -1;
    if !scope.has_shards || !may_be_listed || command.spec.name == "ping" {
        return None;
    }
    let mut words = Vec::from_iter(args.iter());
    let (parts, combine) = match sharded::treatment(args)? {
        Treatment::Refused | Treatment::Queued => return None,
        Treatment::One => return Some(Part::new(None, words).into()),
        Treatment::Every(combine) => {
            (global::to_each(Scope { database: Database::Spread, ..scope }, &words), combine)
        }
        Treatment::Serving(combine) => {
            if combine == Combine::Killed {
                words.splice(..0, [&b"ROUTER"[..], b"MARK"]);
            }
            let mut parts = global::to_live(scope, &words);
            parts.iter_mut().skip(1).for_each(|part| part.is_optional = true);
            (parts, combine)
        }
    };
    Some(Plan {
        parts,
        merge: Merge::Admin(Merger {
            combine,
            argument: args
                .get(2)
                .filter(|_| args.len() == 3 || args.is(0, "commandlog"))
                .map(Vec::from),
        }),
    })
}

fn array<T: AsRef<[u8]>>(elements: impl ExactSizeIterator<Item = T>) -> Vec<u8> {
    let mut out = Vec::new();
    resp::push_array_len(&mut out, elements.len());
    elements.for_each(|element| out.extend_from_slice(element.as_ref()));
    out
}

fn integer_at(entry: &[u8], at: usize) -> Option<i64> {
    frame::integer(frame::elements(entry).nth(at)?)
}

pub(super) fn pairs(map: &[u8]) -> impl Iterator<Item = (&[u8], &[u8])> {
    let mut elements = frame::elements(map);
    std::iter::from_fn(move || elements.next().zip(elements.next()))
}

impl Merger {
    /// Whether a shard's error only says that it has nothing to show.
    pub fn skips_errors(&self) -> bool {
        self.combine == Combine::Texts
    }

    /// No reply is an error. `None` if one has an unexpected shape.
    pub fn merge(&self, replies: &[Vec<u8>]) -> Option<Vec<u8>> {
        let mut entries = Vec::from_iter(replies.iter().flat_map(|reply| frame::elements(reply)));
        Some(match self.combine {
            _ if replies[0] == frame::OK => frame::OK.to_vec(),
            Combine::First => replies[0].clone(),
            Combine::Sum => fold(replies, i64::saturating_add)?,
            Combine::Lowest => fold(replies, i64::min)?,
            Combine::Highest => fold(replies, i64::max)?,
            Combine::Killed => match (BTreeSet::from_iter(entries).len(), &self.argument) {
                (count, None) => integer(count as i64),
                (0, Some(_)) => frame::error_reply("ERR No such client"),
                (_, Some(_)) => frame::OK.to_vec(),
            },
            Combine::Clients => {
                map_texts(replies, |texts| clients(texts.iter().flat_map(|text| text.lines())))?
            }
            Combine::Texts => map_texts(replies, |texts| {
                let mut texts = texts.to_vec();
                texts.dedup();
                texts.join("\n")
            })?,
            Combine::Newest => {
                entries.sort_by_key(|it| {
                    Reverse(
                        frame::field(it, "timestamp-last-updated")
                            .map_or(integer_at(it, 1), frame::integer),
                    )
                });
                let count = self
                    .argument
                    .as_deref()
                    .map_or(ENTRIES, |it| stdx::parse_u64(it).map_or(usize::MAX, |n| n as usize));
                array(entries.into_iter().take(count))
            }
            Combine::Samples => {
                entries.sort_by_key(|it| (integer_at(it, 0), Reverse(integer_at(it, 1))));
                entries.dedup_by_key(|it| integer_at(it, 0));
                array(entries.into_iter())
            }
            Combine::Events => latest_events(entries)?,
            Combine::Histograms => histograms(replies)?,
            Combine::Any => {
                replies.iter().find(|it| !frame::is_null(it)).unwrap_or(&replies[0]).clone()
            }
            Combine::Hottest if entries.is_empty() => replies[0].clone(),
            Combine::Hottest => super::hot_keys::merge(&entries)?,
        })
    }
}

/// One line for each client: that of the shard where it is blocked, subscribed, or was last active.
fn clients<'a>(lines: impl Iterator<Item = &'a str>) -> String {
    let field = |line: &'a str, name| {
        line.split(' ').find_map(|it| it.strip_prefix(name)).unwrap_or_default()
    };
    let number = |line, name| field(line, name).parse::<u64>().unwrap_or(0);
    let mut lines = Vec::from_iter(lines);
    lines.sort_by_cached_key(|&it| {
        let subscriptions = ["sub=", "psub=", "ssub="].map(|name| number(it, name));
        let has_request = !["hello", "NULL"].contains(&field(it, "cmd="));
        (
            number(it, "id="),
            Reverse((field(it, "flags=").contains('b'), subscriptions, has_request)),
            number(it, "idle="),
        )
    });
    lines.dedup_by_key(|it| number(it, "id="));
    lines.into_iter().flat_map(|line| [line, "\n"]).collect()
}

/// CLIENT LIST on a plain cluster, whose masters cannot tell which of their connections belong to one client. The first text is from
/// the shard of a pinned database, which has all workers of its queues. Libraries count those by name, so their other lines are left out.
pub fn connections(database: Database, texts: &[impl AsRef<str>]) -> String {
    fn name(line: &str) -> Option<&str> {
        line.split(' ').find_map(|it| it.strip_prefix("name=")).filter(|name| !name.is_empty())
    }
    let own = || texts.iter().take(1).flat_map(|text| text.as_ref().lines());
    let listed =
        BTreeSet::from_iter(own().filter_map(name).filter(|_| database != Database::Spread));
    let others = texts.iter().skip(1).flat_map(|text| text.as_ref().lines());
    let others = others.filter(|line| name(line).is_none_or(|name| !listed.contains(name)));
    own().chain(others).flat_map(|line| [line, "\n"]).collect()
}

/// LATENCY LATEST: the newest entry of each event, with the highest maximum.
fn latest_events(mut entries: Vec<&[u8]>) -> Option<Vec<u8>> {
    let name = |entry| frame::elements(entry).next();
    entries.sort_by_key(|&it| (name(it), Reverse(integer_at(it, 1))));
    let merged = entries.chunk_by(|a, b| name(a) == name(b)).map(|same| {
        let highest = integer(same.iter().filter_map(|it| integer_at(it, 3)).max()?);
        let mut fields = Vec::from_iter(frame::elements(same[0]));
        *fields.get_mut(3)? = &highest;
        Some(array(fields.into_iter()))
    });
    Some(array(merged.collect::<Option<Vec<_>>>()?.into_iter()))
}

/// LATENCY HISTOGRAM, whose counts are cumulative and leave out empty buckets.
fn histograms(replies: &[Vec<u8>]) -> Option<Vec<u8>> {
    let mut commands = BTreeMap::<&[u8], BTreeMap<i64, i64>>::new();
    for (name, details) in replies.iter().flat_map(|reply| pairs(reply)) {
        let (buckets, mut below) = (commands.entry(frame::string(name)?).or_default(), 0);
        for (top, count) in pairs(frame::field(details, "histogram_usec")?) {
            let (count, sum) =
                (frame::integer(count)?, buckets.entry(frame::integer(top)?).or_default());
            *sum = sum.saturating_add(count.saturating_sub(std::mem::replace(&mut below, count)));
        }
    }
    let protocol =
        if replies[0][0] == b'%' { resp::Protocol::Resp3 } else { resp::Protocol::Resp2 };
    Some(frame::reply(protocol, |reply| {
        reply.map(commands.len());
        for (name, buckets) in commands {
            reply.bulk(name);
            reply.map(2);
            reply.text("calls");
            reply.integer(buckets.values().copied().fold(0, i64::saturating_add));
            reply.text("histogram_usec");
            reply.map(buckets.len());
            let mut total = 0;
            for (top, count) in buckets {
                total = count.saturating_add(total);
                reply.integer(top);
                reply.integer(total);
            }
        }
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn latency_reports_of_two_shards_become_one() {
        let head = "%1 $3 get %2 $5 calls";
        for (combine, first, second, wanted) in [
            (
                Combine::Events,
                "*1 *4 $1 e :5 :1 :9 ",
                "*1 *4 $1 e :6 :2 :3 ",
                "*1 *4 $1 e :6 :2 :9 ",
            ),
            (
                Combine::Samples,
                "*2 *2 :1 :5 *2 :3 :5 ",
                "*2 *2 :2 :7 *2 :3 :7 ",
                "*3 *2 :1 :5 *2 :2 :7 *2 :3 :7 ",
            ),
            (
                Combine::Histograms,
                &format!("{head} :3 $14 histogram_usec %2 :1 :2 :4 :3 "),
                &format!("{head} :5 $14 histogram_usec %1 :2 :5 "),
                &format!("{head} :8 $14 histogram_usec %3 :1 :2 :2 :7 :4 :8 "),
            ),
        ] {
            let replies = [first, second].map(|it| it.replace(' ', "\r\n").into_bytes());
            let merged = Merger { combine, argument: None }.merge(&replies).unwrap();
            assert_eq!(String::from_utf8(merged).unwrap().replace("\r\n", " "), wanted);
        }
    }
}
