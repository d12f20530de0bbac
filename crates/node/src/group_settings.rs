//! `group-settings yes`: one set of users and shared directives for a master and its replicas.
//!
//! The whole state is one small [`Image`]. A master saves a changed image, puts it in force and logs it. A replica gets its
//! master's image in every handshake, and later ones from the full sync and the stream. `docs/internals/group-settings.md` has the
//! protocol.
//!
//! Invariants:
//!
//! 1. The image changes only under all stripes, and is on disk before it is in force.
//! 2. A replica acknowledges an offset only when it has saved an image at least as new as the last one logged before it.
//! 3. A client is served only after its login was checked while the node [had the group's image](Node::has_group_settings).
//!
//! All locks here are leaves.

mod change;
mod follow;
mod image;
mod login;
#[cfg(test)]
mod tests;

pub use change::Forward;
pub(crate) use change::{change_directives, change_users, delete_users, load_users};
pub(crate) use follow::{greet, image_in};
pub use image::{Image, Stamp, fuzz};

use crate::{Node, lock};
use acl::{RuleError, User};
use arc_swap::ArcSwapOption;
use config::{Config, Directive, SetRules};
use resp::info::Fields;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex};

/// The RDB field that carries the image in a full sync.
pub const AUX: &[u8] = b"redoubt-settings";

type Listener = Box<dyn Fn(&Image) + Send + Sync>;

/// See the module's documentation.
pub struct GroupSettings {
    /// The directives at the start, if the feature is on. They count where the image has no value.
    configured: Option<Box<Config>>,
    image: ArcSwapOption<Image>,
    /// After a stall, a replica may have missed a change until then. Monotonic milliseconds.
    doubts_until: AtomicU64,
    is_moving_in: AtomicBool,
    listeners: Mutex<Vec<Listener>>,
}

impl GroupSettings {
    pub(crate) fn new(config: &Config, has_data: bool) -> GroupSettings {
        GroupSettings {
            configured: (config.group_settings && has_data).then(|| Box::new(config.clone())),
            image: ArcSwapOption::empty(),
            doubts_until: AtomicU64::new(0),
            is_moving_in: AtomicBool::new(false),
            listeners: Mutex::default(),
        }
    }

    /// `group-settings yes`
    #[inline]
    pub fn is_on(&self) -> bool {
        self.configured.is_some()
    }

    /// While a group moves to `redoubt node`, its users cannot change: its other servers would keep the old ones.
    pub fn set_moving_in(&self, is_moving_in: bool) {
        self.is_moving_in.store(is_moving_in, Relaxed);
    }

    pub(crate) fn is_moving_in(&self) -> bool {
        self.is_moving_in.load(Relaxed)
    }

    /// The image in force; `None` while the feature is off.
    pub fn image(&self) -> Option<Arc<Image>> {
        self.image.load_full()
    }

    /// The stamp of the image in force, or the lowest one.
    pub fn stamp(&self) -> Stamp {
        self.image.load().as_ref().map_or(Stamp::default(), |image| image.stamp)
    }

    /// Calls `listener` now, and whenever another image is in force. All stripes may be held then.
    pub fn on_change(&self, listener: Listener) {
        let mut listeners = lock(&self.listeners);
        self.image().iter().for_each(|image| listener(image));
        listeners.push(listener);
    }

    /// The value for [`AUX`]. The zero byte keeps file checkers from printing it. All stripes are held.
    pub fn for_snapshot(&self) -> Option<Vec<u8>> {
        let image = self.image().filter(|image| image.was_changed())?;
        Some([&[0], &image.to_line()[..]].concat())
    }
}

impl Node {
    /// Puts the image from this node's file in force. Without one, the configured users are the image until the first change.
    pub fn start_group_settings(&self, saved: Option<Image>) {
        let users = self.access.all().into_iter().map(|(name, user)| (name, user.show()));
        let configured = Image { users: users.collect(), ..Image::default() };
        self.group_settings.image.store(Some(Arc::new(configured.clone())));
        let Some(image) = saved.filter(Image::was_changed) else { return };
        let config = &self.shared_settings().config;
        let differs = |(name, value): &(&String, &Vec<u8>)| {
            Directive::find(name.as_bytes()).is_some_and(|row| row.show_portable(config) != **value)
        };
        let users = (image.users != configured.users).then_some("users");
        let directives = image.directives.iter().filter(differs).map(|(name, _)| name.as_str());
        let overridden: Vec<&str> = users.into_iter().chain(directives).collect();
        if !overridden.is_empty() {
            let names = overridden.join(", ");
            let text = format!(
                "The group's settings override this node's configuration of: {names}. Change them with ACL SETUSER or CONFIG SET."
            );
            self.host.log(2, &text);
        }
        self.put_image(image, 0);
    }

    /// Saves an image and puts it in force. True if the connection `own` has lost its user. All stripes are held.
    fn install_image(&self, image: Image, own: u64) -> Result<bool, String> {
        let old = self.group_settings.image().unwrap_or_default();
        if image == *old {
            return Ok(false);
        }
        if image.was_changed() || old.was_changed() {
            let saved = self.data_host().save_group_settings(&image.to_file());
            saved.map_err(|why| format!("the group's settings cannot be saved: {why}"))?;
        }
        Ok(self.put_image(image, own))
    }

    fn put_image(&self, image: Image, own: u64) -> bool {
        let image = Arc::new(image);
        let old = self.group_settings.image().unwrap_or_default();
        if image.directives != old.directives {
            self.put_directives(&old.directives, &image.directives);
        }
        let is_new = |(name, rules): &(&Vec<u8>, &Vec<u8>)| old.users.get(*name) != Some(*rules);
        let changed = image.users.iter().filter(is_new);
        let changed = changed.map(|(name, rules)| (name.clone(), self.read_user(name, rules)));
        let ends_own =
            self.put_users(changed.collect(), |name| image.users.contains_key(name), own);
        // Last, so that whoever sees the stamp also sees its effects.
        self.group_settings.image.store(Some(Arc::clone(&image)));
        self.drift.note_change();
        lock(&self.group_settings.listeners).iter().for_each(|listener| listener(&image));
        ends_own
    }

    fn put_directives(&self, old: &BTreeMap<String, Vec<u8>>, new: &BTreeMap<String, Vec<u8>>) {
        let Some(configured) = &self.group_settings.configured else { return };
        let _one_at_a_time = lock(&self.config_lock);
        let (mut config, mut names) = (self.settings().config.clone(), Vec::new());
        for name in old.keys().chain(new.keys()).filter(|name| old.get(*name) != new.get(*name)) {
            let row = Directive::find(name.as_bytes()).filter(|row| row.is_shared());
            let prepared = row.and_then(|row| {
                let value = new.get(name).cloned().unwrap_or_else(|| row.show_portable(configured));
                config.prepare_set(&[name.as_bytes(), &value], SetRules::default()).ok()
            });
            match prepared {
                Some(prepared) => config = prepared.config,
                // It stays in the image, for the nodes of a later release.
                None => self
                    .host
                    .log(3, &format!("This release cannot apply the group's value of {name}.")),
            }
            names.push(name.as_str());
        }
        self.put_config(config, &names);
    }

    /// Replaces this node's users with those of an image, for a sentinel that shares a process with a data node.
    pub fn adopt_users(&self, image: &Image) {
        let users =
            image.users.iter().map(|(name, rules)| (name.clone(), self.read_user(name, rules)));
        self.put_users(users.collect(), |name| image.users.contains_key(name), 0);
    }

    /// Rules for commands that this node lacks are skipped. Any other unreadable rule might restrict the user, who is disabled.
    fn read_user(&self, name: &[u8], rules: &[u8]) -> User {
        let mut user = User::new(false);
        let apply = |rule: &Vec<u8>| match user.apply(rule, self.catalog()) {
            Ok(()) => true,
            Err(error) => error == RuleError::Unknown,
        };
        let rules = acl::merge_selectors(rules.split(|byte| *byte == b' '));
        if rules.is_ok_and(|rules| rules.iter().all(apply)) {
            return user;
        }
        let name = name.escape_ascii();
        self.host.log(
            3,
            &format!(
                "The group's user '{name}' is disabled here: this release cannot read its rules."
            ),
        );
        User::new(false)
    }

    /// Adds the fields of INFO replication.
    pub(crate) fn group_settings_info(&self, out: &mut Fields) {
        if self.group_settings.is_on() {
            out.add(
                "group_settings",
                if self.has_group_settings() { "current" } else { "waiting" },
            );
            out.add("group_settings_version", self.group_settings.stamp()[2]);
        }
    }
}
