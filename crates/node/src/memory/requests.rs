//! Holds requests to the memory that is free in the container, or else on the machine.
//!
//! Invariants:
//!
//! 1. A client's request asks its [`Quota`] before it allocates anything that is not bounded by its own size.
//! 2. A command that is refused has had no effect. The other commands of its transaction or script keep theirs.
//! 3. A command from a master, the AOF or a slot import has no quota.

use crate::base::host::Host;
use crate::base::memory_limits::{LARGE_BYTES, MemoryBudget, MemoryLimit};
use commands::{CommandError, CommandSpec, Flags, Group};
use resp::{Args, FreeMemory, NoMemory, Quota, Reply, ReplyMark};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Weak};

/// What a blocked command may take in any case. It is little, because one write can serve thousands.
const SERVED_BYTES: usize = 4 << 10;
/// What a write takes besides the bytes of an argument.
const ARGUMENT_BYTES: usize = 32;

/// The free memory of the process, and the requests' claims on it.
pub(crate) struct Gauge {
    host: Weak<dyn Host>,
    is_container: AtomicBool,
    /// The limit less the reserve.
    usable: AtomicU64,
    /// The part of the reserve for requests that may free memory.
    overdraft: AtomicU64,
    /// Resident bytes beyond those in use, at the last measurement.
    overhead: AtomicU64,
    claimed: AtomicU64,
    /// The free bytes at the last [`Gauge::refresh`].
    recent: AtomicU64,
}

impl Gauge {
    /// It lives as long as the process, so that no request has to count a reference to it.
    pub(super) fn leak(host: &Arc<dyn Host>) -> &'static Gauge {
        let (host, is_container) = (Arc::downgrade(host), AtomicBool::default());
        let [usable, overdraft, overhead, claimed, recent] = Default::default();
        Box::leak(Box::new(Gauge {
            host,
            is_container,
            usable,
            overdraft,
            overhead,
            claimed,
            recent,
        }))
    }

    pub(super) fn set_limit(&self, limit: MemoryLimit) {
        let hard = limit.container.unwrap_or(limit.physical + limit.swap);
        let reserve = MemoryBudget { hard, ..MemoryBudget::default() }.reserve();
        self.is_container.store(limit.container.is_some(), Relaxed);
        self.usable.store(hard - reserve, Relaxed);
        self.overdraft.store(reserve / 2, Relaxed);
        self.refresh();
    }

    pub(super) fn refresh(&self) {
        self.recent.store(self.free().max(0) as u64, Relaxed);
    }

    fn ask_host<T: Default>(&self, ask: impl FnOnce(&dyn Host) -> T) -> T {
        self.host.upgrade().map(|host| ask(&*host)).unwrap_or_default()
    }

    pub(super) fn note_resident(&self, bytes: u64) {
        self.overhead
            .store(bytes.saturating_sub(self.ask_host(|host| host.used_memory())), Relaxed);
    }

    fn free(&self) -> i64 {
        let taken = self.ask_host(|host| host.used_memory()) + self.overhead.load(Relaxed);
        self.usable.load(Relaxed) as i64 - taken as i64
    }

    /// Only a measurement shows freed pages that are still resident, and the buffers of a router in this process.
    fn measure(&self) -> i64 {
        self.note_resident(self.ask_host(|host| host.resident_memory()));
        self.free()
    }

    fn has_free(&self, bytes: i64, overdraft: i64) -> bool {
        if 16 * bytes <= self.free() || 2 * bytes <= self.measure() {
            return true;
        }
        self.ask_host(|host| host.purge_memory());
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

    /// Each script asks, so outside a container the cron's figure has to do.
    fn spare(&self) -> usize {
        let free =
            if self.is_tight() { self.free().max(0) as u64 } else { self.recent.load(Relaxed) };
        (free + self.overdraft.load(Relaxed)) as usize
    }

    fn is_tight(&self) -> bool {
        self.is_container.load(Relaxed)
    }
}

impl super::Memory {
    /// Gives a request its quota.
    #[inline]
    pub(crate) fn begin_request(&self, reply: &mut Reply) {
        self.set_quota(reply, LARGE_BYTES);
    }

    /// The same for a command that was blocked.
    pub(crate) fn begin_served(&self, reply: &mut Reply) {
        self.set_quota(reply, SERVED_BYTES);
    }

    #[inline]
    fn set_quota(&self, reply: &mut Reply, unasked: usize) {
        if let Some(gauge) = self.gauge.get() {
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
    whole(reply, start)
}

/// The reply since `mark`, or nothing if an output limit has cut it off.
pub(crate) fn whole(reply: &Reply, mark: ReplyMark) -> &[u8] {
    if reply.is_over_limit() { &[] } else { reply.since(mark) }
}
