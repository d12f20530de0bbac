//! What a machine logs about its group: changes of the roster, and the findings that last.

use super::action::{Action, Level};
use super::readings::Readings;
use crate::verdict::{Finding, Severity, State, Status};
use crate::wire::{Card, Code, Id, Roster, Standby, show_id, show_site};
use std::collections::BTreeMap;
use stdx::MonoMs;

/// A line is logged once it has held for this long, and repeated at a pace that depends on its severity.
const LASTING_MS: u64 = 2500;
const FAILURE_MS: u64 = 60_000;
const WARNING_MS: u64 = 3_600_000;
const NOTE_MS: u64 = 86_400_000;
/// The start ends when the group is ok, or this long after the roles have begun.
const START_MS: u64 = 10_000;

/// What makes a line a new one. The figures in most findings change all the time.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Key {
    Kind(Code, Option<Id>),
    Text(String),
}

#[derive(Default)]
pub struct Logging {
    roles_since: Option<MonoMs>,
    has_started: bool,
    /// When each line is to be logged next.
    due: BTreeMap<Key, MonoMs>,
    /// No failure has lasted since the log called the group ok.
    has_said_ok: bool,
    was_copy: bool,
    was_standby: bool,
}

impl Logging {
    /// `problems` are those that the verdict lacks, as before there is a group.
    pub fn step(
        &mut self,
        local: &Readings,
        card: &Card,
        status: &Status,
        problems: &[String],
        out: &mut Vec<Action>,
    ) {
        let (now, health, is_ok) = (local.now, &card.health, status.state == State::Ok);
        if !std::mem::replace(&mut self.was_copy, health.is_copy()) && self.was_copy {
            let (role, port) =
                (if health.is_master { "the master" } else { "a replica" }, card.me.port);
            let line = format!(
                "This machine counts as a copy, and is {role}. Clients connect to port {port}"
            );
            out.push(Action::Log(Level::Notice, line));
        }
        let is_standby = health.standby.is_some_and(Standby::keeps_up);
        if !std::mem::replace(&mut self.was_standby, is_standby) && is_standby {
            let site = show_site(&card.me.site);
            let line = format!("This machine keeps up with the master, in the standby site {site}");
            out.push(Action::Log(Level::Notice, line));
        }
        if local.has_router
            && !self.has_started
            && (is_ok || now.since(*self.roles_since.get_or_insert(now)) >= START_MS)
        {
            self.has_started = true;
            out.push(Action::EndStart);
        }
        if self.has_started && is_ok && !std::mem::replace(&mut self.has_said_ok, true) {
            out.push(Action::Log(Level::Notice, "The group is ok".into()));
        }
        let is_established = card.roster.as_ref().is_some_and(|it| it.is_established);
        let findings = status
            .findings
            .iter()
            .filter_map(|it| Some((self.key(it, is_established)?, it.severity, &it.text)));
        let problems =
            problems.iter().map(|text| (Key::Text(text.clone()), Severity::Failure, text));
        let lines = Vec::from_iter(problems.chain(findings));
        let before = std::mem::take(&mut self.due);
        for (key, severity, text) in lines {
            let mut due = before.get(&key).copied().unwrap_or(now + LASTING_MS);
            if now >= due {
                let (level, pause) = match (severity, &key) {
                    (Severity::Failure, _) => (Level::Warning, FAILURE_MS),
                    (Severity::Warning, _) | (_, Key::Text(_)) => (Level::Warning, WARNING_MS),
                    (Severity::Note, _) => (Level::Notice, NOTE_MS),
                };
                due = now + pause;
                self.has_said_ok &= severity != Severity::Failure;
                out.push(Action::Log(level, text.clone()));
            }
            self.due.insert(key, due);
        }
    }

    /// `None` for a finding that a healthy start has too, until the start is over.
    fn key(&self, finding: &Finding, is_established: bool) -> Option<Key> {
        match finding.code {
            Code::Blocked if !is_established && !self.has_started => None,
            Code::Blocked | Code::Absent | Code::OtherGroup | Code::Options | Code::NoPassword => {
                Some(Key::Text(finding.text.clone()))
            }
            _ => self.has_started.then(|| Key::Kind(finding.code.clone(), finding.machine)),
        }
    }
}

/// The line for a roster that has just been saved, if it has news.
pub fn describe_change(before: Option<&Roster>, after: &Roster, own: Id) -> Option<String> {
    let list = |roster: &Roster| {
        Vec::from_iter(roster.active().map(|it| format!("{} at {}", show_id(it.id), it.address())))
            .join(", ")
    };
    let (group, machines) = (show_id(after.group), list(after));
    Some(match before {
        None if after.has_guests => {
            format!("Moving into the group '{}'. Its machines: {machines}", after.name)
        }
        None if after.group == own => format!("Founded group {group}. Its machines: {machines}"),
        None => format!("Joined group {group}. Its machines: {machines}"),
        Some(before) if before.has_guests && !after.has_guests => {
            "Every server of the group is a machine now, so the group runs in sync mode.".into()
        }
        Some(before) if list(before) != machines => format!("The group's machines: {machines}"),
        Some(_) => return None,
    })
}
