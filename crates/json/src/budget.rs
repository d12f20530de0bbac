//! The limits on what one request may do.

use crate::{Error, View};

/// The most arrays and objects within each other.
pub const DEPTH_MAX: usize = 127;
/// The largest [`Size::data`](crate::Size::data) of a document. Its text is at most six times as long, and so fits one bulk string.
pub const SIZE_MAX: usize = 64 << 20;

/// The steps that any request may take. One step visits one value.
const STEPS: usize = 10_000_000;
/// More steps for each byte of memory of the documents that the request names.
const STEPS_PER_BYTE: usize = 2;
/// The most steps that documents add.
const MORE_STEPS_MAX: usize = 200_000_000;

/// What one request may still do.
pub struct Budget<'a> {
    steps: usize,
    more_steps: usize,
    size_max: usize,
    /// The memory by which its documents may still grow.
    storable: usize,
    is_client: bool,
    memory: Option<&'a mut dyn FnMut(usize) -> bool>,
}

impl<'a> Budget<'a> {
    /// For a client's request. `memory` is asked before bytes are allocated.
    pub fn new(memory: &'a mut dyn FnMut(usize) -> bool) -> Budget<'a> {
        Budget {
            steps: STEPS,
            more_steps: MORE_STEPS_MAX,
            size_max: SIZE_MAX,
            storable: usize::MAX,
            is_client: true,
            memory: Some(memory),
        }
    }

    /// Limits the memory by which the request's documents may grow.
    pub fn storing_at_most(self, bytes: usize) -> Budget<'a> {
        Budget { storable: bytes, ..self }
    }

    /// For a document that a server has stored, which may have any size.
    pub fn for_stored(memory: &'a mut dyn FnMut(usize) -> bool) -> Budget<'a> {
        Budget { memory: Some(memory), ..Budget::unlimited() }
    }

    /// For a master's commands, which it has already accepted.
    pub fn unlimited() -> Budget<'a> {
        Budget {
            steps: usize::MAX,
            more_steps: 0,
            size_max: usize::MAX,
            storable: usize::MAX,
            is_client: false,
            memory: None,
        }
    }

    /// Adds the steps for a few walks over this document.
    pub fn allow_for(&mut self, document: View<'_>) {
        let more = (STEPS_PER_BYTE * document.size().memory).min(self.more_steps);
        self.more_steps -= more;
        self.steps += more;
    }

    /// Asks for bytes that are allocated next.
    #[inline]
    pub fn allocate(&mut self, bytes: usize) -> Result<(), Error> {
        let fits = self.memory.as_mut().is_none_or(|memory| memory(bytes));
        if fits { Ok(()) } else { Err(Error::NoMemory) }
    }

    /// Counts the growth of one of several documents.
    pub fn store(&mut self, bytes: usize) -> Result<(), Error> {
        self.may_store(bytes).map(|()| self.storable -= bytes)
    }

    #[inline]
    pub(crate) fn may_store(&self, bytes: usize) -> Result<(), Error> {
        if bytes <= self.storable { Ok(()) } else { Err(Error::NoMemory) }
    }

    /// Counts steps that are taken next.
    #[inline]
    pub fn spend(&mut self, steps: usize) -> Result<(), Error> {
        self.steps = self.steps.checked_sub(steps).ok_or(Error::TooMuchWork)?;
        Ok(())
    }

    pub(crate) fn is_client(&self) -> bool {
        self.is_client
    }

    pub(crate) fn size_max(&self) -> usize {
        self.size_max
    }
}
