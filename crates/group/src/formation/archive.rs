//! Empty machines whose archive holds a backup have probably lost their volumes. **They found no empty group beside it, unless an
//! operator says so.**

use super::Formation;
use super::founding::Peers;

const REMEDY: &str = "If the machines' volumes are not mounted, mount them and start again. Otherwise run `redoubt group \
                      start-empty` with the group's password, and then `redoubt backup restore` for the data.";

/// What a machine has found at its `backup-to`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Archive {
    /// There is no backup, or no `backup-to`.
    #[default]
    Empty,
    /// It has not answered yet.
    Unread,
    /// Why it cannot be read.
    Unreadable(String),
    /// It holds a backup.
    Used,
}

impl Formation {
    /// Whether the archive allows a group without data. The operator's word to one machine counts for all.
    pub(super) fn may_found_empty(&mut self, peers: &Peers) -> bool {
        self.starts_empty |= peers.values().any(|(_, card, _)| card.offer.starts_empty);
        let problem = match &self.settings.archive {
            _ if self.starts_empty => return true,
            Archive::Empty => return true,
            Archive::Unread => return false,
            Archive::Unreadable(why) => format!(
                "A new group waits until it can tell that --backup-to holds no backup: {}. Repair that, or run `redoubt group \
                 start-empty` to begin without data all the same.",
                stdx::printable(why).trim_end_matches('.')
            ),
            Archive::Used => format!(
                "The directories are empty, but --backup-to holds the backup of a group, so no new group is founded. {REMEDY}"
            ),
        };
        self.problems.push(problem);
        false
    }
}
