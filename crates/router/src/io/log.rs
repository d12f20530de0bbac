//! Log lines on standard output, in the servers' format with the role `R`.

use std::io::Write;
use std::time::SystemTime;

const MONTHS: [&str; 12] =
    ["Jan", "Feb", "Mar", "Apr", "May", "Jun", "Jul", "Aug", "Sep", "Oct", "Nov", "Dec"];
/// Lines about single clients per second. A failover may concern thousands.
const BURST: u32 = 5;

pub fn notice(text: &str) {
    write('*', text);
}

pub fn warning(text: &str) {
    write('#', text);
}

fn write(level: char, text: &str) {
    let time = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
    let os::sys::LocalTime { year, month, day, hour, minute, second } =
        os::sys::local_tm(time.as_secs() as i64);
    let (pid, month, ms) = (std::process::id(), MONTHS[usize::from(month)], time.subsec_millis());
    let text = text.replace(char::is_control, "?");
    // A closed log must not stop the router.
    _ = writeln!(
        std::io::stdout(),
        "{pid}:R {day:02} {month} {year} {hour:02}:{minute:02}:{second:02}.{ms:03} {level} {text}"
    );
}

/// Limits the rate of warnings, and drops repetitions.
#[derive(Default)]
pub struct Throttle {
    count: u32,
    last: String,
}

impl Throttle {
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
