//! Reads what `redoubt group password` needs.

use super::secret;
use rustix::termios::{self, LocalModes, OptionalActions};
use std::io::stdin;
use std::time::Duration;

pub fn parse_overlap(given: &str) -> Result<Duration, String> {
    textfile::TimeUnit::Seconds
        .parse(given, 0..=u64::from(u32::MAX) * 86_400)
        .map(Duration::from_secs)
}

/// One line of standard input. A terminal shows the prompt, and not what is typed.
fn read_line(prompt: &str) -> Result<String, String> {
    let terminal = termios::tcgetattr(stdin()).ok();
    if let Some(mut silent) = terminal.clone() {
        eprint!("{prompt}");
        silent.local_modes.remove(LocalModes::ECHO);
        silent.local_modes.insert(LocalModes::ECHONL);
        _ = termios::tcsetattr(stdin(), OptionalActions::Now, &silent);
    }
    let mut line = String::new();
    let result = stdin().read_line(&mut line);
    terminal
        .iter()
        .for_each(|before| _ = termios::tcsetattr(stdin(), OptionalActions::Now, before));
    result.map_err(|error| format!("Cannot read the new password: {error}"))?;
    Ok(line.trim_end_matches(['\r', '\n']).to_owned())
}

pub fn new_password() -> Result<String, String> {
    if let Some(password) = secret("REDOUBT_NEW_PASSWORD")? {
        return Ok(password);
    }
    let password = read_line("New password: ")?;
    if password.is_empty() {
        return Err(
            "The new password is missing. Set REDOUBT_NEW_PASSWORD, or pass it on standard input."
                .into(),
        );
    }
    if termios::isatty(stdin()) && read_line("Again: ")? != password {
        return Err("The passwords differ. Nothing was changed.".into());
    }
    Ok(password)
}
