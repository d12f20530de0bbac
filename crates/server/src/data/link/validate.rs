//! Validates the RDB of a full sync before the replica gives up its own data for it.
//!
//! The loading thread decodes the RDB and discards each value while the link thread writes the same bytes to the file.
//! That needs memory for one value at a time, overlaps with the transfer, and ends a useless transfer early.
//! Once the RDB is to be loaded, the same thread sets the replica's data aside, if it may be the better one.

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
    /// The file is complete, and is loaded as soon as it has passed and the node's data is set aside.
    Awaited,
    /// It has passed, or the node has no data to lose.
    Passed,
    /// It can't be loaded, for this reason.
    Failed(String),
}

/// False if a failed load would lose nothing.
pub fn may_have_data(node: &Node) -> bool {
    // Counting the keys would wait for a busy script.
    node.scripts.is_busy() || node.scripts.has_functions() || node.keyspace.key_count() > 0
}

/// Why the data must be set aside before the full sync that has begun replaces it. `same_history`: the master has this node's
/// replication ID.
pub fn why_set_aside(node: &Node, tools: &Tools, same_history: bool) -> Option<Cause> {
    let config = &node.base.shared_settings().config;
    let stays_off_disk = config.rdb_del_sync_files && config.save.is_empty() && !config.appendonly;
    if stays_off_disk || !may_have_data(node) {
        return None;
    }
    let (link, replid, offset) = (node.ha.repl().link(), node.log.ids().replid, node.log.offset());
    if let Some(loss) = node.ha().unsettled_loss() {
        return (!same_history).then_some(Cause::Loss(loss));
    }
    if link.has_wrong_data() {
        return Some(Cause::Differing);
    }
    if tools.set_aside.guards_history() {
        return (!same_history).then_some(Cause::Source(replid, offset));
    }
    // A replica that moves to another shard leaves its data with the old one.
    (!config.is_cache() && link.would_lose_writes() && !node.slots.has_only_foreign_keys())
        .then_some(Cause::Diverged(replid, offset))
}

/// Without space for the copy, a machine moves its AOF instead, if that may be the only one with some writes. In other cases the sync
/// goes on without the copy: waiting would not cure that, and the group needs this node. [`Cause::Diverged`] never fails, because
/// Redis would replicate without the copy.
pub fn set_aside(tools: &Tools, cause: Cause) -> Result<(), String> {
    let is_optional = matches!(cause, Cause::Diverged(..));
    let is_needed = tools.supervisor.is_some() && !is_optional && cause != Cause::Differing;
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
        Cause::Loss(_) | Cause::Diverged(..) => {
            "This node's data may have writes that the new master lacks"
        }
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
        Err(error) if is_optional || error.kind() == ErrorKind::StorageFull => {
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
    pub(super) fn begin_validation(&mut self, link: LinkId) -> Validation {
        let (feed, pipe) = pipe(Arc::clone(&self.waker));
        self.run_on_loader(move |node| {
            let valid = if may_have_data(node) { load::validate(node, pipe) } else { Ok(()) };
            Helped::Validated(link, valid)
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
        let fails_now = result.is_err() && !node.ha.repl().link().keeps_data();
        let outcome = result.map_or_else(Validation::Failed, |()| Validation::Passed);
        if matches!(std::mem::replace(validation, outcome), Validation::Awaited) || fails_now {
            self.load_rdb(node);
        }
    }

    /// Whether the received RDB may be loaded now. If not, it is rejected, or loaded once it has passed.
    pub(super) fn finish_validation(&mut self, node: &Node) -> bool {
        let Some(Incoming::File { link, validation, cause, .. }) = &mut self.incoming else {
            return true;
        };
        let link = *link;
        match std::mem::replace(validation, Validation::Awaited) {
            Validation::Passed => {
                let Some(cause) = cause.take() else { return true };
                let tools = Arc::clone(&self.tools);
                self.run_on_loader(move |_| Helped::Validated(link, set_aside(&tools, cause)));
            }
            Validation::Reading(feed) => feed.end(),
            Validation::Awaited => {}
            Validation::Failed(reason) => self.reject_rdb(node, link, &reason),
        }
        false
    }
}
