//! Decides whether a data node may act as master.
//!
//! [`RoleMachine`] is the only code that changes a node's role. It takes monotonic time and
//! [`Input`]s, and does no I/O. After each call its driver must:
//!
//! 1. carry out every [`Output`], in order;
//! 2. publish [`RoleMachine::writes`] and [`RoleMachine::pause`] to command admission;
//! 3. call [`RoleMachine::handle_timeout`] when [`RoleMachine::poll_timeout`] has passed.
//!
//! [`Record`] and [`Identity`] are what survives a restart. [`Restore`] says which history a starting node continues.
//! [`ShutdownPlan`] divides the time of a shutdown, and [`Handover`] finds a successor for a master during it.

mod api;
mod claim;
mod handover;
mod history;
mod identity;
mod machine;
mod message;
mod record;
mod shutdown;
mod tenure;
#[cfg(test)]
mod tests;

pub use api::{
    Boot, Demotion, Endpoint, GuardMode, Hold, Input, Output, Promotion, Refusal, Remember,
    TimeoutFacts, Transition, Writes,
};
pub use claim::{Claim, ClaimFacts, Relation};
pub use handover::{Handover, HandoverFacts, HandoverStep, Via};
pub use history::{HistoryFacts, Restore};
pub use identity::{Appointment, ExpectedMaster, Identity, Introduction};
pub use machine::RoleMachine;
pub use message::{Message, Moved, SYNC_BELL, is_id};
pub use record::{Assignment, Record};
pub use shutdown::{Cause, ShutdownFacts, ShutdownPlan};
pub use tenure::{HOLD_MS, Origin};
