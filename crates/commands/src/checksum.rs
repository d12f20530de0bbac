//! A checksum of the data that a snapshot pass computes beside the load. [`crate::digest`] needs every stripe for its whole run,
//! and omits TTLs and consumer groups to agree with Redis.
//!
//! The pass emits one 64-bit word for each key and for each element of an unordered value. Their sum depends on neither order nor
//! encoding. It omits what replication does not keep equal: access times, the times and counts of a stream's deliveries, and a
//! HyperLogLog's cached cardinality.
//!
//! Nodes of different releases compare these sums, so a change needs a new marker in the replication stream.

use keyspace::PassEncoder;
use std::io;
use stdx::{Draft, Relieve};
use structures::{Elem, Entry, Part, PartsFrame, StrRef, Stream, StreamId, ValueRef};
use xxhash_rust::xxh3::{Xxh3, xxh3_64_with_seed};

/// Makes the words for [`Checksum::add`].
pub const ENCODER: PassEncoder = PassEncoder {
    entry: put_entry,
    frame: |entry| {
        let head = head(entry);
        let (before, base) = (head.word(true).into(), Some(head.0.cast_signed()));
        PartsFrame { before, base, ..PartsFrame::default() }
    },
    parts: |out, frame, parts| {
        let head = Chain(frame.base.unwrap_or(0).cast_unsigned());
        parts(&mut |part| put_part(out, head, part));
    },
};

/// Elements between two pauses in a long value.
const PAUSE_EVERY: usize = 1024;

/// The hash of a sequence.
#[derive(Clone, Copy)]
struct Chain(u64);

impl Chain {
    fn bytes(self, bytes: &[u8]) -> Chain {
        Chain(xxh3_64_with_seed(bytes, self.0))
    }

    fn elem(self, elem: Elem<'_>) -> Chain {
        elem.with(|text| self.bytes(text))
    }

    fn time(self, time: Option<i64>) -> Chain {
        time.map_or(self, |time| self.bytes(&time.to_le_bytes()))
    }

    /// The lowest bit counts keys.
    fn word(self, is_key: bool) -> [u8; 8] {
        (self.0 << 1 | u64::from(is_key)).to_le_bytes()
    }
}

fn head(entry: &Entry) -> Chain {
    let kind = match entry.value() {
        ValueRef::Str(_) => b"s",
        ValueRef::List(_) => b"l",
        ValueRef::Set(_) => b"t",
        ValueRef::Zset(_) => b"z",
        ValueRef::Hash(_) => b"h",
        ValueRef::Stream(_) => b"x",
        ValueRef::Json(_) => b"j",
        ValueRef::Bloom(_) => b"b",
    };
    Chain(0).bytes(entry.key()).bytes(kind).time(entry.stamp())
}

fn put_part(out: &mut Draft, head: Chain, part: Part<'_>) {
    let hash = match part {
        Part::Member(member) => head.bytes(member),
        // Adding zero removes the sign of -0, which not every encoding keeps.
        Part::Scored { member, score } => head.bytes(member).bytes(&(score + 0.0).to_le_bytes()),
        Part::Field { field, value, time } => head.bytes(field).bytes(value).time(time),
    };
    out.bytes.extend(hash.word(false));
}

fn put_entry(out: &mut Draft, relieve: Relieve<'_>, entry: &Entry) -> io::Result<()> {
    let (mut hash, mut count) = (head(entry), 0usize);
    let mut pause = |out: &mut Draft| {
        count += 1;
        if count.is_multiple_of(PAUSE_EVERY) { relieve(out) } else { Ok(()) }
    };
    match entry.value() {
        ValueRef::Str(StrRef::Paged(pages)) => {
            let mut hasher = Xxh3::with_seed(hash.0);
            for (index, page) in pages.pieces().enumerate() {
                hasher.update(if index == 0 { without_cache(page) } else { page });
                pause(out)?;
            }
            hash = Chain(hasher.digest());
        }
        ValueRef::Str(text) => hash = text.with(|text| hash.bytes(without_cache(text))),
        ValueRef::List(list) => {
            for item in list.iter() {
                hash = hash.elem(item.elem());
                pause(out)?;
            }
        }
        ValueRef::Set(set) => {
            set.iter().for_each(|it| it.with(|it| put_part(out, hash, Part::Member(it))));
        }
        ValueRef::Zset(zset) => zset.iter().for_each(|(member, score)| {
            member.with(|member| put_part(out, hash, Part::Scored { member, score }));
        }),
        ValueRef::Hash(fields) => {
            let mut fields = fields.iter();
            while let Some((field, value, time)) = fields.next_timed() {
                field.with(|field| {
                    value.with(|value| put_part(out, hash, Part::Field { field, value, time }));
                });
            }
        }
        ValueRef::Stream(stream) => hash = of_stream(hash, stream, &mut || pause(out))?,
        ValueRef::Json(_) | ValueRef::Bloom(_) => {
            let (mut hasher, mut unpaused) = (Xxh3::with_seed(hash.0), 0);
            module_contents(entry.value(), &mut |piece| {
                hasher.update(piece);
                unpaused += piece.len();
                if unpaused < Draft::FULL {
                    return Ok(());
                }
                unpaused = 0;
                relieve(out)
            })?;
            hash = Chain(hasher.digest());
        }
    }
    out.bytes.extend(hash.word(true));
    Ok(())
}

/// All that a JSON document or a Bloom filter holds, in pieces.
pub(crate) fn module_contents<E>(
    value: ValueRef<'_>,
    each: &mut dyn FnMut(&[u8]) -> Result<(), E>,
) -> Result<(), E> {
    match value {
        ValueRef::Json(document) => document.view().each_piece(each),
        ValueRef::Bloom(filter) => {
            each(&filter.header())?;
            filter.layers().iter().try_for_each(|layer| layer.bitmap.each_piece(each))
        }
        _ => Ok(()),
    }
}

/// PFCOUNT on a replica updates the header of a HyperLogLog there alone.
fn without_cache(text: &[u8]) -> &[u8] {
    text.get(16..).filter(|_| text.starts_with(b"HYLL")).unwrap_or(text)
}

fn of_stream(
    mut hash: Chain,
    stream: &Stream,
    pause: &mut dyn FnMut() -> io::Result<()>,
) -> io::Result<Chain> {
    for item in stream.iter() {
        hash = hash.bytes(&item.id.to_be_bytes());
        item.iter().for_each(|(field, value)| hash = hash.elem(field).elem(value));
        pause()?;
    }
    hash = hash.bytes(&stream.meta().last_id.to_be_bytes());
    for (name, group) in stream.groups() {
        hash = hash.bytes(name).bytes(&group.last_id.to_be_bytes());
        for consumer in group.consumers() {
            for id in consumer.pending(StreamId::ZERO, StreamId::MAX) {
                hash = hash.bytes(consumer.name()).bytes(&id.to_be_bytes());
                pause()?;
            }
        }
    }
    Ok(hash)
}

/// The sum of what [`ENCODER`] has emitted.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Checksum {
    sum: u64,
    keys: u64,
    /// The start of a word whose rest is still to come.
    rest: Vec<u8>,
}

impl Checksum {
    /// Adds the next bytes of the pass, which belong to this database.
    pub fn add(&mut self, db: u64, bytes: &[u8]) {
        self.rest.extend_from_slice(bytes);
        let (words, rest) = self.rest.as_chunks::<8>();
        for word in words {
            self.sum = self.sum.wrapping_add(Chain(db).bytes(word).0);
            self.keys += u64::from(word[0] & 1);
        }
        self.rest = rest.to_vec();
    }

    /// Adds a library of functions.
    pub fn add_library(&mut self, source: &[u8]) {
        self.sum = self.sum.wrapping_add(Chain(u64::MAX).bytes(source).0);
    }

    /// The checksum so far.
    pub fn sum(&self) -> u64 {
        self.sum
    }

    /// The number of keys so far.
    pub fn keys(&self) -> u64 {
        self.keys
    }
}

#[cfg(test)]
mod tests;
