//! Log lines in Redis's format: `PID:ROLE DD Mon YYYY HH:MM:SS.mmm LEVEL text`.
//!
//! Scripts search these lines, so the format is a released interface. Each line is one write, so that lines of several threads and
//! processes do not mix. The functions act on the log of the caller's instance. Source: redis 7.0 `server.c:serverLogRaw`.

#[allow(clippy::disallowed_methods)] // A simulated process never gets here.
mod system;

use crate::Instance;
use os::fs::{File, OpenOptions};
use os::mpsc::{Receiver, Sender, channel};
use os::sys::LocalTime;
use os::time::{Duration, SystemTime, UNIX_EPOCH};
use std::io::Write;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU8, Ordering};
use std::sync::{LazyLock, Mutex, OnceLock, PoisonError};
use stdx::Routine;
use system::SystemLog;

/// Levels of `loglevel`.
pub const DEBUG: u8 = 0;
/// See [`DEBUG`].
pub const VERBOSE: u8 = 1;
/// See [`DEBUG`].
pub const NOTICE: u8 = 2;
/// See [`DEBUG`].
pub const WARNING: u8 = 3;

/// How long [`flush`] waits for a stalled disk.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);
/// Lines that a [`Throttle`] passes per second.
const BURST: u32 = 5;

pub(crate) struct Log {
    demoted: Mutex<Option<Routine>>,
    level: AtomicU8,
    role: AtomicU8,
    file: Mutex<Option<(PathBuf, File)>>,
    system: Mutex<Option<SystemLog>>,
    queue: OnceLock<Sender<Queued>>,
}

impl Default for Log {
    fn default() -> Log {
        let (demoted, file, system, queue) = Default::default();
        Log { level: NOTICE.into(), role: b'C'.into(), demoted, file, system, queue }
    }
}

fn with_log<T>(action: impl FnOnce(&Log) -> T) -> T {
    static OUTSIDE_INSTANCES: LazyLock<Log> = LazyLock::new(Log::default);
    match Instance::try_current() {
        Some(instance) => action(instance.log()),
        None => action(&OUTSIDE_INSTANCES),
    }
}

/// What the writing thread is given.
enum Queued {
    Line(Vec<u8>),
    Flush(Sender<()>),
}

/// Sets the lowest level that is written.
pub fn set_level(level: u8) {
    with_log(|log| log.level.store(level, Ordering::Relaxed));
}

/// Writes the lines that are at least as routine as `from` at [`VERBOSE`] at most.
pub fn demote(from: Routine) {
    with_log(|log| *log.demoted.lock().unwrap_or_else(PoisonError::into_inner) = Some(from));
}

/// Sets the letter of the role: `M` master, `S` replica, `X` sentinel, `R` router; `C` before that is known.
pub fn set_role(role: u8) {
    with_log(|log| log.role.store(role, Ordering::Relaxed));
}

/// Sends the lines to a file instead of standard output.
pub fn set_file(path: &Path) -> std::io::Result<()> {
    let file = Some((path.into(), open(path)?));
    with_log(|log| *log.file.lock().unwrap_or_else(PoisonError::into_inner) = file);
    Ok(())
}

fn open(path: &Path) -> std::io::Result<File> {
    OpenOptions::new().append(true).create(true).open(path)
}

/// Sends the lines to the system log as well. `facility` is a number of RFC 3164, section 4.1.1.
pub fn use_system_log(ident: &str, facility: u8) {
    let system = Some(SystemLog::new(system::DAEMON, ident, facility));
    with_log(|log| *log.system.lock().unwrap_or_else(PoisonError::into_inner) = system);
}

/// Writes a line at the level [`NOTICE`].
pub fn notice(text: &str) {
    write(NOTICE, text);
}

/// Writes a line at the level [`WARNING`].
pub fn warning(text: &str) {
    write(WARNING, text);
}

/// Writes one line, if its level is high enough. Line ends become spaces, and control characters that a terminal would obey `?`.
pub fn write(level: u8, text: &str) {
    routine(level, Routine::Never, text);
}

/// Writes a line that [`demote`] may apply to.
pub fn routine(level: u8, routine: Routine, text: &str) {
    if os::process::log_to_simulation(level, text) {
        return;
    }
    with_log(|log| {
        let demoted = || *log.demoted.lock().unwrap_or_else(PoisonError::into_inner);
        let is_demoted = level > VERBOSE && demoted().is_some_and(|from| routine >= from);
        let level = if is_demoted { VERBOSE } else { level };
        if level < log.level.load(Ordering::Relaxed) {
            return;
        }
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let text = text.replace(['\n', '\r'], " ");
        let text = text.replace(|c: char| c.is_control() && c != '\t', "?");
        if let Some(system) = log.system.lock().unwrap_or_else(PoisonError::into_inner).as_mut() {
            system.send(level, now.as_secs() as i64, &text);
        }
        let line = format!(
            "{}:{} {}.{:03} {} {text}\n",
            os::process::id(),
            char::from(log.role.load(Ordering::Relaxed)),
            local_time(now.as_secs() as i64),
            now.subsec_millis(),
            ['.', '-', '*', '#'][usize::from(level.min(3))]
        );
        raw(line.as_bytes());
    });
}

/// Has a thread write the lines from now on, so that a busy disk delays no caller. The end of the instance flushes them.
pub fn write_in_background() -> Result<(), String> {
    if os::process::is_simulated() {
        return Ok(());
    }
    let (sender, queue) = channel();
    crate::spawn("log", move || write_queued(&queue))?;
    // A second call leaves the first thread in place; the new one ends.
    with_log(|log| _ = log.queue.set(sender));
    Ok(())
}

fn write_queued(queue: &Receiver<Queued>) {
    for queued in queue {
        match queued {
            Queued::Line(line) => with_log(|log| log.write_now(&line)),
            // It fails after the caller's timeout.
            Queued::Flush(done) => _ = done.send(()),
        }
    }
}

/// Waits until all earlier lines are written.
pub fn flush() {
    let (done, written) = channel();
    if with_log(|log| log.queue.get().is_some_and(|queue| queue.send(Queued::Flush(done)).is_ok()))
    {
        _ = written.recv_timeout(FLUSH_TIMEOUT);
    }
}

/// Writes bytes as they are.
pub fn raw(bytes: &[u8]) {
    with_log(|log| match log.queue.get() {
        // The thread lives as long as the log.
        Some(queue) => _ = queue.send(Queued::Line(bytes.to_vec())),
        None => log.write_now(bytes),
    });
}

impl Log {
    fn write_now(&self, bytes: &[u8]) {
        // A log that cannot be written must not stop the server.
        _ = match self.file.lock().unwrap_or_else(PoisonError::into_inner).as_mut() {
            Some((path, file)) => {
                // The file has been rotated away.
                if os::fs::metadata(&*path).is_err()
                    && let Ok(new) = open(path)
                {
                    *file = new;
                }
                file.write_all(bytes)
            }
            None => std::io::stdout().write_all(bytes).and_then(|()| std::io::stdout().flush()),
        };
    }
}

/// Limits the rate of warnings, and drops repetitions.
#[derive(Default)]
pub struct Throttle {
    count: u32,
    last: String,
}

impl Throttle {
    /// Logs a warning, unless there have been too many.
    pub fn warning(&mut self, text: String) {
        if text != self.last {
            self.count += 1;
            if self.count <= BURST {
                warning(&text);
            }
            self.last = text;
        }
    }

    /// Called every second.
    pub fn tick(&mut self) {
        if let omitted @ 1.. = std::mem::take(self).count.saturating_sub(BURST) {
            warning(&format!("{omitted} more warnings were not logged"));
        }
    }
}

/// `22 Nov 2026 18:07:59` in the machine's time zone.
fn local_time(secs: i64) -> String {
    let tm = os::sys::local_tm(secs);
    format!(
        "{:02} {} {} {:02}:{:02}:{:02}",
        tm.day,
        month(&tm),
        tm.year,
        tm.hour,
        tm.minute,
        tm.second
    )
}

/// The month's short English name.
fn month(tm: &LocalTime) -> &'static str {
    const MONTHS: [&str; 12] =
        ["Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec"];
    MONTHS[usize::from(tm.month) % 12]
}
