//! Plans, questions and progress on the operator's terminal.

use group::ops::{Plan, Remaining, show_bytes};
use indicatif::{ProgressBar, ProgressStyle};
use machine::operator::Terminal;
use std::io::{IsTerminal, stdin};

pub struct Stdio {
    /// `--yes`
    is_confirmed: bool,
    bar: Option<ProgressBar>,
}

impl Stdio {
    pub fn new(is_confirmed: bool) -> Stdio {
        Stdio { is_confirmed, bar: None }
    }
}

impl Terminal for Stdio {
    fn confirm(&mut self, plan: &Plan) -> Result<(), String> {
        let text = plan.lines.join("\n");
        if plan.is_output {
            super::print(&text);
        } else {
            self.tell(&text);
        }
        if self.is_confirmed {
            return Ok(());
        }
        if !stdin().is_terminal() {
            return Err("Nothing was changed. To go ahead, add --yes.".into());
        }
        eprint!("Type yes to go on: ");
        let mut answer = String::new();
        let agrees = stdin().read_line(&mut answer).is_ok() && topology::args::is_yes(&answer);
        if agrees { Ok(()) } else { Err("Nothing was changed.".into()) }
    }

    fn tell(&mut self, text: &str) {
        eprintln!("{text}");
    }

    fn progress(&mut self, Remaining { slots, bytes }: Remaining) {
        let bar = self.bar.get_or_insert_with(|| {
            let style = ProgressStyle::with_template("Moving {wide_bar} {percent} %, {msg} left");
            ProgressBar::new(1).with_style(style.expect("the template is valid"))
        });
        let left = bytes + slots as u64;
        let total = bar.length().unwrap_or(0).max(left);
        bar.set_length(total);
        bar.set_position(total - left);
        bar.set_message(show_bytes(bytes));
    }
}
