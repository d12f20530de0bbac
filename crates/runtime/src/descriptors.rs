//! Keeps file descriptors for a process's own use, however many roles accept clients in it.
//!
//! The kernel always hands out the lowest free number. So a high number shows that few are left, and no shared counter is needed.
//! Invariant: no client holds one of the highest numbers.

use std::os::fd::RawFd;

/// Half of these are for the connections of machines and operators, and half for files, outgoing links and HTTP.
const RESERVED: u64 = 256;

/// The process's limit on open files.
#[derive(Clone, Copy, Debug)]
pub struct Descriptors(pub u64);

impl Descriptors {
    /// Raises the limit as far as the system allows.
    pub fn raise() -> Descriptors {
        Descriptors(os::sys::raise_open_files(1 << 20))
    }

    fn reserved(self) -> u64 {
        RESERVED.min(self.0 / 2)
    }

    /// Whether a client may keep this descriptor. A simulated socket has none, and shows `RawFd::MAX`.
    pub fn allows_client(self, fd: RawFd) -> bool {
        fd == RawFd::MAX || u64::try_from(fd).unwrap_or(0) < self.0 - self.reserved()
    }

    /// The same for a router's link, which may be another machine's.
    pub fn allows_router(self, fd: RawFd) -> bool {
        fd == RawFd::MAX || u64::try_from(fd).unwrap_or(0) < self.0 - self.reserved() / 2
    }

    /// How many connections may wait in the reserve of one port until it is known whose they are.
    pub fn spare_per_port(self) -> usize {
        (self.reserved() / 8) as usize
    }
}
