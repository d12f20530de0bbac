//! A snapshot of some slots, for a node that copies them (`node::Export`).

use super::sink::Outlet;
use super::{RdbOf, write_rdb};
use crate::log::WARNING;
use node::{Export, Node};
use os::thread::sleep;
use os::time::{Duration, Instant};
use replication::{RdbFilter, SnapshotMark};
use std::io::{self, Write};
use std::sync::Arc;

/// Between two looks whether there is room again.
const LOOK: Duration = Duration::from_millis(1);

struct Sink<'a> {
    node: &'a Node,
    export: &'a Export,
}

impl Outlet for Sink<'_> {
    fn has_room(&mut self, wait: Duration) -> io::Result<bool> {
        let begun = Instant::now();
        while self.export.is_full() && begun.elapsed() < wait {
            self.node.storage.persistence.note_reader_wait();
            sleep(LOOK);
        }
        Ok(!self.export.is_full())
    }
}

impl Write for Sink<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match self.export.push(bytes.to_vec()) {
            true => Ok(bytes.len()),
            false => Err(io::Error::other("the snapshot was canceled")),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Makes it. What was written since is read out of the log later.
pub fn run(node: &Node, export: &Export) {
    if !export.is_wanted() {
        return;
    }
    let filter = RdbFilter { exclude_functions: true, ..RdbFilter::default() };
    let slots = Some(Arc::new(*export.slots.bytes()));
    let how = RdbOf { for_replicas: true, aof_base: None, filter, slots };
    let sink = Sink { node, export };
    // As much of the log as for a replica.
    let limit = match node.base.settings().config.client_output_buffer_limit.replica.hard_bytes {
        0 => u64::MAX,
        bytes => bytes,
    };
    let limit = limit.min(node.memory.allowance(node::Buffer::Replica, 0));
    let mut kept = node.base.keep_log();
    let mut started = |mark: SnapshotMark| {
        export.begin(node.log.cursor_at(mark.offset), limit);
        drop(kept.take());
    };
    let result = write_rdb(node, sink, &how, &|| !export.is_wanted(), &mut started).map(drop);
    let result = result.map_err(|error| {
        crate::log::write(WARNING, &format!("Snapshot of slots for another node failed: {error}"));
        error.to_string()
    });
    export.finish(result);
}
