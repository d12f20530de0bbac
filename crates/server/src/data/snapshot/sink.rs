//! Where the bytes of a snapshot go, and what happens while they are not taken.
//!
//! A pass goes at the pace of its slowest reader, as long as that costs little memory. What waits can be put into a file
//! ([`super::aside`]), but what is copied out of big values goes only when they have been written. So while that is above
//! `snapshot-memory-max` the pass goes on into a file, from which the readers are served. If it cannot be written, the
//! slowest of them is dropped.

use super::aside::{Aside, put_away};
use crate::data::spill::Spill;
use crate::log::WARNING;
use node::Node;
use os::fs::File;
use os::time::{Duration, Instant};
use persistence::rdb::RdbStream;
use std::io::{self, Write};

/// The most bytes that an outlet gets between two questions for room.
pub const CHUNK_BYTES: usize = 128 * 1024;
/// How often a snapshot that waits for room takes away what writers have left.
pub const GLANCE: Duration = Duration::from_millis(20);

/// For so long in all a snapshot waits for its readers above its limit, where it can't go on in a file.
const GRACE: Duration = Duration::from_secs(1);

/// Takes a snapshot's bytes. Writing waits for a disk, but never for a reader.
pub trait Outlet: Write {
    /// Whether all readers have room for more, after waiting so long for that. An error if none is left.
    fn has_room(&mut self, _wait: Duration) -> io::Result<bool> {
        Ok(true)
    }

    /// Bytes that readers have not taken yet.
    fn waiting_bytes(&self) -> usize {
        0
    }

    /// Gives up the reader that has had no room for the longest time. An error if none is left then.
    fn drop_slowest(&mut self) -> io::Result<()> {
        Err(io::Error::other("can't buffer snapshot data"))
    }
}

impl Outlet for File {}

/// A format around an outlet.
pub trait PassSink {
    /// Encoded entries of this database, or the next piece of one.
    fn entries(&mut self, db: u64, bytes: &[u8]) -> io::Result<()>;
    /// Where they go.
    fn outlet(&mut self) -> &mut dyn Outlet;
    /// Whether the pass may use further cores.
    fn is_urgent(&self) -> bool {
        true
    }
}

impl<W: Outlet> PassSink for RdbStream<W> {
    fn entries(&mut self, db: u64, bytes: &[u8]) -> io::Result<()> {
        self.select_db(db)?;
        self.records(bytes)
    }

    fn outlet(&mut self) -> &mut dyn Outlet {
        self.output()
    }
}

/// The way to a sink.
pub struct Flow<'a> {
    node: &'a Node,
    sink: &'a mut dyn PassSink,
    /// What the pass has made ahead of the sink.
    ahead: Spill,
    /// What is used up of [`GRACE`].
    waited: Duration,
    /// An error once nobody wants the snapshot.
    go_on: &'a dyn Fn() -> io::Result<()>,
}

impl<'a> Flow<'a> {
    /// Nothing has gone this way yet.
    pub fn new(
        node: &'a Node,
        sink: &'a mut dyn PassSink,
        go_on: &'a dyn Fn() -> io::Result<()>,
    ) -> Flow<'a> {
        Flow { node, sink, ahead: Spill::new("snapshot"), waited: Duration::ZERO, go_on }
    }

    /// Gives bytes to the sink, behind all earlier ones.
    pub fn send(&mut self, db: u64, bytes: &[u8], aside: &mut Aside<'_>) -> io::Result<()> {
        bytes.chunks(CHUNK_BYTES).try_for_each(|chunk| self.send_chunk(db, chunk, aside))
    }

    fn send_chunk(&mut self, db: u64, chunk: &[u8], aside: &mut Aside<'_>) -> io::Result<()> {
        while !self.catch_up()? {
            (self.go_on)()?;
            if aside.is_over_limit() {
                aside.sweep()?;
            }
            if aside.is_over_limit() {
                let Err(error) = put_away(self.node, &mut self.ahead, db, chunk) else {
                    return Ok(());
                };
                self.wait_above_limit(&error)?;
            } else if !self.sink.outlet().has_room(GLANCE)? {
                aside.sweep()?;
            }
        }
        self.sink.entries(db, chunk)
    }

    /// Also a quick reader has no room now and then, so it is not dropped at once.
    fn wait_above_limit(&mut self, why: &io::Error) -> io::Result<()> {
        let begun = Instant::now();
        let has_room = self.sink.outlet().has_room(GLANCE)?;
        self.waited += begun.elapsed();
        if has_room || self.waited < GRACE {
            return Ok(());
        }
        self.waited = Duration::ZERO;
        let text = format!(
            "A snapshot is at snapshot-memory-max and can't spill to disk: {why}. Its slowest reader is dropped. Free disk space in `dir`, or raise the limit."
        );
        crate::log::write(WARNING, &text);
        self.sink.outlet().drop_slowest()
    }

    /// Bytes in memory that readers have not taken yet.
    pub fn waiting_bytes(&mut self) -> usize {
        self.sink.outlet().waiting_bytes()
    }

    /// Gives the sink what was made ahead, as far as it has room. True if it has all of it, and room for more.
    fn catch_up(&mut self) -> io::Result<bool> {
        while self.sink.outlet().has_room(Duration::ZERO)? {
            let Some((db, bytes)) = self.ahead.pop()? else { return Ok(true) };
            self.sink.entries(db, &bytes)?;
        }
        Ok(false)
    }

    /// The pass is over: waits until the sink has everything.
    pub fn finish(&mut self) -> io::Result<()> {
        while !self.catch_up()? && !self.ahead.is_empty() {
            (self.go_on)()?;
            self.sink.outlet().has_room(GLANCE)?;
        }
        Ok(())
    }
}
