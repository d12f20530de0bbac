//! Finds the members of a large object: a trie from the hashes of names to their places, whose clones share their nodes.

use std::sync::Arc;

/// The bits of a hash that each level uses.
const BITS: u32 = 4;
/// A leaf with more entries is split, as long as hashes have bits left.
const LEAF_MAX: usize = 64;

#[derive(Clone)]
pub(crate) enum Index {
    /// Hashes and places.
    Leaf(Vec<(u32, u32)>),
    Inner(Vec<Arc<Index>>),
}

fn hash(name: &[u8]) -> u32 {
    stdx::hash::hash_bytes(name) as u32
}

fn branch(hash: u32, shift: u32) -> usize {
    (hash >> shift) as usize % (1 << BITS)
}

impl Index {
    pub(crate) fn new() -> Index {
        Index::Leaf(Vec::new())
    }

    /// The places at which this name may be.
    pub(crate) fn candidates(&self, name: &[u8]) -> impl Iterator<Item = usize> + use<'_> {
        let (hash, mut node, mut shift) = (hash(name), self, 0);
        loop {
            match node {
                Index::Leaf(entries) => {
                    return entries.iter().filter(move |it| it.0 == hash).map(|it| it.1 as usize);
                }
                Index::Inner(children) => node = &children[branch(hash, shift)],
            }
            shift += BITS;
        }
    }

    /// Notes that a name has moved. `None` is the place of a name that is not in the object.
    pub(crate) fn moved(&mut self, name: &[u8], from: Option<usize>, to: Option<usize>) {
        let hash = hash(name);
        let [from, to] = [from, to].map(|place| place.map(|place| (hash, place as u32)));
        self.replace(hash, 0, from, to);
    }

    fn replace(&mut self, hash: u32, shift: u32, old: Option<(u32, u32)>, new: Option<(u32, u32)>) {
        let entries = match self {
            Index::Leaf(entries) => entries,
            Index::Inner(children) => {
                let child = Arc::make_mut(&mut children[branch(hash, shift)]);
                return child.replace(hash, shift + BITS, old, new);
            }
        };
        if old.is_some() {
            entries.retain(|entry| Some(*entry) != old);
        }
        entries.extend(new);
        if entries.len() > LEAF_MAX && shift < u32::BITS {
            let part = |n| entries.iter().filter(|it| branch(it.0, shift) == n).copied().collect();
            *self = Index::Inner((0..1 << BITS).map(|n| Arc::new(Index::Leaf(part(n)))).collect());
        }
    }
}
