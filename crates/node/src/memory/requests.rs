//! Holds requests to the memory that is free under a container's limit.
//!
//! Invariants:
//!
//! 1. A client's request asks its [`Quota`] before it allocates anything that is not bounded by its own size.
//! 2. A command that is refused has had no effect. The other commands of its transaction or script keep theirs.
//! 3. A command from a master, the AOF or a slot import has no quota.

use super::{LARGE_BYTES, MemoryBudget};
use crate::Host;
use commands::{CommandError, CommandSpec, Flags, Group};
use resp::{Args, FreeMemory, NoMemory, Quota, Reply, ReplyMark};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};

/// What a blocked command may take in any case. It is little, because one write can serve thousands.
const SERVED_BYTES: usize = 4 << 10;
/// What a write takes besides the bytes of an argument.
const ARGUMENT_BYTES: usize = 32;

/// The free memory of the process, and the requests' claims on it.
pub(crate) struct Gauge {
    host: Arc<dyn Host>,
    /// The hard limit less the reserve.
    usable: AtomicU64,
    /// The part of the reserve for requests that may free memory.
    overdraft: AtomicU64,
    /// Resident bytes beyond those in use, at the last measurement.
    overhead: AtomicU64,
    claimed: AtomicU64,
}

impl Gauge {
    /// It lives as long as the process, so that no request has to count a reference to it.
    pub(super) fn leak(host: Arc<dyn Host>) -> &'static Gauge {
        let [usable, overdraft, overhead, claimed] = Default::default();
        Box::leak(Box::new(Gauge { host, usable, overdraft, overhead, claimed }))
    }

    pub(super) fn set_budget(&self, budget: &MemoryBudget) {
        self.usable.store(budget.hard - budget.reserve(), Relaxed);
        self.overdraft.store(budget.reserve() / 2, Relaxed);
    }

    pub(super) fn note_resident(&self, bytes: u64) {
        self.overhead.store(bytes.saturating_sub(self.host.used_memory()), Relaxed);
    }

    fn free(&self) -> i64 {
        let taken = self.host.used_memory() + self.overhead.load(Relaxed);
        self.usable.load(Relaxed) as i64 - taken as i64
    }

    /// Only a measurement shows freed pages that are still resident, and the buffers of a router in this process.
    fn measure(&self) -> i64 {
        self.note_resident(self.host.resident_memory());
        self.free()
    }

    fn has_free(&self, bytes: i64, overdraft: i64) -> bool {
        if 16 * bytes <= self.free() || 2 * bytes <= self.measure() {
            return true;
        }
        self.host.purge_memory();
        bytes <= self.measure() + overdraft
    }
}

impl FreeMemory for Gauge {
    fn claim(&self, bytes: usize, uses_reserve: bool) -> bool {
        if bytes as u64 > self.usable.load(Relaxed) {
            return false;
        }
        let all = self.claimed.fetch_add(bytes as u64, Relaxed) + bytes as u64;
        let overdraft = if uses_reserve { self.overdraft.load(Relaxed) } else { 0 };
        let fits = self.has_free(all as i64, overdraft as i64);
        if !fits {
            self.release(bytes);
        }
        fits
    }

    fn release(&self, bytes: usize) {
        self.claimed.fetch_sub(bytes as u64, Relaxed);
    }

    fn spare(&self) -> usize {
        self.free().max(0) as usize + self.overdraft.load(Relaxed) as usize
    }
}

impl super::Memory {
    /// Gives a request its quota.
    #[inline]
    pub(crate) fn begin_request(&self, budget: &MemoryBudget, reply: &mut Reply) {
        self.set_quota(budget, reply, LARGE_BYTES);
    }

    /// The same for a command that was blocked.
    pub(crate) fn begin_served(&self, budget: &MemoryBudget, reply: &mut Reply) {
        self.set_quota(budget, reply, SERVED_BYTES);
    }

    #[inline]
    fn set_quota(&self, budget: &MemoryBudget, reply: &mut Reply, unasked: usize) {
        if budget.is_container
            && let Some(gauge) = self.gauge.get()
        {
            reply.set_quota(Quota::new(*gauge, unasked), unasked);
        }
    }
}

/// Lets a command's reply be cut, unless that would hide a change of the data or of the connection.
#[inline]
pub(crate) fn begin_command(spec: &CommandSpec, reply: &mut Reply) {
    if !spec.flags.contains(Flags::WRITE)
        && (spec.flags.contains(Flags::READONLY)
            || !(spec.name == "hello" || spec.name.ends_with("subscribe")))
    {
        reply.allow_cut();
    }
}

/// The error for a command whose reply was cut. `OOM` would say that a script has not run.
#[cold]
pub(crate) fn cut_error(spec: &CommandSpec) -> CommandError {
    if spec.group == Group::Scripting && spec.flags.contains(Flags::NO_MANDATORY_KEYS) {
        CommandError::new("ERR The script has run, but its reply needs more memory than is free.")
    } else {
        NoMemory.into()
    }
}

/// What one copy of a command's arguments takes, if it may store or log them.
pub(crate) fn written_bytes(spec: &CommandSpec, args: &Args<'_>) -> usize {
    if !spec.flags.intersects(Flags::WRITE | Flags::MAY_REPLICATE) {
        return 0;
    }
    args.iter().map(|arg| arg.len() + ARGUMENT_BYTES).sum()
}

/// The reply since `start` if there is memory to keep it for replay, and otherwise nothing.
pub(crate) fn storable(reply: &mut Reply, start: ReplyMark) -> &[u8] {
    /// The record in two forms, the log and the table. A replica has it in its input and its transaction too.
    const COPIES: usize = 6;
    let bytes = COPIES * reply.since(start).len();
    if bytes >= LARGE_BYTES && reply.quota().take(bytes).is_err() {
        return &[];
    }
    crate::replay::whole(reply, start)
}
