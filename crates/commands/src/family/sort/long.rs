//! A long SORT in two halves: its elements are copied while their key is held, and sorted when it is held no more, so that
//! others go on. Values that patterns name are looked up in slices, each under the stripes' locks.
//!
//! What such a SORT shows is the collection at one moment, and the patterns' values at moments soon after it. In transactions
//! and scripts, and with STORE, everything is one moment, as in Redis.

use crate::CommandError;
use keyspace::Keys;
use resp::{Args, NoMemory, Quota, Reply};
use structures::Elem;

/// More elements than this are sorted in two halves.
pub(super) const LONG: usize = 4096;
/// Elements that are looked at before others may have their turn: a fraction of a millisecond.
pub(super) const SLICE: usize = 256;

/// How a command gets at keys, a few at a time.
pub trait KeysInTurns {
    /// Runs `look` with the keys. An error if they can't be had now.
    fn with_keys(&mut self, look: &mut dyn FnMut(&mut Keys<'_>)) -> Result<(), CommandError>;
}

/// For a command that holds its keys from beginning to end.
pub(super) struct AtOnce<'a, 'k>(pub &'a mut Keys<'k>);

impl KeysInTurns for AtOnce<'_, '_> {
    fn with_keys(&mut self, look: &mut dyn FnMut(&mut Keys<'_>)) -> Result<(), CommandError> {
        look(self.0);
        Ok(())
    }
}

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
    /// A script asks.
    pub(super) in_script: bool,
}

impl LongSort {
    /// Sorts and writes the reply; on an error the caller drops what was written. `args` are those of the command.
    pub fn run(
        &self,
        args: &Args<'_>,
        keys: &mut dyn KeysInTurns,
        reply: &mut Reply,
    ) -> Result<(), CommandError> {
        // The first half has judged the arguments.
        let mut request = super::Request::parse(args, false, true)?;
        if self.in_script && self.is_set {
            request.fix_order();
        }
        reply.allow_cut();
        reply.quota().take(self.elements.len() * size_of::<&[u8]>())?;
        let texts = self.elements.texts();
        let wanted = super::wanted(texts, self.is_set, &request, keys, reply.quota())?;
        super::show(reply, &wanted, &request.get, keys)
    }
}

/// One turn with the keys, for work that can run out of memory.
pub(super) fn try_with_keys(
    keys: &mut dyn KeysInTurns,
    mut work: impl FnMut(&mut Keys<'_>) -> Result<(), NoMemory>,
) -> Result<(), CommandError> {
    let mut result = Ok(());
    keys.with_keys(&mut |keys| result = work(keys))?;
    Ok(result?)
}
