//! The node's part in continuous backup: time marks before writes, and the backup's age in INFO.

use crate::storage::Storage;
use resp::info::Fields;
use stdx::UnixMs;

impl Storage {
    /// See [`replication::Log::backup_status`].
    pub fn backup_status(&self) -> Option<replication::BackupStatus> {
        let now = self.base.now();
        self.base.log.backup_status(now.unix(), now.mono())
    }

    /// Call it before a write is appended. `now` may be a reading from the start of the command.
    #[inline]
    pub(crate) fn mark_time(&self, now: UnixMs) {
        if self.base.log.wants_time_mark(now) {
            self.base.log.mark_time(self.base.now().unix());
        }
    }

    /// The same for a removal by the server itself, which has no reading of the clock at hand.
    pub(crate) fn mark_removal(&self) {
        if self.base.log.backup_point().is_some() {
            self.mark_time(self.base.now().unix());
        }
    }

    /// Adds the fields of INFO replication. A group without a continuous backup has none.
    pub(crate) fn backup_info(&self, out: &mut Fields) {
        if let Some(status) = self.backup_status() {
            let age = |secs: Option<u64>| secs.map_or(-1, |secs| secs as i64);
            out.add("backup_followers", self.base.ha.repl().master().follower_count());
            out.add("backup_newest_time", status.point.secs());
            out.add("backup_age_seconds", age(status.age_secs));
            out.add("backup_gaps", status.gaps);
            out.add("backup_last_gap_age_seconds", age(status.gap_age_secs));
            let log = self.base.log.stats();
            if let Some(bytes) = log.unarchived() {
                out.add("backup_unarchived_bytes", bytes);
                out.add("backup_unarchived_limit_bytes", log.size.saturating_add(log.extension));
            }
        }
    }
}
