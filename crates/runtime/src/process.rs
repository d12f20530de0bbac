//! For the owner of the process, which is the binary or the simulator: signals and systemd.

use crate::{Handle, Role, Signal, log};
use os::signal_hook::consts::{SIGALRM, SIGCHLD, SIGHUP, SIGINT, SIGPIPE, SIGTERM, SIGXFSZ};
use os::signal_hook::iterator;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};

/// The signals of the process.
pub struct Signals(iterator::Signals);

impl Signals {
    /// Queues signals from now on. Call it before a role starts, so that none kills the process while it opens files.
    pub fn catch() -> Result<Signals, String> {
        // SIGXFSZ comes when a file outgrows `ulimit -f`, which is handled like a full disk.
        let caught = [SIGTERM, SIGINT, SIGHUP, SIGCHLD, SIGALRM, SIGPIPE, SIGXFSZ];
        iterator::Signals::new(caught).map(Signals).map_err(|error| format!("signals: {error}"))
    }

    /// Calls `receive` for each signal, on a new thread.
    pub fn forward(mut self, receive: impl Fn(Signal) + Send + 'static) -> Result<(), String> {
        crate::spawn("signals", move || {
            for number in self.0.forever() {
                match number {
                    SIGTERM => receive(Signal::Terminate),
                    SIGINT => receive(Signal::Interrupt),
                    SIGHUP => receive(Signal::Reload),
                    SIGCHLD => receive(Signal::ChildExited),
                    // Redis logs a stack trace and goes on.
                    SIGALRM => log::warning("Received SIGALRM: stack traces are not supported"),
                    _ => {}
                }
            }
        })
    }
}

/// Runs the only role of a process until it ends, and returns the exit code.
pub fn run<R: Role, E: From<String>>(
    start: impl FnOnce() -> Result<Handle<R>, E>,
) -> Result<u8, E> {
    let signals = Signals::catch()?;
    let handle = start()?;
    let receiver = handle.clone();
    handle.instance().within(|| signals.forward(move |signal| receiver.signal(signal)))?;
    if handle.wait_until_ready() {
        notify_supervisor("READY=1\nSTATUS=Ready to accept connections\n");
    }
    Ok(handle.wait())
}

/// Whether systemd waits for notifications from this process.
pub fn is_supervised() -> bool {
    std::env::var_os("NOTIFY_SOCKET").is_some()
}

/// Reports a state to systemd, if it listens. Source: sd_notify(3).
pub fn notify_supervisor(state: &str) {
    let Some(path) = std::env::var_os("NOTIFY_SOCKET") else { return };
    let addr = match path.as_encoded_bytes().strip_prefix(b"@") {
        Some(name) => SocketAddr::from_abstract_name(name),
        None => SocketAddr::from_pathname(&path),
    };
    // systemd times the service out if this fails.
    _ = addr.and_then(|addr| UnixDatagram::unbound()?.send_to_addr(state.as_bytes(), &addr));
}
