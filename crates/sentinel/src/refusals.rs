//! Error replies: each is logged with its cause, and shown until the same request succeeds.

use std::collections::BTreeMap;

use resp::Value;
use stdx::{MonoMs, Routine};

use crate::api::LogLevel;
use crate::core::Core;
use crate::link::{LinkId, Pending};

/// The same refusal is logged at most this often.
const LOG_PERIOD_MS: u64 = 60_000;
pub(crate) const CONNECTION: &str = "The connection";
pub(crate) const AUTH: &str = "AUTH";

/// What one node or sentinel refuses.
#[derive(Debug, Default)]
pub(crate) struct Refusals {
    /// The cause, by request.
    open: BTreeMap<&'static str, String>,
    logged: BTreeMap<&'static str, (String, MonoMs)>,
}

impl Refusals {
    pub fn has(&self, request: &str) -> bool {
        self.open.contains_key(request)
    }

    pub fn clear(&mut self, request: &str) {
        self.open.remove(request);
    }

    /// The refusal that most likely explains the others.
    pub fn summary(&self) -> Option<String> {
        let first = [CONNECTION, AUTH].into_iter().find_map(|name| self.open.get_key_value(name));
        let (request, cause) = first.or(self.open.first_key_value())?;
        Some(format!("{request} was refused: {cause}"))
    }

    /// True if this node could not be promoted.
    pub fn prevent_promotion(&self) -> bool {
        [CONNECTION, "INFO", "SLAVEOF"].into_iter().any(|request| self.has(request))
    }
}

/// The server sends this instead of a reply, and closes the connection.
pub(crate) fn turns_away(reply: &Value) -> bool {
    matches!(reply, Value::Error(text) if text.starts_with(b"ERR max number") || text.starts_with(b"DENIED"))
}

/// Notes the reply to a request on a command connection.
pub(crate) fn note_reply(c: &mut Core, id: LinkId, pending: &Pending, reply: &Value) {
    let (request, stays_open) = match pending {
        _ if turns_away(reply) => (CONNECTION, true),
        Pending::Ignored | Pending::Proof(_) | Pending::Poll | Pending::Failover { .. } => return,
        Pending::Ping { .. } if reply.is_error("LOADING") || reply.is_error("MASTERDOWN") => return,
        Pending::Once(request) => (*request, false),
        Pending::Transaction => ("EXEC", false),
        Pending::Role => ("ROLE", false),
        Pending::PeerInfo => ("INFO", false),
        Pending::Confirm { .. } => ("SENTINEL MASTER", false),
        Pending::Ask { .. } => ("SENTINEL IS-MASTER-DOWN-BY-ADDR", true),
        Pending::Auth => (AUTH, true),
        Pending::Hello => ("PUBLISH", true),
        Pending::Ping { .. } => ("PING", true),
        Pending::Info => ("INFO", true),
        Pending::Order => ("SLAVEOF", true),
    };
    note(c, id, request, reply);
    if !stays_open {
        c.link_mut(id).refusals.clear(request);
    }
}

/// Opens or closes the refusal of one kind of request.
pub(crate) fn note(c: &mut Core, id: LinkId, request: &'static str, reply: &Value) {
    let Value::Error(text) = reply else { return c.link_mut(id).refusals.clear(request) };
    let text = String::from_utf8_lossy(text);
    // An unknown command is echoed with its arguments, which may hold a password.
    let cause = text.split(", with args beginning").next().unwrap_or_default();
    let cause: String =
        cause.chars().take(200).map(|c| if c.is_control() { '?' } else { c }).collect();
    // A node without a file has recorded its role all the same. The reply is Redis's.
    let has_no_file = cause == "ERR The server is running without a config file";
    let routine = if has_no_file { Routine::Always } else { Routine::Never };
    log(c, id, request, routine, &format!("was refused: {cause}"));
    c.link_mut(id).refusals.open.insert(request, cause);
}

/// Logs the outcome of a request, unless the same was logged lately.
pub(crate) fn log(
    c: &mut Core,
    id: LinkId,
    request: &'static str,
    routine: Routine,
    outcome: &str,
) {
    let (now, link) = (c.now(), c.link_mut(id));
    let last = link.refusals.logged.get(request);
    if last.is_none_or(|(said, at)| said != outcome || now.since(*at) >= LOG_PERIOD_MS) {
        link.refusals.logged.insert(request, (outcome.to_owned(), now));
        let line = format!("At {}:{}: {request} {outcome}", link.addr.host, link.addr.port);
        c.log_routine(LogLevel::Warning, routine, line);
    }
}
