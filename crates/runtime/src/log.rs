//! Log lines in Redis's format: `PID:ROLE DD Mon YYYY HH:MM:SS.mmm LEVEL text`.
//!
//! Scripts search these lines, so the format is a released interface. Each line is one write, so that lines of several threads and
//! processes do not mix. The functions act on the log of the caller's instance. Source: redis 7.0 `server.c:serverLogRaw`.

#[allow(clippy::disallowed_methods, clippy::disallowed_types)]
// A simulated process never gets here.
mod queue;
#[allow(clippy::disallowed_methods)] // A simulated process never gets here.
mod system;

use crate::Instance;
use os::fs::{File, OpenOptions};
use os::sys::LocalTime;
use os::time::{Duration, SystemTime, UNIX_EPOCH};
use queue::Queue;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, Ordering};
use std::sync::{LazyLock, Mutex, PoisonError};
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

/// How long [`flush`] waits for a stalled reader or disk.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);
/// Lines that a [`Throttle`] passes per second.
const BURST: u32 = 5;

/// The lines of all instances, which keeps those of a machine's roles in order.
static QUEUE: Queue<Option<Instance>> = Queue::new();
static HAS_WRITER: AtomicBool = AtomicBool::new(false);
/// Lines for which the system log's daemon had no space.
static DROPPED_BY_SYSTEM: AtomicU64 = AtomicU64::new(0);

pub(crate) struct Log {
    demoted: Mutex<Option<Routine>>,
    level: AtomicU8,
    role: AtomicU8,
    file: Mutex<Option<(PathBuf, File)>>,
    system: Mutex<Option<SystemLog>>,
}

impl Default for Log {
    fn default() -> Log {
        let (demoted, file, system) = Default::default();
        Log { level: NOTICE.into(), role: b'C'.into(), demoted, file, system }
    }
}

fn with_log<T>(action: impl FnOnce(&Log) -> T) -> T {
    static OUTSIDE_INSTANCES: LazyLock<Log> = LazyLock::new(Log::default);
    match Instance::try_current() {
        Some(instance) => action(instance.log()),
        None => action(&OUTSIDE_INSTANCES),
    }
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
    flush();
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

/// Writes why the process ends. Threads that are still running add nothing, so this stays the last line.
pub fn last_warning(text: &str) {
    if HAS_WRITER.load(Ordering::Relaxed) {
        QUEUE.reserve();
    }
    warning(text);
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
        let text = text.replace(stdx::breaks_line, "?");
        if let Some(system) = log.system.lock().unwrap_or_else(PoisonError::into_inner).as_mut() {
            let is_dropped = !system.send(level, now.as_secs() as i64, &text);
            DROPPED_BY_SYSTEM.fetch_add(is_dropped.into(), Ordering::Relaxed);
        }
        raw(log.line(level, now, &text).as_bytes());
    });
}

/// Has a thread write the lines of the whole process from now on. The owner of the process calls [`flush`] before it exits.
pub fn write_in_background() -> Result<(), String> {
    if HAS_WRITER.load(Ordering::Relaxed) {
        return Ok(());
    }
    crate::spawn("log", || {
        loop {
            QUEUE.write_next(|instance, bytes, dropped| {
                let write = || with_log(|log| log.write_after_gap(bytes, dropped));
                instance.map_or_else(write, |instance| instance.within(write));
            });
        }
    })?;
    HAS_WRITER.store(true, Ordering::Relaxed);
    Ok(())
}

/// Waits until all earlier lines are written, unless the log has stalled.
pub fn flush() {
    if HAS_WRITER.load(Ordering::Relaxed) {
        QUEUE.flush(FLUSH_TIMEOUT);
    }
}

/// How many lines this process has dropped because their reader, disk or system log did not keep up.
pub fn dropped_lines() -> u64 {
    QUEUE.dropped() + DROPPED_BY_SYSTEM.load(Ordering::Relaxed)
}

/// Writes bytes as they are.
pub fn raw(bytes: &[u8]) {
    if !HAS_WRITER.load(Ordering::Relaxed) {
        return with_log(|log| log.write_now(bytes));
    }
    // Another thread frees the line.
    let _counting = os::memory::Counting::begin();
    QUEUE.add(Instance::try_current(), bytes);
}

impl Log {
    /// `now` counts from 1970.
    fn line(&self, level: u8, now: Duration, text: &str) -> String {
        format!(
            "{}:{} {}.{:03} {} {text}\n",
            os::process::id(),
            char::from(self.role.load(Ordering::Relaxed)),
            local_time(now.as_secs() as i64),
            now.subsec_millis(),
            ['.', '-', '*', '#'][usize::from(level.min(3))]
        )
    }

    fn write_after_gap(&self, bytes: &[u8], dropped: u64) {
        if dropped > 0 {
            let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
            let text = format!(
                "{dropped} log lines were dropped here, because the log's reader or disk did not keep up"
            );
            self.write_now(self.line(WARNING, now, &text).as_bytes());
        }
        self.write_now(bytes);
    }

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
