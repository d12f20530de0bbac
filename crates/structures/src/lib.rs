//! The data structures under the keyspace: the hash table and the one-allocation entry of a key,
//! and what a key can hold (string, list, set, hash, sorted set, stream, Bloom filter) with Redis's encodings.
//!
//! This room knows bytes and sizes. It must not know databases, expiry, clocks, clients or replies:
//! a time stamp on an [`Entry`] is an opaque number, the thresholds that decide an encoding come in
//! as [`Limits`], and random choices are drawn from a generator that the caller owns.
//!
//! Two rules hold everywhere:
//! - One allocation per thing where it can be done, asked for in the allocator's own size classes
//!   ([`class_size`]), so that growing inside a class is free and nothing is lost to rounding.
//! - `unsafe` lives in `alloc`, `crc64`, `defrag`, `pack`, `table`, `items`, `thin`, `entry` and `zset/big` only. The other
//!   collections and the sorted set's tree are safe code.

mod alloc;
pub mod bits;
pub mod bloom;
pub mod crc64;
mod defrag;
mod due;
mod elem;
mod entry;
mod hashobj;
pub mod hll;
mod intset;
mod items;
mod limits;
mod list;
mod listpack;
mod pack;
mod paged;
mod parts;
mod set;
mod size;
mod stream;
mod table;
mod thin;
mod tree;
mod value;
mod zset;

pub use alloc::{
    Counting, SmallSteps, bytes_in_use, settle_thread, settled_bytes, stop_counting_thread,
};
pub use defrag::{Defrag, DefragCursor, SmallBlock};
pub use due::ExpireIndex;
pub use elem::Elem;
pub use entry::Entry;
pub use hashobj::{FIELD_TIME_MAX, Hash, HashIter};
pub use intset::{Intset, IntsetIter};
pub use limits::Limits;
pub use list::{List, ListElem, ListIter, ListNode, ListNodeOwned};
pub use listpack::{Corrupt, Listpack, ListpackIter};
pub use paged::{PAGE_SIZE, PagedStr};
pub use parts::{LongField, Part, PartsFrame, PartsHead, SomeParts};
pub use set::{Set, SetIter, SetRepr};
pub use size::class_size;
pub use stdx::hash;
pub use stream::{
    ConsumerNo, Dedup, DedupWindow, Pending, Producer, RefPolicy, Stream, StreamConsumer,
    StreamEntry, StreamFields, StreamGroup, StreamId, StreamIter, StreamMeta, TrimTo, UNKNOWN_READ,
};
pub use table::{
    GROW_AT, Prefetch, PrefetchHint, Stretch, Table, TableEntry, TableIter, prefetched,
};
pub use value::{BLOOM_TYPE, JSON_TYPE, StrRef, Value, ValueRef};
pub use zset::{LexBound, LexRange, ScoreRange, ZAdd, Zset, ZsetIter};
