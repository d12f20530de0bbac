//! The calls that `redoubt` keeps in its `io::sys` and `io::memory`.

use super::turns;

/// Microseconds since some moment.
pub fn monotonic_us() -> u64 {
    turns::with(|state, _| state.now_us)
}

/// A file like any other: what is not synced may be lost in a disk's own cache, too.
pub fn open_direct(path: &std::path::Path) -> std::io::Result<super::fs::File> {
    super::fs::OpenOptions::new().write(true).open(path)
}

/// Any memory does.
pub struct DiskBuffer(Vec<u8>);

impl DiskBuffer {
    /// As in the real one.
    pub const BYTES: usize = 2 << 20;

    /// Never fails.
    pub fn new() -> std::io::Result<DiskBuffer> {
        Ok(DiskBuffer(Vec::new()))
    }

    /// All of it.
    pub fn bytes(&mut self) -> &mut [u8] {
        self.0.resize(Self::BYTES, 0);
        &mut self.0
    }
}

/// A simulated disk is full without a warning.
pub fn free_bytes_here() -> std::io::Result<u64> {
    Ok(u64::MAX)
}

/// From the seed.
pub fn fill_random(bytes: &mut [u8]) {
    turns::with(|state, _| bytes.fill_with(|| state.prng.next_u64() as u8));
}

/// A simulated disk does not tell.
pub fn reopen_if_ours_alone(_: super::fs::File) -> Option<super::fs::File> {
    None
}

/// Nothing to be done here.
pub fn uncache(_: &super::fs::File, _bytes: u64) {}

/// Nothing to be done here.
pub fn ask_for_slices_of(_us: u64) {}

/// Nothing to be done here.
pub fn ask_for_exact_timers() {}

/// Nothing to be done here.
pub fn take_lowest_priority() {}

/// Nothing to be done here.
pub fn large_signal_stack() {}

/// Nothing to be done here.
pub fn run_on(_: &[usize]) {}

/// Nothing to be done here.
pub fn disable_huge_pages() -> std::io::Result<()> {
    Ok(())
}

/// All have the same name.
pub fn program_name() -> &'static str {
    "simulated"
}

/// Nobody looks at it.
pub fn set_command_line(_: &[u8]) -> bool {
    false
}

/// No account is kept.
pub fn time_on_and_off_cores() -> (u64, u64) {
    (0, 0)
}

/// No account is kept.
pub fn idle_time_of_all_cores() -> u64 {
    0
}

/// No account is kept.
pub fn cpu_seconds(_: bool) -> (f64, f64) {
    (0.0, 0.0)
}

/// As many as wanted.
pub fn raise_open_files(wanted: u64) -> u64 {
    wanted
}

/// A machine has one address.
pub fn connect(
    addr: &std::net::SocketAddr,
    _: Option<std::net::IpAddr>,
    patience: std::time::Duration,
) -> std::io::Result<super::net::TcpStream> {
    super::net::TcpStream::connect_timeout(addr, patience)
}

/// Nobody runs out of memory.
pub fn oom_score() -> std::io::Result<i32> {
    Ok(0)
}

/// Nothing to be done here.
pub fn set_oom_score(_: i32) -> std::io::Result<()> {
    Ok(())
}

/// Words of `uname`.
pub fn uname() -> String {
    "Simulated 1 none".into()
}

/// The end of the process by a signal.
pub fn segfault() {
    super::process::exit(139);
}

/// The operating system's words for an error, without the number that Rust adds.
pub fn reason(error: &std::io::Error) -> String {
    let text = error.to_string();
    match text.find(" (os error ") {
        Some(at) => text[..at].to_string(),
        None => text,
    }
}

/// Memory: always the same, so that nothing depends on the simulator's own.
pub mod memory {
    /// Bytes in use.
    pub fn allocated() -> u64 {
        1 << 20
    }
    /// Bytes handed out, in pages in use, and held.
    pub fn of_allocator() -> (u64, u64, u64) {
        (1 << 20, 1 << 20, 1 << 20)
    }
    /// Nothing to be done here.
    pub fn purge() {}
    /// Nothing to be done here.
    pub fn decay() {}
    /// As in the real one.
    pub enum Apart {
        /// See there.
        Pass,
        /// See there.
        Idle,
    }
    /// Nothing to be done here.
    pub fn allocate_apart(_: Apart) {}
    /// Resident set.
    pub fn resident() -> u64 {
        1 << 20
    }
    /// Physical memory.
    pub fn total() -> u64 {
        1 << 30
    }
}
