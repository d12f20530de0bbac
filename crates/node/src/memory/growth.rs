//! Short requests that build something large: copies and unions of stored values, and strings that grow to an offset.
//!
//! Their size shows only once their keys are locked, so they are judged then, and not at admission.

use super::LARGE_BYTES;
use crate::Node;
use commands::{CommandError, CommandSpec, KeyFlags, keys_of, mem};
use keyspace::Keys;
use resp::Args;
use structures::ValueRef;

impl Node {
    /// Refuses a command whose result would not fit the free memory. Its stripes are held.
    pub(crate) fn check_growth(
        &self,
        spec: &CommandSpec,
        args: &Args<'_>,
        keys: &Keys<'_>,
    ) -> Result<(), CommandError> {
        let bytes = growth(spec, args, keys);
        if bytes < LARGE_BYTES || bytes as i64 <= self.free_memory() {
            return Ok(());
        }
        Err(CommandError::owned(format!(
            "OOM command not allowed: it needs about {} MB, which is more than is free.",
            bytes.div_ceil(1 << 20)
        )))
    }
}

/// An estimate of what a command allocates, besides copies of its arguments.
fn growth(spec: &CommandSpec, args: &Args<'_>, keys: &Keys<'_>) -> usize {
    let sources = || {
        let all = keys_of(spec, args).into_iter().flatten();
        all.filter(|(_, flags)| flags.contains(KeyFlags::RO)).map(|(at, _)| {
            keys.view(args.at(at)).map_or(0, |entry| mem::usage(entry, mem::SAMPLES_DEFAULT))
        })
    };
    // An offset that no string can have gets the command's own error.
    let beyond_end = |unit: u64| {
        let end = args.get(2).and_then(stdx::parse_u64).map(|offset| (offset / unit) as usize);
        let length = match keys.view(args.at(1)).map(|entry| entry.value()) {
            Some(ValueRef::Str(text)) => text.len(),
            _ => 0,
        };
        end.filter(|end| *end <= u32::MAX as usize).map_or(0, |end| end.saturating_sub(length))
    };
    match spec.name {
        "copy" | "dump" | "sunion" | "sunionstore" | "zunion" | "zunionstore" => sources().sum(),
        // The elements are copied for sorting, and again for the result.
        "sort" | "sort_ro" => 2 * sources().next().unwrap_or(0),
        "sdiff" | "sdiffstore" | "zdiff" | "zdiffstore" => sources().next().unwrap_or(0),
        "sinterstore" | "zinter" | "zinterstore" => sources().min().unwrap_or(0),
        "bitop" => sources().max().unwrap_or(0),
        "zrangestore" if args.len() == 5 && args.at(3) == b"0" && args.at(4) == b"-1" => {
            sources().sum()
        }
        "setrange" => beyond_end(1),
        "setbit" => beyond_end(8),
        _ => 0,
    }
}
