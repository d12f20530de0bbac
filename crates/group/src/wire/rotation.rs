//! Changes of passwords.

use serde::{Deserialize, Serialize};

/// A change of a password whose old values stay valid for a time. The fields' order ranks two of them.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(default)]
pub struct Rotation {
    /// Grows with each change.
    pub serial: u64,
    /// The master has removed the old passwords.
    pub is_done: bool,
    /// When it is to do so, in Unix milliseconds.
    pub until: u64,
    /// The user.
    pub user: String,
    /// The hashes of the old passwords.
    pub old: Vec<String>,
    /// That of the new one. The old ones stay if the user no longer has it.
    pub new: String,
}
