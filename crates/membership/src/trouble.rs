//! Why a node is blocked, and what ends that.

use serde::{Deserialize, Serialize};

stdx::word_enum! {
    /// The kind of a [`Trouble`]. `docs/reference/sync.md` explains each.
    #[derive(Default, Serialize, Deserialize)]
    #[serde(from = "String", into = "String")]
    pub enum Reason {
        #[default]
        None = "",
        CatchingUp = "catching-up",
        DiskError = "disk-error",
        DiskStalled = "disk-stalled",
        DistantReplica = "distant-replica",
        ForeignNode = "foreign-node",
        ForeignSentinel = "foreign-sentinel",
        Loading = "loading",
        Migrating = "migrating",
        MissingMember = "missing-member",
        MixedModes = "mixed-modes",
        NoCandidate = "no-candidate",
        NoRecord = "no-record",
        NoReplica = "no-replica",
        NoVoterMajority = "no-voter-majority",
        NotAppointed = "not-appointed",
        NotMember = "not-member",
        OtherGroup = "other-group",
        SharedHost = "shared-host",
        SplitGroup = "split-group",
        Standby = "standby",
        TooFewCopies = "too-few-copies",
        TooFewReplicas = "too-few-replicas",
        TooFewVoters = "too-few-voters",
    }
}

impl Reason {
    /// Whether a group of machines has a remedy of its own for this, in its verdict.
    pub fn has_remedy_in_verdict(&self) -> bool {
        use Reason::*;
        matches!(self, TooFewCopies | NoVoterMajority | MissingMember | TooFewVoters | NoRecord)
    }
}

/// The INFO fields `sync_reason`, `sync_detail` and `sync_remedy`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Trouble {
    /// A fixed code.
    pub reason: Reason,
    /// One sentence about the cause.
    pub detail: String,
    /// What the operator can do.
    pub remedy: String,
}

impl Trouble {
    /// The texts may quote peers, so control characters are replaced.
    pub fn new(reason: Reason, detail: &str, remedy: &str) -> Trouble {
        let [detail, remedy] = [detail, remedy].map(|text| text.replace(char::is_control, "?"));
        Trouble { reason, detail, remedy }
    }

    /// Whether giving up writes could end this.
    pub fn may_need_loss(&self) -> bool {
        !matches!(
            self.reason,
            Reason::CatchingUp
                | Reason::NotMember
                | Reason::Standby
                | Reason::Loading
                | Reason::TooFewReplicas
                | Reason::DiskStalled
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{decode, encode};

    #[test]
    fn a_reason_keeps_its_spelling_even_if_it_is_unknown() {
        for (word, reason) in [
            ("", Reason::None),
            ("too-few-copies", Reason::TooFewCopies),
            ("later", Reason::Other("later".into())),
        ] {
            let text = format!(r#"{{"reason":"{word}","detail":"","remedy":""}}"#);
            let trouble: Trouble = decode(text.as_bytes()).unwrap();
            assert_eq!((encode(&trouble), trouble.reason), (text, reason));
        }
    }
}
