//! Memory outside the keyspace, and the limit at which the kernel would kill the process.
//!
//! Two rules make data the last thing to give way:
//!
//! 1. Under `maxmemory`, no buffer or cache displaces keys by more than its [share](MemoryBudget::share). Beyond that it shrinks, spills,
//!    or is not counted.
//! 2. Near the hard limit, buffers give way in the order of [`Buffer`]. Writes stop last, when only the reserve is left.
//!
//! The second rule looks at the memory that is free at the moment, so nothing is refused that would have fitted.
//! It needs the resident memory, which only a measurement shows. The workers measure as requests arrive, so a late cron does no harm.

mod backlog;
pub(crate) mod client_buffers;
mod defrag;
pub(crate) mod eviction;

pub(crate) mod requests;

pub use defrag::DefragStats;

use crate::base::memory_limits::{LARGE_BYTES, MemoryBudget, MemoryLimit};
use crate::base::settings::Settings;
use crate::base::{Base, lock};
use crate::clients::Clients;
use crate::storage::Storage;
use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, OnceLock};

/// Between two measurements, requests bring at most this fraction of the memory that is left.
const UNMEASURED_DIVISOR: u64 = 16;

/// [`Memory::free_memory`] without a hard limit.
const UNLIMITED: i64 = i64::MAX / 4;

/// What gives way near the hard limit, in this order.
#[derive(Clone, Copy, Debug)]
pub enum Buffer {
    /// It can shrink or spill to disk, which harms nobody.
    Elastic,
    /// It is kept for another node, or for a replica's AOF, which has to start over without it.
    Replica,
    /// It belongs to clients, which are disconnected.
    Clients,
}

/// What the node knows of its memory.
pub struct Memory {
    base: Arc<Base>,
    storage: Arc<Storage>,
    clients: Arc<Clients>,
    /// Resident bytes beyond those in use, at the last measurement.
    overhead: AtomicU64,
    /// The bytes of all requests until then.
    measured_input: AtomicU64,
    /// The last result of [`Memory::free_memory`].
    free: AtomicI64,
    /// Since when that is negative, monotonic microseconds; 0 = it is not.
    short_since_us: AtomicU64,
    /// The replicas' output limit is below the configured one.
    limits_replicas: AtomicBool,
    backlog: backlog::Fitted,
    /// Present once the container's or the machine's memory is known.
    gauge: OnceLock<&'static requests::Gauge>,
    client_memory: client_buffers::ClientMemory,
    pub(crate) eviction: eviction::Eviction,
    /// The counters of active defragmentation.
    pub defrag: DefragStats,
}

impl Memory {
    pub(crate) fn new(
        base: &Arc<Base>,
        storage: &Arc<Storage>,
        clients: &Arc<Clients>,
    ) -> Arc<Memory> {
        Arc::new(Memory {
            base: Arc::clone(base),
            storage: Arc::clone(storage),
            clients: Arc::clone(clients),
            overhead: AtomicU64::new(0),
            measured_input: AtomicU64::new(0),
            free: AtomicI64::new(UNLIMITED),
            short_since_us: AtomicU64::new(0),
            limits_replicas: AtomicBool::new(false),
            backlog: backlog::Fitted::default(),
            gauge: OnceLock::new(),
            client_memory: Default::default(),
            eviction: eviction::Eviction::new(base.started as u64),
            defrag: DefragStats::default(),
        })
    }

    /// Takes the process's limit. True if it has changed, so that the settings must be derived again.
    pub(crate) fn set_limit(&self, limit: MemoryLimit) -> bool {
        let has_changed = std::mem::replace(&mut *lock(&self.base.memory_limit), limit) != limit;
        if has_changed && limit.total() > 0 {
            self.gauge.get_or_init(|| requests::Gauge::leak(&self.base.host)).set_limit(limit);
        }
        has_changed
    }
    /// [`Memory::free_memory`] as of its last call.
    #[inline]
    pub(crate) fn last_free(&self) -> i64 {
        self.free.load(Relaxed)
    }

    /// How much a script may allocate, if its quota has `spare` bytes. Its result is copied once more. Scripts that acknowledge
    /// jobs, and so free memory, must run even when none is left.
    pub(crate) fn script_growth_max(&self, budget: &MemoryBudget, spare: usize) -> usize {
        (self.last_free().min(spare as i64) / 2).max(budget.reserve() as i64 / 2) as usize
    }

    /// The same for the code that loads a library, which has no quota.
    pub(crate) fn library_growth_max(&self, budget: &MemoryBudget) -> Option<usize> {
        self.gauge
            .get()
            .map(|gauge| self.script_growth_max(budget, resp::FreeMemory::spare(*gauge)))
    }
}

impl Memory {
    /// What an operator should know about `maxmemory` and the container's limit.
    pub fn memory_warning(&self) -> Option<String> {
        let Settings { config, memory, .. } = &**self.base.settings.load();
        let (limit, data) = (memory.hard >> 20, memory.data >> 20);
        if config.maxmemory.bytes == 0 && memory.is_container {
            return Some(format!(
                "The memory limit of this container is {limit} MB, but maxmemory is not set. Near the limit, writes are refused and no key is evicted. Set maxmemory, for example to 75%."
            ));
        }
        (memory.data < config.maxmemory.bytes).then(|| {
            format!(
                "maxmemory is too high for the {limit} MB that this process may have, and is applied as {data} MB. Set it to 75% or less."
            )
        })
    }

    /// Takes a measurement of the resident memory that the kernel cannot reclaim.
    pub fn note_resident(&self, bytes: u64) {
        if let Some(gauge) = self.gauge.get() {
            gauge.note_resident(bytes);
        }
        self.overhead.store(bytes.saturating_sub(self.base.host.used_memory()), Relaxed);
        self.measured_input.store(self.input_bytes(), Relaxed);
    }

    fn input_bytes(&self) -> u64 {
        self.base.stats.sum(|worker| &worker.net_input)
    }

    /// [`Memory::free_memory`], after a new measurement if many requests have come since the last. A cache that evicts as much
    /// as it stores still grows, because the freed blocks stay resident.
    pub(crate) fn recent_free_memory(&self, budget: &MemoryBudget) -> i64 {
        let free = self.free_memory();
        let unmeasured = self.input_bytes().abs_diff(self.measured_input.load(Relaxed));
        if unmeasured < (free.max(0) as u64 + budget.reserve()) / UNMEASURED_DIVISOR {
            return free;
        }
        self.note_resident(self.base.host.resident_memory());
        match self.free_memory() {
            ..0 => self.measure_free_memory(),
            free => free,
        }
    }

    /// Bytes up to the hard limit, less the reserve. Writes wait, or are refused, while it is negative.
    pub fn free_memory(&self) -> i64 {
        let budget = self.base.settings.load().memory;
        let taken =
            || budget.reserve() + self.base.host.used_memory() + self.overhead.load(Relaxed);
        let free = if budget.hard == 0 { UNLIMITED } else { budget.hard as i64 - taken() as i64 };
        self.free.store(free, Relaxed);
        if (free < 0) != (self.short_since_us.load(Relaxed) != 0) {
            let since = if free < 0 { self.base.host.mono_us().max(1) } else { 0 };
            self.short_since_us.store(since, Relaxed);
        }
        free
    }

    /// For how long no memory has been free.
    pub(crate) fn shortage_ms(&self) -> u64 {
        match self.short_since_us.load(Relaxed) {
            0 => 0,
            since => self.base.host.mono_us().saturating_sub(since) / 1000,
        }
    }

    /// The most that a buffer may hold now without the process being killed, given the bytes that it has.
    pub fn allowance(&self, buffer: Buffer, held: u64) -> u64 {
        let reserve = self.base.settings.load().memory.reserve();
        let up_to = |margin: u64| held.saturating_add_signed(self.last_free() - margin as i64);
        match buffer {
            // Only half, because what it frees stays resident for a while.
            Buffer::Elastic => (up_to(2 * reserve) / 2).max(1 << 20),
            Buffer::Replica => up_to(reserve).max(reserve),
            Buffer::Clients => up_to(reserve / 2).max(reserve),
        }
    }

    /// Whether there is memory to run a request that has `bytes` in its buffer: a write is copied to the keyspace and to the log.
    #[inline]
    pub fn has_memory_for(&self, bytes: usize) -> bool {
        bytes < LARGE_BYTES
            || 2 * bytes as i64 <= self.free_memory()
            || 2 * bytes as i64 <= self.measure_free_memory()
    }

    /// The last measurement may still count pages that an earlier request has freed, so no refusal rests on it.
    #[cold]
    fn measure_free_memory(&self) -> i64 {
        self.base.host.purge_memory();
        self.note_resident(self.base.host.resident_memory());
        self.free_memory()
    }

    /// Whether a full sync may load the master's data before it frees this node's.
    pub fn has_memory_for_second_copy(&self) -> bool {
        self.base.host.used_memory() as i64 <= self.free_memory()
    }

    /// Whether a write or transaction of this size can be stored, if need be after evicting all else.
    #[inline]
    pub(crate) fn can_store(&self, budget: &MemoryBudget, bytes: usize) -> bool {
        bytes < LARGE_BYTES
            || ((budget.data == 0 || bytes as u64 <= budget.data) && self.has_memory_for(bytes))
    }

    /// Fits the backlog and the replicas' output limit to the free memory. Call it often, without stripes.
    pub fn fit_buffers(&self) {
        let settings = self.base.settings.load_full();
        self.free_memory();
        self.gauge.get().inspect(|gauge| gauge.refresh());
        self.fit_backlog(&settings);
        let configured = settings.config.client_output_buffer_limit.replica.hard_bytes;
        let allowed = self.allowance(Buffer::Replica, self.base.log.stats().histlen);
        let is_lower = allowed < if configured == 0 { settings.memory.hard } else { configured };
        // CONFIG SET stores its options under this lock, and they must not be replaced with older ones.
        if (is_lower || self.limits_replicas.load(Relaxed))
            && let Ok(_config) = self.base.config_lock.try_lock()
        {
            let mut options = ha::master_options(&self.base.settings.load().config);
            if is_lower {
                options.output_limit.hard_bytes = allowed;
            }
            self.base.ha.repl().master().set_options(self.base.host.now().mono(), options);
            self.limits_replicas.store(is_lower, Relaxed);
        }
    }
}
