//! `redoubt group password`: adds the new password at once, and has the master remove the old ones after the overlap.
//! The machines renew their secrets when they hear of it.

use super::secret;
use super::view::Group;
use group::wire::{Request, Roster, Rotation};
use rustix::termios::{self, LocalModes, OptionalActions};
use std::io::stdin;
use std::time::Duration;
use topology::{Login, items, printable, text};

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

fn new_password() -> Result<String, String> {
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

pub fn change(group: &mut Group, user: &str, overlap: Duration) -> Result<String, String> {
    if group.roster.has_guests {
        return Err(
            "The group is still moving in, and its other servers would keep the old password."
                .into(),
        );
    }
    let pending =
        group.roster.rotation.clone().unwrap_or(Rotation { is_done: true, ..Rotation::default() });
    if !pending.is_done && pending.user != user {
        return Err(format!(
            "The old password of '{}' has not expired yet. Change one user's at a time.",
            printable(&pending.user)
        ));
    }
    let master =
        group.serving().ok_or_else(|| format!("The group is blocked, {}", group.why_blocked()))?;
    let (password, mut client) = (new_password()?, group.open_data(master)?);
    let mut call =
        |words: &[&str]| client.call_ok(words).map_err(|error| printable(&error.to_string()));
    let rules = call(&["ACL", "GETUSER", user])?;
    let hashes = items(&rules).chunks_exact(2).find(|pair| text(&pair[0]) == "passwords");
    let hashes = hashes.ok_or_else(|| format!("The group has no user '{}'.", printable(user)))?;
    let new = service::hash(password.as_bytes());
    let old: Vec<String> = items(&hashes[1]).iter().map(text).filter(|hash| *hash != new).collect();
    let mut words = vec!["ACL", "SETUSER", user, "on"];
    words.extend(overlap.is_zero().then_some("resetpass"));
    let rule = format!("#{new}");
    words.push(&rule);
    call(&words)?;
    // A group without a password has needed no login so far.
    if user == "default" {
        group.access.login.get_or_insert_with(|| Login::password(""));
    }
    if let Some(login) =
        group.access.login.as_mut().filter(|it| it.user.as_deref().unwrap_or("default") == user)
    {
        login.password = password.into();
    }
    let is_done = overlap.is_zero() || old.is_empty();
    let until = service::unix_ms() + overlap.as_millis() as u64;
    let rotation =
        Rotation { serial: pending.serial + 1, is_done, until, user: user.into(), old, new };
    let both_valid = |why| {
        format!(
            "The new password is valid, but the old one will not expire: {why} Run the command again."
        )
    };
    group
        .wait("every machine has saved the change", |group| {
            let has_it = |roster: &Roster| roster.rotation.as_ref() >= Some(&rotation);
            let is_saved = group.serving().is_some()
                && group.live().all(|(_, card)| card.roster.as_ref().is_some_and(has_it));
            _ = is_saved || group.tell_all(&Request::Rotate(rotation.clone())).is_ok();
            is_saved.then_some(())
        })
        .map_err(both_valid)?;
    // The password has changed whatever comes of this, and the notes name each secret that is left.
    _ = group.wait("the machines have new secrets", |group| has_renewed(group).then_some(()));
    let mut notes =
        Vec::from_iter(group::verdict::old_secrets(&group.view()).into_iter().map(|it| it.text));
    if notes.is_empty() {
        notes.push("Every machine has a new secret.".into());
    }
    let notes = notes.join("\n");
    let expiry = if is_done {
        "No other is.".into()
    } else {
        format!("The old one stays valid for {} s.", overlap.as_secs())
    };
    Ok(format!(
        "The new password is valid. {expiry}\nGive it to the clients, and to REDOUBT_PASSWORD: an empty machine needs it to join.\n{notes}"
    ))
}

/// Whether every machine has renewed its secret that can do so now.
fn has_renewed(group: &Group) -> bool {
    !group.roster.can_renew()
        || group.live().all(|(_, card)| !group.view().accepts_old_secret(&card.me))
}
