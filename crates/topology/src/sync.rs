//! What nodes and sentinels report about `replication-mode sync`, as all the tools show it.
//!
//! The servers word the reasons and remedies. Field names appear in `status --json`.

use serde::{Deserialize, Serialize};
use stdx::plural;

use crate::Record;

/// Why a group is not fully protected.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Problem {
    /// A code such as `too-few-copies`.
    pub reason: String,
    /// The cause, as a sentence.
    pub detail: String,
    /// What ends it, as a sentence.
    pub remedy: String,
}

impl Problem {
    fn new([reason, detail, remedy]: [&str; 3]) -> Option<Problem> {
        (!reason.is_empty()).then(|| Problem {
            reason: reason.into(),
            detail: detail.into(),
            remedy: remedy.into(),
        })
    }

    /// Why a master under `replication-mode auto` replicates asynchronously.
    pub(crate) fn of_asynchronous(info: &Record) -> Option<Problem> {
        Problem::new(["async_reason", "async_detail", "async_remedy"].map(|name| info.get(name)))
    }

    /// What such a master risks and what to do, to follow its name.
    pub fn loss_warning(&self) -> String {
        self.explain("replicates asynchronously, so a failover can lose writes")
    }

    /// `what`, followed by the cause and the remedy.
    fn explain(&self, what: &str) -> String {
        let mut text = format!("{what} ({}).", self.reason);
        for sentence in [&self.detail, &self.remedy].into_iter().filter(|text| !text.is_empty()) {
            text += &format!(" {}.", sentence.trim_end_matches('.'));
        }
        text
    }
}

/// A data node's report.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SyncStatus {
    /// The mode in force: `sync`, or `async` while a switch is pending or overruled.
    pub mode: String,
    /// A mode that was requested and is not in force yet.
    pub pending: Option<String>,
    /// `ok`, `degraded` or `blocked`.
    pub state: String,
    /// Whether the node is a master.
    pub master: bool,
    /// Whether it is in the in-sync set.
    pub member: bool,
    /// The size of that set.
    pub copies: u64,
    /// Writes need this many copies.
    pub min_copies: u64,
    /// The last epoch that began with possible loss, or 0.
    pub possible_loss_epoch: u64,
    /// What is wrong.
    pub problem: Option<Problem>,
}

impl SyncStatus {
    pub(crate) fn of(info: &Record) -> Option<SyncStatus> {
        let (get, text) = (|name| info.0.get(name), |name| info.get(name));
        let number = |name| text(name).parse().unwrap_or(0);
        Some(SyncStatus {
            state: get("sync_state")?.into(),
            mode: text("replication_mode").into(),
            pending: get("replication_mode_pending").cloned(),
            master: text("role") == "master",
            member: text("sync_member") == "1",
            copies: number("sync_copies"),
            min_copies: number("sync_min_copies"),
            possible_loss_epoch: number("sync_possible_loss_epoch"),
            problem: Problem::new(["sync_reason", "sync_detail", "sync_remedy"].map(text)),
        })
    }

    /// Whether sync mode is in force, as opposed to requested.
    pub fn is_in_force(&self) -> bool {
        self.mode == "sync"
    }

    /// True if the node's configuration asks for sync mode, but its group has switched that off.
    pub fn is_overruled(&self) -> bool {
        !self.is_in_force() && self.pending.is_none()
    }

    /// True for a master that refuses writes.
    pub fn blocks_writes(&self) -> bool {
        self.is_in_force() && self.master && self.state == "blocked"
    }

    /// True for a master that serves in sync mode, and for a replica that counts as a copy.
    pub fn is_ready(&self) -> bool {
        self.is_in_force() && self.member && self.state != "blocked"
    }

    /// A few words for a table cell.
    pub fn summary(&self) -> String {
        let copies = plural(self.copies, "copy");
        match self.master {
            _ if self.is_overruled() => "off".into(),
            _ if !self.is_in_force() => "pending".into(),
            true if self.state == "ok" => copies,
            true => format!("{copies}, {}", self.state),
            false if self.is_ready() => "in sync".into(),
            false => "not in sync".into(),
        }
    }

    /// What is wrong and what to do, to follow the node's name.
    pub fn warning(&self) -> Option<String> {
        let what = match &self.pending {
            _ if self.blocks_writes() => "refuses writes".into(),
            Some(mode) => format!("has not switched to {mode} mode yet"),
            None if self.is_overruled() => "replicates asynchronously".into(),
            None if self.state == "ok" => return None,
            None if self.master => "holds the only copy".into(),
            None => "does not count as a copy".into(),
        };
        Some(
            self.problem
                .as_ref()
                .map_or_else(|| format!("{what}."), |problem| problem.explain(&what)),
        )
    }

    /// The announcement of possible loss, to follow a master's name.
    pub fn loss_notice(&self) -> Option<String> {
        let epoch = self.possible_loss_epoch;
        (self.master && epoch > 0)
            .then(|| format!("may lack writes that were acknowledged before epoch {epoch}."))
    }
}

/// A sentinel's report on one group.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct VoterStatus {
    /// Whether the sentinel is one of the group's voters.
    pub voter: bool,
    /// What is wrong.
    pub problem: Option<Problem>,
}

impl VoterStatus {
    pub(crate) fn of(master: &Record) -> Option<VoterStatus> {
        let texts = ["sync-reason", "sync-detail", "sync-remedy"].map(|name| master.get(name));
        let voter = master.0.get("sync-voter")? == "1";
        Some(VoterStatus { voter, problem: Problem::new(texts) })
    }

    /// What is wrong and what to do, to follow the sentinel's name.
    pub fn warning(&self) -> Option<String> {
        self.problem.as_ref().map(|problem| problem.explain("reports that sync mode is blocked"))
    }
}

#[cfg(test)]
mod tests {
    use crate::Info;

    #[test]
    fn each_state_has_a_summary_and_a_warning() {
        let cause = "sync_reason:r sync_detail:Cause sync_remedy:Remedy.";
        for (fields, summary, warning) in [
            ("role:master sync_state:ok sync_copies:3", "3 copies", None),
            (
                "role:master sync_state:degraded sync_copies:1",
                "1 copy, degraded",
                Some("holds the only copy."),
            ),
            (
                &format!("role:master sync_state:blocked sync_copies:2 {cause}"),
                "2 copies, blocked",
                Some("refuses writes (r). Cause. Remedy."),
            ),
            ("role:slave sync_state:ok sync_member:1", "in sync", None),
            ("role:slave sync_state:blocked", "not in sync", Some("does not count as a copy.")),
            (
                "role:master replication_mode_pending:sync replication_mode:async sync_state:blocked",
                "pending",
                Some("has not switched to sync mode yet."),
            ),
        ] {
            let info = format!("replication_mode:sync {fields}").replace(' ', "\r\n");
            let status = Info::parse(&info).sync().unwrap();
            assert_eq!(
                (status.summary().as_str(), status.warning().as_deref()),
                (summary, warning)
            );
        }
        assert_eq!(Info::parse("role:master\r\nreplication_mode:async\r\n").sync(), None);
    }
}
