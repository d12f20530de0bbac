//! The node's part in continuous backup: time marks before writes, and the backup's age in INFO.

use crate::Node;
use resp::info::Fields;
use stdx::UnixMs;

impl Node {
    /// Makes INFO report a configured backup before any follower has. A full sync undoes that, so call it periodically.
    pub fn expect_backup(&self) {
        self.log.expect_backup();
    }
}

/// Call it before a write is appended. `now` may be a reading from the start of the command.
#[inline]
pub(crate) fn mark_time(node: &Node, now: UnixMs) {
    if node.log.wants_time_mark(now) {
        node.log.mark_time(node.now().unix());
    }
}

/// The same for a removal by the server itself, which has no reading of the clock at hand.
pub(crate) fn mark_removal(node: &Node) {
    if node.log.backup_point().is_some() {
        mark_time(node, node.now().unix());
    }
}

/// Adds the fields of INFO replication. A group without a continuous backup has none.
pub(crate) fn info(node: &Node, now: UnixMs, out: &mut Fields) {
    if let Some(point) = node.log.backup_point() {
        let age = if point.0 == 0 { -1 } else { (now.0 - point.0).max(0) / 1000 };
        out.add("backup_followers", node.repl().master().follower_count());
        out.add("backup_newest_time", point.secs());
        out.add("backup_age_seconds", age);
    }
}
