//! BITOP.

use super::each_piece;
use crate::family::common::*;
use crate::family::string::text_of;
use crate::{
    Command, CommandError, CommandResult, CommandSpec, Ctx, DataFn, Effect, Group, at, each,
};
use keyspace::{EventClass, SetTtl};
use resp::Args;
use structures::bits::combine;

/// BITOP AND|OR|XOR|NOT|DIFF|DIFF1|ANDOR|ONE destkey key [key …]
pub const BITOP: Command<DataFn> = Command::new(
    CommandSpec::new("bitop", -4, Group::Bitmap)
        .flags(GROW)
        .keys(&[at(2, OW_UPDATE), each(3, RO_ACCESS)])
        .since("2.6.0")
        .doc("O(n) for n bytes of all keys", "Combines strings bit by bit and stores the result."),
    bitop,
);

#[derive(Clone, Copy, PartialEq, Eq)]
enum Operation {
    And,
    Or,
    Xor,
    Not,
    /// Bits of the first string that no other has.
    Diff,
    /// Bits of the other strings that the first lacks.
    Diff1,
    /// Bits of the first string that some other has too.
    AndOr,
    /// Bits that exactly one string has.
    One,
}

impl Operation {
    fn parse(word: &[u8]) -> Result<Operation, CommandError> {
        match word.to_ascii_lowercase().as_slice() {
            b"and" => Ok(Operation::And),
            b"or" => Ok(Operation::Or),
            b"xor" => Ok(Operation::Xor),
            b"not" => Ok(Operation::Not),
            b"diff" => Ok(Operation::Diff),
            b"diff1" => Ok(Operation::Diff1),
            b"andor" => Ok(Operation::AndOr),
            b"one" => Ok(Operation::One),
            _ => Err(CommandError::SYNTAX),
        }
    }

    /// Combines bytes of the result with those of another string. Loops of this form are compiled
    /// to operations on whole vectors.
    fn combine(self, result: &mut [u8], other: &[u8]) {
        match self {
            Operation::And | Operation::AndOr => combine(result, other, |own, other| own & other),
            Operation::Or => combine(result, other, |own, other| own | other),
            Operation::Diff | Operation::Diff1 => combine(result, other, |own, other| own & !other),
            Operation::Xor | Operation::One => combine(result, other, |own, other| own ^ other),
            Operation::Not => combine(result, other, |_, other| !other),
        }
    }
}

/// Shorter strings count as if zeros followed them; the result is as long as the longest one.
/// Source: redis 7.0 `bitops.c:bitopCommand`.
fn bitop(ctx: &mut Ctx<'_, '_>, args: &Args<'_>) -> CommandResult {
    const ONE_SOURCE: CommandError =
        CommandError::new("ERR BITOP NOT must be called with a single source key.");
    let (operation, dest) = (Operation::parse(args.at(1))?, args.at(2));
    if operation == Operation::Not && args.len() != 4 {
        return Err(ONE_SOURCE);
    }
    if matches!(operation, Operation::Diff | Operation::Diff1 | Operation::AndOr) && args.len() < 5
    {
        let name = args.at(1).to_ascii_uppercase();
        return Err(CommandError::quoting(&[
            b"ERR BITOP ",
            &name,
            b" must be called with at least two source keys.",
        ]));
    }
    if !matches!(operation, Operation::And | Operation::Or | Operation::Xor | Operation::Not) {
        ctx.admit_newer_write()?;
    }
    let mut len = 0;
    for key in args.tail(3).iter() {
        len = len.max(ctx.keys.string(key)?.map_or(0, |text| text.len()));
    }
    if len == 0 {
        if ctx.keys.remove(dest) {
            ctx.keys.modified(EventClass::GENERIC, "del", dest);
        }
        ctx.reply.integer(0);
        return Ok(Effect::Verbatim);
    }
    // The result is computed, and then copied into its key.
    ctx.reply.quota().take(2 * len)?;
    let result = combined(ctx, args, operation, len)?;
    // The sources may be sparse, and so much smaller than the result.
    crate::size::check_value(ctx.env, || crate::size::of_text(&result[LEAD..]))?;
    ctx.keys.overwrite_string(dest, &result[LEAD..], SetTtl::Clear);
    if let Some(entry) = ctx.keys.write(dest) {
        // Its encoding is `raw`, also if it is short or looks like a number.
        entry.grow_str(0);
    }
    ctx.keys.modified(EventClass::STRING, "set", dest);
    ctx.reply.count(len);
    Ok(Effect::Verbatim)
}

/// Unused bytes before a result. It would often begin a page, and its copy in the key 16 bytes into one: between such
/// addresses AMD's Zen 3 copies many times slower (`rep movsb`), which doubled the time for 8 KiB.
const LEAD: usize = 64;

/// [`LEAD`] bytes and the result.
fn combined(
    ctx: &Ctx<'_, '_>,
    args: &Args<'_>,
    operation: Operation,
    len: usize,
) -> Result<Vec<u8>, CommandError> {
    let mut result = Vec::with_capacity(LEAD + len);
    result.resize(LEAD, 0);
    // These two apply the first string to the union of the others.
    let first_is_last = matches!(operation, Operation::Diff1 | Operation::AndOr);
    let step = if first_is_last { Operation::Or } else { operation };
    let mut sources = args.tail(3 + usize::from(first_is_last)).iter();
    // One string is taken as it is.
    if operation != Operation::Not
        && let Some(entry) = sources.next().and_then(|key| ctx.keys.view(key))
    {
        each_piece(text_of(entry)?, 0, usize::MAX, &mut |piece| result.extend_from_slice(piece));
    }
    result.resize(LEAD + len, 0);
    let bits = &mut result[LEAD..];
    // For ONE: the bits that were seen more than once.
    let mut repeated = vec![0; if operation == Operation::One { len } else { 0 }];
    let last = first_is_last.then(|| (operation, args.at(3)));
    for (step, key) in sources.map(|key| (step, key)).chain(last) {
        let mut at = 0;
        if let Some(entry) = ctx.keys.view(key) {
            each_piece(text_of(entry)?, 0, usize::MAX, &mut |piece| {
                if step == Operation::One {
                    let shared = bits[at..].iter().zip(piece).map(|(own, other)| own & other);
                    repeated[at..].iter_mut().zip(shared).for_each(|(seen, again)| *seen |= again);
                }
                step.combine(&mut bits[at..], piece);
                at += piece.len();
            });
        }
        if matches!(step, Operation::And | Operation::AndOr) {
            bits[at..].fill(0);
        }
    }
    Operation::Diff.combine(bits, &repeated);
    Ok(result)
}
