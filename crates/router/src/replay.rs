//! Decides which requests may be sent again.
//!
//! Invariant: a write runs at most once, and no request runs after a later write that it must precede. A request is replayed only
//! if it was never sent, was refused before execution, only reads, or a master has fenced it without a record of its effect.

use crate::command::Kind;
use crate::frame;
use std::collections::BTreeSet;

/// An error which says that a command was not executed, and may succeed later or elsewhere.
#[derive(Debug, PartialEq, Eq)]
pub enum Refusal<'a> {
    /// MOVED or ASK.
    Redirect {
        is_ask: bool,
        slot: u16,
        host: &'a str,
        port: u16,
    },
    /// Only some of its keys have migrated.
    Migrating,
    NotMaster,
    Unavailable,
}

/// What nodes answer before they start a script.
const BEFORE_A_SCRIPT: [&str; 7] = [
    "READONLY Another node is the master now. Ask a sentinel for it.",
    "NOTMASTER This node is not serving as a master. The command was not executed.",
    "LOADING Redis is loading the dataset in memory",
    "LOADING Valkey is loading the dataset in memory",
    "CLUSTERDOWN The cluster is down",
    "CLUSTERDOWN Hash slot not served",
    "TRYAGAIN Multiple keys request during rehashing of slot",
];

/// The refusal in a reply to a command of this kind, if it is one.
pub fn refusal(kind: Kind, reply: &[u8]) -> Option<Refusal<'_>> {
    let mut text = std::str::from_utf8(frame::error(reply)?).ok()?;
    if kind == Kind::Exec {
        text = text.strip_prefix("EXECABORT Transaction discarded because of: ").unwrap_or(text);
    }
    let (code, rest) = text.split_once(' ')?;
    // These can fail with any code after they have written.
    let is_opaque = matches!(kind, Kind::Script | Kind::Unknown | Kind::Admin);
    match code {
        "MOVED" | "ASK" => {
            let (slot, address) = rest.split_once(' ')?;
            let (host, port) = address.rsplit_once(':')?;
            let (slot, port) = (slot.parse().ok()?, port.parse().ok()?);
            Some(Refusal::Redirect { is_ask: code == "ASK", slot, host, port })
        }
        // Sync mode starts with a reason code. `min-replicas-to-write` has none, and can strike inside a script.
        "NOREPLICAS" if rest.split(' ').next()?.ends_with(':') => Some(Refusal::Unavailable),
        _ if is_opaque && !BEFORE_A_SCRIPT.contains(&text) => None,
        "TRYAGAIN" => Some(Refusal::Migrating),
        "NOTMASTER" | "READONLY" | "MASTERDOWN" => Some(Refusal::NotMaster),
        "UNBLOCKED" if text == stdx::RECALLED => Some(Refusal::Unavailable),
        "UNBLOCKED" if rest.starts_with("force unblock") => Some(Refusal::NotMaster),
        "ERR" if kind == Kind::Wait && rest.contains("with replica instances") => {
            Some(Refusal::NotMaster)
        }
        "LOADING" | "CLUSTERDOWN" | "NOREPLICAS" => Some(Refusal::Unavailable),
        _ => None,
    }
}

/// A Redoubt node puts this before a script's own error that would pass for a refusal.
const FROM_SCRIPT: &[u8] = b"-ERR The script's own error: ";

/// The error that a script has returned, if its node has escaped it in this reply.
#[inline]
pub fn unescape(kind: Kind, reply: &[u8]) -> Option<Vec<u8>> {
    let line = reply.strip_prefix(FROM_SCRIPT)?;
    matches!(kind, Kind::Script | Kind::Unknown).then(|| [b"-", line].concat())
}

/// Why a node has refused a numbered request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NotRun {
    /// It would have overtaken a refused one.
    AfterRefusal,
    /// The node could not have stored an earlier reply with it.
    AfterLargeReply,
    NoSession,
    /// It was only tried.
    WouldBlock,
}

/// The reason in such a refusal, if the reply is one.
pub fn not_run(reply: &[u8]) -> Option<NotRun> {
    let text = frame::error(reply)?;
    match text.strip_prefix(b"EXECABORT Transaction discarded because of: ").unwrap_or(text) {
        b"NOTRUN An earlier command was refused." => Some(NotRun::AfterRefusal),
        b"NOTRUN Earlier replies are too large to keep." => Some(NotRun::AfterLargeReply),
        b"NOTRUN The command would block." => Some(NotRun::WouldBlock),
        b"NOSESSION The session is unknown or has been resumed." => Some(NotRun::NoSession),
        _ => None,
    }
}

/// What has become of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Status {
    Unsent,
    InFlight,
    Refused,
    /// Refused because its keys are migrating. The node still serves the slot's other keys.
    Migrated,
    /// Sent on a connection that has since been lost.
    Lost,
    Answered,
    /// Answered by the router, or with a reply that no replay can affect.
    Settled,
}

/// A request, as far as replaying depends on it.
pub struct Attempt {
    pub status: Status,
    pub is_write: bool,
    /// Requests with the same value keep their order. Over a Sentinel group it is always `None`.
    pub slot: Option<u16>,
}

/// The indices of the requests to send again, or `None` if the client must be disconnected. Nothing may be in flight.
///
/// A read that overtook a replayed request is replayed too, since its reply may lack that request's write.
pub fn select(
    attempts: impl Iterator<Item = Attempt>,
    keys_of: impl Fn(usize) -> Vec<Vec<u8>>,
) -> Option<Vec<usize>> {
    let (mut slots, mut keys, mut replayed) = (BTreeSet::new(), BTreeSet::new(), Vec::new());
    for (index, Attempt { status, is_write, slot }) in attempts.enumerate() {
        let has_overtaken = || {
            slots.contains(&slot)
                || (!keys.is_empty() && keys_of(index).iter().any(|key| keys.contains(key)))
        };
        match status {
            Status::Unsent | Status::Settled => continue,
            Status::Answered if !has_overtaken() => continue,
            Status::Answered | Status::Lost | Status::InFlight if is_write => return None,
            Status::Migrated | Status::Answered if !slots.contains(&slot) => {
                keys.extend(keys_of(index));
            }
            _ => _ = slots.insert(slot),
        }
        replayed.push(index);
    }
    Some(replayed)
}

#[cfg(test)]
mod tests {
    use super::Status::*;
    use super::*;

    /// Each request is `r` or `w`, a slot and a key.
    fn check(requests: &[(&str, Status)], expected: Option<&[usize]>) {
        let attempts = requests.iter().map(|&(text, status)| Attempt {
            status,
            is_write: text.starts_with('w'),
            slot: text[1..2].parse().ok(),
        });
        let selected = select(attempts, |index| vec![requests[index].0[2..].into()]);
        assert_eq!(selected.as_deref(), expected, "{requests:?}");
    }

    #[test]
    fn a_write_that_may_have_run_is_never_replayed() {
        check(&[("w1a", Lost)], None);
        check(&[("r1a", Lost), ("w1b", Lost)], None);
        check(&[("r1a", Lost), ("w1b", Unsent)], Some(&[0]));
        check(&[("w1a", Refused), ("r1b", Lost)], Some(&[0, 1]));
    }

    #[test]
    fn nothing_is_replayed_after_a_later_write_to_its_slot() {
        check(&[("w1a", Refused), ("w1b", Answered)], None);
        check(&[("r1a", Refused), ("w1b", Answered)], None);
        check(&[("w1a", Refused), ("w2b", Answered)], Some(&[0]));
        check(&[("w1a", Refused), ("r1a", Answered), ("r1a", Settled)], Some(&[0, 1]));
    }

    #[test]
    fn a_migrating_slot_keeps_the_order_of_each_key() {
        check(&[("w1a", Migrated), ("w1b", Answered), ("r1a", Answered)], Some(&[0, 2]));
        check(&[("w1a", Migrated), ("w1a", Answered)], None);
    }

    #[test]
    fn a_scripts_own_error_is_no_refusal() {
        let readonly = b"-READONLY You can't write against a read only replica.\r\n";
        assert_eq!(refusal(Kind::Plain, readonly), Some(Refusal::NotMaster));
        for error in [&readonly[..], b"-TRYAGAIN later\r\n", b"-MOVED to the archive\r\n"] {
            assert_eq!(refusal(Kind::Script, error), None);
        }
        assert_eq!(
            refusal(Kind::Script, b"-NOREPLICAS Not enough good replicas to write.\r\n"),
            None
        );
        assert_eq!(
            refusal(Kind::Script, b"-NOREPLICAS fenced: wait\r\n"),
            Some(Refusal::Unavailable)
        );
        let down = b"-CLUSTERDOWN The cluster is down\r\n";
        assert_eq!(refusal(Kind::Script, down), Some(Refusal::Unavailable));
        assert_eq!(
            refusal(Kind::Plain, b"-UNBLOCKED client unblocked via CLIENT UNBLOCK\r\n"),
            None
        );
    }
}
