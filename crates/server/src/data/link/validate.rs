//! Validates the RDB of a full sync before the replica gives up its own data for it.
//!
//! The loading thread decodes the RDB and discards each value while the link thread writes the same bytes to the file.
//! That needs memory for one value at a time, overlaps with the transfer, and ends a useless transfer early.

use super::pipe::{Feed, pipe};
use super::sync::Incoming;
use super::{Helped, LinkDriver};
use crate::data::load;
use node::Node;
use replication::LinkId;
use std::sync::Arc;

/// Progress of the validation of an RDB that is received into a file.
pub enum Validation {
    /// The transfer is running, and its bytes go here too.
    Reading(Feed),
    /// The file is complete, and is loaded as soon as it has passed.
    Awaited,
    /// It has passed, or the node has no data to lose.
    Passed,
    /// It can't be loaded, for this reason.
    Failed(String),
}

/// False if a failed load would lose nothing.
pub fn may_have_data(node: &Node) -> bool {
    // Counting the keys would wait for a busy script.
    node.scripts().is_busy() || node.scripts().has_functions() || node.keyspace().key_count() > 0
}

impl LinkDriver {
    pub(super) fn begin_validation(&mut self, link: LinkId) -> Validation {
        let (feed, pipe) = pipe(Arc::clone(&self.waker));
        self.run_on_loader(move |node| {
            Helped::Validated(
                link,
                if may_have_data(node) { load::validate(node, pipe) } else { Ok(()) },
            )
        });
        Validation::Reading(feed)
    }

    pub(super) fn take_validated(&mut self, node: &Node, link: LinkId, result: Result<(), String>) {
        let Some(Incoming::File { link: current, validation, .. }) = &mut self.incoming else {
            return;
        };
        if *current != link {
            return;
        }
        // A node that holds its newer data back may never need this RDB, and stays a candidate.
        let fails_now = result.is_err() && !node.repl().link().keeps_data();
        let outcome = result.map_or_else(Validation::Failed, |()| Validation::Passed);
        if matches!(std::mem::replace(validation, outcome), Validation::Awaited) || fails_now {
            self.load_rdb(node);
        }
    }

    /// Whether the received RDB may be loaded now. If not, it is rejected, or loaded once it has passed.
    pub(super) fn finish_validation(&mut self, node: &Node) -> bool {
        let Some(Incoming::File { link, validation, .. }) = &mut self.incoming else { return true };
        let link = *link;
        match std::mem::replace(validation, Validation::Awaited) {
            Validation::Passed => return true,
            Validation::Reading(feed) => feed.end(),
            Validation::Awaited => {}
            Validation::Failed(reason) => self.reject_rdb(node, link, &reason),
        }
        false
    }
}
