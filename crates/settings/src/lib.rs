//! `group-settings yes`: one set of users and shared directives for a master and its replicas.
//!
//! The whole state is one small [`Image`]. A master saves a changed image, puts it in force and logs it. A replica gets its
//! master's image in every handshake, and later ones from the full sync and the stream. `docs/internals/group-settings.md` has the
//! protocol.
//!
//! Invariants:
//!
//! 1. The image changes only under all stripes, and is on disk before it is in force. Only the users of a cluster's root
//!    may be [ahead](GroupSettings::force_users) of it.
//! 2. A replica acknowledges an offset only when it has saved an image at least as new as the last one logged before it.
//! 3. A client is served only after its login was checked while the node had the group's image.
//!
//! All locks here are leaves.

mod change;
mod drift;
mod image;
pub mod shards;
#[cfg(test)]
mod tests;

pub use change::{Committed, MAGIC, image_in};
pub use drift::Drift;
pub use image::{Image, Stamp, Version, fuzz};

use acl::{Catalog, RuleError, User};
use arc_swap::ArcSwapOption;
use config::{Config, Directive, SetRules};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard};
use stdx::MonoMs;

/// The RDB field that carries the image in a full sync.
pub const AUX: &[u8] = b"redoubt-settings";

/// How long a replica needs after a stall to read its stream, or to find its link closed.
const AFTER_STALL_MS: u64 = 1000;

/// The node whose users and directives follow the image.
pub trait Host {
    /// Writes a log line: level 2 notice, 3 warning.
    fn log(&self, level: u8, line: &str);
    /// The commands that rules may name.
    fn catalog(&self) -> &Catalog;
    /// Replaces the image's file, and returns when it is on disk.
    fn save(&self, text: &[u8]) -> Result<(), String>;
    /// Edits these directives under the configuration's lock, and puts them in force.
    fn edit_directives(&self, names: &[&str], edit: impl FnOnce(&mut Config));
    /// Sets the `changed` users, and deletes those that `image` lacks. True if the connection `own` has lost its user.
    fn set_users(&self, changed: BTreeMap<Vec<u8>, User>, image: &Image, own: u64) -> bool;
}

type Listener = Box<dyn Fn(&Image) + Send + Sync>;

/// See the module's documentation.
pub struct GroupSettings {
    /// The directives at the start, if the feature is on. They count where the image has no value.
    configured: Option<Box<Config>>,
    image: ArcSwapOption<Image>,
    /// The image whose users are in force instead, because it could not be saved.
    unsaved: Mutex<Option<Version>>,
    /// After a stall, a replica may have missed a change until then. Monotonic milliseconds.
    doubts_until: AtomicU64,
    is_moving_in: AtomicBool,
    listeners: Mutex<Vec<Listener>>,
    drift: Drift,
    shards: shards::Shards,
}

impl GroupSettings {
    /// The feature is on if `config` says so and the node is no sentinel.
    pub fn new(config: &Config, has_data: bool) -> GroupSettings {
        GroupSettings {
            configured: (config.group_settings && has_data).then(|| Box::new(config.clone())),
            image: ArcSwapOption::empty(),
            unsaved: Mutex::default(),
            doubts_until: AtomicU64::new(0),
            is_moving_in: AtomicBool::new(false),
            listeners: Mutex::default(),
            drift: Drift::default(),
            shards: shards::Shards::default(),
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

    /// The whole process has stalled until `now`.
    pub fn note_stall(&self, now: MonoMs) {
        self.doubts_until.store(now.0 + AFTER_STALL_MS, Relaxed);
    }

    /// Whether a replica may have missed a change because of a stall.
    pub fn may_be_stale(&self, now: MonoMs) -> bool {
        now.0 < self.doubts_until.load(Relaxed)
    }

    /// See [`GroupSettings::set_moving_in`].
    pub fn is_moving_in(&self) -> bool {
        self.is_moving_in.load(Relaxed)
    }

    /// What a restart would undo. It is tracked even while the feature is off.
    pub fn drift(&self) -> &Drift {
        &self.drift
    }

    /// What a cluster node knows of the other shards' images.
    pub fn shards(&self) -> &shards::Shards {
        &self.shards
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

    /// Puts the image from this node's file in force. Without one, the configured users are the image until the first change.
    pub fn start(
        &self,
        host: &impl Host,
        config: &Config,
        users: BTreeMap<Vec<u8>, Vec<u8>>,
        saved: Option<Image>,
    ) {
        let configured = Image { users, ..Image::default() };
        self.image.store(Some(Arc::new(configured.clone())));
        let Some(image) = saved.filter(Image::was_changed) else { return };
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
            host.log(2, &text);
        }
        self.put_image(host, image, 0);
    }

    /// Saves an image and puts it in force. True if the connection `own` has lost its user. All stripes are held.
    pub fn install(&self, host: &impl Host, image: Image, own: u64) -> Result<bool, String> {
        let old = self.image().unwrap_or_default();
        if image == *old {
            return Ok(false);
        }
        if image.was_changed() || old.was_changed() {
            let saved = host.save(&image.to_file());
            saved.map_err(|why| format!("the group's settings cannot be saved: {why}"))?;
        }
        Ok(self.put_image(host, image, own))
    }

    /// Puts in force the users of an image that the root has committed and this node cannot save, so that a full disk keeps no
    /// revoked login alive. The stamp stays, so the change is not confirmed. False if that was done before. All stripes are held.
    pub fn force_users(&self, host: &impl Host, image: &Image) -> bool {
        let is_new = lock(&self.unsaved).replace(image.version()) != Some(image.version());
        if is_new {
            let users = image
                .users
                .iter()
                .map(|(name, rules)| (name.clone(), read_user(host, name, rules)));
            host.set_users(users.collect(), image, 0);
        }
        is_new
    }

    /// Whether the users are those of [`GroupSettings::force_users`].
    pub fn has_forced_users(&self) -> bool {
        lock(&self.unsaved).is_some()
    }

    fn put_image(&self, host: &impl Host, image: Image, own: u64) -> bool {
        let image = Arc::new(image);
        let old = self.image().unwrap_or_default();
        if image.directives != old.directives {
            self.put_directives(host, &old.directives, &image.directives);
        }
        let was_forced = lock(&self.unsaved).take().is_some();
        let is_new = |(name, rules): &(&Vec<u8>, &Vec<u8>)| {
            was_forced || old.users.get(*name) != Some(*rules)
        };
        let changed = image.users.iter().filter(is_new);
        let changed = changed.map(|(name, rules)| (name.clone(), read_user(host, name, rules)));
        let ends_own = host.set_users(changed.collect(), &image, own);
        // Last, so that whoever sees the stamp also sees its effects.
        self.image.store(Some(Arc::clone(&image)));
        self.drift.note_change();
        lock(&self.listeners).iter().for_each(|listener| listener(&image));
        ends_own
    }

    fn put_directives(
        &self,
        host: &impl Host,
        old: &BTreeMap<String, Vec<u8>>,
        new: &BTreeMap<String, Vec<u8>>,
    ) {
        let Some(configured) = &self.configured else { return };
        let changed = old.keys().chain(new.keys()).filter(|name| old.get(*name) != new.get(*name));
        let names: Vec<&str> = changed.map(String::as_str).collect();
        host.edit_directives(&names, |config| {
            for &name in &names {
                let row = Directive::find(name.as_bytes()).filter(|row| row.is_shared());
                let prepared = row.and_then(|row| {
                    let value =
                        new.get(name).cloned().unwrap_or_else(|| row.show_portable(configured));
                    config.prepare_set(&[name.as_bytes(), &value], SetRules::default()).ok()
                });
                match prepared {
                    Some(prepared) => *config = prepared.config,
                    // It stays in the image, for the nodes of a later release.
                    None => host
                        .log(3, &format!("This release cannot apply the group's value of {name}.")),
                }
            }
        });
    }
}

/// Rules for commands that this node lacks are skipped. Any other unreadable rule might restrict the user, who is disabled.
pub fn read_user(host: &impl Host, name: &[u8], rules: &[u8]) -> User {
    let mut user = User::new(false);
    let apply = |rule: &Vec<u8>| match user.apply(rule, host.catalog()) {
        Ok(()) => true,
        Err(error) => error == RuleError::Unknown,
    };
    let rules = acl::merge_selectors(rules.split(|byte| *byte == b' '));
    if rules.is_ok_and(|rules| rules.iter().all(apply)) {
        return user;
    }
    let name = name.escape_ascii();
    host.log(
        3,
        &format!("The group's user '{name}' is disabled here: this release cannot read its rules."),
    );
    User::new(false)
}

/// A thread that panicked while it held a lock has aborted the process.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(std::sync::PoisonError::into_inner)
}
