//! The calling process.

#[cfg(feature = "sim")]
use crate::sim::task;
use std::any::Any;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// True inside a simulation, where many processes share the statics of one real process.
#[inline]
pub fn is_simulated() -> bool {
    if_simulated!(true);
    false
}

/// The process id. A simulated process has id 1, as in a container.
pub fn id() -> u32 {
    if_simulated!(1);
    std::process::id()
}

/// True if a process with this id runs on this host.
pub fn is_running(pid: u32) -> bool {
    if_simulated!(pid == id());
    Path::new(&format!("/proc/{pid}")).exists()
}

/// The path of the executable.
pub fn current_exe() -> io::Result<PathBuf> {
    if_simulated!(Ok("/redoubt".into()));
    std::env::current_exe()
}

/// Changes the working directory. A simulated process cannot.
pub fn set_current_dir(path: impl AsRef<Path>) -> io::Result<()> {
    if_simulated!(Err(io::ErrorKind::Unsupported.into()));
    std::env::set_current_dir(path)
}

/// Starts a child process in the caller's directory. A simulated process cannot.
pub fn spawn(command: &mut std::process::Command) -> io::Result<std::process::Child> {
    if_simulated!(Err(io::ErrorKind::Unsupported.into()));
    let dir = crate::context::current().map(|context| context.dir());
    if let Some(dir) = dir.filter(|dir| !dir.as_os_str().is_empty()) {
        command.current_dir(dir);
    }
    command.spawn()
}

/// Ends the process.
pub fn exit(code: i32) -> ! {
    #[cfg(feature = "sim")]
    if is_simulated() {
        task::exit(code);
    }
    std::process::exit(code)
}

/// Ends the process with SIGABRT.
pub fn abort() -> ! {
    if is_simulated() {
        exit(128 + libc::SIGABRT);
    }
    std::process::abort()
}

/// Keeps `state` alive until the process ends. A simulation can inspect it by its type.
pub fn retain(state: Arc<dyn Any + Send + Sync>) {
    if_simulated!(task::retain(state));
    std::mem::forget(state);
}

/// Adds a line to the log of the simulation. Returns false outside one.
#[cfg_attr(not(feature = "sim"), expect(unused_variables))]
#[inline]
pub fn log_to_simulation(level: u8, text: &str) -> bool {
    if_simulated!({
        task::log(level, text);
        true
    });
    false
}
