//! The memory that one request may take for its reply and its intermediate results.
//!
//! A request asks before it allocates, and is judged by the memory that is free at that moment. So it reports nothing that it
//! frees, and what it has allocated counts by its real size. Its latest claim keeps concurrent requests from counting on the same bytes.

/// What a request may allocate between two looks at the free memory.
const STEP_BYTES: usize = 256 << 10;

/// The memory that all requests share.
pub trait FreeMemory: Sync {
    /// Sets bytes aside if they are free, or with `uses_reserve` if a part of the process's reserve makes up the rest.
    fn claim(&self, bytes: usize, uses_reserve: bool) -> bool;
    /// Ends a claim.
    fn release(&self, bytes: usize);
    /// An estimate of the free bytes, with that part of the reserve.
    fn spare(&self) -> usize;
    /// Whether the process usually runs close to its limit, as in a container.
    fn is_tight(&self) -> bool;
}

/// The request needs more memory than is free.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NoMemory;

impl NoMemory {
    /// The error reply.
    pub const TEXT: &str =
        "OOM command not allowed: its reply or result needs more memory than is free.";
}

/// See the module's documentation. The default allows everything.
#[derive(Default)]
pub struct Quota {
    source: Option<&'static dyn FreeMemory>,
    claimed: usize,
    /// What it may take without asking.
    credit: usize,
    /// What the reply will still allocate.
    pub(crate) for_reply: usize,
    /// What logging the effects so far will allocate.
    pub for_log: usize,
    /// What the remaining commands of a transaction will allocate for their arguments.
    pub for_queue: usize,
    /// The request may free memory, so it has to run even when none is left.
    pub uses_reserve: bool,
}

impl Quota {
    /// The first `credit` bytes are never refused.
    #[inline]
    pub fn new(source: &'static dyn FreeMemory, credit: usize) -> Quota {
        Quota { source: Some(source), credit, ..Quota::default() }
    }

    /// Whether anything can be refused.
    #[inline]
    pub fn is_limited(&self) -> bool {
        self.source.is_some()
    }

    /// Whether even a result that is no larger than the stored data is worth measuring beforehand.
    #[inline]
    pub fn is_tight(&self) -> bool {
        self.source.is_some_and(FreeMemory::is_tight)
    }

    /// Whether the request has outgrown its first credit.
    #[inline]
    pub fn has_claim(&self) -> bool {
        self.claimed > 0
    }

    /// Asks for bytes that are allocated next.
    #[inline]
    pub fn take(&mut self, bytes: usize) -> Result<(), NoMemory> {
        self.take_with(|| bytes)
    }

    /// The same for a size that is worth computing only under a limit.
    #[inline]
    pub fn take_with(&mut self, bytes: impl FnOnce() -> usize) -> Result<(), NoMemory> {
        if self.is_limited() {
            let bytes = bytes();
            self.credit = match self.credit.checked_sub(bytes) {
                Some(left) => left,
                None => {
                    self.claim(bytes.saturating_add(STEP_BYTES + self.for_reply))?;
                    STEP_BYTES
                }
            };
        }
        Ok(())
    }

    /// About how much more the request could take, if there is a limit.
    pub fn spare(&self) -> Option<usize> {
        Some(self.source?.spare().saturating_sub(self.for_log + self.for_queue).max(STEP_BYTES))
    }

    /// The quota for a part of the request that has to own one. [`Quota::join`] takes it back.
    #[inline]
    pub fn fork(&self) -> Quota {
        Quota { claimed: 0, for_reply: 0, ..*self }
    }

    /// See [`Quota::fork`].
    #[inline]
    pub fn join(&mut self, part: Quota) {
        (self.credit, self.for_log) = (part.credit, part.for_log);
        self.uses_reserve = part.uses_reserve;
    }

    /// Replaces the claim.
    #[cold]
    pub(crate) fn claim(&mut self, bytes: usize) -> Result<(), NoMemory> {
        let Some(source) = self.source else { return Ok(()) };
        source.release(std::mem::take(&mut self.claimed));
        let bytes = bytes.saturating_add(self.for_log + self.for_queue);
        if !source.claim(bytes, self.uses_reserve) {
            return Err(NoMemory);
        }
        self.claimed = bytes;
        Ok(())
    }
}

impl Drop for Quota {
    #[inline]
    fn drop(&mut self) {
        if self.has_claim()
            && let Some(source) = self.source
        {
            source.release(self.claimed);
        }
    }
}
