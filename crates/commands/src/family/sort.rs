//! SORT and SORT_RO: elements of a list, set or sorted set in order, by themselves or by values of
//! keys that are named after them.
//!
//! Which keys those are is known only once the elements are read, so that all stripes are held for
//! such a request (`CommandSpec::everywhere`).

mod long;
mod lookup;

use crate::args::int;
use crate::family::collections::store;
use crate::family::common::*;
use crate::family::order::sort_part;
use crate::size;
use crate::{
    AclCategories, Begin, Command, CommandError, CommandResult, CommandSpec, Ctx, DataFn, Effect,
    Find, Flags, Group, KeyFlags, KeyList, KeySpec, at,
};
use keyspace::{EventClass, Keys};
use long::{Elements, LONG};
use lookup::{Pattern, number_of};
use resp::{Args, OwnedArgs, Quota, Reply};
use std::cmp::Ordering;
use structures::{List, Value, ValueRef};

pub use long::LongSort;

/// The commands of this family.
pub const TABLE: &[&Command<DataFn>] = &[&SORT, &SORT_RO];

const CATEGORIES: AclCategories = AclCategories::SET
    .union(AclCategories::SORTEDSET)
    .union(AclCategories::LIST)
    .union(AclCategories::DANGEROUS);

const fn unknown(flags: KeyFlags, notes: &'static str) -> KeySpec {
    KeySpec { begin: Begin::Unknown, find: Find::Unknown, flags, notes }
}

const PATTERN_KEYS: KeySpec = unknown(
    RO_ACCESS,
    "For the optional BY/GET keyword. It is marked 'unknown' because the key names derive from the \
     content of the key we sort",
);
const STORE_KEY: KeySpec = unknown(
    OW_UPDATE,
    "For the optional STORE keyword. It is marked 'unknown' because the keyword can appear anywhere \
     in the argument array",
);
/// Elements in each RPUSH that stands for a stored list in the log.
const PUSHED_ELEMENTS: usize = 256;
const COMPLEXITY: &str = "O(n+m*log(m)) for m elements, n of them returned";

/// SORT key [BY pattern] [LIMIT offset count] [GET pattern …] [ASC|DESC] [ALPHA] [STORE destination]
pub const SORT: Command<DataFn> = Command::new(
    CommandSpec::new("sort", -2, Group::Generic)
        .flags(GROW.union(Flags::MOVABLE_KEYS))
        .keys(&[at(1, RO_ACCESS), PATTERN_KEYS, STORE_KEY])
        .find_keys(|args| Some(sort_keys(args)))
        .everywhere(has_pattern)
        .acl(CATEGORIES)
        .without_group_category()
        .doc(COMPLEXITY, "Sorts a list, set or sorted set; returns or stores the result."),
    |ctx, args| sort(ctx, args, true),
);

/// SORT_RO key [BY pattern] [LIMIT offset count] [GET pattern …] [ASC|DESC] [ALPHA]
pub const SORT_RO: Command<DataFn> = Command::new(
    CommandSpec::new("sort_ro", -2, Group::Generic)
        .flags(READ.union(Flags::MOVABLE_KEYS))
        .keys(&[at(1, RO_ACCESS), PATTERN_KEYS])
        .find_keys(|_| Some(KeyList::from_iter([(1, RO_ACCESS)])))
        .everywhere(has_pattern)
        .acl(CATEGORIES)
        .without_group_category()
        .since("7.0.0")
        .doc(COMPLEXITY, "Sorts a list, set or sorted set and returns the result."),
    |ctx, args| sort(ctx, args, false),
);

/// Whether BY or GET may name keys: a pattern without `*` names none.
fn has_pattern(args: &Args<'_>) -> bool {
    (2..args.len().saturating_sub(1)).any(|index| {
        (args.is(index, "by") || args.is(index, "get")) && args.at(index + 1).contains(&b'*')
    })
}

/// The key to sort, and that of the last STORE. Redis looks for STORE also in what stands behind one
/// (`STORE store x`), SORT itself does not: if they differ, both count.
/// Source: redis 7.0 `db.c:sortGetKeys`.
fn sort_keys(args: &Args<'_>) -> KeyList {
    let last_store = |behind_store: usize| {
        let (mut index, mut store) = (2, None);
        while index < args.len() {
            if args.is(index, "limit") {
                index += 2;
            } else if args.is(index, "by") || args.is(index, "get") {
                index += 1;
            } else if args.is(index, "store") && index + 1 < args.len() {
                store = Some(index + 1);
                index += behind_store;
            }
            index += 1;
        }
        store
    };
    let (named, used) = (last_store(0), last_store(1));
    let mut keys = KeyList::from_iter([(1, RO_ACCESS)]);
    keys.extend(named.map(|at| (at, OW_UPDATE)));
    keys.extend(used.filter(|_| used != named).map(|at| (at, OW_UPDATE)));
    keys
}

/// What the options say.
struct Request<'a> {
    by: Option<&'a [u8]>,
    /// BY names a constant: the order of the elements stays.
    unsorted: bool,
    /// First element and number of elements; negative: all.
    limit: (i64, i64),
    get: Vec<&'a [u8]>,
    desc: bool,
    alpha: bool,
    store: Option<&'a [u8]>,
}

impl<'a> Request<'a> {
    /// Source: redis 7.0 `sort.c:sortCommandGeneric`.
    fn parse(
        args: &Args<'a>,
        may_store: bool,
        reads_every_key: bool,
    ) -> Result<Request<'a>, CommandError> {
        let mut request = Request {
            by: None,
            unsorted: false,
            limit: (0, -1),
            get: Vec::new(),
            desc: false,
            alpha: false,
            store: None,
        };
        let mut index = 2;
        while index < args.len() {
            let left = args.len() - index - 1;
            match args.at(index).to_ascii_lowercase().as_slice() {
                b"asc" => request.desc = false,
                b"desc" => request.desc = true,
                b"alpha" => request.alpha = true,
                b"limit" if left >= 2 => {
                    request.limit = (int(args.at(index + 1))?, int(args.at(index + 2))?);
                    index += 2;
                }
                b"store" if may_store && left >= 1 => {
                    request.store = Some(args.at(index + 1));
                    index += 1;
                }
                b"by" if left >= 1 => {
                    let by = args.at(index + 1);
                    request.by = Some(by);
                    if !lookup::c_text(by).contains(&b'*') {
                        request.unsorted = true;
                    } else if !reads_every_key {
                        return Err(CommandError::new(
                            "ERR BY option of SORT denied due to insufficient ACL permissions.",
                        ));
                    }
                    index += 1;
                }
                b"get" if left >= 1 => {
                    if !reads_every_key {
                        return Err(CommandError::new(
                            "ERR GET option of SORT denied due to insufficient ACL permissions.",
                        ));
                    }
                    request.get.push(args.at(index + 1));
                    index += 1;
                }
                _ => return Err(CommandError::SYNTAX),
            }
            index += 1;
        }
        Ok(request)
    }

    /// What is stored, and what a script gets, must be the same everywhere: elements of a set, which has no
    /// order, are sorted even where that was not wanted.
    fn fix_order(&mut self) {
        if self.unsorted {
            self.unsorted = false;
            self.alpha = true;
            self.by = None;
        }
    }

    /// Which of `len` elements are wanted: the first one and how many.
    fn window(&self, len: usize) -> (usize, usize) {
        let len = len as i64;
        let (first, count) = (self.limit.0.clamp(0, len), self.limit.1.clamp(-1, len));
        let count = if count < 0 { len - first } else { count.min(len - first) };
        (first as usize, count as usize)
    }
}

/// What an element is sorted by.
enum Weight {
    Number(f64),
    /// `None` where the key is missing: sorted before everything.
    Text(Option<Vec<u8>>),
    /// The element itself, as text.
    Own,
}

struct Item<'e> {
    element: &'e [u8],
    weight: Weight,
}

fn sort(ctx: &mut Ctx<'_, '_>, args: &Args<'_>, may_store: bool) -> CommandResult {
    let (key, mut request) =
        (args.at(1), Request::parse(args, may_store, ctx.env.reads_every_key)?);
    let (elements, is_set) = load(ctx, key, &request)?;
    if is_set && (request.store.is_some() || ctx.env.in_script) {
        request.fix_order();
    }
    let Some(dest) = request.store else {
        if elements.len() > LONG && ctx.env.may_block && !has_pattern(args) {
            return Ok(Effect::Sort(Box::new(LongSort { elements, is_set })));
        }
        answer(&elements, is_set, &request, Some(ctx.keys), ctx.reply)?;
        return Ok(Effect::None);
    };
    let wanted = wanted(elements.texts(), is_set, &request, Some(ctx.keys), ctx.reply.quota())?;
    // Redis leaves elements with equal texts for weights in the order of its table.
    let by_chance = request.alpha
        && request.by.is_some()
        && !request.unsorted
        && !matches!(ctx.keys.view(key).map(|entry| entry.value()), Some(ValueRef::List(_)));
    let logs_elements = by_chance && ctx.env.recorded && !wanted.is_empty();
    let effect = store_list(ctx, dest, &wanted, &request.get, logs_elements)?;
    if logs_elements {
        return Ok(as_pushes(ctx, dest));
    }
    Ok(effect)
}

/// Writes the reply of a SORT without STORE. It needs `keys` only if a pattern names some.
fn answer(
    elements: &Elements,
    is_set: bool,
    request: &Request<'_>,
    mut keys: Option<&mut Keys<'_>>,
    reply: &mut Reply,
) -> Result<(), CommandError> {
    reply.allow_cut();
    reply.quota().take(elements.len() * size_of::<&[u8]>())?;
    let wanted = wanted(elements.texts(), is_set, request, keys.as_deref_mut(), reply.quota())?;
    show(reply, &wanted, &request.get, keys)
}

/// The elements that the request asks for, in order.
fn wanted<'e>(
    elements: Vec<&'e [u8]>,
    is_set: bool,
    request: &Request<'_>,
    keys: Option<&mut Keys<'_>>,
    quota: &mut Quota,
) -> Result<Vec<&'e [u8]>, CommandError> {
    if request.unsorted && !is_set {
        // No others were read.
        return Ok(elements);
    }
    let window = request.window(elements.len());
    let mut sorted = match request.unsorted {
        true => elements,
        false => in_order(elements, is_set, request, window, keys, quota)?,
    };
    sorted.truncate(window.0 + window.1);
    sorted.drain(..window.0);
    Ok(sorted)
}

/// The elements of the key, and whether it is a set. Those of a list or sorted set that are not to
/// be sorted are only the wanted ones, backwards if the order is to be descending.
fn load(
    ctx: &mut Ctx<'_, '_>,
    key: &[u8],
    request: &Request<'_>,
) -> Result<(Elements, bool), CommandError> {
    let part = |len: usize| if request.unsorted { request.window(len) } else { (0, len) };
    let backwards = request.unsorted && request.desc;
    let quota = ctx.reply.quota();
    match ctx.keys.value(key) {
        None => Ok((Elements::default(), false)),
        Some(ValueRef::Set(set)) => {
            let mut members = Elements::for_lengths(set.iter().map(|it| it.len()), quota)?;
            set.iter().for_each(|member| members.push(member));
            Ok((members, true))
        }
        Some(ValueRef::List(list)) => {
            let (first, count) = part(list.len());
            let first = if backwards { list.len() - first - count } else { first };
            let range = || list.range(first, count);
            let mut elements = Elements::for_lengths(range().map(|it| it.elem().len()), quota)?;
            match backwards {
                true => range().rev().for_each(|it| elements.push(it.elem())),
                false => range().for_each(|it| elements.push(it.elem())),
            }
            Ok((elements, false))
        }
        Some(ValueRef::Zset(zset)) => {
            let (first, count) = part(zset.len());
            let range = || zset.range_by_rank(first, count, backwards).map(|(member, _)| member);
            let mut members = Elements::for_lengths(range().map(|it| it.len()), quota)?;
            range().for_each(|member| members.push(member));
            if zset.encoding() == "listpack"
                && ctx.keys.keep(key)
                && let Some(zset) = ctx.keys.zset_mut(key)?
            {
                // As in Redis, a sorted set is unpacked for it and stays so.
                zset.unpack();
            }
            Ok((members, false))
        }
        Some(_) => Err(CommandError::WRONG_TYPE),
    }
}

/// The elements, of which those in the window are where a full sort puts them.
fn in_order<'e>(
    mut elements: Vec<&'e [u8]>,
    is_set: bool,
    request: &Request<'_>,
    (first, count): (usize, usize),
    keys: Option<&mut Keys<'_>>,
    quota: &mut Quota,
) -> Result<Vec<&'e [u8]>, CommandError> {
    let whole = request.store.is_some();
    if is_set && whole {
        // Elements that compare as equal are stored in the same order everywhere.
        elements.sort_unstable();
    }
    let mut items = weighed(&elements, request, keys, quota)?;
    // A stable sort copies half of them.
    quota.take(items.len() / 2 * size_of::<Item<'_>>())?;
    let order = |a: &Item<'_>, b: &Item<'_>| {
        let order = compare(a, b, whole);
        if request.desc { order.reverse() } else { order }
    };
    if request.by.is_some() && count != items.len() {
        if count > 0 {
            sort_part(&mut items, first, first + count - 1, &order);
        }
    } else {
        items.sort_by(order);
    }
    Ok(items.into_iter().map(|item| item.element).collect())
}

/// The elements with what they are sorted by.
fn weighed<'e>(
    elements: &[&'e [u8]],
    request: &Request<'_>,
    mut keys: Option<&mut Keys<'_>>,
    quota: &mut Quota,
) -> Result<Vec<Item<'e>>, CommandError> {
    quota.take(elements.len() * size_of::<Item<'_>>())?;
    let by = request.by.map(Pattern::new);
    let (mut wrong, mut items) = (false, Vec::with_capacity(elements.len()));
    for &element in elements {
        let value =
            by.as_ref().map(|by| by.value(keys.as_deref_mut(), element, quota)).transpose()?;
        let weight = match (request.alpha, value) {
            (true, None) => Weight::Own,
            (true, Some(text)) => Weight::Text(text),
            (false, Some(None)) => Weight::Number(0.0),
            (false, value) => {
                let text = value.flatten();
                let number = number_of(text.as_deref().unwrap_or(element));
                wrong |= number.is_none();
                Weight::Number(number.unwrap_or(0.0))
            }
        };
        items.push(Item { element, weight });
    }
    match wrong {
        true => Err(CommandError::new("ERR One or more scores can't be converted into double")),
        false => Ok(items),
    }
}

/// Source: redis 7.0 `sort.c:sortCompare`. Texts that are only shown are compared by the C library,
/// which stops at a NUL; what is stored is compared as a `whole`.
fn compare(a: &Item<'_>, b: &Item<'_>, whole: bool) -> Ordering {
    let texts = |a: &[u8], b: &[u8]| {
        if whole { a.cmp(b) } else { lookup::c_text(a).cmp(lookup::c_text(b)) }
    };
    match (&a.weight, &b.weight) {
        (Weight::Number(x), Weight::Number(y)) => {
            // None of them is NaN. Equal ones are told apart by the elements.
            x.partial_cmp(y).unwrap_or(Ordering::Equal).then_with(|| a.element.cmp(b.element))
        }
        (Weight::Text(Some(x)), Weight::Text(Some(y))) => texts(x, y),
        (Weight::Text(x), Weight::Text(y)) => x.is_some().cmp(&y.is_some()),
        _ => texts(a.element, b.element),
    }
}

fn show(
    reply: &mut Reply,
    elements: &[&[u8]],
    get: &[&[u8]],
    mut keys: Option<&mut Keys<'_>>,
) -> Result<(), CommandError> {
    let patterns: Vec<Pattern<'_>> = get.iter().map(|get| Pattern::new(get)).collect();
    if patterns.is_empty() {
        reply.expect_result(|| elements.iter().map(|it| it.len() + crate::size::FRAME).sum());
    }
    reply.array(elements.len() * patterns.len().max(1));
    for element in elements {
        if patterns.is_empty() {
            reply.bulk(element);
        }
        for pattern in &patterns {
            match pattern.value(keys.as_deref_mut(), element, reply.quota())? {
                Some(value) => reply.bulk(&value),
                None => reply.null(),
            }
            reply.check()?;
        }
    }
    Ok(())
}

fn store_list(
    ctx: &mut Ctx<'_, '_>,
    dest: &[u8],
    elements: &[&[u8]],
    get: &[&[u8]],
    logs_elements: bool,
) -> CommandResult {
    let patterns: Vec<Pattern<'_>> = get.iter().map(|get| Pattern::new(get)).collect();
    let mut list = Box::new(List::new());
    let (limits, quota) = (&ctx.env.limits, ctx.reply.quota());
    for element in elements {
        if patterns.is_empty() {
            quota.take(element.len() + size::FRAME)?;
            list.push_back(element, limits);
        }
        for pattern in &patterns {
            let value = pattern.value(Some(ctx.keys), element, quota)?.unwrap_or_default();
            quota.take(value.len())?;
            list.push_back(&value, limits);
        }
    }
    if logs_elements {
        // In the effect, its record, the log and the AOF's buffer.
        quota.take_with(|| list.iter().map(|it| 4 * size::in_reply(it.elem())).sum())?;
    }
    // Each GET can repeat a large value for every element.
    size::check_value(ctx.env, || list.mem_usage())?;
    let len = list.len();
    ctx.keys.dirty((len as u64).saturating_sub(1));
    store(ctx, dest, Value::List(list), len, EventClass::LIST, "sortstore")
}

/// The commands that make the list which was just stored.
fn as_pushes(ctx: &mut Ctx<'_, '_>, dest: &[u8]) -> Effect {
    let mut commands = vec![OwnedArgs::from_parts(&[b"DEL", dest])];
    if let Some(ValueRef::List(list)) = ctx.keys.view(dest).map(|entry| entry.value()) {
        let mut elements = list.iter();
        while elements.len() > 0 {
            let mut push = OwnedArgs::from_parts(&[b"RPUSH", dest]);
            elements
                .by_ref()
                .take(PUSHED_ELEMENTS)
                .for_each(|it| it.elem().with(|text| push.push(text)));
            commands.push(push);
        }
    }
    Effect::Replace(commands)
}

#[cfg(test)]
mod tests;
