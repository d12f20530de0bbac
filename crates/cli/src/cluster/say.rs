//! How the cluster manager talks: redis-cli's colours, its questions, and a bar for long work.
//!
//! What cannot be printed is dropped. Whoever read the output may have left, as `head` does; a move
//! of slots that is under way is brought to its end all the same.

use std::io::{self, BufRead};
use std::time::{Duration, Instant};

use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};

use crate::shell::emit;
use crate::shell::render::harmless;

/// As it is, without a line end.
pub fn plain(text: &str) {
    let _ = emit(harmless(text.as_bytes()).as_bytes());
}

/// In a colour where the terminal has some: redis-cli decides by the same variable, so that texts
/// kept in files look alike.
fn coloured(colour: &str, text: &str) {
    match std::env::var_os("TERM").is_some_and(|t| t.to_string_lossy().contains("xterm")) {
        true => _ = emit(format!("\x1b[{colour}m{}\x1b[0m", harmless(text.as_bytes())).as_bytes()),
        false => plain(text),
    }
}

/// What begins now; without a line end.
pub fn heading_part(text: &str) {
    coloured("29;1", text);
}

/// What begins now.
pub fn heading(text: &str) {
    coloured("29;1", &format!("{text}\n"));
}

/// What is well.
pub fn good(text: &str) {
    coloured("32;1", &format!("{text}\n"));
}

/// What is worth a look.
pub fn warning(text: &str) {
    coloured("33;1", &format!("{text}\n"));
}

/// What is wrong.
pub fn bad(text: &str) {
    coloured("31;1", &format!("{text}\n"));
}

/// Prints a question and reads the answer; nothing at the end of input.
pub fn ask(question: &str) -> Option<String> {
    plain(question);
    let mut line = String::new();
    match io::stdin().lock().read_line(&mut line) {
        Ok(count) if count > 0 => Some(line.trim().to_owned()),
        _ => None,
    }
}

/// True if the answer is `yes`.
pub fn confirm(question: &str) -> bool {
    ask(&format!("{question} (type 'yes' to accept): ")).as_deref() == Some("yes")
}

/// How far long work has come: a bar on a terminal; elsewhere the caller prints its lines.
pub struct Progress {
    bar: ProgressBar,
    keys: usize,
    /// When the bar appears; `None` if standard output cannot show one.
    show_at: Option<Instant>,
}

impl Progress {
    /// Work of `total` units, such as slots.
    pub fn new(unit: &'static str, total: usize) -> Progress {
        Progress::after(Duration::ZERO, unit, total as u64)
    }

    /// As [`Progress::new`], for work that is often short. A total of 0 is not known.
    pub fn of_long(unit: &'static str, total: u64) -> Progress {
        Progress::after(Duration::from_millis(500), unit, total)
    }

    fn after(delay: Duration, unit: &'static str, total: u64) -> Progress {
        let template = match total {
            0 => "{pos} {prefix}",
            _ => "[{bar:30}] {pos} of {len} {prefix}{msg}, {eta} left",
        };
        let style = ProgressStyle::with_template(template).expect("the template is valid");
        let bar = ProgressBar::with_draw_target(Some(total), ProgressDrawTarget::hidden())
            .with_style(style.progress_chars("#."))
            .with_prefix(unit);
        let show_at = (!ProgressDrawTarget::stdout().is_hidden()).then(|| Instant::now() + delay);
        Progress { bar, keys: 0, show_at }
    }

    /// Erases the bar so that a line can be printed. The next [`Progress::add`] draws it again.
    pub fn clear(&mut self) {
        if !self.bar.is_hidden() {
            let style = self.bar.style();
            self.bar.set_style(ProgressStyle::with_template("").expect("the template is valid"));
            self.bar.force_draw();
            self.bar.set_draw_target(ProgressDrawTarget::hidden());
            self.bar.set_style(style);
        }
    }

    /// True if there is a bar, which lines would tear.
    pub fn has_bar(&self) -> bool {
        self.show_at.is_some()
    }

    /// So many units are done, and so many keys moved with them.
    pub fn add(&mut self, units: usize, keys: usize) {
        if self.bar.is_hidden() && self.show_at.is_some_and(|at| at <= Instant::now()) {
            self.bar.set_draw_target(ProgressDrawTarget::stdout());
        }
        if keys > 0 {
            self.keys += keys;
            self.bar.set_message(format!(", {} keys", self.keys));
        }
        self.bar.inc(units as u64);
    }
}

impl Drop for Progress {
    /// Leaves the bar on the screen, on a line of its own.
    fn drop(&mut self) {
        if !self.bar.is_hidden() {
            self.bar.abandon();
            plain("\n");
        }
    }
}
