//! Copies a snapshot from a master into the archive, as it arrives.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use anyhow::{Result, anyhow, bail, ensure};
use net::Stream;
use persistence::transfer::TransferDecoder;
use topology::Master;

use super::Term;
use super::source::{Source, Synced, receive};
use crate::archive::object::{FORMAT, Packer};
use crate::archive::{Id, Name, Snapshot};

/// A snapshot's name, which no sweep touches while this lives.
pub struct Reserved<'a> {
    term: &'a Term,
    pub id: Id,
}

impl Drop for Reserved<'_> {
    fn drop(&mut self) {
        self.term.draft.lock().uploading.remove(&self.id);
    }
}

impl<'a> Reserved<'a> {
    pub fn new(term: &'a Term) -> Reserved<'a> {
        Reserved { term, id: term.draft.lock().begin_snapshot() }
    }

    /// Stores the RDB that follows `+FULLRESYNC`. Returns its ID and sizes, and the bytes of the stream that came with its end.
    pub fn store(&self, stream: &mut Stream, cancel: &AtomicBool) -> Result<(Snapshot, Vec<u8>)> {
        let (archive, name) = (&self.term.archive, Name::Snapshot(self.id).to_string());
        let upload = archive.store.upload(&name, self.term.buffer_bytes() / 4);
        let mut packer =
            Packer::new(upload, archive.key.as_ref(), FORMAT, &self.term.archive_id, &name)?;
        let (mut decoder, mut buffer) = (TransferDecoder::new(), vec![0; 256 << 10]);
        loop {
            ensure!(!cancel.load(Relaxed), "cancelled");
            let bytes = receive(stream, &mut buffer)?;
            ensure!(!bytes.is_empty(), "its snapshot has stalled");
            let mut written = Ok(());
            let fed = decoder.feed(bytes, &mut |rdb| {
                if written.is_ok() {
                    written = packer.write(rdb);
                }
            });
            let fed = fed.map_err(|error| anyhow!("{error}"))?;
            written?;
            if fed.done {
                let stored = Snapshot {
                    id: self.id,
                    rdb_bytes: decoder.payload_len(),
                    stored_bytes: Some(packer.finish()?.finish()?),
                    ..Snapshot::default()
                };
                return Ok((stored, bytes[fed.consumed..].to_vec()));
            }
        }
    }
}

/// Adds a snapshot to a chain whose link goes on meanwhile, and waits for this before it lets go of the chain.
pub fn refresh(term: &Term, master: &Master, chain: Id, cancel: &Arc<AtomicBool>) -> Result<()> {
    let (first_segment, position, log_bytes) = term
        .draft
        .lock()
        .extend(chain, |chain, _| (chain.next_segment, chain.position.clone(), chain.log_bytes));
    let mut source = Source::open(master, &term.servers.options())?;
    let info = source.facts()?.info;
    term.protect_hashes(&info);
    let (mut stream, Synced::Full { replid, offset }) = source.psync(&info, None, true, cancel)?
    else {
        bail!("it sends no snapshot");
    };
    ensure!(replid == position.replid, "its history has changed");
    // A master may share a snapshot that began earlier. Segments before `first_segment` would reach beyond that one.
    ensure!(offset >= position.offset, "it offers an older snapshot");
    let time = source.facts()?.sample.time;
    let reserved = Reserved::new(term);
    let (stored, _) = reserved.store(&mut stream, cancel)?;
    term.draft.lock().extend(chain, |chain, _| {
        chain.snapshots.push(Snapshot { offset, time, first_segment, ..stored });
        chain.log_bytes -= log_bytes;
    });
    Ok(())
}
