//! Connects the crate [`settings`] to the node's users, configuration and commands.

mod audit;
mod change;
mod follow;
mod functions;
mod login;
pub mod shards;
#[cfg(test)]
mod tests;

pub use change::Forward;
pub(crate) use change::{
    change_directives, change_users, check_routed_directives, delete_users, load_users,
};
pub(crate) use follow::greet;
pub(crate) use functions::change_functions;
pub use settings::{AUX, GroupSettings, Image, Stamp, Version, fuzz};

use crate::{Node, lock};
use acl::{Catalog, User};
use config::Config;
use resp::info::Fields;
use settings::{Host, read_user};
use std::collections::BTreeMap;

impl Host for Node {
    fn log(&self, level: u8, line: &str) {
        self.base.host.log(level, line);
    }

    fn catalog(&self) -> &Catalog {
        self.access.catalog()
    }

    fn save(&self, text: &[u8]) -> Result<(), String> {
        self.data_host().save_group_settings(text)
    }

    fn edit_directives(&self, names: &[&str], edit: impl FnOnce(&mut Config)) {
        let _one_at_a_time = lock(&self.base.config_lock);
        let mut config = self.base.settings().config.clone();
        edit(&mut config);
        self.put_config(config, names);
    }

    fn set_users(&self, changed: BTreeMap<Vec<u8>, User>, image: &Image, own: u64) -> bool {
        self.access.put_users(changed, |name| image.users.contains_key(name), own)
    }
}

impl Node {
    /// See [`GroupSettings::start`].
    pub fn start_group_settings(&self, saved: Option<Image>) {
        let users = self.access.all().into_iter().map(|(name, user)| (name, user.show()));
        self.access.group_settings.start(
            self,
            &self.base.shared_settings().config,
            users.collect(),
            saved,
        );
    }

    /// Replaces this node's users with those of an image, for a sentinel that shares a process with a data node.
    pub fn adopt_users(&self, image: &Image) {
        let users =
            image.users.iter().map(|(name, rules)| (name.clone(), read_user(self, name, rules)));
        self.set_users(users.collect(), image, 0);
    }

    /// Takes the users and settings of a server that the group moves in from, unless a user would end up disabled.
    pub fn import_group_settings(&self, image: Image) -> Result<(), String> {
        if self.access.group_settings.image().is_some_and(|own| *own == image) {
            return Ok(());
        }
        for (name, rules) in image.users.iter().filter(|(_, rules)| rules.starts_with(b"on ")) {
            if !read_user(self, name, rules).is_enabled() {
                return Err(format!("the rules of '{}' are not supported", name.escape_ascii()));
            }
        }
        let _all = self.base.all_keys();
        self.access.group_settings.install(self, image, 0).map(drop)
    }

    /// Adds the fields of INFO replication.
    pub(crate) fn group_settings_info(&self, out: &mut Fields) {
        if self.access.group_settings.is_on() {
            let state = match self.has_group_settings() {
                false => "waiting",
                true if self.access.group_settings.has_forced_users() => "unsaved",
                true => "current",
            };
            out.add("group_settings", state);
            out.add("group_settings_version", self.access.group_settings.stamp()[2]);
            if self.slots.cluster.is_on() {
                out.add("group_settings_root", shards::is_root(self));
            }
        }
    }
}
