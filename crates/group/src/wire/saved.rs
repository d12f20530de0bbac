//! The contents of `redoubt-machine`: a machine's identity, secret and roster.

use super::{Id, Roster, SourceNotes, Verification};
use serde::{Deserialize, Serialize};
use std::path::PathBuf;

/// The file's name.
pub const FILE_NAME: &str = "redoubt-machine";
const FORMAT: u32 = 1;

/// That of a machine with shards, which releases before 0.3.0 must refuse.
pub(crate) const SHARDS_FORMAT: u32 = 2;

/// The file's contents.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Saved {
    /// The version of this format.
    pub format: u32,
    /// The machine's ID.
    pub id: Id,
    /// The password of its own login.
    pub secret: String,
    /// How far it is in replacing that.
    pub renewal: Renewal,
    /// The founder that it has accepted, and where that takes messages.
    pub promise: Option<(Id, String, u16)>,
    /// `None` until it is a member.
    pub roster: Option<Roster>,
    /// The group was last seen in sync mode.
    pub is_sync: bool,
    /// The group has moved in from Sentinel, and has not been in sync mode since the move ended.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub owes_sync: bool,
    /// The last known master.
    pub master: Option<(String, u16)>,
    /// Its data node has held the group's data or record, so it may start in the role of a master.
    pub has_served: bool,
    /// The newest comparison of the copies.
    pub verification: Option<Verification>,
    /// The copies that it has made of its `--from`. They are the group's data once there is a roster, and garbage until then.
    pub imported: Option<Vec<PathBuf>>,
    /// It has stopped for an older group, and listens for that before it serves again.
    pub was_displaced: bool,
    /// See [`SourceNotes`].
    #[serde(skip_serializing_if = "SourceNotes::is_empty")]
    pub source: SourceNotes,
    /// The hash of the last `REDOUBT_PASSWORD` of this machine that was valid. Another, invalid one was meant to change the password.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub valid_password: Option<String>,
    /// How a tool on this machine connects.
    pub local: Local,
}

/// The replacement of a machine's secret.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Renewal {
    /// The last [`Roster::renewal_round`] that it has completed.
    pub round: u64,
    /// The step under way.
    pub phase: RenewalPhase,
    /// Its earlier secrets, newest first. Only a machine that was away still accepts one.
    pub former: Vec<String>,
}

/// A step of a [`Renewal`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum RenewalPhase {
    /// One secret is valid.
    #[default]
    Idle,
    /// The other machines are learning the hash of the next secret.
    Offering {
        /// The round that it is for.
        round: u64,
        /// That secret.
        next: String,
    },
    /// The new secret is in use, and the newest former one is still valid.
    Retiring {
        /// The round that it is for.
        round: u64,
    },
}

/// How to reach a machine's sentinel from the machine itself.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Local {
    /// An address that it listens on.
    pub host: String,
    /// Its port.
    pub port: u16,
    /// The tools' options for TLS; none without it.
    pub tls_args: Vec<String>,
}

impl Saved {
    /// See [`Roster::needs_proofs`].
    pub fn needs_proofs(&self) -> bool {
        self.roster.as_ref().is_some_and(|roster| roster.needs_proofs)
    }

    /// For a machine that starts for the first time.
    pub fn new(id: Id, secret: String) -> Saved {
        Saved { format: FORMAT, id, secret, ..Saved::default() }
    }

    /// Reads the file's text.
    pub fn parse(text: &[u8]) -> Result<Saved, String> {
        let saved: Saved = membership::decode(text)?;
        if !(FORMAT..=SHARDS_FORMAT).contains(&saved.format) {
            return Err(format!(
                "it has format {}, and this release reads {FORMAT} and {SHARDS_FORMAT}",
                saved.format
            ));
        }
        let is_valid = saved.roster.as_ref().is_none_or(Roster::is_valid)
            && saved.master.as_ref().is_none_or(|(host, _)| stdx::is_host(host))
            && !saved.secret.is_empty();
        if is_valid { Ok(saved) } else { Err("it has an invalid name, address or hash".into()) }
    }
}
