//! What elements take in a reply or in a new collection, for the request's [`resp::Quota`].

use crate::Env;
use resp::NoMemory;
use structures::{Elem, PAGE_SIZE, Value, class_size};

/// The head and the line ends of a bulk string, at most.
pub const FRAME: usize = 16;
/// A score in a reply, with the head of its pair.
pub const SCORE: usize = 36;
/// An element's place among those that a random sample has drawn.
pub const DRAWN: usize = 48;

pub fn in_reply(element: Elem<'_>) -> usize {
    element.len() + FRAME
}

/// A member and its share of a table that is growing.
pub fn in_set(member: Elem<'_>) -> usize {
    class_size(member.len() + 5) + 20
}

/// The same with the score and a share of the tree.
pub fn in_zset(member: Elem<'_>) -> usize {
    in_set(member) + 36
}

/// Refuses a value that would exceed `maxmemory` by itself.
pub fn check_value(env: &Env, bytes: impl FnOnce() -> usize) -> Result<(), NoMemory> {
    let fits = env.from_master || env.value_max == u64::MAX || bytes() as u64 <= env.value_max;
    if fits { Ok(()) } else { Err(NoMemory) }
}

/// A stored string, whose pages of zeros take no memory.
pub fn of_text(text: &[u8]) -> usize {
    text.chunks(PAGE_SIZE).filter(|page| page.iter().any(|byte| *byte != 0)).map(<[u8]>::len).sum()
}

/// A value once it is stored.
pub fn of_value(value: &Value) -> usize {
    match value {
        Value::Str(text) => of_text(text),
        Value::List(list) => list.mem_usage(),
        Value::Set(set) => set.mem_usage(),
        Value::Hash(hash) => hash.mem_usage(),
        Value::Zset(zset) => zset.mem_usage(),
        Value::Stream(stream) => stream.mem_usage(),
        Value::Json(document) => document.root().size().memory,
        Value::Bloom(filter) => filter.mem_usage(),
    }
}
