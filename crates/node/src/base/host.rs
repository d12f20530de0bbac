//! The traits through which the node reaches the operating system and the rest of the process.

use config::{Config, Text};
use stdx::{MonoMs, UnixMs};

/// One reading of both clocks.
#[derive(Clone, Copy, Debug, Default)]
pub struct Now {
    /// Wall clock.
    pub unix_us: i64,
    /// Monotonic clock, microseconds.
    pub mono_us: u64,
}

impl Now {
    /// This reading brought forward by the monotonic clock. The wall clock follows in step, and
    /// is read itself once in a round of the event loop.
    #[inline]
    pub fn moved_to(self, mono_us: u64) -> Now {
        let passed = mono_us.saturating_sub(self.mono_us);
        Now { unix_us: self.unix_us + passed as i64, mono_us: self.mono_us + passed }
    }

    /// Wall clock in milliseconds.
    pub fn unix(self) -> UnixMs {
        UnixMs(self.unix_us.div_euclid(1000))
    }

    /// Monotonic clock in milliseconds.
    pub fn mono(self) -> MonoMs {
        MonoMs(self.mono_us / 1000)
    }
}

/// How SHUTDOWN is to be done.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ShutdownHow {
    /// SAVE: even without save points. NOSAVE: never. `None`: as configured.
    pub save: Option<bool>,
    /// Without waiting for replicas.
    pub now: bool,
    /// Errors don't stop it.
    pub force: bool,
}

/// Facts of the process for INFO.
#[derive(Clone, Debug, Default)]
pub struct ProcessFacts {
    /// Process id.
    pub pid: u32,
    /// `uname` words: system, release, machine.
    pub os: String,
    /// Path of the program.
    pub executable: String,
    /// Path of the configuration file, empty without one.
    pub config_file: String,
    /// `no`, `systemd`, `upstart`.
    pub supervised: &'static str,
}

/// What the allocator and the kernel say of the memory.
#[derive(Clone, Debug, Default)]
pub struct MemoryFacts {
    /// Bytes allocated and in use.
    pub used_memory: u64,
    /// The most that ever was.
    pub used_memory_peak: u64,
    /// Bytes in use when the node started.
    pub used_memory_startup: u64,
    /// Resident set, bytes.
    pub rss: u64,
    /// Allocator: allocated, active, resident.
    pub allocator: (u64, u64, u64),
    /// Allocator's name.
    pub allocator_name: &'static str,
    /// Physical memory of the machine.
    pub total_system_memory: u64,
}

/// The system that a data node or sentinel runs on. In all traits here, methods return at once unless they say otherwise.
pub trait Host: Send + Sync {
    /// Both clocks.
    fn now(&self) -> crate::base::host::Now;
    /// The monotonic clock alone, as [`crate::Now::mono_us`]: read after every command.
    fn mono_us(&self) -> u64;
    /// Lets parked commands take their stripes, between two steps of a long one.
    fn give_way(&self) {}
    /// Writes a log line: level 0 debug, 1 verbose, 2 notice, 3 warning.
    fn log(&self, level: u8, line: &str);
    /// Writes a log line that a machine may demote.
    fn log_routine(&self, level: u8, _routine: stdx::Routine, line: &str) {
        self.log(level, line);
    }
    /// How many lines the process has dropped because its log did not keep up.
    fn dropped_log_lines(&self) -> u64 {
        0
    }
    /// Random lower-case hexadecimal digits from the system's secure source.
    fn random_hex(&self, digits: usize) -> String;
    /// The addresses of the machine's default gateways, as they are now.
    fn gateways(&self) -> Vec<std::net::IpAddr>;
    /// Facts for INFO.
    fn facts(&self) -> &ProcessFacts;
    /// CPU seconds (system, user) of the process, or of the calling thread.
    fn cpu_seconds(&self, thread: bool) -> (f64, f64);
    /// Facts about memory; those of allocator and kernel may be 100 ms old.
    fn memory(&self) -> MemoryFacts;
    /// Bytes allocated and in use, without the other facts.
    fn used_memory(&self) -> u64;
    /// The same without what other workers hold for the requests that they are still running.
    fn settled_memory(&self) -> u64 {
        self.used_memory()
    }
    /// Resident bytes that the kernel cannot reclaim, measured now.
    fn resident_memory(&self) -> u64 {
        self.used_memory()
    }
    /// What INFO reports for Lua interpreters that use so many bytes.
    fn interpreter_memory(&self, bytes: u64) -> u64 {
        bytes
    }
    /// Returns unused memory to the system (MEMORY PURGE).
    fn purge_memory(&self);
    /// The text of the ACL file, or the operating system's reason.
    fn read_acl_file(&self, path: &Text) -> Result<Vec<u8>, String>;
    /// Replaces the ACL file durably.
    fn write_acl_file(&self, path: &Text, text: &[u8]) -> Result<(), String>;
}

/// What a data node and a sentinel each do in their own way.
pub trait ControlHost: Send + Sync {
    /// Begins to shut down. A failure is reported by [`crate::Node::cancel_shutdown`].
    fn shutdown(&self, how: ShutdownHow);
    /// Acts on a changed directive, such as `port` or `loglevel`. An error takes the change back.
    fn config_changed(&self, old: &Config, new: &Config, name: &str) -> Result<(), String>;
}
