//! What INFO tells about users and settings that differ from other nodes', or that a restart would undo.

use crate::{GroupSettings, lock};
use config::{Config, DIRECTIVES, Directive};
use resp::info::Fields;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};

/// Other files keep these: the role file and the sync record.
const SAVED_ELSEWHERE: [&str; 3] = ["replicaof", "replication-mode", "sync-min-copies"];
/// Anybody who may run INFO reads the digest, so it covers too little of a password's hash to test guesses against.
const HASH_DIGITS: usize = 2;

/// What this node's files hold, as far as it has read or written them.
#[derive(Default)]
pub struct Drift {
    users: Mutex<Vec<Vec<u8>>>,
    config: Mutex<Option<Box<Config>>>,
    /// Counts the changes that the configuration's version does not.
    changes: AtomicU64,
    /// The last fields, and the two counts at that time.
    cache: Mutex<Option<((u64, u64), Fields)>>,
}

impl Drift {
    /// Call it after a change of the users, or of what is saved.
    pub fn note_change(&self) {
        self.changes.fetch_add(1, SeqCst);
    }

    /// The files hold these users now.
    pub fn note_saved_users(&self, lines: Vec<Vec<u8>>) {
        *lock(&self.users) = lines;
        self.note_change();
    }

    /// The files hold this configuration now.
    pub fn note_saved_config(&self, config: &Config) {
        *lock(&self.config) = Some(Box::new(config.clone()));
        self.note_change();
    }
}

/// 48 bits, which a metric's float holds exactly.
fn digest(lines: impl Iterator<Item = Vec<u8>>) -> u64 {
    let text = lines.collect::<Vec<_>>().join(&b'\n');
    u64::from_str_radix(&acl::hash(&text)[..12], 16).unwrap_or(0)
}

/// A user's line without most of each hash. The order of passwords means nothing.
fn comparable(line: &[u8]) -> Vec<u8> {
    let (mut hashes, mut words): (Vec<&[u8]>, Vec<&[u8]>) =
        line.split(|byte| *byte == b' ').partition(|word| word.len() == 65 && word[0] == b'#');
    hashes.sort_unstable();
    words.extend(hashes.iter().map(|hash| &hash[..=HASH_DIGITS]));
    words.join(&b' ')
}

impl GroupSettings {
    /// Adds the fields of INFO server. Sentinels ask often, so they are computed once for each change.
    /// `version` counts the changes of `config`, and was read before it. `is_machine` is for `redoubt node`.
    pub fn drift_info(
        &self,
        (version, config): (u64, &Config),
        users: impl FnOnce() -> Vec<Vec<u8>>,
        is_machine: bool,
        out: &mut Fields,
    ) {
        let counts = (version, self.drift.changes.load(SeqCst));
        let cached = lock(&self.drift.cache).clone().filter(|(at, _)| *at == counts);
        let fields = cached
            .map_or_else(|| self.drift_fields(config, &users(), is_machine), |(_, fields)| fields);
        out.0.extend(fields.0.iter().cloned());
        *lock(&self.drift.cache) = Some((counts, fields));
    }

    fn drift_fields(&self, config: &Config, users: &[Vec<u8>], is_machine: bool) -> Fields {
        let Some(saved) = lock(&self.drift.config).clone() else { return Fields::default() };
        let is_group = self.is_on();
        let is_unsaved = |row: &&Directive| {
            let is_groups = is_group && (row.is_shared() || row.name == "requirepass");
            let is_machines = is_machine && matches!(row.name, "masteruser" | "masterauth");
            !is_groups
                && !is_machines
                && !row.is_without_effect()
                && !SAVED_ELSEWHERE.contains(&row.name)
                && row.show_portable(config) != row.show_portable(&saved)
        };
        let unsaved: Vec<&str> = DIRECTIVES.iter().filter(is_unsaved).map(|row| row.name).collect();
        // A default value counts as absent, so that a release with more directives has the same digest.
        let shared = config.changed().into_iter().filter(|row| row.is_shared());
        let shared =
            shared.map(|row| [row.name.as_bytes(), b" ", &row.show_portable(config)].concat());
        Fields::default()
            .with("users_digest", digest(users.iter().map(|line| comparable(line))))
            .with("settings_digest", digest(shared))
            .with("users_unsaved", !is_group && users != *lock(&self.drift.users))
            .with("settings_unsaved", unsaved.len() as u64)
            .with("settings_unsaved_names", unsaved.join(","))
    }
}
