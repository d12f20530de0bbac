//! Decides which commands may take too long for the event loop.
//!
//! The estimate is an upper bound. A command that turns out to be short loses only a fraction of a
//! microsecond, because the event loop changes threads only after real time has passed.

use crate::Node;
use crate::exec::registry::{CommandRef, Run};
use commands::{CommandSpec, Flags, Group, keys_of};
use keyspace::{Keys, StripeMask};
use resp::Args;
use structures::{Entry, ValueRef};

/// Elements that the slowest commands handle in about a millisecond.
pub(super) const LONG: usize = 4096;
/// Bytes of a string that count as one element.
const BYTES_PER_ELEMENT: usize = 256;

/// What a command's run time depends on, apart from the number of its arguments.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Cost {
    /// Nothing. Node commands that take no stripes by themselves are here too.
    Constant,
    /// The optional count after the key.
    Count,
    /// The range of ranks after the key.
    Ranks,
    /// The size of the value, or the count of a final `LIMIT 0 count`.
    Limited,
    /// The sizes of its values.
    Values,
    /// The sizes of its documents and arguments, unless a path may search, which costs more than the document's size.
    Paths,
    /// INFO, which waits briefly for a taken stripe and then uses its last known figures.
    Report,
    /// Unbounded if it has this word at this position.
    UnboundedWith(usize, &'static str),
    /// Unknown: it runs a script, waits for the disk or takes stripes by itself.
    Unbounded,
}

impl Cost {
    /// Follows the flags, with exceptions where they overstate or understate the work.
    pub(crate) fn of(spec: &CommandSpec, run: Run) -> Cost {
        match spec.name {
            "set" | "setex" | "psetex" | "mset" | "msetnx" | "blpop" | "brpop" | "lmove"
            | "blmove" | "rpoplpush" | "brpoplpush" | "debug" | "bf.add" | "bf.madd" => {
                Cost::Constant
            }
            "lpop" | "rpop" | "spop" | "zpopmin" | "zpopmax" | "srandmember" | "hrandfield"
            | "zrandmember" => Cost::Count,
            "lrange" | "zrange" | "zrevrange" => Cost::Ranks,
            "zrangebyscore" | "zrevrangebyscore" | "zrangebylex" | "zrevrangebylex" => {
                Cost::Limited
            }
            "info" => Cost::Report,
            "replconf" => Cost::UnboundedWith(1, "replaced"),
            "cluster|syncslots" => Cost::UnboundedWith(2, "hold"),
            "save" | "flushall" | "flushdb" | "lcs" | "restore" | "bf.reserve" | "bf.insert"
            | "bf.loadchunk" => Cost::Unbounded,
            _ if spec.group == Group::Json => Cost::Paths,
            _ if spec.flags.contains(Flags::WALKS) => Cost::Unbounded,
            _ if spec.group == Group::Scripting && spec.flags.contains(Flags::ALL_STRIPES) => {
                Cost::Unbounded
            }
            _ if spec.flags.contains(Flags::FAST) || matches!(run, Run::Node(_)) => Cost::Constant,
            _ => Cost::Values,
        }
    }
}

impl Node {
    /// Whether a command leaves the event loop whatever its keys hold.
    #[inline]
    pub(super) fn is_always_long(&self, command: CommandRef, args: &Args<'_>) -> bool {
        let stays_taken = |stripe| self.keyspace.try_hold(StripeMask::of(stripe)).is_err();
        match command.cost {
            Cost::Unbounded => true,
            Cost::UnboundedWith(at, word) => args.len() > at && args.is(at, word),
            Cost::Report => {
                (1..args.len()).any(|at| args.is(at, "keysizes"))
                    || self.keyspace.taken().any(stays_taken)
            }
            _ => false,
        }
    }
}

/// The most elements that a command may handle, capped at [`LONG`]. Its stripes are held.
#[inline]
pub(super) fn estimate(command: CommandRef, args: &Args<'_>, keys: &Keys<'_>) -> usize {
    match command.cost {
        Cost::Constant if matches!(command.run, Run::Node(_)) => 0,
        Cost::Constant => args.len().min(LONG),
        _ => elements(command, args, keys).max(args.len()).min(LONG),
    }
}

fn elements(command: CommandRef, args: &Args<'_>, keys: &Keys<'_>) -> usize {
    let number = |at| args.get(at).and_then(stdx::parse_i64);
    let len = args.len();
    let bound = match command.cost {
        Cost::Constant | Cost::Report | Cost::UnboundedWith(..) => return 0,
        Cost::Unbounded => return LONG,
        Cost::Paths if args.tail(2).iter().any(may_be_costly) => return LONG,
        Cost::Count => return number(2).map_or(0, |count| count.unsigned_abs() as usize),
        Cost::Ranks if len == 4 || (len == 5 && args.is(4, "withscores")) => {
            let ranks = number(2).zip(number(3)).filter(|(from, to)| (*from < 0) == (*to < 0));
            ranks.map(|(from, to)| to - from)
        }
        Cost::Ranks | Cost::Limited
            if len >= 7 && args.is(len - 3, "limit") && args.at(len - 2) == b"0" =>
        {
            number(len - 1)
        }
        _ => None,
    };
    if let Some(bound) = bound.filter(|bound| (0..LONG as i64).contains(bound)) {
        return bound as usize;
    }
    let size_at = |at| args.get(at).and_then(|key| keys.view(key)).map_or(0, size);
    match command.single_key {
        0 => keys_of(command.spec, args).iter().flatten().map(|&(at, _)| size_at(at)).sum(),
        at => size_at(at),
    }
}

/// Whether an argument of a JSON command is long, or may be a path with a descent, a filter or a union.
fn may_be_costly(arg: &[u8]) -> bool {
    let is_value = || matches!(arg, [b'{' | b'"', ..]);
    let may_search = || arg.windows(2).any(|pair| pair == b".." || matches!(pair[0], b'?' | b','));
    arg.len() > 16 << 10 || (!is_value() && may_search())
}

fn size(entry: &Entry) -> usize {
    match entry.value() {
        ValueRef::Str(text) => text.len() / BYTES_PER_ELEMENT,
        ValueRef::List(list) => list.len(),
        ValueRef::Set(set) => set.len(),
        ValueRef::Hash(hash) => hash.len(),
        ValueRef::Zset(zset) => zset.len(),
        ValueRef::Stream(stream) => stream.len() as usize,
        ValueRef::Json(document) => document.root().size().data / 8,
        ValueRef::Bloom(filter) => filter.bytes() / BYTES_PER_ELEMENT,
    }
}
