//! A long SORT in two halves: its elements are copied while their key is held, and sorted when it is held no more, so that
//! others go on.
//!
//! Invariant: a SORT shows one moment. One whose patterns name keys therefore runs whole under its stripes, as do those in
//! transactions and scripts, and those with STORE.

use crate::CommandError;
use resp::{Args, NoMemory, Quota, Reply};
use structures::Elem;

/// More elements than this are sorted in two halves.
pub(super) const LONG: usize = 4096;

/// Elements of a collection, one behind the other: copied fast.
#[derive(Debug, Default)]
pub(super) struct Elements {
    bytes: Vec<u8>,
    ends: Vec<usize>,
}

impl Elements {
    /// An empty list, with the memory for elements of these lengths and for their [texts](Elements::texts).
    pub fn for_lengths(
        lengths: impl Iterator<Item = usize>,
        quota: &mut Quota,
    ) -> Result<Elements, NoMemory> {
        if !quota.is_limited() {
            return Ok(Elements::default());
        }
        let (count, bytes) = lengths.fold((0, 0), |(count, bytes), len| (count + 1, bytes + len));
        quota.take(bytes + count * (size_of::<usize>() + size_of::<&[u8]>()))?;
        Ok(Elements { bytes: Vec::with_capacity(bytes), ends: Vec::with_capacity(count) })
    }

    pub fn push(&mut self, element: Elem<'_>) {
        element.push_to(&mut self.bytes);
        self.ends.push(self.bytes.len());
    }

    pub fn len(&self) -> usize {
        self.ends.len()
    }

    /// Each element, in the order of the collection.
    pub fn texts(&self) -> Vec<&[u8]> {
        let starts = std::iter::once(0).chain(self.ends.iter().copied());
        starts.zip(&self.ends).map(|(start, &end)| &self.bytes[start..end]).collect()
    }
}

/// The second half of a long SORT.
#[derive(Debug)]
pub struct LongSort {
    pub(super) elements: Elements,
    pub(super) is_set: bool,
}

impl LongSort {
    /// Sorts and writes the reply; on an error the caller drops what was written. `args` are those of the command.
    pub fn run(&self, args: &Args<'_>, reply: &mut Reply) -> Result<(), CommandError> {
        // The first half has judged the arguments.
        let request = super::Request::parse(args, false, true)?;
        super::answer(&self.elements, self.is_set, &request, None, reply)
    }
}
