//! Decides who is master and whose acknowledgement a write needs in sync mode, and when `replication-mode auto` uses that mode.
//!
//! Each group has one [`Record`]. *Voters* (sentinels, or some nodes of a cluster) store it, and data nodes change it by
//! Paxos. **Every member of the last committed record, and of each later proposal, holds every acknowledged write.**
//!
//! | part | job |
//! |---|---|
//! | [`Vote`], [`Proposer`], [`Ledger`] | The rules that safety depends on. They read no clock, and are model-checked |
//! | [`Agent`] | When a data node campaigns, and what a master proposes |
//! | [`Voters`] | The votes of one process, and the roster that it relays between data nodes |
//! | [`Call`] | How a node that has lost its sentinels is found |
//! | [`Exchange`] | Who talks to whom in a cluster |
//!
//! A voter sends a [`Poll`] and a node a [`Report`]. Both carry the sender's whole state, so messages may be lost, repeated
//! or reordered. `docs/internals/sync.md` explains the protocol.

/// False, except while the model checker shows what happens without this safety rule.
macro_rules! waived {
    ($rule:ident) => {{
        #[cfg(test)]
        let is_waived = crate::model::WAIVED.get() == Some(crate::model::Rule::$rule);
        #[cfg(not(test))]
        let is_waived = false;
        is_waived
    }};
}

mod agent;
mod auto_timeout;
mod call;
mod exchange;
mod ledger;
mod message;
#[cfg(test)]
mod model;
mod proposer;
mod record;
mod trouble;
mod vote;
mod voters;

pub use agent::{
    Agent, AutoFacts, Distance, Facts, GIVE_UP_MS, Mandate, Promotion, Service, SiteFacts,
};
pub use auto_timeout::AutoTimeout;
pub use call::{CALL_MS, CALL_VALID_MS, Call, NO_RECORD_REPLY, OFF_REPLY, OVERDUE_MS, SPLIT_REPLY};
pub use exchange::{Envelope, Exchange, Peer};
pub use ledger::{Export, Import, Ledger, Moves, Slots};
pub use message::{Order, Poll, Report, Summary, decode, encode};
pub use proposer::{Journal, Proposer};
pub use record::{Ballot, Id, Member, Record, Seat, Stamp, VOTERS_MIN};
pub use trouble::{Reason, Trouble};
pub use vote::{Request, Vote};
pub use voters::{Voter, Voters};
