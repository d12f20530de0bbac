//! XNACK: pending entries lose their consumer, so that any other can claim them at once.
//!
//! Source: the replies of redis-server 8.8.

use super::id::strict;
use super::pending::no_key_or_group;
use crate::args::{int, int_between_or, option_value};
use crate::family::common::*;
use crate::{Command, CommandError, CommandResult, CommandSpec, Ctx, DataFn, Effect, Group, at};
use resp::Args;
use structures::{DedupWindow, Pending, StreamId};

/// XNACK key group SILENT|FAIL|FATAL IDS numids id [id …] [RETRYCOUNT count] [FORCE]
pub const XNACK: Command<DataFn> = Command::new(
    CommandSpec::new("xnack", -7, Group::Stream)
        .flags(WRITE_FAST)
        .keys(&[at(1, RW_UPDATE)])
        .since("8.8.0")
        .doc(
            "O(log n) for each entry",
            "Gives up pending entries, so that any consumer can claim them at once.",
        ),
    xnack,
);

/// What becomes of an entry's delivery count.
#[derive(Clone, Copy)]
enum Count {
    Decrement,
    Keep,
    Set(u64),
}

struct Request {
    count: Count,
    force: bool,
    ids: Vec<StreamId>,
}

impl Request {
    fn parse(args: &Args<'_>) -> Result<Request, CommandError> {
        let error = CommandError::new;
        let mut count = match args.at(3).to_ascii_lowercase().as_slice() {
            b"silent" => Count::Decrement,
            b"fail" => Count::Keep,
            b"fatal" => Count::Set(Pending::DELIVERIES_MAX),
            _ => return Err(error("ERR mode must be SILENT, FAIL, or FATAL")),
        };
        let (mut force, mut ids, mut at) = (false, None, 4);
        while let Some(word) = args.get(at) {
            if let Some(len) = option_value(args, at, "ids") {
                let len = int_between_or(
                    len,
                    1,
                    i32::MAX.into(),
                    error("ERR numids must be a positive integer"),
                )?;
                let listed = args.tail(at + 2).head(len as usize);
                ids = Some(listed.ok_or(error("ERR number of IDs doesn't match numids"))?);
                at += 2 + len as usize;
            } else if let Some(value) = option_value(args, at, "retrycount") {
                let negative = |_| error("ERR Invalid RETRYCOUNT value, must be >= 0");
                count = Count::Set(u64::try_from(int(value)?).map_err(negative)?);
                at += 2;
            } else if args.is(at, "force") {
                force = true;
                at += 1;
            } else {
                return Err(CommandError::quoting(&[
                    b"ERR Unrecognized XNACK option '",
                    word,
                    b"'",
                ]));
            }
        }
        let ids = ids.ok_or(error("ERR syntax error, expected IDS keyword"))?;
        Ok(Request {
            count,
            force,
            ids: ids.iter().map(|id| strict(id, 0)).collect::<Result<_, _>>()?,
        })
    }
}

fn xnack(ctx: &mut Ctx<'_, '_>, args: &Args<'_>) -> CommandResult {
    ctx.admit_newer_write()?;
    let (key, name) = (args.at(1), args.at(2));
    let stream = ctx.keys.stream_mut(key)?.filter(|stream| stream.group(name).is_some());
    let stream = stream.ok_or_else(|| no_key_or_group(key, name))?;
    let request = Request::parse(args)?;
    let mut released = 0;
    for id in request.ids {
        let forced = (request.force && stream.get(id).is_some()).then_some(0);
        let Some(group) = stream.group_mut(name) else { break };
        let Some(before) = group.pending(id).map(|pending| pending.deliveries).or(forced) else {
            continue;
        };
        let deliveries = match request.count {
            Count::Decrement => before.saturating_sub(1),
            Count::Keep => before,
            Count::Set(count) => count,
        };
        group.set_pending(id, Pending::released(deliveries));
        released += 1;
    }
    ctx.reply.count(released);
    if released > 0 {
        let window = ctx.env.limits.stream_dedup_window;
        if window != DedupWindow::DEFAULT {
            // The stream's RDB type now stores a window, which must be the configured one.
            stream.dedup_mut(window);
        }
        ctx.keys.stream_extended(key);
        ctx.keys.dirty(released as u64);
        ctx.keys.wake(key);
    }
    Ok(Effect::Verbatim)
}
