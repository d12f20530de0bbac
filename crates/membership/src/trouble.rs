//! Why a node is blocked, and what ends that.

use serde::{Deserialize, Serialize};

/// The INFO fields `sync_reason`, `sync_detail` and `sync_remedy`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Trouble {
    /// A fixed code.
    pub reason: String,
    /// One sentence about the cause.
    pub detail: String,
    /// What the operator can do.
    pub remedy: String,
}

impl Trouble {
    /// The texts may quote peers, so control characters are replaced.
    pub fn new(reason: &str, detail: &str, remedy: &str) -> Trouble {
        let [reason, detail, remedy] =
            [reason, detail, remedy].map(|text| text.replace(char::is_control, "?"));
        Trouble { reason, detail, remedy }
    }

    /// Whether giving up writes could end this.
    pub fn may_need_loss(&self) -> bool {
        !matches!(
            &*self.reason,
            "catching-up" | "not-member" | "loading" | "too-few-replicas" | "disk-stalled"
        )
    }
}
