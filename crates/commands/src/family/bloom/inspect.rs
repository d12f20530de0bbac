//! The commands that describe a filter, and that copy it in chunks.

use super::{NOT_FOUND, filter_of, may_allocate, note_change, spec};
use crate::family::common::*;
use crate::{Command, CommandError, CommandResult, Ctx, DataFn, Effect, at, protocol};
use keyspace::{Keys, SetTtl, WrongType};
use resp::{Args, Reply};
use structures::Value;
use structures::bloom::{Bloom, Layer};

/// The longest chunk.
const CHUNK_BYTES: usize = 16 << 20;

fn existing<'k>(keys: &'k mut Keys<'_>, key: &[u8]) -> Result<&'k Bloom, CommandError> {
    Ok(filter_of(keys.read(key).ok_or(NOT_FOUND)?)?)
}

/// BF.CARD key
pub const CARD: Command<DataFn> = Command::new(
    spec("bf.card", 2)
        .flags(READ_FAST)
        .keys(&[at(1, RO)])
        .doc("O(1)", "Counts the items that have entered a Bloom filter."),
    |ctx, args| {
        let filter = ctx.keys.read(args.at(1)).map(filter_of).transpose()?;
        ctx.reply.integer(filter.map_or(0, Bloom::items) as i64);
        Ok(Effect::None)
    },
);

/// BF.INFO key [CAPACITY | SIZE | FILTERS | ITEMS | EXPANSION]
pub const INFO: Command<DataFn> = Command::new(
    spec("bf.info", -2)
        .flags(READ_FAST)
        .keys(&[at(1, RO)])
        .doc("O(1)", "Describes a Bloom filter."),
    info,
);

fn info(ctx: &mut Ctx<'_, '_>, args: &Args<'_>) -> CommandResult {
    if args.len() > 3 {
        return Err(CommandError::arity("bf.info"));
    }
    let filter = existing(ctx.keys, args.at(1))?;
    let layers = filter.layers();
    let all = [
        ("capacity", "Capacity", Some(layers.iter().map(|it| it.shape.capacity).sum())),
        // With Redis's overhead, so that the figure stays the same in a move. MEMORY USAGE has ours.
        ("size", "Size", Some((32 + 64 * layers.len() + filter.bytes()) as u64)),
        ("filters", "Number of filters", Some(layers.len() as u64)),
        ("items", "Number of items inserted", Some(filter.items())),
        ("expansion", "Expansion rate", filter.scales().then(|| filter.growth().into())),
    ];
    let wanted =
        Vec::from_iter(all.into_iter().filter(|(word, ..)| args.len() == 2 || args.is(2, word)));
    if wanted.is_empty() {
        return Err(CommandError::new("Invalid information value"));
    }
    let write = |reply: &mut Reply, has_titles: bool| {
        if has_titles {
            reply.map(wanted.len())
        } else {
            reply.array(1)
        }
        for (_, title, value) in &wanted {
            if has_titles {
                reply.simple(title);
            }
            match value {
                Some(value) => reply.integer(*value as i64),
                None => reply.null(),
            }
        }
    };
    protocol::either(ctx.reply, |reply| write(reply, args.len() == 2), |reply| write(reply, true));
    Ok(Effect::None)
}

/// BF.DEBUG key
pub const DEBUG: Command<DataFn> = Command::new(
    spec("bf.debug", 2)
        .flags(READ_FAST)
        .keys(&[at(1, RO)])
        .doc("O(n) for n layers", "Describes each layer of a Bloom filter."),
    |ctx, args| {
        let filter = existing(ctx.keys, args.at(1))?;
        ctx.reply.array(1 + filter.layers().len());
        ctx.reply.text(&format!("size:{}", filter.items()));
        for Layer { shape, items, .. } in filter.layers() {
            let (bytes, bits, probes, capacity) =
                (shape.bytes(), shape.bits, shape.probes, shape.capacity);
            ctx.reply.text(&format!(
                "bytes:{bytes} bits:{bits} hashes:{probes} hashwidth:64 capacity:{capacity} size:{items} ratio:{}",
                six_digits(shape.error)
            ));
        }
        Ok(Effect::None)
    },
);

/// A rate below 1 as C's `%g` prints it.
fn six_digits(rate: f64) -> String {
    let rounded: f64 = format!("{rate:.5e}").parse().unwrap_or(rate);
    match format!("{rounded:e}").split_once("e-") {
        Some((digits, exponent)) if rounded < 1e-4 => format!("{digits}e-{exponent:0>2}"),
        _ => rounded.to_string(),
    }
}

fn cursor(arg: &[u8]) -> Result<usize, CommandError> {
    let cursor = stdx::parse_i64(arg).and_then(|cursor| usize::try_from(cursor).ok());
    cursor.ok_or(CommandError::new("ERR Second argument must be numeric"))
}

/// BF.SCANDUMP key iterator
pub const SCANDUMP: Command<DataFn> = Command::new(
    spec("bf.scandump", 3)
        .flags(READ)
        .keys(&[at(1, RO_ACCESS)])
        .doc("O(n) for a chunk of n bytes", "Returns the next chunk of a Bloom filter."),
    |ctx, args| {
        let (filter, cursor) = (existing(ctx.keys, args.at(1))?, cursor(args.at(2))?);
        let chunk = match cursor.checked_sub(1) {
            Some(at) => ctx
                .reply
                .quota()
                .take(filter.bytes().min(CHUNK_BYTES))
                .map(|()| filter.chunk(at, CHUNK_BYTES))?,
            None => filter.header(),
        };
        ctx.reply.array(2);
        ctx.reply.count(match (cursor, chunk.len()) {
            (0, _) => 1,
            (_, 0) => 0,
            (cursor, len) => cursor + len,
        });
        ctx.reply.bulk(&chunk);
        Ok(Effect::None)
    },
);

/// BF.LOADCHUNK key iterator data
pub const LOADCHUNK: Command<DataFn> = Command::new(
    spec("bf.loadchunk", 4)
        .flags(GROW)
        .keys(&[at(1, RW_UPDATE)])
        .doc("O(n) for a chunk of n bytes", "Restores a chunk that BF.SCANDUMP has returned."),
    load_chunk,
);

fn load_chunk(ctx: &mut Ctx<'_, '_>, args: &Args<'_>) -> CommandResult {
    const BAD_DATA: CommandError = CommandError::new("ERR received bad data");
    let (key, cursor, chunk) = (args.at(1), cursor(args.at(2))?, args.at(3));
    ctx.keys.note_module_write(key);
    if let Some(entry) = ctx.keys.write(key) {
        let filter = entry.bloom_mut().ok_or(WrongType)?;
        if !filter.load_chunk(cursor.checked_sub(chunk.len() + 1).ok_or(BAD_DATA)?, chunk) {
            return Err(CommandError::new("ERR invalid offset - the chunk lies within no layer"));
        }
    } else if cursor == 1 {
        ctx.admit_module_key()?;
        let filter =
            Bloom::from_header(chunk, &mut |bytes| may_allocate(ctx.env, ctx.reply, bytes))?;
        ctx.keys.put(key, Value::Bloom(filter.ok_or(BAD_DATA)?), SetTtl::Clear);
    } else {
        return Err(NOT_FOUND);
    }
    note_change(ctx, key);
    ctx.reply.ok();
    Ok(Effect::Verbatim)
}
