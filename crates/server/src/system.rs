//! What a data node or sentinel asks of the machine: clocks, memory figures, the log and ACL files.

use crate::clock::WallClock;
use config::Text;
use node::{Host, MemoryFacts, Now, ProcessFacts};
use os::time::{Duration, Instant, SystemTime, UNIX_EPOCH};
use os::{memory, sys};
use runtime::state_file;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, OnceLock, PoisonError};

/// For how long the figures of allocator and kernel are good. Source: redis 7.0 `server.c:cronUpdateMemoryStats`.
const SAMPLE_LASTS: Duration = Duration::from_millis(100);

/// See the module's documentation.
#[derive(Default)]
pub struct System {
    config_file: String,
    started_us: u64,
    started_unix_us: i64,
    pub(crate) clock: WallClock,
    peak: AtomicU64,
    startup_memory: AtomicU64,
    memory_sample: Mutex<Option<(Instant, MemoryFacts)>>,
    facts: OnceLock<ProcessFacts>,
}

impl System {
    /// For a server that starts now. `config_file` is for INFO.
    pub fn new(config_file: String) -> System {
        let since_1970 = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        System {
            config_file,
            started_us: sys::boottime_us(),
            started_unix_us: since_1970.as_micros() as i64,
            ..System::default()
        }
    }

    /// Takes the memory in use now as `used_memory_startup`.
    pub fn note_startup_memory(&self) {
        self.startup_memory.store(memory::allocated(), Ordering::Relaxed);
    }

    /// Samples the memory in use, for its peak.
    pub fn note_peak(&self) {
        self.peak.fetch_max(memory::allocated(), Ordering::Relaxed);
    }
}

impl Host for System {
    fn give_way(&self) {
        os::thread::sleep(os::time::Duration::from_millis(1));
    }

    fn now(&self) -> Now {
        let mono_us = self.mono_us();
        let unix_us = SystemTime::now()
            .duration_since(UNIX_EPOCH)
            .map_or(self.started_unix_us, |d| d.as_micros() as i64);
        let ahead = self.clock.distance_us(unix_us - mono_us as i64, || self.mono_us() - mono_us);
        Now { unix_us: mono_us as i64 + ahead, mono_us }
    }

    #[inline]
    fn mono_us(&self) -> u64 {
        // Time in suspend counts: the other nodes' timers ran on.
        // A start at zero would make the first moment look like 'never'.
        sys::boottime_us() - self.started_us + 1_000_000
    }

    fn log(&self, level: u8, line: &str) {
        crate::log::write(level, line);
    }

    fn log_routine(&self, level: u8, routine: stdx::Routine, line: &str) {
        crate::log::routine(level, routine, line);
    }

    fn dropped_log_lines(&self) -> u64 {
        crate::log::dropped_lines()
    }

    fn random_hex(&self, digits: usize) -> String {
        crate::data::random_hex(digits)
    }

    fn gateways(&self) -> Vec<std::net::IpAddr> {
        os::gateway::gateways()
    }

    fn facts(&self) -> &ProcessFacts {
        self.facts.get_or_init(|| ProcessFacts {
            pid: os::process::id(),
            os: sys::uname(),
            executable: os::process::current_exe()
                .map(|path| path.display().to_string())
                .unwrap_or_default(),
            config_file: self.config_file.clone(),
            supervised: if runtime::process::is_supervised() { "systemd" } else { "no" },
        })
    }

    fn cpu_seconds(&self, thread: bool) -> (f64, f64) {
        sys::cpu_seconds(thread)
    }

    fn memory(&self) -> MemoryFacts {
        let used_memory = memory::allocated();
        let mut sample = self.memory_sample.lock().unwrap_or_else(PoisonError::into_inner);
        // Ratios are made of the sample and the present figure: they have to fit together.
        sample.take_if(|(at, facts)| {
            at.elapsed() >= SAMPLE_LASTS
                || facts.used_memory.abs_diff(used_memory) > used_memory / 16
        });
        let (_, sampled) = sample.get_or_insert_with(|| {
            let facts = MemoryFacts {
                used_memory,
                used_memory_peak: 0,
                used_memory_startup: self.startup_memory.load(Ordering::Relaxed),
                rss: memory::resident(),
                allocator: memory::of_allocator(),
                allocator_name: "jemalloc-5.3.1",
                total_system_memory: memory::total(),
            };
            (Instant::now(), facts)
        });
        let used_memory_peak = self.peak.fetch_max(used_memory, Ordering::Relaxed).max(used_memory);
        MemoryFacts { used_memory, used_memory_peak, ..*sampled }
    }

    fn used_memory(&self) -> u64 {
        memory::allocated()
    }

    fn settled_memory(&self) -> u64 {
        memory::settled()
    }

    fn resident_memory(&self) -> u64 {
        memory::resident_anonymous()
    }

    fn interpreter_memory(&self, bytes: u64) -> u64 {
        memory::of_interpreter(bytes)
    }

    fn purge_memory(&self) {
        memory::purge();
    }

    fn read_acl_file(&self, path: &Text) -> Result<Vec<u8>, String> {
        os::fs::read(path.as_path()).map_err(|error| sys::reason(&error))
    }

    fn write_acl_file(&self, path: &Text, text: &[u8]) -> Result<(), String> {
        state_file::replace(path.as_path(), text, true).map_err(|error| sys::reason(&error))
    }
}
