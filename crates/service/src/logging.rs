//! One log for the three roles: the verdict's changes go in, and the roles' routine goes to `verbose`.
//!
//! Lines are demoted by name, so an unforeseen one always shows.

use crate::code::Code;
use crate::roles::Roles;
use crate::roster::Id;
use crate::verdict::{Severity, State, Verdict};
use runtime::log;
use std::collections::BTreeMap;
use stdx::MonoMs;

/// A finding is logged once it has lasted this long, and repeated at a pace that depends on its severity.
const LASTING_MS: u64 = 2500;
const FAILURE_MS: u64 = 60_000;
const WARNING_MS: u64 = 3_600_000;
/// The start ends when the group is ok, or this long after the roles have begun.
const START_MS: u64 = 10_000;

/// The beginnings of lines that tell a machine's operator nothing.
const ROUTINE: &[&str] = &[
    "oO0OoO0OoO0Oo",
    "Redis version=",
    "Configuration loaded",
    "Running mode=",
    "Server initialized",
    "Sentinel ID is",
    "This sentinel's state is kept",
    "Sentinel new configuration saved",
    "Sentinel is now ready to exit",
    // The machine stops its roles this way whatever the cause, and logs a real signal itself.
    "Received SIGTERM",
    "Received SIGINT",
    "User requested shutdown",
    "REPLICAOF would result",
    "Sync state no-record",
];

/// The same for the steps of a healthy start, which matter when they happen later.
const STARTING: &[&str] = &[
    "+monitor ",
    "+set ",
    "+slave ",
    "+sentinel ",
    "+sync-record ",
    "Asking the voters",
    "Sync record:",
    "Sync state catching-up",
    "Sync state not-appointed",
    "Replication is synchronous",
    "Routing to the master",
    "Creating AOF ",
    "Reading RDB base file",
    "Done loading RDB",
    "DB loaded from base file",
    "DB loaded from incr file",
    "The AOF ends at offset",
    "Connecting to MASTER",
    "Reconnecting to MASTER",
    "MASTER <-> REPLICA sync started",
    "MASTER <-> REPLICA sync: Master accepted",
    "Non blocking connect",
    "Master replied to PING",
    "Trying a partial resynchronization",
    "Partial resynchronization not possible (no cached",
    "Master replication ID changed",
    "Replication backlog created",
    "Discarding previously cached",
    "Setting secondary replication ID",
    "Current BGSAVE has socket target",
    "Diskless rdb transfer, done",
    "Background RDB transfer terminated with success",
    "Streamed RDB transfer",
    "Background append only file rewriting started",
    "Successfully created the temporary AOF",
    "Successfully renamed the temporary AOF",
    "Background AOF rewrite terminated with success",
    "Background AOF rewrite finished successfully",
    "Removing the history file",
];

/// The ends of such lines.
const STARTING_ENDS: [&str; 3] =
    ["nothing listens there", "asks for synchronization", "sync record: keeping the data here"];

fn is_routine(line: &str) -> bool {
    // The command has done its job nonetheless: the node has recorded its role.
    line.ends_with("CONFIG REWRITE was refused: ERR The server is running without a config file")
        || ROUTINE.iter().any(|start| line.starts_with(start))
}

/// The filter that each role begins with.
pub fn is_routine_at_start(line: &str) -> bool {
    is_routine(line)
        || STARTING.iter().any(|start| line.starts_with(start))
        || STARTING_ENDS.iter().any(|end| line.ends_with(end))
}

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
    pub fn step(&mut self, now: MonoMs, roles: &Roles, verdict: &Verdict) {
        if roles.router.is_none() || roles.is_stopping {
            return;
        }
        let is_ok = verdict.state == State::Ok;
        if !self.has_started
            && (is_ok || now.since(*self.roles_since.get_or_insert(now)) >= START_MS)
        {
            self.has_started = true;
            let show_steps = || log::demote(is_routine);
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
        for finding in verdict.findings.iter().filter(|_| self.has_started) {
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
