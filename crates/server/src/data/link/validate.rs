//! Validates the RDB of a full sync before the replica gives up its own data for it.
//!
//! The loading thread decodes the RDB and discards each value while the link thread writes the same bytes to the file.
//! That needs memory for one value at a time, overlaps with the transfer, and ends a useless transfer early.
//! Afterwards the same thread sets the replica's data aside, if it may be the better one.

use super::pipe::{Feed, pipe};
use super::sync::Incoming;
use super::{Helped, LinkDriver};
use crate::data::aof::AofTask;
use crate::data::host::Tools;
use crate::data::load;
use crate::data::set_aside::Cause;
use crate::data::snapshot::Job;
use node::Node;
use replication::LinkId;
use std::io::{self, ErrorKind};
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

/// Why the data must be set aside before a full sync replaces it.
pub fn why_set_aside(node: &Node, tools: &Tools) -> Option<Cause> {
    let config = &node.shared_settings().config;
    let stays_off_disk = config.rdb_del_sync_files && config.save.is_empty() && !config.appendonly;
    let differs = node.repl().link().has_wrong_data();
    let cause = node.ha().unsettled_loss().map(Cause::Loss).or(differs.then_some(Cause::Differing));
    let of_source = || Cause::Source(node.log().ids().replid, node.log().offset());
    cause
        .or_else(|| tools.set_aside.guards_history().then(of_source))
        .filter(|_| !stays_off_disk && may_have_data(node))
}

/// Without space for the copy, a machine moves its AOF instead, if that may be the only one with some writes. In other cases the sync
/// goes on without the copy: waiting would not cure that, and the group needs this node.
fn set_aside(tools: &Tools, cause: Cause) -> Result<(), String> {
    let is_needed = tools.supervisor.is_some() && cause != Cause::Differing;
    let kept = tools.set_aside.keep_data(cause, |path| {
        let (answer, done) = os::mpsc::channel();
        tools.snapshot(Job::Copy(path.to_owned(), answer));
        match done
            .recv()
            .unwrap_or_else(|_| Err(io::Error::other("the snapshot thread has exited")))
        {
            Err(error) if is_needed && error.kind() == ErrorKind::StorageFull => {
                let moved =
                    tools.aof.ask(|answer| AofTask::MoveTo(path.with_extension(""), answer));
                moved.map_err(|why| {
                    io::Error::other(format!("the disk lacks space for a copy, and {why}"))
                })
            }
            result => result,
        }
    });
    let what = match cause {
        Cause::Loss(_) => "This node's data may have writes that the new master lacks",
        Cause::Source(..) => {
            "This node's data from the source may have writes that its master now lacks"
        }
        Cause::Differing => "This node's data differs from that of most copies",
    };
    crate::log::warning(&match kept {
        Ok(path) => format!(
            "{what}. It is set aside as {}, which `redoubt backup restore` reads.",
            path.display()
        ),
        Err(error) if error.kind() == ErrorKind::StorageFull => {
            format!("{what}. It is replaced without being set aside: {}.", os::sys::reason(&error))
        }
        Err(error) => {
            return Err(format!(
                "this node's data cannot be set aside first: {}",
                os::sys::reason(&error)
            ));
        }
    });
    Ok(())
}

impl LinkDriver {
    pub(super) fn begin_validation(&mut self, link: LinkId, cause: Option<Cause>) -> Validation {
        let ((feed, pipe), tools) = (pipe(Arc::clone(&self.waker)), Arc::clone(&self.tools));
        self.run_on_loader(move |node| {
            let valid = if may_have_data(node) { load::validate(node, pipe) } else { Ok(()) };
            let keep = |()| cause.map_or(Ok(()), |cause| set_aside(&tools, cause));
            Helped::Validated(link, valid.and_then(keep))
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
