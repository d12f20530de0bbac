//! The node's part in continuous backup: time marks before writes, and the backup's age in INFO.

use crate::Node;
use resp::info::Fields;
use stdx::UnixMs;

impl Node {
    /// See [`replication::Log::backup_status`].
    pub fn backup_status(&self) -> Option<replication::BackupStatus> {
        let now = self.base.now();
        self.log.backup_status(now.unix(), now.mono())
    }
}

/// Call it before a write is appended. `now` may be a reading from the start of the command.
#[inline]
pub(crate) fn mark_time(node: &Node, now: UnixMs) {
    if node.log.wants_time_mark(now) {
        node.log.mark_time(node.base.now().unix());
    }
}

/// The same for a removal by the server itself, which has no reading of the clock at hand.
pub(crate) fn mark_removal(node: &Node) {
    if node.log.backup_point().is_some() {
        mark_time(node, node.base.now().unix());
    }
}

/// Adds the fields of INFO replication. A group without a continuous backup has none.
pub(crate) fn info(node: &Node, out: &mut Fields) {
    if let Some(status) = node.backup_status() {
        let age = |secs: Option<u64>| secs.map_or(-1, |secs| secs as i64);
        out.add("backup_followers", node.ha.repl().master().follower_count());
        out.add("backup_newest_time", status.point.secs());
        out.add("backup_age_seconds", age(status.age_secs));
        out.add("backup_gaps", status.gaps);
        out.add("backup_last_gap_age_seconds", age(status.gap_age_secs));
        let log = node.log.stats();
        if let Some(bytes) = log.unarchived() {
            out.add("backup_unarchived_bytes", bytes);
            out.add("backup_unarchived_limit_bytes", log.size.saturating_add(log.extension));
        }
    }
}
