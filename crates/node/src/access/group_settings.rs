//! What follows from the group's shared users and settings: who its own servers are, and whether this node is up to date.

use crate::access::Access;
use resp::info::Fields;
use role::{Hold, Writes};

impl Access {
    /// The users and directives in force are those of this node's files and arguments.
    pub fn note_configured(&self) {
        self.group_settings.drift().note_saved_users(self.lines());
        self.group_settings.drift().note_saved_config(&self.base.settings().config);
    }

    /// Adds the fields of INFO server.
    pub(crate) fn drift_info(&self, out: &mut Fields) {
        let config = (self.base.settings_version(), &self.base.shared_settings().config);
        self.group_settings.drift_info(config, || self.lines(), self.is_machine(), out);
    }

    /// `group-settings-peers`
    pub(crate) fn is_peer(&self, name: &[u8]) -> bool {
        let config = &self.base.settings().config;
        // A machine uses its own login once its group has no other servers.
        if config.masteruser.non_empty().is_some_and(|own| self.is_member(own)) {
            return self.is_member(name);
        }
        let mut patterns =
            config.group_settings_peers.iter().filter(|it| !it.is_empty()).peekable();
        if patterns.peek().is_some() {
            return patterns.any(|pattern| stdx::glob_match(pattern.as_bytes(), name, false));
        }
        name == b"default"
            || config.masteruser.non_empty() == Some(name)
            || self
                .find(name)
                .is_some_and(|user| user.may_change_roles() && !user.rules().has_keys())
    }

    /// Whether it serves as master, or follows one closely.
    pub fn has_shard_settings(&self) -> bool {
        let is_sync = self.base.ha.in_sync().is_on();
        if self.base.ha.is_replica() {
            self.base.ha.repl().is_link_up()
                && !self.base.ha.role().is_cut_off()
                && !self.group_settings.may_be_stale(self.base.now().mono())
                && (!is_sync || self.base.ha.is_in_touch())
        } else if is_sync {
            self.base.ha.sync_allows_reads()
        } else {
            matches!(self.base.ha.role().writes(), Writes::Serve | Writes::Hold(Hold::Draining))
        }
    }
}
