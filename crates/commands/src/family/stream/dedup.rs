//! Idempotent producers: the IDMP options of XADD, XCFGSET and XIDMPRECORD.
//!
//! Source: the replies and files of redis-server 8.8.

use super::id::strict;
use crate::args::int;
use crate::family::common::*;
use crate::{Command, CommandError, CommandResult, CommandSpec, Ctx, DataFn, Effect, Group, at};
use resp::Args;
use std::borrow::Cow;
use structures::{Dedup, DedupWindow};
use xxhash_rust::xxh3::Xxh3;

/// `IDMP producer message` or `IDMPAUTO producer`.
#[derive(Default)]
pub struct IdmpOption<'a> {
    pub producer: Option<&'a [u8]>,
    message: Option<&'a [u8]>,
}

impl<'a> IdmpOption<'a> {
    /// Reads the option at `at`. Returns how many arguments it has, 0 if it is another.
    pub fn read(&mut self, args: &Args<'a>, at: usize) -> Result<usize, CommandError> {
        let mut forms = [("IDMP", 3), ("IDMPAUTO", 2)].into_iter();
        let found = forms.find(|(name, len)| {
            args.at(at).eq_ignore_ascii_case(name.as_bytes()) && at + len <= args.len()
        });
        let Some((name, len)) = found else { return Ok(0) };
        if self.producer.replace(args.at(at + 1)).is_some() {
            return Err(CommandError::new(
                "ERR syntax error, IDMP/IDMPAUTO specified multiple times",
            ));
        }
        self.message = (len == 3).then(|| args.at(at + 2));
        for (what, value) in [("producer", self.producer), ("idempotent", self.message)] {
            if value.is_some_and(<[u8]>::is_empty) {
                return Err(CommandError::owned(format!(
                    "ERR syntax error, {name} requires a non-empty {what} ID"
                )));
            }
        }
        Ok(len)
    }

    /// The producer and the message's name, if the option was given.
    pub fn names(&self, pairs: &[&[u8]]) -> Option<(&'a [u8], Cow<'a, [u8]>)> {
        Some((self.producer?, self.message.map_or_else(|| content_hash(pairs).into(), Cow::from)))
    }
}

/// The name that IDMPAUTO gives a message, whatever the order of its fields. RDB files store it, so it must equal
/// Redis's: the XXH3-128 hashes of the pairs are both added and XORed, in halves of 64 bits.
fn content_hash(pairs: &[&[u8]]) -> Vec<u8> {
    let (mut sums, mut xors) = ([0u64; 2], [0u64; 2]);
    for [field, value] in pairs.as_chunks().0 {
        let mut hasher = Xxh3::new();
        hasher.update(field);
        hasher.update(&(field.len() as u64).to_le_bytes());
        hasher.update(value);
        let hash = hasher.digest128();
        for (half, bits) in [hash as u64, (hash >> 64) as u64].into_iter().enumerate() {
            sums[half] = sums[half].wrapping_add(bits);
            xors[half] ^= bits;
        }
    }
    (0..2).flat_map(|half| (sums[half] ^ xors[1 - half].rotate_left(1)).to_le_bytes()).collect()
}

/// The deduplication state of a stream that exists, for a change.
pub fn dedup_of<'c>(ctx: &'c mut Ctx<'_, '_>, key: &[u8]) -> Result<&'c mut Dedup, CommandError> {
    ctx.keys.stream_extended(key);
    let stream = ctx.keys.stream_mut(key)?.ok_or(CommandError::NO_SUCH_KEY)?;
    let dedup = stream.dedup_mut(ctx.env.limits.stream_dedup_window);
    dedup.sweep(ctx.env.now.0);
    Ok(dedup)
}

/// XCFGSET key [IDMP-DURATION seconds] [IDMP-MAXSIZE messages]
pub const XCFGSET: Command<DataFn> = Command::new(
    CommandSpec::new("xcfgset", -2, Group::Stream)
        .flags(WRITE_FAST)
        .keys(&[at(1, RW_UPDATE)])
        .since("8.6.0")
        .doc(
            "O(n) for n remembered messages",
            "Changes how long a stream recognises a producer's retries.",
        ),
    xcfgset,
);

fn xcfgset(ctx: &mut Ctx<'_, '_>, args: &Args<'_>) -> CommandResult {
    ctx.admit_newer_write()?;
    let key = args.at(1);
    let stream = ctx.keys.stream_mut(key)?.ok_or(CommandError::NO_SUCH_KEY)?;
    let old = stream.dedup().map_or(ctx.env.limits.stream_dedup_window, Dedup::window);
    if args.len() == 2 {
        return Err(CommandError::new("ERR At least one parameter must be specified"));
    }
    let (mut seconds, mut messages) = (None, None);
    for at in (2..args.len()).step_by(2) {
        let name = String::from_utf8_lossy(args.at(at)).to_ascii_uppercase();
        let value = args.get(at + 1).ok_or(CommandError::SYNTAX)?;
        let (setting, range, unit) = match name.as_str() {
            "IDMP-DURATION" => (&mut seconds, DedupWindow::SECONDS, "seconds"),
            "IDMP-MAXSIZE" => (&mut messages, DedupWindow::MESSAGES, "entries"),
            _ => return Err(CommandError::SYNTAX),
        };
        if setting.is_some() {
            return Err(CommandError::owned(format!("ERR {name} specified multiple times")));
        }
        *setting = u64::try_from(int(value)?).ok().filter(|value| range.contains(value));
        if setting.is_none() {
            let (min, max) = range.into_inner();
            return Err(CommandError::owned(format!(
                "ERR {name} must be between {min} and {max} {unit}"
            )));
        }
    }
    let new = DedupWindow {
        seconds: seconds.unwrap_or(old.seconds),
        messages: messages.unwrap_or(old.messages),
    };
    if new != old {
        dedup_of(ctx, key)?.reset(new);
        ctx.keys.dirty(1);
    }
    ctx.reply.ok();
    Ok(Effect::Verbatim)
}

/// XIDMPRECORD key producer message id
pub const XIDMPRECORD: Command<DataFn> = Command::new(
    CommandSpec::new("xidmprecord", 5, Group::Stream)
        .flags(GROW_FAST)
        .keys(&[at(1, RW_UPDATE)])
        .since("8.6.2")
        .doc("O(log n)", "Ties a producer's message to a stream entry; used by AOF rewrites."),
    xidmprecord,
);

fn xidmprecord(ctx: &mut Ctx<'_, '_>, args: &Args<'_>) -> CommandResult {
    ctx.admit_newer_write()?;
    let (key, producer, message, id) = (args.at(1), args.at(2), args.at(3), strict(args.at(4), 0)?);
    if producer.is_empty() {
        return Err(CommandError::new("ERR producer ID must be non-empty"));
    }
    if message.is_empty() {
        return Err(CommandError::new("ERR idempotent ID must be non-empty"));
    }
    let stream = ctx.keys.stream_mut(key)?.ok_or(CommandError::NO_SUCH_KEY)?;
    let known = stream.dedup().and_then(|dedup| dedup.find(producer, message, ctx.env.now.0));
    // A rewritten AOF also records messages whose entries were trimmed.
    if !ctx.env.from_master {
        if stream.get(id).is_none() {
            return Err(CommandError::new("ERR No such message in stream"));
        }
        if known.is_some_and(|known| known != id) {
            return Err(CommandError::new(
                "ERR IID already exists for this producer with a different stream ID",
            ));
        }
    }
    if known != Some(id) {
        dedup_of(ctx, key)?.record(producer, message, id);
        ctx.keys.dirty(1);
    }
    ctx.reply.ok();
    Ok(Effect::Verbatim)
}
