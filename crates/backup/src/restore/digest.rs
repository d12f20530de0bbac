//! Digests of keys and of their elements, by which a later run recognises them. Targets store them, so they never change.

use std::collections::HashMap;

use anyhow::Result;
use stdx::hash::BytesHasher;
use structures::{Entry, Stream, StreamEntry, StreamId, ValueRef};
use xxhash_rust::xxh3::{Xxh3, xxh3_64_with_seed as hash, xxh3_128_with_seed};

use super::plan::payload;

/// Which key or element it is, and what it held.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Digest {
    pub id: u64,
    pub content: u64,
}

impl Digest {
    pub const BYTES: usize = 16;

    /// The target had its own value, so the source's stayed behind.
    pub fn differing(id: u64) -> Digest {
        Digest { id, content: 0 }
    }

    /// The record has a digest for each element that was brought to this key.
    pub fn itemised(key_id: u64) -> Digest {
        Digest { id: key_id, content: 1 }
    }

    pub fn to_bytes(self) -> [u8; Digest::BYTES] {
        (u128::from(self.content) << 64 | u128::from(self.id)).to_le_bytes()
    }

    pub fn from_bytes(bytes: [u8; Digest::BYTES]) -> Digest {
        Digest::split(u128::from_le_bytes(bytes))
    }

    fn split(both: u128) -> Digest {
        Digest { id: both as u64, content: (both >> 64) as u64 }
    }
}

/// A set of digests.
#[derive(Default)]
pub struct Digests(Vec<Digest>);

impl Digests {
    pub fn new(mut all: Vec<Digest>) -> Digests {
        all.sort_unstable();
        Digests(all)
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn has(&self, digest: Digest) -> bool {
        self.0.binary_search(&digest).is_ok()
    }

    /// With any content.
    pub fn has_id(&self, id: u64) -> bool {
        self.0.binary_search_by_key(&id, |it| it.id).is_ok()
    }
}

/// One part of a collection.
pub enum Element<'a> {
    /// Of a list or a set.
    Plain(&'a [u8]),
    Scored(&'a [u8], f64),
    /// A name, a value and an expiry time.
    Field(&'a [u8], &'a [u8], Option<i64>),
    Entry(&'a StreamEntry<'a>),
    /// All consumer groups of a stream. It follows the entries.
    Groups(&'a Stream),
}

/// Visits the elements with their positions, those of a list from the tail if `backwards`.
pub fn each(
    value: ValueRef<'_>,
    backwards: bool,
    mut visit: impl FnMut(usize, Element<'_>) -> Result<()>,
) -> Result<()> {
    match value {
        ValueRef::List(list) => {
            let mut rest = list.range(0, list.len());
            for count in 0..list.len() {
                let (at, next) = match backwards {
                    true => (list.len() - 1 - count, rest.next_back()),
                    false => (count, rest.next()),
                };
                next.map_or(Ok(()), |it| it.elem().with(|it| visit(at, Element::Plain(it))))?;
            }
        }
        ValueRef::Set(set) => {
            for (at, member) in set.iter().enumerate() {
                member.with(|it| visit(at, Element::Plain(it)))?;
            }
        }
        ValueRef::Zset(zset) => {
            for (at, (member, score)) in zset.iter().enumerate() {
                member.with(|it| visit(at, Element::Scored(it, score)))?;
            }
        }
        ValueRef::Hash(hash) => {
            let mut fields = hash.iter();
            for (at, (name, value, time)) in std::iter::from_fn(|| fields.next_timed()).enumerate()
            {
                name.with(|name| value.with(|value| visit(at, Element::Field(name, value, time))))?;
            }
        }
        ValueRef::Stream(stream) => {
            for (at, entry) in stream.iter().enumerate() {
                visit(at, Element::Entry(&entry))?;
            }
            visit(stream.len() as usize, Element::Groups(stream))?;
        }
        ValueRef::Str(_) | ValueRef::Json(_) | ValueRef::Bloom(_) => {}
    }
    Ok(())
}

pub fn is_collection(value: ValueRef<'_>) -> bool {
    !matches!(value, ValueRef::Str(_) | ValueRef::Json(_) | ValueRef::Bloom(_))
}

/// The number of elements.
pub fn count(value: ValueRef<'_>) -> u64 {
    match value {
        ValueRef::List(list) => list.len() as u64,
        ValueRef::Set(set) => set.len() as u64,
        ValueRef::Zset(zset) => zset.len() as u64,
        ValueRef::Hash(hash) => hash.len() as u64,
        ValueRef::Stream(stream) => stream.len(),
        ValueRef::Str(_) | ValueRef::Json(_) | ValueRef::Bloom(_) => 0,
    }
}

/// For a key as the application sees it.
pub fn key_id(db: usize, name: &[u8]) -> u64 {
    hash(name, db as u64)
}

fn of_element(key_id: u64, element: Element<'_>) -> Digest {
    let named = |name: &[u8], content: &[u8]| {
        let id = hash(name, key_id);
        Digest { id, content: hash(content, id) }
    };
    match element {
        Element::Plain(bytes) => Digest::split(xxh3_128_with_seed(bytes, key_id)),
        // Adding zero removes the sign of -0, which not every encoding keeps.
        Element::Scored(member, score) => named(member, &(score + 0.0).to_le_bytes()),
        Element::Field(name, value, _) => named(name, value),
        Element::Entry(entry) => {
            let id = hash(&entry.id.to_be_bytes(), key_id);
            let texts = entry.iter().flat_map(|(name, value)| [name, value]);
            Digest { id, content: texts.fold(id, |sum, text| text.with(|it| hash(it, sum))) }
        }
        Element::Groups(stream) => {
            let mut sum = Xxh3::new();
            for (name, group) in stream.groups() {
                sum.update(name);
                sum.update(&group.last_id.to_be_bytes());
                let consumers = group.consumers();
                for id in consumers.flat_map(|it| it.pending(StreamId::ZERO, StreamId::MAX)) {
                    sum.update(&id.to_be_bytes());
                }
            }
            named(b"", &sum.digest().to_le_bytes())
        }
    }
}

/// It covers the type, the value and whether there is a TTL, but not the order of the elements.
pub fn of_key(key_id: u64, entry: &Entry) -> Digest {
    let mut sum = match entry.value() {
        ValueRef::Str(text) => text.with(|it| hash(it, 0)),
        value if is_collection(value) => 0,
        value => hash(&payload(value), 0),
    };
    _ = each(entry.value(), false, |_, element| {
        sum = sum.wrapping_add(of_element(key_id, element).content);
        Ok(())
    });
    let kind = hash(entry.type_name().as_bytes(), entry.stamp().is_some().into());
    Digest { id: key_id, content: hash(&sum.to_le_bytes(), kind) }
}

/// By position. Equal elements of a list are told apart by their number, and the flag says that there are some.
pub fn of_elements(key_id: u64, value: ValueRef<'_>) -> (Vec<Digest>, bool) {
    let (mut all, mut seen) = (Vec::new(), HashMap::<u64, u64, BytesHasher>::default());
    _ = each(value, false, |_, element| {
        let mut digest = of_element(key_id, element);
        if let ValueRef::List(_) = value {
            let number = seen.entry(digest.id).and_modify(|it| *it += 1).or_default();
            digest.id = digest.id.wrapping_add(*number);
        }
        all.push(digest);
        Ok(())
    });
    let has_equal = matches!(value, ValueRef::List(_)) && seen.len() < all.len();
    (all, has_equal)
}

#[cfg(test)]
mod tests {
    use structures::{Limits, List, Value};

    use super::*;

    fn list(elements: &str) -> Entry {
        let mut list = List::new();
        elements.bytes().for_each(|it| list.push_back(&[it], &Limits::default()));
        Entry::new(b"jobs", Value::List(list.into()), None)
    }

    #[test]
    fn an_element_keeps_its_digest_when_others_come_and_go() {
        let elements = |text| of_elements(7, list(text).value());
        let ((before, has_equal), (after, _)) = (elements("aba"), elements("caaa"));
        let known = Digests::new(before);
        assert_eq!(
            Vec::from_iter(after.iter().map(|it| known.has(*it))),
            [false, true, true, false]
        );
        assert!(has_equal && !elements("ab").1);
        assert_ne!(of_key(7, &list("aba")), of_key(7, &list("ab")));
    }

    #[test]
    fn stored_digests_never_change() {
        let id = key_id(1, b"jobs");
        let element = of_elements(id, list("a").value()).0[0];
        let stored = [of_key(id, &list("a")), element].map(|it| u128::from_le_bytes(it.to_bytes()));
        assert_eq!(
            stored,
            [0x7df09dfdffe87ab9d02be2264ed6e05f, 0x7d6b36e2f42ec1bcf914d34004d182ef]
        );
        assert_eq!(Digest::from_bytes(element.to_bytes()), element);
    }
}
