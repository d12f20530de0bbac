//! Intersections, unions and differences of sets, returned, counted or stored.

use crate::args::{int_between_or, option_value};
use crate::family::collections::{numkeys, store};
use crate::family::common::*;
use crate::size;
use crate::{
    Command, CommandError, CommandResult, CommandSpec, Ctx, DataFn, Effect, Group, at, each, keynum,
};
use keyspace::{EventClass, Keys};
use resp::{Args, NoMemory, Quota};
use structures::hash::hash_bytes;
use structures::{Elem, Limits, Set, SetRepr, Value, ValueRef};

/// The sets at several keys, in their order; a missing one is empty. Fails if any key holds
/// something else, even where the result is known before.
fn sets<'a, 'n>(
    keys: &'a mut Keys<'_>,
    names: impl Iterator<Item = &'n [u8]> + Clone,
) -> Result<Vec<Option<&'a Set>>, CommandError> {
    for name in names.clone() {
        keys.set(name)?;
    }
    let keys = &*keys;
    let view = |name| match keys.view(name).map(|entry| entry.value()) {
        Some(ValueRef::Set(set)) => Some(set),
        _ => None,
    };
    Ok(names.map(view).collect())
}

/// A set that is asked for many members.
enum Asked<'a> {
    Itself(&'a Set),
    /// A listpack's members, and a byte of each one's hash: it is walked once, not for each question.
    Listed(Vec<Elem<'a>>, Vec<u8>),
}

impl<'a> Asked<'a> {
    /// For so many questions.
    fn new(set: &'a Set, questions: usize) -> Asked<'a> {
        if questions < 8 || !matches!(set.repr(), SetRepr::Listpack(_)) {
            return Asked::Itself(set);
        }
        let mut members = Vec::with_capacity(set.len());
        members.extend(set.iter());
        let tags = members.iter().map(|member| member.with(hash_bytes) as u8).collect();
        Asked::Listed(members, tags)
    }

    fn contains(&self, member: Elem<'_>) -> bool {
        match self {
            Asked::Itself(set) => match (set.repr(), member) {
                (SetRepr::Intset(ints), Elem::Int(value)) => ints.contains(value),
                _ => member.with(|text| set.contains(text)),
            },
            Asked::Listed(members, tags) => member.with(|text| {
                memchr::memchr_iter(hash_bytes(text) as u8, tags)
                    .any(|at| members[at].eq_bytes(text))
            }),
        }
    }
}

/// Sets that are asked in this order. Only the first few are prepared: those behind them are seldom reached.
fn asked<'a>(sets: &[&'a Set], questions: usize) -> Vec<Asked<'a>> {
    let each = sets.iter().enumerate();
    each.map(|(at, set)| Asked::new(set, if at < 8 { questions } else { 0 })).collect()
}

/// Shows the members that are in all `sets` to `f`, in the order of the smallest set, as long as
/// it returns true.
fn intersect(mut sets: Vec<&Set>, f: &mut dyn FnMut(Elem<'_>) -> bool) {
    sets.sort_by_key(|set| set.len());
    let Some((smallest, others)) = sets.split_first() else { return };
    let others = asked(others, smallest.len());
    for member in smallest.iter() {
        if others.iter().all(|set| set.contains(member)) && !f(member) {
            return;
        }
    }
}

/// SINTER key [key …]
pub const SINTER: Command<DataFn> = Command::new(
    CommandSpec::new("sinter", -2, Group::Set)
        .flags(READ)
        .keys(&[each(1, RO_ACCESS)])
        .tips(&["nondeterministic_output_order"])
        .doc(
            "O(n*m) for m sets, the smallest of n members",
            "Returns the members that all sets have.",
        ),
    sinter,
);

fn sinter(ctx: &mut Ctx<'_, '_>, args: &Args<'_>) -> CommandResult {
    let sets = sets(ctx.keys, args.tail(1).iter())?;
    let mark = ctx.reply.mark();
    let mut found = 0;
    // A missing set makes the result empty.
    if let Some(sets) = sets.into_iter().collect::<Option<Vec<_>>>() {
        intersect(sets, &mut |member| {
            bulk_elem(ctx.reply, member);
            found += 1;
            true
        });
    }
    ctx.reply.set_at(mark, found);
    Ok(Effect::None)
}

/// SINTERSTORE destination key [key …]
pub const SINTERSTORE: Command<DataFn> = Command::new(
    CommandSpec::new("sinterstore", -3, Group::Set)
        .flags(GROW)
        .keys(&[at(1, RW_UPDATE), each(2, RO_ACCESS)])
        .doc(
            "O(n*m) for m sets, the smallest of n members",
            "Stores the members that all sets have.",
        ),
    sinterstore,
);

fn sinterstore(ctx: &mut Ctx<'_, '_>, args: &Args<'_>) -> CommandResult {
    let sets = sets(ctx.keys, args.tail(2).iter())?;
    let result = match sets.into_iter().collect::<Option<Vec<_>>>() {
        Some(sets) => {
            let smallest = sets.iter().copied().min_by_key(|set| set.len());
            ctx.reply.quota().take_with(|| smallest.map_or(0, copy_bytes))?;
            stored_intersection(sets, &ctx.env.limits)
        }
        None => Set::new(),
    };
    let len = result.len();
    store(ctx, args.at(1), Value::Set(Box::new(result)), len, EventClass::SET, "sinterstore")
}

/// The result starts as a listpack, unless the smallest set is an intset, and becomes an intset
/// if it can. Source: redis 7.2 `t_set.c:sinterGenericCommand`.
fn stored_intersection(sets: Vec<&Set>, limits: &Limits) -> Set {
    let from_ints = sets
        .iter()
        .min_by_key(|set| set.len())
        .is_some_and(|set| matches!(set.repr(), SetRepr::Intset(_)));
    let mut result = if from_ints { Set::new() } else { Set::with_hint(b"-", 1, limits) };
    let mut only_integers = true;
    intersect(sets, &mut |member| {
        only_integers = only_integers && member.as_i64().is_some();
        member.with(|text| result.add(text, limits))
    });
    if only_integers && !from_ints && result.len() <= limits.set_max_intset_entries {
        let mut ints = Set::new();
        result.iter().for_each(|member| {
            member.with(|text| ints.add(text, limits));
        });
        return ints;
    }
    result
}

/// SINTERCARD numkeys key [key …] [LIMIT limit]
pub const SINTERCARD: Command<DataFn> = Command::new(
    CommandSpec::new("sintercard", -3, Group::Set)
        .flags(READ)
        .keys(&[keynum(1, RO_ACCESS)])
        .since("7.0.0")
        .doc(
            "O(n*m) for m sets, the smallest of n members",
            "Counts the members that all sets have.",
        ),
    sintercard,
);

fn sintercard(ctx: &mut Ctx<'_, '_>, args: &Args<'_>) -> CommandResult {
    const TOO_MANY: CommandError =
        CommandError::new("ERR Number of keys can't be greater than number of args");
    const LIMIT: CommandError = CommandError::new("ERR LIMIT can't be negative");
    let count = numkeys(args, 1)?;
    if count > args.len() - 2 {
        return Err(TOO_MANY);
    }
    let mut limit = 0;
    for index in (2 + count..args.len()).step_by(2) {
        let value = option_value(args, index, "limit").ok_or(CommandError::SYNTAX)?;
        limit = int_between_or(value, 0, i64::MAX, LIMIT)?;
    }
    let sets = sets(ctx.keys, args.tail(2).iter().take(count))?;
    let mut found = 0;
    if let Some(sets) = sets.into_iter().collect::<Option<Vec<_>>>() {
        intersect(sets, &mut |_| {
            found += 1;
            found != limit
        });
    }
    ctx.reply.integer(found);
    Ok(Effect::None)
}

/// What the members of a set take in a result.
fn copy_bytes(set: &Set) -> usize {
    set.iter().map(size::in_set).sum()
}

type Operation = fn(&[Option<&Set>], &Limits, &mut Quota) -> Result<Set, NoMemory>;

fn union(sets: &[Option<&Set>], limits: &Limits, quota: &mut Quota) -> Result<Set, NoMemory> {
    quota.take_with(|| sets.iter().flatten().copied().map(copy_bytes).sum())?;
    let mut result = Set::new();
    for member in sets.iter().flatten().flat_map(|set| set.iter()) {
        member.with(|text| result.add(text, limits));
    }
    Ok(result)
}

/// The members of the first set that no other set has.
fn difference(sets: &[Option<&Set>], limits: &Limits, quota: &mut Quota) -> Result<Set, NoMemory> {
    let mut result = Set::new();
    let Some((Some(first), others)) = sets.split_first() else { return Ok(result) };
    let mut others: Vec<&Set> = others.iter().flatten().copied().collect();
    if others.iter().any(|other| std::ptr::eq(*other, *first)) {
        return Ok(result);
    }
    quota.take_with(|| copy_bytes(first))?;
    // Either each member is looked for in the other sets, or all members of all sets are walked.
    // Source: redis 7.0 `t_set.c:sunionDiffGenericCommand`.
    let walk: usize = first.len() + others.iter().map(|set| set.len()).sum::<usize>();
    if first.len().saturating_mul(others.len() + 1) / 2 > walk {
        for member in first.iter() {
            member.with(|text| result.add(text, limits));
        }
        for member in others.iter().flat_map(|set| set.iter()) {
            member.with(|text| result.remove(text));
            if result.is_empty() {
                break;
            }
        }
        return Ok(result);
    }
    // The biggest first: it is the likeliest to have a member.
    others.sort_by_key(|set| std::cmp::Reverse(set.len()));
    let others = asked(&others, first.len());
    for member in first.iter() {
        if !others.iter().any(|set| set.contains(member)) {
            member.with(|text| result.add(text, limits));
        }
    }
    Ok(result)
}

/// SUNION key [key …]
pub const SUNION: Command<DataFn> = Command::new(
    CommandSpec::new("sunion", -2, Group::Set)
        .flags(READ)
        .keys(&[each(1, RO_ACCESS)])
        .tips(&["nondeterministic_output_order"])
        .doc("O(n) for n members of all sets", "Returns the members that any of the sets has."),
    |ctx, args| show(ctx, args, union),
);

/// SDIFF key [key …]
pub const SDIFF: Command<DataFn> = Command::new(
    CommandSpec::new("sdiff", -2, Group::Set)
        .flags(READ)
        .keys(&[each(1, RO_ACCESS)])
        .tips(&["nondeterministic_output_order"])
        .doc(
            "O(n) for n members of all sets",
            "Returns members of the first set that no other has.",
        ),
    |ctx, args| show(ctx, args, difference),
);

fn show(ctx: &mut Ctx<'_, '_>, args: &Args<'_>, compute: Operation) -> CommandResult {
    let result =
        compute(&sets(ctx.keys, args.tail(1).iter())?, &ctx.env.limits, ctx.reply.quota())?;
    ctx.reply.expect_result(|| result.iter().map(size::in_reply).sum());
    ctx.reply.set(result.len());
    result.iter().for_each(|member| bulk_elem(ctx.reply, member));
    Ok(Effect::None)
}

/// SUNIONSTORE destination key [key …]
pub const SUNIONSTORE: Command<DataFn> = Command::new(
    CommandSpec::new("sunionstore", -3, Group::Set)
        .flags(GROW)
        .keys(&[at(1, OW_UPDATE), each(2, RO_ACCESS)])
        .doc("O(n) for n members of all sets", "Stores the members that any of the sets has."),
    |ctx, args| {
        let result =
            union(&sets(ctx.keys, args.tail(2).iter())?, &ctx.env.limits, ctx.reply.quota())?;
        let len = result.len();
        store(ctx, args.at(1), Value::Set(Box::new(result)), len, EventClass::SET, "sunionstore")
    },
);

/// SDIFFSTORE destination key [key …]
pub const SDIFFSTORE: Command<DataFn> = Command::new(
    CommandSpec::new("sdiffstore", -3, Group::Set)
        .flags(GROW)
        .keys(&[at(1, OW_UPDATE), each(2, RO_ACCESS)])
        .doc(
            "O(n) for n members of all sets",
            "Stores members of the first set that no other has.",
        ),
    |ctx, args| {
        let result =
            difference(&sets(ctx.keys, args.tail(2).iter())?, &ctx.env.limits, ctx.reply.quota())?;
        let len = result.len();
        store(ctx, args.at(1), Value::Set(Box::new(result)), len, EventClass::SET, "sdiffstore")
    },
);
