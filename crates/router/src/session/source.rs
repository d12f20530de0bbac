//! What differs while the master is the source of a move, so that clients need no change at the cutover.
//!
//! The group's password works and is needed, whatever the source thinks of it. The session keeps the client's own login, and only the
//! bytes for the source are changed.
//!
//! SCRIPT EXISTS denies a script that the router has not seen. The client then loads it, and so the group can get it.

use super::{Context, Link};
use crate::command::Kind;
use crate::{frame, lock};
use sha1::{Digest, Sha1};
use topology::{Guard, Login};

const DEFAULT: &[u8] = b"default";
const NO_SCRIPT: &[u8] = &[b'0'; 40];
const WRONG: &str = "WRONGPASS invalid username-password pair or user is disabled.";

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
        let is_login = words[at].eq_ignore_ascii_case(b"auth");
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

/// AUTH or HELLO as the source needs it; `None` if it needs no change.
pub fn translate_login(cx: &Context, command: &[u8]) -> Option<Vec<u8>> {
    let guard = cx.topology.guard.as_deref()?;
    let (stand_in, mut words) = (guard.stand_in.as_ref()?, words(command));
    let at = logins(&words).into_iter().find(|at| is_own(guard, &words[*at..]))?;
    (words[at], words[at + 1]) = (user(stand_in), &stand_in.password);
    Some(frame::command(words))
}

/// Whether the router asks for a login in the master's place.
pub fn needs_login(cx: &Context) -> bool {
    cx.topology.guard.as_ref().is_some_and(|guard| guard.needs_login)
}

/// The error that a server with the group's password would give, and the source may not.
pub fn refusal(
    cx: &Context,
    link: &Link,
    kind: Kind,
    command: &[u8],
    is_stranger: bool,
) -> Option<Vec<u8>> {
    let guard = cx.topology.guard.as_deref().filter(|guard| guard.needs_login)?;
    let error = match kind {
        Kind::Auth | Kind::Hello => {
            let words = words(command);
            let is_unchecked = |at: &usize| words[*at] == DEFAULT && !is_own(guard, &words[*at..]);
            match logins(&words) {
                all if link.needs_no_login && all.iter().any(is_unchecked) => WRONG,
                all if all.is_empty() && is_stranger => "NOAUTH Authentication required.",
                _ => return None,
            }
        }
        Kind::Reset | Kind::Local => return None,
        _ => is_stranger.then_some("NOAUTH Authentication required.")?,
    };
    Some(frame::error_reply(error))
}

/// The request as the source gets it; `None` if it needs no change.
pub fn translate(cx: &Context, kind: Kind, command: &[u8]) -> Option<Vec<u8>> {
    let guard = cx.topology.guard.as_ref()?;
    match kind {
        Kind::Auth | Kind::Hello => translate_login(cx, command),
        Kind::Global if guard.hides_scripts => {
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
