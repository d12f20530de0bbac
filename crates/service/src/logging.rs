//! One log for the three roles: the verdict's changes go in, and the roles' routine goes to `verbose`.

use crate::roles::Roles;
use group::verdict::{Severity, State, Status};
use group::wire::{Code, Id};
use runtime::log;
use std::collections::BTreeMap;
use stdx::MonoMs;

/// A finding is logged once it has lasted this long, and repeated at a pace that depends on its severity.
const LASTING_MS: u64 = 2500;
const FAILURE_MS: u64 = 60_000;
const WARNING_MS: u64 = 3_600_000;
/// The start ends when the group is ok, or this long after the roles have begun.
const START_MS: u64 = 10_000;

#[derive(Default)]
pub struct VerdictLog {
    roles_since: Option<MonoMs>,
    has_started: bool,
    /// When each finding is to be logged next.
    due: BTreeMap<(Code, Option<Id>), MonoMs>,
    /// No failure has lasted since the log called the group ok.
    has_said_ok: bool,
}

impl VerdictLog {
    pub fn step(&mut self, now: MonoMs, roles: &Roles, verdict: &Status) {
        if roles.router.is_none() || roles.is_stopping {
            return;
        }
        let is_ok = verdict.state == State::Ok;
        if !self.has_started
            && (is_ok || now.since(*self.roles_since.get_or_insert(now)) >= START_MS)
        {
            self.has_started = true;
            let show_steps = || log::demote(stdx::Routine::Always);
            roles.data.iter().for_each(|it| it.instance().within(show_steps));
            roles.sentinel.iter().for_each(|it| it.instance().within(show_steps));
            roles.router.iter().for_each(|it| it.instance().within(show_steps));
        }
        if is_ok && !std::mem::replace(&mut self.has_said_ok, true) {
            log::notice("The group is ok");
        }
        self.due.retain(|key, _| {
            verdict.findings.iter().any(|it| (it.code.clone(), it.machine) == *key)
        });
        for finding in
            verdict.findings.iter().filter(|it| self.has_started && it.severity != Severity::Note)
        {
            let due =
                self.due.entry((finding.code.clone(), finding.machine)).or_insert(now + LASTING_MS);
            if now < *due {
                continue;
            }
            let is_failure = finding.severity == Severity::Failure;
            *due = now + if is_failure { FAILURE_MS } else { WARNING_MS };
            self.has_said_ok &= !is_failure;
            // These are among the card's problems, which are logged even before the roles run.
            if ![Code::Blocked, Code::Absent].contains(&finding.code) {
                log::warning(&finding.text);
            }
        }
    }
}
