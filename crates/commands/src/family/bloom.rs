//! The commands of Bloom filters.
//!
//! A creation is logged as BF.RESERVE with all its settings, and an addition with the items that have entered. So no copy depends on
//! its own defaults or memory.

mod inspect;
#[cfg(test)]
mod tests;

use crate::family::common::*;
use crate::{
    Command, CommandError, CommandResult, CommandSpec, Ctx, DataFn, Effect, Env, Group, at,
};
use keyspace::{SetTtl, WrongType};
use resp::{Args, NoMemory, OwnedArgs, Reply};
use structures::bloom::{Bloom, CAPACITY_MAX, GROWTH_MAX, Refusal, Settings};
use structures::{Entry, Value, ValueRef};

/// The commands of this family.
pub const TABLE: &[&Command<DataFn>] = &[
    &RESERVE,
    &ADD,
    &MADD,
    &INSERT,
    &EXISTS,
    &MEXISTS,
    &inspect::CARD,
    &inspect::INFO,
    &inspect::DEBUG,
    &inspect::SCANDUMP,
    &inspect::LOADCHUNK,
];

const NOT_FOUND: CommandError = CommandError::new("ERR not found");

const fn spec(name: &'static str, arity: i32) -> CommandSpec {
    CommandSpec::new(name, arity, Group::Bloom).since("8.0.0")
}

fn filter_of(entry: &Entry) -> Result<&Bloom, WrongType> {
    if let ValueRef::Bloom(filter) = entry.value() { Ok(filter) } else { Err(WrongType) }
}

impl From<Refusal> for CommandError {
    fn from(refusal: Refusal) -> CommandError {
        match refusal {
            Refusal::Full => CommandError::new("ERR non scaling filter is full"),
            Refusal::TooLarge => CommandError::new(
                "ERR the filter would be too large: a layer has at most 8 GiB, and needs an error rate above zero",
            ),
            Refusal::NoMemory => NoMemory.into(),
        }
    }
}

/// A short command can ask for gigabytes, so a layer must also fit `maxmemory` by itself.
fn may_allocate(env: &Env, reply: &mut Reply, bytes: usize) -> bool {
    env.from_master || (bytes as u64 <= env.value_max && reply.quota().take(bytes).is_ok())
}

/// Makes a key that does not exist, and returns the command that does the same.
fn create(
    ctx: &mut Ctx<'_, '_>,
    key: &[u8],
    settings: Settings,
) -> Result<OwnedArgs, CommandError> {
    ctx.admit_module_key()?;
    let filter = Bloom::new(settings, &mut |bytes| may_allocate(ctx.env, ctx.reply, bytes))?;
    ctx.keys.put(key, Value::Bloom(filter), SetTtl::Clear);
    note_change(ctx, key);
    let (error, capacity) = (format!("{:?}", settings.error), settings.capacity.to_string());
    let mut command =
        OwnedArgs::from_parts(&[b"BF.RESERVE", key, error.as_bytes(), capacity.as_bytes()]);
    if settings.scales || settings.growth == 0 {
        command.push(b"EXPANSION");
        command.push(settings.growth.to_string().as_bytes());
    } else {
        command.push(b"NONSCALING");
    }
    Ok(command)
}

/// As in Redis, filters raise no keyspace events.
fn note_change(ctx: &mut Ctx<'_, '_>, key: &[u8]) {
    ctx.keys.signal(key);
    ctx.keys.dirty(1);
}

fn error_rate(arg: &[u8]) -> Result<f64, CommandError> {
    let rate = stdx::parse_f64(arg).ok_or(CommandError::new("ERR bad error rate"))?;
    let out_of_range =
        CommandError::new("ERR error rate must be in the range (0.000000, 1.000000)");
    if rate > 0.0 && rate < 1.0 { Ok(rate) } else { Err(out_of_range) }
}

fn capacity(arg: &[u8]) -> Result<u64, CommandError> {
    let capacity = stdx::parse_i64(arg).ok_or(CommandError::new("ERR bad capacity"))?;
    let capacity = u64::try_from(capacity).ok().filter(|it| (1..=CAPACITY_MAX).contains(it));
    capacity.ok_or(CommandError::new("ERR capacity must be in the range [1, 1073741824]"))
}

fn growth(arg: &[u8]) -> Result<u32, CommandError> {
    let growth = stdx::parse_i64(arg).ok_or(CommandError::new("ERR bad expansion"))?;
    let growth = u32::try_from(growth).ok().filter(|it| *it <= GROWTH_MAX);
    growth.ok_or(CommandError::new("ERR expansion must be in the range [0, 32768]"))
}

/// A filter that does not scale stores this factor, whatever the server's default. So all its copies have the same DUMP.
fn without_scaling(settings: Settings) -> Settings {
    let growth = if settings.growth == 0 { 0 } else { Settings::default().growth };
    Settings { scales: false, growth, ..settings }
}

/// BF.RESERVE key error_rate capacity [EXPANSION expansion] [NONSCALING]
const RESERVE: Command<DataFn> = Command::new(
    spec("bf.reserve", -4)
        .flags(GROW)
        .keys(&[at(1, RW_INSERT)])
        .doc("O(1)", "Creates an empty Bloom filter."),
    reserve,
);

fn reserve(ctx: &mut Ctx<'_, '_>, args: &Args<'_>) -> CommandResult {
    let key = args.at(1);
    let mut settings = Settings {
        error: error_rate(args.at(2))?,
        capacity: capacity(args.at(3))?,
        ..ctx.env.bloom
    };
    let (mut at, mut given_growth, mut scales) = (4, None, true);
    while at < args.len() {
        if args.is(at, "expansion") {
            at += 1;
            given_growth =
                Some(growth(args.get(at).ok_or(CommandError::new("ERR no expansion"))?)?);
        } else if args.is(at, "nonscaling") {
            scales = false;
        } else if !ctx.env.from_master {
            // Redis ignores other words, and logs them.
            return Err(CommandError::SYNTAX);
        }
        at += 1;
    }
    settings.growth = given_growth.unwrap_or(if scales { settings.growth } else { 1 });
    if !scales {
        if given_growth > Some(0) {
            return Err(CommandError::new("Nonscaling filters cannot expand"));
        }
        settings = without_scaling(settings);
    }
    if ctx.keys.before_write(key).map(filter_of).transpose()?.is_some() {
        return Err(CommandError::new("ERR item exists"));
    }
    let logged = create(ctx, key, settings)?;
    ctx.reply.ok();
    Ok(Effect::Replace(vec![logged]))
}

/// BF.ADD key item
const ADD: Command<DataFn> = Command::new(
    spec("bf.add", 3).flags(GROW).keys(&[at(1, RW_INSERT)]).doc(
        "O(k) for k hash functions in all layers",
        "Adds an item to a Bloom filter, creating it if needed.",
    ),
    |ctx, args| add_items(ctx, args, 2, Some(ctx.env.bloom), false),
);

/// BF.MADD key item [item …]
const MADD: Command<DataFn> = Command::new(
    spec("bf.madd", -3)
        .flags(GROW)
        .keys(&[at(1, RW_INSERT)])
        .doc("O(k) per item", "Adds items to a Bloom filter, creating it if needed."),
    |ctx, args| add_items(ctx, args, 2, Some(ctx.env.bloom), true),
);

/// BF.INSERT key [CAPACITY capacity] [ERROR error] [EXPANSION expansion] [NOCREATE] [NONSCALING] ITEMS item [item …]
const INSERT: Command<DataFn> = Command::new(
    spec("bf.insert", -4).flags(GROW).keys(&[at(1, RW_INSERT)]).doc(
        "O(k) per item",
        "Adds items to a Bloom filter, creating it with the given settings if needed.",
    ),
    insert,
);

fn insert(ctx: &mut Ctx<'_, '_>, args: &Args<'_>) -> CommandResult {
    let (mut settings, mut creates, mut at) = (ctx.env.bloom, true, 2);
    let too_few = || CommandError::arity("bf.insert");
    loop {
        // Redis looks only at the first letters, so programs abbreviate these words.
        let word = args.get(at).ok_or_else(too_few)?.to_ascii_lowercase();
        let is = |option: &str, least| word.len() >= least && option.as_bytes().starts_with(&word);
        at += 1;
        if is("items", 1) {
            break;
        } else if is("nocreate", 3) {
            creates = false;
        } else if is("nonscaling", 3) {
            settings.scales = false;
        } else {
            let value = args.get(at).ok_or_else(too_few)?;
            at += 1;
            match () {
                () if is("capacity", 1) => settings.capacity = capacity(value)?,
                () if is("error", 2) => settings.error = error_rate(value)?,
                () if is("expansion", 2) => settings.growth = growth(value)?,
                () => return Err(CommandError::new("Unknown argument received")),
            }
        }
    }
    if at == args.len() {
        return Err(too_few());
    }
    let settings = if settings.scales { settings } else { without_scaling(settings) };
    add_items(ctx, args, at, creates.then_some(settings), true)
}

/// Adds the arguments from `first` on. An array of results ends with the first refusal.
#[inline]
fn add_items(
    ctx: &mut Ctx<'_, '_>,
    args: &Args<'_>,
    first: usize,
    settings: Option<Settings>,
    is_array: bool,
) -> CommandResult {
    let Ctx { keys, reply, env, .. } = ctx;
    let (key, start) = (args.at(1), reply.mark());
    keys.note_module_write(key);
    let Some(entry) = keys.write(key) else {
        return create_and_add(ctx, args, first, settings, is_array);
    };
    let filter = entry.bloom_mut().ok_or(WrongType)?;
    let (mut end, mut has_changed, mut refusal) = (first, false, None);
    while end < args.len() && refusal.is_none() {
        match filter.add(args.at(end), &mut |bytes| may_allocate(env, reply, bytes)) {
            Ok(is_new) => {
                reply.boolean(is_new);
                (end, has_changed) = (end + 1, has_changed || is_new);
            }
            // Redis also logs the additions that a full filter has refused.
            Err(Refusal::Full) if env.from_master => break,
            Err(why) if !is_array || env.from_master => return Err(why.into()),
            Err(why) => refusal = Some(CommandError::from(why)),
        }
    }
    refusal.iter().for_each(|error| reply.error_bytes(error.bytes()));
    if is_array {
        reply.array_at(start, end - first + usize::from(refusal.is_some()));
    }
    if has_changed {
        note_change(ctx, key);
    }
    Ok(if has_changed && end < args.len() {
        Effect::Replace(vec![addition(args, first..end)])
    } else {
        Effect::Verbatim
    })
}

fn addition(args: &Args<'_>, items: std::ops::Range<usize>) -> OwnedArgs {
    let mut command = OwnedArgs::from_parts(&[b"BF.MADD", args.at(1)]);
    items.for_each(|at| command.push(args.at(at)));
    command
}

/// The first item always enters, since a filter has a capacity of at least one.
#[cold]
fn create_and_add(
    ctx: &mut Ctx<'_, '_>,
    args: &Args<'_>,
    first: usize,
    settings: Option<Settings>,
    is_array: bool,
) -> CommandResult {
    let mut logged = vec![create(ctx, args.at(1), settings.ok_or(NOT_FOUND)?)?];
    match add_items(ctx, args, first, None, is_array)? {
        Effect::Replace(some) => logged.extend(some),
        _ => logged.push(addition(args, first..args.len())),
    }
    Ok(Effect::Replace(logged))
}

/// BF.EXISTS key item
const EXISTS: Command<DataFn> = Command::new(
    spec("bf.exists", 3).flags(READ_FAST).keys(&[at(1, RO_ACCESS)]).doc(
        "O(k) for k hash functions in all layers",
        "Tells whether an item may have been added to a Bloom filter.",
    ),
    exists,
);

/// BF.MEXISTS key item [item …]
const MEXISTS: Command<DataFn> = Command::new(
    spec("bf.mexists", -3).flags(READ_FAST).keys(&[at(1, RO_ACCESS)]).doc(
        "O(k) per item",
        "Tells for each item whether it may have been added to a Bloom filter.",
    ),
    |ctx, args| {
        ctx.reply.array(args.len() - 2);
        exists(ctx, args)
    },
);

/// As in Redis, a key of another type has no items.
fn exists(ctx: &mut Ctx<'_, '_>, args: &Args<'_>) -> CommandResult {
    let filter = ctx.keys.read(args.at(1)).and_then(|entry| filter_of(entry).ok());
    args.tail(2)
        .iter()
        .for_each(|item| ctx.reply.boolean(filter.is_some_and(|it| it.contains(item))));
    Ok(Effect::None)
}
