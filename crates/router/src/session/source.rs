//! What differs while the master is the source of a move, so that clients need no change at the cutover.
//!
//! The group's password works and is needed, whatever the source thinks of it. The session keeps the client's own login, and only the
//! bytes for the source are changed.
//!
//! Invariant: a source that needs no login gets no login that the router has not checked, also in a transaction or a tunnel.
//!
//! SCRIPT EXISTS denies a script that the router has not seen. The client then loads it, and so the group can get it.

use super::{Context, Link};
use crate::command::Kind;
use crate::{frame, lock};
use sha1::{Digest, Sha1};
use topology::{Guard, Login};

const DEFAULT: &[u8] = b"default";
const NO_SCRIPT: &[u8] = &[b'0'; 40];
/// No user's name can have a blank, so the source refuses this one as it would a wrong password.
const NOBODY: &[u8] = b"default (wrong password)";

/// The words of a command. A login among them has a user's name.
fn words(command: &[u8]) -> Vec<&[u8]> {
    let mut words = Vec::from_iter(frame::elements(command).filter_map(frame::string));
    if words.len() == 2 && words[0].eq_ignore_ascii_case(b"auth") {
        words.insert(1, DEFAULT);
    }
    words
}

/// Where each user's name is among the words of AUTH or HELLO. Its password follows.
fn logins(words: &[&[u8]]) -> Vec<usize> {
    let (mut at, mut found) = (0, Vec::new());
    while at + 2 < words.len() {
        // Redis compares an option up to its first zero byte.
        let option = words[at].split(|byte| *byte == 0).next().unwrap_or_default();
        let is_login = option.eq_ignore_ascii_case(b"auth");
        found.extend(is_login.then_some(at + 1));
        at += 2 + usize::from(is_login);
    }
    found
}

fn user(login: &Login) -> &[u8] {
    login.user.as_deref().map_or(DEFAULT, str::as_bytes)
}

/// Comparing digests reveals nothing through its time.
fn is_own(guard: &Guard, login: &[&[u8]]) -> bool {
    guard.own.as_ref().is_some_and(|own| {
        user(own) == login[0] && Sha1::digest(&own.password) == Sha1::digest(login[1])
    })
}

/// AUTH or HELLO as the source needs it; `None` if it needs no change. `is_open`: see [`is_open`].
pub fn translate_login(cx: &Context, command: &[u8], is_open: bool) -> Option<Vec<u8>> {
    let (guard, original) = (cx.topology.guard.as_deref()?, words(command));
    let mut words = original.clone();
    for at in logins(&original) {
        match (is_own(guard, &original[at..]), &guard.stand_in) {
            (true, Some(login)) => (words[at], words[at + 1]) = (user(login), &login.password),
            (false, _) if is_open && words[at] == DEFAULT => words[at] = NOBODY,
            _ => {}
        }
    }
    (words != original).then(|| frame::command(words))
}

/// Whether the router asks for a login, and the source would serve this link without one.
pub fn is_open(cx: &Context, link: &Link) -> bool {
    link.needs_no_login && needs_login(cx)
}

fn is_login(command: &[u8]) -> bool {
    let name = frame::elements(command).next().and_then(frame::string).unwrap_or_default();
    name.eq_ignore_ascii_case(b"auth") || name.eq_ignore_ascii_case(b"hello")
}

/// Whether the router asks for a login in the master's place.
pub fn needs_login(cx: &Context) -> bool {
    cx.topology.guard.as_ref().is_some_and(|guard| guard.own.is_some())
}

/// The error that a server with the group's password would give, and the source may not.
pub fn refusal(cx: &Context, kind: Kind, command: &[u8], is_stranger: bool) -> Option<Vec<u8>> {
    let is_exempt = || match kind {
        Kind::Auth | Kind::Hello => !logins(&words(command)).is_empty(),
        _ => matches!(kind, Kind::Reset | Kind::Local),
    };
    (is_stranger && needs_login(cx) && !is_exempt())
        .then(|| frame::error_reply("NOAUTH Authentication required."))
}

/// The request as the source gets it; `None` if it needs no change.
pub fn translate(cx: &Context, link: &Link, kind: Kind, command: &[u8]) -> Option<Vec<u8>> {
    cx.topology.guard.as_ref()?;
    match kind {
        // In a transaction, a login has the kind of any other command.
        _ if is_login(command) => translate_login(cx, command, is_open(cx, link)),
        // SCRIPT EXISTS denies the scripts that only the source has, so that clients load them again.
        Kind::Global => {
            let (mut words, scripts) = (words(command), lock(&cx.common.scripts));
            let [first, second, hashes @ ..] = &mut words[..] else { return None };
            let asks =
                first.eq_ignore_ascii_case(b"script") && second.eq_ignore_ascii_case(b"exists");
            hashes
                .iter_mut()
                .filter(|hash| scripts.source(hash).is_none())
                .for_each(|hash| *hash = NO_SCRIPT);
            asks.then(|| frame::command(words))
        }
        _ => None,
    }
}
