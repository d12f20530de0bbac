//! Returning values, as JSON text or in the types of the protocol.

use super::{Matches, NO_PATH, document, limited, path_at, select, spec};
use crate::family::common::*;
use crate::{Command, CommandError, CommandResult, Ctx, DataFn, Effect, Env, at, upto_last};
use json::{Document, Error, Kind, Number, Path, Printer, Step, Stopped, Style, View};
use resp::{Args, NoMemory, Reply};
use smallvec::SmallVec;
use structures::ValueRef;

pub(super) const TOO_LONG: CommandError =
    CommandError::new("ERR the reply would exceed proto-max-bulk-len");

/// The option FORMAT, which needs RESP3.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Format {
    /// JSON text.
    Text,
    /// Scalars in the types of the protocol, and the rest as text.
    Scalars,
    /// Everything in the types of the protocol.
    Expanded,
}

impl Format {
    pub(super) fn parse(
        ctx: &Ctx<'_, '_>,
        args: &Args<'_>,
        at: usize,
    ) -> Result<Format, CommandError> {
        let all =
            [("string", Format::Text), ("expand1", Format::Scalars), ("expand", Format::Expanded)];
        crate::protocol::refuse_resp2(ctx.env, ctx.reply, || {
            CommandError::new("ERR FORMAT argument is not supported on RESP2")
        })?;
        let found = all.into_iter().find(|(name, _)| at < args.len() && args.is(at, name));
        found.map(|it| it.1).ok_or(CommandError::new("ERR wrong reply format"))
    }

    pub(super) fn write(self, reply: &mut Reply, value: View<'_>) {
        match (self, value.kind()) {
            (Format::Text, _) | (Format::Scalars, Kind::Array(_) | Kind::Object(_)) => {
                return reply.bulk(&value.to_text());
            }
            (_, Kind::Array(len)) => reply.array(len),
            (_, Kind::Object(len)) => reply.map(len),
            (_, Kind::Bool(flag)) => reply.boolean(flag),
            (_, scalar) => write_scalar(reply, scalar),
        }
        write_children(reply, value, &|reply, child| self.write(reply, child));
    }
}

fn write_children(reply: &mut Reply, parent: View<'_>, write: &dyn Fn(&mut Reply, View<'_>)) {
    for (step, child) in parent.children() {
        if let Step::Member(name) = step {
            reply.bulk(name);
        }
        write(reply, child);
    }
}

/// A number, a string or null.
pub(super) fn write_scalar(reply: &mut Reply, scalar: Kind<'_>) {
    match scalar {
        Kind::Number(Number::Int(int)) => reply.integer(int),
        Kind::Number(other) => reply.double(other.as_f64()),
        Kind::Text(text) => reply.bulk(text),
        _ => reply.null(),
    }
}

/// One byte of a document becomes at most so many in a reply.
pub(super) const REPLY_BYTES: usize = 8;

/// Refuses at once what is certain to be too long, since a short path can repeat a large value many times. Returns the size.
fn check_size<'a, 'v: 'a>(
    env: &Env,
    values: impl IntoIterator<Item = &'a View<'v>>,
) -> Result<usize, CommandError> {
    let bytes: usize = values.into_iter().map(|value| value.size().data).sum();
    if bytes as u64 > env.bulk_max { Err(TOO_LONG) } else { Ok(bytes) }
}

/// Writes one bulk string of JSON text, of about `size` bytes.
#[inline]
fn write_text(
    (env, reply): (&Env, &mut Reply),
    (style, size): (Style<'_>, usize),
    print: impl FnOnce(&mut Printer<'_>) -> Result<(), Stopped>,
) -> Result<(), CommandError> {
    let (capacity, mut refusal) = (size + size / 4 + 24, TOO_LONG);
    reply.quota().take(capacity)?;
    let mut text = Vec::with_capacity(capacity);
    let mut on_piece = |text: &mut Vec<u8>| {
        const AHEAD: usize = 256 << 10;
        if text.len() as u64 > env.bulk_max {
            return Err(Stopped);
        }
        if text.capacity() - text.len() < AHEAD {
            let more = AHEAD + text.len() / 4;
            reply.quota().take(text.len() + more).map_err(|NoMemory| {
                refusal = NoMemory.into();
                Stopped
            })?;
            text.reserve_exact(more);
        }
        Ok(())
    };
    let result = print(&mut Printer::new(&mut text, style, &mut on_piece));
    result.map(|()| reply.bulk(&text)).map_err(|Stopped| refusal)
}

/// JSON.GET key [INDENT indent] [NEWLINE newline] [SPACE space] [FORMAT format] [path …]
pub const GET: Command<DataFn> = Command::new(
    spec("json.get", -2).flags(READ).keys(&[at(1, RO_ACCESS)]).doc(
        "O(n) for n values that are searched or returned",
        "Returns the values at some paths of a JSON document.",
    ),
    get,
);

fn get(ctx: &mut Ctx<'_, '_>, args: &Args<'_>) -> CommandResult {
    let (mut style, mut format, mut paths) =
        (Style::default(), Format::Text, SmallVec::<[&[u8]; 4]>::new());
    let mut at = 2;
    while at < args.len() {
        let value = || args.get(at + 1).ok_or_else(|| CommandError::arity("json.get"));
        match () {
            () if args.is(at, "indent") => style.indent = value()?,
            () if args.is(at, "newline") => style.newline = value()?,
            () if args.is(at, "space") => style.space = value()?,
            () if args.is(at, "format") => format = Format::parse(ctx, args, at + 1)?,
            () => {
                paths.extend(Some(args.at(at)).filter(|_| !args.is(at, "noescape")));
                at += 1;
                continue;
            }
        }
        at += 2;
    }
    if paths.is_empty() {
        paths.push(b".");
    }
    let Some(document) = document(ctx.keys, args.at(1))? else {
        paths.iter().try_for_each(|text| Path::parse(text).map(drop))?;
        ctx.reply.null();
        return Ok(Effect::None);
    };
    match (format, &paths[..]) {
        (Format::Text, [path]) => {
            let path = Path::parse(path)?;
            let matches = select(ctx.env, ctx.reply, document, &path)?;
            if path.is_legacy() && matches.is_empty() {
                return Err(NO_PATH);
            }
            write_matches(ctx.env, ctx.reply, style, &matches, path.is_legacy())?;
        }
        (Format::Text, _) => get_several(ctx.env, ctx.reply, style, document, &paths)?,
        _ => get_expanded(ctx.env, ctx.reply, format, document, &paths)?,
    }
    Ok(Effect::None)
}

/// The first match of a legacy path, or else an array of all.
#[inline]
fn write_matches(
    env: &Env,
    reply: &mut Reply,
    style: Style<'_>,
    matches: &[View<'_>],
    is_legacy: bool,
) -> Result<(), CommandError> {
    let matches = if is_legacy { &matches[..1] } else { matches };
    write_text((env, reply), (style, check_size(env, matches)?), |out| {
        print_matches(out, matches, is_legacy)
    })
}

#[inline]
fn print_matches(
    out: &mut Printer<'_>,
    matches: &[View<'_>],
    is_legacy: bool,
) -> Result<(), Stopped> {
    if is_legacy { out.value(matches[0]) } else { out.array(matches.iter().copied()) }
}

/// The matches of each path, within one budget.
fn select_each<'d>(
    env: &Env,
    reply: &mut Reply,
    document: &'d Document,
    paths: &[Path<'_>],
) -> Result<Vec<Matches<'d>>, Error> {
    limited(env, reply, |budget| {
        budget.allow_for(document.view());
        paths.iter().map(|path| path.select(document.view(), budget)).collect()
    })
}

/// An object with a member for each path.
fn get_several(
    env: &Env,
    reply: &mut Reply,
    style: Style<'_>,
    document: &Document,
    texts: &[&[u8]],
) -> Result<(), CommandError> {
    let is_legacy = texts.iter().all(|text| Path::is_legacy_text(text));
    let (mut seen, mut names, mut paths) =
        (std::collections::BTreeSet::new(), Vec::new(), Vec::new());
    for &text in texts.iter().filter(|text| seen.insert(**text)) {
        reply.quota().take(size_of::<Path<'_>>() + 64 * text.len())?;
        paths.push(Path::parse(text)?);
        names.push(text);
    }
    let mut all = select_each(env, reply, document, &paths)?;
    if is_legacy {
        all.iter_mut().for_each(|matches| matches.truncate(1));
        if all.iter().any(|matches| matches.is_empty()) {
            return Err(NO_PATH);
        }
    }
    write_text((env, reply), (style, check_size(env, all.iter().flatten())?), |out| {
        out.open(b'{');
        for (name, matches) in names.iter().zip(&all) {
            out.next(Some(name))?;
            print_matches(out, matches, is_legacy)?;
        }
        out.close(b'}')
    })
}

fn get_expanded(
    env: &Env,
    reply: &mut Reply,
    format: Format,
    document: &Document,
    texts: &[&[u8]],
) -> Result<(), CommandError> {
    reply.quota().take(texts.iter().map(|text| size_of::<Path<'_>>() + 64 * text.len()).sum())?;
    let paths = texts.iter().map(|text| Path::parse(text)).collect::<Result<Vec<_>, _>>()?;
    let all = select_each(env, reply, document, &paths)?;
    reply.quota().take(REPLY_BYTES * check_size(env, all.iter().flatten())?)?;
    reply.array(all.len());
    for matches in all {
        reply.array(matches.len());
        matches.into_iter().for_each(|value| format.write(reply, value));
    }
    Ok(())
}

/// JSON.MGET key [key …] path
pub const MGET: Command<DataFn> = Command::new(
    spec("json.mget", -3).flags(READ).keys(&[upto_last(1, RO_ACCESS)]).doc(
        "That of JSON.GET for each key",
        "Returns the values at one path of several JSON documents.",
    ),
    mget,
);

/// As in Redis, a key of another type gives null.
fn mget(ctx: &mut Ctx<'_, '_>, args: &Args<'_>) -> CommandResult {
    let keys = (1..args.len() - 1).map(|at| args.at(at));
    let path = path_at(args, args.len() - 1)?;
    keys.clone().for_each(|key| _ = ctx.keys.read(key));
    let all: Vec<Option<Matches<'_>>> = limited(ctx.env, ctx.reply, |budget| {
        let select = |key| match ctx.keys.view(key).map(|entry| entry.value()) {
            Some(ValueRef::Json(document)) => {
                budget.allow_for(document.view());
                path.select(document.view(), budget).map(Some)
            }
            _ => Ok(None),
        };
        keys.map(select).collect::<Result<_, _>>()
    })?;
    let is_legacy = path.is_legacy();
    ctx.reply.array(all.len());
    for matches in all {
        match matches.filter(|matches| !(is_legacy && matches.is_empty())) {
            Some(matches) if !ctx.reply.is_over_limit() => {
                write_matches(ctx.env, ctx.reply, Style::default(), &matches, is_legacy)?;
            }
            _ => ctx.reply.null(),
        }
        ctx.reply.check()?;
    }
    Ok(Effect::None)
}

/// JSON.RESP key [path]
pub const RESP: Command<DataFn> = Command::new(
    spec("json.resp", -2).flags(READ).keys(&[at(1, RO_ACCESS)]).doc(
        "O(n) for n values that are searched or returned",
        "Returns the values at a path as nested arrays.",
    ),
    |ctx, args| {
        let path = path_at(args, 2)?;
        let Some(document) = document(ctx.keys, args.at(1))? else {
            ctx.reply.null();
            return Ok(Effect::None);
        };
        let matches = select(ctx.env, ctx.reply, document, &path)?;
        let matches = if path.is_legacy() { matches.get(..1).ok_or(NO_PATH)? } else { &matches };
        ctx.reply.quota().take(REPLY_BYTES * check_size(ctx.env, matches)?)?;
        if !path.is_legacy() {
            ctx.reply.array(matches.len());
        }
        matches.iter().for_each(|value| write_nested(ctx.reply, *value));
        Ok(Effect::None)
    },
);

fn write_nested(reply: &mut Reply, value: View<'_>) {
    let (bracket, len) = match value.kind() {
        Kind::Array(len) => ("[", len),
        Kind::Object(len) => ("{", 2 * len),
        Kind::Bool(flag) => return reply.simple(if flag { "true" } else { "false" }),
        scalar => return write_scalar(reply, scalar),
    };
    reply.array(1 + len);
    reply.simple(bracket);
    write_children(reply, value, &write_nested);
}
